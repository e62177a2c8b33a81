//! Handling of objects of any kind: keys, the archived form, readiness, and listing a site's
//! objects.

pub mod activity;
pub mod apply_order;
pub mod autoscalers;
pub mod bindings;
pub mod breaker;
pub(crate) mod canonical;
pub mod defaults;
pub mod digest;
pub mod discovery;
pub mod disks;
pub mod ended_backup;
pub mod endpoints;
pub mod exclusions;
pub mod external;
pub mod gaps;
pub mod hold_record;
pub mod holder;
pub mod json_text;
pub mod key;
pub mod legal_holds;
pub mod managers;
pub mod outline;
pub mod owners;
pub mod pages;
pub mod readiness;
pub mod references;
pub mod request_path;
pub mod routine;
pub mod scheduled_backup;
pub mod site_objects;
pub mod third_party;
pub mod transient;
pub(crate) mod unapproved_delete;
pub(crate) mod untyped;
pub(crate) mod uses;
