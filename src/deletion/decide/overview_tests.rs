//! Tests what a request says about its approvals and its dates.

use crate::deletion::facts::purge_ledger::{Ledger, RollingFacts};
use crate::deletion::tests::fixtures::{approve, at, facts, plan_digest, policy, step};
use crate::kinds::Rolling;

const DAY: i64 = 86_400;

#[test]
fn the_deadline_is_the_expiry_and_then_the_start_of_the_hold() {
    let mut facts = facts(&["a"]);
    facts.request.spec.not_before_time = Some(at(30 * DAY));
    let retention = policy(&mut facts).retention.default_seconds;
    let overview = |facts: &mut _, time| {
        let overview = step(facts, at(time)).status.overview.unwrap();
        (overview.approvals.unwrap(), overview.deadline_time)
    };

    assert_eq!(overview(&mut facts, 0), ("0/2".into(), Some(at(DAY))));
    let digest = plan_digest(&facts);
    approve(&mut facts, "ann", &digest);
    assert_eq!(overview(&mut facts, 1), ("1/2".into(), Some(at(DAY))));
    approve(&mut facts, "bob", &digest);
    assert_eq!(overview(&mut facts, 2), ("2/2".into(), Some(at(30 * DAY - retention))));
    facts.request.spec.cancel = true;
    assert_eq!(overview(&mut facts, 3).1, None);
}

#[test]
fn the_plan_says_how_long_the_rolling_limit_delays_the_last_purge() {
    // Of 21 Sites, two can go on the first day, and one on each later day.
    for (fleet, days) in [(20, Some(3)), (21, Some(2)), (60, Some(1)), (61, None)] {
        let mut facts = facts(&["a", "b", "c", "d"]);
        facts.rolling = RollingFacts { ledger: Ledger::Missing(None), fleet };
        let policy = policy(&mut facts);
        policy.blast_radius.rolling =
            Rolling { window_seconds: DAY, max_entities: 50, max_percent: 5 };
        let first = at(policy.retention.default_seconds);

        let last = step(&mut facts, at(0)).status.plan.unwrap().last_purge_time;
        assert_eq!(last.map(|it| it.seconds_since(first) / DAY), days, "{fleet}");
    }
}
