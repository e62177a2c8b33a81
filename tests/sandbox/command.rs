//! Tests the `reprieve sandbox` command line.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use reprieve::sandbox::{WAIT_TIMEOUT, binaries, process};

use crate::{REPRIEVE, wait_for};

/// An isolated cache directory.
struct Machine {
    cache: tempfile::TempDir,
    assets: PathBuf,
}

/// The exit code and output of a command.
#[derive(Debug)]
struct CommandOutput {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Machine {
    /// Prints the reason and returns `None` if no sandbox can start.
    fn new() -> Option<Self> {
        let binaries = binaries::for_test()?;
        let cache = tempfile::tempdir().expect("a temporary directory");
        Some(Self { cache, assets: binaries.folder().to_owned() })
    }

    fn dir(&self, name: &str) -> PathBuf {
        let cache = self.cache.path().canonicalize().expect("it exists");
        cache.join("reprieve/sandboxes").join(name)
    }

    /// Builds `reprieve sandbox …` from space-separated arguments.
    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(REPRIEVE);
        command
            .arg("sandbox")
            .args(args.split_whitespace())
            .env("XDG_CACHE_HOME", self.cache.path())
            .env("REPRIEVE_ASSETS", &self.assets);
        command
    }

    fn run(&self, args: &str) -> CommandOutput {
        let output = self.command(args).output().expect("reprieve runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        CommandOutput {
            code: output.status.code(),
            out: text(&output.stdout),
            err: text(&output.stderr),
        }
    }
}

impl Drop for Machine {
    /// Cleans up even if the test fails.
    fn drop(&mut self) {
        for name in ["one", "two"] {
            process::kill_marked(&self.dir(name));
        }
    }
}

impl CommandOutput {
    /// Asserts the exit code, and that each string appears on stdout or stderr.
    #[track_caller]
    fn expect(&self, code: i32, expected: &[&str]) {
        assert_eq!(self.code, Some(code), "{self:?}");
        for text in expected {
            assert!(
                self.out.contains(text) || self.err.contains(text),
                "{text:?} is not in {self:?}"
            );
        }
    }

    /// Returns the fields of a component's line in the output of `status`.
    #[track_caller]
    fn line(&self, component: &str) -> Vec<&str> {
        let mut lines = self.out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let found = lines.find(|fields| fields.first() == Some(&component));
        found.unwrap_or_else(|| panic!("{component} is not in {self:?}"))
    }
}

