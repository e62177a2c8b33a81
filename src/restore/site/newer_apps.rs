//! Preserves the Apps of a lost namespace that were changed or created after the backup. They are
//! recorded in the backup store before they are released, and restored from that record.

use super::attempt::Interrupted;
use super::context::RestoreContext;
use super::namespaces;
use crate::kinds::{NamespaceRef, Reason, Site};
use crate::restore::archive::Plan;
use crate::restore::job::Job;
use crate::store::{Damage, Entry, Expected, Header, Identity, StoreError, archive, layout};

/// Identifies the record by the namespace's UID, because the Site gets a new UID if it is
/// recreated.
fn identity(job: &Job, namespace_uid: &str) -> Identity {
    Identity { name: job.name.clone(), uid: namespace_uid.to_owned(), id: job.site.id.clone() }
}

fn store_interruption(job: &Job, error: &StoreError) -> Interrupted {
    if error.is_transient() {
        return Interrupted::waiting(Reason::StoreUnavailable, error);
    }
    let why = format!("cannot use the record of Apps that changed after the backup: {error}");
    Interrupted::failed(job, Reason::ArchiveInvalid, why)
}

impl RestoreContext {
    /// Adds the recorded Apps of the Site's lost namespaces to the plan.
    pub async fn add_newer_apps(
        &self,
        job: &Job,
        live: &Site,
        plan: &mut Plan,
    ) -> Result<(), Interrupted> {
        let kept = plan.surviving_namespaces.clone().unwrap_or_default();
        for namespace in namespaces::recorded(live).into_iter().flatten() {
            if kept.contains(&namespace.name) {
                continue;
            }
            for entry in self.newer_apps(job, &namespace.uid).await? {
                // The archive of an undo lacks the Apps that the guard has kept.
                if !self.rules.has_backup() {
                    plan.include(&entry.key);
                }
                plan.replace(entry);
            }
        }
        Ok(())
    }

    async fn newer_apps(&self, job: &Job, namespace_uid: &str) -> Result<Vec<Entry>, Interrupted> {
        let expected = Expected { site: identity(job, namespace_uid), digest: None };
        match self.store.load(&layout::late(&job.site.id, namespace_uid), expected).await {
            Ok(archive) => Ok(archive.entries),
            Err(StoreError::Archive { damage: Damage::Missing, .. }) => Ok(vec![]),
            Err(error) => Err(store_interruption(job, &error)),
        }
    }

    /// Records these Apps of a terminating namespace, and verifies the record. Keeps earlier
    /// entries, whose Apps may already be gone.
    pub async fn record_newer_apps(
        &self,
        job: &Job,
        namespace: &NamespaceRef,
        apps: Vec<Entry>,
    ) -> Result<(), Interrupted> {
        let mut all = self.newer_apps(job, &namespace.uid).await?;
        all.retain(|old| apps.iter().all(|new| new.key != old.key));
        all.extend(apps);
        self.write_newer_apps(job, &namespace.uid, &all)
            .await
            .map_err(|error| store_interruption(job, &error))
    }

    async fn write_newer_apps(
        &self,
        job: &Job,
        uid: &str,
        all: &[Entry],
    ) -> Result<(), StoreError> {
        let location = layout::late(&job.site.id, uid);
        let header = Header {
            format: archive::FORMAT.to_owned(),
            backup: format!("recorded for the Restore {}", self.restore),
            site: identity(job, uid),
            time: self.cluster.now(),
            resource_version: None,
        };
        let mut writer = self.store.rewrite(&location, &header)?;
        for entry in all {
            if let Err(error) = writer.add(entry).await {
                writer.abort().await;
                return Err(error);
            }
        }
        let digest = Some(writer.finish().await?.manifest.root_digest);
        let expected = Expected { site: identity(job, uid), digest };
        self.store.verify(&location, expected).await.map(|_| ())
    }
}
