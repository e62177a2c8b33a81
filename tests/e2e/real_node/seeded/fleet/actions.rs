//! The actions of a sequence, and what must hold after each.

use std::time::Duration;

use super::oracle::{Content, Oracle, Point, is_whole};
use super::site::{Answer, Disks, Site};
use super::sync::Syncing;
use crate::plugin::printed_commands;
use crate::real_node::stage::eventually;

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Write,
    /// Deletes all files of one PVC, or of both.
    Wipe,
    BackUp,
    DeleteWorkload,
    DeleteClaims,
    /// Removes both disks from the storage system, starts a backup and rolls back.
    LoseDisks,
    LoseNamespace,
    Purge,
    Restore,
    RestoreAt,
    RestoreFromStore,
    RestoreObject,
    RestoreFromBin,
    /// Deletes the PVCs under a short window, and waits until their volumes have left the bin.
    ExpireBin,
    /// Deletes the PVCs, and runs `bin empty` for their volumes.
    EmptyBin,
    /// Trips a freeze by deleting the PVCs, and tries to empty the bin.
    Freeze,
    /// Runs `undo` from the time at which the workload last ran.
    UndoDeletions,
    /// Deletes the PVCs under the running Pod, and runs `undo`.
    UndoTermination,
    /// Does the same while a sync keeps scaling the workload up.
    UndoAgainstSync,
    RollBack,
    RollBackTo,
    /// Does the same through a selector and the plan for several Sites, and repeats that.
    RollBackSelected,
    /// Rolls back while another controller owns the workload, so that only a fence can stop its Pod.
    RollBackFenced,
    /// Runs the command that the last rollback has printed.
    Undo,
    /// Runs the rollback that a backup or a refused restore has printed after a wipe.
    FollowAdvice,
    TwoRollbacks,
    RollbackDuringBackup,
    RestoreDuringRollback,
}

pub struct Sequence<'a> {
    site: Site<'a>,
    random: fastrand::Rng,
    oracle: Oracle,
    /// Unset while the PVCs do not exist.
    disks: Option<Disks>,
    /// What the PVCs had when they were last deleted, if the recycle bin is on.
    binned: Option<Content>,
    last_ran: String,
    has_namespace: bool,
    last_file: u32,
    advice: Option<String>,
    /// The command, and the files that it must return.
    undo: Option<(String, Content)>,
}

impl<'a> Sequence<'a> {
    /// Starts with files and a backup of them.
    pub fn start(site: Site<'a>, seed: u64) -> Self {
        let (random, oracle, disks) =
            (fastrand::Rng::with_seed(seed), Oracle::default(), Some(site.disks()));
        // No two Sites have the same file.
        let last_file = (seed % 1_000_000) as u32 * 1000;
        let mut sequence = Self {
            site,
            random,
            oracle,
            disks,
            binned: None,
            last_ran: String::new(),
            has_namespace: true,
            last_file,
            advice: None,
            undo: None,
        };
        sequence.perform(Action::Write);
        sequence.perform(Action::BackUp);
        sequence
    }

    /// Recovers what the last action may have deleted.
    pub fn finish(mut self) {
        if self.disks.is_none() {
            self.perform(Action::Restore);
        }
        self.site.log("passed");
    }