#[test]
fn manages_sandboxes_from_the_command_line() {
    let Some(machine) = Machine::new() else { return };
    machine.run("down").expect(0, &["\"default\""]);
    machine.run("status").expect(4, &["\"default\"", "cargo sandbox up"]);
    for command in ["kubeconfig", "logs", "stop", "kill etcd", "pause", "resume", "start"] {
        let result = machine.run(command);
        result.expect(1, &["\"default\"", "cargo sandbox up"]);
        assert!(result.out.is_empty(), "{result:?}");
    }

    // Start two sandboxes concurrently.
    let up = |name: &str| {
        let mut command = machine.command(&format!("up --bare --nodes 1 --name {name}"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("reprieve runs")
    };
    for child in [up("one"), up("two")] {
        let output = child.wait_with_output().expect("the process exits");
        let out = String::from_utf8_lossy(&output.stdout);
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && out.contains("export KUBECONFIG="), "{out}{err}");
    }
    assert_eq!(process::marked(&machine.dir("one")).len(), 6);
    machine.run("up --bare --name one").expect(0, &["already"]);
    let result = machine.run("kubeconfig --name one");
    let line = result.out.trim_end();
    assert!(result.code == Some(0) && line.lines().count() == 1 && Path::new(line).is_file());

    inject_faults(&machine);

    // The faults and the removal of one sandbox do not affect the other.
    machine.run("down --name one").expect(0, &["\"one\""]);
    assert_eq!(process::marked(&machine.dir("one")), Vec::<u32>::new());
    assert!(!machine.dir("one").exists());
    machine.run("status --name two").expect(0, &["running"]);
    machine.run("down --name two").expect(0, &["\"two\""]);
    assert_eq!(process::marked(&machine.dir("two")), Vec::<u32>::new());
}

fn inject_faults(machine: &Machine) {
    let status = machine.run("status --name one");
    let server = "https://127.0.0.1:";
    status.expect(0, &["running", "MiB", server, "admin.kubeconfig", "audit.log"]);
    let etcd = status.line("etcd");
    assert!(etcd[1] == "running" && etcd[2].parse::<u32>().is_ok(), "{etcd:?}");

    machine.run("pause scheduler --name one").expect(0, &["kube-scheduler", "resume"]);
    let status = machine.run("status --name one");
    status.expect(3, &["kube-scheduler", "cargo sandbox start --name one"]);
    assert_eq!(status.line("kube-scheduler")[1], "paused");
    machine.run("resume kube-scheduler --name one").expect(0, &["kube-scheduler"]);

    machine.run("kill etcd --name one").expect(0, &["Killed", "start etcd --name one"]);
    assert_eq!(machine.run("status --name one").line("etcd")[1..3], ["stopped", "-"]);
    machine.run("pause etcd --name one").expect(1, &["etcd", "start etcd --name one"]);
    machine.run("up --name one").expect(1, &["etcd", "cargo sandbox start"]);
    machine.run("stop nonesuch --name one").expect(1, &["\"nonesuch\"", "etcd, kube-apiserver"]);
    machine.run("start etcd --name one").expect(0, &["Starting"]);
    machine.run("start etcd --name one").expect(0, &["already"]);

    // Stop everything, then restart it with the same data.
    let marker = |args: &str| {
        let kubectl = machine.assets.join("kubectl");
        let kubeconfig = machine.dir("one").join("kubeconfigs/admin.kubeconfig");
        let mut command = Command::new(kubectl);
        command.args(args.split_whitespace()).env("KUBECONFIG", kubeconfig);
        command.env("HOME", machine.cache.path()).output().expect("kubectl runs").status.success()
    };
    wait_for("etcd to serve again", || marker("create namespace kept"));
    machine.run("stop --name one").expect(0, &["etcd", "kwok"]);
    assert_eq!(process::marked(&machine.dir("one")), Vec::<u32>::new());
    machine.run("start --name one").expect(0, &["etcd", "kwok"]);
    wait_for("the cluster to serve again", || marker("get namespace kept"));
    machine.run("up --bare --name one").expect(0, &["already"]);

    logs(machine);
}

fn logs(machine: &Machine) {
    let result = machine.run("logs kube-apiserver --tail 3 --name one");
    result.expect(0, &[]);
    assert_eq!(result.out.lines().count(), 3, "{result:?}");
    machine.run("logs --tail 1 --name one").expect(0, &["kube-apiserver ", "kwok "]);
    machine.run("logs nonesuch --name one").expect(1, &["\"nonesuch\"", "kwok"]);

    // With -f, the command streams new lines.
    let mut command = machine.command("logs etcd -f --tail 0 --name one");
    let mut child = Follower(command.stdout(Stdio::piped()).spawn().expect("reprieve runs"));
    let output = BufReader::new(child.0.stdout.take().expect("an output"));
    let log = machine.dir("one").join("logs/etcd.log");
    // There is no signal that the command has opened the log, so append until a line appears.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let (send, lines) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            let _ = send.send(line);
        }
    });
    loop {
        let mut file = fs::File::options().append(true).open(&log).expect("the log exists");
        std::io::Write::write_all(&mut file, b"added by a test\n").expect("write succeeds");
        match lines.recv_timeout(Duration::from_millis(500)) {
            Ok(line) => break assert_eq!(line, "added by a test"),
            Err(_) => assert!(Instant::now() < deadline, "the appended line was not printed"),
        }
    }
}

/// Kills the child when the test ends.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
