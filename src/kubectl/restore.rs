//! `restore`: brings sites or Apps back, and shows how far that is.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use chrono::{DateTime, Local, NaiveDateTime, TimeZone as _, Utc};
use kube::ResourceExt as _;
use serde_json::json;

use super::Answer;
use super::output::{self, print};
use super::session::Session;
use super::view::overview::progress;
use crate::api::words::quoted;
use crate::api::{ConditionType, Conditions as _, Restore, Time, names};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Source {
    /// The sites with these ids, each from its newest backup.
    #[value(alias = "sites")]
    Site,
    /// The Apps with these ids.
    #[value(alias = "apps")]
    App,
    /// What this DeletionRequest has purged.
    #[value(alias = "dreq", alias = "deletionrequest")]
    Request,
    /// The sites of these Backups.
    #[value(alias = "backups", alias = "bkp")]
    Backup,
    /// Every site that the store has a backup of, for a cluster that was lost.
    All,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// By what it is named.
    #[arg(value_enum, value_name = "SOURCE")]
    source: Source,
    /// Ids, or names of Backups or of a DeletionRequest.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// As it was at this time: `2026-11-20T06:00:00Z`, or `2026-11-20 07:00` in your own time zone.
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<Time>,
    /// Only this object of a site that lives, as KIND/NAME, from the newest backup that has it. May be
    /// given several times.
    #[arg(long, value_name = "OBJECT")]
    object: Vec<String>,
    /// Bring back what was purged on purpose, too.
    #[arg(long)]
    include_purged: bool,
    /// Restore even if the data of a PVC is lost. The PVC comes back empty.
    #[arg(long)]
    accept_data_loss: bool,
    /// Whether to run the `afterRestore` hooks. By default they run unless --object is given.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    run_hooks: Option<bool>,
    /// Name of the Restore. Default: a free one that begins with `restore-`.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Do not wait for its end.
    #[arg(long)]
    no_wait: bool,
    /// With -o the Restore is printed as it was created, and nobody waits for it.
    #[command(flatten)]
    output: output::Args,
}

/// A time with its zone, or one in the zone of whoever types it.
fn time(text: &str) -> Result<Time> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(time.to_utc().into());
    }
    let text = text.trim().replace('T', " ");
    let local = ["%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M"]
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok());
    let local = local.ok_or_else(|| anyhow!("as in 2026-11-20T06:00:00Z or 2026-11-20 07:00"))?;
    let time = Local.from_local_datetime(&local).single();
    let time = time.ok_or_else(|| anyhow!("the clocks are changed then: give it in UTC"))?;
    Ok(time.with_timezone(&Utc).into())
}

pub async fn restore(session: &Session, args: &Args) -> Result<Answer> {
    let refs = || args.names.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>();
    let ids = json!({ "ids": args.names, "atTime": args.at });
    let source = match (args.source, &args.names[..]) {
        (Source::All, []) => json!({ "store": "All" }),
        (Source::All, _) => bail!("`all` is every site of the store: name none"),
        (_, []) => bail!("say what: names or ids"),
        (Source::Site, _) => json!({ "sites": ids }),
        (Source::App, _) => json!({ "apps": ids }),
        (Source::Backup, _) => json!({ "backupRefs": refs() }),
        (Source::Request, [name]) => json!({ "deletionRequestRef": { "name": name } }),
        (Source::Request, _) => bail!("a Restore is of one DeletionRequest"),
    };
    if args.at.is_some() && !matches!(args.source, Source::Site | Source::App) {
        bail!("--at is for ids of sites and Apps: a backup is of one time");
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
    },
    });
    if !include.is_empty() {
        restore["spec"]["include"] = json!(include);
    }
    let restore: Restore = serde_json::from_value(restore)?;
    let created = session.create(&restore, "create a Restore").await?;
    if print(std::slice::from_ref(&created), args.output.format)? {
        return Ok(Answer::Yes);
    }
    let name = created.name_any();
    println!("restore/{name} created");
    if args.no_wait { Ok(Answer::Yes) } else { follow(session, &name).await }
}

/// `Secret/payment`, as a Restore has it.
fn selector(object: &str) -> Result<serde_json::Value> {
    match object.split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
            Ok(json!({ "kind": kind, "name": name }))
        }
        _ => bail!("--object {}: as in Secret/payment", quoted(object, 60)),
    }
}

/// Tells how far it is whenever that changes, until its end. Whoever breaks that off stops nothing.
async fn follow(session: &Session, name: &str) -> Result<Answer> {
    let mut told = String::new();
    loop {
        let look = session.until(name, Duration::from_secs(5), |live: &Restore| {
            live.has_ended() || progress(live, &session.reader) != told
        });
        let live = look.await?;
        let reader = session.reader.later();
        if progress(&live, &reader) != told {
            told = progress(&live, &reader);
            println!("{}  {told}", reader.clock());
        }
        if live.has_ended() {
            return Ok(ended(&live));
        }
    }
}

fn ended(restore: &Restore) -> Answer {
    let status = restore.status.clone().unwrap_or_default();
    for failure in status.failures.iter().chain(&status.notices) {
        let what = [Some(&failure.site), failure.object.as_ref()];
        let what: Vec<&str> = what.into_iter().flatten().map(String::as_str).collect();
        println!("{}: {}", what.join(" "), failure.message);
    }
    if let Some(condition) = status.conditions.get(ConditionType::Succeeded) {
        println!("{}: {}", condition.reason, condition.message);
    }
    if status.conditions.is_true(ConditionType::Succeeded) { Answer::Yes } else { Answer::No }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_zone_or_is_the_readers() {
        assert_eq!(time("2026-11-20T07:00:00+01:00").unwrap().to_string(), "2026-11-20T06:00:00Z");
        let local = Local.with_ymd_and_hms(2026, 11, 20, 7, 0, 0).unwrap().to_utc();
        assert_eq!(time("2026-11-20 07:00").unwrap(), Time::from(local));
        assert!(time("20.11.2026").unwrap_err().to_string().contains("as in"));
    }
}
