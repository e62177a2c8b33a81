//! Describes the access that restoring an object grants, for plans and results. Pure.

use serde_json::Value;

use crate::cluster::objects::key::group_of;
use crate::kinds::names;
use crate::store::RawEntry;

const RBAC: &str = "rbac.authorization.k8s.io";
const TOKEN: &str = "kubernetes.io/service-account-token";

pub fn of_entry(entry: &RawEntry) -> Option<String> {
    let key = &entry.key;
    let may_grant = key.group == RBAC
        || key.is(names::GROUP, "App")
        || key.is("", "Secret") && entry.object.get().contains(TOKEN);
    // Every namespace of a Site has the operator's own binding.
    let object = may_grant.then(|| entry.object()).filter(|it| !is_own_binding(it))?;
    of(&object)
}

fn is_own_binding(object: &Value) -> bool {
    object["roleRef"]["name"] == names::APP_ACCOUNT
        && items(&object["subjects"])
            .all(|it| it["kind"] == "ServiceAccount" && it["name"] == names::APP_ACCOUNT)
}

fn of(object: &Value) -> Option<String> {
    match (group_of(object), object["kind"].as_str()?) {
        (RBAC, "RoleBinding" | "ClusterRoleBinding") => {
            let subjects = Vec::from_iter(items(&object["subjects"]).map(reference)).join(", ");
            (!subjects.is_empty())
                .then(|| format!("grants {} again to {subjects}", reference(&object["roleRef"])))
        }
        (RBAC, _) => {
            Some("grants its permissions again to the subjects of its bindings".to_owned())
        }
        ("", "Secret") if object["type"] == TOKEN => {
            Some("grants a token of its ServiceAccount again".to_owned())
        }
        (names::GROUP, "App") => items(&object["spec"]["manifests"])
            .filter_map(|manifest| {
                let name = manifest["metadata"]["name"].as_str()?;
                Some(format!("its {} {name} {}", manifest["kind"].as_str()?, of(manifest)?))
            })
            .reduce(|all, next| format!("{all}; {next}")),
        _ => None,
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn reference(to: &Value) -> String {
    ["kind", "name"].map(|field| to[field].as_str().unwrap_or_default()).join(" ")
}
