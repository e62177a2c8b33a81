//! Names the fields that a write has changed, and reverts them in a later version. Pure.
//!
//! An item of a list counts as a field if all items have distinct names, as containers do. Any other
//! list is one value.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::changes::comparable;
use crate::kinds::format::displayed;

/// kubectl repeats the whole manifest here, so it changes with every other field.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const MAX_PATH_BYTES: usize = 200;

/// A field with short digests of its two values. Those must not leave the journal, because a weak
/// password can be guessed from them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedField {
    pub path: String,
    pub before: u32,
    pub after: u32,
}

impl ChangedField {
    pub fn is_new(&self) -> bool {
        self.before == digest(None)
    }

    pub fn is_removed(&self) -> bool {
        self.after == digest(None)
    }

    /// Whether Pods read this field, if it belongs to a Secret or a ConfigMap.
    pub fn is_value(&self) -> bool {
        self.path.starts_with("data.") || self.path.starts_with("binaryData.")
    }
}

/// The fields that later work has written. They stay, whatever their values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fixed {
    Paths(BTreeSet<String>),
    All,
}

impl Fixed {
    pub const NONE: Self = Self::Paths(BTreeSet::new());

    /// Whether one of them is this field, lies inside it, or contains it.
    pub fn touches(&self, path: &str) -> bool {
        let Self::Paths(all) = self else { return true };
        all.iter().any(|it| path.is_empty() || overlap(it, path))
    }
}

/// Whether two paths name one field, or one lies inside the other.
pub fn overlap(one: &str, other: &str) -> bool {
    let contains = |outer: &str, inner: &str| {
        inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    contains(one, other) || contains(other, one)
}

/// A field that somebody has written again after a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overwritten {
    pub path: String,
    /// Its values before the write, after it, and now. Null stands for an unset one.
    pub values: [Value; 3],
}

/// The value of a field, unless it is unset.
type Field<'a> = Option<&'a Value>;
type Parts<'a> = BTreeMap<&'a str, &'a Value>;

/// Returns the inner fields by name. An unset field has none, and a single value cannot be split.
pub fn parts(field: Field<'_>) -> Option<Parts<'_>> {
    match field {
        None => Some(Parts::new()),
        Some(Value::Object(all)) => {
            Some(all.iter().map(|(name, it)| (name.as_str(), it)).collect())
        }
        Some(Value::Array(items)) => {
            let named: Parts<'_> =
                items.iter().filter_map(|it| Some((it["name"].as_str()?, it))).collect();
            (named.len() == items.len()).then_some(named)
        }
        Some(_) => None,
    }
}

/// A field before and after a write.
struct Write<'a> {
    path: String,
    before: Field<'a>,
    after: Field<'a>,
    is_item: bool,
}

impl<'a> Write<'a> {
    fn of_object(before: &'a Value, after: &'a Value) -> Self {
        Self { path: String::new(), before: Some(before), after: Some(after), is_item: false }
    }

    fn is_list(&self) -> bool {
        self.before.or(self.after).is_some_and(Value::is_array)
    }

