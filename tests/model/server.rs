//! Models how the API server and the store handle a write: preconditions, the guard, and the
//! invariant checks at each destructive step.

use kube::{Resource, ResourceExt};
use reprieve::cluster::ObjectVersion;
use reprieve::deletion::decide::decision::Effect;
use reprieve::deletion::decide::step::Step;
use reprieve::deletion::facts::SiteFacts;
use reprieve::deletion::facts::purge_ledger;
use reprieve::hold::workload::Disk;
use reprieve::kinds::{
    Backup, BackupPurpose, BackupSpec, Deletion, DeletionPhase, DeletionRequest, SiteRef, names,
};
use serde_json::json;

use crate::invariants::{I1, I6, I8, I13};
use crate::mutants::Mutant;
use crate::objects::{SITES, at, patch};
use crate::state::{LEDGER_BIT, NEVER, Part, State, Work, Write, bit, request_bit};
use crate::world::{Model, WriteResult};

type Meta = k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

impl Model {
    /// Whether the write's UID and resourceVersion preconditions hold.
    fn precondition_holds(
        &self,
        exact: &ObjectVersion,
        live: &str,
        bit: u32,
        written: u32,
    ) -> bool {
        self.scope.mutant == Some(Mutant::NoPreconditions)
            || (exact.uid == live && exact.resource_version == "1" && written & bit == 0)
    }

    pub fn apply_write(
        &self,
        state: &mut State,
        of: usize,
        next: u8,
        work: &Work,
        written: u32,
        violated: u16,
    ) -> WriteResult {
        match &work.writes[usize::from(next)] {
            Write::Status => self.write_status(state, of, work, written),
            Write::RecordPurge => match state.env.store {
                true => WriteResult::Unchanged,
                false => WriteResult::Refused,
            },
            Write::Effect(Effect::AddFinalizer) => self.finalizer(state, of, written, true),
            Write::Effect(Effect::RemoveFinalizer) => self.finalizer(state, of, written, false),
            Write::Effect(Effect::Reserve { ledger, text }) => {
                let same =
                    written & LEDGER_BIT == 0 && ledger.is_some() == state.env.ledger.is_some();
                if !same && self.scope.mutant != Some(Mutant::LedgerOverwritten) {
                    return WriteResult::Refused;
                }
                let entries = purge_ledger::read(text).expect("a ledger");
                state.env.ledger = Some(self.put_ledger(entries));
                WriteResult::Done(LEDGER_BIT)
            }
            write => self.on_site(state, write, written, violated),
        }
    }

    fn write_status(&self, state: &mut State, of: usize, work: &Work, written: u32) -> WriteResult {
        let Some(id) = state.requests[of] else { return WriteResult::Refused };
        if written & request_bit(of) != 0 && self.scope.mutant != Some(Mutant::StatusOverwritten) {
            return WriteResult::Refused;
        }
        let mut request = (*self.request(id)).clone();
        let was = request.status.as_ref().and_then(|s| s.state);
        if was.is_some_and(|s| s.is_final()) && was != work.decision.status.state {
            state.ghost.broken |= I8;
        }
        request.status = Some(work.decision.status.clone());
        state.requests[of] = Some(self.put_request(request));
        WriteResult::Done(request_bit(of))
    }

    fn finalizer(&self, state: &mut State, of: usize, written: u32, present: bool) -> WriteResult {
        let Some(id) = state.requests[of] else { return WriteResult::Refused };
        if written & request_bit(of) != 0 {
            return WriteResult::Refused;
        }
        let mut request: DeletionRequest = (*self.request(id)).clone();
        if present {
            request.finalizers_mut().push(names::FINALIZER.to_owned());
        } else {
            request.metadata.finalizers = None;
        }
        let deleted = !present && request.meta().deletion_timestamp.is_some();
        state.requests[of] = (!deleted).then(|| self.put_request(request));
        WriteResult::Done(request_bit(of))
    }

