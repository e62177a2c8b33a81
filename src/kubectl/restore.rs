//! The `restore` command: creates a Restore and shows its progress.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use chrono::{DateTime, Local, NaiveDateTime, TimeZone as _, Utc};
use kube::ResourceExt as _;
use kube::api::PostParams;
use serde_json::json;

use super::Exit;
use super::output::{self, print};
use super::session::{Session, with_operation};
use super::view::advice::with_flags;
use super::view::overview::progress;
use crate::api::format::quoted;
use crate::api::{ConditionType, Conditions as _, Restore, RestoreStatus, Time, names};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Source {
    /// Sites by ID, each from its newest backup.
    #[value(alias = "sites")]
    Site,
    /// Apps by ID.
    #[value(alias = "apps")]
    App,
    /// Everything that a DeletionRequest purged.
    #[value(alias = "dreq", alias = "deletionrequest")]
    Request,
    /// The Sites in the named Backups.
    #[value(alias = "backups", alias = "bkp")]
    Backup,
    /// Every Site in the backup store, to recover from the loss of a cluster.
    All,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// What to restore.
    #[arg(value_enum, value_name = "SOURCE")]
    source: Source,
    /// IDs of Sites or Apps, names of Backups, or the name of a DeletionRequest.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Use the newest backup taken at or before this time: `2026-11-20T06:00:00Z`, or `2026-11-20
    /// 07:00` in your local time zone.
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<Time>,
    /// Restore only this object into an existing Site, from the newest backup that has it. Use
    /// KIND/NAME with the kind spelled as in a manifest, such as Secret/payment. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    object: Vec<String>,
    /// Also restore Sites that a DeletionRequest has purged.
    #[arg(long)]
    include_purged: bool,
    /// Restore even if the data of a PVC is lost. The PVC is created empty.
    #[arg(long)]
    accept_data_loss: bool,
    /// Whether to run the `afterRestore` hooks. By default they run unless --object is given.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    run_hooks: Option<bool>,
    /// Run the `afterRestore` hooks that load a dump. They can overwrite an external database.
    #[arg(long)]
    load_dumps: bool,
    #[command(flatten)]
    data: DataArgs,
    /// Name of the Restore. Default: a generated name that starts with `restore-`.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Do not wait for the restore to finish.
    #[arg(long)]
    no_wait: bool,
    /// With -o, the command prints the created Restore and does not wait.
    #[command(flatten)]
    output: output::Args,
}

/// The flags for `spec.data` of a Restore.
#[derive(Debug, clap::Args)]
pub struct DataArgs {
    /// Take the data of PVCs only from this source. By default, the best one is used.
    #[arg(long, value_enum, value_name = "SOURCE")]
    from: Option<DataFrom>,
    /// Use the StorageClass NEW wherever the backup has OLD. Can be repeated.
    #[arg(long, value_name = "OLD=NEW", value_parser = class_pair)]
    storage_class: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum, serde::Serialize)]
enum DataFrom {
    /// The volumes that the backup names. No other cluster may be using them.
    Volume,
    /// The CSI snapshots of the backup.
    Snapshot,
    /// The copies in the backup store. Use this if the storage system is lost.
    Store,
}

impl DataArgs {
    pub fn spec(&self) -> Result<Option<serde_json::Value>> {
        let classes: BTreeMap<&String, &String> =
            self.storage_class.iter().map(|(old, new)| (old, new)).collect();
        if classes.len() < self.storage_class.len() {
            bail!("--storage-class names the same old class twice");
        }
        let is_set = self.from.is_some() || !classes.is_empty();
        Ok(is_set.then(|| json!({ "from": self.from, "storageClasses": classes })))
    }
}

fn class_pair(text: &str) -> Result<(String, String)> {
    match text.split_once('=') {
        Some((old, new)) if !new.trim().is_empty() => {
            Ok((old.trim().to_owned(), new.trim().to_owned()))
        }
        _ => bail!("expected OLD=NEW, such as gp2=standard"),
    }
}

/// Creates a Restore, unless an older CRD would drop the fields that protect its volumes.
pub async fn create(session: &Session, restore: serde_json::Value) -> Result<Restore> {
    let (restore, operation): (Restore, _) = (serde_json::from_value(restore)?, "create a Restore");
    if restore.spec.data.is_some() || restore.spec.rollback.is_some() {
        let params = PostParams { dry_run: true, ..PostParams::default() };
        let stored =
            with_operation(session.all::<Restore>().create(&params, &restore).await, operation)?;
        if (&stored.spec.data, &stored.spec.rollback)
            != (&restore.spec.data, &restore.spec.rollback)
        {
            bail!("the Restore CRD in this cluster is too old for this command. Upgrade Reprieve");
        }
    }
    session.create(&restore, operation).await
}

/// Parses an RFC 3339 time, or a date and time in the local time zone.
pub fn time(text: &str) -> Result<Time> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(time.to_utc().into());
    }
    let text = text.trim().replace('T', " ");
    let local = ["%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M"]
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok());
    let local = local.ok_or_else(|| {
        anyhow!("expected a time such as 2026-11-20T06:00:00Z or 2026-11-20 07:00")
    })?;
    let time = Local.from_local_datetime(&local).single();
    let time = time.ok_or_else(|| {
        anyhow!(
            "this local time is skipped or repeated by a clock change. Use UTC, such as \
             2026-11-20T06:00:00Z"
        )
    })?;
    Ok(time.with_timezone(&Utc).into())
}

