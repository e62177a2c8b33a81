//! Ends a copy that has stopped making progress. A fixed deadline would end a slow one every time, because restic reads all
//! files again after an interruption.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::data::report::{Cause, Failure};
use crate::kinds::format::duration;

/// A process that only waits or reconnects reads less than this.
const MIN_BYTES: u64 = 64 << 10;

/// The process ID of the last restic.
pub static RESTIC: AtomicU32 = AtomicU32::new(0);
/// The number of files that the mover itself has listed.
pub static LISTED: AtomicU64 = AtomicU64::new(0);

/// Returns the bytes that the mover and restic have read from files and sockets. The kernel adds those of a child that has ended.
fn bytes_read() -> u64 {
    let of = |process: u32| {
        let text = std::fs::read_to_string(format!("/proc/{process}/io")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("rchar: "))?.parse::<u64>().ok()
    };
    [std::process::id(), RESTIC.load(Relaxed)].into_iter().filter_map(of).sum()
}

/// Runs `work` until it ends or has made no progress for this long. A blocked thread cannot be stopped, so the caller must then
/// exit, which ends the container.
pub fn unless_stalled<T: Send + 'static>(
    seconds: u32,
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let ((sender, result), limit) = (channel(), Duration::from_secs(seconds.into()));
    std::thread::spawn(move || drop(sender.send(work())));
    let (mut bytes, mut listed, mut since) = (bytes_read(), 0, Instant::now());
    while since.elapsed() < limit {
        match result.recv_timeout(limit / 10) {
            Err(RecvTimeoutError::Timeout) => {}
            ended => return ended.expect("the copy does not panic"),
        }
        let now = (bytes_read(), LISTED.load(Relaxed));
        if now.0 >= bytes + MIN_BYTES || now.1 > listed {
            ((bytes, listed), since) = (now, Instant::now());
        }
    }
    Err(Failure::new(
        Cause::Timeout,
        format!("the mover made no progress within {}", duration(seconds.into())),
    ))
}
