//! `plan -f`: checks the DeletionRequests of a pull request before it is merged. It writes nothing.

mod read;

use std::path::Path;

use anyhow::Result;
use kube::ResourceExt as _;

use super::draft::state;
use super::output::{is_wide, print, print_text};
use super::session::{Session, with_advice, with_operation};
use super::view::plan;
use super::view::terms::terms;
use super::{Exit, status};
use crate::cli::text::printable;
use crate::deletion::decide::decide;
use crate::deletion::facts::OpenRequest;
use crate::deletion::preview;
use crate::kinds::{ConditionType, DeletionRequest, DeletionRequestSpec, RequestState};

const LIMITS: &str = "The operator also checks the tenant's objects after the merge, and may then ask for an override.";

struct Checked {
    request: DeletionRequest,
    title: &'static str,
    text: String,
    passes: bool,
}

pub async fn plan(session: &Session, path: &Path) -> Result<Exit> {
    let mut all: Vec<Checked> = vec![];
    let manifests = read::requests(path)?;
    let cancelled =
        Vec::from_iter(manifests.iter().filter(|it| it.spec.cancel).map(|it| it.name_any()));
    for manifest in manifests {
        let open = all.iter().filter_map(|it| OpenRequest::of(&it.request));
        let planned = open.map(|it| OpenRequest { has_plan: true, ..it }).collect();
        all.push(check(session, manifest, planned, &cancelled).await?);
    }

    if !print(&Vec::from_iter(all.iter().map(|it| it.request.clone())))? {
        for Checked { request, title, text, .. } in &all {
            print_text(Some(&format!("DeletionRequest {} {title}", request.name_any())), text);
        }
        if all.is_empty() {
            print_text(None, "There is no DeletionRequest to check.\n");
        }
    }
    Ok(if all.iter().all(|it| it.passes) { Exit::Success } else { Exit::Unsuccessful })
}

/// Renders the plan with its terms and a last line, or the refusal.
pub fn describe(session: &Session, request: &DeletionRequest, last: &str) -> String {
    let table = plan::plan(request, &session.reader, is_wide());
    match request.has_ended() {
        true => format!("{table}{}\n", printable(&message(request))),
        false => format!("{table}\n{}\n{last}\n", terms(request)),
    }
}

/// The advice for a manifest names its fields instead of flags.
fn message(request: &DeletionRequest) -> String {
    match request.spec.draft {
        true => status::message(request),
        false => request.status.as_ref().and_then(|it| it.message.clone()).unwrap_or_default(),
    }
}

/// `planned` are the open requests of the earlier manifests, and `cancelled` has the names that any manifest cancels.
async fn check(
    session: &Session,
    mut manifest: DeletionRequest,
    planned: Vec<OpenRequest>,
    cancelled: &[String],
) -> Result<Checked> {
    let live = session.all::<DeletionRequest>().get_opt(&manifest.name_any()).await;
    if let Some(live) = with_operation(live, "read the DeletionRequest")?
        && let Some(checked) = compare(live, &manifest.spec)
    {
        return Ok(checked);
    }

    manifest.metadata.uid = Some(manifest.name_any());
    let mut facts = with_advice(preview(&session.client, manifest).await)?;
    facts.others.extend(planned);
    // The operator would wait for these, and then plan.
    facts.others.retain(|it| it.has_plan && !it.is_ending && !cancelled.contains(&it.name));
    let mut status = decide(&facts, facts.api_time).status;
    // Nobody can approve this plan, and its gates were not read.
    status.plan.get_or_insert_default().digest = None;
    status.conditions.retain(|it| it.type_ == ConditionType::Succeeded.as_str());

    let request = DeletionRequest { status: Some(status), ..facts.request };
    let title = match state(&request) {
        RequestState::Refused => "would be refused",
        RequestState::Cancelled => "would be cancelled",
        _ => "would await approval",
    };
    let text = describe(session, &request, LIMITS);
    Ok(Checked { passes: state(&request) != RequestState::Refused, request, title, text })
}

/// Judges a manifest whose request exists. Returns `None` for a correction.
fn compare(mut live: DeletionRequest, spec: &DeletionRequestSpec) -> Option<Checked> {
    let is_same = live.spec.fixed() == spec.fixed();
    let cancels = spec.cancel && !live.spec.cancel;
    if live.is_correctable() && (!is_same || cancels) {
        return None;
    }

    // Another request may hold its Sites.
    let misses = cancels && live.status.iter().any(|it| it.is_from_elsewhere());
    let (title, advice) = match (is_same, cancels && !live.has_ended()) {
        _ if misses => ("cannot be cancelled here", ""),
        (false, _) => ("cannot be changed", "Cancel it, and add a request with another name.\n"),
        (true, true) => ("would be cancelled", ""),
        (true, false) => ("is unchanged", ""),
    };
    live.spec.cancel |= cancels;
    let text = format!("{:?}: {}\n{advice}", state(&live), printable(&message(&live)));
    Some(Checked {
        passes: is_same && !misses && !live.is_correctable(),
        request: live,
        title,
        text,
    })
}
