//! Tests every CEL rule and schema limit of every kind on a real API server. Each rule must accept
//! one object and reject another with its message.
//!
//! The rules are read from the CRDs, so a rule without a case fails, and so does a case without a
//! rule. For a new rule, add a case to [`rules`](cases::rules). Add a new field to
//! [`base`](cases::base), or to [`full`](cases::full) if it conflicts with another field. The
//! limits are tested on `full`.

mod cases;
mod examples;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::discovery::{ApiResource, Scope, pinned_kind};
use reprieve::kinds::{
    App, Backup, DeletionPolicy, DeletionRequest, Notifier, Restore, RestoreDrill, Site, crds,
};
use reprieve::sandbox::{Options, Sandbox, WAIT_TIMEOUT};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use cases::{Case, base, full, rules};

/// The constraints in the CRD schemas.
#[derive(Default)]
struct Constraints {
    /// The kind, path and message of each rule.
    rules: BTreeSet<(String, String, String)>,
    /// The kind, path, keyword and value of each limit in a spec.
    limits: Vec<(String, String, String, Value)>,
    /// The kind and path of each optional field in a spec.
    optional: Vec<(String, String)>,
}

impl Constraints {
    fn from_crds() -> Self {
        let mut found = Self::default();
        for crd in crds() {
            let crd = serde_json::to_value(crd).expect("JSON");
            let kind = crd["spec"]["names"]["kind"].as_str().expect("a kind");
            for version in crd["spec"]["versions"].as_array().expect("versions") {
                found.walk(kind, "", &version["schema"]["openAPIV3Schema"]);
            }
        }
        found
    }

    /// Returns the rule that a case tests. Panics unless its keywords identify exactly one.
    fn rule_for(&self, case: &Case) -> &(String, String, String) {
        let Case { kind, path, keywords, .. } = case;
        let matching: Vec<_> = self
            .rules
            .iter()
            .filter(|rule| rule.0 == *kind && rule.1 == *path)
            .filter(|rule| keywords.iter().all(|keyword| rule.2.contains(keyword)))
            .collect();
        assert_eq!(matching.len(), 1, "{kind}{path}: {keywords:?} matches {matching:#?}");
        matching[0]
    }

    fn walk(&mut self, kind: &str, path: &str, schema: &Value) {
        for rule in schema["x-kubernetes-validations"].as_array().into_iter().flatten() {
            let message = rule["message"].as_str().unwrap_or_default();
            assert!(!message.is_empty(), "{kind}{path}: a rule without a message: {rule}");
            self.rules.insert((kind.to_owned(), path.to_owned(), message.to_owned()));
        }
        let keywords = [
            "pattern",
            "minLength",
            "maxLength",
            "minimum",
            "maximum",
            "minItems",
            "maxItems",
            "enum",
            "required",
            "x-kubernetes-list-type",
        ];
        for keyword in keywords.into_iter().filter(|_| path.starts_with(".spec")) {
            // A nullable field has its `enum` under `anyOf`, because no `enum` contains null.
            let values = &schema["anyOf"][0]["enum"];
            let is_nested = keyword == "enum" && values.is_array();
            let value = if is_nested { values } else { &schema[keyword] };
            let each = match (keyword, value) {
                ("required", Value::Array(fields)) => fields.clone(),
                ("x-kubernetes-list-type", list) if list == "atomic" => vec![],
                (_, Value::Null) => vec![],
                (_, value) => vec![value.clone()],
            };
            for value in each {
                self.limits.push((kind.to_owned(), path.to_owned(), keyword.to_owned(), value));
            }
        }
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let below = format!("{path}.{name}");
            if path.starts_with(".spec") && !is_required(schema, name) {
                assert!(
                    property["default"].is_null(),
                    "{kind}{below}: a schema default causes apply conflicts"
                );
                self.optional.push((kind.to_owned(), below.clone()));
            }
            self.walk(kind, &below, property);
        }
        if schema["items"].is_object() {
            self.walk(kind, &format!("{path}[]"), &schema["items"]);
        }
        if schema["additionalProperties"].is_object() {
            self.walk(kind, &format!("{path}{{}}"), &schema["additionalProperties"]);
        }
    }
}

#[test]
fn every_rule_has_a_case_and_every_case_has_a_rule() {
    let constraints = Constraints::from_crds();
    let tested: BTreeSet<_> =
        rules().iter().map(|case| constraints.rule_for(case).clone()).collect();
    let found = constraints.rules;
    let untested: Vec<_> = found.difference(&tested).collect();
    assert!(untested.is_empty(), "add cases to `rules` for: {untested:#?}");
    // Rules apply only to specs. The operator's status writes must never be rejected.
    assert!(found.iter().all(|(_, path, _)| !path.starts_with(".status")), "{found:#?}");
}

