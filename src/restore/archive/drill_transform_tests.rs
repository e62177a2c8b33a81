//! Tests the drill rules for each kind.

use super::*;
use crate::restore::fixtures;

fn transform(restore: &str, job: &str) -> DrillTransform {
    let scope = JobScope::Drill { drill_uid: "d-1".to_owned() };
    DrillTransform::of(&Job { scope, ..fixtures::job(job) }, restore).unwrap()
}

fn drill() -> DrillTransform {
    let mut drill = transform("r-1", "acme");
    let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}, "spec": {"namespaces": ["acme", "acme-jobs"]}});
    assert!(drill.apply(entry(&site, "Ready")).is_some(), "the Site identifies the archive");
    drill
}

fn entry(object: &Value, state: &str) -> RawEntry {
    let state = serde_json::from_value(json!(state)).unwrap();
    RawEntry { state, ..fixtures::entry(object) }
}

fn object(api_version: &str, kind: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "x", "namespace": "acme"}, "spec": spec})
}

/// Returns the rewritten object, or `None` if it is skipped.
fn rewrite(drill: &mut DrillTransform, object: &Value) -> Option<Value> {
    let rewritten = drill.apply(entry(object, "Ready"))?;
    assert_eq!(rewritten.digest, object_digest(&rewritten.object()), "the digest is recomputed");
    assert_eq!(rewritten.key, ObjectKey::of(&rewritten.object()).unwrap());
    assert_eq!(rewritten.state, ObjectState::NotReady);
    Some(rewritten.object())
}

#[test]
fn skips_objects_that_could_have_effects() {
    let rows = [
        ("v1", "Pod"),
        ("v1", "PersistentVolumeClaim"),
        ("apps/v1", "DaemonSet"),
        ("networking.k8s.io/v1", "Ingress"),
        ("gateway.networking.k8s.io/v1", "HTTPRoute"),
        ("gateway.networking.k8s.io/v1", "Gateway"),
        ("reprieve.dev/v1alpha1", "App"),
        ("example.com/v1", "Database"),
        ("argoproj.io/v1alpha1", "Rollout"),
        ("batch.volcano.sh/v1alpha1", "Job"),
        // An unknown kind in a built-in group.
        ("apps/v2", "Fleet"),
        ("resource.k8s.io/v1", "ResourceClaim"),
    ];
    for (api_version, kind) in rows {
        let mut drill = drill();
        assert_eq!(rewrite(&mut drill, &object(api_version, kind, json!({}))), None, "{kind}");
        let not_proved = drill.not_proved();
        assert_eq!((not_proved.len(), not_proved[0].objects), (1, 1), "{kind}: {not_proved:?}");
        assert!(not_proved[0].what.starts_with(kind), "{not_proved:?}");
    }
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "x"}});
    assert_eq!(rewrite(&mut drill(), &role), None);
    let token = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "x", "namespace": "acme"}, "type": "kubernetes.io/service-account-token"});
    assert_eq!(rewrite(&mut drill(), &token), None);
    let ended = object("batch/v1", "Job", json!({}));
    assert!(drill().apply(entry(&ended, "Finished")).is_none());
}

#[test]
fn stops_workloads_and_removes_external_access() {
    for (api_version, kind) in [
        ("v1", "ReplicationController"),
        ("apps/v1", "Deployment"),
        ("apps/v1", "StatefulSet"),
        ("apps/v1", "ReplicaSet"),
    ] {
        for spec in [json!({"replicas": 3}), json!({})] {
            let rewritten = rewrite(&mut drill(), &object(api_version, kind, spec)).unwrap();
            assert_eq!(rewritten["spec"]["replicas"], 0, "{kind}");
        }
    }
    for kind in ["Job", "CronJob"] {
        for spec in [json!({"suspend": false}), json!({})] {
            let rewritten = rewrite(&mut drill(), &object("batch/v1", kind, spec)).unwrap();
            assert_eq!(rewritten["spec"]["suspend"], true, "{kind}");
        }
    }
    let mut all = drill();
    let balancer = json!({
        "type": "LoadBalancer", "clusterIP": "10.0.0.9", "clusterIPs": ["10.0.0.9"],
        "externalIPs": ["192.0.2.1"], "externalTrafficPolicy": "Local", "healthCheckNodePort": 30001,
        "allocateLoadBalancerNodePorts": true, "loadBalancerClass": "x", "loadBalancerIP": "192.0.2.2",
        "loadBalancerSourceRanges": ["192.0.2.0/24"], "selector": {"app": "web"},
        "ports": [{"port": 80, "nodePort": 30080}],
    });
    let service = rewrite(&mut all, &object("v1", "Service", balancer)).unwrap();
    let plain = json!({"type": "ClusterIP", "selector": {"app": "web"}, "ports": [{"port": 80}]});
    assert_eq!(service["spec"], plain);
    assert_eq!(all.not_proved().len(), 1);
    let headless = json!({"type": "ClusterIP", "clusterIP": "None", "clusterIPs": ["None"]});
    let same = rewrite(&mut all, &object("v1", "Service", headless.clone())).unwrap();
    assert_eq!(same["spec"], headless);
    assert_eq!(all.not_proved().len(), 1);
}

