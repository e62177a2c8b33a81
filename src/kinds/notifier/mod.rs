//! The Notifier kind, which sends notifications to one audience through one channel.

pub mod contact;

use std::fmt;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kinds::condition::Condition;
use crate::kinds::nullable;
use crate::kinds::references::ObjectRef;
use crate::kinds::time::Time;

/// The audience, channel and delivery settings. Set exactly one of `email`, `slack` and
/// `cloudEvents`.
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
    doc = "Sends notifications to operators, approvers or tenants through one channel: e-mail, \
         Slack, or CloudEvents over HTTP.",
    printcolumn(
        name = "Audience",
        type_ = "string",
        json_path = ".spec.audience",
        description = "The recipients of the notifications"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether messages can be delivered"
    ),
    printcolumn(
        name = "Waiting",
        type_ = "integer",
        json_path = ".status.waiting",
        description = "Messages that are due but not yet delivered"
    ),
    printcolumn(
        name = "Last Delivery",
        type_ = "date",
        json_path = ".status.lastDeliveryTime",
        description = "Time since the last delivery"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        description = "Message of the Ready condition",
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
    validation = Rule::new("[has(self.email), has(self.slack), has(self.cloudEvents)].filter(is, is).size() == 1").message("set exactly one of email, slack and cloudEvents; for Slack, set `slack: {}` and put the \
         URL in the Secret"),
    validation = Rule::new("!has(self.slack) || self.audience != 'Tenants'").message("audience Tenants requires email or cloudEvents, because a Slack channel would be shared \
         by all tenants"),
    validation = Rule::new("!has(self.email) || self.audience == 'Tenants' || has(self.email.to) && self.email.to.size() > 0").message("email.to is required unless audience is Tenants"),
    validation = Rule::new("!has(self.email) || self.audience != 'Tenants' || !has(self.email.to) || self.email.to.size() == 0").message("email.to must be empty for audience Tenants, whose addresses come from their Sites"),
    validation = Rule::new("!has(self.cloudEvents) || self.audience == 'Tenants' || has(self.cloudEvents.url)").message("cloudEvents.url is required unless audience is Tenants"),
    validation = Rule::new("has(self.email) || has(self.secretRef)").message("secretRef is required for slack (the webhook URL) and cloudEvents (the signing key)"),
    validation = Rule::new("!has(self.events) || self.events.all(e, e in (self.audience == 'Approvers' ? ['ApprovalNeeded'] : self.audience == 'Operators' ? ['RequestRefused', 'RequestApproved', 'HoldBegan', 'RequestCancelled', 'WavePurged', 'GuardMissing', 'DrillFailing', 'BackupsFailing', 'DeliveryFailing', 'BackupsOverdue', 'BackupsUnscheduled', 'LossDetected', 'BreakerTripped'] : ['DeletionScheduled', 'DeletionReminder', 'DeletionCancelled', 'SitePurged', 'RestoreBegan', 'RestoreUpdate', 'EstimateChanged', 'SiteRestored', 'AppDeletionScheduled', 'AppDeletionReminder', 'AppDeletionCancelled', 'AppPurged']))").message("events contains an event for a different audience")
)]
pub struct NotifierSpec {
    /// The recipients. `Operators` get the progress of requests and operational problems.
    /// `Approvers` get plans that need approval. `Tenants` get the events of their own site, at the
    /// contacts in that Site.
    pub audience: Audience,
    /// The events to send. Defaults to all events of the audience.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "set"))]
    pub events: Vec<MessageEvent>,
    /// Sends e-mail over SMTP with TLS.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub email: Option<Email>,
    /// Posts to a Slack incoming webhook.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub slack: Option<Slack>,
    /// Posts signed CloudEvents over HTTP.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub cloud_events: Option<CloudEvents>,
    /// A Secret in the operator's namespace. Its type must be `reprieve.dev/notifier`. It contains
    /// `username` and `password` for e-mail, `url` for Slack, or the signing `key` for CloudEvents.
    /// An optional `ca.crt` (PEM) replaces the system's CAs for verifying the server.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub secret_ref: Option<ObjectRef>,
    /// Your company's name and support address, as shown to tenants.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub provider: Option<Provider>,
    /// Rate limits, retries and quiet times.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub delivery: Delivery,
    /// Custom templates that replace the built-in messages.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub templates: Vec<MessageTemplate>,
    /// Pauses all notifications. Those that still apply are sent when you resume.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub suspend: bool,
}

