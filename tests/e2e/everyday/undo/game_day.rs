//! One seeded incident in the busy fleet. On-call takes each command from the timeline, in a random order,
//! and runs it twice. The accident has the field manager of the healthy upgrades.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use fastrand::Rng;
use reprieve::api::names::OPERATOR_USER;
use serde_json::{Value, json};

use super::Office;
use super::busy_fleet::{SITES, in_parallel};
use super::churn::Tenant;
use super::entries::{SHOP, STAGING, command};
use crate::support::checks::{elements, text};
use crate::support::user::condition;

/// The recommended circuit breaker trips at this number of Sites.
const DELETING: usize = 5;
/// What the script may delete.
const DELETIONS: [&str; 4] =
    ["sts,secret,pvc", "all,secret,pvc", "secret,deploy,sts", "pvc,secret"];
/// What the pipeline may do after its bad apply.
const OVERWRITES: [&str; 4] = [
    "set image deployment/SHOP web=web:bad",
    r#"patch deployment/SHOP -p {"spec":{"replicas":2}}"#,
    r#"patch secret db -p {"stringData":{"password":"generated"}}"#,
    "label service/SHOP configmap/SHOP stage=test",
];

/// When the operator is killed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Crash {
    BeforeAccident,
    AfterRepairs,
    DuringUndo,
}

#[derive(Debug)]
pub(super) struct GameDay {
    /// The name of this day's release.
    shop: String,
    deletion: &'static str,
    overwrites: Vec<&'static str>,
    deleted_in: Vec<&'static str>,
    /// The last of these loses nothing, and is repaired in part by hand.
    applied_in: Vec<&'static str>,
    crash: Crash,
    seed: u64,
}

type State = BTreeMap<String, Value>;

impl GameDay {
    pub fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let mut sites = SITES;
        random.shuffle(&mut sites);
        Self {
            seed,
            shop: format!("day{seed}"),
            deletion: DELETIONS[random.usize(..DELETIONS.len())],
            overwrites: random.choose_multiple(OVERWRITES, 2),
            deleted_in: sites[..DELETING].to_vec(),
            applied_in: sites[random.usize(3..DELETING)..=DELETING].to_vec(),
            crash: [Crash::AfterRepairs, Crash::BeforeAccident, Crash::DuringUndo]
                [seed as usize % 3],
        }
    }

    fn damaged(&self) -> BTreeSet<&'static str> {
        self.deleted_in.iter().chain(&self.applied_in).copied().collect()
    }

    fn named(&self, text: &str) -> String {
        text.replace("SHOP", &self.shop)
    }

    /// `work` is what a healthy tenant does besides an upgrade. `alarm` sees the entries of the accident.
    pub async fn play(
        &self,
        office: &mut Office,
        work: impl Fn(&Tenant<'_>) + Sync,
        alarm: impl FnOnce(&Office, &[Value]),
    ) {
        in_parallel(office, |tenant| office.deploy(&tenant.1, "helm", &self.named(SHOP)));
        let mut expected = state(office, &self.damaged());
        // Nothing tells an intended deletion from an accident that follows it at once.
        tokio::time::sleep(Duration::from_secs(10)).await;
        let earlier = office.entries(|_| true);

        if self.crash == Crash::BeforeAccident {
            office.0.operator.process_mut().kill().expect("the operator stops");
        }
        in_parallel(office, |tenant| self.accident(tenant, &work));
        if self.crash == Crash::BeforeAccident {
            office.restart_operator().await;
            // Some of this work waits for the operator.
            in_parallel(office, |tenant| {
                if !self.damaged().contains(tenant.1.as_str()) {
                    work(tenant)
                }
            });
        }
        let is_accident = |entry: &Value| {
            let is_in = |sites: &[&str]| {
                elements(&entry["sites"]).iter().any(|it| sites.contains(&text(it)))
            };
            earlier.iter().all(|it| it["id"] != entry["id"])
                && (entry["manager"] == "helm" && is_in(&self.applied_in)
                    || entry["manager"].is_null() && is_in(&self.deleted_in))
        };
        let entries = office.entries(is_accident);
        alarm(office, &entries);

        self.repair_by_hand(office, &mut expected);
        if self.crash == Crash::AfterRepairs {
            office.0.operator.process_mut().kill().expect("the operator stops");
            office.restart_operator().await;
        }

        let start = Utc::now();
        let log = self.respond(office, entries).await;
        assert_eq!(written_since(office, start), self.damaged(), "{self:?}: {log}");
        let found = state(office, &self.damaged());
        for name in expected.keys().chain(found.keys()) {
            assert_eq!(found.get(name), expected.get(name), "{name}: {self:?}: {log}");
        }
    }

    fn accident(&self, tenant @ Tenant(office, site): &Tenant<'_>, work: &impl Fn(&Tenant<'_>)) {
        if self.applied_in.contains(&site.as_str()) {
            office.deploy(site, "helm", &self.named(STAGING));
            self.overwrites.iter().for_each(|line| {
                tenant.kubectl(&format!("{} --field-manager=helm", self.named(line)))
            });
        }
        if self.deleted_in.contains(&site.as_str()) {
            tenant.kubectl(&format!("delete {} --all --wait=false", self.deletion));
        }
        if !self.damaged().contains(site.as_str()) {
            office.deploy(
                site,
                "helm",
                &self.named(SHOP).replace("basic", "gold").replace("web:1", "web:2"),
            );
            if self.crash != Crash::BeforeAccident {
                work(tenant);
            }
        }
    }

    /// The tenant also changes its plan, in the object that the accident has overwritten.
    fn repair_by_hand(&self, office: &Office, expected: &mut State) {
        let site = self.applied_in[self.applied_in.len() - 1];
        for line in [
            r#"patch configmap SHOP -p {"data":{"DB_HOST":"db.production"}}"#,
            "delete networkpolicy SHOP",
            r#"patch configmap SHOP --field-manager=helm -p {"data":{"PLAN":"silver"}}"#,
        ] {
            Tenant(office, site.to_owned()).kubectl(&self.named(line));
        }
        expected.get_mut(&format!("ConfigMap/{site}/{}", self.shop)).expect("the settings")["data"]
            ["PLAN"] = json!("silver");
    }

    /// Returns the output.
    async fn respond(&self, office: &mut Office, mut entries: Vec<Value>) -> String {
        Rng::with_seed(self.seed).shuffle(&mut entries);
        let mut log = format!("{}\n", json!(entries));

        for (index, entry) in entries.iter().enumerate() {
            let undo = format!("{} --yes", command(entry));

            // The plan says which tenants need another entry in order to serve.
            let plan = office.json("oncall", &format!("{} --dry-run", command(entry)));
            let stays_down = |it: &&Value| text(&it["message"]).contains("stays down");
            for failure in elements(&plan["failures"]).iter().filter(stays_down) {
                log += &office.run("oncall", &format!("{} --yes", command(failure)), 0, &[]);
            }

            if self.crash == Crash::DuringUndo && index + 1 == entries.len() {
                let restore = format!("restore {}", self.shop);
                office.run("oncall", &format!("{undo} --no-wait --name={}", self.shop), 0, &[]);
                office
                    .admin
                    .wait_until(&restore, "its plan", |it| it["status"]["sites"].is_object());
                office.0.operator.process_mut().kill().expect("the operator stops");
                office.restart_operator().await;
                let ended = office.admin.wait_until(&restore, "its end", |it| {
                    it["status"]["completionTime"].is_string()
                });
                assert!(condition(&ended, "Succeeded").contains("True"), "{ended}");
            } else {
                log += &office.run("oncall", &undo, 0, &[]);
            }
            log += &office.run("oncall", &undo, 0, &[]);
        }
        log
    }

    pub fn clean_up(&self, office: &Office) {
        office.kubectl(
            &self.named(
                "delete deployment,service,configmap -A --field-selector=metadata.name=SHOP",
            ),
        );
    }
}

