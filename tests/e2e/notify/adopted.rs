//! Adopted tenants get their contacts from an annotation of their namespace.

use serde_json::json;

use super::receivers::{Hooks, Mail};
use super::{KEY, mail_to, notifier, secret, until};
use crate::plugin::PluginUser;
use crate::support::cluster::TestCluster;
use crate::support::user::grant;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_adopted_tenant_is_notified_at_its_current_address() {
    let Some(stage) = TestCluster::start().await else { return };
    let admin = &stage.admin;
    let run = |line: &str| _ = admin.kubectl(line).expect_ok();
    let mail = Mail::start().await;
    let hooks = Hooks::start().await;
    for object in [
        secret("smtp", json!({"username": "user", "password": "right", "ca.crt": mail.ca})),
        secret("events", json!({"key": KEY})),
        notifier("mail", "Tenants", mail_to(&mail, &[])),
        notifier("hooks", "Tenants", json!({"cloudEvents": {}, "secretRef": {"name": "events"}})),
    ] {
        admin.create(&object).expect_ok();
    }

    for role in ["reprieve-site-admin", "reprieve-policy-admin"] {
        grant(&stage.sandbox, "platform", role);
    }
    let platform = PluginUser(stage.sandbox.user("platform", &[]).unwrap());
    let add = |name: &str, contacts: &str| {
        let metadata = json!({"name": name, "labels": {"tenant": name}, "annotations": {"contacts": contacts}});
        admin
            .create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
            .expect_ok();
    };

    // Two Sites are older than the rule, and one of them has contacts of its own.
    add("early", "ops@early.example");
    add("edited", "unused@edited.example");
    platform.expect_line("adopt -l tenant --yes", 0, &[]);
    run(
        r#"patch site edited --type=merge -p {"spec":{"tenant":{"contacts":["own@edited.example"]}}}"#,
    );
    add("moved", "old@moved.example");
    add("broken", "[ops");
    let adopt = "adopt -l tenant --contacts-from contacts --auto --yes";
    platform.expect_line(adopt, 0, &["namespace/broken adopted", "not valid JSON"]);
    platform.expect_line(adopt, 0, &[]);
    platform.expect_line("adopt -l tenant --auto", 0, &["the existing rule has contactsFrom"]);

    run(&format!(
        "annotate namespace moved --overwrite contacts=new@moved.example,{}",
        hooks.url("/private")
    ));
    admin.wait_until("site moved", "the new address", |it| it["spec"].to_string().contains("new@"));
    admin.wait_until("events -A --field-selector=reason=InvalidContact", "a warning", |all| {
        all.to_string().contains("namespace broken")
    });

    for (site, address) in [
        ("early", "ops@early.example"),
        ("edited", "own@edited.example"),
        ("moved", "new@moved.example"),
    ] {
        stage.hold(site, "Site", &[site], 600);
        let email = until(address, || mail.to(address).pop());
        assert!(email.subject().contains(site), "{}", email.subject());
    }
    assert!(mail.to("old@moved.example").is_empty() && mail.to("unused@edited.example").is_empty());

    admin.wait_until("ntf hooks", "the refusal of a private address", |it| {
        it["status"]["unreachable"].is_array()
    });
    assert!(hooks.at("/private").is_empty());
}
