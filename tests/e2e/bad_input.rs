//! Tests common user mistakes. Each must produce one error line or one condition that gives the
//! object, the cause and the fix. No mistake may lose data.

use std::fs;
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{
    APP, REPRIEVE, SITE, Snapshot, User, expect_condition, http, request, sample,
};
use reprieve::kinds::names;
use reprieve::sandbox::{Process, Sandbox, free_address, process};
use serde_json::json;

/// How long the operator may take to report an error.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A `reprieve run` process without a sandbox. Dropping it kills the process.
struct Run {
    child: Child,
    listen: SocketAddr,
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Run {
    fn start(kubeconfig: &Path, store: &str, extra_args: &[&str]) -> Self {
        let listen = free_address().expect("find a free port");
        let child = Command::new(REPRIEVE)
            .args(["run", "--allow-unencrypted"])
            .arg(format!("--kubeconfig={}", kubeconfig.display()))
            .args([format!("--store-url={store}"), format!("--listen={listen}")])
            .args(extra_args)
            .env_remove("KUBECONFIG")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("start the operator");
        Self { child, listen }
    }

    fn wait_for_exit(&mut self) -> (ExitStatus, String) {
        let started = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().expect("poll the process") {
                let mut err = String::new();
                let pipe = self.child.stderr.as_mut().expect("stderr is piped");
                pipe.read_to_string(&mut err).expect("text");
                return (status, err);
            }
            assert!(started.elapsed() < TIMEOUT, "the process did not exit within {TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Expects exit code 1 and one error line that contains all the fragments.
    #[track_caller]
    fn fails_with(self, what: &str, fragments: &[&str]) {
        self.fails_with_code(what, 1, fragments);
    }

    /// Expects this exit code and one error line that contains all the fragments.
    #[track_caller]
    fn fails_with_code(mut self, what: &str, code: i32, fragments: &[&str]) {
        let (status, err) = self.wait_for_exit();
        eprintln!("{what}: {err}");
        assert_eq!(status.code(), Some(code), "{what}: expected exit code {code}; seen: {err}");
        assert_eq!(err.lines().count(), 1, "{what}: expected one line; seen: {err}");
        assert!(err.starts_with("error: "), "{what}: expected an error; seen: {err}");
        for fragment in fragments {
            assert!(err.contains(fragment), "{what}: expected {fragment:?}; seen: {err}");
        }
    }
}

/// Waits until `/readyz` returns this status code and one line that contains all the fragments.
#[track_caller]
fn readyz(listen: SocketAddr, code: u16, fragments: &[&str]) {
    let started = Instant::now();
    loop {
        let seen = http(listen, "/readyz");
        let is_expected = |(c, body): &(u16, String)| {
            *c == code && fragments.iter().all(|w| body.contains(w)) && body.lines().count() == 1
        };
        if seen.as_ref().is_some_and(is_expected) {
            eprintln!("/readyz: {seen:?}");
            return;
        }
        assert!(
            started.elapsed() < TIMEOUT,
            "/readyz: expected {code} and one line with {fragments:?}; seen: {seen:?}"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn kubeconfig(server: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
         clusters: [{{name: c, cluster: {{server: '{server}'}}}}]\n\
         contexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
         users: [{{name: u, user: {{token: t}}}}]\n"
    )
}

/// A temporary directory with a store and a kubeconfig for a server that does not exist.
struct Workspace {
    dir: tempfile::TempDir,
    kubeconfig: PathBuf,
    server: String,
    store: String,
}

impl Workspace {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("create a directory");
        let kubeconfig_path = dir.path().join("kubeconfig");
        let server = format!("http://{}", free_address().expect("find a free port"));
        fs::write(&kubeconfig_path, kubeconfig(&server)).expect("write the kubeconfig");
        let store = dir.path().join("store");
        fs::create_dir(&store).expect("create the store");
        let store = format!("file://{}", store.display());
        Self { dir, kubeconfig: kubeconfig_path, server, store }
    }

    fn file(&self, name: &str, content: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, content).expect("write the file");
        path
    }
}

#[test]
fn reports_an_invalid_kubeconfig_in_one_line() {
    let workspace = Workspace::new();
    let missing = workspace.dir.path().join("none");
    let broken = workspace.file("broken", "clusters: [unclosed\n  - {");
    let no_kubeconfig = workspace.file("prose", "this is no kubeconfig\n");
    let empty = workspace.file("empty", "");
    let other =
        kubeconfig("https://127.0.0.1:1").replace("current-context: c", "current-context: x");
    let no_context = workspace.file("no-context", &other);
    let no_server = workspace.file("no-server", &kubeconfig("not a url"));
    for (what, path, fragments) in [
        ("a missing file", &missing, "No such file"),
        ("a directory", &workspace.dir.path().to_owned(), "directory"),
        ("broken YAML", &broken, "--kubeconfig"),
        ("a file that is not a kubeconfig", &no_kubeconfig, "--kubeconfig"),
        ("an empty file", &empty, "context"),
        ("a missing context", &no_context, "context: x"),
        ("an invalid server URL", &no_server, "cluster url"),
    ] {
        let run = Run::start(path, &workspace.store, &[]);
        run.fails_with(what, &["--kubeconfig", &path.display().to_string(), fragments]);
    }
}

#[test]
fn reports_an_unusable_store_in_one_line() {
    let workspace = Workspace::new();
    let file = workspace.file("file", "");
    let (file, missing) = (file.display(), workspace.dir.path().join("none"));
    for (url, fragments) in [
        (format!("file://{file}/below"), "not a directory"),
        (format!("file://{file}"), "not a directory"),
        (format!("file://{}", missing.display()), "not a directory"),
        // Even root cannot write to this directory.
        ("file:///proc".to_owned(), "cannot write"),
        ("ftp://example.invalid/x".to_owned(), "file:///PATH"),
        ("backups".to_owned(), "relative URL"),
        ("/backups".to_owned(), "file:///backups"),
        (String::new(), "relative URL"),
    ] {
        let run = Run::start(&workspace.kubeconfig, &url, &[]);
        run.fails_with(&format!("the store {url:?}"), &["--store-url", &url, fragments]);
    }
    assert!(
        !missing.exists(),
        "a missing directory may be a lost mount, so it must not be created"
    );
}

#[test]
fn writes_nothing_without_keys() {
    let workspace = Workspace::new();
    let (store, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut run = Command::new(REPRIEVE);
    run.args(["run", &format!("--store-url=file://{}", store.path().display())])
        .arg(format!("--kubeconfig={}", workspace.kubeconfig.display()))
        .arg(format!("--keys-dir={}", keys.path().display()))
        .stderr(Stdio::piped());

    let run = Run { child: run.spawn().unwrap(), listen: free_address().unwrap() };
    run.fails_with("no keys", &["identity.txt", "kubectl reprieve init", "keys.unencrypted"]);
    assert_eq!(std::fs::read_dir(store.path()).unwrap().count(), 0);
}

#[test]
fn reports_an_invalid_address_or_log_filter_in_one_line() {
    let workspace = Workspace::new();
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind a port");
    let address = taken.local_addr().expect("read the address").to_string();
    let mut run = Command::new(REPRIEVE);
    run.args([
        "run",
        "--allow-unencrypted",
        &format!("--store-url={}", workspace.store),
        &format!("--listen={address}"),
    ])
    .arg(format!("--kubeconfig={}", workspace.kubeconfig.display()))
    .stderr(Stdio::piped());
    let run = Run {
        child: run.spawn().expect("start the operator"),
        listen: free_address().expect("find a free port"),
    };
    let fragments = ["--listen", &address, "running"];
    run.fails_with("an address in use", &fragments);
    let run = Run::start(&workspace.kubeconfig, &workspace.store, &["--log=reprieve=loud"]);
    run.fails_with_code("an invalid log filter", 2, &["--log", "reprieve=loud"]);
}

#[test]
fn waits_for_an_unavailable_api_server() {
    let workspace = Workspace::new();
    let mut run = Run::start(&workspace.kubeconfig, &workspace.store, &[]);
    let fragments = ["API server", &workspace.server, "Connection refused"];
    readyz(run.listen, 503, &fragments);
    let live = http(run.listen, "/livez").map(|(code, _)| code);
    assert_eq!(live, Some(200), "/livez must succeed, because a restart would not help");
    let pid = i32::try_from(run.child.id()).ok().and_then(rustix::process::Pid::from_raw);
    let signal = rustix::process::Signal::TERM;
    rustix::process::kill_process(pid.expect("a valid process ID"), signal).expect("send SIGTERM");
    let (status, err) = run.wait_for_exit();
    assert_eq!(status.code(), Some(0), "SIGTERM: expected exit code 0; seen: {status}: {err}");
    let waiting = |l: &&str| l.contains("\"WARN\"") && l.contains("unavailable");
    let warnings = err.lines().filter(waiting).count();
    assert_eq!(warnings, 1, "the warning must be logged once, not on every retry: {err}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn invalid_input_is_reported_and_changes_nothing() {
    let Some(sandbox) = new_sandbox().await else { return };
    waits_for_missing_crds(&sandbox);
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("start the operator");
    let admin = User::admin(&sandbox);
    let alice = User::with_role(&sandbox, "alice", "reprieve-requester");
    let bob = User::with_role(&sandbox, "bob", "reprieve-approver");
    for number in 1..=12 {
        admin.apply(&sample(SITE, &format!("s{number}"), number)).expect_ok();
    }
    admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    admin.apply(&sample(APP, "s1", 1)).expect_ok();
    admin.kubectl("wait --for=condition=Ready app shop -n s1").expect_ok();
    let mut before = vec![];
    for number in 1..=12 {
        before.push(Snapshot::take(&sandbox, &format!("s{number}")).await);
    }

    typos_change_nothing(&admin);
    handles_empty_and_large_apps(&admin);
    schema_rejects_invalid_requests(&alice);
    refuses_invalid_ids(&alice);
    refuses_an_id_shared_by_a_site_and_an_app(&admin, &alice);
    refuses_too_many_sites(&alice);
    rejects_the_digest_of_another_request(&alice, &bob);
    backup_survives_a_store_outage(&sandbox, &admin);

    for (number, before) in (1..=12).zip(before) {
        let now = Snapshot::take(&sandbox, &format!("s{number}")).await;
        before.expect_untouched(&now, "after all invalid input");
    }
    drop(operator);
    sandbox.stop().expect("stop the sandbox");
}

/// Starts the operator with an administrator's kubeconfig before the CRDs are installed.
fn waits_for_missing_crds(sandbox: &Sandbox) {
    let listen = free_address().expect("find a free port");
    let args = [
        "run".to_owned(),
        "--allow-unencrypted".to_owned(),
        format!("--kubeconfig={}", sandbox.admin_kubeconfig().display()),
        format!("--store-url={}", sandbox.store_url()),
        format!("--listen={listen}"),
    ];
    let spec = process::Spec {
        name: "too-early".to_owned(),
        program: REPRIEVE.into(),
        args: args.map(Into::into).to_vec(),
    };
    let mut early: Process = spec.start(sandbox.dir()).expect("start the operator");
    let command = "kubectl apply --server-side -f crds/";
    readyz(listen, 503, &["CRDs", "sites", "deletionrequests", "restores", command]);
    let crds = Path::new(env!("CARGO_MANIFEST_DIR")).join("crds");
    let admin = User::admin(sandbox);
    let sites_crd = fs::read_to_string(crds.join("sites.yaml")).expect("read the CRD");
    admin.apply(&sites_crd).expect_ok();
    // `sites` was first in the list, and must be gone from it.
    readyz(listen, 503, &["CRDs apps, ", "backups", command]);
    // Apply the whole directory, as the message advises.
    let directory = crds.display().to_string();
    admin.run(&["apply", "--server-side", "-f", &directory], "").expect_ok();
    let command = "kubectl apply --server-side -f deploy/rbac/operator.yaml";
    readyz(listen, 503, &["namespace reprieve-system", command]);
    let rbac = crds.with_file_name("deploy/rbac/operator.yaml").display().to_string();
    admin.run(&["apply", "--server-side", "-f", &rbac], "").expect_ok();
    // An administrator has every permission, but the guard accepts only the operator's user.
    let fragments = ["guard", names::OPERATOR_USER, "docs/trial.md"];
    readyz(listen, 503, &fragments);
    assert!(early.is_running(), "the operator must keep running");
    early.kill().expect("kill the operator");
}

fn typos_change_nothing(admin: &User) {
    let site = sample(SITE, "typo", 77);
    for (what, yaml, expected) in [
        ("an unknown field", site.replace("tenant:", "tennant:"), "tennant"),
        ("an unclosed brace", site.replace("spec:", "spec: {"), "line"),
        ("a wrong kind", site.replace("kind: Site", "kind: Sit"), "Sit"),
        ("a space in the ID", site.replace("site-77", "'site 77'"), "spec.id"),
        (
            "a priority out of range",
            site.replace("priority: 100", "priority: 1001"),
            "spec.priority",
        ),
        ("a missing ID", site.replace("  id: site-77\n", ""), "spec.id"),
        ("an empty ID", site.replace("site-77", "''"), "spec.id"),
        ("an ID with a Cyrillic look-alike letter", site.replace("site-77", "sitе-77"), "spec.id"),
        ("a long ID", site.replace("site-77", &"7".repeat(300)), "spec.id"),
        ("a reserved name", site.replace("name: typo", "name: kube-typo"), "reserved"),
        (
            "a long name",
            site.replace("name: typo", &format!("name: {}", "t".repeat(64))),
            "DNS label",
        ),
        ("a dotted name", site.replace("name: typo", "name: typo.example"), "DNS label"),
    ] {
        admin.apply(&yaml).expect_error(&[expected]);
        let seen = admin.kubectl("get site,namespace typo -o name --ignore-not-found");
        assert_eq!(seen.expect_ok(), "", "{what}: expected nothing to be created");
    }
    // A Site's ID is immutable.
    admin.apply(&sample(SITE, "s1", 78)).expect_error(&["spec.id", "immutable"]);

    // After a typo in a manifest, the App names that manifest and keeps its existing objects.
    let app = sample(APP, "s1", 1);
    for (yaml, expected) in [
        (
            app.replace("kind: ConfigMap\n", "kind: ConfigMpa\n"),
            ["InvalidManifest", "manifests[3]", "ConfigMpa"],
        ),
        (app.replace("      data:\n", "      dta:\n"), ["ApplyFailed", "manifests[3]", "dta"]),
    ] {
        assert_ne!(yaml, app, "the replacement must match the sample");
        admin.apply(&yaml).expect_ok();
        let live = admin.wait_until("app shop -n s1", expected[0], |live| {
            crate::support::user::condition(live, "Ready")
                .starts_with(&format!("False {}", expected[0]))
        });
        expect_condition(&live, "Ready", &expected);
        assert_eq!(live["status"]["objects"].as_array().map(Vec::len), Some(10), "{live}");
        admin.kubectl("get configmap shop -n s1").expect_ok();
    }
    admin.apply(&app).expect_ok();
    admin.kubectl("wait --for=condition=Ready app shop -n s1").expect_ok();

    // A duplicate ID is reported with the name of the other Site, and no namespace is created.
    admin.apply(&sample(SITE, "twin", 1)).expect_ok();
    let live = admin.wait_until("site twin", "DuplicateId", |live| {
        crate::support::user::condition(live, "Ready").starts_with("False DuplicateId")
    });
    expect_condition(&live, "Ready", &["site-1", "Site s1"]);
    let seen = admin.kubectl("get namespace twin -o name --ignore-not-found");
    assert_eq!(seen.expect_ok(), "", "expected no namespace for a duplicate");
}

/// Returns an App in the Site `large` with `count` ConfigMaps of `bytes` bytes each.
fn large_app(name: &str, count: usize, bytes: usize) -> String {
    let map = |n: usize| {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("{name}-{n}")},
            "data": {"text": "x".repeat(bytes)},
        })
    };
    let manifests: Vec<_> = (0..count).map(map).collect();
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App",
        "metadata": {"name": name, "namespace": "large"},
        "spec": {"id": format!("app-{name}"), "product": "shop", "manifests": manifests},
    })
    .to_string()
}

