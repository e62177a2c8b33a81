//! Runs the operator's housekeeping for a real node, at a later time.

use std::time::Duration;

use reprieve::store::erasure::Erasure;
use serde_json::{Value, json};

use super::stage::Stage;
use crate::plugin::PluginUser;
use crate::support::checks::text;
use crate::support::expiry::Housekeeper;
use crate::support::user::grant;

const MAX_SWEEPS: i64 = 12;

impl Stage {
    /// Impersonates the operator. It has a token, because the proxy forwards no certificate.
    pub async fn housekeeper(&self) -> Housekeeper {
        let grant = "create clusterrolebinding later --clusterrole=cluster-admin --serviceaccount=default:default";
        if self.admin.try_get("clusterrolebinding later").unwrap_or_default().is_null() {
            self.admin.kubectl(grant).expect_ok();
        }

        let path = self.sandbox.service_account_kubeconfig("default", "default").await;
        let path = path.expect("a kubeconfig");
        let mut config: Value =
            serde_json::from_slice(&std::fs::read(&path).expect("read it")).expect("JSON");
        config["users"][0]["user"]["as"] = json!(reprieve::kinds::names::OPERATOR_USER);
        std::fs::write(&path, config.to_string()).expect("write it");

        let settings = self.admin.get("configmap reprieve -n reprieve-system");
        let store = self.store().await.known_as(text(&settings["data"]["REPRIEVE_STORE_URL"]));
        Housekeeper::with(&self.sandbox, &path, store).await
    }

    /// Waits until the recycle bin holds a volume.
    pub fn wait_until_binned(&self, volume: &str) {
        self.admin.wait_until(&format!("pv {volume}"), "the recycle bin", |live| {
            text(&live["metadata"]["annotations"]["reprieve.dev/former"]).contains("\"bin")
        });
    }

    /// Erases a purged Site, and lets the weeks pass until it has its record.
    pub async fn erase(&self, site: &str, later: &Housekeeper) -> Erasure {
        self.patch("dpol/default", r#"{"spec":{"quorum":{"overrideApprovals":2}}}"#);
        grant(&self.sandbox, "alice", "reprieve-requester");
        let alice = PluginUser(self.sandbox.user("alice", &[]).expect("a user"));
        let command = format!("erase site site-{site} --reason=demanded --name=erase --yes");
        alice.expect_line(&command, 0, &[]);
        self.approve("erase");
        self.admin.wait_for_state("erase", "Completed");

        for sweep in 1..=MAX_SWEEPS {
            later.run_after_days(sweep * 8).await;
            if let Some(record) = later.store.erasures().await.expect("the records").good.pop() {
                return record;
            }
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        panic!(
            "no erasure record: {}",
            self.admin.kubectl("get pv,volumesnapshotcontents -o yaml").expect_ok()
        );
    }
}
