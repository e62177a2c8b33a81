//! Applies the adoption rules of the DeletionPolicies whenever a namespace or a rule changes.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::contact_updates::ContactUpdates;
use super::decide::{Step, decide, is_settled, joined};
use super::plan::{Candidate, Known, Rules};
use super::{act, observe};
use crate::cluster::{
    Context, During, Error, EventRecord, Loop, ObjectVersion, Result, Shutdown, patch_if_unchanged,
    repeat,
};
use crate::fleet::Fleet;
use crate::kinds::{Reason, Site, names};
use crate::store::Store;
use crate::store::former_sites::FormerSites;

const NAME: &str = "adoption";
const TICK: Duration = Duration::from_secs(1);
/// A refused namespace is checked again after this long, because its cause may not be watched.
const RETRY: Duration = Duration::from_secs(10);
const MAX_IN_FLIGHT: usize = 8;
const OPERATION: &str = "adopt the namespace";

struct Adopter {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    /// The rules and the number of namespace events at the last pass.
    applied: (Vec<Rules>, u64),
    last_pass: Instant,
    /// It is read once. A later release annotates its namespaces.
    former: Option<FormerSites>,
    /// The last event of each namespace that is not adopted, by its UID.
    reported: HashMap<String, String>,
}

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let contacts = ContactUpdates::new(ctx.clone(), fleet.clone());
    let adopter = Adopter {
        ctx: ctx.clone(),
        store,
        fleet,
        applied: Default::default(),
        last_pass: Instant::now(),
        former: None,
        reported: HashMap::new(),
    };
    tokio::join!(repeat(ctx.clone(), adopter, down.clone()), repeat(ctx, contacts, down));
}

impl Loop for Adopter {
    const NAME: &str = NAME;

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        let events = self.fleet.rows().namespace_events;
        let wanted = (observe::rules(&self.fleet), events);
        let is_retry_due = self.ctx.failures().count(NAME) > 0 && self.last_pass.elapsed() >= RETRY;
        if wanted == self.applied && !is_retry_due {
            return Ok(TICK);
        }

        let started = Instant::now();
        let mut matched = HashSet::new();
        let mut needs_repeat = false;
        for rules in &wanted.0 {
            // An invalid selector must not stop the other rules.
            let error = self.apply(rules, &mut matched).await.err();
            let subject = format!("the selector {} of {}", rules.rule.selector, rules.policy);
            self.ctx.failures().record(NAME, &subject, error.as_ref());
            needs_repeat |= error.is_some_and(|it| it.is_conflict());
        }

        self.ctx.failures().retain(NAME, |_, attempt| attempt >= started);
        self.reported.retain(|uid, _| matched.contains(uid));
        self.last_pass = Instant::now();
        self.applied = if needs_repeat { Default::default() } else { wanted };
        Ok(TICK)
    }
}

impl Adopter {
    /// Lets the API server leave out the namespaces of Sites, unless one has lost its Site.
    fn selector(&self, rules: &Rules) -> String {
        let rows = self.fleet.rows();
        let living = rows.namespaces.iter().filter(|(_, row)| !row.terminating);
        let mut owners = living.filter_map(|(_, row)| row.site.as_ref());
        match owners.all(|site| rows.sites.get(site).is_some()) {
            true => format!("{},!{}", rules.rule.selector, names::LABEL_SITE),
            false => rules.rule.selector.clone(),
        }
    }

    fn known(&self) -> Known {
        let rows = self.fleet.rows();
        let sites = rows.sites.iter().map(|(name, row)| (name.clone(), row.namespaces.clone()));
        let ids = rows.ids().map(|(id, holder)| (id.clone(), holder.describe()));
        let owned = rows.sites.iter().flat_map(|(_, row)| &row.recorded);
        let owned = owned.map(|it| (it.name.clone(), it.uid.clone())).collect();
        Known { owned, sites: sites.collect(), ids: ids.collect(), ..Known::default() }
    }

