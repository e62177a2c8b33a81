//! Tests which volumes and which status an undo chooses for a replicated database.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::databases::{LiveMember, awaiting_collection};
use super::decide::{Facts, select};
use crate::restore::database_fixtures::{at, claim, cluster, deleted, labelled_primary};

/// Returns the chosen volumes, and the UID of the chosen Cluster.
fn restored(journal: &[Value], live: &[Value]) -> String {
    let facts = Facts {
        needed: Default::default(),
        events: None,
        undoes_all_changes: false,
        since: at(0),
        until: None,
        versions: &deleted(journal),
        live: &HashMap::new(),
        apps: &HashMap::new(),
        gone_owners: &Default::default(),
        retired: &Default::default(),
        requested: &Default::default(),
        include: &[],
        earlier: &[],
        volumes: &HashMap::new(),
        members: &live.iter().filter_map(LiveMember::of).collect::<Vec<_>>(),
    };
    let chosen = select(&facts).restored;
    let mut names: Vec<_> =
        chosen.iter().map(|it| it.volume.as_deref().unwrap_or(&it.instance.uid)).collect();
    names.sort_unstable();
    names.join(" ")
}

#[test]
fn a_database_gets_the_volumes_that_it_had_last() {
    let journal = [
        claim("db-2", "discarded", "old"),
        claim("db-3", "scaled-in", "old"),
        cluster("old", &["db-2", "db-1"]),
        claim("db-1", "a", "old"),
        claim("db-2", "b", "old"),
    ];
    assert_eq!(restored(&journal, &[]), "a b old");
}

#[test]
fn a_replica_is_lost_only_together_with_its_primary() {
    let journal = [claim("db-2", "b", "old")];
    let mut primary = labelled_primary(claim("db-1", "a", "old"));
    assert_eq!(restored(&journal, &[primary.clone()]), "");
    assert_eq!(restored(&journal, &[labelled_primary(claim("db-1", "empty", "new"))]), "b");

    primary["metadata"]["deletionTimestamp"] = json!(at(1));
    assert_eq!(restored(&journal, &[primary]), "b");
}

#[test]
fn nothing_of_an_empty_replacement_comes_back() {
    let journal = [
        cluster("old", &["db-2"]),
        claim("db-2", "b", "old"),
        cluster("new", &["db-1", "db-2"]),
        claim("db-1", "empty-1", "new"),
        claim("db-2", "empty-2", "new"),
    ];
    assert_eq!(restored(&journal, &[]), "b old");
}

#[test]
fn the_status_is_that_of_the_last_owner_of_the_volumes() {
    let journal = [
        cluster("old", &["db-1", "db-2"]),
        claim("db-1", "a", "old"),
        claim("db-2", "b", "old"),
        claim("db-1", "a", "undone"),
        claim("db-2", "b", "undone"),
        cluster("undone", &["db-2", "db-1"]),
    ];
    assert_eq!(restored(&journal, &[]), "a b undone");
    assert_eq!(restored(&journal[..5], &[]), "a b");
}

#[test]
fn waits_a_while_for_the_garbage_collector() {
    let journal = deleted(&[cluster("old", &["db-1"])]);
    for (owner, seconds, expected) in [("old", 5, true), ("old", 500, false), ("new", 5, false)] {
        let live = Vec::from_iter(LiveMember::of(&claim("db-1", "a", owner)));
        assert_eq!(awaiting_collection(&journal, &live, at(seconds)).is_some(), expected);
    }
}
