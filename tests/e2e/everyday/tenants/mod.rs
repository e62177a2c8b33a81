//! Tenants stay apart, also if they have a name or an ID in common.

mod promises;
mod reuse;
mod trouble;

use base64::Engine as _;
use serde_json::json;

use super::Office;
use crate::support::checks::text;

impl Office {
    pub(super) fn create_site(&self, name: &str, id: &str, tenant: &str) {
        let site = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name},
            "spec": {"id": id, "tenant": {"name": tenant}},
        });
        self.admin.create(&site).expect_ok();
    }

    #[track_caller]
    fn wait_for_site(&self, name: &str, state: &str) {
        self.admin.wait_until(&format!("site {name}"), state, |it| it["status"]["state"] == state);
    }

    /// Returns the value of the Secret `db`, or an empty text.
    pub(super) fn password_in(&self, namespace: &str) -> String {
        let secret = self.admin.try_get(&format!("secret db -n {namespace}")).unwrap_or_default();
        let bytes =
            base64::engine::general_purpose::STANDARD.decode(text(&secret["data"]["password"]));
        String::from_utf8(bytes.expect("base64")).expect("UTF-8")
    }
}
