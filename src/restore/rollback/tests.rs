//! Runs rollbacks against a simulated cluster with a StatefulSet that has two PVCs.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::decide::{STAGE_TIMEOUT_SECONDS, decide};
use super::facts::{Effect, Facts, Source, Staged};
use crate::cluster::ObjectVersion;
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::users::{ClaimUser, ClaimUsers};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::apply_patch;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Outline;
use crate::hold::fence::Fence;
use crate::hold::read::{parse_workload, version_of};
use crate::hold::workload::HeldKind;
use crate::kinds::{ConditionType, Conditions, DataSource, Restore, RollbackStage, Time};
use crate::restore::gate::facts::Tenant;
use crate::restore::serving::facts::{Problem, Symptom};
use crate::restore::volume::facts as volume;
use crate::store::fixtures::catalogued;
use crate::store::{CatalogueEntry, CataloguedSnapshot, Identity, Storage, Volumes};

const CLAIMS: [&str; 2] = ["acme/data-db-0", "acme/wal-db-0"];

mod databases;
mod endings;
mod rivals;
mod syncs;

#[derive(Clone)]
struct World {
    now: Time,
    restore: Restore,
    /// A second rollback.
    other: Option<Restore>,
    /// Whether the workload never becomes ready.
    is_broken: bool,
    namespace: Value,
    /// What the software's state describes: `current` or `backup`.
    state: &'static str,
    has_state: bool,
    /// The Backup of that state.
    saved: Option<&'static str>,
    site: Value,
    set: Value,
    claims: BTreeMap<String, Value>,
    /// `data` says what a volume contains: `current`, `backup` or `empty`.
    volumes: BTreeMap<String, Value>,
    pod: Option<ClaimUser>,
    snapshots: Staged,
    uids: u32,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            now: serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap(),
            restore: serde_json::from_value(json!({
                "metadata": {"name": "r", "uid": "ru"}, "spec": {"source": {"sites": {"ids": ["s"]}}, "rollback": {}},
            }))
            .unwrap(),
            site: json!({
                "metadata": {"name": "acme", "uid": "su"}, "spec": {"id": "s", "tenant": {"name": "Acme"}},
                "status": {"namespaces": [{"name": "acme", "uid": "n"}]},
            }),
            set: json!({
                "metadata": {"name": "db", "namespace": "acme", "uid": "db"},
                "spec": {
                    "replicas": 1, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
                    "volumeClaimTemplates": [{"metadata": {"name": "data"}}, {"metadata": {"name": "wal"}}],
                },
            }),
            claims: BTreeMap::new(),
            volumes: BTreeMap::new(),
            pod: None,
            snapshots: Staged::Ready(None),
            uids: 0, other: None, is_broken: false, namespace: json!({"metadata": {"name": "acme"}}), state: "current", has_state: false, saved: None,
        };
        world.run_controllers();
        world.volumes.values_mut().for_each(|volume| volume["data"] = json!("current"));
        world
    }

    fn create_claim(&mut self, mut claim: Value) {
        self.uids += 1;
        claim["metadata"]["uid"] = json!(format!("u{}", self.uids));
        self.claims
            .entry(format!("acme/{}", claim["metadata"]["name"].as_str().unwrap()))
            .or_insert(claim);
    }

    /// Acts as the StatefulSet controller, the provisioner and the volume controller.
    fn run_controllers(&mut self) {
        let is_scaled_down = self.set["spec"]["replicas"] == 0;
        let runs = !is_scaled_down && (self.pod.is_some() || !self.has_fence());
        for name in CLAIMS.iter().filter(|_| runs) {
            let metadata = json!({"namespace": "acme", "name": name["acme/".len()..], "finalizers": ["kubernetes.io/pvc-protection"]});
            self.create_claim(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"storageClassName": "c"}}));
        }
        if is_scaled_down
            && self.set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
        {
            self.claims.clear();
        }
        for claim in
            self.claims.values_mut().filter(|it| runs && it["spec"]["volumeName"].is_null())
        {
            let name = format!("pv-{}", claim["metadata"]["uid"].as_str().unwrap());
            let data = if claim["spec"]["dataSource"].is_null() { "empty" } else { "backup" };
            let spec =
                json!({"claimRef": claim["metadata"], "persistentVolumeReclaimPolicy": "Delete"});
            self.volumes.insert(
                name.clone(),
                json!({"metadata": {"name": name, "uid": name}, "spec": spec, "data": data}),
            );
            claim["spec"]["volumeName"] = json!(name);
        }
        let uids: Vec<Value> =
            self.claims.values().map(|it| it["metadata"]["uid"].clone()).collect();
        self.claims.values_mut().for_each(|it| it["status"] = json!({"phase": "Bound"}));
        self.volumes.retain(|_, it| {
            it["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
                || uids.contains(&it["spec"]["claimRef"]["uid"])
        });
        for volume in self.volumes.values_mut() {
            let is_bound = uids.contains(&volume["spec"]["claimRef"]["uid"]);
            volume["status"]["phase"] = json!(if is_bound { "Bound" } else { "Released" });
        }
        let controller = Some(("StatefulSet".to_owned(), "db".to_owned()));
        let is_deleting = |claim: &Value| claim["metadata"]["deletionTimestamp"].is_string();
        let runs = runs && (self.pod.is_some() || !self.claims.values().any(is_deleting));
        self.claims.retain(|_, claim| runs || !is_deleting(claim));
        self.pod = runs.then(|| ClaimUser {
            pod: version_of(&json!({"name": "db-0"})),
            is_scheduled: true,
            finished: false,
            deleted: None,
            controller,
            recreated_by: "StatefulSet.apps/acme/db".parse().ok(),
        });
    }

    fn restart(&mut self) {
        self.set["spec"]["replicas"] = json!(1);
        self.set["metadata"]["managedFields"] = json!([{"manager": "kustomize-controller"}]);
    }

    fn has_fence(&self) -> bool {
        self.namespace["metadata"]["labels"]["reprieve.dev/fenced"] == "true"
    }

    fn data_of(&self, claim: &str, entry: &CatalogueEntry) -> volume::Facts {
        let mut named = self.restore.spec.rollback.iter().flat_map(|it| &it.claims);
        let named = named.find(|it| it.claim == claim).and_then(|it| it.volume.clone());
        let wanted = volume::Wanted {
            operation: volume::Operation::Rollback,
            claim: claim.to_owned(),
            target: claim.to_owned(),
            volume: named.clone(),
            ..volume::Wanted::default()
        };
        let class = self.claims[claim]["spec"]["storageClassName"].as_str();
        let mut facts = volume::Facts::new(wanted, std::slice::from_ref(entry), "s", self.now);
        facts.options.from = if named.is_some() { DataSource::Volume } else { DataSource::Best };
        facts.volume = named.map(|name| Volume::of(&self.volumes[&name]));
        facts.cluster.class = class.map(str::to_owned);
        facts.cluster.storage_class =
            (class == Some("c")).then(|| Class::of(&json!({"provisioner": "d"})));
        facts
    }

    fn tenant(&self) -> Tenant {
        let claims = self.claims.values().filter_map(|it| Outline::of(&ObjectKey::of(it)?, it));
        Tenant::of(
            claims.chain(Outline::of(&"StatefulSet.apps/acme/db".parse().unwrap(), &self.set)),
        )
    }

    fn facts(&self) -> Facts {
        let site = Identity { name: "acme".into(), uid: "su".into(), id: "s".into() };
        let mut entry = catalogued(site, "b", self.now, "location");
        let snapshot = |claim: &str| CataloguedSnapshot {
            claim: claim.into(),
            driver: "d".into(),
            backup_uid: Some("b".into()),
            ..CataloguedSnapshot::default()
        };
        let (volumes, snapshots) = (Volumes::Clear(BTreeMap::new()), CLAIMS.map(snapshot).into());
        entry.storage = Some(Box::new(Storage {
            bases: vec![],
            cluster: String::new(),
            store: String::new(),
            volumes,
            snapshots,
        }));
        let is_owned = self.set["metadata"]["ownerReferences"].is_array();
        let held = parse_workload(
            if is_owned { HeldKind::KeepsRunning } else { HeldKind::StatefulSet },
            "StatefulSet",
            &self.set,
        );
        let key = "StatefulSet.apps/acme/db".parse().unwrap();
        let unready = Problem::outage(&key, Symptom::Passing, "is not ready".to_owned());
        let verified = ["Succeeded", "Verified"].map(|it| json!({"type": it, "status": "True", "reason": "Verified", "message": "", "lastTransitionTime": self.now}));
        let backup = json!({"metadata": {"name": "saved"}, "spec": {"siteRef": {"name": "acme"}}, "status": {"location": "saved", "conditions": verified}});
        Facts {
            restore: self.restore.clone(),
            rollbacks: self.other.iter().chain([&self.restore]).cloned().collect(),
            data: self.claims.keys().map(|it| (it.clone(), self.data_of(it, &entry))).collect(),
            source: Some(Ok(Source {
                with_data: None,
                site: entry.site.clone(),
                entry: Some(entry),
                notices: vec![],
                volumes: CLAIMS.map(|it| (it.to_owned(), "gone".to_owned())).into(),
            })),
            site: serde_json::from_value(self.site.clone()).unwrap(),
            claims: self.claims.clone(),
            volumes: self.volumes.clone(),
            owned: vec!["acme".to_owned()],
            all_claims: self.claims.clone(),
            workloads: vec![held],
            services: vec![],
            precautions: super::facts::Precautions { tenant: self.tenant(), ..Default::default() },
            problems: Vec::from_iter((self.is_broken || self.pod.is_none()).then_some(unready)),
            namespaces: vec![serde_json::from_value(self.namespace.clone()).unwrap()],
            state: super::facts::FoundState {
                objects: Vec::from_iter(self.has_state.then(Default::default)),
                ..Default::default()
            },
            state_backup: self.saved.map(|_| serde_json::from_value(backup).unwrap()),
            users: ClaimUsers(
                CLAIMS.map(|claim| (claim.to_owned(), Vec::from_iter(self.pod.clone()))).into(),
            ),
            staged: CLAIMS.map(|claim| (claim.to_owned(), self.snapshots.clone())).into(),
            warnings: vec![],
            obstacles: BTreeMap::new(),
            operated: vec![],
            history: Default::default(),
            lost_namespaces: vec![],
        }
    }

    /// Reconciles once. The operator crashes after this many writes.
    fn reconcile(&mut self, writes: usize) {
        if self.restore.has_ended() {
            return;
        }
        let decision = decide(&self.facts(), self.now);
        let writes_status = writes > decision.effects.len();
        for effect in decision.effects.into_iter().take(writes) {
            self.perform(effect);
        }
        if writes_status {
            self.restore.status = Some(decision.status);
        }
    }

    /// Returns false if the object of the write has changed since it was read.
    fn perform(&mut self, effect: Effect) -> bool {
        let patch = |live: Option<&mut Value>, read: &ObjectVersion, patch: Value| {
            let Some(live) = live.filter(|it| version_of(&it["metadata"]) == *read) else {
                return false;
            };
            apply_patch(live, &patch);
            live["metadata"]["resourceVersion"] = json!(read.resource_version.clone() + "1");
            true
        };
        let key = |claim: &ObjectVersion| format!("acme/{}", claim.name);
        match effect {
            Effect::Edit(edit) => {
                let live = self.volumes.get_mut(&edit.precondition.name).or(Some(&mut self.set));
                return patch(live, &edit.precondition, edit.patch);
            }
            Effect::DeleteClaim { .. } | Effect::SaveState | Effect::WriteState
                if self.pod.is_some() =>
            {
                panic!("{effect:?} under a running Pod");
            }
            Effect::SaveState => self.saved = Some(self.state),
            Effect::WriteState => {
                let reverts = self.facts().plan().unwrap().stage == RollbackStage::Reverting;
                self.state = if reverts { self.saved.unwrap() } else { "backup" };
            }
            Effect::Fence(order) => {
                let fence = Fence { claims: order.claims, ..Fence::new(order.operation) };
                let change = fence.patch(&self.facts().namespaces[0]).unwrap_or(json!({}));
                apply_patch(&mut self.namespace, &change);
                self.pod.take_if(|_| !order.pods.is_empty());
            }
            Effect::LiftFence(_) => {
                let facts = self.facts();
                let fence = Fence::of(&facts.namespaces[0], &facts.owner().uid).unwrap();
                apply_patch(&mut self.namespace, &fence.removal(&facts.namespaces[0]));
            }
            Effect::DeletePod { .. } => self.pod = None,
            Effect::DeleteClaim { token, .. } => {
                self.claims.remove(&key(token.target()));
            }
            Effect::CreateClaim(claim) => self.create_claim(claim),
            Effect::Bind { volume, claim_uid } => {
                let change = json!({"spec": {"claimRef": {"uid": claim_uid}}});
                return patch(self.volumes.get_mut(&volume.name), &volume, change);
            }
            Effect::PatchClaim { claim, metadata, .. } => {
                let change = json!({"metadata": metadata});
                return patch(self.claims.get_mut(&key(&claim)), &claim, change);
            }
            Effect::MarkSite => {
                self.site["metadata"]["annotations"] =
                    json!({"reprieve.dev/restore": self.restore.metadata.name})
            }
            Effect::ReportMissing(all) => self.site["status"]["missingVolumes"] = json!(all),
            Effect::UnmarkSite => self.site["metadata"]["annotations"] = json!({}),
            _ => {}
        }
        true
    }

    fn confirm(&mut self) {
        self.reconcile(usize::MAX);
        let digest = self.facts().plan().map(|plan| plan.digest.clone());
        self.restore.spec.rollback.as_mut().unwrap().confirm = digest;
    }

    fn outcome(&self) -> String {
        let succeeded =
            self.restore.status.as_ref().unwrap().conditions.get(ConditionType::Succeeded).unwrap();
        format!("{}: {}", succeeded.reason, succeeded.message)
    }

    fn data(&self) -> [Value; 2] {
        let facts = self.facts();
        CLAIMS.map(|claim| {
            facts
                .volume_of(&self.claims[claim])
                .map(|volume| volume["data"].clone())
                .unwrap_or_default()
        })
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Reconcile(usize),
    Controllers,
    /// A GitOps tool scales the StatefulSet up again.
    Restart,
    Cancel,
    Timeout,
    SnapshotLost,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        20 => Just(Event::Reconcile(usize::MAX)),
        8 => (0..4_usize).prop_map(Event::Reconcile),
        12 => Just(Event::Controllers),
        2 => Just(Event::Restart),
        1 => prop_oneof![Just(Event::Cancel), Just(Event::Timeout), Just(Event::SnapshotLost)],
    ];
    proptest::collection::vec(event, 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(38), failure_persistence: None, ..Default::default() })]

    #[test]
    fn ends_with_all_old_or_all_new_volumes_and_never_loses_one(events in events(), has_operator: bool, has_state: bool) {
        let mut world = World { has_state, ..World::new() };
        if has_operator {
            world.set["metadata"]["ownerReferences"] = json!([]);
        }
        world.confirm();
        let mut restarts = 0;
        let calm = [Event::Reconcile(usize::MAX), Event::Controllers].repeat(30);
        for event in events.into_iter().chain(calm) {
            match event {
                Event::Reconcile(writes) => world.reconcile(writes),
                Event::Controllers => world.run_controllers(),
                Event::Restart if restarts < 3 => {
                    world.restart();
                    restarts += 1;
                }
                Event::Restart => {}
                Event::Cancel => world.restore.spec.cancel = true,
                Event::Timeout => world.now = world.now.plus_seconds(STAGE_TIMEOUT_SECONDS),
                Event::SnapshotLost => world.snapshots = Staged::Missing("gone".to_owned()),
            }
            prop_assert_eq!(world.volumes.values().filter(|it| it["data"] == "current").count(), 2);
        }
        let outcome = world.outcome();
        let is_replaced = outcome.starts_with("RolledBack") || outcome.starts_with("WaitingForReady");
        let expected = json!(if is_replaced { "backup" } else { "current" });
        prop_assert!(world.restore.has_ended() && !world.has_fence(), "{outcome}");
        if outcome.contains("to stop. Fix that") {
            prop_assert!(world.site["status"]["missingVolumes"].is_array(), "{outcome}");
            return Ok(());
        }
        prop_assert!(!has_state || expected == world.state, "the state is {}", world.state);
        prop_assert_eq!(world.data(), [expected.clone(), expected], "{}", outcome);
        prop_assert!(world.pod.is_some() && world.site["metadata"]["annotations"]["reprieve.dev/restore"].is_null());
        prop_assert_eq!(&world.set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"], "Delete");
    }
}

