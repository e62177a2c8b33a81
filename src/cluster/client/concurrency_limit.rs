//! Client middleware that limits concurrent requests for bulk work. `limit_algorithm` computes the
//! limit. All restores in a process share one limited client.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use http::header::RETRY_AFTER;
use http::{Method, Request, Response, StatusCode};
use kube::client::Body;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tower::{BoxError, Layer, Service};

use crate::cluster::client::limit_algorithm::{Limit, RequestOutcome};

#[derive(Clone, Debug, Default)]
pub struct LimiterMetrics {
    pub limit: Gauge,
    pub refused: Counter,
    pub created: Counter,
}

/// Grants permits to send requests. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Limiter(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    released: Notify,
    started: Instant,
    metrics: LimiterMetrics,
}

#[derive(Debug, Default)]
struct State {
    limit: Limit,
    in_flight: usize,
}

impl Limiter {
    pub fn new(metrics: LimiterMetrics) -> Self {
        let shared = Shared {
            state: Mutex::default(),
            released: Notify::new(),
            started: Instant::now(),
            metrics,
        };
        let limiter = Self(Arc::new(shared));
        limiter.set_limit_gauge(limiter.state().limit.get());
        limiter
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    fn set_limit_gauge(&self, limit: usize) {
        self.0.metrics.limit.set(i64::try_from(limit).unwrap_or(i64::MAX));
    }

    async fn acquire(&self) -> RequestPermit {
        loop {
            // Register before checking, so that a permit released in between wakes this task.
            let notified = self.0.released.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            let pause = {
                let mut state = self.state();
                let pause = state.limit.pause(self.0.started.elapsed());
                if pause.is_zero() && state.in_flight < state.limit.get() {
                    state.in_flight += 1;
                    return RequestPermit { limiter: self.clone(), outcome: RequestOutcome::Other };
                }
                pause
            };
            if pause.is_zero() {
                notified.await;
            } else {
                tokio::time::sleep(pause).await;
            }
        }
    }
}

/// A permit for one request. Dropping it releases the permit.
struct RequestPermit {
    limiter: Limiter,
    outcome: RequestOutcome,
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        let Limiter(shared) = &self.limiter;
        let mut state = self.limiter.state();
        let in_flight = state.in_flight;
        state.limit.record(self.outcome, in_flight, shared.started.elapsed());
        state.in_flight -= 1;
        let (limit, free) = (state.limit.get(), state.limit.get().saturating_sub(in_flight - 1));
        drop(state);
        self.limiter.set_limit_gauge(limit);
        for _ in 0..free.min(in_flight + 1) {
            shared.released.notify_one();
        }
    }
}

/// Classifies a response as a signal of the API server's load.
fn answer<B>(response: &Response<B>, time: Duration) -> RequestOutcome {
    match response.status() {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
            let after = response.headers().get(RETRY_AFTER).and_then(|v| v.to_str().ok());
            RequestOutcome::Overloaded(
                after.and_then(|text| text.parse().ok()).map(Duration::from_secs),
            )
        }
        status if status.is_server_error() => RequestOutcome::Other,
        _ => RequestOutcome::Completed(time),
    }
}

/// Makes each request of a client wait for a permit.
#[derive(Clone, Debug)]
pub struct LimitLayer(pub Limiter);

impl<S> Layer<S> for LimitLayer {
    type Service = Limited<S>;

    fn layer(&self, inner: S) -> Limited<S> {
        Limited { inner, limiter: self.0.clone() }
    }
}

#[derive(Clone, Debug)]
pub struct Limited<S> {
    inner: S,
    limiter: Limiter,
}

