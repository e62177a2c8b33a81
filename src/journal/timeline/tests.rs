//! Each line of a history is an event: its second, Site, action, object, manager and `field=value`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;

use super::entries::{Entry, find, group};
use super::event::events_of;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::fields::changed;
use crate::journal::details::{Details, Writer};
use crate::journal::facts::{Body, Origin, Version};
use crate::restore::database_fixtures::at;
use crate::store::Identity;

/// Helm has installed every object, with each field set to `good`.
fn version(position: u64, line: &str) -> Version {
    let mut words = line.split(' ');
    let [second, site, action, object, manager, field] =
        std::array::from_fn(|_| words.next().unwrap_or(""));
    let (kind, name) = object.split_once('/').unwrap();
    let (kind, group) = kind.split_once('.').unwrap_or((kind, ""));
    let origin = match action {
        "changed" => Origin::Change,
        "added" => Origin::Creation,
        _ => Origin::Deletion,
    };
    let writer = match manager {
        "" => Writer::Unknown,
        _ if manager.starts_with("undo") => Writer::Reprieve(Some(manager.to_owned())),
        _ => Writer::Manager(manager.to_owned()),
    };
    let fields = field.split_once('=').map(|(name, value)| {
        changed(&json!({name: if value == "good" { "bad" } else { "good" }}), &json!({name: value}))
    });

    let live =
        json!({"metadata": {"uid": position.to_string(), "managedFields": [{"manager": "helm"}]}});
    let key = ObjectKey::new(group, kind, Some(site), name);
    let earliest = (action == "replayed").then(|| at(-60));
    let details = Details {
        writer,
        earliest,
        revision: Some(position),
        fields: fields.unwrap_or_default(),
        ..Details::default()
    };
    Version {
        details,
        ..Version::of(key, &live, origin, at(second.parse().unwrap()), Body::Stored(0))
    }
}

fn entries(versions: &[Version]) -> Vec<Entry> {
    let mut by_site: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for it in versions {
        by_site.entry(it.key.namespace.clone().unwrap()).or_default().push(it.clone());
    }
    group(by_site.into_iter().map(|(name, all)| {
        (
            Arc::new(Identity { uid: name.clone(), id: name.clone(), name }),
            events_of(&all, &Default::default(), |_| true),
        )
    }))
}

fn versions(history: &str) -> Vec<Version> {
    (0..).zip(history.split("; ")).map(|(position, line)| version(position, line)).collect()
}

fn positions(entry: &Entry) -> BTreeSet<u64> {
    entry.events().map(|it| it.position).collect()
}