    /// Applies a write to one of a Site's objects.
    fn on_site(
        &self,
        state: &mut State,
        write: &Write,
        written: u32,
        violated: u16,
    ) -> WriteResult {
        for (index, name) in SITES.iter().enumerate() {
            let Some(id) = state.sites[index] else { continue };
            if !concerns(write, name, &self.site(id)) {
                continue;
            }
            let mut live = (*self.site(id)).clone();
            let exact = |exact: &ObjectVersion, live: &Meta, part: Part| {
                let uid = live.uid.as_deref().unwrap_or_default();
                self.precondition_holds(exact, uid, bit(index, part), written)
            };
            let done = match write {
                Write::Unmark(kind, wanted) => match find(&mut live, *kind, &wanted.name, name) {
                    Found::None => continue,
                    Found::Meta(part, meta) if !exact(wanted, meta, part) => {
                        return WriteResult::Refused;
                    }
                    Found::Meta(part, _) => {
                        mark(&mut live, *kind, &wanted.name, None);
                        part
                    }
                },
                Write::Effect(Effect::CreateBackup { name: backup, site, keep_until }) => {
                    if site != name {
                        continue;
                    }
                    if live.backups.iter().any(|b| b.name_any() == *backup) {
                        return WriteResult::Unchanged;
                    }
                    live.backups.push(new_backup(&live, backup, *keep_until));
                    // No operator has read the new object, so no precondition changes.
                    state.sites[index] = Some(self.put_site(live));
                    return WriteResult::Done(0);
                }
                Write::Effect(Effect::KeepLonger { backup, until }) => {
                    let found = live.backups.iter_mut().find(|b| b.name_any() == backup.name);
                    let Some(found) = found else { continue };
                    if !exact(backup, &found.metadata, Part::Backup) {
                        return WriteResult::Refused;
                    }
                    found.spec.keep_until_time = Some(*until);
                    Part::Backup
                }
                Write::Effect(Effect::Hold(entity, deletion)) => {
                    let kind = if entity.namespace.is_some() { 0 } else { 2 };
                    let part = match find(&mut live, kind, &entity.precondition.name, name) {
                        Found::None => continue,
                        Found::Meta(part, meta) if !exact(&entity.precondition, meta, part) => {
                            return WriteResult::Refused;
                        }
                        Found::Meta(part, _) => part,
                    };
                    mark(&mut live, kind, &entity.precondition.name, Some(deletion));
                    part
                }
                Write::Effect(Effect::Edit(edit)) => {
                    if edit.precondition.name != *name {
                        continue;
                    }
                    let volumes = live.claims.iter_mut().filter_map(|c| match &mut c.disk {
                        Disk::Volume(volume) => Some(&mut **volume),
                        Disk::Unbound | Disk::Awaited | Disk::Lost => None,
                    });
                    let mut all = live.held.iter_mut().chain(volumes);
                    let workload = edit.collection.ends_with("/deployments");
                    let Some(held) = all.find(|h| h.kind.is_workload() == workload) else {
                        continue;
                    };
                    let part = if workload { Part::Workload } else { Part::Volume };
                    if !self.precondition_holds(
                        &edit.precondition,
                        &held.precondition.uid,
                        bit(index, part),
                        written,
                    ) {
                        return WriteResult::Refused;
                    }
                    patch(&mut held.value, &edit.patch);
                    if self.scope.mutant == Some(Mutant::RecordLost) && workload {
                        patch(&mut held.value, &json!({ "metadata": { "annotations": null } }));
                    }
                    part
                }
                Write::Effect(Effect::Purge(_, step)) => {
                    let namespaced = live.apps.iter().any(|a| a.name_any() == step_name(step));
                    if step_name(step) != *name && !namespaced {
                        continue;
                    }
                    match self.purge(state, index, &mut live, step, written, violated) {
                        Some(part) => part,
                        None => return WriteResult::Refused,
                    }
                }
                Write::Effect(
                    Effect::AddFinalizer
                    | Effect::RemoveFinalizer
                    | Effect::Release(_)
                    | Effect::Reserve { .. }
                    | Effect::Unmanage(..)
                    | Effect::OrderErasure(..)
                    | Effect::WakeErasure
                    | Effect::Fence(_)
                    | Effect::LiftFence(_),
                )
                | Write::RecordPurge
                | Write::Status => return WriteResult::Refused,
            };
            let deleted = live.site.metadata.name.is_none();
            state.sites[index] = (!deleted).then(|| self.put_site(live));
            return WriteResult::Done(bit(index, done));
        }
        WriteResult::Refused
    }