    /// Returns the writes to the inner fields. An item is added or removed only as a whole.
    fn split(&self) -> Option<Vec<(&'a str, Self)>> {
        let is_whole = match self.before.zip(self.after) {
            Some((before, after)) => before.is_array() != after.is_array(),
            None => self.is_item,
        };
        let (before, after) = parts(self.before).zip(parts(self.after)).filter(|_| !is_whole)?;

        let names: BTreeSet<_> = before.keys().chain(after.keys()).copied().collect();
        let inner = |name: &'a str| Self {
            path: if self.path.is_empty() {
                name.to_owned()
            } else {
                format!("{}.{name}", self.path)
            },
            before: before.get(name).copied(),
            after: after.get(name).copied(),
            is_item: self.is_list(),
        };
        let differing = names.into_iter().filter(|name| before.get(name) != after.get(name));
        Some(Vec::from_iter(differing.map(|name| (name, inner(name)))))
            .filter(|all| !all.is_empty())
    }

    fn shown_path(&self) -> Option<String> {
        let is_shown = self.before != self.after && !self.path.ends_with(LAST_APPLIED);
        is_shown.then(|| displayed(&self.path, MAX_PATH_BYTES))
    }

    fn fields(&self) -> Vec<ChangedField> {
        match self.split() {
            Some(inner) => inner.iter().flat_map(|(_, it)| it.fields()).collect(),
            None => Vec::from_iter(self.shown_path().map(|path| ChangedField {
                path,
                before: digest(self.before),
                after: digest(self.after),
            })),
        }
    }

    /// Like [`Self::reverted`], for only the fields that the `later` write has changed.
    fn reverted_under(&self, later: &Write<'_>, current: &mut Value, fixed: &Fixed) {
        let Some((own, theirs)) = self.split().zip(later.split()) else { return };
        for (name, write) in own {
            let Some((_, later)) = theirs.iter().find(|it| it.0 == name) else { continue };
            let Some(now) = parts(Some(current)) else { return };

            let mut all: Map<_, _> =
                now.iter().map(|(name, it)| ((*name).to_owned(), (*it).clone())).collect();
            match all.get_mut(name).filter(|_| write.split().is_some() && later.split().is_some()) {
                Some(inner) => write.reverted_under(later, inner, fixed),
                None => match write.reverted(all.get(name), fixed, &mut vec![]) {
                    Some(value) => _ = all.insert(name.to_owned(), value),
                    None => _ = all.remove(name),
                },
            }
            *current = if current.is_array() {
                in_order(all, self.before, Some(current))
            } else {
                all.into()
            };
        }
    }

    fn reverted(
        &self,
        current: Field<'_>,
        fixed: &Fixed,
        kept: &mut Vec<Overwritten>,
    ) -> Option<Value> {
        if self.before == self.after || current == self.before {
            return current.cloned();
        }
        if current == self.after && !fixed.touches(&self.path) {
            return self.before.cloned();
        }

        let has_same_shape = current.is_some_and(|it| it.is_array() == self.is_list());
        let Some((inner, now)) = self.split().zip(parts(current)).filter(|_| has_same_shape) else {
            let values =
                [self.before, self.after, current].map(|it| it.cloned().unwrap_or_default());
            kept.extend(self.shown_path().map(|path| Overwritten { path, values }));
            return current.cloned();
        };
        let mut result: Map<_, _> =
            now.iter().map(|(name, it)| ((*name).to_owned(), (*it).clone())).collect();
        for (name, write) in inner {
            match write.reverted(now.get(name).copied(), fixed, kept) {
                Some(value) => result.insert(name.to_owned(), value),
                None => result.remove(name),
            };
        }

        if result.is_empty() && self.before.is_none() {
            return None;
        }
        Some(if self.is_list() { in_order(result, self.before, current) } else { result.into() })
    }
}

/// Keeps the current order. An item that comes back gets its earlier position.
fn in_order(mut items: Map<String, Value>, before: Field<'_>, current: Field<'_>) -> Value {
    fn names(list: Field<'_>) -> impl Iterator<Item = &str> {
        list.and_then(Value::as_array).into_iter().flatten().filter_map(|it| it["name"].as_str())
    }
    let mut list: Vec<_> = names(current).filter_map(|name| items.remove(name)).collect();
    for (position, name) in names(before).enumerate() {
        if let Some(item) = items.remove(name) {
            list.insert(position.min(list.len()), item);
        }
    }
    list.into()
}

fn digest(field: Field<'_>) -> u32 {
    let hash = Sha256::digest(field.map(Value::to_string).unwrap_or_default());
    u32::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

/// Returns the fields in which two versions differ, apart from routine ones.
pub fn changed(before: &Value, after: &Value) -> Vec<ChangedField> {
    Write::of_object(&comparable(before), &comparable(after)).fields()
}

/// Whether the field with this path has the value with this digest.
pub fn has_value(object: &Value, path: &str, value: u32) -> bool {
    // A name can have dots, so each one that fits is tried.
    fn find<'a>(parent: &'a Value, path: &str) -> Field<'a> {
        parts(Some(parent))?.into_iter().find_map(|(name, inner)| {
            match path.strip_prefix(name)? {
                "" => Some(inner),
                rest => find(inner, rest.strip_prefix('.')?),
            }
        })
    }
    digest(find(&comparable(object), path)) == value
}

