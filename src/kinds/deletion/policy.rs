//! The DeletionPolicy kind: the rules for deleting Sites and Apps.

use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::adoption::AdoptionRule;
use super::backups::{BackupOnChange, KeepBackups};
use super::bin::RecycleBin;
use super::breaker::{Breaker, BreakerMode};
use crate::kinds::condition::Condition;
use crate::kinds::nullable;
use crate::kinds::references::ObjectRef;

/// The rules for deleting Sites and Apps.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "DeletionPolicy",
    plural = "deletionpolicies",
    shortname = "dpol",
    category = "reprieve",
    status = "DeletionPolicyStatus",
    derive = "PartialEq",
    doc = "A DeletionPolicy sets the rules for deleting Sites and Apps: the retention window, how \
         many can be deleted, and how many approvals are required.",
    printcolumn(
        name = "Environment",
        type_ = "string",
        json_path = ".spec.environment",
        description = "Production or Development"
    ),
    printcolumn(
        name = "Retention",
        type_ = "integer",
        json_path = ".spec.retention.defaultSeconds",
        description = "Default retention window in seconds"
    ),
    printcolumn(
        name = "Max",
        type_ = "integer",
        json_path = ".spec.blastRadius.maxEntities",
        description = "Maximum entities per request without an override"
    ),
    printcolumn(
        name = "Approvals",
        type_ = "integer",
        json_path = ".spec.quorum.approvals",
        description = "Number of required approvals"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp",
        description = "Time since creation"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.environment == 'Development' || self.?retention.?minimumSeconds.orValue(86400) >= 86400").message("retention.minimumSeconds must be at least 86400 (24 h) in Production"),
    validation = Rule::new("self.?retention.?minimumSeconds.orValue(86400) <= self.?retention.?defaultSeconds.orValue(259200) && self.?retention.?defaultSeconds.orValue(259200) <= self.?retention.?maximumSeconds.orValue(7776000)").message("retention must satisfy minimumSeconds <= defaultSeconds <= maximumSeconds"),
    validation = Rule::new("self.?blastRadius.?maxEntities.orValue(10) <= self.?blastRadius.?hardMaxEntities.orValue(100)").message("blastRadius.maxEntities must not exceed hardMaxEntities"),
    validation = Rule::new("self.environment == 'Development' || self.?blastRadius.?hardMaxEntities.orValue(100) <= 100").message("blastRadius.hardMaxEntities must be at most 100 in Production"),
    validation = Rule::new("self.environment == 'Development' || self.?blastRadius.?rolling.?windowSeconds.orValue(86400) >= 86400").message("blastRadius.rolling.windowSeconds must be at least 86400 (24 h) in Production"),
    validation = Rule::new("self.environment == 'Development' || self.?quorum.?approvals.orValue(2) >= 2").message("quorum.approvals must be at least 2 in Production"),
    validation = Rule::new("self.?quorum.?approvals.orValue(2) <= self.?quorum.?overrideApprovals.orValue(3)").message("quorum.overrideApprovals must be at least quorum.approvals"),
    validation = Rule::new("!has(self.quorum) || !has(self.quorum.approverPattern) || 'x'.matches(self.quorum.approverPattern) in [true, false]").message("quorum.approverPattern must be a regular expression"),
    validation = Rule::new("self.environment == 'Development' || self.?alerts.?minUptimeSeconds.orValue(300) >= 300").message("alerts.minUptimeSeconds must be at least 300 in Production")
)]
pub struct DeletionPolicySpec {
    /// `Production` or `Development`. Only `Development` allows a short retention window, so use it
    /// only for disposable data. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf").message("environment is immutable; create a new DeletionPolicy"))]
    pub environment: Environment,
    /// The retention window: how long an entity is held before it is purged.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub retention: Retention,
    /// Limits on the number of entities that can be deleted.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub blast_radius: BlastRadius,
    /// The approvals that a request requires.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub quorum: Quorum,
    /// The requirements for backups.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub backup: BackupRequirement,
    /// What happens to the workloads of a held entity. `ScaleDown` takes them out of service, so
    /// that a mistaken deletion is noticed while it can still be cancelled. `None` leaves them
    /// running. Defaults to `ScaleDown`.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub quarantine: Quarantine,
    /// How the entities of a request are split into waves for the purge.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub waves: Waves,
    /// The Alertmanager to query. An unexpected alert cancels the request. In Production, nothing
    /// is purged until this field is set. It is optional in Development.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub alerts: Option<Alerts>,
    /// Additional kinds that own data outside the cluster, at most 100. Crossplane, ACK, Config
    /// Connector and Azure Service Operator are built in. Removing or changing an entry weakens the
    /// policy.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 100))]
    pub external_kinds: Vec<ExternalKind>,
    /// Describes kinds that run stateful software, at most 32: how to pause them, where their state
    /// is, and whether their volumes are replicas. The first matching entry applies. Any change
    /// weakens the policy.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 32))]
    pub stateful_kinds: Vec<super::stateful::StatefulKind>,
    /// Keeps the volumes of deleted PVCs, and the earlier versions of objects. It is on unless `keepSeconds` is 0.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub recycle_bin: RecycleBin,
    /// If true, a CRD cannot be deleted while a Site has objects of it. It applies to all Sites, and is read only from
    /// the policy `default`. Defaults to true.
    #[serde(default = "nullable::on", deserialize_with = "nullable::or_on")]
    pub protect_crds: bool,
    /// Reacts to deletions inside many Sites. It applies to all Sites, and is read only from the policy `default`. It is
    /// on unless `mode` is `Off`.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub breaker: Breaker,
    /// The operator creates Sites under this policy for the namespaces that match one of these rules,
    /// at most 16. Removing or changing a rule weakens the policy.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 16))]
    pub adoption: Vec<AdoptionRule>,
    /// Keeps daily, weekly and monthly backups. A change affects only later backups. Lowering a number
    /// weakens the policy. Example: `{"days": 7, "weeks": 4, "months": 12}`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub keep_backups: Option<KeepBackups>,
    /// Takes an additional backup of each Site whose Kubernetes objects have changed. Changed files in
    /// volumes are not detected, and need a schedule. It is on unless `intervalSeconds` is 0.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub backup_on_change: BackupOnChange,
    /// If true, backups copy the files of every PVC to the backup store. A PVC without a copy makes the backup partial,
    /// unless its Site excludes it. Unlike `backup.storeData`, it has no effect in an installation without movers.
    /// Defaults to true.
    #[serde(default = "nullable::on", deserialize_with = "nullable::or_on")]
    pub copy_volumes: bool,
}