    /// Applies a purge step. Returns `None` if it is refused.
    fn purge(
        &self,
        state: &mut State,
        index: usize,
        live: &mut SiteFacts,
        step: &Step,
        written: u32,
        violated: u16,
    ) -> Option<Part> {
        let same = |exact: &ObjectVersion, meta: &Meta, part| {
            let uid = meta.uid.as_deref().unwrap_or_default();
            self.precondition_holds(exact, uid, bit(index, part), written)
        };
        let guard = state.env.guard;
        // The value of the timestamp does not matter.
        let time = serde_json::from_value(json!(at(0))).ok();
        let purging = |d: Option<&reprieve::kinds::Deletion>| {
            !guard || d.is_some_and(|d| d.phase == DeletionPhase::Purging)
        };
        let part = match step {
            Step::MarkSite(exact, mark) => {
                same(exact, &live.site.metadata, Part::Site).then_some(())?;
                live.site.status.get_or_insert_default().deletion = Some(mark.clone());
                return Some(Part::Site);
            }
            Step::MarkApp(_, exact, mark) => {
                let app = live.apps.iter_mut().find(|a| a.name_any() == exact.name)?;
                same(exact, &app.metadata, Part::App).then_some(())?;
                app.status.get_or_insert_default().deletion = Some(mark.clone());
                return Some(Part::App);
            }
            Step::MarkNamespace(exact, request) => {
                let found = live.namespaces.iter_mut().find(|n| n.name_any() == exact.name)?;
                same(exact, &found.metadata, Part::Namespace).then_some(())?;
                found.annotations_mut().insert(names::ANNOTATION_PURGE.to_owned(), request.clone());
                return Some(Part::Namespace);
            }
            Step::DeleteApp(_, exact) => {
                let app = live.apps.iter_mut().find(|a| a.name_any() == exact.name)?;
                same(exact, &app.metadata, Part::App).then_some(())?;
                purging(app.status.as_ref()?.deletion.as_ref()).then_some(())?;
                app.metadata.deletion_timestamp = time;
                Part::App
            }
            Step::FinishApp(_, exact, _) => {
                let at = live.apps.iter().position(|a| a.name_any() == exact.name)?;
                same(exact, &live.apps[at].metadata, Part::App).then_some(())?;
                live.apps.remove(at);
                Part::App
            }
            Step::DeleteNamespace(exact) => {
                let found = live.namespaces.iter_mut().find(|n| n.name_any() == exact.name)?;
                same(exact, &found.metadata, Part::Namespace).then_some(())?;
                let marked = found.annotations().contains_key(names::ANNOTATION_PURGE);
                (marked || !guard).then_some(())?;
                found.metadata.deletion_timestamp = time;
                Part::Namespace
            }
            Step::DeleteSite(exact) => {
                same(exact, &live.site.metadata, Part::Site).then_some(())?;
                purging(live.deletion()).then_some(())?;
                live.site.metadata.deletion_timestamp = time;
                Part::Site
            }
            Step::FinishSite(exact, _) => {
                same(exact, &live.site.metadata, Part::Site).then_some(())?;
                Part::Site
            }
            Step::DeleteObject(object, _) => {
                let part = self.delete_object(state, index, live, &object.precondition, written)?;
                self.check_delete(state, index, live, step, violated);
                return Some(part);
            }
            Step::Disown(..) => return None,
        };
        self.check_delete(state, index, live, step, violated);
        if matches!(step, Step::FinishSite(..)) {
            live.site.metadata.name = None;
        }
        Some(part)
    }

    /// Deletes an object that an App applied. Returns `None` if the DELETE is refused.
    fn delete_object(
        &self,
        state: &mut State,
        index: usize,
        live: &mut SiteFacts,
        exact: &ObjectVersion,
        written: u32,
    ) -> Option<Part> {
        let same = |uid: &str, part| self.precondition_holds(exact, uid, bit(index, part), written);
        if let Some(at) = live.held.iter().position(|h| h.precondition.uid == exact.uid) {
            same(&live.held[at].precondition.uid, Part::Workload).then_some(())?;
            live.held.remove(at);
            return Some(Part::Workload);
        }
        let at = live.claims.iter().position(|c| c.precondition.uid == exact.uid)?;
        // I6: no volume is deleted with its PVC.
        if !live.claims[at].is_retained() {
            state.ghost.broken |= I6 * u16::from(state.env.generation == 0);
        }
        live.claims.remove(at);
        Some(Part::Volume)
    }

