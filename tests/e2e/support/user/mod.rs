//! Acts as a user with kubectl and a kubeconfig, for tests that observe the operator only from
//! outside.
//!
//! Helpers that see a finished Restore or DeletionRequest run [`crate::support::checks`].
#![allow(dead_code, reason = "each test file uses only some of the helpers")]

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use http::Method;
use reprieve::cluster::objects::digest::root_digest;
use reprieve::cluster::objects::discovery::discover;
use reprieve::cluster::objects::key::ObjectKey;
use reprieve::cluster::objects::pages::Freshness;
use reprieve::cluster::objects::site_objects::collect;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

mod api;
mod claims;
mod watch;

use api::GetArgs;
pub use api::{Detail, Session};
pub use reprieve::sandbox::WAIT_TIMEOUT;

/// Whether to run the slow steps too. `cargo test-all` enables them.
#[track_caller]
pub fn all_steps() -> bool {
    let is_on = std::env::var_os("REPRIEVE_TEST_ALL").is_some_and(|value| value == "1");
    if !is_on {
        reprieve::sandbox::skipped(&format!(
            "optional steps in {}",
            std::panic::Location::caller().file()
        ));
    }
    is_on
}

/// Returns a function that prints a step's label with the elapsed time.
pub fn steps() -> impl Fn(&str) {
    let started = Instant::now();
    move |label| eprintln!("{:6.1} s {label}", started.elapsed().as_secs_f64())
}

/// Returns the seeds in `REPRIEVE_TEST_SEED`, or else these.
pub fn seeds(default: &str) -> std::ops::Range<u64> {
    let seeds = std::env::var("REPRIEVE_TEST_SEED").unwrap_or_else(|_| default.to_owned());
    let number = |text: &str| {
        text.parse::<u64>().expect("REPRIEVE_TEST_SEED is a number, or a range such as 1..4")
    };
    match seeds.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&seeds)..number(&seeds) + 1,
    }
}

/// The standard users and their ClusterRoles: one requester and two approvers.
pub const USERS: [(&str, &str); 3] =
    [("alice", "reprieve-requester"), ("bob", "reprieve-approver"), ("carol", "reprieve-approver")];

/// The path of the `reprieve` binary.
pub const REPRIEVE: &str = env!("CARGO_BIN_EXE_reprieve");
/// The samples that the documentation applies.
pub const SITE: &str = include_str!("../../../../deploy/samples/site.yaml");
pub const APP: &str = include_str!("../../../../deploy/samples/app.yaml");

/// A user with kubectl.
#[derive(Clone)]
pub struct User {
    kubectl: PathBuf,
    kubeconfig: PathBuf,
    home: PathBuf,
    sandbox_dir: PathBuf,
}

/// The outcome and output of a command or API request.
#[derive(Debug)]
pub struct CommandResult {
    pub ok: bool,
    pub out: String,
    pub err: String,
    command: String,
}

impl User {
    pub fn new(sandbox: &Sandbox, kubeconfig: PathBuf) -> Self {
        let dir = sandbox.dir().to_owned();
        Self { kubectl: sandbox.kubectl(), kubeconfig, home: dir.clone(), sandbox_dir: dir }
    }

    pub fn admin(sandbox: &Sandbox) -> Self {
        Self::new(sandbox, sandbox.admin_kubeconfig())
    }

    /// Creates a user and binds it to a ClusterRole.
    pub fn with_role(sandbox: &Sandbox, name: &str, role: &str) -> Self {
        let kubeconfig = sandbox.user(name, &[]).expect("create the user's kubeconfig");
        grant(sandbox, name, role);
        Self::new(sandbox, kubeconfig)
    }

    /// Runs kubectl with `input` on standard input.
    pub fn with_input(&self, args: &str, input: &str) -> CommandResult {
        let words: Vec<&str> = args.split_whitespace().collect();
        self.run(&words, input)
    }

