//! An accident that the latest release has caught, and that this version must recover from. It leaves
//! volumes in the recycle bin, a journal and a freeze, beside a Site under a legal hold.

use std::time::Duration;

use chrono::Utc;
use reprieve::sandbox::Sandbox;
use serde_json::Value;

use super::upgraded_deletions::volume_and_claim;
use crate::plugin::PluginUser;
use crate::restore::new_cluster::{back_up, ready};
use crate::support::checks::text;
use crate::support::user::{SITE, User, condition, grant, sample};

const DAMAGED: [&str; 2] = ["first", "second"];
const NEXT_DELETION: &str = "delete secret password -n sued --dry-run=server";

pub struct Accident {
    undo: String,
    volume_uids: [Value; 2],
}

fn volume_uid(admin: &User, site: &str) -> Value {
    let is_bound = |claim: &Value| claim["status"]["phase"] == "Bound";
    let claim = admin.wait_until(&format!("pvc data -n {site}"), "bound", is_bound);
    admin.get(&format!("pv {}", text(&claim["spec"]["volumeName"])))["metadata"]["uid"].take()
}

impl Accident {
    pub fn cause(sandbox: &Sandbox) -> Self {
        let admin = User::admin(sandbox);
        let run = |line: &str| _ = admin.kubectl(line).expect_ok();
        let wait_for = |object: &str, type_: &str, fragment: &str| {
            admin.wait_until(object, type_, |live| condition(live, type_).contains(fragment));
        };

        for (number, site) in (11..).zip(DAMAGED.into_iter().chain(["sued"])) {
            admin.set_up(&sample(SITE, site, number));
            ready(&admin, &format!("site {site}"));
            // This backup has neither the PVC nor the Secret, so only the journal can return them.
            back_up(&admin, site, site);
            admin.with_input("create -f -", &volume_and_claim(site).to_string()).expect_ok();
            run(&format!("create secret generic password -n {site} --from-literal=value=old"));
            admin.wait_until(&format!("pv disk-{site}"), "Retain", |volume| {
                volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
            });
        }
        let volume_uids = DAMAGED.map(|site| volume_uid(&admin, site));

        run(r#"patch site sued --type=merge -p {"spec":{"legalHold":{"reason":"lawsuit"}}}"#);
        wait_for("site sued", "LegalHoldInForce", "True");
        run(
            r#"patch dpol default --type=merge -p {"spec":{"breaker":{"mode":"Freeze","sites":2}}}"#,
        );
        wait_for("dpol default", "FreezeWorks", "True");

        std::thread::sleep(Duration::from_secs(2));
        let undo = format!(
            "undo --since={} --site first --site second --yes",
            Utc::now().format("%FT%TZ")
        );
        run(r#"patch secret password -n second -p {"stringData":{"value":"wrong"}}"#);
        admin.wait_until("site second", "a change in the journal", |_| {
            let files = std::fs::read_dir(sandbox.store_dir().join("sites/site-12/bin"));
            files
                .into_iter()
                .flatten()
                .flatten()
                .any(|it| it.file_name().to_string_lossy().contains("change"))
        });
        run("delete secret/password pvc/data -n first");
        run("delete pvc/data -n second");
        wait_for("dpol default", "Tripped", "Frozen");
        for site in DAMAGED {
            wait_for(&format!("site {site}"), "VolumesInBin", "True");
        }
        admin.wait_until("dpol default", "a journal file and a refusal", |_| {
            sandbox.store_dir().join("sites/site-11/bin").exists()
                && !admin.kubectl(NEXT_DELETION).ok
        });
        Self { undo, volume_uids }
    }

    pub fn recover(self, sandbox: &Sandbox) {
        let admin = User::admin(sandbox);
        let [oncall, owner, lawyer, requester] = ["restorer", "policy-admin", "legal", "requester"]
            .map(|role| {
                grant(sandbox, role, &format!("reprieve-{role}"));
                PluginUser(sandbox.user(role, &[]).expect("a kubeconfig"))
            });

        admin.kubectl(NEXT_DELETION).expect_denied(&["frozen"]);
        oncall.expect_line("bin ls", 0, &["disk-first", "disk-second"]);
        oncall.expect_line(&self.undo, 0, &["2 of 2 sites"]);
        assert_eq!(DAMAGED.map(|site| volume_uid(&admin, site)), self.volume_uids);
        assert_eq!(admin.get("secret password -n first")["data"]["value"], "b2xk");
        let value = || admin.get("secret password -n second")["data"]["value"].take();
        assert_ne!(value(), "b2xk");
        for _ in 0..2 {
            oncall.expect_line(&format!("{} --changes", self.undo), 0, &[]);
            assert_eq!(value(), "b2xk");
        }

        admin.kubectl(NEXT_DELETION).expect_denied(&["frozen"]);
        owner.expect_line("unfreeze --reason=upgraded", 0, &[]);
        admin.wait_until("dpol default", "the end of the freeze", |_| {
            admin.kubectl(NEXT_DELETION).ok
        });

        requester.expect_line("plan site/sued", 3, &["legal hold"]);
        lawyer.expect_line("legal-hold sued --lift --reason=lawsuit", 0, &[]);
        requester.expect_line("plan site/sued", 0, &[]);
    }
}