impl<S, B> Service<Request<Body>> for Limited<S>
where
    S: Service<Request<Body>, Response = Response<B>, Error = BoxError>,
    S::Future: Send + 'static,
    B: Send + 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let creates = request.method() == Method::POST;
        let limiter = self.limiter.clone();
        // The request is not sent until this future is polled.
        let response = self.inner.call(request);
        let send = async move {
            let mut permit = limiter.acquire().await;
            let started = Instant::now();
            let result = response.await;
            if let Ok(response) = &result {
                permit.outcome = answer(response, started.elapsed());
                let metrics = &limiter.0.metrics;
                if matches!(permit.outcome, RequestOutcome::Overloaded(_)) {
                    metrics.refused.inc();
                }
                if creates && response.status() == StatusCode::CREATED {
                    metrics.created.inc();
                }
            }
            result
        };
        // In its own task, a request returns its permit even if the caller stops polling, as one that prefetches does.
        // Dropping the set aborts the task.
        Box::pin(async move {
            JoinSet::from_iter([send]).join_next().await.expect("the set has one task")?
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use kube::Client;
    use kube::client::ClientBuilder;

    use super::*;

    /// Builds a client for a server that takes 10 ms per request, and returns counters for the peak
    /// concurrency and the total requests. The first `busy` requests get 429 with `Retry-After: 1`.
    fn client(busy: usize) -> (Client, Limiter, Arc<AtomicUsize>, Arc<AtomicUsize>) {
        let limiter = Limiter::new(LimiterMetrics::default());
        let (now, peak, total) =
            <(Arc<AtomicUsize>, Arc<AtomicUsize>, Arc<AtomicUsize>)>::default();
        let (peak_counter, total_counter) = (peak.clone(), total.clone());
        let server = tower::service_fn(move |_: Request<Body>| {
            let (now, peak, total) = (now.clone(), peak_counter.clone(), total_counter.clone());
            async move {
                peak.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                let refused = total.fetch_add(1, Ordering::SeqCst) < busy;
                tokio::time::sleep(Duration::from_millis(10)).await;
                now.fetch_sub(1, Ordering::SeqCst);
                let response = match refused {
                    true => Response::builder().status(429).header(RETRY_AFTER, "1"),
                    false => Response::builder().status(201),
                };
                Ok::<_, BoxError>(response.body(Body::from(b"{}".to_vec())).unwrap())
            }
        });
        let client =
            ClientBuilder::new(server, "default").with_layer(&LimitLayer(limiter.clone())).build();
        (client, limiter, peak, total)
    }

    /// A reader prefetches lists, and does not poll them while it reads the pages of an earlier one.
    #[tokio::test]
    async fn requests_that_nobody_polls_do_not_block_others() {
        let (client, ..) = client(0);
        let mut prefetched = Box::pin(send(&client, 600));
        assert!(tokio::time::timeout(Duration::from_millis(30), &mut prefetched).await.is_err());
        assert_eq!(tokio::time::timeout(Duration::from_secs(20), send(&client, 1)).await, Ok(1));
        assert_eq!(prefetched.await, 600);
    }

    #[tokio::test]
    async fn a_dropped_request_is_not_sent() {
        let (client, _, _, total) = client(1);
        assert_eq!(send(&client, 1).await, 0);
        assert!(tokio::time::timeout(Duration::from_millis(30), send(&client, 5)).await.is_err());
        assert_eq!(send(&client, 1).await, 1);
        assert_eq!(total.load(Ordering::SeqCst), 2);
    }

    async fn send(client: &Client, number: usize) -> usize {
        let sent = (0..number).map(|_| async {
            let request = Request::post("/x").body(Vec::new()).unwrap();
            client.request_text(request).await.is_ok()
        });
        futures::future::join_all(sent).await.into_iter().filter(|good| *good).count()
    }

    #[tokio::test]
    async fn serves_all_requests_within_the_limit() {
        let (client, limiter, peak, total) = client(0);
        assert_eq!(send(&client, 200).await, 200);
        let seen = peak.load(Ordering::SeqCst);
        assert!((32..=64).contains(&seen), "peak concurrency: {seen}");
        assert_eq!(total.load(Ordering::SeqCst), 200);
        assert_eq!(limiter.state().in_flight, 0);
        assert_eq!(limiter.0.metrics.created.get(), 200);
    }

    #[tokio::test]
    async fn honours_retry_after() {
        let (client, limiter, _, total) = client(1);
        let begun = Instant::now();
        assert_eq!(send(&client, 1).await, 0);
        assert_eq!(limiter.state().limit.get(), 16);
        assert_eq!(limiter.0.metrics.refused.get(), 1);
        assert_eq!(send(&client, 20).await, 20);
        assert!(begun.elapsed() >= Duration::from_secs(1), "{:?}", begun.elapsed());
        assert_eq!(total.load(Ordering::SeqCst), 21);
    }

    #[tokio::test]
    async fn cancelled_requests_release_their_permits() {
        let (client, limiter, ..) = client(0);
        let many = send(&client, 100);
        assert!(tokio::time::timeout(Duration::from_millis(15), many).await.is_err());
        assert_eq!(send(&client, 100).await, 100);
        assert_eq!(limiter.state().in_flight, 0);
    }
}