#[test]
fn a_confirmation_holds_only_for_the_plan_that_was_shown() {
    let mut world = World::new();
    world.confirm();
    world.claims.remove(CLAIMS[0]);
    world.run_controllers();
    world.reconcile(usize::MAX);
    assert_eq!(world.facts().plan().unwrap().stage, RollbackStage::Planned);
    world.now = world.now.plus_seconds(STAGE_TIMEOUT_SECONDS);
    world.reconcile(usize::MAX);
    assert!(world.outcome().starts_with("RollbackRefused"), "{}", world.outcome());
}

#[test]
fn calls_a_volume_kept_only_after_reading_it_back() {
    let mut world = World::new();
    world.confirm();
    while !world.restore.has_ended() {
        if world.facts().plan().unwrap().stage == RollbackStage::Starting {
            world.volumes.remove("pv-u1");
        }
        world.reconcile(usize::MAX);
        world.run_controllers();
    }
    let (outcome, facts) = (world.outcome(), world.facts());
    assert!(
        outcome.contains("pv-u1 was deleted") && outcome.contains("kept in pv-u2;"),
        "{outcome}"
    );
    assert_eq!(facts.plan().unwrap().volumes[0].kept_volume, None);
}

#[test]
fn leaves_out_a_pvc_of_the_workload_only_on_request_and_says_so() {
    let mut world = World::new();
    let decision = |world: &World| {
        let mut facts = world.facts();
        let entry = facts.source.as_mut().unwrap().as_mut().unwrap().entry.as_mut().unwrap();
        entry.failed.extend(entry.storage.as_mut().unwrap().snapshots.pop().map(|it| it.claim));
        decide(&facts, world.now)
    };
    let refusal = decision(&world).event.unwrap().note;
    assert!(
        ["wal-db-0", "partial", "--claim acme/data-db-0"].iter().all(|it| refusal.contains(it)),
        "{refusal}"
    );
    world.restore.spec.rollback =
        serde_json::from_value(json!({"claims": [{"claim": CLAIMS[0]}]})).unwrap();
    assert!(decision(&world).status.notices[0].object.as_ref().unwrap().ends_with(CLAIMS[1]));
}

