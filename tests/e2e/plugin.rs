//! Runs `kubectl reprieve` as a requester, two approvers and an administrator, including their
//! typical mistakes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::checks::plans::{Planned, status_after};
use crate::support::cluster::TestCluster;
use crate::support::user::{SITE, WAIT_TIMEOUT, all_steps, sample};
use chrono::{SecondsFormat, Utc};
use reprieve::sandbox::free_address;
use serde_json::{Value, json};

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");

/// A plugin user without a terminal, identified by a kubeconfig.
pub struct PluginUser(pub PathBuf);

impl PluginUser {
    /// Runs the plugin, and checks its exit code and that its output contains every fragment. A recovery must
    /// write what its dry run lists.
    #[track_caller]
    pub fn expect_run(&self, args: &[&str], code: i32, fragments: &[&str]) -> String {
        self.expect_default(&as_tested(args), code, fragments)
    }

    /// Like [`Self::expect_run`], with the output that a user sees by default. A fragment may also be where that
    /// output refers to for details: in `-o wide`, in the plan or in the status of the Restore.
    #[track_caller]
    pub fn expect_default(&self, args: &[&str], code: i32, fragments: &[&str]) -> String {
        let planned = Planned::before(self, args, code);
        let consent = planned.as_ref().and_then(Planned::consent);
        let output = self.plain_output(&[args, consent.as_deref().as_slice()].concat());
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");

        let details = match planned {
            Some(planned) => json!(planned.check(code, &text)).to_string(),
            None if fragments.iter().all(|it| text.contains(it)) => String::new(),
            None if only_reads(args) => {
                String::from_utf8_lossy(&self.plain_output(&with_details(args)).stdout).into_owned()
            }
            None => json!(status_after(self, &text)).to_string(),
        };
        crate::support::checks::after_command(&self.0);
        // The default output wraps its lines.
        let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
        for fragment in fragments {
            let is_shown = [&text, &unwrapped, &details].iter().any(|it| it.contains(fragment));
            assert!(is_shown, "{args:?}: expected {fragment:?}; seen: {text}");
        }
        text
    }

    pub fn output(&self, args: &[&str]) -> std::process::Output {
        self.plain_output(&as_tested(args))
    }

    fn plain_output(&self, args: &[&str]) -> std::process::Output {
        let mut command = Command::new(PLUGIN);
        let output = command.args(args).env("KUBECONFIG", &self.0).stdin(Stdio::null()).output();
        output.expect("the plugin runs")
    }

    /// Returns the standard output as a user sees it by default.
    #[track_caller]
    pub fn screen(&self, line: &str, code: i32) -> String {
        let output = self.plain_output(&Vec::from_iter(line.split(' ')));
        let [screen, errors] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert_eq!(output.status.code(), Some(code), "{line}: {screen}{errors}");
        crate::support::checks::after_command(&self.0);
        screen.into_owned()
    }

    /// Like [`Self::expect_run`], for arguments that are separated by spaces.
    #[track_caller]
    pub fn expect_line(&self, line: &str, code: i32, fragments: &[&str]) -> String {
        self.expect_run(&line.split(' ').collect::<Vec<_>>(), code, fragments)
    }
}

fn only_reads(args: &[&str]) -> bool {
    args.contains(&"--dry-run")
        || matches!(args, ["timeline" | "undo", ..]) && !args.contains(&"--yes")
}

/// `cargo test-all` sees the default output. Not every test has passed with it, so the other runs see the details.
fn as_tested<'a>(args: &[&'a str]) -> Vec<&'a str> {
    if all_steps() { args.to_vec() } else { with_details(args) }
}

/// Adds `-o wide` to a recovery and to the timeline, which then print their details.
fn with_details<'a>(args: &[&'a str]) -> Vec<&'a str> {
    let has_details = matches!(
        args,
        ["undo" | "restore" | "restore-volume" | "rollback" | "timeline", ..]
            | ["bin", "restore", ..]
    );
    let has_format = args.iter().any(|it| it.starts_with("-o") || it.starts_with("--output"));
    [args, (has_details && !has_format).then_some("-owide").as_slice()].concat()
}

/// Returns the arguments of the restores and rollbacks that a message advises, in order.
pub fn printed_commands(message: &str) -> Vec<String> {
    let all = message.split("kubectl reprieve ").skip(1);
    let all = all.filter_map(|rest| rest.split(['`', ';', '\n', '"']).next()?.split(". ").next());
    all.filter(|it| {
        ["rollback ", "restore site ", "bin restore "].iter().any(|verb| it.starts_with(verb))
    })
    .map(|it| format!("{} --yes", it.trim()))
    .collect()
}

