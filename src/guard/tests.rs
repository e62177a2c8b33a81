use super::*;
use serde_json::json;

#[test]
fn every_policy_fails_closed_without_exemptions() {
    for GuardPolicy { policy, binding, .. } in policies().into_iter().chain(optional_policies()) {
        let spec = &policy.spec;
        assert_eq!(policy.name, binding.name);
        assert!(policy.name.starts_with("reprieve-"), "{}", policy.name);
        assert_eq!(spec["failurePolicy"], "Fail", "{}", policy.name);
        assert_eq!(binding.spec["policyName"], policy.name);
        for absent in ["paramKind", "matchConditions"] {
            assert!(spec.get(absent).is_none(), "{} has {absent}", policy.name);
        }
        for absent in ["paramRef", "matchResources"] {
            assert!(binding.spec.get(absent).is_none(), "{} has {absent}", policy.name);
        }
        let constraints = &spec["matchConstraints"];
        assert!(constraints.get("excludeResourceRules").is_none());
        assert_eq!(
            constraints["namespaceSelector"] == json!({}),
            ![policy::FREEZE, policy::HOLD, policy::FENCE].contains(&policy.name.as_str())
        );
        assert_eq!(constraints["objectSelector"], json!({}));
        if policy.kind == GuardKind::ValidatingAdmissionPolicy {
            let action = if [policy::KEEP_DISK_ADVICE, policy::ADVICE].contains(&&*policy.name) {
                "Warn"
            } else {
                "Deny"
            };
            assert_eq!(binding.spec["validationActions"][0], action);
            for validation in spec["validations"].as_array().expect("validations") {
                assert_eq!(validation["reason"], "Forbidden");
                // The API server rejects messages that contain a line break.
                assert!(!validation["message"].as_str().expect("message").contains('\n'));
                assert!(!validation["message"].as_str().expect("message").contains('$'));
            }
        }
    }
}

#[test]
fn objects_are_complete_and_have_unique_names() {
    let mut seen = std::collections::BTreeSet::new();
    for object in objects() {
        assert_eq!(object.object["kind"], object.kind.as_str());
        assert_eq!(object.object["metadata"]["name"], object.name);
        assert_eq!(object.object["spec"], object.spec);
        // The API server drops empty lists, so the live object would never match.
        assert!(!has_empty_list(&object.spec), "{}", object.name);
        assert!(seen.insert((object.kind, object.name)));
    }
}

fn has_empty_list(value: &serde_json::Value) -> bool {
    match value {
        serde_json::Value::Array(list) => list.is_empty() || list.iter().any(has_empty_list),
        serde_json::Value::Object(fields) => fields.values().any(has_empty_list),
        _ => false,
    }
}

#[test]
fn reports_the_first_difference_from_the_generated_spec() {
    let expected = objects()[0].spec.clone();
    assert_eq!(difference(&expected, &expected), None);
    let changed = |path: &str, edit: &dyn Fn(&mut serde_json::Value)| {
        let mut live = expected.clone();
        edit(&mut live);
        assert_eq!(difference(&expected, &live).expect("a difference").path, path);
    };
    changed("spec.failurePolicy", &|live| live["failurePolicy"] = json!("Ignore"));
    changed("spec.validations[0].expression", &|live| {
        live["validations"][0]["expression"] = json!("true");
    });
    changed("spec.validations", &|live| live["validations"] = json!([]));
    changed("spec.matchConstraints.excludeResourceRules", &|live| {
        live["matchConstraints"]["excludeResourceRules"] = json!([{}]);
    });
    changed("spec.matchConditions", &|live| live["matchConditions"] = json!([]));
    changed("spec.variables", &|live| {
        live.as_object_mut().expect("an object").remove("variables");
    });
    assert_eq!(difference(&expected, &json!(null)).expect("a difference").path, "spec");
}