    /// Runs kubectl with space-separated arguments.
    pub fn kubectl(&self, args: &str) -> CommandResult {
        self.with_input(args, "")
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.kubectl);
        command
            // A hung request must not block the test.
            .arg("--request-timeout=30s")
            .args(args)
            .args(waits(args).then(|| format!("--timeout={WAIT_TIMEOUT:?}")))
            .env("KUBECONFIG", &self.kubeconfig)
            .env("HOME", &self.home)
            // Go's garbage collector accounts for a third of the cost of such a short run.
            .env("GOGC", "off")
            .env(reprieve::sandbox::process::MARK, &self.sandbox_dir)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs kubectl with arguments that may contain spaces.
    pub fn run(&self, args: &[&str], input: &str) -> CommandResult {
        let mut child = self.command(args).stdin(Stdio::piped()).spawn().expect("start kubectl");
        child
            .stdin
            .take()
            .expect("stdin is piped")
            .write_all(input.as_bytes())
            .expect("write to kubectl");
        let output = child.wait_with_output().expect("wait for kubectl");
        if output.status.success() && waits_for_operation(args) {
            crate::support::checks::after_command(&self.sandbox_dir);
        }
        CommandResult {
            ok: output.status.success(),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
            command: format!("kubectl {}", args.join(" ")),
        }
    }

    /// Returns the output or error of `kubectl get … -o json`.
    pub fn try_get(&self, what: &str) -> Result<Value, String> {
        if let Some(what) = GetArgs::parse(what)
            && let Some(seen) =
                Session::for_kubeconfig(&self.kubeconfig)?.get(&self.kubeconfig, &what)
        {
            return seen;
        }
        let result = self.kubectl(&format!("get {what} -o json"));
        if !result.ok {
            return Err(result.err);
        }
        serde_json::from_str(&result.out).map_err(|error| format!("{error}: {result:?}"))
    }

    /// Returns the output of `kubectl get … -o json`, and panics on an error.
    #[track_caller]
    pub fn get(&self, what: &str) -> Value {
        let seen = self.try_get(what);
        let seen = seen.unwrap_or_else(|error| panic!("get {what} failed: {error}"));
        crate::support::checks::after(&self.sandbox_dir, &seen);
        seen
    }

    /// Applies these objects with `kubectl apply --server-side -f -`.
    pub fn apply(&self, yaml: &str) -> CommandResult {
        self.with_input("apply --server-side -f -", yaml)
    }

    /// Applies test fixtures, without starting kubectl if possible. Panics on an error.
    #[track_caller]
    pub fn set_up(&self, yaml: &str) {
        let all: Vec<Value> = serde_saphyr::from_multiple(yaml).unwrap_or_default();
        let all = all.iter().filter(|document| !document.is_null()).flat_map(|document| {
            document["items"].as_array().map_or(std::slice::from_ref(document), Vec::as_slice)
        });
        let mut session = Session::for_kubeconfig(&self.kubeconfig).expect("load the kubeconfig");
        let all: Option<Vec<_>> = all
            .map(|object| Some((session.path_of(&self.kubeconfig, object, true)?, object)))
            .collect();
        let Some(all) = all.filter(|all| !all.is_empty()) else {
            self.apply(yaml).expect_ok();
            return;
        };
        for (path, object) in all {
            let path = format!("{path}?fieldManager=kubectl&fieldValidation=Strict");
            self.send(Method::PATCH, &path, "application/apply-patch+yaml", object).expect_ok();
        }
    }

    /// Creates this object, as `kubectl create -f -` does.
    pub fn create(&self, object: &Value) -> CommandResult {
        let object = &self.with_requester(object.clone());
        let path = Session::for_kubeconfig(&self.kubeconfig)
            .ok()
            .and_then(|mut session| session.path_of(&self.kubeconfig, object, false));
        let Some(path) = path else { return self.with_input("create -f -", &object.to_string()) };
        let path = format!("{path}?fieldManager=kubectl-create&fieldValidation=Strict");
        self.send(Method::POST, &path, "application/json", object)
    }

