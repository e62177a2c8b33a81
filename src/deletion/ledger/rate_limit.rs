//! The ledger of purges: a ConfigMap in the operator's namespace that the guard keeps everybody
//! else from, and that is written by compare and swap.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams};
use kube::{Resource, ResourceExt};
use serde_json::json;

use crate::api::{App, DeletionRequest, Site, TargetKind, Time, names};
use crate::cluster::{
    Context, During, Error, ObjectVersion, Result, count, create_if_absent, patch_if_unchanged,
};
use crate::deletion::facts::purge_ledger::{self, Ledger, RollingFacts};

const ENTRIES: &str = "entries";

fn api(ctx: &Context) -> Api<ConfigMap> {
    Api::namespaced(ctx.client.clone(), names::OPERATOR_NAMESPACE)
}

pub(crate) async fn observe(ctx: &Context, kind: TargetKind, now: Time) -> Result<RollingFacts> {
    let fleet = match kind {
        TargetKind::Site => count::<Site>(&ctx.client).await?,
        TargetKind::App => count::<App>(&ctx.client).await?,
    };
    let doing = format!("read ConfigMap {}", names::LEDGER);
    let ledger = match api(ctx).get_opt(names::LEDGER).await.during(doing)? {
        Some(map) => match map.data.as_ref().and_then(|data| data.get(ENTRIES)) {
            _ if map.meta().deletion_timestamp.is_some() => {
                Ledger::Unreadable(format!("ConfigMap {} is being deleted", names::LEDGER))
            }
            Some(text) => match purge_ledger::read(text) {
                Ok(entries) => Ledger::Read(ObjectVersion::of(&map), entries),
                Err(why) => Ledger::Unreadable(why),
            },
            None => Ledger::Unreadable(format!("ConfigMap {} has no {ENTRIES}", names::LEDGER)),
        },
        // It is there from the first purge on. Where a request tells of one, it was lost.
        None => {
            let requests: Api<DeletionRequest> = Api::all(ctx.client.clone());
            let all = requests.list(&ListParams::default()).await;
            let all = all.during("list every DeletionRequest")?;
            Ledger::Missing(purge_ledger::trace(all.iter(), now))
        }
    };
    Ok(RollingFacts { ledger, fleet })
}

/// Writes the ledger, if it is still the one that was read; none: if there is none yet.
/// A conflict: somebody else has written it since.
pub(crate) async fn write(ctx: &Context, ledger: Option<&ObjectVersion>, text: &str) -> Result<()> {
    match ledger {
        Some(exact) => {
            let patch = json!({ "metadata": {}, "data": { (ENTRIES): text } });
            patch_if_unchanged(&api(ctx), exact, patch).await.map(drop)
        }
        None => {
            let mut map = ConfigMap::default();
            map.metadata.name = Some(names::LEDGER.to_owned());
            map.metadata.namespace = Some(names::OPERATOR_NAMESPACE.to_owned());
            map.data = Some(BTreeMap::from([(ENTRIES.to_owned(), text.to_owned())]));
            if create_if_absent(&api(ctx), &map).await? {
                return Ok(());
            }
            let what = format!("ConfigMap {} was made meanwhile", map.name_any());
            Err(Error::answer("begin the ledger of purges", what))
        }
    }
}
