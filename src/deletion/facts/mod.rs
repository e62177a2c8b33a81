//! The observed state that a decision about a DeletionRequest is based on. Pure.

pub(crate) mod advice;
pub mod api_backends;
pub(crate) mod backup;
mod disks;
pub mod entity;
pub(crate) mod erasable;
pub mod external;
pub mod final_snapshot;
pub mod finalizers;
mod planned;
pub mod pods;
pub mod purge_ledger;
pub mod request;
pub(crate) mod running;
pub mod stored_data;
pub(crate) mod warn_mode;

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::core::v1::Namespace;
use kube::{Resource, ResourceExt};

use self::api_backends::ApiBackend;
use self::external::object::ExternalObject;
use self::finalizers::WithFinalizers;
use self::pods::PodGroup;
use self::purge_ledger::RollingFacts;
use crate::alerts::facts::AlertResponses;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::references;
use crate::cluster::{EntityRef, GuardState, ObjectVersion};
use crate::hold::workload::{Claim, HeldObject};
use crate::kinds::{
    App, Backup, Deletion, DeletionPolicySpec, DeletionRequest, PlanEntity, RequestState, Site,
    Target, Time, names,
};
use crate::store::erasure::PurgedSite;

#[derive(Clone, Debug)]
pub struct Facts {
    pub request: DeletionRequest,
    /// The entities that have each ID. Only set during planning, and for the action `Erase`.
    pub holders: HashMap<String, Vec<EntityRef>>,
    /// Maps an unknown ID that is the name of a Site to that Site's ID.
    pub names_for_ids: BTreeMap<String, String>,
    /// The existing Sites that the IDs or the plan refer to, and the Sites of the Apps, by name.
    pub sites: BTreeMap<String, SiteFacts>,
    /// The existing Apps that the IDs or the plan refer to, by namespace and name.
    pub apps: BTreeMap<(String, String), AppFacts>,
    /// The remaining workloads of planned Sites that disappeared without a purge, by Site name.
    pub left_behind: BTreeMap<String, Vec<HeldObject>>,
    /// For the action `Erase`, what the store knows about each ID that was purged.
    pub purged: BTreeMap<String, PurgedSite>,
    /// The existing policies that these Sites refer to, by name.
    pub policies: BTreeMap<String, PolicyFacts>,
    pub others: Vec<OpenRequest>,
    pub guard: GuardState,
    /// The response of each Alertmanager that was queried.
    pub alerts: AlertResponses,
    /// Recent purges across all requests. Read for the plan and during the purge.
    pub rolling: RollingFacts,
    /// When a RestoreDrill last succeeded. Only read if the policy requires a recent drill.
    pub last_drill: Option<Time>,
    pub api_time: Time,
    /// The ledger lookup for the next entity. Only set before its first DELETE.
    pub prior_purge: PriorPurge,
    /// Whether only the entity that is being purged was read. The gates cannot be evaluated on such
    /// facts, and do not need to be.
    pub only_purging_entity: bool,
    /// The last state of the same request in another cluster. Only read for a new request.
    pub state_elsewhere: Option<RequestState>,
}

impl Facts {
    pub fn of(request: DeletionRequest, now: Time) -> Self {
        Self {
            request,
            holders: HashMap::new(),
            names_for_ids: BTreeMap::new(),
            sites: BTreeMap::new(),
            apps: BTreeMap::new(),
            left_behind: BTreeMap::new(),
            purged: BTreeMap::new(),
            policies: BTreeMap::new(),
            others: vec![],
            guard: GuardState::default(),
            alerts: vec![],
            rolling: RollingFacts::default(),
            last_drill: None,
            api_time: now,
            prior_purge: PriorPurge::default(),
            only_purging_entity: false,
            state_elsewhere: None,
        }
    }

    pub fn request_uid(&self) -> String {
        self.request.uid().unwrap_or_default()
    }

    pub(crate) fn created(&self) -> Option<Time> {
        self.request.meta().creation_timestamp.as_ref().map(Time::from)
    }
}

/// Whether the ledger in the backup store records an earlier purge of the next entity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PriorPurge {
    /// This request has not purged the entity.
    #[default]
    No,
    /// This request has purged the entity, but it exists with its old UID because the cluster was
    /// rolled back. Contains the message.
    Yes(String),
    /// The ledger cannot be read for this reason.
    Unknown(String),
    /// The store records this legal hold, although the Site does not show it yet.
    LegalHold(String),
}

/// The result of reading the archive that a purge depends on, in this reconcile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ArchiveState {
    #[default]
    NotRead,
    /// The archive was read to its end with the current keys.
    Readable,
    /// A restore cannot use the archive, and a retry will not help.
    Damaged(String),
    /// The store did not respond.
    Unavailable(String),
}