fn handles_empty_and_large_apps(admin: &User) {
    admin.apply(&sample(SITE, "large", 113)).expect_ok();
    admin.kubectl("wait --for=condition=Ready site large").expect_ok();
    let app =
        sample(APP, "large", 78).replace("name: shop\n  namespace", "name: typo\n  namespace");
    let (head, _) = app.split_once("  manifests:").expect("the sample has manifests");
    let missing = format!("{head}  manifests: [{{apiVersion: v1, metadata: {{name: x}}}}]\n");
    for (what, yaml, fragment) in [
        ("no manifests", head.to_owned(), "spec.manifests"),
        ("empty manifests", format!("{head}  manifests: []\n"), "spec.manifests"),
        (
            "a manifest that is not an object",
            format!("{head}  manifests: [hello]\n"),
            "spec.manifests[0]",
        ),
        ("a manifest without a kind", missing, "spec.manifests[0].kind"),
        ("an unknown field", app.replace("  product:", "  prodcut:"), "prodcut"),
        ("a long name", app.replace("name: typo", &format!("name: {}", "t".repeat(64))), "63"),
        ("a long ID", app.replace("app-78", &"7".repeat(300)), "spec.id"),
        (
            "an App above the object size limit",
            large_app("typo", 20, 100_000),
            "request is too large",
        ),
    ] {
        admin.apply(&yaml).expect_error(&[fragment]);
        let seen = admin.kubectl("get app typo -n large -o name --ignore-not-found");
        assert_eq!(seen.expect_ok(), "", "{what}: expected nothing to be created");
    }
    // An App with 1 MB of manifests works normally.
    admin.apply(&large_app("large", 10, 100_000)).expect_ok();
    admin.kubectl("wait --for=condition=Ready app large -n large").expect_ok();
    let live = admin.get("configmap large-9 -n large");
    assert_eq!(live["data"]["text"].as_str().map(str::len), Some(100_000));
    // The schema allows at most 500 manifests.
    admin.apply(&large_app("many", 500, 10)).expect_ok();
    admin.kubectl("wait --for=condition=Ready app many -n large").expect_ok();
    let live = admin.get("app many -n large");
    assert_eq!(live["status"]["objects"].as_array().map(Vec::len), Some(500));
    // The condition names an object that is too large.
    admin.apply(&large_app("heavy", 1, 1_100_000)).expect_ok();
    let live = admin.wait_until("app heavy -n large", "ApplyFailed", |live| {
        crate::support::user::condition(live, "Ready").starts_with("False ApplyFailed")
    });
    expect_condition(&live, "Ready", &["manifests[0]", "heavy-0", "Too long"]);
    // If the App has no space left for its status, the error is reported in an event.
    let mut sizes = (103_000..104_800).rev().step_by(50);
    let largest = sizes.find(|bytes| admin.apply(&large_app("full", 15, *bytes)).ok);
    eprintln!("the largest App has 15 ConfigMaps of {largest:?} bytes");
    admin.wait_until("events.events.k8s.io -n large", "a TooLarge event", |all| {
        let all = all["items"].as_array().cloned().unwrap_or_default();
        all.iter().any(|e| e["reason"] == "TooLarge" && e["regarding"]["name"] == "full")
    });
}