    /// Before Kubernetes 1.36, no mutating policy names the requester, so the user must do that.
    fn with_requester(&self, mut object: Value) -> Value {
        const REQUESTED_BY: &str = "reprieve.dev/requested-by";
        let is_anonymous = object["kind"] == "DeletionRequest"
            && object["metadata"]["annotations"][REQUESTED_BY].is_null();
        let policy = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicy"});
        let lacks_policies = || {
            let session = Session::for_kubeconfig(&self.kubeconfig);
            session.is_ok_and(|mut it| it.path_of(&self.kubeconfig, &policy, false).is_none())
        };

        if is_anonymous && lacks_policies() {
            let name = self.kubectl("auth whoami -o jsonpath={.status.userInfo.username}");
            object["metadata"]["annotations"][REQUESTED_BY] = json!(name.expect_ok());
        }
        object
    }

    fn send(&self, method: Method, path: &str, type_: &str, body: &Value) -> CommandResult {
        let command = format!("{method} {path}");
        let response = Session::for_kubeconfig(&self.kubeconfig)
            .and_then(|session| session.send(method, path, type_, body.to_string()));
        match response {
            Ok(seen) => {
                CommandResult { ok: true, out: seen.to_string(), err: String::new(), command }
            }
            Err(err) => CommandResult { ok: false, out: String::new(), err, command },
        }
    }

    /// Approves the current plan of a request.
    pub fn approve(&self, request: &str, name: &str) -> CommandResult {
        let digest = self.get(&format!("dreq {request}"))["status"]["plan"]["digest"].clone();
        let digest = digest.as_str().expect("the plan has a digest").to_owned();
        self.annotate(request, &format!("approval.reprieve.dev/{name}={digest} {name}"))
    }

    /// Annotates a request, as `kubectl annotate` does. The value may contain spaces.
    pub fn annotate(&self, request: &str, annotation: &str) -> CommandResult {
        let (key, value) =
            annotation.split_once('=').expect("the annotation has the format key=value");
        let path = format!(
            "/apis/reprieve.dev/v1alpha1/deletionrequests/{request}?fieldManager=kubectl-annotate"
        );
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.send(Method::PATCH, &path, "application/merge-patch+json", &patch)
    }

    /// Waits for a request to reach a state. Fails immediately if it ends in another state.
    pub fn wait_for_state(&self, request: &str, state: &str) -> Value {
        let live = self.wait_until(&format!("dreq {request}"), &format!("state {state}"), |live| {
            let seen = live["status"]["state"].as_str().unwrap_or_default();
            seen == state || ["Completed", "Refused", "Expired", "Cancelled"].contains(&seen)
        });
        expect(&format!("state of dreq {request}"), state, &live["status"]["state"], &live);
        live
    }

    /// Deletes an object as the garbage collector, which a hold does not stop.
    #[track_caller]
    pub fn collect_garbage(&self, what: &str) {
        let user = "system:serviceaccount:kube-system:generic-garbage-collector";
        self.kubectl(&format!("delete {what} --as={user}")).expect_ok();
    }

    /// Asks the operator to read a Backup's archive again, and waits until it has done so. A Backup that the
    /// operator deletes as surplus in the meantime is not an error.
    #[track_caller]
    pub fn verify_backup(&self, name: &str) {
        const VERIFY: &str = "reprieve.dev/verify";
        let path = format!("/apis/reprieve.dev/v1alpha1/backups/{name}");
        let patch = json!({"metadata": {"annotations": {VERIFY: "now"}}});
        let result = self.send(Method::PATCH, &path, "application/merge-patch+json", &patch);
        if !result.err.contains("(NotFound)") {
            result.expect_ok();
        }
        self.wait_until(&format!("bkp {name}"), "the annotation removed", |live| {
            live["metadata"]["annotations"][VERIFY].is_null()
        });
    }
}

/// Whether kubectl waits for the cluster, and therefore takes a deadline.
fn waits(args: &[&str]) -> bool {
    match args {
        ["-n", _, rest @ ..] => waits(rest),
        _ => matches!(args, ["wait" | "delete", ..] | ["rollout", "status", ..]),
    }
}

