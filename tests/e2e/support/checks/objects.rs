//! Check 3: every archived object of a verified Site exists, was recreated by its controller, or is
//! named in the Restore's status.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde_json::Value;

use super::archive::{Archive, Object};
use super::{GROUP, Skipped, elements, name, text, time};

/// The length at which a Restore truncates its lists of notices and failures.
const MAX_REPORTED: usize = 100;
/// Bounds a chain of owners, which may be a cycle.
const MAX_OWNERS: usize = 16;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    group: String,
    kind: String,
    namespace: Option<String>,
    name: String,
}

impl Key {
    fn new(api_version: &str, kind: &str, namespace: Option<&str>, name: &str) -> Self {
        let group = api_version.split_once('/').map_or("", |(group, _)| group).to_owned();
        let namespace = namespace.map(str::to_owned);
        Self { group, kind: kind.to_owned(), namespace, name: name.to_owned() }
    }

    fn of(object: &Value, namespace: Option<&str>) -> Self {
        Self::new(text(&object["apiVersion"]), text(&object["kind"]), namespace, name(object))
    }

    /// Parses `<apiVersion> <Kind> [<namespace>/]<name>`.
    fn parse(reported: &str) -> Option<Self> {
        let (api_version, rest) = reported.split_once(' ')?;
        let (kind, place) = rest.split_once(' ')?;
        Some(match place.split_once('/') {
            Some((namespace, name)) => Self::new(api_version, kind, Some(namespace), name),
            None => Self::new(api_version, kind, None, place),
        })
    }

    fn is(&self, group: &str, kind: &str) -> bool {
        self.group == group && self.kind == kind
    }

    /// Ignores the namespace, because an owner reference does not say whether the owner is cluster-scoped.
    fn is_same_owner(&self, other: &Self) -> bool {
        self.is(&other.group, &other.kind) && self.name == other.name
    }

    /// The controller of the object with this key and metadata, or else its first owner.
    fn owner(&self, metadata: &Value) -> Option<Self> {
        let namespace = self.namespace.as_deref();
        let all = elements(&metadata["ownerReferences"]);
        let Some(owner) = all.iter().find(|one| one["controller"] == true).or(all.first()) else {
            // Endpoints belong to their Service by name alone.
            let service = Self::new("v1", "Service", namespace, &self.name);
            return self.is("", "Endpoints").then_some(service);
        };
        let (api_version, kind) = (text(&owner["apiVersion"]), text(&owner["kind"]));
        Some(Self::new(api_version, kind, namespace, text(&owner["name"])))
    }

    /// Applies one entry of `spec.include` or `spec.exclude`. A Namespace selector also matches the
    /// namespace's contents.
    fn matches(&self, selector: &Value) -> bool {
        let selects = |key: &Self| {
            let field = |of: &str, value: &str| selector[of].is_null() || selector[of] == value;
            let own = key.is("", "Namespace").then_some(key.name.as_str());
            field("group", &key.group)
                && selector["kind"].as_str().is_none_or(|it| it.eq_ignore_ascii_case(&key.kind))
                && field("name", &key.name)
                && field("namespace", own.or(key.namespace.as_deref()).unwrap_or_default())
        };
        selects(self)
            || selector["kind"] == "Namespace" && self.parent().is_some_and(|n| selects(&n))
    }

    /// The key of the object's namespace.
    fn parent(&self) -> Option<Self> {
        Some(Self::new("v1", "Namespace", None, self.namespace.as_deref()?))
    }
}

/// Lists the objects of a group and kind in a namespace. A kind that is not served has none.
pub type List<'a> = &'a dyn Fn(&str, &str, Option<&str>) -> Result<Vec<Value>, String>;

/// The metadata of the cluster's objects. Each kind is listed once for each namespace.
pub struct LiveObjects<'a> {
    list: List<'a>,
    /// By a key without a name, then by name.
    listed: BTreeMap<Key, BTreeMap<String, Value>>,
}

impl<'a> LiveObjects<'a> {
    pub fn new(list: List<'a>) -> Self {
        Self { list, listed: BTreeMap::new() }
    }

