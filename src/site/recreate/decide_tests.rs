//! Exhaustive model check of a delete that bypassed the guard.
//!
//! The model has one Site or App, its request, its records and its CRD. Every external event is
//! tried in every state, including between a decision and its write. A crash needs no event,
//! because each decision depends only on the observed state.

use std::collections::HashSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::PartialObjectMetaExt;
use serde_json::json;

use super::*;
use crate::kinds::Site;
use crate::site::recreate::facts::Key;

#[derive(Clone, Debug)]
struct Entity {
    uid: u32,
    version: u32,
    spec: u32,
    terminating: bool,
    mark: Option<String>,
    in_deletion: bool,
    reported: Option<UnexpectedDelete>,
    has_status: bool,
}

impl Entity {
    fn new(uid: u32, spec: u32) -> Self {
        Self {
            uid,
            version: 1,
            spec,
            terminating: false,
            mark: None,
            in_deletion: false,
            reported: None,
            has_status: true,
        }
    }
}

#[derive(Clone, Debug)]
struct World {
    kind: TargetKind,
    live: Option<Entity>,
    uids: u32,
    /// The UID that the request targets, and the request's state.
    request: Option<(u32, RequestFacts)>,
    records: Vec<Record>,
    closed: Vec<String>,
    annotation: Option<String>,
    namespace: bool,
    crd: CrdState,
    requests_crd: CrdState,
    site: OwningSite,
    /// The spec that must survive.
    spec: u32,
    /// Whether an approved request purged the object.
    purged: bool,
    /// Whether another client created an object with the same name.
    foreign: bool,
    /// The remaining number of each kind of external event.
    deletes: u32,
    edits: u32,
    crds: u32,
    creates: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Delete,
    Edit,
    Cancel,
    RemoveRequest,
    Hold,
    Release,
    Purge,
    DeleteCrd,
    CrdRemoved,
    CrdInstalled,
    RequestsCrdRemoved,
    RequestsCrdInstalled,
    ForeignCreate,
    SiteBusy,
    SiteReturning,
    SiteSteady,
    NamespaceRemoved,
}

const EVENTS: [Event; 17] = [
    Event::Delete,
    Event::Edit,
    Event::Cancel,
    Event::RemoveRequest,
    Event::Hold,
    Event::Release,
    Event::Purge,
    Event::DeleteCrd,
    Event::CrdRemoved,
    Event::CrdInstalled,
    Event::RequestsCrdRemoved,
    Event::RequestsCrdInstalled,
    Event::ForeignCreate,
    Event::SiteBusy,
    Event::SiteReturning,
    Event::SiteSteady,
    Event::NamespaceRemoved,
];

fn now() -> Time {
    serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap()
}

fn object(spec: u32) -> Value {
    json!({ "metadata": { "name": "acme" }, "spec": { "n": spec } })
}

impl World {
    fn new(kind: TargetKind) -> Self {
        Self {
            kind,
            live: Some(Entity::new(1, 1)),
            uids: 1,
            request: None,
            records: vec![],
            closed: vec![],
            annotation: None,
            namespace: true,
            crd: CrdState::Served,
            requests_crd: CrdState::Served,
            site: OwningSite::Steady,
            spec: 1,
            purged: false,
            foreign: false,
            deletes: 2,
            // An App has more external events, and edits work the same for both kinds, so only a
            // Site is edited.
            edits: u32::from(kind == TargetKind::Site),
            crds: 1,
            creates: 1,
        }
    }

    fn open_record(&self) -> Option<&Record> {
        let open = self.records.iter().filter(|r| !self.closed.contains(&r.uid));
        open.max_by_key(|r| (r.uid.clone(), r.number))
    }

    fn facts(&self) -> Facts {
        let live = self.live.as_ref().map(|e| {
            let uid = e.uid.to_string();
            Live {
                precondition: ObjectVersion {
                    name: "acme".into(),
                    uid: uid.clone(),
                    resource_version: e.version.to_string(),
                },
                uid,
                terminating: e.terminating.then(now),
                has_finalizer: true,
                finalizers: vec!["else/where".into(), names::FINALIZER.into()],
                previous_uid: e.mark.clone(),
                in_deletion: e.in_deletion,
                reported: e.reported.clone(),
                id: "site-1".into(),
                object: object(e.spec),
                status: if e.has_status { json!({ "objects": ["o"] }) } else { json!({}) },
                managed_fields: vec![],
            }
        });
        let request = match (&self.request, self.requests_crd, &self.live) {
            (_, CrdState::Terminating | CrdState::Absent, _) => RequestFacts::Unavailable,
            (Some((uid, request)), _, Some(live)) if *uid == live.uid => *request,
            _ => RequestFacts::Absent,
        };
        let namespace = NamespaceFacts {
            precondition: ObjectVersion {
                name: "acme".into(),
                uid: "n".into(),
                resource_version: "1".into(),
            },
            terminating: false,
            record: self.annotation.clone(),
        };
        let app = self.kind == TargetKind::App;
        Facts {
            key: Key {
                kind: self.kind,
                namespace: app.then(|| "acme".to_owned()),
                name: "acme".to_owned(),
            },
            live,
            request,
            record: self.open_record().cloned(),
            namespaces: if self.namespace { vec![namespace] } else { vec![] },
            crd: self.crd,
            site: self.site,
        }
    }