/// Whether these kubectl arguments wait for a Restore or a DeletionRequest.
fn waits_for_operation(args: &[&str]) -> bool {
    const KINDS: [&str; 6] =
        ["rst", "restore", "restores", "dreq", "deletionrequest", "deletionrequests"];
    let mut kinds = args.iter().filter_map(|arg| arg.split(['/', '.']).next());
    args.contains(&"wait") && kinds.any(|kind| KINDS.contains(&kind))
}

/// Binds a user, or a ServiceAccount by its user name, to a ClusterRole.
pub fn grant(sandbox: &Sandbox, user: &str, role: &str) {
    let name = format!("{role}-{}", user.replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": name},
        "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "User", "name": user}],
    });
    User::admin(sandbox).create(&binding).expect_ok();
}

impl CommandResult {
    /// Asserts that the command succeeded, and returns its output.
    #[track_caller]
    pub fn expect_ok(&self) -> &str {
        assert!(self.ok, "{} failed: {}{}", self.command, self.out, self.err);
        &self.out
    }

    /// Asserts that the command was denied with a 403 whose message contains all of the fragments.
    #[track_caller]
    pub fn expect_denied(&self, fragments: &[&str]) {
        self.expect_error(&[&["(Forbidden)"], fragments].concat());
    }

    /// Asserts that the command failed and that standard error contains all of the fragments.
    #[track_caller]
    pub fn expect_error(&self, fragments: &[&str]) {
        assert!(
            !self.ok,
            "{}: expected an error with {fragments:?}, but it succeeded: {}",
            self.command, self.out
        );
        for fragment in fragments {
            let err = &self.err;
            assert!(
                err.contains(fragment),
                "{}: expected {fragment:?} in the error: {err}",
                self.command
            );
        }
    }
}

/// Asserts that a field equals a string, and prints the object's status if it does not.
#[track_caller]
pub fn expect(what: &str, expected: &str, seen: &Value, object: &Value) {
    let seen = seen.as_str().unwrap_or_default();
    assert_eq!(
        seen,
        expected,
        "{what}: expected {expected}, found {seen}; status: {}",
        brief(object)
    );
}

/// Formats a condition as `status reason: message`, or returns `absent`.
pub fn condition(object: &Value, type_: &str) -> String {
    let all = object["status"]["conditions"].as_array();
    let found = all.into_iter().flatten().find(|c| c["type"] == type_);
    found.map_or("absent".to_owned(), |c| {
        let text = |key: &str| c[key].as_str().unwrap_or_default().to_owned();
        format!("{} {}: {}", text("status"), text("reason"), text("message"))
    })
}

/// Asserts that a condition is a single line and contains all of the fragments.
#[track_caller]
pub fn expect_condition(object: &Value, type_: &str, fragments: &[&str]) {
    let seen = condition(object, type_);
    for fragment in fragments {
        assert!(seen.contains(fragment), "condition {type_}: expected {fragment:?} in: {seen}");
    }
    assert!(!seen.contains('\n'), "condition {type_}: expected a single line: {seen}");
}

/// Formats the status without `plan.head` for a failure message. An object without a status is
/// printed in full.
fn brief(object: &Value) -> String {
    let is_plain = object["status"].is_null() && object["items"].is_null();
    let mut status = if is_plain { object } else { &object["status"] }.clone();
    if let Some(plan) = status["plan"].as_object_mut() {
        plan.remove("head");
    }
    let mut text = status.to_string();
    if let Some(items) = object["items"].as_array() {
        for item in items {
            let _ = write!(text, "\n{}: {}", item["metadata"]["name"], item["status"]);
        }
    }
    text
}

/// A Secret value that must never leak.
const CANARY: &str = "kaRnickel-7f3b9e";

