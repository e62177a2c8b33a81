//! Compares the plugin's version with the operator's, before the plugin writes anything.
//!
//! A CRD silently drops the fields that it does not know, which could turn a draft into a real
//! request. An operator starts only with CRDs that have all its fields, so its version covers them too.

use anyhow::{Context as _, Result, anyhow, bail};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, ResourceExt as _};

use crate::cluster::During as _;
use crate::kinds::names;

const PLUGIN: &str = env!("CARGO_PKG_VERSION");

/// Fails unless the last operator that has led this cluster has the plugin's minor version.
pub async fn require_same(client: &Client) -> Result<()> {
    let leases = Api::<Lease>::namespaced(client.clone(), names::OPERATOR_NAMESPACE);
    let lease = leases.get_opt(names::LEASE).await.during("read the operator's version");
    let lease = match lease {
        Err(error) if error.status().is_some_and(|it| it.code == 403) => bail!(
            "{error}. Nothing was changed. Each of Reprieve's roles has that permission, such as reprieve-viewer"
        ),
        lease => lease.map_err(|error| anyhow!("{error}"))?,
    };

    // Without a Lease, no operator has run that could misread a write.
    let Some(lease) = lease else { return Ok(()) };
    let operator = lease.labels().get(names::LABEL_VERSION);
    compare(
        operator
            .context("the operator reports no version. Nothing was changed. Upgrade Reprieve")?,
    )
}

/// Fails unless an operator of this version accepts the plugin's writes. Pure.
pub fn compare(operator: &str) -> Result<()> {
    if !operator.split('.').take(2).eq(PLUGIN.split('.').take(2)) {
        bail!(
            "the operator has version {operator} and this plugin has {PLUGIN}, so the plugin changes \
             nothing. Install the plugin of version {operator}, or upgrade Reprieve"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_patch_version_may_differ() {
        let (minor, _) = PLUGIN.rsplit_once('.').unwrap();
        assert!(compare(&format!("{minor}.99")).is_ok());

        for other in [&format!("{minor}1.0"), "0.1.0", "99.0.0", ""] {
            assert!(compare(other).is_err(), "{other}");
        }
    }
}