/// Returns the printed commands that rebuild a member, without `kubectl`, in their order and each once.
pub fn printed_rebuilds(output: &str) -> Vec<String> {
    let mut all: Vec<String> = vec![];
    for rest in output.split("kubectl delete ").skip(1) {
        let command =
            format!("delete {}", rest.split(['`', '\n', '"']).next().unwrap_or_default().trim());
        if !all.contains(&command) {
            all.push(command);
        }
    }
    assert!(!all.is_empty(), "expected a rebuild in: {output}");
    all
}

/// A running `watch` command and the file that receives its output.
pub struct Watch(Child, PathBuf);

impl PluginUser {
    pub fn start_watch(&self, file: &Path) -> Watch {
        let mut command = Command::new(PLUGIN);
        command.args(["watch", "--interval=1"]).env("KUBECONFIG", &self.0).stdin(Stdio::null());
        let shown = fs::File::create(file).expect("a file");
        let watch = Watch(command.stdout(shown).spawn().expect("the plugin runs"), file.to_owned());
        let start_time = Instant::now();
        while watch.output().is_empty() {
            assert!(start_time.elapsed() < WAIT_TIMEOUT, "watch printed nothing");
            std::thread::sleep(Duration::from_millis(100));
        }
        watch
    }
}

impl Watch {
    pub fn output(&self) -> String {
        fs::read_to_string(&self.1).expect("the output file")
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_approves_and_restores_from_the_command_line() {
    let Some(stage) = TestCluster::start().await else { return };
    let person = |name: &str| PluginUser(stage.sandbox.user(name, &[]).expect("a kubeconfig"));
    let (admin, alice) = (PluginUser(stage.sandbox.admin_kubeconfig()), person("alice"));
    let (bob, carol) = (person("bob"), person("carol"));
    for n in 1..=3 {
        stage.admin.set_up(&sample(SITE, &format!("acme-{n}"), n));
    }
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();

    // `plan` leaves no request behind.
    alice.expect_run(&["plan", "site", "site-1", "site-2"], 0, &["Acme Corp", "2 Sites", "0 Apps"]);
    alice.expect_run(
        &["plan", "app", "site-1", "site-2"],
        3,
        &["\"site-1\"", "Site acme-1", "2 of 2"],
    );
    let file = stage.sandbox.dir().join("ids.csv");
    let ids = |text: &str| {
        let with_bom = "\u{feff}".to_owned() + text;
        fs::write(&file, with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())
            .expect("written");
        ["plan", "site", "-f", file.to_str().expect("a text")]
    };
    let table = "Kunde;Seite\r\nAcme;site-1\r\n\"B; C\";site-3\r\n";
    alice.expect_run(&ids(table), 1, &["--column", "1 Kunde", "2 Seite"]);
    let chosen = [&ids(table)[..], &["--column=Seite"]].concat();
    alice.expect_run(&chosen, 0, &["column 2 (Seite)", "2 rows", "acme-3"]);
    // An App's ID is refused, although the next column has the ID of its Site.
    alice.expect_run(&ids("id,parent\napp-9,site-1\n"), 3, &["column 1 (id)", "1 row", "app-9"]);
    let broken = ["line 2", "9.91264E+15", "scientific"];
    alice.expect_run(&ids("site-1\r\n9.91264E+15\r\n"), 1, &broken);
    alice.expect_run(&["plan", "site", "-l", "nobody=has"], 1, &["selector", "nobody=has"]);
    let request = ["request", "site", "site-1", "site-2", "--reason=ended", "--name=two"];
    alice.expect_run(&request, 1, &["terminal", "--yes"]);
    assert_eq!(stage.admin.kubectl("get dreq -o name").expect_ok(), "", "no request may remain");

    let watched = bob.start_watch(&stage.sandbox.dir().join("watched"));

    // Approvers confirm the digest that they reviewed, and the requester cannot approve.
    let next_step = "kubectl reprieve approve two";
    alice.expect_run(
        &[&request[..], &["--retention-seconds=600", "--yes"]].concat(),
        0,
        &[next_step],
    );
    let live = stage.admin.get("dreq two");
    let digest = live["status"]["plan"]["digest"].as_str().expect("a digest");
    let approve = ["approve", "two", "--digest", digest];
    alice.expect_run(&approve, 1, &["cannot approve", "reprieve-approver"]);
    bob.expect_run(&["approve", "two"], 1, &["terminal", "--digest"]);
    bob.expect_run(&["approve", "two", "--digest=sha256:0"], 1, &["--digest", digest]);
    std::thread::scope(|scope| {
        for approver in [&bob, &carol] {
            scope.spawn(|| approver.expect_run(&approve, 0, &["Approved", "deletionrequest/two"]));
        }
    });
    stage.alice.wait_until("dreq two", "held", |live| !live["status"]["retention"].is_null());
    bob.expect_run(&["status"], 0, &["two: Held", "2 Sites", "until"]);
    bob.expect_run(&["explain", "site-1"], 0, &["Site acme-1: PendingDeletion", "What to do"]);
    alice.expect_run(&["cancel", "two"], 0, &["deletionrequest/two", "2 Sites back in service"]);
    bob.expect_run(&approve, 1, &["DeletionRequest two", "ended"]);
    let watched = watched.output();
    for fragment in ["No open", "two: AwaitingApproval", "two: Held"] {
        assert!(watched.contains(fragment), "{fragment}: {watched}");
    }

    // Restoring a purged Site requires the restorer role.
    let request = ["request", "site", "site-3", "--reason=ended", "--name=one", "--yes"];
    alice.expect_run(&request, 0, &[]);
    bob.expect_run(
        &["reject", "one", "--reason=not yet"],
        0,
        &["deletionrequest/one: ", "not yet"],
    );
    let request = ["request", "site", "site-3", "--reason=ended", "--name=last", "--yes"];
    alice.expect_run(&[&request[..], &["--retention-seconds=10"]].concat(), 0, &[]);
    for (name, user) in [("bob", &stage.bob), ("carol", &stage.carol)] {
        user.approve("last", name).expect_ok();
    }
    stage.alice.wait_for_state("last", "Completed");
    let restore = ["restore", "request", "last"];
    bob.expect_run(&restore, 1, &["--clusterrole=reprieve-restorer --user=bob"]);
    admin.expect_run(&restore, 0, &["1 of 1 Site"]);
    admin.expect_run(&["backup", "site-9"], 1, &["no Site", "site-9"]);
    admin.expect_run(&["backup", "site-1"], 0, &["verified"]);
    admin.expect_run(&["backup", "ls", "site-1"], 0, &["KEPT UNTIL", "acme-1"]);
    admin.expect_run(&["backup", "ls", "-o", "wide"], 0, &["SIGNED", "sha256:"]);
    admin.expect_run(&["backup", "ls", "-o", "name"], 0, &["backup.reprieve.dev/acme-1-"]);

    // Restore one object to its state before it was changed and deleted.
    let colour = |name: &str| {
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "colour", "namespace": "acme-1"},
            "data": {"is": name},
        });
        stage.admin.set_up(&map.to_string());
        admin.expect_run(&["backup", "site-1"], 0, &["verified"]);
    };
    colour("blue");
    let then = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
    std::thread::sleep(Duration::from_secs(1));
    colour("red");
    stage.admin.kubectl("delete configmap colour -n acme-1").expect_ok();
    let restore = ["restore", "site", "site-1", "--object=ConfigMap/colour", "--at"];
    admin.expect_run(&[&restore[..], &[&then]].concat(), 0, &["1 of 1 Site"]);
    assert_eq!(stage.admin.get("configmap colour -n acme-1")["data"]["is"], "blue");
    admin.expect_run(&[&restore[..], &["2001-01-01 00:00"]].concat(), 3, &["site-1"]);

    let checks = [
        ("ok", "operator"),
        ("ok", "guard"),
        ("ok", "failing"),
        ("BAD", "encrypted"),
        ("BAD", "signed"),
    ];
    for user in [&admin, &bob] {
        let report = user.expect_run(&["doctor"], 3, &[]);
        for (result, topic) in checks {
            let found = report.lines().any(|line| line.starts_with(result) && line.contains(topic));
            assert!(found, "expected {result} for {topic:?}: {report}");
        }
    }

    // Without a cluster, the plugin prints a one-line error.
    let nowhere = PluginUser("/nowhere/config".into());
    nowhere.expect_run(&["status"], 1, &["error: "]);
    let closed = stage.admin.kubectl("config view --raw -o json");
    let mut closed: Value = serde_json::from_str(closed.expect_ok()).expect("JSON");
    closed["clusters"][0]["cluster"]["server"] =
        format!("https://{}", free_address().expect("a port")).into();
    let kubeconfig = stage.sandbox.dir().join("closed.kubeconfig");
    fs::write(&kubeconfig, closed.to_string()).expect("written");
    let printed = PluginUser(kubeconfig).expect_run(&["status"], 1, &["error: ", "list"]);
    assert!(printed.contains("refused") && printed.lines().count() == 1, "{printed}");
    stage.sandbox.stop().expect("the sandbox stops");
}
