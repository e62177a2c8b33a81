//! The observed state that an App decision is based on.

use std::collections::{BTreeMap, BTreeSet};

use super::object::CachedObject;
use crate::cluster::EntityRef;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::fleet::rows::{Account, NamespaceRow};
use crate::kinds::{App, Site, Time};

#[derive(Clone, Debug)]
pub struct Facts {
    pub app: App,
    pub namespace: Option<NamespaceRow>,
    pub site: Option<Site>,
    /// The Site that lists the App's namespace and is awaiting a restore.
    pub awaiting: Option<String>,
    /// Every Site and App with the App's ID, including the App itself.
    pub holders: Vec<EntityRef>,
    pub account: Account,
    /// The names of the namespace's PVCs for which the recycle bin holds a volume.
    pub bin_claims: BTreeSet<String>,
    /// The custom resources that have owned those PVCs.
    pub bin_owners: BTreeSet<ObjectKey>,
    /// Whether the App's custom ServiceAccount exists. `None` if it was not checked.
    pub custom_account_exists: Option<bool>,
    /// The kinds in the manifests and the status, by `apiVersion/kind`. Omits kinds that the
    /// cluster does not serve.
    pub kinds: BTreeMap<String, Kind>,
    /// The kinds whose watch has synced.
    pub synced_kinds: BTreeSet<String>,
    pub seen: BTreeMap<(String, String), CachedObject>,
    /// Objects whose drift correction is paused: the end of the pause, and the last change.
    pub contested: BTreeMap<(String, String), (Time, String)>,
}