#[test]
fn an_entry_is_one_action() {
    for (history, expected) in [
        (
            "0 a changed Map/x kubectl host=bad; 1 a added Web/y kubectl; 9 b changed Map/x kubectl host=bad; 9 b added Web/y kubectl",
            "0123",
        ),
        ("0 a changed Map/x kubectl host=bad; 1 b changed Map/x helm host=bad", "0 1"),
        ("0 a changed Map/x helm host=bad; 1 b changed Map/x helm plan=bad", "0 1"),
        (
            "0 a changed Web/x helm image=bad; 1 b changed Web/x helm image=2; 2 c changed Web/x helm image=bad",
            "02 1",
        ),
        ("0 a changed Web/x helm image=bad; 1 b changed Web/x helm image=2", "0 1"),
        (
            "0 a changed Secret/a-db helm data.p=1; 20 b changed Secret/b-db helm data.p=2; 60 c changed Secret/c-db helm data.p=3",
            "01 2",
        ),
        ("0 a changed Map/x kubectl host=bad; 1 a changed Map/x kubectl host=good", "0 1"),
        ("0 a added Map/new helm; 0 a changed Web/x helm map=new; 1 a deleted Map/old", "012"),
        ("0 a deleted Key/db; 0 a added Key/db helm; 1 a changed Web/x helm sum=2", "012"),
        ("0 a changed Map/x kubectl host=bad; 1 a deleted Key/db", "0 1"),
        ("0 a added Rule/deny helm; 1 a deleted Rule/deny", "0 1"),
        ("0 a added Web/new helm; 1 a deleted Web/old; 1 a deleted Web/new", "0 12"),
        (
            "0 a deleted Key/db; 8 a deleted Web/x; 9 b deleted Key/other; 30 c deleted Key/c; 30 c deleted Web/c",
            "0134 2",
        ),
        (
            "0 a added Web/preview ci; 0 a added Net/preview ci; 2 b added Web/billing ci; 2 b added Net/billing ci",
            "01 23",
        ),
        (
            "0 a added Web/a-shop ci; 0 a added Net/shop ci; 2 b added Web/b-shop ci; 2 b added Net/shop ci",
            "0123",
        ),
        (
            "0 a deleted RoleBinding.rbac.authorization.k8s.io/guest; 5 a deleted Key/db; 6 a deleted Web/x",
            "0 12",
        ),
        ("0 a deleted Key/db; 1 b deleted Key/other", "0 1"),
        ("0 a deleted Web/x; 40 a replayed Key/db; 41 a replayed Key/tls", "012"),
        ("-90 a deleted Web/x; 40 a replayed Key/db", "0 1"),
        (
            "0 a deleted Key/db; 1 a added Key/db undo-1; 99 b deleted Web/x undo-1; 99 a deleted Key/db undo-2",
            "0 12 3",
        ),
        (
            "0 a replayed RoleBinding.rbac.authorization.k8s.io/ed; 0 a replayed Key/db; 0 a replayed Web/x; 1 a deleted Map/x",
            "0 12 3",
        ),
    ] {
        let describe =
            |entry: &Entry| String::from_iter(positions(entry).iter().map(u64::to_string));
        let found = Vec::from_iter(entries(&versions(history)).iter().map(describe));
        assert_eq!(found.join(" "), expected, "{history}");
    }
}

#[test]
fn later_events_say_whether_the_first_is_undone() {
    for (history, expected) in [
        ("0 a changed Map/x helm host=bad; 9 a changed Map/x kubectl host=good", true),
        ("0 a changed Map/x helm host=bad; 9 a changed Map/x undo-1 plan=good", false),
        (
            "0 a changed Map/x helm host=bad; 8 a changed Map/x undo-1 host=good; 9 a changed Map/x undo-2 host=bad",
            false,
        ),
        ("0 a deleted Secret/db; 9 a added Secret/db undo-1", true),
        ("0 a deleted Secret/db; 9 a added Secret/db helm", false),
        ("0 a added Web/x helm; 9 a deleted Web/x undo-1", true),
        ("0 a added Web/x helm; 8 a deleted Web/x undo-1; 9 a added Web/x undo-2", false),
    ] {
        assert_eq!(
            entries(&versions(history))[0].parts[0].first().is_undone,
            expected,
            "{history}"
        );
    }
}

const LINE: &str = "[0-4]?[0-9] [abc] (deleted (Map|Key)/[xy]|added (Map|Key)/[xy] (helm|kubectl|undo)|changed (Map|Key)/[xy] (helm|kubectl|undo) [fg]=[12])";

proptest! {
    /// The events arrive in any order of time, and some of them twice.
    #[test]
    fn an_id_stays_valid_and_no_entry_mixes_writers(lines in prop::collection::vec(LINE, 1..30), known in 1..30usize) {
        let all = versions(&lines.join("; "));
        let early = &all[..known.min(all.len())];
        let grown = entries(&[&all, early].concat());

        prop_assert_eq!(grown.iter().flat_map(Entry::events).count(), all.len());
        for entry in &grown {
            prop_assert!(entry.events().all(|it| it.writer == *entry.writer() || it.writer == Writer::Unknown));
        }
        for entry in entries(early) {
            let found = find(&grown, entry.id().to_string().parse().unwrap()).unwrap();
            prop_assert!(positions(found).contains(&entry.parts[0].first().position));
        }

        let of_site = Vec::from_iter(all.iter().filter(|it| it.key.namespace.as_deref() == Some("a")).cloned());
        for entry in entries(&of_site) {
            let parts = find(&grown, entry.id()).unwrap().parts.iter().filter(|it| it.site.name == "a");
            prop_assert_eq!(BTreeSet::from_iter(parts.flat_map(|it| &it.events).map(|it| it.position)), positions(&entry));
        }
    }
}
