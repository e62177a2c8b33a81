//! Three deletions that an earlier release has started, and that this version must continue.
//!
//! | Site | Request | State |
//! |---|---|---|
//! | `purged` | `purge` | Completed, with a retained volume |
//! | `held` | `hold` | In its retention window |
//! | `asked` | `open` | With one of two approvals |

use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

use crate::restore::new_cluster::{ended, ready, restore};
use crate::support::checks::elements;
use crate::support::install::policy_without_bin;
use crate::support::user::{SITE, USERS, User, condition, expect_condition, request, sample};

pub const SITES: [&str; 3] = ["purged", "held", "asked"];

/// Returns the PVC `data` for this Site and a static volume with the reclaim policy `Delete`.
pub fn volume_and_claim(site: &str) -> Value {
    let name = format!("disk-{site}");
    let shared_spec = json!({ "accessModes": ["ReadWriteOnce"], "storageClassName": "manual" });
    let (mut volume, mut claim) = (shared_spec.clone(), shared_spec);
    volume["capacity"] = json!({ "storage": "1Gi" });
    volume["persistentVolumeReclaimPolicy"] = json!("Delete");
    volume["hostPath"] = json!({ "path": format!("/tmp/reprieve-no-such-{name}") });
    claim["resources"] = json!({ "requests": { "storage": "1Gi" } });
    claim["volumeName"] = json!(name);
    json!({ "apiVersion": "v1", "kind": "List", "items": [
        { "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name }, "spec": volume },
        { "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "data", "namespace": site }, "spec": claim },
    ]})
}

pub struct Deletions {
    admin: User,
    /// The requester.
    alice: User,
    /// The approvers.
    bob: User,
    carol: User,
}

impl Deletions {
    pub fn new(sandbox: &Sandbox) -> Self {
        let [alice, bob, carol] = USERS.map(|(name, role)| User::with_role(sandbox, name, role));
        Self { admin: User::admin(sandbox), alice, bob, carol }
    }

    pub fn set_up(&self) {
        let Self { admin, alice, carol, .. } = self;
        for (number, site) in (1..).zip(SITES) {
            admin.apply(&sample(SITE, site, number)).expect_ok();
            ready(admin, &format!("site {site}"));
            admin.with_input("create -f -", &volume_and_claim(site).to_string()).expect_ok();
            let create = format!("create deployment web -n {site} --image=web --replicas=2");
            admin.kubectl(&create).expect_ok();
            self.wait_until_in_service(site);
        }

        self.request_with_one_approval("purge", "site-1", 10);
        carol.approve("purge", "carol").expect_ok();
        alice.wait_for_state("purge", "Completed");

        self.request_with_one_approval("hold", "site-2", 3600);
        carol.approve("hold", "carol").expect_ok();
        alice.wait_until("dreq hold", "a retention window", |live| {
            !live["status"]["retention"].is_null()
        });
        admin.wait_until("deployment web -n held", "no Pods", |live| {
            live["spec"]["replicas"] == 0 && live["status"]["replicas"].is_null()
        });

        self.request_with_one_approval("open", "site-3", 10);
    }

    fn request_with_one_approval(&self, name: &str, id: &str, retention_seconds: u32) {
        let mut request = request(name, "Site", &[id.to_owned()]);
        request["spec"]["retentionSeconds"] = json!(retention_seconds);
        self.alice.create(&request).expect_ok();
        self.alice.wait_for_state(name, "AwaitingApproval");

        self.bob.approve(name, "bob").expect_ok();
        self.alice.wait_until(&format!("dreq {name}"), "an approval", |live| {
            live["status"]["approvals"][0]["user"] == "bob"
        });
    }

    fn wait_until_in_service(&self, site: &str) {
        self.admin.wait_until(&format!("site {site}"), "Ready", |live| {
            condition(live, "Ready").starts_with("True")
        });
        self.admin.wait_until(&format!("deployment web -n {site}"), "two Pods", |live| {
            live["status"]["readyReplicas"] == 2
        });
        let claim = self.admin.wait_until(&format!("pvc data -n {site}"), "bound", |live| {
            live["status"]["phase"] == "Bound"
        });
        assert_eq!(claim["spec"]["volumeName"], format!("disk-{site}"));
    }

    /// Checks that the Site is still held, and that a cancellation returns it to service. `before` is
    /// the Site as the release has left it.
    pub fn cancel_hold(&self, before: &Value) {
        let site = self.admin.get("site held");
        assert_eq!(site["metadata"]["uid"], before["metadata"]["uid"]);
        assert_eq!(site["status"]["state"], "PendingDeletion", "{site}");
        assert_eq!(self.admin.get("dreq hold")["status"]["state"], "Held");
        assert_eq!(self.admin.get("deployment web -n held")["spec"]["replicas"], 0);
        let volume = self.admin.get("pv disk-held");
        assert_eq!(volume["spec"]["persistentVolumeReclaimPolicy"], "Retain");

        self.alice
            .kubectl(r#"patch dreq hold --type=merge -p {"spec":{"cancel":true}}"#)
            .expect_ok();
        self.alice.wait_for_state("hold", "Cancelled");
        self.wait_until_in_service("held");
        assert_eq!(policy_without_bin(&self.admin.get("pv disk-held")), "Delete");
    }

    /// Checks that the second approver cannot complete the quorum with the approval of an earlier plan.
    pub fn expect_first_approval_outdated(&self) {
        self.carol.approve("open", "carol").expect_ok();
        let open = self.alice.wait_until("dreq open", "the second approval", |live| {
            elements(&live["status"]["approvals"]).iter().any(|it| it["user"] == "carol")
        });
        assert_eq!(open["status"]["state"], "AwaitingApproval", "{open}");
        expect_condition(&open, "Approved", &["False"]);
    }

    /// Approves the current plan of the open request, and waits for the purge.
    pub fn complete_open_request(&self) {
        self.bob.approve("open", "bob").expect_ok();
        self.carol.approve("open", "carol").expect_ok();
        self.alice.wait_for_state("open", "Completed");
        self.admin.kubectl("get namespace asked").expect_error(&["NotFound"]);
    }

    /// Restores the Site that a request has purged, and checks that it gets its retained volume.
    pub fn restore(&self, request: &str, site: &str) {
        let volume_uid = || self.admin.get(&format!("pv disk-{site}"))["metadata"]["uid"].take();
        let retained = volume_uid();

        let mut restore = restore(request, &json!({ "deletionRequestRef": { "name": request } }));
        restore["spec"]["includePurged"] = json!(true);
        self.admin.create(&restore).expect_ok();
        let live = ended(&self.admin, request);

        expect_condition(&live, "Succeeded", &["True"]);
        expect_condition(&live, "Verified", &["True"]);
        self.wait_until_in_service(site);
        assert_eq!(volume_uid(), retained);
    }
}
