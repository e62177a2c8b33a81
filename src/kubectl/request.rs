//! The `plan` and `request` commands, which preview and request a deletion, and `release` and `erase`.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::draft::{Confirmation, Draft, state};
use super::output::{print, print_text, say, show};
use super::session::Session;
use super::view::plan;
use super::view::terms::terms;
use super::{Exit, Interrupted, approve, ids, manifests, status};
use crate::cli::terminal::{confirm, is_interactive};
use crate::cli::times;
use crate::kinds::format::counted;
use crate::kinds::{
    DeletionRequest, DeletionRequestSpec, RequestAction, RequestState, Time, names,
};

/// How long the operator may take to reconcile a confirmed request.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    window: Window,
}

/// A request that has a retention window.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    request: RequestArgs,
    #[command(flatten)]
    window: Window,
}

#[derive(Debug, clap::Args)]
pub struct DeleteOrMoveArgs {
    #[command(flatten)]
    delete: DeleteArgs,
    /// The Site moves to another cluster, where `restore site ID --move` starts it once it has stopped here.
    #[arg(long = "move")]
    moves: bool,
}

#[derive(Debug, clap::Args)]
struct Window {
    /// Retention window from the hold to the purge, in seconds or as a duration such as 72h. Default: the
    /// policy's window.
    #[arg(long, visible_alias = "retention", value_name = "DURATION", value_parser = times::seconds)]
    retention_seconds: Option<i64>,
}

#[derive(Debug, clap::Args)]
pub struct ReleaseArgs {
    #[command(flatten)]
    request: RequestArgs,
    /// Release only this namespace of the Site. Can be repeated.
    #[arg(long, value_name = "NAME")]
    namespace: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct RequestArgs {
    #[command(flatten)]
    scope: Scope,
    /// Reason for the deletion, shown to approvers and operators. Tenants never see it.
    #[arg(short, long, value_name = "TEXT")]
    reason: String,
    /// Reference to the ticket in which the deletion was agreed.
    #[arg(long, value_name = "TICKET")]
    ticket: Option<String>,
    /// Name of the DeletionRequest. Default: a generated name, such as `delete-x7k2p`.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Print the plan and request nothing.
    #[arg(long, conflicts_with_all = ["yes", "wait"])]
    dry_run: bool,
    /// Submit the request without prompting.
    #[arg(short, long)]
    yes: bool,
    /// Wait until the request ends, and print its progress.
    #[arg(short, long)]
    wait: bool,
}

/// The targets and limits of a deletion.
#[derive(Debug, clap::Args)]
struct Scope {
    #[command(flatten)]
    targets: ids::Args,
    /// Maximum number of Sites or Apps to delete. Default: the policy's limit.
    #[arg(long, value_name = "NUMBER")]
    max_entities: Option<i64>,
    /// Delete nothing before this time: `2027-03-31`, `2027-03-31 18:00` or `90d` from now. If the request
    /// has a retention window, the targets stay in service until one window before it.
    #[arg(long, value_name = "TIME", value_parser = times::ahead)]
    not_before: Option<Time>,
    /// Name of an alert that is expected and must not cancel the deletion. Can be repeated.
    #[arg(long, value_name = "NAME")]
    expect_alert: Vec<String>,
    /// Justification for exceeding the policy's limit or deleting unprotected data. Requires more
    /// approvals.
    #[arg(long = "override", value_name = "TEXT")]
    justification: Option<String>,
    /// Text for the tenants, included in their deletion notice and reminder. Default: none.
    #[arg(long, value_name = "TEXT")]
    tenant_message: Option<String>,
}

impl Scope {
    /// Builds the draft DeletionRequest.
    async fn manifest(
        &self,
        session: &Session,
        name: Option<&str>,
        reason: &str,
        ticket: Option<&str>,
    ) -> Result<DeletionRequest> {
        let target = self.targets.target(session).await?;
        let mut metadata = match name {
            Some(name) => json!({ "name": name }),
            None => json!({ "generateName": "delete-" }),
        };
        // The guard cannot set this annotation before Kubernetes 1.36.
        metadata["annotations"] = json!({ names::ANNOTATION_REQUESTED_BY: session.user().await? });
        let mut request = json!({
            "apiVersion": names::API_VERSION, "kind": "DeletionRequest", "metadata": metadata,
            "spec": {
                "target": target, "reason": reason, "ticket": ticket,
                "maxEntities": self.max_entities,
                "expectedAlerts": self.expect_alert, "draft": true, "notBeforeTime": self.not_before,
                "tenantMessage": self.tenant_message.as_ref().filter(|text| !text.trim().is_empty()),
            },
        });
        if let Some(justification) = &self.justification {
            request["spec"]["override"] = json!({ "justification": justification });
        }
        Ok(serde_json::from_value(request)?)
    }
}

/// Creates the draft and waits for its plan. Removes the draft on failure.
async fn create_planned_draft<'a>(
    session: &'a Session,
    manifest: &DeletionRequest,
) -> Result<(Draft<'a>, DeletionRequest)> {
    let draft = Draft::create(session, manifest).await?;
    match draft.planned().await {
        Ok(request) => Ok((draft, request)),
        Err(error) => Err(draft.abandon(error).await),
    }
}

/// Lets `plan` take only a file. A manifest has its own options, so the others need a kind.
pub fn with_optional_kind(arg: clap::Arg) -> clap::Arg {
    match arg.get_id().as_str() {
        "kind" => arg.required(false).required_unless_present("file"),
        "file" => arg,
        _ => arg.requires("kind"),
    }
}

