//! Reads and writes the rolling limit's ledger, a ConfigMap in the operator's namespace. The guard
//! denies changes by other users, and writes use compare-and-swap.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

use crate::cluster::{
    Context, During, Error, ObjectVersion, Result, count, create_if_absent, patch_if_unchanged,
};
use crate::deletion::facts::purge_ledger::{self, Ledger, RollingFacts};
use crate::kinds::{App, DeletionRequest, Site, TargetKind, Time, names};

const ENTRIES: &str = "entries";

fn api(client: &Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), names::OPERATOR_NAMESPACE)
}

pub(crate) async fn observe(client: &Client, kind: TargetKind, now: Time) -> Result<RollingFacts> {
    let fleet = match kind {
        TargetKind::Site => count::<Site>(client).await?,
        TargetKind::App => count::<App>(client).await?,
    };
    let operation = format!("read ConfigMap {}", names::LEDGER);
    let ledger = match api(client).get_opt(names::LEDGER).await.during(operation)? {
        Some(map) => match map.data.as_ref().and_then(|data| data.get(ENTRIES)) {
            _ if map.meta().deletion_timestamp.is_some() => {
                Ledger::Unreadable(format!("ConfigMap {} is being deleted", names::LEDGER))
            }
            Some(text) => match purge_ledger::read(text) {
                Ok(entries) => Ledger::Read(ObjectVersion::of(&map), entries),
                Err(why) => Ledger::Unreadable(why),
            },
            None => Ledger::Unreadable(format!("ConfigMap {} has no key {ENTRIES}", names::LEDGER)),
        },
        // The first purge creates the ledger. If a request records a purge, the ledger was lost.
        None => {
            let requests: Api<DeletionRequest> = Api::all(client.clone());
            let all = requests.list(&ListParams::default()).await;
            let all = all.during("list DeletionRequests")?;
            Ledger::Missing(purge_ledger::trace(all.iter(), now))
        }
    };
    Ok(RollingFacts { ledger, fleet })
}

/// Writes the ledger if it is unchanged since it was read, or creates it if `ledger` is `None`.
/// Fails if another writer was faster.
pub(crate) async fn write(ctx: &Context, ledger: Option<&ObjectVersion>, text: &str) -> Result<()> {
    match ledger {
        Some(precondition) => {
            let patch = json!({ "metadata": {}, "data": { (ENTRIES): text } });
            patch_if_unchanged(&api(&ctx.client), precondition, patch).await.map(drop)
        }
        None => {
            let mut map = ConfigMap::default();
            map.metadata.name = Some(names::LEDGER.to_owned());
            map.metadata.namespace = Some(names::OPERATOR_NAMESPACE.to_owned());
            map.data = Some(BTreeMap::from([(ENTRIES.to_owned(), text.to_owned())]));
            if create_if_absent(&api(&ctx.client), &map).await? {
                return Ok(());
            }
            let what = format!("ConfigMap {} was created concurrently", map.name_any());
            Err(Error::other("create the rolling limit's ledger", what))
        }
    }
}
