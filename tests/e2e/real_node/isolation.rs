//! Checks from the machine that the node changes nothing outside itself, and leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use reprieve::sandbox::RealNode;
use reprieve::sandbox::process::marked;
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::io::Errno;

use super::stage::eventually;
use crate::support::user::REPRIEVE;

/// The machine-wide settings that a kubelet, kube-proxy or CNI plugin would change.
const SYSCTLS: [&str; 11] = [
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "net/ipv4/ip_forward",
    "net/ipv4/conf/all/route_localnet",
    "net/netfilter/nf_conntrack_max",
    "net/netfilter/nf_conntrack_buckets",
    "net/bridge/bridge-nf-call-iptables",
];

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn names_in(dir: impl AsRef<Path>) -> BTreeSet<String> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.file_name().to_string_lossy().into_owned())
        .collect()
}

/// Returns the directory of this process's cgroup in each hierarchy.
fn own_cgroups() -> Vec<String> {
    let directory = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        Some(format!("/sys/fs/cgroup/{}{path}", controllers.trim_start_matches("name=")))
    };
    read("/proc/self/cgroup").lines().filter_map(directory).collect()
}

/// Asks the kernel about the mount, because a write that succeeds would change the machine.
fn is_read_only(pid: &str, path: &str) -> bool {
    let mount = statvfs(format!("/proc/{pid}/root{path}"));
    mount.map_or_else(
        |error| error == Errno::NOENT,
        |it| it.f_flag.contains(StatVfsMountFlags::RDONLY),
    )
}

fn namespace(pid: &str, kind: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok()
}

fn machine_state() -> BTreeMap<String, String> {
    let cgroups = own_cgroups();
    let limits = ["limit_in_bytes", "soft_limit_in_bytes", "swappiness", "max", "high"];
    let limits = cgroups.iter().flat_map(|dir| limits.map(|it| format!("{dir}/memory.{it}")));
    let files = SYSCTLS.map(|it| format!("/proc/sys/{it}")).into_iter().chain(limits);
    let files = files.chain(
        ["/proc/self/mounts", "/proc/net/route", "/proc/sys/kernel/hostname"].map(str::to_owned),
    );
    let dirs = [
        "/sys/class/net",
        "/var/lib/kubelet",
        "/var/lib/containerd",
        "/var/log/pods",
        "/run/containerd",
    ];
    let dirs = dirs.into_iter().chain(cgroups.iter().map(String::as_str));
    let listings = dirs.map(|dir| (dir.to_owned(), format!("{:?}", names_in(dir))));
    files.map(|file| (file.clone(), read(file))).chain(listings).collect()
}

/// Returns a process and all its descendants. Containers do not inherit the sandbox's environment.
pub fn family(root: &str) -> BTreeSet<String> {
    let parent = |pid: &String| {
        Some(read(format!("/proc/{pid}/stat")).rsplit_once(") ")?.1.split(' ').nth(1)?.to_owned())
    };
    let parents: Vec<(String, String)> =
        names_in("/proc").into_iter().filter_map(|pid| Some((parent(&pid)?, pid))).collect();
    let mut all = BTreeSet::from([root.to_owned()]);
    while let Some((_, pid)) =
        parents.iter().find(|(parent, pid)| all.contains(parent) && !all.contains(pid))
    {
        all.insert(pid.clone());
    }
    all
}

pub fn command_line(pid: &str) -> String {
    read(format!("/proc/{pid}/cmdline")).replace('\0', " ")
}

/// Runs in a child process of the next test, which kills it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "started by the_node_is_isolated_and_leaves_nothing_after_sigkill"]
async fn owner() {
    let Some(report) = std::env::var_os("REPRIEVE_TEST_REPORT_TO") else { return };
    let mut node = RealNode::default();
    node.count = 2;
    let stage = super::stage::Stage::start_on(node, &[]).await.expect("a real node");
    let privileged =
        stage.admin.kubectl("run sysctl --image=busybox:sandbox --privileged --dry-run=server");
    assert!(!privileged.ok, "a privileged Pod could write to the machine's sysctls");
    fs::write(report, stage.sandbox.dir().as_os_str().as_encoded_bytes())
        .expect("report the directory");
    // The parent holds the other end, so this also ends if the parent does.
    let _ = std::io::stdin().read_line(&mut String::new());
}

