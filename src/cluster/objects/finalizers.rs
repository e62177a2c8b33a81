//! Tells the finalizers of other controllers from those of Kubernetes and Reprieve. Pure.

use serde_json::Value;

/// Whether Kubernetes or Reprieve removes this finalizer. Their controllers run outside any Site.
pub fn is_built_in(finalizer: &str) -> bool {
    let domain = finalizer.split_once('/').map_or("", |(domain, _)| domain);
    let is = |of: &str| domain.strip_suffix(of).is_some_and(|b| b.is_empty() || b.ends_with('.'));
    matches!(finalizer, "foregroundDeletion" | "orphan" | "kubernetes")
        || is("kubernetes.io")
        || is("reprieve.dev")
}

pub fn has_third_party(object: &Value) -> bool {
    let all = object["metadata"]["finalizers"].as_array().into_iter().flatten();
    all.filter_map(Value::as_str).any(|it| !is_built_in(it))
}
