//! The archive format: what is in one, line by line.
//!
//! An archive is one zstd frame (with its checksum) of JSON lines:
//! ```text
//! {"header":{"format":"reprieve.dev/archive/v2","backup":…,"site":{"name","uid","id"},"time":…}}
//! {"object":{"key":"Deployment.apps/acme/web","state":"Ready","object":{…},"owners":[…],"live":{…}}}
//! …
//! {"manifest":{"count":…,"bytes":…,"contentDigest":"sha256:…","rootDigest":"sha256:…","signature":{…}}}
//! ```
//! An archive of a site that has not changed has no objects of its own, and one line in their place, of version
//! 3: `{"reference":{"location":…,"contentDigest":…}}`, the archive whose objects they are.
//!
//! `object` is the object in its archived form, as Kubernetes' own JSON, and `live` the object as the API
//! server gave it. `rootDigest` is over the sorted keys and digests of the site's own objects, so that
//! equal content has an equal one, whatever controllers derive from it; `contentDigest` is over every
//! byte before the manifest, so that nothing in an archive is covered by no digest. The signature
//! is over both and the header. Readers skip fields that they do not know: what is added later
//! needs no new version. Objects stand in the order in which a restore creates them, but for what
//! older versions wrote. Version 1 has neither `live` nor derived objects, and the `digest` of each object,
//! which readers compute now: it would be a fifth of an archive. The whole format is in
//! `docs/archive-format.md`.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::api::Time;
use crate::cluster::objects::digest::{digest_of, object_digest};
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;

/// The format that this version writes.
pub const FORMAT: &str = "reprieve.dev/archive/v2";
/// And where the objects lie in another archive.
pub const REFERENCE_FORMAT: &str = "reprieve.dev/archive/v3";
/// Those that it reads.
pub const READ: [&str; 3] = ["reprieve.dev/archive/v1", FORMAT, REFERENCE_FORMAT];

/// Whose archive it is. An archive is only ever used for the site that it is of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    pub name: String,
    pub uid: String,
    pub id: String,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the site {} (id {}, UID {})", self.name, self.id, self.uid)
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
    /// The resourceVersion of the Site, which was read before everything else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_version: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub key: ObjectKey,
    /// Of the object. Not written: it is computed when reading.
    #[serde(default, skip_serializing)]
    pub digest: String,
    /// How it stood when it was listed.
    pub state: ObjectState,
    pub object: Value,
    /// Who owns which field: the object's `managedFields` without those of its status and without
    /// times. None: nobody has applied it server-side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owners: Option<Vec<Value>>,
    /// The object as the API server gave it. None: version 1 of the format, or a record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<JsonText>,
    /// Whether a controller derives it from others.
    #[serde(default, skip_serializing_if = "is_false")]
    pub derived: bool,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde wants a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

/// One object, with its bytes as they lie in the archive.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RawEntry {
    pub key: ObjectKey,
    /// Of the object. Archives of version 1 have it; otherwise it is computed.
    #[serde(default)]
    pub digest: String,
    /// How it stood when it was listed.
    pub state: ObjectState,
    /// Its field owners, as entries of `managedFields`.
    #[serde(default)]
    pub owners: Option<Box<RawValue>>,
    pub object: Box<RawValue>,
    /// The object as the API server gave it.
    #[serde(default)]
    pub live: Option<JsonText>,
    /// Whether a controller derives it from others.
    #[serde(default)]
    pub derived: bool,
}

impl RawEntry {
    /// Whether the object is the one of its key and its digest, which is computed where there is none.
    pub fn check(&mut self) -> bool {
        let text = self.object.get();
        let key = serde_json::from_str::<Head>(text).ok().map(Head::key);
        if key.as_ref() != Some(&self.key) {
            return false;
        }
        // The digest is over compact JSON with sorted keys, which is how this writer writes it.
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

    pub fn api_version(&self) -> String {
        serde_json::from_str::<Head>(self.object.get()).map(|h| h.api_version).unwrap_or_default()
    }
}

impl From<&Entry> for RawEntry {
    fn from(entry: &Entry) -> Self {
        let text = serde_json::to_string(entry).expect("an entry is plain data");
        let raw = serde_json::from_str(&text).expect("what was just written");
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
    /// Who wrote it. None: it was written without a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
}

impl Manifest {
    /// What is signed: whose archive it is, and all that is in it. A list, in which nothing can be
    /// taken for something else and there is no order of keys to agree on.
    pub fn statement(&self, header: &Header) -> Vec<u8> {
        // What is not named here is among the bytes of the content digest.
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

/// The archive of the same site that has the objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reference {
    pub location: String,
    pub content_digest: String,
}

/// A line, as it is written.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Line<'a> {
    Header(Cow<'a, Header>),
    Reference(Cow<'a, Reference>),
    Object(Cow<'a, Entry>),
    Manifest(Cow<'a, Manifest>),
}

/// A line, as it is read.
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
