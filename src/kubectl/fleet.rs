//! The flags that apply a command to many Sites.

use anyhow::{Result, bail};

use super::session::{Session, with_operation};
use crate::cluster::Pages;
use crate::kinds::Site;

const PAGE_SIZE: u32 = 500;

#[derive(Debug, clap::Args)]
#[group(id = "fleet", multiple = false)]
pub struct Fleet {
    /// Select all Sites.
    #[arg(long)]
    all: bool,
    /// Label selector for the Sites.
    #[arg(short = 'l', long, value_name = "SELECTOR", value_parser = selector)]
    selector: Option<String>,
}

/// An unset variable in a script must not select every Site.
fn selector(text: &str) -> Result<String> {
    if text.trim().is_empty() {
        bail!("the selector is empty. To select every Site, use --all");
    }
    Ok(text.to_owned())
}

impl Fleet {
    /// Lists the Sites that match the selector, or all of them if there is none.
    pub async fn sites(&self, session: &Session) -> Result<Vec<Site>> {
        let pages = Pages::of(PAGE_SIZE).labels(self.selector.as_deref().unwrap_or_default());
        let listed = pages.filter_map(&session.all::<Site>(), Some).await;
        let sites = with_operation(listed, "list the Sites")?;

        if sites.is_empty() {
            bail!("no Site matches. To list the Sites, run `kubectl get sites --show-labels`");
        }
        Ok(sites)
    }
}
