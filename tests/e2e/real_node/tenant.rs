//! The tenants of the real node: a database with a writing client, and a Pod with one file.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::stage::{Stage, eventually};
use crate::support::user::CommandResult;

pub type Rows = BTreeSet<String>;

/// A Site with the PostgreSQL App of the demo.
pub struct Database<'a> {
    pub stage: &'a Stage,
    pub site: &'a str,
}

impl<'a> Database<'a> {
    pub const CLAIM: &'static str = "data-db-0";

    /// Creates the Sites and returns when their clients have committed rows.
    pub fn create<const N: usize>(stage: &'a Stage, sites: [&'a str; N]) -> [Self; N] {
        for site in sites {
            stage.create_site(site, &json!({}));
            stage.admin.set_up(
                &include_str!("../../../src/sandbox/demo/postgres.yaml").replace("acme", site),
            );
        }
        sites.map(|site| {
            let tenant = Self { stage, site };
            tenant.wait_until_up();
            stage.admin.wait_for_claim(site, Self::CLAIM);
            tenant.sql("create table orders (id text primary key)").expect_ok();
            tenant.wait_for_writes();
            tenant
        })
    }

    pub fn sql(&self, statement: &str) -> CommandResult {
        let run = || {
            self.stage
                .admin
                .run(&["exec", "-n", self.site, "db-0", "--", "psql", "-Atc", statement], "")
        };
        // The sandbox's driver pauses the container during a snapshot. The statement has not run then.
        (0..100).map(|_| run()).find(|it| !it.err.contains("paused container")).unwrap_or_else(run)
    }

    pub fn wait_until_up(&self) {
        self.stage.admin.wait_until(&format!("pod db-0 -n {}", self.site), "ready", |live| {
            live["status"]["containerStatuses"][0]["ready"] == true
                && live["metadata"]["deletionTimestamp"].is_null()
        });
    }

    /// Returns the rows that the database has confirmed to the client in this cluster.
    pub fn committed(&self) -> Rows {
        let ledger = fs::read_to_string(self.stage.sandbox.dir().join("ledger").join(self.site));
        ledger
            .unwrap_or_default()
            .split_inclusive('\n')
            .filter_map(|line| line.strip_suffix('\n'))
            .map(str::to_owned)
            .collect()
    }

    /// Waits for a few more commits, and returns those that began after the call.
    pub fn wait_for_writes(&self) -> Rows {
        let count = self.committed().len();
        eventually("a commit", || self.committed().len() > count);
        let before = self.committed();
        eventually("more commits", || self.committed().len() >= before.len() + 5);
        &self.committed() - &before
    }

    pub fn rows(&self) -> Rows {
        self.sql("select id from orders").expect_ok().lines().map(str::to_owned).collect()
    }

    /// Asserts that the database has every row of `present`, and none of `absent`.
    #[track_caller]
    pub fn expect_rows(&self, present: &Rows, absent: &Rows) {
        assert!(!present.is_empty(), "the test has no rows to look for");
        let rows = self.rows();
        let (lost, extra) = (present.difference(&rows).count(), absent.intersection(&rows).count());
        assert_eq!(
            (lost, extra),
            (0, 0),
            "{}: (lost, unexpected) of {} committed rows",
            self.site,
            present.len()
        );
        eprintln!("         {}: all {} rows are there", self.site, present.len());
    }

    pub fn volume(&self) -> (String, String) {
        self.stage.volume_of(self.site, Self::CLAIM)
    }
}

pub fn claim(site: &str, name: &str, class: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": site},
        "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
    })
}

/// Creates the PVC `files` in a Site, and a Deployment that mounts it. Writes `text` to its file.
pub fn create_files(stage: &Stage, site: &str, class: &str, text: &str) {
    stage.admin.create(&claim(site, "files", class)).expect_ok();
    mount(stage, site, "files");
    in_files(stage, site, &format!("echo {text} > /files/text"));
}

/// Creates a Deployment with the name of a PVC, which it mounts at `/files`. Returns when it is ready.
pub fn mount(stage: &Stage, site: &str, name: &str) {
    mount_all(stage, site, &[name]);
}

/// Like [`mount`] for the first PVC. Each other one is mounted under its name.
pub fn mount_all(stage: &Stage, site: &str, claims: &[&str]) {
    let name = claims[0];
    let volumes =
        claims.iter().map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}}));
    let mounts = claims.iter().map(|it| json!({"name": it, "mountPath": format!("/{}", if *it == name { "files" } else { it })}));
    let pod = json!({
        "terminationGracePeriodSeconds": 1, "securityContext": {"fsGroup": 999},
        "volumes": Vec::from_iter(volumes),
        "containers": [{
            "name": "app", "image": "postgres:sandbox", "command": ["sleep", "1000000"],
            "volumeMounts": Vec::from_iter(mounts),
        }],
    });
    let labels = json!({"app": name});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": site},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    });
    stage.admin.create(&deployment).expect_ok();
    stage.admin.wait_until(&format!("deployment {name} -n {site}"), "ready", |live| {
        live["status"]["readyReplicas"] == 1
    });
    claims.iter().for_each(|claim| stage.admin.wait_for_claim(site, claim));
}

/// Scales the Deployment of [`create_files`] to one Pod or none, and waits for that.
pub fn scale_files(stage: &Stage, site: &str, runs: bool) {
    let command = format!("scale deployment files -n {site} --replicas={}", u8::from(runs));
    stage.admin.kubectl(&command).expect_ok();
    stage.admin.wait_until(&format!("pods -l app=files -n {site}"), "the Pods to follow", |list| {
        let is_ready = list["items"][0]["status"]["containerStatuses"][0]["ready"] == true;
        if runs { is_ready } else { list["items"] == json!([]) }
    });
}

/// Creates a PersistentVolume that is reserved for the PVC `files` of a Site. Its disk is this directory of the
/// ledger, whose path is returned.
pub fn create_static_volume(stage: &Stage, site: &str, disk: &str) -> PathBuf {
    let path = stage.sandbox.dir().join("ledger").join(disk);
    fs::create_dir_all(&path).expect("create the disk");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).expect("open it to the Pods");
    let spec = json!({
        "capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], "claimRef": {"namespace": site, "name": "files"},
        "hostPath": {"path": format!("/run/node/sandbox/ledger/{disk}")},
    });
    let metadata = json!({"name": format!("{site}-static")});
    stage.admin.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})).expect_ok();
    path
}

/// Runs a shell command in the Pod of [`create_files`], and returns its output.
pub fn in_files(stage: &Stage, site: &str, command: &str) -> String {
    stage
        .admin
        .run(&["exec", "-n", site, "deployment/files", "--", "sh", "-c", command], "")
        .expect_ok()
        .trim()
        .to_owned()
}
