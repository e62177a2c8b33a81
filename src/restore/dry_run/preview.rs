//! Finds what a restore would do with each object of one site. The context's client stores no write.

use std::collections::HashSet;

use serde_json::json;

use super::diff::{changed_fields, describe_change};
use super::tally::Tally;
use crate::cluster::describe;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::ObjectOutcome::{Create, Refuse, Revert, Run, Skip, Unchanged};
use crate::kinds::{ClaimResult, ObjectOutcome, OnConflict, Reason, Site, names};
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::job::{Job, JobScope};
use crate::restore::objects::diff::without_rejected_address;
use crate::restore::objects::owners::resolve_external;
use crate::restore::objects::volumes::without_data;
use crate::restore::objects::{ObjectWriter, WriteError, is_default_object};
use crate::restore::rollback;
use crate::restore::site::app::restrict_to_app;
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::changes::{
    Mode, Outcome, undo_change, unrestorable_need, unswappable_volume,
};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::adopted;
use crate::restore::site::prepare::ExistingSites;
use crate::restore::site::redeployed::outdated_history;
use crate::restore::site::revert::NO_PVC;
use crate::restore::site::undo::{REGENERATED, is_regenerated};
use crate::restore::site::{added, namespaces, replacements, results, verify, volumes};
use crate::restore::verdict::{self, verdict};
use crate::restore::volume::decide::predict;
use crate::restore::volume::facts::Stop;

const MAX_ATTEMPTS: usize = 3;

type Verdict = (ObjectOutcome, String);

struct Preview<'a> {
    context: &'a RestoreContext,
    writer: &'a ObjectWriter<'a>,
    job: &'a Job,
    plan: &'a Plan,
    /// The namespaces and objects that would exist by now, but only in a real restore.
    created: HashSet<ObjectKey>,
    volumes: Vec<ClaimResult>,
}

