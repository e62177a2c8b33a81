//! `adopt --auto`: saves a rule in a DeletionPolicy, and reports what the operator does with it.
//!
//! The operator creates the Sites, because only it can ask the store which IDs were used before.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use k8s_openapi::api::core::v1::Event;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use super::manual::{create, refusals, table, warn_about_contacts, without_sources};
use crate::adoption::act::MANAGER;
use crate::adoption::decide::{Step, decide};
use crate::adoption::plan::{Candidate, Known, Plan, Rules, missing_owner, plan};
use crate::adoption::{observe, shadow};
use crate::cli::permissions::require;
use crate::cli::terminal::confirm;
use crate::cli::text::printable;
use crate::cluster::{During, is_conflict, list_where};
use crate::kinds::format::{counted, quoted};
use crate::kinds::{AdoptionRule, DeletionPolicy, Reason, names};
use crate::store::former_sites::FormerSites;

const POLL: Duration = Duration::from_millis(500);
/// How long to wait for the operator's next result.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(20);

/// `server` is set if the user must confirm.
pub async fn adopt(
    client: &Client,
    rules: &Rules,
    mut candidates: Vec<Candidate>,
    mut known: Known,
    server: Option<String>,
) -> Result<ExitCode> {
    let in_force = with_rule(client, rules).await?;
    let selector = quoted(&rules.rule.selector, 200);
    if candidates.is_empty() {
        eprintln!("warning: no namespace matches the selector {selector} yet");
    }

    // A rule does not take the namespaces of an earlier installation, but the user can confirm them.
    let left_over = candidates.extract_if(.., |it| missing_owner(it, &known).is_some()).collect();
    let mut shown = plan(rules, left_over, &known);
    let left_over = shown.create.clone();
    for (site, _) in &left_over {
        known.sites.insert(site.name_any(), site.namespace_names());
    }

    let expected = preview(decide(rules, candidates, &known, &FormerSites::default()), &mut shown);
    print!("{}{}", table(&shown), refusals(&shown));
    warn_about_contacts(rules, &shown);
    let mut is_complete = shown.refused.is_empty();

    let question = server
        .map(|it| format!("Adopt every namespace in {it} that matches {selector}, now and later?"));
    if let Some(question) = question
        && !tokio::task::spawn_blocking(move || confirm(&question)).await??
    {
        println!("Nothing was changed. Add --yes to adopt the current and future namespaces.");
    } else {
        create(client, &left_over).await?;
        save_rule(client, rules).await?;
        for Rules { rule, policy } in &in_force {
            println!(
                "DeletionPolicy {policy} now adopts the namespaces that match {}.",
                quoted(&rule.selector, 200)
            );
        }
        is_complete &= follow(client, rules, expected).await?;
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the rules that apply once this one is saved. Fails if an earlier one shadows it.
async fn with_rule(client: &Client, new: &Rules) -> Result<Vec<Rules>> {
    let api = Api::<DeletionPolicy>::all(client.clone());
    let policies = list_where(&api, "list the DeletionPolicies", |_| true).await;
    let mut all: Vec<_> = policies.map_err(without_sources)?.iter().flat_map(Rules::of).collect();

    let is_new = |it: &Rules| it.policy == new.policy && it.rule.selector == new.rule.selector;
    if !all.iter().any(is_new) {
        all.push(new.clone());
    }
    shadow::sort(&mut all);

    match all.iter().position(is_new).and_then(|index| shadow::problem(&all, index)) {
        Some(why) => bail!("{why}"),
        None => Ok(all),
    }
}

/// Adds the steps to the plan that is shown. Returns the namespaces that the operator should adopt.
fn preview(steps: Vec<(Step, Vec<Candidate>)>, shown: &mut Plan) -> Vec<Candidate> {
    let mut expected = vec![];
    for (step, members) in steps {
        let names = Vec::from_iter(members.iter().map(|it| it.name.as_str())).join(", ");
        match step {
            Step::Skip => println!("Skipped: namespace {names} was released."),
            Step::Refuse(why) => shown.refused.push((format!("namespace {names}"), why)),
            Step::Join(site) => {
                println!("Site {site} also gets {names}.");
                expected.extend(members);
            }
            Step::Create(site) => {
                expected.extend(members.clone());
                shown.create.push((*site, members));
            }
        }
    }
    expected
}

/// A rule is replaced as a whole, so a forgotten flag would change it unnoticed.
pub fn warn_about_replaced_rule(policy: &DeletionPolicy, rule: &AdoptionRule) {
    let old = json!(policy.spec.adoption.iter().find(|it| it.selector == rule.selector));
    let new = json!(rule);
    for (field, value) in
        old.as_object().into_iter().flatten().filter(|(field, value)| new[field] != **value)
    {
        eprintln!(
            "warning: the existing rule has {field}: {value}. Pass its flag again to keep that."
        );
    }
}

pub async fn editable_policy(client: &Client, name: &str) -> Result<DeletionPolicy> {
    require::<DeletionPolicy>(client, "patch", name, "reprieve-policy-admin").await?;
    policy(client, name).await
}

/// Waits for the policy `default`, because the operator creates it shortly after an installation.
async fn policy(client: &Client, name: &str) -> Result<DeletionPolicy> {
    let api = Api::<DeletionPolicy>::all(client.clone());
    let started = Instant::now();
    loop {
        let live = api.get_opt(name).await.during("read the DeletionPolicy");
        if let Some(live) = live.map_err(without_sources)? {
            return Ok(live);
        }
        if name != names::DEFAULT_POLICY || started.elapsed() > OPERATOR_TIMEOUT {
            bail!(
                "DeletionPolicy {name} does not exist, and --auto saves its rule there. Create it \
                 from deploy/samples/policy.yaml"
            );
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Adds the rule, or replaces the one with the same selector.
async fn save_rule(client: &Client, Rules { rule, policy: name }: &Rules) -> Result<()> {
    let api = Api::<DeletionPolicy>::all(client.clone());
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    loop {
        let live = policy(client, name).await?;
        let mut all = live.spec.adoption;
        match all.iter_mut().find(|it| it.selector == rule.selector) {
            Some(old) => *old = rule.clone(),
            None => all.push(rule.clone()),
        }

        let metadata = json!({ "resourceVersion": live.metadata.resource_version });
        let patch = Patch::Merge(json!({ "metadata": metadata, "spec": { "adoption": all } }));
        match api.patch(name, &params, &patch).await {
            Err(error) if is_conflict(&error) => tokio::time::sleep(POLL).await,
            result => return result.during("save the rule").map(drop).map_err(without_sources),
        }
    }
}

/// Waits until the namespaces have their Sites. Returns false if one was refused.
async fn follow(client: &Client, rules: &Rules, mut waiting: Vec<Candidate>) -> Result<bool> {
    let without_site = format!("{},!{}", rules.rule.selector, names::LABEL_SITE);
    let total = waiting.len();
    let mut last_progress = Instant::now();
    while !waiting.is_empty() && last_progress.elapsed() < OPERATOR_TIMEOUT {
        tokio::time::sleep(POLL).await;
        let open = observe::candidates(client, &without_site).await.map_err(without_sources)?;
        for done in waiting.extract_if(.., |it| open.iter().all(|other| other.uid != it.uid)) {
            println!("namespace/{} adopted", done.name);
            last_progress = Instant::now();
        }
    }

    let mut is_complete = true;
    for namespace in &waiting {
        let event = last_refusal(client, namespace).await.unwrap_or_default();
        let why = event.message.as_deref().unwrap_or("run `kubectl reprieve doctor` for the cause");
        println!("Not adopted: namespace {}: {}", namespace.name, printable(why));
        is_complete &= event.type_.as_deref() == Some("Normal");
    }
    let adopted = counted(total - waiting.len(), "namespace");
    println!("The operator adopted {adopted}. Check the Sites with: kubectl get sites");
    Ok(is_complete)
}

async fn last_refusal(client: &Client, namespace: &Candidate) -> Option<Event> {
    let fields =
        format!("involvedObject.uid={},reason={}", namespace.uid, Reason::NamespaceNotAdoptable);
    let events =
        Api::<Event>::all(client.clone()).list(&ListParams::default().fields(&fields)).await;
    events.ok()?.into_iter().max_by_key(|event| event.creation_timestamp())
}
