//! Simulates the reads and writes of restores and rollbacks. Reprieve's decisions choose the backup and the
//! source of the data.

use reprieve::cluster::objects::disks::class::Class;
use reprieve::cluster::objects::disks::volume::{Volume, with_lasting_policy};
use reprieve::cluster::objects::hold_record::merge;
use reprieve::cluster::objects::holder::Holder;
use reprieve::hold::gate::Action;
use reprieve::hold::volumes::{edit_for, hand_back};
use reprieve::kinds::{BackupPurpose, ClaimResult, Reason, names};
use reprieve::restore::volume::claim::{Binding, Provided};
use reprieve::restore::volume::decide::{
    choose, left_behind, needs_answer, passed_over, predict, reinstated,
};
use reprieve::restore::volume::facts::{
    Answer, Facts, LiveClaim, Operation, Recorded, Source, Unusable, Wanted,
};
use reprieve::store::{CatalogueEntry, OtherCluster};
use serde_json::{Value, json};

use super::backups::Archive;
use super::cluster::{CLAIM, Cluster, DRIVER, SITE_ID, text};
use super::system::{Outcome, Request};

fn manifest_of(claim: &Value) -> Value {
    json!({"metadata": {"namespace": "acme", "name": "files"}, "spec": claim["spec"]})
}

impl Cluster {
    fn backup_for(&self, request: Request) -> Result<(CatalogueEntry, Archive), String> {
        let entry =
            CatalogueEntry::newest(self.store.entries.iter(), request.at).ok_or("no backup")?;
        Ok((entry.clone(), self.store.archives[&entry.location].clone()))
    }

