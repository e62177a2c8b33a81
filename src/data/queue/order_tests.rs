use super::Urgency::{Awaited, Recovery, Routine};
use super::*;

const ONE_VOLUME: Need = Need::Start { snapshots: 1, copies: 1 };

fn order(movers: usize, snapshots: usize, spare: usize) -> Order {
    let limit = |count| Limit { count, spare };
    Order { movers: limit(movers), snapshots: limit(snapshots), ..Order::default() }
}

fn request(name: &str, urgency: Urgency, need: Need) -> Request {
    let rank = Rank { urgency, ..Rank::default() };
    Request { name: name.to_owned(), owner: Owner::backup(name, name), rank, need }
}

fn woken(order: &mut Order, now: Instant) -> Vec<String> {
    order.advance(now);
    order.woken.drain(..).map(|it| it.name).collect()
}

#[test]
fn recoveries_go_first_then_priority_then_size_then_arrival() {
    let mut order = order(1, 1, 0);
    let now = Instant::now();
    for (name, urgency, priority, bytes) in [
        ("small", Recovery, 0, 1),
        ("backup", Routine, 1000, 9),
        ("deletion", Awaited, 0, 0),
        ("later", Recovery, 0, 1),
        ("large", Recovery, 0, 9),
        ("important", Recovery, 5, 1),
    ] {
        let rank = Rank { urgency, priority: Reverse(priority), place: 0, bytes: Reverse(bytes) };
        assert!(order.ask(Request { rank, ..request(name, urgency, Need::Mover) }, now).is_some());
    }

    for expected in ["important", "large", "small", "later", "deletion", "backup"] {
        assert_eq!(woken(&mut order, now + GATHER), [expected]);
        order.leave(expected);
    }
}

#[test]
fn a_backup_waits_before_its_snapshot_and_keeps_its_position_in_silence() {
    let mut order = order(1, 32, 0);
    let now = Instant::now();
    order.running.add(Routine, 1);
    assert_eq!(order.ask(request("ahead", Routine, ONE_VOLUME), now), None);
    assert_eq!(order.ask(request("third", Routine, ONE_VOLUME), now), Some(Blocker::Movers));

    let without_copy = Need::Start { snapshots: 1, copies: 0 };
    assert_eq!(order.ask(request("snapshot", Routine, without_copy), now), None);
    assert_eq!(order.ask(request("check", Awaited, ONE_VOLUME), now), None);
    assert!(woken(&mut order, now).is_empty());

    order.running = Usage::default();
    assert_eq!(woken(&mut order, now + Duration::from_secs(86_400)), ["third"]);
}

#[test]
fn a_large_site_runs_alone_and_is_not_overtaken() {
    let mut order = order(1, 4, 0);
    let now = Instant::now();
    let site = |name, snapshots| request(name, Routine, Need::Start { snapshots, copies: 0 });
    order.hold(site("started before a restart", 2), now);
    assert_eq!(order.ask(site("large", 9), now), Some(Blocker::Snapshots));
    assert_eq!(order.ask(site("small", 1), now), Some(Blocker::Snapshots));

    order.leave_all("started before a restart");
    assert_eq!(woken(&mut order, now), ["large"]);
    order.leave("large");
    assert_eq!(woken(&mut order, now), ["small"]);
}

#[test]
fn a_member_that_hangs_or_vanishes_stops_blocking_the_others() {
    for (need, blocks) in [(Need::Mover, MAX_START), (ONE_VOLUME, MAX_SNAPSHOT)] {
        let mut order = order(1, 1, 0);
        let start = Instant::now();
        for name in ["stuck", "vanished", "next"] {
            order.ask(request(name, Routine, need), start);
        }

        assert!(woken(&mut order, start + blocks - Duration::from_secs(1)).is_empty());
        assert_eq!(woken(&mut order, start + blocks), ["vanished"]);
        assert_eq!(woken(&mut order, start + blocks + MAX_OFFER), ["next"]);
    }
}

#[test]
fn only_urgent_work_gets_a_spare_mover() {
    let mut order = order(16, 32, 1);
    let now = Instant::now();
    order.running.add(Routine, 16);

    let mut starts = |name, urgency| order.ask(request(name, urgency, Need::Mover), now).is_none();
    assert!(!starts("nightly", Routine) && starts("check", Awaited) && !starts("second", Awaited));
}

/// Each Backup acts only when it is woken, or when its snapshot or copy ends.
#[test]
fn seeded_backups_all_end_within_the_limits() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let movers = random.usize(1..5);
        let snapshots = random.usize(1..5);
        let mut order = order(movers, snapshots, 0);
        let now = Instant::now();

        let new =
            |index: usize| request(&index.to_string(), [Awaited, Routine][index % 2], ONE_VOLUME);
        let mut open: BTreeMap<_, _> = (0..30).map(new).map(|it| (it.name.clone(), it)).collect();
        let mut due = Vec::from_iter(open.keys().cloned());
        let mut working: Vec<String> = vec![];

        while !open.is_empty() {
            working.extend(due.drain(..).filter(|it| order.ask(open[it].clone(), now).is_none()));
            let copying = working.iter().filter(|it| open[*it].need == Need::Mover).count();
            assert!(copying <= movers && working.len() - copying <= snapshots, "seed {seed}");
            assert!(!working.is_empty(), "seed {seed}: no Backup was woken");

            let name = working.swap_remove(random.usize(..working.len()));
            let done = open.remove(&name).unwrap();
            order.leave_all(&name);
            // A fifth of the snapshots fail.
            if done.need == ONE_VOLUME && random.u8(..5) > 0 {
                open.insert(name.clone(), Request { need: Need::Mover, ..done });
                due.push(name);
            }
            due.extend(woken(&mut order, now));
        }
    }
}
