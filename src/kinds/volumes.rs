//! Rules that declare the contents of a Site's PVCs, and the data source that a restore reports for
//! each PVC.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Declares what the matching PVCs of a Site contain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimRule {
    /// The name of a PVC. A trailing `*` matches any suffix. Example: `cache-redis-*`.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[-.a-z0-9]*\*?$"))]
    pub name: String,
    /// The namespace of the PVC. If unset, the rule applies to every namespace of the Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// What the PVC contains. `Data`: a restore stops if the volume is lost. `Scratch`: the PVC may
    /// be restored empty. `FilledByHook`: it may be restored empty if the `afterRestore` hooks
    /// succeed.
    pub content: ClaimContent,
}

/// What a PVC contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ClaimContent {
    /// Data that exists nowhere else.
    Data,
    /// Disposable data, such as a cache.
    Scratch,
    /// Data that an `afterRestore` hook loads.
    FilledByHook,
}

impl ClaimRule {
    /// Returns what the first matching rule declares for a PVC.
    pub fn content_of(rules: &[Self], namespace: &str, name: &str) -> Option<ClaimContent> {
        let matches = |rule: &&Self| {
            matches_pattern(&rule.name, name)
                && rule.namespace.as_ref().is_none_or(|own| own == namespace)
        };
        rules.iter().find(matches).map(|rule| rule.content)
    }
}

/// Returns whether a name matches a pattern, in which `*` stands for any text.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = name.strip_prefix(prefix).and_then(|it| it.strip_suffix(suffix)) else {
        return false;
    };
    middle.split('*').try_fold(inner, |left, part| Some(left.split_once(part)?.1)).is_some()
}

/// A PVC of a backup, and where its data comes from after a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredVolume {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// The PersistentVolume that the PVC had in the backup.
    pub volume: String,
    /// Where the data comes from: `Original`, `Snapshot`, `Supplied`, `Empty` or `Unknown`.
    pub source: VolumeSource,
}

/// Where the data of a restored PVC comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum VolumeSource {
    /// The PVC has the volume that it had in the backup.
    Original,
    /// The PVC was provisioned from a snapshot.
    Snapshot,
    /// The PVC has another volume with the data, from the backup store or from a user.
    Supplied,
    /// The restore created the PVC with a new volume, or could not create it.
    Empty,
    /// The PVC already existed with another volume, whose content is unknown.
    Unknown,
}

impl VolumeSource {
    /// Returns whether the volume is known to contain the tenant's data.
    pub fn has_data(self) -> bool {
        matches!(self, Self::Original | Self::Snapshot | Self::Supplied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_what_its_regular_expression_does() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut text = |letters: &str| {
            String::from_iter(
                (0..random.usize(..7))
                    .filter_map(|_| random.choice(letters.bytes()))
                    .map(char::from),
            )
        };
        for _ in 0..500 {
            let (pattern, name) = (text("ab**"), text("ab"));
            let expression =
                regex::Regex::new(&format!("^{}$", pattern.replace('*', ".*"))).unwrap();
            assert_eq!(
                matches_pattern(&pattern, &name),
                expression.is_match(&name),
                "{pattern} {name}"
            );
        }
    }
}
