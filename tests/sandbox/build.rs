//! Tests the first start, which builds the control plane. A shell script replaces Go, and the
//! binaries that it builds exit immediately.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::{REPRIEVE, wait_for};

/// A home directory without a cached control plane.
struct Machine {
    home: tempfile::TempDir,
}

/// A fake `go` that logs each subcommand.
const GO: &str = r#"#!/bin/sh
echo "$1" >> "$HOME/calls"
[ "$GOTOOLCHAIN" = local ] || exit 9
if [ "$1" = version ]; then echo "go version go${VERSION:-1.27.3} linux/amd64"; exit; fi
grep -q "^module reprieve.dev/tools" go.mod && [ -f go.sum ] || exit 8
if [ "$1" = list ]; then
LIST
printf 'a 1\nb 2\n'; exit
fi
BUILD
mkdir bin
for name in server kube-apiserver kube-controller-manager kube-scheduler kubectl kwok; do
    printf '#!/bin/sh\necho not a real %s\nexit 1\n' $name > bin/$name && chmod +x bin/$name
done
"#;

impl Machine {
    /// Installs a fake `go` that runs these shell commands before `go list` and `go build`.
    fn new(list: &str, build: &str) -> Self {
        let machine = Self { home: tempfile::tempdir().expect("a temporary directory") };
        machine.install("go", &GO.replace("LIST", list).replace("BUILD", build));
        machine
    }

    fn install(&self, name: &str, script: &str) {
        let path = self.home.path().join(name);
        // Write and rename, because the old script may be running.
        let new = path.with_extension("new");
        fs::write(&new, script).expect("write succeeds");
        fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).expect("chmod succeeds");
        fs::rename(new, path).expect("rename succeeds");
    }

    fn up(&self, name: &str) -> Command {
        let home = self.home.path();
        let mut command = Command::new(REPRIEVE);
        command
            .args(["sandbox", "up", "--bare", "--name", name])
            // Run outside the checkout, like an installed binary.
            .current_dir(home)
            .env("HOME", home)
            .env("XDG_CACHE_HOME", home.join("cache"))
            .env("PATH", format!("{}:/usr/bin:/bin", home.display()))
            .env_remove("REPRIEVE_ASSETS")
            .env_remove("KUBEBUILDER_ASSETS")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs `sandbox up`, which fails on the fake binaries, and returns its stderr.
    fn first_start(&self) -> String {
        failure_output(&self.up("one").output().expect("reprieve runs"))
    }

    fn builds(&self) -> usize {
        let calls = fs::read_to_string(self.home.path().join("calls")).unwrap_or_default();
        calls.lines().filter(|call| *call == "build").count()
    }

    /// Returns the complete and partial build directories.
    fn build_dirs(&self) -> Vec<PathBuf> {
        let all = fs::read_dir(self.home.path().join("cache/reprieve/control-plane"));
        let all = all.expect("it exists").map(|entry| entry.expect("read succeeds").path());
        all.filter(|path| path.is_dir()).collect()
    }
}

fn failure_output(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    text
}

/// Asserts that the build finished and a fake binary was started.
#[track_caller]
fn assert_built(text: &str) {
    assert!(text.contains("not a real"), "{text}");
}

#[test]
fn builds_once_and_needs_no_checkout() {
    let machine = Machine::new("", "");
    let text = machine.first_start();
    assert!(text.contains("building"), "{text}");
    assert_built(&text);
    let folders = machine.build_dirs();
    assert_eq!(folders.len(), 1, "{folders:?}");
    let mut names: Vec<String> = fs::read_dir(&folders[0])
        .expect("it exists")
        .map(|entry| entry.expect("read succeeds").file_name().into_string().expect("a name"))
        .collect();
    names.sort();
    let expected =
        ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "kwok"];
    assert_eq!(names, expected);

    assert_built(&machine.first_start());
    assert_eq!(machine.builds(), 1);
}

#[test]
fn reuses_compatible_installed_binaries() {
    let machine = Machine::new("", "");
    machine.install("kubectl", "#!/bin/sh\necho 'Client Version: v1.36.4'");
    machine.install("etcd", "#!/bin/sh\necho 'etcd Version: 3.4.23'");
    // A binary that hangs must not block the start.
    machine.install("kwok", "#!/bin/sh\nexec sleep 60");
    let text = machine.first_start();
    assert_built(&text);
    assert!(text.contains("installed") && text.contains("/kubectl"), "{text}");
    let kubectl = fs::read_to_string(machine.build_dirs()[0].join("kubectl")).expect("it exists");
    assert!(kubectl.contains("v1.36.4"), "{kubectl}");
    assert!(!text.contains("/etcd\n") && !text.contains("/kwok\n"), "{text}");
}