/// A kind of custom resource that owns data outside the cluster, and the setting that makes its
/// controller keep the data. Without a setting, a purge of such an object requires `override`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.value) ? has(self.annotation) != has(self.field) : !has(self.annotation) && !has(self.field)").message("set value together with either annotation or field, or omit all three")
)]
pub struct ExternalKind {
    /// The API group. A leading `*.` matches all of its subgroups. Example: `atlas.mongodb.com`.
    #[schemars(length(max = 253), regex(pattern = r"^(\*\.)?[a-z0-9-]+(\.[a-z0-9-]+)+$"))]
    pub group: String,
    /// The kind. If unset, the entry matches every kind of the group. Example: `AtlasDeployment`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[A-Z][A-Za-z0-9]*$"))]
    pub kind: Option<String>,
    /// The annotation that the hold sets to `value`. Example: `mongodb.com/atlas-resource-policy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 317), regex(pattern = r"^([a-z0-9.-]+/)?[A-Za-z0-9][A-Za-z0-9._-]*$"))]
    pub annotation: Option<String>,
    /// The field that the hold sets to `value`. Example: `spec.deletionPolicy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^spec(\.[A-Za-z0-9_-]+)+$"))]
    pub field: Option<String>,
    /// The value that keeps the data. In a field, `true` and `false` are written as booleans. Example:
    /// `keep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub value: Option<String>,
}

