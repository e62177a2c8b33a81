//! The `approve`, `reject` and `cancel` commands.

use std::time::Duration;

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::draft::digest;
use super::output::{print, say};
use super::session::{Session, with_operation};
use super::status::message;
use super::view::plan;
use super::view::terms::terms;
use super::{Exit, kinds};
use crate::cli::permissions::{is_allowed, require};
use crate::cli::terminal::{is_interactive, prompt};
use crate::cluster::objects::digest::digest_of;
use crate::guard::Mode;
use crate::kinds::format::quoted;
use crate::kinds::{
    ConditionType, Conditions as _, DeletionPolicy, DeletionRequest, Reason, RequestAction,
    Restore, names,
};

/// How long to wait for the operator to process a change.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of characters of a user name in an annotation key.
const MAX_KEY_LENGTH: usize = 40;

#[derive(Debug, clap::Args)]
pub struct ApproveArgs {
    /// Name of the DeletionRequest.
    #[arg(value_parser = kinds::name::<DeletionRequest>)]
    name: String,
    /// Approve the plan with this digest (`sha256:…`) without showing it or prompting.
    #[arg(long, value_name = "DIGEST")]
    digest: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct RejectArgs {
    /// Name of the DeletionRequest.
    #[arg(value_parser = kinds::name::<DeletionRequest>)]
    name: String,
    /// Reason for the rejection, shown to the requester.
    #[arg(short, long, value_name = "TEXT")]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    /// Name of the DeletionRequest, or `restore/NAME` to cancel a Restore.
    name: String,
    /// Why the DeletionRequest is cancelled, for its history.
    #[arg(short, long, value_name = "TEXT")]
    reason: Option<String>,
    /// For a move, confirm that the tenant does not run in the other cluster, and that no Restore waits there.
    #[arg(long)]
    not_moved: bool,
}

pub async fn approve(session: &Session, args: &ApproveArgs) -> Result<Exit> {
    let (exit, approved) = add_approval(session, args).await?;
    if let Some(approved) = approved {
        print(&[approved])?;
    }
    Ok(exit)
}

/// Also returns the request, if it has got the annotation.
async fn add_approval(
    session: &Session,
    args: &ApproveArgs,
) -> Result<(Exit, Option<DeletionRequest>)> {
    let request = get_open_request(session, &args.name).await?;
    if request.spec.draft {
        bail!(
            "{} is a draft and cannot be approved, because its requester has not confirmed the plan",
            args.name
        );
    }
    for verb in [names::VERB_APPROVE, "patch"] {
        require::<DeletionRequest>(&session.client, verb, &args.name, "reprieve-approver").await?;
    }
    let user = session.user().await?;
    if request.annotations().get(names::ANNOTATION_REQUESTED_BY) == Some(&user)
        && !may_approve_own(session, &request).await
    {
        bail!(
            "{user} is the requester of {} and cannot approve it. Ask another approver",
            args.name
        );
    }
    let live = digest(&request);
    let Some(digest) = live else { bail!("{} has no plan yet: {}", args.name, message(&request)) };
    if let Some(reviewed) = &args.digest {
        if reviewed.trim().trim_start_matches("sha256:") != digest.trim_start_matches("sha256:") {
            bail!(
                "--digest does not match the current plan of {}, which has the digest {digest}. \
                 Review that plan before you approve it",
                args.name
            );
        }
    } else if !prompt_for_approval(session, &request, &digest).await? {
        say!("Nothing was approved.");
        return Ok((Exit::Unsuccessful, None));
    }
    let key = format!("{}{}", names::APPROVAL_PREFIX, key(&user));
    let change = json!({ "metadata": { "annotations": { key: format!("{digest} {user}") } } });
    let operation = "approve the DeletionRequest";
    session.patch::<DeletionRequest>(&args.name, &change, operation).await?;
    let is_recorded = |live: &DeletionRequest| {
        let status = live.status.clone().unwrap_or_default();
        status.approvals.iter().any(|approval| approval.user == user && approval.digest == digest)
    };
    let live = session
        .wait_until(&args.name, OPERATOR_TIMEOUT, |r| {
            is_recorded(r) || self::digest(r) != Some(digest.clone())
        })
        .await?;
    if is_recorded(&live) {
        say!("Approved deletionrequest/{}. {}", args.name, message(&live));
        return Ok((Exit::Success, Some(live)));
    }
    let why = match self::digest(&live) {
        Some(other) if other != digest => {
            "the plan has changed. Review the new plan and approve again"
        }
        _ => {
            "the operator has not processed it yet. It counts once it has. Check `kubectl reprieve status`"
        }
    };
    say!("Your approval of {} is not in effect, because {why}.", args.name);
    Ok((Exit::Unsuccessful, Some(live)))
}

/// Whether the guard accepts an approval from the requester.
async fn may_approve_own(session: &Session, request: &DeletionRequest) -> bool {
    let head = request.status.as_ref().and_then(|status| status.plan.as_ref()?.head.as_ref());
    let Some(head) = head.filter(|it| it.action == Some(RequestAction::Release)) else {
        return false;
    };

    let client = &session.client;
    session.guard_mode().await == Some(Mode::Warn)
        && is_allowed::<DeletionPolicy>(client, names::VERB_WEAKEN, &head.policy_name).await
        && is_allowed::<DeletionRequest>(client, names::VERB_APPROVE, &request.name_any()).await
}

/// Approves the plan that the requester has just confirmed. Returns `None` if that is not allowed.
pub async fn approve_own(session: &Session, confirmed: &DeletionRequest) -> Result<Option<Exit>> {
    if !may_approve_own(session, confirmed).await {
        return Ok(None);
    }
    let args = ApproveArgs { name: confirmed.name_any(), digest: digest(confirmed) };
    add_approval(session, &args).await.map(|(exit, _)| Some(exit))
}

/// Shows the plan and its terms, and prompts for the number of entities. The prompt does not reveal
/// the number, so the approver must read the plan. Returns false for any other answer.
async fn prompt_for_approval(
    session: &Session,
    request: &DeletionRequest,
    digest: &str,
) -> Result<bool> {
    let name = request.name_any();
    if !is_interactive() {
        bail!(
            "cannot prompt for approval without a terminal. Review the plan with `kubectl get dreq \
             {name} -o yaml`, then pass its status.plan.digest with --digest"
        );
    }
    let requester = request.annotations().get(names::ANNOTATION_REQUESTED_BY);
    let requester = requester.map_or_else(|| "an unknown user".to_owned(), |user| quoted(user, 60));
    say!(
        "DeletionRequest {name}, requested by {requester}: {}\n",
        quoted(&request.spec.reason, 4096)
    );
    say!("{}", plan::plan(request, &session.reader, false));
    say!("{}", terms(request));
    say!("Digest: {digest}");
    let (entities, kind) = (request.spec.target.ids.len(), request.spec.target.kind);
    let what = match request.spec.action() {
        RequestAction::Delete => "deletion",
        RequestAction::Release => "release",
        RequestAction::Erase => "erasure",
    };
    let question = format!("To approve the {what}, type the number of {kind}s in the plan:");
    let typed = tokio::task::spawn_blocking(move || prompt(&question)).await??;
    let matches = typed == entities.to_string();
    if !matches && !typed.is_empty() {
        say!("You typed {}, but the plan has {entities}.", quoted(&typed, 20));
    }
    Ok(matches)
}

pub async fn reject(session: &Session, args: &RejectArgs) -> Result<Exit> {
    let request = get_open_request(session, &args.name).await?;
    if request.has_handed_over() {
        bail!("its tenant may run in another cluster. See `kubectl reprieve cancel --help`");
    }
    require::<DeletionRequest>(&session.client, "patch", &args.name, "reprieve-approver").await?;
    let user = session.user().await?;
    let digest = digest(&request).unwrap_or_else(|| "none".to_owned());
    let key = format!("{}{}", names::REJECTION_PREFIX, key(&user));
    let mut annotations = json!({ key: format!("{digest} {user}") });
    if let Some(reason) = &args.reason {
        annotations[names::ANNOTATION_REJECTION_REASON] = json!(reason);
    }
    let change = json!({ "metadata": { "annotations": annotations } });
    session.patch::<DeletionRequest>(&args.name, &change, "reject the DeletionRequest").await?;
    report_outcome(session, &args.name).await
}

pub async fn cancel(session: &Session, args: &CancelArgs) -> Result<Exit> {
    let mut change = json!({ "spec": { "cancel": true } });
    if let Some(name) = kinds::named::<Restore>(&args.name) {
        print(&[session.patch::<Restore>(name, &change, "cancel the Restore").await?])?;
        if let Some(down) = session.operator_down().await {
            say!(
                "restore/{name} is marked as cancelled, and ends when the operator is back. {down}"
            );
            return Ok(Exit::Unsuccessful);
        }
        say!(
            "restore/{name} will stop. Restored objects are kept, and an unfinished rollback is reverted."
        );
        return Ok(Exit::Success);
    }
    let name = &kinds::name::<DeletionRequest>(&args.name)?;
    let request = get_open_request(session, name).await?;
    require::<DeletionRequest>(&session.client, "patch", name, "reprieve-restorer").await?;
    if request.has_handed_over() && !args.not_moved {
        bail!(
            "the tenant of DeletionRequest {name} may run in another cluster, so nothing was changed. To start it \
             here, make sure that it cannot run there, and add --not-moved"
        );
    }
    if args.not_moved {
        let change =
            json!({ "metadata": { "annotations": { names::ANNOTATION_NOT_MOVED: "true" } } });
        session.patch::<DeletionRequest>(name, &change, "cancel the move").await?;
    }
    if !request.spec.cancel {
        // The guard cannot set the user before Kubernetes 1.36.
        let user = session.user().await?;
        let annotations = json!({ names::ANNOTATION_CANCELLED_BY: user, names::ANNOTATION_CANCEL_REASON: args.reason });
        change["metadata"] = json!({ "annotations": annotations });
        session.patch::<DeletionRequest>(name, &change, "cancel the DeletionRequest").await?;
    }
    report_outcome(session, name).await
}

/// Reads a request, and fails if it has ended.
async fn get_open_request(session: &Session, name: &str) -> Result<DeletionRequest> {
    let request = session.all::<DeletionRequest>().get(name).await;
    let request = with_operation(request, "read the DeletionRequest")?;
    if request.has_ended() {
        bail!("DeletionRequest {name} has already ended: {}", message(&request));
    }
    Ok(request)
}

async fn report_outcome(session: &Session, name: &str) -> Result<Exit> {
    let live = session.wait_until(name, OPERATOR_TIMEOUT, DeletionRequest::has_ended).await?;
    print(std::slice::from_ref(&live))?;
    let outcome =
        live.status.as_ref().and_then(|status| status.conditions.get(ConditionType::Succeeded));
    let down = session.operator_down().await.filter(|_| !live.has_ended());
    if live.has_ended() || outcome.is_some() && down.is_none() {
        say!("deletionrequest/{name}: {}", message(&live));
        let quarantine =
            live.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Quarantined));
        if let Some(started) =
            quarantine.filter(|it| it.reason == Reason::WorkloadsStarted.as_str())
        {
            say!("deletionrequest/{name}: {}", started.message);
        }
        return Ok(Exit::Success);
    }
    say!(
        "Your decision on deletionrequest/{name} is saved, but the operator has not processed it. Held \
         workloads stay stopped until it does. {}",
        down.as_deref().unwrap_or("Check `kubectl reprieve doctor`")
    );
    Ok(Exit::Unsuccessful)
}

