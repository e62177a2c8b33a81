//! Gets the plan of one Site, and lists it. The context's client stores no write.

use super::rehearsal::Rehearsal;
use super::report::{Listed, Row};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::ObjectOutcome::{
    self, Create, Refuse, Remove, Restart, Revert, Run, Skip, Unchanged,
};
use crate::kinds::{Reason, Site, TenantConsent, names};
use crate::restore::action::Action;
use crate::restore::action::rules::{Differing, Sites};
use crate::restore::archive::Plan;
use crate::restore::job::{Job, JobScope, Unflagged};
use crate::restore::objects::owners::resolve_external;
use crate::restore::plan;
use crate::restore::plan::live::Live;
use crate::restore::plan::reads::{Answer, Observed};
use crate::restore::plan::value::{SitePlan, State, Step};
use crate::restore::rollback::method_for;
use crate::restore::serving::survey;
use crate::restore::site::app::restrict_to_app;
use crate::restore::site::attempt::{AttemptProgress, Interrupted, Preparation};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::{self, NamespaceStates, adopted};
use crate::restore::site::prepare::ExistingSites;
use crate::restore::site::restart::held;
use crate::restore::site::{later_events, results};
use crate::restore::volume::facts::Stop;

const MAX_ATTEMPTS: usize = 3;

/// Adds to `listed` what is known, even if it fails.
pub async fn list(
    context: &RestoreContext,
    job: &Job,
    existing: &ExistingSites,
    listed: &mut Listed,
) -> Answer<()> {
    let mut attempts = 0;
    let (live, prepared) = loop {
        let live = match existing.sites.get(&job.site.name) {
            Some(listed) if attempts == 0 => Some(listed.clone()),
            _ => context.live(job).await?,
        };
        attempts += 1;
        match Box::pin(context.prepare(job, live.clone(), existing)).await {
            // The Site's controller may have written its status between the read and the checked write.
            Err(Interrupted::Waiting(Reason::Progressing, _)) if attempts < MAX_ATTEMPTS => {}
            prepared => break (live, prepared),
        }
    };

    // The differences of an intact Site are still of interest, although nothing would be restored.
    let is_intact = live.as_ref().is_some_and(|site| namespaces::refusal(site, job).is_none())
        && context.rules.sites == Sites::Named
        && matches!(&prepared, Err(Interrupted::Failed(all)) if all.iter().all(|it| it.reason == Reason::SiteLives.as_str()));
    let (index, ending) = match prepared {
        Ok(Preparation::Ready(prepared)) => (prepared.index, Ok(())),
        Ok(Preparation::Verified(_)) => return Ok(()),
        Err(refusal) if is_intact => {
            context.check_history(job, live.as_ref()).await?;
            (None, Err(refusal))
        }
        Err(interrupted) => return Err(interrupted),
    };

    let plan = match index {
        Some(index) => context.plan_of(job, index)?,
        None => context.plan(job).await?,
    };
    Box::pin(list_plan(context, job, live, plan, ending.is_ok(), listed)).await?;
    ending
}

