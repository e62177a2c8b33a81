//! DeletionRequests as manifests: checked before the merge, corrected after it, and applied again in a new cluster.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::{Office, SIGNING_KEY};
use crate::real_node::stage::eventually;
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{User, condition, expect_condition};

fn manifest(name: &str, ids: &str, more: &str) -> String {
    format!(
        "---\napiVersion: reprieve.dev/v1alpha1\nkind: DeletionRequest\n\
         metadata: {{name: {name}, annotations: {{reprieve.dev/requested-by: alice}}}}\n\
         spec: {{target: {{kind: Site, ids: [{ids}]}}, reason: ended, {more}}}\n"
    )
}

impl Office {
    /// Checks a directory with these manifests, as a user who can only read.
    #[track_caller]
    fn check(&self, manifests: &str, code: i32, fragments: &[&str]) {
        let directory = self.sandbox.dir().join("requests");
        fs::create_dir_all(&directory).expect("create the directory");
        fs::write(directory.join("all.yaml"), manifests).expect("write the manifests");

        let line = format!("plan -f {} -o markdown", directory.display());
        eprintln!("{}", self.run("auditor", &line, code, fragments));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_request_is_checked_corrected_and_does_nothing_in_a_new_cluster() {
    let Some(office) = Office::start().await else { return };
    office.site("acme", 1, true);
    office.site("bolt", 2, false);

    office.check("", 0, &["no DeletionRequest"]);
    office.check(
        &manifest("one", "site-1", ""),
        0,
        &["### DeletionRequest one would await", "acme"],
    );
    office.check(&manifest("one", "app-1", ""), 3, &["would be refused", "App acme/shop"]);
    office.check(&manifest("one", "acme", ""), 3, &["the name of the Site"]);
    office.check(&manifest("one", "site-1", "retentionSeconds: 1"), 3, &["spec.retentionSeconds"]);
    office.check(&manifest("one", "app-1", "").replace("Site", "App"), 0, &["1 App"]);
    let twice = manifest("one", "site-1", "") + &manifest("two", "site-1", "");
    office.check(&twice, 3, &["covered by the open DeletionRequest one"]);
    assert_eq!(office.admin.get("dreq")["items"], json!([]));

    // One sync applies both, and the invalid one is older.
    let (typo, valid) =
        (manifest("a", "site-1, site-9", ""), manifest("b", "site-1", "retentionSeconds: 10"));
    office.alice.apply(&(typo.clone() + &valid)).expect_ok();
    office.admin.wait_for_state("a", "Refused");
    office.admin.wait_for_state("b", "AwaitingApproval");
    office.check(&typo, 3, &["is unchanged", "site-9"]);
    office.check(&manifest("b", "site-2", ""), 3, &["cannot be changed"]);
    let replaced = manifest("c", "site-1", "") + &valid.replace("ended,", "ended, cancel: true,");
    office.check(&replaced, 0, &["c would await", "b would be cancelled"]);
    office.alice.apply(&manifest("b", "site-2", "")).expect_error(&["immutable"]);
    eventually("the refusal's record", || !office.stored("ledger/requests").is_empty());

    let corrected = manifest("a", "site-2", "");
    office.check(&corrected, 0, &["would await approval", "bolt"]);
    let by_approver = r#"patch dreq a --type=merge -p {"spec":{"reason":"mine"}}"#;
    office.bob.kubectl(by_approver).expect_denied(&["created by alice"]);
    office.alice.apply(&corrected).expect_ok();
    let planned = office
        .admin
        .wait_until("dreq a", "a plan", |it| it["status"]["state"] == "AwaitingApproval");
    assert_eq!(condition(&planned, "Stalled"), "absent");

    office.run("bob", "reject a --reason=no", 0, &[]);
    office.admin.wait_for_state("a", "Refused");
    office.alice.apply(&manifest("a", "site-1", "")).expect_error(&["immutable"]);
    office.bob.approve("b", "bob").expect_ok();
    eventually("the columns", || {
        let table = office.admin.kubectl("get dreq b");
        let row = Vec::from_iter(table.expect_ok().lines().last().unwrap().split_whitespace());
        row[1..5] == ["Delete", "Site", "AwaitingApproval", "1/2"] && row[6].ends_with('Z')
    });
    let names_it =
        |it: &Value| condition(it, "DeletionScheduled").contains("DeletionRequest b to delete");
    office.admin.wait_until("site acme", "the request", names_it);
    office
        .admin
        .wait_until("site bolt", "no request", |it| condition(it, "DeletionScheduled") == "absent");
    office.carol.approve("b", "carol").expect_ok();
    office.admin.wait_for_state("b", "Completed");
    office.check(&(corrected.clone() + &valid), 0, &["a is unchanged", "Completed"]);
    office.check(&manifest("e", "site-1", "action: Erase"), 0, &["BACKUPS TO ERASE"]);
    office.check(&manifest("e", "site-2", "action: Erase"), 3, &["which exists"]);
    office.run("oncall", "restore request b --yes", 0, &[]);
    assert!(office.admin.kubectl("get restores").expect_ok().contains(" oncall "));
    office.run("auditor", "history site-1 -o csv", 0, &["oncall"]);
    let forged = "annotate restores --all --overwrite reprieve.dev/requested-by=alice";
    office.admin.kubectl(forged).expect_denied(&["cannot be changed"]);
    eventually("both ends of a, and that of b", || office.stored("ledger/requests").len() == 3);
    // The record of a name follows that of the request.
    std::thread::sleep(std::time::Duration::from_secs(2));

    let new = new_sandbox().await.expect("a second cluster");
    install(&new).await;
    fs::create_dir_all(new.store_dir()).expect("create its store");
    let ledger = office.sandbox.store_dir().join("ledger");
    crate::tools::run_checked(Command::new("cp").arg("-r").arg(ledger).arg(new.store_dir()));
    drop(office);
    let _operator = new.start_operator(&[SIGNING_KEY]).await.expect("start its operator");

    let alice = User::with_role(&new, "alice", "reprieve-requester");
    alice.set_up(&(corrected + &valid + &manifest("renamed", "site-1", "")));
    let has_ended = |it: &Value| it["status"]["completionTime"].is_string();
    for (name, expected) in [("a", "Refused"), ("b", "Completed")] {
        let copy = alice.wait_until(&format!("dreq {name}"), "its end", has_ended);
        expect_condition(&copy, "Succeeded", &["HandledElsewhere", expected]);
        assert_eq!(condition(&copy, "Stalled"), "absent");
    }
    expect_condition(&alice.wait_for_state("renamed", "Refused"), "Succeeded", &["UnknownId"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_namespace_that_a_sync_recreates_does_not_stall_the_purge() {
    let Some(mut office) = Office::start().await else { return };
    office.site("acme", 1, false);
    let wait = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: slow, namespace: acme, finalizers: [example.com/wait]}";
    office.admin.apply(wait).expect_ok();
    office.hold("leave", "Site", &["site-1"], 10);
    office.admin.wait_until("configmap slow -n acme", "the purge", |it| {
        it["metadata"]["deletionTimestamp"].is_string()
    });

    office.0.operator.process_mut().terminate().unwrap();
    office.0.operator.process_mut().wait(crate::support::user::WAIT_TIMEOUT).await.unwrap();
    office.kubectl(
        r#"patch configmap slow -n acme --type=merge -p {"metadata":{"finalizers":null}}"#,
    );
    eventually("the new namespace", || office.admin.kubectl("create namespace acme").ok);
    office.0.operator = office.sandbox.start_operator(&[SIGNING_KEY]).await.unwrap();

    office.admin.wait_for_state("leave", "Completed");
    assert!(office.has("namespace acme") && !office.has("site acme"));
}