    pub fn choose(&mut self) -> Action {
        use Action::*;
        let has_claims = self.disks.is_some();
        let runs = has_claims && self.site.has_workload();
        let is_whole = self.disks.as_ref().is_some_and(|it| is_whole(&it.content));
        let has_bin = self.site.setup.bin;
        let is_in_bin = self.binned.is_some() && self.has_namespace && !has_claims;
        // A backup keeps the volumes that it has seen damaged, or that a purge has retained.
        let can_leave_bin = has_bin && runs && self.site.is_kept_only_by_bin();
        let weights = [
            (ExpireBin, 2, can_leave_bin),
            (EmptyBin, 1, can_leave_bin),
            (Freeze, 1, has_bin && runs),
            (Write, 5, runs && is_whole),
            (Wipe, 4, runs && is_whole),
            (BackUp, if is_whole { 3 } else { 8 }, runs && !self.oracle.is_wipe_known),
            (DeleteWorkload, 1, runs),
            (DeleteClaims, 1, has_claims),
            (LoseNamespace, 1, self.has_namespace),
            (Purge, 1, runs),
            (LoseDisks, 1, runs),
            (Restore, 2, true),
            (RestoreAt, 2, true),
            (RestoreFromStore, 2, !has_claims),
            (RestoreObject, 3, self.has_namespace && !runs),
            (RestoreFromBin, 6, is_in_bin),
            (UndoDeletions, 6, is_in_bin || has_bin && has_claims && !runs),
            (UndoTermination, 2, self.site.setup.bin && runs),
            (UndoAgainstSync, 1, has_bin && runs),
            (RollBack, 1, runs),
            (RollBackTo, 1, runs),
            (RollBackFenced, 2, runs),
            (RollBackSelected, 2, runs),
            (Undo, 5, runs && self.undo.is_some()),
            (FollowAdvice, 15, runs && self.advice.is_some()),
            (TwoRollbacks, 1, runs),
            (RollbackDuringBackup, 1, runs),
            (RestoreDuringRollback, 1, runs),
        ];
        let possible = weights.into_iter().filter(|(_, _, is_possible)| *is_possible);
        let all: Vec<_> = possible.flat_map(|(action, weight, _)| vec![action; weight]).collect();
        all[self.random.usize(..all.len())]
    }

    pub fn perform(&mut self, action: Action) {
        self.site.log(&format!("{action:?}"));
        let points = &self.oracle.points;
        let index = self.random.usize(..points.len().max(1));
        let [point, other] =
            [index, index + 1].map(|it| points.get(it % points.len().max(1)).cloned());
        let (point, other) = (point.as_ref(), other.as_ref());
        if self.site.has_workload() {
            self.last_ran = chrono::Utc::now().format("%FT%TZ").to_string();
        }
        match action {
            Action::UndoDeletions | Action::UndoTermination => {
                if matches!(action, Action::UndoTermination) {
                    self.site.terminate_claims();
                }
                let Answer { is_success, text } = self.site.plugin(&format!(
                    "undo --site={} --since={} --yes",
                    self.site.name, self.last_ran
                ));
                assert!(is_success, "{text}");
                let latest = self.disks.clone().map(|it| it.content).or(self.binned.clone());
                self.expect(&Vec::from_iter(latest), &text);
            }
            Action::UndoAgainstSync => {
                let _sync = Syncing::start(&self.site);
                self.perform(Action::UndoTermination);
            }
            Action::Write | Action::Wipe => self.change_files(matches!(action, Action::Wipe)),
            Action::BackUp => self.back_up(),
            Action::DeleteWorkload => self.site.delete("deployment"),
            Action::DeleteClaims => {
                self.site.delete("deployment");
                self.site.delete("pvc");
                self.lose_claims(true);
            }
            Action::ExpireBin | Action::EmptyBin => {
                self.give_up_disks(matches!(action, Action::ExpireBin))
            }
            Action::Freeze => {
                self.site.freeze();
                self.lose_claims(true);
            }
            Action::LoseDisks => {
                for path in self.disks.take().expect("the PVCs exist").paths {
                    std::fs::remove_dir_all(path.parent().expect("a disk")).expect("lose a disk");
                }
                self.site.start_backup();
                let answer = self.site.plugin(&self.line("rollback", point));
                assert!(answer.is_success, "the rollback failed: {}", answer.text);
                self.after_rollbacks(&[(answer, self.oracle.allowed(point))]);
            }
            Action::LoseNamespace => {
                self.site.lose_namespace();
                self.lose_claims(false);
            }
            Action::Purge => {
                self.site.purge();
                self.oracle.recent = vec![self.content()];
                // A purge retains the volumes, whatever their class says.
                self.oracle.retained.push(self.content());
                self.lose_claims(false);
            }
            Action::Restore => self.restore(None, ""),
            Action::RestoreAt => self.restore(point, ""),
            Action::RestoreFromStore => self.restore(None, "--from=store"),
            Action::RestoreObject => self.restore(None, "--object deployment/files"),
            Action::RestoreFromBin => {
                let Answer { is_success, text } = self.site.plugin(&self.line("bin restore", None));
                assert!(is_success, "{text}");
                self.site.create_workload();
                self.expect(&Vec::from_iter(self.binned.clone()), &text);
            }
            Action::RollBack => {
                self.roll_back(&self.line("rollback", None), self.oracle.allowed(None))
            }
            Action::RollBackFenced => {
                self.site.set_controlled(true);
                self.perform(Action::RollBackTo);
                self.site.set_controlled(false);
            }
            Action::RollBackTo => {
                self.roll_back(&self.line("rollback", point), self.oracle.allowed(point))
            }
            Action::RollBackSelected => self.roll_back_selected(point.expect("a backup")),
            Action::Undo => {
                let (line, kept) = self.undo.take().expect("a printed undo");
                self.roll_back(&line, vec![kept]);
            }
            Action::FollowAdvice => {
                let line = self.advice.take().expect("a printed rollback");
                let saved = self
                    .oracle
                    .points
                    .iter()
                    .map(|it| it.content.clone())
                    .chain(self.oracle.recent.clone());
                self.roll_back(&line, saved.filter(is_whole).collect());
            }
            Action::RollbackDuringBackup => {
                self.oracle.recent.push(self.content());
                self.site.start_backup();
                self.roll_back(&self.line("rollback", point), self.oracle.allowed(point));
            }
            Action::TwoRollbacks => {
                let [first, second] = self
                    .site
                    .plugins([&self.line("rollback", point), &self.line("rollback", other)]);
                self.after_rollbacks(&[
                    (first, self.oracle.allowed(point)),
                    (second, self.oracle.allowed(other)),
                ]);
            }
            Action::RestoreDuringRollback => {
                let [rollback, _] = self
                    .site
                    .plugins([&self.line("rollback", point), &self.line("restore site", other)]);
                self.after_rollbacks(&[(rollback, self.oracle.allowed(point))]);
            }
        }
        self.site.settle();
    }

