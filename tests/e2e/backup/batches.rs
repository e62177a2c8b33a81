//! Tests concurrent backups of many Sites. Each archive contains only its own Site, and the batch
//! shares one metadata list of the cluster. A scheduled backup of an unchanged Site refers to the
//! previous archive.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use reprieve::sandbox::proxy::{Call, Fault, Rule, Verb};
use reprieve::sandbox::{Operator, Proxy, Sandbox};
use serde_json::{Value, json};

use crate::restore::new_cluster::{ended, restore};
use crate::support::user::{
    SITE, Snapshot, User, WAIT_TIMEOUT, condition, expect_condition, http, sample,
};
use crate::tools::run_checked;

const SITES: u32 = 24;

struct Fleet {
    operator: Operator,
    proxy: Proxy,
    admin: User,
    sandbox: Sandbox,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn batched_backups_contain_only_their_own_site() {
    let Some(mut fleet) = Fleet::start().await else { return };
    let step = crate::support::user::steps();
    fleet.first_backups_share_one_list().await;
    step("first backups");
    fleet.unchanged_sites_reuse_their_archives().await;
    step("unchanged Sites");
    fleet.changed_sites_get_new_archives().await;
    step("changes before and during the shared list");
    fleet.restores_from_a_referenced_archive();
    step("restore and drill from a reference");
    fleet.does_not_reuse_unreadable_archives().await;
    step("damaged, missing and slow archives");
    fleet.does_not_reuse_archives_after_a_key_change().await;
    step("new signing key");
}

fn list(items: impl IntoIterator<Item = Value>) -> String {
    json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items)}).to_string()
}

fn backup(n: u32, name: &str, purpose: &str) -> Value {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": format!("acme-{n}-{name}")},
        "spec": {"siteRef": {"name": format!("acme-{n}")}, "purpose": purpose},
    })
}

fn is_shared_list(call: &Call) -> bool {
    call.verb == Verb::List && call.namespace.is_empty() && call.uri.contains("limit=250")
}

async fn operator(sandbox: &Sandbox, proxy: &Proxy, flags: &[&str]) -> Operator {
    let kubeconfig =
        proxy.kubeconfig(&sandbox.operator_kubeconfig()).expect("write the proxy's kubeconfig");
    sandbox.start_operator_as(&kubeconfig, flags).await.expect("start the operator")
}

impl Fleet {
    async fn start() -> Option<Self> {
        let sandbox = new_sandbox().await?;
        install(&sandbox).await;
        let (proxy, admin) =
            (sandbox.start_proxy().expect("start the proxy"), User::admin(&sandbox));
        let operator = operator(&sandbox, &proxy, &[]).await;
        let mut objects = vec![json!({
            "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "mail", "namespace": "acme-7"},
            "spec": {"schedule": "0 0 1 1 *", "suspend": true, "jobTemplate": {"spec": {"template": {"spec": {
                "restartPolicy": "Never", "containers": [{"name": "main", "image": "example.com/app:1"}],
            }}}}},
        })];
        for n in 1..=SITES {
            let site = format!("acme-{n}");
            admin.set_up(&sample(SITE, &site, n));
            objects.extend((0..=n % 3).map(|number| {
                json!({
                    "apiVersion": "v1", "kind": "ConfigMap", "data": {"of": site},
                    "metadata": {"name": format!("text-{number}"), "namespace": site},
                })
            }));
            objects.push(json!({
                "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": n,
                "metadata": {"name": site, "labels": {"reprieve.dev/site": site}},
            }));
        }
        // Wait for the inventory, because its list requests would distort the counts below.
        admin.wait_until("sites", "all Sites Ready with an inventory", |all| {
            let is_done = |site: &Value| {
                condition(site, "Ready").starts_with("True")
                    && site["status"]["inventory"].is_object()
            };
            all["items"].as_array().into_iter().flatten().all(is_done)
        });
        admin.set_up(&list(objects));
        Some(Self { operator, proxy, admin, sandbox })
    }

    /// Creates a Backup of each Site while the operator is stopped, so that they form one batch.
    /// Returns the length of the proxy's log before the restart.
    async fn back_up_all(&mut self, name: &str, purpose: &str) -> usize {
        self.operator.process_mut().stop(WAIT_TIMEOUT).expect("stop the operator");
        self.admin
            .with_input("create -f -", &list((1..=SITES).map(|n| backup(n, name, purpose))))
            .expect_ok();
        let before = self.proxy.log().len();
        self.operator = operator(&self.sandbox, &self.proxy, &[]).await;
        before
    }