    /// `matched` has the UIDs of the namespaces that an earlier rule has handled.
    async fn apply(&mut self, rules: &Rules, matched: &mut HashSet<String>) -> Result<()> {
        let client = &self.ctx.client;
        let mut candidates = observe::candidates(client, &self.selector(rules)).await?;
        if candidates.is_empty() {
            return Ok(());
        }

        let mut known = self.known();
        candidates.retain(|it| !is_settled(it, &known) && matched.insert(it.uid.clone()));
        known.others =
            observe::foreign_label_values(client, rules.rule.site_label.as_deref(), &candidates)
                .await?;
        let former = match &mut self.former {
            Some(former) => former,
            missing => {
                let read = self.store.former_sites(known.ids.keys().cloned().collect()).await;
                missing.insert(read.map_err(|error| Error::other("look up former Sites", error))?)
            }
        };

        let steps = decide(rules, candidates, &known, former);
        let this = &*self;
        let outcomes: Vec<_> = stream::iter(steps)
            .map(|(step, members)| async move { (this.act(rules, step, &members).await, members) })
            .buffer_unordered(MAX_IN_FLIGHT)
            .collect()
            .await;

        let mut result = Ok(());
        for (outcome, members) in outcomes {
            match outcome {
                Err(error) if error.is_conflict() => result = Err(error),
                outcome => self.report(&members, outcome).await,
            }
        }
        result
    }

    /// Returns the event for the namespaces.
    async fn act(&self, rules: &Rules, step: Step, members: &[Candidate]) -> Result<EventRecord> {
        let site = match step {
            Step::Create(site) => self.create(rules, &site, members).await?,
            Step::Join(name) => self.join(rules, &name, members).await?,
            Step::Refuse(why) => return Err(Error::other(OPERATION, why)),
            Step::Skip => {
                let note = "it was released; to take it back, adopt it without --auto";
                return Ok(EventRecord::normal(Reason::NamespaceNotAdoptable, note));
            }
        };
        let note = format!(
            "a rule of DeletionPolicy {} added it to Site {}",
            rules.policy,
            site.name_any()
        );
        Ok(EventRecord::normal(Reason::Adopted, note))
    }

    async fn create(&self, rules: &Rules, site: &Site, members: &[Candidate]) -> Result<Site> {
        let id = &site.spec.id;
        let was_used =
            self.store.knows_id(id).await.map_err(|error| Error::other(OPERATION, error))?;
        if was_used || !self.fleet.rows().holders(id).is_empty() {
            let why = format!(
                "another Site or App has or had the ID {id}; adopt the namespace with a new ID \
                 (--id-from), or restore that Site. If that tenant was purged, remove it from Git and delete the namespace"
            );
            return Err(Error::other(OPERATION, why));
        }
        act::create(&self.ctx.client, site, members, Some(&rules.policy)).await
    }

    async fn join(&self, rules: &Rules, name: &str, members: &[Candidate]) -> Result<Site> {
        let api = Api::<Site>::all(self.ctx.client.clone());
        let site = api.get(name).await.during(format!("read Site {name}"))?;
        let namespaces =
            joined(rules, &site, members).map_err(|why| Error::other(OPERATION, why))?;

        act::opt_in(&self.ctx.client, name, members, Some(&rules.policy)).await?;
        let patch = json!({ "spec": { "namespaces": namespaces } });
        patch_if_unchanged(&api, &ObjectVersion::of(&site), patch).await
    }

    async fn report(&mut self, members: &[Candidate], outcome: Result<EventRecord>) {
        let event = match &outcome {
            Ok(event) => event,
            Err(error) => &EventRecord::warning(Reason::NamespaceNotAdoptable, error.to_string()),
        };

        for namespace in members {
            self.ctx.failures().record(NAME, &namespace.name, outcome.as_ref().err());
            let before = self.reported.insert(namespace.uid.clone(), event.note.clone());
            if before.as_ref() != Some(&event.note) {
                let reference = ObjectReference {
                    api_version: Some("v1".into()),
                    kind: Some("Namespace".into()),
                    name: Some(namespace.name.clone()),
                    uid: Some(namespace.uid.clone()),
                    ..Default::default()
                };
                self.ctx.record_event_of(&reference, event).await;
            }
        }
    }
}
