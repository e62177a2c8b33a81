//! Passes the failures of the recycle bin and the journal to their Sites, and warns when a policy turns a protection off.

use std::collections::HashMap;
use std::time::Duration;

use kube::Api;

use super::in_force::{Failing, protections, shortfall};
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::{Context, During, EventRecord, Loop, Result, Shutdown, repeat};
use crate::fleet::Fleet;
use crate::journal::record::flush;
use crate::kinds::{DeletionPolicy, DeletionPolicySpec, Reason};
use crate::recycle_bin::retain;

const TICK: Duration = Duration::from_secs(1);

struct Monitor {
    ctx: Context,
    fleet: Fleet,
    /// The protections that each policy had at the last pass.
    turned_on: HashMap<String, Vec<&'static str>>,
}

pub async fn run(ctx: Context, fleet: Fleet, down: Shutdown) {
    repeat(ctx.clone(), Monitor { ctx, fleet, turned_on: HashMap::new() }, down).await;
}

impl Loop for Monitor {
    const NAME: &str = "protection";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        self.update_sites();
        self.check_policies().await?;
        Ok(TICK)
    }
}

impl Monitor {
    fn failing_by_site(&self) -> HashMap<String, Failing> {
        let failures = self.ctx.failures();
        let rows = self.fleet.rows();
        let mut all: HashMap<String, Failing> = HashMap::new();

        for name in failures.attempts(retain::NAME).keys() {
            if let Some(cause) = failures.lasting(retain::NAME, name)
                && let Some(volume) = rows.volumes.get(name)
                && let Some((namespace, _)) = volume.claim.as_deref().map(split_claim)
                && let Some(site) = rows.namespaces.get(namespace).and_then(|it| it.site.clone())
            {
                all.entry(site).or_default().volumes.push((volume.clone(), cause));
            }
        }
        for site in
            failures.attempts(flush::NAME).keys().filter(|name| rows.sites.get(name).is_some())
        {
            all.entry(site.clone()).or_default().journal = failures.lasting(flush::NAME, site);
        }
        all
    }

    fn update_sites(&self) {
        let all = self.failing_by_site().into_iter();
        let new: HashMap<_, _> =
            all.filter_map(|(site, failing)| Some((site, shortfall(&failing)?))).collect();
        let old = std::mem::replace(&mut self.fleet.rows().unprotected, new.clone());

        for site in old.keys().chain(new.keys()).filter(|site| old.get(*site) != new.get(*site)) {
            self.fleet.requeue_site(site);
        }
    }

    async fn check_policies(&mut self) -> Result<()> {
        let current: HashMap<_, _> = (self.fleet.rows().policies_in_force())
            .map(|(name, spec)| (name.to_owned(), protections(name, spec)))
            .collect();

        for (name, before) in &self.turned_on {
            let mut off = before.clone();
            off.retain(|setting| !current.get(name).is_some_and(|now| now.contains(setting)));
            if !off.is_empty() {
                self.warn(name, &off).await?;
            }
        }
        self.turned_on = current;
        Ok(())
    }

    async fn warn(&self, name: &str, settings: &[&str]) -> Result<()> {
        let api = Api::<DeletionPolicy>::all(self.ctx.client.clone());
        let live = api.get_metadata_opt(name).await.during("read the DeletionPolicy")?;
        let mut policy = DeletionPolicy::new(name, DeletionPolicySpec::built_in());
        policy.metadata.uid = live.and_then(|it| it.metadata.uid);

        let note = format!("DeletionPolicy {name} no longer turns on {}", settings.join(", "));
        self.ctx
            .record_event(&policy, &EventRecord::warning(Reason::ProtectionTurnedOff, note))
            .await;
        Ok(())
    }
}
