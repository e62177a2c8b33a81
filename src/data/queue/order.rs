//! Decides which members of the queue get a turn. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use crate::snapshots::objects::Owner;

/// A turn that its member does not take within this time passes to the next.
const MAX_OFFER: Duration = Duration::from_secs(30);
/// A transfer that has not started after this long stops counting, so that a volume that cannot be
/// provisioned or mounted does not stop other sites.
pub const MAX_START: Duration = Duration::from_secs(300);
/// The same for the hooks and snapshots of a Backup.
const MAX_SNAPSHOT: Duration = Duration::from_secs(900);
/// The sites of a Restore ask in no particular order. Unless movers abound, a restore therefore waits
/// this long for more important ones.
const GATHER: Duration = Duration::from_secs(2);
/// Backups start until each mover has this many volumes, so that it finds its next snapshot ready.
const VOLUMES_PER_MOVER: usize = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    #[default]
    Recovery,
    /// A deletion or `check` waits for the backup.
    Awaited,
    Routine,
}

/// The order of the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub urgency: Urgency,
    pub priority: Reverse<i32>,
    /// The site's position in its Restore, or the creation time of a Backup.
    pub place: i64,
    /// The largest volume of a site starts first, because the site waits for it.
    pub bytes: Reverse<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// A Backup takes all its snapshots at once, and will then need a mover for each copy.
    Start {
        snapshots: usize,
        copies: usize,
    },
    Mover,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limit {
    pub count: usize,
    /// Urgent work can always have this many, even if routine backups have all of `count`.
    pub spare: usize,
}

impl Limit {
    fn admits(self, used: Usage, urgency: Urgency, more: usize) -> bool {
        used.total() == 0
            || used.total() + more <= self.count
            || urgency < Urgency::Routine && used.up_to(Urgency::Awaited) < self.spare
    }
}

/// A number of movers or snapshots for each urgency.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage([usize; 3]);

impl Usage {
    pub fn add(&mut self, urgency: Urgency, count: usize) {
        self.0[urgency as usize] += count;
    }

    pub fn total(self) -> usize {
        self.up_to(Urgency::Routine)
    }

    fn up_to(self, urgency: Urgency) -> usize {
        self.0[..=urgency as usize].iter().sum()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocker {
    Movers,
    Snapshots,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting(Blocker),
    Offered,
    Taken,
}

/// A Backup that is about to start, or a transfer without a Job.
#[derive(Clone, Debug)]
pub struct Request {
    pub name: String,
    pub owner: Owner,
    pub rank: Rank,
    pub need: Need,
}

struct Member {
    request: Request,
    stage: Stage,
    /// When it entered the queue, or got its turn.
    since: Instant,
}

impl Member {
    fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_))
    }
}

#[derive(Default)]
pub struct Load {
    pub snapshots: Usage,
    movers: Usage,
    /// The volumes that have a mover, wait for one, or are getting their snapshot.
    volumes: Usage,
}

#[derive(Default)]
pub struct Order {
    pub movers: Limit,
    pub snapshots: Limit,
    /// The movers that have a Job.
    pub running: Usage,
    /// The Backups that can continue.
    pub woken: Vec<Owner>,
    /// By rank, and then by arrival.
    members: BTreeMap<(Rank, u64), Member>,
    keys: HashMap<String, (Rank, u64)>,
    arrivals: u64,
}

impl Order {
    /// Takes the turn of a request, or returns what it waits for. It keeps its position without asking again.
    pub fn ask(&mut self, request: Request, now: Instant) -> Option<Blocker> {
        let is_new = !self.keys.contains_key(&request.name);
        let key = self.enter(request, now);
        if is_new {
            self.offer_turns(now, Some(key));
        }

        let member = self.members.get_mut(&key).expect("it has just entered");
        if let Stage::Waiting(blocker) = member.stage {
            return Some(blocker);
        }
        member.stage = Stage::Taken;
        None
    }

    /// Records what a Backup still needs after it has started, which may have been before a restart.
    pub fn hold(&mut self, request: Request, now: Instant) {
        let key = self.enter(request, now);
        self.members.entry(key).and_modify(|member| member.stage = Stage::Taken);
    }

