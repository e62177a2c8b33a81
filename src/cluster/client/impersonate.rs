//! Impersonates a site's ServiceAccount, so that writes for the site use its permissions instead of
//! the operator's.

use http::request::Builder;
use http::{HeaderValue, Request};
use kube::core::Status;

use crate::kinds::names;

/// Starts a request that impersonates this ServiceAccount. Returns `None` if the name is invalid.
/// The API server adds the ServiceAccount's groups automatically.
pub fn request_as(namespace: &str, account: &str) -> Option<Builder> {
    let user = format!("{}{namespace}:{account}", names::SERVICE_ACCOUNT_PREFIX);
    let user = HeaderValue::from_str(&user).ok()?;
    Some(Request::builder().header("Impersonate-User", user))
}

/// Whether RBAC denied the ServiceAccount, as opposed to another cause of a 403.
pub fn lacks_permission(status: &Status) -> bool {
    status.code == 403 && status.message.contains("User \"system:serviceaccount:")
}

/// Advice on granting a missing permission to the default ServiceAccount of sites.
pub const GRANT_PERMISSION_HINT: &str =
    "grant the permission in a ClusterRole with the label reprieve.dev/aggregate-to-app: \"true\"";
