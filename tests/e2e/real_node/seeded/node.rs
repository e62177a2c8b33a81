//! Performs the model's actions as users with the shipped roles.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use reprieve::kinds::{ClaimResult, DataSource};
use reprieve::store::{CatalogueEntry, Store};
use serde_json::{Value, json};

use super::disks;
use super::system::{Claim, Event, Outcome, Request, Seen, Setup, System};
use crate::real_node::data::WITH_DATA;
use crate::real_node::stage::{Stage, eventually, stored_in};
use crate::real_node::tenant::{claim, create_static_volume, mount, scale_files};
use crate::support::checks::{elements, text};
use crate::support::files::{flip_bit, paths_below};
use crate::support::user::condition;

const ID: &str = "site-acme";
/// About as long as a backup with a copy takes.
const MAX_BACKUP_MILLIS: u64 = 10_000;
const QUICK_TAKEOVER: [&str; 2] = ["--set-string", "settings.REPRIEVE_STORE_TAKEOVER_SECONDS=20"];

pub struct Node {
    setup: Setup,
    /// Unset only while one cluster is replaced by the next.
    stage: Option<Stage>,
    /// The directory of the static volume.
    static_disk: Option<(String, PathBuf)>,
    /// The volumes and snapshots of lost clusters, which may stay until an erasure.
    abandoned: BTreeSet<String>,
    /// The disks that the model does not know, such as the clones of a lost cluster.
    others: BTreeSet<String>,
    random: fastrand::Rng,

    last_id: u32,
    storage: tempfile::TempDir,
}

fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(future)
}

impl Node {
    pub fn start(setup: Setup, seed: u64) -> Self {
        eprintln!("{setup:?}");
        let storage = tempfile::tempdir().expect("a directory");
        let mut node = Self {
            setup,
            stage: None,
            static_disk: None,
            abandoned: BTreeSet::new(),
            others: BTreeSet::new(),
            random: fastrand::Rng::with_seed(seed),
            last_id: 0,
            storage,
        };
        node.start_cluster();
        let mode = setup.is_static.then_some("Live");
        let data =
            json!({"snapshots": setup.snapshots, "store": setup.store, "withoutSnapshot": mode});
        node.stage().create_site("acme", &json!({"data": data}));
        node.create_claim();
        mount(node.stage(), "acme", "files");
        node
    }

    fn stage(&self) -> &Stage {
        self.stage.as_ref().expect("a cluster")
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.last_id += 1;
        format!("{prefix}-{}", self.last_id)
    }

