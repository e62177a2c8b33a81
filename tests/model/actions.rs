//! Defines the transitions of the model: operator steps and crashes, actions of users and
//! controllers, clock ticks, and faults.

use kube::{Resource, ResourceExt};
use reprieve::deletion::facts::SiteFacts;
use reprieve::deletion::plan::digest::digest;
use reprieve::kinds::{
    BackupStatus, ConditionStatus, ConditionType, Conditions, DeletionPhase, DeletionRequest,
    LegalHold, Reason, names,
};
use reprieve::site::app::stale_hold::is_stale;
use serde_json::json;

use crate::objects::{AlertState, LOST, Policy, SITES, app, at};
use crate::state::{
    NEVER, Part, Phase, State, bit, bits, request_bit, values, without_operator_state,
};
use crate::world::Model;

/// The users who can vote. Rita is the requester.
pub const USERS: [&str; 4] = ["ann", "bob", "eve", "rita"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Reconcile(usize, usize),
    Write(usize),
    /// An operator crashes, or its next write returns an error. Its remaining writes are dropped.
    Crash(usize),
    /// The API server refuses an operator's next write. If that write is standalone, the others
    /// continue.
    Refuse(usize),
    Vote(usize, usize),
    Tick,
    /// The backup controller creates and verifies a Site's Backups.
    BackedUp(usize),
    /// The namespace controller finishes deleting a Site's namespace.
    Emptied(usize),
    /// The App controller removes deletion statuses that arrived late from a Site's Apps.
    Unmarked(usize),
    /// A fault occurs, or a user intervenes.
    Fault(Fault, usize),
}

/// A fault. The index in `Action::Fault` selects a request, a Site or an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Cancel,
    Delete,
    Reject,
    /// A GitOps tool removes the approvals.
    Wipe,
    /// Rita approves her own request, and so does a ServiceAccount.
    OwnVote,
    GuardOff,
    GuardOn,
    /// An attacker removes the guard, forges approvals of the current and the next digest, and
    /// reinstalls the guard, all between two reconciles.
    Forge,
    Requester,
    Alert(AlertState),
    Store(bool),
    /// The archive of a Site's newest Backup disappears, but the Backup is still `Verified`.
    ArchiveLost,
    Policy(Policy),
    Clock(i32),
    ApiClock(i32),
    /// A Site is deleted, bypassing every protection, and is recreated under the same name.
    Recreate,
    Write,
    App,
    Scale,
    /// A user sets the volume's reclaim policy to Delete, removing the guard for that if necessary.
    Reclaim,
    /// A legal hold is placed on a Site.
    LegalHold,
}

impl Model {
    /// Collects the actions that are possible in `state`.
    pub fn actions(&self, state: &State, all: &mut Vec<Action>) {
        let requests = 0..self.scope.requests.len();
        for i in 0..self.scope.operators {
            // Identical operators have the same successors.
            if i > 0 && state.operators[i] == state.operators[i - 1] {
                continue;
            }
            match state.operators[i].at {
                Phase::Idle => {
                    let existing = requests.clone().filter(|of| state.requests[*of].is_some());
                    all.extend(existing.map(|of| Action::Reconcile(i, of)));
                }
                Phase::Objects { of, .. } | Phase::Gates { of, .. } => {
                    all.extend([Action::Reconcile(i, of.into()), Action::Crash(i)]);
                }
                Phase::Work { .. } => {
                    all.extend([Action::Write(i), Action::Crash(i), Action::Refuse(i)]);
                }
            }
        }
        for of in requests.clone() {
            all.extend(self.scope.voters.iter().map(|user| Action::Vote(of, *user)));
            if state.env.policy == Policy::Stricter {
                all.push(Action::Vote(of, 2));
            }
        }
        if state.env.time < self.last_tick.get() {
            all.push(Action::Tick);
        }
        for site in (0..SITES.len()).filter(|s| state.sites[*s].is_some()) {
            all.extend([Action::BackedUp(site), Action::Emptied(site), Action::Unmarked(site)]);
        }
        if state.faults == 0 {
            return;
        }
        for fault in self.scope.kinds {
            let targets = match fault {
                Fault::Cancel
                | Fault::Delete
                | Fault::Reject
                | Fault::Wipe
                | Fault::OwnVote
                | Fault::Forge
                | Fault::Requester => self.scope.requests.len(),
                Fault::Clock(_) => self.scope.operators,
                Fault::Recreate
                | Fault::Write
                | Fault::App
                | Fault::Scale
                | Fault::Reclaim
                | Fault::LegalHold
                | Fault::ArchiveLost => self.scope.requests.iter().map(Vec::len).sum(),
                _ => 1,
            };
            all.extend((0..targets).map(|index| Action::Fault(*fault, index)));
        }
    }

