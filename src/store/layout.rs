//! The paths of the files in the store.

use chrono::{DateTime, NaiveDateTime, Utc};

use crate::cluster::objects::digest::digest_of;
use crate::kinds::Time;

/// The maximum length of the readable part of a segment. Longer segments end in a digest.
const MAX_SEGMENT_LENGTH: usize = 120;

/// Encodes any string as one path segment. Lower-case letters, digits and `-` are kept, and every
/// other byte becomes `_` and two hexadecimal digits. A long segment is truncated and ends in `__`
/// and a digest. Different strings never share a segment, even on case-insensitive file systems.
pub fn segment(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' => encoded.push(char::from(byte)),
            _ => encoded.push_str(&format!("_{byte:02x}")),
        }
    }
    if encoded.len() > MAX_SEGMENT_LENGTH {
        encoded.truncate(MAX_SEGMENT_LENGTH);
        encoded.push_str("__");
        encoded.push_str(digest_of(text.as_bytes()).trim_start_matches("sha256:"));
    }
    encoded
}

pub const SITES: &str = "sites";
pub const ARCHIVE_SUFFIX: &str = ".jsonl.zst";

pub fn site_directory(site_id: &str) -> String {
    format!("{SITES}/{}", segment(site_id))
}

/// The subdirectory of a site for Apps that changed after the last backup of a lost namespace.
pub const LATE: &str = "late";

pub fn late(site_id: &str, namespace_uid: &str) -> String {
    let namespace = segment(namespace_uid);
    format!("{}/{LATE}/{namespace}{ARCHIVE_SUFFIX}", site_directory(site_id))
}

pub fn archive(site_id: &str, backup: &str, backup_uid: &str, attempt: &str) -> String {
    let [mut backup, uid, attempt] = [backup, backup_uid, attempt].map(segment);
    // The UID is unique by itself, and a file system allows only 255 bytes.
    backup.truncate(MAX_SEGMENT_LENGTH);
    format!("{}/{backup}.{uid}.{attempt}{ARCHIVE_SUFFIX}", site_directory(site_id))
}

/// Whether two locations are archives from attempts of the same Backup. The later one sorts last.
pub fn are_of_one_backup(a: &str, b: &str) -> bool {
    let [a, b] = [a, b].map(|it| Some(it.strip_suffix(ARCHIVE_SUFFIX)?.rsplit_once('.')?.0));
    a.is_some() && a == b
}

/// What the name of a backup's files says about it, so that a reader can skip its catalogue entry.
/// Modification times would not do, because they change when a bucket is copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The backup's own time is no later than this.
    pub time: Time,
    /// See [`Stamp::name_digest`].
    pub name_digest: String,
}

impl Stamp {
    const TIME: &str = "%Y%m%dt%H%M%Sz";

    /// Returns the `attempt` of [`archive`] for a backup that starts at this time.
    pub fn attempt(site_name: &str, time: Time, random: &str) -> String {
        format!("{}-{}-{random}", time.utc().format(Self::TIME), Self::name_digest(site_name))
    }

    /// Tells apart the Sites that have used one ID.
    pub fn name_digest(site_name: &str) -> String {
        digest_of(site_name.as_bytes()).trim_start_matches("sha256:")[..8].to_owned()
    }

    /// Parses the location of a catalogue entry. Those of releases before 0.5.0 have no stamp.
    pub fn of_entry(location: &str) -> Option<Self> {
        let (_, attempt) = location.strip_suffix(".json")?.rsplit_once('.')?;
        let [time, name_digest, _] = attempt.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let time = NaiveDateTime::parse_from_str(time, Self::TIME).ok()?;
        Some(Self { time: time.and_utc().into(), name_digest: name_digest.to_owned() })
    }
}

/// Returns the part of an archive's location that all attempts of one Backup share.
pub fn backup_of(archive: &str) -> Option<&str> {
    let (backup, attempt) = archive.strip_suffix(ARCHIVE_SUFFIX)?.rsplit_once('.')?;
    // Older archives have a UID but no attempt suffix.
    (backup.contains('.') && !attempt.contains('/')).then_some(backup)
}

pub fn catalogue_entry(archive: &str) -> String {
    format!("{}.json", archive.strip_suffix(ARCHIVE_SUFFIX).unwrap_or(archive))
}

pub const RECORDS: &str = "records";
pub const CLOSED_SUFFIX: &str = ".closed";

pub fn record(uid: &str, number: u32) -> String {
    format!("{RECORDS}/{}.{number}.json", segment(uid))
}

pub fn record_closed(uid: &str) -> String {
    format!("{RECORDS}/{}{CLOSED_SUFFIX}", segment(uid))
}

pub const PURGES: &str = "ledger/purged";

pub fn purges_of(id: &str) -> String {
    format!("{PURGES}/{}", segment(id))
}

pub fn purge(id: &str, uid: &str) -> String {
    format!("{}/{}.json", purges_of(id), segment(uid))
}

pub const RESTORED: &str = "ledger/restored";

pub fn restored_of(id: &str) -> String {
    format!("{RESTORED}/{}", segment(id))
}

pub fn restored(id: &str, restore_uid: &str) -> String {
    format!("{}/{}.json", restored_of(id), segment(restore_uid))
}

pub const LEGAL_HOLDS: &str = "ledger/legal-holds";

pub fn legal_holds_of(id: &str) -> String {
    format!("{LEGAL_HOLDS}/{}", segment(id))
}

pub const ERASE_ORDERS: &str = "ledger/erase-orders";
pub const ERASURES: &str = "ledger/erased";
pub const LEFT_SNAPSHOTS: &str = "ledger/left-snapshots";

