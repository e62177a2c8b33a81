//! One command rolls back the data of several tenants.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use super::data::WITH_DATA;
use super::stage::Stage;
use super::tenant::{Database, Rows, create_files, in_files};
use crate::plugin::printed_commands;
use crate::support::checks::{elements, text};
use crate::support::user::{User, WAIT_TIMEOUT, condition, expect_condition};

const SITES: [&str; 10] = ["s0", "s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8", "s9"];
/// The migration has also damaged the next one, which has no backup from before it.
const ROLLED_BACK: usize = 7;

/// Returns a time after everything that has happened, and before everything that follows.
fn moment() -> String {
    std::thread::sleep(Duration::from_millis(1100));
    let time = chrono::Utc::now().format("%FT%TZ").to_string();
    std::thread::sleep(Duration::from_millis(1100));
    time
}

fn ids(sites: &[&str]) -> Vec<String> {
    sites.iter().map(|it| format!("site-{it}")).collect()
}

impl Stage {
    fn screen(&self, line: &str, code: i32) -> String {
        let screen = self.restorer.screen(line, code);
        eprintln!("$ kubectl reprieve {line}\n{screen}");
        screen
    }

    /// Adds the digest from the command's dry run.
    fn confirmed(&self, line: &str) -> String {
        let line = line.trim_end_matches(" --yes");
        let plan = self.screen(&format!("{line} --dry-run"), 0);
        let digest = plan.split_once("--confirm ").expect("a digest").1.trim();
        format!("{line} --confirm {digest}")
    }

    /// Returns the name of the Restore.
    fn start_rollback(&self, line: &str) -> String {
        let output =
            self.restorer.output(&Vec::from_iter(line.split(' ').chain(["--no-wait", "-ojson"])));
        let created: Value = serde_json::from_slice(&output.stdout).expect("a Restore");
        text(&created["metadata"]["name"]).to_owned()
    }

    fn ended_restore(&self, name: &str) -> Value {
        let ended = self.admin.wait_until_within(
            3 * WAIT_TIMEOUT,
            &format!("restore {name}"),
            "its end",
            |it| it["status"]["completionTime"].is_string(),
        );
        eprintln!("{name}: {}", condition(&ended, "Succeeded"));
        ended
    }

    fn await_first_tenant(&self, name: &str) {
        self.admin.wait_until(&format!("restore {name}"), "a first tenant", |it| {
            it["status"]["waves"]["passed"].as_i64() > Some(0)
        });
    }

    fn pod_uids(&self, sites: &[&str]) -> BTreeSet<String> {
        let pods = self.admin.get("pods -A -l !reprieve.dev/mover");
        let own = elements(&pods["items"])
            .iter()
            .filter(|it| sites.contains(&text(&it["metadata"]["namespace"])));
        own.map(|it| {
            format!(
                "{} {}",
                it["metadata"]["uid"], it["status"]["containerStatuses"][0]["restartCount"]
            )
        })
        .collect()
    }

    /// Counts the volumes that a Site has or keeps.
    fn volume_count(&self, site: &str) -> usize {
        let volumes = self.admin.get("pv");
        let is_own = |it: &&Value| {
            let claim = &it["spec"]["claimRef"];
            claim["namespace"] == site && ["files", Database::CLAIM].contains(&text(&claim["name"]))
        };
        elements(&volumes["items"]).iter().filter(is_own).count()
    }
}

/// The fleet after a migration that has dropped a column.
struct Migrated<'a> {
    stage: &'a Stage,
    tenants: [Database<'a>; 10],
    at: String,
    saved: Vec<Rows>,
    later: Vec<Rows>,
    bystanders: BTreeSet<String>,
}

impl<'a> Migrated<'a> {
    fn create(stage: &'a Stage) -> Self {
        let tenants = Database::create(stage, SITES);
        let mut saved = vec![];
        for (number, tenant) in tenants.iter().enumerate() {
            tenant.sql("alter table orders add column note text").expect_ok();
            let has_copies = number % 2 == 0;
            stage.patch_site(
                tenant.site,
                &json!({"data": {"snapshots": !has_copies, "store": has_copies}}),
            );
            saved.push(tenant.committed());
        }

        let backed_up = || SITES.into_iter().filter(|it| *it != SITES[ROLLED_BACK]);
        backed_up().for_each(|it| stage.start_backup(it, it));
        backed_up().for_each(|it| expect_condition(&stage.ended_backup(it), "Verified", &["True"]));
        let at = moment();

        for tenant in &tenants[..=ROLLED_BACK] {
            tenant.sql("alter table orders drop column note").expect_ok();
        }
        for site in [SITES[0], SITES[ROLLED_BACK]] {
            stage.back_up(site, &format!("{site}-damaged"));
        }
        let later = tenants.iter().map(Database::wait_for_writes).collect();
        Self { stage, tenants, at, saved, later, bystanders: stage.pod_uids(&SITES[ROLLED_BACK..]) }
    }

