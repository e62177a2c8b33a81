//! `reprieve adopt`: creates Sites for existing namespaces.

mod observe;
mod plan;

use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use self::observe::without_sources;
use self::plan::{Candidate, Plan, Rules, is_add_on, plan};
use crate::cli::files::yaml;
use crate::cli::kubeconfig::Connection;
use crate::cli::permissions::require;
use crate::cli::terminal::{confirm, listen_for_interrupts};
use crate::cluster::During;
use crate::cluster::runtime::schedule::Schedule;
use crate::kinds::format::{counted, quoted};
use crate::kinds::{Site, names};

/// The field manager. It must not start with `kubectl`, because GitOps tools remove the fields of
/// such managers.
const MANAGER: &str = "reprieve-adopt";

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
    /// The backup schedule of the Sites, in cron syntax and UTC. Use `none` for no scheduled backups.
    #[arg(long, value_name = "CRON", default_value = "@daily")]
    schedule: String,
    /// The DeletionPolicy for the new Sites.
    #[arg(long, value_name = "NAME", default_value = names::DEFAULT_POLICY)]
    policy: String,
    /// Also adopt the namespaces of well-known cluster add-ons, such as cert-manager or monitoring.
    #[arg(long)]
    include_system: bool,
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

impl Args {
    fn schedule(&self) -> Option<&str> {
        Some(self.schedule.trim()).filter(|schedule| !schedule.eq_ignore_ascii_case("none"))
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
    match args.schedule() {
        Some(schedule) => {
            Schedule::new("--schedule: spec.backup", schedule, None, None)
                .map_err(|e| anyhow!(e))?;
        }
        None => eprintln!("warning: these Sites get no scheduled backups (--schedule none)"),
    }
    listen_for_interrupts()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(adopt(args))
}

async fn adopt(args: &Args) -> Result<ExitCode> {
    let config = args.cluster.config("adopt").await?;
    let server = config.cluster_url.to_string();
    let client = Client::try_from(config)?;
    let rules = Rules {
        site_label: args.site_label.clone(),
        id_from: args.id_from.clone(),
        tenant_from: args.tenant_from.clone(),
        schedule: args.schedule().map(str::to_owned),
        policy: args.policy.clone(),
    };
    if args.output.is_none() {
        require::<Site>(&client, "create", "", "reprieve-site-admin").await?;
        require::<Namespace>(&client, "list", "", "reprieve-site-admin").await?;
    }
    let (mut candidates, known) =
        observe::observe(&client, &args.selector, args.site_label.as_deref()).await?;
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
    if let Some(schedule) = args.schedule() {
        println!("Backup schedule: {schedule}");
    }
    let question = format!("Create {sites} in {server}?");
    if !args.yes && !tokio::task::spawn_blocking(move || confirm(&question)).await?? {
        println!("Nothing was changed. Add --yes to create {sites}.");
        return Ok(code);
    }
    create(&client, &plan).await?;
    println!("Created {sites}. Check their status with: kubectl get sites");
    Ok(code)
}

/// Annotates the namespaces of each Site, then creates the Site. After an error, a second run
/// resumes with the remaining Sites.
async fn create(client: &Client, plan: &Plan) -> Result<()> {
    let (namespaces, sites) =
        (Api::<Namespace>::all(client.clone()), Api::<Site>::all(client.clone()));
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let post = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
    for (done, (site, members)) in plan.create.iter().enumerate() {
        let name = site.name_any();
        let progress = || {
            let rest = plan.create.len() - done;
            format!("{done} created, {rest} remaining; run the command again to resume")
        };
        for namespace in members {
            let mut opt_in = opt_in_patch(namespace, &name);
            // The UID ensures that this is the namespace that the user confirmed.
            opt_in["metadata"]["uid"] = json!(namespace.uid);
            let patched = namespaces.patch(&namespace.name, &params, &Patch::Merge(opt_in)).await;
            let operation = format!("annotate namespace {}", namespace.name);
            patched.during(operation).map_err(without_sources).with_context(progress)?;
        }
        let created = sites.create(&post, site).await.during(format!("create Site {name}"));
        created.map_err(without_sources).with_context(progress)?;
        println!("site/{name} created");
    }
    Ok(())
}

fn opt_in_patch(namespace: &Candidate, site: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": { "name": namespace.name, "annotations": { (names::ANNOTATION_ADOPT): site } },
    })
}

fn manifests(plan: &Plan) -> Vec<Value> {
    let one = |(site, members): &(Site, Vec<Candidate>)| {
        let mut all: Vec<Value> =
            members.iter().map(|n| opt_in_patch(n, &site.name_any())).collect();
        all.push(json!({
            "apiVersion": names::API_VERSION, "kind": "Site",
            "metadata": { "name": site.name_any() }, "spec": site.spec,
        }));
        all
    };
    plan.create.iter().flat_map(one).collect()
}

fn table(plan: &Plan) -> String {
    let mut rows = vec![["SITE", "ID", "TENANT", "NAMESPACES"].map(str::to_owned)];
    for (site, members) in &plan.create {
        let namespaces: Vec<&str> = members.iter().map(|n| n.name.as_str()).collect();
        let tenant = quoted(&site.spec.tenant.name, 40);
        rows.push([site.name_any(), site.spec.id.clone(), tenant, namespaces.join(",")]);
    }
    let mut text = String::new();
    if !plan.existing.is_empty() {
        text += &format!("Already adopted: {}.\n", counted(plan.existing.len(), "Site"));
    }
    if plan.create.is_empty() {
        return text;
    }
    let width = |column: usize| rows.iter().map(|r| r[column].chars().count()).max().unwrap_or(0);
    let widths = [width(0), width(1), width(2)];
    for [site, id, tenant, namespaces] in &rows {
        let [a, b, c] = widths;
        text += &format!("{site:a$}   {id:b$}   {tenant:c$}   {namespaces}\n");
    }
    text
}

fn refusals(plan: &Plan) -> String {
    let line = |(subject, reason): &(String, String)| format!("Not adopted: {subject}: {reason}\n");
    plan.refused.iter().map(line).collect()
}
