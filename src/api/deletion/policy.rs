//! DeletionPolicy: the rules under which entities may be deleted.

use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::blank;
use crate::api::condition::Condition;
use crate::api::references::ObjectRef;

/// The rules under which entities may be deleted.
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
    doc = "The rules under which Sites and Apps may be deleted: how long they are held, how many may go, who must agree.",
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
        description = "Default window, in seconds"
    ),
    printcolumn(
        name = "Max",
        type_ = "integer",
        json_path = ".spec.blastRadius.maxEntities",
        description = "Entities of one request without override"
    ),
    printcolumn(
        name = "Approvals",
        type_ = "integer",
        json_path = ".spec.quorum.approvals",
        description = "People who must approve"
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
    validation = Rule::new("self.?retention.?minimumSeconds.orValue(86400) <= self.?retention.?defaultSeconds.orValue(259200) && self.?retention.?defaultSeconds.orValue(259200) <= self.?retention.?maximumSeconds.orValue(7776000)").message("retention must have minimumSeconds <= defaultSeconds <= maximumSeconds"),
    validation = Rule::new("self.?blastRadius.?maxEntities.orValue(10) <= self.?blastRadius.?hardMaxEntities.orValue(100)").message("blastRadius.maxEntities must not exceed hardMaxEntities"),
    validation = Rule::new("self.environment == 'Development' || self.?blastRadius.?hardMaxEntities.orValue(100) <= 100").message("blastRadius.hardMaxEntities must be at most 100 in Production"),
    validation = Rule::new("self.environment == 'Development' || self.?blastRadius.?rolling.?windowSeconds.orValue(86400) >= 86400").message("blastRadius.rolling.windowSeconds must be at least 86400 (24 h) in Production"),
    validation = Rule::new("self.environment == 'Development' || self.?quorum.?approvals.orValue(2) >= 2").message("quorum.approvals must be at least 2 in Production"),
    validation = Rule::new("self.?quorum.?approvals.orValue(2) <= self.?quorum.?overrideApprovals.orValue(3)").message("quorum.overrideApprovals must be at least quorum.approvals"),
    validation = Rule::new("!has(self.quorum) || !has(self.quorum.approverPattern) || 'x'.matches(self.quorum.approverPattern) in [true, false]").message("quorum.approverPattern must be a regular expression"),
    validation = Rule::new("self.environment == 'Development' || self.?alerts.?minUptimeSeconds.orValue(300) >= 300").message("alerts.minUptimeSeconds must be at least 300 in Production")
)]
pub struct DeletionPolicySpec {
    /// `Production`, or `Development` for places where nothing of value lives: only there may the
    /// window be short. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf").message("environment is immutable: make another policy"))]
    pub environment: Environment,
    /// How long an entity is held before it is purged.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub retention: Retention,
    /// How many entities may go.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub blast_radius: BlastRadius,
    /// Who must agree.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub quorum: Quorum,
    /// What is asked of the backups.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub backup: BackupRequirement,
    /// What becomes of the workloads of an entity that is held: `ScaleDown` takes it out of
    /// service, so that a wrong deletion is noticed while it can still be undone; `None` lets them
    /// run. Default `ScaleDown`.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub quarantine: Quarantine,
    /// In which portions the entities of one request go.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub waves: Waves,
    /// Where alerts are asked for: one that nobody expected cancels a request. Without it nothing is
    /// purged in Production; Development goes without.
    #[serde(default, deserialize_with = "blank::given", skip_serializing_if = "Option::is_none")]
    pub alerts: Option<Alerts>,
    /// More kinds that own data outside the cluster, at most 100. Crossplane, ACK, Config Connector and
    /// Azure Service Operator are built in. Removing or changing an entry weakens the policy.
    #[serde(
        default,
        deserialize_with = "blank::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 100))]
    pub external_kinds: Vec<ExternalKind>,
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

/// What becomes of the workloads of an entity that is held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Quarantine {
    /// Deployments, StatefulSets and free ReplicaSets to zero replicas, CronJobs suspended. A
    /// release puts back what was.
    #[default]
    ScaleDown,
    /// They run on.
    None,
}

/// In which portions the entities of one request go. All gates are asked again for each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Waves {
    /// Entities of the first wave. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub first: i64,
    /// The most entities of each later wave, in percent of the request, but at least one entity.
    /// Default 10.
    #[schemars(range(min = 1, max = 100))]
    pub max_percent: i64,
    /// How long to wait between two waves, in seconds: for alerts to fire, and for people to
    /// notice. Default 60.
    #[schemars(range(min = 0, max = 86400))]
    pub pause_seconds: i64,
}

