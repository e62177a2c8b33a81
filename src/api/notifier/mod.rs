//! Notifier: tells people what happens, by one channel.

pub mod contact;

use std::fmt;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::blank;
use crate::api::condition::Condition;
use crate::api::references::ObjectRef;
use crate::api::time::Time;

/// Whom to tell what, and how.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "Notifier",
    plural = "notifiers",
    shortname = "ntf",
    category = "reprieve",
    status = "NotifierStatus",
    derive = "PartialEq",
    doc = "Tells operators, approvers or tenants what happens to sites, by one channel: e-mail, Slack, or CloudEvents over HTTP.",
    printcolumn(
        name = "Audience",
        type_ = "string",
        json_path = ".spec.audience",
        description = "Who is told"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether messages arrive"
    ),
    printcolumn(
        name = "Waiting",
        type_ = "integer",
        json_path = ".status.waiting",
        description = "Messages that are due and not delivered"
    ),
    printcolumn(
        name = "Last Delivery",
        type_ = "date",
        json_path = ".status.lastDeliveryTime",
        description = "Time since a message was delivered"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        description = "What is wrong, and with whom",
        priority = "1"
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
    validation = Rule::new("[has(self.email), has(self.slack), has(self.cloudEvents)].filter(is, is).size() == 1").message("say exactly one of email, slack and cloudEvents (of Slack, `slack: {}`: its URL is in the Secret)"),
    validation = Rule::new("!has(self.slack) || self.audience != 'Tenants'").message("tenants are told by email or cloudEvents: a channel of Slack is read by all of them"),
    validation = Rule::new("!has(self.email) || self.audience == 'Tenants' || has(self.email.to) && self.email.to.size() > 0").message("email.to must say who is told"),
    validation = Rule::new("!has(self.email) || self.audience != 'Tenants' || !has(self.email.to) || self.email.to.size() == 0").message("tenants are told at the addresses in their Sites: leave email.to out"),
    validation = Rule::new("!has(self.cloudEvents) || self.audience == 'Tenants' || has(self.cloudEvents.url)").message("cloudEvents.url must say who is told"),
    validation = Rule::new("has(self.email) || has(self.secretRef)").message("secretRef must name the Secret that has the URL of Slack, or the key that signs events"),
    validation = Rule::new("!has(self.events) || self.events.all(e, e in (self.audience == 'Approvers' ? ['ApprovalNeeded'] : self.audience == 'Operators' ? ['RequestRefused', 'RequestApproved', 'HoldBegan', 'RequestCancelled', 'WavePurged', 'GuardMissing', 'DrillFailing', 'BackupsFailing', 'DeliveryFailing', 'BackupsOverdue', 'BackupsUnscheduled', 'LossDetected'] : ['DeletionScheduled', 'DeletionReminder', 'DeletionCancelled', 'SitePurged', 'RestoreBegan', 'RestoreUpdate', 'EstimateChanged', 'SiteRestored']))").message("events has one of another audience")
)]
pub struct NotifierSpec {
    /// Who is told: `Operators`, who run the platform; `Approvers`, that a plan waits for them;
    /// `Tenants`, each what happens to their own site, at the contacts in it.
    pub audience: Audience,
    /// What they are told. Default: everything that concerns the audience.
    #[serde(
        default,
        deserialize_with = "blank::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "set"))]
    pub events: Vec<MessageEvent>,
    /// By e-mail, over TLS.
    #[serde(default, deserialize_with = "blank::given", skip_serializing_if = "Option::is_none")]
    pub email: Option<Email>,
    /// By an incoming webhook of Slack.
    #[serde(default, deserialize_with = "blank::given", skip_serializing_if = "Option::is_none")]
    pub slack: Option<Slack>,
    /// By CloudEvents over HTTP, signed.
    #[serde(default, deserialize_with = "blank::given", skip_serializing_if = "Option::is_none")]
    pub cloud_events: Option<CloudEvents>,
    /// A Secret in the operator's namespace, of type `reprieve.dev/notifier` (any other is not read),
    /// with what is needed of: `username` and `password` of the mail server; `url` of Slack's webhook;
    /// `key`, by which events are signed; `ca.crt`, the authorities (PEM) by which the server's
    /// certificate is checked in place of the system's.
    #[serde(default, deserialize_with = "blank::given", skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<ObjectRef>,
    /// How often, how fast, and when not.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub delivery: Delivery,
    /// Texts in place of the built-in ones.
    #[serde(
        default,
        deserialize_with = "blank::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub templates: Vec<MessageTemplate>,
    /// Whether nobody is told anything for now. What is still so afterwards is told then.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub suspend: bool,
}

