//! Runs thousands of seeded sequences against the pure decisions about volume data, in a simulated cluster.
//! `tests/e2e/real_node/seeded` runs the same sequences and the same model on a real node.

mod backups;
mod cluster;
mod model;
mod restores;
mod sequence;
mod system;

use cluster::Cluster;

const STEPS: u32 = 16;

#[test]
fn no_sequence_returns_the_wrong_bytes_or_destroys_the_last_copy() {
    let count =
        if std::env::var("REPRIEVE_TEST_ALL").is_ok_and(|it| it == "1") { 20_000 } else { 4000 };
    let seeds = match std::env::var("REPRIEVE_TEST_SEED") {
        Ok(seed) => vec![seed.parse().expect("REPRIEVE_TEST_SEED is a whole number")],
        Err(_) => (0..count).collect(),
    };
    let logs = seeds.iter().flat_map(|seed| sequence::run(*seed, STEPS, Cluster::new).1);
    let results: Vec<String> =
        logs.filter_map(|line| Some(line.split_once("got ")?.1.to_owned())).collect();
    // A model that accepts a refusal would also pass if nothing were ever restored.
    for source in ["Volume", "Reattached", "Snapshot", "Store", "Empty"] {
        let count = results.iter().filter(|it| it.contains(&format!("source: {source},"))).count();
        println!("{count} of {} Restores have used the source {source}", results.len());
        assert!(count > 0 || seeds.len() == 1, "no sequence has used the source {source}");
    }
}
