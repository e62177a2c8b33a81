//! Models the filling of volumes from the backup store, by a limited number of movers. Pure.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use fastrand::Rng;

use super::statistics::{Line, Waits};

/// restic restores this many small files in the time that it needs for one MiB.
const FILES_PER_UNIT: i64 = 38;

/// A small volume's time is mostly its Pod's start, and says nothing about one that is more than this many times as large.
const MAX_EXTRAPOLATION: u64 = 4;
/// From this much work on, the transfer dominates, so that the time scales to any size.
const MIN_SCALABLE_WORK: u64 = 1024;

/// Converts bytes and files to one measure, in which a MiB is one unit.
pub fn work_of(bytes: i64, files: i64) -> u64 {
    (1 + (bytes >> 20) + files / FILES_PER_UNIT).unsigned_abs()
}

/// The time from a volume's turn until it was filled, including provisioning and the Pod's start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FillSample {
    pub work: u64,
    pub duration: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PendingFill {
    pub work: u64,
    /// How long its mover has been running. `None` if it has not started.
    pub elapsed: Option<Duration>,
}

/// A line over the work, and the ratios of the measured times to it.
pub struct FillModel {
    line: Line,
    ratios: Waits,
    largest_work: u64,
}

impl FillModel {
    /// Returns `None` if there are no samples. Each comes with its weight.
    pub fn of(samples: &[(&FillSample, f64)]) -> Option<Self> {
        let largest_work = samples.iter().map(|(it, _)| it.work).max()?;
        let points =
            samples.iter().map(|(it, weight)| (it.work as f64, it.duration.as_secs_f64(), *weight));
        let line = Line::fit(&points.clone().collect::<Vec<_>>());
        let ratio = |(work, seconds, weight): (f64, f64, f64)| {
            (seconds / line.at(work as u64).max(1e-3), weight)
        };
        Some(Self { line, ratios: Waits::of(points.map(ratio).collect()), largest_work })
    }

    /// Whether a volume of a comparable size was measured.
    pub fn covers(&self, volume: &PendingFill) -> bool {
        self.largest_work >= MIN_SCALABLE_WORK
            || volume.work <= self.largest_work * MAX_EXTRAPOLATION
    }

    /// Draws the remaining seconds of a volume.
    fn left(&self, volume: &PendingFill, random: &mut Rng) -> f64 {
        let expected = self.line.at(volume.work).max(1e-3);
        expected
            * self.ratios.left(volume.elapsed.unwrap_or_default().as_secs_f64() / expected, random)
    }
}

/// The movers in one trial.
pub struct MoverPool<'a> {
    model: &'a FillModel,
    limit: usize,
    /// When each busy mover becomes free, in microseconds.
    busy: BinaryHeap<Reverse<u64>>,
}

impl<'a> MoverPool<'a> {
    pub fn new(model: &'a FillModel, limit: usize) -> Self {
        Self { model, limit: limit.max(1), busy: BinaryHeap::new() }
    }

    /// Returns when a volume is filled that asks for a mover at `start`. Add the running ones first.
    pub fn add(&mut self, volume: &PendingFill, start: f64, random: &mut Rng) -> f64 {
        let has_to_wait = volume.elapsed.is_none() && self.busy.len() >= self.limit;
        let free = if has_to_wait { self.busy.pop().map_or(0, |Reverse(at)| at) } else { 0 };
        let end = start.max(free as f64 / 1e6) + self.model.left(volume, random);
        self.busy.push(Reverse((end * 1e6) as u64));
        end
    }
}
