//! Holds the dry run of a recovery against the audit log of the run that follows it, in both directions.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use reprieve::kinds::names::OPERATOR_USER;
use reprieve::sandbox::audit::{AuditLog, AuditRecord};
use serde_json::Value;

use super::{Cluster, elements, text};
use crate::plugin::PluginUser;
use crate::support::user::all_steps;

/// The reasons of the failures that only a run can find. A plan warns of `ExternalData`.
const UNFORESEEABLE: [&str; 13] = [
    "CancelledByUser",
    "ExternalData",
    "FilesLost",
    "HookFailed",
    "NotRecreated",
    "ReplicasMayDiverge",
    "RollbackReverted",
    "SavedSeparately",
    "StoppedServing",
    "TenantDown",
    "VolumeUnconfirmed",
    "WaitingForReady",
    "WaveStopped",
];
/// A plan escapes control characters, and cuts a name after this many bytes.
const NAME_BYTES: usize = 100;

/// A recovery that has been planned, and is about to run.
pub struct Planned {
    cluster: Cluster,
    plan: Value,
    has_passed: bool,
    log: AuditLog,
    /// The requests during the dry run.
    earlier: Vec<AuditRecord>,
}

#[derive(Debug)]
struct Row {
    outcome: String,
    kind: String,
    namespace: String,
    name: String,
}

impl Planned {
    /// Returns nothing unless the command is a recovery that writes, and waits for its result.
    pub fn before(user: &PluginUser, args: &[&str], code: i32) -> Option<Self> {
        let has = |flag| args.contains(&flag);
        let writes = match args {
            ["undo" | "rollback", ..] | ["restore", "all", ..] | ["bin", "restore", ..] => {
                has("--yes")
            }
            ["restore", ..] => !has("--dry-run"),
            _ => false,
        };
        if !writes || has("--no-wait") || has("--help") || ![0, 3].contains(&code) {
            return None;
        }

        let cluster = Cluster::at(&user.0)?;
        let mut log = AuditLog::open_at_end(&cluster.dir.join("audit/audit.log")).ok()?;
        let (plan, has_passed) = dry_run(user, args)?;
        let earlier = log.read().expect("the audit log");
        Some(Self { cluster, plan, has_passed, log, earlier })
    }

    /// Returns the flag that a script adds if the plan changes a tenant without a symptom.
    pub fn consent(&self) -> Option<String> {
        let report = &self.plan["report"];
        report["consent"].is_array().then(|| format!("--confirm={}", text(&report["digest"])))
    }

    /// Returns the plan and the status of the Restore.
    #[track_caller]
    pub fn check(mut self, code: i32, output: &str) -> [Value; 2] {
        let plan = &self.plan;
        let rows = rows(plan);
        let mut writes = self.log.read().expect("the audit log");
        writes.retain(|it| it.is_write() && !it.dry_run);
        // Only a mover shows that a copy is damaged, or that a volume is not empty or cannot be mounted.
        let has_mover = writes.iter().any(|it| {
            it.verb == "create" && it.resource == "jobs" && it.namespace == "reprieve-data"
        });
        // The PVCs that a hook has filled get an annotation.
        let has_hook = elements(&plan["undo"]["groups"]).iter().any(|it| it["outcome"] == "Run");
        writes.retain(|it| {
            !(has_hook && it.verb == "patch" && it.resource == "persistentvolumeclaims")
        });

        let restores = self.cluster.own("Restore").expect("the Restores");
        let is_its = |it: &&Value| is_started_by(it, output);

        // Another recovery that runs at the same time has its own Sites.
        let is_concurrent = |it: &Value| {
            let end = it["status"]["completionTime"].as_str();
            !is_its(&it)
                && it["spec"]["dryRun"] != true
                && it["metadata"]["ownerReferences"].is_null()
                && end.is_none_or(|end| end > text(&plan["startTime"]))
        };
        if restores.iter().any(is_concurrent) {
            writes.retain(|write| rows.iter().any(|it| it.namespace == write.namespace));
        }

        let unplanned = writes
            .iter()
            .filter(|write| is_for_tenant(write) && !rows.iter().any(|row| row.covers(write)));
        let unplanned =
            BTreeSet::from_iter(unplanned.map(|it| (&it.resource, &it.namespace, &it.name)));
        let omitted = plan["undo"]["omitted"].as_u64().unwrap_or(0);
        assert!(
            unplanned.len() as u64 <= omitted,
            "the plan lacks {unplanned:#?}\n{plan}\n{output}"
        );

        // A controller may be quicker to create an object, or to replace a Pod.
        let is_done = |row: &&Row| {
            let by_anybody = row.outcome == "Create";
            let mut all =
                self.earlier.iter().filter(|it| by_anybody && it.is_carried_out()).chain(&writes);
            row.kind == "Pod" && !by_anybody
                || all.any(|it| match by_anybody {
                    true => row.is_about(it),
                    false => row.covers(it) && it.user.name == OPERATOR_USER,
                })
        };
        let undone = Vec::from_iter(rows.iter().filter(|row| !is_done(row)));
        assert!(code != 0 || undone.is_empty(), "nothing has written {undone:#?}\n{output}");

        let status =
            restores.iter().find(is_its).map(|it| it["status"].clone()).unwrap_or_default();
        // Only a mount shows that a retained volume has lost its disk, and only a run that a hook fills no PVC.
        let has_retained = elements(&plan["volumes"]).iter().any(|it| it["source"] == "Volume");
        let is_unforeseeable = |it: &Value| {
            UNFORESEEABLE.contains(&text(&it["reason"]))
                || it["reason"] == "DiskMissing" && (has_retained || has_mover || has_hook)
                || ["WouldHarmTenant", "RollbackRefused"].contains(&text(&it["reason"]))
                    && has_mover
        };
        let end_alike = match self.has_passed {
            true if code == 0 => true,
            // Only `cargo test-all` holds these to their plans, because not every test has passed with that.
            true if !all_steps() && (status["rollback"].is_object() || has_hook) => true,
            // A rollback has its cause only in its condition.
            true => match elements(&status["failures"]) {
                [] => elements(&status["conditions"]).iter().any(is_unforeseeable),
                failures => failures.iter().all(is_unforeseeable),
            },
            false => code != 0,
        };
        assert!(end_alike, "the plan and the run end differently\n{plan}\n{status}\n{output}");
        [self.plan, status]
    }
}

