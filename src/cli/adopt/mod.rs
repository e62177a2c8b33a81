//! `reprieve adopt`: creates Sites for existing namespaces.

mod auto;
mod manual;

use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::json;

use self::manual::{create, manifests, refusals, table, without_sources};
use crate::adoption::observe;
use crate::adoption::plan::{Rules, is_add_on, plan};
use crate::cli::files::yaml;
use crate::cli::kubeconfig::Connection;
use crate::cli::permissions::require;
use crate::cli::terminal::{confirm, listen_for_interrupts};
use crate::cluster::runtime::schedule::Schedule;
use crate::kinds::format::{counted, quoted};
use crate::kinds::{AdoptionRule, BackupSchedule, DeletionPolicy, DeletionPolicySpec, Site, names};

/// Arguments of `reprieve adopt`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Label selector for the namespaces, in kubectl's syntax. Example: `tenant,env=production`.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: String,
    /// Group namespaces into Sites by this label. Its value is the Site's name. Default: one Site
    /// per namespace, named after the namespace.
    #[arg(long, value_name = "LABEL")]
    site_label: Option<String>,
    /// The namespace label or annotation that contains your platform's ID for the site. Default:
    /// use the Site's name as the ID.
    #[arg(long, value_name = "KEY")]
    id_from: Option<String>,
    /// The namespace label or annotation that contains the tenant's name. Default: use the Site's
    /// name.
    #[arg(long, value_name = "KEY")]
    tenant_from: Option<String>,
    /// The namespace annotation that lists the tenant's e-mail addresses or webhooks, separated by
    /// commas. With --auto, existing Sites without contacts get them too, and they stay current.
    #[arg(long, value_name = "KEY")]
    contacts_from: Option<String>,
    /// The backup schedule of the Sites, in cron syntax and UTC. Use `none` for no scheduled backups.
    #[arg(long, value_name = "CRON", default_value = BackupSchedule::DEFAULT)]
    schedule: String,
    /// How long the Sites keep every backup, such as `36h` or `30d`. Default: 1d if the DeletionPolicy
    /// keeps daily backups for a week or more, and otherwise 30d.
    #[arg(long, value_name = "DURATION", value_parser = keep_seconds)]
    keep: Option<i64>,
    /// The DeletionPolicy for the new Sites.
    #[arg(long, value_name = "NAME", default_value = names::DEFAULT_POLICY)]
    policy: String,
    /// Also adopt the namespaces of well-known cluster add-ons, such as cert-manager or monitoring.
    #[arg(long)]
    include_system: bool,
    /// Also adopt future namespaces. This adds a rule to the DeletionPolicy, which needs the role
    /// reprieve-policy-admin too. A rule never takes a released namespace or an ID that was used before.
    #[arg(long, conflicts_with = "output")]
    auto: bool,
    /// Create the Sites without asking for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Print the manifests instead of creating the Sites. Commit them to Git, or pipe them to
    /// `kubectl apply --server-side -f -`.
    #[arg(short, long, value_name = "FORMAT", value_enum, conflicts_with = "yes")]
    output: Option<Format>,
    #[command(flatten)]
    cluster: Connection,
}

fn keep_seconds(text: &str) -> Result<i64> {
    let seconds = crate::cli::times::seconds(text)?;
    anyhow::ensure!((3600..=315_360_000).contains(&seconds), "expected 1h to 3650d");
    Ok(seconds)
}

/// Beside tiers, 30 days of hourly backups would only fill the store. An existing rule keeps its value.
fn default_keep(policy: &DeletionPolicySpec, selector: &str) -> Option<i64> {
    match policy.adoption.iter().find(|it| it.selector == selector) {
        Some(rule) => rule.keep_seconds,
        None => policy.keep_backups.filter(|it| it.days >= 7).map(|_| 86_400),
    }
}

impl Args {
    fn rule(&self) -> AdoptionRule {
        AdoptionRule {
            selector: self.selector.clone(),
            site_label: self.site_label.clone(),
            id_from: self.id_from.clone(),
            tenant_from: self.tenant_from.clone(),
            contacts_from: self.contacts_from.clone(),
            schedule: Some(self.schedule.clone()),
            keep_seconds: self.keep,
            include_system: self.include_system.then_some(true),
        }
    }
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    Yaml,
    Json,
}