    /// Returns the state after an action, or `None` if nothing changes.
    pub fn next(&self, before: &State, action: Action) -> Option<State> {
        let mut state = *before;
        match action {
            Action::Reconcile(i, of) => self.reconcile(&mut state, i, of),
            Action::Write(i) => self.write(&mut state, i),
            Action::Crash(i) => state.operators[i].at = Phase::Idle,
            Action::Refuse(i) => self.refuse(&mut state, i),
            Action::Vote(of, user) => self.vote(&mut state, of, USERS[user])?,
            Action::Tick => self.tick(&mut state),
            Action::BackedUp(site) => self.backed_up(&mut state, site)?,
            Action::Emptied(site) => self.emptied(&mut state, site)?,
            Action::Unmarked(site) => self.unmarked(&mut state, site)?,
            Action::Fault(fault, index) => {
                state.faults -= 1;
                self.fault(&mut state, fault, index)?;
            }
        }
        self.settle_ghosts(&mut state);
        (state != *before).then_some(state)
    }

    fn refuse(&self, state: &mut State, i: usize) {
        let Phase::Work { work, next, .. } = &mut state.operators[i].at else { return };
        let work = self.get_work(*work);
        let standalone = crate::world::is_standalone(&work.writes[usize::from(*next)]);
        *next += 1;
        if !standalone || usize::from(*next) == work.writes.len() {
            state.operators[i].at = Phase::Idle;
        }
    }

    /// Advances time and drops decisions older than one tick. A reconcile times out after 120 s,
    /// and the write fence blocks writes from an earlier leader term.
    pub fn tick(&self, state: &mut State) {
        state.env.time += 1;
        for operator in &mut state.operators {
            operator.at = match operator.at {
                Phase::Work { age: 0, of, work, next, written, bad } => {
                    Phase::Work { age: 1, of, work, next, written, bad }
                }
                Phase::Work { .. } => Phase::Idle,
                other => other,
            };
        }
    }

    pub fn vote(&self, state: &mut State, of: usize, user: &'static str) -> Option<()> {
        let request = self.request(state.requests[of]?);
        let status = request.status.as_ref()?;
        let digest = status.plan.as_ref()?.digest.clone()?;
        if status.state?.is_final() || !state.env.guard {
            return None;
        }
        // The guard rejects an approval by the requester.
        if crate::reconcile::annotation(&request, names::ANNOTATION_REQUESTED_BY) == Some(user) {
            return None;
        }
        let key = format!("{}{user}", names::APPROVAL_PREFIX);
        let value = format!("{digest} {user}");
        let counted = status.approvals.iter().any(|a| a.user == user && a.digest == digest);
        if counted || crate::reconcile::annotation(&request, &key) == Some(&value) {
            return None;
        }
        let mut request = (*request).clone();
        request.annotations_mut().insert(key, value);
        let mut votes = (*self.votes(state.ghost.votes)).clone();
        votes.insert((user, digest));
        state.ghost.votes = self.put_votes(votes);
        self.store_request(state, of, request);
        Some(())
    }

    fn store_request(&self, state: &mut State, of: usize, request: DeletionRequest) {
        state.requests[of] = Some(self.put_request(request));
        self.touched(state, request_bit(of));
    }

    /// Models the backup controller. A new backup has the Site's current content.
    pub fn backed_up(&self, state: &mut State, site: usize) -> Option<()> {
        let live = self.site(state.sites[site]?);
        let purging = live.deletion().is_some_and(|d| d.phase == DeletionPhase::Purging);
        if !state.env.store || purging || live.backups.iter().all(|b| b.status.is_some()) {
            return None;
        }
        let mut live = (*live).clone();
        let content = state.env.content[site];
        for backup in live.backups.iter_mut().filter(|b| b.status.is_none()) {
            let mut status = BackupStatus {
                location: Some("there".to_owned()),
                digest: Some(format!("c{content}")),
                ..Default::default()
            };
            let is_true = ConditionStatus::True;
            let type_ = ConditionType::Verified;
            status.conditions.set(type_, is_true, Reason::Verified, "", None, at(0));
            backup.status = Some(status);
        }
        state.sites[site] = Some(self.put_site(live));
        self.touched(state, bit(site, Part::Backup));
        Some(())
    }

