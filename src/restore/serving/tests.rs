//! A database whose Service selects the primary, next to a web server of the same chart.

use serde_json::{Value, json};

use super::decide::problems;
use super::facts::{Expected, Facts, Need, Pod, Service, Workload};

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
