//! Orders the sites of a Restore by priority, without starving any. Pure.

use crate::kinds::Time;

/// One in this many positions goes to the site that has waited longest.
const FAIRNESS_INTERVAL: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub name: String,
    /// The Site's `spec.priority`.
    pub priority: i32,
    /// The creation time of the Restore, or of the Site if an earlier Restore created it and did
    /// not finish.
    pub since: Time,
}

/// Returns the sites in start order. Positions 4, 8, 12 and so on go to the site that has waited
/// longest. Ties there go to the lowest priority, which would otherwise come last. All other
/// positions go by highest priority, then longest wait, then name. The site with the i-th longest
/// wait therefore gets position 4i at the latest.
///
/// `before` positions are already taken. Each Site records its position, so the order survives a
/// restart or a change of leader.
pub fn order(mut sites: Vec<Waiting>, before: usize) -> Vec<Waiting> {
    // Two stacks hold the sites, one by priority and one by waiting time. A site taken from one is
    // skipped in the other.
    sites.sort_by(|a, b| {
        let by_priority = a.priority.cmp(&b.priority);
        by_priority.then(b.since.cmp(&a.since)).then(b.name.cmp(&a.name))
    });
    let mut longest: Vec<usize> = (0..sites.len()).collect();
    longest.sort_by_key(|&site| (std::cmp::Reverse(sites[site].since), std::cmp::Reverse(site)));
    let mut first: Vec<usize> = (0..sites.len()).collect();
    let mut taken = vec![false; sites.len()];
    let mut positions = Vec::with_capacity(sites.len());
    while positions.len() < sites.len() {
        let next = if (before + positions.len() + 1).is_multiple_of(FAIRNESS_INTERVAL) {
            &mut longest
        } else {
            &mut first
        };
        while let Some(site) = next.pop() {
            if !std::mem::replace(&mut taken[site], true) {
                positions.push(site);
                break;
            }
        }
    }
    let mut sites: Vec<Option<Waiting>> = sites.into_iter().map(Some).collect();
    positions.into_iter().filter_map(|site| sites[site].take()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::DateTime;

    fn site(name: impl Into<String>, priority: i32, since: i64) -> Waiting {
        let since = DateTime::from_timestamp(since, 0).unwrap().into();
        Waiting { name: name.into(), priority, since }
    }

    fn names(sites: &[Waiting]) -> Vec<&str> {
        sites.iter().map(|site| site.name.as_str()).collect()
    }

    #[test]
    fn orders_by_priority_with_every_fourth_by_waiting_time() {
        let sites = vec![
            site("small", 0, 9),
            site("early", 1, 5),
            site("b", 100, 9),
            site("a", 100, 9),
            site("c", 100, 9),
            site("vip", 900, 9),
            site("d", 100, 9),
            site("e", 100, 9),
            site("f", 100, 9),
        ];
        let expected = ["vip", "a", "b", "early", "c", "d", "e", "small", "f"];
        assert_eq!(names(&order(sites, 0)), expected);
    }

    /// Generates sets of sites, including small sets and sets with many ties.
    fn random_sets() -> impl Iterator<Item = (Vec<Waiting>, usize)> {
        (0..2000_u64).map(|seed| {
            let mut random = fastrand::Rng::with_seed(seed);
            let number = random.u64(..60);
            let (priorities, times) = (1 + random.u64(..5), 1 + random.u64(..4));
            let mut one = |i| {
                let priority = i32::try_from(random.u64(..priorities)).unwrap();
                let since = i64::try_from(random.u64(..times)).unwrap();
                site(format!("s{i}"), priority, since)
            };
            ((0..number).map(&mut one).collect(), usize::try_from(seed % 5).unwrap())
        })
    }

    #[test]
    fn the_order_is_a_permutation_independent_of_the_input_order() {
        for (sites, before) in random_sets() {
            let ordered = order(sites.clone(), before);
            let mut other = sites.clone();
            other.reverse();
            other.rotate_left(sites.len() / 3);
            assert_eq!(ordered, order(other, before));
            let (mut all, mut placed) = (sites, ordered);
            all.sort_by(|a, b| a.name.cmp(&b.name));
            placed.sort_by(|a, b| a.name.cmp(&b.name));
            assert_eq!(all, placed);
        }
    }

    #[test]
    fn every_position_follows_its_rule() {
        for (sites, before) in random_sets() {
            let ordered = order(sites, before);
            for (at, site) in ordered.iter().enumerate() {
                for later in &ordered[at..] {
                    if (before + at + 1) % 4 == 0 {
                        assert!(site.since <= later.since);
                        assert!(site.since < later.since || site.priority <= later.priority);
                    } else {
                        assert!(site.priority >= later.priority);
                        assert!(site.priority > later.priority || site.since <= later.since);
                    }
                }
            }
        }
    }

    #[test]
    fn no_site_starves() {
        for (sites, before) in random_sets() {
            let mut longest = sites.clone();
            longest.sort_by(|a, b| {
                a.since.cmp(&b.since).then(a.priority.cmp(&b.priority)).then(b.name.cmp(&a.name))
            });
            let ordered = order(sites, before);
            for (i, site) in longest.iter().enumerate() {
                let position = ordered.iter().position(|s| s == site).unwrap() + 1;
                assert!(position <= 4 * (i + 1), "{} got position {position}", site.name);
            }
        }
    }
}
