//! Leader election with a Lease, modelled on client-go. One replica is active and the others stand
//! by. [`decide`] is pure, and [`Elector`] sends the requests.
//!
//! Another holder's Lease expires after this process has seen it unchanged for its whole duration,
//! on the local monotonic clock. The holder's timestamps are never compared with a local clock. A
//! Lease alone does not prevent late writes; see `client::fence`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::Utc;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};

use crate::cluster::client::error::{During, Error, Result, is_conflict, is_not_found};
use crate::cluster::client::fence::{Moment, Term};
use crate::cluster::runtime::failures::Failures;
use crate::kinds::names;

/// Lease timing. Each duration must be shorter than the one before it.
#[derive(Clone, Copy, Debug)]
pub struct LeaseConfig {
    /// How long other candidates wait after the last observed change of the Lease. Whole seconds.
    pub duration: Duration,
    /// How long the holder stays active without a successful renewal.
    pub renew_deadline: Duration,
    /// The pause between two attempts to acquire or renew the Lease.
    pub retry_period: Duration,
}

impl LeaseConfig {
    /// Rejects timings that could leave two leaders active, or leave no time for a second renewal
    /// attempt.
    pub fn check(&self) -> Result<(), String> {
        let Self { duration, renew_deadline, retry_period } = *self;
        if duration < Duration::from_secs(1) || duration.subsec_nanos() > 0 {
            return Err(format!(
                "the lease duration ({duration:?}) must be a whole number of seconds, at least 1s"
            ));
        }
        if renew_deadline >= duration {
            return Err(format!(
                "the renew deadline ({renew_deadline:?}) must be shorter than the lease duration \
                 ({duration:?})"
            ));
        }
        if retry_period.is_zero() || retry_period * 2 > renew_deadline {
            return Err(format!(
                "the retry period ({retry_period:?}) must be greater than zero and at most half \
                 of the renew deadline ({renew_deadline:?})"
            ));
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Create,
    /// Write this spec, because the Lease is free, expired or already held by this process.
    Write(LeaseSpec),
    Wait {
        holder: String,
    },
}

/// Decides the next step for a Lease that has been unchanged since `since`. Pure.
pub fn decide(
    lease: Option<&LeaseSpec>,
    since: Instant,
    now: Instant,
    identity: &str,
    config: &LeaseConfig,
) -> Step {
    let Some(lease) = lease else { return Step::Create };
    let holder = lease.holder_identity.as_deref().unwrap_or_default();
    let theirs = lease.lease_duration_seconds.and_then(|s| u64::try_from(s).ok());
    let theirs = theirs.filter(|s| *s > 0).map_or(config.duration, Duration::from_secs);
    if !holder.is_empty() && holder != identity && now.saturating_duration_since(since) < theirs {
        return Step::Wait { holder: holder.to_owned() };
    }
    let mut next = lease.clone();
    next.lease_duration_seconds = Some(seconds(config.duration));
    if holder != identity {
        next.holder_identity = Some(identity.to_owned());
        next.acquire_time = None;
        next.lease_transitions = Some(lease.lease_transitions.unwrap_or_default() + 1);
    }
    Step::Write(next)
}

fn seconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_secs()).unwrap_or(i32::MAX)
}

#[derive(Clone, Debug, PartialEq)]
pub enum Attempt {
    /// This process holds the Lease, counted from when the request was sent.
    Held,
    Other {
        holder: String,
    },
}

pub struct Elector {
    api: Api<Lease>,
    identity: String,
    config: LeaseConfig,
    /// The last observed Lease, and the time at which its spec was first seen.
    seen: Option<(Lease, Instant)>,
    /// Published with each write, for `doctor`.
    failures: Arc<Failures>,
}

impl Elector {
    /// Creates a candidate. Its name must be unique for each process start, and the client must not
    /// be fenced.
    pub fn new(
        client: Client,
        identity: String,
        config: LeaseConfig,
        failures: Arc<Failures>,
    ) -> Self {
        let api = Api::namespaced(client, names::OPERATOR_NAMESPACE);
        Self { api, identity, config, seen: None, failures }
    }

    /// Tries once to acquire or renew the lease.
    pub async fn attempt(&mut self) -> Result<Attempt> {
        let limit = self.config.renew_deadline / 2;
        let operation = format!("acquire the lease {}", name());
        tokio::time::timeout(limit, self.try_once())
            .await
            .unwrap_or_else(|_| Err(Error::other(operation, "the request timed out")))
    }