pub async fn restore(session: &Session, args: &Args) -> Result<Exit> {
    let refs = || args.names.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>();
    let ids = json!({ "ids": args.names, "atTime": args.at });
    let source = match (args.source, &args.names[..]) {
        (Source::All, []) => json!({ "store": "All" }),
        (Source::All, _) => {
            bail!("`restore all` restores every Site in the backup store and takes no names")
        }
        (_, []) => bail!("specify at least one ID or name to restore"),
        (Source::Site, _) => json!({ "sites": ids }),
        (Source::App, _) => json!({ "apps": ids }),
        (Source::Backup, _) => json!({ "backupRefs": refs() }),
        (Source::Request, [name]) => json!({ "deletionRequestRef": { "name": name } }),
        (Source::Request, _) => bail!("`restore request` takes exactly one DeletionRequest"),
    };
    if args.at.is_some() && !matches!(args.source, Source::Site | Source::App) {
        bail!("--at can be used only with `restore site` and `restore app`");
    }
    let include: Vec<_> =
        args.object.iter().map(|object| selector(object)).collect::<Result<_>>()?;
    let mut restore = json!({
        "apiVersion": names::API_VERSION, "kind": "Restore",
        "metadata": { "name": args.name, "generateName": "restore-" },
        "spec": {
        "source": source,
        "includePurged": args.include_purged,
        "acceptDataLoss": args.accept_data_loss,
        "runHooks": args.run_hooks,
        "data": args.data.spec()?,
    },
    });
    if args.load_dumps {
        restore["spec"]["data"]["loadDumps"] = json!(true);
    }
    if !include.is_empty() {
        restore["spec"]["include"] = json!(include);
    }
    let created = create(session, restore).await?;
    if print(std::slice::from_ref(&created), args.output.format)? {
        return Ok(Exit::Success);
    }
    let name = created.name_any();
    println!("restore/{name} created");
    if args.no_wait { Ok(Exit::Success) } else { follow(session, &name).await }
}

/// Converts `Secret/payment` to an entry of the Restore's `spec.include`.
fn selector(object: &str) -> Result<serde_json::Value> {
    match object.split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
            Ok(json!({ "kind": kind, "name": name }))
        }
        _ => bail!(
            "invalid --object {}: expected KIND/NAME, such as Secret/payment",
            quoted(object, 60)
        ),
    }
}

/// Prints the progress whenever it changes, until the Restore ends. An interrupt does not stop the
/// Restore.
pub async fn follow(session: &Session, name: &str) -> Result<Exit> {
    let mut printed = String::new();
    loop {
        let update = session.wait_until(name, Duration::from_secs(5), |live: &Restore| {
            live.has_ended() || progress(live, &session.reader) != printed
        });
        let live = update.await?;
        let reader = session.reader.refreshed();
        if progress(&live, &reader) != printed {
            printed = progress(&live, &reader);
            println!("{}  {printed}", reader.clock());
        }
        if live.has_ended() {
            return Ok(report_result(&live));
        }
    }
}

pub fn report_result(restore: &Restore) -> Exit {
    let status = restore.status.clone().unwrap_or_default();
    print!("{}", describe_result(&status));
    if status.conditions.is_true(ConditionType::Succeeded) {
        Exit::Success
    } else {
        Exit::Unsuccessful
    }
}

/// Lists the failures and notices, followed by the summary.
fn describe_result(status: &RestoreStatus) -> String {
    let summary = status.conditions.get(ConditionType::Succeeded);
    let mut text = String::new();
    for entry in status.failures.iter().chain(&status.notices) {
        let subject = [Some(&entry.site), entry.object.as_ref()].into_iter().flatten();
        let subject: Vec<&str> = subject.map(String::as_str).filter(|s| !s.is_empty()).collect();
        // The summary quotes the first failure, so a single failure would be printed twice.
        let is_in_summary = summary.is_some_and(|summary| {
            summary.message.contains(&entry.message)
                && subject.iter().all(|part| summary.message.contains(part))
        });
        if !(is_in_summary && status.failures.len() == 1) {
            text += &format!("{}: {}\n", subject.join(" "), with_flags(&entry.message));
        }
    }
    if let Some(summary) = summary {
        text += &format!("{}: {}\n", summary.reason, with_flags(&summary.message));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_zoned_and_local_times() {
        assert_eq!(time("2026-11-20T07:00:00+01:00").unwrap().to_string(), "2026-11-20T06:00:00Z");
        let local = Local.with_ymd_and_hms(2026, 11, 20, 7, 0, 0).unwrap().to_utc();
        assert_eq!(time("2026-11-20 07:00").unwrap(), Time::from(local));
        assert!(time("20.11.2026").unwrap_err().to_string().contains("2026-11-20 07:00"));
    }

    #[test]
    fn prints_a_single_failure_once_and_with_flags() {
        let cause = "purged; set includePurged: true";
        let status = serde_json::from_value(json!({
            "failures": [{"site": "acme", "reason": "PurgedOnPurpose", "message": cause}],
            "notices": [{"site": "globex", "reason": "Reassigned", "message": "10.0.0.7"}],
            "conditions": [{
                "type": "Succeeded", "status": "False", "reason": "PartiallyFailed",
                "message": format!("acme: {cause}"), "lastTransitionTime": "2026-12-21T09:00:00Z",
            }],
        }));
        let text = describe_result(&status.unwrap());
        assert_eq!(text.matches("--include-purged").count(), 1, "{text}");
        assert!(text.contains("globex: 10.0.0.7") && !text.contains("includePurged"), "{text}");
    }
}