impl Default for Waves {
    fn default() -> Self {
        Self { first: 1, max_percent: 10, pause_seconds: 60 }
    }
}

/// What a cluster is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Environment {
    /// Customers live here.
    Production,
    /// Nothing of value lives here.
    Development,
}

/// How long an entity is held before it is purged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Retention {
    /// The shortest window that a request may ask for, in seconds. At least 86400 (24 h) in
    /// Production, 10 in Development. Default 86400.
    #[schemars(range(min = 10, max = 7776000))]
    pub minimum_seconds: i64,
    /// The window of a request that asks for none, in seconds. Default 259200 (72 h).
    #[schemars(range(min = 10, max = 7776000))]
    pub default_seconds: i64,
    /// The longest window that a request may ask for, in seconds. Default and most: 7776000 (90 d).
    #[schemars(range(min = 10, max = 7776000))]
    pub maximum_seconds: i64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { minimum_seconds: 86_400, default_seconds: 259_200, maximum_seconds: 7_776_000 }
    }
}

/// How many entities may go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BlastRadius {
    /// The most entities of one request without `override`. Default 10.
    #[schemars(range(min = 1, max = 1000))]
    pub max_entities: i64,
    /// The most entities of one request, whatever it says. At most 100 in Production. Default 100.
    #[schemars(range(min = 1, max = 1000))]
    pub hard_max_entities: i64,
    /// The most entities of one kind in a span of time, over all requests.
    pub rolling: Rolling,
}

impl Default for BlastRadius {
    fn default() -> Self {
        Self { max_entities: 10, hard_max_entities: 100, rolling: Rolling::default() }
    }
}

/// How many entities of one kind may go in a span of time, over all requests and policies. Each
/// counts from when its purge begins, whatever policy it was under.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Rolling {
    /// The span, in seconds. At least 86400 in Production, at most 604800 (7 d). Default 86400
    /// (24 h).
    #[schemars(range(min = 10, max = 604800))]
    pub window_seconds: i64,
    /// The most entities of a kind in that span. Default 50.
    #[schemars(range(min = 1, max = 1000))]
    pub max_entities: i64,
    /// The most entities of a kind in that span, in percent of those that there are and those that
    /// went in that span, rounded up. Default 5.
    #[schemars(range(min = 1, max = 100))]
    pub max_percent: i64,
}

impl Default for Rolling {
    fn default() -> Self {
        Self { window_seconds: 86_400, max_entities: 50, max_percent: 5 }
    }
}

/// Who must agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Quorum {
    /// Distinct people who must approve, none of them the requester. At least 2 in Production, 1
    /// in Development. Default 2.
    #[schemars(range(min = 1, max = 20))]
    pub approvals: i64,
    /// The same for a request with `override`. Default 3.
    #[schemars(range(min = 1, max = 20))]
    pub override_approvals: i64,
    /// How long a plan waits for its approvals, in seconds. Default 86400 (24 h).
    #[schemars(range(min = 60, max = 2592000))]
    pub expires_after_seconds: i64,
    /// A regular expression that an approver's user name must fit as a whole: where people can choose a
    /// part of theirs, as with roles of AWS, only names behind which stands one person each. Example:
    /// `arn:aws:sts::111122223333:assumed-role/Approver/.+`. Absent: any name.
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

/// What is asked of the backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupRequirement {
    /// How long the backup of what was purged is kept after the purge, in seconds. At least, and
    /// by default, 2592000 (30 d).
    #[schemars(range(min = 2592000))]
    pub keep_seconds: i64,
    /// Whether the very backup that a purge depends on is restored by a RestoreDrill and compared,
    /// during the hold; nothing is purged before that succeeded. Default false.
    pub drill_before_purge: bool,
    /// Nothing is purged unless some RestoreDrill has succeeded within so many seconds, 3600 to
    /// 31536000. Absent: that is not asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 3600, max = 31536000))]
    pub drilled_within_seconds: Option<i64>,
    /// The maximum age of a Site's newest verified backup, in seconds. A Site that exceeds it has the
    /// condition `BackupCurrent=False`. If unset, a Site is overdue when it has missed two scheduled
    /// backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 60, max = 31536000))]
    pub max_age_seconds: Option<i64>,
}

