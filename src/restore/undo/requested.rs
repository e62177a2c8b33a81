//! Decides whether a DeletionRequest explains the loss of a PVC, which an undo then leaves alone. Pure.

use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::{DeletionRequest, PlanEntity, TargetKind};

/// The garbage collector deletes what an App has owned within this long after the purge.
const COLLECTION_SECONDS: i64 = 60;

/// A request retains a volume long after its end, so its holder alone proves nothing. No undo
/// reaches back to the purge of a whole Site.
pub fn covers(request: &DeletionRequest, volume: &Volume) -> bool {
    let uid = request.metadata.uid.as_deref();
    if !volume.holders.iter().any(|it| it.request_uid() == uid) {
        return false;
    }

    let went_with = |entity: &PlanEntity| {
        let times = volume.released.zip(entity.purged_time);
        entity.kind == TargetKind::App
            && times.is_some_and(|(released, purged)| {
                released.seconds_since(purged) <= COLLECTION_SECONDS
            })
    };
    let plan = request.status.as_ref().and_then(|status| status.plan.as_ref());
    !request.has_ended() || plan.is_some_and(|plan| plan.entities.iter().any(went_with))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::objects::holder::Holder;
    use crate::restore::database_fixtures::at;

    #[test]
    fn only_an_open_hold_or_the_purge_of_an_app_covers_a_volume() {
        for (state, kind, purged, released, expected) in [
            ("Held", "Site", None, 100, true),
            ("Cancelled", "Site", None, 100, false),
            ("Cancelled", "App", None, 100, false),
            ("Completed", "App", Some(100), 105, true),
            ("Completed", "App", Some(100), 900, false),
            ("Completed", "Site", Some(100), 105, false),
        ] {
            let entity = json!({"kind": kind, "id": "", "name": "", "uid": "", "tenant": "", "purgedTime": purged.map(at)});
            let request = json!({
                "metadata": {"uid": "r"}, "spec": {"target": {"kind": kind, "ids": []}, "reason": ""},
                "status": {"state": state, "plan": {"entities": [entity]}},
            });
            let request = serde_json::from_value(request).unwrap();

            let volume = Volume { released: Some(at(released)), ..Volume::default() };
            assert!(!covers(&request, &volume), "another request's volume");
            let held = Volume { holders: vec![Holder::request("r")], ..volume };
            assert_eq!(covers(&request, &held), expected, "{state} {kind} {released}");
        }
    }
}
