//! The tenants of the real node: a database with a writing client, and a Pod with one file.

use std::collections::BTreeSet;
use std::fs;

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
            tenant.sql("create table orders (id text primary key)").expect_ok();
            tenant.wait_for_writes();
            tenant
        })
    }

    pub fn sql(&self, statement: &str) -> CommandResult {
        self.stage
            .admin
            .run(&["exec", "-n", self.site, "db-0", "--", "psql", "-Atc", statement], "")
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
    let pod = json!({
        "terminationGracePeriodSeconds": 1, "securityContext": {"fsGroup": 999},
        "volumes": [{"name": "files", "persistentVolumeClaim": {"claimName": "files"}}],
        "containers": [{
            "name": "app", "image": "postgres:sandbox", "command": ["sleep", "1000000"],
            "volumeMounts": [{"name": "files", "mountPath": "/files"}],
        }],
    });
    let labels = json!({"app": "files"});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "files", "namespace": site},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    });
    stage.admin.create(&deployment).expect_ok();
    stage.admin.wait_until(&format!("deployment files -n {site}"), "ready", |live| {
        live["status"]["readyReplicas"] == 1
    });
    in_files(stage, site, &format!("echo {text} > /files/text"));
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
