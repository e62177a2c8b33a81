//! Runs the plugin on a pseudo-terminal to test drafts, interrupts, the approval prompt and
//! impersonation.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::notify::receivers::Hooks;
use crate::support::cluster::TestCluster;
use crate::support::user::{SITE, WAIT_TIMEOUT, expect_condition, sample};

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");
const KEY: &str = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const CTRL_C: &str = "\u{3}";
const CTRL_D: &str = "\u{4}";

#[track_caller]
fn wait_for(mut is_done: impl FnMut() -> bool, failure: impl Fn() -> String) {
    let start = Instant::now();
    while !is_done() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "{}", failure());
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The plugin, run by `script` from util-linux, which provides the terminal.
pub struct Terminal {
    script: Child,
    dir: tempfile::TempDir,
}

impl Terminal {
    pub fn is_available() -> bool {
        crate::tools::prerequisites::command(
            "script from util-linux",
            Command::new("script").arg("--version"),
        )
        .is_some()
    }

    pub fn start(kubeconfig: &Path, args: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let line = format!("echo $$ > pid; exec '{PLUGIN}' {args}");
        let script = Command::new("script")
            .args(["--quiet", "--return", "--flush", "--command", &line, "/dev/null"])
            .current_dir(dir.path())
            .env("SHELL", "/bin/sh")
            .env("KUBECONFIG", kubeconfig)
            .stdin(Stdio::piped())
            .stdout(fs::File::create(dir.path().join("screen")).expect("a file"))
            .spawn()
            .expect("script runs");
        Self { script, dir }
    }

    /// Starts `request` for site-1 and waits for the confirmation prompt.
    #[track_caller]
    fn request(kubeconfig: &Path, name: &str, flags: &str) -> Self {
        let args = format!("request site site-1 --reason=INTERNAL --name={name} {flags}");
        let terminal = Self::start(kubeconfig, &args);
        terminal.shows("[y/N]");
        terminal
    }

