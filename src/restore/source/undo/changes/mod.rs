//! Adds the changed objects of one Site to its undo.

mod decide;
pub mod recorded;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use self::decide::{Cause, Facts, Live, Verdict, decide};
use self::recorded::Recorded;
use super::decide::{Selected, is_named};
use super::facts::Instance;
use super::failures;
use super::fleet::Undo;
use super::notices::named;
use crate::cluster::client::request;
use crate::cluster::objects::autoscalers::is_autoscaled;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{deploying_tool, is_controlled};
use crate::cluster::objects::routine::Routine;
use crate::cluster::objects::routine::changes::{Content, fingerprint};
use crate::cluster::objects::transient::is_undoable;
use crate::cluster::{During, Result};
use crate::kinds::{Reason, RestoreFailure, Site};
use crate::restore::job::{Overwrite, Overwrites, failure};
use crate::store::Identity;

const KINDS_MAX_AGE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Planned {
    pub overwrites: Overwrites,
    pub failures: Vec<RestoreFailure>,
    left: BTreeMap<Cause, Vec<ObjectKey>>,
    /// The overwritten objects, by the tool that deploys them.
    deployed: BTreeMap<String, Vec<ObjectKey>>,
}

/// Puts the state from the start of the period into `selected`, which has the deleted objects.
pub async fn plan<'a>(
    undo: &Undo<'_>,
    site: &Site,
    recorded: &'a Recorded,
    selected: &mut Selected<'a>,
) -> Result<Planned> {
    let until = undo.source.until_time;
    let mut chosen: BTreeMap<_, _> = selected.restored.drain(..).map(|it| (&it.key, it)).collect();
    let changed = recorded
        .versions
        .keys()
        .chain(recorded.busy.keys())
        .chain(selected.renewed.keys().copied());
    let keys: BTreeSet<_> =
        changed.chain(chosen.keys().copied()).filter(|key| undo.is_selected(key)).collect();

    let mut planned = Planned::default();
    for key in keys {
        let live = read_live(undo, site, key).await?;
        let replicas = live.as_ref().and_then(|it| it["spec"]["replicas"].as_i64());
        let is_autoscaled = is_autoscaled(&undo.ctx.bulk, key, replicas).await?;
        let is_later = |gap: &Gap| gap.concerns(key) && until.is_some_and(|until| gap.to > until);
        let verdict = decide(&Facts {
            since: undo.since(site),
            until,
            changes: recorded.versions.get(key).into_iter().flatten().collect(),
            deleted: chosen.get(key).or(selected.renewed.get(key)).copied(),
            live: live.as_ref().map(|it| Live {
                instance: Instance::of(it),
                content: Content::of(it),
                is_controlled: is_controlled(it),
                is_autoscaled,
            }),
            busy_since: recorded.busy.get(key).copied(),
            has_later_gap: recorded.gaps.iter().any(is_later),
            is_named: is_named(undo.include, key),
        });

        match verdict {
            Verdict::Nothing => {}
            Verdict::Leave(cause) => planned.left.entry(cause).or_default().push(key.clone()),
            Verdict::Recreate(version) => _ = chosen.insert(key, version),
            Verdict::Overwrite(version) => {
                chosen.insert(key, version);
                planned.overwrite(key, &live.unwrap_or_default(), is_autoscaled);
            }
        }
    }
    selected.routine.retain(|(key, class)| *class != Routine::Renewal || !chosen.contains_key(key));
    selected.restored.extend(chosen.into_values());

    let gap = joined_gap(undo, &recorded.gaps);
    planned.failures.extend(gap.map(|gap| failures::unrecorded_changes(&Identity::of(site), &gap)));
    Ok(planned)
}

/// Returns one gap for all those that concern the period and the selected kinds.
fn joined_gap(undo: &Undo<'_>, all: &[Gap]) -> Option<Gap> {
    let is_selected = |qualified: &String| {
        let (kind, group) = qualified.split_once('.').unwrap_or((qualified, ""));
        undo.include.is_empty()
            || undo.include.iter().any(|it| {
                it.selects(
                    group,
                    kind,
                    it.namespace.as_deref(),
                    it.name.as_deref().unwrap_or_default(),
                )
            })
    };
    let is_relevant = |gap: &&Gap| {
        undo.source.until_time.is_none_or(|until| gap.from <= until)
            && gap.kind.iter().all(is_selected)
    };

    all.iter().filter(is_relevant).cloned().reduce(|joined, next| Gap {
        from: joined.from.min(next.from),
        to: joined.to.max(next.to),
        kind: joined.kind.filter(|kind| next.kind.as_ref() == Some(kind)),
        ..next
    })
}

/// Returns nothing for an object that is being deleted, or whose kind is unavailable.
async fn read_live(undo: &Undo<'_>, site: &Site, key: &ObjectKey) -> Result<Option<Value>> {
    let is_lost = key.namespace.iter().any(|it| undo.namespaces.lost_by(site).contains_key(it));
    let is_readable = !is_lost && !undo.broken_kinds.contains(&key.qualified_kind());
    let kinds = undo.ctx.available_kinds(KINDS_MAX_AGE).await?;
    let kind = kinds.find_in_any_version(&format!("{}/", key.group), &key.kind);
    let Some(kind) = kind.filter(|_| is_readable) else { return Ok(None) };

    let path = object_path(&kind.path(key.namespace.as_deref()), &key.name);
    let live: Option<Value> =
        request::get(&undo.ctx.bulk, &path).await.during(format!("read {key}"))?;
    Ok(live.filter(|it| it["metadata"]["deletionTimestamp"].is_null() && is_undoable(key, it)))
}

impl Planned {
    fn overwrite(&mut self, key: &ObjectKey, live: &Value, is_autoscaled: bool) {
        self.overwrites.insert(
            key.clone(),
            Overwrite { fingerprint: fingerprint(live, is_autoscaled), is_autoscaled },
        );
        if let Some(tool) = deploying_tool(live) {
            self.deployed.entry(tool.to_owned()).or_default().push(key.clone());
        }
    }

    pub fn notices(&self, site: &str) -> Vec<RestoreFailure> {
        let left = self.left.iter().filter_map(|(cause, keys)| {
            let why =
                format!("not changed back, because {}: {}", cause.describe(), named(keys.iter())?);
            Some(failure(site, None, Reason::ChangesNotUndone, why))
        });
        let deployed = self.deployed.iter().filter_map(|(tool, keys)| {
            let why = format!(
                "{tool} may apply the change again, so fix its source and suspend it until then: {}",
                named(keys.iter())?
            );
            Some(failure(site, None, Reason::MayBeAppliedAgain, why))
        });
        left.chain(deployed).collect()
    }
}