/// Who is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum Audience {
    /// Those who run the platform.
    Operators,
    /// Those who may approve deletions.
    Approvers,
    /// Those whose sites are concerned.
    Tenants,
}

macro_rules! events {
    ($($(#[doc = $doc:literal])+ $name:ident: $audience:ident,)+) => {
        /// What people are told of.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub enum MessageEvent { $($(#[doc = $doc])+ $name,)+ }

        impl MessageEvent {
            /// Every event, for documents.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Whom it concerns.
            pub fn audience(self) -> Audience {
                match self { $(Self::$name => Audience::$audience,)+ }
            }

            /// When it is told.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc),+).trim_ascii(),)+ }
            }
        }
    };
}

events! {
    /// A plan waits for its approvals.
    ApprovalNeeded: Approvers,
    /// A DeletionRequest was refused, by a gate or by a person.
    RequestRefused: Operators,
    /// Somebody approved a DeletionRequest.
    RequestApproved: Operators,
    /// Everything of a DeletionRequest is held; its window has begun.
    HoldBegan: Operators,
    /// A DeletionRequest ended before its time: cancelled by a person or an alert, or expired.
    RequestCancelled: Operators,
    /// A wave of a purge has gone.
    WavePurged: Operators,
    /// The guard is not in force; and again when it is.
    GuardMissing: Operators,
    /// The last run of a RestoreDrill failed, or one is overdue; and again when one succeeded.
    DrillFailing: Operators,
    /// Sites are not backed up as their schedules say; and again when all are.
    BackupsFailing: Operators,
    /// Another Notifier cannot deliver its messages; and again when it can.
    DeliveryFailing: Operators,
    /// The site is held and will be deleted.
    DeletionScheduled: Tenants,
    /// The deletion comes close: a quarter of the window is left, or a day.
    DeletionReminder: Tenants,
    /// The site stays after all.
    DeletionCancelled: Tenants,
    /// The site was deleted.
    SitePurged: Tenants,
    /// The site is being restored.
    RestoreBegan: Tenants,
    /// How the restore of the site stands, at a fixed pace.
    RestoreUpdate: Tenants,
    /// The estimate of the restore moved by more than a tenth and five minutes.
    EstimateChanged: Tenants,
    /// The site is back, every object read back and compared.
    SiteRestored: Tenants,
    /// The backups of one or more Sites are overdue. Sent again when that is resolved.
    BackupsOverdue: Operators,
    /// Sites have no backup schedule. Sent again only if more Sites have none.
    BackupsUnscheduled: Operators,
    /// A backup has lost much of what its predecessor contained. Sent again when that is resolved.
    LossDetected: Operators,
}

impl fmt::Display for MessageEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// A mail server, and from whom to whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Email {
    /// Name of the mail server, for which its certificate must be. Example: `smtp.example.com`.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[^\s/@]+$"))]
    pub host: String,
    /// Its port. Default 465, and 587 with `startTls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,
    /// Whether the connection begins without TLS and changes to it (STARTTLS). Nothing is sent before.
    /// Default false: TLS from the start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start_tls: bool,
    /// From whom the messages are. Example: `Example Status <status@example.com>`.
    #[schemars(length(min = 3, max = 320))]
    pub from: String,
    /// Who is told; of `Tenants` their Sites say it. Example: `["oncall@example.com"]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 3, max = 320)))]
    pub to: Vec<String>,
}

/// An incoming webhook of Slack. Its URL is a secret, and so in the Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Slack {}

