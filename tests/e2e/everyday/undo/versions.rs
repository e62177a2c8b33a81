//! An undo does not silently bring back a leaked key or revoked access.

use reprieve::sandbox::Program;
use serde_json::json;

use super::entries::{command, undo_all};
use super::{Office, undo_from_now};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn earlier_deletions_stay_and_a_rotated_key_gets_its_last_version() {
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
    office.run("oncall", &format!("{undo} --dry-run"), 0, &["gets its last version"]);
    office.run("oncall", &format!("{undo} --yes"), 0, &["gets its last version"]);
    assert_eq!(office.admin.get("secret key -n acme")["data"]["a"], "bmV3");
    office.kubectl("delete rolebinding/contractor -n acme");
    office.wait_until_recorded();

    // Only the backup has what is deleted now, and it also has the revoked RoleBinding.
    let undo = undo_from_now();
    in_a_gap(&mut office, "delete secret db -n acme").await;

    office.run("oncall", &format!("{undo} --yes"), 0, &["could not resume", "acme/contractor"]);
    assert!(office.has("secret db -n acme"));
    assert!(!office.admin.kubectl("auth can-i get secrets -n acme --as=contractor").ok);
}

async fn in_a_gap(office: &mut Office, command: &str) {
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.kubectl(command);
    let api_server = office.0.sandbox.process(Program::ApiServer).expect("an API server");
    api_server.restart().expect("it restarts");
    office.0.sandbox.wait_until_ready().await.expect("the cluster is ready");
    office.restart_operator().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_restore_of_access_that_went_in_a_gap_is_no_success() {
    let Some(mut office) = Office::with_shops(&["acme", "bolt"]).await else { return };
    for (site, user) in [("acme", "contractor"), ("acme", "staff"), ("bolt", "staff")] {
        office.kubectl(&format!(
            "create rolebinding {user} -n {site} --clusterrole=admin --user={user}"
        ));
    }
    office.run("oncall", "backup acme bolt", 0, &[]);
    in_a_gap(&mut office, "delete rolebinding/contractor -n acme").await;
    for site in ["acme", "bolt"] {
        office.kubectl(&format!("delete deployment --all -n {site}"));
    }

    office.run("oncall", "restore site site-2 --yes", 0, &["access may have been revoked"]);
    let fragments = ["acme/contractor", "may have been revoked while the journal had a gap"];
    let output = office.run("oncall", "restore site site-1 --yes", 3, &fragments);
    assert!(!output.contains("staff"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_restore_of_a_key_that_was_rotated_in_unread_files_is_no_success() {
    let Some(mut office) = Office::with_shops(&["acme"]).await else { return };
    office.kubectl("create secret generic key -n acme --from-literal=a=leaked");
    office.run("oncall", "backup acme", 0, &[]);
    office.entry_for(|| office.merge("secret key -n acme", &json!({"stringData": {"a": "new"}})));
    office.entry_for(|| office.configure("acme", "helm", "LIMIT", "2"));

    // The copies stand for a busy tenant. Their names differ in the time of writing.
    let files = office.journal_files("site-1");
    let last = files.iter().rfind(|it| it.contains(".changes.")).expect("a file of changes");
    let written = last.rsplit('/').next().and_then(|it| it.split('.').nth(1)).expect("a time");
    for number in 0..1000 {
        let copy = last.replace(written, &format!("{written}{number}"));
        std::fs::copy(last, copy).expect("a copy");
    }
    in_a_gap(&mut office, "delete secret key -n acme").await;

    let fragments = ["acme/key", "may have been rotated after the backup"];
    let output = office.run("oncall", "restore site site-1 --yes", 3, &fragments);
    assert!(!output.contains("acme/db"), "a Secret that exists is not in doubt: {output}");
    office.run("oncall", "restore site site-1 --yes", 3, &[]);
}

const JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: invoices, namespace: acme}, spec: {template: \
    {spec: {restartPolicy: Never, nodeSelector: {no: node}, containers: [{name: send, image: send}]}}}}";

/// Returns the printed command that starts with these words.
#[track_caller]
fn printed(output: &str, start: &str) -> String {
    let rest = output.split_once(&format!("kubectl reprieve {start}")).expect(output).1;
    format!("{start}{} --yes", rest.split(['`', '\n']).next().unwrap_or_default().trim_end())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn the_printed_undo_returns_a_key_that_was_rotated_just_before_the_accident() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.kubectl("create secret generic key -n acme --from-literal=a=leaked");
    office.wait_until_recorded();

    office.kubectl("delete secret key -n acme");
    office.kubectl("create secret generic key -n acme --from-literal=a=new");
    std::thread::sleep(std::time::Duration::from_secs(2));
    office.kubectl("delete sts,secret --all -n acme");

    let deletes = |it: &serde_json::Value| it["objects"].to_string().contains("Deleted");
    office.run("oncall", &format!("{} --yes", undo_all(&office.entries(deletes))), 0, &[]);
    assert_eq!(office.admin.get("secret key -n acme")["data"]["a"], "bmV3");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn an_undo_stops_at_a_later_write_of_the_same_value() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    let set = |value: &str| office.entry_for(|| office.configure("acme", "helm", "LIMIT", value));
    let limit = || office.admin.get("configmap shop -n acme")["data"]["LIMIT"].take();
    set("10");
    let first = set("20");
    set("30");
    set("20");

    let line = format!("{} --yes", command(&office.entry(&first)));
    let output = office.run("oncall", &line, 3, &["written the same value again"]);
    assert_eq!(limit(), "20");

    office.run("oncall", &printed(&output, "undo "), 0, &[]);
    assert_eq!(limit(), "30");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_returns_no_revoked_access_no_old_key_and_no_job() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    office.kubectl("create rolebinding contractor -n acme --clusterrole=admin --user=contractor");
    office.kubectl("create secret generic key -n acme --from-literal=a=leaked");
    office.admin.apply(JOB).expect_ok();
    office.run("oncall", "backup acme", 0, &[]);

    office.kubectl("delete rolebinding/contractor job/invoices -n acme");
    office.kubectl(r#"patch secret key -n acme -p {"stringData":{"a":"new"}}"#);
    office.wait_until_recorded();
    office.kubectl("delete secret key -n acme");

    let output =
        office.run("oncall", "restore site site-1 --yes", 0, &["was revoked", "To run it again"]);
    assert!(!office.admin.kubectl("auth can-i get secrets -n acme --as=contractor").ok);
    assert_eq!(office.admin.get("secret key -n acme")["data"]["a"], "bmV3");
    assert!(!office.has("job invoices -n acme"));

    let words = Vec::from_iter(output.split_whitespace()).join(" ");
    let about_job = words.split_once("To run it again").expect("a notice").1;
    let line = printed(about_job, "restore site ");
    let end = line.find("invoices").expect("the Job") + "invoices".len();
    office.run("oncall", &format!("{} --yes", &line[..end]), 0, &[]);
    assert!(office.has("job invoices -n acme"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_restore_of_a_rotated_password_that_opens_data_is_no_success() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.run("oncall", "backup acme", 0, &[]);
    office.set_password("acme", "rotated");
    office.wait_until_recorded();
    office.kubectl("delete secret db -n acme");

    office.run("oncall", "restore site site-1 --yes", 3, &["was rotated after the backup"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_new_site_object_in_the_same_namespaces_keeps_the_journal() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.kubectl("create configmap settings -n acme --from-literal=a=b");
    office.wait_until_recorded();
    let id = office.entry_for(|| office.kubectl("delete configmap settings -n acme"));

    office.run("alice", "release site/acme --reason=moved --name=moved --yes", 0, &[]);
    office.approve("moved");
    office.admin.wait_until("sites", "none", |it| it["items"][0].is_null());
    office.kubectl("annotate namespace acme reprieve.dev/adopt=acme");
    office.admin.set_up("{apiVersion: reprieve.dev/v1alpha1, kind: Site, metadata: {name: acme}, spec: {id: site-1, tenant: {name: acme}}}");
    office.admin.wait_until("site acme", "active", |it| it["status"]["state"] == "Active");

    office.run("oncall", &format!("undo {id} --yes"), 0, &[]);
    assert_eq!(office.admin.get("configmap settings -n acme")["data"]["a"], "b");
}