async fn list_plan(
    context: &RestoreContext,
    job: &Job,
    live: Option<Site>,
    mut plan: Plan,
    would_run: bool,
    listed: &mut Listed,
) -> Answer<()> {
    let archived = plan.index.site.as_ref().map(|it| serde_json::from_value::<Site>(it.object()));
    let Some(site) = live.clone().or(archived.and_then(Result::ok)) else { return Ok(()) };
    plan.claims = context.claim_policy(job, &site);
    let states = match (&job.scope, &live) {
        (JobScope::App(app), _) => {
            restrict_to_app(job, app, &mut plan).map(|()| NamespaceStates::new())?
        }
        (_, None) => context.namespace_states(&site, &plan.namespaces()).await?,
        (_, Some(live)) => {
            plan.is_second_try = context.is_second_try(job, live).await?;
            context.locate(job, live, &mut plan).await?
        }
    };

    let kinds = context.kinds_for(&plan).await?;
    let since = context.created.to_string();
    let writer = context.writer(job, &kinds, &since);
    resolve_external(&writer, &mut plan).await?;
    Box::pin(adopted::adopt(context, &writer, job, &site, &mut plan, &states)).await?;
    if let Some(name) = plan.foreign.keys().next() {
        let why = adopted::describe_foreign(&plan, name);
        return Err(Interrupted::Failed(vec![plan.notice(
            &namespace(name),
            Reason::Conflict,
            why,
        )]));
    }

    let reads = Live::new(context, &writer, job, &plan, Some(&site));
    let mut observed = Box::pin(reads.observe(&states, &[])).await?;
    if !would_run {
        observed.hooks.clear();
    }
    let progress = AttemptProgress::default();
    let planner = reads.planner(&observed, &progress);
    let mut planned = Box::pin(plan::site(&planner)).await?;
    let writes = planned.hashed(job, &plan);

    Box::pin(Rehearsal { reads: &reads, planner, would_run }.run(&mut planned)).await?;
    list_steps(context, &plan, &planned, listed);
    // Consent covers only what was shown.
    listed.writes = writes;
    let consent = planned.needs_consent.clone().zip(job.follow_up.unflagged.clone());
    listed.consent = consent.map(|(cause, Unflagged { later_work, values })| TenantConsent {
        site: job.name.clone(),
        cause,
        values,
        later_work,
    });
    Box::pin(list_consequences(&reads, &observed, &planned, listed)).await?;

    let has_work = plan.items().any(|(key, _)| observed.has_work(key));
    let is_idle =
        planned.steps.values().all(|it| matches!(it.action, Action::Nothing | Action::Keep(..)));
    listed.is_pointless =
        context.rules.differing == Differing::OverwriteNamed && is_idle && !has_work;

    let mut failures = planned.deleters;
    if let Err(Interrupted::Failed(refusal)) =
        Box::pin(context.choose_primaries(job, &plan, Some(&observed.seen))).await
    {
        failures.extend(refusal);
    }
    if failures.is_empty() || !would_run { Ok(()) } else { Err(Interrupted::Failed(failures)) }
}

fn namespace(name: &str) -> ObjectKey {
    ObjectKey::new("", "Namespace", None, name)
}

/// Returns how a plan shows an action.
fn shown(action: &Action, note: &str) -> (ObjectOutcome, String) {
    let (outcome, message) = match action {
        Action::Nothing => (Unchanged, ""),
        Action::Create => (Create, note),
        Action::Overwrite => (Revert, note),
        Action::Remove => (Remove, note),
        Action::Restart => (Restart, note),
        Action::Swap(what) => (Revert, what.as_str()),
        Action::Keep(_, why) => (Skip, why.as_str()),
        Action::Refuse(_, why) => (Refuse, why.as_str()),
    };
    (outcome, message.to_owned())
}

fn row_of(context: &RestoreContext, plan: &Plan, key: &ObjectKey, step: &Step) -> Row {
    let (outcome, message) = shown(&step.action, &step.note);
    let row = Row {
        command: step.command.clone(),
        is_warning: step.is_warning,
        ..Row::new(key, outcome, message)
    };
    let runs =
        (key.is("batch", "Job") || key.is("", "Pod")) && plan.item(key).is_some_and(|it| !it.ended);
    let effect =
        if runs { Some("runs again") } else { plan.index.grants.get(key).map(String::as_str) };

    match (&step.action, effect) {
        (Action::Swap(_), _) if matches!(step.state, State::Missing) => {
            Row { outcome: Create, ..row }.warning()
        }
        (Action::Swap(_), _) if key.is_pvc() => row.warning(),
        (Action::Create | Action::Overwrite, Some(effect)) => {
            let message = format!("{effect}; {}", row.message);
            Row { message: message.trim_end_matches("; ").to_owned(), ..row }.warning()
        }
        (Action::Overwrite, None) if context.rules.overwrites_newcomers() => {
            let why = "is backed up and overwritten, and its readers restart; it differs in";
            Row { message: format!("{why} {}", row.message), ..row }.warning()
        }
        _ => row,
    }
}

