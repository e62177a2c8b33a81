//! Volumes that the operator has never seen.

use serde_json::Value;

use super::Office;
use super::undo::DATABASE;
use crate::support::checks::text;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_volume_that_was_bound_without_the_operator_outlives_its_pvc() {
    let Some(mut office) = Office::with_databases(&["acme"]).await else { return };
    office.0.operator.process_mut().kill().expect("the operator stops");
    let (disk, _) = DATABASE.split_once("---").expect("a volume");
    for claim in ["data-db-1", "data-db-2"] {
        let disk = disk
            .replace("TENANT-disk", claim)
            .replace("Handle: TENANT", &format!("Handle: {claim}"));
        office.admin.apply(&disk.replace("data-db-0", claim).replace("TENANT", "acme")).expect_ok();
    }
    office.kubectl("scale sts db -n acme --replicas=3");
    office.kubectl("create namespace other");
    office.admin.apply(&DATABASE.replace("TENANT", "other")).expect_ok();

    let claims = ["data-db-1 -n acme", "data-db-2 -n acme", "data-db-0 -n other"];
    let [kept, given_up, _] = claims.map(|it| {
        let claim = office
            .admin
            .wait_until(&format!("pvc {it}"), "bound", |it| it["status"]["phase"] == "Bound");
        format!("pv {}", text(&claim["spec"]["volumeName"]))
    });
    office.kubectl("delete sts,pvc --all -n acme --wait=false");
    office.kubectl("delete sts,pvc --all -n other");
    office.admin.wait_until("pvc data-db-0 -n acme", "its deletion", Value::is_null);

    let force = r#"patch pvc data-db-2 -n acme -p {"metadata":{"finalizers":null}}"#;
    office.admin.kubectl(force).expect_denied(&["reprieve.dev/allow-deletion=true"]);
    office.kubectl("annotate pvc data-db-2 -n acme reprieve.dev/allow-deletion=true");
    office.admin.wait_until(&given_up, "no PVC", |it| it["status"]["phase"] != "Bound");
    assert_eq!(office.admin.get(&kept)["status"]["phase"], "Bound");

    office.restart_operator().await;
    let volume = office.admin.wait_until(&kept, "no PVC", |it| it["status"]["phase"] != "Bound");
    assert_eq!(volume["spec"]["persistentVolumeReclaimPolicy"], "Retain", "{volume}");
}