pub async fn plan(session: &Session, args: &PlanArgs) -> Result<Exit> {
    if let Some(path) = args.scope.targets.manifests() {
        return manifests::plan(session, path).await;
    }

    let reason = "a preview by kubectl reprieve plan";
    let mut manifest = args.scope.manifest(session, None, reason, None).await?;
    manifest.spec.retention_seconds = args.window.retention_seconds;
    preview(session, &manifest).await
}

async fn preview(session: &Session, manifest: &DeletionRequest) -> Result<Exit> {
    let (draft, request) = create_planned_draft(session, manifest).await?;
    let outcome = draft.remove().await?;
    let refused = state(&request) == RequestState::Refused;
    if !print(std::slice::from_ref(&request))? {
        print_text(None, &manifests::describe(session, &request, &outcome));
    }
    Ok(if refused { Exit::Unsuccessful } else { Exit::Success })
}

pub async fn delete(session: &Session, args: &DeleteOrMoveArgs) -> Result<Exit> {
    let DeleteArgs { request: own, window } = &args.delete;
    request(session, own, RequestAction::Delete, |spec| {
        spec.retention_seconds = window.retention_seconds;
        spec.r#move = args.moves;
    })
    .await
}

pub async fn erase(session: &Session, args: &DeleteArgs) -> Result<Exit> {
    let window = args.window.retention_seconds;
    request(session, &args.request, RequestAction::Erase, |it| it.retention_seconds = window).await
}

pub async fn release(session: &Session, args: &ReleaseArgs) -> Result<Exit> {
    let namespaces = Some(args.namespace.clone()).filter(|all| !all.is_empty());
    request(session, &args.request, RequestAction::Release, |it| it.namespaces = namespaces).await
}

async fn request(
    session: &Session,
    args: &RequestArgs,
    action: RequestAction,
    complete: impl FnOnce(&mut DeletionRequestSpec),
) -> Result<Exit> {
    if !args.yes && !args.dry_run && !is_interactive() {
        bail!(
            "cannot prompt for confirmation without a terminal. Review the plan with `kubectl \
             reprieve plan` or --dry-run, then pass --yes"
        );
    }
    let (name, ticket) = (args.name.as_deref(), args.ticket.as_deref());
    let mut manifest = args.scope.manifest(session, name, &args.reason, ticket).await?;
    complete(&mut manifest.spec);
    if action != RequestAction::Delete {
        manifest.spec.action = Some(action);
        manifest.metadata.generate_name = Some(format!("{action:?}-").to_lowercase());
    }
    if args.dry_run {
        return preview(session, &manifest).await;
    }
    let (draft, request) = create_planned_draft(session, &manifest).await?;
    show!("{}", plan::plan(&request, &session.reader, false));
    if request.has_ended() {
        say!("{}", status::message(&request));
        print(&[request])?;
        return Ok(Exit::Unsuccessful);
    }
    say!("\n{}", terms(&request));
    let entities = counted(request.spec.target.ids.len(), request.spec.target.kind);
    let question = match action {
        RequestAction::Delete => format!("Request the deletion of {entities}?"),
        _ => format!("Request to {} {entities}?", action.verb()),
    };
    // An error means that the terminal is closed, which counts as no.
    let agreed = args.yes
        || matches!(tokio::task::spawn_blocking(move || confirm(&question)).await, Ok(Ok(true)));
    if !agreed {
        let outcome = draft.remove().await?;
        let _ = writeln!(std::io::stdout(), "{outcome}");
        return Ok(Exit::Unsuccessful);
    }
    let confirmed = match draft.confirm(&request).await {
        Ok(Confirmation::Confirmed(confirmed)) => confirmed,
        Ok(Confirmation::Outdated(why)) => {
            let outcome = draft.remove().await?;
            say!("Not confirmed, because {why}. Run the command again.\n{outcome}");
            return Ok(Exit::Unsuccessful);
        }
        Err(error) => return Err(draft.abandon(error).await),
    };
    if draft.was_interrupted() {
        return Err(draft.abandon(Interrupted.into()).await);
    }
    drop(draft);
    report_submission(session, &confirmed, args.wait).await
}

/// Reports what the operator does with the confirmed request. It can still be refused, because a
/// draft does not reserve its targets.
async fn report_submission(
    session: &Session,
    confirmed: &DeletionRequest,
    wait: bool,
) -> Result<Exit> {
    let name = confirmed.name_any();
    let is_reconciled = |live: &DeletionRequest| {
        let observed = live.status.as_ref().and_then(|status| status.observed_generation);
        live.has_ended() || observed >= confirmed.metadata.generation
    };
    let live = session.wait_until(&name, RECONCILE_TIMEOUT, is_reconciled).await?;
    if state(&live) == RequestState::AwaitingApproval
        && approve::approve_own(session, confirmed).await? == Some(Exit::Success)
        && confirmed.spec.not_before_time.is_none()
    {
        return status::follow_request(session, &name).await;
    }

    match state(&live) {
        RequestState::Planning | RequestState::AwaitingApproval => say!(
            "deletionrequest/{name} is awaiting approval. To approve it: kubectl reprieve approve \
             {name}"
        ),
        other => say!("deletionrequest/{name} is {other:?}: {}", status::message(&live)),
    }
    let has_failed = live.has_ended() && state(&live) != RequestState::Completed;
    if wait && !has_failed {
        return status::follow_request(session, &name).await;
    }
    print(&[live])?;
    Ok(if has_failed { Exit::Unsuccessful } else { Exit::Success })
}