fn is_required(schema: &Value, field: &str) -> bool {
    schema["required"].as_array().is_some_and(|all| all.iter().any(|name| name == field))
}

/// Every optional field accepts null and treats it as unset.
#[test]
fn null_fields_are_read_as_unset() {
    fn read<K: Serialize + DeserializeOwned>(object: &Value) -> Value {
        let read = serde_json::from_value::<K>(object.clone());
        json!(read.unwrap_or_else(|error| panic!("{error}: {object}")))
    }
    let optional = Constraints::from_crds().optional;
    assert!(optional.len() > 60, "{optional:?}");
    for (kind, path) in optional {
        let read = match kind.as_str() {
            "Site" => read::<Site>,
            "App" => read::<App>,
            "DeletionRequest" => read::<DeletionRequest>,
            "DeletionPolicy" => read::<DeletionPolicy>,
            "Backup" => read::<Backup>,
            "Restore" => read::<Restore>,
            "RestoreDrill" => read::<RestoreDrill>,
            "Notifier" => read::<Notifier>,
            other => panic!("add a match arm for {other}"),
        };
        let mut blank = full(&kind);
        let pointer = path.replace("[]", ".0").replace('.', "/");
        let (parent, field) = pointer.rsplit_once('/').expect("a pointer");
        let parent = blank.pointer_mut(parent).and_then(Value::as_object_mut);
        let parent = parent.unwrap_or_else(|| panic!("{kind}{path} is missing from `full`"));
        assert!(
            parent.insert(field.to_owned(), Value::Null).is_some(),
            "{kind}{path} is missing from `full`"
        );
        let mut absent = blank.clone();
        let parent = pointer.rsplit_once('/').expect("a pointer").0;
        let parent = absent.pointer_mut(parent).and_then(Value::as_object_mut);
        parent.expect("the parent exists").remove(field);
        assert_eq!(read(&blank), read(&absent), "{kind}{path}");
    }
}

