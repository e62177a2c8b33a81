//! API server access: reads, conditional writes, the write fence and the concurrency limit.

pub mod clock;
pub mod concurrency_limit;
pub mod connect;
pub mod depth;
pub mod entity;
pub mod error;
pub mod fence;
pub mod id_lookup;
pub mod impersonate;
pub mod last_written;
mod limit_algorithm;
pub mod list;
pub mod object_version;
pub mod own_secret;
pub mod owned;
mod redact;
pub mod request;
pub mod write;
