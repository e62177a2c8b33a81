//! Restores single Apps into an existing site, which stays in service. Only the App gets the
//! restore annotation, which pauses its controller until all its objects are verified.

use std::collections::{BTreeSet, HashSet};

use kube::api::Api;
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::attempt::{Interrupted, Preparation, Prepared};
use super::context::RestoreContext;
use super::namespaces::{self, NamespaceState};
use super::prepare::holder_of_id;
use super::status::unmark;
use super::volumes;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::{ObjectVersion, find_by_id, patch_if_unchanged};
use crate::kinds::{App, Command, Reason, Site, names};
use crate::restore::archive::{DesiredObject, Plan};
use crate::restore::job::{Job, failure};
use crate::restore::objects::{ObjectWriter, WriteError, awaited_volume};
use crate::restore::volume::facts::Stop;
use crate::store::{CataloguedApp, RawEntry};

const NOT_IN_ARCHIVE: &str = "the App is not in the archive";

impl RestoreContext {
    fn apps(&self, app: &CataloguedApp) -> Api<App> {
        Api::namespaced(self.cluster.client.clone(), &app.namespace)
    }

    pub async fn live_app(&self, app: &CataloguedApp) -> Result<Option<App>, Interrupted> {
        Ok(self.apps(app).get_opt(&app.name).await?)
    }

    pub fn is_ours(&self, app: &App) -> bool {
        app.annotations().get(names::ANNOTATION_RESTORE) == Some(&self.restore)
    }

    /// Creates the App with the restore annotation, after checking its site and verifying the
    /// archive.
    pub async fn prepare_app(
        &self,
        job: &Job,
        app: &CataloguedApp,
    ) -> Result<Preparation, Interrupted> {
        let site = self.site_of(job, app).await?;
        self.check_history(job, Some(&site)).await?;
        let prepared = |plan: &Plan| Prepared::new(site.spec.priority, self.created, plan);
        if let Some(live) = self.live_app(app).await? {
            if let Some(done) = &job.verified
                && Some(&done.uid) == live.meta().uid.as_ref()
            {
                return Ok(Preparation::Verified(done.clone()));
            }
            self.check_app_restorable(job, app, &live).await?;
            let (plan, _) = self.plan_app(job, app).await?;
            if !self.is_ours(&live) {
                let mark = json!({ (names::ANNOTATION_RESTORE): self.restore });
                let patch = json!({ "metadata": { "annotations": mark } });
                patch_if_unchanged(&self.apps(app), &ObjectVersion::of(&live), patch).await?;
            }
            return Ok(Preparation::Ready(prepared(&plan)));
        }
        let holders = find_by_id(&self.cluster.client, &app.id).await?;
        if let Some(why) = holder_of_id(&app.id, &holders, Some(&app.namespace), &app.name)? {
            return Err(failed(job, Reason::DuplicateId, why));
        }
        if let Some(why) = self.purged_since(&app.id).await? {
            return Err(failed(job, Reason::PurgedOnPurpose, why));
        }
        let (plan, mut entry) = self.plan_app(job, app).await?;
        self.check_confirmed(job, &plan, &entry.key)?;
        let mut object = entry.object();
        object["metadata"]["annotations"][names::ANNOTATION_RESTORE] = json!(self.restore);
        entry.object = serde_json::value::to_raw_value(&object)
            .map_err(|error| failed(job, Reason::ArchiveInvalid, error.to_string()))?;
        let Some(item) = plan.item(&entry.key) else {
            return Err(failed(job, Reason::ArchiveInvalid, NOT_IN_ARCHIVE));
        };
        let desired = DesiredObject::new(item, entry, &job.site.name);
        let kinds = self.kinds().await?;
        let writer = self.writer(job, &kinds, "");
        match writer.create_root(&desired).await {
            // Another client created it first. The next attempt handles it as an existing App.
            Ok(false) => Err(Interrupted::waiting(
                Reason::Progressing,
                "the App was just created by another client",
            )),
            Ok(true) => Ok(Preparation::Ready(prepared(&plan))),
            Err(WriteError::Retry(reason, why)) => Err(Interrupted::Waiting(reason, why)),
            Err(WriteError::Failed(reason, why)) => Err(failed(job, reason, why)),
        }
    }

    pub async fn release_app(&self, app: &CataloguedApp, uid: &str) -> kube::Result<()> {
        let api = self.apps(app);
        let Some(live) = api.get_opt(&app.name).await? else { return Ok(()) };
        if !self.is_ours(&live) || live.uid().as_deref() != Some(uid) {
            return Ok(());
        }
        unmark(&api, &live).await
    }

    async fn plan_app(
        &self,
        job: &Job,
        app: &CataloguedApp,
    ) -> Result<(Plan, RawEntry), Interrupted> {
        let (mut plan, entry) = self.plan_with(job, Some(&key(app))).await?;
        restrict_to_app(job, app, &mut plan)?;
        let missing = || failed(job, Reason::ArchiveInvalid, NOT_IN_ARCHIVE);
        Ok((plan, entry.ok_or_else(missing)?))
    }