    async fn try_once(&mut self) -> Result<Attempt> {
        // The holder renews from its own last write, and reads only after a conflict.
        let held = |lease: &Lease| self.holds(lease);
        if !self.seen.as_ref().is_some_and(|(lease, _)| held(lease)) {
            self.read().await?;
        }
        let lease = self.seen.as_ref().map(|(lease, _)| lease.clone());
        let since = self.seen.as_ref().map_or_else(Instant::now, |(_, since)| *since);
        let spec = lease.as_ref().map(|lease| lease.spec.clone().unwrap_or_default());
        let step = decide(spec.as_ref(), since, Instant::now(), &self.identity, &self.config);
        let written = match step {
            Step::Wait { holder } => return Ok(Attempt::Other { holder }),
            Step::Create => {
                let spec = LeaseSpec {
                    holder_identity: Some(self.identity.clone()),
                    lease_duration_seconds: Some(seconds(self.config.duration)),
                    lease_transitions: Some(0),
                    ..Default::default()
                };
                self.write(None, spec).await
            }
            Step::Write(spec) => self.write(lease.as_ref(), spec).await,
        };
        match written {
            Ok(lease) => {
                self.seen = Some((lease, Instant::now()));
                Ok(Attempt::Held)
            }
            // Another write came first. It may be an earlier attempt of this process whose response
            // was lost.
            Err(error) if is_conflict(&error) => {
                self.read().await?;
                let lease = self.seen.as_ref().map(|(lease, _)| lease);
                let holder = lease.and_then(|l| l.spec.as_ref()?.holder_identity.clone());
                match holder {
                    Some(holder) if holder != self.identity => Ok(Attempt::Other { holder }),
                    _ => Err(error).during(format!("acquire the lease {}", name())),
                }
            }
            Err(error) => {
                if is_not_found(&error) {
                    self.seen = None;
                }
                Err(error).during(format!("acquire the lease {}", name()))
            }
        }
    }

    fn holds(&self, lease: &Lease) -> bool {
        lease.spec.as_ref().is_some_and(|s| s.holder_identity.as_ref() == Some(&self.identity))
    }

    async fn read(&mut self) -> Result<()> {
        let live = self.api.get_opt(names::LEASE).await;
        let live = live.during(format!("read the lease {}", name()))?;
        let spec_of = |lease: &Lease| lease.spec.clone().unwrap_or_default();
        self.seen = live.map(|live| match self.seen.take() {
            Some((seen, since)) if spec_of(&seen) == spec_of(&live) => (live, since),
            _ => (live, Instant::now()),
        });
        Ok(())
    }

    async fn write(&self, old: Option<&Lease>, mut spec: LeaseSpec) -> kube::Result<Lease> {
        // These timestamps are informational. No decision compares them.
        let now = Timestamp::from_microsecond(Utc::now().timestamp_micros());
        let now = MicroTime(now.unwrap_or(Timestamp::UNIX_EPOCH));
        spec.acquire_time.get_or_insert(now.clone());
        spec.renew_time = Some(now);
        let mut metadata =
            ObjectMeta { name: Some(names::LEASE.to_owned()), ..ObjectMeta::default() };
        let params = PostParams {
            field_manager: Some(names::FIELD_MANAGER.to_owned()),
            ..Default::default()
        };
        if let Some(old) = old {
            metadata.clone_from(&old.metadata);
            metadata.managed_fields = None;
            metadata.resource_version = old.resource_version();
        }
        let version = (names::LABEL_VERSION.to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        metadata.labels.get_or_insert_default().extend([version]);
        let failures = serde_json::json!(self.failures.summaries()).to_string();
        metadata
            .annotations
            .get_or_insert_default()
            .insert(names::ANNOTATION_FAILURES.to_owned(), failures);
        let lease = Lease { metadata, spec: Some(spec) };
        match old {
            Some(_) => self.api.replace(names::LEASE, &params, &lease).await,
            None => self.api.create(&params, &lease).await,
        }
    }

    /// Retries until this process holds the Lease, then starts a term. Passes each failed attempt
    /// to `report`.
    pub async fn acquire(&mut self, mut report: impl FnMut(Result<Attempt>)) -> Term {
        loop {
            let sent = Moment::now();
            match self.attempt().await {
                Ok(Attempt::Held) => {
                    let term = Term::begin(sent, self.config.renew_deadline);
                    // The response may have arrived after the renew deadline.
                    if term.check().is_ok() {
                        return term;
                    }
                }
                other => report(other),
            }
            tokio::time::sleep(self.config.retry_period).await;
        }
    }

    /// Renews the Lease until the term ends. Returns the reason why it ended.
    pub async fn keep_renewing(&mut self, term: &Term) -> String {
        let mut last = "the lease was not renewed in time".to_owned();
        loop {
            let pause = self.config.retry_period.min(term.remaining());
            tokio::time::sleep(pause).await;
            let sent = Moment::now();
            // If the whole process was paused, the term has ended regardless of the next response.
            if term.check().is_err() {
                return last;
            }
            tokio::select! {
                attempt = self.attempt() => match attempt {
                    Ok(Attempt::Held) => {
                        if term.extend(sent, self.config.renew_deadline).is_err() {
                            return last;
                        }
                    }
                    Ok(Attempt::Other { holder }) => {
                        term.end();
                        return format!("{holder} acquired the lease");
                    }
                    Err(error) => last = error.to_string(),
                },
                () = tokio::time::sleep(term.remaining()) => {}
            }
        }
    }

    /// Releases the Lease, so that the next leader does not wait for it to expire. Call it after
    /// all work has stopped.
    pub async fn release(&mut self) -> Result<()> {
        // A renewal may have been in flight at shutdown.
        self.read().await?;
        let Some((lease, _)) = self.seen.take().filter(|(lease, _)| self.holds(lease)) else {
            return Ok(());
        };
        let mut spec = lease.spec.clone().unwrap_or_default();
        spec.holder_identity = Some(String::new());
        spec.lease_duration_seconds = Some(1);
        let written = self.write(Some(&lease), spec).await;
        written.during(format!("release the lease {}", name())).map(drop)
    }
}

pub fn name() -> String {
    format!("{}/{}", names::OPERATOR_NAMESPACE, names::LEASE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: LeaseConfig = LeaseConfig {
        duration: Duration::from_secs(15),
        renew_deadline: Duration::from_secs(10),
        retry_period: Duration::from_secs(2),
    };

    fn of(holder: &str, seconds: i32) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            lease_duration_seconds: Some(seconds),
            lease_transitions: Some(3),
            ..LeaseSpec::default()
        }
    }

