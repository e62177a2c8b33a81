//! Tenants do their ordinary work, an accident hits some of them, and on-call runs the command that
//! Reprieve prints. `REPRIEVE_TEST_SEED` chooses another sequence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use fastrand::Rng;
use reprieve::api::names::OPERATOR_USER;
use reprieve::kinds::Burst;
use reprieve::sandbox::Program;
use serde_json::{Value, json};

use super::Office;
use super::changes::last_command;
use super::churn::Tenant;
use super::routine::{scale_in, scale_out};
use crate::support::alert_rules::Scraper;
use crate::support::checks::{elements, text};
use crate::support::user::steps;

const SITES: [&str; 8] = ["acme", "bolt", "cork", "dune", "echo", "fern", "gale", "hill"];
/// The recommended circuit breaker trips at this number of Sites.
const DAMAGED: usize = 5;
/// What the script may delete.
const ACCIDENTS: [&str; 4] =
    ["sts,secret,pvc", "all,secret,pvc", "secret,deploy,sts", "pvc,secret"];
/// What the bad apply may do, besides replacing a password.
const OVERWRITES: [&str; 4] = [
    "set image sts/db postgres=postgres:18",
    "scale sts/db --replicas=0",
    r#"patch secret key -p {"data":null}"#,
    "label secret,sts --all stage=test",
];
const POLICY: &str = include_str!("../../../../deploy/samples/policy.yaml");