#[derive(Clone, Debug)]
pub struct SiteFacts {
    pub site: Site,
    /// The existing namespaces that the Site lists or that have its label.
    pub namespaces: Vec<Namespace>,
    /// The Apps in these namespaces. During planning, they may have only ID, name and UID.
    pub apps: Vec<App>,
    /// The Site's Backups for this request, oldest first.
    pub backups: Vec<Backup>,
    pub archive: ArchiveState,
    pub claims: Vec<Claim>,
    /// The PVCs whose Pods have begun to stop since the newest Backup took their snapshots.
    pub shutdowns: BTreeMap<String, Shutdown>,
    /// Whether the data must be copied again. See [`stored_data::is_due`].
    pub data_is_due: bool,
    /// The custom resources that own data outside the cluster, or that the hold can pause.
    pub external: Vec<ExternalObject>,
    /// Why that list may be incomplete.
    pub external_read_error: Option<String>,
    /// The workloads and snapshot contents, whether or not a hold changes them.
    pub held: Vec<HeldObject>,
    /// Objects with third-party finalizers. Read during planning and when a purge is blocked.
    pub with_finalizers: Vec<WithFinalizers>,
    /// The objects that the API server depends on. Only read during planning.
    pub api_backends: Vec<ApiBackend>,
    /// Objects elsewhere, each with what it refers to in the Site. Only read during planning.
    pub referrers: Vec<(ObjectKey, references::Target)>,
    /// The running Pods. `None` if they were not read.
    pub pods: Option<Vec<PodGroup>>,
    /// The digest of all live objects, if a comparison with the backup was needed.
    pub live_digest: Option<String>,
    /// The keys of the objects that are known to differ from the backup.
    pub changed: Vec<String>,
    /// Why the comparison failed. The purge of the Site cannot start while this is set.
    pub read_error: Option<String>,
    /// Whether the Site's DELETE bypassed the guard and the operator created this request for it.
    pub bypassed_guard: bool,
}

/// The state of a PVC that was in use when its last snapshot was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    Stopping,
    Stopped,
}

impl SiteFacts {
    /// Creates facts that contain only the Site and its namespaces.
    pub fn of(site: Site, namespaces: Vec<Namespace>) -> Self {
        Self {
            site,
            namespaces,
            apps: vec![],
            backups: vec![],
            archive: ArchiveState::NotRead,
            claims: vec![],
            shutdowns: BTreeMap::new(),
            data_is_due: false,
            external: vec![],
            external_read_error: None,
            held: vec![],
            with_finalizers: vec![],
            api_backends: vec![],
            referrers: vec![],
            pods: None,
            live_digest: None,
            changed: vec![],
            read_error: None,
            bypassed_guard: false,
        }
    }

    pub fn uid(&self) -> String {
        self.site.uid().unwrap_or_default()
    }

    pub fn deletion(&self) -> Option<&Deletion> {
        self.site.status.as_ref()?.deletion.as_ref()
    }

    pub fn deletion_by(&self, request_uid: &str) -> Option<&Deletion> {
        self.deletion().filter(|deletion| deletion.request_uid == request_uid)
    }

    /// Returns why the Site's namespaces differ from its spec, as a predicate to follow its name.
    /// The spec could list a system namespace or another tenant's, and an unlisted namespace is not
    /// backed up.
    fn namespace_mismatch(&self) -> Option<String> {
        let name = self.site.name_any();
        let wanted = self.site.namespace_names();
        for namespace in &self.namespaces {
            let own = namespace.labels().get(names::LABEL_SITE) == Some(&name);
            let namespace = namespace.name_any();
            if !own {
                return Some(format!("lists namespace {namespace}, which does not belong to it"));
            }
            if !wanted.contains(&namespace) {
                return Some(format!(
                    "does not list its namespace {namespace}, so no backup includes that namespace"
                ));
            }
        }
        let absent = wanted.iter().find(|w| self.namespaces.iter().all(|n| n.name_any() != **w));
        absent.map(|namespace| format!("is missing its namespace {namespace}"))
    }
}

#[derive(Clone, Debug)]
pub struct AppFacts {
    pub app: App,
    /// The name of the Site that owns the App's namespace, or empty if there is none.
    pub site: String,
    /// The App's remaining objects. Read for the purge.
    pub objects: Vec<OwnObject>,
    /// The digest of the live App and its objects, if a comparison with the backup was needed.
    pub live_digest: Option<String>,
    /// The digest of the same objects in the Site's backup.
    pub archived_digest: Option<String>,
    pub changed: Vec<String>,
    /// Why the objects or digests cannot be read. Nothing of the App is deleted while this is set.
    pub read_error: Option<String>,
    pub bypassed_guard: bool,
}

impl AppFacts {
    /// Creates facts that contain only the App and the name of its Site.
    pub fn of(app: App, site: String) -> Self {
        Self {
            app,
            site,
            objects: vec![],
            live_digest: None,
            archived_digest: None,
            changed: vec![],
            read_error: None,
            bypassed_guard: false,
        }
    }
}

/// An object that an App applied, identified by the UID that the App recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnObject {
    pub kind: String,
    /// The URL path of the object's kind in its namespace.
    pub path: String,
    pub precondition: ObjectVersion,
    pub deleting: bool,
    pub finalizers: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PolicyFacts {
    pub name: String,
    /// `None` for the built-in policy.
    pub uid: Option<String>,
    pub spec: DeletionPolicySpec,
}

/// Another request that is open and is not a draft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenRequest {
    pub name: String,
    pub uid: String,
    pub created: Option<Time>,
    pub target: Target,
    pub has_plan: bool,
    pub is_ending: bool,
}

impl OpenRequest {
    pub fn of(request: &DeletionRequest) -> Option<Self> {
        let is_ending = request::end_requested(request)
            || request.status.as_ref().and_then(request::recorded_ending).is_some();
        (!request.has_ended() && !request.spec.draft).then(|| Self {
            name: request.name_any(),
            uid: request.uid().unwrap_or_default(),
            created: request.meta().creation_timestamp.as_ref().map(Time::from),
            target: request.spec.target.clone(),
            has_plan: request::has_plan(request),
            is_ending,
        })
    }
}

pub(crate) fn count(n: usize) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

pub(crate) fn app_key(entity: &PlanEntity) -> Option<(String, String)> {
    Some((entity.namespaces.first()?.name.clone(), entity.name.clone()))
}