/// Creates the Secret `canary` in a namespace.
pub fn create_canary(admin: &User, namespace: &str) {
    let create = "create secret generic canary --from-literal=password=";
    admin.kubectl(&format!("{create}{CANARY} -n {namespace}")).expect_ok();
}

/// Asserts that the value of the Secret `canary` is not in the operator's log, events, Reprieve's
/// objects, metrics or any file under `dir`. Returns the paths of the files that were searched.
pub fn expect_canary_not_leaked(
    operator: &Operator,
    admin: &User,
    namespace: &str,
    dir: Option<PathBuf>,
) -> Vec<String> {
    let secret = format!("get secret canary -n {namespace} -o jsonpath={{.data.password}}");
    // Search for both the base64 form and the plain value.
    let encoded = admin.kubectl(&secret).expect_ok().trim_matches('\'').to_owned();
    assert!(encoded.len() > 10, "{encoded}");
    let log = std::fs::read(operator.process().log()).expect("read the operator's log");
    assert!(log.len() > 100, "the operator's log is nearly empty");
    let output = |what: &str| admin.kubectl(what).expect_ok().to_owned().into_bytes();
    let mut places = vec![
        ("the log".to_owned(), log),
        ("events".to_owned(), output("get events -A -o yaml")),
        ("objects".to_owned(), output("get reprieve -A -o yaml")),
        (
            "metrics".to_owned(),
            http(operator.listen(), "/metrics").expect("metrics").1.into_bytes(),
        ),
    ];
    let (mut dirs, mut files) = (Vec::from_iter(dir), vec![]);
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).expect("list the directory") {
            let path = entry.expect("read a directory entry").path();
            if path.is_dir() {
                dirs.push(path);
            } else {
                files.push(path.display().to_string());
                places.push((
                    path.display().to_string(),
                    std::fs::read(&path).expect("read the file"),
                ));
            }
        }
    }
    for (name, bytes) in places {
        for value in [CANARY, &encoded] {
            let found = bytes.windows(value.len()).any(|bytes| bytes == value.as_bytes());
            assert!(!found, "{value} leaked into {name}");
        }
    }
    files
}

/// The key, UID and digest of every object in a Site.
#[derive(Clone, PartialEq)]
pub struct Snapshot {
    pub root: String,
    pub objects: Vec<(String, String, String)>,
    forms: Vec<Value>,
}

impl Snapshot {
    /// Captures a Site whose only namespace has the Site's name.
    pub async fn take(sandbox: &Sandbox, site: &str) -> Self {
        Self::with_namespaces(sandbox, site, &[site.to_owned()]).await
    }

    /// Captures a Site with these namespaces.
    pub async fn with_namespaces(sandbox: &Sandbox, site: &str, namespaces: &[String]) -> Self {
        let client = sandbox.admin();
        let kinds = discover(&client).await.expect("discovery");
        let all = collect(&client, &kinds, site, namespaces, Freshness::Live)
            .await
            .unwrap_or_else(|error| panic!("Site {site}: {error}"));
        Self {
            root: all.root_digest(),
            forms: all.objects.iter().map(|o| o.form.clone()).collect(),
            objects: all
                .objects
                .into_iter()
                .map(|o| (o.key.to_string(), o.uid, o.digest))
                .collect(),
        }
    }

    /// The UID of an object.
    #[track_caller]
    pub fn uid(&self, key: &str) -> String {
        let found = self.objects.iter().find(|o| o.0 == key);
        found.unwrap_or_else(|| panic!("no {key} among {:?}", self.objects)).1.clone()
    }

    /// Returns a copy without these objects.
    pub fn without(&self, keys: &[&str]) -> Self {
        let is_included = |o: &(String, String, String)| !keys.contains(&o.0.as_str());
        let all = self.objects.iter().zip(&self.forms).filter(|(o, _)| is_included(o));
        let (objects, forms): (Vec<_>, Vec<_>) = all.map(|(o, f)| (o.clone(), f.clone())).unzip();
        let parsed: Vec<ObjectKey> =
            objects.iter().map(|o| o.0.parse().expect("a valid object key")).collect();
        let root = root_digest(parsed.iter().zip(&objects).map(|(key, o)| (key, o.2.as_str())));
        Self { root, objects, forms }
    }