/// A receiver of CloudEvents 1.0 (HTTP, structured mode), signed as Standard Webhooks has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CloudEvents {
    /// Where events are posted. Of `Tenants` absent: each at the webhook in their Site; or one receiver for
    /// all of them, which is told the contacts. Example: `https://events.example.com/reprieve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[^\s/?#@]+([/?]\S*)?$"))]
    pub url: Option<String>,
    /// The `source` of the events: which cluster they are of. Default `reprieve`.
    #[serde(default = "CloudEvents::default_source")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[!-~]+$"))]
    pub source: String,
}

impl CloudEvents {
    fn default_source() -> String {
        "reprieve".to_owned()
    }
}

/// How often, how fast, and when not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Delivery {
    /// The least time between two messages to one recipient, in seconds; what comes meanwhile goes together
    /// in the next one. Events over HTTP go at once. Default 60.
    #[schemars(range(min = 0, max = 86400))]
    pub min_interval_seconds: i64,
    /// The most messages in a minute, over all recipients. Default 600.
    #[schemars(range(min = 1, max = 60000))]
    pub max_per_minute: i64,
    /// How often tenants are told how the restore of their site stands, news or not, in seconds. Default 1800.
    #[schemars(range(min = 10, max = 86400))]
    pub update_every_seconds: i64,
    /// For how long a message is tried again, in seconds; then it is given up, and told. Default 86400.
    #[schemars(range(min = 10, max = 2592000))]
    pub give_up_after_seconds: i64,
    /// When nobody is to be disturbed. What is still so at the end is told then; what would come too late
    /// for the reader, at once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub quiet_times: Vec<QuietTime>,
    /// Networks that webhooks of tenants may lead to although they are not public, as CIDR; there, plain HTTP
    /// is taken too. Default: none, so that nobody reaches what only the operator can. Example:
    /// `["10.20.0.0/16"]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 3, max = 64)))]
    pub allowed_networks: Vec<String>,
}

impl Default for Delivery {
    fn default() -> Self {
        Self {
            min_interval_seconds: 60,
            max_per_minute: 600,
            update_every_seconds: 1800,
            give_up_after_seconds: 86_400,
            quiet_times: vec![],
            allowed_networks: vec![],
        }
    }
}

/// A time of each day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuietTime {
    /// When it begins. Example: `22:00`.
    #[schemars(regex(pattern = r"^([01]\d|2[0-3]):[0-5]\d$"))]
    pub start: String,
    /// When it ends: of the next day, where that is earlier. Example: `07:00`.
    #[schemars(regex(pattern = r"^([01]\d|2[0-3]):[0-5]\d$"))]
    pub end: String,
    /// The IANA time zone of both, where the recipient has none. Default `Etc/UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
}

/// The text for an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MessageTemplate {
    /// The event.
    pub event: MessageEvent,
    /// For contacts of this language, as BCP 47 has it. Absent: for all who have no other. Example: `de`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 35))]
    pub language: Option<String>,
    /// The subject, as a template of Jinja. Example: `{{ site }} is back`.
    #[schemars(length(min = 1, max = 1024))]
    pub subject: String,
    /// The text, as a template of Jinja. It is plain text: what a tenant wrote stays what it is.
    #[schemars(length(min = 1, max = 16384))]
    pub body: String,
}

/// What is known of a Notifier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NotifierStatus {
    /// The generation of the spec that this status was made from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions, one of each type: `Ready` says whether messages arrive, and with whom they do not.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// When a message was delivered last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_delivery_time: Option<Time>,
    /// Messages that are due and not delivered yet.
    #[serde(default)]
    pub waiting: i64,
    /// The first 20 recipients who cannot be reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20))]
    pub unreachable: Vec<Unreachable>,
    /// The value of the annotation `reprieve.dev/test` for which a test message was delivered last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_test: Option<String>,
}

/// A recipient who cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Unreachable {
    /// The address; of a webhook without what may be a secret in it.
    pub recipient: String,
    /// Since when.
    pub since_time: Time,
    /// Why, in words.
    pub message: String,
    /// Whether the message was given up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
}