    fn if_unchanged(&mut self, exact: &ObjectVersion) -> Option<&mut Entity> {
        let live = self.live.as_mut()?;
        let same =
            live.uid.to_string() == exact.uid && live.version.to_string() == exact.resource_version;
        live.version += u32::from(same);
        same.then_some(live)
    }

    /// Applies a step that was decided on these facts, which may be stale by now.
    fn act(&mut self, facts: &Facts, step: &Step) {
        match step {
            Step::OpenRequest(name) => {
                let uid = facts
                    .live
                    .as_ref()
                    .expect("a request needs a live object")
                    .uid
                    .parse()
                    .unwrap();
                assert_eq!(
                    *name,
                    request_name(self.kind, "acme", &facts.live.as_ref().unwrap().uid)
                );
                if self.requests_crd == CrdState::Served {
                    self.request.get_or_insert((uid, RequestFacts::Open));
                    if self.request.is_some_and(|(of, _)| of != uid) {
                        self.request = Some((uid, RequestFacts::Open));
                    }
                }
            }
            Step::Report(reported) => {
                if let Some(live) = self.if_same_uid(facts) {
                    live.reported = Some(reported.clone());
                    live.version += 1;
                }
            }
            Step::Record(record) => {
                let same = |r: &&Record| r.uid == record.uid && r.number == record.number;
                // Records are never overwritten.
                if self.records.iter().find(same).is_none() {
                    self.records.push((**record).clone());
                }
            }
            Step::Annotate(_, record) => {
                if self.namespace {
                    self.annotation = Some(record.seal());
                }
            }
            Step::Release(exact, left, record) => {
                assert_eq!(*left, ["else/where"], "other finalizers must remain");
                assert!(self.records.contains(record), "released without a record: {self:#?}");
                if self.if_unchanged(exact).is_some() {
                    // The owner of the other finalizer removes it too.
                    self.live = None;
                }
            }
            Step::Create(record) => {
                if self.live.is_none() && self.crd == CrdState::Served {
                    self.uids += 1;
                    let spec = record.object["spec"]["n"].as_u64().unwrap().try_into().unwrap();
                    self.live = Some(Entity {
                        mark: Some(record.uid.clone()),
                        has_status: false,
                        ..Entity::new(self.uids, spec)
                    });
                }
            }
            Step::RestoreStatus(exact, status) => {
                assert_eq!(*status, json!({ "objects": ["o"] }));
                let same = self.live.as_mut().filter(|e| e.uid.to_string() == exact.uid);
                if let Some(live) = same {
                    live.has_status = true;
                    live.version += 1;
                }
            }
            Step::ClearNamespaces(_) => self.annotation = None,
            Step::Close(record, _) => self.closed.push(record.uid.clone()),
            Step::Unmark(exact) => {
                if let Some(live) = self.if_unchanged(exact) {
                    live.mark = None;
                }
            }
            Step::Wait(_) | Step::Forget => {}
        }
        self.closed.sort();
        self.closed.dedup();
    }

    fn if_same_uid(&mut self, facts: &Facts) -> Option<&mut Entity> {
        let uid = &facts.live.as_ref()?.uid;
        self.live.as_mut().filter(|e| e.uid.to_string() == *uid)
    }

