//! Makes the volumes of a Site leave the recycle bin, and freezes deletions.

use serde_json::{Value, json};

use super::site::{CLAIMS, Site};
use crate::plugin::PluginUser;
use crate::support::checks::text;
use crate::support::user::condition;

/// The user with the role `reprieve-policy-admin`.
pub const OWNER: &str = "olga";

fn holders(volume: &Value) -> Value {
    let record = text(&volume["metadata"]["annotations"]["reprieve.dev/former"]);
    serde_json::from_str::<Value>(record).unwrap_or_default()["requests"].clone()
}

impl Site<'_> {
    fn volumes(&self) -> [String; 2] {
        CLAIMS.map(|claim| self.stage.volume_of(&self.name, claim).0)
    }

    #[track_caller]
    fn wait_for_all(&self, volumes: &[String], what: &str, holds: impl Fn(&Value) -> bool) {
        for volume in volumes {
            self.stage.admin.wait_until(&format!("pv {volume}"), what, &holds);
        }
    }

    pub fn is_kept_only_by_bin(&self) -> bool {
        let get = |kind: &str, name: &str| self.stage.admin.get(&format!("{kind} {name}"));
        !condition(&get("site", &self.name), "LossDetected").starts_with("True")
            && self.volumes().iter().all(|name| holders(&get("pv", name)) == json!(["bin"]))
    }

    /// Deletes the workload and its PVCs, and returns their volumes.
    fn delete_claims(&self) -> [String; 2] {
        let volumes = self.volumes();
        self.delete("deployment");
        self.delete("pvc");
        self.wait_for_all(&volumes, "no PVC", |it| it["status"]["phase"] != "Bound");
        volumes
    }

    #[track_caller]
    fn as_owner(&self, line: &str, code: i32, fragments: &[&str]) {
        let owner = PluginUser(self.stage.sandbox.user(OWNER, &[]).expect("a kubeconfig"));
        owner.expect_line(line, code, fragments);
    }

    fn empty_command(&self, [first, second]: &[String; 2]) -> String {
        format!("bin empty {} --volume={first} --volume={second} --yes", self.name)
    }

    pub fn expire_volumes(&self) {
        let _guard = self.guard.read();
        let set_window = |seconds: i64| {
            let patch = json!({"spec": {"recycleBin": {"keepSeconds": seconds}}});
            self.stage.patch(&format!("deletionpolicy/{}", self.name), &patch.to_string());
        };

        set_window(4);
        self.wait_for_all(&self.volumes(), "the short window", |it| {
            holders(it) == json!(["bin-4"])
        });
        self.wait_for_all(&self.delete_claims(), "its expiry", |it| holders(it).is_null());
        set_window(604_800);
    }

    pub fn empty_bin(&self) {
        // Only one sequence at a time may write the owner's kubeconfig.
        let _guard = self.guard.write();
        self.as_owner(&self.empty_command(&self.delete_claims()), 0, &["has expired"]);
    }

    /// The administrator is exempt, so that the other sequences continue during the freeze.
    pub fn freeze(&self) {
        let _guard = self.guard.write();
        let set_breaker = |mode: &str, sites: u32| {
            let breaker = json!({"mode": mode, "sites": sites, "exemptUsers": ["admin"]});
            self.stage.patch(
                "deletionpolicy/default",
                &json!({"spec": {"breaker": breaker}}).to_string(),
            );
        };

        set_breaker("Freeze", 1);
        let volumes = self.delete_claims();
        self.stage.admin.wait_until("dpol default", "a freeze", |it| {
            condition(it, "Tripped").contains("Frozen")
        });
        self.as_owner(&self.empty_command(&volumes), 3, &["frozen"]);

        set_breaker("Alert", 5);
        self.as_owner("unfreeze --reason=tested", 0, &[]);
    }
}