    /// Checks the invariants after a successful destructive step.
    fn check_delete(
        &self,
        state: &mut State,
        index: usize,
        live: &SiteFacts,
        step: &Step,
        violated: u16,
    ) {
        // All of the decision's violations apply at an entity's first DELETE. Later DELETEs only
        // need to be in the plan, and free of a legal hold.
        let first = state.ghost.first_delete[index] == NEVER;
        state.ghost.broken |= if first { violated } else { violated & (I1 | I13) };
        if first {
            state.ghost.first_delete[index] = state.env.time;
        }
        // I1: the deleted object is the one that was decided on, not a newer one with the same
        // name.
        let uid = match step {
            Step::DeleteApp(_, e) | Step::FinishApp(_, e, _) => &e.uid,
            Step::DeleteNamespace(e) | Step::DeleteSite(e) | Step::FinishSite(e, _) => &e.uid,
            Step::DeleteObject(object, _) => &object.precondition.uid,
            _ => return,
        };
        let age = format!("-{}", state.ghost.age[index]);
        if !uid.ends_with(&age) {
            state.ghost.broken |= I1;
        }
        // I6: no volume is deleted with its PVC.
        if matches!(step, Step::DeleteNamespace(_)) && live.claims.iter().any(|c| !c.is_retained())
        {
            state.ghost.broken |= I6 * u16::from(state.env.generation == 0);
        }
    }
}

/// Whether a write may target this Site or one of its objects.
fn concerns(write: &Write, site: &str, live: &SiteFacts) -> bool {
    let exact = match write {
        Write::Unmark(_, exact) => exact,
        Write::Effect(Effect::CreateBackup { site: of, .. }) => return of == site,
        Write::Effect(Effect::KeepLonger { backup, .. }) => {
            return live.backups.iter().any(|b| b.name_any() == backup.name);
        }
        Write::Effect(Effect::Hold(entity, _)) => &entity.precondition,
        Write::Effect(Effect::Edit(edit)) => &edit.precondition,
        Write::Effect(Effect::Purge(_, step)) => return belongs_to(step_name(step), site),
        _ => return false,
    };
    belongs_to(&exact.name, site)
}

/// Whether an object belongs to this Site: its name is the Site's name or has it as a suffix.
fn belongs_to(name: &str, site: &str) -> bool {
    name == site || name.strip_suffix(site).is_some_and(|rest| rest.ends_with('-'))
}

enum Found<'a> {
    None,
    Meta(Part, &'a Meta),
}

fn find<'a>(live: &'a mut SiteFacts, kind: u8, wanted: &str, site: &str) -> Found<'a> {
    match kind {
        0 => live
            .apps
            .iter()
            .find(|a| a.name_any() == wanted)
            .map_or(Found::None, |a| Found::Meta(Part::App, &a.metadata)),
        1 => live
            .namespaces
            .iter()
            .find(|n| n.name_any() == wanted)
            .map_or(Found::None, |n| Found::Meta(Part::Namespace, &n.metadata)),
        _ if wanted == site => Found::Meta(Part::Site, &live.site.metadata),
        _ => Found::None,
    }
}

/// Sets or clears `status.deletion`. For a namespace, it only removes the purge annotation.
fn mark(live: &mut SiteFacts, kind: u8, wanted: &str, deletion: Option<&Deletion>) {
    match kind {
        0 => {
            for app in live.apps.iter_mut().filter(|a| a.name_any() == wanted) {
                app.status.get_or_insert_default().deletion = deletion.cloned();
            }
        }
        1 => {
            for namespace in live.namespaces.iter_mut().filter(|n| n.name_any() == wanted) {
                namespace.annotations_mut().remove(names::ANNOTATION_PURGE);
            }
        }
        _ => live.site.status.get_or_insert_default().deletion = deletion.cloned(),
    }
}

fn new_backup(live: &SiteFacts, name: &str, keep_until: reprieve::kinds::Time) -> Backup {
    let site = live.site.name_any();
    let site_ref = SiteRef { name: site, uid: Some(live.uid()), id: None };
    let spec = BackupSpec {
        site_ref,
        purpose: BackupPurpose::BeforeDeletion,
        keep_until_time: Some(keep_until),
    };
    let mut backup = Backup::new(name, spec);
    backup.metadata.uid = Some(format!("uid-{name}"));
    backup.metadata.resource_version = Some("1".to_owned());
    backup
}

fn step_name(step: &Step) -> &str {
    match step {
        Step::MarkSite(e, _)
        | Step::MarkApp(_, e, _)
        | Step::DeleteApp(_, e)
        | Step::FinishApp(_, e, _)
        | Step::Disown(_, e, _)
        | Step::MarkNamespace(e, _)
        | Step::DeleteNamespace(e)
        | Step::DeleteSite(e)
        | Step::FinishSite(e, _) => &e.name,
        Step::DeleteObject(object, _) => &object.precondition.name,
    }
}
