//! Finds the revision to which Helm's record must go back, or its next upgrade repeats the undone change.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams};
use serde_json::Value;

use crate::cluster::{Context, During as _, Result};
use crate::kinds::{Command, Time};

/// The journal sees a write within this time.
const WATCH_DELAY_SECONDS: i64 = 2;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    namespace: String,
    name: String,
}

/// When the first and the last undone write of a release were seen.
pub type Period = (Time, Time);

impl Release {
    pub fn of(live: &Value) -> Option<Self> {
        let annotation =
            |name: &str| live["metadata"]["annotations"][name].as_str().map(str::to_owned);
        let namespace = annotation("meta.helm.sh/release-namespace")?;
        let name = annotation("meta.helm.sh/release-name")?;

        // A tenant can write these annotations, and must not make the operator read another namespace.
        let is_label = name.chars().all(|it| it.is_ascii_alphanumeric() || "-.".contains(it))
            && name.len() <= 53;
        (is_label && live["metadata"]["namespace"] == *namespace)
            .then_some(Self { namespace, name })
    }

    /// Returns nothing if a later revision has other work, which a rollback would take back too.
    pub async fn rollback(&self, ctx: &Context, period: Period) -> Result<Option<String>> {
        let params = ListParams::default().labels(&format!("owner=helm,name={}", self.name));
        let api = Api::<Secret>::namespaced(ctx.client.clone(), &self.namespace);
        let records =
            api.list_metadata(&params).await.during("list the revisions of a Helm release")?;

        let revisions = records.into_iter().filter_map(|it| {
            let number = it.metadata.labels.as_ref()?.get("version")?.parse().ok()?;
            let has_failed =
                it.metadata.labels.as_ref()?.get("status").is_some_and(|it| it == "failed");
            Some((number, Time::from(it.metadata.creation_timestamp.as_ref()?), has_failed))
        });
        let Self { namespace, name } = self;
        let good = last_good(revisions.collect(), period);
        Ok(good.map(|revision| {
            Command::HelmRollback { release: name, revision, namespace }.to_string()
        }))
    }
}

/// Helm creates the record of a revision just before it writes the objects. Each has its number, its time and whether it has failed.
fn last_good(mut revisions: Vec<(u64, Time, bool)>, (first, last): Period) -> Option<u64> {
    revisions.sort();
    let bad = revisions.iter().rposition(|it| it.1 <= first)?;
    let is_latest = revisions.last()?.1 <= last.plus_seconds(WATCH_DELAY_SECONDS);
    revisions[..bad].iter().rfind(|it| !it.2).map(|it| it.0).filter(|_| is_latest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::database_fixtures::at;

    #[test]
    fn goes_back_to_before_the_undone_revisions_unless_a_later_one_exists() {
        let history = |more: &[(u64, i64, bool)]| {
            let all = [(1, 0, false), (2, 100, false)].iter().chain(more);
            Vec::from_iter(
                all.map(|(number, second, has_failed)| (*number, at(*second), *has_failed)),
            )
        };
        assert_eq!(last_good(history(&[]), (at(101), at(102))), Some(1));
        assert_eq!(last_good(history(&[(3, 200, false)]), (at(101), at(102))), None);
        assert_eq!(last_good(history(&[(3, 200, false)]), (at(101), at(201))), Some(1));
        assert_eq!(
            last_good(history(&[(3, 150, true), (4, 200, false)]), (at(201), at(201))),
            Some(2)
        );
        assert_eq!(last_good(history(&[]), (at(1), at(101))), None);
    }
}
