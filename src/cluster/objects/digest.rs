//! SHA-256 digests of bytes, objects and whole sites. Pure.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::cluster::objects::key::ObjectKey;

/// Formats a digest as `sha256:` followed by 64 hexadecimal digits.
pub(crate) fn digest_text(hash: Sha256) -> String {
    let mut text = String::with_capacity(71);
    text.push_str("sha256:");
    for byte in hash.finalize() {
        text.extend(
            [byte >> 4, byte & 15].into_iter().filter_map(|it| char::from_digit(it.into(), 16)),
        );
    }
    text
}

/// Returns the SHA-256 of an object's archived form, as compact JSON with sorted keys.
///
/// `serde_json` sorts keys unless a dependency enables its `preserve_order` feature. A unit test
/// detects that.
pub fn object_digest(form: &Value) -> String {
    digest_of(form.to_string().as_bytes())
}

pub(crate) fn digest_of(bytes: &[u8]) -> String {
    let mut hash = Sha256::new();
    hash.update(bytes);
    digest_text(hash)
}

/// A digest over many objects that does not depend on their order.
#[derive(Clone, Debug, Default)]
pub(crate) struct RootDigest {
    leaves: Vec<(String, String)>,
}

impl RootDigest {
    pub fn add(&mut self, key: &ObjectKey, digest: &str) {
        self.leaves.push((key.to_string(), digest.to_owned()));
    }

    /// Returns the sorted keys of the objects that differ or that exist on only one side.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let (mine, theirs): (HashSet<_>, HashSet<_>) =
            (self.leaves.iter().collect(), other.leaves.iter().collect());
        let keys: BTreeSet<&String> =
            mine.symmetric_difference(&theirs).map(|(key, _)| key).collect();
        keys.into_iter().cloned().collect()
    }

    pub fn finish(&self) -> String {
        let mut leaves: Vec<&(String, String)> = self.leaves.iter().collect();
        leaves.sort();
        let mut root = SortedDigest::default();
        for (key, digest) in leaves {
            root.add(key, digest);
        }
        root.finish()
    }
}

/// Computes a [`RootDigest`] in constant memory, from objects that arrive in the order of their keys.
#[derive(Default)]
pub(crate) struct SortedDigest(Sha256);

impl SortedDigest {
    pub fn add(&mut self, key: &impl std::fmt::Display, digest: &str) {
        // A name can contain a line break. That is unambiguous, because the object's digest also
        // covers the name.
        self.0.update(format!("{key} {digest}\n"));
    }

    pub fn finish(self) -> String {
        digest_text(self.0)
    }
}

/// The first half of a digest, for tables that have a row for each Site or Backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortDigest([u8; 16]);

impl std::fmt::Display for ShortDigest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "sha256:{:032x}", u128::from_be_bytes(self.0))
    }
}

impl ShortDigest {
    /// Combines digests in a way that does not depend on their order.
    pub fn plus(self, other: Self) -> Self {
        Self(u128::from_be_bytes(self.0).wrapping_add(u128::from_be_bytes(other.0)).to_be_bytes())
    }

    pub fn parse(digest: &str) -> Option<Self> {
        let digits = digest.strip_prefix("sha256:")?.get(..32)?;
        Some(Self(u128::from_str_radix(digits, 16).ok()?.to_be_bytes()))
    }
}

pub fn root_digest<'a>(leaves: impl IntoIterator<Item = (&'a ObjectKey, &'a str)>) -> String {
    let mut root = RootDigest::default();
    for (key, digest) in leaves {
        root.add(key, digest);
    }
    root.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_digest_does_not_depend_on_order() {
        let key = |name: &str| -> ObjectKey { format!("ConfigMap/acme/{name}").parse().unwrap() };
        let (a, b) = (key("a"), key("b"));
        assert_eq!(root_digest([(&a, "1"), (&b, "2")]), root_digest([(&b, "2"), (&a, "1")]));
        assert_ne!(root_digest([(&a, "1"), (&b, "2")]), root_digest([(&a, "2"), (&b, "1")]));
        assert!(root_digest([]).starts_with("sha256:"));
    }

    #[test]
    fn lists_the_keys_that_differ() {
        let root = |leaves: &[(&str, &str)]| {
            let mut root = RootDigest::default();
            for (name, digest) in leaves {
                root.add(&format!("ConfigMap/acme/{name}").parse().unwrap(), digest);
            }
            root
        };
        let (before, now) = (
            root(&[("a", "1"), ("b", "1"), ("c", "1")]),
            root(&[("d", "1"), ("c", "2"), ("a", "1")]),
        );
        let differ = ["ConfigMap/acme/b", "ConfigMap/acme/c", "ConfigMap/acme/d"];
        assert_eq!(before.differences(&now), differ);
        assert_eq!(now.differences(&before), differ);
        assert!(before.differences(&before).is_empty());
    }
}
