//! The circuit breaker reacts to a script.

use serde_json::json;

use super::Office;
use crate::notify::receivers::Hooks;
use crate::support::user::User;

#[tokio::test(flavor = "multi_thread")]
async fn a_trip_sends_a_command_that_undoes_the_script() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    let (hooks, before) = (Hooks::start().await, office.database("acme"));
    office.kubectl(&format!(
        "create secret generic chat --type=reprieve.dev/notifier -n reprieve-system --from-literal=url={}",
        hooks.url("/chat")
    ));
    let spec = json!({"audience": "Operators", "events": ["LossDetected"], "slack": {}, "secretRef": {"name": "chat"}});
    office.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Notifier", "metadata": {"name": "ops"}, "spec": spec})).expect_ok();
    office.kubectl("create clusterrole editor --verb=get,patch --resource=deletionpolicies");
    let editor = User::with_role(&office.sandbox, "ed", "editor");
    office.set_breaker(r#"{"sites":2}"#);

    office.script("acme");
    office.kubectl("delete secret --all -n bolt");
    office.admin.wait_until("notifier ops", "a message", |_| !hooks.at("/chat").is_empty());
    let message = hooks.at("/chat")[0].text.clone();
    let undo = &message[message.find("undo --since").expect(&message)..][..33];
    office.run("auditor", "status", 0, &["acme, bolt", undo]);
    office.run("oncall", &format!("{undo} --yes"), 0, &["2 of 2 sites"]);
    assert_eq!(office.database("acme"), before);

    editor.kubectl("annotate dpol default reprieve.dev/unfreeze=x").expect_denied(&["weaken"]);
    for weaker in [r#""breaker":null"#, r#""breaker":{"sites":9}"#, r#""protectCrds":null"#] {
        editor
            .kubectl(&format!(r#"patch dpol default --type=merge -p {{"spec":{{{weaker}}}}}"#))
            .expect_denied(&["weaken"]);
    }
    editor.kubectl("label dpol default a=b").expect_ok();
    office.follow("owner", "docs/breaker.md", "");
    office.wait_for_breaker("Tripped", "paused");
    assert_eq!(hooks.at("/chat").len(), 1);
}
