//! Chooses a sequence of ordinary actions from a seed.

use fastrand::Rng;
use reprieve::kinds::DataSource;

use super::model::Model;
use super::system::{Event, Files, Request, Setup, System};

enum Action {
    Event(Event),
    Recover(Request),
}

/// Runs this many actions after a first backup, and returns the system and what happened. `start` creates a
/// running Site with an empty PVC.
pub fn run<S: System>(seed: u64, steps: u32, start: impl FnOnce(Setup) -> S) -> (S, Vec<String>) {
    let mut random = Rng::with_seed(seed);
    let setup = Setup::random(&mut random);
    let mut model = Model::new(start(setup), setup);
    model.log.insert(0, format!("seed {seed}"));
    model.apply(&Event::Write((0..20).collect()));
    model.apply(&Event::BackUp);
    for step in 1..=steps {
        let all = possible(&model, step, &mut random);
        let mut position = random.u32(..all.iter().map(|(weight, _)| weight).sum::<u32>());
        let chosen = all.into_iter().find(|(weight, _)| {
            let is_chosen = position < *weight;
            position = position.saturating_sub(*weight);
            is_chosen
        });
        match chosen.expect("the position is below the sum").1 {
            Action::Event(event) => model.apply(&event),
            Action::Recover(request) => model.recover(request),
        }
    }
    let log = std::mem::take(&mut model.log);
    (model.into_system(), log)
}

/// Returns the actions that make sense now, each with its weight.
fn possible<S: System>(model: &Model<S>, step: u32, random: &mut Rng) -> Vec<(u32, Action)> {
    let (seen, setup, times) = (&model.seen, model.setup, model.backup_times());
    let (serves, has_claim) = (model.is_in_service, seen.claim.is_some());
    let runs = serves && has_claim && seen.runs;
    let files = seen.claim.clone().unwrap_or_default().files;
    let more: Files = files.iter().copied().chain(step * 100..step * 100 + 5).collect();
    let events = [
        (runs, 4, Event::Write(more)),
        (runs && !files.is_empty(), 3, Event::Write(Files::new())),
        (serves, 6, Event::BackUp),
        (serves && has_claim, if seen.runs { 2 } else { 4 }, Event::Scale { runs: !seen.runs }),
        (serves && has_claim, 3, Event::DeleteClaim { is_in_use: runs && random.bool() }),
        (
            serves && !has_claim && (!setup.is_static || seen.disks.values().all(Files::is_empty)),
            3,
            Event::CreateClaim,
        ),
        (setup.is_static && !has_claim, 8, Event::ReplaceDisk),
        (serves, 3, Event::LoseNamespace),
        (serves, 1, Event::LoseCluster { with_storage: setup.is_static || random.bool() }),
        (serves && has_claim, 1, Event::Purge),
        (true, 2, Event::Expire),
        (serves && setup.bin, 3, Event::ExpireBin),
        (setup.store, 1, Event::DamagePack),
        (serves, 2, Event::StopOperator),
    ];
    let events = events.into_iter().filter(|(is_possible, ..)| *is_possible);
    let mut all: Vec<_> = events.map(|(_, weight, event)| (weight, Action::Event(event))).collect();
    let sources = [DataSource::Volume, DataSource::Snapshot, DataSource::Store];
    let from = sources.get(random.usize(..7)).copied().unwrap_or(DataSource::Best);
    let at = random.choice(&times).copied().filter(|_| random.u8(..5) < 2);
    if !times.is_empty() && (serves || !has_claim) {
        let request = Request { is_rollback: has_claim, from, at };
        all.push((
            if has_claim {
                5
            } else if serves {
                12
            } else {
                30
            },
            Action::Recover(request),
        ));
    }
    all
}
