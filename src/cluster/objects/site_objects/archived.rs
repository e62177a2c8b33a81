//! Whether a site still is what an archive of it holds: by its metadata alone, where nothing was written since.

use std::collections::HashMap;

use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::Value;

use super::changes::{AT_ONCE, READ_AGAIN, read_again};
use super::collected::Collected;
use super::survey::{Checksum, Survey};
use super::versions::{Glimpse, Look, look, note, version_of};
use super::walk::{a_key, get_namespace, in_order};
use crate::api::ReadVersions;
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::exclusions::{comes_and_goes, has_idle_status, is_derived};
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{CollectError, Lists};

/// The objects of an archive, as far as it takes to know them again.
#[derive(Default)]
pub struct Archived {
    objects: HashMap<ObjectKey, Known>,
    /// Of each list, by the key of its objects without a name.
    checksums: HashMap<ObjectKey, Checksum>,
    /// An object does not say which version it was: of an older format, or of an API that counts none.
    unversioned: bool,
}

struct Known {
    version: String,
    /// Of an object that is the same for a restore whatever its status says.
    content: Option<Box<Collected>>,
}

/// Its digest stands for its body.
fn content(object: Collected) -> Box<Collected> {
    Box::new(Collected { form: Value::Null, ..object })
}

fn list_of(key: &ObjectKey) -> ObjectKey {
    ObjectKey { name: String::new(), ..key.clone() }
}

impl Archived {
    pub fn add(&mut self, key: &ObjectKey, live: Option<&JsonText>) {
        let live = live.and_then(JsonText::read::<Value>);
        let Some(live) = live.filter(|live| live["metadata"]["resourceVersion"].is_string()) else {
            self.unversioned = true;
            return;
        };
        if comes_and_goes(&live) {
            return;
        }
        let version = version_of(&live);
        let sum = self.checksums.entry(list_of(key)).or_default();
        *sum = *sum + Checksum::of(&key.to_string(), &version, is_derived(&live));
        let idle = Some(live).filter(|_| has_idle_status(&key.group, &key.kind));
        let content = idle.and_then(|live| Collected::of(live).ok()).map(content);
        self.objects.insert(key.clone(), Known { version, content });
    }

    /// Between which resourceVersions the site was seen to be as in the archive. None: it is not, or nobody can
    /// tell. What a survey has seen so is not looked at again.
    pub async fn still_holds(
        mut self,
        lists: &Lists,
        survey: Option<&Survey>,
        kinds: &Kinds,
        site: &Value,
        namespaces: &[String],
    ) -> Result<Option<ReadVersions>, CollectError> {
        if self.unversioned || !self.is_same_around(lists, site, namespaces).await? {
            return Ok(None);
        }
        let site = site["metadata"]["name"].as_str().unwrap_or_default();
        let (mut open, mut versions) = (in_order(kinds, site, namespaces), ReadVersions::default());
        if let Some(survey) = survey {
            versions.clone_from(&survey.versions);
            open.retain(|listed| {
                let list = a_key(&listed.kind, listed.namespace.as_deref());
                let archived = self.checksums.get(&list).copied().unwrap_or_default();
                let is_same = survey.checksum(listed, site) == Some(archived);
                if is_same {
                    self.checksums.remove(&list);
                }
                !is_same
            });
            self.objects.retain(|key, _| self.checksums.contains_key(&list_of(key)));
        }
        let mut again = vec![];
        let mut looks =
            stream::iter(open).map(|listed| look(lists.clone(), listed)).buffered(AT_ONCE);
        while let Some(Look { listed, versions: pages, found }) = looks.try_next().await? {
            pages.iter().for_each(|version| note(&mut versions, &listed, version));
            for Glimpse { key, version, .. } in found.into_iter().filter(|it| !it.comes_and_goes) {
                match self.objects.remove(&key) {
                    Some(known) if known.version == version => {}
                    Some(Known { content: Some(before), .. }) if again.len() < READ_AGAIN => {
                        again.push((listed.clone(), before));
                    }
                    _ => return Ok(None),
                }
            }
        }
        // What is left is not there any more.
        if !self.objects.is_empty() {
            return Ok(None);
        }
        for (listed, before) in again {
            let now = read_again(lists.client(), &listed, &before.key).await?;
            if now.map(content) != Some(before) {
                return Ok(None);
            }
        }
        Ok(Some(versions))
    }

    /// Whether the Site and its namespaces are those of the archive, and stay.
    async fn is_same_around(
        &mut self,
        lists: &Lists,
        site: &Value,
        namespaces: &[String],
    ) -> Result<bool, CollectError> {
        let mut around = vec![site.clone()];
        for name in namespaces {
            around.push(get_namespace(lists.client(), name).await?);
        }
        for live in around {
            let is_going = !live["metadata"]["deletionTimestamp"].is_null();
            let now = content(Collected::of(live)?);
            if is_going || self.objects.remove(&now.key).and_then(|it| it.content) != Some(now) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