/// The recipients of a Notifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum Audience {
    /// The people who run the platform.
    Operators,
    /// The people who approve deletions.
    Approvers,
    /// The contacts of the affected Site.
    Tenants,
}

macro_rules! events {
    ($($(#[doc = $doc:literal])+ $name:ident: $audience:ident,)+) => {
        /// An event that a Notifier can send.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub enum MessageEvent { $($(#[doc = $doc])+ $name,)+ }

        impl MessageEvent {
            /// All events, for the generated reference.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the audience that receives the event.
            pub fn audience(self) -> Audience {
                match self { $(Self::$name => Audience::$audience,)+ }
            }

            /// Describes when the event is sent.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc),+).trim_ascii(),)+ }
            }
        }
    };
}

events! {
    /// A plan needs approval.
    ApprovalNeeded: Approvers,
    /// A gate refused a DeletionRequest, or an approver rejected it.
    RequestRefused: Operators,
    /// A user approved a DeletionRequest.
    RequestApproved: Operators,
    /// All targets of a DeletionRequest are held, and its retention window has started.
    HoldBegan: Operators,
    /// A DeletionRequest expired, or a user or an alert cancelled it.
    RequestCancelled: Operators,
    /// A wave of a DeletionRequest was purged.
    WavePurged: Operators,
    /// The guard is not enforced. Sent again when that is resolved.
    GuardMissing: Operators,
    /// A RestoreDrill is overdue, or its last run failed. Sent again when that is resolved.
    DrillFailing: Operators,
    /// Scheduled backups are failing. Sent again when that is resolved.
    BackupsFailing: Operators,
    /// A Notifier cannot deliver messages. Sent again when that is resolved.
    DeliveryFailing: Operators,
    /// The site is held and will be deleted.
    DeletionScheduled: Tenants,
    /// A quarter of the retention window or one day remains, whichever is shorter.
    DeletionReminder: Tenants,
    /// The deletion of the site was cancelled.
    DeletionCancelled: Tenants,
    /// The site was deleted.
    SitePurged: Tenants,
    /// The site is being restored.
    RestoreBegan: Tenants,
    /// A periodic update during the restore of the site.
    RestoreUpdate: Tenants,
    /// The restore estimate changed by more than five minutes and a tenth of the remaining time.
    EstimateChanged: Tenants,
    /// The site was restored and verified against the backup.
    SiteRestored: Tenants,
    /// The backups of one or more Sites are overdue. Sent again when that is resolved.
    BackupsOverdue: Operators,
    /// Sites have no backup schedule. Sent again only if more Sites have none.
    BackupsUnscheduled: Operators,
    /// A backup has lost much of what its predecessor contained. Sent again when that is resolved.
    LossDetected: Operators,
    /// The circuit breaker has tripped.
    BreakerTripped: Operators,
    /// An App of the site is held and will be deleted.
    AppDeletionScheduled: Tenants,
    /// Like `DeletionReminder`, for an App.
    AppDeletionReminder: Tenants,
    /// The deletion of an App was cancelled.
    AppDeletionCancelled: Tenants,
    /// An App of the site was deleted.
    AppPurged: Tenants,
}

impl fmt::Display for MessageEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The company that operates the platform. Tenant pages use the provider of the first `Tenants`
/// Notifier, in name order, that sets one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Provider {
    /// The name that signs messages to tenants and appears on their pages. One line of plain text, at
    /// most 100 characters. Example: `Example Cloud`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), regex(pattern = r"^[^\x00-\x20\x7f][^\x00-\x1f\x7f]*$"))]
    pub name: Option<String>,
    /// The address that messages and pages ask tenants to contact. It is also the `Reply-To` of
    /// e-mails. At most 254 characters, without a display name. Example: `support@example.com`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 254),
        regex(pattern = r"^[\w+-]+(\.[\w+-]+)*@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*$")
    )]
    pub support_email: Option<String>,
}

/// The SMTP server, sender and recipients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Email {
    /// The host name of the SMTP server. Its certificate must be valid for this name. Example:
    /// `smtp.example.com`.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[^\s/@]+$"))]
    pub host: String,
    /// The port. Defaults to 465, or to 587 with `startTls`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,
    /// Upgrades a plain connection with STARTTLS before anything is sent. Defaults to false, which
    /// uses implicit TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start_tls: bool,
    /// The sender. Example: `Example Status <status@example.com>`.
    #[schemars(length(min = 3, max = 320))]
    pub from: String,
    /// The recipients. Must be empty for `Tenants`, whose addresses come from their Sites. Example:
    /// `["oncall@example.com"]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 3, max = 320)))]
    pub to: Vec<String>,
}

