//! Decides where the data of a PVC comes from. Pure.
//!
//! 1. The volume that the PVC had last, if it provably continues the data of the backup, was not replaced, and the user
//!    asked for the latest state, or for the time at which it lost its PVC.
//! 2. The backup's snapshot and its copy in the store. A snapshot that the driver cannot confirm comes second.
//! 3. Any other volume for the PVC, a user's snapshot, or nothing. These are used only if the data of the
//!    backup does not exist, and never because it is hard to get.

use super::facts::{
    Answer, Candidate, Data, Facts, Operation, Recorded, Safety, Source, Stop, Unusable,
};
use super::wording;
use crate::cluster::objects::disks::class::Sharing;
use crate::cluster::objects::disks::snapshots::is_reserved_name;
use crate::cluster::objects::disks::volume::Volume;
use crate::data::supply::{Supply, describe_taken};
use crate::kinds::{ClaimResult, DataSource, Reason, Time, VolumeSource};
use crate::snapshots::objects::class_problem;
use crate::store::OtherCluster;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chosen {
    pub source: Source,
    pub safety: Option<Safety>,
    /// Whether the intact files of a damaged copy are enough, because no other source is left.
    pub salvages: bool,
    pub result: ClaimResult,
}

/// Returns every source that might have the data, the best first.
pub fn sources(facts: &Facts) -> Vec<Candidate> {
    let (operation, from) = (facts.wanted.operation, facts.options.from);
    if operation == Operation::Restore && facts.live.is_some() {
        return vec![existing(facts)];
    }
    let uses_volumes = matches!(operation, Operation::Restore | Operation::Rollback);
    let volumes = [later(facts), original(facts), reattach(facts)]
        .into_iter()
        .flatten()
        .filter(|_| uses_volumes)
        .map(|it| within_reach(facts, it));
    let (mut best, mut lesser): (Vec<_>, Vec<_>) = volumes.partition(|it| it.doubt.is_none());
    best.extend(from_primary(facts).map_or_else(|| copies(facts), |it| vec![it]));
    lesser.extend(reserved(facts).filter(|_| operation == Operation::Restore));
    lesser.extend(users_snapshots(facts));
    lesser.extend(facts.wanted.may_be_empty.then(|| empty(facts)));
    for it in best.iter_mut().chain(&mut lesser) {
        if let Some((_, why)) = facts.failed.iter().find(|(source, _)| *source == it.source) {
            it.data = Err(why.clone());
        }
        if let Some(why) = mixed(facts, it) {
            it.data = blocked(format!("{why}; to use it anyway, add --accept-data-loss"));
        }
        if operation != Operation::Drill && !allows(from, &it.source) {
            it.data = absent(wording::excluded(facts, it));
        }
    }
    if best.iter().any(|it| matches!(it.data, Err(Unusable::Blocked(..)))) {
        for it in lesser.iter_mut().filter(|it| it.data.is_ok()) {
            it.data = absent(wording::withheld(facts, it));
        }
    }
    best.append(&mut lesser);
    best
}

/// Puts a volume that no node of a new cluster can use after the backup's data. In a running cluster, an
/// autoscaler may have emptied its zone, so only the user gives it up.
fn within_reach(facts: &Facts, mut it: Candidate) -> Candidate {
    let name = match &it.source {
        Source::Later(name) => name,
        _ => facts.wanted.volume.as_deref().unwrap_or_default(),
    };
    let is_forced = facts.options.from == DataSource::Volume || is_undone(facts);
    if is_forced || !facts.is_unreachable(name) || matches!(it.data, Err(Unusable::Absent(_))) {
        return it;
    }

    let why = format!(
        "its volume {name} is kept but not used, because no ready node can reach it; if a node will \
         be added, restore with --from=volume instead"
    );
    let is_of_this_cluster =
        it.source != Source::Reattach && facts.wanted.operation == Operation::Restore;
    if facts.wanted.may_be_empty
        && facts.options.accepts_loss
        && !(is_of_this_cluster && facts.backup.has_data())
    {
        it.data = absent(why);
    } else if !is_of_this_cluster {
        it.doubt = Some(why);
    }
    it
}

