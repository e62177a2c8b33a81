//! Creates a PersistentVolume again from the record in a catalogue entry, for a new cluster.

use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Api;
use serde_json::{Value, json};

use super::facts::{Facts, Recorded, Stop, Unusable};
use super::mount_test::MountTest;
use super::provider::{Provider, readable};
use super::wording::{storage_of, unmountable, without_disk};
use crate::cluster::objects::disks::index::Volumes;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::cluster::{EventRecord, create_if_absent};
use crate::data::volumes;
use crate::hold::volumes::held;
use crate::kinds::{DataSource, Reason, names};
use crate::restore::archive::storage_classes;
use crate::snapshots::api::check_storage_class;
use crate::store::CatalogueEntry;

impl Provider<'_> {
    /// Returns the PersistentVolume that a backup has recorded for the PVC, and that backup.
    pub async fn manifest(
        &self,
        claim: &str,
        name: Option<&str>,
    ) -> Result<Option<(Value, &CatalogueEntry)>, Stop> {
        for entry in self.entries().await?.iter().flatten() {
            let manifest =
                readable(self.store.volumes_of(entry).await)?.unwrap_or_default().remove(claim);
            if let Some(manifest) = manifest.filter(|it| it["metadata"]["name"].as_str() == name) {
                return Ok(Some((manifest, entry)));
            }
        }
        Ok(None)
    }

    pub(super) async fn recorded(
        &self,
        facts: &Facts,
        all: &Volumes,
    ) -> Result<Option<Recorded>, Stop> {
        let found = self.manifest(&facts.wanted.claim, facts.wanted.volume.as_deref()).await?;
        let Some((manifest, entry, storage)) =
            found.and_then(|(it, entry)| Some((it, entry, entry.storage.as_ref()?)))
        else {
            return Ok(None);
        };
        let (volume, client) = (Volume::of(&manifest), &self.ctx.client);
        let is_of_this_cluster = storage.cluster == self.ctx.cluster_id().await?;
        let has_driver = match &volume.driver {
            None => true,
            Some(driver) => {
                Api::<CSIDriver>::all(client.clone()).get_opt(driver).await?.is_some()
                    || check_storage_class(client, &volume.class, driver).await?.is_none()
            }
        };
        let was_replaced = !is_of_this_cluster && {
            let replaced = readable(self.store.replaced_at(self.site_id, &volume.name).await)?;
            replaced.map_or(true, |time| time >= Some(entry.time))
        };
        Ok(Some(Recorded {
            has_its_store: storage.store == self.store.url_digest() && !self.store.is_read_only(),
            is_of_this_cluster,
            other_cluster: self.store.other_cluster(),
            has_driver,
            shared_with: all
                .sharing(&volume)
                .find(|it| !self.is_for_mount_test(facts, it))
                .filter(|_| volume.driver.is_some())
                .cloned(),
            was_replaced,
            manifest,
        }))
    }

    /// Creates the PersistentVolume, reserved for its PVC, and returns whether a mover has mounted its disk. An empty one
    /// is created as `Released`, so that it expires. Any other failure stops the restore, because the disk may only be out of reach.
    pub(super) async fn reattach(&self, facts: &Facts) -> Result<Result<bool, Unusable>, Stop> {
        let mut manifest =
            facts.recorded.as_ref().map(|it| it.manifest.clone()).unwrap_or_default();
        let (what, backup) = (storage_of(&manifest), &facts.backup.name);
        let mut test = self.test_mount(facts, &manifest).await?;
        let has_alternative = facts.backup.has_data() && facts.options.from != DataSource::Volume;
        if test == MountTest::Impossible && has_alternative && facts.can_test_mount() {
            test = MountTest::Failed("no mover could reach it".to_owned());
        }
        if let MountTest::Failed(why) = &test {
            self.end_mount_test(facts).await;
            let why = format!(
                "{what} may have newer files than the backup, but has failed a mount test: {why}. {}",
                without_disk(facts)
            );
            return Err(Stop::Failed(Reason::DiskMissing, why));
        }
        if let MountTest::Empty(why) = &test {
            manifest["spec"]["claimRef"]["uid"] = json!(self.owner.uid);
            manifest["metadata"]["annotations"][names::ANNOTATION_REPLACED_FOR] =
                json!(self.owner.uid);
            manifest["metadata"]["annotations"][names::ANNOTATION_UNMOUNTABLE] = json!(why);
        } else if test == MountTest::Passed {
            manifest["metadata"]["annotations"][names::ANNOTATION_MOUNTED] = json!(self.ctx.now());
        }
        let summary = Volume::of(&manifest);
        storage_classes::map(&mut manifest, &self.data.storage_classes);
        // If the restore is abandoned, deleting the PVC must not delete the only copy.
        manifest["spec"]["persistentVolumeReclaimPolicy"] = json!(RETAIN);
        manifest["metadata"]["annotations"][names::ANNOTATION_RECREATED_FROM] = json!(backup);
        let volume: PersistentVolume =
            serde_json::from_value(manifest).map_err(kube::Error::SerdeError)?;
        match create_if_absent(&Api::all(self.ctx.client.clone()), &volume).await {
            Err(error)
                if error.status().is_some_and(|status| matches!(status.code, 400 | 403 | 422)) =>
            {
                return Ok(Err(Unusable::Absent(format!("{what} was not attached: {error}"))));
            }
            result => result?,
        };
        self.end_mount_test(facts).await;
        if let Some(why) = unmountable(facts, &summary) {
            self.keep(&summary.name).await?;
            return Ok(Err(Unusable::Absent(why)));
        }
        let note = format!("created for PVC {} from backup {backup}", facts.wanted.target);
        self.ctx.record_event(&volume, &EventRecord::normal(Reason::Restoring, note)).await;
        Ok(Ok(test == MountTest::Passed))
    }

    /// Adds a volume that was just created to the Site's retained volumes.
    async fn keep(&self, name: &str) -> Result<(), Stop> {
        if let Some(entry) = self.entries().await?.iter().flatten().next()
            && let Some(live) = volumes::volume(self.ctx, name).await?
            && let Some(edit) = held(&live, self.site_id)
                .keep(&Holder::Binding(self.owner.uid.clone()), &entry.site.name)
        {
            untyped::patch(&self.ctx.client, &untyped::in_any_version(&live), edit.patch).await?;
        }
        Ok(())
    }
}
