//! The act with real files. A tenant's PVC is deleted, and `undo` returns it. The evidence is what the
//! tenant's web server answers.

use anyhow::{Result, ensure};

use super::real_cluster::{Cluster, retry};
use super::show::{Narrator, short_digest};
use crate::cluster::objects::digest::digest_of;

const SHOP: &str = include_str!("shop.yaml");
const WRITE: &str = "head -c 500000 /dev/urandom | base64 >/files/orders.txt; \
                     echo Dune has $(wc -l </files/orders.txt) orders >/files/index.html";

pub(super) async fn recover(show: &mut Narrator, cluster: &Cluster, step: u32) -> Result<()> {
    show.step(step, "Delete the PVC of a tenant with real files, and undo that");
    open_shop(show, cluster).await?;
    let page = fetch(cluster, "").await?;
    let checksum = digest_of(fetch(cluster, "orders.txt").await?.as_bytes());
    let claim =
        format!("dune serves {:?}, and a file with {}", page.trim(), short_digest(&checksum));
    show.check(page.contains("orders"), claim, "its page", &page)?;

    let deletion = ["delete", "deployment/shop", "pvc/files", "-n", "dune"];
    show.command("script", &format!("kubectl {}", deletion.join(" ")));
    cluster.kubectl(&deletion).await?;
    let answer = fetch(cluster, "").await;
    show.check(
        answer.is_err(),
        "The PVC is gone, and the page does not answer",
        "an error",
        format!("{answer:?}"),
    )?;

    cluster.plugin(show, "carol", &["undo", "--since", "5m", "--site", "dune", "--yes"]).await?;
    retry(show, "the page answers", async || fetch(cluster, "").await).await?;
    let page_after = fetch(cluster, "").await?;
    let checksum_after = digest_of(fetch(cluster, "orders.txt").await?.as_bytes());
    show.check(
        page_after == page,
        format!("dune serves {:?} again", page.trim()),
        &page,
        &page_after,
    )?;
    let claim = format!("The file has the same checksum, {}", short_digest(&checksum));
    show.check(checksum_after == checksum, claim, &checksum, &checksum_after)
}

async fn open_shop(show: &Narrator, cluster: &Cluster) -> Result<()> {
    cluster.create_site("dune").await?;
    retry(show, "the shop of dune is created", async || cluster.apply(SHOP).await).await?;

    let write = ["exec", "-n", "dune", "deployment/shop", "--", "sh", "-ec", WRITE];
    retry(show, "the shop of dune is running", async || cluster.kubectl(&write).await).await?;
    retry(show, "the page answers", async || fetch(cluster, "").await).await?;

    retry(show, "the recycle bin protects the volume", async || {
        let volume = cluster
            .kubectl(&["get", "pvc/files", "-n", "dune", "-o=jsonpath={.spec.volumeName}"])
            .await?;
        let policy = "-o=jsonpath={.spec.persistentVolumeReclaimPolicy}";
        let policy = cluster.kubectl(&["get", "pv", &volume, policy]).await?;
        ensure!(policy == "Retain", "the policy of {volume} is {policy}");
        Ok(policy)
    })
    .await
}

/// Requests a path from the tenant's Service, through the API server.
async fn fetch(cluster: &Cluster, path: &str) -> Result<String> {
    let url = format!("/api/v1/namespaces/dune/services/shop:8080/proxy/{path}");
    cluster.kubectl(&["get", "--raw", &url]).await
}
