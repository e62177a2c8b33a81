//! The volumes that Reprieve retains while the recycle bin is off.

use reprieve::sandbox::proxy::{Fault, Rule};
use serde_json::json;

use super::POLICY;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, in_files, mount};
use crate::support::expiry::Housekeeper;

/// Deletes the PVC while its Pod runs, and then the Pod. Returns the volume.
fn delete_in_use(stage: &Stage, site: &str) -> String {
    stage.admin.kubectl(&format!("delete pvc files -n {site} --wait=false")).expect_ok();
    stage.wait_for_volume(&stage.volume_of(site, "files").0, POLICY, json!("Retain"));
    stage.delete_files(site)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn a_retained_volume_returns_without_a_backup_and_the_last_one_wins() {
    let Some(stage) = Stage::bare(None).await else { return };
    stage.sandbox.install().await.expect("install Reprieve");
    stage.set_bin(0);
    let _operator = stage.sandbox.start_operator(&[]).await.expect("start the operator");
    let run =
        |line: &str, code, fragments: &[&str]| stage.restorer.expect_line(line, code, fragments);
    for site in ["acme", "bolt"] {
        stage.create_site(site, &json!({}));
        create_files(&stage, site, "standard", site);
    }
    stage.admin.kubectl("label pvc files -n acme team=blue").expect_ok();
    let [first, foreign] = ["acme", "bolt"].map(|site| delete_in_use(&stage, site));
    create_files(&stage, "acme", "standard", "second");
    let second = delete_in_use(&stage, "acme");

    let listed = run("bin ls acme", 0, &[&first, &second, "acme/files", "PVC deleted", "until"]);
    assert!(!listed.contains(&foreign), "{listed}");
    run("bin restore acme --claim files --yes", 1, &["several volumes", &first, &second]);
    run("bin restore acme --claim other --yes", 1, &["other has no volume"]);
    run(
        &format!("bin restore acme --volume {foreign} --yes"),
        3,
        &["not in a namespace of Site acme"],
    );
    run(&format!("bin restore acme --volume {first} --yes"), 0, &[]);
    mount(&stage, "acme", "files");
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "acme");
    assert_eq!(stage.admin.get("pvc files -n acme")["metadata"]["labels"], json!({"team": "blue"}));
    run("bin ls acme", 0, &[&second, "replaced"]);

    // The backup names neither the volume of the rollback nor what is written to it.
    stage.back_up("acme", "one");
    run("rollback site-acme --yes", 0, &[]);
    in_files(&stage, "acme", "echo latest > /files/text");
    let last = delete_in_use(&stage, "acme");
    run("restore site site-acme", 0, &[&last, "had last"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "latest");

    // The Site that is checked first cannot be read.
    let later = Housekeeper::new(&stage.sandbox).await;
    later.proxy.add(Rule::new(Fault::Answer(403)).when(|call| call.uri.contains("/sites/acme")));
    for days in [0, 8] {
        later.run_after_days(days).await;
    }
    stage.wait_for_volume(&foreign, "", json!(null));
    later.proxy.clear();
    later.run_after_days(0).await;
    run("bin ls", 0, &["while backup one", &second]);
}
