//! The write fence: client middleware that rejects writes after a leadership term ends.
//!
//! All operator writes pass through the fence, so no caller can forget to check the Lease. The
//! fence cannot detect a process that is paused between the check and sending the request. To cover
//! that case, the Lease lasts a few seconds longer than the term, and every irreversible write has
//! UID and resourceVersion preconditions.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};

use http::{Method, Request};
use kube::client::Body;
use kube::client::retry::RetryPolicy;
use kube::{Client, Config};
use parking_lot::Mutex;
use tower::buffer::BufferLayer;
use tower::retry::RetryLayer;
use tower::{BoxError, Layer, Service};

use crate::cluster::client::concurrency_limit::{LimitLayer, Limiter};

/// The capacity of the request buffer.
const QUEUE: usize = 1024;

/// One leadership term. An ended term never resumes, so a write that was decided in one term cannot
/// be sent in a later one.
#[derive(Clone, Debug)]
pub struct Term(Arc<Mutex<Option<Deadline>>>);

/// The end of a term on two clocks. The earlier one applies, because the monotonic clock stops
/// while the machine is suspended and the wall clock can move backwards.
#[derive(Clone, Copy, Debug)]
struct Deadline {
    monotonic: Instant,
    wall: SystemTime,
}

impl Deadline {
    fn is_past(&self) -> bool {
        Instant::now() >= self.monotonic || SystemTime::now() >= self.wall
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Moment(Instant, SystemTime);

impl Moment {
    pub fn now() -> Self {
        Self(Instant::now(), SystemTime::now())
    }

    fn plus(self, length: Duration) -> Deadline {
        Deadline { monotonic: self.0 + length, wall: self.1 + length }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("request not sent: this process no longer holds the leader lease")]
pub struct TermOver;

impl Term {
    pub fn begin(at: Moment, length: Duration) -> Self {
        Self(Arc::new(Mutex::new(Some(at.plus(length)))))
    }

    /// Extends the term to end `length` after `at`.
    pub fn extend(&self, at: Moment, length: Duration) -> Result<(), TermOver> {
        self.check()?;
        *self.0.lock() = Some(at.plus(length));
        Ok(())
    }

    pub fn end(&self) {
        *self.0.lock() = None;
    }

    /// Fails if the term has ended, in which case no write may be sent.
    pub fn check(&self) -> Result<(), TermOver> {
        let mut until = self.0.lock();
        if until.is_none_or(|until| until.is_past()) {
            *until = None;
            return Err(TermOver);
        }
        Ok(())
    }

    pub fn remaining(&self) -> Duration {
        let until = *self.0.lock();
        let now = Instant::now();
        until.map_or(Duration::ZERO, |until| until.monotonic.saturating_duration_since(now))
    }
}

/// Builds a client that writes only during this term. Each attempt, including each retry, is
/// checked just before it is sent. A write in flight is abandoned when the term ends.
pub fn fenced_client(mut config: Config, term: &Term) -> kube::Result<Client> {
    // The client's built-in retries would bypass the fence.
    config.default_retry = false;
    Ok(super::connect::builder(config)?
        .with_layer(&FenceLayer(term.clone()))
        .with_layer(&BufferLayer::new(QUEUE))
        .with_layer(&RetryLayer::new(RetryPolicy::server_retry()))
        .build())
}

/// Like [`fenced_client`], but without retries. Use it for a DELETE that depends on a fresh
/// decision, because the request could be cancelled while a retry waits.
pub fn client_without_retries(mut config: Config, term: &Term) -> kube::Result<Client> {
    config.default_retry = false;
    Ok(super::connect::builder(config)?.with_layer(&FenceLayer(term.clone())).build())
}

/// Like [`fenced_client`], for bulk work. It has separate connections, and each attempt waits for a
/// permit from the limiter.
pub fn limited_client(mut config: Config, term: &Term, limiter: Limiter) -> kube::Result<Client> {
    config.default_retry = false;
    Ok(super::connect::builder(config)?
        .with_layer(&FenceLayer(term.clone()))
        .with_layer(&LimitLayer(limiter))
        .with_layer(&BufferLayer::new(QUEUE))
        .with_layer(&RetryLayer::new(RetryPolicy::server_retry()))
        .build())
}

struct FenceLayer(Term);

impl<S> Layer<S> for FenceLayer {
    type Service = Fence<S>;

    fn layer(&self, inner: S) -> Fence<S> {
        Fence { inner, term: self.0.clone() }
    }
}

struct Fence<S> {
    inner: S,
    term: Term,
}

impl<S> Service<Request<Body>> for Fence<S>
where
    S: Service<Request<Body>, Error = BoxError>,
    S::Future: Send + 'static,
    S::Response: 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS) {
            return Box::pin(self.inner.call(request));
        }
        if let Err(over) = self.term.check() {
            return Box::pin(async move { Err(over.into()) });
        }
        let mut response = Box::pin(self.inner.call(request));
        let term = self.term.clone();
        Box::pin(async move {
            let over = async {
                loop {
                    tokio::time::sleep(term.remaining()).await;
                    if term.check().is_err() {
                        return;
                    }
                }
            };
            tokio::pin!(over);
            // Check the term before each poll, so that a process that was paused does not continue
            // the request.
            std::future::poll_fn(|cx| {
                if term.check().is_err() || over.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(Err(TermOver.into()));
                }
                response.as_mut().poll(cx)
            })
            .await
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use http::Response;
    use kube::client::Body;

    use super::*;
    use crate::cluster::client::error::describe;

    /// Builds a client for a server that counts writes and responds with `code` after a delay.
    fn client(term: &Term, code: u16, after: Duration) -> (Client, Arc<AtomicU32>) {
        let seen = Arc::new(AtomicU32::new(0));
        let counted = seen.clone();
        let server = tower::service_fn(move |request: Request<Body>| {
            if request.method() != Method::GET {
                counted.fetch_add(1, Ordering::SeqCst);
            }
            async move {
                tokio::time::sleep(after).await;
                let body = r#"{"metadata": {"name": "x"}}"#;
                let response = Response::builder().status(code);
                Ok::<_, BoxError>(response.body(Body::from(body.as_bytes().to_vec())).unwrap())
            }
        });
        let client = kube::client::ClientBuilder::new(server, "default")
            .with_layer(&FenceLayer(term.clone()))
            .with_layer(&BufferLayer::new(QUEUE))
            .with_layer(&RetryLayer::new(RetryPolicy::server_retry()))
            .build();
        (client, seen)
    }

    async fn send(client: &Client, method: Method) -> Result<String, kube::Error> {
        let request = Request::builder().method(method).uri("/x").body(Vec::new()).unwrap();
        client.request_text(request).await
    }

    const LONG: Duration = Duration::from_secs(3600);
    const SHORT: Duration = Duration::from_millis(200);

    #[tokio::test]
    async fn allows_writes_only_during_the_term() {
        let term = Term::begin(Moment::now(), LONG);
        let (client, seen) = client(&term, 200, Duration::ZERO);
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            send(&client, method).await.unwrap();
        }
        assert_eq!(seen.load(Ordering::SeqCst), 4);
        term.end();
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            let error = send(&client, method).await.unwrap_err();
            assert!(describe(&error).contains("lease"), "{error}");
        }
        assert_eq!(seen.load(Ordering::SeqCst), 4);
        send(&client, Method::GET).await.unwrap();
        assert!(term.extend(Moment::now(), LONG).is_err(), "an ended term cannot be extended");
        assert!(send(&client, Method::DELETE).await.is_err());
    }

