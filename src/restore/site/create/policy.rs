//! Decides what the outcome of one write means for the site, including the conflict policy. Pure.

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{OnConflict, Reason};
use crate::restore::objects::{LiveObject, WriteError, WriteOutcome, Written};

/// The facts that a verdict depends on, apart from the object.
#[derive(Clone, Copy, Debug)]
pub struct Policy<'a> {
    pub on_conflict: OnConflict,
    /// The name of the Site.
    pub site: &'a str,
    /// Whether the job restores a Site, which may lack single objects. Apps and drills may not.
    pub is_site: bool,
    /// Whether the existing objects were listed before the first write.
    pub listed: bool,
    /// Whether the site has waited as long as it may for objects that cannot be created.
    pub wait_expired: bool,
    /// Whether an earlier verdict was [`Verdict::Halt`].
    pub halted: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The object matches the backup.
    Restored(LiveObject),
    /// The object is restored, with a difference to report.
    Altered(LiveObject, Reason, String),
    /// A different object exists and stays untouched.
    Kept(LiveObject, Reason, String),
    /// The object is deliberately not restored.
    LeftOut(Reason, String),
    /// The object cannot be restored. The site continues without it.
    Refused(Reason, String),
    /// A different object exists and may not be skipped. The job fails.
    Conflict(String),
    /// The job fails, after the remaining objects have been created.
    Failed(Reason, String),
    /// The job fails, and no later stage may start: a StatefulSet would replace the missing PVC with
    /// an empty one.
    Halt(Reason, String),
    /// The object is retried in the next attempt. No later stage may start until then.
    Blocked(Reason, String),
    /// The object is retried in the next attempt. Later stages continue, up to the Apps.
    Deferred(Reason, String),
}

impl Policy<'_> {
    /// `app_id` is the ID in the backup, if the object is an App.
    pub fn decide(&self, key: &ObjectKey, app_id: Option<&str>, written: Written) -> Verdict {
        match written {
            Ok(WriteOutcome::Matches(live)) => Verdict::Restored(live),
            Ok(WriteOutcome::Differs(live, reason, why)) => Verdict::Altered(live, reason, why),
            Ok(WriteOutcome::Accepted(live, reason, why)) => Verdict::Kept(live, reason, why),
            Ok(WriteOutcome::LeftOut(reason, why)) => Verdict::LeftOut(reason, why),
            Ok(WriteOutcome::Conflict(live, why)) => self.conflict(key, app_id, live, why),
            Err(WriteError::Failed(reason, why)) => self.permanent_error(key, reason, why),
            Err(WriteError::Retry(reason, why)) => self.transient_error(key, reason, why),
        }
    }

    fn conflict(
        &self,
        key: &ObjectKey,
        app_id: Option<&str>,
        live: LiveObject,
        why: String,
    ) -> Verdict {
        // GitOps tools recreate the site's Namespaces and Apps, and their spec takes precedence.
        let reason = if is_namespace(key) {
            // Never restore into a namespace of another owner, regardless of `onConflict`.
            if live.site.as_deref() != Some(self.site) {
                return match self.listed {
                    true => Verdict::Conflict(why),
                    // The next attempt checks whether the namespace can be adopted.
                    false => Verdict::Blocked(Reason::Progressing, why),
                };
            }
            Reason::ChangedSince
        } else if app_id.is_some() && live.id.as_deref() == app_id {
            Reason::ChangedSince
        } else if self.on_conflict == OnConflict::Skip {
            Reason::Conflict
        } else {
            return Verdict::Conflict(why);
        };
        Verdict::Kept(live, reason, format!("{why}; the existing object was kept"))
    }

    fn permanent_error(&self, key: &ObjectKey, reason: Reason, why: String) -> Verdict {
        if key.is_pvc()
            && matches!(reason, Reason::KindMissing | Reason::DiskMissing | Reason::NoSafetyBackup)
        {
            Verdict::Halt(reason, why)
        } else if self.is_site && !is_namespace(key) && !self.halted {
            Verdict::Refused(reason, why)
        } else {
            Verdict::Failed(reason, why)
        }
    }

    fn transient_error(&self, key: &ObjectKey, reason: Reason, why: String) -> Verdict {
        // `CreateFailed` means that a webhook or an aggregated API server is unavailable.
        if reason == Reason::CreateFailed && !is_namespace(key) {
            if self.wait_expired {
                return Verdict::Refused(reason, why);
            }
            // That server may run in this site and arrive in a later stage. Storage cannot be
            // deferred, because a StatefulSet would create an empty PVC.
            if !key.is_pvc() && key.kind != "VolumeSnapshot" {
                return Verdict::Deferred(reason, format!("{key}: {why}"));
            }
        }
        Verdict::Blocked(reason, format!("{key}: {why}"))
    }
}

