//! The `doctor` checks of the backup store: its owner, its guarantees, and whether it outlives the cluster.

use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::finding::{Finding, Health, warning};
use crate::kinds::names;

/// `lease` is `None` if the Lease does not exist or the user cannot read it.
pub fn finding(lease: Option<&Lease>) -> Finding {
    let annotation = |key: &str| lease.and_then(|lease| lease.annotations().get(key));
    let remedy = Some("docs/runbooks/store-ownership.md".to_owned());
    let role = annotation(names::ANNOTATION_STORE_ROLE);
    let Some((role, message)) = role.zip(annotation(names::ANNOTATION_STORE_MESSAGE)) else {
        let what = "unknown whether this cluster owns the backup store".to_owned();
        return Finding { health: Health::Unknown, summary: what, remedy };
    };
    let what = message.replace(char::is_control, " ");
    if role == names::STORE_ROLE_OWNER {
        Finding { health: Health::Good, summary: what, remedy: None }
    } else {
        Finding { health: Health::Bad, summary: what, remedy }
    }
}

pub fn conditions(lease: Option<&Lease>) -> Option<Finding> {
    lease?.annotations().contains_key(names::ANNOTATION_STORE_IGNORES_CONDITIONS).then(|| {
        warning(
            crate::store::WITHOUT_CONDITIONS,
            "Let only one cluster write to this prefix, and give any other store.readOnly=true. See docs/reference/store.md#s3-compatible-stores",
        )
    })
}

pub fn trial(lease: Option<&Lease>) -> Option<Finding> {
    lease?.annotations().contains_key(names::ANNOTATION_STORE_ON_PVC).then(|| {
        warning(
            "the backup store is a PVC that is lost with this cluster, so it is fit only for a trial",
            "Move to a bucket before you rely on the backups. See docs/install.md#from-a-pvc-to-a-bucket",
        )
    })
}
