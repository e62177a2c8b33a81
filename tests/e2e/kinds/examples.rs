//! Applies every manifest in `examples/` to a cluster with a running operator.
//!
//! Two examples name hosts outside the sandbox, which the operator must never contact. The
//! Notifier is therefore applied only as a dry run, and no Site uses the DeletionPolicy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use reprieve::kinds::{crds, names};
use serde_json::Value;

use crate::support::user::{User, condition};

/// A file in `examples/`, as text and parsed.
struct Example {
    text: String,
    object: Value,
}

impl Example {
    fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().expect("a name")
    }

    /// Applies the example, waits until this condition is true, and returns the live object.
    #[track_caller]
    fn apply_and_wait(&self, admin: &User, condition_type: &str) -> Value {
        admin.apply(&self.text).expect_ok();
        let kind = self.object["kind"].as_str().expect("a kind").to_lowercase();
        let mut target = format!("{kind} {}", self.name());
        if let Some(namespace) = self.object["metadata"]["namespace"].as_str() {
            target += &format!(" -n {namespace}");
        }
        admin.wait_until(&target, condition_type, |live| {
            condition(live, condition_type).starts_with("True")
        })
    }
}

/// Reads all examples, by kind. Each file must contain one object and be named after its kind.
fn examples() -> BTreeMap<String, Example> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/examples");
    let mut examples = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("the examples directory") {
        // The tests on a real node run the hooks in the subdirectory.
        if entry.as_ref().is_ok_and(|entry| entry.path().is_dir()) {
            continue;
        }
        let path = entry.expect("a directory entry").path();
        let file = path.display();
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{file}: {error}"));
        let mut objects: Vec<Value> =
            serde_saphyr::from_multiple(&text).unwrap_or_else(|error| panic!("{file}: {error}"));
        assert_eq!(objects.len(), 1, "{file} must contain exactly one object");
        let object = objects.remove(0);
        let kind = object["kind"].as_str().expect("a kind").to_owned();
        let expected = format!("{}.yaml", kind.to_lowercase());
        assert!(path.ends_with(&expected), "{file} must be named {expected}");
        examples.insert(kind, Example { text, object });
    }
    examples
}

#[test]
fn every_kind_has_an_example() {
    let kinds: BTreeSet<String> = crds().into_iter().map(|crd| crd.spec.names.kind).collect();
    assert_eq!(kinds.len(), 8);
    assert_eq!(examples().into_keys().collect::<BTreeSet<_>>(), kinds);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn every_example_has_its_documented_result() {
    let mut examples = examples();
    let mut take =
        |kind: &str| examples.remove(kind).unwrap_or_else(|| panic!("no {kind} example"));
    let (policy, site) = (take("DeletionPolicy"), take("Site"));
    // The operator queries a policy's Alertmanager only for requests under that policy.
    let site_policy = site.object["spec"]["policyRef"]["name"].as_str();
    let site_policy = site_policy.unwrap_or(names::DEFAULT_POLICY);
    assert_ne!(site_policy, policy.name(), "the operator would contact the example's Alertmanager");

    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    let admin = User::admin(&sandbox);

    policy.apply_and_wait(&admin, "Ready");

    // The Site comes first, because the operator creates the App's namespace.
    let site_uid = site.apply_and_wait(&admin, "Ready")["metadata"]["uid"].clone();
    assert_eq!(admin.get("namespace acme")["metadata"]["labels"][names::LABEL_SITE], "acme");

    take("App").apply_and_wait(&admin, "Ready");
    assert_eq!(admin.get("deployment web -n acme")["spec"]["replicas"], 2);
    assert_eq!(admin.get("service web -n acme")["spec"]["ports"][0]["port"], 80);

    take("Backup").apply_and_wait(&admin, "Verified");
    take("RestoreDrill").apply_and_wait(&admin, "Ready");

    // Nothing is missing from the Site, so the Restore fails without changing it.
    let restore = take("Restore");
    admin.apply(&restore.text).expect_ok();
    let live =
        admin.wait_until(&format!("restore {}", restore.name()), "a completion time", |live| {
            live["status"]["completionTime"].is_string()
        });
    assert!(condition(&live, "Succeeded").starts_with("False PartiallyFailed"), "{live}");
    assert_eq!(live["status"]["failures"][0]["reason"], "SiteLives", "{live}");

    // Without approvals, the request only produces a plan.
    let request = take("DeletionRequest");
    admin.apply(&request.text).expect_ok();
    let live = admin.wait_for_state(request.name(), "AwaitingApproval");
    assert_eq!(live["status"]["plan"]["totals"]["entities"], 1, "{live}");
    assert_eq!(live["status"]["plan"]["head"]["policyName"], site_policy, "{live}");
    let live = admin.get("site acme");
    assert_eq!(live["metadata"]["uid"], site_uid);
    assert_eq!(live["status"]["state"], "Active", "{live}");

    // A dry run passes validation and admission, but the operator never sees the Notifier.
    let notifier = take("Notifier");
    let output =
        admin.with_input("apply --server-side --dry-run=server -o json -f -", &notifier.text);
    let accepted: Value = serde_json::from_str(output.expect_ok()).expect("JSON");
    assert_eq!(accepted["spec"]["provider"], notifier.object["spec"]["provider"]);
    assert_eq!(accepted["spec"]["templates"], notifier.object["spec"]["templates"]);
    assert_eq!(admin.kubectl("get notifiers -o name").expect_ok(), "");

    assert!(examples.is_empty(), "examples that were not applied: {:?}", examples.keys());
    drop(operator);
    sandbox.stop().expect("the sandbox stops");
}
