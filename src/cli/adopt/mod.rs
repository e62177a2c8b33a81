//! `reprieve adopt`: Sites for namespaces that are there already.

mod observe;
mod plan;

use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use self::observe::plain;
use self::plan::{Candidate, Plan, Rules, plan};
use crate::api::words::{counted, quoted};
use crate::api::{Site, names};
use crate::cli::files::yaml;
use crate::cli::kubeconfig::Connection;
use crate::cli::terminal::{agrees, listen_for_interrupts};
use crate::cluster::During;
use crate::cluster::runtime::schedule::Schedule;

/// Its field manager: not one that begins with `kubectl`, whose fields GitOps tools take away.
const MANAGER: &str = "reprieve-adopt";

/// Arguments of `reprieve adopt`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Which namespaces, by their labels, as kubectl has it. Example: `tenant,env=production`.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: String,
    /// A label of the namespaces whose value names the Site: those with the same value become one.
    /// Without it, each namespace becomes a Site of its own name.
    #[arg(long, value_name = "LABEL")]
    site_label: Option<String>,
    /// The label or annotation of the namespaces that has the platform's id of the site. Without it,
    /// the Site's name is the id.
    #[arg(long, value_name = "KEY")]
    id_from: Option<String>,
    /// The label or annotation of the namespaces that has the tenant's name. Without it, the Site's name
    /// is the tenant's.
    #[arg(long, value_name = "KEY")]
    tenant_from: Option<String>,
    /// The backup schedule of the Sites, in cron syntax and UTC. Use `none` for no scheduled backups.
    #[arg(long, value_name = "CRON", default_value = "@daily")]
    schedule: String,
    /// The DeletionPolicy under which they may be deleted.
    #[arg(long, value_name = "NAME", default_value = names::DEFAULT_POLICY)]
    policy: String,
    /// Create them without asking.
    #[arg(short, long)]
    yes: bool,
    /// Create nothing: print the manifests, for git or `kubectl apply --server-side -f -`.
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
}

/// Shows which Sites it would make of which namespaces, and makes them. The exit code is 0 when each of
/// the selected namespaces belongs to a Site then, or would.
///
/// # Errors
/// The cluster does not answer, or refuses.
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
    let (candidates, known) =
        observe::observe(&client, &args.selector, args.site_label.as_deref()).await?;
    if candidates.is_empty() {
        let selector = quoted(&args.selector, 200);
        return Err(anyhow!("no namespace of {server} fits the selector {selector}"));
    }
    let plan = plan(&rules, candidates, &known);
    let code = if plan.refused.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if args.output.is_some() {
        eprint!("{}", refusals(&plan));
        print!("{}", yaml(&manifests(&plan)));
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
    if !args.yes && !tokio::task::spawn_blocking(move || agrees(&question)).await?? {
        println!("Nothing was changed. With --yes, {sites} would be created.");
        return Ok(code);
    }
    create(&client, &plan).await?;
    println!("Created {sites}. They are ready within seconds: kubectl get sites");
    Ok(code)
}

/// Each Site, after its namespaces have consented. What was made before an error stays, and a second run
/// goes on from there.
async fn create(client: &Client, plan: &Plan) -> Result<()> {
    let (namespaces, sites) =
        (Api::<Namespace>::all(client.clone()), Api::<Site>::all(client.clone()));
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let post = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
    for (done, (site, of)) in plan.create.iter().enumerate() {
        let name = site.name_any();
        let so_far = || {
            let rest = plan.create.len() - done;
            format!("{done} created, {rest} not; run it again to go on")
        };
        for namespace in of {
            let mut consent = consent(namespace, &name);
            // It must be the one that was shown.
            consent["metadata"]["uid"] = json!(namespace.uid);
            let patched = namespaces.patch(&namespace.name, &params, &Patch::Merge(consent)).await;
            let doing = format!("annotate the namespace {}", namespace.name);
            patched.during(doing).map_err(plain).with_context(so_far)?;
        }
        let created = sites.create(&post, site).await.during(format!("create Site {name}"));
        created.map_err(plain).with_context(so_far)?;
        println!("site/{name} created");
    }
    Ok(())
}

fn consent(namespace: &Candidate, site: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": { "name": namespace.name, "annotations": { (names::ANNOTATION_ADOPT): site } },
    })
}

fn manifests(plan: &Plan) -> Vec<Value> {
    let one = |(site, of): &(Site, Vec<Candidate>)| {
        let mut all: Vec<Value> = of.iter().map(|n| consent(n, &site.name_any())).collect();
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
    for (site, of) in &plan.create {
        let namespaces: Vec<&str> = of.iter().map(|n| n.name.as_str()).collect();
        let tenant = quoted(&site.spec.tenant.name, 40);
        rows.push([site.name_any(), site.spec.id.clone(), tenant, namespaces.join(",")]);
    }
    let mut text = String::new();
    if !plan.there.is_empty() {
        text += &format!("{} there already.\n", counted(plan.there.len(), "Site"));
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
    let line = |(what, why): &(String, String)| format!("Not adopted: {what}: {why}\n");
    plan.refused.iter().map(line).collect()
}