    fn of_same_kind(&mut self, key: &Key) -> Result<&BTreeMap<String, Value>, String> {
        let listed = match self.listed.entry(Key { name: String::new(), ..key.clone() }) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let all = (self.list)(&key.group, &key.kind, key.namespace.as_deref())?;
                let by_name = |mut one: Value| (name(&one).to_owned(), one["metadata"].take());
                vacant.insert(all.into_iter().map(by_name).collect())
            }
        };
        Ok(listed)
    }

    fn get(&mut self, key: &Key) -> Result<Option<&Value>, String> {
        Ok(self.of_same_kind(key)?.get(&key.name))
    }

    /// Whether any object of this kind has the given owner, directly or through other owners.
    fn any_owned_by(&mut self, kind: &Key, top: &Key) -> Result<bool, String> {
        let all = self.of_same_kind(kind)?.values();
        let mut owners: Vec<Key> = all.filter_map(|metadata| kind.owner(metadata)).collect();
        for _ in 0..MAX_OWNERS {
            if owners.iter().any(|owner| owner.is_same_owner(top)) {
                return Ok(true);
            }
            for owner in std::mem::take(&mut owners) {
                owners.extend(self.get(&owner)?.and_then(|metadata| owner.owner(metadata)));
            }
        }
        Ok(false)
    }
}

/// One Site or App that a Restore has verified, with its archive.
pub struct RestoredSite {
    restore: Value,
    /// The name of a Site, or `namespace/name` of an App.
    target: String,
    site: String,
    /// Whether the Restore reports that it left objects out.
    incomplete: bool,
    objects: BTreeMap<Key, Object>,
}

impl RestoredSite {
    pub fn new(restore: &Value, target: &str, incomplete: bool, archive: Archive) -> Self {
        let keyed =
            |one: Object| (Key::of(&one.object, one.object["metadata"]["namespace"].as_str()), one);
        Self {
            restore: restore.clone(),
            target: target.to_owned(),
            site: text(&archive.header["site"]["name"]).to_owned(),
            incomplete,
            objects: archive.objects.into_iter().map(keyed).collect(),
        }
    }

    pub fn restore_uid(&self) -> &str {
        super::uid(&self.restore)
    }

    pub fn subject(&self) -> String {
        format!("Restore {} of {}", name(&self.restore), self.target)
    }

    /// The keys of the archived objects that are not accounted for.
    pub fn unaccounted(
        &self,
        live: &mut LiveObjects<'_>,
        skipped: &mut Skipped,
    ) -> Result<Vec<String>, String> {
        let mut missing = vec![];
        for (key, object) in &self.objects {
            let derived = object.derived || is_owned_by_pods(&object.object);
            let owners = self.owners(key);
            // A hook's Pod can outlast its Job, and must not run again.
            let is_of_hook = derived
                && owners
                    .first()
                    .is_some_and(|it| it.is("batch", "Job") && it.name.starts_with("hook-"));
            // A backup's own VolumeSnapshot exists only until its snapshot is ready.
            let is_of_backup = derived && key.name.starts_with("reprieve-snapshot-");
            if !self.is_requested(key, &owners, derived)
                || is_of_hook
                || is_of_backup
                || live.get(key)?.is_some()
                || self.is_reported(key, derived)
                || self.app_is_reported_missing(key, &owners, live)?
                || derived && self.derived_is_accounted(key, &owners, live)?
            {
                continue;
            }
            if self.report_may_be_truncated(key, derived) {
                let why = format!("objects are missing, and its status stops at {MAX_REPORTED}");
                skipped.insert(format!("check 3 of {}: {why}", self.subject()));
            } else {
                missing.push(object.key.clone());
            }
        }
        Ok(missing)
    }

    /// The owners of an archived object. The top-level owner is the last.
    fn owners(&self, key: &Key) -> Vec<Key> {
        let owner_of = |key: &Key| {
            let owner = key.owner(&self.objects.get(key)?.object["metadata"])?;
            let cluster_scoped = Key { namespace: None, ..owner.clone() };
            Some(if self.objects.contains_key(&cluster_scoped) { cluster_scoped } else { owner })
        };
        std::iter::successors(owner_of(key), owner_of).take(MAX_OWNERS).collect()
    }

    /// Whether the Restore's spec selects this object. A derived object follows its owners.
    fn is_requested(&self, key: &Key, owners: &[Key], derived: bool) -> bool {
        let (spec, inherited) = (&self.restore["spec"], if derived { owners } else { &[][..] });
        let selected = |field: &str| {
            let matches = |one: &Key| elements(&spec[field]).iter().any(|of| one.matches(of));
            matches(key) || inherited.iter().any(matches)
        };
        if let Some((namespace, app)) = self.target.split_once('/') {
            let app = Key::new(&format!("{GROUP}/v1alpha1"), "App", Some(namespace), app);
            if !self.belongs_to_app(&app, key, owners) {
                return false;
            }
        }
        (spec["include"].is_null() || selected("include")) && !selected("exclude")
    }