#[test]
#[ignore = "cargo test-all snapshots"]
fn the_node_is_isolated_and_leaves_nothing_after_sigkill() {
    if crate::tools::prerequisites::real_node(&RealNode::default())
        .and_then(|()| crate::tools::prerequisites::root())
        .is_none()
    {
        return;
    }
    let (before, scratch) = (machine_state(), tempfile::tempdir().expect("a directory"));
    let report = scratch.path().join("directory");
    let mut owner = Command::new(std::env::current_exe().expect("this test's binary"));
    owner
        .args(["--ignored", "--exact", "real_node::isolation::owner"])
        .env("REPRIEVE_TEST_REPORT_TO", &report);
    let mut owner = owner.stdin(Stdio::piped()).spawn().expect("start the owner");
    while read(&report).is_empty() {
        assert!(owner.try_wait().expect("the owner's state").is_none(), "the node did not start");
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
    let dir = PathBuf::from(read(&report));
    let init = first_process(&dir);
    let processes = family(&init);
    for program in ["kubelet ", "containerd ", "/reprieve run"] {
        assert!(
            processes.iter().any(|pid| command_line(pid).starts_with(program)),
            "{program} is not running"
        );
    }
    let kubelets =
        Vec::from_iter(processes.iter().filter(|pid| command_line(pid).starts_with("kubelet ")));
    assert_eq!(kubelets.len(), 2);
    assert_ne!(namespace(kubelets[0], "net"), namespace(kubelets[1], "net"));
    for pid in &kubelets {
        let of_machine =
            SYSCTLS.iter().filter(|it| !it.starts_with("net/")).map(|it| format!("/proc/sys/{it}"));
        for path in of_machine.chain(["/", "/sys", "/sys/fs/cgroup"].map(str::to_owned)) {
            assert!(is_read_only(pid, &path), "a kubelet can write to {path}");
        }
        assert!(!is_read_only(pid, "/proc/sys/net"));
        let routes = read(format!("/proc/{pid}/net/route"));
        assert!(routes.lines().all(|it| it.split('\t').nth(1) != Some("00000000")), "{routes}");
    }
    for pid in &processes {
        let what = command_line(pid);
        let cgroups = read(format!("/proc/{pid}/cgroup"));
        // A process that has just ended has no command line.
        assert!(
            cgroups == read("/proc/self/cgroup") || command_line(pid).is_empty(),
            "{what} is in {cgroups}"
        );
        for kind in ["user", "net", "mnt", "pid", "ipc", "uts"] {
            assert_ne!(
                namespace(pid, kind),
                namespace("self", kind),
                "{what} shares the {kind} namespace"
            );
        }
    }
    // Every link leads to a Pod or nowhere, so no route can lead out.
    let links = Command::new("nsenter")
        .args(["-t", &init, "-n", "ip", "-details", "-json", "link"])
        .output()
        .expect("run ip");
    let links: Vec<serde_json::Value> =
        serde_json::from_slice(&links.stdout).expect("a list of links");
    let up = links.iter().filter(|link| link["ifname"] != "lo" && link["operstate"] != "DOWN");
    for link in up {
        let kind = link["linkinfo"]["info_kind"].as_str().unwrap_or_default();
        assert!(["bridge", "dummy", "veth"].contains(&kind), "{link}");
    }
    assert_eq!(machine_state(), before);

    let alive: Vec<(String, String)> = processes
        .iter()
        .map(|pid| (pid.clone(), command_line(pid)))
        .filter(|it| !it.1.is_empty())
        .collect();
    owner.kill().expect("send SIGKILL");
    owner.wait().expect("reap the owner");
    eventually("the processes to exit", || {
        marked(&dir).is_empty() && alive.iter().all(|(pid, what)| command_line(pid) != *what)
    });
    eventually("the directory to go", || !dir.exists());
    assert_eq!(machine_state(), before);
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_user_without_ids_gets_the_cause_in_one_line() {
    if crate::tools::prerequisites::root().is_none() {
        return;
    }
    // Another user may not be able to reach the build directory.
    let binary = fs::File::open(REPRIEVE).expect("open the binary");
    let output = Command::new("/proc/self/fd/0")
        .stdin(binary)
        .args(["sandbox", "up", "--real-node"])
        .current_dir("/")
        .uid(65534)
        .output();
    let output = output.expect("run the command");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success()
            && message.lines().count() == 1
            && message.contains("the real node needs"),
        "{message}"
    );
}

/// Returns the PID of a sandbox's first process, which has the node's namespaces.
pub fn first_process(dir: &std::path::Path) -> String {
    let is_first = |pid: &String| {
        let status = read(format!("/proc/{pid}/status"));
        status.lines().any(|it| it.starts_with("NSpid") && it.ends_with("\t1"))
            && command_line(pid).contains(" node-init ")
    };
    marked(dir).iter().map(u32::to_string).find(is_first).expect("the node's first process")
}
