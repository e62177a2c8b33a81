//! Finds what a restore would do with each object of one site. The context's client stores no write.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use serde_json::{Value, json};

use super::diff::changed_fields;
use super::tally::Tally;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::volumes::volume_mismatch;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::ObjectOutcome::{Create, Refuse, Revert, Run, Skip, Unchanged};
use crate::kinds::format::listed;
use crate::kinds::{ObjectOutcome, OnConflict, Reason, Site, VolumeSource};
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::job::{Job, JobScope};
use crate::restore::objects::diff::without_rejected_address;
use crate::restore::objects::outcome::refusal;
use crate::restore::objects::{ObjectWriter, WriteError, is_default_object};
use crate::restore::site::app::restrict_to_app;
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::RestoreContext;
use crate::restore::site::prepare::ExistingSites;
use crate::restore::site::revert::NO_PVC;
use crate::restore::site::volumes::claim_name;
use crate::restore::site::{namespaces, verify};

const RBAC: &str = "rbac.authorization.k8s.io";

type Verdict = (ObjectOutcome, String);

struct Preview<'a> {
    context: &'a RestoreContext,
    writer: &'a ObjectWriter<'a>,
    plan: &'a Plan,
    /// The namespaces and objects that would exist by now, but only in a real restore.
    created: HashSet<ObjectKey>,
}

pub async fn site(
    context: &RestoreContext,
    job: &Job,
    existing: &ExistingSites,
    tally: &mut Tally,
) -> Result<(), Interrupted> {
    let live = context.live(job).await?;
    let prepared = context.prepare(job, live.clone(), existing).await.map(drop);
    // The differences of an intact Site are still of interest, although nothing would be restored.
    let is_intact = live.as_ref().is_some_and(|site| namespaces::refusal(site, job).is_none())
        && matches!(&prepared, Err(Interrupted::Failed(all)) if all.iter().all(|it| it.reason == Reason::SiteLives.as_str()));
    if prepared.is_err() && (!is_intact || context.whole_store) {
        return prepared;
    }
    let mut plan = context.plan(job).await?;
    let archived =
        plan.index.site.as_ref().and_then(|it| serde_json::from_value::<Site>(it.object()).ok());
    let site = live.clone().or(archived);
    if let Some(site) = &site {
        plan.claims = context.claim_policy(job, site);
    }
    if let JobScope::App(app) = &job.scope {
        restrict_to_app(job, app, &mut plan)?;
    } else if let Some(live) = live.as_ref().filter(|it| namespaces::existed_before(it)) {
        let states = context.namespace_states(live, &live.namespace_names()).await?;
        plan.surviving_namespaces = Some(namespaces::surviving(&states));
    }
    let (kinds, since) = (context.kinds_for(&plan).await?, context.created.to_string());
    let writer = context.writer(job, &kinds, &since);
    let seen = verify::find_existing(&writer, &plan).await?;
    let purged = match (&live, job.is_site()) {
        (Some(_), true) => context.purged_apps(&plan, &seen).await?,
        _ => HashSet::new(),
    };
    let mut preview = Preview { context, writer: &writer, plan: &plan, created: HashSet::new() };
    let mut reader = context.open(job, &plan).await?;
    while let Some(entry) = reader.next().await? {
        let key = entry.key.clone();
        let Some(item) = plan.archived(&key) else { continue };
        let desired = DesiredObject::new(item, entry, &plan.name);
        let (outcome, message) = match (seen.get(&key), writer.kind(&item.api_version, &key)) {
            (Some(seen), _) if seen.same => (Unchanged, String::new()),
            (_, Err(WriteError::Failed(_, why) | WriteError::Retry(_, why))) => (Refuse, why),
            (Some(_), Ok(kind)) => preview.existing(kind, &desired).await?,
            (None, _) if purged.contains(&key) => {
                (Skip, "its App was purged after the backup".to_owned())
            }
            (None, Ok(kind)) => preview.missing(kind, &desired).await?,
        };
        match side_effect(&desired).filter(|_| matches!(outcome, Create | Revert)) {
            Some(effect) if message.is_empty() => tally.warn(&key, outcome, &effect),
            Some(effect) => tally.warn(&key, outcome, &format!("{effect}; {message}")),
            None => tally.add(&key, outcome, &message),
        }
        if outcome == Create {
            preview.created.insert(key);
        }
    }
    for hook in site
        .iter()
        .filter(|_| job.is_site() && prepared.is_ok())
        .flat_map(|it| context.hooks_of(it))
    {
        let key = ObjectKey::new("", "Hook", None, &format!("{}/{}", job.name, hook.name));
        tally.warn(&key, Run, "this afterRestore hook runs a Job");
    }
    prepared
}