/// What happens to the workloads of a held entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Quarantine {
    /// Scales Deployments, StatefulSets and standalone ReplicaSets to zero, and suspends CronJobs.
    /// A release reverts these changes.
    #[default]
    ScaleDown,
    /// Leaves the workloads running.
    None,
}

/// How the entities of a request are split into waves. All gates are checked again before each
/// wave.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Waves {
    /// The number of entities in the first wave. Defaults to 1.
    #[schemars(range(min = 1, max = 1000))]
    pub first: i64,
    /// The maximum size of each later wave, as a percentage of the request. A wave has at least one
    /// entity. Defaults to 10.
    #[schemars(range(min = 1, max = 100))]
    pub max_percent: i64,
    /// The pause between waves, in seconds. It gives alerts time to fire and users time to react.
    /// Defaults to 60.
    #[schemars(range(min = 0, max = 86400))]
    pub pause_seconds: i64,
}

impl Default for Waves {
    fn default() -> Self {
        Self { first: 1, max_percent: 10, pause_seconds: 60 }
    }
}

/// The type of environment that a policy is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Environment {
    /// The environment serves customers.
    Production,
    /// The environment contains only disposable data.
    Development,
}

/// The bounds of the retention window, during which an entity is held before it is purged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Retention {
    /// The shortest retention window that a request can set, in seconds. Must be at least 86400 (24
    /// hours) in Production and 10 in Development. Defaults to 86400.
    #[schemars(range(min = 10, max = 7776000))]
    pub minimum_seconds: i64,
    /// The retention window of a request that does not set one, in seconds. Defaults to 259200 (72
    /// hours).
    #[schemars(range(min = 10, max = 7776000))]
    pub default_seconds: i64,
    /// The longest retention window that a request can set, in seconds. Defaults to the maximum,
    /// 7776000 (90 days).
    #[schemars(range(min = 10, max = 7776000))]
    pub maximum_seconds: i64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { minimum_seconds: 86_400, default_seconds: 259_200, maximum_seconds: 7_776_000 }
    }
}

/// Limits on the number of entities that can be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BlastRadius {
    /// The maximum number of entities in a request without `override`. Defaults to 10.
    #[schemars(range(min = 1, max = 1000))]
    pub max_entities: i64,
    /// The maximum number of entities in a request, even with `override`. Must be at most 100 in
    /// Production. Defaults to 100.
    #[schemars(range(min = 1, max = 1000))]
    pub hard_max_entities: i64,
    /// The limit on purges of one kind within a rolling window, across all requests.
    pub rolling: Rolling,
}

impl Default for BlastRadius {
    fn default() -> Self {
        Self { max_entities: 10, hard_max_entities: 100, rolling: Rolling::default() }
    }
}

/// The limit on purges of one kind within a rolling window, across all requests and policies. An
/// entity counts from the start of its purge, regardless of its policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Rolling {
    /// The length of the rolling window, in seconds. Must be at most 604800 (7 days), and at least
    /// 86400 in Production. Defaults to 86400 (24 hours).
    #[schemars(range(min = 10, max = 604800))]
    pub window_seconds: i64,
    /// The maximum number of entities of one kind to purge within the window. Defaults to 50.
    #[schemars(range(min = 1, max = 1000))]
    pub max_entities: i64,
    /// The maximum percentage of the entities of one kind to purge within the window, rounded up.
    /// The total includes existing entities and those purged within the window. Defaults to 5.
    #[schemars(range(min = 1, max = 100))]
    pub max_percent: i64,
}

impl Default for Rolling {
    fn default() -> Self {
        Self { window_seconds: 86_400, max_entities: 50, max_percent: 5 }
    }
}

/// The approvals that a request requires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Quorum {
    /// The number of distinct users who must approve. The requester cannot be one of them. Must be
    /// at least 2 in Production and 1 in Development. Defaults to 2.
    #[schemars(range(min = 1, max = 20))]
    pub approvals: i64,
    /// The number of approvals required for a request with `override`. Defaults to 3.
    #[schemars(range(min = 1, max = 20))]
    pub override_approvals: i64,
    /// How long a plan waits for approvals before the request expires, in seconds. Defaults to
    /// 86400 (24 hours).
    #[schemars(range(min = 60, max = 2592000))]
    pub expires_after_seconds: i64,
    /// A regular expression that must match the whole user name of an approver. If users can choose
    /// part of their name, as with AWS roles, match only names that each identify one person. If
    /// unset, any name is accepted. Example: `arn:aws:sts::111122223333:assumed-role/Approver/.+`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub approver_pattern: Option<String>,
}