/// Returns the first usable source, or why the PVC must wait or cannot get its data.
pub fn choose(facts: &Facts) -> Result<Chosen, Stop> {
    let all = sources(facts);
    for (at, it) in all.iter().enumerate() {
        let data = match &it.data {
            Ok(data) => *data,
            Err(Unusable::Stop(stop)) => return Err(stop.clone()),
            Err(Unusable::Absent(_) | Unusable::Blocked(..)) => continue,
        };
        let has_snapshot = facts.backup.own_snapshot().is_some()
            && all[at..].iter().any(|it| it.source == Source::Snapshot && it.data.is_ok());
        return Ok(Chosen {
            source: it.source.clone(),
            safety: data.safety,
            salvages: facts.options.accepts_loss && !has_snapshot,
            result: wording::result(facts, &all, at, data),
        });
    }
    Err(wording::refusal(facts, &all))
}

/// Like [`choose`], for a plan or a dry run. It says what happens after a wait, and names the source that
/// follows one which only a real run can test.
pub fn predict(facts: &Facts) -> Result<Chosen, (Reason, String)> {
    let mut facts = facts.clone();
    let deleted = |it: &Candidate| match &it.data {
        Err(Unusable::Stop(Stop::Wait(Reason::StillTerminating, why))) => {
            Some((it.source.clone(), Unusable::Absent(why.clone())))
        }
        _ => None,
    };
    facts.failed.extend(sources(&facts).iter().filter_map(deleted));
    if let Some(recorded) =
        facts.recorded.as_mut().filter(|it| it.other_cluster == OtherCluster::Unknown)
    {
        recorded.other_cluster = OtherCluster::Absent;
    }
    let mut chosen = choose(&facts)
        .map_err(|(Stop::Wait(reason, why) | Stop::Failed(reason, why))| (reason, why))?;
    let is_tested = chosen.source == Source::Reattach && !chosen.result.unconfirmed;
    if is_tested || matches!(chosen.source, Source::Snapshot | Source::Store(_)) {
        let all = sources(&facts);
        let is_other_copy = |it: &&Candidate| {
            matches!(it.source, Source::Snapshot | Source::Store(_))
                && it.source != chosen.source
                && it.data.is_ok()
        };
        chosen.result.message += &all
            .iter()
            .find(is_other_copy)
            .map(|it| wording::fallback(&facts, it))
            .unwrap_or_default();
    }
    Ok(chosen)
}

/// Whether the driver must be asked for the backup's snapshot before the choice is final.
pub fn needs_answer(facts: &Facts) -> bool {
    // A missing snapshot would make way for the volume that now blocks it.
    let is_reached = |it: &&Candidate| it.source == Source::Snapshot || it.data.is_ok();
    // A damaged copy is salvaged only if there is no snapshot.
    let depends = |it: &Candidate| {
        it.source == Source::Snapshot
            || facts.options.accepts_loss && matches!(it.source, Source::Store(_))
    };
    let cluster = &facts.cluster;
    facts.answer == Answer::NotAsked
        && allows(facts.options.from, &Source::Snapshot)
        && facts.backup.own_snapshot().is_some_and(|it| cluster.provisioner() == Some(&it.driver))
        && sources(facts).iter().find(is_reached).is_some_and(depends)
}

/// Returns the earlier volumes of a PVC that gets `source` instead. A later restore must not take them for the latest state.
pub fn passed_over(facts: &Facts, source: &Source) -> Vec<Volume> {
    let used = match source {
        Source::Later(name) | Source::Store(Some(name)) => Some(name),
        _ => None,
    };
    let others = left_behind(&facts.cluster.others, &facts.site_id, used);
    let others = others
        .filter(|_| facts.wanted.operation == Operation::Restore && *source != Source::Existing);
    own_passed_over(facts, source).into_iter().chain(others.cloned()).collect()
}

/// Returns the volume that a restore uses on the user's demand, even if it was replaced before.
pub fn reinstated<'a>(facts: &'a Facts, source: &Source) -> Option<&'a String> {
    let is_demanded =
        facts.wanted.operation == Operation::Restore && facts.options.from == DataSource::Volume;
    let is_own = matches!(source, Source::Original | Source::Reattach);
    facts.wanted.volume.as_ref().filter(|_| is_demanded && is_own)
}