#[test]
fn probe_accepts_only_a_denial_by_its_policy() {
    let names: Vec<_> = policies().into_iter().map(|p| p.policy.name).collect();
    for probe in probes() {
        assert!(names.iter().any(|name| name == probe.policy), "{}", probe.policy);
    }
    let message = "sites.reprieve.dev \"acme\" is forbidden: ValidatingAdmissionPolicy \
         'reprieve-delete-entities' with binding 'reprieve-delete-entities' denied request: any \
         message";
    assert!(is_denied_by(message, policy::DELETE_ENTITIES));
    assert!(!is_denied_by(message, policy::DELETE_NAMESPACES));
    assert!(!is_denied_by("sites.reprieve.dev \"acme\" is forbidden: User cannot delete", ""));
    // If both copies exist, the API server names the static one.
    let disk =
        message.replace("reprieve-delete-entities", "reprieve-delete-entities.static.k8s.io");
    assert!(is_denied_by(&disk, policy::DELETE_ENTITIES));
    assert!(!is_denied_by(&disk, policy::DELETE_NAMESPACES));
    // A binding with another name could have another scope.
    let other = message.replace("binding 'reprieve-delete-entities'", "binding 'mine'");
    assert!(!is_denied_by(&other, policy::DELETE_ENTITIES));
}

#[test]
fn only_approvers_can_approve_and_no_role_can_delete_sites() {
    for role in user_roles() {
        let name = role.metadata.name.expect("a name");
        for rule in role.rules.expect("rules") {
            let resources = rule.resources.expect("resources");
            let approves = rule.verbs.iter().any(|verb| verb == "approve" || verb == "*");
            assert!(!approves || name == rbac::user_roles::APPROVER, "{name}");
            let writes = rule.verbs.iter().any(|verb| !["get", "list", "watch"].contains(&&**verb));
            let written: &[&str] = match &*name {
                "reprieve-policy-admin" => &[
                    "deletionpolicies",
                    "notifiers",
                    "customresourcedefinitions",
                    "deletionrequests",
                ],
                "reprieve-restorer" => {
                    &["backups", "restores", "restoredrills", "deletionrequests"]
                }
                "reprieve-site-admin" => &["sites", "namespaces"],
                "reprieve-legal" => &["sites", "configmaps"],
                _ => &["deletionrequests"],
            };
            assert!(!writes || resources.iter().all(|r| written.contains(&&**r)), "{name}");
            let deletes = rule.verbs.iter().any(|verb| verb.starts_with("delete"));
            assert!(
                !deletes || resources.iter().all(|r| r != "sites" && r != "namespaces"),
                "{name}"
            );
        }
    }
}

#[test]
fn every_denial_suggests_a_kubectl_command() {
    for GuardPolicy { policy, .. } in policies().into_iter().chain(optional_policies()) {
        for validation in policy.spec["validations"].as_array().into_iter().flatten() {
            let explanation = validation["messageExpression"].as_str().expect("an explanation");
            // Some policies share the command between messages through a variable.
            let variables = policy.spec["variables"].as_array().into_iter().flatten();
            let how = variables.filter(|v| v["name"] == "how").map(|v| v["expression"].to_string());
            let uses_how = explanation.contains("variables.how");
            let text = explanation.to_owned() + &how.filter(|_| uses_how).collect::<String>();
            assert!(text.contains("kubectl "), "{}: {explanation}", policy.name);
        }
    }
}

#[test]
fn static_objects_have_the_required_name_suffix() {
    let all = static_objects();
    assert_eq!(all.len(), policies().len());
    for (directory, name, [policy, binding]) in all {
        let kind = policy["kind"].as_str().expect("a kind");
        assert_eq!(directory == "mutating", kind == "MutatingAdmissionPolicy", "{name}");
        let named = json!(format!("{name}.static.k8s.io"));
        assert_eq!(policy["metadata"]["name"], named);
        assert_eq!(binding["metadata"]["name"], named);
        assert_eq!(binding["spec"]["policyName"], named);
    }
}