#[test]
fn a_copy_has_no_address_of_production() {
    let mut drill = drill();
    let own = format!("db.{}.svc.cluster.local", drill.scratch("acme"));
    for (name, expected) in [
        ("db.acme.svc.cluster.local", own.as_str()),
        ("db.bolt.svc", "drill.invalid"),
        ("db.example", "drill.invalid"),
    ] {
        let alias = object("v1", "Service", json!({"type": "ExternalName", "externalName": name}));
        assert_eq!(rewrite(&mut drill, &alias).unwrap()["spec"]["externalName"], expected);
    }

    for (version, kind) in [("v1", "Endpoints"), ("discovery.k8s.io/v1", "EndpointSlice")] {
        assert_eq!(rewrite(&mut drill, &object(version, kind, json!({}))), None);
    }
}

#[test]
fn moves_objects_and_strips_their_metadata() {
    let mut drill = drill();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {
        "name": "s", "namespace": "acme", "finalizers": ["example.com/keep"],
        "annotations": {"replicator.example/replicate-to": ".*"},
        "labels": {"reprieve.dev/app": "shop", "app": "shop"},
    }, "data": {"a": "Yg=="}});
    let scratch = drill.scratch("acme");
    let expected = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {
        "name": "s", "namespace": scratch, "labels": {"app": "shop"},
    }, "data": {"a": "Yg=="}});
    assert_eq!(rewrite(&mut drill, &secret), Some(expected));
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "acme",
        "labels": {"reprieve.dev/site": "acme", "team": "a"}, "annotations": {"x": "y"}}});
    let expected = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": scratch,
        "labels": {"reprieve.dev/drill": "d-1", "team": "a"},
        "annotations": {"reprieve.dev/drill-of": "acme/acme", "reprieve.dev/drill-of-id": drill.site_id}}});
    assert_eq!(rewrite(&mut drill, &namespace), Some(expected));
    let not_proved = drill.not_proved();
    assert!(
        not_proved.iter().all(|n| n.why.contains("annotations")) && not_proved.len() == 2,
        "{not_proved:?}"
    );
}

#[test]
fn scratch_names_are_stable_and_unique() {
    let drill = drill();
    let long = "n".repeat(63);
    let names = [drill.scratch("acme"), drill.scratch("acme-jobs"), drill.scratch(&long)];
    assert!(names.iter().all(|n| n.len() <= 63 && n.starts_with("drill-")), "{names:?}");
    assert_eq!(names[0], drill.scratch("acme"), "the name is stable");
    for (restore, job) in [("r-2", "acme"), ("r-1", "acme (b)")] {
        assert_ne!(transform(restore, job).scratch("acme"), names[0]);
    }
}

