//! Restores a Site or one object, and compares the result with the model.

use chrono::{DateTime, SecondsFormat, Utc};
use serde_json::{Value, json};

use super::model::{Objects, Purge, State, StoredBackup, Tenant, merged};
use super::world::World;
use crate::restore::new_cluster::{ended, restore};
use crate::support::checks::archive::{Archive, document};
use crate::support::checks::{self, elements, text};
use crate::support::user::{condition, expect, expect_condition};

enum Source {
    Newest,
    Time(DateTime<Utc>),
    /// One object by `Kind/name`, without a time.
    Object(String),
    Request(Purge),
}

impl Source {
    fn manifest(&self, name: &str, tenant: &Tenant) -> Value {
        let mut manifest = restore(name, &json!({"sites": {"ids": [tenant.id]}}));
        let spec = &mut manifest["spec"];
        spec["includePurged"] = json!(matches!(tenant.state, State::Purged(_)));
        match self {
            Self::Newest => {}
            Self::Time(time) => {
                let time = time.to_rfc3339_opts(SecondsFormat::AutoSi, true);
                spec["source"]["sites"]["atTime"] = json!(time);
            }
            Self::Object(key) => {
                let (kind, name) = key.split_once('/').expect("Kind/name");
                spec["include"] = json!([{"kind": kind, "name": name}]);
            }
            Self::Request(purge) => {
                *spec = json!({"source": {"deletionRequestRef": {"name": purge.request}}});
            }
        }
        manifest
    }

    /// The backup that the operator must choose if it can read all of them.
    fn best<'a>(&self, backups: &'a [StoredBackup]) -> &'a StoredBackup {
        let applies = |backup: &&StoredBackup| match self {
            Self::Newest | Self::Request(_) => true,
            Self::Time(time) => backup.time <= *time,
            Self::Object(key) => backup.objects.contains_key(key),
        };
        backups.iter().rfind(applies).expect("the source was chosen from these backups")
    }

    /// The objects that this source takes from a backup.
    fn takes(&self, backup: &StoredBackup) -> Objects {
        let mut objects = backup.objects.clone();
        if let Self::Object(key) = self {
            objects.retain(|other, _| other == key);
        }
        objects
    }
}

impl World {
    pub fn restore_newest(&mut self, site: usize) {
        self.restore(site, &Source::Newest);
    }

    pub fn restore_by_time(&mut self, site: usize) {
        let backups = &self.tenants[site].backups;
        let time = backups[self.random.usize(..backups.len())].time;
        self.restore(site, &Source::Time(time));
    }

    /// Restores an object that is missing now and that some backup contains.
    pub fn restore_object(&mut self, site: usize) {
        if self.restorable(site).is_empty() {
            self.edit(site);
            self.back_up(site);
            self.prune(site);
        }
        // After this, the newest backup does not contain the object.
        if self.random.bool() {
            self.back_up(site);
        }
        let mut keys = self.restorable(site);
        let index = self.random.usize(..keys.len());
        self.restore(site, &Source::Object(keys.swap_remove(index)));
    }

