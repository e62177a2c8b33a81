//! Tests `reprieve image`: the image's content, that it matches the Deployment, and that a registry
//! accepts it with its SBOM. The quick tests package a small binary that builds in a second.
//! `built` packages the real operator.
#![cfg(feature = "sandbox")]

mod archive;
mod built;
mod krew;
mod registry;
mod small;
#[path = "../tools/mod.rs"]
mod tools;

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::LazyLock;

use archive::Image;
use serde_json::{Value, json};
use small::SmallBinary;

const REPRIEVE: &str = env!("CARGO_BIN_EXE_reprieve");

/// Runs `reprieve image` with these binaries.
fn image(binaries: &[&Path]) -> Output {
    Command::new(REPRIEVE).arg("image").args(binaries).output().expect("the binary runs")
}

#[track_caller]
fn build_image(binaries: &[&Path]) -> Vec<u8> {
    let output = image(binaries);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// The container of the operator's Deployment, and its Pod's security context.
static DEPLOYMENT: LazyLock<(Value, Value)> = LazyLock::new(|| {
    let output = Command::new(REPRIEVE).arg("manifests").output().expect("the binary runs");
    let objects: Vec<Value> =
        serde_saphyr::from_multiple(&String::from_utf8_lossy(&output.stdout)).expect("YAML");
    let deployment = objects.into_iter().find(|object| object["kind"] == "Deployment");
    let pod = &deployment.expect("a Deployment")["spec"]["template"]["spec"];
    (pod["containers"][0].clone(), pod["securityContext"].clone())
});

/// Checks that the image matches the Deployment and contains no other files.
fn expect_matches_deployment(image: &Image, architecture: &str) {
    let (container, pod) = &*DEPLOYMENT;
    let config = image.config(architecture);
    assert_eq!(config["os"], "linux");
    let user = format!("{}:{}", pod["runAsUser"], pod["runAsGroup"]);
    assert_eq!(user, "65532:65532");
    let port = format!("{}/tcp", container["ports"][0]["containerPort"]);
    let expected = json!({
        "User": user,
        "ExposedPorts": { port: {} },
        "Entrypoint": ["/reprieve"],
        "Cmd": container["args"],
        "WorkingDir": "/",
    });
    assert_eq!(config["config"], expected);
    // The Deployment uses the image's entrypoint.
    assert_eq!(container.get("command"), None);

    let files = image.files(architecture);
    let seen = files.iter().map(|file| (&*file.path, file.mode));
    let restic = [("restic", 0o755), ("restic.LICENSE", 0o644)];
    let seen: Vec<(&str, u32)> = seen.filter(|file| !restic.contains(file)).collect();
    let expected = [
        ("etc/", 0o755),
        ("etc/ssl/", 0o755),
        ("etc/ssl/certs/", 0o755),
        ("etc/ssl/certs/ca-certificates.crt", 0o644),
        ("reprieve", 0o755),
        ("kubectl-reprieve", 0o755),
    ];
    assert_eq!(
        seen, expected,
        "the image must contain only these files, all read-only for the operator"
    );
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
    let certificates = String::from_utf8_lossy(&files[3].bytes);
    let certificates = pem::parse_many(&*certificates).expect("certificates");
    assert!(certificates.len() > 100, "{}", certificates.len());
}

#[test]
#[ignore = "cargo test-all tools"]
fn image_matches_the_deployment() {
    let small = SmallBinary::build();
    let archive = build_image(&[&small.program]);
    let image = Image::read(&archive);
    expect_matches_deployment(&image, small::ARCHITECTURE);
    assert_eq!(image.files(small::ARCHITECTURE)[4].bytes, fs::read(&small.program).unwrap());
    assert_eq!(archive, build_image(&[&small.program]), "the image must be reproducible");

    let Some(root) = image.unpack(small::ARCHITECTURE) else { return };
    let output = root.run(&["run", "--help"]);
    let output_text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output_text, "[\"run\", \"--help\"] can write: false\n", "{output:?}");
}

#[test]
#[ignore = "cargo test-all tools"]
fn image_has_a_docker_manifest() {
    let small = SmallBinary::build();
    let image = Image::read(&build_image(&[&small.program]));
    let docker = image.json("manifest.json");
    let manifest = image.manifest(small::ARCHITECTURE);
    let file =
        |blob: &Value| format!("blobs/{}", blob["digest"].as_str().unwrap()).replace(':', "/");
    let tag = &DEPLOYMENT.0["image"];
    let expected = json!([{
        "Config": file(&manifest["config"]),
        "RepoTags": [tag],
        "Layers": [file(&manifest["layers"][0])],
    }]);
    assert_eq!(docker, expected);
}