/// Selects from the volumes that name one PVC those that are left behind when it gets the volume `used`.
pub fn left_behind<'a>(
    all: &'a [Volume],
    site_id: &'a str,
    used: Option<&'a String>,
) -> impl Iterator<Item = &'a Volume> {
    all.iter().filter(move |it| it.may_be_kept_for(site_id) && Some(&it.name) != used)
}

fn own_passed_over(facts: &Facts, source: &Source) -> Option<Volume> {
    let recorded = facts.recorded.as_ref().map(|it| Volume::of(&it.manifest));
    let (volume, wanted) = (facts.volume.clone().or(recorded)?, &facts.wanted);
    // Its reclaim policy in another cluster may have changed since the backup.
    let may_exist =
        volume.is_retained || facts.recorded.as_ref().is_some_and(|it| !it.is_of_this_cluster);
    let is_used = matches!(source, Source::Existing | Source::Original | Source::Reattach)
        || *source == Source::Store(Some(volume.name.clone()));
    (wanted.operation == Operation::Restore
        && may_exist
        && !is_used
        && foreign(&volume, &wanted.target, &facts.site_id, wanted.was_bound).is_none())
    .then_some(volume)
}

/// Says whether an existing PVC has the data that it had in the backup.
pub fn present(facts: &Facts) -> VolumeSource {
    let (Some(live), wanted) = (&facts.live, &facts.wanted) else { return VolumeSource::Empty };
    let is_original = match &wanted.volume {
        // Without a copy, the same name is all that a user can offer.
        Some(_) => {
            let is_same = facts.volume.as_ref().is_none_or(|it| is_same_storage(facts, it));
            live.volume_name == wanted.volume && (is_same || !facts.backup.has_data())
        }
        None => live.data_source == wanted.seed,
    };
    let replaces = live.replaces.iter().any(|it| Some(it.as_str()) == wanted.data_name());
    // A PVC that was restored from one of the operator's snapshots lists every volume it replaces.
    let is_users_choice =
        live.data_source != wanted.seed && !is_reserved_name(&live.data_source.clone().into());
    match live {
        _ if live.is_lost || live.volume.as_ref().is_some_and(|it| it.half_filled_by.is_some()) => {
            VolumeSource::Unknown
        }
        _ if facts.loss().is_some() => VolumeSource::Unknown,
        _ if is_original => VolumeSource::Original,
        _ if live.is_from_snapshot && (replaces || is_users_choice) => VolumeSource::Snapshot,
        _ if replaces => VolumeSource::Supplied,
        _ if live.is_ours => VolumeSource::Empty,
        _ => VolumeSource::Unknown,
    }
}

/// Returns why a source would not fit the other PVCs of the Pod. A database cannot start on an older log.
fn mixed<'a>(facts: &'a Facts, it: &Candidate) -> Option<&'a String> {
    let why = match it.source {
        Source::Snapshot => &facts.backup.mixed.snapshots,
        Source::Store(_) => &facts.backup.mixed.copies,
        _ => &None,
    };
    let has_pod = !matches!(facts.wanted.operation, Operation::NewClaim | Operation::Drill);
    why.as_ref().filter(|_| {
        has_pod && !facts.options.accepts_loss && !matches!(it.data, Err(Unusable::Absent(_)))
    })
}

fn candidate(source: Source, data: Result<Data, Unusable>) -> Candidate {
    Candidate { source, data, doubt: None }
}

fn absent<T>(why: impl Into<String>) -> Result<T, Unusable> {
    Err(Unusable::Absent(why.into()))
}

fn blocked<T>(why: String) -> Result<T, Unusable> {
    Err(Unusable::Blocked(Reason::DiskMissing, why))
}

fn allows(from: DataSource, source: &Source) -> bool {
    match source {
        _ if from == DataSource::Best => true,
        Source::Original | Source::Later(_) | Source::Reattach | Source::Reserved(_) => {
            from == DataSource::Volume
        }
        Source::Snapshot | Source::ArchivedSnapshot => from == DataSource::Snapshot,
        Source::Store(_) => from == DataSource::Store,
        Source::Primary(_) => from != DataSource::Volume,
        Source::Existing | Source::Empty => true,
    }
}

