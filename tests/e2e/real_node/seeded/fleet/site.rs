//! Acts on one Site as its users do, and reads its disks in the storage system.

use std::cell::Cell;
use std::path::PathBuf;

use parking_lot::RwLock;
use serde_json::{Value, json};

use super::oracle::Content;
use crate::real_node::seeded::disks;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{claim, mount_all};
use crate::support::checks::{elements, text};
use crate::support::user::{WAIT_TIMEOUT, condition};

pub const CLAIMS: [&str; 2] = ["files", "wal"];

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Whether backups keep snapshots, in addition to the copies in the store.
    pub snapshots: bool,
    pub retains: bool,
    /// Whether the recycle bin is on.
    pub bin: bool,
    pub waits_for_pod: bool,
}

pub struct Site<'a> {
    pub stage: &'a Stage,
    /// Locked for writing while a policy of the guard is removed, which would cancel a deletion, and during a freeze.
    pub guard: &'a RwLock<()>,
    pub name: String,
    pub setup: Setup,
    last_id: Cell<u32>,
}

/// What the plugin has told its user.
pub struct Answer {
    pub is_success: bool,
    pub text: String,
}

/// The directories of a Site's two volumes, and the files that they had when they were read.
#[derive(Clone, Debug)]
pub struct Disks {
    pub paths: [PathBuf; 2],
    pub content: Content,
}

impl Disks {
    pub fn read(paths: [PathBuf; 2]) -> Self {
        Self { content: paths.each_ref().map(|it| disks::read(it)), paths }
    }

    pub fn write(&self) {
        self.paths.iter().zip(&self.content).for_each(|(path, files)| disks::write(path, files));
    }
}

impl<'a> Site<'a> {
    pub fn create(stage: &'a Stage, guard: &'a RwLock<()>, seed: u64, setup: Setup) -> Self {
        let name = format!("seed{seed}");
        let class = json!({
            "reclaimPolicy": if setup.retains { "Retain" } else { "Delete" },
            "volumeBindingMode": if setup.waits_for_pod { "WaitForFirstConsumer" } else { "Immediate" },
        });
        stage.create_class(&name, class);
        let mut policy = stage.admin.get("deletionpolicy default");
        policy["metadata"] = json!({"name": name});
        policy["spec"]["recycleBin"] =
            if setup.bin { json!({}) } else { json!({"keepSeconds": 0}) };
        stage.admin.create(&policy).expect_ok();
        stage.create_site(&name, &json!({"data": {"snapshots": setup.snapshots, "store": true}, "policyRef": {"name": name}}));
        for pvc in CLAIMS {
            stage.admin.create(&claim(&name, pvc, &name)).expect_ok();
        }
        mount_all(stage, &name, &CLAIMS);
        let site = Self { stage, guard, name, setup, last_id: Cell::new(0) };
        site.log(&format!("{setup:?}"));
        site
    }

    pub fn log(&self, line: &str) {
        eprintln!("{} {}: {line}", chrono::Utc::now().format("%T"), self.name);
    }

    fn new_name(&self) -> String {
        format!("{}-{}", self.name, self.last_id.replace(self.last_id.get() + 1))
    }

    pub fn disks(&self) -> Disks {
        let volumes = self.stage.disks().join("volumes");
        Disks::read(
            CLAIMS.map(|it| volumes.join(self.stage.volume_of(&self.name, it).1).join("data")),
        )
    }

    pub fn create_workload(&self) {
        mount_all(self.stage, &self.name, &CLAIMS);
    }

    pub fn set_controlled(&self, is_controlled: bool) {
        let Self { stage, name, .. } = self;
        let uid =
            stage.admin.get(&format!("serviceaccount default -n {name}"))["metadata"]["uid"].take();
        let owner = json!({"apiVersion": "v1", "kind": "ServiceAccount", "name": "default", "uid": uid, "controller": true});
        let patch = json!({"metadata": {"ownerReferences": is_controlled.then_some([owner])}});
        stage
            .admin
            .kubectl(&format!("patch deployment files -n {name} --type=merge -p {patch}"))
            .expect_ok();
    }

    pub fn has_workload(&self) -> bool {
        self.stage.admin.try_get(&format!("deployment files -n {}", self.name)).is_ok()
    }

    /// Whether the kubelet reports a ready Pod.
    pub fn runs(&self) -> bool {
        let pods = self.stage.admin.get(&format!("pods -n {}", self.name));
        elements(&pods["items"]).iter().any(|it| {
            it["status"]["containerStatuses"][0]["ready"] == true
                && it["metadata"]["deletionTimestamp"].is_null()
        })
    }

    /// Deletes all objects of these kinds, and waits until their Pods are gone.
    pub fn delete(&self, kinds: &str) {
        self.stage.admin.kubectl(&format!("delete {kinds} --all -n {}", self.name)).expect_ok();
        self.stage.admin.wait_until(&format!("pods -n {}", self.name), "none", |list| {
            list["items"] == json!([])
        });
    }