#[test]
#[ignore = "cargo test-all tools"]
fn image_has_an_sbom() {
    let small = SmallBinary::build();
    let image = Image::read(&build_image(&[&small.program]));
    let url = |name: &str| format!("pkg:cargo/{name}");
    let root_url = url(concat!("reprieve@", env!("CARGO_PKG_VERSION")));
    let component = |kind: &str, name: &str, version: &str, purl: &str, scope: &str| {
        json!({
            "type": kind, "bom-ref": purl, "name": name, "version": version, "scope": scope,
            "purl": purl,
        })
    };
    let (zstd, cc) = (url("zstd-sys@2.0.16%2Bzstd.1.5.7"), url("cc@1.2.0"));
    let expected = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "component": component(
                "application", "reprieve", env!("CARGO_PKG_VERSION"), &root_url, "required",
            ),
        },
        "components": [
            component("library", "cc", "1.2.0", &cc, "excluded"),
            component("library", "zstd-sys", "2.0.16+zstd.1.5.7", &zstd, "required"),
        ],
        "dependencies": [
            { "ref": cc, "dependsOn": [] },
            { "ref": root_url, "dependsOn": [zstd] },
            { "ref": zstd, "dependsOn": [cc] },
        ],
    });
    assert_eq!(image.sbom(small::ARCHITECTURE), expected);
}

#[test]
#[ignore = "cargo test-all tools"]
fn image_supports_both_architectures() {
    let small = SmallBinary::build();
    let other = small.for_another_architecture();
    let archive = build_image(&[&small.program, &other]);
    let image = Image::read(&archive);
    let mut architectures = image.architectures();
    architectures.sort();
    assert_eq!(architectures, ["amd64", "arm64"]);
    for architecture in architectures {
        expect_matches_deployment(&image, &architecture);
        assert_eq!(image.sbom(&architecture)["bomFormat"], "CycloneDX");
    }
    registry::expect_accepts(&archive, &image);
}

#[test]
#[ignore = "cargo test-all tools"]
fn rejects_unsuitable_binaries() {
    let small = SmallBinary::build();
    let file = |name: &str, text: &str| {
        let path = small.dir().join(name);
        fs::write(&path, text).unwrap();
        path
    };
    let script = file("script", "#!/bin/sh\n");
    let old =
        small.with_list("old", &json!([{ "name": "reprieve", "version": "0.0.1", "root": true }]));
    let dangling = json!([{ "name": "a", "version": "1.0.0", "root": true, "dependencies": [7] }]);
    let cases: [(&[&Path], &str); 7] = [
        (&[Path::new(REPRIEVE)], "dynamically"),
        (&[&script], "Linux"),
        (&[&small.dir().join("nowhere")], "read"),
        (&[&small.without_list()], "dependency"),
        (&[&old], "reprieve 0.0.1"),
        (&[&small.with_list("lost", &dangling)], "package 7"),
        (&[&small.program, &small.program], "architecture"),
    ];
    for (binaries, keyword) in cases {
        let output = image(binaries);
        let output_text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{keyword}: {output_text}");
        assert!(
            output_text.contains(keyword) && output.stdout.is_empty(),
            "{keyword}: {output_text}"
        );
        let path = binaries[0].display().to_string();
        assert!(output_text.contains(&path), "{keyword} does not name {path}: {output_text}");
    }
}

#[test]
#[ignore = "cargo test-all operations"]
fn image_contains_the_pinned_restic() {
    let small = SmallBinary::build();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_reprieve"));
    let output = command.args(["image", "--with-restic"]).arg(&small.program).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let image = Image::read(&output.stdout);
    expect_matches_deployment(&image, small::ARCHITECTURE);
    let pins = include_str!("../../tools/restic/go.mod");
    let version =
        pins.split("github.com/restic/restic v").nth(1).unwrap().split_whitespace().next();
    assert!(image.sbom(small::ARCHITECTURE).to_string().contains(version.unwrap()));
    let Some(root) = image.unpack(small::ARCHITECTURE) else { return };
    let printed = root.chroot().args(["/restic", "version"]).output().unwrap().stdout;
    assert_eq!(String::from_utf8_lossy(&printed).split(' ').nth(1), version);
}
