//! Finds the PVCs that have left a Site in ordinary work, and are therefore no loss.

use serde_json::Value;

use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::{Evidence, Lifetime, Routine, classify};
use crate::cluster::objects::third_party::Member;
use crate::hold::operated::Described;
use crate::journal::facts::Entries;
use crate::store::Summary;

/// What the journal says about the PVCs that have lost their volume since an earlier backup.
#[derive(Default)]
pub struct Departures {
    /// The PVCs that are no loss.
    pub routine: Vec<String>,
    /// A gap that may hide the deletion of another one, which counts as lost.
    pub gap: Option<Gap>,
}

/// Returns the PVCs of `before` that no longer have their volume, with that volume.
pub fn departed<'a>(before: &'a Summary, now: &Summary) -> Vec<(&'a String, &'a String)> {
    before
        .volumes
        .iter()
        .filter(|(claim, volume)| now.volumes.get(*claim) != Some(volume))
        .collect()
}

impl Departures {
    /// Adds the declared replicas of which another one has kept its volume, and serves.
    pub fn add_replicas(&mut self, described: &[Described], before: &Summary, now: &Summary) {
        let has_survived = |peer: String| {
            before.volumes.get(&peer).is_some_and(|old| now.volumes.get(&peer) == Some(old))
        };
        for (claim, _) in departed(before, now) {
            let mut peers = described.iter().flat_map(|it| it.serving_peers(claim));
            if peers.any(has_survived) && !self.routine.contains(claim) {
                self.routine.push(claim.clone());
            }
        }
    }

    /// `survivors` are the instances of replicated databases that have the same volume as in the
    /// earlier backup.
    pub fn of(departed: &[(&String, &String)], journal: &Entries, survivors: &[&Member]) -> Self {
        let mut all = Self::default();
        for (claim, volume) in departed {
            let deleted = journal
                .versions
                .iter()
                .rfind(|it| it.key.claim_name() == **claim && it.volume.as_ref() == Some(volume));

            match deleted {
                Some(it) if is_harmless(claim, it.lifetime, it.member.as_ref(), survivors) => {
                    all.routine.push((*claim).clone());
                }
                Some(_) => {}
                None => {
                    let (namespace, name) = claim.split_once('/').unwrap_or_default();
                    let key = ObjectKey::new("", "PersistentVolumeClaim", Some(namespace), name);
                    all.gap = journal.gaps.iter().find(|gap| gap.concerns(&key)).cloned();
                }
            }
        }
        all
    }
}

/// Whether it is no loss if this object is missing later.
pub fn comes_and_goes(live: &Value) -> bool {
    let name = live["metadata"]["name"].as_str().unwrap_or_default();
    is_harmless(name, Lifetime::of(live), None, &[])
}

fn is_harmless(
    name: &str,
    lifetime: Lifetime,
    member: Option<&Member>,
    survivors: &[&Member],
) -> bool {
    let is_retired = member.is_some_and(|gone| {
        let is_peer = |it: &&Member| it.owner == gone.owner && it.instance != gone.instance;
        !gone.is_labelled_primary && survivors.iter().any(is_peer)
    });
    // A replacement would not be missing.
    let evidence = Evidence { is_retired, is_replaced: false, ..Evidence::usual(lifetime) };

    match classify(lifetime, evidence) {
        // A StatefulSet that is scaled to zero has no replica left to take over the data.
        Some(Routine::ScaleIn) => !name.ends_with("-0"),
        class => class.is_some(),
    }
}
