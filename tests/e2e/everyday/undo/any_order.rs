//! Several entries concern one tenant, and on-call undoes them in any order.

use super::entries::advised_undo;
use crate::everyday::Office;
use crate::support::checks::text;

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_entry_can_be_undone_first() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.set("settings", "production");
    let staging = office.entry_for(|| office.set("settings", "staging"));
    let typo = office.entry_for(|| office.set("settings", "typo"));
    let deletion = office.entry_for(|| office.kubectl("delete configmap settings -n acme"));

    office.undo(&staging, 0, &["deleted afterwards"]);
    office.undo(&deletion, 0, &[]);
    assert_eq!(office.value("settings"), "typo");
    assert_eq!(office.entry(&typo)["undone"], "None");

    office.undo(&typo, 0, &[]);
    assert_eq!(office.value("settings"), "production");
    assert_eq!(
        [staging, typo, deletion].map(|id| office.entry(&id)["undone"].take()),
        ["Fully"; 3]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_handmade_service_is_named_and_overwritten() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    office.run("oncall", "backup acme", 0, &[]);
    let port = || office.admin.get("service shop -n acme")["spec"]["ports"][0]["port"].take();
    let deletion = office.entry_for(|| office.kubectl("delete service shop -n acme"));
    office.entry_for(|| office.kubectl("expose deployment shop -n acme --port=8080"));

    office.run("oncall", &format!("undo {deletion} --yes"), 3, &["spec.ports", "--revert"]);
    assert_eq!(port(), 8080);
    office.undo(&deletion, 0, &[]);
    assert_eq!(port(), 80);
    assert_eq!(office.entry(&deletion)["undone"], "Fully");

    office.kubectl("delete service shop -n acme");
    office.kubectl("expose deployment shop -n acme --port=8080");
    office.run("oncall", "restore site site-1 --object=service/shop --revert", 0, &[]);
    assert_eq!(port(), 80);

    // The API server refuses another selector, so this entry stays open.
    let deletion = office.entry_for(|| office.kubectl("delete deployment shop -n acme"));
    office.entry_for(|| office.kubectl("create deployment shop -n acme --image=web:1"));
    office.entry_for(|| office.kubectl("label deployment shop -n acme made=by-hand"));
    office.undo(&deletion, 3, &["immutable"]);
    assert_eq!(office.entry(&deletion)["undone"], "None");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_missing_entry_is_named_in_the_plan() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    let deletion = office.entry_for(|| office.kubectl("delete service shop -n acme"));
    let misplaced = office.entry_for(|| office.kubectl(r#"patch deployment shop -n acme -p {"spec":{"strategy":{"type":"Recreate","rollingUpdate":null},"template":{"spec":{"nodeSelector":{"pool":"staging"}}}}}"#));
    office.admin.wait_until("pods -l app=shop -n acme", "a stuck Pod", |it| {
        it.to_string().contains("Unschedulable")
    });

    office.run("oncall", &format!("undo {deletion} --dry-run"), 3, &["stays down", &misplaced]);
    let output = office.undo(&deletion, 3, &["stays down"]);
    office.run("oncall", &advised_undo(&output), 0, &[]);

    assert_eq!(office.admin.get("deployment shop -n acme")["status"]["readyReplicas"], 1);
    assert!(office.has("service shop -n acme"));

    // An undo takes along what was deleted in the 30 seconds before its entry.
    let settings = office.entry_for(|| office.kubectl("delete configmap shop -n acme"));
    tokio::time::sleep(std::time::Duration::from_secs(35)).await;
    let workload = office.entry_for(|| office.kubectl("delete deployment shop -n acme"));
    let plan = office.run("oncall", &format!("undo {workload} --dry-run"), 3, &[&settings]);
    office.run("oncall", &advised_undo(&plan), 0, &[]);
    assert!(office.has("configmap/shop deployment/shop -n acme"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn simultaneous_undos_have_their_own_entries() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let names = ["first", "second"];
    names.iter().for_each(|name| office.set(name, "good"));
    let ids = names.map(|name| office.entry_for(|| office.set(name, "bad")));

    let undos = ids.map(|id| format!("undo {id} {}", office.consent_to(&format!("undo {id}"))));
    for (name, undo) in names.iter().zip(undos) {
        office.run("oncall", &format!("{undo} --no-wait --name={name}"), 0, &[]);
    }
    office.kubectl("wait --for=condition=Succeeded restore/first restore/second");

    let own = office.entries(|it| it["restore"] == "second");
    office.undo(text(&own[0]["id"]), 0, &[]);
    assert_eq!(names.map(|name| office.value(name)), ["good", "bad"]);
}