/// Shows the planned Sites and creates them. Exits with 0 if every selected namespace can belong to
/// a Site.
///
/// # Errors
/// The API server is unavailable or rejects a request.
pub fn main(args: &Args) -> Result<ExitCode> {
    if BackupSchedule::is_off(&args.schedule) {
        eprintln!("warning: these Sites get no scheduled backups (--schedule none)");
    } else {
        Schedule::new("--schedule: spec.backup", &args.schedule, None, None)
            .map_err(|e| anyhow!(e))?;
    }
    listen_for_interrupts()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(adopt(args))
}

async fn adopt(args: &Args) -> Result<ExitCode> {
    let config = args.cluster.config("adopt").await?;
    let server = config.cluster_url.to_string();
    let client = crate::cluster::client::connect::builder(config)?.build();
    let mut rules = Rules { rule: args.rule(), policy: args.policy.clone() };
    if args.output.is_none() {
        require::<Site>(&client, "create", "", "reprieve-site-admin").await?;
        require::<Namespace>(&client, "list", "", "reprieve-site-admin").await?;
        crate::cli::version::require_same(&client).await?;
    }

    let mut candidates =
        observe::candidates(&client, &args.selector).await.map_err(without_sources)?;
    let known = observe::known(&client).await.map_err(without_sources);
    let mut known =
        known.context("cannot read the existing Sites; check that Reprieve is installed")?;
    let others = observe::foreign_label_values(&client, args.site_label.as_deref(), &candidates);
    known.others = others.await.map_err(without_sources)?;
    let policy = match args.auto {
        true => Some(auto::editable_policy(&client, &args.policy).await?),
        false => kube::Api::<DeletionPolicy>::all(client.clone()).get(&args.policy).await.ok(),
    };
    rules.rule.keep_seconds =
        args.keep.or(policy.as_ref().and_then(|it| default_keep(&it.spec, &args.selector)));
    if let Some(seconds) = rules.rule.keep_seconds.filter(|_| args.keep.is_none()) {
        let keep = crate::kinds::format::duration(seconds);
        eprintln!(
            "New Sites keep every backup for {keep} (--keep), and then those of the policy's tiers."
        );
    }

    if args.auto {
        policy.iter().for_each(|it| auto::warn_about_replaced_rule(it, &rules.rule));
        let confirmation = (!args.yes).then_some(server);
        return auto::adopt(&client, &rules, candidates, known, confirmation).await;
    }

    if candidates.is_empty() {
        let selector = quoted(&args.selector, 200);
        return Err(anyhow!(
            "no namespace on {server} matches the selector {selector}; check it with `kubectl get \
             namespaces --show-labels`"
        ));
    }
    for skipped in candidates.extract_if(.., |it| is_add_on(&it.name) && !args.include_system) {
        eprintln!(
            "Skipped: namespace {} belongs to a cluster add-on. To adopt it, add --include-system",
            skipped.name
        );
    }
    let plan = plan(&rules, candidates, &known);
    manual::warn_about_contacts(&rules, &plan);
    let code = if plan.refused.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if let Some(format) = args.output {
        eprint!("{}", refusals(&plan));
        match format {
            Format::Yaml => print!("{}", yaml(&manifests(&plan))),
            Format::Json => println!(
                "{:#}",
                json!({ "apiVersion": "v1", "kind": "List", "items": manifests(&plan) })
            ),
        }
        return Ok(code);
    }
    print!("{}{}", table(&plan), refusals(&plan));
    if plan.create.is_empty() {
        println!("Nothing to create.");
        return Ok(code);
    }
    let sites = counted(plan.create.len(), "Site");
    println!("Backup schedule: {}", args.rule().backup_schedule());
    let question = format!("Create {sites} in {server}?");
    if !args.yes && !tokio::task::spawn_blocking(move || confirm(&question)).await?? {
        println!("Nothing was changed. Add --yes to create {sites}.");
        return Ok(code);
    }
    create(&client, &plan.create).await?;
    println!("Created {sites}. Check their status with: kubectl get sites");
    Ok(code)
}
