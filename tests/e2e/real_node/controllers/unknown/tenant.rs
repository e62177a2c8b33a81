//! The Site `acme` with one program, and the writes that it must have.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::real_node::stage::Stage;
use crate::real_node::tenant::{Database, Rows};
use crate::support::checks::{elements, text};
use crate::support::user::{WAIT_TIMEOUT, condition};

pub trait Program {
    /// The kinds that are deleted together with the database.
    const KINDS: &str;
    const STATEFUL_SET: &str;
    const REPLICAS: usize;

    fn manifests(&self) -> String;
    /// Asks the Service for all writes.
    fn stored(&self, stage: &Stage) -> Option<Rows>;
    /// Returns the Pod that the others replicate, if there is one.
    fn primary(&self, _: &Stage) -> Option<String> {
        None
    }
    /// Whether its replicas follow their primary.
    fn is_settled(&self, _: &Stage) -> bool {
        true
    }
    /// Does whatever makes the recorded state differ from that of a backup.
    fn advance(&self, _: &Stage) {}
}

pub struct Tenant<'a, P: Program> {
    pub stage: &'a Stage,
    pub program: P,
    /// The acknowledged writes that a recovery was meant to leave behind.
    given_up: RefCell<Rows>,
}

#[track_caller]
pub fn patiently(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_secs(2));
    }
}

impl<'a, P: Program> Tenant<'a, P> {
    pub fn create(stage: &'a Stage, program: P) -> Self {
        let tenant = Self { stage, program, given_up: RefCell::default() };
        stage.create_site("acme", &json!({}));
        tenant.deploy();
        tenant.wait_until_healthy();
        tenant
    }

    pub fn deploy(&self) {
        self.stage.admin.apply(&self.program.manifests()).expect_ok();
    }

    pub fn deploy_with(&self, old: &str, new: &str) {
        self.stage.admin.apply(&self.program.manifests().replace(old, new)).expect_ok();
    }

    pub fn scale_to(&self, replicas: usize) {
        self.deploy_with(&format!("replicas: {}", P::REPLICAS), &format!("replicas: {replicas}"));
    }

    #[track_caller]
    pub fn kubectl(&self, line: &str) {
        self.stage.admin.kubectl(&format!("{line} -n acme")).expect_ok();
    }

    pub fn list(&self, kind: &str) -> Vec<Value> {
        elements(&self.stage.admin.get(&format!("{kind} -n acme"))["items"]).to_vec()
    }

    /// Runs the plugin with the role `reprieve-restorer`.
    #[track_caller]
    pub fn reprieve(&self, line: &str, code: i32, fragments: &[&str]) -> String {
        let output = self.stage.restorer.expect_line(line, code, fragments);
        eprintln!("$ kubectl reprieve {line}\n{output}");
        output
    }

    /// Returns the command that undoes what happens from now on.
    pub fn undo_from_now(&self) -> String {
        std::thread::sleep(Duration::from_millis(1100));
        format!("undo --site=acme --yes --since={}", chrono::Utc::now().format("%FT%TZ"))
    }

    /// Causes an accident, and returns the undo of its entries. The software's own writes are other entries.
    pub fn undo_of(&self, accident: impl FnOnce()) -> String {
        let entries = || {
            let output = self.stage.restorer.output(&["timeline", "acme", "-ojson"]);
            let timeline: Value = serde_json::from_slice(&output.stdout).expect("a timeline");
            let is_by_person = |it: &&Value| match it["manager"].as_str() {
                Some(manager) => manager.starts_with("kubectl"),
                None => it["objects"][0]["action"] == "Deleted",
            };
            Vec::from_iter(
                elements(&timeline["entries"])
                    .iter()
                    .filter(is_by_person)
                    .map(|it| text(&it["id"]).to_owned()),
            )
        };

        let earlier = entries();
        accident();
        let mut ids = entries();
        ids.retain(|id| !earlier.contains(id));
        format!("undo {} --site=acme --yes", ids.join(" "))
    }

    pub fn acknowledged(&self) -> Rows {
        &Database { stage: self.stage, site: "acme" }.committed() - &self.given_up.borrow()
    }

    pub fn wait_until_healthy(&self) {
        let is_ready = |pod: &Value| {
            condition(pod, "Ready").starts_with("True")
                && pod["metadata"]["deletionTimestamp"].is_null()
        };
        patiently("ready Pods", || {
            let pods = self.list("pods");
            pods.len() == P::REPLICAS
                && pods.iter().all(is_ready)
                && self.program.is_settled(self.stage)
        });
        self.wait_for_writes();
    }

    pub fn wait_for_writes(&self) {
        let count = self.acknowledged().len();
        patiently("new writes", || self.acknowledged().len() >= count + 3);
    }

    /// Checks that the tenant has these writes, and accepts new ones. Returns all that it has.
    #[track_caller]
    pub fn expect_serving(&self, case: &str, promised: &Rows) -> Rows {
        self.wait_for_writes();
        let all = Database { stage: self.stage, site: "acme" }.committed();
        let mut stored = Rows::new();
        patiently("an answer", || {
            self.program.stored(self.stage).map(|rows| stored = rows).is_some()
        });

        assert!(!promised.is_empty(), "{case}: the client has written nothing");
        assert_eq!((promised - &stored).len(), 0, "{case}: lost writes, of {}", promised.len());
        assert_eq!(
            self.stage.admin.get("namespaces -l reprieve.dev/fenced")["items"],
            json!([]),
            "{case}"
        );
        eprintln!("         {}: {case}: all {} writes are there", P::STATEFUL_SET, promised.len());

        self.given_up.replace(&all - &stored);
        self.wait_until_healthy();
        stored
    }
}

impl<P: Program> Drop for Tenant<'_, P> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in [
                "get statefulsets,pods,pvc,endpointslices,restores".to_owned(),
                "get configmaps,endpoints -o jsonpath={.items[*].metadata.annotations}".to_owned(),
                format!("logs statefulset/{} --all-pods --tail=8", P::STATEFUL_SET),
            ] {
                eprintln!("{}", self.stage.admin.kubectl(&format!("{line} -n acme")).out);
            }
        }
    }
}
