//! A fleet on storage that behaves like a cloud's.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;

use super::queue::{refuse_movers, restart_operator};
use super::zones::three_zones;
use super::{WITH_BASES, store_only};
use crate::real_node::stage::eventually;
use crate::real_node::tenant::{create_files, in_files};
use crate::support::checks::{elements, text};
use crate::support::user::{all_steps, expect_condition, steps};

const DIGEST: &str = "cd /files; sha256sum *; stat -c %u:%g:%a *";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_fleet_in_three_zones_outlasts_slow_snapshots_a_restart_and_a_refused_mover() {
    let step = steps();
    let count = if all_steps() { 30 } else { 6 };
    let limits = format!("--set=data.movers={},data.gateway.replicaCount=3", count / 3);
    let Some(stage) = three_zones(&[&WITH_BASES[..], &[&limits]].concat()).await else { return };
    let admin = &stage.admin;
    stage.fault("slow-snapshots", "20");
    refuse_movers(
        &stage,
        "jobs",
        "object.metadata.annotations['reprieve.dev/data-of'] != 'refused/files'",
    );

    step("each zone has a gateway, which its movers prefer");
    let slices = admin
        .get("endpointslices -n reprieve-system -l kubernetes.io/service-name=reprieve-gateway");
    let endpoints = elements(&slices["items"][0]["endpoints"]);
    let zones =
        BTreeSet::from_iter(endpoints.iter().map(|it| text(&it["hints"]["forZones"][0]["name"])));
    assert_eq!(zones, ["zone-0", "zone-1", "zone-2"].into());

    let names = Vec::from_iter((0..count).map(|index| format!("shop{index}")));
    let sites = Vec::from_iter(names.iter().map(String::as_str));
    let all = [&["refused"], &sites[..]].concat();
    std::thread::scope(|threads| {
        for (group, class) in all.chunks(count / 6 + 1).zip(["zonal", "standard"].iter().cycle()) {
            let stage = &stage;
            threads.spawn(move || {
                for site in group {
                    stage.create_site(site, &store_only());
                    create_files(stage, site, class, site);
                    // With `fsGroup`, the next start of the Pod would add that permission.
                    in_files(
                        stage,
                        site,
                        "head -c 300000 /dev/urandom > /files/large; chmod g+w /files/*",
                    );
                }
            });
        }
    });
    let digests = || Vec::from_iter(sites.iter().map(|site| in_files(&stage, site, DIGEST)));
    let before = digests();
    let zone =
        |handle| fs::read_to_string(stage.disks().join("volumes").join(handle).join("zone")).ok();
    assert!(BTreeSet::from_iter(stage.stored("volumes").into_iter().filter_map(zone)).len() > 1);

    step("the refused mover is first in the queue, and the operator restarts among the others");
    stage.patch_site("refused", &json!({"priority": 100}));
    all.iter().for_each(|site| stage.start_backup(site, site));
    admin.wait_until("jobs -n reprieve-data", "a mover", |list| list["items"][0].is_object());
    restart_operator(&stage, || {});

    let refused = stage.ended_backup("refused");
    expect_condition(
        &refused,
        "Verified",
        &["False DataIncomplete", "root is not allowed", "partial"],
    );
    let mut later = 0;
    for site in &sites {
        let backup = stage.ended_backup(site);
        expect_condition(&backup, "Verified", &["True"]);
        later += usize::from(
            text(&backup["status"]["completionTime"]) >= text(&refused["status"]["completionTime"]),
        );
    }
    assert!(later >= count / 2, "the refused mover has kept its turn");
    eventually("one base for each volume", || stage.stored("snapshots").len() == all.len());

    step("all disks are lost, and the files come back");
    stage.patch("dpol/default", r#"{"spec":{"breaker":{"mode":"Alert"}}}"#);
    stage.lose_namespaces(&sites);
    eventually("the deletion of the disks", || stage.stored("volumes").len() == 1);
    let ids = Vec::from_iter(sites.iter().map(|site| format!("site-{site}")));
    stage.restorer.expect_line(&format!("restore site {} --yes", ids.join(" ")), 0, &[]);
    assert_eq!(digests(), before);
    stage.expect_only_tenant_volumes(&BTreeSet::new());
}