    fn enter(&mut self, request: Request, now: Instant) -> (Rank, u64) {
        self.arrivals += 1;
        let key = *self.keys.entry(request.name.clone()).or_insert((request.rank, self.arrivals));
        let need = request.need;
        let new = Member { request, stage: Stage::Waiting(Blocker::Movers), since: now };
        self.members.entry(key).or_insert(new).request.need = need;
        key
    }

    pub fn leave(&mut self, name: &str) {
        if let Some(key) = self.keys.remove(name) {
            self.members.remove(&key);
        }
    }

    /// Removes the members of a Backup or Restore that has ended.
    pub fn leave_all(&mut self, owner_uid: &str) {
        self.remove_where(|member| member.request.owner.uid == owner_uid);
    }

    fn remove_where(&mut self, is_gone: impl Fn(&Member) -> bool) {
        for (_, member) in self.members.extract_if(.., |_, member| is_gone(member)) {
            self.keys.remove(&member.request.name);
        }
    }

    pub fn waiting(&self) -> impl Iterator<Item = &Request> {
        self.members.values().filter(|it| it.is_waiting()).map(|it| &it.request)
    }

    pub fn owners(&self) -> impl Iterator<Item = &Owner> {
        self.members.values().map(|it| &it.request.owner)
    }

    pub fn wake(&mut self, owner: &Owner) {
        // A Restore asks every second, which costs no request.
        if owner.kind == Owner::BACKUP {
            self.woken.push(owner.clone());
        }
    }

    /// Hands out what has become free.
    pub fn advance(&mut self, now: Instant) {
        self.remove_where(|it| it.stage == Stage::Offered && now - it.since >= MAX_OFFER);
        self.offer_turns(now, None);
    }

    pub fn load(&self, now: Instant) -> Load {
        let mut load = Load { movers: self.running, volumes: self.running, ..Load::default() };
        for member in self.members.values() {
            let urgency = member.request.rank.urgency;
            let age = now - member.since;
            match member.request.need {
                Need::Mover if member.is_waiting() => load.volumes.add(urgency, 1),
                Need::Mover if age < MAX_START => {
                    load.movers.add(urgency, 1);
                    load.volumes.add(urgency, 1);
                }
                Need::Start { snapshots, copies } if !member.is_waiting() && age < MAX_SNAPSHOT => {
                    load.snapshots.add(urgency, snapshots);
                    load.volumes.add(urgency, copies);
                }
                _ => {}
            }
        }
        load
    }

    /// Wakes every member that gets a turn, except the one that is `asking`.
    fn offer_turns(&mut self, now: Instant, asking: Option<(Rank, u64)>) {
        let mut load = self.load(now);
        let mut offered = vec![];
        // Small Sites must not overtake a large one for ever.
        let mut are_snapshots_reserved = false;

        for (key, member) in self.members.iter_mut().filter(|(_, it)| it.is_waiting()) {
            let urgency = member.request.rank.urgency;
            member.stage = match member.request.need {
                Need::Mover if !self.movers.admits(load.movers, urgency, 1) => continue,
                Need::Mover => {
                    load.movers.add(urgency, 1);
                    let is_scarce = 2 * load.movers.total() > self.movers.count;
                    if urgency == Urgency::Recovery && is_scarce && now - member.since < GATHER {
                        continue;
                    }
                    Stage::Offered
                }
                Need::Start { copies: 1.., .. }
                    if load.volumes.up_to(urgency) >= VOLUMES_PER_MOVER * self.movers.count =>
                {
                    Stage::Waiting(Blocker::Movers)
                }
                Need::Start { snapshots: count @ 1.., .. }
                    if are_snapshots_reserved
                        || !self.snapshots.admits(load.snapshots, urgency, count) =>
                {
                    are_snapshots_reserved = true;
                    Stage::Waiting(Blocker::Snapshots)
                }
                Need::Start { snapshots, copies } => {
                    load.snapshots.add(urgency, snapshots);
                    load.volumes.add(urgency, copies);
                    Stage::Offered
                }
            };

            if member.stage == Stage::Offered {
                member.since = now;
                offered.extend((Some(*key) != asking).then(|| member.request.owner.clone()));
            }
        }
        offered.iter().for_each(|owner| self.wake(owner));
    }
}

#[cfg(test)]
#[path = "order_tests.rs"]
mod tests;
