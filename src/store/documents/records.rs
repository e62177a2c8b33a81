//! Records of Sites and Apps whose deletion bypassed the guard. The operator recreates them from
//! these records after it removes their finalizer. Each record is written once and read back
//! immediately.

use bytes::Bytes;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cluster::objects::digest::digest_of;
use crate::kinds::{NamespaceRef, TargetKind, Time};
use crate::store::archive::format::Signature;
use crate::store::backend::Store;
use crate::store::crypto::encryption::Fault;
use crate::store::error::{Damage, StoreError};
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/record/v1";

/// A Site or App as it was when its finalizer was removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub format: String,
    pub kind: TargetKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    pub uid: String,
    /// Numbers the records of this UID from 1, because an entity can change while its deletion is
    /// blocked. The highest number applies.
    pub number: u32,
    pub time: Time,
    /// The namespaces of a Site, or the namespace of an App.
    pub namespaces: Vec<NamespaceRef>,
    pub object: Value,
    pub status: Value,
    #[serde(default)]
    pub managed_fields: Vec<Value>,
}

impl Record {
    /// Whether both records describe the same entity in the same state.
    pub fn has_same_content(&self, other: &Self) -> bool {
        let content = |r: &Self| (r.uid.clone(), r.object.clone(), r.status.clone());
        content(self) == content(other) && self.namespaces == other.namespaces
    }

    /// Serializes the record and its digest as one line of JSON.
    pub fn seal(&self) -> String {
        let record = json!(self);
        json!({ "digest": digest_of(record.to_string().as_bytes()), "record": record }).to_string()
    }

    /// Parses a sealed record and verifies its digest and format.
    pub fn unseal(text: &[u8]) -> Result<Self, String> {
        let sealed: Value = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        if sealed["digest"] != digest_of(sealed["record"].to_string().as_bytes()) {
            return Err("its digest does not match".to_owned());
        }
        let record: Self =
            serde_json::from_value(sealed["record"].clone()).map_err(|error| error.to_string())?;
        if record.format == FORMAT {
            Ok(record)
        } else {
            Err(format!(
                "it has the unsupported format {:?}; this version reads {FORMAT:?}",
                record.format
            ))
        }
    }
}

fn statement(record: &Value) -> Vec<u8> {
    format!("reprieve.dev/record-signature/v1\n{record}").into_bytes()
}

fn corrupt(error: serde_json::Error) -> Damage {
    Damage::Corrupt(error.to_string())
}

