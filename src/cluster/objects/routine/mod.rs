//! Tells a routine deletion from a possible accident, for undo, the circuit breaker and loss
//! detection. The freeze is tested against the same examples, in `examples.yaml`. Pure.

pub mod changes;
pub mod fields;

use serde_json::Value;

use super::key::group_of;

/// The type of the Secrets that hold the credentials of an image registry.
pub const PULL_SECRET: &str = "kubernetes.io/dockerconfigjson";

/// An object that is created later than this after a deletion is a repair, not a renewal.
pub const RENEWAL_SECONDS: i64 = 60;

/// Why a deletion belongs to ordinary work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Routine {
    Temporary,
    History,
    Renewal,
    ScaleIn,
    RetiredReplica,
    Dependent,
}

impl Routine {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Temporary => "hooks and temporary objects",
            Self::History => "Helm history",
            Self::Renewal => "renewed objects",
            Self::ScaleIn => "PVCs that left with their Pod",
            Self::RetiredReplica => "PVCs of retired replicas",
            Self::Dependent => "objects whose owner stays deleted",
        }
    }
}

/// How long an object is meant to exist, according to the object itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    Lasting,
    /// Its creator deletes it after use.
    Temporary,
    /// It is updated by deleting it and creating it again.
    UntilRenewed,
    /// A revision of a Helm release.
    UntilPruned,
    /// The PVC of an ephemeral volume, or of a replica that its StatefulSet is scaling in.
    OfPod,
    OfJob,
}

impl Lifetime {
    pub fn of(live: &Value) -> Self {
        let metadata = &live["metadata"];
        let annotation = |name: &str| metadata["annotations"][name].as_str().unwrap_or_default();
        let list = |field: &str| metadata[field].as_array().map_or(&[][..], Vec::as_slice);
        let is_owned_by = |group: &str, kind: &str| {
            let owners = list("ownerReferences");
            !owners.is_empty()
                && owners.iter().all(|it| group_of(it) == group && it["kind"] == kind)
        };
        let is_pvc = live["kind"] == "PersistentVolumeClaim";

        let helm_hook = annotation("helm.sh/hook");
        let is_argo_hook = annotation("argocd.argoproj.io/hook").contains("Sync");
        let is_temporary = !helm_hook.is_empty()
            && annotation("helm.sh/hook-delete-policy").contains("hook-succeeded")
            || is_argo_hook
                && annotation("argocd.argoproj.io/hook-delete-policy").contains("HookSucceeded")
            || metadata["labels"]["cert-manager.io/next-private-key"] == "true";
        // A hook that runs only at the installation often holds a generated password.
        let is_renewed = ["upgrade", "rollback", "test"].iter().any(|it| helm_hook.contains(it))
            || is_argo_hook
            || live["type"] == PULL_SECRET
            || group_of(live) == "apps" && list("finalizers").iter().any(|it| it == "orphan");

        if is_pvc && is_owned_by("", "Pod") {
            Self::OfPod
        } else if is_temporary {
            Self::Temporary
        } else if is_owned_by("batch", "Job") {
            Self::OfJob
        } else if metadata["name"].as_str().is_some_and(|it| it.starts_with("sh.helm.release.")) {
            Self::UntilPruned
        } else if is_renewed && !is_pvc {
            Self::UntilRenewed
        } else {
            Self::Lasting
        }
    }
}

/// What is known to have happened around a deletion. Without evidence, it may be an accident.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// A new object of the same name, or a later revision, has taken its place.
    pub is_replaced: bool,
    /// It had owners, and none of them exists or comes back.
    pub are_owners_gone: bool,
    /// Its replicated database has gone on without it.
    pub is_retired: bool,
}

impl Evidence {
    /// For an alarm that cannot look at what follows a deletion, and so assumes the usual course.
    pub fn usual(lifetime: Lifetime) -> Self {
        Self { is_replaced: true, are_owners_gone: lifetime == Lifetime::OfJob, is_retired: false }
    }
}

/// Returns why a deletion is routine, or `None` if it may be an accident.
pub fn classify(lifetime: Lifetime, evidence: Evidence) -> Option<Routine> {
    match lifetime {
        _ if evidence.is_retired => Some(Routine::RetiredReplica),
        Lifetime::Temporary => Some(Routine::Temporary),
        Lifetime::OfPod => Some(Routine::ScaleIn),
        Lifetime::UntilPruned if evidence.is_replaced => Some(Routine::History),
        Lifetime::UntilRenewed if evidence.is_replaced => Some(Routine::Renewal),
        _ => evidence.are_owners_gone.then_some(Routine::Dependent),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_the_examples_and_a_freeze_allows_what_is_always_routine() {
        let examples: Vec<Value> = serde_saphyr::from_str(include_str!("examples.yaml")).unwrap();
        for example in examples {
            let lifetime = Lifetime::of(&example["object"]);
            let usual = classify(lifetime, Evidence::usual(lifetime)).map(|it| format!("{it:?}"));
            assert_eq!(usual.as_deref(), example["usually"].as_str(), "{example}");

            if classify(lifetime, Evidence::default()).is_some() {
                assert_eq!(example["freezeAllows"], "anyone", "{example}");
            }
        }
    }
}