    fn wait_until_verified(&self, n: u32, name: &str) -> Value {
        let is_verified = |live: &Value| condition(live, "Verified").starts_with("True");
        self.admin.wait_until(&format!("bkp acme-{n}-{name}"), "Verified", is_verified)
    }

    /// Returns the suffix of the earlier Backup whose archive this one refers to, or `None` if it
    /// has its own archive. The `Verified` condition names that Backup.
    fn refers_to(&self, n: u32, name: &str) -> Option<String> {
        let message = condition(&self.wait_until_verified(n, name), "Verified");
        let (_, rest) = message.split_once(&format!("acme-{n}-"))?;
        rest.split(|c: char| !c.is_alphanumeric()).next().map(str::to_owned)
    }

    fn archive(&self, n: u32, name: &str) -> PathBuf {
        let backup = self.wait_until_verified(n, name);
        self.sandbox
            .store_dir()
            .join(backup["status"]["location"].as_str().expect("status.location is set"))
    }

    async fn expect_matches_live_site(&self, n: u32, name: &str) {
        let status = &self.wait_until_verified(n, name)["status"];
        let live = Snapshot::take(&self.sandbox, &format!("acme-{n}")).await;
        assert_eq!(status["digest"], live.root, "{n}: {status}");
        assert_eq!(status["changedObjects"], Value::Null, "{n}");
    }

    /// Counts the lists of `resource` in Site namespaces, starting at index `from` of the proxy's
    /// log.
    fn count_lists(&self, from: usize, resource: &str) -> usize {
        let is_match = |call: &&Call| {
            call.verb == Verb::List
                && call.resource == resource
                && call.namespace.starts_with("acme")
        };
        self.proxy.log()[from..].iter().filter(is_match).count()
    }

    fn change(&self, n: u32, text: &str) {
        self.admin
            .kubectl(&format!(
                r#"patch configmap text-0 -n acme-{n} --type=merge -p {{"data":{{"of":"{text}"}}}}"#
            ))
            .expect_ok();
    }

    async fn first_backups_share_one_list(&mut self) {
        let from = self.back_up_all("1st", "Manual").await;
        for n in 1..=SITES {
            self.expect_matches_live_site(n, "1st").await;
        }
        assert_eq!(
            self.count_lists(from, "configmaps"),
            SITES as usize,
            "one list per Site, plus the shared list"
        );
        assert_eq!(self.count_lists(from, "jobs"), 0, "no Site has Jobs");
        // A list that sets a resourceVersion could be served from a stale cache.
        let shared_lists: Vec<Call> = self.proxy.log().into_iter().filter(is_shared_list).collect();
        assert!(
            shared_lists.len() > 20
                && shared_lists.iter().all(|call| !call.uri.contains("resourceVersion"))
        );
    }

    async fn unchanged_sites_reuse_their_archives(&mut self) {
        let from = self.back_up_all("2nd", "Scheduled").await;
        for n in 1..=SITES {
            assert_eq!(self.refers_to(n, "2nd").as_deref(), Some("1st"), "{n}");
            assert!(fs::metadata(self.archive(n, "2nd")).unwrap().len() < 1000, "{n}");
        }
        assert_eq!(self.count_lists(from, "configmaps"), 0);
        let (_, metrics) = http(self.operator.listen(), "/metrics").expect("metrics");
        assert!(
            metrics.contains(&format!("reprieve_unchanged_backups_total {SITES}")),
            "{metrics}"
        );
    }

