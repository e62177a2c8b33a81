//! The line types of the archive format. `docs/internals/file-formats.md` specifies it in full.
//!
//! An archive is one checksummed zstd frame of JSON lines:
//! ```text
//! {"header":{"format":"reprieve.dev/archive/v2","backup":…,"site":{"name","uid","id"},"time":…}}
//! {"object":{"key":"Deployment.apps/acme/web","state":"Ready","object":{…},"owners":[…],"live":{…}}}
//! …
//! {"manifest":{"count":…,"bytes":…,"contentDigest":"sha256:…","rootDigest":"sha256:…","signature":{…}}}
//! ```
//!
//! - `object` is the archived form of the object, and `live` is the object as the API server
//!   returned it.
//! - `rootDigest` covers the sorted keys and digests of the site's objects, except derived ones.
//!   Equal content therefore has an equal root digest.
//! - `contentDigest` covers every byte before the manifest.
//! - The signature covers both digests and the header.
//!
//! Objects appear in restore order, except in archives from older versions. Readers ignore unknown
//! fields, so adding a field needs no new format version.
//!
//! Version 3 is used for an unchanged site. A single line,
//! `{"reference":{"location":…,"contentDigest":…}}`, replaces the objects and names the archive
//! that contains them.
//!
//! Version 1 has neither `live` nor derived objects, and stores a `digest` per object. Readers
//! compute that digest for later versions, because it would take up a fifth of an archive.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::cluster::objects::digest::{digest_of, object_digest};
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::objects::site_objects::FullObject;
use crate::kinds::Time;

/// The format of an archive that contains its objects.
pub const FORMAT: &str = "reprieve.dev/archive/v2";
/// The format of an archive that refers to the objects of another archive.
pub const REFERENCE_FORMAT: &str = "reprieve.dev/archive/v3";
/// The formats that this version can read.
pub const SUPPORTED_FORMATS: [&str; 3] = ["reprieve.dev/archive/v1", FORMAT, REFERENCE_FORMAT];

/// The site that an archive belongs to. An archive is never used for another site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    pub name: String,
    pub uid: String,
    pub id: String,
}

impl Identity {
    pub fn of(site: &crate::kinds::Site) -> Self {
        let [name, uid] =
            [&site.metadata.name, &site.metadata.uid].map(|it| it.clone().unwrap_or_default());
        Self { name, uid, id: site.spec.id.clone() }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Site {} (ID {}, UID {})", self.name, self.id, self.uid)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    pub format: String,
    pub backup: String,
    pub site: Identity,
    /// When the objects were listed.
    pub time: Time,
    /// The resourceVersion of the Site, which was read before all other objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_version: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub key: ObjectKey,
    /// The object's digest. It is computed when reading and never written.
    #[serde(default, skip_serializing)]
    pub digest: String,
    /// The object's state when it was listed.
    pub state: ObjectState,
    pub object: Value,
    /// The object's `managedFields`, without status entries and timestamps. `None` unless the
    /// object is managed with server-side apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owners: Option<Vec<Value>>,
    /// The object as the API server returned it. `None` in format version 1 and for records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<JsonText>,
    /// Whether a controller derives it from other objects.
    #[serde(default, skip_serializing_if = "is_false")]
    pub derived: bool,
    /// In the journal, what has happened to the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<JsonText>,
}

impl From<FullObject> for Entry {
    fn from(FullObject { object, live, derived }: FullObject) -> Self {
        Self {
            key: object.key,
            digest: object.digest,
            state: object.state,
            object: object.form,
            owners: object.owners,
            live: Some(live),
            derived,
            event: None,
        }
    }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

/// An archive entry whose object is still raw JSON.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RawEntry {
    pub key: ObjectKey,
    /// The object's digest. Version 1 archives store it; otherwise it is computed.
    #[serde(default)]
    pub digest: String,
    /// The object's state when it was listed.
    pub state: ObjectState,
    /// The object's `managedFields` entries.
    #[serde(default)]
    pub owners: Option<Box<RawValue>>,
    pub object: Box<RawValue>,
    /// The object as the API server returned it.
    #[serde(default)]
    pub live: Option<JsonText>,
    /// Whether a controller derives it from other objects.
    #[serde(default)]
    pub derived: bool,
    #[serde(default)]
    pub event: Option<JsonText>,
}

impl RawEntry {
    /// Checks that the object matches its key and its digest. Computes the digest if it is missing.
    pub fn check(&mut self) -> bool {
        let text = self.object.get();
        let key = serde_json::from_str::<Head>(text).ok().map(Head::key);
        if key.as_ref() != Some(&self.key) {
            return false;
        }
        // The digest covers compact JSON with sorted keys, which is what the writer produces.
        let digest = digest_of(text.as_bytes());
        if self.digest.is_empty() {
            self.digest = digest;
            return true;
        }
        digest == self.digest
            || serde_json::from_str::<Value>(text)
                .is_ok_and(|object| object_digest(&object) == self.digest)
    }