    #[track_caller]
    fn after(lease: Option<&LeaseSpec>, seconds: f64) -> Step {
        let since = Instant::now();
        decide(lease, since, since + Duration::from_secs_f64(seconds), "me", &CONFIG)
    }

    #[track_caller]
    fn assert_acquires(step: Step, transitions: i32) {
        let Step::Write(spec) = step else { panic!("expected a write, got {step:?}") };
        assert_eq!(spec.holder_identity.as_deref(), Some("me"));
        assert_eq!(spec.lease_transitions, Some(transitions));
        assert_eq!(spec.lease_duration_seconds, Some(15));
    }

    #[test]
    fn waits_until_a_foreign_lease_is_unchanged_for_its_duration() {
        let wait = Step::Wait { holder: "other".to_owned() };
        assert_eq!(after(Some(&of("other", 15)), 0.0), wait);
        assert_eq!(after(Some(&of("other", 15)), 14.9), wait);
        assert_acquires(after(Some(&of("other", 15)), 15.0), 4);
        // The holder's duration applies, not the local one.
        assert_eq!(after(Some(&of("other", 60)), 59.0), wait);
        assert_acquires(after(Some(&of("other", 60)), 60.0), 4);
        // The local duration applies if the Lease has no valid one.
        for invalid in [0, -5] {
            assert_eq!(after(Some(&of("other", invalid)), 14.0), wait);
            assert_acquires(after(Some(&of("other", invalid)), 15.0), 4);
        }
    }

    #[test]
    fn acquires_a_free_or_own_lease_immediately() {
        assert_eq!(after(None, 0.0), Step::Create);
        assert_acquires(after(Some(&of("", 1)), 0.0), 4);
        assert_acquires(after(Some(&of("me", 15)), 0.0), 3);
        assert_acquires(after(Some(&LeaseSpec::default()), 0.0), 1);
    }

    #[test]
    fn rejects_unsafe_lease_timings() {
        let with = |duration: u64, deadline: u64, retry: u64| {
            let seconds = Duration::from_secs;
            let config = LeaseConfig {
                duration: seconds(duration),
                renew_deadline: seconds(deadline),
                retry_period: seconds(retry),
            };
            config.check().err().unwrap_or_default()
        };
        assert_eq!(with(15, 10, 2), "");
        // Each error names the offending setting and its value.
        assert!(with(10, 10, 2).contains("renew deadline (10s)"));
        assert!(with(15, 10, 0).contains("retry period (0ns)"));
        assert!(with(15, 10, 6).contains("retry period (6s)"));
        let zero = with(0, 10, 2);
        assert!(zero.contains("lease duration (0ns)") && !zero.contains("10s"), "{zero}");
    }
}