fn schema_rejects_invalid_requests(alice: &User) {
    let owned = |ids: &[&str]| ids.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>();
    for (ids, fragment) in [
        (owned(&[]), "should have at least 1 items"),
        (owned(&[""]), "spec.target.ids[0]"),
        (owned(&[" "]), "spec.target.ids[0]"),
        (owned(&["site-1 "]), "spec.target.ids[0]"),
        (owned(&["site-1", "site-1"]), "Duplicate value"),
    ] {
        alice.create(&request("nothing", "Site", &ids)).expect_error(&["is invalid", fragment]);
    }
    let site = owned(&["site-1"]);
    alice
        .create(&request("nothing", "Tenant", &site))
        .expect_error(&["spec.target.kind", "\"App\""]);
    let mut without = request("nothing", "Site", &site);
    without["spec"]["reason"] = json!("  ");
    alice.create(&without).expect_error(&["spec.reason"]);
    let mut typo = request("nothing", "Site", &site);
    typo["spec"]["retentionSecond"] = json!(10);
    alice.create(&typo).expect_error(&["unknown field", "retentionSecond"]);
    let seen = alice.kubectl("get dreq -o name");
    assert_eq!(seen.expect_ok(), "", "expected no request to be created");
}

/// An ID that both a Site and an App use is ambiguous for either target kind.
fn refuses_an_id_shared_by_a_site_and_an_app(admin: &User, alice: &User) {
    let app = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App",
        "metadata": {"name": "both", "namespace": "large"},
        "spec": {"id": "site-113", "product": "wiki", "manifests": [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "both"}},
        ]},
    });
    admin.create(&app).expect_ok();
    let uids = || {
        ["site large", "app both -n large"].map(|what| admin.get(what)["metadata"]["uid"].clone())
    };
    let before = uids();
    for kind in ["Site", "App"] {
        let name = format!("both-{}", kind.to_lowercase());
        alice.create(&request(&name, kind, &["site-113".to_owned()])).expect_ok();
        let live = alice.wait_for_state(&name, "Refused");
        let fragments = ["False AmbiguousId", "\"site-113\"", "Site large", "App large/both"];
        expect_condition(&live, "ScopeValid", &fragments);
        assert_eq!(live["status"]["plan"]["refusals"][0]["reason"], "AmbiguousId", "{live}");
        assert!(
            live["status"]["plan"]["digest"].is_null(),
            "a refused plan must have no digest: {live}"
        );
    }
    assert_eq!(uids(), before, "neither object may be deleted");
}

