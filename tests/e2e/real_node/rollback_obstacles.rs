//! A rollback ends despite quotas, dead owners and lost namespaces, and leaves PVCs that can be applied again.

use serde_json::{Value, json};

use super::stage::Stage;
use super::tenant::{claim, in_files, mount};
use crate::support::user::{condition, expect_condition, steps};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_rollback_always_ends() {
    let (step, Some(stage)) = (steps(), Stage::start(None, &[]).await) else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    let kubectl = |line: &str| _ = admin.kubectl(&format!("{line} -n acme")).expect_ok();
    let deploy = |version: &str| {
        let mut manifest = claim("acme", "files", "standard");
        manifest["metadata"]["labels"] = json!({"helm.sh/chart": version});
        admin
            .with_input("apply --server-side --field-manager=helm -f -", &manifest.to_string())
            .expect_ok();
    };
    let set_quota = |count: &str| {
        kubectl("delete quota --all");
        kubectl(&format!("create quota disks --hard=persistentvolumeclaims={count}"));
        admin.wait_until("quota disks -n acme", "its usage", |it| it["status"]["used"].is_object());
    };
    let ended = |name: &str| {
        admin.wait_until(&format!("restore {name}"), "its end", |it| {
            it["status"]["completionTime"].is_string()
        })
    };
    // Runs `change` while a rollback waits for the PVC to go.
    let interrupt = |change: &dyn Fn()| {
        let pod = admin.kubectl("get pods -n acme -o name").expect_ok().trim().to_owned();
        kubectl(&format!(
            r#"patch {pod} --type=merge -p {{"metadata":{{"finalizers":["example.com/slow"]}}}}"#
        ));
        restorer.expect_line("rollback site-acme --backup=good --yes --no-wait", 0, &[]);
        admin.wait_until("pvc files -n acme", "its deletion", |it| {
            it["metadata"]["deletionTimestamp"].is_string()
        });
        let site = admin.get("site acme");
        let name = site["metadata"]["annotations"]["reprieve.dev/restore"]
            .as_str()
            .expect("a rollback")
            .to_owned();
        expect_condition(&site, "Ready", &["False", &name]);
        change();
        kubectl(&format!(r#"patch {pod} --type=merge -p {{"metadata":{{"finalizers":null}}}}"#));
        name
    };
    stage.create_site("acme", &json!({}));
    deploy("shop-1");
    mount(&stage, "acme", "files");
    in_files(&stage, "acme", "echo good > /files/text");
    stage.back_up("acme", "good");

    step("an exceeded quota is found in the plan, and a full one is no obstacle");
    set_quota("0");
    restorer.expect_line("rollback site-acme --dry-run", 3, &["ResourceQuota disks"]);
    set_quota("1");
    restorer.expect_line("rollback site-acme --yes", 0, &["RolledBack"]);
    deploy("shop-2");

    step("a PVC is rescued from a deleted owner");
    in_files(&stage, "acme", "echo newer > /files/text");
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"});
    kubectl(&format!(
        "patch pvc files --type=merge -p {}",
        json!({"metadata": {"ownerReferences": [owner]}})
    ));
    admin.wait_until("pvc files -n acme", "its deletion", |it| {
        it["metadata"]["deletionTimestamp"].is_string()
    });
    restorer.expect_line(
        "rollback site-acme --claim=acme/files --from=volume --yes",
        0,
        &["RolledBack"],
    );

    step("a cancel ends a rollback that cannot create the PVC again");
    let repair =
        format!("bin restore id/site-acme --volume {}", stage.volume_of("acme", "files").0);
    let denied = interrupt(&|| set_quota("0"));
    stage.patch(&format!("restore/{denied}"), r#"{"spec":{"cancel":true}}"#);
    expect_condition(&ended(&denied), "Succeeded", &["False", "exceeded quota", &repair]);
    admin.wait_until("site acme", "not ready", |it| condition(it, "Ready").contains("DiskMissing"));
    set_quota("1");
    restorer.expect_line(&format!("{repair} --yes"), 0, &[]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "newer");
    deploy("shop-3");

    step("a lost namespace ends a rollback");
    let disk = stage.volume_of("acme", "files").1;
    let lost = interrupt(&|| stage.delete_namespaces(&["acme"]));
    expect_condition(&ended(&lost), "Succeeded", &["False", "namespace acme was deleted"]);
    admin.wait_until("namespace acme", "its deletion", Value::is_null);
    restorer.expect_line("restore site site-acme --yes", 0, &[]);
    assert_eq!(stage.read(&disk, "text").as_deref(), Some("newer\n"));
}