fn list_steps(context: &RestoreContext, plan: &Plan, planned: &SitePlan, listed: &mut Listed) {
    let is_adopted =
        |key: &ObjectKey| key.is("", "Namespace") && plan.redeployed.contains(&key.name);
    for name in &plan.redeployed {
        listed.rows.push(
            Row::new(&namespace(name), Revert, "exists already, and gets the tenant's data")
                .warning(),
        );
    }
    let is_only_state = |key: &ObjectKey| {
        let action = planned.steps.get(key).map(|it| &it.action);
        planned.swap.state.contains(key)
            && action.is_none_or(|it| matches!(it, Action::Keep(..) | Action::Nothing))
    };
    for (key, step) in
        planned.steps.iter().filter(|(key, _)| !is_adopted(key) && !is_only_state(key))
    {
        listed.rows.push(row_of(context, plan, key, step));
    }
    let unchanged =
        plan.items().filter(|(key, _)| !planned.steps.contains_key(key) && !is_adopted(key));
    listed.rows.extend(unchanged.map(|(key, _)| Row::new(key, Unchanged, "")));

    for (key, restart) in &planned.restarts {
        let note = format!("is restarted, because its Pods hold {}", held(&restart.cause));
        let (outcome, message) = shown(&restart.action, &note);
        let command = restart.command.clone().filter(|_| outcome != Restart);
        listed.rows.push(Row {
            command,
            is_counted: outcome == Refuse,
            ..Row::new(key, outcome, message)
        });
    }
    for key in planned.swap.workloads.iter().filter(|it| !planned.restarts.contains_key(it)) {
        listed.rows.push(
            Row::new(key, Restart, "is stopped while its PVCs get their volumes").uncounted(),
        );
    }
    for key in planned.swap.state.iter().filter(|it| is_only_state(it)) {
        listed.rows.push(Row::new(key, Revert, "its state goes back with its volumes").uncounted());
    }
    for key in &planned.hooks {
        listed.rows.push(Row::new(key, Run, "this afterRestore hook runs a Job").warning());
    }
}

/// Lists what follows from the steps, and what the tenant would notice.
async fn list_consequences(
    reads: &Live<'_>,
    observed: &Observed,
    planned: &SitePlan,
    listed: &mut Listed,
) -> Answer<()> {
    let Live { context, job, plan, site, .. } = *reads;
    let written = Vec::from_iter(planned.with_action(Action::Overwrite).chain(planned.restarted()));
    for pod in context.unready_pods(&written, context.created).await? {
        listed.rows.push(
            Row::new(&pod.key, Restart, "is not ready, and is replaced if it is outdated")
                .uncounted(),
        );
    }
    for (claim, ..) in context.unsaved_claims(job, plan, Some(&observed.seen)).await? {
        let why =
            "the PVC is newer than the backup, so it is saved before its controller is restored";
        listed.rows.push(
            Row::new(&ObjectKey::new(names::GROUP, "Backup", None, &claim), Create, why).warning(),
        );
    }

    for key in planned.with_action(Action::Create) {
        let Some(database) = plan.index.databases.get(key) else { continue };
        for (orphan, _) in reads.writer.orphans_of(key, &database.roles).await? {
            listed.rows.push(
                Row::new(&orphan, Revert, "gets its database as its owner again").uncounted(),
            );
        }
    }
    if !planned.saves.is_empty() && !context.options.skips_safety {
        if let Err(Stop::Failed(reason, why)) = method_for(context, &planned.saves).await {
            return Err(Interrupted::failed(job, reason, why));
        }
        let why = "keeps newer data than another member gets, and is saved first";
        let row =
            |claim: &String| Row::new(&ObjectKey::of_claim(claim), Skip, why).warning().uncounted();
        listed.rows.extend(planned.saves.iter().map(row));
    }

    listed.volumes.clone_from(&planned.volumes);
    listed.notices = results::mixed_notices(job, plan, &planned.volumes);

    let events = Box::pin(context.later_events(job, plan)).await?;
    for (key, outcome) in &events.objects {
        let row = Row::new(key, *outcome, events.describe(plan, key)).uncounted();
        listed.rows.push(Row { is_warning: plan.index.grants.contains_key(key), ..row });
    }
    listed.rows.extend(events.added.iter().map(|key| match later_events::may_run_or_store(key) {
        true => Row::new(key, Refuse, later_events::LOST),
        false => Row::new(key, ObjectOutcome::Missing, "was added after the backup").uncounted(),
    }));
    listed.rows.extend(events.outdated.iter().map(|(key, why)| Row::new(key, Refuse, why)));
    let gap = events
        .gap
        .map(|why| Row::new(&plan.index.site_key, ObjectOutcome::Changed, why).uncounted());
    listed.rows.extend(gap);

    let swaps = planned.swap.rollback.is_some();
    let removes = planned.with_action(Action::Remove).next().is_some();
    let mut serves = false;
    if let Some(site) = site.filter(|_| removes || swaps && !planned.interrupts) {
        let surveys = Box::pin(survey(&context.cluster, &[site])).await?;
        serves = surveys.values().any(|it| it.serves());
    }
    listed.is_interrupted = planned.interrupts || swaps && serves;
    listed.is_reduced = removes && serves;
    Ok(())
}
