//! The backup store: archives, their catalogue and other documents in an object store.
//!
//! This module must not contact a cluster. Callers pass in the objects to archive.
//!
//! # Layout
//! ```text
//! sites/<id>/<backup>.<uid>.<attempt>.jsonl.zst   an archive, see [`archive`]
//! sites/<id>/<backup>.<uid>.<attempt>.json        its catalogue entry, written after verification
//! sites/<id>/….jsonl.zst.expired                  marks an archive that is being deleted
//! sites/<id>/bin/….jsonl.zst            deleted objects, see [`bin`]
//! data/<id>/<generation>/…              a restic repository with volume data, see [`data`]
//! keys/<id>/<generation>.json           its password
//! keys/<id>/<generation>.damaged        marks that a check has found damage in it
//! keys/<id>/<generation>.retired        marks that it may be deleted once no backup needs it
//! shared/<digest>.json                  a cluster-scoped object that Sites refer to
//! policies/<name>/<uid>.json            the latest spec of a DeletionPolicy, see [`policies`]
//! ledger/purged/<id>/<uid>.json         a purged Site or App, see [`ledger`]
//! ledger/restored/<id>/<uid>.json       a later restore of it
//! ledger/erase-orders/<id>/<uid>.json   an approved order to erase its backups, see [`erasure`]
//! ledger/erased/<id>/<uid>.json         its erasure record
//! ledger/legal-holds/<id>/<n>.json      a placed or lifted legal hold, see [`legal_holds`]
//! ledger/requests/<uid>.json            an ended DeletionRequest, see [`history`]
//! ledger/restores/<uid>.json            an ended Restore
//! retention/<id>/<archive>.keep.json    a raised `keepUntilTime`
//! retention/<id>/<archive>.hold.json    a hold that prevents expiry
//! restores/<uid>.json                   the backups that a Restore selected
//! timings/<time>.<uid>[.drill].json     the timings of a Restore, see [`timings`]
//! drills/runs/<drill>/<uid>/<run>.json  the evidence of a drill, see [`drills`]
//! drills/backups/<id>/<archive>.json    the last drill of an archive
//! messages/<topic>/<recipient>.json     notification history, see [`messages`]
//! records/<uid>.<n>.json                a deletion that bypassed the guard, see [`records`]
//! records/<uid>.closed                  marks that the entity was recreated
//! pages.json                            the key for the URLs of tenant pages
//! owner/…                               the cluster that writes to the store, see [`Ownership`]
//! standby/<cluster>/…                   notes of Restores in a cluster that is not the owner
//! <file>.sig                            a signature that was added later by `reprieve sign`
//! probe                                 written and read back when the store is opened
//! ```
//! [`layout`] encodes the site's ID and the Backup's name as `<id>` and `<backup>`. Each becomes
//! one unique path segment that fits every file system and cannot point outside the store.
//!
//! The Backup's UID separates Backups that reuse a name, and a random suffix separates the attempts
//! of one Backup. Archives are never overwritten, so a late upload is harmless.

pub mod archive;
mod args;
mod backend;
pub mod catalogue;
mod crypto;
pub mod data;
mod detached;
mod documents;
pub mod emptied;
mod error;
mod error_hints;
pub mod expiry;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod former_sites;
pub mod journal;
pub mod layout;
mod ownership;
mod pages;
pub mod pins;
mod sign;
mod source;
pub mod survey;
pub mod usage;

pub use archive::format::{Archive, Entry, Header, Identity, Manifest, RawEntry};
pub use archive::reader::{ArchiveReader, Expected};
pub use archive::writer::{ArchiveWriter, Written};
pub use args::StoreArgs;
pub use backend::Store;
pub use backend::access::OtherCluster;
pub use backend::connect::setting_key;
pub use backend::options::Options;
pub use backend::request_check::WITHOUT_CONDITIONS;
pub(crate) use backend::store_url::is_bucket;
pub use backend::store_url::parse as parse_url;
pub use catalogue::Listing;
pub use catalogue::data::RepositorySize;
pub use catalogue::data::{CataloguedData, Placement};
pub use catalogue::entry::{
    CatalogueEntry, CataloguedApp, CataloguedKind, CataloguedReference, CataloguedTenant, Contents,
    CopyPeak, Safety, Summary,
};
pub use catalogue::newest::SiteCatalogue;
pub use catalogue::retention::{ExtraRetention, Hold, Replaced};
pub use catalogue::site_archives::{ArchiveFile, SiteArchives};
pub use catalogue::storage::{CataloguedSnapshot, Storage, Volumes};
pub use catalogue::tiers::{Tier, Tiers};
pub use crypto::encryption::Encryption;
pub use crypto::generate;
pub use crypto::signing::Keys;
pub use data::generation::{DataKey, Generation, Mark, Repository};
pub use data::health::marked_damage;
pub use documents::drills::{DrillEvidence, DrilledBackup, DrilledSite};
pub use documents::ledger::{Purge, Restored};
pub use documents::messages::{DeliveredMessage, DeliveredSite, DeliveryRecord};
pub use documents::policies::StoredPolicy;
pub use documents::records::{Record, Records};
pub use documents::scope::Released;
pub use documents::timings::{CheckedEstimate, FillTiming, RunTimings, SiteTiming};
pub use documents::{
    Documents, disks, drills, erasure, history, ledger, legal_holds, lineage, messages,
    named_requests, policies, records, timings,
};
pub use error::{Damage, StoreError};
pub use ownership::{Ownership, Role, SeenOwner};
pub use pages::PageFiles;
pub use sign::{SignOptions, SignOutcome};
