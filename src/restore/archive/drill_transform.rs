//! Rewrites an archive for a drill, so that it has no effect outside its scratch namespaces. Pure.
//!
//! | Object | In a drill |
//! |---|---|
//! | All objects | Moved to a scratch namespace. Annotations and finalizers, which trigger other controllers, are removed. So are Reprieve's labels and owners outside the drill |
//! | Deployment, StatefulSet, ReplicaSet, ReplicationController | Scaled to zero |
//! | Pod templates | Tested against admission with a dry run (`drill_pods.rs`) |
//! | Job, CronJob | Suspended. Finished Jobs are skipped |
//! | Service | Type ClusterIP, without its addresses and node ports |
//! | ExternalName Service | Leads to the scratch namespace if it names a Service of the site. Otherwise it leads nowhere |
//! | Endpoints, EndpointSlice | Skipped, because their addresses lead to production |
//! | RoleBinding | Subjects in the site's namespaces move to the scratch namespaces |
//! | `afterRestore` hooks | Run only if they set `safeInDrills` |
//! | With data: PVC | Kept if the backup has a copy or a snapshot. The restore fills a new volume for it |
//! | With data: NetworkPolicy | Skipped, because it would weaken the drill's isolation |
//! | With data: `drillChecks` | Run after the `afterRestore` hooks |
//! | Kinds that `rule` does not list, and cluster-scoped objects | Skipped |
//!
//! Skipped and changed objects are counted and reported in `notProved`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::drill_pods::DrillPod;
use crate::cluster::objects::canonical::{TOKEN, canonical_form};
use crate::cluster::objects::digest::{digest_of, object_digest};
use crate::cluster::objects::key::{ObjectKey, group_of};
use crate::cluster::objects::readiness::ObjectState;
use crate::kinds::{AfterRestoreHook, Hook, NotProved, names};
use crate::restore::job::{DrillHooks, Job, JobScope};
use crate::store::RawEntry;

/// The maximum length of the original namespace name within the name of a scratch namespace.
const MAX_NAME_PART: usize = 44;

const NO_PODS: &str = "scaled to zero, so Pod startup was not tested";
const ANNOTATIONS: &str = "created without annotations, which could trigger other controllers";
const UNSAFE_HOOK: &str = "not run, because safeInDrills is not set";
const INVALID_HOOK: &str = "not run, because its definition is invalid";
const NOT_STORED: &str =
    "skipped, because the backup has neither a copy of its data nor a snapshot";
const NO_CHECK: &str = "restored, but not tested, because the Site had no drillChecks";
const ISOLATION: &str = "not tested; it works only if the network plugin enforces NetworkPolicies";
const OWNERS: &str = "created without references to owners outside the drill";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Keep,
    NoReplicas,
    Suspend,
    Service,
    Binding,
    LeaveOut(&'static str),
}

/// Returns the rule for a kind. Unlisted kinds are skipped, because a new or custom kind may have
/// external effects.
fn rule(key: &ObjectKey) -> Rule {
    use Rule::{Binding, Keep, LeaveOut, NoReplicas, Service, Suspend};
    match (key.group.as_str(), key.kind.as_str()) {
        ("", "Namespace") => Keep,
        _ if key.namespace.is_none() => {
            LeaveOut("skipped, because drills do not create cluster-scoped objects")
        }
        (
            "",
            "ConfigMap" | "Secret" | "ServiceAccount" | "ResourceQuota" | "LimitRange"
            | "PodTemplate",
        )
        | ("apps", "ControllerRevision")
        | ("autoscaling", "HorizontalPodAutoscaler")
        | ("networking.k8s.io", "NetworkPolicy")
        | ("policy", "PodDisruptionBudget")
        | ("rbac.authorization.k8s.io", "Role") => Keep,
        ("rbac.authorization.k8s.io", "RoleBinding") => Binding,
        ("", "ReplicationController") | ("apps", "Deployment" | "StatefulSet" | "ReplicaSet") => {
            NoReplicas
        }
        ("batch", "Job" | "CronJob") => Suspend,
        ("", "Service") => Service,
        ("", "Endpoints") | ("discovery.k8s.io", "EndpointSlice") => {
            LeaveOut("skipped, because its addresses lead to production")
        }
        ("", "Pod") => LeaveOut("skipped, because it would run"),
        ("apps", "DaemonSet") => LeaveOut("skipped, because it would run on every node"),
        ("", "PersistentVolumeClaim") => LeaveOut(
            "skipped, because it would provision a volume; to test volume data, set spec.data",
        ),
        ("networking.k8s.io", "Ingress")
        | ("gateway.networking.k8s.io" | "route.openshift.io", _) => {
            LeaveOut("skipped, because it would receive the site's traffic")
        }
        (names::GROUP, "App") => LeaveOut(
            "skipped, because it would apply its manifests again; the App's objects are handled \
             individually",
        ),
        _ => LeaveOut("skipped, because a controller outside the drill might act on it"),
    }
}

