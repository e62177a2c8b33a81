//! Decides which test starts next. Pure.

use std::cmp::Reverse;
use std::path::PathBuf;

use sha2::{Digest as _, Sha256};

use crate::history::LastResult;
use crate::parts::Part;

/// On two cores, more nodes starve Leases, probes and replication.
const MAX_REAL_NODES: usize = 2;
const SLOTS_PER_REAL_NODE: usize = 2;

/// One run of a test binary.
#[derive(Clone, Debug)]
pub struct Job {
    pub name: String,
    pub part: Part,
    pub binary: PathBuf,
    pub tests: Vec<String>,
    pub real_nodes: usize,
    pub last: LastResult,
}

impl Job {
    fn expected_seconds(&self) -> u64 {
        match self.last {
            LastResult::Passed { seconds, .. } => seconds,
            _ => self.part.seconds.max(300 * self.real_nodes as u64),
        }
    }

    fn slots(&self) -> usize {
        (SLOTS_PER_REAL_NODE * self.real_nodes).max(1)
    }
}

/// See the flags with these names.
pub struct Rotation {
    pub seconds: u64,
    pub longest: u64,
    pub always: Vec<String>,
    pub seed: String,
}

pub struct Queue {
    /// Each job has the second by which it must be expected to end.
    waiting: Vec<(Job, u64)>,
    slots: usize,
    used_slots: usize,
    real_nodes: usize,
}

impl Queue {
    fn new(waiting: Vec<(Job, u64)>, slots: usize) -> Self {
        Self { waiting, slots, used_slots: 0, real_nodes: 0 }
    }

    /// Runs every job. The longest start first, so that no core idles at the end.
    pub fn whole(mut jobs: Vec<Job>, slots: usize) -> Self {
        jobs.sort_by_key(|job| Reverse(job.expected_seconds()));
        Self::new(jobs.into_iter().map(|job| (job, u64::MAX)).collect(), slots)
    }

    /// Runs the jobs that fit. One that is passed over keeps its age, so it comes earlier next time.
    pub fn rotating(mut jobs: Vec<Job>, slots: usize, rotation: &Rotation) -> Self {
        // A measured time can include a first build, which must not exclude the job for good.
        let can_fit = |job: &Job| {
            job.expected_seconds().min(job.part.seconds) <= rotation.seconds.max(rotation.longest)
        };
        let is_required = |job: &Job| {
            job.tests.iter().any(|it| rotation.always.contains(it))
                || job.last == LastResult::Failed && can_fit(job)
        };
        let lot = |job: &Job| Sha256::digest(format!("{} {}", rotation.seed, job.name)).to_vec();
        jobs.sort_by_cached_key(|job| (!is_required(job), job.last, lot(job)));

        // Without more time for the first job, one that outlasts the rotation would never run.
        let first = jobs.iter().position(|it| !is_required(it) && can_fit(it));
        let with_end = |(index, job)| {
            let must_run = is_required(&job) || first == Some(index);
            (job, if must_run { u64::MAX } else { rotation.seconds })
        };
        Self::new(jobs.into_iter().enumerate().map(with_end).collect(), slots)
    }

    pub fn waiting(&self) -> impl Iterator<Item = &Job> {
        self.waiting.iter().map(|(job, _)| job)
    }

    /// Returns a job that may start now, `elapsed` seconds after the first.
    pub fn take(&mut self, elapsed: u64) -> Option<Job> {
        let index = self.waiting.iter().position(|(job, end)| {
            elapsed + job.expected_seconds() <= *end
                && self.real_nodes + job.real_nodes <= MAX_REAL_NODES
        })?;

        // Smaller jobs do not overtake, because a real node would then never find its slots free.
        let needed = self.waiting[index].0.slots();
        if self.used_slots > 0 && self.used_slots + needed > self.slots {
            return None;
        }

        let (job, _) = self.waiting.remove(index);
        self.used_slots += needed;
        self.real_nodes += job.real_nodes;
        Some(job)
    }