/// Whether this is the very PersistentVolume that the backup saw. The same manifest may have been applied
/// again for an empty disk.
fn is_same_storage(facts: &Facts, volume: &Volume) -> bool {
    let (backup, cluster) = (&facts.backup, &facts.cluster);
    let is_same_cluster =
        backup.cluster.as_ref().zip(cluster.id.as_ref()).is_none_or(|(a, b)| a == b);
    let is_older = volume.created.zip(backup.time).is_none_or(|(created, time)| created <= time);
    volume.is_recreated
        || is_undone(facts)
        || backup.volume_uid.as_ref().map_or(is_same_cluster && is_older, |uid| *uid == volume.uid)
}

/// Whether nothing can have written to the volume since the backup: a deletion had stopped its Pods, and no
/// other PVC has had it since.
fn is_unwritten(facts: &Facts, volume: &Volume) -> bool {
    facts.backup.is_final
        && facts.options.wants_latest
        && facts.wanted.was_unused
        && volume.claim_uid.is_some()
        && volume.claim_uid == facts.wanted.uid
        && volume.holders.iter().any(|holder| holder.request_uid().is_some())
}

/// Describes the data on an existing volume. A controller may overwrite whatever does not match its older
/// objects, so newer data is saved first.
fn data_on(
    facts: &Facts,
    volume: &Volume,
    time: Option<Time>,
    is_newer: bool,
) -> Result<Data, Unusable> {
    if let Some(why) = volume.half_filled() {
        return absent(why);
    }
    // Without a backup, nothing that an undo restores is older than the volume.
    if is_undone(facts) && facts.backup.name.is_empty() {
        return Ok(Data { time: time.or(Some(facts.now)), ..Data::default() });
    }
    let data =
        Data { time: if is_newer { time } else { facts.backup.time }, is_newer, safety: None };
    let Some(controller) =
        facts.wanted.controller.as_ref().filter(|_| is_newer && !facts.options.skips_safety)
    else {
        return Ok(data);
    };
    if volume.driver.as_ref().is_some_and(|it| facts.cluster.snapshot_drivers.contains(it)) {
        return Ok(Data { safety: Some(Safety::Snapshot), ..data });
    }
    if facts.cluster.has_movers && !volume.is_block {
        return Ok(Data { safety: Some(Safety::Copy), ..data });
    }
    Err(Unusable::Stop(Stop::Failed(
        Reason::NoSafetyBackup,
        wording::no_safety(&volume.name, controller),
    )))
}

fn existing(facts: &Facts) -> Candidate {
    let live = facts.live.clone().unwrap_or_default();
    let data = match (&live.volume, &live.restored) {
        (Some(volume), Some(restored)) => data_on(facts, volume, restored.time, restored.newer),
        (Some(volume), None) => {
            data_on(facts, volume, Some(facts.now), !is_unwritten(facts, volume))
        }
        (None, _) => Ok(Data::default()),
    };
    candidate(Source::Existing, data)
}

/// Whether an undo has found the very volume that the PVC had when it was deleted.
fn is_undone(facts: &Facts) -> bool {
    facts.options.trusts_volume_name
        && facts.volume.as_ref().is_some_and(|it| !it.is_replaced && it.claim_uid.is_some())
}

/// Whether an undo can give the PVC its volume back, which it lacks or is about to lose.
pub fn needs_rebinding(facts: &Facts) -> bool {
    let Some(volume) = facts.volume.as_ref().filter(|it| is_undone(facts) && !it.is_deleting)
    else {
        return false;
    };
    match &facts.live {
        Some(live) if live.volume_name == facts.wanted.volume => {
            live.is_deleting || !live.awaits_binding && live.volume.is_none()
        }
        _ => volume.is_retained,
    }
}

/// Returns why a volume with the backup's name cannot be given to the PVC at all. The name of its former PVC
/// proves nothing, because another tenant may have had the same names, and any PVC can name a volume.
pub fn foreign(volume: &Volume, claim: &str, site_id: &str, was_bound: bool) -> Option<String> {
    let name = &volume.name;
    match (&volume.claim, &volume.site_id) {
        (None, _) => Some(format!(
            "its volume {name} has no spec.claimRef, so it may be intended for another PVC"
        )),
        (Some(other), _) if other != claim => {
            Some(format!("its volume {name} is now bound to PVC {other} by its spec.claimRef"))
        }
        (_, Some(id)) if id != site_id => Some(format!(
            "its volume {name} is retained for the Site with ID {id}, so it is not known to belong to this one"
        )),
        (_, None) if !was_bound && volume.claim_uid.is_some() => Some(format!(
            "the PVC was not bound to volume {name} in the backup, so that volume is not known to belong to \
             this Site"
        )),
        _ => None,
    }
}

