//! The `doctor` command: checks the installation and suggests fixes.

use anyhow::Result;
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};

use super::Exit;
use super::output::{print_value, say};
use super::session::Session;
use super::view::finding::{Finding, Health};
use super::view::health::{Facts, Operator, findings};
use crate::cluster::objects::activity::retiring;
use crate::kinds::check::is_scratch;
use crate::kinds::{Site, names};

pub async fn doctor(session: &Session) -> Result<Exit> {
    let facts = observe(session).await?;
    let checked = super::health::of_fleet(&facts.sites, session.operator_down().await.is_some());

    let mut findings = findings(&facts, &session.reader);
    findings.extend(super::view::protections::findings(&facts, session.reader.now));
    findings.extend(super::view::breaker::findings(&facts.policies));
    findings.extend(super::view::queue::finding(&facts.backups, session.reader.now));
    findings.push(super::view::coverage::finding(&facts));
    let lease = session.lease(names::STORE_LEASE).await;
    findings.push(super::view::store_owner::finding(lease.as_ref()));
    findings.extend(super::view::store_owner::trial(lease.as_ref()));
    findings.extend(super::view::store_owner::conditions(lease.as_ref()));
    findings.extend(operator_failures(session).await);
    findings.push(super::view::tenants::finding(checked.as_ref()));
    let mark = |health: &Health| match health {
        Health::Good => "ok ",
        Health::Bad => "BAD",
        Health::Unknown => "?  ",
    };
    let is_printed = print_value(&findings)?;
    for finding in findings.iter().filter(|_| !is_printed) {
        say!("{} {}", mark(&finding.health), finding.summary);
        if let Some(remedy) = &finding.remedy {
            say!("    {remedy}");
        }
    }
    let bad = findings.iter().any(|finding| finding.health == Health::Bad);
    Ok(if bad { Exit::Unsuccessful } else { Exit::Success })
}

/// Reads what the operator reports about itself.
pub async fn operator_failures(session: &Session) -> Vec<Finding> {
    let leader = session.lease(names::LEASE).await;
    let store = session.lease(names::STORE_LEASE).await;
    super::view::failures::findings(leader.as_ref(), store.as_ref(), &session.reader.refreshed())
}

async fn observe(session: &Session) -> Result<Facts> {
    let params = ListParams::default().labels("app.kubernetes.io/part-of=reprieve");
    let bindings = session.all::<ValidatingAdmissionPolicyBinding>();
    // The user may lack permission to read the bindings and the Lease.
    let guard = bindings.list(&params).await.ok();
    let leases: Api<Lease> = Api::namespaced(session.client.clone(), names::OPERATOR_NAMESPACE);
    let lease = leases.get_opt(names::LEASE).await.ok();
    let mut sites: Vec<Site> = session.list(|site| !is_scratch(site)).await?;
    let retiring =
        sites.extract_if(.., |site| retiring(site).is_some()).map(|site| site.name_any()).collect();

    Ok(Facts {
        guard_mode: session.guard_mode().await,
        guard: guard.map(|list| list.items.iter().map(|binding| binding.name_any()).collect()),
        operator: lease.map(|lease| Operator::of(&lease?)),
        sites,
        retiring,
        policies: session.list(|_| true).await?,
        backups: session.list(|_| true).await?,
        storage: super::storage::read(session).await,
        drills: session.list(|_| true).await?,
    })
}
