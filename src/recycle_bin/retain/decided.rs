//! Lists on each namespace the PVCs whose volumes the recycle bin has retained, or has left out on purpose.
//!
//! The guard keeps any other bound PVC from disappearing, so that a volume cannot die before the operator has seen it.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use serde_json::json;

use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::fleet::Fleet;
use crate::fleet::index::Rows;
use crate::hold::fence::touch;
use crate::kinds::names::{ANNOTATION_DECIDED_CLAIMS, short_uid};

/// How long the API servers may need to see a changed namespace.
const CACHE_DELAY: Duration = Duration::from_secs(1);

pub struct Update {
    pub namespace: String,
    uid: String,
    /// The new annotation. A namespace without a Site has none.
    list: Option<String>,
    /// The PVCs whose deletion has waited for it.
    waiting: Vec<String>,
}

/// Finds the namespaces that lack a PVC. A deleted PVC alone causes no write.
pub fn updates(fleet: &Fleet, is_decided: impl Fn(&Rows, &Volume) -> bool) -> Vec<Update> {
    let rows = fleet.rows();
    let mut bound = BTreeMap::<&str, Vec<_>>::new();
    for (_, volume) in rows.volumes.iter().filter(|(_, it)| it.is_bound) {
        let Some((claim, uid)) = volume.claim.as_ref().zip(volume.claim_uid.as_ref()) else {
            continue;
        };
        if rows.pvcs.get(claim).is_some_and(|it| it.uid == *uid) {
            bound.entry(split_claim(claim).0).or_default().push((claim, short_uid(uid), volume));
        }
    }

    let mut all = vec![];
    for (namespace, row) in rows.namespaces.iter() {
        let update = |list, waiting| Update {
            namespace: namespace.clone(),
            uid: row.uid.clone(),
            list,
            waiting,
        };
        if row.site.is_none() {
            all.extend(row.decided_claims.is_some().then(|| update(None, vec![])));
            continue;
        }

        let listed: HashSet<_> = row.decided_claims.iter().flat_map(|it| it.split(' ')).collect();
        let claims = || bound.get(namespace.as_str()).into_iter().flatten();
        let new = Vec::from_iter(
            claims().filter(|(_, uid, volume)| !listed.contains(uid) && is_decided(&rows, volume)),
        );
        if new.is_empty() {
            continue;
        }

        let kept = claims().filter(|(_, uid, _)| listed.contains(uid)).chain(new.iter().copied());
        let list = Vec::from_iter(BTreeSet::from_iter(kept.map(|it| it.1))).join(" ");
        let waiting = new.iter().map(|it| it.0).filter(|it| rows.terminating.get(it).is_some());
        all.push(update(Some(list), waiting.cloned().collect()));
    }
    all
}

pub async fn write(ctx: &Context, update: &Update) -> Result<()> {
    let metadata = json!({ "name": update.namespace, "uid": update.uid });
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
    let patch =
        json!({ "metadata": { "annotations": { (ANNOTATION_DECIDED_CLAIMS): update.list } } });
    match untyped::patch(&ctx.client, &namespace, patch).await {
        Err(error) if error.status().is_some_and(|it| it.code == 404) => return Ok(()),
        written => drop(written?),
    }

    // The controller that removes their finalizer may have backed off for minutes.
    if !update.waiting.is_empty() {
        tokio::time::sleep(CACHE_DELAY).await;
    }
    for claim in &update.waiting {
        touch(ctx, &ObjectKey::of_claim(claim)).await?;
    }
    Ok(())
}
