//! Decides when the recorded state of a rollback is saved and written, and which fields change. Pure.

use serde_json::{Value, json};

use crate::cluster::merge_diff;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::managers::{entries, entries_patch, is_same_writer};
use crate::cluster::objects::routine::changes::{copy_field, differing_leaves};
use crate::hold::operated::is_among;
use crate::kinds::{RollbackStage, RollbackStateObject, RollbackStatus, names};
use crate::restore::backups;
use crate::restore::rollback::facts::{Effect, Facts};
use crate::restore::rollback::replace::Step;
use crate::restore::undo::changes::state::is_recorded_by;

/// Returns why the state cannot be saved, so that it must not be overwritten.
pub fn unsaved(facts: &Facts) -> Option<String> {
    let backup = facts.state_backup.as_ref().filter(|it| it.has_ended() && !it.is_verified())?;
    Some(format!("the backup of the recorded state has failed: {}", backups::cause(backup)))
}

/// Returns the next step for the state, and records its progress in the plan. The state is saved
/// once the Pods have stopped, and written when `are_claims_done`, before they start again.
pub fn step(facts: &Facts, plan: &mut RollbackStatus, are_claims_done: bool) -> Step {
    let reverts = plan.stage == RollbackStage::Reverting;
    let Some(state) = plan.state.as_mut().filter(|it| !reverts || it.overwritten) else {
        return Step::Done;
    };
    if !facts.lost_namespaces.is_empty() || state.location.is_some() && !are_claims_done {
        return Step::Done;
    }

    for claim in plan.volumes.iter().map(|it| &it.claim) {
        if !facts.is_fenced(claim) || facts.users.active(claim).any(|it| it.is_scheduled) {
            return Step::Wait(format!("waiting for the Pods of PVC {claim} to stop"));
        }
    }

    if state.location.is_none() {
        let Some(backup) = &facts.state_backup else { return Step::Write(vec![Effect::SaveState]) };
        state.backup.clone_from(&backup.metadata.name);
        state.location = backup
            .status
            .as_ref()
            .filter(|_| backup.is_verified())
            .and_then(|it| it.location.clone());
        return Step::Wait(format!(
            "waiting for Backup {}",
            state.backup.as_deref().unwrap_or_default()
        ));
    }

    // A revert must know about a write even if the operator crashes right after it.
    match std::mem::replace(&mut state.overwritten, true) {
        true => Step::Done,
        false => Step::Wait("writing the recorded state".to_owned()),
    }
}

/// Returns the merge patch that gives an object its earlier state. `earlier` is null if it did not exist.
pub fn patch(planned: &RollbackStateObject, earlier: &Value, live: &Value) -> Option<Value> {
    let [old, now] = [earlier, live].map(|object| {
        let mut form = canonical_form(object.clone());
        copy_field(object, &mut form, &["status"]);
        form
    });

    let mut wanted = live.clone();
    for field in differing_leaves(&old, &now) {
        let is_declared = !earlier.is_null() && is_among(&field, &planned.fields);
        if is_declared || is_recorded_by(&planned.writers, earlier, live, &field) {
            copy_field(&old, &mut wanted, &field);
        }
    }
    merge_diff(live, &wanted)
}

/// Returns the field manager under which the state is written.
pub fn manager(planned: &RollbackStateObject) -> &str {
    planned.writers.first().map_or(names::FIELD_MANAGER, String::as_str)
}

/// Returns the patch that gives the written fields to the server-side apply that had them in the
/// `earlier` object. The software's next apply would otherwise conflict with that write.
pub fn return_fields(
    planned: &RollbackStateObject,
    earlier: &Value,
    live: &Value,
) -> Option<Value> {
    let leaves = |entry: &Value| differing_leaves(&entry["fieldsV1"], &Value::Null);
    let mut all: Vec<Value> = entries(live).cloned().collect();

    for applied in entries(earlier).filter(|it| it["operation"] == "Apply") {
        let written = json!({"manager": manager(planned), "operation": "Update", "subresource": applied["subresource"]});
        let Some(written) = all.iter_mut().find(|it| is_same_writer(it, &written)) else {
            continue;
        };
        let mut returned = json!({});
        for field in leaves(written).iter().filter(|it| leaves(applied).contains(it)) {
            copy_field(&applied["fieldsV1"], &mut returned, field);
            copy_field(&Value::Null, &mut written["fieldsV1"], field);
        }

        match all.iter_mut().find(|it| is_same_writer(it, applied)) {
            Some(entry) => json_patch::merge(&mut entry["fieldsV1"], &returned),
            None if returned == json!({}) => {}
            None => {
                let mut entry = applied.clone();
                entry["fieldsV1"] = returned;
                all.push(entry);
            }
        }
    }
    entries_patch(live, all)
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Each entry is a field manager with one annotation.
    fn record(entries: &[(&str, &str, &str)]) -> Value {
        let annotations: Value = entries.iter().map(|(_, name, value)| (*name, *value)).collect();
        let managers = entries.iter().map(|(manager, name, _)| {
            let fields = json!({"f:metadata": {"f:annotations": {format!("f:{name}"): {}}}});
            json!({"manager": manager, "operation": "Update", "time": "t", "fieldsV1": fields})
        });
        let metadata = json!({"name": "db", "annotations": annotations, "managedFields": Vec::from_iter(managers)});
        json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata})
    }

    #[test]
    fn only_the_fields_of_the_software_go_back_and_never_an_address() {
        let planned =
            RollbackStateObject { writers: vec!["agent".to_owned()], ..Default::default() };
        let mut earlier = record(&[
            ("agent", "leader", "a"),
            ("reprieve", "term", "1"),
            ("kubectl", "team", "x"),
        ]);
        earlier["subsets"] = json!([{"addresses": [{"ip": "10.0.0.1"}]}]);
        let live = record(&[
            ("agent", "leader", "b"),
            ("agent", "history", "h"),
            ("kubectl", "team", "y"),
        ]);

        let annotations = |all: Value| Some(json!({"metadata": {"annotations": all}}));
        assert_eq!(
            patch(&planned, &earlier, &live),
            annotations(json!({"leader": "a", "term": "1", "history": null}))
        );
        assert_eq!(
            patch(&planned, &Value::Null, &live),
            annotations(json!({"leader": null, "history": null}))
        );
        assert_eq!(patch(&planned, &live, &live), None);
    }
}
