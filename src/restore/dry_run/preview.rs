//! Finds what a restore would do with each object of one site. The context's client stores no write.

use std::collections::HashSet;

use serde_json::json;

use super::diff::{changed_fields, describe_change};
use super::tally::Tally;
use crate::cluster::describe;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::kinds::ObjectOutcome::{Create, Refuse, Remove, Restart, Revert, Run, Skip, Unchanged};
use crate::kinds::{ClaimResult, ObjectOutcome, Reason, Site, names};
use crate::restore::action::Action;
use crate::restore::action::decide::{decide, is_deleting};
use crate::restore::action::facts::{Place, Subject};
use crate::restore::action::rules::Sites;
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::job::{Job, JobScope};
use crate::restore::objects::diff::without_rejected_address;
use crate::restore::objects::owners::resolve_external;
use crate::restore::objects::volumes::without_data;
use crate::restore::objects::{ObjectWriter, WriteError, is_default_object};
use crate::restore::serving::survey;
use crate::restore::site::actions::Planner;
use crate::restore::site::added::Reverts;
use crate::restore::site::app::restrict_to_app;
use crate::restore::site::attempt::{Created, Interrupted};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::create::conflicts;
use crate::restore::site::namespaces::{NamespaceState, NamespaceStates, adopted};
use crate::restore::site::prepare::ExistingSites;
use crate::restore::site::redeployed::outdated_history;
use crate::restore::site::{later_events, namespaces, replacements, results, verify, volumes};
use crate::restore::verdict::{self, verdict};
use crate::restore::volume::dead_disks::Probe;
use crate::restore::volume::decide::predict;
use crate::restore::volume::facts::Stop;

const MAX_ATTEMPTS: usize = 3;

type Verdict = (ObjectOutcome, String);

