//! A tenant with a CloudNativePG database, and the check that ends each of its recoveries.

use std::cell::Cell;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::plugin::printed_rebuilds;
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{Database, Rows, in_files};
use crate::support::checks::{elements, text};
use crate::support::user::CommandResult;

/// Deploys manifests as the tenant's tool does, and panics if that fails.
type Deploy<'a> = Box<dyn Fn(&str) + 'a>;

pub struct Tenant<'a> {
    pub stage: &'a Stage,
    pub site: &'a str,
    deploy: Deploy<'a>,
    version: Cell<u32>,
}

impl<'a> Tenant<'a> {
    /// Creates a tenant that is deployed with a server-side apply.
    pub fn applied(stage: &'a Stage, site: &'a str) -> Self {
        Self::create(stage, site, |manifests| _ = stage.admin.apply(manifests).expect_ok())
    }

    /// Creates the Site and its objects, and returns once its client is writing.
    pub fn create(stage: &'a Stage, site: &'a str, deploy: impl Fn(&str) + 'a) -> Self {
        let tenant = Self { stage, site, deploy: Box::new(deploy), version: Cell::new(1) };
        stage.create_site(site, &json!({}));
        tenant.deploy();
        tenant.wait_until_healthy();
        for claim in elements(&tenant.get("pvc")["items"]) {
            stage.admin.wait_for_claim(site, text(&claim["metadata"]["name"]));
        }

        eventually("the table", || tenant.sql("db-rw", "create table orders (id text)").ok);
        in_files(stage, site, "echo first > /files/text");
        tenant.client().wait_for_writes();
        tenant
    }

    pub fn deploy(&self) {
        let manifests = include_str!("tenant.yaml").replace("TENANT", self.site);
        (self.deploy)(&manifests.replace("VERSION", &self.version.get().to_string()));
    }

