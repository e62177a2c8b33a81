//! Builds the real operator image as users do, and tests it.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::{fs, thread};

use reprieve::sandbox::binaries::cache_folder;
use serde_json::Value;

use crate::archive::{Image, Root};
use crate::{expect_matches_deployment, registry, small, tools};

/// The tested version of `cargo auditable`, which embeds the dependency list in a binary.
const AUDITABLE: &str = "0.7.7";
/// Maximum size of the image archive, in bytes.
const MAX_SIZE: usize = 48_000_000;

fn cargo() -> Command {
    tools::cargo(Path::new(env!("CARGO_MANIFEST_DIR")))
}

#[track_caller]
fn expect_success(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Installs `cargo auditable` into the cache if needed, and returns its directory.
fn auditable() -> PathBuf {
    let dir = cache_folder().expect("a cache directory").join("cargo-auditable");
    let mut install = cargo();
    install.args(["install", "--locked", "--debug", "cargo-auditable", "--version", AUDITABLE]);
    expect_success(&install.arg("--root").arg(&dir).output().expect("Cargo runs"));
    dir.join("bin")
}

#[test]
#[ignore = "cargo test-all packaging"]
fn cargo_image_packages_the_operator() {
    let path = std::env::var("PATH").expect("PATH is set");
    let path = format!("{}:{path}", auditable().display());
    let output = cargo().arg("image").env("PATH", path).output().expect("Cargo runs");
    expect_success(&output);
    let archive = output.stdout;
    let image = Image::read(&archive);
    expect_matches_deployment(&image, small::ARCHITECTURE);
    assert!(archive.len() < MAX_SIZE, "{}", archive.len());
    expect_complete_sbom(&image.sbom(small::ARCHITECTURE));
    registry::expect_accepts(&archive, &image);
    expect_readme_copies_the_plugin();

    let Some(root) = image.unpack(small::ARCHITECTURE) else { return };
    let help = expect_success(&root.run(&["run", "--help"]));
    assert!(help.contains("--store-url"), "{help}");
    expect_dns_resolution(&root);
    assert!(root.dir.path().join("restic").is_file());
}

/// Checks that the SBOM lists every compiled crate, and no sandbox or test crate.
fn expect_readme_copies_the_plugin() {
    let copy = include_str!("../../README.md").lines().find(|line| line.starts_with("cp "));
    let home = tempfile::tempdir().expect("a temporary directory");
    let copy = copy.expect("the command").replace("~/.cargo/bin", &home.path().to_string_lossy());
    let mut shell = Command::new("sh");
    shell.args(["-c", &copy]).current_dir(env!("CARGO_MANIFEST_DIR"));
    expect_success(&shell.output().expect("the shell runs"));

    let help = Command::new(home.path().join("kubectl-reprieve")).arg("--help").output();
    assert!(expect_success(&help.expect("the plugin runs")).contains("undo"));
}

fn expect_complete_sbom(sbom: &Value) {
    let components = sbom["components"].as_array().expect("a list of components");
    let text = |component: &Value| {
        format!("{} v{}", component["name"], component["version"]).replace('"', "")
    };
    let listed: BTreeSet<String> = components.iter().map(text).collect();
    let tree = ["tree", "--locked", "--no-default-features", "--edges", "normal"];
    let tree = cargo().args(tree).args(["--prefix", "none", "--format", "{p}"]).output();
    let tree = expect_success(&tree.expect("Cargo runs"));
    let name = |line: &str| line.split(" (").next().unwrap_or_default().trim().to_owned();
    let mut needed: BTreeSet<String> = tree.lines().map(name).collect();
    needed.retain(|name| !name.is_empty() && !name.starts_with("reprieve "));
    assert!(needed.len() > 200, "{}", needed.len());
    assert_eq!(
        needed.difference(&listed).collect::<Vec<_>>(),
        [&""; 0],
        "crates missing from the SBOM"
    );
    for excluded in ["rcgen ", "proptest "] {
        assert!(!listed.iter().any(|name| name.starts_with(excluded)), "{excluded}");
    }
}

/// Checks that the static binary resolves names with only the `/etc/resolv.conf` that the kubelet
/// provides.
fn expect_dns_resolution(root: &Root) {
    // Only root may bind port 53.
    let Some(dns) =
        crate::tools::prerequisites::require("a DNS server", UdpSocket::bind("127.53.0.1:53"))
    else {
        return;
    };
    thread::spawn(move || serve_dns(&dns));
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = server.local_addr().expect("an address").port();
    thread::spawn(move || {
        let (mut stream, _) = server.accept().expect("a connection");
        let _ = stream.read(&mut [0; 1024]);
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")
    });
    let file: &Path = &root.dir.path().join("etc/resolv.conf");
    fs::write(file, "nameserver 127.53.0.1\n").expect("written");
    let url = format!("http://store.example:{port}/");
    assert_eq!(expect_success(&root.run(&["probe", &url])), "ok\n");
}

/// Answers every A query with 127.0.0.1.
fn serve_dns(dns: &UdpSocket) {
    let mut query = [0; 512];
    while let Ok((length, client)) = dns.recv_from(&mut query) {
        // The 12-byte header is followed by the zero-terminated name, the type and the class.
        let name = query[12..length].iter().position(|byte| *byte == 0).expect("a name");
        let question = &query[12..12 + name + 5];
        let is_address = question[name + 1..name + 3] == [0, 1];
        let mut response = query[..2].to_vec();
        response.extend([0x81, 0x80, 0, 1, 0, u8::from(is_address), 0, 0, 0, 0]);
        response.extend(question);
        if is_address {
            // Repeat the name, type and class, with a TTL of 60 s and a 4-byte address.
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1]);
        }
        dns.send_to(&response, client).expect("the response is sent");
    }
}
