//! The Site `acme` with one release of the chart, its client, and the writes that it must have.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use reprieve::sandbox::RealNode;
use serde_json::{Value, json};

use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{Database, Rows};
use crate::support::checks::{elements, text};
use crate::support::user::{WAIT_TIMEOUT, condition};
use crate::tools::{image_root, run_checked};

pub const FILES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/real_node/controllers/replicated");

/// Starts a node with the databases' image, and installs Reprieve with these extra arguments.
pub async fn start(helm_args: &[&str]) -> Option<Stage> {
    let mut node = RealNode::default();
    crate::tools::prerequisites::real_node(&node)?;
    node.add_root_image("databases", image_root("databases", &[]).expect("unpack the databases"));

    let stage = Stage::on(node).await?;
    stage.install(helm_args).await;
    // Automatic backups would cost time, and compete with those that the cases take.
    stage
        .patch("deletionpolicy/default", r#"{"spec": {"backupOnChange": {"intervalSeconds": 0}}}"#);
    stage.sandbox.wait_for_journal().await.expect("the journal starts");
    Some(stage)
}

/// Repeats an expensive attempt until it succeeds. A timeout reports the last error.
#[track_caller]
pub fn retry<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(started.elapsed() < WAIT_TIMEOUT, "{what}: timed out: {error}"),
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

pub struct Tenant<'a> {
    pub stage: &'a Stage,
    program: &'static str,
    /// The names of the Pods that must run.
    pub members: Vec<&'static str>,
    /// The acknowledged writes that a rollback was meant to leave behind.
    given_up: RefCell<Rows>,
}