    pub fn release(&mut self, job: &Job) {
        self.used_slots -= job.slots();
        self.real_nodes -= job.real_nodes;
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn job(name: &str, seconds: u64, real_nodes: usize) -> Job {
        Job {
            name: name.to_owned(),
            part: Part { name: "any", seconds },
            binary: PathBuf::new(),
            tests: vec![name.to_owned()],
            real_nodes,
            last: LastResult::Unknown,
        }
    }

    fn rotation(seconds: u64, longest: u64, seed: i64) -> Rotation {
        Rotation { seconds, longest, always: vec!["readme".into()], seed: seed.to_string() }
    }

    fn random_jobs(seed: u64) -> Vec<Job> {
        let mut random = fastrand::Rng::with_seed(seed);
        let nodes = [0, 0, 0, 1, 1, 2];
        (0..40).map(|n| job(&n.to_string(), random.u64(1..900), nodes[random.usize(..6)])).collect()
    }

    /// Runs a queue on a simulated clock. Returns the names in the order of their start.
    fn simulate(mut queue: Queue) -> Vec<String> {
        let mut running: Vec<(u64, Job)> = vec![];
        let mut started = vec![];
        let mut now = 0;
        loop {
            while let Some(job) = queue.take(now) {
                started.push(job.name.clone());
                running.push((now + job.part.seconds, job));
            }
            assert!(running.iter().map(|(_, job)| job.real_nodes).sum::<usize>() <= 2);
            assert!(running.len() <= queue.slots);

            running.sort_by_key(|(end, _)| Reverse(*end));
            let Some((end, job)) = running.pop() else { return started };
            now = end;
            queue.release(&job);
        }
    }

    #[test]
    fn every_job_runs_within_the_limits_of_the_load() {
        for seed in 0..100 {
            let queue = Queue::whole(random_jobs(seed), 1 + seed as usize % 12);
            assert_eq!(simulate(queue).len(), 40, "seed {seed}");
        }
    }

    #[test]
    fn every_job_that_can_fit_gets_its_turn() {
        for seed in 0..20 {
            let mut jobs = random_jobs(seed);
            jobs.push(job("too long", 3600, 0));

            for unix_time in 0..40 {
                let queue = Queue::rotating(jobs.clone(), 5, &rotation(600, 1000, unix_time));
                let started = simulate(queue);
                let mut longer = 0;
                for job in jobs.iter_mut().filter(|it| started.contains(&it.name)) {
                    job.last = LastResult::Passed { unix_time, seconds: job.part.seconds };
                    longer += usize::from(job.part.seconds > 600);
                }
                assert!(longer <= 1, "seed {seed}");
            }

            jobs.retain(|it| it.last == LastResult::Unknown);
            assert_eq!(Vec::from_iter(jobs.iter().map(|it| &it.name)), ["too long"], "seed {seed}");
        }
    }

    #[test]
    fn required_and_failed_jobs_come_before_the_oldest() {
        let passed = |unix_time| LastResult::Passed { unix_time, seconds: 10 };
        let results = [
            ("recent", passed(2)),
            ("old", passed(1)),
            ("new", LastResult::Unknown),
            ("failed", LastResult::Failed),
            ("readme", passed(3)),
        ];
        let jobs = results.map(|(name, last)| Job { last, ..job(name, 10, 0) });
        let run = |seconds| simulate(Queue::rotating(jobs.to_vec(), 1, &rotation(seconds, 0, 0)));

        assert_eq!(run(40), ["failed", "readme", "new", "old"]);
        assert_eq!(run(10), ["failed", "readme", "new"]);
        assert_eq!(run(0), ["readme"]);
    }

    #[test]
    fn without_a_history_the_seed_chooses() {
        let run = |seed| simulate(Queue::rotating(random_jobs(0), 5, &rotation(600, 0, seed)));
        assert_eq!(run(1), run(1));
        assert_ne!(run(1), run(2));
    }
}