    #[tokio::test]
    async fn stops_retrying_when_the_term_ends() {
        let term = Term::begin(Moment::now(), SHORT);
        let (client, seen) = client(&term, 503, Duration::ZERO);
        let error = send(&client, Method::DELETE).await.unwrap_err();
        assert!(describe(&error).contains("lease"), "{error}");
        let sent = seen.load(Ordering::SeqCst);
        assert!(sent > 1, "expected retries, but saw {sent} requests");
    }

    #[tokio::test]
    async fn abandons_a_pending_write_when_the_term_ends() {
        let started = Instant::now();
        let term = Term::begin(Moment::now(), SHORT);
        let (client, _) = client(&term, 200, LONG);
        send(&client, Method::DELETE).await.unwrap_err();
        assert!(started.elapsed() >= SHORT && started.elapsed() < Duration::from_secs(30));
    }

    #[tokio::test]
    async fn extending_the_term_lets_a_slow_write_finish() {
        let term = Term::begin(Moment::now(), SHORT);
        let (client, _) = client(&term, 200, SHORT * 2);
        term.extend(Moment::now(), LONG).unwrap();
        send(&client, Method::DELETE).await.unwrap();
    }

    #[test]
    fn term_ends_by_the_earlier_of_both_clocks() {
        let now = Moment::now();
        let suspended = Moment(now.0, now.1 - Duration::from_secs(60));
        assert!(Term::begin(suspended, Duration::from_secs(10)).check().is_err());
        let rewound = Moment(now.0 - Duration::from_secs(60), now.1 + Duration::from_secs(60));
        assert!(Term::begin(rewound, Duration::from_secs(10)).check().is_err());
        assert!(Term::begin(now, Duration::from_secs(10)).check().is_ok());
    }
}
