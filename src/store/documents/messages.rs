//! What each recipient was told about each matter: so that nobody is told twice, and nobody is forgotten,
//! whenever the operator ends.

use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::Documents;
use crate::api::{Contact, MessageEvent, Time};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/messages/v1";

/// What one recipient was told about one matter by one Notifier.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Told {
    pub format: String,
    pub notifier: String,
    /// What it is about: the UID of a request or a Restore, with the site where it is of one.
    pub matter: String,
    /// The address.
    pub to: String,
    pub contact: Contact,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<ToldSite>,
    /// How many messages there were.
    pub count: u32,
    /// The last of them, in their order.
    pub messages: Vec<ToldMessage>,
}

/// The site that it is about, as it was when it was told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ToldSite {
    pub name: String,
    pub id: String,
    pub tenant: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ToldMessage {
    pub event: MessageEvent,
    /// What tells it from others of the same event: an approval's user, the number of a wave.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    pub time: Time,
    /// The estimate that was told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate: Option<Time>,
    /// Why it was given up. Absent: it was delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up: Option<String>,
}

impl Told {
    fn place(&self) -> String {
        layout::told(&self.matter, &self.notifier, &self.to)
    }
}

impl Store {
    pub async fn note_told(&self, told: &Told) -> Result<(), StoreError> {
        self.put_over(&told.place(), told).await
    }

    pub async fn told(&self) -> Result<Documents<Told>, StoreError> {
        self.documents(layout::TOLD).await
    }

    /// Forgets what was told long ago: it holds the addresses of people.
    pub async fn forget_told(&self, told: &Told) -> Result<(), StoreError> {
        self.delete_if_there(&Path::from(told.place())).await
    }
}