fn refuses_invalid_ids(alice: &User) {
    let sites: Vec<String> = (2..=11).map(|n| format!("site-{n}")).collect();
    let with = |id: &str| [&sites[..2], &[id.to_owned()]].concat();
    for (name, kind, ids, gate, fragments) in [
        (
            "no-app",
            "App",
            sites.clone(),
            "ScopeValid",
            &["EntityTypeMismatch", "10 of 10", "Site s10"][..],
        ),
        ("no-site", "Site", with("app-1"), "ScopeValid", &["EntityTypeMismatch", "App s1/shop"]),
        ("unknown", "Site", with("site-99"), "ScopeValid", &["UnknownId", "\"site-99\""]),
        ("case", "Site", with("SITE-4"), "ScopeValid", &["UnknownId", "\"SITE-4\""]),
        ("wild", "Site", with("*"), "ScopeValid", &["UnknownId", "\"*\""]),
        ("twins", "Site", with("site-1"), "ScopeValid", &["AmbiguousId", "Site s1", "Site twin"]),
    ] {
        alice.create(&request(name, kind, &ids)).expect_ok();
        let live = alice.wait_for_state(name, "Refused");
        expect_condition(&live, gate, &[&["False"], fragments].concat());
    }
}

fn refuses_too_many_sites(alice: &User) {
    let eleven: Vec<String> = (2..=12).map(|n| format!("site-{n}")).collect();
    alice.create(&request("eleven", "Site", &eleven)).expect_ok();
    let live = alice.wait_for_state("eleven", "Refused");
    let fragments = [
        "False OverrideRequired",
        "11 Sites",
        " 10 ",
        "spec.override.justification",
        "spec.maxEntities",
    ];
    expect_condition(&live, "WithinBlastRadius", &fragments);
}

