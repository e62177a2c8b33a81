//! Keeps the contacts of Sites current while an adoption rule has `contactsFrom`.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::plan::{Candidate, Rules};
use super::{contacts, observe};
use crate::cluster::{Context, EventRecord, Loop, ObjectVersion, Result, patch_if_unchanged};
use crate::fleet::Fleet;
use crate::kinds::{Reason, Site, names};

const TICK: Duration = Duration::from_secs(2);
/// A pass lists the namespaces, so the pause after it is this many times as long.
const PAUSE_FACTOR: u32 = 20;
/// A change to a Site, such as the end of a hold, is noticed after this long.
const MAX_AGE: Duration = Duration::from_secs(300);

pub struct ContactUpdates {
    ctx: Context,
    fleet: Fleet,
    /// The rules and the number of namespace events at the last complete pass.
    applied: (Vec<Rules>, u64),
    last_pass: Instant,
    /// The annotations' problems that have an event.
    reported: HashSet<String>,
}

impl Loop for ContactUpdates {
    const NAME: &str = "contacts";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        let events = self.fleet.rows().namespace_events;
        let wanted = (observe::rules(&self.fleet), events);
        if wanted == self.applied && self.last_pass.elapsed() < MAX_AGE {
            return Ok(TICK);
        }

        self.last_pass = Instant::now();
        self.applied = Default::default();
        let mut problems = HashSet::new();
        let mut result = Ok(());
        for (site, outcome) in self.changes(&wanted.0).await? {
            let Err(why) = outcome else {
                result = result.and(self.write(&site).await);
                continue;
            };
            if !self.reported.contains(&why) {
                let note = format!("its contacts were not updated, because {why}");
                self.ctx
                    .record_event(&site, &EventRecord::warning(Reason::InvalidContact, note))
                    .await;
            }
            problems.insert(why);
        }

        self.reported = problems;
        match result {
            Ok(()) => self.applied = wanted,
            Err(error) if error.is_conflict() => {}
            Err(error) => return Err(error),
        }
        Ok((self.last_pass.elapsed() * PAUSE_FACTOR).clamp(TICK, MAX_AGE))
    }
}

impl ContactUpdates {
    pub fn new(ctx: Context, fleet: Fleet) -> Self {
        Self {
            ctx,
            fleet,
            applied: Default::default(),
            last_pass: Instant::now(),
            reported: HashSet::new(),
        }
    }

    /// Returns the Sites with new contacts, and those whose annotation is unusable. The first rule that matches applies.
    async fn changes(&self, rules: &[Rules]) -> Result<Vec<(Site, Result<(), String>)>> {
        let mut changes = vec![];
        let mut handled = HashSet::new();
        for Rules { rule, policy } in rules {
            let Some(key) = &rule.contacts_from else { continue };
            let matching = self.namespaces_by_site(&rule.selector, key).await?;
            let mut members = self.namespaces_by_site(names::LABEL_SITE, key).await?;

            for cached in self.fleet.sites() {
                if let Ok(site) = &cached.0
                    && matching.contains_key(&site.name_any())
                    && let Some(namespaces) = members.remove(&site.name_any())
                    && site.spec.policy_ref.name == *policy
                    && handled.insert(site.name_any())
                    && is_intact(site, &namespaces)
                {
                    let mut site = site.clone();
                    match contacts::take_over(&mut site, key, &namespaces) {
                        Ok(false) => {}
                        outcome => changes.push((site, outcome.map(drop))),
                    }
                }
            }
        }
        Ok(changes)
    }

    async fn namespaces_by_site(
        &self,
        selector: &str,
        key: &str,
    ) -> Result<HashMap<String, Vec<Candidate>>> {
        let mut all = HashMap::<_, Vec<_>>::new();
        for mut namespace in observe::candidates(&self.ctx.client, selector).await? {
            namespace.annotations.retain(|name, _| name == key);
            if let Some(site) = std::mem::take(&mut namespace.labels).remove(names::LABEL_SITE) {
                all.entry(site).or_default().push(namespace);
            }
        }
        Ok(all)
    }

    async fn write(&self, site: &Site) -> Result<()> {
        let key = names::ANNOTATION_ADOPTED_CONTACTS;
        let patch = json!({
            "metadata": { "annotations": { key: site.annotations().get(key) } },
            "spec": { "tenant": { "contacts": json!(site.spec.tenant)["contacts"] } },
        });
        let api = Api::<Site>::all(self.ctx.client.clone());
        patch_if_unchanged(&api, &ObjectVersion::of(site), patch).await.map(drop)
    }
}

/// A Site must keep all its contacts while it lacks a namespace, or is being deleted or restored.
fn is_intact(site: &Site, namespaces: &[Candidate]) -> bool {
    let exists = |name: &String| namespaces.iter().any(|it| it.name == *name && !it.terminating);
    site.status.as_ref().is_none_or(|it| it.deletion.is_none())
        && !site.annotations().contains_key(names::ANNOTATION_RESTORE)
        && site.namespace_names().iter().all(exists)
}
