//! Checks whether this machine can run a real node.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::ids::{self, Caller};
use super::options::RealNode;
use super::parts;
use crate::sandbox::binaries::installed::in_path;
use crate::sandbox::process::output;

/// The commands that the node needs, and where each comes from.
const COMMANDS: [(&str, &str); 7] = [
    ("unshare", "the package util-linux"),
    ("nsenter", "the package util-linux"),
    ("ip", "the package iproute2, or iproute on Fedora"),
    ("apt-get", "the package apt, which Fedora has too"),
    ("dpkg-deb", "the package dpkg, which Fedora has too"),
    ("micromamba", "micromamba"),
    ("go", "Go"),
];

/// A setting that keeps user namespaces from users without root.
struct Restriction {
    sysctl: &'static str,
    forbids: &'static str,
    allows: &'static str,
}

const RESTRICTIONS: [Restriction; 3] = [
    Restriction { sysctl: "user.max_user_namespaces", forbids: "0", allows: "15000" },
    Restriction { sysctl: "kernel.unprivileged_userns_clone", forbids: "0", allows: "1" },
    Restriction {
        sysctl: "kernel.apparmor_restrict_unprivileged_userns",
        forbids: "1",
        allows: "0",
    },
];

/// The first ID that `useradd` gives out in `/etc/subuid`.
const FIRST_FREE_ID: u32 = 100_000;

impl RealNode {
    /// Returns the reason why this machine cannot run a real node, in one line.
    pub fn unavailable(&self) -> Option<String> {
        missing(&self.checkout)
    }
}

/// Returns the first prerequisite that is missing.
fn missing(checkout: &Path) -> Option<String> {
    let read = |file: &str| fs::read_to_string(file).unwrap_or_default();

    let need = if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        "Linux on x86-64".to_owned()
    } else if !checkout.join("tools/node").is_dir() {
        format!("a checkout of Reprieve, but {} has no tools/node", checkout.display())
    } else {
        missing_setup(&Caller::read(), read, |name| in_path(name).next().is_some())
            .or_else(missing_namespaces)
            .or_else(|| missing_mirror(checkout))?
    };
    Some(format!("the real node needs {need}"))
}

fn missing_setup(
    caller: &Caller,
    read: impl Fn(&str) -> String,
    is_installed: impl Fn(&str) -> bool,
) -> Option<String> {
    if let Some((command, source)) = COMMANDS.iter().find(|(name, _)| !is_installed(name)) {
        return Some(format!("`{command}` in PATH; install {source}"));
    }
    if caller.id == 0 {
        return None;
    }

    let applies = |it: &&Restriction| {
        read(&format!("/proc/sys/{}", it.sysctl.replace('.', "/"))).trim() == it.forbids
    };
    if let Some(Restriction { sysctl, allows, .. }) = RESTRICTIONS.iter().find(applies) {
        return Some(format!(
            "user namespaces, which this machine restricts; allow them with `sudo sysctl {sysctl}={allows}`"
        ));
    }
    if !is_installed("newuidmap") {
        return Some(
            "`newuidmap` in PATH; install the package uidmap, or shadow-utils on Fedora".to_owned(),
        );
    }

    let lists = [ids::USERS, ids::GROUPS].map(read);
    if lists.iter().all(|list| caller.first_id(list).is_some()) {
        return None;
    }
    let ends = lists
        .iter()
        .flat_map(|list| ids::ranges(list))
        .map(|it| u64::from(it.first) + u64::from(it.count));
    let first = ends.fold(FIRST_FREE_ID.into(), u64::max);
    let range = format!("{first}-{}", first + u64::from(ids::COUNT));
    // `usermod` does not create the files.
    Some(format!(
        "65,536 IDs in /etc/subuid and /etc/subgid; add them with \
         `sudo sh -c 'touch /etc/subuid /etc/subgid && usermod --add-subuids {range} --add-subgids {range} {}'`",
        caller.name
    ))
}

/// A container can forbid namespaces without any setting that shows it.
fn missing_namespaces() -> Option<String> {
    let mut probe = ids::command("unshare");
    probe.args(["--mount", "--pid", "--net", "--fork", "--mount-proc", "true"]);

    let error = format!("{:#}", ids::run(&mut probe).err()?).replace('\n', " ");
    Some(format!("Linux namespaces, which this machine or container refuses: {error}"))
}

fn missing_mirror(checkout: &Path) -> Option<String> {
    if parts::are_ready(checkout) {
        return None;
    }

    let mut find = Command::new("bash");
    find.args(["-c", "source tools/debian.sh && debian_mirror"]).current_dir(checkout);
    let is_found = output(&mut find).is_ok_and(|mirror| !mirror.trim().is_empty());
    (!is_found).then(|| {
        "Debian 12's packages; set DEBIAN_MIRROR to the URL of a mirror, which ends in /debian"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "bob:100000:65536\nalice:165536:65536\n";

    fn need(id: u32, files: &[(&str, &str)], lacks: &str) -> String {
        let read =
            |file: &str| files.iter().find(|it| it.0 == file).map_or("", |it| it.1).to_owned();
        missing_setup(&Caller { id, name: "alice".into() }, read, |name| name != lacks)
            .unwrap_or_default()
    }

    #[test]
    fn a_user_needs_a_large_range_in_both_lists_and_root_needs_none() {
        assert_eq!(
            need(1000, &[(ids::USERS, OWN), (ids::GROUPS, "# x\n1000:9:65535\r\n")], ""),
            ""
        );
        assert_eq!(need(0, &[], "newuidmap"), "");

        for (users, groups, range) in [
            ("", "", "100000-165535"),
            (OWN, "", "231072-296607"),
            ("alice:100000:1000", OWN, "231072-296607"),
            ("alice2:500000:65536", "alice2:100000:65536", "565536-631071"),
        ] {
            let advice = need(1000, &[(ids::USERS, users), (ids::GROUPS, groups)], "");
            assert!(
                advice.contains(&format!("--add-subuids {range} --add-subgids {range} alice'")),
                "{advice}"
            );
        }
    }

    #[test]
    fn each_restriction_and_each_missing_program_has_its_fix() {
        for (file, value, fix) in [
            (
                "/proc/sys/kernel/apparmor_restrict_unprivileged_userns",
                "1\n",
                "kernel.apparmor_restrict_unprivileged_userns=0`",
            ),
            (
                "/proc/sys/kernel/unprivileged_userns_clone",
                "0\n",
                "kernel.unprivileged_userns_clone=1`",
            ),
            ("/proc/sys/user/max_user_namespaces", "0\n", "user.max_user_namespaces=15000`"),
        ] {
            let advice = need(1000, &[(file, value), (ids::USERS, OWN), (ids::GROUPS, OWN)], "");
            assert!(advice.ends_with(fix), "{advice}");
        }

        assert!(need(1000, &[], "newuidmap").contains("uidmap, or shadow-utils"));
        assert!(need(0, &[], "ip").contains("iproute2"));
    }
}