impl Default for BackupRequirement {
    fn default() -> Self {
        Self {
            keep_seconds: 2_592_000,
            drill_before_purge: false,
            drilled_within_seconds: None,
            max_age_seconds: None,
        }
    }
}

/// Where alerts are asked for, and which count. An alert counts for an entity when its label
/// `namespace` is one of the entity's namespaces, when its label `site` is the Site's name or id, or
/// when it fits `matchers`. One that is silenced counts like any other, and so does one that is
/// inhibited, but for `ignoreInhibitedInfo`.
///
/// Matchers are written as in a route of Alertmanager, one or several in a string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Alerts {
    /// The Alertmanager that is asked.
    pub alertmanager: Alertmanager,
    /// An alert that fits all of these matchers counts as well, whatever it is about. Example:
    /// `["severity=\"critical\"", "team=~\"platform|storage\""]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(transform = matchers)]
    pub matchers: Vec<String>,
    /// Matchers that an alert must fit to count at all, and the watchdog too: where several clusters
    /// tell one Alertmanager, those of this cluster. Example: `["cluster=\"production\""]`. Default:
    /// none, so that every alert can count.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(transform = matchers)]
    pub scope: Vec<String>,
    /// Names of alerts that never count. Default: `["InfoInhibitor"]`, which only mutes others.
    #[serde(default = "Alerts::default_ignore")]
    #[schemars(
        length(max = 100),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub ignore: Vec<String>,
    /// Whether an alert of severity `info` or `none` does not count while Alertmanager inhibits it:
    /// kube-prometheus has such alerts, `CPUThrottlingHigh` for example, to explain others. A silence
    /// does not have this effect. Default false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_inhibited_info: bool,
    /// Name of the alert that always fires: without it, told within the last 5 minutes, nobody knows
    /// whether the others would come. It never counts itself. Default: `Watchdog`.
    #[serde(default = "Alerts::default_watchdog")]
    #[schemars(length(min = 1, max = 253))]
    pub watchdog: String,
    /// Matchers that this alert must fit: where several Prometheus each have one, that of the Prometheus
    /// which watches the Sites. Example: `["prometheus=\"monitoring/tenants\""]`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(transform = matchers)]
    pub watchdog_matchers: Vec<String>,
    /// How long the Alertmanager must have run before its silence counts, in seconds: after a restart it
    /// is told of the alerts again rule by rule. At least 300 in Production; more where rules are
    /// evaluated less often. Absent: 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86400))]
    pub min_uptime_seconds: Option<i64>,
}

impl Alerts {
    /// How long the Alertmanager must have run, in seconds.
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

/// The limits of a list of matchers. What is wrong with one is told by the policy's status.
fn matchers(list: &mut Schema) {
    list.insert("maxItems".to_owned(), json!(20));
    list.insert("x-kubernetes-list-type".to_owned(), json!("set"));
    let one = json!({
        "type": "string", "minLength": 1, "maxLength": 1024, "pattern": r"\S\s*(=|!=|!~)",
    });
    list.insert("items".to_owned(), one);
}

/// How an Alertmanager is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Alertmanager {
    /// Its URL, to which `/api/v2/alerts` is added. No user, no query. Example:
    /// `http://alertmanager-operated.monitoring.svc:9093`.
    #[schemars(length(max = 1024), regex(pattern = r"^https?://[^\s/?#@]+(/[^\s?#]*)?$"))]
    pub url: String,
    /// How long an answer may take as a whole, in seconds. Default 5.
    #[serde(default = "Alertmanager::default_timeout")]
    #[schemars(range(min = 1, max = 30))]
    pub timeout_seconds: i64,
    /// A Secret in the operator's namespace, of type `reprieve.dev/alertmanager` (any other is not
    /// read), with what is needed of: `token` (a bearer token), `username` and `password`, `headers`
    /// (more headers, each on a line of its own, as `X-Scope-OrgID: tenant-1`), `ca.crt` (the
    /// authorities, in PEM, that its certificate is checked by, in place of the system's).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<ObjectRef>,
}

impl Alertmanager {
    fn default_timeout() -> i64 {
        5
    }
}

impl DeletionPolicySpec {
    /// The policy that holds where a Site names `default` and there is none: Production, with the
    /// defaults.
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
        }
    }
}

/// What is known of a DeletionPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeletionPolicyStatus {
    /// The generation of the spec that this status was made from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions, one of each type: `Ready` says whether the policy is in force.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