/// The path of a document about one purge, in [`ERASE_ORDERS`] or [`ERASURES`].
pub fn of_purge(directory: &str, id: &str, uid: &str) -> String {
    format!("{directory}/{}/{}.json", segment(id), segment(uid))
}

pub const HISTORIES: &str = "ledger/histories";
pub const RELEASED_NAMESPACES: &str = "ledger/released-namespaces";
pub const SCHEDULED: &str = "ledger/scheduled";
pub const ENDED_REQUESTS: &str = "ledger/requests";
pub const NAMED_REQUESTS: &str = "ledger/request-names";
pub const ENDED_RESTORES: &str = "ledger/restores";

pub const DISKS: &str = "disks";
/// No Site's ID has this segment, and the entries of the ledger are one level higher.
pub const KEPT_SNAPSHOTS: &str = "disks/_kept/snapshots";

pub const SHARED: &str = "shared";

pub const POLICIES: &str = "policies";

pub fn policy(name: &str, uid: &str) -> String {
    format!("{POLICIES}/{}/{}.json", segment(name), segment(uid))
}

pub const RESTORES: &str = "restores";

pub fn confirmed_writes(restore_uid: &str) -> String {
    format!("{RESTORES}/{}.plan.json", segment(restore_uid))
}

pub fn restore_selection(restore_uid: &str) -> String {
    format!("{RESTORES}/{}.json", segment(restore_uid))
}

pub const TIMINGS: &str = "timings";

pub const DRILL_SUFFIX: &str = ".drill.json";

/// The path of a Restore's timings. These paths sort by start time.
pub fn timings(start: Time, restore_uid: &str, drill: bool) -> String {
    let ending = if drill { DRILL_SUFFIX } else { ".json" };
    let start = start.utc().format("%Y%m%dt%H%M%Sz");
    format!("{TIMINGS}/{start}.{}{ending}", segment(restore_uid))
}

/// The path of the key that tenant page URLs are derived from.
pub const PAGE_KEY: &str = "pages.json";

pub const MESSAGES: &str = "messages";

/// The path of the delivery record for a topic, a Notifier and a recipient.
pub fn delivery_record(topic: &str, notifier: &str, to: &str) -> String {
    let recipient = digest_of(format!("{notifier}\n{to}").as_bytes());
    format!("{MESSAGES}/{}/{}.json", segment(topic), recipient.trim_start_matches("sha256:"))
}

const DRILLS: &str = "drills";
pub const DRILL_RUNS: &str = "drills/runs";

pub fn drill_run(drill: &str, drill_uid: &str, run: &str) -> String {
    let [drill, uid, run] = [drill, drill_uid, run].map(segment);
    format!("{DRILL_RUNS}/{drill}/{uid}/{run}.json")
}

pub const DRILLED: &str = "drills/backups";

pub fn drilled(site_id: &str, archive: &str) -> String {
    let name = archive.rsplit('/').next().unwrap_or_default();
    let name = name.strip_suffix(".jsonl.zst").unwrap_or(name);
    format!("{DRILLED}/{}/{name}.json", segment(site_id))
}

/// The directory of the restic repositories.
pub const DATA: &str = "data";
/// The directory of their keys and marks.
pub const DATA_KEYS: &str = "keys";

/// The directories of signed documents and records.
pub const DOCUMENT_DIRECTORIES: [&str; 11] = [
    "ledger",
    SHARED,
    DISKS,
    DATA_KEYS,
    POLICIES,
    "retention",
    RECORDS,
    RESTORES,
    TIMINGS,
    DRILLS,
    MESSAGES,
];

pub const SIGNATURE_SUFFIX: &str = ".sig";

/// The detached signature of a file that was written without a signing key.
pub fn signature(location: &str) -> String {
    format!("{location}{SIGNATURE_SUFFIX}")
}

pub const CLAIMS: &str = "owner/claims";
pub const HEARTBEAT: &str = "owner/heartbeat";
pub const HEARTBEATS: &str = "owner/heartbeats";

pub fn claim(term: u64) -> String {
    format!("{CLAIMS}/{term:010}")
}

/// A heartbeat in a bucket that forbids overwriting. Later ones sort after earlier ones.
pub fn appended_heartbeat(term: u64, time: DateTime<Utc>) -> String {
    format!("{HEARTBEATS}/{term:010}.{:020}", time.timestamp_micros())
}

/// The directory for the notes that this cluster's Restores write while it does not own the store.
pub fn standby(cluster: &str) -> String {
    format!("standby/{}", segment(cluster))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_id_maps_to_a_unique_segment() {
        let long = "A".repeat(253);
        let ids = ["a", "A", "a/b", "a_2fb", "..", ".", "a%2fb", "ä", "-", &long, &"A".repeat(252)];
        let segments: Vec<String> = ids.iter().map(|id| segment(id)).collect();
        for (id, segment) in ids.iter().zip(&segments) {
            assert!(segment.len() < 200, "{id}");
            assert!(!segment.contains(['/', '.', '%']), "{id}: {segment}");
        }
        let unique: std::collections::BTreeSet<&String> = segments.iter().collect();
        assert_eq!(unique.len(), ids.len());
    }

    #[test]
    fn catalogue_entry_is_next_to_its_archive() {
        let archive = archive("site-1", "acme-1", "0f-1", "b5e2");
        assert_eq!(archive, "sites/site-1/acme-1.0f-1.b5e2.jsonl.zst");
        assert_eq!(catalogue_entry(&archive), "sites/site-1/acme-1.0f-1.b5e2.json");
    }
}
