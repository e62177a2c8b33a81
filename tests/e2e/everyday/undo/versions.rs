//! An undo does not silently bring back a leaked key or revoked access.

use reprieve::sandbox::Program;

use super::{Office, undo_from_now};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn earlier_deletions_stay_and_the_printed_command_gives_the_last_version() {
    let Some(mut office) = Office::with_databases(&["acme"]).await else { return };
    office.kubectl("create rolebinding contractor -n acme --clusterrole=admin --user=contractor");
    office.kubectl("create secret generic key -n acme --from-literal=a=old");
    office.run("oncall", "backup acme", 0, &[]);

    let undo = undo_from_now();
    office.kubectl("delete secret key -n acme");
    office.kubectl("create secret generic key -n acme --from-literal=a=new");
    office.run("oncall", &format!("{undo} --exclude=secret --dry-run"), 0, &[]);
    std::thread::sleep(std::time::Duration::from_secs(1));
    office.kubectl("delete secret key -n acme");
    office.run("oncall", &format!("{undo} --dry-run"), 0, &["gets its first version"]);
    let output = office.run("oncall", &format!("{undo} --yes"), 0, &["gets its first version"]);
    assert_eq!(office.admin.get("secret key -n acme")["data"]["a"], "b2xk");

    office.kubectl("delete secret/key rolebinding/contractor -n acme");
    let advice = output.split('`').find_map(|it| it.strip_prefix("kubectl reprieve undo"));
    let advice = Vec::from_iter(advice.expect(&output).split_whitespace()).join(" ");
    office.run("oncall", &format!("undo {advice} --yes"), 0, &[]);
    assert_eq!(office.admin.get("secret key -n acme")["data"]["a"], "bmV3");

    // Only the backup has what is deleted now, and it also has the revoked RoleBinding.
    let undo = undo_from_now();
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.kubectl("delete secret db -n acme");
    let api_server = office.0.sandbox.process(Program::ApiServer).expect("an API server");
    api_server.restart().expect("it restarts");
    office.0.sandbox.wait_until_ready().await.expect("the cluster is ready");
    office.restart_operator().await;

    office.run("oncall", &format!("{undo} --yes"), 0, &["could not resume", "acme/contractor"]);
    assert!(office.has("secret db -n acme"));
    assert!(!office.admin.kubectl("auth can-i get secrets -n acme --as=contractor").ok);
}
