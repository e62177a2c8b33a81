//! Chooses the site for the next free slot: a waiting site that is due, or else one that has not
//! started.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::time::Instant;

use super::progress::SitesProgress;

/// A site's queue position, and the length of the queue.
pub type Position = (i64, i64);

/// The prepared, unfinished sites in queue order.
pub struct Queue {
    fresh: VecDeque<(Position, String)>,
    aside: BTreeSet<(Position, String)>,
    /// The waiting sites that are being polled. First read-backs do not count. Some are always
    /// running, and they would keep ready sites out of service until the last site has started.
    polled: HashSet<String>,
    /// The number of slots for polling, while some sites have not started.
    max_polled: usize,
}

impl Queue {
    pub fn new(sites: &SitesProgress, slots: usize) -> Self {
        let open = sites.iter().filter(|(_, site)| site.ended.is_none());
        let (aside, fresh): (BTreeSet<_>, BTreeSet<_>) = open
            .filter_map(|(name, site)| Some((site.prepared.as_ref()?.place?, name.clone())))
            .partition(|(_, name)| sites[name].next_attempt.is_some());
        let fresh = fresh.into_iter().collect();
        Self { fresh, aside, polled: HashSet::new(), max_polled: slots.div_ceil(4) }
    }

    pub fn pop(&mut self, sites: &SitesProgress, now: Instant) -> Option<(Position, String)> {
        let may_poll = self.fresh.is_empty() || self.polled.len() < self.max_polled;
        let due = self.aside.iter().find_map(|entry| {
            let site = sites.get(&entry.1)?;
            let (is_due, is_poll) = (
                site.next_attempt.is_none_or(|(at, _)| at <= now),
                !site.awaits_first_read_back(now),
            );
            (is_due && (may_poll || !is_poll)).then(|| (entry.clone(), is_poll))
        });
        let Some((entry, is_poll)) = due else { return self.fresh.pop_front() };
        if is_poll {
            self.polled.insert(entry.1.clone());
        }
        self.aside.take(&entry)
    }

    /// Requeues a site whose attempt ended in a wait.
    pub fn requeue(&mut self, place: Position, name: &str) {
        self.done(name);
        self.aside.insert((place, name.to_owned()));
    }

    pub fn done(&mut self, name: &str) {
        self.polled.remove(name);
    }

    pub fn aside(&self) -> impl ExactSizeIterator<Item = &String> {
        self.aside.iter().map(|(_, name)| name)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::kinds::Reason;
    use crate::restore::scheduler::progress::SiteProgress;
    use crate::restore::site::attempt::{Created, Interrupted, Prepared};

    /// Builds sites in queue order. The prefix of each name sets its state.
    fn sites(names: &[&str]) -> SitesProgress {
        let site = |(place, name): (i64, &&str)| {
            let prepared = Prepared {
                priority: 0,
                since: serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap(),
                total: 1,
                fresh: true,
                hooks: false,
                volumes: vec![],
                index: None,
                place: Some((place, 9)),
            };
            let mut site = SiteProgress { prepared: Some(prepared), ..SiteProgress::default() };
            if !name.starts_with("fresh") {
                site.record(Err(Interrupted::waiting(Reason::WaitingForReady, "")));
            }
            if name.starts_with("unread") {
                site.attempt.stage =
                    crate::restore::site::attempt::Stage::Verifying(Box::new(Created {
                        at: Some(Instant::now()),
                        ..Created::default()
                    }));
            }
            ((*name).to_owned(), site)
        };
        (1..).zip(names).map(site).collect()
    }

    fn pop(queue: &mut Queue, sites: &SitesProgress, count: usize) -> Vec<String> {
        let all_due = sites.values().filter_map(|site| site.next_attempt).max().unwrap().0;
        (0..count).filter_map(|_| queue.pop(sites, all_due)).map(|(_, name)| name).collect()
    }

    #[test]
    fn first_read_backs_do_not_use_polling_slots() {
        let sites = sites(&["unread-1", "unread-2", "waits", "unread-3", "fresh"]);
        let popped = pop(&mut Queue::new(&sites, 4), &sites, 4);
        assert_eq!(popped, ["unread-1", "unread-2", "waits", "unread-3"]);
    }

    #[test]
    fn polling_uses_a_quarter_of_the_slots_until_all_sites_have_started() {
        let sites = sites(&["waits-1", "waits-2", "waits-3", "fresh-1", "fresh-2"]);
        let mut queue = Queue::new(&sites, 4);
        assert_eq!(pop(&mut queue, &sites, 2), ["waits-1", "fresh-1"]);
        queue.requeue((1, 9), "waits-1");
        assert_eq!(pop(&mut queue, &sites, 1), ["waits-1"]);
        queue.done("waits-1");
        assert_eq!(pop(&mut queue, &sites, 9), ["waits-2", "fresh-2", "waits-3"]);
    }

    #[test]
    fn a_site_is_not_retried_before_it_is_due() {
        let sites = sites(&["waits"]);
        let (mut queue, (due, _)) = (Queue::new(&sites, 4), sites["waits"].next_attempt.unwrap());
        assert_eq!(queue.pop(&sites, due.checked_sub(Duration::from_millis(1)).unwrap()), None);
        assert_eq!(queue.pop(&sites, due), Some(((1, 9), "waits".to_owned())));
    }
}
