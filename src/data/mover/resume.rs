//! Adopts the packs of an interrupted copy, after reading each of them back.
//!
//! restic indexes its uploads only every ten minutes, and indexes a pack that it finds by its header alone. A pack that
//! the gateway has refused, or never got to compare, may have other bytes.

use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use sha2::{Digest as _, Sha256};

use super::restic::{DAMAGED, Restic, UNAVAILABLE};
use crate::data::gateway::request::is_id;
use crate::data::report::{Cause, Failure, hex};

const MAX_IN_FLIGHT: usize = 4;
const READ_TIMEOUT: Duration = Duration::from_secs(120);

pub fn adopt_packs(restic: &Restic) -> Result<(), Failure> {
    let report = restic.transcript(&["check", "--no-lock", "--verbose"])?;
    let unindexed = packs_in(&report, "not referenced in any index");
    // restic adopts all packs or none, so one bad pack means that the copy uploads everything again.
    if unindexed.is_empty() || !are_intact(&unindexed)? {
        return Ok(());
    }
    // This writes the missing index, and then fails, because the gateway does not let it delete the older ones.
    let adopted = packs_in(&restic.transcript(&["repair", "index"])?, "adding pack file to index");
    // The mover of another PVC may have uploaded more in the meantime.
    are_intact(&(&adopted - &unindexed))?.then_some(()).ok_or(Failure::new(Cause::Damage, DAMAGED))
}

fn packs_in(transcript: &str, phrase: &str) -> BTreeSet<String> {
    let words = transcript
        .lines()
        .filter(|line| line.contains(phrase))
        .flat_map(|line| line.split([' ', ':']));
    words.filter(|word| is_id(word)).map(str::to_owned).collect()
}

/// Compares each pack with its name, which is its SHA-256. `restic cat` would derive the key again for each.
fn are_intact(packs: &BTreeSet<String>) -> Result<bool, Failure> {
    let read = || {
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .read_timeout(READ_TIMEOUT)
            .build()?;
        let all =
            stream::iter(packs).map(|id| is_intact(&client, id)).buffer_unordered(MAX_IN_FLIGHT);
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(all.try_all(std::future::ready))
    };
    read().map_err(|error| {
        eprintln!("cannot read a pack back: {error:#}");
        Failure::new(Cause::Transient, UNAVAILABLE)
    })
}

async fn is_intact(client: &reqwest::Client, id: &str) -> anyhow::Result<bool> {
    let (repository, mut hash) = (env::var("RESTIC_REPOSITORY")?, Sha256::new());
    if let Some(url) = repository.strip_prefix("rest:") {
        let request = client.get(format!("{}/data/{id}", url.trim_end_matches('/')));
        let request = request
            .basic_auth(env::var("RESTIC_REST_USERNAME")?, env::var("RESTIC_REST_PASSWORD").ok());
        let mut response = request.send().await?.error_for_status()?;
        while let Some(piece) = response.chunk().await? {
            hash.update(piece);
        }
    } else {
        hash.update(std::fs::read(format!("{repository}/data/{}/{id}", &id[..2]))?);
    }
    Ok(hex(&hash.finalize()) == id)
}
