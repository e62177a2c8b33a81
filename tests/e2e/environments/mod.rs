//! Tests the environments of docs/reference/environments.md against stand-ins on loopback. They need no cluster.

mod chart;
mod stand_ins;

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::support::user::REPRIEVE;
use stand_ins::{Https, Proxy};

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");
/// Only the proxy knows this name.
const API_SERVER: &str = "api.corp.example";
const REACHED: &str = "the API server was reached";

/// Runs a command with no other variables than these, and returns all its output.
fn run(program: &str, args: &[&str], variables: &[(&str, &str)]) -> String {
    let mut command = Command::new(program);
    let output = command.args(args).env_clear().envs(variables.iter().copied()).output();
    let output = output.expect("the command starts");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Runs `reprieve contacts` against this S3 server, with static credentials and these variables.
fn list_contacts(store: &Https, variables: &[(&str, &str)]) -> String {
    let endpoint = format!("https://localhost:{}", store.port);
    let access = [
        ("AWS_ENDPOINT", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
    ];
    run(REPRIEVE, &["contacts", "--store-url=s3://backups"], &[&access, variables].concat())
}

fn write(dir: &Path, name: &str, text: &str) -> String {
    fs::write(dir.join(name), text).expect("write the file");
    dir.join(name).display().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plugin_uses_proxies_and_kubeconfigs_as_kubectl_does() {
    let server = Https::start(&[API_SERVER, "localhost"], |request| {
        let user = request.split("Bearer ").nth(1).and_then(|rest| rest.lines().next());
        let message = format!("{REACHED} by {}", user.unwrap_or_default());
        (
            403,
            json!({"kind": "Status", "status": "Failure", "code": 403, "message": message})
                .to_string(),
        )
    })
    .await;
    let proxy = Proxy::start(server.port).await;
    let dir = tempfile::tempdir().expect("a directory");
    let ca = write(dir.path(), "ca.crt", &server.ca);
    let (http, socks) =
        (format!("ann:secret@{}", proxy.address), format!("socks5h://{}", proxy.address));
    let local = format!("https://localhost:{}", server.port);
    let cluster = |name: &str, server: &str, proxy: Option<&str>| json!({"name": name, "cluster": {"server": server, "certificate-authority": ca, "proxy-url": proxy}});
    let clusters = json!({"clusters": [
        cluster("remote", &format!("https://{API_SERVER}"), None),
        cluster("bastion", &format!("https://{API_SERVER}"), Some(&socks)),
        cluster("local", &local, None),
    ]});
    let users = json!({
        "current-context": "work", "contexts": [{"name": "work", "context": {"cluster": "remote", "user": "ann"}}],
        "users": [{"name": "ann", "user": {"token": "ann"}}, {"name": "bob", "user": {"token": "bob"}}],
    });
    let files =
        [write(dir.path(), "a", &clusters.to_string()), write(dir.path(), "b", &users.to_string())];
    let files = format!("{}/missing:{}", dir.path().display(), files.join(":"));

    let connect = format!("CONNECT {API_SERVER}:443");
    for (flag, no_proxy, user, through) in [
        ("--cluster=remote", "", "ann", Some(connect.as_str())),
        // The proxy's own address is no exception, and empty entries do no harm.
        ("--user=bob", ",127.0.0.1,other.example,", "bob", Some(&connect)),
        ("--cluster=bastion", "*", "ann", Some("SOCKS")),
        ("--cluster=local", "", "ann", None),
    ] {
        let variables =
            [("KUBECONFIG", files.as_str()), ("HTTPS_PROXY", &http), ("NO_PROXY", no_proxy)];
        let output = run(PLUGIN, &["cancel", "one", flag], &variables);
        assert!(output.contains(&format!("{REACHED} by {user}")), "{flag}: {output}");
        let seen = proxy.take().pop();
        assert_eq!(seen.is_some(), through.is_some(), "{flag}: {seen:?}");
        if let Some((seen, through)) = seen.zip(through) {
            assert!(seen.starts_with(through) && seen.contains(API_SERVER), "{flag}: {seen}");
            // The base64 of ann:secret.
            assert_eq!(seen.contains("YW5uOnNlY3JldA=="), through != "SOCKS", "{seen}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_a_private_ca_and_an_archived_entry_can_be_listed() {
    let store = Https::start(&["localhost"], |request| match request.lines().next().unwrap_or_default() {
        line if line.contains("delimiter=") && !line.contains("prefix=sites%2Fa") => {
            (200, "<ListBucketResult><CommonPrefixes><Prefix>sites/a/</Prefix></CommonPrefixes></ListBucketResult>".into())
        }
        line if line.contains("list-type=2") => {
            let file = "<Key>sites/a/b.json</Key><Size>9</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
            (200, format!("<ListBucketResult><Contents>{file}</Contents></ListBucketResult>"))
        }
        line if line.contains("b.json") => (403, "<Error><Code>InvalidObjectState</Code></Error>".into()),
        _ => (200, String::new()),
    })
    .await;
    let dir = tempfile::tempdir().expect("a directory");
    // A mounted ConfigMap consists of links.
    fs::create_dir(dir.path().join("..data")).expect("a directory");
    write(dir.path(), "..data/corp.pem", &store.ca);
    std::os::unix::fs::symlink("..data/corp.pem", dir.path().join("corp.pem")).expect("a link");
    let contacts = |certificates: &str| list_contacts(&store, &[("SSL_CERT_DIR", certificates)]);
    let other = tempfile::tempdir().expect("a directory");
    write(
        other.path(),
        "other.pem",
        &Https::start(&["localhost"], |_| (200, String::new())).await.ca,
    );
    let untrusted = contacts(&other.path().display().to_string());
    assert!(untrusted.contains("docs/reference/environments.md#private-ca"), "{untrusted}");
    let trusted = contacts(&format!("{}:{}", other.path().display(), dir.path().display()));
    assert!(trusted.starts_with("id,site,tenant"), "{trusted}");
    assert!(
        trusted.contains("skipped: catalogue entry sites/a/b.json is in an archive tier"),
        "{trusted}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_is_reached_through_a_proxy_unless_it_is_in_no_proxy() {
    let store = Https::start(&["localhost"], |_| (200, "<ListBucketResult/>".into())).await;
    let proxy = Proxy::start(store.port).await;
    let dir = tempfile::tempdir().expect("a directory");
    let ca = write(dir.path(), "ca.crt", &store.ca);
    let host = format!("localhost:{}", store.port);
    let proxy_url = format!("http://{}", proxy.address);
    for (no_proxy, is_proxied) in [(".svc,.cluster.local", true), (".svc,localhost", false)] {
        let variables =
            [("SSL_CERT_FILE", ca.as_str()), ("HTTPS_PROXY", &proxy_url), ("NO_PROXY", no_proxy)];
        let output = list_contacts(&store, &variables);
        assert!(output.starts_with("id,site,tenant"), "{no_proxy}: {output}");
        let seen = proxy.take();
        assert_eq!(!seen.is_empty(), is_proxied, "{no_proxy}: {seen:?}");
        assert!(seen.iter().all(|it| it.starts_with(&format!("CONNECT {host} "))), "{seen:?}");
    }
}
