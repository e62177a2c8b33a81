//! The `explain` command: shows an object's problems and how to fix them.

use anyhow::{Result, bail};
use kube::api::{Api, ApiResource, DynamicObject};

use super::output::{print_value, say, show};
use super::session::{Session, with_advice, with_operation};
use super::view::plan::plan;
use super::view::reasons::reasons;
use super::view::tenants;
use super::view::terms::terms;
use super::{Exit, health, history, kinds};
use crate::cli::history::rows::Row;
use crate::cli::history::table;
use crate::cli::text::printable;
use crate::cluster::find_by_id;
use crate::kinds::ConditionType;
use crate::kinds::format::quoted;
use crate::kinds::{App, DeletionRequest, Site, TargetKind};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID of a Site or App, even a purged one, or an object as KIND/NAME. For an App, use app/NAMESPACE/NAME.
    #[arg(value_name = "OBJECT")]
    object: String,
}

pub async fn explain(session: &Session, args: &Args) -> Result<Exit> {
    if let Some((resource, name)) = kinds::split(&args.object) {
        print_object(session, &resource, name).await?;
        return Ok(Exit::Success);
    }
    let id = kinds::id(session, TargetKind::Site, &args.object).await?;
    let holders = with_advice(find_by_id(&session.client, &id).await)?;
    if holders.is_empty() {
        return explain_gone(session, &id).await;
    }
    for holder in holders {
        match &holder.namespace {
            Some(namespace) => {
                let name = format!("{namespace}/{}", holder.name);
                print_object(session, &ApiResource::erase::<App>(&()), &name).await?;
            }
            None => print_object(session, &ApiResource::erase::<Site>(&()), &holder.name).await?,
        }
    }
    Ok(Exit::Success)
}

/// Explains an ID that no Site or App has any more, from the requests that named it.
async fn explain_gone(session: &Session, id: &str) -> Result<Exit> {
    let rows = history::records(session).await?.rows(Some(id), None);
    let is_removal =
        |row: &&Row| row.id == id && ["Purged", "Released"].contains(&row.outcome.as_str());
    let Some(last) = rows.iter().rfind(is_removal) else {
        if let Some((kind, _)) = id.split_once('/') {
            let names: Vec<&str> = kinds::kinds().iter().map(|(names, _)| names[0]).collect();
            bail!("unknown kind {}. Use one of: {}", quoted(kind, 40), names.join(", "));
        }
        let id = quoted(id, 60);
        bail!(
            "no Site or App has the ID {id}. To select an object by name, use KIND/NAME, such as \
             site/{id} or dreq/{id}. {}",
            history::PARTIAL
        );
    };
    if !print_value(&rows)? {
        let (outcome, by) =
            (last.outcome.to_lowercase(), last.object.as_deref().unwrap_or_default());
        say!("{id} was {outcome} by {by}.\n\n{}", table(&rows));
        if outcome == "purged"
            && rows.iter().all(|row| row.event != "Erasure" && row.outcome != "Erased")
        {
            say!("To restore what that request purged: kubectl reprieve restore {by}");
        }
    }
    eprintln!("{}", history::PARTIAL);
    Ok(Exit::Success)
}

async fn print_object(session: &Session, resource: &ApiResource, name: &str) -> Result<()> {
    let client = session.client.clone();
    let api: Api<DynamicObject> = match name.split_once('/') {
        Some((namespace, _)) => Api::namespaced_with(client, namespace, resource),
        None if resource.kind == "App" => {
            bail!("an App requires a namespace. Use app/NAMESPACE/{name}")
        }
        None => Api::all_with(client, resource),
    };
    let object_name = name.rsplit('/').next().unwrap_or(name);
    let object =
        with_operation(api.get(object_name).await, &format!("read {} {name}", resource.kind))?;
    if print_value(&object)? {
        return Ok(());
    }
    let site = object.clone().try_parse::<Site>().ok().filter(|_| resource.kind == "Site");
    let is_unchecked = site.is_some() && session.operator_down().await.is_some();
    let checked = health::of_fleet(site.as_slice(), is_unchecked);
    let verdict = site.as_ref().filter(|_| checked.is_ok()).map(Site::health);
    let is_hurt = verdict.as_ref().is_some_and(|it| it.state.is_trouble());
    show!("{}", reasons(&resource.kind, name, &object.data, is_hurt, &session.reader));
    show!(
        "{}",
        verdict.as_ref().map(|it| tenants::of_site(it, &session.reader)).unwrap_or_default()
    );
    if let Err(why) = &checked {
        show!("{}", tenants::of_fleet(Err(why), &session.reader));
    }
    if let Some(reason) = object.data["spec"]["legalHold"]["reason"].as_str() {
        say!("Under a legal hold: {}", quoted(reason, 8192));
    }
    let is_notable = |it: &&serde_json::Value| {
        (it["status"] == "True" || it["reason"] == crate::kinds::Reason::AwaitingApprovals.as_str())
            && [ConditionType::LegalHoldInForce, ConditionType::DeletionScheduled]
                .iter()
                .any(|type_| it["type"] == type_.as_str())
    };
    for condition in
        object.data["status"]["conditions"].as_array().into_iter().flatten().filter(is_notable)
    {
        let [type_, message] =
            ["type", "message"].map(|field| condition[field].as_str().unwrap_or_default());
        say!("{type_}: {}", printable(message));
    }
    if let Some(request) =
        object.try_parse::<DeletionRequest>().ok().filter(|_| resource.kind == "DeletionRequest")
    {
        show!("\n{}\n{}", plan(&request, &session.reader, false), terms(&request));
    }
    Ok(())
}