#[tokio::test]
async fn accepts_valid_objects_and_rejects_invalid_ones() {
    let options = Options { nodes: 1, ..Options::new(crate::support::user::REPRIEVE) };
    let Some(sandbox) = Sandbox::for_test_with(options).await else { return };
    let server = Server::start(&sandbox).await;
    let mut failures = vec![];
    for case in rules() {
        failures.extend(server.check_rule(&case).await.err());
    }
    let mut keywords: BTreeMap<String, usize> = BTreeMap::new();
    for (kind, path, keyword, limit) in Constraints::from_crds().limits {
        *keywords.entry(keyword.clone()).or_default() += 1;
        failures.extend(server.check_limit(&kind, &path, &keyword, &limit).await.err());
    }

    for crd in crds() {
        let crd = serde_json::to_value(crd).expect("JSON");
        let kind = crd["spec"]["names"]["kind"].as_str().expect("a kind");
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        for deep in [false, true] {
            let mut manifest = base(kind);
            manifest["metadata"]["name"] = json!(format!("blank-{deep}"));
            manifest["spec"] = blank(schema, &manifest["spec"], deep);
            if kind == "Restore" {
                // A Restore needs one source.
                manifest["spec"]["source"]["deletionRequestRef"] = json!({"name": "gone"});
            }
            if kind == "Notifier" {
                // A Notifier needs a channel.
                let channels = base(kind)["spec"].as_object().cloned().unwrap_or_default();
                manifest["spec"].as_object_mut().expect("a spec").extend(channels);
            }
            failures.extend(server.check_reapply(&manifest).await.err());
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // Make sure that the schema walk found the limits.
    assert!(keywords.len() == 10 && keywords.values().sum::<usize>() > 60, "{keywords:?}");
    sandbox.stop().expect("the sandbox stops");
}

/// An API server with Reprieve's CRDs and the [`base`] object of each kind.
struct Server(BTreeMap<String, Api<DynamicObject>>);

impl Server {
    async fn start(sandbox: &Sandbox) -> Self {
        let client = sandbox.admin();
        let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
        for crd in crds() {
            definitions.create(&PostParams::default(), &crd).await.expect("a CRD");
        }
        let mut all = BTreeMap::new();
        for crd in crds() {
            let kind = crd.spec.names.kind;
            let api = wait_until_served(&client, &kind).await;
            let mut objects = vec![base(&kind)];
            if ["DeletionRequest", "Restore"].contains(&kind.as_str()) {
                let cancelled = json!({"/metadata/name": "cancelled", "/spec/cancel": true});
                objects.push(changed(&kind, &cancelled));
            }
            if kind == "Restore" {
                objects.push(changed(&kind, &cases::rollback(&json!({}))));
                objects.push(changed(&kind, &cases::volume("monday")));
            }
            for object in objects {
                let deadline = Instant::now() + WAIT_TIMEOUT;
                // The API server starts to serve a kind shortly after its CRD is established.
                let live = loop {
                    match create(&api, &object, false).await {
                        Ok(live) => break live,
                        Err(error) => assert!(Instant::now() < deadline, "{kind}: {error}"),
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                };
                if kind == "Site" {
                    // The Site owns only two of the three namespaces in its spec.
                    let held = ["base", "base-jobs"].map(|name| json!({"name": name, "uid": "u"}));
                    let status = json!({"status": {"namespaces": held}});
                    let params = PatchParams::default();
                    api.patch_status("base", &params, &Patch::Merge(&status))
                        .await
                        .expect("the status is written");
                }
                // The API server must neither add nor prune a field.
                assert_eq!(live.data["spec"], object["spec"], "{kind}");
            }
            all.insert(kind, api);
        }
        Self(all)
    }

    async fn check_rule(&self, case: &Case) -> Result<(), String> {
        let constraints = Constraints::from_crds();
        let (kind, path, expected) = constraints.rule_for(case);
        let what = format!("{kind}{path} {expected:?}");
        let good = changed(case.kind, &case.good);
        self.send(&good, case.update)
            .await
            .map_err(|e| format!("{what} rejected {good}: {e:?}"))?;
        let bad = changed(case.kind, &case.bad);
        let response = self.send(&bad, case.update).await;
        let Err((422, error)) = response else {
            return Err(format!("{what}: expected 422 for {bad}; seen: {response:?}"));
        };
        // No other rule may be violated.
        for (_, _, message) in &constraints.rules {
            if error.contains(message) != (message == expected) {
                return Err(format!(
                    "{what}: expected only this rule's message for {bad}; seen: {error}"
                ));
            }
        }
        Ok(())
    }

    async fn check_limit(
        &self,
        kind: &str,
        path: &str,
        keyword: &str,
        limit: &Value,
    ) -> Result<(), String> {
        let what = format!("{kind}{path} {keyword} {limit}");
        let mut object = full(kind);
        // The only map with limits on its values has this key in `full`.
        let path = path.replace("{}", ".gp2");
        let pointer = path.replace("[]", ".0").replace('.', "/");
        let Some(field) = object.pointer_mut(&pointer).filter(|field| !field.is_null()) else {
            return Err(format!("{what}: the field is missing from `full`"));
        };
        *field = violating_value(keyword, limit, field);
        let error = match self.send(&object, false).await {
            Err((422, error)) => error,
            response => {
                return Err(format!("{what}: expected 422 for {object}; seen: {response:?}"));
            }
        };
        let expected = match keyword {
            "pattern" => "should match",
            "minLength" => "should be at least",
            "maxLength" => "Too long",
            "minimum" => "should be greater than or equal to",
            "maximum" => "should be less than or equal to",
            "minItems" => "should have at least",
            "maxItems" => "Too many",
            "enum" => "Unsupported value",
            "required" => "Required value",
            _ => "Duplicate value",
        };
        let field = path.trim_start_matches('.').replace("[]", "[0]");
        if !(error.contains(&field) && error.contains(expected)) {
            return Err(format!("{what}: expected {field} with {expected:?}; seen: {error}"));
        }
        Ok(())
    }

    /// Creates a manifest with null fields, and then reapplies it with server-side and client-side
    /// apply.
    async fn check_reapply(&self, manifest: &Value) -> Result<(), String> {
        let api = &self.0[manifest["kind"].as_str().expect("a kind")];
        let name = manifest["metadata"]["name"].as_str().expect("a name");
        let fails = |how: &str, error: kube::Error| Err(format!("{how} {manifest}: {error}"));
        let by = |manager: &str| Some(manager.to_owned());
        let post = PostParams { field_manager: by("kubectl-create"), ..PostParams::default() };
        let object: DynamicObject = serde_json::from_value(manifest.clone()).expect("an object");
        if let Err(error) = api.create(&post, &object).await {
            return fails("create", error);
        }
        let apply = (PatchParams::apply("kubectl"), Patch::Apply(manifest));
        // The first client-side apply sends a merge patch, which removes null fields.
        let client = by("kubectl-client-side-apply");
        let client = PatchParams { field_manager: client, ..PatchParams::default() };
        let requests = [&apply, &apply, &(client, Patch::Merge(manifest)), &apply];
        for (how, (params, patch)) in requests.into_iter().enumerate() {
            if let Err(error) = api.patch(name, params, patch).await {
                return fails(&format!("apply {how}"), error);
            }
        }
        Ok(())
    }

    /// Creates the object, or replaces the one with its name, as a dry run.
    async fn send(&self, object: &Value, update: bool) -> Result<(), (u16, String)> {
        let api = &self.0[object["kind"].as_str().expect("a kind")];
        let mut object = object.clone();
        let result = if update {
            let name = object["metadata"]["name"].as_str().expect("a name").to_owned();
            let live = api.get(&name).await.expect("the object exists");
            object["metadata"]["resourceVersion"] = json!(live.metadata.resource_version);
            let object: DynamicObject = serde_json::from_value(object).expect("an object");
            let dry = PostParams { dry_run: true, ..Default::default() };
            api.replace(&name, &dry, &object).await.map(drop)
        } else {
            if object["metadata"]["name"] == "base" {
                object["metadata"]["name"] = json!("another");
            }
            create(api, &object, true).await.map(drop)
        };
        result.map_err(|error| match error {
            kube::Error::Api(status) => (status.code, status.message.clone()),
            other => panic!("no response: {other}"),
        })
    }
}

async fn create(
    api: &Api<DynamicObject>,
    object: &Value,
    dry_run: bool,
) -> kube::Result<DynamicObject> {
    let object: DynamicObject = serde_json::from_value(object.clone()).expect("an object");
    api.create(&PostParams { dry_run, ..Default::default() }, &object).await
}

async fn wait_until_served(client: &kube::Client, kind: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("reprieve.dev", "v1alpha1", kind);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let found: kube::Result<(ApiResource, _)> = pinned_kind(client, &kind).await;
        match found {
            Ok((resource, capabilities)) if capabilities.scope == Scope::Namespaced => {
                return Api::default_namespaced_with(client.clone(), &resource);
            }
            Ok((resource, _)) => return Api::all_with(client.clone(), &resource),
            Err(error) => assert!(Instant::now() < deadline, "{kind:?} is not served: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the [`base`] object with these changes.
fn changed(kind: &str, changes: &Value) -> Value {
    let mut object = base(kind);
    for (pointer, value) in changes.as_object().expect("pointers with values") {
        let (parent, field) = pointer.rsplit_once('/').expect("a pointer");
        let parent = object.pointer_mut(parent).and_then(Value::as_object_mut).expect("a parent");
        if value.is_null() {
            parent.remove(field).expect("the field exists");
        } else {
            parent.insert(field.to_owned(), value.clone());
        }
    }
    object
}

/// Returns the value with every optional field set to null. With `deep`, a field that has subfields
/// is kept, and its subfields are set to null instead.
fn blank(schema: &Value, value: &Value, deep: bool) -> Value {
    let below = |schema: &Value| {
        schema["properties"].is_object() || schema["items"]["properties"].is_object()
    };
    match value {
        Value::Object(fields) if schema["properties"].is_object() => {
            let all = schema["properties"].as_object().expect("fields").iter();
            let blank = all.map(|(name, field)| {
                let value = fields.get(name).unwrap_or(&Value::Null);
                let kept = is_required(schema, name) || (deep && below(field));
                (name.clone(), if kept { blank(field, value, deep) } else { Value::Null })
            });
            blank.collect()
        }
        // An atomic list has one owner, so Kubernetes reports a conflict whenever two managers
        // write different items.
        Value::Array(items) if schema["x-kubernetes-list-type"] == "map" => {
            items.iter().map(|item| blank(&schema["items"], item, deep)).collect()
        }
        other => other.clone(),
    }
}

/// Returns a value that violates the limit.
fn violating_value(keyword: &str, limit: &Value, field: &Value) -> Value {
    let number = || limit.as_f64().expect("a number") as i64;
    let count = || usize::try_from(number()).expect("a count");
    match keyword {
        // No pattern in the CRDs matches a single space.
        "pattern" => json!(" "),
        "minLength" => json!("a".repeat(count() - 1)),
        "maxLength" => json!("a".repeat(count() + 1)),
        "minimum" => json!(number() - 1),
        "maximum" => json!(number() + 1),
        "minItems" => json!(vec![&field[0]; count() - 1]),
        "maxItems" if field[0].is_string() => {
            json!((0..=count()).map(|n| format!("n{n}")).collect::<Vec<_>>())
        }
        "maxItems" => json!(vec![&field[0]; count() + 1]),
        "enum" => json!("Nonesuch"),
        "required" => {
            let mut field = field.clone();
            let fields = field.as_object_mut().expect("an object");
            fields.remove(limit.as_str().expect("a name")).expect("the field exists");
            field
        }
        // A duplicate entry violates both list types, `set` and `map`.
        _ => json!([field[0], field[0]]),
    }
}
