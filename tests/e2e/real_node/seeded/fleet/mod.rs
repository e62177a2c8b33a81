//! Runs sequences on several Sites side by side in one cluster. Each Site has a Pod with two PVCs.
//!
//! `REPRIEVE_TEST_SEED=100..110 cargo test-all fleet::random --nocapture` runs ten other sequences.

mod actions;
mod bin;
mod oracle;
mod site;
mod sync;

use parking_lot::RwLock;
use serde_json::json;

use crate::real_node::data::WITH_BASES;
use crate::real_node::stage::Stage;
use actions::{Action, Sequence};
use site::{Setup, Site};

const STEPS: usize = 10;

/// Runs one sequence for each entry. The seed chooses the actions if there are none.
async fn run(sequences: Vec<(u64, Setup, &[Action])>) {
    let Some(stage) = Stage::start(None, &WITH_BASES).await else { return };
    let policy = json!({"spec": {"backup": {"storeData": true, "dataBeforePurge": true}}});
    stage.patch("deletionpolicy/default", &policy.to_string());
    crate::support::user::grant(&stage.sandbox, bin::OWNER, "reprieve-policy-admin");
    let (stage, guard, runtime) = (&stage, &RwLock::new(()), &tokio::runtime::Handle::current());
    let perform = move |seed, setup, actions: &[Action]| {
        let _runtime = runtime.enter();
        let mut sequence = Sequence::start(Site::create(stage, guard, seed, setup), seed);
        actions.iter().for_each(|action| sequence.perform(*action));
        for _ in 0..if actions.is_empty() { STEPS } else { 0 } {
            let action = sequence.choose();
            sequence.perform(action);
        }
        sequence.finish();
    };
    let failed: Vec<u64> = tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            let start =
                |(seed, setup, actions)| (seed, scope.spawn(move || perform(seed, setup, actions)));
            let threads: Vec<_> = sequences.into_iter().map(start).collect();
            threads
                .into_iter()
                .filter_map(|(seed, thread)| thread.join().is_err().then_some(seed))
                .collect()
        })
    });
    assert!(failed.is_empty(), "the sequences {failed:?} failed; see above");
    stage.expect_only_tenant_volumes(&Default::default());
    stage.admin.wait_until(
        "volumesnapshotcontents -l reprieve.dev/base-for",
        "one for each volume",
        |list| crate::support::checks::elements(&list["items"]).len() == stage.bases().len(),
    );
    crate::support::checks::now(stage.sandbox.dir());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn fixed_sequences_return_the_right_bytes() {
    use Action::*;
    let setup =
        |snapshots, retains, waits_for_pod| Setup { snapshots, retains, waits_for_pod, bin: false };
    run(vec![
        (
            1,
            setup(false, false, false),
            &[Wipe, BackUp, DeleteWorkload, RestoreAt, FollowAdvice, Undo],
        ),
        (2, setup(false, false, true), &[Write, Purge, RestoreFromStore, LoseDisks]),
        (6, setup(true, false, true), &[Write, RollBackSelected, Undo, RollBackSelected]),
        (
            3,
            setup(true, false, false),
            &[Write, BackUp, Write, TwoRollbacks, DeleteClaims, RestoreObject, RollBackFenced],
        ),
        (
            4,
            Setup { bin: true, ..setup(true, false, true) },
            &[
                RollBack,
                Write,
                DeleteClaims,
                RestoreFromBin,
                Write,
                LoseNamespace,
                Restore,
                UndoTermination,
                Write,
                DeleteClaims,
                UndoDeletions,
            ],
        ),
        (
            5,
            Setup { bin: true, ..setup(true, false, false) },
            &[Write, ExpireBin, Restore, Write, Freeze, UndoDeletions, UndoAgainstSync, EmptyBin],
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn random_sequences_return_the_right_bytes() {
    let seeds = crate::support::user::seeds("1..4");
    let setup = |seed| Setup {
        snapshots: seed & 1 != 0,
        retains: seed & 2 != 0,
        waits_for_pod: seed & 4 != 0,
        bin: u64::count_ones(seed) & 1 != 0,
    };
    run(seeds.map(|seed| (seed, setup(seed), &[][..])).collect()).await;
}
