//! A proxy that gives the real S3 server one habit of another S3-compatible store.

use std::net::{Ipv4Addr, SocketAddr};

use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode, header};
use object_store::aws::{AwsAuthorizer, AwsCredential};

use super::s3::S3;

#[derive(Clone, Copy, PartialEq)]
pub enum Habit {
    /// Garage does this.
    IgnoresConditions,
    /// Backblaze B2 does this.
    RefusesConditions,
    /// Cloudflare R2 is reported to do this.
    RefusesSha256OnParts,
    IgnoresCrc,
    /// Stands for a server that cannot combine the checksums of several parts.
    RefusesSecondPart,
    RefusesDeletes,
    RefusesWrites,
}

/// Starts the proxy, which ends with the test's runtime.
pub async fn with_habit(server: &S3, habit: Habit) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let upstream = Upstream {
        address: server.address(),
        credential: server.credential().into(),
        client: reqwest::Client::new(),
    };

    let handle = move |request: Request| async move {
        match refusal(habit, &request) {
            Some((status, code)) => {
                let body = format!(
                    "<Error><Code>{code}</Code><Message>Not on this server</Message></Error>"
                );
                (status, body).into_response()
            }
            None => upstream.forward(request, habit).await,
        }
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handle)).into_future());
    address
}

fn refusal(habit: Habit, request: &Request) -> Option<(StatusCode, &'static str)> {
    let has = |name: &str| request.headers().contains_key(name);
    let query = request.uri().query().unwrap_or_default();
    let unknown = (StatusCode::NOT_IMPLEMENTED, "NotImplemented");
    let denied = (StatusCode::FORBIDDEN, "AccessDenied");
    match habit {
        Habit::IgnoresConditions | Habit::IgnoresCrc => None,
        Habit::RefusesConditions => has("if-none-match").then_some(unknown),
        Habit::RefusesSha256OnParts => {
            (query.contains("partNumber") && has("x-amz-checksum-sha256")).then_some(unknown)
        }
        Habit::RefusesSecondPart => {
            query.contains("partNumber=2").then_some((StatusCode::BAD_REQUEST, "BadDigest"))
        }
        Habit::RefusesDeletes => {
            (request.method() == Method::DELETE || query.starts_with("delete")).then_some(denied)
        }
        Habit::RefusesWrites => (!request.method().is_safe()).then_some(denied),
    }
}

#[derive(Clone)]
struct Upstream {
    address: SocketAddr,
    credential: std::sync::Arc<AwsCredential>,
    client: reqwest::Client,
}

impl Upstream {
    async fn forward(&self, request: Request, habit: Habit) -> Response {
        let (mut head, body) = request.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        head.uri = format!("http://{}{}", self.address, head.uri).parse().unwrap();
        if habit == Habit::IgnoresCrc {
            head.headers.remove("x-amz-checksum-crc64nvme");
        }
        if habit == Habit::IgnoresConditions {
            head.headers.remove(header::IF_NONE_MATCH);
        }

        let mut request = http::Request::from_parts(head, body.clone().into());
        AwsAuthorizer::new(&self.credential, "s3", "us-east-1")
            .try_authorize(&mut request, None)
            .unwrap();
        let response =
            self.client.execute(request.map(|_| body).try_into().unwrap()).await.unwrap();

        let status = response.status();
        let mut headers = response.headers().clone();
        headers.remove(header::TRANSFER_ENCODING);
        (status, headers, response.bytes().await.unwrap()).into_response()
    }
}