    fn line(&self, command: &str, point: Option<&Point>) -> String {
        let at = point.map(|it| format!("--at={}", it.time)).unwrap_or_default();
        format!("{command} site-{} --yes {at}", self.site.name)
    }

    fn content(&self) -> Content {
        self.disks.clone().expect("the PVCs exist").content
    }

    fn change_files(&mut self, wipes: bool) {
        let disks = self.disks.as_mut().expect("the PVCs exist");
        let spared = self.random.usize(..3);
        for (index, files) in disks.content.iter_mut().enumerate() {
            if !wipes {
                files.extend(self.last_file..self.last_file + 3);
                self.last_file += 3;
            } else if index != spared {
                files.clear();
            }
        }
        disks.write();
    }

    fn back_up(&mut self) {
        let (time, report) = self.site.back_up();
        self.take_advice(&report);
        self.oracle.backed_up(Point {
            time,
            content: self.content(),
            has_workload: self.site.has_workload(),
        });
        // No later backup may start in the same second.
        std::thread::sleep(Duration::from_secs(1));
    }

    fn take_advice(&mut self, message: &str) {
        if !is_whole(&self.content()) {
            let rollback =
                printed_commands(message).into_iter().find(|it| it.starts_with("rollback"));
            self.advice = rollback.or(self.advice.take());
        }
    }

    /// The disks must be deleted, unless their class retains them.
    fn give_up_disks(&mut self, by_expiry: bool) {
        if by_expiry {
            self.site.expire_volumes()
        } else {
            self.site.empty_bin()
        }

        if !self.site.setup.retains {
            let disks = self.disks.take().expect("the PVCs existed");
            eventually("the deletion of the disks", || disks.paths.iter().all(|it| !it.exists()));
        }
        self.lose_claims(true);
        self.binned = None;
    }

    fn lose_claims(&mut self, has_namespace: bool) {
        if let Some(disks) = self.disks.clone().filter(|_| self.site.setup.bin) {
            assert_eq!(
                Disks::read(disks.paths).content,
                disks.content,
                "a disk has not outlived its PVC"
            );
            self.binned = Some(disks.content);
        }
        let retained = self.disks.take().filter(|_| self.site.setup.retains);
        self.oracle.retained.extend(retained.map(|it| it.content));
        (self.has_namespace, self.advice, self.undo, self.oracle.is_wipe_known) =
            (has_namespace, None, None, false);
    }