/// Tries to approve one request with the digest of another.
fn rejects_the_digest_of_another_request(alice: &User, bob: &User) {
    for (name, id) in [("one", "site-2"), ("other", "site-3")] {
        alice.create(&request(name, "Site", &[id.to_owned()])).expect_ok();
        alice.wait_for_state(name, "AwaitingApproval");
    }
    let digest = |name: &str| {
        let live = alice.get(&format!("dreq {name}"));
        live["status"]["plan"]["digest"].as_str().expect("the plan has a digest").to_owned()
    };
    let (one, other) = (digest("one"), digest("other"));
    assert_ne!(one, other, "each request must have its own digest");
    let approval = format!("approval.reprieve.dev/bob={other} bob");
    bob.annotate("one", &approval).expect_denied(&[&other, &one, "kubectl get dreq one"]);
    // A newer request for the same Site is refused.
    alice.create(&request("again", "Site", &["site-2".to_owned()])).expect_ok();
    let live = alice.wait_for_state("again", "Refused");
    expect_condition(&live, "ScopeValid", &["False InOtherRequest", "Site s2", "one"]);
    for name in ["one", "other"] {
        alice.kubectl(&format!("delete dreq {name}")).expect_ok();
    }
}

/// Makes the store unavailable while the operator runs. The Backup reports the error, and succeeds
/// when the store is available again.
fn backup_survives_a_store_outage(sandbox: &Sandbox, admin: &User) {
    let store = sandbox.store_dir();
    let away = store.with_extension("away");
    fs::rename(&store, &away).expect("move the store away");
    fs::write(&store, "a file where the store was").expect("write the file");
    admin
        .create(&json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "hard"},
            "spec": {"siteRef": {"name": "s1"}},
        }))
        .expect_ok();
    let live = admin.wait_until("bkp hard", "StoreUnavailable", |live| {
        crate::support::user::condition(live, "Succeeded").starts_with("False StoreUnavailable")
    });
    expect_condition(&live, "Succeeded", &["cannot read", &sandbox.store_url()]);
    fs::remove_file(&store).expect("remove the file");
    fs::rename(&away, &store).expect("move the store back");
    admin.kubectl("wait --for=condition=Verified bkp/hard").expect_ok();
}
