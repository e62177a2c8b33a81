//! The archive of a site's objects and the object store in which it lies.
//!
//! This room must not talk to a cluster: what goes into an archive is handed to it.
//!
//! # Layout
//! ```text
//! sites/<id>/<backup>.<uid>.<attempt>.jsonl.zst   an archive, see [`archive`]
//! sites/<id>/<backup>.<uid>.<attempt>.json        its catalogue entry, once it was read back
//! sites/<id>/….jsonl.zst.expired                  the archive is being taken away
//! policies/<name>/<uid>.json            a DeletionPolicy as it was last, see [`policies`]
//! ledger/purged/<id>/<uid>.json         what was purged for a request, see [`ledger`]
//! ledger/restored/<id>/<uid>.json       what of it was restored since
//! retention/<id>/<archive>.json         a raised `keepUntilTime`, or a hold on expiry
//! restores/<uid>.json                   what a Restore chose from the catalogue
//! timings/<time>.<uid>[.drill].json     how long its sites took, see [`timings`]
//! drills/runs/<drill>/<uid>/<run>.json  the evidence of a drill, see [`drills`]
//! drills/backups/<id>/<archive>.json    when the archive was drilled last
//! messages/<matter>/<recipient>.json    what somebody was told about a matter, see [`messages`]
//! records/<uid>.<n>.json                what was deleted past the guard, see [`records`]
//! records/<uid>.closed                  what it tells of lives again
//! pages.json                            the key of the addresses of the tenants' pages
//! owner/…                               the cluster that writes to the store, see [`Ownership`]
//! standby/<cluster>/…                   notes of Restores in a cluster that is not the owner
//! <file>.sig                            a signature that was added later by `reprieve sign`
//! probe                                 written and read back when the store is opened
//! ```
//! `<id>` is the site's id and `<backup>` the Backup's name, encoded by [`layout`]: any id is one
//! path segment of a length that every file system takes, two ids never share one, and no id can
//! point out of the store. The UID is the Backup's own, so that a Backup that is made again under
//! an old name has a place of its own; so has each attempt at one, by a random word, and nothing is
//! written over: an upload that comes late can do no harm.

pub mod archive;
mod args;
mod backend;
pub mod catalogue;
mod crypto;
mod detached;
mod documents;
mod error;
mod error_hints;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod layout;
mod ownership;
mod pages;
mod sign;

pub use archive::format::{Archive, Entry, Header, Identity, Manifest, RawEntry};
pub use archive::reader::{ArchiveReader, Expected};
pub use archive::writer::{ArchiveWriter, Written};
pub use args::StoreArgs;
pub use backend::Store;
pub use backend::options::Options;
pub use catalogue::Listing;
pub use catalogue::entry::{
    CatalogueEntry, CataloguedApp, CataloguedKind, CataloguedTenant, Contents, Summary,
};
pub use catalogue::retention::{ExtraRetention, Hold};
pub use catalogue::site_archives::{ArchiveFile, SiteArchives};
pub use crypto::encryption::Encryption;
pub use crypto::signing::Keys;
pub use documents::drills::{DrillEvidence, DrilledBackup, DrilledSite};
pub use documents::ledger::{Purge, Restored};
pub use documents::messages::{Told, ToldMessage, ToldSite};
pub use documents::policies::StoredPolicy;
pub use documents::records::{Record, Records};
pub use documents::timings::{CheckedEstimate, RunTimings, SiteTiming};
pub use documents::{Documents, drills, ledger, messages, policies, records, timings};
pub use error::{Damage, StoreError};
pub use ownership::{Ownership, Role, SeenOwner};
pub use pages::PageFiles;
pub use sign::{SignOptions, SignOutcome};