impl Default for Quorum {
    fn default() -> Self {
        Self {
            approvals: 2,
            override_approvals: 3,
            expires_after_seconds: 86_400,
            approver_pattern: None,
        }
    }
}

/// The requirements for backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupRequirement {
    /// How long the backup of a purged entity is kept after the purge, in seconds. Defaults to the
    /// minimum, 2592000 (30 days).
    #[schemars(range(min = 2592000))]
    pub keep_seconds: i64,
    /// If true, a RestoreDrill restores and verifies the request's own backup during the hold.
    /// Nothing is purged until that drill succeeds. Defaults to false.
    pub drill_before_purge: bool,
    /// If set, nothing is purged unless a RestoreDrill has succeeded within this many seconds, 3600
    /// to 31536000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 3600, max = 31536000))]
    pub drilled_within_seconds: Option<i64>,
    /// The maximum age of a Site's newest verified backup, in seconds. A Site that exceeds it has the
    /// condition `BackupCurrent=False`. If unset, a Site is overdue when it has missed two scheduled
    /// backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 60, max = 31536000))]
    pub max_age_seconds: Option<i64>,
    /// If true, the backups of every Site under this policy take CSI snapshots, as if the Site set
    /// `spec.data.snapshots`. Defaults to false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub snapshots: bool,
    /// If true, the backups of every Site under this policy copy volume data to the backup store, as
    /// if the Site set `spec.data.store`. Defaults to false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub store_data: bool,
    /// If true, nothing is purged until the data of every PVC is in the backup store and was read
    /// back in full. A PVC that cannot be copied safely requires `override`. Defaults to false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub data_before_purge: bool,
}

impl Default for BackupRequirement {
    fn default() -> Self {
        Self {
            keep_seconds: 2_592_000,
            drill_before_purge: false,
            drilled_within_seconds: None,
            max_age_seconds: None,
            snapshots: false,
            store_data: false,
            data_before_purge: false,
        }
    }
}

/// The Alertmanager to query and the alerts that apply to a deletion. An alert applies to an entity
/// if its `namespace` label is one of the entity's namespaces, if its `site` label is the Site's
/// name or ID, or if it matches `matchers`. Silenced alerts still apply. So do inhibited alerts,
/// except as described for `ignoreInhibitedInfo`.
///
/// Matchers use the syntax of Alertmanager routes. One string can contain several matchers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Alerts {
    /// The Alertmanager to query.
    pub alertmanager: Alertmanager,
    /// An alert that matches all of these matchers applies to every deletion, regardless of its
    /// namespace or Site. Example: `["severity=\"critical\"", "team=~\"platform|storage\""]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(transform = matchers)]
    pub matchers: Vec<String>,
    /// Matchers that every alert, including the watchdog, must match to be considered. Use them to
    /// select this cluster if several clusters share one Alertmanager. If empty, all alerts are
    /// considered. Example: `["cluster=\"production\""]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(transform = matchers)]
    pub scope: Vec<String>,
    /// The names of alerts to ignore. Defaults to `["InfoInhibitor"]`, which exists only to inhibit
    /// other alerts.
    #[serde(default = "Alerts::default_ignore")]
    #[schemars(
        length(max = 100),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub ignore: Vec<String>,
    /// If true, alerts with severity `info` or `none` are ignored while Alertmanager inhibits them.
    /// kube-prometheus uses such alerts, for example `CPUThrottlingHigh`, as context for others.
    /// Silences do not have this effect. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_inhibited_info: bool,
    /// The name of an alert that always fires. Alertmanager must have received it within the last 5
    /// minutes, as evidence that alerting works. It never cancels a request. Defaults to
    /// `Watchdog`.
    #[serde(default = "Alerts::default_watchdog")]
    #[schemars(length(min = 1, max = 253))]
    pub watchdog: String,
    /// Matchers that the watchdog alert must match. If several Prometheus servers send a watchdog,
    /// use them to select the server that monitors the Sites. Empty by default. Example:
    /// `["prometheus=\"monitoring/tenants\""]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(transform = matchers)]
    pub watchdog_matchers: Vec<String>,
    /// The minimum Alertmanager uptime before an empty alert list is trusted, in seconds. After a
    /// restart, Alertmanager receives alerts again only as each rule is evaluated. Must be at least
    /// 300 in Production. Increase it if rules are evaluated less often. Defaults to 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86400))]
    pub min_uptime_seconds: Option<i64>,
}

