//! Tests Site hooks in backups, restores and drills, including their failures. The operator runs as
//! its ServiceAccount behind the fault proxy, with the guard enforced. The tests check the API
//! server's audit log and the Jobs in the cluster.
//!
//! kwok completes Pods immediately. A Pod with an unknown scheduler stays pending until the test
//! writes its status in place of the kubelet. All steps share one cluster.

mod backups;
mod restores;

use std::time::Instant;

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{SITE, USERS, User, WAIT_TIMEOUT, all_steps, condition, http, sample};
use reprieve::kinds::names;
use reprieve::sandbox::audit::AuditRecord;
use reprieve::sandbox::proxy::{Fault, Rule, Verb};
use reprieve::sandbox::{Operator, Proxy, Sandbox};
use serde_json::{Value, json};

/// A scheduler that does not exist. Its Pods stay pending until the test ends them.
const MISSING_SCHEDULER: &str = "nobody";

struct Fixture {
    sandbox: Sandbox,
    proxy: Proxy,
    operator: Operator,
    admin: User,
    users: [User; 3],
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn hooks_run_once_and_report_their_outcome() {
    let Some(mut fixture) = Fixture::start().await else { return };
    let step = crate::support::user::steps();
    fixture.validates_templates_in_advance();
    step("invalid template");
    fixture.runs_hooks_in_order();
    step("successful hooks");
    fixture.reports_failures_and_timeouts();
    step("failing, hanging and unschedulable hooks");
    if all_steps() {
        fixture.does_not_recreate_a_deleted_job();
        step("deleted Job");
        fixture.reports_a_job_that_cannot_be_created();
        step("Job that cannot be created");
        fixture.reports_a_job_that_cannot_be_resumed();
        step("Job that cannot be resumed");
        fixture.runs_hooks_once_per_request();
        step("two backups of one request");
        fixture.survives_crashes_during_a_backup().await;
        step("crashes during a backup");
    }
    fixture.skips_hooks_during_the_hold();
    step("hold and purge");
    fixture.reruns_hooks_after_a_failed_restore().await;
    step("restores");
    fixture.runs_only_safe_hooks_in_a_drill();
    step("drill");
    if all_steps() {
        fixture.survives_crashes_during_a_drill().await;
        step("crashes during a drill");
    }
    assert_eq!(crate::support::audit::expect_invariants(&fixture.sandbox), 1, "number of purges");
    fixture.sandbox.stop().expect("stop the sandbox");
}

/// Returns a hook. `pod_fields` are added to its Pod spec, and `hook_fields` to the hook itself.
fn hook(name: &str, pod_fields: Value, hook_fields: Value) -> Value {
    let mut spec = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": "example.com/hook:1"}]});
    spec.as_object_mut().unwrap().extend(pod_fields.as_object().unwrap().clone());
    let mut hook = json!({"name": name, "timeoutSeconds": 120, "template": {"spec": {"template": {"spec": spec}}}});
    hook.as_object_mut().unwrap().extend(hook_fields.as_object().unwrap().clone());
    hook
}

fn succeeding_hook(name: &str) -> Value {
    hook(name, json!({}), json!({}))
}

fn pending_hook(name: &str) -> Value {
    hook(name, json!({"schedulerName": MISSING_SCHEDULER}), json!({}))
}

/// Returns the name and state of each hook in a status, such as `dump Succeeded`.
fn states(statuses: &Value) -> Vec<String> {
    let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = statuses.as_array().into_iter().flatten();
    all.map(|hook| format!("{} {}", string(&hook["name"]), string(&hook["state"]))).collect()
}

impl Fixture {
    async fn start() -> Option<Self> {
        let sandbox = new_sandbox().await?;
        install(&sandbox).await;
        let proxy = sandbox.start_proxy().expect("start the proxy");
        let kubeconfig =
            proxy.kubeconfig(&sandbox.operator_kubeconfig()).expect("write the proxy's kubeconfig");
        let operator =
            sandbox.start_operator_as(&kubeconfig, &[]).await.expect("start the operator");
        let users = USERS.map(|(name, role)| User::with_role(&sandbox, name, role));
        Some(Self { admin: User::admin(&sandbox), users, operator, proxy, sandbox })
    }

    fn site(&self, name: &str, number: u32, hooks: &Value) {
        let hooks = format!("  hooks: {hooks}\n  priority:");
        self.admin.set_up(&sample(SITE, name, number).replace("  priority:", &hooks));
        self.admin.kubectl(&format!("wait --for=condition=Ready site/{name}")).expect_ok();
    }

    /// Replaces the Site's hooks.
    fn set_hooks(&self, site: &str, hooks: &Value) {
        let patch = json!([{"op": "add", "path": "/spec/hooks", "value": hooks}]).to_string();
        self.admin.run(&["patch", "site", site, "--type=json", "-p", &patch], "").expect_ok();
    }

    fn back_up(&self, name: &str, site: &str) {
        let backup = json!({
            "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": name},
            "spec": {"siteRef": {"name": site}},
        });
        self.admin.create(&backup).expect_ok();
    }

    /// Waits until a Backup has succeeded or failed.
    fn wait_for_backup(&self, name: &str) -> Value {
        self.admin.wait_until(&format!("bkp {name}"), "Verified or Stalled", |live| {
            ["Verified", "Stalled"].iter().any(|type_| condition(live, type_).starts_with("True"))
        })
    }