type Action = fn(&Tenant<'_>);

/// Work that Reprieve cannot tell from an accident by the deleted object.
const INTENDED: [Action; 4] =
    [rotate_key, revoke_access, |it| it.upgrade_release(), |it| it.replace_replica()];
const ROUTINE: [Action; 6] = [
    scale_in_and_out,
    |it| it.roll_out(),
    |it| it.run_job(),
    |it| it.use_ephemeral_volume(),
    |it| it.refresh_pull_secret(),
    |it| it.recreate_stateful_set(),
];

fn rotate_key(tenant: &Tenant<'_>) {
    tenant.kubectl("delete secret key");
    tenant.kubectl("create secret generic key --from-literal=a=new");
}

fn revoke_access(tenant: &Tenant<'_>) {
    tenant.kubectl("delete rolebinding contractor --ignore-not-found");
}

fn scale_in_and_out(tenant: &Tenant<'_>) {
    scale_out(tenant, "old");
    scale_in(tenant, 1);
    scale_out(tenant, "new");
}

/// Each tenant has its own order of all actions, and goes through a part of it in each phase.
struct Schedule {
    site: &'static str,
    intended: [Action; 4],
    routine: [Action; 6],
    is_damaged: bool,
}

fn schedules(random: &mut Rng) -> Vec<Schedule> {
    let damaged = random.choose_multiple(SITES, DAMAGED);
    let schedule = |site| {
        let mut it = Schedule {
            site,
            intended: INTENDED,
            routine: ROUTINE,
            is_damaged: damaged.contains(&site),
        };
        random.shuffle(&mut it.intended);
        random.shuffle(&mut it.routine);
        it
    };
    SITES.map(schedule).into()
}

fn in_parallel(office: &Office, all: &[Schedule], work: impl Fn(&Tenant<'_>, &Schedule) + Sync) {
    let runtime = tokio::runtime::Handle::current();
    std::thread::scope(|scope| {
        for schedule in all {
            scope.spawn(|| {
                let _runtime = runtime.enter();
                work(&Tenant(office, schedule.site.to_owned()), schedule);
            });
        }
    });
}

/// Returns the objects of these Sites, once their workloads are ready.
fn state(office: &Office, sites: &BTreeSet<&str>) -> BTreeMap<String, Value> {
    let is_wanted = |it: &&Value| sites.contains(text(&it["metadata"]["namespace"]));
    let kinds = "sts,deploy,secret,pvc,cm,sa,rolebinding -A";
    let all = office.admin.wait_until(kinds, "ready workloads", |all| {
        let mut objects = elements(&all["items"]).iter().filter(is_wanted);
        objects.all(|it| it["spec"]["replicas"] == it["status"]["readyReplicas"])
    });

    let describe = |it: &Value| {
        let metadata = &it["metadata"];
        let name = [&it["kind"], &metadata["namespace"], &metadata["name"]].map(text).join("/");
        let fields = ["spec", "data", "subjects", "roleRef"].map(|field| &it[field]);
        (name, json!([metadata["labels"], metadata["deletionTimestamp"], fields]))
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn the_printed_command_reverses_the_accident_and_nothing_else() {
    let seed =
        std::env::var("REPRIEVE_TEST_SEED").ok().and_then(|it| it.parse().ok()).unwrap_or(78);
    let random = &mut Rng::with_seed(seed);
    let all = &schedules(random);
    let accident = ACCIDENTS[random.usize(..ACCIDENTS.len())];
    let damaged = all.iter().filter(|it| it.is_damaged).map(|it| it.site).collect();
    let step = steps();

    let Some(mut office) = Office::with_databases(&SITES).await else { return };
    // The environment is immutable, and matters only for DeletionRequests.
    let policy = POLICY.replace("environment: Production", "environment: Development");
    office.admin.with_input("apply --server-side --force-conflicts -f -", &policy).expect_ok();
    in_parallel(&office, all, |tenant, Schedule { site, .. }| {
        let patch = r#"{"spec":{"backup":{"schedule":"@yearly"}}}"#;
        tenant.kubectl(&format!("patch site {site} --type=merge -p {patch}"));
        tenant.kubectl("create secret generic key --from-literal=a=old");
        tenant.kubectl("create rolebinding contractor --clusterrole=admin --user=contractor");
    });
    office.run("oncall", "backup --all", 0, &[]);
    step(&format!("seed {seed}: {accident} in {damaged:?}"));

    let alerts = Scraper::start(office.operator.listen());
    in_parallel(&office, all, |tenant, it| it.intended[..2].iter().for_each(|work| work(tenant)));
    // An intended deletion right before the accident would be a part of its burst.
    let burst_end = Instant::now() + Duration::from_secs(Burst::PAUSE_SECONDS as u64 + 10);
    let api_server = office.0.sandbox.process(Program::ApiServer).expect("an API server");
    api_server.restart().expect("it restarts");
    office.0.sandbox.wait_until_ready().await.expect("the cluster is ready");
    let office = &office;
    in_parallel(office, all, |tenant, it| it.routine[..2].iter().for_each(|work| work(tenant)));
    let backups = office.run("oncall", "backup --all", 0, &[]);
    assert!(!backups.contains("Warning"), "{backups}");
    tokio::time::sleep_until(burst_end.into()).await;
    let before = state(office, &damaged);
    assert_eq!(alerts.fired(), None);
    step("ordinary work");

    in_parallel(office, all, |tenant, it| {
        if it.is_damaged {
            return tenant.kubectl(&format!("delete {accident} --all --wait=false"));
        }
        revoke_access(tenant);
        it.routine[2..4].iter().for_each(|work| work(tenant));
    });
    let undo = office.exact_command();
    eprintln!("{}", office.run("oncall", "undo", 0, &[&format!("{undo}\n")]));
    let fired = Scraper::start(office.operator.listen()).fired().unwrap_or_default();
    assert!(fired.contains("ReprieveBreakerTripped"), "{fired}");
    step("the accident");

    let start = Utc::now();
    let output = office.run("oncall", &format!("{undo} --yes"), 0, &[]);
    assert_eq!(written_since(office, start), damaged, "{output}");
    let after = state(office, &damaged);
    for name in before.keys().chain(after.keys()) {
        assert_eq!(after.get(name), before.get(name), "{name}: {output}");
    }
    step("the undo");

    undo_a_bad_apply(office, all, &damaged, random);
    step("the bad apply");
}

fn undo_a_bad_apply(office: &Office, all: &[Schedule], damaged: &BTreeSet<&str>, random: &mut Rng) {
    let overwrites = random.choose_multiple(OVERWRITES, 2);
    let before = state(office, damaged);
    in_parallel(office, all, |tenant, it| {
        if it.is_damaged {
            office.set_password(it.site, "generated");
            overwrites.iter().for_each(|line| tenant.kubectl(line));
        } else {
            tenant.kubectl("rollout restart sts/db");
            tenant.kubectl(&format!("annotate secret db synced={}", Utc::now().to_rfc3339()));
        }
    });

    let list = office.run("oncall", "undo", 0, &["--changes"]);
    let start = Utc::now();
    let output = office.run("oncall", &format!("{} --yes", last_command(&list)), 0, &[]);
    assert_eq!(&written_since(office, start), damaged, "{list}{output}");
    assert_eq!(state(office, damaged), before, "{overwrites:?}: {list}{output}");
}
