//! A database keeps the password that opens its disk, and its Pods are replaced only if they must be.

use super::DATABASE;
use super::entries::undo_all;
use crate::everyday::Office;

/// Installs the database again, with a new password and an empty disk. Returns the undo of the deletion.
fn reinstall(office: &Office) -> String {
    office.entry_for(|| office.kubectl("delete secret/db sts/db pvc/data-db-0 -n acme"));
    let deletion = undo_all(&office.entries(|it| it["objects"][0]["action"] == "Deleted"));

    let empty = DATABASE
        .replace("TENANT-disk", "second")
        .replace("of-TENANT", "new")
        .replace("Handle: TENANT", "Handle: second");
    office.entry_for(|| _ = office.admin.apply(&empty.replace("TENANT", "acme")).expect_ok());
    office.kubectl("rollout status sts/db -n acme");
    deletion
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_cancellation_does_not_separate_a_password_from_its_disk() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let before = office.database("acme");
    let deletion = reinstall(&office);

    // The finalizer keeps the swap waiting for the Pod.
    office.kubectl(r#"patch pod db-0 -n acme -p {"metadata":{"finalizers":["example.com/slow"]}}"#);
    office.run("oncall", &format!("{deletion} --yes --no-wait --name=regretted"), 0, &[]);
    office.admin.wait_until("pod db-0 -n acme", "its deletion", |it| {
        it["metadata"]["deletionTimestamp"].is_string()
    });
    office.run("oncall", "cancel restore/regretted", 0, &[]);
    office.kubectl(r#"patch pod db-0 -n acme -p {"metadata":{"finalizers":null}}"#);

    office.kubectl("wait --for=jsonpath={.status.completionTime} restores --all");
    office.kubectl("rollout status sts/db -n acme");
    assert_eq!(office.database("acme"), before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_password_goes_back_exactly_when_its_disk_does() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.kubectl("create role db -n acme --verb=get,update,patch --resource=secrets");
    office.kubectl("create rolebinding db -n acme --role=db --serviceaccount=acme:default");
    let set_key = |value: &str| {
        let secret = serde_json::json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db-export"}, "data": {"key": value}});
        office.deploy("acme", "vault-sync", &secret.to_string());
    };
    set_key("b2xk");
    let before = office.database("acme");

    let deletion = reinstall(&office);
    set_key("bmV3");

    office.run("oncall", &format!("{deletion} --yes"), 0, &["kept in second"]);
    assert_eq!(office.database("acme"), before);
    assert_eq!(office.admin.get("secret db-export -n acme")["data"]["key"], "bmV3");

    let own = undo_all(&office.entries(|it| it["restore"].is_string()));
    office.run("oncall", &format!("{own} --remove-added --yes"), 3, &["rollback --undo"]);
    assert_eq!(office.database("acme"), before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn only_pods_with_a_bad_value_or_template_are_replaced() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let pod = || office.admin.get("pod db-0 -n acme")["metadata"]["uid"].take();
    let before = office.database("acme");
    let first = pod();

    office.undo(&office.entry_for(|| office.set_password("acme", "bad")), 0, &[]);
    assert_eq!((office.database("acme"), pod()), (before.clone(), first));

    let misplace = || {
        office.kubectl(r#"patch sts db -n acme -p {"spec":{"template":{"spec":{"nodeSelector":{"pool":"staging"}}}}}"#);
        office.admin.wait_until("pod db-0 -n acme", "a stuck Pod", |it| {
            it.to_string().contains("Unschedulable")
        });
    };
    office.undo(&office.entry_for(misplace), 0, &["Pod/acme/db-0 was replaced"]);
    assert_eq!(office.database("acme"), before);

    office.run("oncall", "backup acme", 0, &[]);
    office.set_password("acme", "bad");
    office.kubectl("delete pod db-0 -n acme");
    office.kubectl("wait --for=create pod/db-0 -n acme");
    let holder = pod();
    office.run("oncall", "restore site site-1 --object=secret/db --revert", 0, &[]);
    assert_ne!(pod(), holder);
}