#[derive(Clone, Debug)]
pub struct DrillTransform {
    drill_uid: String,
    /// The input from which the scratch namespace names are derived.
    seed: String,
    site: String,
    site_id: String,
    namespaces: BTreeSet<String>,
    not_proved: BTreeMap<(String, &'static str), i64>,
    /// The hooks to run. Set once the Site has been read.
    hooks: Option<DrillHooks>,
    /// The PVCs and dumps that the backup has saved. `None` if the drill does not include data.
    stored: Option<BTreeSet<String>>,
    pub pods: Vec<DrillPod>,
}

impl DrillTransform {
    /// Returns `None` if the job is not a drill.
    pub fn of(job: &Job, restore_uid: &str) -> Option<Self> {
        let JobScope::Drill { drill_uid } = &job.scope else { return None };
        Some(Self {
            drill_uid: drill_uid.clone(),
            seed: format!("{restore_uid}/{}", job.name),
            site: job.site.name.clone(),
            site_id: job.site.id.clone(),
            namespaces: BTreeSet::new(),
            not_proved: BTreeMap::new(),
            hooks: None,
            stored: None,
            pods: vec![],
        })
    }

    /// Makes the drill restore these PVCs and dumps.
    pub fn include_data(&mut self, stored: BTreeSet<String>) {
        self.stored = Some(stored);
        self.not_proved.insert(("network isolation".to_owned(), ISOLATION), 1);
    }