/// Returns the suffix of a user's annotation key: the user name, if it is valid in a key.
fn key(user: &str) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let has_valid_ends = |text: &str| {
        let ends = [text.chars().next(), text.chars().last()];
        ends.iter().all(|c| c.is_some_and(|c| c.is_ascii_alphanumeric()))
    };
    if user.len() <= MAX_KEY_LENGTH && user.chars().all(is_allowed) && has_valid_ends(user) {
        return user.to_owned();
    }
    // The hash keeps keys distinct for names that differ only in the removed characters.
    let start: String =
        user.chars().filter(|c| c.is_ascii_alphanumeric()).take(MAX_KEY_LENGTH).collect();
    let digest = &digest_of(user.as_bytes())["sha256:".len()..][..8];
    if start.is_empty() { digest.to_owned() } else { format!("{start}-{digest}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotation_keys_are_valid_and_unique_per_user() {
        assert_eq!(key("bob"), "bob");
        assert_eq!(key("bob.b-c"), "bob.b-c");
        let keys =
            ["bob@example.com", "bob@example-com", "-bob", "арон", &"b".repeat(200)].map(key);
        for (index, key) in keys.iter().enumerate() {
            assert!(
                key.len() <= 63 && key.bytes().last().is_some_and(|b| b.is_ascii_hexdigit()),
                "{key}"
            );
            assert!(!keys[..index].contains(key), "{key}");
        }
    }
}
