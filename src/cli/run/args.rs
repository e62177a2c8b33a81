//! The flags of `reprieve run`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tracing_subscriber::EnvFilter;
use url::Url;

use super::initial::{self, Initial};
use super::movers;
use crate::cluster::runtime::leader_election::LeaseConfig;
use crate::cluster::{DEFAULT_CONCURRENCY, chain};
use crate::data::capacity::MoverCount;
use crate::guard::Mode;
use crate::notify::PageSettings;
use crate::store::{PageFiles, StoreArgs, StoreError};

/// Arguments of `reprieve run`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The kubeconfig file. Default: $KUBECONFIG, ~/.kube/config or the Pod's ServiceAccount.
    #[arg(long, env = "REPRIEVE_KUBECONFIG", value_name = "PATH")]
    pub(super) kubeconfig: Option<PathBuf>,

    #[command(flatten)]
    pub(super) store: StoreArgs,

    /// URL of another cluster's store, from which a Restore with `spec.move` reads. Nothing is written to it. Its
    /// keys are source-identity.txt and source-signing-public.pem in --keys-dir. A variable with the prefix SOURCE_,
    /// such as SOURCE_AWS_ACCESS_KEY_ID, replaces the store's for it.
    #[arg(long, env = "REPRIEVE_SOURCE_STORE_URL", value_name = "URL")]
    pub(super) source_store_url: Option<String>,

    /// How long the store's owner must miss its heartbeats before a cluster that has never seen it
    /// running takes over. The owner writes up to eight heartbeats in this time. It stops writing to the
    /// store after half of this time without a successful heartbeat. If two clusters use different
    /// values, the longer one applies.
    #[arg(
        long,
        env = "REPRIEVE_STORE_TAKEOVER_SECONDS",
        value_name = "SECONDS",
        default_value_t = 120,
        value_parser = clap::value_parser!(u64).range(8..=86_400)
    )]
    pub(super) store_takeover_seconds: u64,

    /// The Secret in reprieve-system that contains the keys, if its name is not reprieve-keys. The
    /// operator labels it, so that the guard refuses to delete it.
    #[arg(long, env = "REPRIEVE_KEYS_SECRET", value_name = "NAME")]
    pub(super) keys_secret: Option<String>,

    /// The mode of the installed admission policies. The operator reports policies of the other mode
    /// as modified. The Helm chart sets this from `guard.mode`.
    #[arg(long, env = "REPRIEVE_GUARD_MODE", value_name = "MODE", value_enum, default_value_t)]
    pub(super) guard_mode: Mode,

    /// Report ready even though the admission policies are not enforced. The Helm chart sets this if
    /// `guard.enabled` is false.
    #[arg(long, env = "REPRIEVE_READY_WITHOUT_GUARD")]
    pub(super) ready_without_guard: bool,

    /// The address for /livez, /readyz and /metrics. They are served without TLS or authentication.
    /// `[::]` covers IPv6 and IPv4.
    #[arg(long, env = "REPRIEVE_LISTEN", value_name = "ADDR:PORT", default_value = crate::cli::listen::DEFAULT)]
    pub(super) listen: SocketAddr,

    /// The directory or bucket for tenant status pages, in the format of --store-url. If unset, no
    /// pages are written.
    #[arg(long, env = "REPRIEVE_PAGES_URL", value_name = "URL")]
    pub(super) pages_url: Option<String>,

    /// The public base URL of the tenant status pages, for links in notifications. Example:
    /// https://status.example.com
    #[arg(long, env = "REPRIEVE_PAGES_ADDRESS", value_name = "URL", requires = "pages_url")]
    pub(super) pages_address: Option<Url>,

    /// The number of objects of one kind to reconcile in parallel, from 1 to 256. A higher value is
    /// faster for a large fleet and puts more load on the API server. A Restore that waits does not count,
    /// and dry runs and rollbacks each have this limit for themselves.
    #[arg(
        long,
        env = "REPRIEVE_CONCURRENCY",
        value_name = "NUMBER",
        default_value_t = DEFAULT_CONCURRENCY,
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    pub(super) concurrency: u16,

    /// The number of CSI snapshots that may be in progress, from 1 to 10000. Other backups wait. A
    /// Site with more PVCs than this is backed up alone. Default: 32, and two more for a recovery, a
    /// deletion or a check.
    #[arg(
        long,
        env = "REPRIEVE_MAX_SNAPSHOTS",
        value_name = "NUMBER",
        value_parser = clap::value_parser!(u16).range(1..=10_000)
    )]
    pub(super) max_snapshots: Option<u16>,

    /// The image and resources of the Jobs that move volume data, as JSON, or `none` to copy no data to or
    /// from the store. The Helm chart sets this. Default: in a Pod whose store is a bucket, that Pod's image.
    #[arg(long, env = "REPRIEVE_MOVER_SETTINGS", value_name = "JSON", value_parser = movers::Choice::parse)]
    pub(super) mover_settings: Option<movers::Choice>,

    /// The number of volumes that are copied at the same time, from 1 to 1000. `auto` means two for each
    /// ready node, but at least 16, and at most 50 for each gateway.
    #[arg(long, env = "REPRIEVE_DATA_MOVERS", value_name = "NUMBER", default_value = "auto", value_parser = MoverCount::parse)]
    pub(super) data_movers: MoverCount,

    /// A RestoreDrill, as JSON, to create if none has its name. The Helm chart sets this until its
    /// first upgrade.
    #[arg(long, env = "REPRIEVE_INITIAL_DRILL", value_name = "JSON", value_parser = initial::parse_drill)]
    pub(super) initial_drill: Option<Box<Initial>>,

    /// A DeletionPolicy, as JSON, to create at startup if none has its name. The operator is not ready if
    /// the API server refuses it. The Helm chart sets this from `policy.spec`.
    #[arg(long, env = "REPRIEVE_INITIAL_POLICY", value_name = "JSON", default_value = initial::BUILT_IN_POLICY, value_parser = initial::parse_policy)]
    pub(super) initial_policy: Box<Initial>,

    /// How long standby operators wait after the leader's last renewal before they take over. Use
    /// whole seconds, such as 15s. Leader election cannot be disabled.
    #[arg(
        long,
        env = "REPRIEVE_LEADER_ELECT_LEASE_DURATION",
        value_name = "DURATION",
        default_value = "15s",
        value_parser = duration
    )]
    pub(super) leader_elect_lease_duration: Duration,

    /// How long the leader keeps working without renewing the Lease. It stops all writes after this
    /// time. Must be shorter than the lease duration.
    #[arg(
        long,
        env = "REPRIEVE_LEADER_ELECT_RENEW_DEADLINE",
        value_name = "DURATION",
        default_value = "10s",
        value_parser = duration
    )]
    pub(super) leader_elect_renew_deadline: Duration,

    /// The interval between attempts to acquire or renew the Lease. At most half of the renew
    /// deadline.
    #[arg(
        long,
        env = "REPRIEVE_LEADER_ELECT_RETRY_PERIOD",
        value_name = "DURATION",
        default_value = "2s",
        value_parser = duration
    )]
    pub(super) leader_elect_retry_period: Duration,

    /// The format of the log, which is written to standard error.
    #[arg(long, env = "REPRIEVE_LOG_FORMAT", value_enum, default_value_t = LogFormat::Json)]
    pub(super) log_format: LogFormat,

    /// The log filter, in the syntax of tracing's EnvFilter. Example: info,reprieve=debug
    #[arg(long, env = "REPRIEVE_LOG", value_name = "FILTER", default_value = "info")]
    pub(super) log: String,
}