/// A Slack incoming webhook. Its URL is the `url` key of the Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Slack {}

/// A receiver of CloudEvents 1.0 over HTTP in structured mode, with Standard Webhooks signatures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CloudEvents {
    /// The URL to post events to. It is optional for `Tenants`: if unset, events go to the webhooks
    /// in each Site. If set, tenant events include the Site's contacts. Example:
    /// `https://events.example.com/reprieve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[^\s/?#@]+([/?]\S*)?$"))]
    pub url: Option<String>,
    /// The `source` attribute of the events, which identifies this cluster. Defaults to `reprieve`.
    #[serde(default = "CloudEvents::default_source")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[!-~]+$"))]
    pub source: String,
}

impl CloudEvents {
    fn default_source() -> String {
        "reprieve".to_owned()
    }
}

/// Rate limits, retries and quiet times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Delivery {
    /// The minimum time between two messages to one recipient, in seconds. Notifications in between
    /// are combined into the next message. Does not apply to CloudEvents. Defaults to 60.
    #[schemars(range(min = 0, max = 86400))]
    pub min_interval_seconds: i64,
    /// The maximum number of messages per minute across all recipients. Defaults to 600.
    #[schemars(range(min = 1, max = 60000))]
    pub max_per_minute: i64,
    /// The interval between updates to tenants during a restore, in seconds. Updates are sent even
    /// if nothing has changed. Defaults to 1800.
    #[schemars(range(min = 10, max = 86400))]
    pub update_every_seconds: i64,
    /// How long a message is retried, in seconds. After that, it is given up and reported. Defaults
    /// to 86400.
    #[schemars(range(min = 10, max = 2592000))]
    pub give_up_after_seconds: i64,
    /// Daily periods in which messages are delayed. Those that still apply are sent at the end. A
    /// message whose deadline falls within the period is sent immediately.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub quiet_times: Vec<QuietTime>,
    /// CIDR ranges that tenant webhooks may reach in addition to public addresses. Plain HTTP is
    /// allowed for these ranges. Defaults to none, so that tenants cannot reach internal services
    /// through the operator. Example: `["10.20.0.0/16"]`.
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

/// A daily period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuietTime {
    /// The start time. Example: `22:00`.
    #[schemars(regex(pattern = r"^([01]\d|2[0-3]):[0-5]\d$"))]
    pub start: String,
    /// The end time. If it is earlier than `start`, it is on the next day. Example: `07:00`.
    #[schemars(regex(pattern = r"^([01]\d|2[0-3]):[0-5]\d$"))]
    pub end: String,
    /// The IANA time zone of `start` and `end` for recipients without a time zone. Defaults to
    /// `Etc/UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
}

/// A custom subject and body for one event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MessageTemplate {
    /// The event.
    pub event: MessageEvent,
    /// The BCP 47 language of the contacts that get this template. If unset, it applies to all
    /// contacts without a better match. Example: `de`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 35))]
    pub language: Option<String>,
    /// The subject, as a Jinja template. Example: `Your {{ tenant }} site has been restored`.
    #[schemars(length(min = 1, max = 1024))]
    pub subject: String,
    /// The body, as a Jinja template. The result is sent as plain text.
    #[schemars(length(min = 1, max = 16384))]
    pub body: String,
}

/// The delivery status of a Notifier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NotifierStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions. `Ready` reports whether messages can be delivered, and the cause if they
    /// cannot.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The time of the last successful delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_delivery_time: Option<Time>,
    /// The number of messages that are due but not yet delivered.
    #[serde(default)]
    pub waiting: i64,
    /// The first 20 unreachable recipients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20))]
    pub unreachable: Vec<Unreachable>,
    /// The value of the `reprieve.dev/test` annotation for which a test message was last attempted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_test: Option<String>,
}

/// An unreachable recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Unreachable {
    /// The address. A webhook URL is reduced to its origin, because it may contain a secret.
    pub recipient: String,
    /// The time of the first failure.
    pub since_time: Time,
    /// The last error.
    pub message: String,
    /// Whether the operator has stopped retrying the message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
}