    /// Applies an external event. Returns `None` if the event is impossible in this state.
    fn after_event(&self, event: Event) -> Option<Self> {
        let mut world = self.clone();
        let w = &mut world;
        let own = w.live.as_ref().map(|e| e.uid);
        let request = w.request.filter(|(uid, _)| Some(*uid) == own).map(|(_, r)| r);
        let set = |w: &mut Self, request| w.request = own.map(|uid| (uid, request));
        let touch = |w: &mut Self, touch: &dyn Fn(&mut Entity)| {
            let live = w.live.as_mut()?;
            touch(live);
            live.version += 1;
            Some(())
        };
        match event {
            Event::Delete => {
                let allowed = w.deletes > 0 && w.live.as_ref().is_some_and(|e| !e.terminating);
                allowed.then_some(())?;
                w.deletes -= 1;
                touch(w, &|e| e.terminating = true)?;
            }
            Event::Edit => {
                (w.edits > 0 && w.live.is_some()).then_some(())?;
                w.edits -= 1;
                w.spec = 7;
                touch(w, &|e| e.spec = 7)?;
            }
            Event::Cancel => {
                let held = w.live.as_ref().is_some_and(|e| e.in_deletion);
                (request == Some(RequestFacts::Open) && !held).then_some(())?;
                set(w, RequestFacts::Kept);
            }
            Event::RemoveRequest => {
                (request == Some(RequestFacts::Kept)).then_some(())?;
                w.request = None;
            }
            Event::Hold => {
                // Gate 1 blocks the hold of an object that is being recreated, and allows only the
                // operator's request.
                let allowed = w.live.as_ref().is_some_and(|e| !e.in_deletion && e.mark.is_none());
                (request == Some(RequestFacts::Open) && allowed).then_some(())?;
                touch(w, &|e| e.in_deletion = true)?;
            }
            Event::Release => {
                w.live.as_ref().is_some_and(|e| e.in_deletion).then_some(())?;
                touch(w, &|e| e.in_deletion = false)?;
                set(w, RequestFacts::Kept);
            }
            Event::Purge => {
                w.live.as_ref().is_some_and(|e| e.in_deletion).then_some(())?;
                set(w, RequestFacts::Completed);
                w.live = None;
                w.purged = true;
            }
            Event::DeleteCrd => {
                (w.crds > 0 && w.crd == CrdState::Served).then_some(())?;
                w.crds -= 1;
                w.crd = CrdState::Terminating;
                touch(w, &|e| e.terminating = true);
            }
            Event::CrdRemoved => {
                (w.crd == CrdState::Terminating && w.live.is_none()).then_some(())?;
                w.crd = CrdState::Absent;
            }
            Event::CrdInstalled => {
                (w.crd == CrdState::Absent).then_some(())?;
                w.crd = CrdState::Served;
            }
            Event::RequestsCrdRemoved => {
                let held = w.live.as_ref().is_some_and(|e| e.in_deletion);
                (w.requests_crd == CrdState::Served && !held).then_some(())?;
                w.requests_crd = CrdState::Absent;
                w.request = None;
            }
            Event::RequestsCrdInstalled => {
                (w.requests_crd == CrdState::Absent).then_some(())?;
                w.requests_crd = CrdState::Served;
            }
            Event::ForeignCreate => {
                let allowed = w.live.is_none() && w.crd == CrdState::Served;
                (w.creates > 0 && allowed && !w.purged).then_some(())?;
                w.creates -= 1;
                w.uids += 1;
                w.foreign = true;
                w.spec = 9;
                w.live = Some(Entity::new(w.uids, 9));
            }
            Event::SiteBusy => {
                let app = w.kind == TargetKind::App && w.site == OwningSite::Steady;
                app.then_some(())?;
                w.site = OwningSite::Busy;
            }
            Event::SiteReturning => {
                (w.site == OwningSite::Busy).then_some(())?;
                w.site = OwningSite::Returning;
            }
            Event::SiteSteady => {
                (w.site != OwningSite::Steady).then_some(())?;
                w.site = OwningSite::Steady;
            }
            Event::NamespaceRemoved => {
                // The namespace is deleted only by the Site's purge, which includes the App.
                let allowed = w.kind == TargetKind::App && w.namespace && w.live.is_none();
                (allowed && w.site == OwningSite::Busy).then_some(())?;
                w.namespace = false;
                w.purged = true;
            }
        }
        Some(world)
    }

    /// Checks safety: the object exists with the right spec, or the store can recreate it.
    fn check(&self) {
        if self.purged {
            assert!(self.live.is_none(), "recreated after a purge: {self:#?}");
            return;
        }
        let exists = self.live.as_ref().is_some_and(|e| e.spec == self.spec);
        let recorded = self.open_record().is_some_and(|r| r.object == object(self.spec));
        assert!(exists || self.live.is_none() && recorded, "lost: {self:#?}");
    }

    /// Checks liveness: once the request is cancelled and the CRDs exist, the process finishes.
    fn check_end(&self) {
        let mut world = self.clone();
        for _ in 0..60 {
            for event in [
                Event::CrdRemoved,
                Event::CrdInstalled,
                Event::RequestsCrdInstalled,
                Event::SiteSteady,
                Event::Release,
                Event::Cancel,
            ] {
                world = world.after_event(event).unwrap_or(world);
            }
            let facts = world.facts();
            let step = decide(&facts, now());
            world.act(&facts, &step);
            world.check();
            if step == Step::Forget && world.crd == CrdState::Served {
                let open = world.open_record();
                assert!(open.is_none(), "a record is still open: {world:#?}");
                assert_eq!(world.annotation, None, "{world:#?}");
                match &world.live {
                    Some(live) => {
                        assert!(!live.terminating && live.mark.is_none(), "{world:#?}");
                        assert!(live.has_status, "the status was not restored: {world:#?}");
                    }
                    None => assert!(world.purged, "the object was not recreated: {world:#?}"),
                }
                return;
            }
        }
        panic!("no final state is reached: from {self:#?} to {world:#?}");
    }
}