pub fn is_namespace(key: &ObjectKey) -> bool {
    key.is("", "Namespace")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::Reason::{
        ChangedSince, Conflict, CreateFailed, DiskMissing, KindMissing, NotRunAgain, Progressing,
        Reassigned, StillTerminating,
    };

    const MAP: &str = "ConfigMap/acme/settings";
    const NAMESPACE: &str = "Namespace/acme";
    const PVC: &str = "PersistentVolumeClaim/acme/data";
    const SNAPSHOT: &str = "VolumeSnapshot.snapshot.storage.k8s.io/acme/data-1";
    const APP: &str = "App.reprieve.dev/acme/shop";
    const CAUSE: &str = "<cause>";

    const SITE: Policy = Policy {
        on_conflict: OnConflict::Fail,
        site: "acme",
        is_site: true,
        listed: true,
        wait_expired: false,
        halted: false,
    };
    const SKIP: Policy = Policy { on_conflict: OnConflict::Skip, ..SITE };
    const UNLISTED: Policy = Policy { listed: false, ..SITE };
    const APP_OR_DRILL: Policy = Policy { is_site: false, ..SITE };
    const EXPIRED: Policy = Policy { wait_expired: true, ..SITE };
    const HALTED: Policy = Policy { halted: true, ..SITE };

    fn live(site: Option<&str>, id: Option<&str>) -> LiveObject {
        LiveObject {
            uid: "u".to_owned(),
            resource_version: "1".to_owned(),
            lacks_owners: false,
            lacks_fields: false,
            unfinished: false,
            site: site.map(str::to_owned),
            id: id.map(Box::from),
        }
    }

    /// Returns the variant and the reason of the verdict, and checks that it keeps the cause.
    fn decide(policy: Policy, key: &str, written: Written) -> (&'static str, Reason) {
        let app_id = (key == APP).then_some("app-1");
        let (variant, reason, why) = match policy.decide(&key.parse().unwrap(), app_id, written) {
            Verdict::Restored(_) => return ("Restored", Reason::Restored),
            Verdict::Altered(_, reason, why) => ("Altered", reason, why),
            Verdict::Kept(_, reason, why) => ("Kept", reason, why),
            Verdict::LeftOut(reason, why) => ("LeftOut", reason, why),
            Verdict::Refused(reason, why) => ("Refused", reason, why),
            Verdict::Conflict(why) => ("Conflict", Conflict, why),
            Verdict::Failed(reason, why) => ("Failed", reason, why),
            Verdict::Halt(reason, why) => ("Halt", reason, why),
            Verdict::Blocked(reason, why) => ("Blocked", reason, why),
            Verdict::Deferred(reason, why) => ("Deferred", reason, why),
        };
        assert!(why.contains(CAUSE), "{why}");
        (variant, reason)
    }

    #[test]
    fn a_conflict_is_kept_only_if_skipped_or_recreated_for_the_same_site() {
        let (ours, theirs) = (Some("acme"), Some("other"));
        let unlisted_skip = Policy { listed: false, ..SKIP };
        let rows = [
            (SITE, MAP, live(None, None), ("Conflict", Conflict)),
            (SITE, MAP, live(ours, None), ("Conflict", Conflict)),
            (UNLISTED, MAP, live(None, None), ("Conflict", Conflict)),
            (EXPIRED, MAP, live(None, None), ("Conflict", Conflict)),
            (SKIP, MAP, live(None, None), ("Kept", Conflict)),
            (SITE, PVC, live(None, None), ("Conflict", Conflict)),
            (SKIP, PVC, live(None, None), ("Kept", Conflict)),
            (SITE, APP, live(None, Some("app-1")), ("Kept", ChangedSince)),
            (SKIP, APP, live(None, Some("app-1")), ("Kept", ChangedSince)),
            (SITE, APP, live(None, Some("app-2")), ("Conflict", Conflict)),
            (SKIP, APP, live(None, Some("app-2")), ("Kept", Conflict)),
            (SITE, NAMESPACE, live(ours, None), ("Kept", ChangedSince)),
            (SKIP, NAMESPACE, live(ours, None), ("Kept", ChangedSince)),
            (UNLISTED, NAMESPACE, live(ours, None), ("Kept", ChangedSince)),
            (SITE, NAMESPACE, live(theirs, None), ("Conflict", Conflict)),
            (SKIP, NAMESPACE, live(theirs, None), ("Conflict", Conflict)),
            (SKIP, NAMESPACE, live(None, None), ("Conflict", Conflict)),
            (UNLISTED, NAMESPACE, live(None, None), ("Blocked", Progressing)),
            (unlisted_skip, NAMESPACE, live(theirs, None), ("Blocked", Progressing)),
        ];
        for (policy, key, live, expected) in rows {
            let row = format!("{key}, {live:?}, {policy:?}");
            let written = Ok(WriteOutcome::Conflict(live, CAUSE.to_owned()));
            assert_eq!(decide(policy, key, written), expected, "{row}");
        }
    }

    #[test]
    fn a_site_continues_after_a_permanent_error_unless_it_loses_a_namespace_or_data() {
        let rows = [
            (SITE, MAP, CreateFailed, "Refused"),
            (SITE, MAP, KindMissing, "Refused"),
            (SITE, SNAPSHOT, KindMissing, "Refused"),
            (SITE, PVC, CreateFailed, "Refused"),
            (SITE, NAMESPACE, CreateFailed, "Failed"),
            (APP_OR_DRILL, MAP, CreateFailed, "Failed"),
            (HALTED, MAP, CreateFailed, "Failed"),
            (SITE, PVC, DiskMissing, "Halt"),
            (SITE, PVC, KindMissing, "Halt"),
            (SKIP, PVC, DiskMissing, "Halt"),
            (EXPIRED, PVC, DiskMissing, "Halt"),
            (APP_OR_DRILL, PVC, DiskMissing, "Halt"),
        ];
        for (policy, key, reason, expected) in rows {
            let written = Err(WriteError::Failed(reason, CAUSE.to_owned()));
            assert_eq!(decide(policy, key, written), (expected, reason), "{key}, {policy:?}");
        }
    }

    #[test]
    fn a_transient_error_blocks_later_stages_unless_they_may_fix_it() {
        let rows = [
            (SITE, MAP, CreateFailed, "Deferred"),
            (APP_OR_DRILL, MAP, CreateFailed, "Deferred"),
            (SITE, PVC, CreateFailed, "Blocked"),
            (SITE, SNAPSHOT, CreateFailed, "Blocked"),
            (SITE, NAMESPACE, CreateFailed, "Blocked"),
            (SITE, MAP, Progressing, "Blocked"),
            (SITE, MAP, StillTerminating, "Blocked"),
            (EXPIRED, MAP, CreateFailed, "Refused"),
            (EXPIRED, PVC, CreateFailed, "Refused"),
            (EXPIRED, SNAPSHOT, CreateFailed, "Refused"),
            (EXPIRED, NAMESPACE, CreateFailed, "Blocked"),
            (EXPIRED, MAP, Progressing, "Blocked"),
        ];
        for (policy, key, reason, expected) in rows {
            let written = Err(WriteError::Retry(reason, CAUSE.to_owned()));
            assert_eq!(decide(policy, key, written), (expected, reason), "{key}, {policy:?}");
        }
    }

    #[test]
    fn other_outcomes_do_not_depend_on_the_policy() {
        let (object, why) = (|| live(None, None), || CAUSE.to_owned());
        for policy in [SITE, SKIP, UNLISTED, APP_OR_DRILL, EXPIRED, HALTED] {
            let rows = [
                (WriteOutcome::Matches(object()), ("Restored", Reason::Restored)),
                (WriteOutcome::Differs(object(), Reassigned, why()), ("Altered", Reassigned)),
                (WriteOutcome::Accepted(object(), DiskMissing, why()), ("Kept", DiskMissing)),
                (WriteOutcome::LeftOut(NotRunAgain, why()), ("LeftOut", NotRunAgain)),
            ];
            for (outcome, expected) in rows {
                assert_eq!(decide(policy, MAP, Ok(outcome)), expected, "{policy:?}");
            }
        }
    }
}
