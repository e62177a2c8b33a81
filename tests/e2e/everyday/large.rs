//! A diff of 20,000 objects and a catalogue of 10,000 backups.

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use reprieve::store::Store;
use serde_json::json;

use super::Office;
use crate::support::cluster::TestCluster;

/// The default memory limit of the operator.
const MEMORY_LIMIT: u64 = 512 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all restore"]
async fn reports_stay_small() {
    let Some(cluster) = TestCluster::start().await else { return };
    let office = Office(cluster);
    crate::support::user::grant(&office.sandbox, "oncall", "reprieve-restorer");
    office.site("acme", 1, false);
    office.run("oncall", "backup acme", 0, &[]);
    let store = Store::open(&office.sandbox.store_url()).await.expect("the store");
    let first = store.backups_of("site-1").await.expect("the catalogue").remove(0);
    let client =
        office.sandbox.client_for(&office.sandbox.admin_kubeconfig()).await.expect("a client");
    let maps: Api<ConfigMap> = Api::namespaced(client, "acme");
    let create = async |n: usize| {
        let metadata = json!({"name": format!("c{n}"), "labels": {"part": (n % 20).to_string()}});
        let map = serde_json::from_value(
            json!({"metadata": metadata, "data": {"text": "x".repeat(2000)}}),
        );
        maps.create(&PostParams::default(), &map.expect("a ConfigMap")).await.expect("created");
    };
    futures::stream::iter(0..20_000).for_each_concurrent(16, create).await;
    let text = office.run("oncall", "diff acme", 0, &["New: 20000", "19980 more ConfigMap"]);
    assert!(text.lines().count() < 30, "{text}");
    office.run("oncall", "backup acme", 0, &[]);
    let part = ListParams::default().labels("part=0");
    maps.delete_collection(&DeleteParams::default(), &part).await.expect("deleted");
    office.admin.kubectl(r#"patch cm c1 -n acme -p {"data":{"text":"y"}}"#).expect_ok();
    office.run(
        "oncall",
        "diff acme",
        0,
        &["Missing: 1000, Changed: 1,", "ConfigMap/acme/c1 ", "data.text"],
    );
    office.run("oncall", "restore site site-1 --dry-run", 0, &["Create: 1000, Skip: 1,"]);

    for n in 1..=9998 {
        let mut entry = first.clone();
        (entry.backup, entry.time) = (format!("old-{n}"), first.time.plus_seconds(-3600 * n));
        entry.location = first.location.replace(&first.backup, &entry.backup);
        store.add_to_catalogue(&entry).await.expect("an entry");
    }
    let text = office.run("oncall", "backup ls acme", 0, &["old-48 ", "9950 older backups"]);
    assert!(text.lines().count() < 60, "{text}");
    let before = text.lines().find_map(|line| line.split_once("--before ")).expect("a next page").1;
    let page = office.json("oncall", &format!("backup ls acme --before {before}"));
    assert_eq!(
        (&page["backups"][0]["name"], &page["olderBackups"]),
        (&json!("old-49"), &json!(8950))
    );
    let peak = office.operator.process().peak_memory();
    eprintln!("peak memory of the operator: {} MiB", peak >> 20);
    assert!(peak < MEMORY_LIMIT);
    office.0.sandbox.stop().expect("the sandbox stops");
}
