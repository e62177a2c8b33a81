//! The shared state of all App reconciles.

use super::drift_backoff::DriftBackoff;
use super::watch::Objects;
use crate::cluster::{Context, LastWritten};
use crate::fleet::Fleet;

#[derive(Clone)]
pub(super) struct AppContext {
    pub(super) cluster: Context,
    pub(super) fleet: Fleet,
    pub(super) objects: Objects,
    pub(super) drift_backoff: DriftBackoff,
    pub(super) written: LastWritten,
}