/// The log format.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

impl Args {
    /// The leader election settings.
    pub(super) fn lease_config(&self) -> LeaseConfig {
        LeaseConfig {
            duration: self.leader_elect_lease_duration,
            renew_deadline: self.leader_elect_renew_deadline,
            retry_period: self.leader_elect_retry_period,
        }
    }

    /// The settings for tenant status pages, if they are enabled.
    pub(super) fn pages(&self) -> Result<Option<PageSettings>, StoreError> {
        let Some(url) = &self.pages_url else { return Ok(None) };
        if self.store.store_read_only {
            // A rehearsal has the same page addresses as production.
            tracing::warn!("--pages-url is ignored in read-only mode");
            return Ok(None);
        }
        let timeout = Duration::from_secs(self.store.store_timeout_seconds);
        let files = PageFiles::open(url, timeout)?;
        Ok(Some(PageSettings { files, address: self.pages_address.clone() }))
    }

    /// Validates the flags and returns the log filter.
    pub(super) fn check(&self) -> Result<EnvFilter, String> {
        self.lease_config().check().map_err(|reason| format!("--leader-elect-…: {reason}"))?;
        EnvFilter::try_new(&self.log).map_err(|error| {
            let reason = chain(&error);
            format!(
                "--log {:?} is not a valid filter (example: info,reprieve=debug): {reason}",
                self.log
            )
        })
    }
}

/// Parses a duration with a single unit, as in Kubernetes flags.
fn duration(text: &str) -> Result<Duration, String> {
    let number = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit = match &text[number.len()..] {
        "ms" => 1,
        "s" => 1000,
        "m" => 60 * 1000,
        _ => return Err("expected a number with a unit, such as 500ms, 15s or 1m".to_owned()),
    };
    let number: u64 =
        number.parse().map_err(|_| "expected a whole number before the unit".to_owned())?;
    number
        .checked_mul(unit)
        .filter(|ms| *ms <= 3_600_000)
        .map(Duration::from_millis)
        .ok_or_else(|| "the maximum is 60m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_requires_a_unit() {
        assert_eq!(duration("15s"), Ok(Duration::from_secs(15)));
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1m"), Ok(Duration::from_secs(60)));
        for text in ["", "15", "s", "-1s", "1.5s", "15 s", "1h", "99999999999999999999s", "61m"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
