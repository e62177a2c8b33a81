//! Runs the `beforeBackup` and `afterSnapshot` hooks of a Backup one step at a time, and persists
//! each result before the next step.

use kube::{Api, ResourceExt};
use serde_json::json;

use super::data::Data;
use super::decide;
use super::decision::Decision;
use super::facts::Facts;
use crate::cluster::{ObjectVersion, Result, patch_status_if_unchanged};
use crate::hooks::{Progress, Run, Turn, step, turn, upsert_record};
use crate::kinds::{Backup, Hook, HookState, HookStatus, Time, names};

/// How long the `afterSnapshot` hooks wait for the snapshots. A database may be locked meanwhile.
const MAX_QUIESCED_SECONDS: i64 = 300;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Before,
    After,
}

/// Whether the Site has hooks and none has started.
pub fn are_ahead(facts: &Facts) -> bool {
    let has_hooks = facts.site.as_ref().is_some_and(|site| site.hooks().run_in_backups());
    has_hooks && facts.backup.status.as_ref().is_none_or(|status| !status.has_started())
}

/// Advances the `beforeBackup` hooks as far as possible. Returns `None` when they have finished.
pub async fn run_before_backup(data: Data<'_>, facts: &mut Facts) -> Result<Option<Decision>> {
    let hooks = facts.site.iter().flat_map(|site| site.hooks().before_backup).collect::<Vec<_>>();
    let progress = advance(data, facts, Phase::Before, &hooks).await?;
    Ok(decision(facts, progress, data.ctx.now()))
}

/// Advances the `afterSnapshot` hooks as far as possible. Returns `None` when they have finished. A
/// failure is reported only after all of them have run.
pub async fn run_after_snapshot(data: Data<'_>, facts: &mut Facts) -> Result<Option<Decision>> {
    let ctx = data.ctx;
    let hooks = facts.site.iter().flat_map(|site| site.hooks().after_snapshot).collect::<Vec<_>>();
    let mut result = Progress::Done;
    for hook in hooks {
        match advance(data, facts, Phase::After, &[hook]).await? {
            waiting @ Progress::Wait(_) => return Ok(decision(facts, waiting, ctx.now())),
            ended if result == Progress::Done => result = ended,
            _ => {}
        }
    }
    Ok(decision(facts, result, ctx.now()))
}

/// Whether the `afterSnapshot` hooks must run although the backup has not reached them.
pub fn are_overdue(facts: &Facts, now: Time) -> bool {
    let (Some(site), Some(status)) = (&facts.site, &facts.backup.status) else { return false };
    // They run only once, so they must follow the last `beforeBackup` hook.
    if matches!(turn(&site.hooks().before_backup, &status.hooks), Turn::Current(..)) {
        return false;
    }
    let ends: Option<Vec<Time>> = status.hooks.iter().map(|hook| hook.completion_time).collect();
    let first_snapshot = status.snapshots.iter().filter_map(|snapshot| snapshot.start_time).min();
    let since = ends.and_then(|ends| ends.into_iter().max().or(first_snapshot));
    since.is_some_and(|since| now.seconds_since(since) >= MAX_QUIESCED_SECONDS)
}

fn decision(facts: &Facts, progress: Progress, now: Time) -> Option<Decision> {
    match progress {
        Progress::Wait(why) => Some(decide::waiting_for_hook(facts, &why, now)),
        Progress::Failed(reason, why) => Some(decide::hook_failed(facts, reason, &why, now)),
        Progress::Done | Progress::Record(..) => None,
    }
}

async fn advance(
    data: Data<'_>,
    facts: &mut Facts,
    phase: Phase,
    hooks: &[Hook],
) -> Result<Progress> {
    let (ctx, Some(site)) = (data.ctx, facts.site.clone()) else { return Ok(Progress::Done) };
    if !hooks.is_empty() {
        super::status::save(ctx, facts).await?;
    }
    let status = facts.backup.status.clone().unwrap_or_default();
    let mut skip_reason = decide::why_hooks_are_skipped(facts);
    // The Job's name is a hash of this text. Changing it would orphan running hooks on upgrade.
    let mut subject =
        format!("Backup {} ({})", facts.backup.name_any(), facts.backup.uid().unwrap_or_default());
    let (when, field, mut records) = match phase {
        Phase::Before => ("beforeBackup", "hooks", status.hooks),
        Phase::After => {
            subject += ", afterSnapshot";
            // What a `beforeBackup` hook has done must be undone, even if a hold has begun since.
            skip_reason =
                skip_reason.filter(|_| status.hooks.iter().all(|it| it.job_uid.is_none()));
            ("afterSnapshot", "afterSnapshotHooks", status.after_snapshot_hooks)
        }
    };
    let name = site.name_any();
    let namespace = site.namespace_names().into_iter().next().unwrap_or_default();
    let run = Run {
        client: &ctx.client,
        metrics: &ctx.metrics,
        when,
        namespace: &namespace,
        owner: (names::LABEL_SITE, &name),
        subject: &subject,
        hooks,
        env: &[
            ("REPRIEVE_SITE_ID", site.spec.id.clone()),
            ("REPRIEVE_BACKUP_NAME", facts.backup.name_any()),
        ],
        dump: None,
    };
    loop {
        let dump = match run.next_dump(&records).filter(|_| phase == Phase::Before) {
            Some((hook, name)) => Some(data.dump_access(facts, hook, name).await?),
            None => None,
        };
        // A hook that has started is awaited even if a hold began in the meantime.
        let (record, event) = match (turn(hooks, &records), &skip_reason) {
            (Turn::Current(hook, None), Some(why)) => {
                let skipped = HookStatus {
                    stays_suspended: false,
                    name: hook.name.clone(),
                    state: HookState::Skipped,
                    job: None,
                    job_uid: None,
                    start_time: None,
                    completion_time: Some(ctx.now()),
                    message: Some(why.clone()),
                };
                (skipped, None)
            }
            _ => match step(&Run { dump: dump.as_ref(), ..run }, &records, ctx.now()).await? {
                Progress::Record(record, event) => (record, event),
                progress => return Ok(progress),
            },
        };
        upsert_record(&mut records, record.clone());
        let api: Api<Backup> = Api::all(ctx.client.clone());
        let operation = format!("record the hook status of Backup {}", facts.backup.name_any());
        let precondition = ObjectVersion::of(&facts.backup);
        facts.backup =
            patch_status_if_unchanged(&api, &precondition, json!({ (field): records }), operation)
                .await?;
        facts.saved_status.clone_from(&facts.backup.status);
        run.finish_recorded(&record).await;
        if let Some(event) = event {
            ctx.record_event(&facts.backup, &event).await;
        }
    }
}
