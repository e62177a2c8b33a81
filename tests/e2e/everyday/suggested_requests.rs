//! The requests that the guard suggests are accepted without the mutating policies, which
//! Kubernetes lacks before 1.36.

use std::process::Stdio;

use super::Office;
use crate::support::user::{grant, request};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn every_suggested_request_is_accepted_without_mutating_policies() {
    let Some(office) = Office::start().await else { return };
    office.site("acme", 1, true);
    // An older API server does not have this kind.
    _ = office.admin.kubectl("delete mutatingadmissionpolicybindings --all");
    let bare = request("bare", "Site", &["site-1".to_owned()]).to_string();
    office.admin.wait_until("site acme", "no mutation", |_| {
        !office.admin.run(&["create", "--dry-run=server", "-f", "-"], &bare).ok
    });

    let name = "pat.o'neil@example.com";
    office
        .admin
        .kubectl(&format!(
            "create clusterrolebinding pat --clusterrole=cluster-admin --user={name}"
        ))
        .expect_ok();
    grant(&office.sandbox, "kim", "cluster-admin");
    office.create_site("pub", "o'neill", "Pub");
    for object in ["site acme", "site pub", "app shop -n acme"] {
        let denial = office.admin.kubectl(&format!("delete {object} --as {name}")).err;
        let suggested = denial.split_once("To create a request: ").expect(&denial).1.trim();
        let kubectl = office.sandbox.kubectl();
        let script = format!(
            "kubectl() {{ {} --as \"{name}\" \"$@\" --dry-run=server; }}; {suggested}",
            kubectl.display()
        );

        let mut shell = office.sandbox.command("bash", &office.sandbox.admin_kubeconfig());
        let output = shell.args(["-c", &script]).stdin(Stdio::null()).output().expect("bash runs");
        assert!(output.status.success(), "{script}: {output:?}");
    }

    let denial = office.user("kim").kubectl("delete namespace acme").err;
    let suggested = denial.split_once("kubectl reprieve ").expect(&denial).1.trim();
    office.run("kim", &format!("{suggested} --yes"), 0, &["awaiting approval"]);
}