    /// Whether the object is the App, is in its manifests, is owned by such an object, or is a PVC of one of
    /// its StatefulSets.
    fn belongs_to_app(&self, app: &Key, key: &Key, owners: &[Key]) -> bool {
        let Some(archived) = self.objects.get(app) else { return false };
        let is_part = |part: &Key| part == key || owners.contains(part);
        let claims = |set: &Value| {
            let is_claim = key.is("", "PersistentVolumeClaim") && key.namespace == app.namespace;
            let is_from = |template: &Value| {
                let ordinal = key.name.strip_prefix(&format!("{}-{}-", name(template), name(set)));
                ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
            };
            is_claim && elements(&set["spec"]["volumeClaimTemplates"]).iter().any(is_from)
        };
        let mut manifests = elements(&archived.object["spec"]["manifests"]).iter();
        is_part(app)
            || manifests.any(|one| is_part(&Key::of(one, app.namespace.as_deref())) || claims(one))
    }

    fn reports(&self) -> impl Iterator<Item = &Value> {
        let status = &self.restore["status"];
        elements(&status["notices"]).iter().chain(elements(&status["failures"]))
    }

    fn is_reported(&self, key: &Key, derived: bool) -> bool {
        self.reports().any(|report| {
            let message = text(&report["message"]);
            let same_site = report["site"] == self.site || report["site"] == self.target;
            // Objects of several kinds often share a name, so a name alone is enough only for derived ones.
            let kind_matches = derived || has_kind(message, &key.kind);
            is_about(report, key) || same_site && kind_matches && has_word(message, &key.name)
        })
    }

    /// Whether the object belongs to an App that the status names and that was not restored.
    fn app_is_reported_missing(
        &self,
        key: &Key,
        owners: &[Key],
        live: &mut LiveObjects<'_>,
    ) -> Result<bool, String> {
        for app in self.reports().filter_map(|report| Key::parse(text(&report["object"]))) {
            if self.belongs_to_app(&app, key, owners)
                && app.is(GROUP, "App")
                && live.get(&app)?.is_none()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn derived_is_accounted(
        &self,
        key: &Key,
        owners: &[Key],
        live: &mut LiveObjects<'_>,
    ) -> Result<bool, String> {
        for owner in owners {
            let grouped = |one: &Value| one["reason"] == "NotRecreated" && is_about(one, owner);
            if self.reports().any(grouped)
                || self.is_reported(owner, false) && live.get(owner)?.is_none()
            {
                return Ok(true);
            }
        }
        // The controller of an owner that was never lost has replaced its objects since the backup.
        let mut never_lost = true;
        for part in key.parent().iter().chain(owners.last()) {
            let created = live.get(part)?.and_then(|metadata| time(&metadata["creationTimestamp"]));
            let started = time(&self.restore["metadata"]["creationTimestamp"]);
            never_lost &= created.is_some() && created < started;
        }
        match owners.last() {
            Some(top) if !never_lost => live.any_owned_by(key, top),
            _ => Ok(never_lost),
        }
    }

    /// Whether a full list in the status may have dropped the entry for this object. A notice
    /// cannot excuse an ordinary object such as a Secret, because a Site without it is incomplete.
    fn report_may_be_truncated(&self, key: &Key, derived: bool) -> bool {
        let is_full = |list: &str| elements(&self.restore["status"][list]).len() >= MAX_REPORTED;
        let custom = key.group.contains('.') && !key.group.ends_with(".k8s.io");
        let may_have_finished = custom || key.is("", "Pod") || key.is("batch", "Job");
        is_full("notices") && (derived || may_have_finished)
            || is_full("failures") && self.incomplete
    }
}

fn is_about(report: &Value, key: &Key) -> bool {
    Key::parse(text(&report["object"])).as_ref() == Some(key)
}

fn is_owned_by_pods(object: &Value) -> bool {
    let owners = elements(&object["metadata"]["ownerReferences"]);
    let is_pod = |owner: &Value| owner["kind"] == "Pod" || owner["kind"] == "ReplicaSet";
    !owners.is_empty() && owners.iter().all(is_pod)
}

/// Whether the message names this kind. `ServiceAccount` does not name `Service`, but `Services` does.
fn has_kind(message: &str, kind: &str) -> bool {
    message.match_indices(kind).any(|(at, _)| {
        !message[..at].ends_with(char::is_alphanumeric)
            && !message[at + kind.len()..].starts_with(char::is_uppercase)
    })
}

fn has_word(message: &str, word: &str) -> bool {
    let separates = |c: char| !(c.is_alphanumeric() || "-_.:".contains(c));
    message.split(separates).any(|found| found.trim_end_matches(['.', ':']) == word)
}
