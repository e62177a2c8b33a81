//! Describes the sources of a PVC for its user. Pure.

use serde_json::Value;

use super::facts::{Candidate, Data, Facts, Operation, Safety, Source, Stop, Unusable};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::data::report::{LOST_FILES, LostFiles};
use crate::data::supply::Supply;
use crate::kinds::format::{counted, printable, size};
use crate::kinds::{ClaimResult, ClaimSource, Command, Consistency, Reason, names};

const MAX_NAMED: usize = 3;
/// The value of `reprieve.dev/keep-disk` on a volume that was passed over without being seen.
pub const MAY_BE_NEWER: &str = "a restore could not use this disk, which may have newer data";

/// Joins sentences. The first stays in lower case, because it follows the name of the PVC.
fn sentences(all: impl IntoIterator<Item = String>) -> String {
    let mut text = String::new();
    for mut sentence in all.into_iter().filter(|it| !it.is_empty()) {
        if !text.is_empty() {
            sentence.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
            text += ". ";
        }
        text += &sentence;
    }
    text
}

fn why_not(it: &Candidate) -> Option<String> {
    match &it.data {
        Err(Unusable::Absent(why) | Unusable::Blocked(_, why)) => Some(why.clone()),
        _ => None,
    }
}

pub fn storage_of(manifest: &Value) -> String {
    let csi = &manifest["spec"]["csi"];
    match csi["driver"].as_str().zip(csi["volumeHandle"].as_str()) {
        Some((driver, handle)) => format!("the volume {handle} of the driver {driver}"),
        None => "the volume".to_owned(),
    }
}

/// Names a source, and says which flag selects it.
fn name(facts: &Facts, it: &Candidate) -> (String, &'static str) {
    let time = it.data.as_ref().ok().and_then(|data| data.time);
    let from = time.map(|time| format!(" from {time}")).unwrap_or_default();
    match &it.source {
        Source::Snapshot | Source::ArchivedSnapshot => (format!("its snapshot{from}"), "snapshot"),
        Source::Store(_) => (format!("its copy{from} in the backup store"), "store"),
        Source::Later(name) => (format!("its last volume {name}"), "volume"),
        Source::Reserved(name) => (format!("the reserved volume {name}"), "volume"),
        _ => {
            (format!("its volume {}", facts.wanted.volume.as_deref().unwrap_or_default()), "volume")
        }
    }
}

/// Explains a source that `spec.data.from` rules out.
pub fn excluded(facts: &Facts, it: &Candidate) -> String {
    match it.data {
        Err(Unusable::Absent(_)) if it.source == Source::Original => {
            why_not(it).unwrap_or_default()
        }
        Err(Unusable::Absent(_) | Unusable::Blocked(..)) => String::new(),
        _ => format!(
            "{} is not used, because spec.data.from is {:?}",
            name(facts, it).0,
            facts.options.from
        ),
    }
}

/// Explains a source that is not used while the data of the backup exists.
pub fn withheld(facts: &Facts, it: &Candidate) -> String {
    let (name, flag) = name(facts, it);
    if it.source == Source::Empty {
        "to continue without that data, add --from=volume".to_owned()
    } else {
        format!("to use {name} as it is, add --from={flag}")
    }
}

/// Names the way around a class that shares its storage.
pub fn other_class(facts: &Facts, why: &str) -> String {
    let class = facts.cluster.class.as_deref().unwrap_or_default();
    let command = match facts.wanted.operation {
        Operation::Drill => "use kubectl reprieve restore-volume with",
        _ => "add",
    };
    format!(
        "{why}; to restore the data into a class that does, {command} --storage-class={class}=NEW"
    )
}

/// Explains a disk that may have survived its cluster, and whose existence nothing can confirm.
pub fn untested(storage: &str) -> String {
    format!(
        "{storage} may have newer data, but was not attached, because no mover could test that it \
         exists, which needs the chart value data.enabled and a file system; if it exists and no \
         other cluster uses it, restore with --from=volume"
    )
}