    fn observe(&self, wanted: Wanted, entry: &CatalogueEntry, request: Request) -> Facts {
        let wanted = Wanted { claim: CLAIM.to_owned(), target: CLAIM.to_owned(), ..wanted };
        let mut facts = Facts::new(wanted, std::slice::from_ref(entry), SITE_ID, self.now);
        facts.options.from = request.from;
        facts.options.attaches_disks = true;
        facts.options.wants_latest = request.at.is_none() && !request.is_rollback;
        let bound = self.bound().map(|name| &self.volumes[&name]);
        facts.live = self.claim.as_ref().map(|live| LiveClaim::of(live, bound, ""));
        let (own, others): (Vec<_>, Vec<_>) = self
            .volumes
            .values()
            .map(Volume::of)
            .partition(|it| Some(&it.name) == facts.wanted.volume.as_ref());
        (facts.volume, facts.cluster.others) = (own.into_iter().next(), others);
        facts.cluster.has_movers = true;
        facts.cluster.class = Some(if self.setup.is_static { "" } else { "standard" }.to_owned());
        facts.cluster.storage_class =
            (!self.setup.is_static).then(|| Class::of(&json!({"provisioner": DRIVER})));
        facts.is_damaged =
            facts.backup.copy.as_ref().is_some_and(|it| self.store.marked.contains(&it.generation));
        let recorded = self.store.archives[&entry.location].volume.clone().map(with_lasting_policy);
        facts.recorded = recorded.filter(|_| facts.volume.is_none() && !request.is_rollback).map(|live| {
            let (name, mut spec) = (text(&live["metadata"]["name"]), live["spec"].clone());
            spec["claimRef"]["uid"].take();
                        let provisioner = "pv.kubernetes.io/provisioned-by";
            let kept = [provisioner, names::ANNOTATION_POLICY_BEFORE_BIN];
            let annotations = Value::from_iter(kept.map(|key| (key, live["metadata"]["annotations"][key].clone())));
            Recorded {
                has_its_store: true,
                is_of_this_cluster: facts.backup.cluster.as_ref() == Some(&self.id),
                other_cluster: OtherCluster::Absent,
                has_driver: true,
                shared_with: None,
                was_replaced: self.store.replaced.get(&name).is_some_and(|time| *time >= entry.time),
                manifest: json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec}),
            }
        });
        facts
    }

    fn provide(&mut self, mut facts: Facts) -> Result<Provided, String> {
        loop {
            let handle = facts.backup.snapshot.clone().unwrap_or_default().handle;
            if needs_answer(&facts) {
                let exists = self.snapshots.contains_key(&handle);
                facts.answer =
                    if exists { Answer::Confirmed } else { Answer::Missing("gone".to_owned()) };
            }
            let chosen = choose(&facts).map_err(|stop| format!("{stop:?}"))?;
            let binding = match &chosen.source {
                Source::Existing
                | Source::Primary(_)
                | Source::Empty
                | Source::ArchivedSnapshot => Ok(Binding::Empty),
                Source::Original => {
                    Ok(Binding::Released(facts.wanted.volume.clone().expect("a volume")))
                }
                Source::Later(name) => Ok(Binding::Released(name.clone())),
                Source::Reserved(name) => Ok(Binding::Volume(name.clone())),
                Source::Reattach => self.reattach(&facts)?,
                Source::Snapshot => {
                    let name = self.new_id("reprieve-snapshot");
                    self.staged.insert(name.clone(), handle);
                    Ok(Binding::Snapshot(name, None))
                }
                Source::Store(target) => self.fill(&facts, target.as_ref()),
            };
            match binding {
                Ok(binding) => {
                    self.mark_replaced(passed_over(&facts, &chosen.source));
                    if let Some(volume) = reinstated(&facts, &chosen.source) {
                        self.store.replaced.remove(volume);
                    }
                    return Ok(Provided { binding, result: chosen.result });
                }
                Err(why) if chosen.source == Source::Reattach => {
                    facts.failed.push((chosen.source, Unusable::Absent(why)))
                }
                Err(why) => {
                    facts.failed.push((chosen.source, Unusable::Blocked(Reason::DiskMissing, why)))
                }
            }
        }
    }

    fn mark_replaced(&mut self, all: Vec<Volume>) {
        for old in all {
            if let Some(live) = self.volumes.get_mut(&old.name).filter(|_| old.claim_uid.is_some())
            {
                live["metadata"]["annotations"][names::ANNOTATION_REPLACED_FOR] =
                    json!(old.claim_uid);
            }
            self.store.replaced.insert(old.name, self.now);
        }
    }

    /// A disk that cannot be mounted stops the restore, and an empty one gives way to the next source.
    fn reattach(&mut self, facts: &Facts) -> Result<Result<Binding, String>, String> {
        let mut manifest = facts.recorded.clone().expect("a record").manifest;
        let expects_files = facts.backup.copy.as_ref().is_some_and(|it| it.content.files > 0);
        let disk = self.disks.get(&Self::disk_of(&manifest)).ok_or("it has failed a mount test")?;
        let fails = disk.is_empty() && expects_files;
        if fails {
            let annotations = json!({"reprieve.dev/mount-test-failed": "gone", names::ANNOTATION_REPLACED_FOR: "restore"});
            let status = json!({"phase": "Released", "lastPhaseTransitionTime": self.now});
            merge(
                &mut manifest,
                json!({"metadata": {"annotations": annotations}, "spec": {"claimRef": {"uid": "restore"}}, "status": status}),
            );
        }
        manifest["metadata"]["annotations"][names::ANNOTATION_RECREATED_FROM] = json!("backup");
        manifest["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
        self.create_volume(manifest.clone());
        Ok(if fails {
            Err("it is empty".to_owned())
        } else {
            Ok(Binding::Volume(text(&manifest["metadata"]["name"])))
        })
    }

    fn fill(&mut self, facts: &Facts, target: Option<&String>) -> Result<Binding, String> {
        let copy = facts.backup.copy.as_ref().expect("a copy");
        let disk = target.map(|name| Self::disk_of(&self.volumes[name]));
        if disk.as_ref().is_some_and(|disk| !self.disks[disk].is_empty()) {
            return Err("the volume is not empty".to_owned());
        }
        if self.store.damaged.contains(&copy.generation) {
            self.store.marked.insert(copy.generation.clone());
            return Err("the copy is damaged".to_owned());
        }
        let files = self.store.copies[&copy.content.id].clone();
        let Some((name, disk)) = target.zip(disk) else {
            return Ok(Binding::Volume(self.provision(files)));
        };
        self.disks.insert(disk, files);
        Ok(Binding::Released(name.clone()))
    }

    fn create_provided(
        &mut self,
        mut provided: Provided,
        mut manifest: Value,
        old: Option<&str>,
    ) -> ClaimResult {
        provided.apply(&mut manifest, old, "restore");
        let own = &[Holder::Binding("restore".to_owned())];
        if let Some(volume) =
            manifest["spec"]["volumeName"].as_str().and_then(|name| self.volumes.get_mut(name))
            && let Some(edit) = edit_for(Action::TakeOver { volume, claim: None, own: &own[0] })
        {
            merge(volume, edit.patch);
        }
        self.create_claim(manifest);
        if let Binding::Released(name) = &provided.binding {
            let uid = &self.claim.as_ref().expect("the new PVC")["metadata"]["uid"];
            self.volumes.get_mut(name).expect("a volume")["spec"]["claimRef"]["uid"] = uid.clone();
        }
        self.run_controllers();
        if let Some(volume) = self.bound().and_then(|name| self.volumes.get_mut(&name))
            && let Some(edit) = hand_back(volume, self.claim.as_ref().expect("a PVC"), own, SITE_ID)
        {
            merge(volume, edit.patch);
        }
        provided.result
    }

    pub fn restore(&mut self, request: Request, is_dry_run: bool) -> Outcome {
        let (entry, archive) = self.backup_for(request)?;
        let claim = archive.claim.clone().unwrap_or_default();
        let name = |value: &Value| value.as_str().map(str::to_owned);
        let wanted = Wanted {
            volume: name(&claim["spec"]["volumeName"]),
            seed: name(&claim["spec"]["dataSource"]["name"]),
            uid: name(&claim["metadata"]["uid"]),
            was_bound: archive.volume.is_some(),
            was_unused: !archive.was_in_use,
            ..Wanted::default()
        };
        let old = wanted.data_name().map(str::to_owned);
        let facts = self.observe(wanted, &entry, request);
        let empty = Provided { binding: Binding::Empty, result: ClaimResult::default() };
        let provided = match (&archive.claim, &old) {
            (None, _) if self.has_namespace => return Err("the Site lacks nothing".to_owned()),
            (None, _) => None,
            (_, None) => Some(empty),
            _ if is_dry_run => return predict(&facts).map(|it| Some(it.result)).map_err(|it| it.1),
            _ => Some(self.provide(facts)?),
        };
        if is_dry_run {
            return Ok(provided.map(|it| it.result));
        }
        self.runs |= !self.has_namespace && archive.runs;
        self.has_namespace = true;
        self.site_uid = self.site_uid.take().or(Some(self.new_id("site")));
        self.store.purges.restored.insert(SITE_ID.to_owned());
        Ok(provided.map(|it| self.create_provided(it, manifest_of(&claim), old.as_deref())))
    }

    pub fn roll_back(&mut self, request: Request, is_dry_run: bool) -> Outcome {
        let (entry, _) = self.backup_for(request)?;
        let volume = entry.summary.as_ref().and_then(|it| it.volumes.get(CLAIM)).cloned();
        let wanted = |operation| Wanted {
            operation,
            volume: volume.clone(),
            was_bound: true,
            ..Wanted::default()
        };
        let planned = predict(&self.observe(wanted(Operation::Rollback), &entry, request))
            .map_err(|it| it.1)?;
        let provided = match planned.source {
            _ if is_dry_run => return Ok(Some(planned.result)),
            Source::Original => Provided {
                binding: Binding::Released(volume.clone().expect("a volume")),
                result: planned.result,
            },
            _ => {
                let wanted = wanted(Operation::ConfirmedRollback { is_stopped: true });
                self.provide(self.observe(wanted, &entry, request))?
            }
        };
        let kept = self.bound().filter(|it| provided.binding != Binding::Released(it.clone()));
        if let Some(kept) = &kept {
            self.keep_volume("restore:rollback");
            self.store.replaced.insert(kept.clone(), self.now);
        }
        let manifest = manifest_of(self.claim.as_ref().expect("a PVC"));
        let result = self.create_provided(provided, manifest, None);
        let all: Vec<_> = self.volumes.values().map(Volume::of).collect();
        self.mark_replaced(left_behind(&all, SITE_ID, self.bound().as_ref()).cloned().collect());
        if let Some(in_use) = self.bound() {
            self.store.replaced.remove(&in_use);
        }
        let replaced = [volume, kept].into_iter().flatten().collect::<Vec<_>>().join(",");
        self.claim.as_mut().expect("a PVC")["metadata"]["annotations"]
            [names::ANNOTATION_REPLACES_VOLUME] = json!(replaced);
        let is_default = self.backup_for(Request { at: None, ..request })?.0 == entry;
        self.back_up(BackupPurpose::Manual, is_default);
        Ok(Some(result))
    }
}
