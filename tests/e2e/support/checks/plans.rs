//! Holds the dry run of a recovery against the audit log of the run that follows it.

use reprieve::kinds::names::OPERATOR_USER;
use reprieve::sandbox::audit::{AuditLog, AuditRecord};
use serde_json::Value;

use super::{Cluster, elements, text};
use crate::plugin::PluginUser;

/// The reasons of the failures that only a run can find.
const UNFORESEEABLE: [&str; 6] = [
    "CancelledByUser",
    "FilesLost",
    "HookFailed",
    "VerifyFailed",
    "VolumeUnconfirmed",
    "WaitingForReady",
];

impl PluginUser {
    /// Like [`Self::expect_line`]. If the line is an undo or a restore, its plan must have every object
    /// that it writes, and both must end alike.
    #[track_caller]
    pub fn expect_planned(&self, line: &str, code: i32, fragments: &[&str]) -> String {
        let mut args = Vec::from_iter(line.split(' '));
        let writes = match args[..] {
            ["undo", ..] | ["restore", "all", ..] => args.contains(&"--yes"),
            ["restore", ..] => !args.contains(&"--dry-run"),
            _ => false,
        };
        let waits = !args.iter().any(|it| *it == "--no-wait" || it.starts_with("-o"));
        if !writes || !waits || ![0, 3].contains(&code) {
            return self.expect_line(line, code, fragments);
        }

        args.retain(|it| *it != "--yes");
        let (plan, has_passed) = self.plan(&args);
        let cluster = Cluster::at(&self.0).expect("a path inside a sandbox");
        let mut log =
            AuditLog::open_at_end(&cluster.dir.join("audit/audit.log")).expect("the audit log");

        let output = self.expect_line(line, code, fragments);

        let mut unplanned = log.read().expect("the audit log");
        unplanned.retain(|it| writes_for_tenant(it) && !is_planned(&plan, it));
        let unplanned = Vec::from_iter(
            unplanned.iter().map(|it| format!("{} {} {}", it.verb, it.uri, it.name)),
        );
        assert!(unplanned.is_empty(), "{line}: the plan lacks {unplanned:#?}\n{plan}\n{output}");

        let restores = cluster.own("Restore").expect("the Restores");
        let is_its = |it: &&Value| {
            output.contains(&format!("restore/{} created", text(&it["metadata"]["name"])))
        };
        let failures =
            elements(&restores.iter().find(is_its).expect(&output)["status"]["failures"]);
        let end_alike = match has_passed {
            true => failures.iter().all(|it| UNFORESEEABLE.contains(&text(&it["reason"]))),
            false => code != 0,
        };
        assert!(end_alike, "{line}: the plan and the run end differently\n{plan}\n{output}");
        output
    }

    /// A dry run fails where a run would wait, so it is repeated for a while.
    fn plan(&self, args: &[&str]) -> (Value, bool) {
        let is_wait = |it: &Value| {
            ["waiting for", "a restore would wait"]
                .iter()
                .any(|start| text(&it["message"]).starts_with(start))
        };
        let started = std::time::Instant::now();
        loop {
            let output = self.output(&[args, &["--dry-run", "-ojson"]].concat());
            let plan: Value = serde_json::from_slice(&output.stdout)
                .unwrap_or_else(|_| panic!("{args:?}: no plan: {output:?}"));
            if !elements(&plan["failures"]).iter().any(is_wait)
                || started.elapsed() > 4 * super::GRACE
            {
                return (plan, output.status.success());
            }
            std::thread::sleep(std::time::Duration::from_secs(2));
        }
    }
}

/// An App's controller and the operator's own objects are no part of a recovery.
fn writes_for_tenant(write: &AuditRecord) -> bool {
    write.user.name == OPERATOR_USER
        && write.is_write()
        && write.is_carried_out()
        && !write.dry_run
        && !["", "reprieve-system"].contains(&write.namespace.as_str())
        && !["events", "namespaces"].contains(&write.resource.as_str())
        && !["reprieve-", "hook-"].iter().any(|it| write.name.starts_with(it))
        && !write.uri.contains("fieldManager=reprieve-app")
        && write.subresource != "status"
}

fn is_planned(plan: &Value, write: &AuditRecord) -> bool {
    // A very large undo only counts some of its objects.
    if plan["undo"]["omitted"].as_u64() > Some(0) {
        return true;
    }

    let is_its_kind = |kind: &str| {
        let kind = kind.split('.').next().unwrap_or_default().to_lowercase();
        write.resource.starts_with(kind.trim_end_matches('y'))
    };
    let path = format!("/{}/{}", write.namespace, write.name);
    // A plan escapes control characters, and cuts long names.
    let cut = path.char_indices().find(|(at, it)| it.is_control() || *at > 100);
    let is_it = |object: &str| match cut {
        Some((end, _)) => {
            object.split_once(&path[..end]).is_some_and(|(kind, _)| is_its_kind(kind))
        }
        None => object.strip_suffix(&path).is_some_and(is_its_kind),
    };
    let is_write = |it: &&Value| {
        ["Create", "Revert", "Remove", "Restart", "Run"].contains(&text(&it["outcome"]))
    };

    let mut rows = vec![];
    for it in elements(&plan["report"]["objects"]).iter().filter(is_write) {
        rows.push((text(&it["object"]).to_owned(), text(&it["message"])));
    }
    let listed =
        rows.iter().filter(|(object, _)| object.split('/').next().is_some_and(is_its_kind)).count();
    for it in elements(&plan["undo"]["groups"]).iter().filter(is_write) {
        let name = |namespace| [&it["kind"], namespace, &it["name"]].map(text).join("/");
        rows.extend(elements(&it["namespaces"]).iter().map(|of| (name(of), text(&it["message"]))));
    }

    // The plan of a restore only counts the rest of a large kind.
    let counts = elements(&plan["report"]["counts"]).iter().filter(is_write);
    let counted: u64 = counts
        .filter(|it| is_its_kind(text(&it["kind"])))
        .filter_map(|it| it["count"].as_u64())
        .sum();
    let is_cut = plan["undo"].is_null() && counted > listed as u64;

    // The note of a swap names its workloads and their state.
    let workload = path.rsplit_once('-').filter(|_| write.resource == "pods").map(|it| it.0);
    is_cut
        || rows.iter().any(|(object, note)| {
            is_it(object)
                || note.split([' ', ';']).any(is_it)
                || workload.is_some_and(|it| note.contains(&format!("{it} is restarted")))
        })
}
