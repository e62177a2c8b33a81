//! Discovers the kinds that the API server serves, and selects those that can hold site data.

use std::collections::BTreeSet;

use kube::Client;
use kube::core::discovery::v2::{APIGroupDiscovery, APIResourceDiscovery, APISubresourceDiscovery};
use kube::discovery::ApiResource;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::cluster::client::error::describe;
use crate::cluster::objects::exclusions::is_data;

#[derive(Debug, thiserror::Error)]
pub enum DiscoverError {
    #[error("API discovery request failed: {}", describe(.0))]
    Request(#[from] kube::Error),
    #[error("the API server does not support aggregated discovery; use Kubernetes 1.33 or later")]
    NotAggregated,
    #[error(
        "cannot discover the API {0}, because its aggregated API server is unavailable; check: \
         kubectl get apiservices"
    )]
    Stale(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kind {
    pub resource: ApiResource,
    pub namespaced: bool,
}

impl Kind {
    /// The URL path of the kind's collection in this namespace, or across the cluster.
    pub fn path(&self, namespace: Option<&str>) -> String {
        let ApiResource { group, api_version, plural, .. } = &self.resource;
        let root = if group.is_empty() { "api" } else { "apis" };
        match namespace {
            Some(namespace) => format!("/{root}/{api_version}/namespaces/{namespace}/{plural}"),
            None => format!("/{root}/{api_version}/{plural}"),
        }
    }
}

/// Appends an object name to a collection path. The name is percent-encoded, because RBAC names can
/// contain spaces, `?` and `#`.
pub(crate) fn object_path(objects: &str, name: &str) -> String {
    const PLAIN: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':');
    format!("{objects}/{}", utf8_percent_encode(name, PLAIN))
}

/// The kinds that the API server serves.
#[derive(Clone, Debug, Default)]
pub struct Kinds {
    /// Kinds that support list, get, and create or delete. Each appears once, in its preferred
    /// version, sorted by group and kind.
    archivable: Vec<Kind>,
    /// Every kind in every version, for lookups by `apiVersion` and `kind`.
    all: Vec<Kind>,
    /// API versions whose server is unavailable, so that their kinds are unknown.
    stale: Vec<String>,
    /// The API version and plural of each kind with a status subresource. A create request cannot
    /// set their status.
    with_status: BTreeSet<(String, String)>,
    /// The archivable kinds that lack the verb `watch`.
    unwatchable: Vec<Kind>,
}

/// Aggregated API groups that serve metrics and store no data.
const METRICS_GROUPS: [&str; 3] =
    ["metrics.k8s.io", "custom.metrics.k8s.io", "external.metrics.k8s.io"];

impl Kinds {
    /// The namespaced kinds that can hold site data. Excludes kinds that only describe other
    /// objects, such as Events.
    pub fn namespaced_data(&self) -> impl Iterator<Item = &Kind> {
        self.data().filter(|kind| kind.namespaced)
    }

    /// The cluster-scoped kinds that can hold site data. The Site label selects the objects.
    pub fn cluster_scoped_data(&self) -> impl Iterator<Item = &Kind> {
        self.data().filter(|kind| !kind.namespaced)
    }

    fn data(&self) -> impl Iterator<Item = &Kind> {
        let of = |k: &&Kind| is_data(&k.resource.group, &k.resource.kind, k.namespaced);
        self.archivable.iter().filter(of)
    }

    /// Fails if an API could not be discovered, because its objects could not be backed up. Metrics
    /// APIs are ignored, because they store no data.
    pub fn require_complete(&self) -> Result<&Self, DiscoverError> {
        let is_metrics =
            |version: &str| METRICS_GROUPS.iter().any(|of| version.split('/').next() == Some(of));
        match self.stale.iter().find(|version| !is_metrics(version)) {
            Some(stale) => Err(DiscoverError::Stale(stale.clone())),
            None => Ok(self),
        }
    }

    /// Whether the server for this API version is unavailable.
    pub fn is_stale(&self, api_version: &str) -> bool {
        self.stale.iter().any(|stale| stale == api_version)
    }

    /// Finds a kind. Returns `None` if the cluster does not serve it in this version.
    pub fn find(&self, api_version: &str, kind: &str) -> Option<&Kind> {
        let matches = |k: &&Kind| k.resource.api_version == api_version && k.resource.kind == kind;
        self.all.iter().find(matches)
    }

