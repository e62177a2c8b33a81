//! The `init` command: prepares a cluster for `helm install`.
//!
//! Standard output has only the chart's values. Every check comes before the first key is written.

mod cluster;
mod credentials;
mod dry_run;
mod keys;
mod store_access;

use std::path::PathBuf;

use anyhow::{Result, anyhow, bail};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use self::cluster::{Entries, KEYS_SECRET, STORE};
use self::keys::KeyFiles;
use self::store_access::{StoreAccess, Wanted};
use super::Exit;
use super::session::Session;
use crate::cli::files::yaml;
use crate::cli::text::printable;
use crate::data::MoverSettings;
use crate::kinds::format::counted;
use crate::kinds::names::{DEFAULT_POLICY, OPERATOR_NAMESPACE};
use crate::kinds::{DeletionPolicy, KeepBackups, RestoreDrill};
use crate::store::survey::{Sample, Survey};
use crate::store::{Options, Store, StoreError};

/// The value of `--store` for a trial.
const TRIAL: &str = "pvc";
const LONG_RETENTION: KeepBackups = KeepBackups { days: 7, weeks: 4, months: 12 };

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The backup store: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Its
    /// credentials are copied from your environment variables (AWS_…, GOOGLE_…, AZURE_…) into the
    /// Secret reprieve-store, unless that exists. `pvc` keeps the backups in the cluster, without files,
    /// which is fit only for a trial.
    #[arg(long, value_name = "URL")]
    store: String,
    /// The StorageClass of the PVC for a trial. Default: the cluster's default class.
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,
    /// The directory for your copy of the keys. Keys that it already has are used.
    #[arg(long, value_name = "DIRECTORY", default_value = "reprieve-keys", value_parser = keys::directory)]
    keys_dir: PathBuf,
    /// Write the Secrets to secrets.yaml in the keys' directory, and change nothing in the cluster. Encrypt
    /// that file before you commit it.
    #[arg(long)]
    secret_manifests: bool,
    /// Copy no credentials, because the operator gets its own through its ServiceAccount.
    #[arg(long)]
    workload_identity: bool,
    /// Do not contact the store, because only the cluster can reach it. Existing backups are then
    /// not recognized.
    #[arg(long)]
    skip_store_check: bool,
    /// Prepare a cluster that only restores, as in a rehearsal. Read-only credentials are enough.
    #[arg(long)]
    read_only: bool,
    /// Do not copy the files of PVCs to the store. Backups then have only Kubernetes objects, and the
    /// files are lost with their disks.
    #[arg(long)]
    no_volume_copies: bool,
}

impl Args {
    fn bucket(&self) -> Option<&str> {
        (self.store != TRIAL).then_some(&self.store)
    }

    fn check(&self) -> Result<()> {
        let needs_bucket = self.workload_identity || self.skip_store_check || self.read_only;
        match self.bucket() {
            None if needs_bucket => bail!(
                "--workload-identity, --skip-store-check and --read-only need a bucket in --store"
            ),
            Some(_) if self.storage_class.is_some() => {
                bail!("--storage-class needs --store {TRIAL}")
            }
            _ => Ok(()),
        }
    }
}

/// The settings for the files of PVCs. The values name only those that are off.
#[derive(Clone, Copy)]
struct VolumeCopies {
    has_movers: bool,
    is_on: bool,
    is_drilled: bool,
    keeps_last_snapshot: bool,
}

impl VolumeCopies {
    fn new(args: &Args) -> Self {
        let is_on = args.bucket().is_some() && !args.no_volume_copies;
        Self { has_movers: is_on, is_on, is_drilled: true, keeps_last_snapshot: true }
    }

    /// An installation keeps what it has turned off.
    async fn installed(session: &Session) -> Result<Self> {
        let policies = session.list(|it: &DeletionPolicy| it.name_any() == DEFAULT_POLICY).await?;
        let drills = session.list(|it: &RestoreDrill| it.name_any() == "monthly").await?;
        let environment = cluster::operator_environment(session).await?;

        let setting = environment.get("REPRIEVE_MOVER_SETTINGS");
        let has_movers = setting.is_none_or(|it| it != "none");
        let movers = setting.and_then(|it| MoverSettings::parse(it).ok());
        Ok(Self {
            has_movers,
            is_on: has_movers && policies.iter().all(|it| it.spec.copy_volumes),
            is_drilled: movers.is_none() || drills.iter().all(|it| it.spec.data),
            keeps_last_snapshot: movers.is_none_or(|it| it.keep_last_snapshot),
        })
    }
}

