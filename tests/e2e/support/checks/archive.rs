//! Reads archives and documents from a store directory, as `docs/internals/file-formats.md` specifies them.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::keys::{Keys, hex};
use super::text;

/// An archive that was read to its end, with matching digests and an accepted signature.
pub struct Archive {
    pub header: Value,
    pub manifest: Value,
    pub objects: Vec<Object>,
    /// Every file that was read, including a referenced archive and detached signatures.
    pub files: Vec<PathBuf>,
}

#[derive(Clone, Deserialize)]
pub struct Object {
    /// For example `Deployment.apps/acme/web`.
    pub key: String,
    #[serde(default)]
    pub derived: bool,
    pub object: Value,
}

/// The file that cannot be read, and the reason.
#[derive(Debug)]
pub struct Unreadable {
    pub file: PathBuf,
    why: String,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file.display(), self.why)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Line {
    Header(Value),
    Object(Object),
    Reference(Value),
    Manifest(Value),
}

impl Archive {
    /// Reads the archive at a location relative to the store, and follows its reference.
    pub fn read(store: &Path, location: &str, keys: &Keys) -> Result<Self, Unreadable> {
        let file = store.join(location);
        let invalid = |why: String| Unreadable { file: file.clone(), why };
        let (mut archive, reference) = read_file(store, location, keys).map_err(invalid)?;
        if let Some(reference) = reference {
            let location = text(&reference["location"]);
            let file = store.join(location);
            let invalid = |why: String| Unreadable { file: file.clone(), why };
            let (target, _) = read_file(store, location, keys).map_err(invalid)?;
            let content = &target.manifest["contentDigest"];
            compare("content digest", content, &reference["contentDigest"]).map_err(invalid)?;
            compare("site", &target.header["site"], &archive.header["site"]).map_err(invalid)?;
            archive.objects = target.objects;
            archive.files.extend(target.files);
        }
        archive.check_objects().map_err(invalid)?;
        Ok(archive)
    }

    fn check_objects(&self) -> Result<(), String> {
        let own = self.objects.iter().filter(|object| !object.derived);
        let leaf = |one: &Object| format!("{} {}\n", one.key, digest(&one.object.to_string()));
        let mut leaves: Vec<String> = own.map(leaf).collect();
        leaves.sort();
        compare("number of objects", &json!(leaves.len()), &self.manifest["count"])?;
        compare("root digest", &json!(digest(&leaves.concat())), &self.manifest["rootDigest"])
    }
}

/// Reads a document such as `restores/<uid>.json`. Returns null if the file does not exist.
pub fn document(store: &Path, location: &str, keys: &Keys) -> Result<Value, String> {
    let file = store.join(location);
    if !file.exists() {
        return Ok(Value::Null);
    }
    let invalid = |why: String| format!("{}: {why}", file.display());
    let bytes = read_plain(&file, keys).map_err(invalid)?;
    let mut sealed: Value = serde_json::from_slice(&bytes).map_err(|e| invalid(e.to_string()))?;
    Ok(sealed["document"].take())
}

/// Fails if a property of an archive does not have the expected value.
pub fn compare(property: &str, found: &Value, expected: &Value) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    Err(format!("its {property} is {found}, expected {expected}"))
}

pub fn digest(content: &str) -> String {
    format!("sha256:{}", hex(&Sha256::digest(content)))
}

/// Builds the text that the signature of an archive covers.
pub fn signature_statement(header: &Value, manifest: &Value) -> String {
    let site = &header["site"];
    json!([
        "reprieve.dev/archive-signature/v1",
        header["format"],
        [site["name"], site["uid"], site["id"]],
        header["backup"],
        header["time"],
        manifest["count"],
        manifest["bytes"],
        manifest["contentDigest"],
        manifest["rootDigest"],
    ])
    .to_string()
}

fn read_plain(file: &Path, keys: &Keys) -> Result<Vec<u8>, String> {
    // Opening a named pipe would block.
    if !file.is_file() {
        return Err("it is missing or is not a regular file".to_owned());
    }
    keys.decrypt(fs::read(file).map_err(|error| error.to_string())?)
}

/// Reads one file and checks its content digest and signature. Also returns its reference line.
fn read_file(
    store: &Path,
    location: &str,
    keys: &Keys,
) -> Result<(Archive, Option<Value>), String> {
    let file = store.join(location);
    let packed = read_plain(&file, keys)?;
    let content = zstd::decode_all(packed.as_slice()).map_err(|error| format!("zstd: {error}"))?;
    let content = String::from_utf8(content).map_err(|error| error.to_string())?;
    let lines: Result<Vec<Line>, _> = content.lines().map(serde_json::from_str).collect();
    let mut lines = lines.map_err(|error| format!("a line is invalid: {error}"))?.into_iter();
    let (Some(Line::Header(header)), Some(Line::Manifest(manifest))) =
        (lines.next(), lines.next_back())
    else {
        return Err("it has no header or no manifest".to_owned());
    };
    let covered = content.trim_end().rfind('\n').map_or(0, |end| end + 1);
    compare("content digest", &json!(digest(&content[..covered])), &manifest["contentDigest"])?;
    let (statement, mut files) = (signature_statement(&header, &manifest), vec![file]);
    let detached = store.join(format!("{location}.sig"));
    if manifest["signature"].is_null() && detached.is_file() {
        let signature = fs::read(&detached).map_err(|error| error.to_string())?;
        let signature: Value = serde_json::from_slice(&signature).unwrap_or_default();
        let signed =
            format!("reprieve.dev/detached-signature/v1\n{location}\n{}", digest(&statement));
        keys.verify(&signed, &signature)?;
        files.push(detached);
    } else {
        keys.verify(&statement, &manifest["signature"])?;
    }
    let (mut objects, mut reference) = (vec![], None);
    for line in lines {
        match line {
            Line::Object(object) => objects.push(object),
            Line::Reference(target) => reference = Some(target),
            Line::Header(_) | Line::Manifest(_) => {
                return Err("it has a second header or manifest".to_owned());
            }
        }
    }
    Ok((Archive { header, manifest, objects, files }, reference))
}