    /// Models the namespace controller, which deletes everything in a terminating namespace.
    pub fn emptied(&self, state: &mut State, site: usize) -> Option<()> {
        let live = self.site(state.sites[site]?);
        let terminating =
            |n: &k8s_openapi::api::core::v1::Namespace| n.metadata.deletion_timestamp.is_some();
        if !live.namespaces.iter().any(terminating) || !live.apps.is_empty() {
            return None;
        }
        let mut live = (*live).clone();
        live.namespaces.clear();
        live.claims.clear();
        live.held.clear();
        state.sites[site] = Some(self.put_site(live));
        self.touched(state, bits(site));
        Some(())
    }

    /// Models the App controller, using its real check for a late deletion status.
    pub fn unmarked(&self, state: &mut State, site: usize) -> Option<()> {
        let requests: Vec<_> =
            state.requests.iter().flatten().map(|id| self.request(*id)).collect();
        let late = |app: &reprieve::kinds::App| {
            let named = app.status.as_ref()?.deletion.as_ref()?.request_ref.name.clone();
            let live = requests.iter().find(|r| r.metadata.name.as_ref() == Some(&named));
            is_stale(app, live.map(|live| &**live)).then_some(())
        };
        let live = self.site(state.sites[site]?);
        live.apps.iter().find_map(late)?;
        let mut live = (*live).clone();
        for app in live.apps.iter_mut().filter(|app| late(app).is_some()) {
            app.status.get_or_insert_default().deletion = None;
        }
        state.sites[site] = Some(self.put_site(live));
        self.touched(state, bits(site));
        Some(())
    }

    fn fault(&self, state: &mut State, fault: Fault, index: usize) -> Option<()> {
        match fault {
            Fault::Cancel | Fault::Delete | Fault::Reject | Fault::Wipe | Fault::OwnVote => {
                self.request_fault(state, fault, index)
            }
            Fault::GuardOff => {
                state.env.guard.then_some(())?;
                state.env.guard = false;
                state.env.generation += 1;
                Some(())
            }
            Fault::GuardOn => {
                state.env.guard = true;
                state.env.generation += 1;
                Some(())
            }
            Fault::Forge => self.forge(state, index),
            Fault::Requester => {
                let mut request = (*self.request(state.requests[index]?)).clone();
                // Before the first plan, only the annotation names the requester, so a change is
                // undetectable.
                request.status.as_ref()?.plan.as_ref()?;
                let key = names::ANNOTATION_REQUESTED_BY.to_owned();
                request.annotations_mut().insert(key, "mallory".to_owned());
                state.env.generation += 2;
                self.store_request(state, index, request);
                Some(())
            }
            Fault::Alert(_)
            | Fault::Store(_)
            | Fault::Policy(_)
            | Fault::Clock(_)
            | Fault::ApiClock(_)
            | Fault::Write => {
                match fault {
                    Fault::Alert(source) => state.env.source = source,
                    Fault::Store(available) => state.env.store = available,
                    Fault::Policy(policy) => state.env.policy = policy,
                    Fault::Clock(skew) => state.operators[index].skew = skew,
                    Fault::ApiClock(skew) => state.env.skew = skew,
                    _ => state.env.content[index] += 1,
                }
                Some(())
            }
            Fault::ArchiveLost => {
                let mut live = (*self.site(state.sites[index]?)).clone();
                live.backups.last_mut()?.status.as_mut()?.location = Some(LOST.to_owned());
                state.sites[index] = Some(self.put_site(live));
                Some(())
            }
            Fault::LegalHold => {
                let mut live = (*self.site(state.sites[index]?)).clone();
                live.site.spec.legal_hold = Some(LegalHold { reason: "a lawsuit".to_owned() });
                state.sites[index] = Some(self.put_site(live));
                self.touched(state, bit(index, Part::Site));
                Some(())
            }
            Fault::Recreate => {
                let age = state.ghost.age[index] + 1;
                let new = self.new_site(index, age);
                state.ghost.wanted[index] = self.put_site(without_operator_state(&new));
                state.sites[index] = Some(self.put_site(new));
                state.ghost.age[index] = age;
                state.ghost.first_delete[index] = NEVER;
                self.touched(state, bits(index));
                Some(())
            }
            Fault::App | Fault::Scale | Fault::Reclaim => self.change_site(state, fault, index),
        }
    }

