//! A keyed cache of one watch. It is complete after the initial list, and keeps its rows during a
//! relist. Pure functions.

use std::collections::{HashMap, HashSet};

#[derive(Debug)]
pub struct Table<T> {
    rows: HashMap<String, T>,
    /// The keys seen so far in the running list.
    listed: Option<HashSet<String>>,
    complete: bool,
}

#[derive(Clone, Debug)]
pub enum WatchEvent<T> {
    ListBegins,
    Listed(String, T),
    /// The list is complete. Rows that it did not include are removed.
    ListEnds,
    Changed(String, T),
    Gone(String),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Change<T> {
    pub key: String,
    pub old: Option<T>,
    pub new: Option<T>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { rows: HashMap::new(), listed: None, complete: false }
    }
}

impl<T: Clone + PartialEq> Table<T> {
    /// Returns whether the initial list is complete. Before that, a missing row means nothing.
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    pub fn get(&self, key: &str) -> Option<&T> {
        self.rows.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &T)> {
        self.rows.iter()
    }

    pub fn apply(&mut self, event: WatchEvent<T>) -> Vec<Change<T>> {
        match event {
            WatchEvent::ListBegins => {
                self.listed = Some(HashSet::new());
                vec![]
            }
            WatchEvent::Listed(key, row) => {
                if let Some(listed) = &mut self.listed {
                    listed.insert(key.clone());
                }
                self.set(key, row)
            }
            WatchEvent::Changed(key, row) => self.set(key, row),
            WatchEvent::Gone(key) => self.remove(key),
            WatchEvent::ListEnds => {
                self.complete = true;
                let listed = self.listed.take().unwrap_or_default();
                let gone: Vec<String> =
                    self.rows.keys().filter(|key| !listed.contains(*key)).cloned().collect();
                gone.into_iter().flat_map(|key| self.remove(key)).collect()
            }
        }
    }

    /// Sets a row directly, for example from a write response.
    pub fn set(&mut self, key: String, row: T) -> Vec<Change<T>> {
        let old = self.rows.insert(key.clone(), row.clone());
        if old.as_ref() == Some(&row) {
            return vec![];
        }
        vec![Change { key, old, new: Some(row) }]
    }

    fn remove(&mut self, key: String) -> Vec<Change<T>> {
        let Some(old) = self.rows.remove(&key) else { return vec![] };
        vec![Change { key, old: Some(old), new: None }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_rows_that_a_relist_omits() {
        let mut table = Table::default();
        let key = |k: &str| k.to_owned();
        table.apply(WatchEvent::ListBegins);
        for k in ["a", "b"] {
            assert_eq!(table.apply(WatchEvent::Listed(key(k), 1)).len(), 1);
        }
        assert!(!table.is_complete());
        assert_eq!(table.apply(WatchEvent::ListEnds), []);
        assert!(table.is_complete());
        assert_eq!(
            table.apply(WatchEvent::Changed(key("a"), 1)),
            [],
            "an unchanged row is not a change"
        );
        table.apply(WatchEvent::Changed(key("c"), 3));
        table.apply(WatchEvent::ListBegins);
        assert_eq!(table.get("b"), Some(&1), "rows are kept during a relist");
        table.apply(WatchEvent::Listed(key("a"), 2));
        // Row `c` came from an earlier watch event, and is removed like `b`.
        let changes = table.apply(WatchEvent::ListEnds);
        assert_eq!(changes.len(), 2);
        assert!(changes.iter().all(|c| c.new.is_none()), "{changes:?}");
        assert_eq!(table.get("a"), Some(&2));
        assert_eq!(table.apply(WatchEvent::Gone(key("a"))).len(), 1);
        assert_eq!(table.apply(WatchEvent::Gone(key("a"))), []);
    }
}