    fn restorable(&self, site: usize) -> Vec<String> {
        let tenant = &self.tenants[site];
        let archived = tenant.backups.iter().flat_map(|backup| backup.objects.keys());
        let mut keys: Vec<String> =
            archived.filter(|key| !tenant.objects.contains_key(*key)).cloned().collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// Restores a lost or purged Site. If the store is damaged, this must work after a repair.
    pub async fn recover(&mut self, site: usize) {
        let source = match &self.tenants[site].state {
            State::Intact => return,
            State::NamespaceLost => Source::Newest,
            State::Purged(purge) => Source::Request(purge.clone()),
        };
        self.restore(site, &source);
        if !matches!(self.tenants[site].state, State::Intact) {
            self.repair().await;
            self.restore(site, &source);
        }
    }

    /// Runs a Restore, compares its result with the model, and updates the model.
    fn restore(&mut self, site: usize, source: &Source) {
        let name = self.new_name(site);
        self.cluster.admin.create(&source.manifest(&name, &self.tenants[site])).expect_ok();
        let result = ended(&self.cluster.admin, &name);
        eprintln!("         Restore {name}: {}", condition(&result, "Succeeded"));
        let Some(location) = self.used_archive(site, &result) else {
            return self.expect_justified_failure(site, source, &result);
        };
        let objects = self.expect_restored(site, source, &location, &result);
        let tenant = &mut self.tenants[site];
        (tenant.state, tenant.objects) = (State::Intact, objects);
        self.wait_until_active(site);

        // A repetition must change nothing.
        let again = self.new_name(site);
        self.cluster.admin.create(&source.manifest(&again, &self.tenants[site])).expect_ok();
        ended(&self.cluster.admin, &again);
        self.wait_until_active(site);
        self.expect_cluster_matches_model();
        self.wait_for_backups(site);
        if self.random.bool() {
            self.back_up(site);
        }
    }

    /// The archive from which the Restore reports the Site as verified, if it does.
    fn used_archive(&self, site: usize, result: &Value) -> Option<String> {
        let name = &self.tenants[site].name;
        let live = self.cluster.admin.try_get(&format!("site {name}")).unwrap_or_default();
        let last = &live["status"]["lastRestore"];
        if last["restoreUid"] == result["metadata"]["uid"] {
            return Some(text(&last["backup"]["location"]).to_owned());
        }
        let verified = elements(&result["status"]["verifiedSites"]);
        verified.iter().any(|entry| entry["name"] == *name).then(|| self.chosen_archive(result))
    }

    /// The archive that the Restore chose from the catalogue. Empty if it chose none.
    fn chosen_archive(&self, result: &Value) -> String {
        let location = format!("restores/{}.json", text(&result["metadata"]["uid"]));
        let choice = document(&self.store(), &location, &self.keyring.current());
        text(&choice.expect("the Restore's selection is readable")["chosen"][0]["backup"]["location"]).to_owned()
    }

    /// Returns the objects of the Site after the Restore.
    fn expect_restored(
        &self,
        site: usize,
        source: &Source,
        location: &str,
        result: &Value,
    ) -> Objects {
        let (tenant, live) = (&self.tenants[site], self.live_objects(site));
        let used = tenant.backups.iter().find(|backup| backup.location == location);
        let used =
            used.unwrap_or_else(|| panic!("{location:?} is not a backup of {}", tenant.name));
        if self.store_is_intact(site) {
            expect_condition(result, "Succeeded", &["True Verified"]);
        }
        if let Source::Request(purge) = source {
            let at_hold = &purge.at_hold;
            let readable = Archive::read(&self.store(), &at_hold.location, &self.keyring.current());
            // Objects that were pruned during the hold are lost if their only archive is unreadable.
            if readable.is_ok() || live != purge.at_purge {
                // A backup that was held for a loss adds what was lost before the hold, and a notice says so.
                let notices = elements(&result["status"]["notices"]);
                let is_reported = |key: &str| {
                    let name = key.split_once('/').expect("a kind and a name").1;
                    notices.iter().any(|it| {
                        it["reason"] == "FromEarlierBackup" && it.to_string().contains(name)
                    })
                };
                let mut lost = live.clone();
                lost.retain(|key, content| {
                    is_reported(key)
                        && tenant.backups.iter().any(|it| it.objects.get(key) == Some(content))
                });
                let expected = merged(&merged(&purge.at_purge, &at_hold.objects), &lost);
                assert_eq!(live, expected, "the objects from the purge and the start of the hold");
            }
            return live;
        }
        assert_eq!(live, merged(&tenant.objects, &source.takes(used)), "the objects of {location}");
        if self.store_is_intact(site) {
            assert_eq!(used.time, source.best(&tenant.backups).time, "the choice of {location}");
            let lacked = !matches!(tenant.state, State::Intact) || live != tenant.objects;
            let status = &self.cluster.admin.get(&format!("site {}", tenant.name))["status"];
            let is_repeat = status["lastRestore"].is_object();
            assert!(lacked || is_repeat, "expected SiteLives, because the Site lacked nothing");
        }
        live
    }

    /// A Restore may restore nothing only if the store is damaged or the Site lacks nothing.
    fn expect_justified_failure(&mut self, site: usize, source: &Source, result: &Value) {
        expect_condition(result, "Succeeded", &["False"]);
        let (tenant, failures) = (&self.tenants[site], &result["status"]["failures"]);
        if self.store_is_intact(site) {
            let complete = merged(&tenant.objects, &source.takes(source.best(&tenant.backups)));
            let lacks_nothing = matches!(tenant.state, State::Intact) && complete == tenant.objects;
            assert!(lacks_nothing, "it failed with an intact store: {}", result["status"]);
            expect("reason", "SiteLives", &failures[0]["reason"], result);
        } else if elements(failures).iter().any(|entry| entry["reason"] == "ArchiveInvalid") {
            let chosen = self.store().join(self.chosen_archive(result));
            self.tenants[site].mark_noticed(|file| file == chosen);
            checks::now(self.cluster.sandbox.dir());
        }
    }
}