    fn request_fault(&self, state: &mut State, fault: Fault, of: usize) -> Option<()> {
        let mut request = (*self.request(state.requests[of]?)).clone();
        match fault {
            Fault::Cancel => request.spec.cancel = true,
            Fault::Delete => {
                if request.finalizers().is_empty() {
                    state.requests[of] = None;
                    self.touched(state, request_bit(of));
                    return Some(());
                }
                let time = serde_json::from_value(json!(at(0))).ok();
                request.meta_mut().deletion_timestamp = time;
            }
            Fault::Reject => {
                let key = format!("{}eve", names::REJECTION_PREFIX);
                request.annotations_mut().insert(key, "sha256:any eve".to_owned());
            }
            Fault::OwnVote => {
                let digest = request.status.as_ref()?.plan.as_ref()?.digest.clone()?;
                for user in ["rita", "system:serviceaccount:a:b"] {
                    let key = format!("{}{}", names::APPROVAL_PREFIX, user.replace(':', "-"));
                    request.annotations_mut().insert(key, format!("{digest} {user}"));
                }
            }
            _ => request.annotations_mut().retain(|k, _| k == names::ANNOTATION_REQUESTED_BY),
        }
        self.store_request(state, of, request);
        Some(())
    }

    fn forge(&self, state: &mut State, of: usize) -> Option<()> {
        let mut request = (*self.request(state.requests[of]?)).clone();
        let plan = request.status.as_ref()?.plan.clone()?;
        let mut head = plan.head.clone()?;
        state.env.guard = true;
        state.env.generation += 2;
        let mut forged = vec![("ann", plan.digest.clone()?), ("bob", plan.digest.clone()?)];
        head.guard = format!("g{}", state.env.generation);
        for (round, people) in [(None, ["cid", "dan"]), (Some(1), ["fay", "guy"])] {
            head.round = round;
            let predicted = digest(&head, &plan.entities);
            forged.extend(people.map(|user| (user, predicted.clone())));
        }
        for (user, digest) in forged {
            let key = format!("{}{user}", names::APPROVAL_PREFIX);
            request.annotations_mut().insert(key, format!("{digest} {user}"));
        }
        self.store_request(state, of, request);
        Some(())
    }

    /// Applies a user's change both to the live Site and to its expected state without a hold.
    fn change_site(&self, state: &mut State, fault: Fault, index: usize) -> Option<()> {
        let change = |live: &mut SiteFacts| {
            if fault == Fault::App {
                live.apps.push(app(index, "late", state.ghost.age[index]));
                return;
            }
            for value in values(live) {
                let volume = value["kind"] == "PersistentVolume";
                if volume && fault == Fault::Reclaim {
                    value["spec"]["persistentVolumeReclaimPolicy"] = json!("Delete");
                } else if !volume && fault == Fault::Scale {
                    value["spec"]["replicas"] = json!(3);
                }
            }
        };
        let mut live = (*self.site(state.sites[index]?)).clone();
        if live.namespaces.iter().all(|n| n.metadata.deletion_timestamp.is_some()) {
            return None;
        }
        change(&mut live);
        let mut wanted = (*self.site(state.ghost.wanted[index])).clone();
        change(&mut wanted);
        state.sites[index] = Some(self.put_site(live));
        state.ghost.wanted[index] = self.put_site(wanted);
        match fault {
            Fault::Reclaim => {
                // The guard protects retained volumes, so the user must remove and reinstall it.
                state.env.generation += 2;
                self.touched(state, bit(index, Part::Volume));
            }
            Fault::Scale => self.touched(state, bit(index, Part::Workload)),
            _ => {}
        }
        Some(())
    }
}
