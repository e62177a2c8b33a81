//! Reads the live state of a Site or App whose deletion bypassed the guard, or that is being
//! recreated.

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use kube::{Resource, ResourceExt};
use serde_json::{Map, Value, json};

use super::facts::{CrdState, Crds, Facts, Key, Live, NamespaceFacts, OwningSite, RequestFacts};
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::unapproved_delete::{is_request_for, request_name};
use crate::cluster::{Context, During, ObjectVersion, Result};
use crate::kinds::{
    App, DeletionPhase, DeletionRequest, RequestState, Site, TargetKind, Time, names,
};
use crate::store::Record;

pub async fn observe_crds(ctx: &Context) -> Result<Crds> {
    let api: Api<CustomResourceDefinition> = Api::all(ctx.client.clone());
    let state = |plural: &'static str| {
        let api = api.clone();
        async move {
            let name = format!("{plural}.{}", names::GROUP);
            let operation = format!("read CustomResourceDefinition {name}");
            let found = api.get_metadata_opt(&name).await.during(operation)?;
            Ok::<_, crate::cluster::Error>(match found {
                None => CrdState::Absent,
                Some(crd) if crd.meta().deletion_timestamp.is_some() => CrdState::Terminating,
                Some(_) => CrdState::Served,
            })
        }
    };
    Ok(Crds {
        sites: state("sites").await?,
        apps: state("apps").await?,
        requests: state("deletionrequests").await?,
    })
}

pub fn resource(kind: TargetKind) -> ApiResource {
    match kind {
        TargetKind::Site => ApiResource::erase::<Site>(&()),
        TargetKind::App => ApiResource::erase::<App>(&()),
    }
}

/// Returns an untyped API, because an object that cannot be parsed must be recreated too.
pub fn entities(ctx: &Context, key: &Key) -> Api<DynamicObject> {
    let resource = resource(key.kind);
    match &key.namespace {
        Some(namespace) => Api::namespaced_with(ctx.client.clone(), namespace, &resource),
        None => Api::all_with(ctx.client.clone(), &resource),
    }
}

/// Reads the facts for one object. `has_open_record` reports whether the named Site has an open
/// record.
pub async fn observe(
    ctx: &Context,
    key: &Key,
    record: Option<&Record>,
    has_open_record: impl Fn(&str) -> bool,
    crds: Crds,
) -> Result<Facts> {
    let crd = if key.kind == TargetKind::Site { crds.sites } else { crds.apps };
    let live = match crd {
        // Without the CRD, a read returns a plain-text 404, which the client treats as an error.
        CrdState::Absent => None,
        CrdState::Served | CrdState::Terminating => {
            entities(ctx, key).get_opt(&key.name).await.during(format!("read {key}"))?
        }
    };
    let live = live.map(|live| live_of(key.kind, &live));
    let namespaces = namespaces(ctx, key).await?;
    let request = match &live {
        Some(live) if live.terminating.is_some() => request(ctx, key, live, crds.requests).await?,
        _ => RequestFacts::Absent,
    };
    let mut site = OwningSite::Steady;
    if key.kind == TargetKind::App {
        let owner = namespaces.first().and_then(|n| n.labels().get(names::LABEL_SITE).cloned());
        if let Some(owner) = owner {
            site = owning_site_state(ctx, &owner, crds.sites, &has_open_record).await?;
        }
    }
    let namespaces = namespaces.iter().map(|n| NamespaceFacts {
        precondition: ObjectVersion::of(n),
        terminating: n.meta().deletion_timestamp.is_some(),
        record: n.annotations().get(names::ANNOTATION_RECORD).cloned(),
    });
    Ok(Facts {
        key: key.clone(),
        live,
        request,
        record: record.cloned(),
        namespaces: namespaces.collect(),
        crd,
        site,
    })
}

