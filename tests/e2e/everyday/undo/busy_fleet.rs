//! Tenants do their ordinary work, and then a game day hits some of them. `REPRIEVE_TEST_SEED` chooses
//! another seed, or a range such as `1..21` for one day after the other in the same fleet.

use std::collections::BTreeMap;

use fastrand::Rng;
use reprieve::sandbox::Program;
use serde_json::Value;

use super::Office;
use super::churn::Tenant;
use super::game_day::GameDay;
use super::routine::{scale_in, scale_out};
use crate::support::alert_rules::Scraper;
use crate::support::user::{seeds, steps};

pub(super) const SITES: [&str; 8] =
    ["acme", "bolt", "cork", "dune", "echo", "fern", "gale", "hill"];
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
    intended: [Action; 4],
    routine: [Action; 6],
}

fn schedules(random: &mut Rng) -> BTreeMap<String, Schedule> {
    let schedule = |site: &str| {
        let mut it = Schedule { intended: INTENDED, routine: ROUTINE };
        random.shuffle(&mut it.intended);
        random.shuffle(&mut it.routine);
        (site.to_owned(), it)
    };
    SITES.map(schedule).into()
}

pub(super) fn in_parallel(office: &Office, work: impl Fn(&Tenant<'_>) + Sync) {
    let (runtime, work) = (&tokio::runtime::Handle::current(), &work);
    std::thread::scope(|scope| {
        for site in SITES {
            scope.spawn(move || {
                let _runtime = runtime.enter();
                work(&Tenant(office, site.to_owned()));
            });
        }
    });
}

/// The circuit breaker names the script's entries, and none of a healthy tenant.
fn expect_alarm(office: &Office, accident: &[Value]) {
    let scripts = accident.iter().filter(|it| it["manager"].is_null());
    let largest = scripts.max_by_key(|it| it["siteCount"].as_i64()).cloned();
    office.admin.wait_until("dpol default", "only the accident's entries", |_| {
        office
            .breaker_command(largest.as_slice())
            .split(' ')
            .skip(1)
            .all(|id| accident.iter().any(|it| it["id"] == id))
    });

    let fired = Scraper::start(office.operator.listen()).fired().unwrap_or_default();
    assert!(fired.contains("ReprieveBreakerTripped"), "{fired}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn the_printed_command_reverses_the_accident_and_nothing_else() {
    let seeds = seeds("78");
    let all = &schedules(&mut Rng::with_seed(seeds.start));
    let step = steps();

    let Some(mut office) = Office::with_databases(&SITES).await else { return };
    // The environment is immutable, and matters only for DeletionRequests.
    let policy = POLICY.replace("environment: Production", "environment: Development");
    office.admin.with_input("apply --server-side --force-conflicts -f -", &policy).expect_ok();
    // A freeze would keep the script from most of its damage.
    office.set_breaker(r#"{"mode":"Alert"}"#);
    in_parallel(&office, |tenant @ Tenant(_, site)| {
        let patch = r#"{"spec":{"backup":{"schedule":"@yearly"}}}"#;
        tenant.kubectl(&format!("patch site {site} --type=merge -p {patch}"));
        tenant.kubectl("create secret generic key --from-literal=a=old");
        tenant.kubectl("create rolebinding contractor --clusterrole=admin --user=contractor");
    });
    office.run("oncall", "backup --all", 0, &[]);

    let alerts = Scraper::start(office.operator.listen());
    in_parallel(&office, |it| all[&it.1].intended[..2].iter().for_each(|work| work(it)));
    let api_server = office.0.sandbox.process(Program::ApiServer).expect("an API server");
    api_server.restart().expect("it restarts");
    office.0.sandbox.wait_until_ready().await.expect("the cluster is ready");
    in_parallel(&office, |it| all[&it.1].routine[..2].iter().for_each(|work| work(it)));
    let backups = office.run("oncall", "backup --all", 0, &[]);
    assert!(!backups.contains("Warning"), "{backups}");
    alerts.wait_for_retries();
    assert_eq!(alerts.fired(), None);
    step("ordinary work");

    let work = |tenant: &Tenant<'_>| {
        revoke_access(tenant);
        all[&tenant.1].routine[2..4].iter().for_each(|work| work(tenant));
    };
    let mut day = GameDay::new(seeds.start);
    day.play(&mut office, work, expect_alarm).await;
    step(&format!("{day:?}"));

    for seed in seeds.skip(1) {
        day.clean_up(&office);
        day = GameDay::new(seed);
        day.play(&mut office, rotate_key, |_, _| {}).await;
        step(&format!("{day:?}"));
    }
}