/// Returns the objects of these Sites, once their workloads are ready.
fn state(office: &Office, sites: &BTreeSet<&str>) -> State {
    let is_wanted = |it: &&Value| sites.contains(text(&it["metadata"]["namespace"]));
    let kinds = "sts,deploy,secret,pvc,cm,sa,rolebinding,service,networkpolicy -A";
    let all = office.admin.wait_until(kinds, "ready workloads", |all| {
        let mut objects = elements(&all["items"]).iter().filter(is_wanted);
        objects.all(|it| it["spec"]["replicas"] == it["status"]["readyReplicas"])
    });

    let describe = |it: &Value| {
        let metadata = &it["metadata"];
        let name = [&it["kind"], &metadata["namespace"], &metadata["name"]].map(text).join("/");
        let mut object: Value = ["spec", "data", "subjects", "roleRef"]
            .map(|field| (field, it[field].clone()))
            .into_iter()
            .collect();
        object["metadata"] = json!([metadata["labels"], metadata["deletionTimestamp"]]);
        // A restart is not a change.
        object["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] =
            Value::Null;
        (name, object)
    };
    elements(&all["items"]).iter().filter(is_wanted).map(describe).collect()
}

/// Returns the Sites in whose namespace, or to whose volumes, the operator has written.
fn written_since(office: &Office, start: DateTime<Utc>) -> BTreeSet<&'static str> {
    let mut writes = office.sandbox.audit().read().expect("the audit log");
    writes.retain(|it| {
        let is_read = it.dry_run || ["get", "list", "watch"].contains(&it.verb.as_str());
        it.time >= start && it.user.name == OPERATOR_USER && !is_read
    });
    let is_written = |site: &&str| {
        writes.iter().any(|it| {
            it.namespace == *site || it.resource == "persistentvolumes" && it.name.starts_with(site)
        })
    };
    SITES.into_iter().filter(is_written).collect()
}
