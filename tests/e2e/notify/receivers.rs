//! Fake receivers on loopback: an SMTP server with TLS and a webhook server. The address selects
//! the behaviour. For example, `nobody-…` is rejected and `/hang` never responds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use reprieve::sandbox::certs::Authority;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// A received e-mail.
#[derive(Clone, Debug)]
pub struct Email {
    pub to: String,
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

impl Email {
    pub fn subject(&self) -> &str {
        &self.headers["subject"]
    }
}

/// Returns the server side of TLS for these host names, and the certificate of its new CA.
pub fn tls_server(names: &[&str]) -> (TlsAcceptor, String) {
    let _ = default_provider().install_default();
    // Two CAs with the same name would turn an unknown issuer into a bad signature.
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let name = format!("test {}", NEXT.fetch_add(1, Ordering::Relaxed));
    let authority = Authority::new(&name).expect("a CA");
    let identity = authority.server(names[0], names).expect("a certificate");
    let chain = CertificateDer::pem_slice_iter(identity.certificate.as_bytes());
    let chain = chain.collect::<Result<_, _>>().expect("a chain");
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions();
    let config =
        config.expect("the default versions").with_no_client_auth().with_single_cert(chain, key);
    (
        TlsAcceptor::from(Arc::new(config.expect("a configuration"))),
        authority.certificate().to_owned(),
    )
}

/// An SMTP server with implicit TLS that requires the password `right`.
pub struct Mail {
    pub port: u16,
    /// The CA certificate.
    pub ca: String,
    emails: Arc<Mutex<Vec<Email>>>,
}

impl Mail {
    pub async fn start() -> Self {
        let (tls, ca) = tls_server(&["localhost"]);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let emails: Arc<Mutex<Vec<Email>>> = Arc::default();
        let received = emails.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // Ignore errors, because an aborted session delivers nothing.
                tokio::spawn(session(tls.clone(), stream, received.clone()));
            }
        });
        Self { port, ca, emails }
    }

    pub fn emails(&self) -> Vec<Email> {
        self.emails.lock().expect("not poisoned").clone()
    }

    pub fn to(&self, address: &str) -> Vec<Email> {
        self.emails().into_iter().filter(|email| email.to == address).collect()
    }
}

async fn session(
    tls: TlsAcceptor,
    stream: TcpStream,
    emails: Arc<Mutex<Vec<Email>>>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(tls.accept(stream).await?);
    stream.write_all(b"220 ready\r\n").await?;
    let (mut to, mut authenticated) = (String::new(), false);
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        let verb = line.get(..4).unwrap_or_default().to_ascii_uppercase();
        let reply = match verb.as_str() {
            "EHLO" => "250-localhost\r\n250-8BITMIME\r\n250-SMTPUTF8\r\n250 AUTH PLAIN",
            "AUTH" => {
                // The base64 of \0user\0right.
                authenticated = line.trim_end().ends_with("AHVzZXIAcmlnaHQ=");
                if authenticated { "235 welcome" } else { "535 wrong password" }
            }
            "MAIL" if !authenticated => "530 authentication required",
            "RCPT" => {
                let address = line.split(['<', '>']).nth(1).unwrap_or_default();
                to = address.to_owned();
                if to.starts_with("nobody") { "550 5.1.1 no such user" } else { "250 OK" }
            }
            "DATA" => {
                stream.write_all(b"354 start mail input\r\n").await?;
                let email = email(&mut stream, &to).await?;
                emails.lock().expect("not poisoned").push(email);
                "250 OK"
            }
            "QUIT" => "221 bye",
            _ => "250 OK",
        };
        stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
    }
}

async fn email(stream: &mut (impl AsyncBufReadExt + Unpin), to: &str) -> std::io::Result<Email> {
    let mut text = String::new();
    while !text.ends_with("\r\n.\r\n") {
        if stream.read_line(&mut text).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let head = head.replace("\r\n ", " ");
    let headers = head.lines().filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()));
    // Remove the soft line breaks of quoted-printable.
    let body = body.replace("=\r\n", "").replace("\r\n", "\n");
    Ok(Email { to: to.to_owned(), headers: headers.collect(), body })
}

/// A received webhook request.
#[derive(Clone, Debug)]
pub struct Post {
    pub path: String,
    pub headers: BTreeMap<String, String>,
    pub text: String,
}

impl Post {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).expect("JSON")
    }
}

/// A webhook server. `/hang` never responds, `/closed` closes the connection, `/broken` returns a
/// 10 MB error, `/moved` redirects to `/elsewhere`, and `/busy` responds to its first request with
/// `Retry-After: 2`.
pub struct Hooks {
    pub address: SocketAddr,
    posts: Arc<Mutex<Vec<Post>>>,
}

impl Hooks {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let posts: Arc<Mutex<Vec<Post>>> = Arc::default();
        let received = posts.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(respond(stream, received.clone()));
            }
        });
        Self { address, posts }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns the requests received at this path.
    pub fn at(&self, path: &str) -> Vec<Post> {
        let posts = self.posts.lock().expect("posts");
        posts.iter().filter(|post| post.path == path).cloned().collect()
    }
}

async fn respond(stream: TcpStream, posts: Arc<Mutex<Vec<Post>>>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let path = head.split_whitespace().nth(1).unwrap_or_default().to_owned();
    let headers = head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<String, String> =
        headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect();
    let length = headers.get("content-length").and_then(|length| length.parse().ok());
    let mut body = vec![0; length.unwrap_or_default()];
    stream.read_exact(&mut body).await?;
    let text = String::from_utf8_lossy(&body).into_owned();
    let first = {
        let mut posts = posts.lock().expect("posts");
        let first = posts.iter().all(|post| post.path != path);
        posts.push(Post { path: path.clone(), headers, text });
        first
    };
    let (status, more, body) = match path.as_str() {
        "/hang" => {
            tokio::time::sleep(Duration::from_secs(3600)).await;
            return Ok(());
        }
        "/closed" => return Ok(()),
        "/broken" => ("500 Broken", "", "x".repeat(10 << 20)),
        "/moved" => ("302 Found", "Location: /elsewhere\r\n", String::new()),
        "/busy" if first => ("429 Too Many", "Retry-After: 2\r\n", String::new()),
        _ => ("200 OK", "", "ok".to_owned()),
    };
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status}\r\n{more}Content-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body.as_bytes()).await
}
