//! The accidents that several of the databases go through.

use serde_json::Value;

use super::tenant::{FILES, Tenant, retry};
use crate::plugin::printed_rebuilds;
use crate::real_node::tenant::Rows;
use crate::support::checks::{elements, text};

const CLAIM: &str = "PersistentVolumeClaim";

/// A Backup, and the writes that were acknowledged before it began.
pub struct Saved {
    name: &'static str,
    writes: Rows,
}

/// Returns the printed command. If an accident has several entries, it joins their IDs and flags.
pub fn printed_undo(entries: &[Value]) -> String {
    let mut words = Vec::new();
    for entry in entries {
        let args = text(&entry["command"]).strip_prefix("kubectl reprieve undo ");
        for word in args.expect("a printed undo").split(' ') {
            if !words.contains(&word) {
                words.push(word);
            }
        }
    }
    words.sort_by_key(|word| word.starts_with("--"));
    format!("undo {} --yes", words.join(" "))
}

/// Whether the entry has deleted or changed an object whose kind starts with `kind`.
fn harms(entry: &Value, kind: &str) -> bool {
    elements(&entry["objects"])
        .iter()
        .any(|it| it["action"] != "Added" && text(&it["kind"]).starts_with(kind))
}

impl Tenant<'_> {
    fn timeline(&self) -> Vec<Value> {
        let output = self.stage.restorer.output(&["timeline", "acme", "-ojson"]);
        let timeline: Value = serde_json::from_slice(&output.stdout).expect("a timeline");
        elements(&timeline["entries"]).to_vec()
    }

    /// Causes an accident that harms an object of this kind. Returns its entries, except additions.
    pub fn entries_of(&self, kind: &str, accident: impl FnOnce()) -> Vec<Value> {
        let earlier = self.timeline();
        accident();

        retry("the accident's entries", || {
            let mut entries = self.timeline();
            // An accident may join an earlier entry.
            let names = |entry: &Value| {
                Vec::from_iter(
                    elements(&entry["objects"])
                        .iter()
                        .map(|it| [&it["action"], &it["kind"], &it["name"]].map(Value::to_string)),
                )
            };
            entries.retain(|entry| {
                earlier.iter().all(|it| it["id"] != entry["id"] || names(it) != names(entry))
            });
            entries.retain(|entry| entry["restore"].is_null() && harms(entry, ""));
            if entries.iter().any(|entry| harms(entry, kind)) {
                Ok(entries)
            } else {
                Err(format!("no {kind} in {entries:?}"))
            }
        })
    }

    /// Deletes a member's PVC and Pod, and waits until it has copied the data again.
    pub fn rebuild(&self, member: &str) {
        self.rebuild_with(&format!("delete -n acme pvc/data-{member} pod/{member}"));
        self.expect_serving("a rebuilt member");
    }

    /// Runs a command whose last word is the member's Pod.
    fn rebuild_with(&self, command: &str) {
        let member = command.rsplit('/').next().expect("a Pod");
        let old = self.volume_of(member);
        self.stage.admin.kubectl(command).expect_ok();
        self.stage.admin.wait_until("pvc -n acme", "a new volume", |list| {
            elements(&list["items"]).iter().all(|it| text(&it["spec"]["volumeName"]) != old)
        });
        self.wait_until_ready();
    }

    pub fn is_left_alone_after_rebuilding(&self, member: &str) {
        let entries = self.entries_of(CLAIM, || self.rebuild(member));
        assert!(entries.iter().any(|it| it["refusal"].is_string()), "no refusal in {entries:?}");
        let before = (self.pod_uids(), self.volumes());

        self.stage.restorer.expect_line(&printed_undo(&entries), 3, &["would keep newer data"]);
        self.expect_serving("a refused undo");
        assert_eq!((self.pod_uids(), self.volumes()), before);
    }

    fn uninstall(&self) {
        self.helm(&["uninstall", "db"]);
        self.kubectl("delete pvc --all --wait=false");
        self.wait_until_none("pods");
        self.wait_until_none("pvc");
    }

    pub fn is_uninstalled(&self) {
        let before = (self.password(), self.volumes());
        let entries = self.entries_of(CLAIM, || self.uninstall());

        let result = self.reprieve(&printed_undo(&entries), 0, &[]);
        self.expect_serving("uninstalled");
        assert!(!result.contains("helm rollback"), "{result}");
        let chart = format!("{FILES}/chart");
        self.helm(&["upgrade", "db", &chart, "--reuse-values"]);
        assert_eq!((self.password(), self.volumes()), before);
    }

    pub fn is_reinstalled_empty(&self) {
        let before = (self.password(), self.volumes());
        let entries = self.entries_of(CLAIM, || {
            self.uninstall();
            self.deploy(&[]);
            self.wait_until_ready();
        });
        assert_ne!(self.password(), before.0);

        self.reprieve(&printed_undo(&entries), 0, &[]);
        self.expect_serving("reinstalled");
        assert_eq!((self.password(), self.volumes()), before);
    }

    pub fn back_up(&self, name: &'static str) -> Saved {
        let writes = self.acknowledged();
        self.stage.back_up("acme", name);
        Saved { name, writes }
    }

    /// Takes a backup in which this member's snapshot has writes that the others lack.
    pub fn back_up_with_late_member(&self, name: &'static str, member: &str) -> Saved {
        let writes = self.acknowledged();
        self.stage.back_up_with_late_claim("acme", name, &format!("data-{member}"), || {
            self.wait_for_write();
        });
        Saved { name, writes }
    }

    /// Deletes all keys, rolls all members back, and runs the printed commands. Returns the plan.
    pub fn is_wiped_and_rolled_back(&self, saved: &Saved) -> String {
        self.client("wipe");
        let later = self.wait_for_write();
        let rollback = format!("rollback site-acme --backup={}", saved.name);
        let plan = self.reprieve(&format!("{rollback} --dry-run"), 0, &[]);
        self.expect_warning(&plan);

        let output = self.reprieve(&format!("{rollback} --yes"), 3, &["replicas may disagree"]);
        self.give_up_all_except(&saved.writes);
        let rebuilds = printed_rebuilds(&output);
        assert_eq!(rebuilds.len(), self.members.len() - 1, "{output}");
        rebuilds.iter().for_each(|it| self.rebuild_with(it));

        let stored = self.expect_served_by("a rollback", &self.members);
        assert!(!stored.contains(&later), "the data has not gone back");
        plan
    }

    /// Checks that a warning about the different moments names the PVC of each member.
    #[track_caller]
    fn expect_warning(&self, output: &str) {
        let warns = |line: &str| {
            line.contains("are not from one instant")
                && self.members.iter().all(|member| line.contains(&format!("data-{member}")))
        };
        assert!(output.lines().any(warns), "no warning names all PVCs: {output}");
    }
}
