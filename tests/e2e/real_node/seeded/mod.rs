//! Runs the seeded sequences of `tests/volumes` on a real node. The oracle is the files in the directories of
//! the storage system.
//!
//! `REPRIEVE_TEST_SEED=7 cargo test-all real_node::seeded::first --nocapture` runs another sequence.

mod disks;
mod fleet;
#[path = "../../../volumes/model.rs"]
mod model;
mod node;
#[path = "../../../volumes/sequence.rs"]
mod sequence;
#[path = "../../../volumes/system.rs"]
mod system;

use reprieve::sandbox::RealNode;

const STEPS: u32 = 12;

fn run(default_seed: u64) {
    if crate::tools::prerequisites::real_node(&RealNode::default()).is_none() {
        return;
    }
    let seed = std::env::var("REPRIEVE_TEST_SEED")
        .map_or(default_seed, |seed| seed.parse().expect("REPRIEVE_TEST_SEED is a whole number"));
    eprintln!("seed {seed}");
    tokio::task::block_in_place(|| {
        let (node, _) = sequence::run(seed, STEPS, |setup| node::Node::start(setup, seed));
        node.expect_no_leak();
        node.expect_complete_erasure();
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn first_sequence_returns_the_right_bytes() {
    run(1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn second_sequence_returns_the_right_bytes() {
    run(2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn third_sequence_returns_the_right_bytes() {
    run(3);
}
