//! Gives the same objects to the rules of each kind of recovery.

use serde_json::{Value, json};

use super::Action;
use super::decide::{decide, reverted, target};
use super::facts::{Disk, Existing, Place, Subject};
use super::rules::{Differing, Rules};
use crate::cluster::objects::key::ObjectKey;

fn object(kind: &str, content: Value) -> Value {
    let mut object =
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "db", "namespace": "acme"}});
    json_patch::merge(&mut object, &content);
    object
}

/// Returns a letter for a restore, a revert, an undo, an undo with `revert`, and a restore with `replace`.
fn actions(object: &Existing<'_>) -> String {
    use Differing::*;

    let key = ObjectKey::of(object.live).unwrap();
    let letter = |differing| {
        let rules = Rules { differing, ..Rules::default() };
        let object = Existing { is_named: differing == OverwriteNamed, ..object.clone() };
        match decide(&rules, &key, Subject::Existing(&object)) {
            Action::Nothing => '-',
            other => format!("{other:?}").remove(0),
        }
    };
    [Keep, OverwriteNamed, RefuseStandIn, OverwriteStandIn, OverwriteNewcomer]
        .map(letter)
        .iter()
        .collect()
}

#[test]
fn a_password_follows_its_disk_and_an_issued_token_stays() {
    let [old, new] = ["b2xk", "bmV3"].map(|it| object("Secret", json!({"data": {"key": it}})));
    let token = object(
        "Secret",
        json!({"type": "kubernetes.io/dockerconfigjson", "data": {"key": "bmV3"}, "metadata": {"managedFields": [{"manager": "registry-login", "time": "2027-01-01T00:00:00Z"}]}}),
    );
    let claim: ObjectKey = "PersistentVolumeClaim/acme/data".parse().unwrap();
    let returns = Disk::Returns(vec![claim.clone()]);

    for (live, place, disk, expected) in [
        (&new, Place::Running, Disk::Unaffected, "KOROK"),
        (&new, Place::Redeployed, returns.clone(), "KOOOO"),
        (&new, Place::Retried, Disk::Stays(claim, String::new()), "KRRRR"),
        (&token, Place::Redeployed, returns.clone(), "KOKKK"),
        (&token, Place::Retried, returns, "KOKKK"),
    ] {
        assert_eq!(actions(&Existing { place, disk, ..Existing::new(&old, live, None) }), expected);
    }
}

#[test]
fn a_recreated_service_is_overwritten_and_keeps_its_address() {
    let service = |address: u16, port| {
        let spec = json!({"clusterIP": format!("10.0.0.{address}"), "healthCheckNodePort": 30_000 + address, "ports": [{"port": port}]});
        object("Service", json!({"spec": spec}))
    };
    let original = service(1, 80);
    let handmade = service(2, 81);
    let redeployed = service(2, 80);
    let named = Existing { is_named: true, ..Existing::new(&original, &handmade, None) };
    let rules = Rules { differing: Differing::OverwriteNamed, ..Rules::default() };

    assert_eq!(actions(&named), "KOROK");
    assert_eq!(target(&rules, &ObjectKey::of(&original).unwrap(), &named), redeployed);
    assert_eq!(actions(&Existing::new(&original, &redeployed, None)), "-----");
}

#[test]
fn only_the_bad_value_or_a_deletion_is_a_remainder() {
    let settings = |host, plan| object("ConfigMap", json!({"data": {"host": host, "plan": plan}}));
    let good = settings("production", "basic");
    let written = reverted(&good, &settings("staging", "basic"));

    for (live, expected) in [
        (settings("staging", "gold"), "RRRRR"),
        (settings("production", "gold"), "-----"),
        (settings("new-production", "basic"), "-----"),
        (
            object("ConfigMap", json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}})),
            "RRRRR",
        ),
    ] {
        let object = Existing { written: Some(&written), ..Existing::new(&good, &live, None) };
        assert_eq!(actions(&object), expected, "{live}");
    }
}

#[test]
fn a_controller_may_renew_a_secret_but_not_bring_back_the_password_of_another_disk() {
    let secret = |value| {
        let metadata = json!({"ownerReferences": [{"controller": true}]});
        object("Secret", json!({"metadata": metadata, "data": {"key": value}}))
    };
    let original = secret("b2xk");
    let written = reverted(&original, &secret("bmV3"));

    for (value, disk, expected) in [
        ("bmV3", Disk::HasReturned, "RRRRR"),
        ("bmV3", Disk::Unaffected, "-R---"),
        ("dGhpcmQ=", Disk::HasReturned, "-R---"),
    ] {
        let live = secret(value);
        let object =
            Existing { written: Some(&written), disk, ..Existing::new(&original, &live, None) };
        assert_eq!(actions(&object), expected, "{value}");
    }
}
