//! An HTTPS server with its own CA, and a proxy that speaks HTTP CONNECT and SOCKS5.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::notify::receivers::tls_server;

async fn read_head(stream: &mut (impl AsyncBufReadExt + Unpin)) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

pub struct Https {
    pub port: u16,
    pub ca: String,
}

impl Https {
    /// `respond` gets the head of a request, and returns the status and the body.
    pub async fn start(names: &[&str], respond: fn(&str) -> (u16, String)) -> Self {
        let (tls, ca) = tls_server(names);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let tls = tls.clone();
                tokio::spawn(async move {
                    let mut stream = BufReader::new(tls.accept(stream).await?);
                    let (status, body) = respond(&read_head(&mut stream).await?);
                    let response = format!(
                        "HTTP/1.1 {status} -\r\nContent-Length: {}\r\nETag: 1\r\nConnection: close\r\n\
                         Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n{body}",
                        body.len()
                    );
                    stream.write_all(response.as_bytes()).await?;
                    stream.shutdown().await
                });
            }
        });
        Self { port, ca }
    }
}

pub struct Proxy {
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    /// Connects every client to this port on loopback, whatever it asks for.
    pub async fn start(port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy =
            Self { address: listener.local_addr().expect("an address"), requests: Arc::default() };
        let requests = proxy.requests.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let requests = requests.clone();
                tokio::spawn(async move {
                    let mut client = BufReader::new(stream);
                    let request = handshake(&mut client).await?;
                    requests.lock().expect("not poisoned").push(request);
                    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        proxy
    }

    /// Returns the requests since the last call.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock().expect("not poisoned"))
    }
}

async fn handshake(client: &mut BufReader<TcpStream>) -> io::Result<String> {
    if client.fill_buf().await?.first() != Some(&5) {
        let head = read_head(client).await?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        return Ok(head);
    }
    // RFC 1928: a greeting with one method, then a request with a domain name and a port.
    client.read_exact(&mut [0; 3]).await?;
    client.write_all(&[5, 0]).await?;
    let mut head = [0; 5];
    client.read_exact(&mut head).await?;
    let mut name = vec![0; head[4].into()];
    client.read_exact(&mut name).await?;
    let port = client.read_u16().await?;
    client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
    Ok(format!("SOCKS {}:{port}", String::from_utf8_lossy(&name)))
}
