//! Gives each Site a Pod and a Service, and measures the verdicts on them.

use std::time::Duration;

use anyhow::{Result, ensure};
use kube::Client;
use reprieve::api::{ConditionType, Conditions as _, Reason, Site};
use serde_json::json;

use super::common::fleet::{NO_BACKUPS, create_fleet, name, until_settled};
use super::common::{Count, REPRIEVE, in_parallel, patch, post, status_when};
use super::meter::Meter;
use super::{Bench, LEASE};

/// Longer than any timer for a Site that has been disturbed.
const QUIET: Duration = Duration::from_secs(60);

async fn deploy(client: &Client, site: usize) -> Result<()> {
    let namespace = name(site);
    let labels = json!({"app": "shop"});
    let source = json!({"configMapRef": {"name": "config-0"}});
    let container = json!({"name": "main", "image": "example.invalid/shop:1", "envFrom": [source]});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let deployment = json!({
        "metadata": {"name": "shop"}, "spec": {"selector": {"matchLabels": labels}, "template": template},
    });
    let service = json!({"metadata": {"name": "shop"}, "spec": {"selector": labels, "ports": [{"port": 80}]}});

    post(client, format!("/apis/apps/v1/namespaces/{namespace}/deployments"), deployment).await?;
    post(client, format!("/api/v1/namespaces/{namespace}/services"), service).await
}

fn serves(site: &Site) -> bool {
    site.status
        .iter()
        .any(|it| it.conditions.is_true(ConditionType::Serving) && it.inventory.is_some())
}

impl Bench {
    pub async fn serving(&mut self, sites: usize) -> Result<()> {
        let sandbox = self.cluster().await?;
        let client = &sandbox.admin();
        create_fleet(client, sites, self.args.objects.into(), NO_BACKUPS).await?;
        until_settled(client, sites).await?;
        in_parallel((0..sites).map(|site| deploy(client, site))).await?;
        for site in 0..sites {
            let path = format!("/apis/apps/v1/namespaces/{}/deployments/shop", name(site));
            status_when(client, &path, |it| it["readyReplicas"] == 1).await?;
        }

        let meter = Meter::start(&sandbox, None)?;
        let operator = sandbox.start_operator(&LEASE).await?;
        Count::start(client, serves).reaches(sites).await?;
        self.record(meter.stop("serving", sites, &operator)?)?;

        tokio::time::sleep(QUIET).await;
        let meter = Meter::start(&sandbox, Some(&operator))?;
        tokio::time::sleep(QUIET).await;
        let quiet = meter.stop("quiet", sites, &operator)?;
        let writes = quiet.requests("patch sites status");
        self.record(quiet)?;
        ensure!(writes == 0, "{writes} statuses of healthy Sites were written");
        self.status(&sandbox, &operator, sites).await?;

        let meter = Meter::start(&sandbox, Some(&operator))?;
        let victim = name(sites / 2);
        let typo = json!({"spec": {"selector": {"app": "shap"}}});
        patch(client, format!("/api/v1/namespaces/{victim}/services/shop"), typo).await?;
        status_when(client, &format!("{REPRIEVE}/sites/{victim}"), |status| {
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            conditions.any(|it| it["reason"] == Reason::TenantDown.as_str())
        })
        .await?;
        self.record(meter.stop("outage", sites, &operator)?)
    }
}
