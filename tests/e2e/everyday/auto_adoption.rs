//! Tenants come and go while an adoption rule is in force.

use chrono::DateTime;
use serde_json::{Value, json};

use super::{Office, SIGNING_KEY};
use crate::support::alert_rules::Scraper;
use crate::support::checks::text;
use crate::support::user::{WAIT_TIMEOUT, grant};

const ADOPT: &str = "adopt -l tenant --site-label tenant --auto";

impl Office {
    pub(super) fn add_namespace(&self, name: &str, tenant: &str) {
        let metadata = json!({"name": name, "labels": {"tenant": tenant}});
        self.admin
            .create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
            .expect_ok();
    }

    /// Waits until the guard knows the namespace by its label, and its Site has a backup.
    pub(super) fn wait_for_adoption(&self, namespace: &str, site: &str) {
        self.admin.wait_until(&format!("namespace {namespace}"), "its Site", |live| {
            live["metadata"]["labels"]["reprieve.dev/site"] == site
        });
        self.admin.wait_until(&format!("site {site}"), "a backup", |live| {
            live["status"]["lastBackup"].is_object()
        });
    }
}

fn created(object: &Value) -> i64 {
    DateTime::parse_from_rfc3339(text(&object["metadata"]["creationTimestamp"]))
        .unwrap()
        .timestamp()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_rule_adopts_new_tenants_but_no_released_namespace_or_used_id() {
    let Some(mut office) = Office::start().await else { return };
    office.add_namespace("acme-web", "acme");
    office.run("platform", ADOPT, 1, &["reprieve-policy-admin"]);
    grant(&office.sandbox, "platform", "reprieve-policy-admin");
    office.run("platform", ADOPT, 0, &["acme-web", "Nothing was changed"]);
    assert!(office.admin.get("dpol default")["spec"]["adoption"].is_null());
    office.run("platform", &format!("{ADOPT} --yes"), 0, &["namespace/acme-web adopted"]);

    let narrower = "adopt -l tenant,!preview --auto --yes";
    let refusal = office.run("platform", narrower, 1, &["can never apply"]);
    let removal = refusal.split_once(": kubectl ").expect("a command").1.trim().replace('\'', "");
    office.user("platform").kubectl(&removal).expect_ok();
    office.run("platform", narrower, 0, &["now adopts"]);
    office.kubectl(&removal.replace("tenant", "tenant,!preview"));
    office.run("platform", &format!("{ADOPT} --yes"), 0, &[]);

    let later = [("acme-jobs", "acme"), ("globex", "globex"), ("initech", "initech")];
    later.iter().for_each(|(namespace, tenant)| office.add_namespace(namespace, tenant));
    later.iter().for_each(|(namespace, tenant)| office.wait_for_adoption(namespace, tenant));
    assert!(office.stored("sites/globex").iter().any(|file| file.ends_with(".zst")));
    let delay = created(&office.admin.get("site globex")) - created(&office.admin.get("ns globex"));
    eprintln!("the Site was created {delay} s after its namespace");

    office.hold("purge", "Site", &["initech"], 10);
    for (name, target) in [("part", "acme --namespace acme-jobs"), ("whole", "globex")] {
        office.run(
            "alice",
            &format!("release site {target} --reason=x --name={name} --yes"),
            0,
            &[],
        );
        office.approve(name);
        office.admin.wait_for_state(name, "Completed");
    }
    office.admin.wait_for_state("purge", "Completed");

    // Earlier versions recorded a release only in the store.
    office.0.operator.process_mut().terminate().unwrap();
    office.0.operator.process_mut().wait(WAIT_TIMEOUT).await.unwrap();
    office.admin.kubectl("annotate namespace acme-jobs globex reprieve.dev/released-").expect_ok();
    office.add_namespace("initech", "initech");
    office.add_namespace("hooli", "hooli");
    office.0.operator = office.sandbox.start_operator(&[SIGNING_KEY]).await.unwrap();

    office.wait_for_adoption("hooli", "hooli");
    office.run(
        "platform",
        &format!("{ADOPT} --yes"),
        1,
        &["had the ID initech", "globex: it was released"],
    );
    office.run("auditor", "doctor", 3, &["for initech: ", "had the ID initech"]);
    let alerts = Scraper::start(office.operator.listen()).fired().unwrap_or_default();
    assert!(alerts.contains("ReprieveAdoptionFailing"), "{alerts}");
    office.admin.kubectl("delete namespace acme-jobs globex initech --dry-run=server").expect_ok();

    // The runbook's fix ends the failure.
    office.admin.kubectl("annotate namespace initech id=initech-2").expect_ok();
    office.run("platform", "adopt -l tenant=initech --id-from id --yes", 0, &["created"]);
    office.wait_for_adoption("initech", "initech");
    office.admin.wait_until("lease reprieve -n reprieve-system", "no failure", |live| {
        !text(&live["metadata"]["annotations"]["reprieve.dev/failures"]).contains("adoption")
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_reinstallation_keeps_the_rules_of_the_stored_policy() {
    let Some(mut office) = Office::start().await else { return };
    office.admin.kubectl("delete dpol default").expect_ok();
    let policy = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionPolicy",
        "metadata": {"name": "default"}, "spec": {"environment": "Production", "adoption": [{"selector": "tenant"}]},
    });
    // The store orders policies by whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    office.admin.create(&policy).expect_ok();
    office.add_namespace("acme", "acme");
    office.wait_for_adoption("acme", "acme");

    office.0.operator.process_mut().terminate().unwrap();
    office.0.operator.process_mut().wait(WAIT_TIMEOUT).await.unwrap();
    office.admin.kubectl("delete dpol default").expect_ok();
    let initial =
        r#"--initial-policy={"metadata":{"name":"default"},"spec":{"environment":"Production"}}"#;
    office.0.operator = office.sandbox.start_operator(&[SIGNING_KEY, initial]).await.unwrap();

    office.add_namespace("globex", "globex");
    office.wait_for_adoption("globex", "globex");
}