    /// Like [`Kinds::find`], but falls back to the preferred version if the requested one is not
    /// served.
    pub fn find_in_any_version(&self, api_version: &str, kind: &str) -> Option<&Kind> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let same = |k: &&Kind| k.resource.group == group && k.resource.kind == kind;
        self.find(api_version, kind).or_else(|| self.all.iter().find(same))
    }

    /// Finds a cluster-scoped kind that can hold site data, in any group unless one is given.
    pub fn find_cluster_scoped(&self, kind: &str, group: Option<&str>) -> Option<&Kind> {
        let in_group = |it: &Kind| group.is_none_or(|group| it.resource.group == group);
        self.cluster_scoped_data().find(|it| it.resource.kind == kind && in_group(it))
    }

    pub fn can_watch(&self, kind: &Kind) -> bool {
        !self.unwatchable.contains(kind)
    }

    /// Whether this kind has a status subresource.
    pub fn has_status(&self, kind: &Kind) -> bool {
        let ApiResource { api_version, plural, .. } = &kind.resource;
        self.with_status.contains(&(api_version.clone(), plural.clone()))
    }
}

/// Discovers all served kinds. The kinds of an unavailable aggregated API server are missing; see
/// [`Kinds::require_complete`].
pub async fn discover(client: &Client) -> Result<Kinds, DiscoverError> {
    let core = client.list_core_api_versions_aggregated().await?;
    let groups = client.list_api_groups_aggregated().await?;
    // A server without aggregated discovery responds in the legacy format, which parses as empty.
    if core.items.is_empty() || groups.items.is_empty() {
        return Err(DiscoverError::NotAggregated);
    }
    Ok(kinds(core.items.into_iter().chain(groups.items)))
}

fn kinds(groups: impl Iterator<Item = APIGroupDiscovery>) -> Kinds {
    let mut found = Kinds::default();
    for group in groups {
        let name = group.metadata.and_then(|m| m.name).unwrap_or_default();
        let mut taken = BTreeSet::new();
        // The API server sorts versions by descending preference. Each kind is taken from the first
        // version that has it.
        for version in group.versions {
            let version_name = version.version.unwrap_or_default();
            let api_version = if name.is_empty() {
                version_name.clone()
            } else {
                format!("{name}/{version_name}")
            };
            if version.freshness.as_deref() == Some("Stale") {
                found.stale.push(api_version);
                continue;
            }
            for resource in version.resources {
                let can = |verb: &str| resource.verbs.iter().any(|v| v == verb);
                // While a CRD is being deleted, its objects cannot be created but can still be
                // deleted. They are still tenant data.
                let writable = can("create") || can("delete");
                let can_watch = can("watch");
                let archivable = can("list") && can("get") && writable;
                let status =
                    |of: &APISubresourceDiscovery| of.subresource.as_deref() == Some("status");
                let has_status = resource.subresources.iter().any(status);
                let Some(kind) = kind(&name, &version_name, &api_version, resource) else {
                    continue;
                };
                if archivable && taken.insert(kind.resource.plural.clone()) {
                    found.archivable.push(kind.clone());
                    found.unwatchable.extend((!can_watch).then(|| kind.clone()));
                }
                if has_status {
                    let ApiResource { api_version, plural, .. } = kind.resource.clone();
                    found.with_status.insert((api_version, plural));
                }
                found.all.push(kind);
            }
        }
    }
    found.archivable.sort_by(|a, b| {
        let key = |k: &Kind| (k.resource.group.clone(), k.resource.kind.clone());
        key(a).cmp(&key(b))
    });
    found
}

