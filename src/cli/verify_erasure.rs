//! `reprieve verify-erasure`: checks the signed record that a purged Site's data is gone.

use std::process::ExitCode;

use anyhow::{Result, bail};

use super::text::printable;
use crate::kinds::format::counted;
use crate::store::StoreArgs;
use crate::store::erasure::Erasure;

/// Arguments of `reprieve verify-erasure`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID of the purged Site.
    #[arg(value_name = "ID")]
    id: String,
    /// Print the verified record in this format.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
    #[command(flatten)]
    store: StoreArgs,
}

/// # Errors
/// There is no record, its signature is invalid or cannot be checked, or the store has data of the ID.
pub fn main(args: &Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let erasure = runtime.block_on(verify(args))?;
    if args.output.is_some() {
        println!("{}", serde_json::to_string_pretty(&erasure)?);
        return Ok(ExitCode::SUCCESS);
    }
    let Erasure { time, purge, erased_early_by, not_erased, signed_by, .. } = &erasure;
    let tenant = printable(purge.details.tenant.as_deref().unwrap_or(&purge.name));
    println!(
        "Verified: Reprieve's copies of the data of {tenant} (Site {}, ID {}) were erased by {time}, \
         except for those below.",
        purge.name, purge.id
    );
    println!("It was {} at {} by DeletionRequest {}.", purge.verb(), purge.time, purge.request);
    if let Some(request) = erased_early_by {
        println!("Its backups were erased early by DeletionRequest {request}.");
    }
    println!(
        "Signed by {}. The backup store has no current version of an archive, key or repository of this Site.",
        signed_by.as_deref().unwrap_or("a trusted key")
    );
    println!("Not erased:");
    not_erased.iter().for_each(|what| println!("- {}", printable(what)));
    Ok(ExitCode::SUCCESS)
}

async fn verify(args: &Args) -> Result<Erasure> {
    let (store, id) = (super::store::open(&args.store).await?, &args.id);
    let Some(site) = store.purged_site(id).await? else {
        bail!(
            "the backup store records no purge of a Site with the ID {id:?}. Check it with `reprieve history`"
        );
    };
    if let Some(doubt) = &site.doubt {
        bail!("the data of {id} is not erased: {doubt}");
    }
    if site.purge.details.released && site.order.is_none() {
        bail!("the data of {id} is not erased: the Site was released, and no erasure was approved");
    }
    let files = site.files + store.data_files(&site).await?;
    if files > 0 {
        bail!(
            "the data of {id} is not erased: the backup store has {} in {}. See docs/compliance.md#erase-a-tenant",
            counted(site.backups, "backup"),
            counted(files, "file")
        );
    }
    let Some(erasure) = site.erasure else {
        bail!(
            "the backups of {id} are gone, but there is no erasure record yet. The operator writes it \
             within six hours after the last retained volume, snapshot and inspected copy are deleted. Its log \
             names the one that it waits for. To list the copies: kubectl get restoredrills"
        );
    };
    if !store.requires_signatures() {
        bail!(
            "there is a record that {id} was erased by {}, but its signature was not checked. Pass the \
             operator's public key with --trusted-key-file, without --allow-unsigned-archives",
            erasure.time
        );
    }
    Ok(erasure)
}
