//! Finds the PVCs that have left a Site in ordinary work, and are therefore no loss.

use std::collections::BTreeMap;

use serde_json::Value;

use super::readable;
use crate::cluster::objects::routine::{Evidence, Lifetime, Routine, classify};
use crate::cluster::objects::third_party::Member;
use crate::store::{CatalogueEntry, Expected, Store, StoreError, Summary, journal, layout};

/// A PVC whose deletion is in a later file of the journal counts as lost.
const MAX_FILES: usize = 1000;

/// Returns the last state of the PVCs that have lost their volume since the `last` backup, as far as
/// the journal has them.
pub async fn deleted_claims(
    store: &Store,
    last: &CatalogueEntry,
    before: &Summary,
    now: &Summary,
) -> Result<BTreeMap<String, Value>, StoreError> {
    let mut lost = before.volumes.clone();
    lost.retain(|claim, volume| now.volumes.get(claim) != Some(volume));
    let mut found = BTreeMap::new();
    if lost.is_empty() {
        return Ok(found);
    }

    let files = store.bin_files(&layout::site_directory(&last.site.id)).await;
    let mut files = readable(files)?.unwrap_or_default();
    files.retain(|it| {
        it.content == journal::JOURNAL && it.site_uid == last.site.uid && it.time >= last.time
    });
    files.truncate(MAX_FILES);
    for file in files {
        let expected = Expected { site: last.site.clone(), digest: None };
        let claims = readable(claims_in(store, &file.location, expected).await)?;
        found.extend(claims.into_iter().flatten().filter(|(claim, live)| {
            lost.get(claim).is_some_and(|volume| live["spec"]["volumeName"] == *volume)
        }));
    }
    Ok(found)
}

async fn claims_in(
    store: &Store,
    location: &str,
    expected: Expected,
) -> Result<Vec<(String, Value)>, StoreError> {
    let mut reader = store.read(location, expected).await?;
    let mut claims = vec![];
    while let Some(raw) = reader.next_raw().await? {
        let live = raw.live.as_ref().filter(|_| raw.key.is_pvc()).and_then(|it| it.read());
        claims.extend(live.map(|live| (raw.key.claim_name(), live)));
    }
    Ok(claims)
}

/// Whether it is no loss that this object is missing. `survivors` are the instances of replicated
/// databases that have the same volume as in the earlier backup.
pub fn is_harmless(live: &Value, survivors: &[&Member]) -> bool {
    let is_retired = Member::of(live).is_some_and(|gone| {
        let is_peer = |it: &&Member| it.owner == gone.owner && it.instance != gone.instance;
        !gone.is_labelled_primary && survivors.iter().any(is_peer)
    });
    let lifetime = Lifetime::of(live);
    // A replacement would not be missing.
    let evidence = Evidence { is_retired, is_replaced: false, ..Evidence::usual(lifetime) };

    match classify(lifetime, evidence) {
        // A StatefulSet that is scaled to zero has no replica left to take over the data.
        Some(Routine::ScaleIn) => {
            live["metadata"]["name"].as_str().is_some_and(|name| !name.ends_with("-0"))
        }
        class => class.is_some(),
    }
}
