//! Accepts the proxy's connections and serves HTTP/1.1 on each in its own task, with optional TLS.

use std::pin::Pin;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::body::{Body, ConnectionReset};
use super::response;
use super::state::{Mode, State};
use super::upstream::Upstream;
use crate::sandbox::certs::Identity;
use crate::sandbox::wait;

pub(super) fn acceptor(identity: &Identity) -> Result<TlsAcceptor> {
    wait::install_tls_provider();
    let certificate = CertificateDer::from_pem_slice(identity.certificate.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes())?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .context("invalid server certificate")?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Accepts connections until the future is dropped.
pub(super) async fn serve(
    listener: std::net::TcpListener,
    tls: Option<TlsAcceptor>,
    upstream: Upstream,
    state: Arc<State>,
) {
    let listener =
        TcpListener::from_std(listener).expect("the listener registers with the runtime");
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        if *state.mode.borrow() == Mode::Refusing {
            let _ = stream.set_zero_linger();
            continue;
        }
        let _ = stream.set_nodelay(true);
        let (tls, upstream, state) = (tls.clone(), upstream.clone(), state.clone());
        tokio::spawn(async move {
            let mut epochs = state.epoch.subscribe();
            epochs.borrow_and_update();
            // A frozen network also blocks the TLS handshake.
            let handshake = async {
                state.until_open().await;
                match tls {
                    Some(tls) => tls.accept(stream).await.map(|tls| Stream::Tls(Box::new(tls))),
                    None => Ok(Stream::Plain(stream)),
                }
            };
            tokio::select! {
                stream = handshake => {
                    if let Ok(stream) = stream {
                        connection(stream, upstream, state, epochs).await;
                    }
                }
                _ = epochs.changed() => {}
            }
        });
    }
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

async fn connection(
    stream: Stream,
    upstream: Upstream,
    state: Arc<State>,
    epochs: tokio::sync::watch::Receiver<u64>,
) {
    match stream {
        Stream::Plain(stream) => {
            requests(stream, upstream, state, epochs, |stream| stream).await;
        }
        Stream::Tls(stream) => {
            requests(*stream, upstream, state, epochs, |stream| stream.get_ref().0).await;
        }
    }
}

async fn requests<S>(
    stream: S,
    upstream: Upstream,
    state: Arc<State>,
    mut epochs: tokio::sync::watch::Receiver<u64>,
    tcp: impl Fn(&S) -> &TcpStream,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let resets = epochs.clone();
    let service = service_fn(|request: Request<Incoming>| {
        let (upstream, state, resets) = (upstream.clone(), state.clone(), resets.clone());
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await.map_err(|_| ConnectionReset)?.to_bytes();
            response::respond(&upstream, &state, parts, body, &resets).await
        }) as Pin<Box<dyn Future<Output = Result<Response<Body>, ConnectionReset>> + Send>>
    });
    let mut connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
    let reset = tokio::select! {
        // An error means that a fault or the client aborted the connection.
        ended = std::future::poll_fn(|cx| connection.poll_without_shutdown(cx)) => ended.is_err(),
        _ = epochs.changed() => true,
    };
    let stream = connection.into_parts().io.into_inner();
    if reset {
        let _ = tcp(&stream).set_zero_linger();
    }
}