    fn start_cluster(&mut self) {
        self.stage =
            wait(Stage::start(Some(self.storage.path()), &[WITH_DATA, QUICK_TAKEOVER].concat()));
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "seeded"},
            "provisioner": "csi.sandbox.reprieve.dev",
            "reclaimPolicy": if self.setup.retains { "Retain" } else { "Delete" },
            "volumeBindingMode": if self.setup.waits_for_pod { "WaitForFirstConsumer" } else { "Immediate" },
        });
        self.stage().admin.create(&class).expect_ok();
        self.stage().set_bin(if self.setup.bin { 604_800 } else { 0 });
    }

    fn lose_cluster(&mut self, with_storage: bool) {
        let (disks, owners) = (self.stage().disks(), self.stage().bucket().join("owner"));
        let settled = self.stage().stored("volumes");
        if !with_storage {
            // The loss can come at any step of a backup.
            let name = self.new_name("interrupted");
            self.stage().start_backup("acme", &name);
            std::thread::sleep(Duration::from_millis(self.random.u64(..MAX_BACKUP_MILLIS)));
        }
        (self.stage, self.static_disk) = (None, None);

        let [volumes, snapshots] = ["volumes", "snapshots"].map(|kind| stored_in(&disks, kind));
        self.others.extend(&volumes - &settled);
        self.abandoned.extend(&volumes | &snapshots);
        if with_storage {
            fs::remove_dir_all(disks).expect("lose the storage system");
        }
        let claims = paths_below(&owners);
        self.start_cluster();
        eventually("the takeover of the store", || {
            paths_below(&owners).iter().any(|it| !claims.contains(it))
        });
        std::thread::sleep(Duration::from_secs(3));
    }

    fn set_operator(&self, runs: bool) {
        let admin = &self.stage().admin;
        let scale =
            format!("scale deployment reprieve -n reprieve-system --replicas={}", u8::from(runs));
        admin.kubectl(&scale).expect_ok();
        if runs {
            admin.kubectl("rollout status deployment reprieve -n reprieve-system").expect_ok();
        } else {
            admin.wait_until("pods -n reprieve-system", "no operator", |list| {
                elements(&list["items"])
                    .iter()
                    .all(|it| it["spec"]["serviceAccountName"] != "reprieve")
            });
        }
    }

    /// Creates a PVC, writes to it and deletes it, all without the operator.
    fn outlive_absence(&mut self) {
        self.set_operator(false);
        let stage = self.stage();
        let container = json!({"name": "app", "image": "postgres:sandbox", "command": ["true"], "volumeMounts": [{"name": "it", "mountPath": "/it"}]});
        let volumes = json!([{"name": "it", "persistentVolumeClaim": {"claimName": "unseen"}}]);
        stage.admin.create(&claim("acme", "unseen", "seeded")).expect_ok();
        stage.admin.create(&json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "unseen", "namespace": "acme"},
            "spec": {"restartPolicy": "Never", "containers": [container], "volumes": volumes},
        })).expect_ok();
        stage
            .admin
            .wait_until("pod unseen -n acme", "its end", |it| it["status"]["phase"] == "Succeeded");

        let (volume, handle) = stage.volume_of("acme", "unseen");
        let directory = stage.disks().join("volumes").join(&handle).join("data");
        disks::write(&directory, &[1].into());
        stage.admin.kubectl("delete pod/unseen pvc/unseen -n acme --wait=false").expect_ok();
        stage.admin.wait_until("pod unseen -n acme", "its deletion", Value::is_null);
        std::thread::sleep(Duration::from_secs(2));

        self.set_operator(true);
        let admin = &self.stage().admin;
        admin.wait_until(&format!("pv {volume}"), "no PVC", |it| it["status"]["phase"] != "Bound");
        let is_kept = self.setup.bin || self.setup.retains;
        eventually("the fate of the disk", || directory.exists() == is_kept);
        assert!(!is_kept || disks::read(&directory) == [1].into());
        assert!(
            !is_kept
                || admin.get(&format!("pv {volume}"))["spec"]["persistentVolumeReclaimPolicy"]
                    == "Retain"
        );
        self.others.insert(handle);
    }

    fn replace_disk(&mut self) {
        let (name, command) = (self.new_name("static"), "delete pv acme-static --ignore-not-found");
        // The guard protects a volume that Reprieve has kept.
        if !self.stage().admin.kubectl(command).ok {
            self.stage().without_guard("reprieve-kept-volumes", command);
        }
        self.static_disk = Some((name.clone(), create_static_volume(self.stage(), "acme", &name)));
    }

    fn create_claim(&mut self) {
        if self.setup.is_static {
            self.replace_disk();
        }
        let class = if self.setup.is_static { "" } else { "seeded" };
        self.stage().admin.create(&claim("acme", "files", class)).expect_ok();
    }

    fn delete_claim(&self, is_in_use: bool) {
        let (stage, admin) = (self.stage(), &self.stage().admin);
        if is_in_use {
            let volume = stage.volume_of("acme", "files").0;
            admin.kubectl("delete pvc files -n acme --wait=false").expect_ok();
            admin.wait_until(&format!("pv {volume}"), "to be retained", |live| {
                live["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
            });
        }
        scale_files(stage, "acme", false);
        admin.kubectl("delete pvc files -n acme --ignore-not-found").expect_ok();
    }

    fn back_up(&mut self) {
        let name = self.new_name("backup");
        let until =
            (chrono::Utc::now() + chrono::TimeDelta::seconds(5)).format("%FT%TZ").to_string();
        let spec = json!({"siteRef": {"name": "acme"}, "keepUntilTime": until});
        let backup = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name}, "spec": spec});
        self.stage().admin.create(&backup).expect_ok();
        eprintln!("    {}", condition(&self.stage().ended_backup(&name), "Succeeded"));
    }

    fn store(&self) -> Store {
        wait(self.stage().store())
    }

    fn entries(&self) -> Vec<CatalogueEntry> {
        wait(self.store().backups_of(ID)).expect("read the catalogue")
    }

    /// The operator sweeps only every six hours, so this process runs the same code.
    fn expire(&self) {
        std::thread::sleep(Duration::from_secs(6));
        wait(wait(self.stage().housekeeper()).run_after_days(0));
    }

    /// The window cannot be shortened for a volume that is in the bin, so this orders the release.
    fn empty_bin(&self) {
        let admin = crate::plugin::PluginUser(self.stage().sandbox.admin_kubeconfig());
        for volume in elements(&self.stage().admin.get("pv")["items"]) {
            let record = text(&volume["metadata"]["annotations"]["reprieve.dev/former"]);
            if volume["status"]["phase"] == "Released" && record.contains(r#"["bin"]"#) {
                let name = text(&volume["metadata"]["name"]);
                admin.expect_line(&format!("bin empty acme --volume={name} --yes"), 0, &[]);
            }
        }
    }

    fn damage_pack(&self) {
        let Some(copy) = self.entries().into_iter().flat_map(|it| it.data).next_back() else {
            return;
        };
        let packs = self.stage().bucket().join("data").join(ID).join(copy.generation).join("data");
        flip_bit(&packs);
    }

    /// Waits until Kubernetes and the operator have nothing left to do. Returns the PVC, or null.
    fn settle(&self) -> Value {
        let (stage, admin) = (self.stage(), &self.stage().admin);
        admin.wait_until("backups", "their end", |list| {
            elements(&list["items"]).iter().all(|it| it["status"]["completionTime"].is_string())
        });
        let claim = admin.wait_until("pvc files -n acme", "its volume", |live| {
            let may_wait = self.setup.waits_for_pod && live["spec"]["volumeName"].is_null();
            live.is_null() || live["status"]["phase"] == "Bound" || may_wait
        });
        admin.wait_until("pv", "to be reclaimed", |list| {
            elements(&list["items"]).iter().all(|it| {
                let is_bound = it["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"];
                it["spec"]["claimRef"]["uid"].is_null()
                    || it["status"]["phase"] == if is_bound { "Bound" } else { "Released" }
                        && (is_bound || it["spec"]["persistentVolumeReclaimPolicy"] == "Retain")
            })
        });
        stage.expect_only_tenant_volumes(&self.abandoned);
        claim
    }

    fn directories(&self) -> BTreeMap<String, PathBuf> {
        let directory = |handle: String| {
            (handle.clone(), self.stage().disks().join("volumes").join(handle).join("data"))
        };
        self.stage()
            .stored("volumes")
            .into_iter()
            .filter(|it| !self.others.contains(it))
            .map(directory)
            .chain(self.static_disk.clone())
            .collect()
    }

    fn content(&self, claim: &Value) -> Claim {
        let (stage, admin) = (self.stage(), &self.stage().admin);
        if claim["status"]["phase"] == "Bound" {
            let own = self.static_disk.as_ref().map(|(name, _)| name.clone());
            let disk = own.unwrap_or_else(|| stage.volume_of("acme", "files").1);
            return Claim { files: disks::read(&self.directories()[&disk]), disk: Some(disk) };
        }
        let Some(snapshot) = claim["spec"]["dataSource"]["name"].as_str() else {
            return Claim::default();
        };
        let content = admin.get(&format!("volumesnapshot {snapshot} -n acme"))["status"]["boundVolumeSnapshotContentName"].take();
        let handle = admin.get(&format!("volumesnapshotcontent {}", text(&content)))["status"]["snapshotHandle"].take();
        Claim {
            disk: None,
            files: disks::read(&stage.disks().join("snapshots").join(text(&handle)).join("data")),
        }
    }

    /// Checks that only the backups and a waiting PVC have snapshots. [`System::see`] checks the volumes.
    pub fn expect_no_leak(&self) {
        let (stage, claim) = (self.stage(), self.settle());
        let is_waiting = claim["status"]["phase"] == "Pending";
        stage.admin.wait_until("volumesnapshots -A", "none", |list| {
            elements(&list["items"]).len() <= usize::from(is_waiting)
        });
        let entries = self.entries();
        let mut known: BTreeSet<_> = entries
            .iter()
            .flat_map(CatalogueEntry::own_snapshots)
            .map(|it| it.handle.clone())
            .collect();
        known.extend(self.abandoned.clone());
        eventually("the deletion of other snapshots", || {
            stage.stored("snapshots").difference(&known).count() <= usize::from(is_waiting)
        });
    }

    /// Ends the tenant, unless it is lost. The record must name whatever still has one of its files.
    pub fn expect_complete_erasure(&self) {
        let stage = self.stage();
        let site = stage.admin.try_get("site acme").unwrap_or_default();
        if site["status"]["state"] == "Active" && self.settle().is_object() {
            stage.purge("last", &["acme"]);
        } else if wait(self.store().purged_site(ID))
            .expect("the ledger")
            .is_none_or(|it| it.doubt.is_some())
        {
            return eprintln!("no erasure, because the sequence has ended with a lost tenant");
        }

        let volumes = stage.admin.get("pv");
        let later = wait(stage.housekeeper());
        let named = wait(stage.erase("acme", &later)).not_erased.join("\n");
        let is_named = |directory: PathBuf, handle: &str| {
            let volume = elements(&volumes["items"])
                .iter()
                .find(|it| it["spec"]["csi"]["volumeHandle"] == handle);
            let source = fs::read_to_string(directory.join("source")).unwrap_or_default();
            disks::read(&directory.join("data")).is_empty()
                || named.contains(handle)
                || volume.is_some_and(|it| named.contains(text(&it["metadata"]["name"])))
                || named.contains(&format!("a snapshot of the volume {source}"))
        };

        for kind in ["volumes", "snapshots"] {
            for handle in stage.stored(kind) {
                let directory = stage.disks().join(kind).join(&handle);
                assert!(is_named(directory, &handle), "{kind}/{handle} is not in:\n{named}");
            }
        }
    }
}

