//! The record of legal holds, so that they survive the loss of the cluster.
//!
//! Placing and lifting each add a numbered document, and the highest number applies. Nothing is
//! overwritten or deleted, so the record also works under object lock.

use serde::{Deserialize, Serialize};

use super::Documents;
use crate::kinds::format::quoted;
use crate::kinds::{Site, Time};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

const FORMAT: &str = "reprieve.dev/legal-hold/v1";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HoldRecord {
    format: String,
    pub id: String,
    pub site: String,
    pub number: u32,
    pub time: Time,
    /// The reason for the hold. `None` if this record lifts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Until when the data stays preserved, if the hold was omitted and not lifted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until: Option<Time>,
}

impl HoldRecord {
    /// Returns the record that follows `last`.
    pub fn after(
        last: Option<&Self>,
        id: &str,
        site: &str,
        reason: Option<&str>,
        time: Time,
    ) -> Self {
        Self {
            format: FORMAT.to_owned(),
            id: id.to_owned(),
            site: site.to_owned(),
            number: last.map_or(1, |last| last.number.saturating_add(1)),
            // A lift names its record by this time.
            time: last.map_or(time, |last| time.max(last.time.plus_seconds(1))),
            reason: reason.map(str::to_owned),
            keep_until: None,
        }
    }

    pub fn preserves(&self, now: Time) -> bool {
        self.reason.is_some() || self.keep_until > Some(now)
    }
}

impl Store {
    /// Adds a record. Returns the stored one, which differs if its number was taken.
    pub async fn record_legal_hold(&self, record: &HoldRecord) -> Result<HoldRecord, StoreError> {
        let location = format!("{}/{:010}.json", layout::legal_holds_of(&record.id), record.number);
        self.put_once(&location, record).await
    }

    /// Reads all records. Those of one ID are in order, oldest first.
    pub async fn legal_holds(&self) -> Result<Documents<HoldRecord>, StoreError> {
        self.documents(layout::LEGAL_HOLDS).await
    }

    /// Reads the record that applies to an ID. Fails if a record is unreadable, because it may be a hold.
    pub async fn last_hold_record(&self, id: &str) -> Result<Option<HoldRecord>, StoreError> {
        self.last_hold_in(&layout::legal_holds_of(id)).await
    }

    /// Whether a legal hold keeps the data of the ID with this directory. `site` has that ID, and its hold may not be recorded yet.
    pub async fn is_preserved(
        &self,
        directory: &str,
        site: Option<&Site>,
        now: Time,
    ) -> Result<bool, StoreError> {
        let last =
            self.last_hold_in(&directory.replacen(layout::SITES, layout::LEGAL_HOLDS, 1)).await?;
        Ok(last.is_some_and(|it| it.preserves(now))
            || site.is_some_and(|it| it.spec.legal_hold.is_some()))
    }

    async fn last_hold_in(&self, directory: &str) -> Result<Option<HoldRecord>, StoreError> {
        Ok(self.documents(directory).await?.complete()?.pop())
    }

    /// Describes the legal hold on an ID, if there is one.
    pub async fn legal_hold(&self, id: &str) -> Result<Option<String>, StoreError> {
        Ok(self.last_hold_record(id).await?.and_then(|record| {
            let reason = quoted(&record.reason?, 200);
            Some(format!("the ID {id} is under a legal hold since {} ({reason})", record.time))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fixtures::{header, memory, signed_by};

    #[tokio::test]
    async fn the_last_record_applies_and_a_forged_one_lifts_nothing() {
        let keyless = memory();
        let store = signed_by("signing", &keyless);
        let mut last = None;
        // More than nine records, because the order must be numeric.
        for round in 0..11 {
            let reason = (round % 2 == 0).then_some("case 1");
            let record = HoldRecord::after(last.as_ref(), "s-1", "acme", reason, header().time);
            last = Some(store.record_legal_hold(&record).await.unwrap());
            assert_eq!(store.legal_hold("s-1").await.unwrap().is_some(), reason.is_some());
        }
        assert_eq!(store.legal_hold("s-2").await.unwrap(), None);
        let lift = HoldRecord::after(last.as_ref(), "s-1", "acme", None, header().time);
        keyless.record_legal_hold(&lift).await.unwrap();
        assert!(store.legal_hold("s-1").await.is_err());
    }
}
