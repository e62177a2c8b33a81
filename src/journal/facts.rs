//! The versions of deleted and changed objects, and the gaps between them. Pure.

use std::sync::Arc;

use serde_json::Value;

use super::details::{Details, revision_of};
use super::kinship::{bound_by, likeness};
use super::leaves::Leaves;
use crate::cluster::objects::disks::volumes::{claim_templates, is_created_by};
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{created_by_us, entries, is_by_hand, is_controlled};
use crate::cluster::objects::outline::Outline;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::routine::{Lifetime, PULL_SECRET};
use crate::cluster::objects::third_party::{Controller, Member, Roles};
use crate::kinds::{Time, names};
use crate::store::Entry;

/// The type of the Secrets in which Helm records the revisions of a release.
pub const HELM_RELEASE: &str = "helm.sh/release.v1";
/// Deletions that are this close come from one script.
pub const SCRIPT_SECONDS: i64 = 10;

/// Where a version comes from. An earlier one knows more about the same object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// The object as it was deleted.
    Deletion,
    Backup,
    /// What a volume records about its PVC.
    Volume,
    /// The object as it was before a change.
    Change,
    /// The object as it was before Reprieve itself overwrote it.
    Repair,
    /// The object as it was created.
    Creation,
}

/// What the journal says about a period.
#[derive(Clone, Debug, Default)]
pub struct Entries {
    /// Oldest first.
    pub versions: Vec<Version>,
    pub gaps: Vec<Gap>,
}

impl Entries {
    /// Returns the gaps that may hide a later version with the same name.
    pub fn gaps_after<'a>(&'a self, version: &'a Version) -> impl Iterator<Item = &'a Gap> {
        let faults = self.gaps.iter().filter(|gap| gap.needs_backup());
        faults.filter(|gap| gap.to >= version.seen && gap.concerns(&version.key))
    }
}

#[derive(Clone, Debug)]
pub struct Version {
    pub key: ObjectKey,
    pub origin: Origin,
    /// The time of its deletion, its change or its backup.
    pub seen: Time,
    pub instance: Instance,
    pub owners: Vec<Controller>,
    pub lifetime: Lifetime,
    /// The App that has applied it, as `namespace/name`.
    pub app: Option<String>,
    pub volume: Option<String>,
    /// For a StatefulSet, the names of its `volumeClaimTemplates`.
    pub claim_templates: Vec<String>,
    /// The Helm release of which this Secret is a revision.
    pub release: Option<String>,
    /// Whether Helm may prune this revision.
    pub is_prunable: bool,

    /// For a PVC, its place in a replicated database.
    pub member: Option<Member>,
    /// For a replicated database, its instances.
    pub roles: Option<Roles>,
    /// Its resourceVersion, which orders the versions of one object.
    pub revision: u64,
    /// Only an undo of changes computes it.
    pub content: Option<Content>,
    /// The objects that it names. Only an undo of changes computes them.
    pub uses: Vec<ObjectKey>,
    /// For a StatefulSet, the numbers of its Pods.
    pub ordinals: std::ops::Range<i64>,
    /// Whether an App or a controller derives it from another object.
    pub is_controlled: bool,
    pub is_pull_secret: bool,
    /// Whether a Restore has created or overwritten it.
    pub is_restored: bool,
    /// Whether a person has written it, other than through Helm or a Restore.
    pub is_by_hand: bool,
    /// Whether the journal has paused for this object afterwards, because it changes too often.
    pub starts_pause: bool,
    /// Its field managers.
    pub managers: Vec<String>,
    pub outline: Option<Arc<Outline>>,
    /// For a creation, see [`likeness`].
    pub likeness: Option<u32>,
    /// For a change. Only a timeline computes them.
    pub leaves: Option<Arc<Leaves>>,
    /// For a RoleBinding, its Role and its ServiceAccounts.
    pub binds: Vec<ObjectKey>,
    /// Without the patch, which stays in the body.
    pub details: Details,
    pub body: Body,
}