impl<'a> Tenant<'a> {
    pub fn create(stage: &'a Stage, program: &'static str, members: &[&'static str]) -> Self {
        let tenant =
            Self { stage, program, members: members.to_vec(), given_up: RefCell::default() };
        stage.create_site("acme", &json!({}));
        tenant.deploy(&[]);
        tenant.wait_until_ready();
        tenant.start_client();
        tenant.expect_serving("the installation");
        tenant
    }

    fn start_client(&self) {
        let scripts = format!("--from-file={FILES}/client");
        self.stage.admin.run(&["create", "configmap", "client", &scripts], "").expect_ok();
        let pod = include_str!("client/pod.yaml")
            .replace("<program>", self.program)
            .replace("<password>", &self.password());
        self.stage.admin.apply(&pod).expect_ok();
    }

    /// Runs a function of the client's scripts until it succeeds, and returns its output.
    #[track_caller]
    pub fn client(&self, line: &str) -> String {
        let mut args = vec!["exec", "client", "--", "/bin/bash", "/client/main.sh"];
        args.extend(line.split_whitespace());
        retry(line, || {
            let result = self.stage.admin.run(&args, "");
            if result.ok { Ok(result.out) } else { Err(result.err) }
        })
    }

    pub fn helm(&self, args: &[&str]) {
        let mut helm = self.stage.sandbox.helm().expect("a real node");
        run_checked(helm.args(args).args(["-n", "acme"]));
    }

    /// Installs or upgrades the release with these extra arguments.
    pub fn deploy(&self, more: &[&str]) {
        let (chart, program) =
            (format!("{FILES}/chart"), format!("--set=program={}", self.program));
        let mut args = vec!["upgrade", "--install", "db", chart.as_str(), program.as_str()];
        args.extend_from_slice(more);
        self.helm(&args);
    }

    #[track_caller]
    pub fn kubectl(&self, line: &str) {
        self.stage.admin.kubectl(&format!("{line} -n acme")).expect_ok();
    }

    /// Runs the plugin with the role `reprieve-restorer`.
    #[track_caller]
    pub fn reprieve(&self, line: &str, code: i32, fragments: &[&str]) -> String {
        let output = self.stage.restorer.expect_line(line, code, fragments);
        eprintln!("$ kubectl reprieve {line}\n{output}");
        output
    }

    pub fn list(&self, kind: &str) -> Vec<Value> {
        elements(&self.stage.admin.get(&format!("{kind} -n acme"))["items"]).to_vec()
    }

    /// Returns the password in Base64.
    pub fn password(&self) -> String {
        text(&self.stage.admin.get("secret db -n acme")["data"]["password"]).to_owned()
    }

    pub fn pod_uids(&self) -> Vec<Value> {
        self.list("pods").iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
    }

    pub fn volume_of(&self, member: &str) -> String {
        self.stage.volume_of("acme", &format!("data-{member}")).0
    }

    /// Returns the names of the volumes, in the order of the members.
    pub fn volumes(&self) -> Vec<String> {
        self.members.iter().map(|member| self.volume_of(member)).collect()
    }

    pub fn acknowledged(&self) -> Rows {
        &Database { stage: self.stage, site: "acme" }.committed() - &self.given_up.borrow()
    }

    /// Stops expecting the writes so far, except these.
    pub fn give_up_all_except(&self, kept: &Rows) {
        let others = &self.acknowledged() - kept;
        self.given_up.borrow_mut().extend(others);
    }

    /// Returns the key of an acknowledged write that began after the call.
    #[track_caller]
    pub fn wait_for_write(&self) -> String {
        let count = self.acknowledged().len();
        eventually("a new write", || self.acknowledged().len() >= count + 2);
        self.acknowledged().pop_last().expect("a key")
    }

    pub fn wait_until_ready(&self) {
        let is_ready = |pod: &Value| {
            condition(pod, "Ready").starts_with("True")
                && pod["metadata"]["deletionTimestamp"].is_null()
        };
        self.stage.admin.wait_until("pods -n acme", "ready members", |list| {
            let pods = elements(&list["items"]);
            pods.len() == self.members.len() && pods.iter().all(is_ready)
        });
    }

    pub fn wait_until_none(&self, kind: &str) {
        self.stage
            .admin
            .wait_until(&format!("{kind} -n acme"), "none", |list| list["items"][0].is_null());
    }

    /// Checks that the tenant has every acknowledged write and accepts a new one, that all members
    /// agree, and that no fence is left.
    #[track_caller]
    pub fn expect_serving(&self, case: &str) {
        self.expect_served_by(case, &self.members);
    }

    /// Like [`Self::expect_serving`], but only these members must agree. Returns their keys.
    #[track_caller]
    pub fn expect_served_by(&self, case: &str, members: &[&str]) -> Rows {
        self.wait_until_ready();
        self.wait_for_write();
        let promised = self.acknowledged();
        let newest = promised.last().expect("a key");
        let stored = retry(case, || self.agreed_keys(members, newest));

        let lost = &promised - &stored;
        assert!(lost.is_empty(), "{case}: of {} writes, these are lost: {lost:?}", promised.len());
        let fenced = self.stage.admin.get("namespaces -l reprieve.dev/fenced");
        assert_eq!(fenced["items"], json!([]), "{case}");
        eprintln!("         {}: {case}: all {} writes are there", self.program, promised.len());
        stored
    }

    /// Returns the keys up to `newest`, if the Service and these members have the same ones.
    fn agreed_keys(&self, members: &[&str], newest: &str) -> Result<Rows, String> {
        let dump = self.client(&format!("dump {}", members.join(" ")));
        let mut lines = dump.lines().map(|line| {
            Rows::from_iter(line.split_whitespace().filter(|key| *key <= newest).map(str::to_owned))
        });

        let served = lines.next().unwrap_or_default();
        if !served.contains(newest) {
            return Err(format!("the Service lacks {newest}"));
        }
        for member in members {
            let different = &served ^ &lines.next().unwrap_or_default();
            if !different.is_empty() {
                return Err(format!("{member} differs in {different:?}"));
            }
        }
        Ok(served)
    }
}

impl Drop for Tenant<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in [
                "get statefulsets,pods,pvc,endpointslices,restores -n acme",
                "logs -l app=db --prefix --tail=20 -n acme",
                "logs client --tail=10",
            ] {
                eprintln!("{}", self.stage.admin.kubectl(line).out);
            }
        }
    }
}
