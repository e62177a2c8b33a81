//! An egress proxy that lets the API server connect only to this machine.
//!
//! Any object can name an address for a webhook, an aggregated API or a kubelet. The API server
//! passes all such connections to this proxy without resolving them. The proxy is a separate
//! process, because a sandbox can outlive its owner. If it is not running, all these connections
//! fail. A real node runs this proxy itself, so that the API server reaches only the node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use crate::sandbox::certs::write_private;
use crate::sandbox::layout::Layout;
use crate::sandbox::process::{Process, Spec, flag};

const NAME: &str = "egress";
/// Relative to the sandbox directory, which is the working directory of every process, because a
/// socket path is limited to 107 bytes.
pub(in crate::sandbox) const SOCKET: &str = "egress.sock";
/// The maximum size of a CONNECT request.
const MAX_REQUEST_BYTES: u64 = 8 << 10;
/// The reason phrase, which the API server passes on to its client.
const REFUSAL: &str = "a sandbox connects to 127.0.0.1 only";

/// The addresses that the proxy connects to.
#[derive(Clone, Copy, Debug)]
pub(in crate::sandbox) enum Reach {
    Loopback,
    /// Any IP address, from inside a real node's network namespace.
    Node,
}

/// Writes the egress configuration. It has no `etcd` entry, so etcd is dialled directly on
/// loopback.
pub(in crate::sandbox) fn configure(layout: &Layout) -> Result<()> {
    let selection = |name: &str| {
        json!({
            "name": name,
            "connection": {
                "proxyProtocol": "HTTPConnect",
                "transport": { "uds": { "udsName": SOCKET } },
            },
        })
    };
    let configuration = json!({
        "apiVersion": "apiserver.k8s.io/v1beta1",
        "kind": "EgressSelectorConfiguration",
        // `cluster` covers Services, Pods and nodes. `controlplane` covers URLs.
        "egressSelections": [selection("cluster"), selection("controlplane")],
    });
    write_private(&layout.egress(), &configuration.to_string())
}

/// Starts the proxy for a sandbox without a real node.
pub(in crate::sandbox) fn start(reprieve: &Path, layout: &Layout) -> Result<Process> {
    let args = vec!["sandbox".into(), NAME.into(), flag("socket", SOCKET)];
    let spec = Spec { name: NAME.to_owned(), program: reprieve.to_owned(), args };
    spec.start(&layout.root)
}

/// Runs `reprieve sandbox egress` until it is killed.
pub(in crate::sandbox) fn main(socket: &Path) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve_socket(socket, Reach::Loopback))
}

pub(in crate::sandbox) async fn serve_socket(socket: &Path, reach: Reach) -> Result<()> {
    // Remove the socket of a killed predecessor.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)
        .with_context(|| format!("cannot listen on {}", socket.display()))?;
    loop {
        let (stream, _) = listener.accept().await.context("cannot accept connections")?;
        tokio::spawn(async move {
            if let Err(error) = serve(stream, reach).await {
                log(&format!("connection error: {error}"));
            }
        });
    }
}

/// Handles `CONNECT HOST:PORT` and then relays data in both directions.
async fn serve(stream: UnixStream, reach: Reach) -> std::io::Result<()> {
    let mut client = BufReader::new(stream);
    let mut request = String::new();
    let mut head = (&mut client).take(MAX_REQUEST_BYTES);
    while !request.ends_with("\r\n\r\n") {
        if head.read_line(&mut request).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    let target = request.strip_prefix("CONNECT ").and_then(|rest| rest.split(' ').next());
    let target = target.unwrap_or_default();
    let addresses = match reach {
        Reach::Loopback => loopback(target),
        Reach::Node => target.parse().into_iter().collect(),
    };
    if addresses.is_empty() {
        log(&format!("refused {target}"));
        return client.write_all(format!("HTTP/1.1 403 {REFUSAL}\r\n\r\n").as_bytes()).await;
    }
    match TcpStream::connect(&addresses[..]).await {
        Ok(mut server) => {
            log(&format!("connected {target}"));
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
        }
        Err(error) => {
            log(&format!("failed {target}: {error}"));
            client.write_all(format!("HTTP/1.1 502 {error}\r\n\r\n").as_bytes()).await
        }
    }
}

/// Returns the addresses of `HOST:PORT` if the host is this machine, without a DNS lookup. The rest
/// of 127.0.0.0/8 is excluded, because it contains the Service addresses.
fn loopback(target: &str) -> Vec<SocketAddr> {
    let (v4, v6) = (IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST));
    let Some((host, port)) = target.rsplit_once(':') else { return Vec::new() };
    let hosts = match host {
        "127.0.0.1" => vec![v4],
        "[::1]" => vec![v6],
        "localhost" => vec![v4, v6],
        _ => Vec::new(),
    };
    let Ok(port) = port.parse::<u16>() else { return Vec::new() };
    hosts.into_iter().map(|host| SocketAddr::new(host, port)).collect()
}

fn log(text: &str) {
    println!("{} {text}", chrono::Utc::now().format("%FT%T%.3fZ"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_only_localhost() {
        for (target, addresses) in [
            ("127.0.0.1:8443", &["127.0.0.1:8443"][..]),
            ("[::1]:443", &["[::1]:443"]),
            ("localhost:443", &["127.0.0.1:443", "[::1]:443"]),
            ("127.64.0.1:443", &[]),
            ("10.0.0.1:443", &[]),
            ("0.0.0.0:443", &[]),
            ("[::]:443", &[]),
            ("[::ffff:10.0.0.1]:443", &[]),
            ("127.0.0.1.example.com:443", &[]),
            ("localhost.example.com:443", &[]),
            ("node-0:10250", &[]),
            ("127.0.0.1", &[]),
            ("127.0.0.1:", &[]),
            ("127.0.0.1:65536", &[]),
            ("", &[]),
        ] {
            let found: Vec<String> = loopback(target).iter().map(ToString::to_string).collect();
            assert_eq!(found, addresses, "{target}");
        }
    }
}