fn kind(
    group: &str,
    version: &str,
    api_version: &str,
    resource: APIResourceDiscovery,
) -> Option<Kind> {
    Some(Kind {
        namespaced: resource.scope.as_deref() == Some("Namespaced"),
        resource: ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            api_version: api_version.to_owned(),
            kind: resource.response_kind?.kind.filter(|kind| !kind.is_empty())?,
            plural: resource.resource?,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn group(name: &str, versions: serde_json::Value) -> APIGroupDiscovery {
        serde_json::from_value(json!({"metadata": {"name": name}, "versions": versions})).unwrap()
    }

    fn resource(plural: &str, kind: &str, verbs: &[&str]) -> serde_json::Value {
        json!({"resource": plural, "responseKind": {"kind": kind}, "scope": "Namespaced", "verbs": verbs})
    }

    #[test]
    fn a_view_is_no_data_and_another_kind_without_a_watch_is() {
        let resources =
            [("rolebindings", "RoleBinding"), ("restrictions", "RoleBindingRestriction")]
                .map(|(plural, kind)| resource(plural, kind, &["list", "get", "create"]));
        let versions = json!([{"version": "v1", "resources": resources}]);
        let found = kinds([group("authorization.openshift.io", versions)].into_iter());

        let data = found.namespaced_data().map(|it| (&*it.resource.kind, found.can_watch(it)));
        assert_eq!(Vec::from_iter(data), [("RoleBindingRestriction", false)]);
    }

    #[test]
    fn detects_status_subresources() {
        let mut with = resource("carts", "Cart", &["list"]);
        with["subresources"] = json!([{"subresource": "scale"}, {"subresource": "status"}]);
        let without = resource("bills", "Bill", &["list"]);
        let versions = json!([{"version": "v1", "resources": [with, without]}]);
        let found = kinds([group("shop", versions)].into_iter());
        let has = |kind| found.has_status(found.find("shop/v1", kind).unwrap());
        assert_eq!((has("Cart"), has("Bill")), (true, false));
    }

    #[test]
    fn object_paths_escape_special_characters() {
        let path = |name| object_path("/apis/g/v1/roles", name);
        assert_eq!(path("system:node-1.a_b"), "/apis/g/v1/roles/system:node-1.a_b");
        assert_eq!(path("who? #1 é"), "/apis/g/v1/roles/who%3F%20%231%20%C3%A9");
    }

    #[test]
    fn lists_each_kind_once_in_its_preferred_version() {
        let all = ["list", "get", "create"];
        let found = kinds(
            [
                group(
                    "shop",
                    json!([
                        {"version": "v2", "resources": [resource("carts", "Cart", &all)]},
                        {"version": "v1", "resources": [resource("carts", "Cart", &all), resource("bills", "Bill", &all), resource("views", "View", &["list", "get"]), resource("olds", "Old", &["delete", "list", "get"])]},
                    ]),
                ),
                group("events.k8s.io", json!([{"version": "v1", "resources": [resource("events", "Event", &all)]}])),
            ]
            .into_iter(),
        );
        let names: Vec<String> = found
            .namespaced_data()
            .map(|k| format!("{} {}", k.resource.api_version, k.resource.kind))
            .collect();
        assert_eq!(names, ["shop/v1 Bill", "shop/v2 Cart", "shop/v1 Old"]);
        assert!(found.find("shop/v1", "Cart").is_some());
        assert!(found.find("shop/v1", "Other").is_none());
        // Another version of the kind replaces one that is no longer served.
        let of = |version: &str, kind: &str| {
            let found = found.find_in_any_version(version, kind);
            found.map(|kind| kind.resource.api_version.clone())
        };
        assert_eq!(of("shop/v1beta1", "Cart").as_deref(), Some("shop/v2"));
        assert_eq!(of("shop/v1", "Cart").as_deref(), Some("shop/v1"));
        assert_eq!(of("other/v1", "Cart"), None);
    }

    #[test]
    fn unavailable_api_is_an_error_unless_it_serves_metrics() {
        let stale = |name| group(name, json!([{"version": "v1", "freshness": "Stale"}]));
        let core = group(
            "",
            json!([{"version": "v1", "resources": [resource("secrets", "Secret", &["list"])]}]),
        );
        // Unavailable metrics APIs are ignored.
        let metrics_apis = ["metrics.k8s.io", "external.metrics.k8s.io"].map(stale);
        assert!(
            kinds(metrics_apis.clone().into_iter().chain([core.clone()]))
                .require_complete()
                .is_ok()
        );
        let found = kinds(metrics_apis.into_iter().chain([stale("packages.example.com"), core]));
        let error = found.require_complete().unwrap_err();
        assert!(error.to_string().contains("packages.example.com/v1"), "{error}");
        assert!(found.is_stale("packages.example.com/v1") && found.find("v1", "Secret").is_some());
    }
}