    fn restore(&mut self, point: Option<&Point>, flags: &str) {
        let was_running = self.site.has_workload();
        let purged = if self.has_namespace { "" } else { "--include-purged" };
        let Answer { is_success, text } =
            self.site.plugin(&format!("{} {flags} {purged}", self.line("restore site", point)));
        if self.disks.is_none() {
            assert!(is_success, "an intact backup was not restored: {text}");
            self.has_namespace = true;
            let allowed = match &self.binned {
                _ if point.is_some() || flags.contains("--from") => self.oracle.allowed(point),
                Some(binned) => vec![binned.clone()],
                None => self.oracle.latest(),
            };
            return self.expect(&allowed, &text);
        }
        let is_known_wrong = point.is_some() && self.oracle.is_wipe_known;
        assert!(
            !(is_success && is_known_wrong),
            "a success, although the files are missing: {text}"
        );
        self.take_advice(&text);
        if is_success || was_running {
            self.expect(&[self.content()], &text);
        } else {
            assert!(!printed_commands(&text).is_empty(), "a failure without a repair: {text}");
            assert_eq!(self.site.disks().content, self.content(), "{text}");
        }
    }

    /// A Site that has got this backup's data since its time stays as it is.
    fn roll_back_selected(&mut self, point: &Point) {
        let name = &self.site.name;
        self.site
            .stage
            .admin
            .kubectl(&format!("label site {name} --overwrite seed={name}"))
            .expect_ok();
        let line = format!("rollback -l seed={name} --at={} --yes", point.time);

        if !self.site.plugin(&line.replace("--yes", "--dry-run")).text.contains("stays as it is") {
            self.roll_back(&line, self.oracle.allowed(Some(point)));
        }
        let paths = self.site.disks().paths;
        let Answer { is_success, text } = self.site.plugin(&line);
        assert!(is_success && self.site.disks().paths == paths, "{text}");
    }

    fn roll_back(&mut self, line: &str, allowed: Vec<Content>) {
        let (before, answer) = (self.content(), self.site.plugin(line));
        assert!(answer.is_success, "the rollback failed: {}", answer.text);
        let undo = printed_commands(&answer.text).into_iter().find(|it| it.contains("--undo"));
        self.after_rollbacks(&[(answer, allowed)]);
        self.undo = undo.map(|line| (line, before));
    }

    /// The PVCs have the files of a rollback that has succeeded, or else of one that has made way for
    /// a newer one after replacing them, or else their own.
    fn after_rollbacks(&mut self, all: &[(Answer, Vec<Content>)]) {
        let files_of = |has_replaced: fn(&Answer) -> bool| -> Vec<Content> {
            all.iter().filter(|(it, _)| has_replaced(it)).flat_map(|(_, it)| it.clone()).collect()
        };
        let mut allowed = files_of(|it| it.is_success);
        let displaced = files_of(|it| it.text.contains("; now Restore "));
        if all.len() > 1 {
            self.oracle.recent.extend(allowed.iter().chain(&displaced).cloned());
        }
        if allowed.is_empty() && !displaced.is_empty() {
            eventually("the start of the tenant", || self.site.runs());
            allowed = displaced;
        }
        if allowed.is_empty() {
            allowed.push(self.content());
        }
        self.expect(&allowed, &all.iter().map(|(it, _)| &*it.text).collect::<String>());
        (self.advice, self.undo, self.oracle.is_wipe_known) = (None, None, false);
    }

    /// The tenant runs on one of the `allowed` contents, and its earlier disks are unchanged.
    fn expect(&mut self, allowed: &[Content], output: &str) {
        assert!(self.site.runs(), "the tenant does not run: {output}");
        let now = self.site.disks();
        assert!(
            allowed.contains(&now.content),
            "found {:?}, expected one of {allowed:?}: {output}",
            now.content
        );
        // Reprieve takes a backup after some recoveries.
        self.oracle.recent.push(now.content.clone());
        if let Some(before) = self.disks.replace(now) {
            assert_eq!(
                Disks::read(before.paths).content,
                before.content,
                "a disk was changed: {output}"
            );
        }
    }
}
