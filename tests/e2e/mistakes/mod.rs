//! Mixes ordinary actions and mistakes at random on a few Sites, under [`crate::support::checks`].
//! The test keeps a model of each tenant's objects and compares the cluster and the archives with
//! it.
//!
//! `REPRIEVE_TEST_SEED=7 cargo test-all mistakes:: --nocapture` runs another
//! sequence.

use crate::support::install::install;

use crate::support::checks;
use crate::support::cluster::{TestCluster, new_sandbox};
use crate::support::user::{USERS, User, grant};

mod deletions;
mod keyring;
mod model;
mod offboarding;
mod restores;
mod successors;
mod world;

use deletions::DuringHold;
use keyring::Keyring;
use model::State;
use world::World;

const SEED_VARIABLE: &str = "REPRIEVE_TEST_SEED";
const DEFAULT_SEED: u64 = 2022;

#[derive(Clone, Copy, Debug)]
enum Action {
    Edit,
    Prune,
    BackUp,
    BackUpOnChange,
    LoseNamespace,
    RestoreNewest,
    RestoreByTime,
    RestoreObject,
    Cancel(DuringHold),
    Purge(DuringHold),
    ChangeKey,
    DamageArchive,
    Repair,
    ReleaseNamespace,
    OmitLegalHold,
    ReuseName,
    ReuseNameAndId,
    UndoAccident,
}

/// How often each action occurs. The seed decides only the order, the Sites and the details, so
/// every run covers every action.
const ACTIONS: [(Action, usize); 22] = [
    (Action::Edit, 7),
    (Action::Prune, 5),
    (Action::BackUp, 8),
    (Action::BackUpOnChange, 1),
    (Action::LoseNamespace, 3),
    (Action::RestoreNewest, 3),
    (Action::RestoreByTime, 3),
    (Action::RestoreObject, 3),
    (Action::Cancel(DuringHold::Prune), 1),
    (Action::Cancel(DuringHold::DamageArchive), 1),
    (Action::Purge(DuringHold::Nothing), 1),
    (Action::Purge(DuringHold::Prune), 1),
    (Action::Purge(DuringHold::DamageArchive), 1),
    (Action::Purge(DuringHold::ReplaceKey), 1),
    (Action::ChangeKey, 2),
    (Action::DamageArchive, 3),
    (Action::Repair, 3),
    (Action::ReleaseNamespace, 2),
    (Action::OmitLegalHold, 1),
    (Action::ReuseName, 1),
    (Action::ReuseNameAndId, 2),
    (Action::UndoAccident, 2),
];

/// Prints the seed when the test fails.
pub struct Seed(pub u64);

impl Seed {
    pub fn from_environment() -> Self {
        let Ok(given) = std::env::var(SEED_VARIABLE) else { return Self(DEFAULT_SEED) };
        let seed = given.parse();
        Self(
            seed.unwrap_or_else(|_| {
                panic!("{SEED_VARIABLE} is {given:?}. Set it to a whole number.")
            }),
        )
    }
}

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("to repeat this sequence, set {SEED_VARIABLE}={}", self.0);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all restore"]
async fn random_actions_and_mistakes_lose_no_data() {
    let seed = Seed::from_environment();
    print_uncaptured(&format!("mistakes: {SEED_VARIABLE}={}", seed.0));
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let keyring = Keyring::new(&sandbox.dir().join("keys"));
    let operator = keyring.start_operator(&sandbox).await;
    let [alice, bob, carol] = USERS.map(|(name, role)| User::with_role(&sandbox, name, role));
    grant(&sandbox, "oncall", "reprieve-restorer");
    let cluster =
        TestCluster { admin: User::admin(&sandbox), alice, bob, carol, operator, sandbox };
    let mut world = World::new(cluster, keyring, fastrand::Rng::with_seed(seed.0));

    let step = crate::support::user::steps();
    let repeated =
        ACTIONS.into_iter().flat_map(|(action, times)| std::iter::repeat_n(action, times));
    let mut actions: Vec<Action> = repeated.collect();
    world.random.shuffle(&mut actions);
    for (number, action) in actions.into_iter().enumerate() {
        let site = world.random.usize(..world.tenants.len());
        let tenant = &world.tenants[site];
        step(&format!("step {number}: {action:?} on {} ({:?})", tenant.name, tenant.state));
        perform(&mut world, action, site).await;
        world.expect_cluster_matches_model();
    }
    for site in 0..world.tenants.len() {
        step(&format!("final backup of {}", world.tenants[site].name));
        world.recover(site).await;
        world.back_up(site);
    }
    world.repair().await;
    world.expect_cluster_matches_model();
    checks::now(world.cluster.sandbox.dir());
    world.cluster.sandbox.stop().expect("stop the sandbox");
}

async fn perform(world: &mut World, action: Action, site: usize) {
    let needs_intact_site = match action {
        Action::ChangeKey | Action::DamageArchive | Action::Repair => false,
        // Only a Restore from the request recovers objects that were pruned during its hold.
        Action::RestoreNewest | Action::RestoreByTime => {
            matches!(&world.tenants[site].state, State::Purged(purge) if purge.has_pruned_objects())
        }
        _ => true,
    };
    if needs_intact_site {
        world.recover(site).await;
    }
    match action {
        Action::Edit => world.edit(site),
        Action::Prune => world.prune(site),
        Action::BackUp => world.back_up(site),
        Action::BackUpOnChange => world.back_up_on_change(site),
        Action::LoseNamespace => world.lose_namespace(site),
        Action::RestoreNewest => world.restore_newest(site),
        Action::RestoreByTime => world.restore_by_time(site),
        Action::RestoreObject => world.restore_object(site),
        Action::Cancel(mistake) => world.hold_and_cancel(site, mistake).await,
        Action::Purge(mistake) => world.hold_and_purge(site, mistake).await,
        Action::ChangeKey => {
            let keep_old = world.random.bool();
            world.change_key(keep_old).await;
        }
        Action::DamageArchive => world.damage_any_archive(site),
        Action::ReuseName => world.reuse_name(site, false).await,
        Action::ReuseNameAndId => world.reuse_name(site, true).await,
        Action::UndoAccident => world.undo_accident(site).await,
        Action::Repair => world.repair().await,
        Action::ReleaseNamespace => world.release_namespace(site).await,
        Action::OmitLegalHold => world.omit_legal_hold(site).await,
    }
}

/// Bypasses the test runner, which shows `eprintln!` only for a failed test.
fn print_uncaptured(line: &str) {
    use std::io::Write as _;
    std::io::stderr().write_all(format!("{line}\n").as_bytes()).expect("standard error is open");
}