    pub fn object(&self) -> Value {
        serde_json::from_str(self.object.get()).unwrap_or_default()
    }

    /// Changes the object, and updates its digest.
    pub fn edited(self, edit: impl FnOnce(&mut Value)) -> Self {
        let mut object = self.object();
        edit(&mut object);
        let text = serde_json::value::to_raw_value(&object).expect("a JSON value is serializable");
        Self { digest: object_digest(&object), object: text, ..self }
    }

    pub fn api_version(&self) -> String {
        serde_json::from_str::<Head>(self.object.get()).map(|h| h.api_version).unwrap_or_default()
    }
}

impl From<&Entry> for RawEntry {
    fn from(entry: &Entry) -> Self {
        let text = serde_json::to_string(entry).expect("an entry is serializable");
        let raw = serde_json::from_str(&text).expect("a serialized entry is valid");
        Self { digest: entry.digest.clone(), ..raw }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Head {
    api_version: String,
    kind: String,
    metadata: HeadMetadata,
}

#[derive(Deserialize)]
struct HeadMetadata {
    name: String,
    namespace: Option<String>,
}

impl Head {
    fn key(self) -> ObjectKey {
        let group = self.api_version.split_once('/').map_or("", |(group, _)| group);
        ObjectKey {
            group: group.to_owned(),
            kind: self.kind,
            namespace: self.metadata.namespace.filter(|name| !name.is_empty()),
            name: self.metadata.name,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub count: u64,
    pub bytes: u64,
    pub content_digest: String,
    pub root_digest: String,
    /// `None` if the archive was written without a signing key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
}

impl Manifest {
    /// Returns the bytes to sign, which identify the site and the content. They form a JSON array,
    /// which is unambiguous and has no key order.
    pub fn statement(&self, header: &Header) -> Vec<u8> {
        // The content digest covers the remaining header fields.
        let Header { format, backup, site: Identity { name, uid, id }, time, .. } = header;
        let Self { count, bytes, content_digest, root_digest, signature: _ } = self;
        let statement = serde_json::json!([
            "reprieve.dev/archive-signature/v1",
            format,
            [name, uid, id],
            backup,
            time,
            count,
            bytes,
            content_digest,
            root_digest,
        ]);
        statement.to_string().into_bytes()
    }
}

/// Points to the archive of the same site that contains the objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reference {
    pub location: String,
    pub content_digest: String,
}

/// An archive line for writing.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Line<'a> {
    Header(Cow<'a, Header>),
    Reference(Cow<'a, Reference>),
    Object(Cow<'a, Entry>),
    Manifest(Cow<'a, Manifest>),
}

/// An archive line for reading.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReadLine {
    Header(serde::de::IgnoredAny),
    Reference(Reference),
    Object(RawEntry),
    Manifest(Manifest),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Archive {
    pub header: Header,
    pub entries: Vec<Entry>,
    pub manifest: Manifest,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Signature {
    pub key: String,
    pub value: String,
}
