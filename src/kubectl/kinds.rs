//! Understands the `KIND/NAME` arguments of kubectl.

use anyhow::Result;
use kube::Resource;
use kube::api::{Api, ApiResource};

use super::session::{Session, with_advice, with_operation};
use crate::cluster::find_by_id;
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

/// Returns the ID of `site/NAME` or `app/NAMESPACE/NAME`. Any other text is an ID already. So is such a
/// text if an entity has it as its ID, or if no object has that name.
pub async fn id(session: &Session, kind: TargetKind, text: &str) -> Result<String> {
    let name = if kind == TargetKind::Site { named::<Site>(text) } else { named::<App>(text) };
    let Some(name) = name else { return Ok(text.to_owned()) };
    if !with_advice(find_by_id(&session.client, text).await)?.is_empty() {
        return Ok(text.to_owned());
    }
    let found = match (kind, name.split_once('/')) {
        (TargetKind::Site, None) => {
            session.all::<Site>().get_opt(name).await.map(|it| it.map(|it| it.spec.id))
        }
        (TargetKind::App, Some((namespace, name))) => {
            let apps: Api<App> = Api::namespaced(session.client.clone(), namespace);
            apps.get_opt(name).await.map(|it| it.map(|it| it.spec.id))
        }
        _ => Ok(None),
    };
    Ok(with_operation(found, &format!("read {text}"))?.unwrap_or_else(|| text.to_owned()))
}

/// Finds a Site by its ID, or else by its name. Commands that delete accept no bare name.
pub async fn site(session: &Session, text: &str) -> Result<Option<Site>> {
    let holders = with_advice(find_by_id(&session.client, text).await)?;
    let holder = holders.into_iter().find(|holder| holder.kind == TargetKind::Site);
    let name = holder.map_or_else(|| named::<Site>(text).unwrap_or(text).to_owned(), |it| it.name);
    if name.is_empty()
        || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    {
        return Ok(None);
    }
    with_operation(session.all::<Site>().get_opt(&name).await, "read the Site")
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
    let text_alone = || named::<Site>(text).unwrap_or(text).to_owned();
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
