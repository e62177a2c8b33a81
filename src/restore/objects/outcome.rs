//! Defines the outcomes of writing one object, and classifies API errors.

use serde::Deserialize;
use serde_json::{Value, json};

use super::diff::{is_unfinished, lacks_managed_fields};
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::group_of;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::pages::CollectError;
use crate::cluster::{Error, describe};
use crate::kinds::{Reason, names};
use crate::restore::archive::{Item, app_id};
use crate::restore::volume::facts::Stop;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveObject {
    pub uid: String,
    pub resource_version: String,
    /// Whether the owner references, if any, still have to be set.
    pub lacks_owners: bool,
    /// Whether the `managedFields`, if any, still have to be restored.
    pub lacks_fields: bool,
    /// Whether the object is waiting for its second phase.
    pub unfinished: bool,
    /// The value of the site label.
    pub site: Option<String>,
    pub id: Option<Box<str>>,
}

impl LiveObject {
    /// Objects that the operator created at or after `since` belong to this restore.
    pub fn of(live: &Value, item: &Item, since: &str) -> Self {
        let metadata = &live["metadata"];
        let text = |field: &str| metadata[field].as_str().unwrap_or_default().to_owned();
        let form = canonical_form(json!({
            "metadata": { "ownerReferences": metadata["ownerReferences"] },
        }));
        let owners = form["metadata"]["ownerReferences"].as_array();
        // Nothing else would unpause a custom resource that a cancelled Restore has created.
        let paused_since = if can_be_marked(group_of(live)) { "" } else { since };
        Self {
            uid: text("uid"),
            resource_version: text("resourceVersion"),
            lacks_owners: owners.map_or(&[][..], Vec::as_slice) != item.owners,
            lacks_fields: created_by_us(live, since) && lacks_managed_fields(live),
            unfinished: created_by_us(live, paused_since) && is_unfinished(live),
            site: metadata["labels"][names::LABEL_SITE].as_str().map(str::to_owned),
            id: app_id(live),
        }
    }
}

#[derive(Debug, Deserialize)]
pub struct WriteResponse {
    pub metadata: ResponseMetadata,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResponseMetadata {
    pub uid: String,
    /// Empty for an object that a dry run would create.
    #[serde(default)]
    pub resource_version: String,
}

impl WriteResponse {
    pub fn into_live_object(self) -> LiveObject {
        LiveObject {
            uid: self.metadata.uid,
            resource_version: self.metadata.resource_version,
            lacks_owners: true,
            lacks_fields: true,
            unfinished: false,
            site: None,
            id: None,
        }
    }
}

/// The outcome of a write that did not fail.
#[derive(Debug)]
pub enum WriteOutcome {
    /// The object exists and matches the backup.
    Matches(LiveObject),
    /// The object exists, with a difference to report.
    Differs(LiveObject, Reason, String),
    /// A different object exists and is left unchanged. Holds the differences.
    Conflict(LiveObject, String),
    /// A different object exists and is accepted as it is.
    Accepted(LiveObject, Reason, String),
    /// The object is deliberately not restored.
    LeftOut(Reason, String),
}

#[derive(Debug)]
pub enum WriteError {
    Failed(Reason, String),
    /// A transient problem, such as an unavailable API server or an object that is being deleted.
    Retry(Reason, String),
}

pub type Written = Result<WriteOutcome, WriteError>;

impl WriteError {
    /// Classifies an error from creating an object. For a follow-up request, `part` describes what
    /// failed.
    pub fn of(part: Option<&str>, error: &kube::Error) -> Self {
        let why = describe(error);
        match (is_transient(error), part) {
            (true, Some(_)) => Self::Retry(Reason::Progressing, why),
            (true, None) => Self::not_created(error),
            (false, Some(part)) => Self::Failed(Reason::CreateFailed, format!("{part}: {why}")),
            (false, None) => Self::Failed(Reason::CreateFailed, why),
        }
    }

    /// Marks webhook errors as `CreateFailed`, because the webhook may run in the site that is
    /// being restored. See `site/create/policy.rs`.
    pub fn not_created(error: &kube::Error) -> Self {
        let webhook =
            matches!(error, kube::Error::Api(status) if status.message.contains("webhook"));
        let reason = if webhook { Reason::CreateFailed } else { Reason::Progressing };
        Self::Retry(reason, describe(error))
    }

    pub fn just_deleted() -> Self {
        Self::Retry(Reason::Progressing, "the object was deleted during the request".to_owned())
    }
}

impl From<kube::Error> for WriteError {
    fn from(error: kube::Error) -> Self {
        Self::Retry(Reason::Progressing, describe(&error))
    }
}

impl From<Error> for WriteError {
    fn from(error: Error) -> Self {
        Self::Retry(Reason::Progressing, error.to_string())
    }
}

impl From<Stop> for WriteError {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Wait(reason, why) => Self::Retry(reason, why),
            Stop::Failed(reason, why) => Self::Failed(reason, why),
        }
    }
}

impl From<CollectError> for WriteError {
    fn from(error: CollectError) -> Self {
        Self::Retry(Reason::Progressing, error.to_string())
    }
}

pub fn is_transient(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => {
            // 404 on a create means that the namespace was deleted. A 409 other than "already
            // exists", or a 403 that says so, means that it is terminating. A missing permission is
            // retried too: a new API server has not loaded its roles yet, and an administrator can
            // grant the permission that the status names.
            let mentions = |text: &str| status.message.contains(text);
            // A new quota rejects all requests until its usage has been computed.
            let transient = mentions("because it is being terminated")
                || mentions("status unknown for quota")
                || (mentions("is forbidden: User ") && mentions(" cannot "));
            matches!(status.code, 404 | 408 | 409 | 429)
                // etcd reports an oversized object as a 500, but a retry cannot succeed.
                || (status.code >= 500 && !mentions("request is too large"))
                || (status.code == 403 && transient)
        }
        // No response, or an invalid one.
        _ => true,
    }
}
