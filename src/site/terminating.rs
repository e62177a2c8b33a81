//! Finds the PVCs of a Site that are stuck in deletion. Their data would be destroyed as soon as their Pods
//! stop.

use super::facts::{Facts, TerminatingClaim};
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::fleet::Fleet;
use crate::hold::volumes::{bound_to, retain};
use crate::kinds::Time;

pub async fn observe(ctx: &Context, fleet: &Fleet, facts: &Facts) -> Result<Vec<TerminatingClaim>> {
    let (spec, name) = (&facts.site.spec, facts.site.metadata.name.clone().unwrap_or_default());
    let is_own = |claim: &&String| {
        let namespace = facts.namespaces.iter().find(|it| it.name == split_claim(claim).0);
        let live = namespace.and_then(|it| it.live.as_ref());
        live.is_some_and(|it| !it.terminating && it.site.as_ref() == Some(&name))
            && !spec.is_scratch(claim)
    };
    let mut claims: Vec<String> =
        fleet.rows().terminating.iter().map(|(claim, _)| claim).filter(is_own).cloned().collect();
    claims.sort();
    let namespaces = claims.iter().map(|claim| split_claim(claim).0.to_owned()).collect();
    if claims.is_empty() {
        return Ok(vec![]);
    }
    let (users, mut all) = (ClaimUsers::read(&ctx.client, &namespaces).await?, vec![]);
    for claim in claims {
        let (namespace, short) = split_claim(&claim);
        let live =
            untyped::get(&ctx.client, "PersistentVolumeClaim", Some(namespace), short).await?;
        let Some(live) = live.filter(|live| !is_derived(live)) else { continue };
        let since = serde_json::from_value::<Time>(live["metadata"]["deletionTimestamp"].clone());
        let (Ok(since), Some(volume)) = (since, bound_to(ctx, &live).await?) else { continue };
        let is_in_use = users.active(&claim).any(|user| user.deleted.is_none());
        all.push(TerminatingClaim {
            volume: volume["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
            since,
            is_in_use,
            retain: retain(&volume, &live, &name, &spec.id),
            claim,
        });
    }
    Ok(all)
}
