//! The accidents that several of the databases go through.

use std::time::Duration;

use serde_json::Value;

use super::tenant::{Tenant, retry};
use crate::real_node::tenant::Rows;
use crate::support::checks::{elements, text};

const CLAIM: &str = "PersistentVolumeClaim";

/// Deletions in one Site share an entry if they are at most 10 whole seconds apart.
const BETWEEN_ACCIDENTS: Duration = Duration::from_secs(12);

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
        // An accident that joins an earlier entry has no ID of its own.
        std::thread::sleep(BETWEEN_ACCIDENTS);
        let earlier = self.timeline();
        accident();

        retry("the accident's entries", || {
            let mut entries = self.timeline();
            entries.retain(|entry| earlier.iter().all(|it| it["id"] != entry["id"]));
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
        let old = self.volume_of(member);
        self.kubectl(&format!("delete pvc/data-{member} pod/{member} --wait=false"));
        self.stage.admin.wait_until("pvc -n acme", "a new volume", |list| {
            elements(&list["items"]).iter().all(|it| text(&it["spec"]["volumeName"]) != old)
        });
        self.expect_serving("a rebuilt member");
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
        let advice = result.split('`').find_map(|it| it.strip_prefix("helm ")).expect(&result);
        self.helm(&Vec::from_iter(advice.split(' ')));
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

    /// Deletes all keys, and rolls all members back. The `agreeing` ones must then have the same
    /// keys. Returns the plan.
    pub fn is_wiped_and_rolled_back(&self, saved: &Saved, agreeing: &[&str]) -> String {
        self.client("wipe");
        let later = self.wait_for_write();

        let rollback = format!("rollback site-acme --backup={}", saved.name);
        let plan = self.reprieve(&format!("{rollback} --dry-run"), 0, &[]);
        self.expect_warning(&plan);
        // The command prints the plan again, so only what follows the confirmation is the result.
        let output = self.reprieve(&format!("{rollback} --yes"), 0, &[]);
        self.expect_warning(output.split_once(" confirmed\n").expect("a result").1);

        self.give_up_all_except(&saved.writes);
        let stored = self.expect_served_by("a rollback", agreeing);
        assert!(!stored.contains(&later), "the data has not gone back");
        plan
    }

    /// An etcd member that is ahead of the elected leader may never join, and the rollback then waits.
    /// The rebuild that its plan advises must bring all members to agree.
    pub fn is_rolled_back_with_a_member_ahead(&self, saved: &Saved, member: &str) {
        self.client("wipe");
        let later = self.wait_for_write();

        let output = self.reprieve(
            &format!("rollback site-acme --backup={} --yes --no-wait", saved.name),
            0,
            &[],
        );
        self.expect_warning(&output);
        let restore =
            output.lines().find_map(|it| it.strip_suffix(" confirmed")).expect("a Restore");
        self.stage.admin.wait_until(restore, "the new volumes", |it| {
            matches!(text(&it["status"]["rollback"]["stage"]), "Starting" | "Finished")
        });
        self.give_up_all_except(&saved.writes);
        self.wait_for_write();

        std::thread::sleep(Duration::from_secs(15));
        if self.stage.admin.get(restore)["status"]["completionTime"].is_null() {
            self.stage.patch(restore, r#"{"spec":{"cancel":true}}"#);
            self.stage
                .admin
                .wait_until(restore, "its end", |it| it["status"]["completionTime"].is_string());
        }
        self.rebuild(member);
        assert!(
            !self.expect_served_by("a rollback", &self.members).contains(&later),
            "the data has not gone back"
        );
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