struct Preview<'a> {
    planner: &'a Planner<'a>,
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
    if prepared.is_err() && (!is_intact || context.rules.sites == Sites::Lost) {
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
        plan.is_second_try = context.is_second_try(job, live).await?;
        if context.marks(job) {
            report_kept_apps(context, &plan, &states, tally).await?;
        }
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
    let planner = &Planner::new(context, &writer, job, &plan, &seen, &[]);
    if let Some(live) = live.as_ref().filter(|_| prepared.is_ok() && job.is_site()) {
        Box::pin(report_verdict(planner, live, tally)).await?;
    }

    let mut preview = Preview {
        planner,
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
    let swapped = planner.next_swap().await?;
    if context.rules.has_backup() && !swapped.is_empty() {
        Box::pin(replacements::preview(writer.provider(), &plan, &[], &mut preview.volumes))
            .await?;
    }

    let mut reverted = vec![];
    let mut reader = context.open(job, &plan).await?;
    while let Some(entry) = reader.next().await? {
        let key = entry.key.clone();
        let is_reported = key.is("", "Namespace") && plan.redeployed.contains(&key.name);
        let Some(item) = plan.archived(&key).filter(|_| !is_reported) else { continue };
        let desired = DesiredObject::new(item, entry, &plan.name);
        let namespace = key
            .namespace
            .as_ref()
            .and_then(|it| seen.get(&ObjectKey::new("", "Namespace", None, it)));
        if seen.contains_key(&key) && namespace.is_some_and(|it| it.is_deleting) {
            tally.add(&key, Create, "is deleted with its namespace, and then restored");
            continue;
        }
        if let Some(planned) = swapped.get(&key.claim_name()).filter(|_| key.is_pvc()) {
            match decide(&context.rules, &key, Subject::Claim(planned)) {
                Action::Swap(what) => {
                    tally.warn(&key, if seen.contains_key(&key) { Revert } else { Create }, &what)
                }
                refusal => tally.add(&key, Refuse, &shown(refusal, "").1),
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

            (_, Err(WriteError::Failed(_, why) | WriteError::Retry(_, why))) => (Refuse, why),
            (Some(_), Ok(kind)) => preview.existing(kind, &desired).await?,
            (None, _) if purged.contains(&key) => {
                (Skip, "its App was purged after the backup".to_owned())
            }
            (None, Ok(kind)) => match decide(
                &context.rules,
                &key,
                plan.missing(&desired.entry, missing_claims.iter()),
            ) {
                Action::Create => preview.missing(kind, &desired).await?,
                other => shown(other, ""),
            },
        };
        match side_effect(&plan, &desired).filter(|_| matches!(outcome, Create | Revert)) {
            Some(effect) if message.is_empty() => tally.warn(&key, outcome, &effect),
            Some(effect) => tally.warn(&key, outcome, &format!("{effect}; {message}")),
            None if outcome == Revert && context.rules.overwrites_newcomers() => {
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
    let existed = seen.keys().cloned().collect();
    Box::pin(report_follow_up(
        planner,
        &reverted,
        Created { existed, ..Created::default() },
        tally,
    ))
    .await?;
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

/// Fails if the gate refuses the Site, and otherwise counts what its tenant would notice.
async fn report_verdict(
    planner: &Planner<'_>,
    site: &Site,
    tally: &mut Tally,
) -> Result<(), Interrupted> {
    let Planner { context, job, .. } = *planner;
    let mut proposal = planner.propose(&Default::default()).await?.proposal;
    proposal.dead_disks = planner.dead_disks(Probe::Events).await?;
    let permit = context.admit(job, site, &proposal).await?;

    let swaps = planner.next_swap().await?.values().any(Result::is_ok);
    let removes = !proposal.removals.is_empty();
    let mut serves = false;
    if removes || swaps && !permit.interrupts {
        let surveys = Box::pin(survey(&context.cluster, &[site])).await?;
        serves = surveys.values().any(|it| it.serves());
    }
    tally.interrupted_sites += i64::from(permit.interrupts || swaps && serves);
    tally.reduced_sites += i64::from(removes && serves);
    Ok(())
}

/// Returns how a plan shows an action.
fn shown(action: Action, note: &str) -> Verdict {
    match action {
        Action::Nothing => (Unchanged, String::new()),
        Action::Create => (Create, note.to_owned()),
        Action::Overwrite => (Revert, note.to_owned()),
        Action::Remove => (Remove, note.to_owned()),
        Action::Restart => (Restart, note.to_owned()),
        Action::Swap(what) => (Revert, what),
        Action::Keep(_, why) => (Skip, why),
        Action::Refuse(_, why) => (Refuse, why),
    }
}

/// Names what would be removed and restarted.
async fn report_follow_up(
    planner: &Planner<'_>,
    reverted: &[ObjectKey],
    mut created: Created,
    tally: &mut Tally,
) -> Result<(), Interrupted> {
    let Planner { context, job, plan, .. } = *planner;
    for (key, action) in context.plan_removals(job, Reverts::Pending).await? {
        created.removed.extend((action == Action::Remove).then(|| key.clone()));
        match shown(action, "was added, and is saved first") {
            (outcome @ (Skip | Refuse), why) => {
                tally.add(&key, outcome, &format!("not removed, because {why}"))
            }
            (outcome, note) => tally.add(&key, outcome, &note),
        }
    }

    for (key, outdated, action) in context.plan_restarts(job, plan, reverted, &[], &created).await?
    {
        created.restarted.extend((action == Action::Restart).then(|| key.clone()));
        let (outcome, note) = shown(
            action,
            &format!(
                "is restarted, because its Pods hold an outdated {} {}",
                outdated.cause.kind, outdated.cause.name
            ),
        );
        tally.mention(&key, outcome, &note, false);
    }

    for pod in
        context.unready_pods(&Vec::from_iter(reverted.iter().chain(&created.restarted))).await?
    {
        tally.mention(&pod.key, Restart, "is not ready, and is replaced if it is outdated", false);
    }
    Ok(())
}

/// Names the Apps that only a terminating namespace has, because the guard has kept them there.
async fn report_kept_apps(
    context: &RestoreContext,
    plan: &Plan,
    states: &NamespaceStates,
    tally: &mut Tally,
) -> Result<(), Interrupted> {
    let terminating = states.iter().filter(|(_, it)| matches!(it, NamespaceState::Terminating(_)));
    let terminating = terminating.map(|(name, _)| name.clone()).collect();
    let kind = api_kind(names::API_VERSION, "App", "apps", true);
    let apps = in_namespaces(&context.cluster.client, &kind, &terminating, |it| ObjectKey::of(&it))
        .await?;

    for key in apps.iter().flatten().filter(|it| !plan.index.items.contains_key(it)) {
        tally.add(key, Create, "is saved, and created again with its namespace");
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
    for key in &events.added {
        match key.runs_or_stores() {
            true => tally.add(key, Refuse, later_events::LOST),
            false => {
                tally.mention(key, ObjectOutcome::Missing, "was added after the backup", false)
            }
        }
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
        let Some(step) = self.planner.checked_step(&desired.entry, None).await? else {
            return self.missing(kind, desired).await;
        };

        let mut now = canonical_form(step.live.clone());
        now["apiVersion"] = json!(*desired.item.api_version);
        let fields = changed_fields(&desired.expected(), &now);

        // A dry run has not adopted its namespaces, and volumes have their own verdict.
        let is_compared =
            self.plan.place(key) == Place::Lost && key.namespace.is_some() && !key.is_pvc();
        Ok(match step.action {
            Action::Create => (Create, "exists, but is being deleted".to_owned()),
            Action::Keep(..) | Action::Nothing
                if is_compared && conflicts(self.context, self.writer, kind, desired).await =>
            {
                (Refuse, format!("exists and differs in {fields}"))
            }
            Action::Keep(..) if is_compared && is_default_object(&step.live) => {
                (Create, "replaces the default".to_owned())
            }
            Action::Keep(_, why) if !is_deleting(&step.live) => {
                (Skip, format!("{why} in {fields}"))
            }
            action if self.job.overwrites.contains_key(key) => {
                shown(action, &describe_change(&desired.entry, &step.live, step.is_autoscaled))
            }
            action => shown(action, &fields),
        })
    }

    async fn missing(
        &mut self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
    ) -> Result<Verdict, Interrupted> {
        let key = desired.key();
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
            if self.context.rules.sites == Sites::Named {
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

        let report = self
            .context
            .disk_report(self.job, &key.claim_name(), live["spec"]["volumeName"].as_str())
            .await?;
        Ok(report.map(|why| (Refuse, why)))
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
