//! The cluster with its tenants, and the actions that change objects, keys and the store.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::keyring::Keyring;
use super::model::{Damage, KINDS, Objects, PREFIX, State, Tenant, modelled};
use crate::restore::new_cluster::{back_up, ready};
use crate::support::checks::{self, elements, text};
use crate::support::cluster::TestCluster;
use crate::support::user::{SITE, WAIT_TIMEOUT, condition, sample};

const SITES: [&str; 3] = ["acme", "bolt", "cato"];
/// The number of names for each kind. It is small, so that edits often hit existing objects.
const NAMES: usize = 6;

pub struct World {
    pub cluster: TestCluster,
    pub keyring: Keyring,
    pub random: fastrand::Rng,
    pub tenants: Vec<Tenant>,
    /// The namespaces that were released from a Site.
    pub released: Vec<String>,
    created: usize,
}

impl World {
    /// Creates the Sites, each with a workload, some data and a backup.
    pub fn new(cluster: TestCluster, keyring: Keyring, random: fastrand::Rng) -> Self {
        let mut world =
            Self { cluster, keyring, random, tenants: vec![], released: vec![], created: 0 };
        for (number, name) in (1..).zip(SITES) {
            let admin = &world.cluster.admin;
            admin.set_up(&sample(SITE, name, number));
            ready(admin, &format!("site {name}"));
            admin.create(&deployment(name)).expect_ok();
            admin.wait_until(&format!("deployment web -n {name}"), "a ready Pod", |live| {
                live["status"]["readyReplicas"] == 1
            });
            let site = world.tenants.len();
            world.tenants.push(Tenant {
                name: name.to_owned(),
                id: format!("site-{number}"),
                marker: format!("{number:04x}"),
                foreign: vec![],
                state: State::Intact,
                objects: Objects::new(),
                backups: vec![],
                damage: vec![],
            });
            for kind in KINDS {
                (0..NAMES - 2).for_each(|number| world.write_object(site, kind, number));
            }
            world.back_up(site);
        }
        world
    }

    pub fn store(&self) -> PathBuf {
        self.cluster.sandbox.store_dir()
    }

    /// A name for a new Backup, Restore or request.
    pub fn new_name(&mut self, site: usize) -> String {
        let number = self.new_number();
        format!("{}-{number}", self.tenants[site].name)
    }

    pub fn new_number(&mut self) -> usize {
        self.created += 1;
        self.created
    }

    /// Whether the operator can read everything that it has stored for this Site.
    pub fn store_is_intact(&self, site: usize) -> bool {
        self.tenants[site].damage.is_empty() && !self.keyring.has_dropped_keys()
    }

    pub fn scan_catalogue(&mut self, site: usize) {
        let (store, keys) = (self.store(), self.keyring.current());
        self.tenants[site].scan_catalogue(&store, &keys);
    }

    pub fn live_objects(&self, site: usize) -> Objects {
        let namespace = &self.tenants[site].name;
        let list =
            |kind: &str| self.cluster.admin.get(&format!("{} -n {namespace}", kind.to_lowercase()));
        modelled(KINDS.map(list).iter().flat_map(|list| elements(&list["items"])))
    }

    /// Covers every tenant, because an action on one Site must not change another.
    #[track_caller]
    pub fn expect_cluster_matches_model(&self) {
        self.expect_released_namespaces_untouched();
        self.expect_only_own_markers();
        for (site, tenant) in self.tenants.iter().enumerate() {
            assert_eq!(self.live_objects(site), tenant.objects, "the objects of {}", tenant.name);
        }
    }

    pub fn wait_until_active(&self, site: usize) {
        let what = format!("site {}", self.tenants[site].name);
        self.cluster.admin.wait_until(&what, "Active", |live| live["status"]["state"] == "Active");
    }

