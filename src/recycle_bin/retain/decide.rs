//! Decides whether the recycle bin holds a volume. Pure.

use kube::ResourceExt as _;

use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::fleet::rows::{ClaimRow, NamespaceRow};
use crate::kinds::legal_hold::GRACE_SECONDS;
use crate::kinds::names::{DEFAULT_POLICY, FINALIZER};
use crate::kinds::{DeletionPolicySpec, Site, SiteState};

#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub volume: &'a Volume,
    /// The PVC with the name in the volume's `claimRef`.
    pub claim: Option<&'a ClaimRow>,
    pub namespace: Option<&'a NamespaceRow>,
    /// Whether the spec of any Site lists that namespace.
    pub is_listed: bool,
    /// The Site in the namespace's label, or else the one in its annotation `reprieve.dev/adopt`.
    pub site: Option<&'a Site>,
    pub policy: Option<&'a DeletionPolicySpec>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Mark { site: String, site_id: String, seconds: i64 },
    Unmark,
}

/// Whether a sync has recreated a purged Site. Its workloads may run, and anybody can remove them.
fn is_leftover(site: &Site) -> bool {
    site.status.as_ref().is_some_and(|it| it.state == Some(SiteState::AwaitingRestore))
        && !site.finalizers().iter().any(|it| it == FINALIZER)
}

/// A missing Site or policy changes no mark, because the deletion that is about to reach the PVC may have taken it.
pub fn decide(facts: Facts<'_>) -> Option<Step> {
    let (volume, namespace, name) = (facts.volume, facts.namespace?, facts.volume.claim.as_ref()?);
    let claim =
        facts.claim.filter(|it| volume.is_bound && Some(&it.uid) == volume.claim_uid.as_ref());
    let marked = volume.bin_seconds();
    let unmark =
        (marked.is_some() && claim.is_some() && !namespace.terminating).then_some(Step::Unmark);
    if namespace.site.is_none() && namespace.adopt.is_none() && !facts.is_listed {
        return unmark;
    }
    let site =
        facts.site.filter(|it| namespace.site.is_some() || facts.is_listed && is_leftover(it))?;
    let is_held = shows_hold(site);
    // A StatefulSet with `whenScaled: Delete` also makes a Pod the owner, just before the PVC is deleted.
    let is_left_out = claim.is_some_and(|it| it.is_ephemeral) && marked.is_none()
        || (site.spec.is_scratch(name) || site.spec.excludes(name)) && !is_held;
    let has_moved = marked.is_some() && volume.site_id.as_ref() != Some(&site.spec.id);
    let is_built_in =
        facts.policy.is_none() && marked.is_none() && site.spec.policy_ref.name == DEFAULT_POLICY;
    let built_in = is_built_in.then(DeletionPolicySpec::built_in);
    let policy = facts.policy.or(built_in.as_ref());
    let policy = if is_held { policy } else { Some(policy?) };
    let bin = policy
        .and_then(|it| it.bin())
        .filter(|it| !it.exclude_storage_classes.contains(&volume.class));
    let seconds = bin.map(|it| it.keep_seconds).or(is_held.then_some(GRACE_SECONDS));
    let Some(seconds) =
        seconds.filter(|_| !is_left_out && (!has_moved || is_held && claim.is_some()))
    else {
        return unmark;
    };
    let is_outdated = match claim {
        Some(claim) => {
            marked != Some(seconds)
                || has_moved
                || !volume.is_retained
                || volume.claim_stamp.as_ref() != Some(&claim.stamp)
        }
        None => marked.is_some_and(|it| it < seconds),
    };
    is_outdated.then(|| Step::Mark {
        site: site.name_any(),
        site_id: site.spec.id.clone(),
        seconds,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::objects::holder::Holder;
    use crate::kinds::RecycleBin;

    #[test]
    fn a_volume_leaves_the_bin_only_on_purpose_and_only_while_it_is_bound() {
        let spec = json!({"id": "s", "tenant": {"name": "A"}, "claims": [{"name": "cache", "content": "Scratch"}]});
        let site: Site =
            serde_json::from_value(json!({"metadata": {"name": "acme"}, "spec": spec})).unwrap();
        let policy = |keep_seconds| DeletionPolicySpec {
            recycle_bin: RecycleBin {
                keep_seconds,
                exclude_storage_classes: vec!["local".into()],
                ..RecycleBin::default()
            },
            ..DeletionPolicySpec::built_in()
        };
        let (outside, claim) =
            (NamespaceRow::of(&Default::default()), ClaimRow::of(&json!({"uid": "c"})));
        let inside = NamespaceRow { site: Some("acme".into()), ..outside.clone() };
        let volume = Volume {
            claim: Some("acme/data".into()),
            claim_uid: Some("c".into()),
            claim_stamp: Some(claim.stamp.clone()),
            is_bound: true,
            is_retained: true,
            site_id: Some("s".into()),
            holders: vec![Holder::Bin(60)],
            ..Volume::default()
        };
        let marked = Facts {
            volume: &volume,
            claim: Some(&claim),
            namespace: Some(&inside),
            is_listed: true,
            site: Some(&site),
            policy: Some(&policy(60)),
        };
        let mark = |seconds| Some(Step::Mark { site: "acme".into(), site_id: "s".into(), seconds });
        assert_eq!(decide(marked), None);
        assert_eq!(
            decide(Facts { volume: &Volume { holders: vec![], ..volume.clone() }, ..marked }),
            mark(60)
        );
        assert_eq!(
            decide(Facts {
                volume: &Volume { holders: vec![], ..volume.clone() },
                policy: None,
                ..marked
            }),
            mark(RecycleBin::DEFAULT_SECONDS)
        );
        assert_eq!(decide(Facts { policy: Some(&policy(30)), ..marked }), mark(30));
        assert_eq!(decide(Facts { policy: Some(&policy(30)), claim: None, ..marked }), None);
        assert_eq!(decide(Facts { policy: Some(&policy(90)), claim: None, ..marked }), mark(90));
        for unknown in [
            Facts { policy: None, ..marked },
            Facts { site: None, namespace: Some(&outside), ..marked },
        ] {
            assert_eq!(decide(unknown), None);
        }
        let of_pod =
            Facts { claim: Some(&ClaimRow { is_ephemeral: true, ..claim.clone() }), ..marked };
        assert_eq!(
            [
                decide(of_pod),
                decide(Facts { volume: &Volume { holders: vec![], ..volume.clone() }, ..of_pod })
            ],
            [None, None]
        );
        for left in [
            Facts { policy: Some(&policy(0)), ..marked },
            Facts { site: None, namespace: Some(&outside), is_listed: false, ..marked },
            Facts { volume: &Volume { class: "local".into(), ..volume.clone() }, ..marked },
            Facts {
                volume: &Volume { claim: Some("acme/cache".into()), ..volume.clone() },
                ..marked
            },
            Facts { volume: &Volume { site_id: Some("other".into()), ..volume.clone() }, ..marked },
        ] {
            assert_eq!(
                (decide(left), decide(Facts { claim: None, ..left })),
                (Some(Step::Unmark), None)
            );
        }
    }
}
