//! Runs a background loop as `drive` runs a controller: with shutdown, a timeout, a back-off and the same metrics.

use std::time::{Duration, Instant};

use super::context::Context;
use super::controller::{INITIAL_BACKOFF, measured};
use super::failures::WHOLE;
use super::shutdown::Shutdown;
use crate::cluster::client::error::Result;

/// After a failure, a loop waits at least this multiple of the attempt's duration, up to its limit.
const PAUSE_FACTOR: u32 = 4;

/// The pause of a loop that has no more work, unless it is woken.
pub const DONE: Duration = Duration::MAX;

pub trait Loop: Send {
    /// The value of the metric label `room`.
    const NAME: &str;
    const TIMEOUT: Duration = Duration::from_secs(600);
    const MAX_BACKOFF: Duration = Duration::from_secs(10);

    /// Makes one pass, and returns the pause until the next. A failure that concerns only one object goes to
    /// [`Context::failures`] under the loop's name. The timeout can cancel a pass at any await.
    fn reconcile(&mut self) -> impl Future<Output = Result<Duration>> + Send;

    /// Ends a pause or a back-off early.
    fn woken(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// Repeats the passes of a loop until shutdown.
pub async fn repeat<L: Loop>(ctx: Context, mut work: L, down: Shutdown) {
    let passes = async {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            let started = Instant::now();
            let result = measured(&ctx, L::NAME, L::TIMEOUT, Box::pin(work.reconcile())).await;
            ctx.failures().record(L::NAME, WHOLE, result.as_ref().err());

            let pause = match result {
                Ok(pause) if ctx.failures().count(L::NAME) == 0 => {
                    backoff = INITIAL_BACKOFF;
                    pause
                }
                failed => {
                    let wait = backoff.max(started.elapsed() * PAUSE_FACTOR).min(L::MAX_BACKOFF);
                    backoff = wait * 2;
                    failed.map_or(wait, |pause| pause.min(wait))
                }
            };
            _ = tokio::time::timeout(pause, work.woken()).await;
        }
    };
    tokio::select! { () = passes => {}, () = down.wait() => {} }
}