/// A volume that started empty does not qualify, because a controller creates one as soon as a PVC is deleted.
fn later(facts: &Facts) -> Option<Candidate> {
    let volume =
        facts.successor().filter(|it| it.is_restored && !it.is_replaced && !it.is_deleting)?;
    let data = match facts.cluster.class.as_ref().filter(|class| **class != volume.class) {
        Some(class) => {
            absent(format!("its last volume {} is not of the StorageClass {class}", volume.name))
        }
        None => data_on(facts, volume, volume.released, true),
    };
    (facts.options.wants_latest && !is_undone(facts))
        .then(|| candidate(Source::Later(volume.name.clone()), data))
}

/// A volume that has lost its PVC within this time after the requested one has the data of that time.
const SAME_TIME_SECONDS: i64 = 60;

/// Returns how long a volume stayed in use after the requested time, if it has writes from before it that the backup
/// lacks. The exact time of a backup asks for that backup.
fn use_after_time(facts: &Facts, volume: &Volume) -> Option<i64> {
    let at = facts.options.at.filter(|it| Some(*it) > facts.backup.time)?;
    let may_be_used = facts.wanted.operation == Operation::Restore
        && volume.is_retained
        && !is_unwritten(facts, volume);
    may_be_used.then(|| volume.released.unwrap_or(facts.now).seconds_since(at))
}

fn original(facts: &Facts) -> Option<Candidate> {
    let (wanted, forced) =
        (&facts.wanted, facts.options.from == DataSource::Volume || is_undone(facts));
    let name = wanted.volume.as_ref()?;
    let unusable = |why: String| Some(candidate(Source::Original, absent(why)));
    let Some(volume) = &facts.volume else {
        return unusable(format!("its volume {name} no longer exists"));
    };
    if let Some(why) = wording::unmountable(facts, volume) {
        return unusable(why);
    }
    let current = facts.live.as_ref().filter(|live| Some(&live.uid) == volume.claim_uid.as_ref());
    if current.is_some_and(|live| !live.is_deleting) {
        return unusable(format!("it already has the volume {name}"));
    }
    // The UID in the backup identifies a volume whose claimRef was removed.
    let is_freed = volume.claim.is_none() && facts.backup.volume_uid.as_ref() == Some(&volume.uid);
    let claim = volume.claim.clone().or(is_freed.then(|| wanted.target.clone()));
    if let Some(why) = foreign(
        &Volume { claim, ..volume.clone() },
        &wanted.target,
        &facts.site_id,
        wanted.was_bound,
    ) {
        return unusable(why);
    }
    let in_use_after = use_after_time(facts, volume);
    let is_replaced = volume.is_replaced;
    let is_other = !is_same_storage(facts, volume) && !volume.is_restored;
    let doubt = match facts.successor() {
        _ if is_replaced => Some("a rollback or restore has replaced it since".to_owned()),
        _ if is_other => Some(
            "it is not the PersistentVolume that was backed up, but another one with its name"
                .to_owned(),
        ),
        Some(later) => Some(format!("the PVC has had the volume {} since", later.name)),
        None => (!facts.options.wants_latest && in_use_after.is_none())
            .then(|| "it may be newer than the requested backup".to_owned()),
    };
    let doubt = doubt
        .filter(|_| !forced)
        .map(|why| format!("its volume {name} was passed over, because {why}"));
    let is_reclaimed = volume.claim_uid.is_some() && current.is_none() && !volume.is_retained;
    let data = if volume.is_deleting || is_reclaimed {
        let why = match volume.is_deleting {
            true => format!("its volume {name} is still being deleted"),
            false => format!(
                "its volume {name} is being deleted under its reclaim policy; to keep it, set the policy to Retain"
            ),
        };
        match doubt.is_none() && wanted.operation == Operation::Restore {
            true => Err(Unusable::Stop(Stop::Wait(Reason::StillTerminating, why))),
            false => return unusable(why),
        }
    } else if is_freed && !forced {
        let why = format!(
            "its volume {name} has no spec.claimRef, so another PVC may have used it since; to bind it again, add --from=volume"
        );
        if doubt.is_some() || !facts.backup.has_data() {
            return unusable(why);
        }
        let flag = if facts.backup.copy.is_some() { "store" } else { "snapshot" };
        Err(Unusable::Stop(Stop::Failed(
            Reason::DiskMissing,
            format!("{why}. For the older data of the backup, add --from={flag}"),
        )))
    } else if in_use_after > Some(SAME_TIME_SECONDS)
        && doubt.is_none()
        && facts.options.from == DataSource::Best
        && facts.backup.has_data()
    {
        let flag = if facts.backup.copy.is_some() { "store" } else { "snapshot" };
        let why = format!(
            "its volume {name} has the writes up to that time and later ones, and the backup lacks some of the earlier ones. \
             For the volume, add --from=volume. For the backup, add --from={flag}"
        );
        Err(Unusable::Stop(Stop::Failed(Reason::DiskMissing, why)))
    } else if let Some(doubt) =
        doubt.as_ref().filter(|_| is_replaced || is_other && facts.backup.has_data())
    {
        return unusable(format!("{doubt}; to use it as it is, add --from=volume"));
    } else {
        let time = current.map(|_| facts.now).or(volume.released).filter(|_| !is_other);
        data_on(facts, volume, time, !is_unwritten(facts, volume))
    };
    Some(Candidate { source: Source::Original, data, doubt })
}