impl System for Node {
    fn apply(&mut self, event: &Event) {
        eprintln!("{} {event:?}", chrono::Utc::now().format("%T"));
        match event {
            Event::Write(files) => {
                let disk = self.content(&self.settle()).disk.expect("a running Pod has a disk");
                disks::write(&self.directories()[&disk], files);
            }
            Event::BackUp => self.back_up(),
            Event::Scale { runs } => scale_files(self.stage(), "acme", *runs),
            Event::DeleteClaim { is_in_use } => self.delete_claim(*is_in_use),
            Event::CreateClaim => self.create_claim(),
            Event::ReplaceDisk => self.replace_disk(),
            Event::LoseNamespace => {
                self.stage().lose_namespaces(&["acme"]);
                self.stage().admin.wait_until("namespace acme", "its deletion", Value::is_null);
            }
            Event::LoseCluster { with_storage } => self.lose_cluster(*with_storage),
            Event::Purge => {
                let name = self.new_name("purge");
                self.stage().purge(&name, &["acme"]);
            }
            Event::ExpireBin => self.empty_bin(),
            Event::Expire => self.expire(),
            Event::StopOperator => self.outlive_absence(),
            Event::DamagePack => self.damage_pack(),
        }
    }

    fn recover(&mut self, request: Request, is_dry_run: bool) -> Outcome {
        let mut line = match request.is_rollback {
            true => format!("rollback {ID} --claim=acme/files"),
            false => format!("restore site {ID} --include-purged"),
        };
        line += if is_dry_run { " --dry-run" } else { " --yes" };
        if request.from != DataSource::Best {
            line += &format!(" --from={:?}", request.from).to_lowercase();
        } else if !request.is_rollback {
            line += " --attach-disks";
        }
        line.extend(request.at.map(|at| format!(" --at={at}")));
        eprintln!("{} {line}", chrono::Utc::now().format("%T"));
        let args: Vec<&str> = line.split(' ').chain(["-o=json"]).collect();
        let output = self.stage().restorer.output(&args);
        let mut printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let is_verified = match printed["metadata"]["name"].as_str().filter(|_| !is_dry_run) {
            Some(name) => {
                printed =
                    self.stage().admin.wait_until(&format!("restore {name}"), "its end", |live| {
                        live["status"]["completionTime"].is_string()
                    });
                // The model scales its tenant to zero, and judges only the data.
                let failures = elements(&printed["status"]["failures"]);
                let is_only_down =
                    !failures.is_empty() && failures.iter().all(|it| it["reason"] == "TenantDown");
                condition(&printed, "Verified").starts_with("True") || is_only_down
            }
            None => output.status.success(),
        };
        let status = printed.get("status").unwrap_or(&printed);
        let result: Option<ClaimResult> =
            serde_json::from_value(status["volumes"][0].clone()).expect("a result");
        let why = format!("{} {}", status["failures"], String::from_utf8_lossy(&output.stderr));
        let outcome = if is_verified { Ok(result) } else { Err(why) };
        eprintln!("    {outcome:?}");
        outcome
    }

    fn see(&mut self) -> Seen {
        let claim = self.settle();
        let deployment = self.stage().admin.try_get("deployment files -n acme").unwrap_or_default();
        Seen {
            claim: claim.is_object().then(|| self.content(&claim)),
            runs: deployment["spec"]["replicas"] == 1,
            disks: self
                .directories()
                .into_iter()
                .map(|(name, path)| (name, disks::read(&path)))
                .collect(),
            backups: self.entries().iter().map(|it| (it.time, !it.failed.is_empty())).collect(),
        }
    }
}