    fn write_object(&mut self, site: usize, kind: &str, number: usize) {
        // Sixteen hexadecimal digits are also valid base64, which a Secret needs.
        let tenant = &mut self.tenants[site];
        let value = self.random.u64(..1 << 48);
        // The model has no journal, from which a restore takes the later value of a Secret.
        let content = format!(
            "{}{:012x}",
            tenant.marker,
            if kind == "Secret" { number as u64 } else { value }
        );
        let name = format!("{PREFIX}{number}");
        let object = json!({
            "apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": tenant.name},
            "data": {"value": content},
        });
        self.cluster.admin.set_up(&object.to_string());
        tenant.objects.insert(format!("{kind}/{name}"), content);
    }

    /// Creates or changes a few objects.
    pub fn edit(&mut self, site: usize) {
        for _ in 0..3 {
            let (kind, number) =
                (KINDS[self.random.usize(..KINDS.len())], self.random.usize(..NAMES));
            self.write_object(site, kind, number);
        }
    }

    /// Deletes between one and all of the objects, like a GitOps tool after a bad commit.
    pub fn prune(&mut self, site: usize) {
        let tenant = &mut self.tenants[site];
        let mut keys: Vec<String> = tenant.objects.keys().cloned().collect();
        if keys.is_empty() {
            return;
        }
        self.random.shuffle(&mut keys);
        let count = 1 + self.random.usize(..keys.len());
        keys.truncate(count);
        let objects = format!("-n {} {}", tenant.name, keys.join(" ").to_lowercase());
        let result = self.cluster.admin.kubectl(&format!("delete {objects}"));
        // A hold stops a sync, but a held Site can still lose objects with their owner.
        if result.err.contains("reprieve-hold") {
            self.cluster.admin.collect_garbage(&format!("{objects} --ignore-not-found"));
        } else {
            result.expect_ok();
        }
        tenant.objects.retain(|key, _| !keys.contains(key));
    }

    /// Backs up an intact Site. This must succeed regardless of earlier mistakes.
    pub fn back_up(&mut self, site: usize) {
        next_second();
        let name = self.new_name(site);
        back_up(&self.cluster.admin, &name, &self.tenants[site].name);
        self.scan_catalogue(site);
        let (admin, tenant) = (&self.cluster.admin, &self.tenants[site]);
        let (what, newest) = (format!("bkp {name}"), tenant.newest_backup());
        assert_eq!(admin.get(&what)["status"]["location"], newest.location, "the newest backup");
        assert_eq!(newest.objects, tenant.objects, "the archive of the Backup {name}");
        if let [.., previous, _] = tenant.backups.as_slice()
            && self.store_is_intact(site)
            && previous.site_uid == newest.site_uid
            && previous.namespaces == newest.namespaces
            && newest.count * 4 < previous.count * 3
        {
            admin.wait_until(&what, "LossDetected", |live| {
                condition(live, "LossDetected").starts_with("True")
            });
        }
    }

    /// Edits a Site, and lets the operator find out which Sites need a backup.
    pub fn back_up_on_change(&mut self, site: usize) {
        let set_interval = |world: &Self, seconds: u32| {
            let spec = json!({"spec": {"backupOnChange": {"intervalSeconds": seconds}}});
            world
                .cluster
                .admin
                .kubectl(&format!("patch dpol default --type=merge -p {spec}"))
                .expect_ok();
        };
        self.edit(site);
        set_interval(self, 60);

        let started = Instant::now();
        while self.tenants[site].newest_backup().objects != self.tenants[site].objects {
            assert!(started.elapsed() < WAIT_TIMEOUT, "the edit was not backed up");
            std::thread::sleep(Duration::from_millis(500));
            self.scan_catalogue(site);
        }

        set_interval(self, 3600);
        next_second();
        let all = "wait backups -l reprieve.dev/on-change --for=jsonpath={.status.completionTime}";
        self.cluster.admin.kubectl(all).expect_ok();
        (0..self.tenants.len()).for_each(|site| self.scan_catalogue(site));
    }

    /// Deletes the Site's namespace while the guard's rule for namespaces is removed.
    pub fn lose_namespace(&mut self, site: usize) {
        let (admin, tenant) = (&self.cluster.admin, &mut self.tenants[site]);
        let (name, policy) = (&tenant.name, reprieve::guard::policy::DELETE_NAMESPACES);
        admin.kubectl(&format!("delete validatingadmissionpolicybinding {policy}")).expect_ok();
        let started = Instant::now();
        while !admin.kubectl(&format!("delete namespace {name} --wait=false")).ok {
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "the guard still protects the namespace {name}"
            );
            std::thread::sleep(Duration::from_millis(200));
        }
        let file = format!("{}/deploy/admission/{policy}.yaml", env!("CARGO_MANIFEST_DIR"));
        admin.set_up(&fs::read_to_string(file).expect("the policy's file"));
        admin.wait_until(&format!("namespace {name}"), "its deletion", Value::is_null);
        admin.wait_until(&format!("site {name}"), "the loss reported", |live| {
            condition(live, "Ready").starts_with("False")
        });
        tenant.state = State::NamespaceLost;
        tenant.objects.clear();
    }

    /// Restarts the operator with a new age identity or signing key.
    pub async fn change_key(&mut self, keep_old: bool) {
        self.stop_operator();
        let identity = self.random.bool();
        let kind = if identity { "age identity" } else { "signing key" };
        eprintln!("         new {kind}; old ones kept: {keep_old}");
        if identity {
            self.keyring.rotate_identity(keep_old);
        } else {
            self.keyring.rotate_signing_key(keep_old);
        }
        self.start_operator().await;
    }

    fn stop_operator(&mut self) {
        self.cluster.operator.process_mut().stop(WAIT_TIMEOUT).expect("the operator stops");
        // These backups may be unreadable with the next keys.
        (0..self.tenants.len()).for_each(|site| self.scan_catalogue(site));
    }

    /// The operator checks every archive when it starts, so no damage is exempt afterwards.
    async fn start_operator(&mut self) {
        self.cluster.operator = self.keyring.start_operator(&self.cluster.sandbox).await;
        self.tenants.iter_mut().for_each(|tenant| tenant.mark_noticed(|_| true));
        checks::now(self.cluster.sandbox.dir());
    }

    /// Damages the newest or any other archive. Half of the time, the operator is then asked to verify.
    pub fn damage_any_archive(&mut self, site: usize) {
        let backups = &self.tenants[site].backups;
        let any = self.random.usize(..backups.len());
        let index = if self.random.bool() { backups.len() - 1 } else { any };
        let file = self.store().join(&backups[index].location);
        self.damage_archive(site, &file);
        if self.random.bool() {
            self.verify_backups(site);
            self.tenants[site].mark_noticed(|_| true);
            checks::now(self.cluster.sandbox.dir());
        }
    }

    /// Removes or truncates an archive without the operator's knowledge.
    pub fn damage_archive(&mut self, site: usize, file: &Path) {
        let (remove, damage) = (self.random.bool(), &mut self.tenants[site].damage);
        if damage.iter().any(|known| known.file == file) {
            return;
        }
        eprintln!("         {} {}", if remove { "removing" } else { "truncating" }, file.display());
        let original = fs::read(file).expect("an archive");
        let damaged = match remove {
            true => fs::remove_file(file),
            false => fs::write(file, &original[..original.len() / 2]),
        };
        damaged.expect("the store is writable");
        let unnoticed = Some(checks::unnoticed_damage(file));
        damage.push(Damage { file: file.to_owned(), original, unnoticed });
    }

    fn verify_backups(&self, site: usize) {
        let all = self.cluster.admin.get("bkp");
        for backup in elements(&all["items"]).iter().filter(|backup| has_archive(backup)) {
            if backup["spec"]["siteRef"]["name"] == self.tenants[site].name {
                self.cluster.admin.verify_backup(text(&backup["metadata"]["name"]));
            }
        }
    }

    /// Puts every damaged file and dropped key back in place. All Backups must then be verified
    /// again.
    pub async fn repair(&mut self) {
        let mut repaired = vec![];
        for (site, tenant) in self.tenants.iter_mut().enumerate() {
            repaired.extend((!tenant.damage.is_empty()).then_some(site));
            for damage in tenant.damage.drain(..) {
                fs::write(&damage.file, &damage.original).expect("the store is writable");
            }
        }
        if self.keyring.has_dropped_keys() {
            self.stop_operator();
            self.keyring.add_dropped_keys_again();
            self.start_operator().await;
        } else {
            repaired.into_iter().for_each(|site| self.verify_backups(site));
        }
        self.cluster.admin.wait_until("bkp", "every Backup verified again", |all| {
            let mut stored = elements(&all["items"]).iter().filter(|backup| has_archive(backup));
            all.is_object()
                && stored.all(|backup| condition(backup, "Verified").starts_with("True"))
        });
    }
}

/// Waits one second. The catalogue orders backups by a time in whole seconds.
pub fn next_second() {
    std::thread::sleep(Duration::from_secs(1));
}

pub fn has_archive(backup: &Value) -> bool {
    backup["status"]["location"].is_string()
}

/// A workload, so that archives contain derived objects and a hold has something to scale down.
fn deployment(namespace: &str) -> Value {
    let labels = json!({"app": "web"});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": namespace},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "containers": [{"name": "web", "image": "example.invalid/web:1"}],
            },
        }},
    })
}