fn closed_statement(uid: &str) -> Vec<u8> {
    format!("reprieve.dev/record-closed-signature/v1\n{uid}").into_bytes()
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Records {
    /// The newest record of each UID that is not closed.
    pub open: Vec<Record>,
    pub closed: Vec<String>,
}

impl Store {
    /// Writes a record unless it exists, and reads it back. A different record with the same number
    /// is an error, after which the caller must read the records again.
    pub async fn put_record(&self, record: &Record) -> Result<(), StoreError> {
        let path = Path::from(layout::record(&record.uid, record.number));
        self.create(&path, self.seal(record)?).await?;
        let stored = match self.get(&path).await? {
            Some(bytes) => self.unseal(&path, bytes).await?.ok(),
            None => None,
        };
        if stored.as_ref() == Some(record) {
            return Ok(());
        }
        Err(self.write_error(format!("a different record already exists at {path}")))
    }

    /// Encodes a record for the store: one line of JSON with a digest, signed and encrypted like an
    /// archive.
    fn seal(&self, record: &Record) -> Result<Bytes, StoreError> {
        let mut sealed: Value =
            serde_json::from_str(&record.seal()).expect("a sealed record is valid JSON");
        let statement = statement(&sealed["record"]);
        self.keys.sign_into(&mut sealed, &statement);
        let sealed = self.encryption.seal(sealed.to_string().as_bytes());
        sealed.map_err(|error| self.write_error(error))
    }

    /// Decodes the record in the file at this path, or returns the reason why it is invalid.
    async fn unseal(
        &self,
        path: &Path,
        bytes: Bytes,
    ) -> Result<Result<Record, Damage>, StoreError> {
        let text = match self.encryption.unseal(bytes).await {
            Ok(text) => text,
            Err(Fault::Store(error)) => return Err(self.unreadable(error)),
            Err(Fault::Damage(damage)) => return Ok(Err(damage)),
        };
        self.parse_signed(path.as_ref(), &text, |store| store.record_in(&text)).await
    }

    pub(in crate::store) fn record_in(&self, text: &[u8]) -> Result<Record, Damage> {
        let sealed: Value = serde_json::from_slice(text).map_err(corrupt)?;
        self.check_signature(&sealed, &statement(&sealed["record"]))?;
        Record::unseal(text).map_err(Damage::Corrupt)
    }

    /// Checks the field `signature` against this statement.
    fn check_signature(&self, sealed: &Value, statement: &[u8]) -> Result<(), Damage> {
        let signature = Option::<Signature>::deserialize(&sealed["signature"]).map_err(corrupt)?;
        self.keys.check(statement, signature.as_ref())
    }

    /// Checks that this text closes the records whose UID is encoded as `segment`.
    pub(in crate::store) fn check_closing(&self, segment: &str, text: &[u8]) -> Result<(), Damage> {
        let closed: Value = serde_json::from_slice(text).map_err(corrupt)?;
        // Files from before signing was introduced contain no UID.
        let uid = closed["uid"].as_str().unwrap_or(segment);
        if layout::segment(uid) != segment {
            return Err(Damage::Misplaced(format!("the records of {uid}")));
        }
        self.check_signature(&closed, &closed_statement(uid))
    }

    /// Closes the records of this UID, after the entity has been recreated.
    pub async fn close_record(&self, uid: &str) -> Result<(), StoreError> {
        let mut closed = json!({ "uid": uid });
        self.keys.sign_into(&mut closed, &closed_statement(uid));
        let bytes = Bytes::from(format!("{closed}\n"));
        self.create(&Path::from(layout::record_closed(uid)), bytes).await
    }

    /// Whether this file validly closes the records of a UID. The signature check prevents an
    /// attacker with write access to the store from hiding records.
    async fn closes(&self, path: &Path, segment: &str) -> Result<bool, StoreError> {
        let Some(bytes) = self.get(path).await? else { return Ok(false) };
        let check = |store: &Self| store.check_closing(segment, &bytes);
        match self.parse_signed(path.as_ref(), &bytes, check).await? {
            Ok(()) => Ok(true),
            Err(damage) => {
                let why = format!("it {damage}");
                tracing::error!(file = %path, why, "ignoring an invalid file that would close records");
                Ok(false)
            }
        }
    }

    /// Returns the open records and the closed UIDs. A damaged record is logged and skipped,
    /// because the Site's namespaces hold a second copy.
    pub async fn records(&self) -> Result<Records, StoreError> {
        let mut files = self.list(layout::RECORDS).await?;
        files.retain(|file| !file.location.as_ref().ends_with(layout::SIGNATURE_SUFFIX));
        let closed_name =
            |path: &Path| path.filename()?.strip_suffix(layout::CLOSED_SUFFIX).map(str::to_owned);
        let mut closed: Vec<String> = vec![];
        for file in &files {
            if let Some(segment) = closed_name(&file.location)
                && self.closes(&file.location, &segment).await?
            {
                closed.push(segment);
            }
        }
        let mut open: Vec<Record> = vec![];
        for file in files {
            let name = file.location.filename().unwrap_or_default();
            let segment = name.split('.').next().unwrap_or_default();
            if closed.iter().any(|c| c == segment) {
                continue;
            }
            let Some(bytes) = self.get(&file.location).await? else { continue };
            match self.unseal(&file.location, bytes).await? {
                Ok(record) => match open.iter_mut().find(|r| r.uid == record.uid) {
                    Some(other) if other.number < record.number => *other = record,
                    Some(_) => {}
                    None => open.push(record),
                },
                Err(damage) => {
                    let why = format!("it {damage}");
                    tracing::error!(file = %file.location, why, "skipping a damaged record");
                }
            }
        }
        Ok(Records { open, closed })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::{ObjectStoreExt as _, PutPayload};

    use super::*;
    use crate::store::fixtures::{key_file, memory, signed_by};

    fn record(uid: &str, number: u32, tenant: &str) -> Record {
        Record {
            format: FORMAT.to_owned(),
            kind: TargetKind::Site,
            namespace: None,
            name: "acme".to_owned(),
            uid: uid.to_owned(),
            number,
            time: serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap(),
            namespaces: vec![NamespaceRef { name: "acme".into(), uid: "n1".into() }],
            object: json!({ "spec": { "tenant": { "name": tenant } } }),
            status: json!({}),
            managed_fields: vec![],
        }
    }

    #[tokio::test]
    async fn returns_the_newest_open_record() {
        let store = memory();
        store.put_record(&record("u1", 1, "Acme")).await.unwrap();
        store.put_record(&record("u1", 2, "Acme Corp")).await.unwrap();
        store.put_record(&record("u2", 1, "Bolt")).await.unwrap();
        store.close_record("u2").await.unwrap();
        store.close_record("u2").await.unwrap();
        let all = store.records().await.unwrap();
        assert_eq!(all.open, [record("u1", 2, "Acme Corp")]);
        assert_eq!(all.closed, ["u2"]);
    }

    #[tokio::test]
    async fn never_overwrites_a_record() {
        let store = memory();
        store.put_record(&record("u1", 1, "Acme")).await.unwrap();
        store
            .put_record(&record("u1", 1, "Acme"))
            .await
            .expect("writing the same record is idempotent");
        let error = store.put_record(&record("u1", 1, "Other")).await.unwrap_err();
        assert!(error.to_string().contains(&layout::record("u1", 1)), "{error}");
        assert_eq!(store.records().await.unwrap().open, [record("u1", 1, "Acme")]);
    }

    #[tokio::test]
    async fn skips_a_damaged_record() {
        let store = memory();
        let text = store.seal(&record("u1", 1, "Acme")).unwrap();
        let text = String::from_utf8(text.to_vec()).unwrap().replace("Acme", "Evil");
        let path = Path::from(layout::record("u1", 1));
        store.objects.put(&path, PutPayload::from(text)).await.unwrap();
        assert_eq!(store.records().await.unwrap().open, []);
    }

    #[tokio::test]
    async fn records_are_signed_and_encrypted() {
        let keyless = memory();
        let with = |signing: &str, identity: bool| {
            let mut encryption = crate::store::Encryption::default();
            if identity {
                let file = key_file("test-age-identity.txt");
                let text = std::fs::read_to_string(&file).unwrap();
                let public = text.lines().find_map(|l| l.strip_prefix("# public key: ")).unwrap();
                encryption.load_identities(&file).unwrap();
                encryption.encrypt_to(public).unwrap();
            }
            Store { encryption: Arc::new(encryption), ..signed_by(signing, &keyless) }
        };
        let ours = with("signing", true);
        ours.put_record(&record("u1", 1, "Acme")).await.unwrap();
        ours.put_record(&record("u1", 1, "Acme"))
            .await
            .expect("writing the same record is idempotent");
        assert_eq!(ours.records().await.unwrap().open, [record("u1", 1, "Acme")]);
        let path = Path::from(layout::record("u1", 1));
        let bytes = keyless.get(&path).await.unwrap().unwrap();
        assert!(
            !bytes.windows(4).any(|bytes| bytes == b"Acme"),
            "the record is stored in cleartext"
        );
        // The record is rejected without the age identity or with another signing key.
        for store in [with("signing", false), with("other", true)] {
            assert_eq!(store.records().await.unwrap().open, []);
        }
        // An attacker with only write access can neither close nor create a record.
        keyless.close_record("u1").await.unwrap();
        keyless.put_record(&record("u2", 1, "Evil")).await.unwrap();
        assert_eq!(ours.records().await.unwrap().open, [record("u1", 1, "Acme")]);
        assert_eq!(keyless.records().await.unwrap().open, [record("u2", 1, "Evil")]);
        let closed = Path::from(layout::record_closed("u1"));
        keyless.objects.delete(&closed).await.unwrap();
        ours.close_record("u1").await.unwrap();
        assert_eq!(ours.records().await.unwrap().closed, ["u1"]);
        // A valid closing file cannot be reused for another UID.
        let text = keyless.get(&closed).await.unwrap().unwrap();
        ours.put_record(&record("u3", 1, "Bolt")).await.unwrap();
        let moved = Path::from(layout::record_closed("u3"));
        keyless.objects.put(&moved, PutPayload::from(text)).await.unwrap();
        assert_eq!(ours.records().await.unwrap().open, [record("u3", 1, "Bolt")]);
    }
}