    fn is_stored(&self, name: &str) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.contains(name))
    }

    pub fn not_proved(&self) -> Vec<NotProved> {
        let all = self.not_proved.iter();
        all.map(|((what, why), objects)| NotProved {
            what: what.clone(),
            objects: *objects,
            why: (*why).to_owned(),
        })
        .collect()
    }

    /// Returns the scratch namespace for a namespace of the site. The name is stable across passes
    /// and crashes, and differs between Restores.
    pub fn scratch(&self, namespace: &str) -> String {
        let digest = digest_of(format!("{}/{namespace}", self.seed).as_bytes());
        let suffix = digest.get(7..17).unwrap_or_default();
        let readable: String = namespace.chars().take(MAX_NAME_PART).collect();
        format!("drill-{suffix}-{}", readable.trim_end_matches('-'))
    }

    /// Rewrites an archive entry, or returns `None` to skip it. The Site passes through unchanged,
    /// because it identifies the archive. It is never created.
    pub fn apply(&mut self, entry: RawEntry) -> Option<RawEntry> {
        // A drill runs no Pods, so it needs no revisions.
        if entry.derived {
            return None;
        }
        if entry.key.is(names::GROUP, "Site") {
            let site = entry.object();
            let listed = site["spec"]["namespaces"].as_array().into_iter().flatten();
            self.namespaces.extend(listed.filter_map(Value::as_str).map(str::to_owned));
            self.namespaces.insert(entry.key.name.clone());
            self.take_hooks(&entry.key.name, &site);
            return Some(entry);
        }
        let pod = DrillPod::of(&entry, |namespace| self.scratch(namespace));
        self.pods.extend(pod);
        let rule = match rule(&entry.key) {
            _ if entry.state == ObjectState::Finished => Rule::LeaveOut(
                "skipped, because it had finished and a restore would not run it again",
            ),
            rule if self.stored.is_none() => rule,
            _ if entry.key.is_pvc() => {
                let namespace = entry.key.namespace.as_deref().unwrap_or_default();
                let is_stored = self.is_stored(&format!("{namespace}/{}", entry.key.name));
                if is_stored { Rule::Keep } else { Rule::LeaveOut(NOT_STORED) }
            }
            Rule::Keep if entry.key.kind == "NetworkPolicy" => {
                Rule::LeaveOut("skipped, because it might allow traffic to leave the drill")
            }
            rule => rule,
        };
        if let Rule::LeaveOut(why) = rule {
            self.count(&entry.key, why);
            return None;
        }
        let mut object = entry.object();
        if object["type"] == TOKEN {
            self.count(&entry.key, "skipped, because it would be a valid token for the cluster");
            return None;
        }
        self.clean(&entry.key, &mut object);
        self.apply_rule(rule, &entry.key, &mut object);
        let object = canonical_form(object);
        let object_text = serde_json::value::to_raw_value(&object).ok()?;
        Some(RawEntry {
            key: ObjectKey::of(&object)?,
            digest: object_digest(&object),
            // Without Pods, nothing becomes ready.
            state: ObjectState::NotReady,
            owners: entry.owners,
            object: object_text,
            live: None,
            derived: false,
            event: None,
        })
    }

    pub fn hooks(&self) -> Option<DrillHooks> {
        self.hooks.clone()
    }

    fn take_hooks(&mut self, name: &str, site: &Value) {
        let first = site["spec"]["namespaces"][0].as_str().unwrap_or(name);
        let mut wanted = DrillHooks { namespace: self.scratch(first), hooks: vec![] };
        let all = site["spec"]["hooks"]["afterRestore"].as_array().cloned().unwrap_or_default();
        for hook in all {
            let name = hook["name"].as_str().unwrap_or_default().to_owned();
            let why = match serde_json::from_value::<AfterRestoreHook>(hook) {
                Ok(hook)
                    if hook.safe_in_drills
                        && hook.hook.dump.as_ref().is_some_and(|it| !self.is_stored(it)) =>
                {
                    "not run, because the drill does not include its dump"
                }
                Ok(hook) if hook.safe_in_drills => {
                    wanted.hooks.push(hook.hook);
                    continue;
                }
                Ok(_) => UNSAFE_HOOK,
                Err(_) => INVALID_HOOK,
            };
            *self.not_proved.entry((format!("afterRestore hook {name}"), why)).or_default() += 1;
        }
        let checks = site["spec"]["hooks"]["drillChecks"].as_array().cloned().unwrap_or_default();
        let stored = self.stored.as_ref().map_or(0, BTreeSet::len) as i64;
        if checks.is_empty() && stored > 0 {
            self.not_proved.insert(("data".to_owned(), NO_CHECK), stored);
        }
        for check in checks {
            let what = format!("drill check {}", check["name"].as_str().unwrap_or_default());
            match serde_json::from_value::<Hook>(check) {
                // The prefix keeps a check apart from an `afterRestore` hook of the same name.
                Ok(check) if stored > 0 => {
                    wanted.hooks.push(Hook { name: format!("check-{}", check.name), ..check })
                }
                Ok(_) => drop(
                    self.not_proved
                        .insert((what, "not run, because the drill includes no data"), 1),
                ),
                Err(_) => drop(self.not_proved.insert((what, INVALID_HOOK), 1)),
            }
        }
        self.hooks = Some(wanted);
    }

    fn count(&mut self, key: &ObjectKey, why: &'static str) {
        let kind = match key.group.as_str() {
            "" => key.kind.clone(),
            group => format!("{}.{group}", key.kind),
        };
        *self.not_proved.entry((kind, why)).or_default() += 1;
    }

    /// Counts an object that was created without some of its metadata. An entry for the kind of PVCs
    /// would say that their files were not restored.
    fn count_metadata(&mut self, key: &ObjectKey, why: &'static str) {
        match key.is_pvc() {
            true => {
                *self.not_proved.entry((format!("{} metadata", key.kind), why)).or_default() += 1
            }
            false => self.count(key, why),
        }
    }

    /// Whether a namespace belongs to the site. `own` is the namespace of the object that refers to
    /// it.
    fn belongs_to_site(&self, namespace: &str, own: Option<&str>) -> bool {
        own == Some(namespace) || self.namespaces.contains(namespace)
    }

    /// Removes the metadata that no drill object may have, and moves the object to its scratch
    /// namespace.
    fn clean(&mut self, key: &ObjectKey, object: &mut Value) {
        let own = key.namespace.clone();
        let metadata = &mut object["metadata"];
        if metadata["annotations"].as_object().is_some_and(|all| !all.is_empty()) {
            self.count_metadata(key, ANNOTATIONS);
        }
        if let Some(owners) = metadata["ownerReferences"].as_array().cloned() {
            let inside: Vec<Value> =
                owners.iter().filter_map(|owner| self.owner(owner, own.as_deref())).collect();
            if inside.len() < owners.len() {
                self.count_metadata(key, OWNERS);
            }
            metadata["ownerReferences"] = json!(inside);
        }
        let Some(fields) = metadata.as_object_mut() else { return };
        for field in ["annotations", "finalizers", "generateName"] {
            fields.remove(field);
        }
        let ours = format!("{}/", names::GROUP);
        if let Some(labels) = fields.get_mut("labels").and_then(Value::as_object_mut) {
            labels.retain(|label, _| !label.starts_with(&ours));
        }
        match own {
            Some(namespace) => {
                let scratch = self.scratch(&namespace);
                fields.insert("namespace".to_owned(), json!(scratch));
            }
            None => {
                let scratch = self.scratch(&key.name);
                fields.insert("name".to_owned(), json!(scratch));
                metadata["labels"][names::LABEL_DRILL] = json!(self.drill_uid);
                metadata["annotations"][names::ANNOTATION_DRILL_OF] =
                    json!(format!("{}/{}", self.site, key.name));
                metadata["annotations"][names::ANNOTATION_DRILL_OF_ID] = json!(self.site_id);
            }
        }
    }

    /// Rewrites an owner reference, or returns `None` if the owner is not part of the drill. If the
    /// kind is allowed but the owner is not in the archive, the restore drops the reference as
    /// usual.
    fn owner(&self, owner: &Value, own: Option<&str>) -> Option<Value> {
        let name = owner["name"].as_str()?;
        let kind = owner["kind"].as_str().unwrap_or_default();
        let key = |namespace: Option<&str>| ObjectKey::new(group_of(owner), kind, namespace, name);
        if key(None).is("", "Namespace") {
            let mut owner = owner.clone();
            owner["name"] = json!(self.scratch(name));
            return self.belongs_to_site(name, own).then_some(owner);
        }
        let included = !matches!(rule(&key(own)), Rule::LeaveOut(_));
        included.then(|| owner.clone())
    }

    fn apply_rule(&mut self, rule: Rule, key: &ObjectKey, object: &mut Value) {
        match rule {
            Rule::Keep | Rule::LeaveOut(_) => {}
            Rule::NoReplicas => {
                self.count(key, NO_PODS);
                object["spec"]["replicas"] = json!(0);
            }
            Rule::Suspend => {
                self.count(key, "suspended, so running it was not tested");
                object["spec"]["suspend"] = json!(true);
            }
            Rule::Service => self.service(key, object),
            Rule::Binding => {
                let subjects = object.get_mut("subjects").and_then(Value::as_array_mut);
                for subject in subjects.into_iter().flatten() {
                    let Some(namespace) = subject["namespace"].as_str() else { continue };
                    if self.belongs_to_site(namespace, key.namespace.as_deref()) {
                        subject["namespace"] = json!(self.scratch(namespace));
                    }
                }
            }
        }
    }

    fn external_name(&mut self, key: &ObjectKey, name: &str) -> String {
        if let Some((host, domain)) = name.split_once(".svc")
            && let Some((service, namespace)) = host.rsplit_once('.')
            && self.belongs_to_site(namespace, key.namespace.as_deref())
        {
            return format!("{service}.{}.svc{domain}", self.scratch(namespace));
        }
        self.count(key, "created with another externalName, because its own leads to production");
        "drill.invalid".to_owned()
    }

    fn service(&mut self, key: &ObjectKey, object: &mut Value) {
        let Some(spec) = object["spec"].as_object_mut() else { return };
        if spec.get("type").is_some_and(|type_| type_ == "ExternalName") {
            let name = self.external_name(
                key,
                spec.get("externalName").and_then(Value::as_str).unwrap_or_default(),
            );
            spec.insert("externalName".to_owned(), json!(name));
            return;
        }
        let outside = spec.get("type").is_some_and(|t| t == "LoadBalancer" || t == "NodePort")
            || spec.contains_key("externalIPs");
        spec.insert("type".to_owned(), json!("ClusterIP"));
        for field in [
            "allocateLoadBalancerNodePorts",
            "externalIPs",
            "externalTrafficPolicy",
            "healthCheckNodePort",
            "loadBalancerClass",
            "loadBalancerIP",
            "loadBalancerSourceRanges",
        ] {
            spec.remove(field);
        }
        // A headless Service keeps `clusterIP: None`.
        if spec.get("clusterIP").is_none_or(|ip| ip != "None") {
            spec.remove("clusterIP");
            spec.remove("clusterIPs");
        }
        let ports = spec.get_mut("ports").and_then(Value::as_array_mut);
        for port in ports.into_iter().flatten().filter_map(Value::as_object_mut) {
            port.remove("nodePort");
        }
        if outside {
            self.count(key, "created as type ClusterIP, so external access was not tested");
        }
    }
}

#[cfg(test)]
#[path = "drill_transform_tests.rs"]
mod tests;