/// Explains a volume that has failed its mount test.
pub fn unmountable(facts: &Facts, volume: &Volume) -> Option<String> {
    let (name, why) = (&volume.name, volume.unmountable.as_ref()?);
    let bind = Command::FromBin { id: &facts.site_id, volumes: vec![name.clone()] };
    Some(format!(
        "its volume {name} is kept but not used, because it has failed a mount test: {why}. If its disk is intact, run \
         `kubectl annotate pv {name} {}-` and `{bind}`",
        names::ANNOTATION_UNMOUNTABLE
    ))
}

/// Asks whether the cluster that had a disk is gone.
pub fn unattached(facts: &Facts, what: &str) -> String {
    format!(
        "{what} may have newer files than the backup, and the lost cluster may still write to it. If no Pod of that \
         cluster runs any more, add --attach-disks. {}",
        without_disk(facts)
    )
}

/// Names the flags that give up the disk of a lost cluster.
pub fn without_disk(facts: &Facts) -> &'static str {
    match (&facts.backup.copy, &facts.backup.snapshot) {
        (Some(_), _) => "For the files of the backup, add --from=store",
        (None, Some(_)) => "For the files of the backup, add --from=snapshot",
        (None, None) => {
            "For an empty volume, restore only this Site with --from=store --accept-data-loss, which empties each of its PVCs that has no copy"
        }
    }
}

pub fn fallback(facts: &Facts, it: &Candidate) -> String {
    format!(". If that cannot be used, it gets {}", name(facts, it).0)
}

pub fn no_safety(volume: &str, controller: &str) -> String {
    format!(
        "its volume {volume} may have been written after the backup, and the controller of {controller} could \
         overwrite that data to match the older objects. No snapshot or copy of it can be taken first, so \
         the restore has stopped. Add a VolumeSnapshotClass for its driver or set the chart value \
         data.enabled, then restore again. If you have saved the data yourself, add --skip-safety-backup"
    )
}