    pub fn client(&self) -> Database<'a> {
        Database { stage: self.stage, site: self.site }
    }

    #[track_caller]
    pub fn kubectl(&self, line: &str) {
        self.stage.admin.kubectl(&format!("{line} -n {}", self.site)).expect_ok();
    }

    #[track_caller]
    pub fn get(&self, what: &str) -> Value {
        self.stage.admin.get(&format!("{what} -n {}", self.site))
    }

    #[track_caller]
    pub fn wait_until(&self, what: &str, expected: &str, holds: impl Fn(&Value) -> bool) {
        let what = format!("{what} -n {}", self.site);
        self.stage.admin.wait_until(&what, expected, holds);
    }

    #[track_caller]
    pub fn wait_until_healthy(&self) {
        self.wait_until("pods -l cnpg.io/podRole=instance", "two ready Pods", |list| {
            let is_ready = |pod: &&Value| {
                pod["status"]["containerStatuses"][0]["ready"] == true
                    && pod["metadata"]["deletionTimestamp"].is_null()
            };
            elements(&list["items"]).iter().filter(is_ready).count() == 2
        });
        self.wait_until("cluster db", "healthy", |live| {
            live["status"]["phase"] == "Cluster in healthy state"
        });
    }

    pub fn wait_until_database_is_gone(&self) {
        self.wait_until("pvc -l cnpg.io/cluster=db", "none", |list| list["items"] == json!([]));
    }

    /// Does what `kubectl cnpg promote` does, while the client pauses. The switchover itself would
    /// lose rows if replication timed out during it, which takes a stall of five seconds.
    pub fn switch_to(&self, instance: &str) {
        let pause = "lock table orders; revoke insert on orders from app";
        eventually("a pause of the client", || self.sql("db-rw", pause).ok);
        let rows = self.rows("db-rw");
        eventually("every row on the replica", || self.rows("db-ro") == rows);
        let now = chrono::Utc::now().format("%FT%T%.6fZ").to_string();
        let patch = json!({"status": {
            "targetPrimary": instance, "targetPrimaryTimestamp": now, "phase": "Switchover in progress",
        }});
        let command =
            format!("patch cluster db -n {} --subresource=status --type=merge", self.site);
        let command = format!("{command} --patch-file=/dev/stdin");
        self.stage.admin.with_input(&command, &patch.to_string()).expect_ok();

        self.wait_until("cluster db", instance, |live| {
            live["status"]["currentPrimary"] == instance
        });
        self.wait_until_healthy();
        let resume = "grant insert on orders to app";
        eventually("the end of the pause", || self.sql("db-rw", resume).ok);
        self.client().wait_for_writes();
        self.expect_rows(&self.client().committed(), "the switchover");
    }

    pub fn rebuild_as_printed(&self, output: &str) {
        for command in printed_rebuilds(output) {
            self.stage.admin.kubectl(&command).expect_ok();
        }
    }

    /// Returns the command that undoes what happens in this Site from now on.
    pub fn undo_from_now(&self) -> String {
        std::thread::sleep(Duration::from_millis(1100));
        format!("undo --site={} --since={}", self.site, chrono::Utc::now().format("%FT%TZ"))
    }

    /// Runs the plugin with the role `reprieve-restorer`.
    #[track_caller]
    pub fn reprieve(&self, line: &str, code: i32, fragments: &[&str]) -> String {
        let output = self.stage.restorer.expect_line(line, code, fragments);
        eprintln!("$ kubectl reprieve {line}\n{output}");
        output
    }

    /// Logs in to a Service with the password that the tenant's Secret has now.
    pub fn sql(&self, service: &str, statement: &str) -> CommandResult {
        let secret = self.get("secret db-app");
        let password = STANDARD.decode(text(&secret["data"]["password"])).expect("base64");
        let password = String::from_utf8_lossy(&password);
        let login = format!("host={service} user=app password={password} connect_timeout=5");

        let exec = ["exec", "-n", self.site, "deployment/files", "--"];
        self.stage.admin.run(&[&exec[..], &["psql", &login, "-Atc", statement]].concat(), "")
    }

    pub fn rows(&self, service: &str) -> Rows {
        let mut rows = Rows::new();
        eventually(&format!("a login to {service} with the tenant's Secret"), || {
            let result = self.sql(service, "select id from orders");
            rows = result.out.lines().map(str::to_owned).collect();
            result.ok || result.err.contains("does not exist")
        });
        rows
    }

    #[track_caller]
    fn expect_rows(&self, acknowledged: &Rows, step: &str) {
        assert!(!acknowledged.is_empty(), "the client has written nothing");
        let lost = acknowledged - &self.rows("db-rw");
        assert!(
            lost.is_empty(),
            "lost {} of {} rows in {step}, such as {:?}",
            lost.len(),
            acknowledged.len(),
            lost.first()
        );
    }

    /// Checks that the tenant has all its data, and that its ordinary work goes on.
    #[track_caller]
    pub fn expect_recovered(&self) {
        self.expect_recovered_with(&self.client().committed());
    }

    /// Like [`Self::expect_recovered`], for a recovery that promises only these rows.
    #[track_caller]
    pub fn expect_recovered_with(&self, acknowledged: &Rows) {
        self.expect_rows(acknowledged, "the recovery");
        assert_eq!(in_files(self.stage, self.site, "cat /files/text"), "first");

        let new = self.client().wait_for_writes();
        eventually("the new rows on the replica", || self.rows("db-ro").is_superset(&new));

        self.version.update(|version| version + 1);
        let version = self.version.get();
        self.deploy();
        eventually("the changed setting", || {
            self.sql("db-rw", "show work_mem").out.trim() == format!("{version}MB")
        });

        self.stage.back_up(self.site, &format!("{}-{version}", self.site));
        eprintln!("         {}: all {} rows are there", self.site, acknowledged.len());
    }
}

/// Shows what CloudNativePG made of a failed recovery.
impl Drop for Tenant<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in [
                "get cluster,pods,pvc,jobs",
                "get restores,cluster -o jsonpath={.items[*].status.conditions[*].message}",
                "logs -l cnpg.io/podRole=instance --tail=3",
                "logs deployment/client --tail=3",
            ] {
                eprintln!("{}", self.stage.admin.kubectl(&format!("{line} -n {}", self.site)).out);
            }
        }
    }
}
