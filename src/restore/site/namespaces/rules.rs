//! Asks the adoption rules whose tenant an existing namespace is.

use kube::{Api, ResourceExt as _};

use crate::adoption::observe::candidates;
use crate::adoption::plan::{Known, common_value, site_name};
use crate::kinds::{AdoptionRule, DeletionPolicy, Reason, Site};
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::RestoreContext;

/// Returns the rules of a Site's policy, which a new cluster may have only in the store.
pub async fn of_site(
    context: &RestoreContext,
    site: &Site,
) -> Result<Vec<AdoptionRule>, Interrupted> {
    let name = &site.spec.policy_ref.name;
    if let Some(live) =
        Api::<DeletionPolicy>::all(context.cluster.client.clone()).get_opt(name).await?
    {
        return Ok(live.spec.adoption);
    }

    let stored = context.store.last_policy(name).await;
    let stored = stored.map_err(|error| Interrupted::waiting(Reason::StoreUnavailable, error))?;
    Ok(stored.map(|it| it.spec.adoption).unwrap_or_default())
}

/// Returns the labels whose value may name the tenant, because a rule selects by them.
pub fn tenant_labels(rules: &[AdoptionRule]) -> Vec<&str> {
    let terms = rules.iter().flat_map(|it| it.selector.split(','));
    terms.filter_map(|term| term.trim().split([' ', '=', '!']).next()).collect()
}

/// Whether the first rule that selects the namespace gives it the Site's name and ID.
pub async fn maps_to(
    context: &RestoreContext,
    site: &Site,
    namespace: &str,
) -> Result<bool, Interrupted> {
    for rule in of_site(context, site).await? {
        let selector = format!("{},kubernetes.io/metadata.name={namespace}", rule.selector);
        let found = match candidates(&context.cluster.client, &selector).await {
            Err(error) if error.status().is_some_and(|it| it.code == 400) => continue,
            found => found?,
        };
        let Some(candidate) = found.first() else { continue };

        let name = site_name(&rule, candidate, &Known::default());
        let id = common_value(rule.id_from.as_deref(), &found, "id");
        return Ok(name == Ok(site.name_any())
            && id.is_ok_and(|id| id.unwrap_or(site.name_any()) == site.spec.id));
    }
    Ok(false)
}