impl Alerts {
    /// Returns the minimum Alertmanager uptime, in seconds.
    pub fn min_uptime(&self) -> i64 {
        self.min_uptime_seconds.unwrap_or(300)
    }

    fn default_ignore() -> Vec<String> {
        vec!["InfoInhibitor".to_owned()]
    }

    fn default_watchdog() -> String {
        "Watchdog".to_owned()
    }
}

/// Adds the limits of a matcher list to its schema. The policy's status reports syntax errors.
fn matchers(list: &mut Schema) {
    list.insert("maxItems".to_owned(), json!(20));
    list.insert("x-kubernetes-list-type".to_owned(), json!("set"));
    let one = json!({
        "type": "string", "minLength": 1, "maxLength": 1024, "pattern": r"\S\s*(=|!=|!~)",
    });
    list.insert("items".to_owned(), one);
}

/// The connection settings for an Alertmanager.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Alertmanager {
    /// The base URL, without user information or a query. The operator appends `/api/v2/alerts`.
    /// Example: `http://alertmanager-operated.monitoring.svc:9093`.
    #[schemars(length(max = 1024), regex(pattern = r"^https?://[^\s/?#@]+(/[^\s?#]*)?$"))]
    pub url: String,
    /// The total timeout of a query, in seconds. Defaults to 5.
    #[serde(default = "Alertmanager::default_timeout")]
    #[schemars(range(min = 1, max = 30))]
    pub timeout_seconds: i64,
    /// A Secret in the operator's namespace. It must have the type `reprieve.dev/alertmanager`, or
    /// it is not read. All keys are optional: `token` (a bearer token), `username` and `password`,
    /// `headers` (extra headers, one per line, such as `X-Scope-OrgID: tenant-1`), and `ca.crt`
    /// (PEM CA certificates that replace the system's).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<ObjectRef>,
}

impl Alertmanager {
    fn default_timeout() -> i64 {
        5
    }
}

impl DeletionPolicySpec {
    /// Returns the policy that applies if a Site refers to `default` and no such DeletionPolicy
    /// exists. It is Production with all defaults.
    pub fn built_in() -> Self {
        Self {
            environment: Environment::Production,
            retention: Retention::default(),
            blast_radius: BlastRadius::default(),
            quorum: Quorum::default(),
            backup: BackupRequirement::default(),
            quarantine: Quarantine::default(),
            waves: Waves::default(),
            alerts: None,
            external_kinds: vec![],
            stateful_kinds: vec![],
            recycle_bin: RecycleBin::default(),
            protect_crds: true,
            copy_volumes: true,
            breaker: Breaker::default(),
            adoption: vec![],
            keep_backups: None,
            backup_on_change: BackupOnChange::default(),
        }
    }

    /// Returns the settings of the recycle bin if it is on.
    pub fn bin(&self) -> Option<&RecycleBin> {
        Some(&self.recycle_bin).filter(|it| it.keep_seconds > 0)
    }

    /// Returns the settings of the circuit breaker if it is on.
    pub fn breaker(&self) -> Option<&Breaker> {
        Some(&self.breaker).filter(|it| it.mode != Some(BreakerMode::Off))
    }
}

/// The observed state of a DeletionPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeletionPolicyStatus {
    /// The `metadata.generation` that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions of the policy. `Ready` reports whether the policy is usable. The policy `default` also reports
    /// the circuit breaker.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