pub async fn site(
    context: &RestoreContext,
    job: &Job,
    existing: &ExistingSites,
    tally: &mut Tally,
) -> Result<(), Interrupted> {
    let mut attempts = 0;
    let (live, prepared) = loop {
        let live = context.live(job).await?;
        attempts += 1;
        match context.prepare(job, live.clone(), existing).await {
            // The Site's controller may have written its status between the read and the checked write.
            Err(Interrupted::Waiting(Reason::Progressing, _)) if attempts < MAX_ATTEMPTS => {}
            prepared => break (live, prepared.map(drop)),
        }
    };
    // The differences of an intact Site are still of interest, although nothing would be restored.
    let is_intact = live.as_ref().is_some_and(|site| namespaces::refusal(site, job).is_none())
        && matches!(&prepared, Err(Interrupted::Failed(all)) if all.iter().all(|it| it.reason == Reason::SiteLives.as_str()));
    if prepared.is_err() && (!is_intact || context.whole_store) {
        return prepared;
    }
    if prepared.is_err() {
        context.check_history(job, live.as_ref()).await?;
    }
    let mut plan = context.plan(job).await?;
    let archived =
        plan.index.site.as_ref().and_then(|it| serde_json::from_value::<Site>(it.object()).ok());
    let site = live.clone().or(archived);
    if let Some(site) = &site {
        plan.claims = context.claim_policy(job, site);
    }
    if let JobScope::App(app) = &job.scope {
        restrict_to_app(job, app, &mut plan)?;
    } else if let Some(live) = live.as_ref().filter(|it| namespaces::existed_before(it)) {
        let states = context.namespace_states(live, &live.namespace_names()).await?;
        plan.surviving_namespaces = Some(namespaces::surviving(&states));
    }
    let (kinds, since) = (context.kinds_for(&plan).await?, context.created.to_string());
    let writer = context.writer(job, &kinds, &since);
    resolve_external(&writer, &mut plan).await?;
    if let Some(site) =
        site.as_ref().filter(|it| context.marks(job) && !namespaces::is_in_service(it))
    {
        let states = context.namespace_states(site, &plan.namespaces()).await?;
        Box::pin(adopted::adopt(context, &writer, job, site, &mut plan, &states)).await?;
        report_namespaces(&plan, tally)?;
    }
    let seen = verify::find_existing(&writer, &plan).await?;
    for key in outdated_history(&context.cluster, &plan, &seen).await? {
        tally.add(&key, Skip, "the new deployment has its own history");
        plan.leave_out(&key);
    }
    report_later_events(context, job, &plan, tally).await?;
    let purged = match (&live, job.is_site()) {
        (Some(_), true) => context.purged_apps(&plan, &seen).await?,
        _ => HashSet::new(),
    };
    let mut preview = Preview {
        context,
        job,
        writer: &writer,
        plan: &plan,
        created: HashSet::new(),
        volumes: vec![],
    };
    let missing_claims = context.missing_claims(&plan).await?;
    let problems = match verdict(&context.results(job, &plan).await?.1) {
        verdict::Verdict::Failed(all) if prepared.is_ok() => all,
        _ => vec![],
    };
    let mut swapped = std::collections::BTreeMap::new();
    if let Some(swap) = context.next_swap(job, &plan, &seen, 0).await? {
        swapped = Box::pin(rollback::preview(context, swap)).await?;
    } else if job.is_site() && !context.options.is_undo {
        swapped =
            Box::pin(replacements::preview(writer.provider(), &plan, &mut preview.volumes)).await?;
    }
    let mut reverted = vec![];
    let mut reader = context.open(job, &plan).await?;
    while let Some(entry) = reader.next().await? {
        let key = entry.key.clone();
        let is_reported = key.is("", "Namespace") && plan.redeployed.contains(&key.name);
        let Some(item) = plan.archived(&key).filter(|_| !is_reported) else { continue };
        let desired = DesiredObject::new(item, entry, &plan.name);
        if let Some(planned) = swapped.get(&key.claim_name()).filter(|_| key.is_pvc()) {
            match planned {
                Ok(what) => {
                    tally.warn(&key, if seen.contains_key(&key) { Revert } else { Create }, what)
                }
                Err(why) => tally.add(&key, Refuse, why),
            }
            continue;
        }
        if key.is_pvc()
            && seen.contains_key(&key)
            && let Some((outcome, why)) = preview.existing_claim(&key).await?
        {
            tally.add(&key, outcome, &why);
            continue;
        }
        let (outcome, message) = match (seen.get(&key), writer.kind(&item.api_version, &key)) {
            (Some(_), _)
                if let Some(it) =
                    problems.iter().find(|it| key.is_pvc() && it.claim == key.claim_name()) =>
            {
                (Refuse, it.message.clone())
            }
            (Some(seen), _) if seen.same => (Unchanged, String::new()),
            (Some(_), _)
                if let Some(planned) = job.overwrites.get(&key)
                    && let Some(why) = unswappable_volume(planned, &plan, &swapped) =>
            {
                (Refuse, why)
            }
            (_, Err(WriteError::Failed(_, why) | WriteError::Retry(_, why))) => (Refuse, why),
            (Some(_), Ok(kind)) => preview.existing(kind, &desired).await?,
            (None, _) if purged.contains(&key) => {
                (Skip, "its App was purged after the backup".to_owned())
            }
            (None, _) if let Some(why) = plan.blocked_by(&key, missing_claims.iter()) => {
                (Refuse, why)
            }
            (None, Ok(kind)) => preview.missing(kind, &desired).await?,
        };
        match side_effect(&plan, &desired).filter(|_| matches!(outcome, Create | Revert)) {
            Some(effect) if message.is_empty() => tally.warn(&key, outcome, &effect),
            Some(effect) => tally.warn(&key, outcome, &format!("{effect}; {message}")),
            None if outcome == Revert && context.replace => {
                tally.warn(&key, outcome, &format!("is backed up and overwritten, and its readers restart; it differs in {message}"));
            }
            None => tally.add(&key, outcome, &message),
        }
        match outcome {
            Create => _ = preview.created.insert(key),
            Revert => reverted.push(key),
            _ => {}
        }
    }
    if context.options.is_undo {
        Box::pin(report_follow_up(context, job, &plan, &reverted, tally)).await?;
    }
    for notice in results::mixed_notices(job, &plan, &preview.volumes) {
        let is_its = |it: &&mut ClaimResult| {
            notice.object.as_ref().is_some_and(|object| object.ends_with(&format!(" {}", it.claim)))
        };
        preview
            .volumes
            .iter_mut()
            .filter(is_its)
            .for_each(|it| it.message += &format!(". It {}", notice.message));
    }
    tally.volumes.append(&mut preview.volumes);
    for (claim, ..) in context.unsaved_claims(job, &plan, Some(&seen)).await? {
        let key = ObjectKey::new(names::GROUP, "Backup", None, &claim);
        tally.warn(
            &key,
            Create,
            "the PVC is newer than the backup, so it is saved before its controller is restored",
        );
    }
    for hook in site
        .iter()
        .filter(|_| job.is_site() && prepared.is_ok())
        .flat_map(|it| context.hooks_of(it))
    {
        let key = ObjectKey::new("", "Hook", None, &format!("{}/{}", job.name, hook.name));
        tally.warn(&key, Run, "this afterRestore hook runs a Job");
    }
    match Box::pin(context.choose_primaries(job, &plan, Some(&seen))).await {
        Err(refused @ Interrupted::Failed(_)) => prepared.and(Err(refused)),
        _ => prepared,
    }
}

