//! The delivery history of notifications. It prevents duplicate and missed messages across operator
//! restarts.

use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::Documents;
use crate::kinds::{Contact, MessageEvent, Time};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/messages/v1";

/// The messages that one Notifier sent to one recipient about one topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeliveryRecord {
    pub format: String,
    pub notifier: String,
    /// The topic: the UID of a DeletionRequest or Restore, plus the site if the topic is about one.
    pub matter: String,
    /// The recipient's address.
    pub to: String,
    pub contact: Contact,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<DeliveredSite>,
    /// The total number of messages.
    pub count: u32,
    /// The most recent messages, oldest first.
    pub messages: Vec<DeliveredMessage>,
}

/// The site that a topic is about, as it was when the message was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeliveredSite {
    pub name: String,
    pub id: String,
    pub tenant: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeliveredMessage {
    pub event: MessageEvent,
    /// Distinguishes messages of the same event, for example by approver or wave number.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    pub time: Time,
    /// The estimate that the message contained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate: Option<Time>,
    /// The reason why delivery was abandoned. Unset if the message was delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up: Option<String>,
}

impl DeliveryRecord {
    fn location(&self) -> String {
        layout::delivery_record(&self.matter, &self.notifier, &self.to)
    }
}

impl Store {
    pub async fn record_delivery(&self, record: &DeliveryRecord) -> Result<(), StoreError> {
        self.overwrite_document(&record.location(), record).await
    }

    pub async fn deliveries(&self) -> Result<Documents<DeliveryRecord>, StoreError> {
        self.documents(layout::MESSAGES).await
    }

    /// Deletes an old delivery record, because it contains personal addresses.
    pub async fn delete_delivery(&self, record: &DeliveryRecord) -> Result<(), StoreError> {
        self.delete_if_exists(&Path::from(record.location())).await
    }
}
