//! Opens the backup store for the commands that only read it.

use anyhow::{Result, anyhow};

use crate::cluster::chain;
use crate::store::{Store, StoreArgs};

pub async fn open(args: &StoreArgs) -> Result<Store> {
    args.open_read_only().await.map_err(|error| anyhow!("{}{}", chain(&error), error.advice()))
}
