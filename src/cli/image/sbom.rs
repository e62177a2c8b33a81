//! Writes a binary's software bill of materials (SBOM) in the CycloneDX format.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::program::{Kind, Package};
use super::restic;

pub const MEDIA_TYPE: &str = "application/vnd.cyclonedx+json";

/// Omits the serial number and the date, so that the result is reproducible.
pub fn cyclonedx(packages: &[Package], with_restic: bool) -> Value {
    let (itself, others): (Vec<_>, Vec<_>) = packages.iter().partition(|package| package.root);
    let dependencies = packages.iter().map(|package| {
        let needed = package.dependencies.iter().map(|index| url(&packages[*index]));
        json!({ "ref": url(package), "dependsOn": needed.collect::<Vec<_>>() })
    });
    let modules = restic::modules().filter(|_| with_restic).map(|(name, version)| {
        let url = format!("pkg:golang/{name}@{}", version.replace('+', "%2B"));
        let type_ = if name == restic::MODULE { "application" } else { "library" };
        json!({ "type": type_, "bom-ref": url, "name": name, "version": version, "scope": "required", "purl": url })
    });
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "component": itself.first().map(|package| component(package)) },
        "components": others.into_iter().map(component).chain(modules).collect::<Vec<_>>(),
        "dependencies": dependencies.collect::<Vec<_>>(),
    })
}

fn component(package: &Package) -> Value {
    json!({
        "type": if package.root { "application" } else { "library" },
        "bom-ref": url(package),
        "name": package.name,
        "version": package.version,
        // Build dependencies are not part of the binary.
        "scope": if package.kind == Kind::Build { "excluded" } else { "required" },
        "purl": url(package),
    })
}

/// The package URL, which vulnerability databases use as a key.
fn url(package: &Package) -> String {
    const UNSAFE: &percent_encoding::AsciiSet =
        &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_').remove(b'~');
    let version = utf8_percent_encode(&package.version, UNSAFE);
    format!("pkg:cargo/{}@{version}", package.name)
}