impl Preview<'_> {
    async fn existing(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
    ) -> Result<Verdict, Interrupted> {
        let key = desired.key();
        let Some(live) = self.writer.read(kind, key).await? else {
            return self.missing(kind, desired).await;
        };
        if !live["metadata"]["deletionTimestamp"].is_null() {
            return Ok((Skip, "exists, but is being deleted".to_owned()));
        }
        let mut now = canonical_form(live.clone());
        now["apiVersion"] = json!(*desired.item.api_version);
        let fields = changed_fields(&desired.expected(), &now);
        if self.context.reverts(key) {
            return Ok(match self.writer.overwrite(kind, desired, &live, true).await {
                _ if key.is_pvc() => (Refuse, NO_PVC.to_owned()),
                Ok(_) => (Revert, fields),
                Err(error) => (Refuse, refusal(key, &error)),
            });
        }
        let is_kept = self.plan.is_in_running_part(key)
            || self.context.on_conflict == OnConflict::Skip
            || key.namespace.is_none()
            || key.is_pvc()
            || is_default_object(&live);
        Ok((if is_kept { Skip } else { Refuse }, format!("exists and differs in {fields}")))
    }

    async fn missing(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
    ) -> Result<Verdict, Interrupted> {
        let (key, item) = (desired.key(), desired.item);
        if self.plan.is_in_running_part(key) && (item.ended || desired.entry.derived) {
            return Ok((Skip, "it had finished, or its controller recreates it".to_owned()));
        }
        let (outcome, mut notes) = match item.volume_name.as_deref() {
            Some(volume) => self.data_source(key, volume).await?,
            None => (Create, String::new()),
        };
        let mut note =
            |more: &str| notes = [&notes, more].join("; ").trim_start_matches("; ").to_owned();
        let namespace = key.namespace.as_deref();
        if namespace
            .is_some_and(|name| self.created.contains(&ObjectKey::new("", "Namespace", None, name)))
        {
            note("not checked against admission, because its namespace does not exist yet");
        } else if *key != self.plan.index.site_key {
            // The preparation has checked the Site.
            let mut body = desired.body(&self.context.restore);
            body["apiVersion"] = json!(kind.resource.api_version);
            while let Err(error) = self.writer.dry_run_create(kind, namespace, &body).await {
                let kube::Error::Api(status) = &error else { return Err(error.into()) };
                let is_service = key.is("", "Service");
                if let Some(without) =
                    without_rejected_address(&body, status).filter(|_| is_service)
                {
                    note("gets a new address");
                    body = without;
                } else if self.needs_created(key, &status.message) {
                    note("not checked against admission, because it needs another restored object");
                    break;
                } else {
                    return Ok((Refuse, refusal(key, &error)));
                }
            }
        }
        Ok((outcome, notes))
    }

    /// Whether a refusal names a missing object that a real restore would have created by now.
    fn needs_created(&self, key: &ObjectKey, message: &str) -> bool {
        let mut earlier = self.created.iter().filter(|it| it.namespace == key.namespace);
        message.contains("not found")
            && earlier.any(|it| message.contains(&format!("{:?}", it.name)))
    }

    /// Says where the data of a PVC would come from. It does not test a snapshot or read a copy.
    async fn data_source(&self, key: &ObjectKey, volume: &str) -> Result<Verdict, Interrupted> {
        let live = Api::<PersistentVolume>::all(self.writer.client.clone()).get_opt(volume).await?;
        let (claim, namespace) = (claim_name(key), key.namespace.as_deref().unwrap_or_default());
        let Some(gone) = volume_mismatch(volume, live.as_ref(), namespace, &key.name) else {
            return Ok((Create, format!("its volume {volume} still exists")));
        };
        let copy = match &self.writer.recorded {
            Some(recorded) => recorded.describe_copy(&claim, volume).await,
            None => Ok(None),
        };
        let has_snapshot = !self.plan.snapshots(key).is_empty();
        Ok(match copy {
            Err(WriteError::Failed(_, why) | WriteError::Retry(_, why)) => (Refuse, why),
            Ok(Some(copy)) => (Create, format!("{gone}; the backup has {copy}")),
            Ok(None) if has_snapshot => {
                (Create, format!("{gone}; the backup has a VolumeSnapshot"))
            }
            Ok(None) if self.plan.claims.allows(&claim, VolumeSource::Empty, false) => {
                (Create, format!("{gone}; it would be empty"))
            }
            Ok(None) => {
                (Refuse, format!("{gone}, and the backup has no snapshot or copy of its data"))
            }
        })
    }
}

/// Describes what restoring an object does besides storing it.
fn side_effect(desired: &DesiredObject<'_>) -> Option<String> {
    let key = desired.key();
    match (key.group.as_str(), key.kind.as_str()) {
        (RBAC, "RoleBinding" | "ClusterRoleBinding") => {
            let object = desired.entry.object();
            let name = |it: &Value| {
                format!(
                    "{} {}",
                    it["kind"].as_str().unwrap_or_default(),
                    it["name"].as_str().unwrap_or_default()
                )
            };
            let subjects: Vec<String> =
                object["subjects"].as_array().into_iter().flatten().map(name).collect();
            Some(format!("grants {} again to {}", name(&object["roleRef"]), listed(&subjects, 5)))
        }
        (RBAC, _) => {
            Some("grants its permissions again to the subjects of its bindings".to_owned())
        }
        ("batch", "Job") | ("", "Pod") if !desired.item.ended => Some("runs again".to_owned()),
        _ => None,
    }
}