/// Describes the source at position `at`, and why the others are not used.
pub fn result(facts: &Facts, all: &[Candidate], at: usize, data: Data) -> ClaimResult {
    let (wanted, backup, chosen) = (&facts.wanted, &facts.backup, &all[at]);
    let copy = backup.copy.as_ref();
    let since = data
        .time
        .map(|time| format!("; data written after {time} is not included"))
        .unwrap_or_default();
    let taken = data.time.map(|time| format!(" taken at {time}")).unwrap_or_default();
    let newer = if data.is_newer { ", which may have been written after the backup" } else { "" };
    let own = wanted.volume.clone();
    let (source, volume, gets) = match &chosen.source {
        Source::Existing => {
            let volume = facts.live.as_ref().and_then(|live| live.volume_name.clone());
            (
                ClaimSource::Existing,
                volume,
                "the PVC exists, and keeps the data that it has".to_owned(),
            )
        }
        Source::Original => {
            let gets =
                format!("the PVC gets its volume {}{newer}", own.as_deref().unwrap_or_default());
            (ClaimSource::Volume, own, gets)
        }
        Source::Later(name) => (
            ClaimSource::Volume,
            Some(name.clone()),
            format!(
                "the PVC gets the volume {name}, which it had last and which is newer than the backup"
            ),
        ),
        Source::Reattach => {
            let what =
                facts.recorded.as_ref().map(|it| storage_of(&it.manifest)).unwrap_or_default();
            (ClaimSource::Reattached, own, format!("the PVC gets {what} again{newer}"))
        }
        Source::Reserved(name) => {
            let gets = format!("the PVC gets the volume {name}, which was reserved for it");
            (ClaimSource::Reserved, Some(name.clone()), gets)
        }
        Source::Snapshot | Source::ArchivedSnapshot => {
            let archived =
                wanted.archived_snapshot.clone().filter(|_| chosen.source != Source::Snapshot);
            let archived = archived.and_then(Result::ok).map(|(name, _)| name);
            let is_own = archived.is_none() && backup.own_snapshot().is_some();
            let name = archived
                .or(backup.snapshot.as_ref().map(|it| it.handle.clone()))
                .unwrap_or_default();
            let gets = format!(
                "the PVC gets a new volume from the snapshot {name}{taken}; data written after the snapshot is not included"
            );
            (if is_own { ClaimSource::Snapshot } else { ClaimSource::UserSnapshot }, None, gets)
        }
        Source::Store(target) => {
            let volume = target.as_ref().map_or("a new volume".to_owned(), |it| {
                format!("the volume {it}, which must be empty,")
            });
            let content = match (copy, facts.options.paths.len()) {
                (Some(it), 0) => {
                    format!("{} in {}", size(it.content.bytes), counted(it.content.files, "file"))
                }
                (_, paths) => counted(paths, "path"),
            };
            (
                ClaimSource::Store,
                target.clone(),
                format!("the PVC gets {volume} with {content} from the backup store{since}"),
            )
        }
        Source::Primary(claim) => {
            let gets = format!(
                "the PVC gets an empty volume, which its database fills from the primary on PVC {claim}"
            );
            (ClaimSource::Primary, None, gets)
        }
        Source::Empty => (ClaimSource::Empty, None, "the PVC gets a new, empty volume".to_owned()),
    };
    let is_stored = source == ClaimSource::Store;
    let torn = is_stored && copy.is_some_and(|it| it.is_torn());
    let consistency = match source {
        ClaimSource::Snapshot => backup.snapshot.as_ref().map(|it| it.consistency),
        ClaimSource::Store => copy.map(|it| it.consistency),
        _ => None,
    };
    let content = copy.filter(|it| {
        let is_same_data =
            source == ClaimSource::Snapshot && !backup.has_failed && !backup.snapshot_is_older;
        (is_stored || is_same_data) && facts.options.paths.is_empty() && it.volume.is_some()
    });
    let counts = content
        .map(|it| (it.content.files, it.content.bytes))
        .or((source == ClaimSource::Empty).then_some((0, 0)));
    let others = all.iter().enumerate().filter(|(position, _)| *position != at);
    let passed =
        others.filter_map(|(position, it)| match position < at || it.source == Source::Original {
            true => why_not(it).or(it.doubt.clone()),
            false => it.doubt.clone(),
        });
    let later = (source != ClaimSource::Existing).then(|| later_volumes(facts, volume.as_ref()));
    // A user may have deleted the PVC in order to get rid of damaged data.
    let is_from_bin = facts
        .volume
        .iter()
        .chain(facts.successor())
        .any(|it| Some(&it.name) == volume.as_ref() && it.bin_end().is_some());
    let offers_backup =
        is_from_bin && data.is_newer && backup.has_data() && wanted.operation == Operation::Restore;
    let fills_existing = is_stored && (volume.is_some() || facts.cluster.supply == Supply::Spare);
    let is_unreachable = volume.as_ref().is_some_and(|it| facts.is_unreachable(it));
    let remarks = [
        is_unreachable
            .then(|| "no ready node can reach that volume, so its Pods wait for one".to_owned()),
        fills_existing.then(|| {
            "a directory .snapshot that the volume already has is not restored".to_owned()
        }),
        backup.time.filter(|_| offers_backup || is_unreachable && backup.has_data()).map(|at| {
            format!(
                "for the data of the backup instead, run `{}`",
                Command::Rollback { id: &facts.site_id, at, claims: backup.set.clone() }
            )
        }),
        torn.then(|| "the volume was written to while it was copied, so check its data".to_owned()),
        (is_stored && facts.is_damaged)
            .then(|| "a check has found damage in the repository of that copy".to_owned()),
        (backup.has_failed && matches!(source, ClaimSource::Store | ClaimSource::Snapshot))
            .then(|| format!("backup {} is partial, so check the time of this data", backup.name)),
        backup.saved_separately.clone().filter(|_| {
            matches!(source, ClaimSource::Store | ClaimSource::Snapshot)
                && wanted.operation != Operation::NewClaim
        }),
        later,
        data.safety.zip(wanted.controller.as_ref()).map(|(safety, controller)| {
            let what = if safety == Safety::Snapshot { "snapshot" } else { "copy" };
            format!("a safety {what} is taken before the controller of {controller} gets it")
        }),
    ];
    ClaimResult {
        claim: wanted.target.clone(),
        source,
        time: data.time,
        newer: data.is_newer,
        // No workload runs on a PVC that is restored beside the others.
        torn: torn && wanted.operation != Operation::NewClaim,
        in_use: consistency
            .is_some_and(|it| !matches!(it, Some(Consistency::Stopped | Consistency::Quiesced))),
        unconfirmed: match chosen.source {
            _ if is_unreachable => true,
            Source::Reattach => !facts.can_test_mount(),
            // An earlier attempt has created the PersistentVolume.
            Source::Original => {
                facts.volume.iter().any(|it| it.is_recreated && it.is_reserved() && !it.is_tested)
            }
            _ => false,
        },
        volume,
        files: counts.map(|it| it.0),
        bytes: counts.map(|it| it.1),
        lost_files: 0,
        message: sentences(passed.chain([gets]).chain(remarks.into_iter().flatten())),
    }
}

