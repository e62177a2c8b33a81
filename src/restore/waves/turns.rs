//! Says which serving tenants of one Restore may be changed now. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::kinds::{RecoveryWaves, WatchedTenant};

const GROWTH: usize = 2;
/// Each wave of a rollback lasts as long as a tenant's restart, and its plan has always been confirmed.
const SWAP_GROWTH: usize = 4;

#[derive(Clone, Default)]
pub struct Turns(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    stored: RecoveryWaves,
    /// The Sites that have a turn, and are planned once more before their first write.
    reserved: BTreeSet<String>,
    /// The changed tenants that do not serve at the moment.
    troubled: BTreeSet<String>,
    /// The Sites whose new volumes are being filled, or are full.
    open: BTreeSet<String>,
    /// The Sites that wait to be opened, by their queue positions.
    queued: BTreeSet<(i64, String)>,
    is_cancelled: bool,
}

impl State {
    fn stopped_by(&self) -> Option<String> {
        self.stored.sites.iter().find(|it| it.1.outage.is_some()).map(|it| it.0.clone())
    }

    /// Returns the size of the current wave, if each is `growth` times as large as the one before.
    fn wave(&self, growth: usize) -> usize {
        (growth - 1) * self.stored.passed as usize + 1
    }

    fn two_waves(&self) -> usize {
        (1 + SWAP_GROWTH) * self.wave(SWAP_GROWTH)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Turn {
    Granted,
    Awaited,
    /// The tenant of this Site has stopped serving.
    Cancelled(String),
}

impl Turns {
    pub fn of(stored: RecoveryWaves) -> Self {
        Self(Arc::new(Mutex::new(State { stored, ..State::default() })))
    }

    pub fn reserve(&self, site: &str) -> Turn {
        self.reserve_within(site, GROWTH, usize::MAX)
    }

    /// At most `limit` tenants have a turn at once.
    pub fn reserve_swap(&self, site: &str, limit: usize) -> Turn {
        self.reserve_within(site, SWAP_GROWTH, limit)
    }

    fn reserve_within(&self, site: &str, growth: usize, limit: usize) -> Turn {
        let mut state = self.0.lock();
        if let Some(name) = state.stopped_by() {
            return Turn::Cancelled(name);
        }

        let size = state.wave(growth).min(limit);
        let State { stored, reserved, troubled, .. } = &mut *state;
        reserved.remove(site);
        if !troubled.is_empty() || stored.sites.len() + reserved.len() >= size {
            return Turn::Awaited;
        }
        reserved.insert(site.to_owned());
        Turn::Granted
    }

    /// Lets a Site fill its volumes if it is in this wave or the next one. At most `limit` Sites are open.
    pub fn open(&self, site: &str, place: i64, limit: usize) -> bool {
        let mut state = self.0.lock();
        let own = (place, site.to_owned());
        let free = limit.min(state.two_waves()).saturating_sub(state.open.len());
        if state.queued.range(..&own).take(free).count() == free {
            state.queued.insert(own);
            return false;
        }
        state.queued.remove(&own);
        state.open.insert(own.1);
        true
    }

    /// Takes a Site on that an earlier reconcile has opened.
    pub fn reopen(&self, site: &str) {
        self.0.lock().open.insert(site.to_owned());
    }

    pub fn is_open(&self, site: &str) -> bool {
        self.0.lock().open.contains(site)
    }

    pub fn two_waves(&self) -> usize {
        self.0.lock().two_waves()
    }

    pub fn stopped_by(&self) -> Option<String> {
        self.0.lock().stopped_by()
    }

    pub fn cancel(&self) {
        self.0.lock().is_cancelled = true;
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.lock().is_cancelled
    }

    /// Frees the turn of a Site that has not used it.
    pub fn unreserve(&self, site: &str) {
        self.0.lock().reserved.remove(site);
    }

    pub fn tenant(&self, site: &str) -> Option<WatchedTenant> {
        self.0.lock().stored.sites.get(site).cloned()
    }

    pub fn set_tenant(&self, site: &str, tenant: WatchedTenant) {
        let mut state = self.0.lock();
        state.reserved.remove(site);
        state.stored.sites.insert(site.to_owned(), tenant);
    }

    pub fn set_troubled(&self, site: &str, is_troubled: bool) {
        let troubled = &mut self.0.lock().troubled;
        troubled.remove(site);
        troubled.extend(is_troubled.then(|| site.to_owned()));
    }

    pub fn passed(&self) -> i64 {
        self.0.lock().stored.passed
    }

    /// Ends the turn of a Site, unless its outage has stopped the recovery.
    pub fn end(&self, site: &str, has_passed: bool) {
        let State { stored, troubled, open, .. } = &mut *self.0.lock();
        troubled.remove(site);
        open.remove(site);
        if stored.sites.get(site).is_some_and(|it| it.outage.is_none()) {
            stored.sites.remove(site);
            stored.passed += i64::from(has_passed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::CausedOutage;
    use crate::restore::database_fixtures::at;

    fn tenant() -> WatchedTenant {
        WatchedTenant {
            start_time: at(0),
            watch_seconds: 2,
            at_risk: false,
            services: vec![],
            entrances: vec![],
            outage: None,
        }
    }

    /// Starts every Site that gets a turn.
    fn start(turns: &Turns, waiting: &mut Vec<String>) -> Vec<String> {
        let granted = waiting.extract_if(.., |it| turns.reserve(it) == Turn::Granted);
        let granted = Vec::from_iter(granted);
        granted.iter().for_each(|it| turns.set_tenant(it, tenant()));
        granted
    }

    #[test]
    fn the_waves_double_only_with_tenants_that_have_passed() {
        let turns = Turns::default();
        let mut waiting = Vec::from_iter((0..12).map(|it| it.to_string()));

        for (size, have_passed) in [(1, false), (1, true), (2, true), (4, true), (4, true)] {
            let wave = start(&turns, &mut waiting);
            assert_eq!(wave.len(), size);
            wave.iter().for_each(|it| turns.end(it, have_passed));
        }
    }

    #[test]
    fn volumes_are_filled_in_order_and_only_for_two_waves() {
        let turns = Turns::default();
        let open = |places: &[i64]| {
            let closed = places.iter().filter(|it| !turns.is_open(&it.to_string()));
            Vec::from_iter(closed.copied().filter(|it| turns.open(&it.to_string(), *it, 7)))
        };
        assert_eq!(open(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]), [1, 2, 3, 4, 5]);
        let swap = |sites: [&str; 3]| sites.map(|it| turns.reserve_swap(it, 2) == Turn::Granted);
        assert_eq!(swap(["1", "2", "3"]), [true, false, false]);

        turns.set_tenant("1", tenant());
        turns.end("1", true);
        assert_eq!(open(&[10, 9, 8, 7, 6]), [8, 7, 6]);
        assert_eq!(swap(["2", "3", "4"]), [true, true, false]);
    }

    #[test]
    fn trouble_pauses_the_waves_and_an_outage_ends_them() {
        let sites = [("acme".to_owned(), tenant())].into();
        let turns = Turns::of(RecoveryWaves { passed: 5, sites });

        turns.set_troubled("acme", true);
        assert_eq!(turns.reserve("bolt"), Turn::Awaited);
        turns.set_troubled("acme", false);
        assert_eq!(turns.reserve("bolt"), Turn::Granted);

        let outage =
            CausedOutage { time: at(1), cause: String::new(), rollbacks: vec![], put_back: true };
        turns.set_tenant("acme", WatchedTenant { outage: Some(outage), ..tenant() });
        turns.end("acme", false);
        assert_eq!(turns.reserve("bolt"), Turn::Cancelled("acme".to_owned()));
    }
}
