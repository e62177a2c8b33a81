//! Asks the policies' Alertmanagers which tenants have a critical alert.

use std::collections::HashMap;
use std::time::Duration;

use kube::ResourceExt;

use crate::alerts::facts::{Alert, AlertResponse, sources};
use crate::alerts::matchers;
use crate::alerts::query::Sources;
use crate::cluster::{Context, Loop, Result};
use crate::fleet::Fleet;
use crate::kinds::format::{MAX_NAME_BYTES, displayed};
use crate::kinds::{Alerts, Site, TenantAlert};

const INTERVAL: Duration = Duration::from_secs(10);

pub struct AlertReader {
    ctx: Context,
    fleet: Fleet,
    sources: Sources,
}

/// The alerts that count as evidence, by the label `site` or `namespace` and its value.
type Firing<'a> = HashMap<(&'static str, &'a str), &'a Alert>;

/// An invalid scope selects nothing, because an alert of another cluster must not count.
fn firing<'a>(settings: &Alerts, all: &'a [Alert]) -> Firing<'a> {
    let scope: Result<Vec<_>, _> = settings.scope.iter().map(|it| matchers::parse(it)).collect();
    let Ok(scope) = scope.map(|it| it.concat()) else { return Firing::new() };
    let counts = |alert: &&Alert| {
        alert.labels.get("severity").is_some_and(|it| it == "critical")
            && !alert.is_ours()
            && settings.ignore.iter().all(|it| it != alert.name())
            && scope.iter().all(|it| it.matches(&alert.labels))
    };

    // The oldest alert is inserted last, and so stays.
    let mut counted = Vec::from_iter(all.iter().filter(counts));
    counted.sort_by_key(|it| std::cmp::Reverse((it.started, it.name())));
    let keys = |alert: &'a Alert| {
        let key = move |label| Some(((label, alert.labels.get(label)?.as_str()), alert));
        ["site", "namespace"].into_iter().filter_map(key)
    };
    counted.into_iter().flat_map(keys).collect()
}

fn alert_for(site: &Site, firing: &Firing<'_>) -> Option<TenantAlert> {
    let name = site.name_any();
    let namespaces = site.namespace_names();
    let keys = [("site", name.as_str()), ("site", &site.spec.id)]
        .into_iter()
        .chain(namespaces.iter().map(|it| ("namespace", it.as_str())));

    let oldest = keys.filter_map(|key| firing.get(&key).copied()).min_by_key(|it| it.started)?;
    Some(TenantAlert { name: displayed(oldest.name(), MAX_NAME_BYTES), start_time: oldest.started })
}

impl AlertReader {
    pub fn new(ctx: Context, fleet: Fleet) -> Self {
        Self { ctx, fleet, sources: Sources::default() }
    }
}

impl Loop for AlertReader {
    const NAME: &str = "health-alerts";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        let policies: HashMap<String, Alerts> = self
            .fleet
            .rows()
            .policies_in_force()
            .filter_map(|(name, spec)| Some((name.to_owned(), spec.alerts.clone()?)))
            .collect();
        let wanted = sources(policies.values().map(Some));
        let responses = self.sources.query_all(&self.ctx, wanted, Duration::ZERO).await;

        let answer = |settings: &Alerts| {
            let (_, response) = responses.iter().find(|it| it.0 == settings.alertmanager)?;
            let AlertResponse::Alerts { all, .. } = &**response else { return None };
            Some(firing(settings, all))
        };
        let answers: HashMap<_, _> = policies.iter().map(|(name, it)| (name, answer(it))).collect();

        let mut found = HashMap::new();
        for site in self.fleet.sites().iter().flat_map(|it| &it.0) {
            let alert = match answers.get(&site.spec.policy_ref.name) {
                None => None,
                Some(Some(firing)) => alert_for(site, firing),
                // A silent Alertmanager ends no outage.
                Some(None) => site.serving().and_then(|it| it.alert.clone()),
            };
            found.extend(alert.map(|it| (site.name_any(), it)));
        }
        *self.ctx.tenants.alerts.lock() = Some(found);
        Ok(INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::restore::database_fixtures::at;

    #[test]
    fn only_a_critical_alert_of_others_for_the_tenant_counts() {
        let site =
            json!({"metadata": {"name": "acme"}, "spec": {"id": "s-1", "tenant": {"name": "A"}}});
        let site: Site = serde_json::from_value(site).unwrap();
        let settings = json!({"alertmanager": {"url": ""}, "scope": ["cluster!=\"test\""], "ignore": ["Noisy"]});
        let settings: Alerts = serde_json::from_value(settings).unwrap();
        let alert = |second, mut labels: Value| {
            let common = json!({"alertname": "ShopDown", "severity": "critical"});
            for (name, value) in common.as_object().unwrap() {
                labels.as_object_mut().unwrap().entry(name).or_insert(value.clone());
            }
            let labels = serde_json::from_value(labels).unwrap();
            Alert { labels, started: at(second), updated: at(99), inhibited: false }
        };
        let start =
            |all: &[Alert]| alert_for(&site, &firing(&settings, all)).map(|it| it.start_time);

        for (labels, counts) in [
            (json!({"namespace": "acme"}), true),
            (json!({"site": "s-1"}), true),
            (json!({"site": "bolt"}), false),
            (json!({"site": "acme", "severity": "warning"}), false),
            (json!({"site": "acme", "cluster": "test"}), false),
            (json!({"site": "acme", "alertname": "Noisy"}), false),
            (json!({"site": "acme", "alertname": "ReprieveTenantDown"}), false),
        ] {
            assert_eq!(start(&[alert(5, labels.clone())]).is_some(), counts, "{labels}");
        }
        let both = [7, 3, 9].map(|second| alert(second, json!({"site": "acme"})));
        assert_eq!(start(&both), Some(at(3)));
    }
}