/// Visits every reachable state. Returns the number of states and the steps that were used.
fn explore(kind: TargetKind) -> (usize, HashSet<String>) {
    let mut seen = HashSet::new();
    let mut steps = HashSet::new();
    let mut open = vec![World::new(kind)];
    while let Some(world) = open.pop() {
        // Ignore resourceVersions when comparing states.
        let mut normal = world.clone();
        if let Some(live) = &mut normal.live {
            live.version = 0;
        }
        if !seen.insert(format!("{normal:?}")) {
            continue;
        }
        world.check();
        world.check_end();
        let facts = world.facts();
        let step = decide(&facts, now());
        steps.insert(format!("{step:?}").split('(').next().unwrap_or_default().to_owned());
        let mut next = world.clone();
        next.act(&facts, &step);
        open.push(next);
        for event in EVENTS {
            let Some(after) = world.after_event(event) else { continue };
            // The step is decided before the event and applied after it.
            let mut late = after.clone();
            late.act(&facts, &step);
            open.extend([after, late]);
        }
    }
    (seen.len(), steps)
}

#[test]
fn a_site_is_never_lost_and_recovers_from_every_state() {
    let (states, steps) = explore(TargetKind::Site);
    println!("{states} states");
    assert!(states > 500, "{states}");
    assert_eq!(steps.len(), 12, "every step must be used: {steps:?}");
}

#[test]
#[ignore = "cargo test-all workflows"]
fn an_app_is_never_lost_and_recovers_from_every_state() {
    let (states, steps) = explore(TargetKind::App);
    println!("{states} states");
    assert!(states > 500, "{states}");
    // An App's record is not copied to a namespace, so two steps are unused.
    assert_eq!(steps.len(), 10, "every step must be used: {steps:?}");
}

#[test]
fn keeps_an_oversized_record_only_in_the_store() {
    let mut world = World::new(TargetKind::Site);
    world = world.after_event(Event::Delete).unwrap();
    for _ in 0..2 {
        let facts = world.facts();
        world.act(&facts, &decide(&facts, now()));
    }
    world = world.after_event(Event::Cancel).unwrap();
    let mut facts = world.facts();
    let live = facts.live.as_mut().unwrap();
    live.object["metadata"]["annotations"] = json!({ "large": "x".repeat(200_000) });
    let Step::Record(record) = decide(&facts, now()) else { panic!("expected Step::Record") };
    facts.record = Some(*record);
    assert!(matches!(decide(&facts, now()), Step::Release(..)));
}

#[test]
fn closes_the_record_after_an_etcd_rollback() {
    let world = World::new(TargetKind::Site);
    let mut facts = world.facts();
    let live = facts.live.clone().unwrap();
    facts.record = Some(record(&facts, &live, 1, now()));
    assert!(matches!(decide(&facts, now()), Step::Close(_, Closing::Exists)));
}

#[test]
fn the_message_names_the_object_and_the_command() {
    let reported = |request: Option<&str>| UnexpectedDelete {
        request_ref: request.map(|name| ObjectRef { name: name.to_owned() }),
        observed_time: now(),
    };
    let message = |kind, reported: Option<&UnexpectedDelete>| {
        unexpected_delete_message(kind, "acme", reported)
    };
    let site = message(TargetKind::Site, Some(&reported(Some("unexpected-delete-x"))));
    assert!(site.contains("kubectl delete dreq unexpected-delete-x"), "{site}");
    assert!(site.contains("Site acme"), "{site}");
    let app = message(TargetKind::App, Some(&reported(Some("unexpected-delete-y"))));
    assert!(app.contains("kubectl delete dreq unexpected-delete-y"), "{app}");
    let pending = message(TargetKind::Site, None);
    assert!(pending.contains("Site acme") && !pending.contains("kubectl"), "{pending}");
    assert_ne!(pending, message(TargetKind::Site, Some(&reported(None))));
    let exists = ObjectMeta::default().into_response_partial::<Site>();
    assert_eq!(unexpected_delete_pause(TargetKind::Site, &exists, None), None);
    let text = reason(TargetKind::App, &"a".repeat(253), now());
    assert!(text.len() <= 1024, "{}", text.len());
}