#[test]
fn refuses_what_it_cannot_do_safely() {
    type Change = fn(&mut World);
    fn ask_for(world: &mut World, claim: &str, record: &str) {
        let reference = json!({"namespace": "acme", "name": claim, "uid": "earlier"});
        let metadata =
            json!({"name": "old", "uid": "old", "annotations": {"reprieve.dev/former": record}});
        let spec = json!({"claimRef": reference, "persistentVolumeReclaimPolicy": "Retain"});
        world.volumes.insert("old".to_owned(), json!({"metadata": metadata, "spec": spec}));
        let claims = json!({"claims": [{"claim": CLAIMS[0], "volume": "old"}]});
        world.restore.spec.rollback = serde_json::from_value(claims).unwrap();
    }
    let rows: [(Change, &str); 9] = [
        (
            |it| {
                it.claims.get_mut(CLAIMS[1]).unwrap()["metadata"]["deletionTimestamp"] = json!("t");
                it.restore.spec.rollback =
                    serde_json::from_value(json!({"claims": [{"claim": CLAIMS[0]}]})).unwrap();
            },
            "--claim acme/data-db-0 --claim acme/wal-db-0",
        ),
        (
            |it| {
                it.pod = it.pod.take().map(|pod| ClaimUser {
                    controller: None,
                    recreated_by: None,
                    ..pod
                })
            },
            "Pod db-0",
        ),
        (|it| it.site["spec"]["id"] = json!("other"), "does not exist"),
        (
            |it| {
                it.site["status"]["deletion"] =
                    json!({"requestRef": {"name": "d"}, "requestUid": "u", "phase": "Held"})
            },
            "cancel it",
        ),
        (
            |it| {
                it.claims.get_mut(CLAIMS[1]).unwrap()["metadata"]["finalizers"] =
                    json!(["example.com/x"])
            },
            "example.com/x",
        ),
        (
            |it| it.claims.get_mut(CLAIMS[1]).unwrap()["spec"]["storageClassName"] = json!("x"),
            "--storage-class=x=NEW",
        ),
        (|it| ask_for(it, "other", ""), "spec.claimRef"),
        (|it| ask_for(it, "data-db-0", ""), "not known to belong"),
        (
            |it| ask_for(it, "data-db-0", r#"{"uid":"old","requests":["r"],"siteId":"x"}"#),
            "not known to belong",
        ),
    ];
    for (change, cause) in rows {
        let mut world = World::new();
        change(&mut world);
        world.reconcile(usize::MAX);
        assert!(
            world.outcome().starts_with("RollbackRefused") && world.outcome().contains(cause),
            "{}",
            world.outcome()
        );
    }
}

#[test]
fn a_stalled_rollout_is_named_and_gets_its_data() {
    let mut world = World::new();
    world.set["status"] = json!({"replicas": 1, "updatedReplicas": 0});
    world.confirm();
    assert!(json!(world.restore.status).to_string().contains("is in a rollout"));

    for _ in 0..30 {
        world.reconcile(usize::MAX);
        world.run_controllers();
    }

    assert!(world.outcome().starts_with("RolledBack"), "{}", world.outcome());
    assert_eq!(world.data(), ["backup", "backup"]);
}