/// Names each retained volume that may be newer than the backup and is not `used`, with the command that binds it.
pub fn later_volumes(facts: &Facts, used: Option<&String>) -> String {
    let own = facts.volume.iter().filter(|it| {
        it.released.is_some() && it.may_be_kept_for(&facts.site_id) && facts.wanted.was_bound
    });
    let all = own.chain(facts.successors()).filter(|it| {
        Some(&it.name) != used
            && it.unmountable.is_none()
            && it.claim.as_ref() == Some(&facts.wanted.target)
    });
    sentences(all.take(MAX_NAMED).map(|it| {
        let bind = Command::FromBin { id: &facts.site_id, volumes: vec![it.name.clone()] };
        format!("the retained volume {} has what the PVC held after the backup; to bind it, run `{bind}`", it.name)
    }))
}

/// Adds the files that a mover has left out.
pub fn with_lost_files(result: ClaimResult, lost: &LostFiles) -> ClaimResult {
    if lost.count == 0 {
        return result;
    }
    let more = if lost.count > lost.first.len() as i64 { ", …" } else { "" };
    let message = format!(
        "{}. {} damaged in the backup store and left out: {}{more}. {LOST_FILES} on the volume lists them",
        result.message,
        counted(lost.count, "file"),
        lost.first.join(", ")
    );
    ClaimResult { lost_files: lost.count, files: Some(0), bytes: Some(0), message, ..result }
}

