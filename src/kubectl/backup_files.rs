//! The `backup files` command.

use age::pq::Identity;
use anyhow::{Context as _, Result, bail};
use serde_json::json;

use super::output::{print_value, show};
use super::rollback::claim;
use super::session::Session;
use super::view::files;
use super::{Exit, dry_run, kinds};
use crate::cli::permissions::require;
use crate::cli::times;
use crate::data::search::{Found, steps};
use crate::kinds::{Restore, Time};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID or name of a Site, which may be purged.
    #[arg(value_name = "SITE")]
    site: String,
    /// The directory to list, relative to the root of the volume. Default: that root.
    #[arg(value_name = "DIRECTORY", value_parser = directory)]
    directory: Option<String>,
    /// Find this name in all backups, or this path if it has a slash. `*` matches any characters of a name.
    #[arg(long, value_name = "PATTERN", conflicts_with = "directory", value_parser = pattern)]
    find: Option<String>,
    /// Look only into this PVC.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = claim)]
    claim: Option<String>,
    /// Use the backups up to this time: `2026-11-20 07:00`, `2026-11-20` or `24h` ago. Default: now.
    #[arg(long, value_name = "TIME", value_parser = times::at)]
    at: Option<Time>,
}

fn directory(text: &str) -> Result<String> {
    if steps(text).contains(&"..") {
        bail!("expected a path below the root of the volume, such as uploads/2026");
    }
    Ok(text.to_owned())
}

fn pattern(text: &str) -> Result<String> {
    if steps(text).is_empty() {
        bail!("expected a name or a path, such as 'invoice-*.pdf' or uploads/logo.png");
    }
    directory(text)
}

pub async fn files(session: &Session, args: &Args) -> Result<Exit> {
    require::<Restore>(&session.client, "create", "", "reprieve-restorer").await?;
    let id = kinds::site_id(session, &args.site).await?;

    let identity = Identity::generate();
    let query = json!({
        "recipient": identity.to_public().to_string(),
        "claim": args.claim, "directory": args.directory, "pattern": args.find,
    });
    let spec = json!({
        "source": { "sites": { "ids": [id], "atTime": args.at } },
        "report": { "type": "Files", "files": query },
    });
    let sealed = dry_run::report(session, spec).await?.files.unwrap_or_default();
    let found = Found::open(&sealed, &identity).context("cannot read the result")?;

    let directory = steps(args.directory.as_deref().unwrap_or_default()).join("/");
    if !print_value(&found)? {
        match args.find {
            Some(_) => show!("{}", files::versions(&found)),
            None => show!("{}", files::directory(&found, &directory, &session.reader)),
        }
    }

    let exists = !found.files.is_empty() || args.find.is_none() && directory.is_empty();
    Ok(if exists && found.is_complete() { Exit::Success } else { Exit::Unsuccessful })
}
