//! `approve`, `reject` and `cancel`: what people say to a DeletionRequest.

use std::time::Duration;

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::Answer;
use super::draft::digest;
use super::session::{Session, told};
use super::status::message;
use super::view::plan;
use super::view::terms::terms;
use crate::api::words::quoted;
use crate::api::{DeletionRequest, Restore, names};
use crate::cli::terminal::{answer, is_asked};
use crate::cluster::objects::digest::digest_of;

/// How long the operator may take to see an answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// How much of a name a key takes that is not the name itself.
const KEY: usize = 40;

#[derive(Debug, clap::Args)]
pub struct ApproveArgs {
    /// The DeletionRequest.
    name: String,
    /// The digest of the plan that you have read, instead of being shown it: `sha256:…`.
    #[arg(long, value_name = "DIGEST")]
    digest: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct RejectArgs {
    /// The DeletionRequest.
    name: String,
    /// Why, for whoever asked.
    #[arg(short, long, value_name = "TEXT")]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    /// The DeletionRequest; or a Restore, as `restore/NAME`.
    name: String,
}

pub async fn approve(session: &Session, args: &ApproveArgs) -> Result<Answer> {
    let request = open(session, &args.name).await?;
    if request.spec.draft {
        bail!(
            "{} is a draft and cannot be approved, because its requester has not confirmed the plan",
            args.name
        );
    }
    let live = digest(&request);
    let Some(digest) = live else { bail!("{} has no plan yet: {}", args.name, message(&request)) };
    if let Some(read) = &args.digest {
        if *read != digest {
            bail!("the plan of {} is another one, {digest}: read that one", args.name);
        }
    } else if !confirms(session, &request, &digest).await? {
        println!("Nothing was approved.");
        return Ok(Answer::No);
    }
    let user = session.user().await?;
    let key = format!("{}{}", names::APPROVAL_PREFIX, key(&user));
    let change = json!({ "metadata": { "annotations": { key: format!("{digest} {user}") } } });
    let doing = "approve the DeletionRequest";
    session.change::<DeletionRequest>(&args.name, &change, doing).await?;
    let counts = |live: &DeletionRequest| {
        let status = live.status.clone().unwrap_or_default();
        status.approvals.iter().any(|of| of.user == user && of.digest == digest)
    };
    let live = session
        .until(&args.name, PATIENCE, |r| counts(r) || self::digest(r) != Some(digest.clone()))
        .await?;
    if counts(&live) {
        println!("You have approved {}. {}", args.name, message(&live));
        return Ok(Answer::Yes);
    }
    let why = match self::digest(&live) {
        Some(other) if other != digest => "its plan has changed meanwhile: look at the new one",
        _ => "the operator has not seen it yet: see `kubectl reprieve status`",
    };
    println!("Your approval of {} does not count: {why}.", args.name);
    Ok(Answer::No)
}

/// Shows the plan and its terms. The approver must type the number of entities, which is only in the
/// plan. Returns false if there is no answer.
async fn confirms(session: &Session, request: &DeletionRequest, digest: &str) -> Result<bool> {
    let name = request.name_any();
    if !is_asked() {
        bail!("there is no terminal to ask at: read the plan, and give its --digest");
    }
    let asked = request.annotations().get(names::ANNOTATION_REQUESTED_BY);
    let asked = asked.map_or_else(|| "an unknown user".to_owned(), |user| quoted(user, 60));
    println!("{name}, asked for by {asked}: {}\n", quoted(&request.spec.reason, 4096));
    println!("{}", plan::plan(request, &session.reader, false));
    println!("{}", terms(request));
    println!("Digest {digest}");
    let (entities, kind) = (request.spec.target.ids.len(), request.spec.target.kind);
    let question = format!("To approve the deletion of the {kind}s above, type their number:");
    let typed = tokio::task::spawn_blocking(move || answer(&question)).await??;
    if typed.is_empty() {
        return Ok(false);
    }
    if typed != entities.to_string() {
        bail!("{} is not {entities}: nothing was approved", quoted(&typed, 20));
    }
    Ok(true)
}

pub async fn reject(session: &Session, args: &RejectArgs) -> Result<Answer> {
    let request = open(session, &args.name).await?;
    let user = session.user().await?;
    let digest = digest(&request).unwrap_or_else(|| "none".to_owned());
    let key = format!("{}{}", names::REJECTION_PREFIX, key(&user));
    let mut annotations = json!({ key: format!("{digest} {user}") });
    if let Some(reason) = &args.reason {
        annotations[names::ANNOTATION_REJECTION_REASON] = json!(reason);
    }
    let change = json!({ "metadata": { "annotations": annotations } });
    session.change::<DeletionRequest>(&args.name, &change, "reject the DeletionRequest").await?;
    ended(session, &args.name).await
}

pub async fn cancel(session: &Session, args: &CancelArgs) -> Result<Answer> {
    let change = json!({ "spec": { "cancel": true } });
    if let Some(name) = args.name.strip_prefix("restore/") {
        session.change::<Restore>(name, &change, "cancel the Restore").await?;
        println!("restore/{name} stops between two objects. What is back stays.");
        return Ok(Answer::Yes);
    }
    let name = args.name.strip_prefix("deletionrequest/").unwrap_or(&args.name);
    open(session, name).await?;
    session.change::<DeletionRequest>(name, &change, "cancel the DeletionRequest").await?;
    ended(session, name).await
}

/// A request that has not ended.
async fn open(session: &Session, name: &str) -> Result<DeletionRequest> {
    let request = session.all::<DeletionRequest>().get(name).await;
    let request = told(request, "read the DeletionRequest")?;
    if request.has_ended() {
        bail!("DeletionRequest {name} has ended: {}", message(&request));
    }
    Ok(request)
}

async fn ended(session: &Session, name: &str) -> Result<Answer> {
    let live = session.until(name, PATIENCE, DeletionRequest::has_ended).await?;
    println!("deletionrequest/{name}: {}", message(&live));
    Ok(Answer::Yes)
}

/// The end of an annotation's key for this user: the name, where a key can have it.
fn key(user: &str) -> String {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let ends = |text: &str| {
        let ends = [text.chars().next(), text.chars().last()];
        ends.iter().all(|c| c.is_some_and(|c| c.is_ascii_alphanumeric()))
    };
    if user.len() <= KEY && user.chars().all(fits) && ends(user) {
        return user.to_owned();
    }
    // Of two users whose names differ only in such signs, each has a key of its own.
    let start: String = user.chars().filter(|c| c.is_ascii_alphanumeric()).take(KEY).collect();
    let digest = &digest_of(user.as_bytes())["sha256:".len()..][..8];
    if start.is_empty() { digest.to_owned() } else { format!("{start}-{digest}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_has_a_key_of_their_own() {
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