/// Names what an undo would remove and restart.
async fn report_follow_up(
    context: &RestoreContext,
    job: &Job,
    plan: &Plan,
    reverted: &[ObjectKey],
    tally: &mut Tally,
) -> Result<(), Interrupted> {
    let mut removed = vec![];
    for (key, verdict) in context.judge_additions(job).await? {
        match verdict {
            added::Verdict::Remove => {
                tally.add(&key, ObjectOutcome::New, "was added, and is saved first");
                removed.push(key);
            }
            added::Verdict::Keep(why) => {
                tally.add(&key, Skip, &format!("not removed, because {why}"))
            }
            added::Verdict::Refuse(_, why) => {
                tally.add(&key, Refuse, &format!("not removed, because {why}"))
            }
            added::Verdict::Gone => {}
        }
    }

    for (key, cause) in context.planned_restarts(job, plan, reverted).await? {
        if !removed.contains(&key) {
            tally.mention(
                &key,
                Run,
                &format!("its Pods hold an outdated {} {}", cause.kind, cause.name),
                false,
            );
        }
    }
    Ok(())
}

/// Names the namespaces that exist although their Site is lost.
fn report_namespaces(plan: &Plan, tally: &mut Tally) -> Result<(), Interrupted> {
    let key = |name: &str| ObjectKey::new("", "Namespace", None, name);
    if let Some(name) = plan.foreign.keys().next() {
        let why = adopted::describe_foreign(plan, name);
        return Err(Interrupted::Failed(vec![plan.notice(&key(name), Reason::Conflict, why)]));
    }

    for name in &plan.redeployed {
        tally.warn(&key(name), Revert, "exists already, and gets the tenant's data");
    }
    Ok(())
}

async fn report_later_events(
    context: &RestoreContext,
    job: &Job,
    plan: &Plan,
    tally: &mut Tally,
) -> Result<(), Interrupted> {
    let events = Box::pin(context.later_events(job, plan)).await?;
    for (key, outcome) in &events.objects {
        tally.mention(
            key,
            *outcome,
            &events.describe(plan, key),
            plan.index.grants.contains_key(key),
        );
    }
    if let Some(why) = &events.gap {
        tally.mention(&plan.index.site_key, ObjectOutcome::Changed, why, false);
    }
    Ok(())
}

