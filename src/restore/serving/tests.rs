//! A database whose Service selects the primary, next to a web server of the same chart.

use serde_json::{Value, json};

use super::decide::{missing_pods, problems};
use super::facts::{Expected, Facts, Need, Pod, PodTree, Service, Workload};
use crate::cluster::objects::key::ObjectKey;

fn object(version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "acme", "uid": name}, "spec": spec})
}

fn workload(name: &str, replicas: i64, ready: i64) -> Workload {
    let template = json!({"metadata": {"labels": {"chart": "shop", "app": name}}});
    let spec =
        json!({"replicas": replicas, "template": template, "updateStrategy": {"type": "OnDelete"}});
    let mut live = object("apps/v1", "StatefulSet", name, spec);
    live["status"] = json!({"readyReplicas": ready});
    Workload::of(&live).unwrap()
}

#[test]
fn a_tenant_serves_only_with_its_endpoints_and_workloads() {
    type Change = fn(&mut Expected, &mut Facts);
    fn stop(facts: &mut Facts) {
        facts.endpoints.clear();
        facts.workloads[0] = workload("db", 0, 0);
    }
    let rows: [(Change, &[(&str, bool)]); 9] = [
        (|_, _| {}, &[]),
        (|_, facts| facts.endpoints.clear(), &[("Service", true)]),
        (|_, facts| facts.pods[0].uid = "another".to_owned(), &[("Service", true)]),
        (|_, facts| stop(facts), &[("Service", false)]),
        (
            |expected, facts| {
                stop(facts);
                expected.covers_everything = false;
            },
            &[],
        ),
        (
            |_, facts| {
                stop(facts);
                facts.workloads[0].may_rest = true;
            },
            &[],
        ),
        (|_, facts| facts.workloads[1] = workload("web", 1, 0), &[]),
        (
            |expected, facts| {
                facts.workloads[1] = workload("web", 1, 0);
                expected.workloads.insert("StatefulSet/acme/web".to_owned(), Need::Ready);
            },
            &[("StatefulSet", true)],
        ),
        (
            |expected, _| {
                _ = expected.workloads.insert("Queue.example.com/acme/q".to_owned(), Need::Ready)
            },
            &[("Queue", true)],
        ),
    ];

    for (row, (change, wanted)) in rows.into_iter().enumerate() {
        let selector = json!({"selector": {"chart": "shop", "app": "db", "role": "primary"}});
        let service = Service::of(&object("v1", "Service", "db", selector)).unwrap();
        let mut expected = Expected { covers_everything: true, ..Expected::default() };
        let mut facts = Facts {
            endpoints: vec![(service.key.clone(), Some("db-0".to_owned()))],
            services: vec![service],
            pods: Vec::from_iter(Pod::of(&object("v1", "Pod", "db-0", json!({})))),
            workloads: vec![workload("db", 1, 1), workload("web", 1, 1)],
            ..Facts::default()
        };
        change(&mut expected, &mut facts);

        let found = problems(&expected, &facts);
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| (&*it.key.kind, it.may_pass))),
            wanted,
            "row {row}"
        );
    }
}

#[test]
fn a_custom_resource_needs_its_archived_number_of_ready_pods_at_any_depth() {
    let key = |group, kind, name| ObjectKey::new(group, kind, Some("acme"), name);
    let cluster = key("example.com", "Cluster", "db");
    let shard = key("example.com", "Shard", "db");
    let set = key("apps", "StatefulSet", "db");
    let idle = key("example.com", "Cluster", "idle");

    let mut tree = PodTree { pods: vec![], owners: [(set.clone(), Some(shard.clone()))].into() };
    for (name, owner, is_ready) in [
        ("direct", Some(&cluster), true),
        ("nested", Some(&set), true),
        ("starting", Some(&set), false),
        ("bystander", None, true),
    ] {
        let pod = Pod::of(&object("v1", "Pod", name, json!({}))).unwrap();
        tree.owners.insert(pod.key.clone(), owner.cloned());
        tree.pods.push(Pod { waiting_for: (!is_ready).then(|| "pending".to_owned()), ..pod });
    }

    let missing = |count| {
        let wanted = [(cluster.clone(), count), (idle.clone(), 1)].into();
        let each_other = |key: &_| Some(if *key == shard { &cluster } else { &shard }.clone());
        let all = missing_pods(&wanted, &tree, each_other);
        Vec::from_iter(all.into_iter().map(|it| (it.key, it.has_pods)))
    };
    assert_eq!(missing(2), [(idle.clone(), false)]);
    assert_eq!(missing(3), [(cluster.clone(), true), (idle.clone(), false)]);
}