    /// Kills the operator during a rollback, and checks its result.
    fn survive(&self, name: &str) -> Value {
        self.stage.await_first_tenant(name);
        let lease = self.stage.admin.get("lease reprieve -n reprieve-system");
        let pod = text(&lease["spec"]["holderIdentity"]).split('_').next().expect("a leader");
        self.stage
            .admin
            .kubectl(&format!("delete pod {pod} -n reprieve-system --force"))
            .expect_ok();

        let ended = self.stage.ended_restore(name);
        expect_condition(&ended, "Succeeded", &["True RolledBack", "7 of 7"]);
        self.expect(0..ROLLED_BACK);
        ended
    }

    /// Only these tenants have the rows of their backups.
    fn expect(&self, rolled_back: std::ops::Range<usize>) {
        for (number, tenant) in self.tenants.iter().enumerate().take(ROLLED_BACK + 1) {
            let has_column = tenant.sql("select note from orders limit 1").ok;
            assert_eq!(has_column, rolled_back.contains(&number), "{}", tenant.site);
            match has_column {
                true => tenant.expect_rows(&self.saved[number], &self.later[number]),
                false => tenant.expect_rows(&self.later[number], &Rows::new()),
            }
        }
        assert_eq!(self.stage.pod_uids(&SITES[ROLLED_BACK..]), self.bystanders);
    }

    fn with_the_plugin(&self) {
        let stage = self.stage;
        let damaged = format!("rollback {}", ids(&SITES[..=ROLLED_BACK]).join(" "));
        stage.restorer.expect_line(&format!("{damaged} --dry-run"), 1, &["needs --at"]);
        let refusal =
            stage.screen(&format!("{damaged} --at {} --claim data-db-* --yes", self.at), 3);
        assert!(
            [SITES[ROLLED_BACK], "gives up"].iter().all(|it| refusal.contains(it)),
            "{refusal}"
        );
        self.expect(0..0);

        let printed = printed_commands(&refusal).remove(0).replace('\'', "");
        stage.restorer.expect_line(&printed, 1, &["--confirm", "7.0 GiB of further storage"]);
        let line = stage.confirmed(&printed);
        self.survive(&stage.start_rollback(&line));

        let pods = stage.pod_uids(&SITES);
        let repeated = stage.screen(&line, 0);
        assert_eq!(stage.pod_uids(&SITES), pods);
        assert!(SITES[..ROLLED_BACK].iter().all(|it| stage.volume_count(it) == 2));

        let way_back = printed_commands(&repeated).pop().expect("a way back");
        let for_two = way_back.replace("--yes", &ids(&SITES[..2]).join(" "));
        stage.screen(&stage.confirmed(&for_two), 0);
        self.expect(2..ROLLED_BACK);
        stage.screen(&stage.confirmed(&way_back), 0);
        self.expect(0..0);
    }

    /// Applies a manifest, and returns the Restore once it has a plan.
    fn apply(&self, user: &User, name: &str, sites: &[&str], undo: Option<&str>) -> Value {
        let source =
            json!({"sites": {"ids": ids(sites), "atTime": undo.is_none().then_some(&self.at)}});
        let spec = json!({"source": source, "rollback": {"undo": undo}});
        user.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name}, "spec": spec})).expect_ok();
        user.wait_until(&format!("restore {name}"), "a plan", |it| {
            it["status"]["report"].is_object()
        })
    }

    fn with_manifests(&self) {
        let user = User::with_role(&self.stage.sandbox, "gitops", "reprieve-restorer");
        let confirm = |planned: &Value| {
            let message = condition(planned, "Succeeded");
            let command = message.split_once("then run: kubectl ").expect(&message).1;
            user.kubectl(&command.replace('\'', "")).expect_ok();
        };

        let refused = self.apply(&user, "eight", &SITES[..=ROLLED_BACK], None);
        let others = format!("rollback id/{} --at", ids(&SITES[..ROLLED_BACK]).join(" id/"));
        expect_condition(
            &refused,
            "Succeeded",
            &["False RollbackRefused", SITES[ROLLED_BACK], &others],
        );

        let planned = self.apply(&user, "seven", &SITES[..ROLLED_BACK], None);
        self.expect(0..0);
        confirm(&planned);
        self.survive("seven");

        confirm(&self.apply(&user, "two", &SITES[..2], Some("seven")));
        expect_condition(&self.stage.ended_restore("two"), "Succeeded", &["True RolledBack"]);
        self.expect(2..ROLLED_BACK);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn seven_tenants_get_their_column_back_and_two_their_later_rows() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let fleet = Migrated::create(&stage);
    fleet.with_the_plugin();
    fleet.with_manifests();
}

