//! Releases of namespaces, and legal holds that are removed by mistake.

use serde_json::json;

use super::world::{World, next_second};
use crate::support::checks::elements;
use crate::support::user::{condition, request};

impl World {
    /// Adds a namespace, backs it up and releases it. Its new owner then deletes a Secret, which no
    /// later restore may bring back.
    pub async fn release_namespace(&mut self, site: usize) {
        if self.keyring.has_dropped_keys() {
            self.repair().await;
        }
        let (namespace, name) = (self.new_name(site), self.tenants[site].name.clone());
        let (admin, patch) =
            (&self.cluster.admin, json!({"spec": {"namespaces": [name, namespace]}}));
        admin.kubectl(&format!("patch site {name} --type=merge -p {patch}")).expect_ok();
        admin.wait_until(&format!("site {name}"), "both namespaces", |live| {
            elements(&live["status"]["namespaces"]).len() == 2
        });
        admin.kubectl(&format!("create secret generic foreign -n {namespace}")).expect_ok();
        self.back_up(site);
        next_second();

        let mut release = request(&namespace, "Site", std::slice::from_ref(&self.tenants[site].id));
        release["spec"]["action"] = json!("Release");
        release["spec"]["namespaces"] = json!([namespace]);
        self.cluster.alice.create(&release).expect_ok();
        self.cluster.alice.wait_for_state(&namespace, "AwaitingApproval");
        self.cluster.approve(&namespace);
        self.cluster.alice.wait_for_state(&namespace, "Completed");
        self.wait_until_active(site);
        self.cluster.admin.kubectl(&format!("delete secret foreign -n {namespace}")).expect_ok();
        self.scan_catalogue(site);
        self.released.push(namespace);
    }

    #[track_caller]
    pub fn expect_released_namespaces_untouched(&self) {
        for namespace in &self.released {
            let live = self.cluster.admin.get(&format!("namespace {namespace}"));
            assert_eq!(live["status"]["phase"], "Active", "{live}");
            assert!(live["metadata"]["labels"]["reprieve.dev/site"].is_null(), "{live}");
            assert_eq!(
                self.cluster.admin.get(&format!("secrets -n {namespace}"))["items"],
                json!([])
            );
        }
    }

    /// Places a legal hold, and removes its field as a GitOps sync would.
    pub async fn omit_legal_hold(&mut self, site: usize) {
        if self.keyring.has_dropped_keys() {
            self.repair().await;
        }
        next_second();
        let (admin, what) = (&self.cluster.admin, format!("site {}", self.tenants[site].name));
        for (hold, expected) in
            [(json!({"reason": "tax"}), "True"), (json!(null), "LegalHoldOmitted")]
        {
            let patch = json!({"spec": {"legalHold": hold}});
            admin.kubectl(&format!("patch {what} --type=merge -p {patch}")).expect_ok();
            admin.wait_until(&what, expected, |live| {
                condition(live, "LegalHoldInForce").contains(expected)
            });
        }
        self.scan_catalogue(site);
        let tenant = &self.tenants[site];
        assert_eq!(tenant.newest_backup().objects, tenant.objects, "the backup of the legal hold");
    }
}