/// Explains why no source can be used.
pub fn refusal(facts: &Facts, all: &[Candidate]) -> Stop {
    let (wanted, backup) = (&facts.wanted, &facts.backup);
    let blocked = all.iter().find_map(|it| match it.data {
        Err(Unusable::Blocked(reason, _)) => Some(reason),
        _ => None,
    });

    // Nothing else helps while the copy exists and its StorageClass does not, unless the PVC may
    // still have a volume. Binding that needs no StorageClass.
    let has_volume = facts.volume.is_some()
        || !facts.cluster.others.is_empty()
        || facts.recorded.as_ref().is_some_and(|it| it.was_retained());
    let lacks_class = facts.cluster.class.is_some() && facts.cluster.storage_class.is_none();
    let copy = all.iter().filter(|it| matches!(it.source, Source::Store(_)));
    for it in copy.filter(|_| lacks_class && !has_volume && facts.cluster.has_movers) {
        if let Err(Unusable::Blocked(reason, why)) = &it.data {
            return Stop::Failed(*reason, why.clone());
        }
    }

    let has = |wanted: fn(&Source) -> bool| all.iter().any(|it| wanted(&it.source));
    let lacks = match (
        has(|it| matches!(it, Source::Snapshot | Source::ArchivedSnapshot)),
        has(|it| matches!(it, Source::Store(_))),
    ) {
        (true, true) => "",
        (true, false) => "the backup has no copy of its data in the backup store",
        (false, true) => "the backup has no snapshot of the volume",
        (false, false) => {
            "the backup has no snapshot of the volume, and no copy of its data in the backup store"
        }
    };
    let lacks = if backup.has_failed {
        format!("backup {} is partial. {lacks}", backup.name)
    } else {
        lacks.to_owned()
    };
    // Only a search knows which backups have a path.
    let other = facts.other_backup.as_ref().map(|(name, time)| match facts.options.paths.first() {
        Some(path) => {
            let find = Command::FindFile { id: &facts.site_id, claim: &wanted.claim, path };
            format!("to see whether another backup has it, run `{}`", printable(&find.to_string()))
        }
        None => format!("backup {name} has its data; to use that one, add --at {time}"),
    });
    let advice = (wanted.operation == Operation::Restore && blocked.is_none()).then(|| {
        format!(
            "the PVC would lack its data, so the restore has stopped before the workloads. Create a \
             PersistentVolume with the data and with spec.claimRef {}, then restore again. To continue \
             without the data, restore with --accept-data-loss",
            wanted.target
        )
    });
    let reasons = all
        .iter()
        .filter_map(why_not)
        .chain([lacks, later_volumes(facts, None)])
        .chain(other)
        .chain(backup.load_dumps.clone())
        .chain(advice);
    Stop::Failed(blocked.unwrap_or(Reason::DiskMissing), sentences(reasons))
}

/// Explains an existing PVC that does not have the data of the backup.
pub fn other_data(facts: &Facts) -> String {
    let (live, old) =
        (facts.live.clone().unwrap_or_default(), facts.wanted.data_name().unwrap_or_default());
    if let Some(why) = live.volume.as_ref().and_then(|it| it.half_filled()).or(facts.loss()) {
        return why;
    }
    match &live.volume_name {
        Some(now) if now == old && live.is_lost => format!("the PVC has lost its volume {old}"),
        Some(now) if now == old => format!(
            "the PersistentVolume {old} is not the one that was backed up, but another one with its name"
        ),
        Some(now) => format!("the PVC had the volume {old} in the backup, and now has {now}"),
        None => format!("the PVC had the volume {old} in the backup, and now has none"),
    }
}

/// Lists the ways to continue with such a PVC. It names every copy before it mentions accepting the loss.
pub fn other_data_advice(facts: &Facts) -> String {
    let (claim, old, backup) =
        (&facts.wanted.claim, facts.wanted.data_name().unwrap_or_default(), &facts.backup);
    let (id, claims) = (&facts.site_id, vec![claim.clone()]);
    let rebind = Command::Rebind { id, at: backup.time, claims };
    let saved = match (&backup.copy, &backup.snapshot) {
        (Some(copy), _) => {
            Some(format!("a copy of its data from {} in the backup store", copy.time))
        }
        (None, snapshot) => snapshot.as_ref().map(|_| "a snapshot of its data".to_owned()),
    };
    let saved = saved.zip(backup.time).map(|(what, at)| {
        let rollback = Command::Rollback { id, at, claims: backup.set.clone() };
        format!("the backup has {what}; to use it and keep the current volume, run `{rollback}`")
    });
    let is_retained =
        facts.volume.as_ref().is_some_and(|it| it.released.is_some() && it.is_retained);
    let retained = is_retained
        .then(|| format!("the volume {old} still exists; to bind it again, run `{rebind}`"));
    let (namespace, name) = split_claim(claim);
    let rest = format!(
        "if the PVC has the right data, run `kubectl annotate pvc {name} -n {namespace} {}={old} --overwrite` and \
         restore again. To continue without the data, restore with --accept-data-loss",
        names::ANNOTATION_REPLACES_VOLUME
    );
    sentences(
        [other_data(facts)]
            .into_iter()
            .chain(retained)
            .chain(saved)
            .chain(backup.load_dumps.clone())
            .chain([rest]),
    )
}