/// Creates Sites with the label `tier=shop`, whose file is damaged after their backup. Returns their rollback.
fn damaged_files(stage: &Stage, sites: &[&str]) -> String {
    for site in sites {
        stage.create_site(site, &json!({"data": {"snapshots": false, "store": true}}));
        stage.admin.kubectl(&format!("label site {site} tier=shop")).expect_ok();
        create_files(stage, site, "standard", "good");
        stage.start_backup(site, site);
    }
    sites.iter().for_each(|it| expect_condition(&stage.ended_backup(it), "Verified", &["True"]));

    let at = moment();
    sites.iter().for_each(|it| _ = in_files(stage, it, "echo bad > /files/text"));
    format!("rollback -l tier=shop --at {at}")
}

fn texts(stage: &Stage, sites: &[&str]) -> Vec<String> {
    let read = |site: &&str| stage.read(&stage.volume_of(site, "files").1, "text").expect("a file");
    sites.iter().map(|it| read(it).trim().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_cancelled_rollback_ends_cleanly_and_its_repeat_does_the_rest() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let sites = &SITES[..5];
    let rollback = damaged_files(&stage, sites);
    stage.restorer.expect_line(
        &format!("{rollback} --claim=nothing-* --dry-run"),
        3,
        &["no saved PVC matches"],
    );
    stage.restorer.expect_line(
        &format!("{rollback} --confirm=0123"),
        3,
        &["not that of the current plan"],
    );
    let line = stage.confirmed(&rollback);

    let name = stage.start_rollback(&line);
    stage.admin.wait_until(&format!("restore {name}"), "its start", |it| {
        it["status"]["startTime"].is_string()
    });
    let repeated = stage.restorer.output(&Vec::from_iter(line.split(' ')));
    assert!(String::from_utf8_lossy(&repeated.stdout).contains("is still rolling"), "{repeated:?}");
    stage.await_first_tenant(&name);
    stage.restorer.expect_line(&format!("cancel restore/{name}"), 0, &[]);
    let ended = stage.ended_restore(&name);
    expect_condition(&ended, "Succeeded", &["False CancelledByUser"]);
    let good = sites.iter().zip(texts(&stage, sites)).filter(|it| it.1 == "good");
    let good = Vec::from_iter(good.map(|it| *it.0));
    assert_eq!(good.len(), elements(&ended["status"]["volumes"]).len(), "{ended}");
    assert!((1..sites.len()).contains(&good.len()), "{good:?}");

    good.iter().for_each(|it| _ = in_files(&stage, it, "echo since > /files/text"));
    let result = stage.screen(&line, 0);
    let expected = sites.iter().map(|it| if good.contains(it) { "since" } else { "good" });
    assert_eq!(texts(&stage, sites), Vec::from_iter(expected));
    for site in sites {
        // The notifications of a restore follow from these fields.
        let status = &stage.admin.get(&format!("site {site}"))["status"];
        assert!(
            status["restore"].is_null()
                && (good.contains(site) || status["lastRestore"].is_object()),
            "{status}"
        );
    }

    let way_back = stage.confirmed(&printed_commands(&result).pop().expect("a way back"));
    for _ in 0..2 {
        stage.screen(&way_back, 0);
        assert_eq!(texts(&stage, sites), ["bad"; 5]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_first_tenant_that_cannot_start_on_its_backup_stays_the_only_one() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let sites = &SITES[..4];
    let rollback = damaged_files(&stage, sites);
    let container = json!({
        "name": "app", "command": ["sh", "-ec", "grep bad /files/text; exec sleep 1000000"],
        "readinessProbe": {"exec": {"command": ["grep", "bad", "/files/text"]}, "periodSeconds": 1},
    });
    let patch = json!({"spec": {"template": {"spec": {"containers": [container]}}}}).to_string();
    for site in sites {
        stage.admin.run(&["patch", "deployment/files", "-n", site, "-p", &patch], "").expect_ok();
    }
    for site in sites {
        stage.admin.wait_until(&format!("pods -l app=files -n {site}"), "the new program", |it| {
            let pod = &it["items"][0];
            it["items"][1].is_null()
                && pod["spec"]["containers"][0]["readinessProbe"].is_object()
                && condition(pod, "Ready").starts_with("True")
        });
    }
    let pods = Vec::from_iter(sites.iter().map(|it| stage.pod_uids(&[it])));

    let ended = stage.ended_restore(&stage.start_rollback(&stage.confirmed(&rollback)));
    let failures = elements(&ended["status"]["failures"]);
    let reasons = Vec::from_iter(failures.iter().map(|it| text(&it["reason"])));
    assert_eq!(
        reasons,
        ["WaitingForReady", "WaveStopped", "WaveStopped", "WaveStopped"],
        "{ended}"
    );
    for (site, before) in sites.iter().zip(pods).filter(|it| failures[0]["site"] != *it.0) {
        assert_eq!(stage.pod_uids(&[site]), before);
    }

    let way_back = printed_commands(&condition(&ended, "Succeeded")).pop().expect("a way back");
    stage.screen(&stage.confirmed(&way_back), 0);
    assert_eq!(texts(&stage, sites), ["bad"; 4]);
    stage.expect_only_tenant_volumes(&BTreeSet::new());
}