    /// Waits until the named hook is running, and returns its Job as `namespace/name`. `hooks` is a
    /// JSON pointer to the hook statuses of the object.
    fn wait_for_running_hook(&self, what: &str, hooks: &str, name: &str) -> String {
        let live = self.admin.wait_until(what, "a running hook", |live| {
            let all = live.pointer(hooks).and_then(Value::as_array);
            all.into_iter().flatten().any(|h| h["name"] == name && h["state"] == "Running")
        });
        let all = live.pointer(hooks).and_then(Value::as_array).expect("hooks");
        let hook = all.iter().find(|hook| hook["name"] == name).expect("the hook has a status");
        hook["job"].as_str().expect("the hook has a Job").to_owned()
    }

    /// Terminates the Job's Pod with this exit code, in place of the kubelet.
    fn end_pod(&self, job: &str, code: i32) {
        let (namespace, job) = job.split_once('/').expect("namespace/name");
        let query = format!("pod -n {namespace} -l batch.kubernetes.io/job-name={job}");
        let live = self.admin.wait_until(&query, "a Pod", |live| {
            live["items"].as_array().is_some_and(|all| !all.is_empty())
        });
        let pod =
            live["items"][0]["metadata"]["name"].as_str().expect("the Pod has a name").to_owned();
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        let container = json!({
            "name": "main", "image": "example.com/hook:1", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": {"exitCode": code}},
        });
        let status =
            json!({"status": {"phase": phase, "containerStatuses": [container]}}).to_string();
        let patch = [
            "patch",
            "pod",
            &pod,
            "-n",
            namespace,
            "--subresource=status",
            "--type=merge",
            "-p",
            &status,
        ];
        self.admin.run(&patch, "").expect_ok();
    }

    fn wait_for_event(&self, reason: &str, object: &str) -> String {
        let events = format!(
            "get events -A --field-selector=reason={reason},involvedObject.name={object} -o jsonpath={{.items[*].message}}"
        );
        let started = Instant::now();
        loop {
            let messages = self.admin.kubectl(&events).expect_ok().to_owned();
            if !messages.is_empty() {
                return messages;
            }
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "timed out waiting for event {reason} on {object}"
            );
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
    }

    fn expect_metric(&self, line: &str) {
        let (_, metrics) = http(self.operator.listen(), "/metrics").expect("metrics");
        assert!(metrics.contains(line), "{line}: {metrics}");
    }

    /// Returns the audit records of Jobs that were created in this namespace.
    fn created_jobs(&self, namespace: &str) -> Vec<AuditRecord> {
        self.created_where(|created_in| created_in == namespace)
    }

    /// Returns the audit records of Jobs that were created in drill namespaces.
    fn created_in_drills(&self) -> Vec<AuditRecord> {
        self.created_where(|namespace| namespace.starts_with("drill-"))
    }

    fn created_where(&self, wanted: impl Fn(&str) -> bool) -> Vec<AuditRecord> {
        let mut all = self.sandbox.audit().read().expect("read the audit log");
        all.retain(|r| {
            r.resource == "jobs" && r.verb == "create" && wanted(&r.namespace) && r.is_carried_out()
        });
        all
    }

    fn jobs(&self, namespace: &str) -> Vec<Value> {
        let all = self.admin.get(&format!("job -n {namespace} -l {}", names::LABEL_HOOK));
        all["items"].as_array().cloned().unwrap_or_default()
    }

    /// Waits until the proxy holds the response to a write, then kills and restarts the operator.
    /// `next_rule` selects the write for the next kill.
    async fn kill_after(&mut self, next_rule: Rule) {
        let call = self.proxy.until_held(WAIT_TIMEOUT).await.expect("the proxy holds a write");
        eprintln!("         killed after {}", call.brief());
        self.operator.process_mut().kill().expect("kill the operator");
        self.proxy.clear();
        self.proxy.heal();
        // Add the rule before the restart, so that the operator cannot pass the next write.
        self.proxy.add(next_rule);
        self.operator.process_mut().restart().expect("restart the operator");
        self.operator.wait_until_ready().await.expect("the operator becomes ready");
    }
}

/// Matches the creation of a hook's Job.
fn on_job_created() -> Rule {
    let job = Rule::new(Fault::Freeze).verb(Verb::Create).resource("jobs");
    job.when(|call| !call.dry_run).nth(1)
}

/// Matches the patch that resumes a hook's Job.
fn on_job_resumed() -> Rule {
    let job = Rule::new(Fault::Freeze).verb(Verb::Patch).resource("jobs");
    job.when(|call| call.body["spec"]["suspend"] == false).nth(1)
}

/// Matches the first status write in which a hook has this state.
fn on_hook_status(resource: &str, field: &'static str, state: &'static str) -> Rule {
    let status = Rule::new(Fault::Freeze).verb(Verb::Patch).subresource(resource, "status");
    let has_state = move |call: &reprieve::sandbox::proxy::Call| {
        let hooks = call.body.pointer(field).and_then(Value::as_array);
        hooks.into_iter().flatten().any(|hook| hook["state"] == state)
    };
    status.when(has_state).nth(1)
}