/// Two clusters that mount one volume destroy its data. A silent cluster may only have lost its
/// operator or its way to the store, so a person must say that it is gone.
fn reattach(facts: &Facts) -> Option<Candidate> {
    let recorded =
        facts.recorded.as_ref().filter(|_| facts.wanted.operation == Operation::Restore)?;
    let (volume, forced) =
        (Volume::of(&recorded.manifest), facts.options.from == DataSource::Volume);
    if !forced && !volume.is_retained && recorded.is_of_this_cluster {
        // Kubernetes has deleted it with its PVC, as usual.
        return None;
    }
    let what = wording::storage_of(&recorded.manifest);
    let refuse = |why: &str| absent(format!("{what} was not attached: {why}"));
    let unless = |why: &str| {
        refuse(&format!(
            "{why}; if the volume exists and no other cluster uses it, add --from=volume"
        ))
    };
    let data = match recorded {
        Recorded { other_cluster: OtherCluster::Running, .. } => refuse(
            "another cluster is running with this backup store and may be using the volume; if that cluster \
             is gone, take over the store (docs/runbooks/store-ownership.md)",
        ),
        _ if facts.cluster.others.iter().any(Volume::is_reserved) => {
            refuse("another volume is reserved for the PVC")
        }
        _ if !forced && !recorded.was_retained() => unless("its reclaim policy was not Retain"),
        Recorded { is_of_this_cluster: true, .. } if !forced => {
            unless("its PersistentVolume was deleted")
        }
        _ if !forced && volume.driver.is_none() => unless("it is not a CSI volume"),
        Recorded { has_its_store: false, .. } if !forced => {
            unless("the cluster that took the backup may still be running")
        }
        Recorded { was_replaced: true, .. } if !forced => {
            unless("a rollback or restore has replaced it since")
        }
        Recorded { has_driver: false, .. } => {
            refuse("that driver is not installed in this cluster")
        }
        Recorded { shared_with: Some(other), .. } => {
            refuse(&format!("PersistentVolume {other} already refers to it"))
        }
        _ if facts.needs_mount_test() && !facts.can_test_mount() => {
            absent(wording::untested(&what))
        }
        Recorded { other_cluster: OtherCluster::Unknown, .. } => {
            let why = format!(
                "waiting to see whether the cluster that had the volume {} is still running",
                volume.name
            );
            Err(Unusable::Stop(Stop::Wait(Reason::Progressing, why)))
        }
        _ if !forced && !facts.options.attaches_disks => Err(Unusable::Stop(Stop::Failed(
            Reason::DiskMissing,
            wording::unattached(facts, &what),
        ))),
        _ => data_on(facts, &volume, None, true),
    };
    let doubt = match volume.is_provisioned {
        _ if forced || matches!(data, Err(Unusable::Absent(_))) => None,
        false => Some("it was created by hand, so its disk may have been replaced"),
        true if facts.successor().is_some() => Some("the PVC has had another volume since"),
        true => {
            (!facts.options.wants_latest).then_some("it may be newer than the requested backup")
        }
    };
    Some(Candidate {
        source: Source::Reattach,
        data,
        doubt: doubt.map(|why| format!("{what} was passed over, because {why}")),
    })
}

