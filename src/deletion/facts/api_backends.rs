//! Objects in a Site that the API server depends on: the Services of admission webhooks, aggregated APIs
//! and CRD conversion webhooks, and the parameters of admission policies. Without them, the API server can
//! refuse the affected requests in the whole cluster. Pure.

use serde_json::Value;

use crate::cluster::objects::references::{Target, service_at};
use crate::kinds::format::listed;
use crate::kinds::{AppliedObject, PlanServed, names};

/// The maximum number of rules, and of resources per rule, that are listed for one webhook.
const REQUESTS_SHOWN: usize = 3;

/// An object that the API server depends on, and the requests that need it.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiBackend {
    pub namespace: String,
    /// `None` for parameters that a label selector chooses.
    pub name: Option<String>,
    pub is_service: bool,
    pub summary: PlanServed,
    /// The webhook's namespace selector, which limits the affected requests.
    pub selector: Value,
}

/// Returns the backends of a webhook configuration. Skips webhooks outside the cluster.
pub(crate) fn webhook_backends(kind: &str, configuration: &Value) -> Vec<ApiBackend> {
    let name = configuration["metadata"]["name"].as_str().unwrap_or_default();
    let webhooks = configuration["webhooks"].as_array().into_iter().flatten();
    let backends = webhooks.filter_map(|webhook| {
        let summary = PlanServed {
            name: format!("{kind}/{name}"),
            requests: requests(&webhook["rules"]),
            refused: webhook["failurePolicy"] != "Ignore",
        };
        let selector = webhook["namespaceSelector"].clone();
        Some(ApiBackend { selector, ..service_backend(&webhook["clientConfig"], summary)? })
    });
    backends.collect()
}

/// Returns the parameters of an admission policy binding, if it names their namespace. Otherwise each
/// request uses the parameters in its own namespace.
pub(crate) fn parameter_backend(kind: &str, binding: &Value) -> Option<ApiBackend> {
    let (spec, text) = (&binding["spec"], |value: &Value| value.as_str().map(str::to_owned));
    let parameters = &spec["paramRef"];
    let denies =
        spec["validationActions"].as_array().is_none_or(|all| all.contains(&"Deny".into()));
    Some(ApiBackend {
        namespace: text(&parameters["namespace"])?,
        name: text(&parameters["name"]),
        is_service: false,
        summary: PlanServed {
            name: format!("{kind}/{}", text(&binding["metadata"]["name"])?),
            requests: format!("requests that the policy {} matches", text(&spec["policyName"])?),
            refused: denies && parameters["parameterNotFoundAction"] != "Allow",
        },
        selector: spec["matchResources"]["namespaceSelector"].clone(),
    })
}

/// Returns the backend of an APIService, or `None` if the API server serves the API itself.
pub(crate) fn aggregated_api_backend(api: &Value) -> Option<ApiBackend> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (group, version) = (text(&api["spec"]["group"]), text(&api["spec"]["version"]));
    let summary = PlanServed {
        name: format!("APIService/{}", text(&api["metadata"]["name"])),
        requests: format!("all requests to {group}/{version}"),
        refused: true,
    };
    service_backend(&api["spec"], summary)
}

/// Returns the conversion backend of a CRD, or `None` if it has no conversion Service.
pub(crate) fn conversion_backend(name: &str, conversion: &Value) -> Option<ApiBackend> {
    let summary = PlanServed {
        name: format!("CustomResourceDefinition/{name}"),
        requests: format!("requests for {name} that need a version conversion"),
        refused: true,
    };
    service_backend(&conversion["webhook"]["clientConfig"], summary)
}

/// `client` names the Service in its field `service` or `url`.
fn service_backend(client: &Value, summary: PlanServed) -> Option<ApiBackend> {
    let text = |field: &str| client["service"][field].as_str().map(str::to_owned);
    let Target { namespace, name } = match client["url"].as_str() {
        Some(url) => service_at(url)?,
        None => Target { namespace: text("namespace")?, name: text("name") },
    };
    Some(ApiBackend { namespace, name, is_service: true, summary, selector: Value::Null })
}

/// Formats the rules of a webhook, for example `CREATE, UPDATE pods, deployments.apps`.
fn requests(rules: &Value) -> String {
    let texts = |value: &Value| -> Vec<String> {
        let all = value.as_array().into_iter().flatten();
        all.filter_map(|text| text.as_str().map(str::to_owned)).collect()
    };
    let describe_rule = |rule: &Value| {
        let (groups, resources) = (texts(&rule["apiGroups"]), texts(&rule["resources"]));
        let kinds = groups.iter().flat_map(|group| {
            resources.iter().map(move |resource| match group.as_str() {
                "" => resource.clone(),
                group => format!("{resource}.{group}"),
            })
        });
        let kinds: Vec<String> = kinds.collect();
        format!("{} {}", texts(&rule["operations"]).join(", "), listed(&kinds, REQUESTS_SHOWN))
    };
    let all: Vec<String> = rules.as_array().into_iter().flatten().map(describe_rule).collect();
    listed(&all, REQUESTS_SHOWN)
}

