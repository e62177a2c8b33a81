//! Decides how each PVC and dump gets to the backup store. Pure.

use crate::backup::decide::has_dumps;
use crate::backup::facts::Facts;
use crate::backup::snapshots::plan::{LiveClaim, snapshot_of};
use crate::cluster::objects::disks::data::ClaimData;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::SnapshotState;
use crate::kinds::{
    BackupPurpose, Consistency, CopyState, DataCopy, HookState, SnapshotStatus, WithoutSnapshot,
};

/// Returns a copy for each PVC with data and each dump. Those in the status stay as they are. A copy
/// that is impossible is `Failed`, except in a backup for a DeletionRequest: its workloads stop only
/// after the first backup, so that one must succeed without the PVCs that they use.
pub fn plan(
    facts: &Facts,
    claims: &[LiveClaim],
    classes: Option<&[serde_json::Value]>,
    users: &ClaimUsers,
) -> Vec<DataCopy> {
    let status = facts.backup.status.clone().unwrap_or_default();
    let mut all = status.data.map(|data| data.copies).unwrap_or_default();
    let is_first = all.is_empty();
    for (live, data) in claims.iter().filter_map(|it| Some((it, it.data()?))) {
        let volume = Some(data.name().to_owned());
        if let Some(old) = all.iter_mut().find(|it| it.name == live.name) {
            // A PVC that was waiting for a snapshot may have got its volume from it by now.
            if old.volume != volume
                && live.claim["spec"]["dataSource"]["name"].as_str() != old.volume.as_deref()
            {
                fail(old, "the PVC was bound to another volume during the backup");
            }
            continue;
        }
        let is_its =
            |it: &&SnapshotStatus| it.claim == live.name && Some(&it.volume) == volume.as_ref();
        let snapshot = status.snapshots.iter().find(is_its).filter(|_| live.shared.is_none());
        let is_unused = users.is_unused(&live.name);
        let mut copy = DataCopy {
            name: live.name.clone(),
            volume,
            consistency: is_unused.then_some(Consistency::Stopped),
            ..DataCopy::default()
        };
        let failed = snapshot
            .filter(|it| it.state == SnapshotState::Failed)
            .and_then(|it| it.message.clone());
        let is_quiet = snapshot.is_some() || is_unused || !live.has_volume();
        match problem(facts, live, is_quiet, classes)
            .or(failed.map(|why| format!("it has no snapshot: {why}")))
        {
            _ if matches!(data, ClaimData::Source(_)) => {
                let why = format!(
                    "it has no volume yet, and its data is only in its data source {}",
                    data.name()
                );
                (copy.state, copy.message) = (CopyState::Skipped, Some(why));
            }
            Some(why) if facts.backup.spec.purpose == BackupPurpose::BeforeDeletion => {
                (copy.state, copy.message) = (CopyState::Skipped, Some(why));
            }
            Some(why) => fail(&mut copy, &why),
            None => match snapshot {
                Some(snapshot) => {
                    (copy.consistency, copy.time) = (snapshot.consistency, snapshot.start_time)
                }
                None if !live.has_volume() => copy.consistency = Some(Consistency::Snapshot),
                None => copy.consistency = copy.consistency.or(Some(Consistency::Live)),
            },
        }
        all.push(copy);
    }
    let hooks = facts
        .site
        .iter()
        .flat_map(|site| site.hooks().before_backup)
        .filter(|_| is_first && has_dumps(facts));
    for (hook, name) in hooks.filter_map(|hook| Some((hook.name, hook.dump?))) {
        let record = status.hooks.iter().find(|record| record.name == hook);
        let mut copy =
            DataCopy { name, time: record.and_then(|it| it.start_time), ..DataCopy::default() };
        match record.map(|record| record.state) {
            _ if all.iter().any(|it| it.name == copy.name) => {
                fail(&mut copy, "two hooks write it; give each dump its own name");
            }
            Some(HookState::Succeeded) => {}
            Some(HookState::Skipped) => {
                (copy.state, copy.message) =
                    (CopyState::Skipped, Some(format!("hook {hook} was skipped")));
            }
            // `onError: Continue` does not make up for a missing dump.
            _ => fail(&mut copy, &format!("hook {hook} did not succeed; see status.hooks")),
        }
        all.push(copy);
    }
    all
}