/// Returns the volume that Kubernetes would bind to a new PVC of the target's name.
fn reservation(facts: &Facts) -> Option<&Volume> {
    let is_for_target =
        |it: &&Volume| it.is_reserved() && it.claim.as_ref() == Some(&facts.wanted.target);
    facts.volume.iter().chain(&facts.cluster.others).find(is_for_target)
}

fn reserved(facts: &Facts) -> Option<Candidate> {
    let volume = facts.cluster.others.iter().find(|it| it.is_reserved())?;
    Some(candidate(Source::Reserved(volume.name.clone()), data_on(facts, volume, None, true)))
}

/// The backup of a replica may be ahead of its primary's, so the replica starts empty.
fn from_primary(facts: &Facts) -> Option<Candidate> {
    let has_peers = !matches!(facts.wanted.operation, Operation::NewClaim | Operation::Drill);
    let can_start_empty = has_peers && !facts.options.accepts_loss && occupied(facts).is_none();
    let primary = facts.backup.primary.clone().filter(|_| can_start_empty)?;
    Some(candidate(
        Source::Primary(primary),
        Ok(Data { time: facts.backup.time, ..Data::default() }),
    ))
}

/// Returns the backup's own snapshot and copy, the better one first.
fn copies(facts: &Facts) -> Vec<Candidate> {
    if let Some(why) = &facts.backup.unreadable {
        return vec![candidate(
            Source::Store(None),
            blocked(format!("cannot find the data of the PVC: {why}")),
        )];
    }
    let (snapshot, stored) = (facts.backup.own_snapshot().map(|_| snapshot(facts)), stored(facts));
    let is_doubtful = facts.answer == Answer::Unconfirmed && !facts.is_damaged;
    let prefers_store = facts.is_filling || facts.backup.snapshot_is_older;
    // A drill must not pass on the snapshot while the copy cannot be restored.
    let tests_copy = facts.wanted.operation == Operation::Drill && !stored.is_empty();
    let Some(mut snapshot) = snapshot.filter(|_| !tests_copy) else { return stored };
    // The driver is not asked again once a mover has begun.
    let was_doubtful = facts.is_filling
        && facts.options.from == DataSource::Best
        && !facts.backup.snapshot_is_older
        && snapshot.data.is_ok();
    if is_doubtful || was_doubtful {
        snapshot.doubt = Some(
            "its snapshot was passed over, because the driver cannot confirm that it exists"
                .to_owned(),
        );
    }
    match is_doubtful || prefers_store {
        true => stored.into_iter().chain([snapshot]).collect(),
        false => [snapshot].into_iter().chain(stored).collect(),
    }
}

/// Returns why a new PVC of the target's name would get existing storage instead of its own.
fn occupied(facts: &Facts) -> Option<String> {
    let cluster = &facts.cluster;
    let has_had_storage = facts.live.is_some()
        || facts.volume.is_some()
        || !cluster.others.is_empty()
        || facts
            .recorded
            .as_ref()
            .is_some_and(|it| !it.is_of_this_cluster || Volume::of(&it.manifest).is_retained);
    let harmless = if has_had_storage { Sharing::None } else { Sharing::SameNamespaceAndName };
    let shared = cluster.storage_class.as_ref().and_then(|it| it.shares(harmless));
    let taken = reservation(facts).map(|it| &it.name).or(cluster.available.as_ref());
    shared.map(|why| wording::other_class(facts, &why)).or(taken.map(|it| describe_taken(it)))
}

/// A drill writes to its volumes and deletes them, so even an empty one must be its own.
fn empty(facts: &Facts) -> Candidate {
    let why = occupied(facts).filter(|_| facts.wanted.operation == Operation::Drill);
    candidate(Source::Empty, why.map_or(Ok(Data::default()), blocked))
}