    /// Returns the Site, if it is active and still has the App's namespace.
    pub async fn site_of(&self, job: &Job, app: &CataloguedApp) -> Result<Site, Interrupted> {
        let name = &job.site.name;
        let advice = format!(
            "restore the whole site first, with source.sites.ids or `{}`",
            Command::Restore { id: &job.site.id, at: None }
        );
        let Some(site) = self.live(job).await? else {
            let why = format!("Site {name} does not exist; {advice}");
            return Err(failed(job, Reason::SiteNotFound, why));
        };
        if let Some((reason, why)) = namespaces::refusal(&site, job) {
            return Err(failed(job, reason, why));
        }
        if site.meta().deletion_timestamp.is_some() {
            let why = format!("Site {name} is being deleted");
            return Err(failed(job, Reason::EntityNotActive, why));
        }
        if let Some(by) = site.annotations().get(names::ANNOTATION_RESTORE) {
            let why = format!("Site {name} is being restored by Restore {by}");
            return match self.is_running(by).await? {
                true => Err(Interrupted::Waiting(Reason::Restoring, why)),
                false => Err(failed(job, Reason::EntityNotActive, format!("{why}; {advice}"))),
            };
        }
        let namespace = std::slice::from_ref(&app.namespace);
        let states = self.namespace_states(&site, namespace).await?;
        if states.values().any(|state| *state != NamespaceState::Present) {
            let why = format!("Site {name} has lost the namespace {}; {advice}", app.namespace);
            return Err(failed(job, Reason::NamespaceLost, why));
        }
        Ok(site)
    }

    /// Checks that an existing App may be restored. It must have been created by this Restore, or
    /// by one that ended without finishing it.
    async fn check_app_restorable(
        &self,
        job: &Job,
        app: &CataloguedApp,
        live: &App,
    ) -> Result<(), Interrupted> {
        if live.meta().deletion_timestamp.is_some() {
            let why = "the previous App is still being deleted".to_owned();
            return Err(Interrupted::Waiting(Reason::StillTerminating, why));
        }
        if live.spec.id != app.id {
            let why = format!("an App with this name exists and has the ID {}", live.spec.id);
            return Err(failed(job, Reason::AppLives, why));
        }
        if let Some(deletion) = live.status.as_ref().and_then(|s| s.deletion.as_ref()) {
            let why = format!("the App is held by DeletionRequest {}", deletion.request_ref.name);
            return Err(failed(job, Reason::EntityNotActive, why));
        }
        let Some(by) = live.annotations().get(names::ANNOTATION_RESTORE) else {
            let why = "the App already exists; nothing was changed";
            return Err(failed(job, Reason::AppLives, why));
        };
        if *by != self.restore && self.is_running(by).await? {
            let why = format!("the App is being restored by Restore {by}");
            return Err(failed(job, Reason::AppLives, why));
        }
        Ok(())
    }
}

/// Restricts the plan to the App's objects. The rest of the site keeps running.
pub fn restrict_to_app(job: &Job, app: &CataloguedApp, plan: &mut Plan) -> Result<(), Interrupted> {
    let keys = plan.index.objects_of_app(&key(app));
    if keys.is_empty() {
        return Err(failed(job, Reason::ArchiveInvalid, NOT_IN_ARCHIVE));
    }
    let labels: HashSet<String> = keys.iter().filter_map(|key| plan.object_label(key)).collect();
    plan.notices.retain(|notice| notice.object.as_ref().is_some_and(|of| labels.contains(of)));
    plan.restrict(keys);
    plan.shares_namespaces = true;
    plan.surviving_namespaces = Some(BTreeSet::new());
    Ok(())
}

/// Removes existing PVCs from the plan. They outlive their App, and their data may be newer than
/// the backup.
pub async fn skip_existing_pvcs(
    writer: &ObjectWriter<'_>,
    plan: &mut Plan,
) -> Result<(), Interrupted> {
    let claims = plan.items().filter(|(key, _)| key.is_pvc());
    let claims: Vec<ObjectKey> = claims.map(|(key, _)| key.clone()).collect();
    for key in claims {
        let Ok(kind) = writer.kind("v1", &key) else { continue };
        let live = writer.read(kind, &key).await?;
        let Some(live) = live
            .filter(|live| !created_by_us(live, writer.since) && awaited_volume(live).is_none())
        else {
            continue;
        };
        if !live["metadata"]["deletionTimestamp"].is_null() {
            let why = format!("the previous {key} is still being deleted");
            return Err(Interrupted::Waiting(Reason::StillTerminating, why));
        }
        match volumes::check(writer, plan, &key, &live).await {
            Ok(why) => {
                plan.notices.extend(why.map(|why| plan.notice(&key, Reason::DiskMissing, why)))
            }
            Err(Stop::Failed(reason, why)) => {
                return Err(Interrupted::Failed(vec![plan.notice(&key, reason, why)]));
            }
            Err(wait) => return Err(wait.into()),
        }
        plan.leave_out(&key);
        plan.kept_claims.push(key);
    }
    Ok(())
}

fn key(app: &CataloguedApp) -> ObjectKey {
    ObjectKey::new(names::GROUP, "App", Some(&app.namespace), &app.name)
}

pub fn failed(job: &Job, reason: Reason, why: impl Into<String>) -> Interrupted {
    let object = Some(format!("{} App {}", names::API_VERSION, job.name));
    Interrupted::Failed(vec![failure(&job.site.name, object, reason, why)])
}