impl ApiBackend {
    /// Whether the backend may be this object of its namespace.
    pub(super) fn is(&self, object: &AppliedObject) -> bool {
        (object.kind == "Service") == self.is_service
            && self.name.as_ref().is_none_or(|name| *name == object.name)
    }

    /// Whether the backend only handles requests in the namespaces of this Site.
    pub(super) fn is_confined_to(&self, site: &str, namespaces: &[String]) -> bool {
        let is_own = |label: &str, value: &Value| match label {
            names::LABEL_SITE => value == site,
            "kubernetes.io/metadata.name" => namespaces.iter().any(|name| value == name),
            _ => false,
        };
        let mut labels = self.selector["matchLabels"].as_object().into_iter().flatten();
        let mut expressions = self.selector["matchExpressions"].as_array().into_iter().flatten();
        labels.any(|(label, value)| is_own(label, value))
            || expressions.any(|e| {
                let (label, values) = (e["key"].as_str().unwrap_or_default(), &e["values"]);
                let values = values.as_array().map_or(&[][..], Vec::as_slice);
                e["operator"] == "In"
                    && !values.is_empty()
                    && values.iter().all(|v| is_own(label, v))
            })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::deletion::facts::entity::LiveEntity;
    use crate::deletion::tests::fixtures::{merge, site};

    fn webhook(extra: Value) -> Value {
        let mut webhook = json!({
            "clientConfig": { "service": { "namespace": "a", "name": "check" } },
            "rules": [{ "apiGroups": ["", "apps"], "operations": ["CREATE", "UPDATE"], "resources": ["*"] }],
        });
        merge(&mut webhook, extra);
        json!({ "metadata": { "name": "check" }, "webhooks": [webhook] })
    }

    #[test]
    fn finds_backends_and_their_requests() {
        let kind = "ValidatingWebhookConfiguration";
        let [served] = &webhook_backends(kind, &webhook(json!({})))[..] else { panic!("one") };
        assert_eq!((served.namespace.as_str(), served.name.as_deref()), ("a", Some("check")));
        assert_eq!(served.summary.name, "ValidatingWebhookConfiguration/check");
        assert_eq!(served.summary.requests, "CREATE, UPDATE *, *.apps");
        assert!(served.summary.refused);
        let ignored = webhook_backends(kind, &webhook(json!({ "failurePolicy": "Ignore" })));
        assert!(!ignored[0].summary.refused);
        let outside = json!({ "clientConfig": { "service": null, "url": "https://192.0.2.1/" } });
        assert_eq!(webhook_backends(kind, &webhook(outside)), []);
        let by_url = json!({ "clientConfig": { "service": null, "url": "https://check.a.svc/" } });
        assert_eq!(webhook_backends(kind, &webhook(by_url)), std::slice::from_ref(served));
        let api = |service: Value| json!({ "metadata": { "name": "v1.m" }, "spec": { "group": "m", "version": "v1", "service": service } });
        assert_eq!(aggregated_api_backend(&api(Value::Null)), None);
        let served = aggregated_api_backend(&api(json!({ "namespace": "a", "name": "m" })))
            .expect("a backend");
        assert_eq!(served.summary.requests, "all requests to m/v1");
        assert_eq!(conversion_backend("x.y", &json!({ "strategy": "None" })), None);
    }

    #[test]
    fn missing_parameters_refuse_requests_only_if_the_binding_denies() {
        for (spec, refused) in [
            (json!({}), Some(true)),
            (json!({ "validationActions": null }), Some(true)),
            (json!({ "validationActions": ["Warn"] }), Some(false)),
            (json!({ "paramRef": { "parameterNotFoundAction": "Allow" } }), Some(false)),
            (json!({ "paramRef": { "namespace": null } }), None),
        ] {
            let mut binding = json!({ "metadata": { "name": "b" }, "spec": {
                "policyName": "p", "validationActions": ["Deny"],
                "paramRef": { "namespace": "a", "name": "limits", "parameterNotFoundAction": "Deny" },
            } });
            merge(&mut binding["spec"], spec);
            let found = parameter_backend("ValidatingAdmissionPolicyBinding", &binding);
            assert_eq!(found.map(|it| it.summary.refused), refused, "{binding}");
        }
    }

    #[test]
    fn a_webhook_confined_to_its_site_is_not_a_cluster_dependency() {
        let label = |label: &str, value: &str| json!({ "matchLabels": { (label): value } });
        let named = |values: &[&str]| {
            json!({ "matchExpressions": [
                { "key": "kubernetes.io/metadata.name", "operator": "In", "values": values },
            ] })
        };
        for (selector, needed) in [
            (json!({}), true),
            (label("reprieve.dev/site", "a"), false),
            (label("reprieve.dev/site", "b"), true),
            (label("team", "a"), true),
            (named(&["a"]), false),
            (named(&["a", "b"]), true),
        ] {
            let mut live = site("a");
            let webhook = webhook(json!({ "namespaceSelector": selector }));
            live.api_backends = webhook_backends("ValidatingWebhookConfiguration", &webhook);
            assert_eq!(
                LiveEntity::Site(&live).cluster_dependencies().count(),
                usize::from(needed),
                "{selector}"
            );
            assert_eq!(live.planned().serves.len(), 1, "{selector}");
        }
    }
}