pub fn live_of(kind: TargetKind, live: &DynamicObject) -> Live {
    let value = json!(live);
    let status = &value["status"];
    // Keep the fields that cannot be derived again, such as the UIDs of the Site's namespaces and
    // the App's objects.
    let kept = match kind {
        TargetKind::Site => [
            "namespaces",
            "lastBackup",
            "lastDrill",
            "lastRestore",
            "missingVolumes",
            "heldBackups",
            "history",
        ]
        .as_slice(),
        TargetKind::App => ["objects"].as_slice(),
    };
    let kept: Map<String, Value> = kept
        .iter()
        .filter(|field| !status[**field].is_null())
        .map(|field| ((*field).to_owned(), status[*field].clone()))
        .collect();
    let own = |entry: &Value| entry["subresource"].as_str().unwrap_or_default().is_empty();
    let managed = value["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    Live {
        uid: live.uid().unwrap_or_default(),
        precondition: ObjectVersion::of(live),
        terminating: live.metadata.deletion_timestamp.as_ref().map(Time::from),
        has_finalizer: live.finalizers().iter().any(|f| f == names::FINALIZER),
        finalizers: live.finalizers().to_vec(),
        previous_uid: live.annotations().get(names::ANNOTATION_RECREATE).cloned(),
        in_deletion: !status["deletion"].is_null(),
        reported: serde_json::from_value(status["unexpectedDelete"].clone()).ok(),
        id: value["spec"]["id"].as_str().unwrap_or_default().to_owned(),
        object: canonical_form(value.clone()),
        status: Value::Object(kept),
        managed_fields: managed.into_iter().filter(own).collect(),
    }
}

async fn namespaces(ctx: &Context, key: &Key) -> Result<Vec<Namespace>> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let operation = format!("read the namespaces of {key}");
    match &key.namespace {
        Some(namespace) => {
            Ok(api.get_opt(namespace).await.during(operation)?.into_iter().collect())
        }
        None => {
            let labelled =
                ListParams::default().labels(&format!("{}={}", names::LABEL_SITE, key.name));
            Ok(api.list(&labelled).await.during(operation)?.items)
        }
    }
}

async fn request(ctx: &Context, key: &Key, live: &Live, crd: CrdState) -> Result<RequestFacts> {
    if crd != CrdState::Served {
        return Ok(RequestFacts::Unavailable);
    }
    let api: Api<DeletionRequest> = Api::all(ctx.client.clone());
    let name = request_name(key.kind, &key.name, &live.uid);
    let operation = format!("read DeletionRequest {name}");
    let Some(request) = api.get_opt(&name).await.during(operation)? else {
        return Ok(RequestFacts::Absent);
    };
    if !is_request_for(&request, key.kind, &live.id, &key.name, &live.uid) {
        return Ok(RequestFacts::Unavailable);
    }
    Ok(match request.status.as_ref().and_then(|s| s.state) {
        Some(RequestState::Completed) => RequestFacts::Completed,
        Some(state) if state.is_final() => RequestFacts::Kept,
        _ => RequestFacts::Open,
    })
}

async fn owning_site_state(
    ctx: &Context,
    name: &str,
    crd: CrdState,
    has_open_record: impl Fn(&str) -> bool,
) -> Result<OwningSite> {
    let api: Api<Site> = Api::all(ctx.client.clone());
    let site = match crd {
        // Apps must be releasable without the Site CRD. Otherwise the deletion of both CRDs could
        // never finish.
        CrdState::Absent => None,
        CrdState::Served | CrdState::Terminating => {
            api.get_opt(name).await.during(format!("read Site {name}"))?
        }
    };
    let is_busy = |site: &Site| {
        let deletion = site.status.as_ref().and_then(|s| s.deletion.as_ref());
        site.meta().deletion_timestamp.is_some()
            || deletion.is_some_and(|d| d.phase != DeletionPhase::Held)
    };
    Ok(match site {
        Some(site) if is_busy(&site) => OwningSite::Busy,
        None if has_open_record(name) => OwningSite::Returning,
        _ => OwningSite::Steady,
    })
}