#[test]
fn rewrites_owners_and_subjects() {
    let mut drill = drill();
    let mut map = object("v1", "ConfigMap", json!({}));
    let owner = |api_version: &str, kind: &str, name: &str| json!({"apiVersion": api_version, "kind": kind, "name": name});
    map["metadata"]["ownerReferences"] = json!([
        owner("v1", "ConfigMap", "parent"),
        owner("v1", "Namespace", "acme-jobs"),
        owner("v1", "Namespace", "kube-system"),
        owner("v1", "Node", "node-0"),
        owner("example.com/v1", "Database", "db"),
        owner("reprieve.dev/v1alpha1", "Site", "acme"),
    ]);
    let rewritten = rewrite(&mut drill, &map).unwrap();
    let inside = json!([
        owner("v1", "ConfigMap", "parent"),
        owner("v1", "Namespace", &drill.scratch("acme-jobs"))
    ]);
    assert_eq!(rewritten["metadata"]["ownerReferences"], inside);
    assert!(drill.not_proved().iter().any(|n| n.why == OWNERS));
    let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
    "metadata": {"name": "b", "namespace": "acme"}, "subjects": [
        {"kind": "ServiceAccount", "name": "a", "namespace": "acme"},
        {"kind": "ServiceAccount", "name": "a", "namespace": "acme-jobs"},
        {"kind": "ServiceAccount", "name": "a", "namespace": "kube-system"},
        {"kind": "User", "name": "alice"},
    ]});
    let subjects = rewrite(&mut drill, &binding).unwrap()["subjects"].clone();
    let namespaces: Vec<&Value> =
        subjects.as_array().unwrap().iter().map(|s| &s["namespace"]).collect();
    let (own, other) = (json!(drill.scratch("acme")), json!(drill.scratch("acme-jobs")));
    assert_eq!(namespaces, [&own, &other, &json!("kube-system"), &Value::Null]);
}

#[test]
fn runs_only_hooks_that_are_safe_in_drills() {
    let hook = |name: &str, safe: Value| json!({"name": name, "template": {"spec": {}}, "safeInDrills": safe});
    let hooks = json!({
        "beforeBackup": [hook("dump", json!(true))],
        "afterRestore": [hook("safe", json!(true)), hook("unsafe", json!(false)), {"name": "unsaid", "template": {"spec": {}}}, hook("broken", json!("yes"))],
    });
    let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}, "spec": {"namespaces": ["acme-jobs", "acme"], "hooks": hooks}});
    let mut drill = transform("r-1", "acme");
    assert_eq!(drill.hooks(), None);
    drill.apply(entry(&site, "Ready"));
    let wanted = drill.hooks().unwrap();
    // Hooks run in the first namespace, as they do in the site.
    assert_eq!(wanted.namespace, drill.scratch("acme-jobs"));
    assert_eq!(wanted.hooks.iter().map(|hook| &*hook.name).collect::<Vec<_>>(), ["safe"]);
    let not_proved: Vec<(String, String)> =
        drill.not_proved().into_iter().map(|one| (one.what, one.why)).collect();
    let line = |name: &str, why: &str| (format!("afterRestore hook {name}"), why.to_owned());
    assert_eq!(
        not_proved,
        [line("broken", INVALID_HOOK), line("unsafe", UNSAFE_HOOK), line("unsaid", UNSAFE_HOOK)]
    );
}

#[test]
fn a_drill_with_data_keeps_stored_pvcs_and_drops_what_could_weaken_its_isolation() {
    let hook = |name: &str| json!({"name": name, "template": {"spec": {}}, "safeInDrills": true, "dump": name});
    let hooks =
        json!({"afterRestore": [hook("stored"), hook("missing")], "drillChecks": [hook("stored")]});
    let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "acme"}, "spec": {"hooks": hooks}});
    let mut claim = object("v1", "PersistentVolumeClaim", json!({"volumeName": "production"}));
    claim["metadata"]["annotations"] = json!({"meta.helm.sh/release-name": "shop"});
    let policy = object("networking.k8s.io/v1", "NetworkPolicy", json!({"egress": [{}]}));
    for (stored, has_claim, has_policy, expected) in [
        (None, false, true, &[][..]),
        (Some(&["stored"][..]), false, false, &["stored", "check-stored"]),
        (Some(&["acme/x"]), true, false, &["check-stored"]),
    ] {
        let mut drill = transform("r-1", "acme");
        if let Some(names) = stored {
            drill.include_data(names.iter().map(ToString::to_string).collect());
        }
        drill.apply(entry(&site, "Ready"));
        let hooks = drill.hooks().into_iter().flat_map(|wanted| wanted.hooks);
        assert_eq!(hooks.map(|hook| hook.name).collect::<Vec<_>>(), expected, "{stored:?}");
        assert_eq!(rewrite(&mut drill, &claim).is_some(), has_claim, "{stored:?}");
        let lacks_files = drill.not_proved().iter().any(|it| it.what == "PersistentVolumeClaim");
        assert_eq!(lacks_files, !has_claim, "{stored:?}");
        assert_eq!(rewrite(&mut drill, &policy).is_some(), has_policy, "{stored:?}");
    }
}