pub async fn init(session: &Session, args: &Args) -> Result<Exit> {
    args.check()?;
    let provider = args.bucket().map(credentials::provider).transpose()?;
    cluster::check(session, VolumeCopies::new(args).has_movers).await?;

    let in_cluster = cluster::secret(session, KEYS_SECRET).await?;
    let keys = KeyFiles::find_or_generate(&args.keys_dir, in_cluster.as_ref())?;

    let is_installed = cluster::has_deployment(session, "reprieve").await?;
    let has_credentials = is_installed && !cluster::has_trial_store(session).await?;

    let copies = match has_credentials && args.bucket().is_some() {
        true => VolumeCopies::installed(session).await?,
        false => VolumeCopies::new(args),
    };
    if copies.is_on && args.no_volume_copies {
        bail!(
            "--no-volume-copies cannot change an installation. Set spec.copyVolumes of DeletionPolicy {DEFAULT_POLICY} to false instead"
        );
    }

    let mut survey = Survey::default();
    let mut values = values(args, copies);
    // Helm may reuse the values of an installation that had no keys.
    if is_installed {
        values["keys"] = json!({ "unencrypted": false });
    }
    // An existing policy keeps its own retention.
    if !is_installed && !cluster::has_default_policy(session).await? {
        values["policy"] = json!({ "spec": { "keepBackups": LONG_RETENTION } });
    }
    let mut new_settings = None;
    if let Some((url, provider)) = args.bucket().zip(provider) {
        let wanted =
            Wanted { workload_identity: args.workload_identity, read_only: args.read_only };
        let mut access = StoreAccess::find(session, wanted, provider, has_credentials).await?;
        if args.skip_store_check {
            eprintln!(
                "warning: the store was not checked. If it has backups, they need their old keys."
            );
        } else {
            let settings = Vec::from_iter(access.for_check()?);
            let options = || Options {
                settings: settings.clone(),
                reads_environment: false,
                ..Options::new(url)
            };
            let with_keys =
                Options { keys: keys.signing()?, encryption: keys.encryption()?, ..options() };
            let store = open_store(with_keys, args.read_only).await?;
            survey = check_backups(&store, &keys).await?;

            // A workload identity may have other rules for uploads than the user's login.
            if access.is_new
                && !args.read_only
                && !args.workload_identity
                && let Some(settings) = store.cheaper_checksum(options()).await
            {
                eprintln!("The store verifies CRC-64 checksums, so uploads use those.");
                access.operator.extend(settings);
            }
        }

        if copies.has_movers {
            values["data"]["gateway"] = json!({ "minReplicas": cluster::gateways(session).await? });
        }
        access.add_workload_identity(url, args.workload_identity, &mut values);
        new_settings = access.is_new.then_some(access.operator);
    } else {
        check_trial_store(session, args, &keys).await?;
    }

    // The copy comes first, so that no backup can have a key that exists only in the cluster.
    keys.save()?;
    let new_settings = new_settings.filter(|it| !it.is_empty());
    let new_store: Option<Entries> =
        new_settings.map(|all| all.into_iter().map(|(name, value)| (name, value.into())).collect());
    if args.secret_manifests {
        let store = new_store.or(cluster::secret(session, STORE).await?);
        let mut secrets = vec![cluster::manifest(KEYS_SECRET, &keys.entries)];
        secrets.extend(store.map(|it| cluster::manifest(STORE, &it)));
        keys.save_manifests(&yaml(&secrets))?;
    } else {
        cluster::create_namespace(session).await?;
        if in_cluster.is_none() {
            cluster::create_secret(session, KEYS_SECRET, &keys.entries).await?;
        }
        if let Some(entries) = new_store {
            cluster::create_secret(session, STORE, &entries).await?;
        }
    }

    println!(
        "# Values for the Reprieve chart, from `kubectl reprieve init`. They contain no secret."
    );
    print!("{}", yaml(&[values]));
    // The stored policy takes the place of the one in the values.
    let is_on = survey.policy.as_ref().map_or(copies.is_on, |it| it.spec.copy_volumes);
    match is_on && copies.has_movers {
        true => {
            eprintln!("Backups copy the files of every PVC. `check` shows what each class needs.")
        }
        false => eprintln!(
            "warning: backups do not copy the files of PVCs. See docs/backups.md#volume-data"
        ),
    }
    print_next_steps(args, &survey, is_installed);
    Ok(Exit::Success)
}

