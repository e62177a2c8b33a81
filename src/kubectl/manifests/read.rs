//! Finds the DeletionRequests in YAML files, and applies the checks of the API server to them.

use std::collections::HashSet;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use kube::ResourceExt as _;
use serde_json::Value;

use crate::kinds::format::{quoted, text_of};
use crate::kinds::{DeletionRequest, DeletionRequestSpec, RequestAction, TargetKind};
use crate::kubectl::ids;

const KIND: &str = "DeletionRequest";

/// A directory may have no request, because the check runs for every pull request.
pub fn requests(path: &Path) -> Result<Vec<DeletionRequest>> {
    let all = if path.is_dir() { in_directory(path)? } else { in_file(path)? };
    ensure!(
        path.is_dir() || !all.is_empty(),
        "{} has no DeletionRequest. If it lists IDs, name their kind: kubectl reprieve plan site -f FILE",
        path.display()
    );

    let mut names = HashSet::new();
    if let Some(name) = all.iter().map(|it| it.name_any()).find(|it| !names.insert(it.clone())) {
        bail!("{} has two DeletionRequests named {name}. Rename one", path.display());
    }
    Ok(all)
}

fn in_directory(directory: &Path) -> Result<Vec<DeletionRequest>> {
    let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.with_context(|| format!("cannot read {}", directory.display()))?;
    entries.retain(|it| !it.file_name().as_encoded_bytes().starts_with(b"."));
    entries.sort_by_key(std::fs::DirEntry::path);

    let mut all = vec![];
    for entry in entries {
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            all.extend(in_directory(&path)?);
        } else if path.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json") {
            all.extend(in_file(&path)?);
        }
    }
    Ok(all)
}

fn in_file(path: &Path) -> Result<Vec<DeletionRequest>> {
    parse(&ids::read(path)?).with_context(|| path.display().to_string())
}

fn parse(bytes: &[u8]) -> Result<Vec<DeletionRequest>> {
    ensure!(bytes.len() <= ids::MAX_BYTES, "the file is larger than 16 MiB. Split it");
    let text = text_of(bytes);
    // Other files, such as Helm's templates, need not be YAML.
    if !text.contains(KIND) {
        return Ok(vec![]);
    }

    let documents: Vec<Value> = serde_saphyr::from_multiple(&text).context("invalid YAML")?;
    let objects = documents
        .iter()
        .flat_map(|it| it["items"].as_array().map_or(std::slice::from_ref(it), Vec::as_slice));
    let described = |object: &Value| {
        let name = object["metadata"]["name"]
            .as_str()
            .context("a DeletionRequest has no metadata.name")?;
        request(name, object).with_context(|| format!("{KIND} {}", quoted(name, 80)))
    };
    objects.filter(|it| it["kind"] == KIND).map(described).collect()
}

fn request(name: &str, object: &Value) -> Result<DeletionRequest> {
    let is_allowed = |it: char| matches!(it, 'a'..='z' | '0'..='9' | '-' | '.');
    ensure!(name.chars().all(is_allowed), "metadata.name can have only a to z, digits, - and .");
    let schema = schemars::schema_for!(DeletionRequestSpec);
    let mut fields = object["spec"].as_object().into_iter().flat_map(|it| it.keys());
    if let Some(field) = fields.find(|it| schema.as_value()["properties"].get(it).is_none()) {
        bail!(
            "unknown field {}. See `kubectl explain dreq.spec`",
            quoted(&format!("spec.{field}"), 80)
        );
    }

    let spec: DeletionRequestSpec = serde_json::from_value(object["spec"].clone()).context(
        "invalid spec (see `kubectl explain dreq.spec`, and put a numeric ID in quotes)",
    )?;
    let (target, action) = (&spec.target, spec.action());
    let mut seen = HashSet::new();
    if let Some(id) = target.ids.iter().find(|it| !seen.insert(*it)) {
        bail!("spec.target.ids has {} twice. Remove one", quoted(id, 80));
    }
    ensure!(target.ids.len() <= ids::MAX_IDS, "more than {} IDs. Split the request", ids::MAX_IDS);
    ensure!(!spec.reason.trim().is_empty(), "spec.reason is empty. Say why");
    ensure!(
        spec.deletes() || target.kind == TargetKind::Site,
        "the action {action:?} needs target.kind: Site"
    );
    ensure!(
        spec.namespaces.is_none() || action == RequestAction::Release && target.ids.len() == 1,
        "spec.namespaces needs the action Release and exactly one ID"
    );

    let mut request = DeletionRequest::new(name, spec);
    request.metadata.annotations =
        serde_json::from_value(object["metadata"]["annotations"].clone())
            .context("every annotation must be a string")?;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MANIFEST: &str = "# Offboarding\n---\nkind: Site\n---\nkind: DeletionRequest\nmetadata: {name: one}\n\
                            spec:\n  target: {kind: Site, ids: [a]}\n  reason: ended\n  cancel:\n---\n";

    #[test]
    fn a_file_from_windows_gives_the_same_request() {
        let windows = format!("\u{feff}{}", MANIFEST.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();

        let clean = parse(MANIFEST.as_bytes()).unwrap();
        assert_eq!(clean[0].spec.target.ids, ["a"]);
        assert_eq!(parse(windows.as_bytes()).unwrap(), clean);
        assert_eq!(parse(&utf16).unwrap(), clean);
    }

    #[test]
    fn each_mistake_is_named() {
        for (old, new, expected) in [
            ("cancel:", "cancle: true", "spec.cancle"),
            ("[a]", "[a, a]", "twice"),
            ("[a]", "[4711]", "in quotes"),
            ("[a]", "[a", "line"),
            ("ended", "' '", "spec.reason"),
            ("cancel:", "namespaces: [web]", "Release"),
            ("{name: one}", "{}", "metadata.name"),
            ("name: one", "name: '[x](y)'", "name"),
        ] {
            let error = parse(MANIFEST.replace(old, new).as_bytes()).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{new}: {error:#}");
        }
    }

    proptest! {
        #[test]
        fn a_damaged_file_gives_an_error_or_checked_requests(at in 0..MANIFEST.len(), text in ".{0,8}") {
            let damaged = format!("{}{text}{}", &MANIFEST[..at], &MANIFEST[at + 1..]);
            for request in parse(damaged.as_bytes()).unwrap_or_default() {
                prop_assert!(!request.spec.reason.trim().is_empty());
            }
        }
    }
}
