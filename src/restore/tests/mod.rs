//! Simulates histories of accidents and undos without a cluster. `REPRIEVE_TEST_HISTORIES` sets their
//! number, and `REPRIEVE_TEST_SEED` the first seed. It checks these properties:
//!
//! - Exit code 0 implies the oracle's state, and "undone" implies an empty plan.
//! - The order, a repetition and the choice of an ID or a period do not matter.
//! - Nothing changes outside the undone action.
//! - No healthy Site loses a disk, and none stops without its consent (`healthy_fleet.rs`).
//! - The undo of an undo restores the previous state.

mod cluster;
mod healthy_fleet;
mod operator;
mod oracle;
mod reads;
mod recovery;
mod verdicts;
mod week;
mod world;

use fastrand::Rng;

use self::world::{Step, World};

const STEPS: usize = 12;
const MAX_FAILURES: usize = 20;
/// Their histories reach cases that the first 2,000 do not.
const RARE_SEEDS: &[u64] =
    &[63386, 64737, 93113, 121426, 124554, 136517, 136944, 154052, 161069, 181407];

fn play(steps: &[Step]) -> Result<World, String> {
    let mut world = World::new();
    steps.iter().try_for_each(|step| world.step(*step))?;
    Ok(world)
}

/// Removes and simplifies steps for as long as the history fails.
fn shrink(mut steps: Vec<Step>) -> Vec<Step> {
    loop {
        let mut smaller = (0..steps.len()).rev().flat_map(|at| {
            let steps = &steps;
            let replacements = steps[at].simpler().into_iter().map(|it| vec![it]);
            [vec![]]
                .into_iter()
                .chain(replacements)
                .map(move |it| [&steps[..at], &it, &steps[at + 1..]].concat())
        });
        match smaller.find(|it| play(it).is_err()) {
            Some(found) => steps = found,
            None => return steps,
        }
    }
}

/// Returns the shrunk history if it fails.
fn play_seed(seed: u64) -> Result<World, String> {
    let mut random = Rng::with_seed(seed);
    let steps = Vec::from_iter((0..STEPS).map(|_| Step::random(&mut random)));
    play(&steps)
        .map_err(|_| format!("seed {seed}: {}", play(&shrink(steps)).err().unwrap_or_default()))
}

#[test]
fn undos_in_any_order_give_the_state_without_the_undone_actions() {
    let number = |name, default: u64| {
        std::env::var(name).map_or(default, |it| it.parse().expect("a number"))
    };
    let first = number("REPRIEVE_TEST_SEED", 0);
    let mut judged = 0;
    let mut ambiguous = 0;
    let mut failed = vec![];

    for seed in first..first + number("REPRIEVE_TEST_HISTORIES", 2000) {
        match play_seed(seed) {
            Ok(world) => {
                judged += world.judged;
                ambiguous += world.ambiguous;
            }
            Err(history) => {
                eprintln!("{history}\n");
                failed.push(seed);
            }
        }
        assert!(failed.len() < MAX_FAILURES, "the seeds {failed:?} fail");
    }

    assert_eq!(failed, [0; 0], "these seeds fail");
    eprintln!("The oracle has judged {judged} undone objects, and had no answer for {ambiguous}.");
    assert!(judged > 3 * ambiguous);
}

#[test]
fn the_rarest_histories_pass() {
    let failed = RARE_SEEDS.iter().filter_map(|seed| play_seed(*seed).err());
    assert_eq!(Vec::from_iter(failed).join("\n\n"), "");
}