    /// Asserts that all objects have the same UIDs and content.
    #[track_caller]
    pub fn expect_untouched(&self, now: &Self, when: &str) {
        self.expect_equal(now, when);
        for (before, now) in self.objects.iter().zip(&now.objects) {
            assert_eq!(before.1, now.1, "{when}: the UID of {} changed", before.0);
        }
    }

    /// Asserts that all objects have the same content.
    #[track_caller]
    pub fn expect_equal(&self, now: &Self, when: &str) {
        let keys = |all: &Self| all.objects.iter().map(|o| o.0.clone()).collect::<Vec<_>>();
        assert_eq!(keys(self), keys(now), "{when}: expected the same objects");
        for (index, (before, after)) in self.objects.iter().zip(&now.objects).enumerate() {
            assert_eq!(
                before.2, after.2,
                "{when}: {} changed from {} to {}",
                before.0, self.forms[index], now.forms[index]
            );
        }
        assert_eq!(self.root, now.root, "{when}: expected the same root digest");
    }

    /// Asserts that every object has a new UID.
    #[track_caller]
    pub fn expect_recreated(&self, now: &Self, when: &str) {
        for (key, uid, _) in &now.objects {
            assert!(self.objects.iter().all(|o| o.1 != *uid), "{when}: {key} was not recreated");
        }
    }
}

/// Adapts a manifest from deploy/samples to another Site. It shortens the Pods' grace period,
/// because the namespace controller waits for half of it (16 s by default) before it checks again.
pub fn sample(file: &str, site: &str, number: u32) -> String {
    // A scheduled backup would disturb tests that run at midnight.
    file.replace("  backup:\n    schedule: \"@daily\"\n", "")
        .replace("acme", site)
        .replace("site-4711", &format!("site-{number}"))
        .replace("app-0815", &format!("app-{number}"))
        .replace(
            "            serviceAccountName: shop\n",
            "            serviceAccountName: shop\n            terminationGracePeriodSeconds: 1\n",
        )
}

/// Builds a DeletionRequest with a retention window of 10 s.
pub fn request(name: &str, kind: &str, ids: &[String]) -> Value {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": name},
        "spec": {"target": {"kind": kind, "ids": ids}, "reason": "a test", "retentionSeconds": 10},
    })
}

/// Sends a plain HTTP GET. Returns the status code and the body.
pub fn http(address: SocketAddr, path: &str) -> Option<(u16, String)> {
    let timeout = Duration::from_secs(5);
    let mut stream = TcpStream::connect_timeout(&address, timeout).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split_whitespace().nth(1)?.parse().ok()?, body.to_owned()))
}

/// Copies a directory recursively.
pub fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).expect("create the directory");
    for entry in std::fs::read_dir(from).expect("list the directory") {
        let entry = entry.expect("read a directory entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copy the file");
        }
    }
}

/// Returns the value of a metric, if the operator exports it. `series` includes the labels.
pub fn metric(operator: &reprieve::sandbox::Operator, series: &str) -> Option<f64> {
    let (_, text) = http(operator.listen(), "/metrics")?;
    text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// Changes a DeletionRequest until the operator has completed three more reconciles of requests. `metrics` reads its page.
pub fn wait_for_reconciles(admin: &User, request: &str, metrics: impl Fn() -> String) {
    let count = || -> u64 {
        let page = metrics();
        let series = page
            .lines()
            .filter(|it| it.starts_with(r#"reprieve_reconciliations_total{room="deletion""#));
        series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    };

    let enough = count() + 3;
    let mut changes = 0;
    crate::real_node::stage::eventually("three reconciles", || {
        changes += 1;
        admin
            .kubectl(&format!("annotate dreq {request} --overwrite example.com/change={changes}"))
            .expect_ok();
        count() >= enough
    });
}
