//! A site's objects in the form in which a backup stores them.

use serde_json::Value;

use crate::cluster::client::depth::is_too_deep;
use crate::cluster::objects::canonical::{canonical_form, field_owners, without_token};
use crate::cluster::objects::digest::{object_digest, root_digest};
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::CollectError;
use crate::cluster::objects::readiness::ObjectState;

#[derive(Clone, Debug, PartialEq)]
pub struct Collected {
    pub key: ObjectKey,
    pub uid: String,
    pub state: ObjectState,
    pub form: Value,
    pub digest: String,
    /// The `managedFields` entries, if the object is managed with server-side apply.
    pub owners: Option<Vec<Value>>,
}

/// An object in both its archived and its live form.
#[derive(Clone, Debug, PartialEq)]
pub struct FullObject {
    pub object: Collected,
    /// The object as the API server returned it, without any ServiceAccount token.
    pub live: JsonText,
    /// Whether a controller derives it from other objects.
    pub derived: bool,
}

impl Collected {
    pub(super) fn of(live: Value) -> Result<Self, CollectError> {
        let Some(key) = ObjectKey::of(&live) else {
            return Err(CollectError::Nameless(live["kind"].to_string()));
        };
        let uid = live["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let state = ObjectState::of(&live);
        let owners = field_owners(&live);
        let form = canonical_form(live);
        let digest = object_digest(&form);
        Ok(Self { key, uid, state, form, digest, owners })
    }
}

impl FullObject {
    pub(crate) fn of(mut live: Value, derived: bool) -> Result<Self, CollectError> {
        if is_too_deep(&live) {
            return Err(CollectError::TooDeep(Collected::of(live)?.key.displayed()));
        }

        without_token(&mut live);
        let text = JsonText::of(&live);
        Ok(Self { object: Collected::of(live)?, live: text, derived })
    }
}

/// All objects of a site, sorted by key. It is held in memory, so use it only for small sites and
/// tests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Collection {
    pub objects: Vec<Collected>,
}

impl Collection {
    pub fn root_digest(&self) -> String {
        root_digest(self.objects.iter().map(|o| (&o.key, o.digest.as_str())))
    }
}