    pub fn terminate_claims(&self) {
        self.stage
            .admin
            .kubectl(&format!("delete pvc --all --wait=false -n {}", self.name))
            .expect_ok();
    }

    pub fn lose_namespace(&self) {
        // Reprieve retains the volume of a PVC that is deleted while it is in use, if it is quick enough.
        self.delete("deployment");
        let guard = self.guard.write();
        self.stage.lose_namespaces(&[&self.name]);
        drop(guard);
        self.stage.admin.wait_until(
            &format!("namespace {}", self.name),
            "its deletion",
            Value::is_null,
        );
    }

    pub fn purge(&self) {
        let _guard = self.guard.read();
        let (stage, request) = (self.stage, self.new_name());
        stage.request(&request, &[&self.name]);
        stage.admin.wait_for_state(&request, "AwaitingApproval");
        stage.approve(&request);
        // Its two backups share the movers with all other Sites, which takes longer than the usual wait.
        stage.admin.wait_until_within(
            2 * WAIT_TIMEOUT,
            &format!("dreq {request}"),
            "its end",
            |it| it["status"]["state"] == "Completed",
        );
    }

    pub fn start_backup(&self) {
        self.stage.start_backup(&self.name, &self.new_name());
    }

    /// Takes a backup, and returns its report of a loss.
    pub fn back_up(&self) -> (String, String) {
        let backup = self.stage.back_up(&self.name, &self.new_name());
        assert!(condition(&backup, "DataStored").starts_with("True"), "{backup}");
        let listed = self.stage.restorer.output(&["backup", "ls", &self.name, "--store", "-ojson"]);
        let listed: serde_json::Value = serde_json::from_slice(&listed.stdout).expect("a list");
        let own =
            elements(&listed["backups"]).iter().find(|it| it["name"] == backup["metadata"]["name"]);
        (text(&own.expect("its entry")["time"]).to_owned(), condition(&backup, "LossDetected"))
    }

    /// Runs the automatic checks, and waits for the backups that Reprieve has started by itself.
    pub fn settle(&self) {
        crate::support::checks::after_command(self.stage.sandbox.dir());
        let fenced = self
            .stage
            .admin
            .get(&format!("namespaces -l reprieve.dev/fenced,reprieve.dev/site={}", self.name));
        assert_eq!(fenced["items"], json!([]), "a fence was left behind");
        self.stage.admin.wait_until(
            "backups",
            &format!("the end of those of {}", self.name),
            |list| {
                let mut own = elements(&list["items"])
                    .iter()
                    .filter(|it| text(&it["spec"]["siteRef"]["name"]) == self.name);
                own.all(|it| it["status"]["completionTime"].is_string())
            },
        );
    }

    /// Runs the plugin with the role `reprieve-restorer`.
    pub fn plugin(&self, line: &str) -> Answer {
        run_plugin(self.stage, &self.name, line)
    }

    /// Runs two commands at the same time.
    pub fn plugins(&self, lines: [&str; 2]) -> [Answer; 2] {
        let (stage, name) = (self.stage, &self.name);
        std::thread::scope(|scope| {
            let threads = lines.map(|line| scope.spawn(move || run_plugin(stage, name, line)));
            threads.map(|it| it.join().expect("the plugin runs"))
        })
    }
}

fn run_plugin(stage: &Stage, site: &str, line: &str) -> Answer {
    let run = |line: &str| stage.restorer.output(&Vec::from_iter(line.split_whitespace()));
    // A tenant without a symptom needs the digest of a dry run.
    let plan = line.starts_with("undo ").then(|| run(&line.replace("--yes", "--dry-run")).stdout);
    let plan = String::from_utf8(plan.unwrap_or_default()).expect("text");
    let digest = plan.split_once("--confirm ").and_then(|it| it.1.split_whitespace().next());
    let output = run(&digest.map_or(line.to_owned(), |it| format!("{line} --confirm={it}")));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    eprintln!("         {site}: {line}: {}", output.status);
    let is_success = output.status.success() || only_asks_for_a_check(stage, &text);
    Answer { is_success, text: format!("{site}: {line}\n{text}") }
}

/// The Pod has two PVCs, so a recovery from a backup in use does all its work and then exits with 3.
fn only_asks_for_a_check(stage: &Stage, output: &str) -> bool {
    let words = Vec::from_iter(output.split(|it: char| !it.is_alphanumeric() && it != '-'));
    let all = stage.admin.get("restores");
    let named =
        elements(&all["items"]).iter().filter(|it| words.contains(&text(&it["metadata"]["name"])));
    let failures = Vec::from_iter(named.flat_map(|it| elements(&it["status"]["failures"])));
    Vec::from_iter(output.split_whitespace()).join(" ").contains("may not fit each other")
        && !failures.is_empty()
        && failures.iter().all(|it| it["reason"] == "SavedSeparately")
}