/// A script that prints a Kubernetes version.
fn kubernetes(version: &str) -> String {
    format!("#!/bin/sh\necho 'Kubernetes v{version}, not a real one'; exit 1")
}

const SERVERS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

impl Machine {
    fn cached_api_server(&self) -> String {
        fs::read_to_string(self.build_dirs()[0].join(SERVERS[0])).expect("it exists")
    }
}

#[test]
fn uses_installed_servers_of_one_supported_version() {
    for (versions, is_used) in [
        (["1.33.1", "1.33.4", "1.33.1"], true),
        (["1.34.0", "1.35.0", "1.34.0"], false),
        (["1.32.0"; 3], false),
    ] {
        let machine = Machine::new("", "");
        for (name, version) in SERVERS.into_iter().zip(versions) {
            machine.install(name, &kubernetes(version));
        }
        assert_built(&machine.first_start());
        assert_eq!(machine.cached_api_server().contains(versions[0]), is_used, "{versions:?}");
    }
}

#[test]
fn downloads_kubernetes_with_conda_and_builds_it_if_that_fails() {
    let download = r#"#!/bin/sh
while [ "$1" != --prefix ]; do shift; done
mkdir -p "$2/bin"
for name in kube-apiserver kube-controller-manager kube-scheduler kubectl; do cp "$HOME/package" "$2/bin/$name"; done"#;
    for (command, script, is_used) in
        [("mamba", download, true), ("conda", "#!/bin/sh\nexit 1", false)]
    {
        let machine = Machine::new("", "");
        machine.install("package", &kubernetes("1.34.3"));
        machine.install(command, script);
        assert_built(&machine.first_start());
        assert_eq!(machine.cached_api_server().contains("1.34.3"), is_used, "{command}");
        assert_built(&machine.first_start());
        assert_eq!(machine.builds(), 1);
    }
}

#[test]
fn explains_build_failures_and_recovers() {
    for (list, build, expected) in [
        ("", "echo 'write $WORK/b1/_pkg_.a: no space left on device' >&2; exit 1", "5 GB"),
        ("", "echo 'k8s.io/api: compile: signal: killed' >&2; exit 1", "memory"),
        ("", "echo 'undefined: x' >&2; exit 1", "undefined: x"),
        ("echo 'go: k8s.io/api: dial tcp: no such host' >&2; exit 1", "", "network"),
    ] {
        let machine = Machine::new(list, build);
        let text = machine.first_start();
        assert!(text.contains(expected) && !text.contains("not a real"), "{expected}: {text}");
        assert_eq!(machine.build_dirs(), Vec::<PathBuf>::new(), "{expected}");
        assert!(!machine.home.path().join("cache/reprieve/sandboxes/one").exists());
        machine.install("go", &GO.replace("LIST", "").replace("BUILD", ""));
        assert_built(&machine.first_start());
    }
}

#[test]
fn rejects_an_old_go_version() {
    let machine = Machine::new("", "");
    let output = machine.up("one").env("VERSION", "1.19.8").output().expect("reprieve runs");
    let text = failure_output(&output);
    assert!(text.contains("1.27") && text.contains("1.19"), "{text}");
    assert_eq!(machine.builds(), 0);
}

#[test]
fn recovers_from_an_interrupted_build() {
    let machine = Machine::new("", "while :; do echo a >&2; touch $HOME/builds; sleep 0.1; done");
    let mut first = machine.up("one").spawn().expect("reprieve runs");
    let builds: &Path = &machine.home.path().join("builds");
    wait_for("the build to begin", || builds.exists());
    first.kill().expect("kill succeeds");
    first.wait().expect("the process exits");
    machine.install("go", &GO.replace("LIST", "").replace("BUILD", ""));
    assert_built(&machine.first_start());
    assert_eq!(machine.build_dirs().len(), 1, "no partial build remains");
}

#[test]
fn concurrent_first_starts_build_once() {
    let machine = Machine::new("", "touch $HOME/builds; sleep 1");
    let first = machine.up("one").spawn().expect("reprieve runs");
    let builds: &Path = &machine.home.path().join("builds");
    wait_for("the build to begin", || builds.exists());
    let second = machine.up("two").spawn().expect("reprieve runs");
    assert_built(&failure_output(&first.wait_with_output().expect("the process exits")));
    let second = failure_output(&second.wait_with_output().expect("the process exits"));
    assert!(second.contains("waiting"), "{second}");
    assert_built(&second);
    assert_eq!(machine.builds(), 1);
}
