//! `reprieve contacts`: lists the contacts of every site from the backup store, so that tenants can
//! be reached when the cluster is lost.

use std::io::stdout;
use std::process::ExitCode;

use anyhow::{Context as _, Result};

use super::text::cell;
use crate::kinds::Contact;
use crate::store::StoreArgs;

/// Arguments of `reprieve contacts`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    store: StoreArgs,
}

/// # Errors
/// The store cannot be read.
pub fn main(args: &Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(print(args))
}

async fn print(args: &Args) -> Result<ExitCode> {
    let store = super::store::open(&args.store).await?;
    let listing = store.newest_backups().await?;
    let mut refused: Vec<String> = listing.refused.iter().map(ToString::to_string).collect();
    let mut writer = csv::Writer::from_writer(stdout());
    let write = "cannot write the list";
    let header =
        ["id", "site", "tenant", "name", "email", "webhook", "language", "timeZone", "purged"];
    writer.write_record(header).context(write)?;
    for entry in &listing.entries {
        let tenant = match store.tenant_of(entry).await {
            Ok(Some(tenant)) => tenant,
            Ok(None) => {
                let site = &entry.site.id;
                refused.push(format!(
                    "{site}: its newest backup was written by an older version that did not \
                     record contacts"
                ));
                continue;
            }
            Err(error) => {
                refused.push(error.to_string());
                continue;
            }
        };
        // Show an invalid contact in the name column, where a reader will notice it.
        let contact = |text: &String| {
            Contact::usable(text)
                .unwrap_or_else(|| Contact { name: Some(text.clone()), ..Contact::default() })
        };
        let mut contacts: Vec<Contact> = tenant.contacts.iter().map(contact).collect();
        if contacts.is_empty() {
            contacts.push(Contact::default());
        }
        let purged = match store.effective_purge(&entry.site.id, &entry.site.uid).await {
            Ok(purge) => purge.filter(|it| !it.details.released).map(|it| it.time.to_string()),
            Err(error) => {
                refused.push(format!("the purge time of {}: {error}", entry.site.id));
                Some("unknown".to_owned())
            }
        };
        for Contact { name, email, webhook, language, time_zone } in contacts {
            let site = [&entry.site.id, &entry.site.name, &tenant.name].map(String::clone);
            let details = [name, email, webhook, language, time_zone, purged.clone()]
                .map(Option::unwrap_or_default);
            writer
                .write_record(site.iter().chain(&details).map(|text| cell(text)))
                .context(write)?;
        }
    }
    writer.flush().context(write)?;
    refused.iter().for_each(|reason| eprintln!("skipped: {reason}"));
    Ok(if refused.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
