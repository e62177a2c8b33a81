//! Lists VolumeSnapshots and VolumeSnapshotContents, on clusters that serve the snapshot API.

use std::collections::BTreeMap;

use kube::Client;
use serde_json::Value;

use crate::cluster::client::error::is_not_found;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::snapshots::{
    API_VERSION, CONTENT, ClaimSnapshot, Content, SNAPSHOT, is_reserved_name, of_claim,
};
use crate::cluster::objects::pages::{CollectError, ListScope, list_scope};
use crate::cluster::objects::untyped::api_kind;
use crate::kinds::names;

/// Returns the snapshot state of each PVC (namespace, name), in the same order. It lists the
/// contents once, and the snapshots once per namespace.
pub async fn of_claims(
    client: &Client,
    claims: &[(String, String)],
) -> Result<Vec<ClaimSnapshot>, CollectError> {
    let contents = match claims {
        [] => None,
        _ => contents(client).await?,
    };
    let Some(contents) = contents else { return Ok(vec![ClaimSnapshot::None; claims.len()]) };
    let contents: Vec<Content> = contents.iter().map(Content::of).collect();
    let mut known: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for (namespace, _) in claims {
        if !known.contains_key(&**namespace) {
            let found = snapshots(client, namespace).await?;
            known.insert(namespace, found.unwrap_or_default());
        }
    }
    let of = |(namespace, claim): &(String, String)| {
        of_claim(namespace, claim, &known[&**namespace], &contents)
    };
    Ok(claims.iter().map(of).collect())
}

pub fn kind(name: &str, plural: &str, namespaced: bool) -> Kind {
    api_kind(API_VERSION, name, plural, namespaced)
}

pub fn content_kind() -> Kind {
    kind(CONTENT, "volumesnapshotcontents", false)
}

pub fn snapshot_kind() -> Kind {
    kind(SNAPSHOT, "volumesnapshots", true)
}

/// Lists the VolumeSnapshotContents, except the operator's own. Returns `None` if the cluster does not
/// serve the API.
pub async fn contents(client: &Client) -> Result<Option<Vec<Value>>, CollectError> {
    let mut all = select(client, content_kind(), None, &not_ours()).await?;
    // A new content does not have the label yet.
    let is_ours = |it: &Value| is_reserved_name(&it["spec"]["volumeSnapshotRef"]["name"]);
    all.iter_mut().for_each(|all| all.retain(|content| !is_ours(content)));
    Ok(all)
}

/// Lists the VolumeSnapshots in a namespace, except the operator's own. Returns `None` if the cluster
/// does not serve the API.
pub async fn snapshots(
    client: &Client,
    namespace: &str,
) -> Result<Option<Vec<Value>>, CollectError> {
    select(client, snapshot_kind(), Some(namespace), &not_ours()).await
}

/// The label selector that leaves out the operator's snapshots. A fleet has tens of thousands.
pub fn not_ours() -> String {
    format!("!{}", names::LABEL_SNAPSHOT_FOR)
}

/// Lists the objects with these labels. Returns `None` if the cluster does not serve the API.
pub async fn select(
    client: &Client,
    kind: Kind,
    namespace: Option<&str>,
    labels: &str,
) -> Result<Option<Vec<Value>>, CollectError> {
    let labels = Some(labels.to_owned()).filter(|labels| !labels.is_empty());
    let scope = ListScope { kind, namespace: namespace.map(str::to_owned), labels };
    where_served(list_scope(client, scope).await)
}

pub(super) fn where_served(
    listed: Result<Vec<Value>, CollectError>,
) -> Result<Option<Vec<Value>>, CollectError> {
    match listed {
        Err(CollectError::List { source, .. }) if is_not_found(&source) => Ok(None),
        listed => listed.map(Some),
    }
}
