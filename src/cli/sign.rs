//! `reprieve sign`: signs the files that were written before the operator had a signing key.

use std::process::ExitCode;

use anyhow::{Result, anyhow, ensure};
use chrono::{DateTime, Utc};

use crate::cluster::chain;
use crate::store::{SignOptions, SignOutcome, StoreArgs};

/// Arguments of `reprieve sign`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Write the signatures. Without it, the command only lists the files that it would sign.
    #[arg(long)]
    yes: bool,
    /// Sign only files that were last modified before this time, such as the time when signing was
    /// enabled. Example: 2026-12-01T09:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time)]
    before: Option<DateTime<Utc>>,
    #[command(flatten)]
    store: StoreArgs,
}

fn time(text: &str) -> Result<DateTime<Utc>, String> {
    let time = DateTime::parse_from_rfc3339(text);
    time.map(|time| time.to_utc()).map_err(|_| "use a time like 2026-12-01T09:00:00Z".to_owned())
}

/// # Errors
/// There is no signing key, or the store cannot be read or written.
pub fn main(args: &Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(sign(args))
}

async fn sign(args: &Args) -> Result<ExitCode> {
    ensure!(
        args.store.signing_key_file.is_some(),
        "there is no key to sign with: set --signing-key-file to the operator's signing key"
    );
    let opened = if args.yes { args.store.open().await } else { args.store.open_read_only().await };
    let store = opened.map_err(|error| anyhow!("{}{}", chain(&error), error.advice()))?;
    let verb = if args.yes { "signed" } else { "would sign" };
    let (mut signed, mut already, mut too_new, mut refused) = (0_u64, 0_u64, 0_u64, 0_u64);
    let options = SignOptions { write: args.yes, before: args.before };
    let run = store.sign_existing(options, |place, outcome| {
        let place = printable(place);
        match outcome {
            SignOutcome::Signed => {
                signed += 1;
                println!("{verb} {place}");
            }
            SignOutcome::AlreadySigned => already += 1,
            SignOutcome::TooNew => {
                too_new += 1;
                println!("skipped {place}: it is not older than --before");
            }
            SignOutcome::Refused(why) => {
                refused += 1;
                eprintln!("refused {place}: {}", printable(&why));
            }
        }
    });
    run.await?;
    println!("{verb}: {signed}, already signed: {already}, skipped: {too_new}, refused: {refused}");
    if !args.yes && signed > 0 {
        println!(
            "This was a dry run. Add --yes if you trust that your operator wrote these files."
        );
    }
    Ok(if refused == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Removes control characters, because unsigned files can contain any text.
fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
