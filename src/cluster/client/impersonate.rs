//! Impersonates a site's ServiceAccount, so that writes for the site use its permissions instead of
//! the operator's.

use http::request::Builder;
use http::{HeaderValue, Method, Request};
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::Client;
use kube::core::Status;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::error::{During, Error, Result, is_not_found};
use super::object_version::ObjectVersion;
use super::request;
use crate::kinds::names;

/// Starts a request that impersonates this ServiceAccount. Returns `None` if the name is invalid.
/// The API server adds the ServiceAccount's groups automatically.
pub fn request_as(namespace: &str, account: &str) -> Option<Builder> {
    let user = format!("{}{namespace}:{account}", names::SERVICE_ACCOUNT_PREFIX);
    let user = HeaderValue::from_str(&user).ok()?;
    Some(Request::builder().header("Impersonate-User", user))
}

/// Returns the binding that gives a Site's ServiceAccount its permissions.
pub fn app_binding(namespace: &str) -> RoleBinding {
    let name = names::APP_ACCOUNT;
    let binding = json!({
        "metadata": { "name": name, "namespace": namespace },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name },
        "subjects": [{ "kind": "ServiceAccount", "name": name, "namespace": namespace }],
    });
    serde_json::from_value(binding).expect("a valid RoleBinding")
}

/// Whether RBAC denied the ServiceAccount, as opposed to another cause of a 403.
pub fn lacks_permission(status: &Status) -> bool {
    status.code == 403 && status.message.contains("User \"system:serviceaccount:")
}

/// Advice on granting a missing permission to the default ServiceAccount of sites.
pub const GRANT_PERMISSION_HINT: &str =
    "grant the permission in a ClusterRole with the label reprieve.dev/aggregate-to-app: \"true\"";

/// Deletes as the Site's ServiceAccount, because the operator itself may delete neither PVCs nor Pods.
pub async fn delete_as_site(
    client: &Client,
    namespace: &str,
    plural: &str,
    object: &ObjectVersion,
    dry_run: bool,
) -> Result<()> {
    let api = if plural == "jobs" { "/apis/batch/v1" } else { "/api/v1" };
    let collection = &format!("{api}/namespaces/{namespace}/{plural}");
    delete_in_site(
        client,
        Deletion { namespace, collection, object, propagation: "Background", dry_run },
    )
    .await
}

pub struct Deletion<'a> {
    pub namespace: &'a str,
    /// The URL path of the object's kind in its namespace.
    pub collection: &'a str,
    pub object: &'a ObjectVersion,
    pub propagation: &'static str,
    pub dry_run: bool,
}

/// Like [`delete_as_site`], for any kind.
pub async fn delete_in_site(client: &Client, deletion: Deletion<'_>) -> Result<()> {
    let Deletion { namespace, collection, object, propagation, dry_run } = deletion;
    let plural = collection.rsplit('/').next().unwrap_or_default();
    let operation = format!("delete {plural} {namespace}/{}", object.name);
    let builder = request_as(namespace, names::APP_ACCOUNT)
        .ok_or_else(|| Error::other(&operation, "invalid namespace"))?;
    // The name of a Role can have almost any character.
    let escaped = &const { NON_ALPHANUMERIC.remove(b'-').remove(b'.') };
    let delete = builder
        .method(Method::DELETE)
        .uri(format!("{collection}/{}", utf8_percent_encode(&object.name, escaped)));
    let options = json!({
        "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": propagation,
        "preconditions": object.metadata(),
        "dryRun": dry_run.then_some(["All"]),
    });
    match request::send::<Value>(client, delete, "application/json", options.to_string()).await {
        Err(error) if is_not_found(&error) => Ok(()),
        Err(kube::Error::Api(status)) if lacks_permission(&status) => {
            Err(Error::other(operation, format!("{}; {GRANT_PERMISSION_HINT}", status.message)))
        }
        result => result.map(drop).during(operation),
    }
}