impl Preview<'_> {
    async fn existing(
        &mut self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
    ) -> Result<Verdict, Interrupted> {
        let key = desired.key();
        let Some(live) = self.writer.read(kind, key).await? else {
            return self.missing(kind, desired).await;
        };
        if !live["metadata"]["deletionTimestamp"].is_null() {
            let outcome = if self.context.options.is_undo { Create } else { Skip };
            return Ok((outcome, "exists, but is being deleted".to_owned()));
        }
        if let Some(planned) = self.job.overwrites.get(key) {
            if let Some(why) = unrestorable_need(planned, self.plan) {
                return Ok((Refuse, why));
            }
            let tried = undo_change(self.writer, planned, kind, desired, &live, Mode::DryRun);
            return Ok(match tried.await? {
                Outcome::Equal => (Unchanged, String::new()),
                Outcome::Overwritten => {
                    (Revert, describe_change(&desired.entry, &live, planned.is_autoscaled))
                }
                Outcome::Refused(why) => (Refuse, why),
            });
        }
        let mut now = canonical_form(live.clone());
        now["apiVersion"] = json!(*desired.item.api_version);
        let fields = changed_fields(&desired.expected(), &now);
        let is_wanted =
            !self.context.reverts_only_regenerated() || is_regenerated(&desired.entry, &live);
        if self.context.options.is_undo && is_wanted && !self.context.revert {
            return Ok((Refuse, REGENERATED.to_owned()));
        }
        if self.context.reverts(self.plan, key) && is_wanted {
            return Ok(match self.writer.overwrite(kind, desired, &live, true).await {
                _ if key.is_pvc() => (Refuse, NO_PVC.to_owned()),
                Ok(_) => (Revert, fields),
                Err(error) => (Refuse, describe(&error)),
            });
        }
        let is_kept = self.plan.is_in_running_part(key)
            || self.plan.is_redeployed(key)
            || self.context.on_conflict == OnConflict::Skip
            || key.namespace.is_none()
            || key.is_pvc()
            || is_default_object(&live);
        Ok((if is_kept { Skip } else { Refuse }, format!("exists and differs in {fields}")))
    }

    async fn missing(
        &mut self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
    ) -> Result<Verdict, Interrupted> {
        let (key, item) = (desired.key(), desired.item);
        if self.plan.is_in_running_part(key) && (item.ended || desired.entry.derived) {
            return Ok((Skip, "it had finished, or its controller recreates it".to_owned()));
        }
        let (outcome, mut notes) = match key.is_pvc() {
            true => self.missing_claim(desired).await?,
            false => (Create, String::new()),
        };
        let mut note =
            |more: &str| notes = [&notes, more].join("; ").trim_start_matches("; ").to_owned();
        let namespace = key.namespace.as_deref();
        if namespace
            .is_some_and(|name| self.created.contains(&ObjectKey::new("", "Namespace", None, name)))
        {
            // The plan of a fleet says this once.
            if !self.context.whole_store {
                note("not checked against admission, because its namespace does not exist yet");
            }
        } else if *key != self.plan.index.site_key {
            // The preparation has checked the Site.
            let mut body = desired.body(&self.context.restore);
            body["apiVersion"] = json!(kind.resource.api_version);
            while let Err(error) = self.writer.dry_run_create(kind, namespace, &body).await {
                let kube::Error::Api(status) = &error else { return Err(error.into()) };
                let is_service = key.is("", "Service");
                if let Some(without) =
                    without_rejected_address(&body, status).filter(|_| is_service)
                {
                    note("gets a new address");
                    body = without;
                } else if self.needs_created(key, &status.message) {
                    note("not checked against admission, because it needs another restored object");
                    break;
                } else {
                    return Ok((Refuse, describe(&error)));
                }
            }
        }
        Ok((outcome, notes))
    }

    /// Whether a refusal names a missing object that a real restore would have created by now.
    fn needs_created(&self, key: &ObjectKey, message: &str) -> bool {
        let mut earlier = self.created.iter().filter(|it| it.namespace == key.namespace);
        message.contains("not found")
            && earlier.any(|it| message.contains(&format!("{:?}", it.name)))
    }

    /// Asks the decision of a real restore where the data of a missing PVC would come from.
    async fn missing_claim(&mut self, desired: &DesiredObject<'_>) -> Result<Verdict, Interrupted> {
        let body = desired.body(&self.context.restore);
        let predicted = match self.writer.observe_claim(self.plan, desired, &body).await {
            Ok(Some(facts)) => predict(&facts).map(|chosen| chosen.result).map_err(|(_, why)| why),
            Ok(None) => Ok(without_data(desired.key())),
            Err(WriteError::Failed(_, why) | WriteError::Retry(_, why)) => Err(why),
        };
        self.volumes.extend(predicted.clone());
        Ok(predicted.map_or_else(|why| (Refuse, why), |result| (Create, result.message)))
    }

    /// Returns a verdict if a real restore would fail for an existing PVC.
    async fn existing_claim(&mut self, key: &ObjectKey) -> Result<Option<Verdict>, Interrupted> {
        let Ok(kind) = self.writer.kind("v1", key) else { return Ok(None) };
        let Some(live) = self.writer.read(kind, key).await? else { return Ok(None) };
        match volumes::check(self.writer, self.plan, key, &live).await {
            Ok(_) => self.volumes.push(results::existing(
                self.context,
                self.job,
                key.claim_name(),
                &live,
            )),
            Err(Stop::Failed(_, why)) => return Ok(Some((Refuse, why))),
            Err(wait) => return Err(wait.into()),
        }
        Ok(None)
    }
}

/// Describes what restoring an object does besides storing it.
fn side_effect(plan: &Plan, desired: &DesiredObject<'_>) -> Option<String> {
    let key = desired.key();
    match (key.group.as_str(), key.kind.as_str()) {
        ("batch", "Job") | ("", "Pod") if !desired.item.ended => Some("runs again".to_owned()),
        _ => plan.index.grants.get(key).cloned(),
    }
}