pub fn fail(copy: &mut DataCopy, why: &str) {
    (copy.state, copy.message) = (CopyState::Failed, Some(why.to_owned()));
}

/// Whether a PVC without a snapshot may be read while it is in use. A safety backup stands for a volume that is about
/// to be replaced, so only the Site can allow that for it.
fn may_read_live(facts: &Facts, live: &LiveClaim) -> bool {
    let data = facts.site.as_ref().and_then(|site| site.spec.data.as_ref());
    match data.and_then(|data| data.without_snapshot) {
        Some(choice) => choice == WithoutSnapshot::Live,
        None if facts.backup.safety_of().is_some() => false,
        None => live.shared.is_some() || Volume::of(&live.volume).is_local_or_shared(),
    }
}

/// Returns why a PVC cannot be copied. `is_quiet` means that nothing writes to what the mover reads.
fn problem(
    facts: &Facts,
    live: &LiveClaim,
    is_quiet: bool,
    classes: Option<&[serde_json::Value]>,
) -> Option<String> {
    if let Some(why) = live.problem() {
        return Some(why);
    }
    if live.is_block() {
        return Some("it is a raw block volume, which cannot be copied; to leave it out of the backups and the recycle bin, list it in the Site's spec.data.exclude".to_owned());
    }
    if is_quiet || may_read_live(facts, live) {
        return None;
    }
    let why =
        live.shared.as_ref().map(|why| format!("cannot be cloned: {why}")).unwrap_or_else(|| {
            format!(
                "has no snapshot: {}",
                snapshot_of(live, classes).err().as_deref().unwrap_or("it is new")
            )
        });
    Some(format!(
        "it is in use and {why}. To read it while it is being written, which is not \
         safe for a database, set the Site's spec.data.withoutSnapshot to Live. To leave it out of the backups and \
         the recycle bin, list it in spec.data.exclude"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::backup::decide::tests::facts;
    use crate::cluster::objects::disks::users::ClaimUser;
    use crate::cluster::objects::hold_record::merge;
    use crate::kinds::Consistency::{Live, Snapshot, Stopped};
    use crate::kinds::CopyState::{Failed, Pending, Skipped};

    /// Plans for a PVC that is in use and has no snapshot, with these changes.
    fn planned(changes: Value) -> Vec<DataCopy> {
        let mut it = json!({
            "claim": {"metadata": {"uid": "u"}, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}},
            "volume": {"spec": {"claimRef": {"uid": "u"}}},
            "site": {"metadata": {"name": "acme"}, "spec": {"id": "s", "tenant": {"name": "t"}}},
            "status": {}, "purpose": "Manual", "inUse": true,
        });
        merge(&mut it, changes);
        let mut facts = facts(json!({"name": "acme"}), None);
        facts.site = serde_json::from_value(it["site"].take()).unwrap();
        facts.backup.status = serde_json::from_value(it["status"].take()).unwrap();
        facts.backup.spec.purpose = serde_json::from_value(it["purpose"].take()).unwrap();
        let name = "acme/data".to_owned();
        let pod = crate::cluster::ObjectVersion::of(&facts.backup);
        let user = ClaimUser {
            recreated_by: None,
            pod,
            is_scheduled: true,
            finished: it["inUse"] == false,
            deleted: None,
            controller: None,
        };
        let users = ClaimUsers([(name.clone(), vec![user])].into());
        plan(
            &facts,
            &[LiveClaim {
                name,
                claim: it["claim"].take(),
                volume: it["volume"].take(),
                shared: it["shared"].as_str().map(str::to_owned),
            }],
            None,
            &users,
        )
    }

    #[test]
    fn a_volume_in_use_is_read_only_if_it_is_local_or_shared_or_the_site_asks() {
        let snapshot = |volume| json!({"snapshots": [{"claim": "acme/data", "volume": volume, "volumeHandle": "h", "className": "c", "state": "Ready", "consistency": "Snapshot"}]});
        let live = json!({"spec": {"data": {"withoutSnapshot": "Live"}}});
        let never = json!({"spec": {"data": {"withoutSnapshot": "Fail"}}});
        let local = json!({"spec": {"hostPath": {"path": "/x"}}});
        let block = json!({"spec": {"volumeMode": "Block"}});
        for (changes, expected, fact) in [
            (json!({}), (Failed, None), "withoutSnapshot"),
            (json!({"status": snapshot("other")}), (Failed, None), "not a CSI volume"),
            (json!({"purpose": "BeforeDeletion"}), (Skipped, None), "in use"),
            (json!({"status": snapshot("pv")}), (Pending, Some(Snapshot)), ""),
            (json!({"volume": local}), (Pending, Some(Live)), ""),
            (json!({"volume": local, "status": snapshot("pv")}), (Pending, Some(Snapshot)), ""),
            (json!({"volume": local, "site": never}), (Failed, None), "spec.data.exclude"),
            (
                json!({"status": snapshot("pv"), "shared": "subDir", "site": never}),
                (Failed, None),
                "subDir",
            ),
            (json!({"status": snapshot("pv"), "shared": ""}), (Pending, Some(Live)), ""),
            (json!({"inUse": false}), (Pending, Some(Stopped)), ""),
            (json!({"site": live}), (Pending, Some(Live)), ""),
            (json!({"site": live, "inUse": false}), (Pending, Some(Stopped)), ""),
            (json!({"claim": block, "status": snapshot("pv")}), (Failed, None), "raw block"),
            // Otherwise the hold would wait for a final backup of it for ever.
            (
                json!({"claim": block, "inUse": false, "purpose": "BeforeDeletion"}),
                (Skipped, Some(Stopped)),
                "raw block",
            ),
            (
                json!({"claim": {"status": {"phase": "Lost"}}, "site": live}),
                (Failed, None),
                "lost its volume",
            ),
        ] {
            let [copy] = &planned(changes.clone())[..] else { panic!("{changes}") };
            assert_eq!((copy.state, copy.consistency), expected, "{changes}");
            assert!(copy.message.clone().unwrap_or_default().contains(fact), "{copy:?}");
        }
        assert_eq!(planned(json!({"claim": {"status": {"phase": "Pending"}}})), []);
        for (kind, expected) in [("VolumeSnapshot", Pending), ("PersistentVolumeClaim", Skipped)] {
            let spec = json!({"volumeName": null, "dataSource": {"kind": kind, "name": "s"}});
            let all = planned(json!({"claim": {"spec": spec, "status": {"phase": "Pending"}}}));
            assert_eq!((all[0].state, all[0].volume.as_deref()), (expected, Some("s")));
        }
    }

    #[test]
    fn a_dump_needs_its_hook_to_succeed() {
        let hook = |name| json!({"name": name, "dump": "db.sql", "onError": "Continue", "template": {"spec": {}}});
        let states = |hooks: Value, state: &str| -> Vec<CopyState> {
            let records = json!([{"name": "a", "state": state}, {"name": "b", "state": state}]);
            let site = json!({"spec": {"hooks": {"beforeBackup": hooks}}});
            let all = planned(json!({"site": site, "status": {"hooks": records}}));
            all.iter().filter(|it| it.volume.is_none()).map(|it| it.state).collect()
        };
        for (state, expected) in
            [("Succeeded", Pending), ("Skipped", Skipped), ("Failed", Failed), ("Lost", Failed)]
        {
            assert_eq!(states(json!([hook("a")]), state), [expected]);
        }
        assert_eq!(states(json!([hook("a"), hook("b")]), "Succeeded"), [Pending, Failed]);
    }
}