/// Gives each field that still has its value from `after` the one from `before`. Returns the fields
/// that have got a third value since.
pub fn revert(before: &Value, after: &Value, current: &mut Value) -> Vec<Overwritten> {
    revert_except(before, after, current, &Fixed::NONE)
}

/// Also leaves and returns the `fixed` fields.
pub fn revert_except(
    before: &Value,
    after: &Value,
    current: &mut Value,
    fixed: &Fixed,
) -> Vec<Overwritten> {
    let mut kept = vec![];
    let reverted = Write::of_object(&comparable(before), &comparable(after)).reverted(
        Some(current),
        fixed,
        &mut kept,
    );
    *current = reverted.unwrap_or_default();
    kept
}

/// Like [`revert_except`] for the `earlier` write, but leaves the fields that the `later` one has not changed.
/// Each is a version before and after.
pub fn revert_under(earlier: [&Value; 2], later: [&Value; 2], current: &mut Value, fixed: &Fixed) {
    let [before, after] = earlier.map(comparable);
    let later = later.map(comparable);
    Write::of_object(&before, &after).reverted_under(
        &Write::of_object(&later[0], &later[1]),
        current,
        fixed,
    );
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    type Settings = BTreeMap<String, u8>;

    /// Has the settings both as a map and as a list.
    fn object(settings: &Settings) -> Value {
        let list =
            Vec::from_iter(settings.iter().map(|(name, it)| json!({"name": name, "value": it})));
        json!({"data": settings, "spec": {"env": list}, "status": {}})
    }

    fn settings() -> impl Strategy<Value = Settings> {
        prop::collection::btree_map("[a-d]", 0..3u8, 0..4)
    }

    proptest! {
        #[test]
        fn only_the_fields_with_the_written_value_go_back(before in settings(), after in settings(), later in settings()) {
            let expected = ["a", "b", "c", "d"].into_iter().filter_map(|name| {
                let source = if later.get(name) == after.get(name) { &before } else { &later };
                Some((name.to_owned(), *source.get(name)?))
            });

            for field in changed(&object(&before), &object(&after)) {
                prop_assert!(has_value(&object(&after), &field.path, field.after));
                prop_assert!(!has_value(&object(&before), &field.path, field.after));
            }

            let mut current = object(&later);
            for _ in 0..2 {
                revert(&object(&before), &object(&after), &mut current);
                current["spec"]["env"].as_array_mut().unwrap().sort_by_key(Value::to_string);
                prop_assert_eq!(&current, &object(&expected.clone().collect()));
            }
        }
    }

    #[test]
    fn a_third_value_is_named_and_an_item_returns_to_its_place() {
        let pod = |containers: Value| json!({"spec": {"containers": containers}});
        let before = pod(json!([{"name": "proxy"}, {"name": "web", "image": "1", "args": ["a"]}]));
        let after = pod(json!([{"name": "web", "image": "2", "args": ["b"]}]));
        let mut current = pod(json!([{"name": "web", "image": "3", "args": ["b"]}]));

        let paths = Vec::from_iter(changed(&before, &after).into_iter().map(|it| it.path));
        assert_eq!(
            paths,
            ["spec.containers.proxy", "spec.containers.web.args", "spec.containers.web.image"]
        );
        let path = "spec.containers.web.image".to_owned();
        let values = ["1", "2", "3"].map(Value::from);
        assert_eq!(revert(&before, &after, &mut current), [Overwritten { path, values }]);
        assert_eq!(
            current,
            pod(json!([{"name": "proxy"}, {"name": "web", "image": "3", "args": ["a"]}]))
        );
    }
}
