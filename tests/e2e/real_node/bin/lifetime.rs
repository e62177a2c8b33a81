//! How a volume enters and leaves the recycle bin.

use std::time::Duration;

use serde_json::{Value, json};

use super::POLICY;
use crate::plugin::PluginUser;
use crate::real_node::crashes::with_crashes;
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{create_files, in_files, mount};
use crate::support::install::install;
use crate::support::user::{User, expect_condition, grant, steps};

/// Creates a Site whose file has its name. Returns its volume and disk once the bin holds them.
pub(super) fn tenant(stage: &Stage, site: &str) -> (String, String) {
    stage.create_site(site, &json!({}));
    create_files(stage, site, "standard", site);
    stage.volume_of(site, "files")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn a_volume_outlives_its_pvc_until_an_announced_or_ordered_release() {
    let (step, Some(stage)) = (steps(), Stage::bare(None).await) else { return };
    install(&stage.sandbox).await;
    let start = async || stage.sandbox.start_operator(&[]).await.expect("start the operator");
    let operator = start().await;
    stage.set_bin(10);
    let [expiring, held] = ["acme", "bolt"].map(|site| tenant(&stage, site));
    stage.patch_site("bolt", &json!({"legalHold": {"reason": "a case"}}));

    step("the operator returns after the window has passed");
    drop(operator);
    _ = ["acme", "bolt"].map(|site| stage.delete_files(site));
    stage.admin.kubectl(&format!("delete pv {}", expiring.0)).expect_denied(&["recycle bin"]);
    std::thread::sleep(Duration::from_secs(11));
    assert_eq!(stage.read(&expiring.1, "text").as_deref(), Some("acme\n"));
    let _operator = start().await;
    eventually("the deletion of the disk", || !stage.stored("volumes").contains(&expiring.1));
    let events = stage.admin.kubectl("get events -A --field-selector reason=DiskReleaseAnnounced");
    assert!(
        events.expect_ok().contains(&expiring.0) && !events.out.contains(&held.0),
        "{events:?}"
    );

    step("only the verb weaken empties the bin or makes it smaller, and a legal hold prevails");
    stage.set_bin(3600);
    let [unwanted, bound] = ["cork", "dune"].map(|site| tenant(&stage, site));
    stage.delete_files("cork");
    grant(&stage.sandbox, "olga", "reprieve-policy-admin");
    stage
        .admin
        .kubectl("create clusterrole editor --verb=get,patch --resource=deletionpolicies")
        .expect_ok();
    let (olga, editor) = (
        PluginUser(stage.sandbox.user("olga", &[]).expect("a user")),
        User::with_role(&stage.sandbox, "ed", "editor"),
    );
    let edit = |bin: &str| {
        editor.kubectl(&format!(
            r#"patch dpol default --type=merge -p {{"spec":{{"recycleBin":{bin}}}}}"#
        ))
    };
    eventually("a longer window", || edit(r#"{"keepSeconds":7200}"#).ok);
    for smaller in [
        r#"{"keepSeconds":0}"#,
        r#"{"keepSeconds":60}"#,
        r#"{"excludeStorageClasses":["standard"]}"#,
        r#"{"changes":false}"#,
        r#"{"excludeKinds":["Secret"]}"#,
    ] {
        edit(smaller).expect_denied(&["recycleBin", "weaken"]);
    }
    editor.kubectl("annotate dpol default empty.reprieve.dev/x=y").expect_denied(&["weaken"]);
    stage.restorer.expect_line("bin empty cork --claim files --yes", 1, &["reprieve-policy-admin"]);
    olga.expect_line("bin empty bolt --claim files --yes", 3, &["legal hold"]);
    olga.expect_line(
        &format!("bin empty cork --volume {} --yes", held.0),
        1,
        &["not kept for Site cork"],
    );
    olga.expect_line(&format!("bin empty dune --volume {} --yes", bound.0), 1, &["it is bound"]);

    step("turning the bin off reverts only bound volumes");
    stage.set_bin(0);
    stage.wait_for_volume(&bound.0, POLICY, json!("Delete"));
    assert_eq!(stage.read(&unwanted.1, "text").as_deref(), Some("cork\n"));
    olga.expect_line("bin empty cork --claim files --yes", 0, &["has expired"]);
    eventually("the deletion of the disk", || !stage.stored("volumes").contains(&unwanted.1));
    assert_eq!(stage.stored("volumes"), [held.1, bound.1].into());
    crate::support::audit::expect_invariants(&stage.sandbox);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn no_volume_is_lost_if_the_operator_is_killed_at_each_write() {
    let Some(stage) = Stage::bare(None).await else { return };
    install(&stage.sandbox).await;
    let operator = stage.sandbox.start_operator(&[]).await.expect("start the operator");
    stage.set_bin(3600);
    let (volume, _) = tenant(&stage, "acme");
    stage.delete_files("acme");
    let claims = json!([{"claim": "acme/files", "volume": volume}]);
    let spec = json!({"source": {"sites": {"ids": ["site-acme"]}}, "rollback": {"claims": claims}});
    stage.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "back"}, "spec": spec})).expect_ok();
    let planned =
        stage.admin.wait_until("restore back", "a plan", |it| it["status"]["rollback"].is_object());
    drop(operator);
    stage.patch(
        "restore/back",
        &json!({"spec": {"rollback": {"confirm": planned["status"]["rollback"]["digest"]}}})
            .to_string(),
    );
    stage.set_bin(4);
    let proxy = stage.sandbox.start_proxy().expect("a proxy");
    let ended = with_crashes(&stage, (&proxy, &[]), "restore back", |it| {
        it["status"]["completionTime"].is_string()
    })
    .await;
    expect_condition(&ended, "Succeeded", &["True"]);
    mount(&stage, "acme", "files");
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "acme");
    stage.delete_files("acme");
    with_crashes(&stage, (&proxy, &[]), &format!("pv {volume}"), Value::is_null).await;
    crate::support::audit::expect_invariants(&stage.sandbox);
}
