//! `reprieve verify-erasure`: checks the signed record that a purged Site's data is gone.

use std::fs::File;
use std::io::{Read as _, Write as _, stdout};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail, ensure};
use clap::builder::ArgPredicate;

use super::text::printable;
use crate::kinds::format::{counted, text_of};
use crate::store::erasure::Erasure;
use crate::store::{Damage, Keys, Store, StoreArgs};

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Arguments of `reprieve verify-erasure`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("store_url", |url| {
    url.required(false).required_unless_present("file").default_value_if("file", ArgPredicate::IsPresent, "")
}))]
pub struct Args {
    /// ID of the purged Site.
    #[arg(value_name = "ID")]
    id: String,
    /// Verify this result of `-o signed`, of at most 1 MiB. That needs no store, and only the public key.
    #[arg(long, value_name = "PATH", requires = "trusted_key_file")]
    file: Option<PathBuf>,
    /// Print the verified record in this format. `signed` is a file for an auditor.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json", "signed"])]
    output: Option<String>,
    #[command(flatten)]
    store: StoreArgs,
}

/// # Errors
/// There is no record, its signature is invalid or cannot be checked, or the store has data of the ID.
pub fn main(args: &Args) -> Result<ExitCode> {
    let (erasure, signed) = match &args.file {
        Some(file) => read_file(args, file)?,
        None => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(read_store(args))?
        }
    };

    match args.output.as_deref() {
        Some("signed") => stdout().write_all(&signed).context("cannot write the record")?,
        Some(_) => println!("{}", serde_json::to_string_pretty(&erasure)?),
        None => describe(&erasure, args.file.is_none()),
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(erasure: &Erasure, has_read_store: bool) {
    let Erasure { time, purge, erased_early_by, not_erased, signed_by, .. } = erasure;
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

    let store = match has_read_store {
        true => {
            "The backup store has no current version of an archive, key or repository of this Site."
        }
        false => "This proves what the operator has recorded. The backup store was not read.",
    };
    println!("Signed by {}. {store}", signed_by.as_deref().unwrap_or("a trusted key"));
    println!("Not erased:");
    not_erased.iter().for_each(|what| println!("- {}", printable(what)));
}

fn read_file(args: &Args, file: &Path) -> Result<(Erasure, Vec<u8>)> {
    let (name, mut bytes) = (file.display(), vec![]);
    let read = File::open(file).and_then(|it| it.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    let size = read.with_context(|| format!("cannot read {name}"))?;
    ensure!(
        size as u64 <= MAX_FILE_BYTES,
        "{name} is larger than 1 MiB, so it is no erasure record"
    );

    let mut keys = Keys::default();
    args.store.trusted_key_file.iter().try_for_each(|key| keys.trust(key))?;
    let signed = text_of(&bytes).into_bytes();
    let erasure = match Erasure::verified(&signed, &keys) {
        Ok(erasure) => erasure,
        Err(Damage::UnknownKey(key)) => {
            bail!("{name} is signed by {key}, which is not in --trusted-key-file")
        }
        Err(Damage::Forged(_) | Damage::Unsigned) => {
            bail!("{name} has no valid signature, so it proves nothing")
        }
        Err(damage) => bail!(
            "{name} {}. Ask for the output of `reprieve verify-erasure ID -o signed`",
            printable(&damage.to_string())
        ),
    };

    let id = &erasure.purge.id;
    ensure!(*id == args.id, "{name} is the record of {id:?}, not of {:?}", args.id);
    Ok((erasure, signed))
}

async fn read_store(args: &Args) -> Result<(Erasure, Vec<u8>)> {
    let store = super::store::open(&args.store).await?;
    let erasure = verify(&store, &args.id).await?;
    let signed = store.signed_erasure(&erasure.purge).await?;
    Ok((erasure, signed.context("the record has left the store")?))
}

async fn verify(store: &Store, id: &str) -> Result<Erasure> {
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
