//! The client for the server behind the proxy.

use std::net::SocketAddr;

use anyhow::Result;
use bytes::Bytes;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

use crate::sandbox::wait;

#[derive(Clone)]
pub(super) struct Upstream {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    scheme: Scheme,
    authority: Authority,
}

impl Upstream {
    pub fn plain(address: SocketAddr) -> Self {
        Self::new(address, Scheme::HTTP, RootCertStore::empty())
    }

    /// Connects with TLS and trusts only this CA certificate (PEM).
    pub fn secure(address: SocketAddr, authority: &str) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.as_bytes())?)?;
        Ok(Self::new(address, Scheme::HTTPS, roots))
    }

    fn new(address: SocketAddr, scheme: Scheme, roots: RootCertStore) -> Self {
        wait::install_tls_provider();
        let tls = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("aws-lc-rs has the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        let client = Client::builder(TokioExecutor::new()).build(connector.build());
        let authority =
            address.to_string().parse().expect("a socket address is a valid URI authority");
        Self { client, scheme, authority }
    }

    pub fn speaks_kubernetes(&self) -> bool {
        self.scheme == Scheme::HTTPS
    }

    /// Forwards the request.
    pub async fn send(
        &self,
        parts: &http::request::Parts,
        body: Bytes,
    ) -> Result<Response<Incoming>> {
        let mut uri = parts.uri.clone().into_parts();
        uri.scheme = Some(self.scheme.clone());
        uri.authority = Some(self.authority.clone());
        let mut request = Request::builder()
            .method(parts.method.clone())
            .uri(Uri::from_parts(uri)?)
            .body(Full::new(body))?;
        // Keep the `Host` header, because S3 signatures cover it.
        request.headers_mut().clone_from(&parts.headers);
        Ok(self.client.request(request).await?)
    }
}
