//! Reads objects as they were at the moment of a rollback's data.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{Error, Result};
use crate::journal::archives::Archives;
use crate::journal::facts::{Entries, Instance, Origin, Version};
use crate::journal::read::{Events, Journal, Query, STALLED, settle};
use crate::kinds::{RollbackStateObject, Site, Time};
use crate::restore::site::context::RestoreContext;
use crate::store::Identity;

/// How long before the release of the volumes their state may have been deleted.
const LEAD_SECONDS: i64 = 6 * 3600;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Moment {
    /// The location of an archive.
    Backup(String),
    Journal(Time),
}

impl Moment {
    pub fn of(planned: &RollbackStateObject) -> Option<Self> {
        planned.location.clone().map(Self::Backup).or(planned.time.map(Self::Journal))
    }
}

/// Returns the earlier form of each live object, as far as it is known. Null means that it did not exist.
pub async fn read(
    context: &RestoreContext,
    site: &Site,
    moment: &Moment,
    live: &BTreeMap<ObjectKey, Value>,
) -> Result<BTreeMap<ObjectKey, Value>> {
    let RestoreContext { cluster, store, .. } = context;
    let operation = "read the earlier state of stateful software";
    let failed = |error| Error::other(operation, error);
    let is_wanted = |key: &ObjectKey| live.contains_key(key);

    let archives = &mut Archives::default();
    let mut changes = Entries::default();
    let entries = match moment {
        Moment::Backup(location) => {
            let backup = store.entry_of(location).await.map_err(failed)?;
            let backup = backup
                .ok_or_else(|| Error::other(operation, format!("{location} does not exist")))?;
            Entries {
                versions: archives.read_backup(store, &backup, is_wanted).await.map_err(failed)?,
                gaps: vec![],
            }
        }
        Moment::Journal(time) => {
            let coverage = settle(cluster, store, Events::Changes)
                .await?
                .ok_or_else(|| Error::other(operation, STALLED))?;
            let identity = Identity::of(site);
            let journal = Journal::open(
                store,
                &identity,
                &site.spec.policy_ref.name,
                Some(coverage),
                cluster.now(),
            );
            let journal = journal.await.map_err(failed)?.of_history(site.history());
            let journal = journal.with_policies(site.policies(cluster.now()));
            changes =
                journal.read(archives, Query::changes(*time), is_wanted).await.map_err(failed)?;
            journal
                .read(archives, Query::deletions(time.plus_seconds(-LEAD_SECONDS)), is_wanted)
                .await
                .map_err(failed)?
        }
    };

    let mut all = BTreeMap::new();
    for (key, now) in live {
        let found = match moment {
            Moment::Backup(_) => entries
                .versions
                .iter()
                .find(|it| it.key == *key)
                .map_or(Found::Absent, Found::Version),
            Moment::Journal(time) => at(*time, key, now, &entries, &changes),
        };
        let earlier = match found {
            Found::Version(version) => archives.load(store, version).await?,
            Found::Unchanged => now.clone(),
            Found::Absent => Value::Null,
            Found::Unknown => continue,
        };
        all.insert(key.clone(), earlier);
    }
    Ok(all)
}

enum Found<'a> {
    Version(&'a Version),
    Unchanged,
    Absent,
    Unknown,
}

fn at<'a>(
    time: Time,
    key: &ObjectKey,
    live: &Value,
    deletions: &'a Entries,
    changes: &'a Entries,
) -> Found<'a> {
    let has_gap =
        |entries: &Entries| entries.gaps.iter().any(|gap| gap.concerns(key) && gap.to >= time);
    let versions =
        || deletions.versions.iter().chain(&changes.versions).filter(|it| it.key == *key);
    let is_recorded = !has_gap(changes) && !versions().any(|it| it.starts_pause && it.seen < time);
    let has_survived = Instance::of(live).created < Some(time);

    match Version::at(versions(), time) {
        Some(version) if version.seen >= time && is_recorded => Found::Version(version),
        _ if has_survived && is_recorded => Found::Unchanged,
        _ if has_survived => Found::Unknown,
        // The last state of a deleted object is recorded even if its changes are not.
        Some(version) if version.origin == Origin::Deletion => Found::Version(version),
        None if !has_gap(deletions) => Found::Absent,
        _ => Found::Unknown,
    }
}
