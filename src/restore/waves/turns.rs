//! Says which serving tenants of one Restore may be changed now. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::kinds::{RecoveryWaves, WatchedTenant};

#[derive(Clone, Default)]
pub struct Turns(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    stored: RecoveryWaves,
    /// The Sites that have a turn, and are planned once more before their first write.
    reserved: BTreeSet<String>,
    /// The changed tenants that do not serve at the moment.
    troubled: BTreeSet<String>,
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

    /// Each tenant that has passed makes room for two, so the waves double.
    pub fn reserve(&self, site: &str) -> Turn {
        let State { stored, reserved, troubled } = &mut *self.0.lock();
        if let Some((name, _)) = stored.sites.iter().find(|it| it.1.outage.is_some()) {
            return Turn::Cancelled(name.clone());
        }

        reserved.remove(site);
        if !troubled.is_empty() || (stored.sites.len() + reserved.len()) as i64 > stored.passed {
            return Turn::Awaited;
        }
        reserved.insert(site.to_owned());
        Turn::Granted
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
        let State { stored, troubled, .. } = &mut *self.0.lock();
        troubled.remove(site);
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
