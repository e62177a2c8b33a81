//! Describes the volumes that have outlived their PVCs, and selects those that a user means.

use anyhow::{Result, bail};
use serde_json::Value;

use super::reader::Reader;
use crate::cli::text::printable;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::OriginalState;
use crate::cluster::objects::holder::Holder;
use crate::kinds::format::{counted, size};
use crate::kinds::{Time, names};
use crate::snapshots::objects::quantity;

#[derive(Clone, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Kept {
    pub site: String,
    pub site_id: Option<String>,
    /// Empty if the volume names no PVC.
    pub claim: String,
    pub volume: String,
    pub capacity: String,
    pub deleted_time: Option<Time>,
    pub replaced: bool,
    pub reason: &'static str,
    /// The earliest time of its release, if that is known.
    pub release_time: Option<Time>,
    /// What keeps it for now.
    pub blocker: Option<String>,
    pub original_policy: Option<String>,
    /// The annotation that releases it early.
    #[serde(skip)]
    pub order: (String, String),
    /// Whether it names a tenant's PVC to which it can return.
    #[serde(skip)]
    pub is_restorable: bool,
    /// Whether it belongs to an earlier Site with the ID.
    #[serde(skip)]
    pub is_foreign: bool,
}

impl Kept {
    /// Returns `None` for a volume that is bound.
    pub fn of(live: &Value) -> Option<Self> {
        let (volume, metadata) =
            (Some(Volume::of(live)).filter(|it| !it.is_bound)?, &live["metadata"]);
        let record = OriginalState::of(live).unwrap_or_default();
        Some(Self {
            site: metadata["labels"][names::LABEL_KEPT].as_str().unwrap_or_default().to_owned(),
            reason: reason(&volume),
            release_time: volume.expiry(),
            original_policy: record.reclaim_policy,
            order: volume.empty_order(),
            is_restorable: volume.has_lost_claim(),
            is_foreign: false,
            blocker: volume.blocker,
            claim: volume.claim.unwrap_or_default(),
            site_id: volume.site_id,
            volume: volume.name,
            capacity: volume.capacity.unwrap_or_default(),
            deleted_time: volume.unbound_since,
            replaced: volume.is_replaced,
        })
    }

    pub fn check_history(&mut self, history: &crate::kinds::SiteHistory) {
        if self.deleted_time.is_some_and(|time| !history.owns(time)) {
            self.is_foreign = true;
            self.reason = "earlier Site";
        }
    }

    /// The oldest records have no ID.
    pub fn is_of(&self, name: &str, id: &str) -> bool {
        self.site_id.as_ref().map_or(self.site == name, |own| own == id)
    }
}

fn reason(volume: &Volume) -> &'static str {
    match volume.holders.iter().min() {
        _ if volume.is_replaced => "replaced",
        _ if volume.claim.is_none() => "claimRef removed",
        Some(Holder::Request(_)) => "DeletionRequest",
        Some(Holder::Binding(_)) => "unfinished restore",
        _ => "PVC deleted",
    }
}

/// Returns the line for `status`, or nothing if the bin is empty.
pub fn summary(all: &[Kept], reader: &Reader) -> String {
    if all.is_empty() {
        return String::new();
    }
    let bytes = all.iter().filter_map(|it| quantity(&it.capacity)).sum::<f64>() as i64;
    let next = all.iter().filter(|it| it.blocker.is_none()).filter_map(|it| it.release_time).min();
    let next = next.map(|it| format!(", next expiry {}", reader.time(it))).unwrap_or_default();
    format!(
        "Recycle bin: {}, {}{next}. To list: kubectl reprieve bin ls\n",
        counted(all.len(), "volume"),
        size(bytes)
    )
}

pub fn table(all: &[Kept], reader: &Reader) -> String {
    let row = |it: &Kept| {
        let until = match (&it.blocker, it.release_time) {
            (Some(why), Some(time)) if time > reader.now => {
                format!("until {}, and while {}", reader.time(time), printable(why))
            }
            (Some(why), _) => format!("while {}", printable(why)),
            (None, Some(time)) => format!("until {}", reader.time(time)),
            (None, None) => "until a week after its backups expire".to_owned(),
        };
        let since = it.deleted_time.map(|it| reader.time(it)).unwrap_or_default();
        vec![
            it.volume.clone(),
            it.site.clone(),
            if it.claim.is_empty() { "<none>".to_owned() } else { it.claim.clone() },
            it.capacity.clone(),
            since,
            it.reason.to_owned(),
            until,
        ]
    };
    reader.table(
        &["VOLUME", "SITE", "PVC", "SIZE", "SINCE", "WHY", "KEPT"],
        all.iter().map(row).collect(),
    )
}

/// Returns the one volume of a PVC. One that was not replaced comes first.
pub fn only<'a>(all: &'a [Kept], claim: &str, reader: &Reader) -> Result<&'a Kept> {
    let mut found: Vec<&Kept> =
        all.iter().filter(|it| it.is_restorable && is_named(it, claim)).collect();
    if found.iter().any(|it| !it.replaced) {
        found.retain(|it| !it.replaced);
    }
    match found[..] {
        [one] => Ok(one),
        [] => bail!(
            "PVC {} has no volume in the recycle bin. To list them, run `kubectl reprieve bin ls`",
            printable(claim)
        ),
        _ => {
            let table = table(&Vec::from_iter(found.into_iter().cloned()), reader);
            bail!(
                "PVC {claim} has several volumes in the recycle bin, and a later one may be empty. Choose one with --volume:\n{table}"
            )
        }
    }
}

/// `claim` is `NAME` or `NAMESPACE/NAME`.
pub fn is_named(kept: &Kept, claim: &str) -> bool {
    kept.claim == claim || kept.claim.split_once('/').is_some_and(|(_, name)| name == claim)
}
