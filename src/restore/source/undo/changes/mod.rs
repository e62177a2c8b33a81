//! Adds the changed objects of one Site to its undo.

mod decide;
mod kept;
mod needs;
mod planned;
pub mod recorded;
pub mod state;
pub mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use self::decide::{Cause, Facts, Live, Verdict, decide};
pub use self::planned::Planned;
use self::recorded::Recorded;
use self::workloads::Workloads;
use super::decide::{Selected, is_named};
use super::failures;
use super::fleet::Undo;

use crate::cluster::objects::autoscalers::is_autoscaled;

use crate::cluster::Result;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::managers::is_controlled;
use crate::cluster::objects::routine::Routine;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::transient::is_undoable;
use crate::journal::archives::Archives;
use crate::journal::facts::{Body, Instance, Origin, Version};
use crate::kinds::Site;
use crate::store::{Identity, journal};

/// Puts the state from the start of the period into `selected`, which has the deleted objects.
pub async fn plan<'a>(
    undo: &Undo<'_>,
    site: &Site,
    recorded: &'a Recorded,
    archives: &Archives,
    deleted: &'a [Version],
    selected: &mut Selected<'a>,
) -> Result<Planned> {
    let mut claims = vec![];
    for claim in selected.restored.iter().filter(|it| it.key.is_pvc() && undo.is_selected(&it.key))
    {
        let live = read_live(undo, site, &claim.key).await?;
        // A PVC that was created again keeps its new volume if the old one is gone.
        let has_volume = claim.volume.iter().any(|it| undo.disks.volumes.contains_key(it));
        let goes_back = live.is_none_or(|it| has_volume && !created_by_us(&it, ""));
        claims.extend(goes_back.then_some(*claim));
    }
    let mut deletions = BTreeMap::<_, Vec<_>>::new();
    for version in deleted.iter().filter(|it| it.origin == Origin::Deletion) {
        deletions.entry(&version.key).or_default().push(version);
    }
    let lost = undo.namespaces.lost_by(site);
    let described = undo.described_in(site).await?;
    let mut workloads = Workloads::new(undo, archives, deleted, &described);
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
        let deleted = chosen.get(key).or(selected.renewed.get(key)).copied();
        let mut facts = observe(undo, site, recorded, key, deleted, live.as_ref()).await?;
        let is_later = |it: &&&Version| deleted.is_some_and(|first| it.revision > first.revision);
        facts.deleted_again.extend(deletions.get(key).into_iter().flatten().filter(is_later));
        facts.adjusted = kept::of_repairs(&mut workloads, &facts, live.as_ref()).await?;

        // A StatefulSet that was scaled in and out again looks unchanged.
        if let Some(set) = facts.changes.first().filter(|it| !it.claim_templates.is_empty()) {
            let needs = needs::find(&mut workloads, &facts, set).await?;
            for claim in needs.iter().filter(|it| it.is_pvc() && !chosen.contains_key(it)) {
                if read_live(undo, site, claim).await?.is_some_and(|it| !created_by_us(&it, "")) {
                    planned.leave(claim, Cause::NewVolume);
                }
            }
        }

        let target = match decide(&facts) {
            Verdict::Recreate(version) | Verdict::Overwrite(version) => version,
            Verdict::Nothing => continue,
            // A namespace comes back only as a whole.
            Verdict::Omit(_) if key.home().is_some_and(|it| lost.contains_key(it)) => continue,
            Verdict::Omit(cause) => {
                chosen.remove(key);
                planned.leave(key, cause);
                continue;
            }
            Verdict::Leave(cause) => {
                planned.leave(key, cause);
                continue;
            }
        };

        let adjustment = kept::find(&mut workloads, &facts, target, live.as_ref(), &claims).await?;
        if let Some(kept) = adjustment.kept {
            planned.leave(key, kept.cause);
            if facts.live.as_ref().is_some_and(|it| it.has(&Content::of(&kept.object))) {
                chosen.remove(key);
                continue;
            }
            let body = journal::entry_of(kept.object).map(|entry| Body::Loaded(Box::new(entry)));
            planned
                .adjusted
                .extend(body.map(|body| (key.clone(), Version { body, ..target.clone() })));
        }

        let mut needs = vec![];
        for need in needs::find(&mut workloads, &facts, target).await? {
            needs.extend(read_live(undo, site, &need).await?.is_none().then_some(need));
        }
        planned.needed.extend(needs.clone());
        chosen.insert(key, target);
        if let Some((live, summary)) = live.zip(facts.live) {
            planned.overwrite(
                key,
                &live,
                summary.is_autoscaled,
                needs,
                adjustment.volumes,
                adjustment.is_only_state,
            );
        }
    }
    selected.routine.retain(|(key, class)| *class != Routine::Renewal || !chosen.contains_key(key));
    selected.restored.extend(chosen.into_values());

    let gap = joined_gap(undo, &recorded.gaps);
    planned.failures.extend(gap.map(|gap| failures::unrecorded_changes(&Identity::of(site), &gap)));
    Ok(planned)
}

async fn observe<'a>(
    undo: &Undo<'_>,
    site: &Site,
    recorded: &'a Recorded,
    key: &ObjectKey,
    deleted: Option<&'a Version>,
    live: Option<&Value>,
) -> Result<Facts<'a>> {
    let until = undo.source.until_time;
    let replicas = live.and_then(|it| it["spec"]["replicas"].as_i64());
    let is_autoscaled = is_autoscaled(&undo.ctx.bulk, key, replicas).await?;
    let is_later = |gap: &Gap| gap.concerns(key) && until.is_some_and(|until| gap.to > until);

    Ok(Facts {
        since: undo.since(site),
        until,
        changes: recorded.versions.get(key).into_iter().flatten().collect(),
        deleted,
        deleted_again: vec![],
        live: live.map(|it| Live {
            instance: Instance::of(it),
            content: Content::of(it),
            is_controlled: is_controlled(it),
            is_autoscaled,
            is_restored: created_by_us(it, ""),
        }),
        adjusted: vec![],
        busy_since: recorded.busy.get(key).copied(),
        has_later_gap: recorded.gaps.iter().any(is_later),
        is_named: is_named(undo.include, key),
        reverses_repairs: undo.source.repairs,
    })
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
    if is_lost || undo.broken_kinds.contains(&key.qualified_kind()) {
        return Ok(None);
    }

    let live = undo.ctx.read_object(key).await?.map(|(_, live)| live);
    Ok(live.filter(|it| it["metadata"]["deletionTimestamp"].is_null() && is_undoable(key, it)))
}