fn is_started_by(restore: &Value, output: &str) -> bool {
    let name = text(&restore["metadata"]["name"]);
    ["created", "confirmed"].iter().any(|word| output.contains(&format!("restore/{name} {word}")))
}

/// Returns the status of the Restore that a command has started, given its output.
pub fn status_after(user: &PluginUser, output: &str) -> Option<Value> {
    let restores = Cluster::at(&user.0)?.own("Restore").ok()?;
    restores.into_iter().find(|it| is_started_by(it, output)).map(|mut it| it["status"].take())
}

/// A dry run fails where a run would wait, so it is repeated for a while. Returns nothing if the plugin refuses
/// the command itself.
fn dry_run(user: &PluginUser, args: &[&str]) -> Option<(Value, bool)> {
    let mut line = vec![];
    for (at, arg) in args.iter().enumerate() {
        let is_format = arg.starts_with("-o") || at > 0 && args[at - 1] == "-o";
        line.extend((*arg != "--yes" && !is_format).then_some(*arg));
    }
    line.extend(["--dry-run", "-ojson"]);

    let is_wait = |it: &Value| {
        let starts = ["waiting for", "a restore would wait"];
        starts.iter().any(|start| text(&it["message"]).starts_with(start))
    };
    let started = Instant::now();
    loop {
        let output = user.output(&line);
        let mut plan: Value = serde_json::from_slice(&output.stdout).ok()?;
        if plan["kind"] == "Restore" {
            plan = plan["status"].take();
        }
        if !elements(&plan["failures"]).iter().any(is_wait) || started.elapsed() > 4 * super::GRACE
        {
            return Some((plan, output.status.success()));
        }
        std::thread::sleep(Duration::from_secs(2));
    }
}

/// An App's controller and the operator's own objects are no part of a recovery.
fn is_for_tenant(write: &AuditRecord) -> bool {
    write.user.name == OPERATOR_USER
        && write.is_carried_out()
        && !["", "reprieve-system"].contains(&write.namespace.as_str())
        && !["events", "namespaces"].contains(&write.resource.as_str())
        && !["reprieve-", "hook-"].iter().any(|it| write.name.starts_with(it))
        && !write.uri.contains("fieldManager=reprieve-app")
        && write.subresource != "status"
}

/// Returns the planned writes in namespaces.
fn rows(plan: &Value) -> Vec<Row> {
    let row = |outcome: &str, object: &str| {
        let (kind, path) = object.split_once('/')?;
        let (namespace, name) = path.split_once('/')?;
        let [outcome, kind, namespace, name] = [outcome, kind, namespace, name].map(str::to_owned);
        Some(Row { outcome, kind, namespace, name })
    };

    let mut all = vec![];
    for group in elements(&plan["undo"]["groups"]) {
        let [outcome, kind, name] = ["outcome", "kind", "name"].map(|it| text(&group[it]));
        if ["Create", "Revert", "Remove", "Restart"].contains(&outcome) {
            let namespaces = elements(&group["namespaces"]).iter().map(text);
            all.extend(namespaces.filter_map(|it| row(outcome, &format!("{kind}/{it}/{name}"))));
        }
    }

    let rollback = &plan["rollback"];
    let claims = elements(&rollback["volumes"]).iter().map(|it| text(&it["claim"]));
    all.extend(claims.filter_map(|it| row("Revert", &format!("PersistentVolumeClaim/{it}"))));
    all.extend(elements(&rollback["workloads"]).iter().filter_map(|it| row("Restart", text(it))));
    let state = elements(&rollback["state"]["objects"]).iter();
    all.extend(state.filter_map(|it| row("Create", text(&it["object"]))));
    all
}

impl Row {
    fn is_about(&self, write: &AuditRecord) -> bool {
        let kind = self.kind.split('.').next().unwrap_or_default().to_lowercase();
        let cut = write.name.char_indices().find(|(at, it)| it.is_control() || *at > NAME_BYTES);
        let has_name = match cut {
            Some((end, _)) => self.name.starts_with(&write.name[..end]),
            None => self.name == write.name,
        };
        has_name
            && self.namespace == write.namespace
            && write.resource.starts_with(kind.trim_end_matches('y'))
    }

    /// A created object brings back what it owned, and a workload that is written or stopped takes that along.
    fn covers(&self, write: &AuditRecord) -> bool {
        let is_of_workload =
            ["controllerrevisions", "deployments", "pods", "replicasets", "statefulsets"]
                .contains(&write.resource.as_str());
        let is_implied = match self.outcome.as_str() {
            "Create" => write.verb == "create" || is_of_workload,
            "Restart" => is_of_workload,
            _ => write.resource == "pods" && write.is_delete(),
        };
        let is_its = self.namespace == write.namespace && write.name.contains(&self.name);
        is_implied && is_its || self.is_about(write)
    }
}
