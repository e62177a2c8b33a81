//! Understands the `KIND/NAME` arguments of kubectl.

use std::collections::BTreeSet;

use anyhow::Result;
use kube::api::{Api, ApiResource};
use kube::{Resource, ResourceExt};

use super::session::{Session, with_advice, with_operation};
use crate::cluster::find_by_id;
use crate::kinds::format::{ID_PREFIX, quoted, site_argument};
use crate::kinds::{
    App, Backup, DeletionPolicy, DeletionRequest, Notifier, Restore, RestoreDrill, Site, TargetKind,
};

/// Returns each kind with the names that select it.
pub fn kinds() -> [(&'static [&'static str], ApiResource); 8] {
    fn of<K: Resource<DynamicType = ()>>() -> ApiResource {
        ApiResource::erase::<K>(&())
    }
    [
        (&["site", "sites"], of::<Site>()),
        (&["app", "apps"], of::<App>()),
        (&["deletionrequest", "deletionrequests", "dreq", "request"], of::<DeletionRequest>()),
        (&["deletionpolicy", "deletionpolicies", "dpol", "policy"], of::<DeletionPolicy>()),
        (&["backup", "backups", "bkp"], of::<Backup>()),
        (&["restore", "restores", "rst"], of::<Restore>()),
        (&["restoredrill", "restoredrills", "drill"], of::<RestoreDrill>()),
        (&["notifier", "notifiers", "ntf"], of::<Notifier>()),
    ]
}

/// Splits `KIND/NAME` if it starts with one of Reprieve's kinds, in any of kubectl's spellings.
pub fn split(text: &str) -> Option<(ApiResource, &str)> {
    let (kind, name) = text.split_once('/')?;
    let kind = kind.to_lowercase();
    let mut all = kinds().into_iter();
    all.find(|(names, _)| names.contains(&kind.trim_end_matches(".reprieve.dev")))
        .map(|(_, it)| (it, name))
}

/// Returns the name in `KIND/NAME` if it is of this kind.
pub fn named<K: Resource<DynamicType = ()>>(text: &str) -> Option<&str> {
    split(text).filter(|(resource, _)| resource.kind == K::kind(&())).map(|(_, name)| name)
}

/// Parses an argument that is `NAME` or `KIND/NAME`.
pub fn name<K: Resource<DynamicType = ()>>(text: &str) -> Result<String> {
    let name = named::<K>(text).unwrap_or(text);
    anyhow::ensure!(!name.contains('/'), "expected NAME or {}/NAME", K::kind(&()).to_lowercase());
    Ok(name.to_owned())
}

/// Removes `id/` or `site/` from an argument that matches no existing Site.
pub fn bare(text: &str) -> &str {
    text.strip_prefix(ID_PREFIX).or(named::<Site>(text)).unwrap_or(text)
}

/// Returns the ID of `id/ID`, `site/NAME` or `app/NAMESPACE/NAME`. Any other text is an ID already. So
/// is such a text if an entity has it as its ID, or if no object has that name.
pub async fn id(session: &Session, kind: TargetKind, text: &str) -> Result<String> {
    let is_bare = !text.contains('/');
    let found = match kind {
        // Most IDs are no name, and a lookup by ID is slow in a large fleet.
        TargetKind::Site if is_bare && site_named(session, text).await?.is_none() => None,
        TargetKind::Site => site(session, text).await?.filter(|_| !is_bare).map(|it| it.spec.id),
        TargetKind::App if is_bare => None,
        TargetKind::App => app_id(session, text).await?,
    };
    Ok(found.unwrap_or_else(|| text.strip_prefix(ID_PREFIX).unwrap_or(text).to_owned()))
}

async fn app_id(session: &Session, text: &str) -> Result<Option<String>> {
    if !with_advice(find_by_id(&session.client, text).await)?.is_empty() {
        return Ok(Some(text.to_owned()));
    }
    let Some((namespace, name)) = named::<App>(text).and_then(|it| it.split_once('/')) else {
        return Ok(None);
    };

    let apps: Api<App> = Api::namespaced(session.client.clone(), namespace);
    Ok(with_operation(apps.get_opt(name).await, &format!("read {text}"))?.map(|it| it.spec.id))
}

async fn site_named(session: &Session, name: &str) -> Result<Option<Site>> {
    if name.is_empty()
        || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    {
        return Ok(None);
    }
    with_operation(session.all::<Site>().get_opt(name).await, "read the Site")
}

/// Finds a Site by its ID or its name, and refuses a word that matches two Sites. Commands that delete
/// accept no bare name.
pub async fn site(session: &Session, text: &str) -> Result<Option<Site>> {
    let mut names = BTreeSet::from([named::<Site>(text).unwrap_or(text).to_owned()]);
    for id in [text].into_iter().chain(text.strip_prefix(ID_PREFIX)) {
        let holders = with_advice(find_by_id(&session.client, id).await)?;
        names.extend(holders.into_iter().find(|it| it.kind == TargetKind::Site).map(|it| it.name));
    }

    let mut sites = vec![];
    for name in &names {
        sites.extend(site_named(session, name).await?);
    }
    // The callers go on with the name of a Site that is gone, which must not select another one.
    if let Some(name) = named::<Site>(text).filter(|_| sites.is_empty()) {
        let holders = with_advice(find_by_id(&session.client, name).await)?;
        anyhow::ensure!(
            holders.is_empty(),
            "no Site has the name {name:?}. For that ID, write {}",
            site_argument(name)
        );
    }
    if sites.len() < 2 {
        return Ok(sites.pop());
    }

    let choices = sites.iter().map(|site| {
        let tenant = quoted(&site.spec.tenant.name, 60);
        format!(
            "\n  site/{} or {} (tenant {tenant})",
            site.name_any(),
            site_argument(&site.spec.id)
        )
    });
    anyhow::bail!(
        "{text:?} matches two Sites. Say which one you mean:{}",
        String::from_iter(choices)
    )
}

/// Like [`site`], but fails if there is none.
pub async fn existing_site(session: &Session, text: &str) -> Result<Site> {
    let missing = || {
        anyhow::anyhow!(
            "no Site has the ID or name {text:?}. To list them, run `kubectl get sites`"
        )
    };
    site(session, text).await?.ok_or_else(missing)
}

/// Returns the ID of an existing Site. Otherwise the operator looks for the text in the backup store.
pub async fn site_id(session: &Session, text: &str) -> Result<String> {
    let text_alone = || bare(text).to_owned();
    Ok(site(session, text).await?.map_or_else(text_alone, |site| site.spec.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_every_spelling_of_the_right_kind() {
        for text in ["one", "dreq/one", "DeletionRequest/one", "deletionrequest.reprieve.dev/one"] {
            assert_eq!(name::<DeletionRequest>(text).unwrap(), "one");
        }
        assert!(name::<DeletionRequest>("site/one").is_err());
    }
}