    fn screen(&self) -> String {
        let bytes = fs::read(self.dir.path().join("screen")).expect("a file");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    #[track_caller]
    pub fn shows(&self, text: &str) {
        wait_for(|| self.screen().contains(text), || format!("no {text:?}: {}", self.screen()));
    }

    pub fn send_keys(&mut self, keys: &str) {
        let input = self.script.stdin.as_mut().expect("stdin is piped");
        input.write_all(keys.as_bytes()).expect("script reads");
    }

    fn signal(&self, name: &str) {
        let mut kill = Command::new("sh");
        kill.args(["-c", &format!("kill -{name} $(cat pid)")]).current_dir(self.dir.path());
        assert!(kill.status().expect("sh runs").success());
    }

    /// Waits for the exit code and returns the output.
    #[track_caller]
    pub fn exits(mut self, code: i32) -> String {
        let ended = || self.script.try_wait().expect("a status").is_some();
        wait_for(ended, || "the plugin did not exit".to_owned());
        let status = self.script.wait().expect("a status");
        assert_eq!(status.code(), Some(code), "{}", self.screen());
        self.screen()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn nothing_happens_until_the_requester_confirms() {
    if !Terminal::is_available() {
        return;
    }
    let Some(stage) = TestCluster::start().await else { return };
    let (admin, hooks) = (&stage.admin, Hooks::start().await);
    let kubeconfig = |name: &str| stage.sandbox.user(name, &[]).expect("a kubeconfig");
    let (alice, carol) = (kubeconfig("alice"), kubeconfig("carol"));
    admin.set_up(&sample(SITE, "acme", 1));
    admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "reprieve.dev/notifier",
        "metadata": {"name": "events", "namespace": "reprieve-system"}, "stringData": {"key": KEY},
    });
    admin.create(&secret).expect_ok();
    for audience in ["Approvers", "Operators", "Tenants"] {
        let name = audience.to_lowercase();
        let url = hooks.url(&format!("/{name}"));
        let notifier = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Notifier", "metadata": {"name": name},
            "spec": {"audience": audience, "cloudEvents": {"url": url}, "secretRef": {"name": "events"}},
        });
        admin.create(&notifier).expect_ok();
    }
    admin.kubectl("wait --for=condition=Ready ntf --all").expect_ok();
    let no_requests = || assert_eq!(admin.kubectl("get dreq -o name").expect_ok(), "");

    // A draft cannot be approved, and every way of declining deletes it.
    let mut terminal = Terminal::request(&alice, "draft", "");
    let draft = admin.get("dreq draft");
    assert_eq!(draft["spec"]["draft"], true);
    expect_condition(&draft, "Approved", &["False NotConfirmed"]);
    assert!(Terminal::start(&carol, "approve draft").exits(1).contains("a draft"));
    // The operator scans for notifications once a second.
    std::thread::sleep(Duration::from_secs(3));
    terminal.send_keys(CTRL_C);
    terminal.exits(3);
    no_requests();
    for keys in ["n\n", CTRL_D] {
        let mut terminal = Terminal::request(&alice, "draft", "");
        terminal.send_keys(keys);
        terminal.exits(3);
        no_requests();
    }
    for signal in ["TERM", "HUP"] {
        let terminal = Terminal::request(&alice, "draft", "");
        terminal.signal(signal);
        terminal.exits(3);
        no_requests();
    }
    Terminal::start(&alice, "plan site site-1").exits(0);
    Terminal::start(&alice, "plan site site-404").exits(3);
    no_requests();

    // Answering yes does not confirm a draft that has ended in the meantime.
    let mut terminal = Terminal::request(&alice, "draft", "");
    stage.cancel("draft");
    terminal.send_keys("y\n");
    terminal.exits(3);
    no_requests();
    for path in ["/approvers", "/operators", "/tenants"] {
        let about_requests =
            hooks.at(path).into_iter().filter(|post| !post.text.contains("Backups"));
        assert_eq!(about_requests.count(), 0, "{path}");
    }

    // Answering no keeps a request that was confirmed elsewhere and is already held.
    let mut terminal = Terminal::request(&alice, "progressed", "--retention-seconds=600");
    let confirm = r#"{"spec":{"draft":false}}"#;
    stage
        .alice
        .run(&["patch", "dreq", "progressed", "--type=merge", "-p", confirm], "")
        .expect_ok();
    admin.wait_until("dreq progressed", "reconciled", |live| {
        live["status"]["observedGeneration"] == live["metadata"]["generation"]
    });
    stage.approve("progressed");
    admin.wait_until("dreq progressed", "held", |live| !live["status"]["retention"].is_null());
    terminal.send_keys("n\n");
    assert!(terminal.exits(3).contains("Held"));
    let kept = admin.get("dreq progressed");
    assert!(kept["metadata"]["deletionTimestamp"].is_null() && kept["status"]["state"] == "Held");
    stage.cancel("progressed");
    admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();

    // Answering yes submits the request, and Ctrl-C only stops the wait.
    let flags = "--wait --retention-seconds=600 --ticket=OPS-99 --expect-alert=SiteDown --tenant-message=Goodbye";
    let mut terminal = Terminal::request(&alice, "real", flags);
    terminal.shows("Goodbye");
    terminal.send_keys("y\n");
    terminal.shows("kubectl reprieve approve real");
    terminal.send_keys(CTRL_C);
    terminal.exits(130);
    assert_ne!(admin.wait_for_state("real", "AwaitingApproval")["spec"]["draft"], true);
    let posted = |path: &str, text: &str| {
        let found = || hooks.at(path).iter().any(|post| post.text.contains(text));
        wait_for(found, || format!("no {text:?} at {path}"));
    };
    posted("/approvers", "SiteDown");

    // The approver sees the request's details before the prompt.
    stage.bob.approve("real", "bob").expect_ok();
    admin.wait_until("dreq real", "one approval", |live| {
        live["status"]["approvals"][0]["user"] == "bob"
    });
    for (keys, code) in [(CTRL_C, 3), ("7\n", 3), ("1\n", 0)] {
        assert!(admin.get("dreq real")["status"]["approvals"][1].is_null());
        let mut terminal = Terminal::start(&carol, "approve real");
        terminal.shows("number of Sites");
        let screen = terminal.screen();
        for text in ["10 minutes", "default is", "OPS-99", "SiteDown", "Goodbye", "1 of 2: bob"] {
            assert!(screen.contains(text), "{text}: {screen}");
        }
        terminal.send_keys(keys);
        terminal.exits(code);
    }
    posted("/tenants", "Goodbye");
    for post in hooks.at("/tenants") {
        assert!(!post.text.contains("INTERNAL") && !post.text.contains("OPS-99"), "{}", post.text);
    }
    stage.cancel("real");

    impersonates_like_kubectl(&stage);
    stage.sandbox.stop().expect("the sandbox stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_of_another_version_only_diagnoses_and_cancels() {
    let Some(stage) = TestCluster::start().await else { return };
    stage.admin.set_up(&sample(SITE, "acme", 1));
    stage.admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();
    stage.request_deletion("open", "Site", &["site-1"], 600);
    let TestCluster { sandbox, operator, admin, .. } = stage;
    drop(operator);
    let label =
        "label lease reprieve -n reprieve-system --overwrite app.kubernetes.io/version=0.1.0";
    admin.kubectl(label).expect_ok();
    let plugin = crate::plugin::PluginUser(sandbox.admin_kubeconfig());
    let objects =
        || admin.kubectl("get dreq,restores,restoredrills,sites -o name").expect_ok().to_owned();
    let before = objects();

    for line in ["plan site site-1", "timeline", "inspect site-1", "adopt -l tenant --yes"] {
        plugin.expect_line(line, 1, &["the operator has version 0.1.0"]);
    }
    plugin.expect_line("status", 0, &["open"]);
    assert_eq!(objects(), before);

    // The command then waits for the operator.
    let mut cancel = sandbox.command(PLUGIN, &plugin.0).args(["cancel", "open"]).spawn().unwrap();
    admin.wait_until("dreq open", "a cancellation", |live| live["spec"]["cancel"] == true);
    _ = cancel.kill();
    cancel.wait().expect("the plugin ends");
}

