//! A cluster with a real node, its users, and the state of its storage system.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use reprieve::sandbox::{Options, RealNode, Sandbox};
use serde_json::{Value, json};

use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};
use crate::support::user::{REPRIEVE, User, WAIT_TIMEOUT, expect_condition, grant, request};

pub struct Stage {
    pub sandbox: Sandbox,
    pub admin: User,
    /// A user with the role `reprieve-restorer` and no other.
    pub restorer: PluginUser,
}

/// Waits for a state that is not in a Kubernetes object.
#[track_caller]
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Returns the snapshot handles in a Backup's status.
pub fn handles(backup: &Value) -> BTreeSet<String> {
    elements(&backup["status"]["snapshots"])
        .iter()
        .map(|it| text(&it["handle"]).to_owned())
        .collect()
}

/// Like [`Stage::stored`], without a cluster.
pub fn stored_in(disks: &Path, kind: &str) -> BTreeSet<String> {
    let entries = fs::read_dir(disks.join(kind)).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

impl Stage {
    /// Starts the node, without Reprieve. Returns `None` and says why if this machine cannot run it.
    pub async fn bare(storage: Option<&Path>) -> Option<Self> {
        let mut node = RealNode::default();
        node.storage = storage.map(Path::to_owned);
        Self::on(node).await
    }

    /// Like [`Self::bare`], with these options.
    pub async fn on(mut node: RealNode) -> Option<Self> {
        // This shows whether a test fails with an earlier release.
        node.operator = std::env::var_os("REPRIEVE_TEST_OPERATOR").map(PathBuf::from);
        crate::tools::prerequisites::real_node(&node)?;
        // The tests read and change the files of containers.
        crate::tools::prerequisites::root()?;
        let sandbox = Sandbox::start_with_real_node(Options::new(REPRIEVE), node)
            .await
            .expect("start the node");
        crate::support::checks::runs_on_node(
            sandbox.dir(),
            &sandbox.storage_dir().expect("a real node"),
        );
        let ledger = sandbox.dir().join("ledger");
        fs::create_dir(&ledger).expect("create the directory for the ledger");
        fs::set_permissions(&ledger, fs::Permissions::from_mode(0o777))
            .expect("open it to the Pods");
        grant(&sandbox, "rita", "reprieve-restorer");
        let restorer = PluginUser(sandbox.user("rita", &[]).expect("a kubeconfig"));
        Some(Self { admin: User::admin(&sandbox), restorer, sandbox })
    }

    /// Starts the node and installs the Helm chart with these extra arguments, and with the protections of the README's policy.
    pub async fn start(storage: Option<&Path>, helm_args: &[&str]) -> Option<Self> {
        let mut node = RealNode::default();
        node.storage = storage.map(Path::to_owned);
        Self::start_on(node, helm_args).await
    }

    /// Like [`Self::start`], with these options.
    pub async fn start_on(node: RealNode, helm_args: &[&str]) -> Option<Self> {
        // The test decides when a second cluster gets the store, which the journal needs.
        let is_first = node.storage.as_ref().is_none_or(|it| !it.join("keys").exists());
        let stage = Self::on(node).await?;
        stage.install(helm_args).await;
        if is_first {
            stage.sandbox.wait_for_journal().await.expect("the journal starts");
        }
        Some(stage)
    }

    /// Installs the chart for a test of one source of data at a time. Its arguments decide whether there are movers and
    /// base snapshots, and each Site whether it is copied. The tests of `first_pages` and `defaults` keep the defaults.
    pub async fn install(&self, helm_args: &[&str]) {
        let off = "--set=data.enabled=false,data.keepLastSnapshot=false,drill.data=false";
        self.sandbox.install_chart(&[&[off], helm_args].concat()).await.expect("install the chart");
        self.sandbox.keep_backups_for_a_year().await.expect("set the retention");
        self.patch("deletionpolicy/default", r#"{"spec":{"copyVolumes":false}}"#);
    }

    /// Like [`Self::start`], for a test that needs a disk to be deleted with its PVC, or that changes a volume's policy.
    pub async fn without_bin(storage: Option<&Path>, helm_args: &[&str]) -> Option<Self> {
        let stage = Self::start(storage, helm_args).await?;
        stage.set_bin(0);
        Some(stage)
    }

    /// Creates a Site that takes snapshots, with these fields added to its spec. It has only the backups that its test
    /// takes, so that the test can count snapshots and movers.
    pub fn create_site(&self, name: &str, more: &Value) {
        let mut spec = json!({
            "id": format!("site-{name}"), "tenant": {"name": name}, "data": {"snapshots": true},
            "backup": {"schedule": "none", "suspend": true},
        });
        spec.as_object_mut()
            .expect("an object")
            .extend(more.as_object().cloned().unwrap_or_default());
        let site = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": spec});
        self.admin.create(&site).expect_ok();
        self.admin.wait_until(&format!("site {name}"), "active", |live| {
            live["status"]["state"] == "Active"
        });
    }

    /// Creates a StorageClass of the sandbox's driver, with these fields.
    pub fn create_class(&self, name: &str, mut fields: Value) {
        (fields["apiVersion"], fields["kind"]) =
            (json!("storage.k8s.io/v1"), json!("StorageClass"));
        (fields["metadata"], fields["provisioner"]) =
            (json!({"name": name}), json!("csi.sandbox.reprieve.dev"));
        self.admin.create(&fields).expect_ok();
    }

    /// Replaces the sandbox's storage with that of kind and k3s, which has no snapshots.
    pub fn use_local_path(&self) {
        self.admin.kubectl("delete storageclass,volumesnapshotclass standard").expect_ok();
        let metadata = json!({"name": "local-path", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}});
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata,
            "provisioner": "rancher.io/local-path", "volumeBindingMode": "WaitForFirstConsumer",
        });
        self.admin.create(&class).expect_ok();
    }

    /// Sets the window of the recycle bin in the default policy. 0 turns it off.
    pub fn set_bin(&self, seconds: i64) {
        self.patch(
            "deletionpolicy/default",
            &json!({"spec": {"recycleBin": {"keepSeconds": seconds}}}).to_string(),
        );
    }

    /// Applies a merge patch to the spec of a Site.
    pub fn patch_site(&self, name: &str, spec: &Value) {
        self.patch(&format!("site/{name}"), &json!({"spec": spec}).to_string());
    }

    pub fn patch(&self, object: &str, patch: &str) {
        self.admin.run(&["patch", object, "--type=merge", "-p", patch], "").expect_ok();
    }

    /// Creates a Backup that may expire tomorrow.
    pub fn start_backup(&self, site: &str, name: &str) {
        let until = (chrono::Utc::now() + chrono::TimeDelta::days(1)).format("%FT%TZ").to_string();
        let spec = json!({"siteRef": {"name": site}, "keepUntilTime": until});
        let backup = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name}, "spec": spec});
        self.admin.create(&backup).expect_ok();
    }

    pub fn ended_backup(&self, name: &str) -> Value {
        self.admin.wait_until(&format!("bkp {name}"), "its end", |live| {
            live["status"]["completionTime"].is_string()
        })
    }

    /// Takes a backup, which must succeed.
    #[track_caller]
    pub fn back_up(&self, site: &str, name: &str) -> Value {
        self.start_backup(site, name);
        let backup = self.ended_backup(name);
        expect_condition(&backup, "Verified", &["True"]);
        backup
    }

    /// Takes a backup in which one PVC gets its snapshot after all others, and after `meanwhile`.
    pub fn back_up_with_late_claim(
        &self,
        site: &str,
        name: &str,
        claim: &str,
        meanwhile: impl FnOnce(),
    ) {
        let earlier = self.stored("snapshots");
        let others = elements(&self.admin.get(&format!("pvc -n {site}"))["items"]).len() - 1;
        let (_, handle) = self.volume_of(site, claim);
        let fault = self.fault(&format!("refuse-snapshots.{handle}"), "rate limit");

        self.start_backup(site, name);
        eventually("the other snapshots", || {
            self.stored("snapshots").difference(&earlier).count() >= others
        });
        meanwhile();
        fs::remove_file(fault).expect("remove the fault");

        expect_condition(&self.ended_backup(name), "Verified", &["True"]);
    }

    /// Deletes Sites through an approved DeletionRequest.
    pub fn purge(&self, name: &str, sites: &[&str]) -> Value {
        self.request(name, sites);
        self.admin.wait_for_state(name, "AwaitingApproval");
        self.approve(name);
        self.admin.wait_until(&format!("dreq {name}"), "the purge", |live| {
            live["status"]["state"] == "Purging"
        });
        self.admin.wait_for_state(name, "Completed")
    }

    pub fn request(&self, name: &str, sites: &[&str]) {
        let ids: Vec<String> = sites.iter().map(|site| format!("site-{site}")).collect();
        let alice = User::with_role(&self.sandbox, &format!("alice-{name}"), "reprieve-requester");
        eventually("the permission to request", || alice.create(&request(name, "Site", &ids)).ok);
    }

    pub fn approve(&self, name: &str) {
        for approver in ["bob", "carol"].map(|user| format!("{user}-{name}")) {
            let approver =
                (User::with_role(&self.sandbox, &approver, "reprieve-approver"), approver);
            eventually("the permission to approve", || {
                approver.0.try_get(&format!("dreq {name}")).is_ok()
                    && approver.0.approve(name, &approver.1).ok
            });
        }
    }

    /// Deletes namespaces as an administrator can.
    pub fn delete_namespaces(&self, names: &[&str]) {
        let command =
            format!("delete namespace {} --wait=false --ignore-not-found", names.join(" "));
        self.without_guard(reprieve::guard::policy::DELETE_NAMESPACES, &command);
    }

    /// Runs kubectl while this policy of the guard is removed for a moment.
    pub fn without_guard(&self, policy: &str, command: &str) {
        let binding = self.admin.get(&format!("validatingadmissionpolicybinding {policy}"));
        self.admin
            .kubectl(&format!("delete validatingadmissionpolicybinding {policy}"))
            .expect_ok();
        eventually("the guard to allow it", || self.admin.kubectl(command).ok);
        let (api_version, metadata) = (&binding["apiVersion"], json!({"name": policy}));
        self.admin.create(&json!({"apiVersion": api_version, "kind": binding["kind"], "metadata": metadata, "spec": binding["spec"]})).expect_ok();
    }

    /// Deletes namespaces and waits until their PVCs are gone. The guard keeps their Apps until a
    /// restore.
    pub fn lose_namespaces(&self, names: &[&str]) {
        self.delete_namespaces(names);
        for name in names {
            self.admin
                .wait_until(&format!("pvc -n {name}"), "none", |list| list["items"] == json!([]));
        }
    }

    /// Reads the metrics of the operator that the chart has installed.
    pub fn metrics(&self) -> String {
        let lease = self.admin.get("lease reprieve -n reprieve-system");
        let pod = text(&lease["spec"]["holderIdentity"]).split('_').next().unwrap_or_default();
        let path = format!("/api/v1/namespaces/reprieve-system/pods/{pod}:8080/proxy/metrics");
        self.admin.kubectl(&format!("get --raw {path}")).expect_ok().to_owned()
    }

    pub fn disks(&self) -> PathBuf {
        self.sandbox.storage_dir().expect("a real node").join("disks")
    }

    /// Reads a file of a volume in the storage system.
    pub fn read(&self, handle: &str, file: &str) -> Option<String> {
        fs::read_to_string(self.disks().join("volumes").join(handle).join("data").join(file)).ok()
    }

    /// Returns the handles of the `volumes` or `snapshots` in the storage system.
    pub fn stored(&self, kind: &str) -> BTreeSet<String> {
        stored_in(&self.disks(), kind)
    }

    /// Returns the handle of one base snapshot for each volume that has any.
    pub fn bases(&self) -> BTreeSet<String> {
        let all = self.admin.get("volumesnapshotcontents -l reprieve.dev/base-for");
        let pairs = elements(&all["items"]).iter().map(|it| {
            (
                text(&it["spec"]["source"]["volumeHandle"]),
                text(&it["status"]["snapshotHandle"]).to_owned(),
            )
        });
        std::collections::BTreeMap::from_iter(pairs).into_values().collect()
    }

    /// Waits until the storage system has exactly these snapshots, each with one content and without a
    /// VolumeSnapshot.
    #[track_caller]
    pub fn expect_only_snapshots(&self, expected: &BTreeSet<String>) {
        self.admin.wait_until("volumesnapshots -A", "none", |list| list["items"] == json!([]));
        self.admin.wait_until("volumesnapshotcontents", "one for each snapshot", |list| {
            elements(&list["items"]).len() == expected.len()
        });
        assert_eq!(self.stored("snapshots"), *expected);
    }

    /// Returns the name and the handle of the volume of a PVC.
    pub fn volume_of(&self, namespace: &str, claim: &str) -> (String, String) {
        let name =
            text(&self.admin.get(&format!("pvc {claim} -n {namespace}"))["spec"]["volumeName"])
                .to_owned();
        let handle =
            text(&self.admin.get(&format!("pv {name}"))["spec"]["csi"]["volumeHandle"]).to_owned();
        (name, handle)
    }

    /// Makes the CSI driver misbehave until the returned file is removed. See `tools/csi`.
    pub fn fault(&self, name: &str, text: &str) -> PathBuf {
        let file = self.disks().join("faults").join(name);
        fs::create_dir_all(self.disks().join("faults")).expect("create the directory");
        fs::write(&file, text).expect("write the fault");
        file
    }
}