    async fn changed_sites_get_new_archives(&mut self) {
        self.change(1, "before");
        for change in [
            "delete configmap text-0 -n acme-2",
            "create secret generic first-of-its-kind -n acme-3",
            "annotate site acme-4 note=new",
            "label namespace acme-5 note=new",
            "annotate priorityclass acme-6 note=new",
            // A CronJob's status update does not count as a change.
            r#"patch cronjob mail -n acme-7 --subresource=status --type=merge -p {"status":{"lastScheduleTime":"2026-01-01T00:00:00Z"}}"#,
        ] {
            self.admin.kubectl(change).expect_ok();
        }
        self.proxy
            .add(Rule::new(Fault::HoldAnswer).when(is_shared_list).resource("configmaps").times(1));
        let from = self.back_up_all("3rd", "Scheduled").await;
        self.proxy.until_held(WAIT_TIMEOUT).await.expect("the shared list has read the ConfigMaps");
        self.change(1, "meanwhile");
        self.change(8, "meanwhile");
        self.admin.create(&backup(8, "late", "Scheduled")).expect_ok();
        self.proxy.release();
        for n in (1..=SITES).filter(|n| *n != 8) {
            assert_eq!(self.refers_to(n, "3rd").as_deref(), (n > 6).then_some("1st"), "{n}");
        }
        for n in 1..=7 {
            self.expect_matches_live_site(n, "3rd").await;
        }
        // A Backup created after a change contains it, even if the shared list is older.
        self.expect_matches_live_site(8, "late").await;
        let was_listed_again = |namespace: &str| {
            self.proxy.log()[from..].iter().any(|call| {
                call.namespace == namespace
                    && call.resource == "serviceaccounts"
                    && call.uri.contains("limit=250")
            })
        };
        assert!(
            was_listed_again("acme-1") && !was_listed_again("acme-2"),
            "only acme-1 differs from the shared list"
        );
        self.wait_until_verified(8, "3rd");
    }

    fn restores_from_a_referenced_archive(&self) {
        let source = json!({"backupRefs": [{"name": "acme-9-3rd"}]});
        let drill = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill", "metadata": {"name": "one"},
            "spec": {"sample": {"backupRefs": [{"name": "acme-7-3rd"}]}},
        });
        self.admin.create(&drill).expect_ok();
        self.admin.kubectl("delete configmap text-0 -n acme-9").expect_ok();
        let mut request = restore("back", &source);
        request["spec"]["include"] = json!([{"kind": "ConfigMap"}]);
        self.admin.create(&request).expect_ok();
        expect_condition(&ended(&self.admin, "back"), "Succeeded", &["True"]);
        assert_eq!(self.admin.get("configmap text-0 -n acme-9")["data"]["of"], "acme-9");
        self.admin.kubectl("wait --for=condition=Drilled drill/one").expect_ok();
    }

    /// The shared list also fails in this step.
    async fn does_not_reuse_unreadable_archives(&mut self) {
        let (damaged, missing, slow) = (10, 11, 12);
        fs::write(self.archive(damaged, "1st"), "no archive").unwrap();
        fs::remove_file(self.archive(missing, "1st")).unwrap();
        // Opening a FIFO blocks, which simulates a slow store.
        let pipe = self.archive(slow, "1st");
        fs::remove_file(&pipe).unwrap();
        run_checked(Command::new("mkfifo").arg(pipe));
        self.proxy.add(Rule::new(Fault::Answer(403)).when(is_shared_list).resource("configmaps"));
        self.back_up_all("4th", "Scheduled").await;
        for n in slow + 1..=SITES {
            assert_eq!(self.refers_to(n, "4th").as_deref(), Some("1st"), "{n}");
        }
        for (n, keyword) in [(damaged, "damaged"), (missing, "missing")] {
            assert_eq!(self.refers_to(n, "4th"), None);
            self.expect_matches_live_site(n, "4th").await;
            for older in ["1st", "2nd", "3rd"] {
                let older = self.admin.get(&format!("bkp acme-{n}-{older}"));
                expect_condition(&older, "Verified", &["False ArchiveInvalid", keyword]);
            }
        }
        let pending = self.admin.get(&format!("bkp acme-{slow}-4th"));
        assert!(!condition(&pending, "Verified").starts_with("True"), "{pending}");
        self.admin.create(&backup(damaged, "5th", "Scheduled")).expect_ok();
        assert_eq!(self.refers_to(damaged, "5th").as_deref(), Some("4th"));
    }

    async fn does_not_reuse_archives_after_a_key_change(&mut self) {
        self.operator.process_mut().stop(WAIT_TIMEOUT).expect("stop the operator");
        let key = concat!(
            "--signing-key-file=",
            env!("CARGO_MANIFEST_DIR"),
            "/tests/golden/keys/test-signing-key.pem"
        );
        self.operator =
            operator(&self.sandbox, &self.proxy, &[key, "--allow-unsigned-archives"]).await;
        for (name, expected) in [("5th", None), ("6th", Some("5th"))] {
            self.admin.create(&backup(SITES, name, "Scheduled")).expect_ok();
            assert_eq!(self.refers_to(SITES, name).as_deref(), expected);
        }
    }
}