/// Writes the administrator's kubeconfig with `as` set to this user.
fn impersonating(stage: &TestCluster, user: &str) -> PathBuf {
    let view = stage.admin.kubectl("config view --raw -o json");
    let mut config: Value = serde_json::from_str(view.expect_ok()).expect("JSON");
    config["users"][0]["user"]["as"] = json!(user);
    let path = stage.sandbox.dir().join(format!("as-{user}.kubeconfig"));
    fs::write(&path, config.to_string()).expect("written");
    path
}

fn impersonates_like_kubectl(stage: &TestCluster) {
    let (admin, nobody) = (stage.sandbox.admin_kubeconfig(), impersonating(stage, "nobody"));
    for args in ["status", "plan site site-1", "adopt -l any --yes"] {
        for (kubeconfig, flag) in [(&nobody, ""), (&admin, "--as=nobody")] {
            let screen = Terminal::start(kubeconfig, &format!("{flag} {args}")).exits(1);
            assert!(screen.contains("User \"nobody\" cannot"), "{flag} {args}: {screen}");
        }
    }
    let offers = |kubeconfig: &Path, text: &str| {
        let args = format!("complete -- plan {text} site ''");
        Terminal::start(kubeconfig, &args).exits(0).contains("site-1")
    };
    assert!(offers(&admin, "") && offers(&nobody, "--as alice"));
    assert!(!offers(&nobody, "") && !offers(&admin, "--as nobody"));
    let args = "request site site-1 --reason=test --name=impersonated --yes";
    Terminal::start(&impersonating(stage, "alice"), args).exits(0);
    let request = stage.admin.get("dreq impersonated");
    assert_eq!(request["status"]["plan"]["head"]["requestedBy"], "alice");
}