#[derive(Clone, Debug)]
pub enum Body {
    Loaded(Box<Entry>),
    /// The index of the archive that has it.
    Stored(usize),
}

/// Tells apart the objects that have had one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub uid: String,
    pub created: Option<Time>,
}

impl Instance {
    pub fn of(live: &Value) -> Self {
        let metadata = &live["metadata"];
        Self {
            uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
            created: serde_json::from_value(metadata["creationTimestamp"].clone()).ok(),
        }
    }
}

impl Version {
    /// Returns the version of one name that was current at this time, or else the last one that
    /// was deleted before it.
    pub fn at<'a>(all: impl Iterator<Item = &'a Self>, time: Time) -> Option<&'a Self> {
        let (current, ended): (Vec<_>, Vec<_>) =
            all.filter(|it| it.instance.created < Some(time)).partition(|it| it.seen >= time);
        let deleted = ended.into_iter().rfind(|it| !it.is_change());
        current.into_iter().min_by_key(|it| it.revision).or(deleted)
    }

    pub fn is_change(&self) -> bool {
        matches!(self.origin, Origin::Change | Origin::Repair)
    }

    pub fn is_by_reprieve(&self) -> bool {
        self.origin == Origin::Repair || self.details.writer.is_reprieve()
    }

    /// Orders the events of one kind. It is the resourceVersion of the write, if that is known.
    pub fn position(&self) -> u64 {
        self.details.revision.unwrap_or(self.revision.saturating_add(self.is_change().into()))
    }

    /// Whether this StatefulSet had the PVC, which it would replace with an empty one.
    pub fn had_claim(&self, claim: &Self) -> bool {
        claim.key.is_pvc()
            && claim.key.namespace == self.key.namespace
            && claim.instance.created <= Some(self.seen)
            && self
                .claim_templates
                .iter()
                .any(|it| is_created_by(&claim.key.name, it, &self.key.name))
    }

    pub fn of(key: ObjectKey, live: &Value, origin: Origin, seen: Time, body: Body) -> Self {
        let (metadata, text) = (&live["metadata"], |it: &Value| it.as_str().map(str::to_owned));
        let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let labels = &metadata["labels"];

        let first = live["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
        let app = key.namespace.as_ref().zip(text(&metadata["labels"][names::LABEL_APP]));
        Self {
            revision: revision_of(live).unwrap_or(0),
            managers: entries(live).filter_map(|it| text(&it["manager"])).collect(),
            outline: (origin != Origin::Creation)
                .then(|| Outline::of(&key, live).map(Arc::new))
                .flatten(),
            likeness: (origin == Origin::Creation).then(|| likeness(&key, live)).flatten(),
            leaves: None,
            binds: bound_by(&key, live),
            details: Details::default(),
            content: None,
            uses: vec![],
            ordinals: first..first.saturating_add(live["spec"]["replicas"].as_i64().unwrap_or(1)),
            is_pull_secret: live["type"] == PULL_SECRET,
            is_restored: created_by_us(live, ""),
            is_by_hand: is_by_hand(live),
            starts_pause: false,
            is_controlled: is_controlled(live),
            claim_templates: claim_templates(live),
            instance: Instance::of(live),
            release: text(&labels["name"]).filter(|_| live["type"] == HELM_RELEASE),

            is_prunable: matches!(labels["status"].as_str(), Some("superseded" | "failed")),
            owners: owners
                .filter_map(|it| Controller::named_by(it, key.namespace.as_deref()))
                .collect(),
            lifetime: Lifetime::of(live),
            app: app.map(|(namespace, name)| format!("{namespace}/{name}")),
            volume: text(&live["spec"]["volumeName"]).filter(|_| key.is_pvc()),
            member: Member::of(live).filter(|_| key.is_pvc()),
            roles: Roles::of(&key, &live["status"]),
            key,
            origin,
            seen,
            body,
        }
    }
}