/// Opens the store as the operator would, and tests its requests.
async fn open_store(options: Options, is_read_only: bool) -> Result<Store> {
    let with_advice = |error: StoreError| {
        anyhow!(
            "{}. If only the cluster can reach the store, add --skip-store-check. Read-only credentials need --read-only",
            printable(&error.to_string())
        )
    };

    eprintln!("Checking the store {}", options.url);
    if is_read_only {
        return Store::open_read_only(options).await.map_err(with_advice);
    }
    let store = Store::open_with(options).await.map_err(with_advice)?;
    for warning in store.check_requests().await.map_err(with_advice)? {
        eprintln!("warning: {}", printable(&warning));
    }
    Ok(store)
}

async fn check_backups(store: &Store, keys: &KeyFiles) -> Result<Survey> {
    let survey = store.survey().await?;
    let is_used = format!("the store already has files of {}", counted(survey.sites, "Site"));
    let fix = format!("{}, or choose an unused prefix in --store", keys.how_to_provide());
    match &survey.sample {
        None if survey.sites == 0 => eprintln!("The store works, and has no backups yet."),
        Some(Sample::Readable) => eprintln!("Note: {is_used}, and your keys read a recent backup."),
        Some(Sample::Unsigned) => eprintln!(
            "warning: {is_used}. They are unsigned, and cannot be restored until you sign them. \
             See docs/reference/store.md#sign-existing-archives"
        ),
        _ if keys.is_generated => bail!("{is_used}, which new keys could not read. {fix}"),
        Some(Sample::OtherKeys(error)) => {
            bail!("{is_used}, with other keys. {fix}. The cause: {}", printable(&error.to_string()))
        }
        Some(Sample::Damaged(error)) => {
            eprintln!("warning: {is_used}, and {}", printable(&error.to_string()));
        }
        None => eprintln!("warning: {is_used}, but no backup with which to test your keys."),
    }
    Ok(survey)
}

async fn check_trial_store(session: &Session, args: &Args, keys: &KeyFiles) -> Result<()> {
    if !cluster::has_trial_store(session).await? {
        cluster::check_class(session, args.storage_class.as_deref()).await?;
    } else if keys.is_generated {
        bail!(
            "the PVC {OPERATOR_NAMESPACE}/{STORE} exists, and may have backups that new keys could \
             not read. {}, or delete that PVC",
            keys.how_to_provide()
        );
    }

    eprintln!(
        "warning: with --store pvc, the backups are on a PVC and are lost with this cluster. Use \
         that only for a trial."
    );
    Ok(())
}

fn values(args: &Args, copies: VolumeCopies) -> Value {
    let store = match (args.bucket(), &args.storage_class) {
        (Some(url), _) if args.read_only => json!({ "url": url, "readOnly": true }),
        (Some(url), _) => json!({ "url": url }),
        (None, Some(class)) => json!({ "pvc": { "enabled": true, "storageClass": class } }),
        (None, None) => json!({ "pvc": { "enabled": true } }),
    };

    let mut values = json!({ "store": store });
    for (section, switch, is_on) in [
        ("data", "enabled", copies.has_movers || args.bucket().is_none()),
        ("data", "keepLastSnapshot", copies.keeps_last_snapshot),
        ("drill", "enabled", !args.read_only),
        ("drill", "data", copies.is_drilled),
    ] {
        if !is_on {
            values[section][switch] = json!(false);
        }
    }
    values
}

fn print_next_steps(args: &Args, survey: &Survey, is_installed: bool) {
    eprintln!(
        "\nKeep {} in a safe place outside the cluster. Without these keys, no backup can be restored.",
        args.keys_dir.display()
    );
    if args.workload_identity {
        eprintln!(
            "Add serviceAccount.annotations and data.gateway.serviceAccountAnnotations to the values. \
             See docs/reference/environments.md#workload-identity"
        );
    }
    if let Some(policy) = &survey.policy {
        eprintln!(
            "The store has a DeletionPolicy, which the operator recreates if it is missing. If \
             `doctor` reports that it may not, run: {}",
            printable(&policy.create_command())
        );
    }
    if is_installed {
        eprintln!(
            "Reprieve is already installed. Before an upgrade, compare these values with: helm get \
             values reprieve -n {OPERATOR_NAMESPACE}"
        );
        return;
    }

    match args.secret_manifests {
        true => eprintln!("Next: encrypt secrets.yaml, and commit the result. See docs/gitops.md"),
        false => eprintln!(
            "Next: helm install reprieve charts/reprieve -n {OPERATOR_NAMESPACE} -f values.yaml --set \
             image.repository=REGISTRY/reprieve --wait"
        ),
    }
    if survey.sites > 0 {
        eprintln!(
            "Only one cluster can write to a store. To recover a lost cluster, then run `kubectl \
             reprieve restore all --from=store`. To attach its disks instead, see \
             docs/disaster-recovery.md"
        );
    }
}