fn snapshot(facts: &Facts) -> Candidate {
    let (snapshot, cluster) = (facts.backup.snapshot.clone().unwrap_or_default(), &facts.cluster);
    let refuse = |why: String| {
        blocked(format!("the PVC cannot be restored from its snapshot {}: {why}", snapshot.handle))
    };
    let class = cluster.class.as_deref().unwrap_or_default();
    let problem = class_problem(class, cluster.provisioner(), &snapshot.driver);
    let data = match (&facts.answer, problem.or(occupied(facts))) {
        (Answer::Missing(why), ..) => absent(format!("its snapshot cannot be used: {why}")),
        _ if !facts.options.paths.is_empty() => {
            absent("its snapshot can only be restored as a whole; leave out --path for that")
        }
        (_, Some(why)) => refuse(why),
        (Answer::Awaited(why), ..) => {
            Err(Unusable::Stop(Stop::Wait(Reason::WaitingForSnapshots, why.clone())))
        }
        _ => Ok(Data { time: snapshot.time, ..Data::default() }),
    };
    candidate(Source::Snapshot, data)
}

/// Returns the copy in the store, once for each volume that it could be written to.
fn stored(facts: &Facts) -> Vec<Candidate> {
    let (Some(copy), cluster) = (&facts.backup.copy, &facts.cluster) else { return vec![] };
    let refuse =
        |why: &str| blocked(format!("the PVC cannot be restored from the backup store: {why}"));
    let data = Ok(Data { time: Some(copy.time), ..Data::default() });
    if !cluster.has_movers {
        return vec![candidate(Source::Store(None), refuse(crate::data::dumps::NOT_INSTALLED))];
    }
    if let Some(why) = &facts.missing_key {
        return vec![candidate(Source::Store(None), refuse(why))];
    }
    let new = match (&cluster.supply, cluster.class.as_deref(), &cluster.storage_class) {
        (supply, ..) if *supply == Supply::Spare || facts.is_filling => data.clone(),
        (Supply::Shared(why), ..) => refuse(&wording::other_class(facts, why)),
        (Supply::Taken(volume), ..) => refuse(&describe_taken(volume)),
        (_, Some(class), None) => refuse(&format!(
            "this cluster has no StorageClass {class:?}; to use another class, add --storage-class={class}=NEW"
        )),
        (_, Some(class), Some(live)) if !live.provisions() => refuse(&format!(
            "StorageClass {class} has no available volume; create an empty one, or add --storage-class={class}=NEW"
        )),
        _ => data.clone(),
    };
    // Without a way to get a new volume, the PVC's own one is filled if the mover finds it empty.
    let own = match facts.wanted.operation {
        _ if new.is_ok() || matches!(cluster.supply, Supply::Taken(_)) => None,
        Operation::Restore => facts.volume.as_ref().filter(|it| {
            it.unmountable.is_none()
                && it.is_retained
                && !it.is_deleting
                && foreign(it, &facts.wanted.target, &facts.site_id, facts.wanted.was_bound)
                    .is_none()
        }),
        Operation::Rollback | Operation::ConfirmedRollback { is_stopped: true } => facts
            .live
            .as_ref()
            .filter(|live| !live.is_deleting)
            .and_then(|live| live.volume.as_ref()),
        _ => None,
    };
    let target =
        reservation(facts).or(own).map(|it| candidate(Source::Store(Some(it.name.clone())), data));
    target.into_iter().chain([candidate(Source::Store(None), new)]).collect()
}

fn users_snapshots(facts: &Facts) -> Vec<Candidate> {
    let archived = facts.wanted.archived_snapshot.clone().map(|found| {
        let found = found.and_then(|found| occupied(facts).map_or(Ok(found), blocked));
        candidate(Source::ArchivedSnapshot, found.map(|(_, time)| Data { time, ..Data::default() }))
    });
    let is_users = facts.backup.snapshot.as_ref().is_some_and(|it| it.backup_uid.is_none());
    let catalogued = is_users.then(|| snapshot(facts));
    // The data exists, so an empty volume is never the answer.
    let stop = |mut it: Candidate| {
        if let Err(Unusable::Blocked(reason, why)) = it.data.clone() {
            it.data = Err(Unusable::Stop(Stop::Failed(reason, why)));
        }
        it
    };
    archived.into_iter().chain(catalogued).map(stop).collect()
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
