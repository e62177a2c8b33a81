//! Joins alike parts of different Sites into entries.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::event::Event;
use super::parts::{MAX_PAUSE_SECONDS, Part, split};
use crate::journal::details::Writer;
use crate::kinds::{EntryId, Time, TimelineAction};
use crate::store::Identity;

/// So many Sites may change the same fields independently, one right after the other.
const MAX_COINCIDENCE: usize = 10;
/// A longer pause between two Sites ends an entry.
const PAUSE_SECONDS: i64 = 30;

/// What one writer has done at one time to alike objects.
#[derive(Debug)]
pub struct Entry {
    /// In the order of time, and never empty. Each is of another Site.
    pub parts: Vec<Part>,
    /// The entries that have deleted what this one replaces, and must be undone with it.
    pub needs: BTreeSet<EntryId>,
    /// Whether its undo must overwrite an object that has taken the name of a deleted one.
    pub has_stand_in: bool,
}

impl Entry {
    pub fn id(&self) -> EntryId {
        let first = self.parts[0].first();
        EntryId::new(first.hash, first.time)
    }

    pub fn writer(&self) -> &Writer {
        &self.parts[0].writer
    }

    pub fn events(&self) -> impl Iterator<Item = &Event> + Clone {
        self.parts.iter().flat_map(|it| &it.events)
    }

    pub fn has(&self, action: TimelineAction) -> bool {
        self.events().any(|it| it.action == action)
    }

    pub fn start(&self) -> Time {
        self.events().filter_map(|it| it.earliest).fold(self.parts[0].first().time, Time::min)
    }

    pub fn end(&self) -> Time {
        self.parts.iter().map(Part::end).fold(self.parts[0].end(), Time::max)
    }

    pub fn is_routine(&self) -> bool {
        self.events().all(|it| it.is_routine)
    }

    pub fn is_ongoing(&self, now: Time) -> bool {
        !self.writer().is_reprieve() && now.seconds_since(self.end()) <= PAUSE_SECONDS
    }
}

/// Returns the entry with this ID, or else the only one that has its event. That is the case after
/// an earlier event has arrived, and for an ID from the timeline of one Site.
pub fn find(all: &[Entry], id: EntryId) -> Option<&Entry> {
    let mut found =
        Vec::from_iter(all.iter().filter(|it| it.events().any(|event| id.names(event.hash))));
    if found.len() > 1 {
        found.retain(|it| it.id() == id);
    }
    found.pop().filter(|_| found.is_empty())
}

/// Groups the events of these Sites. Returns the oldest entry first.
pub fn group(sites: impl IntoIterator<Item = (Arc<Identity>, Vec<Event>)>) -> Vec<Entry> {
    let order = |part: &Part| (part.first().time, part.first().position, part.first().hash);
    let mut parts =
        Vec::from_iter(sites.into_iter().flat_map(|(site, events)| split(&site, events)));
    parts.sort_by_key(order);

    let mut open: HashMap<(Writer, Shape), Vec<Run>> = HashMap::new();
    let mut ended = vec![];
    for part in parts {
        let runs = open.entry((part.writer.clone(), shape_of(&part))).or_default();
        let pause = if is_restore(&part) { MAX_PAUSE_SECONDS } else { PAUSE_SECONDS };
        ended.extend(
            runs.extract_if(.., |it| part.first().time.seconds_since(it.end) > pause)
                .map(|it| it.parts),
        );

        // A Site that comes again starts the next run.
        let name = only_name(&part);
        let last = runs.iter_mut().rfind(|it| it.name == name);
        match last.filter(|it| !it.sites.contains(&part.site.uid)) {
            Some(run) => {
                run.end = run.end.max(part.end());
                run.sites.insert(part.site.uid.clone());
                run.parts.push(part);
            }
            None => runs.push(Run {
                name,
                end: part.end(),
                sites: [part.site.uid.clone()].into(),
                parts: vec![part],
            }),
        }
    }

    ended.extend(open.into_values().flatten().map(|it| it.parts));
    let mut entries = Vec::from_iter(ended.into_iter().flat_map(by_values));
    entries.sort_by_key(|it| order(&it.parts[0]));
    connect(&mut entries);
    entries
}

/// Finds what each entry's command needs because of the others.
fn connect(entries: &mut [Entry]) {
    let mut deletions = HashMap::<u64, usize>::new();
    for at in 0..entries.len() {
        let entry = &entries[at];
        let paired = || {
            entry.events().filter(|it| !it.is_routine).filter_map(|it| Some((it, it.counterpart?)))
        };
        let own: HashSet<_> = paired().map(|(it, _)| it.hash).collect();

        let mut needs = BTreeSet::new();
        let mut has_stand_in = false;
        for (event, other) in paired().filter(|(_, other)| !own.contains(other)) {
            if event.action == TimelineAction::Deleted {
                deletions.insert(event.hash, at);
                has_stand_in = true;
            } else if let Some(earlier) = deletions.get(&other) {
                needs.insert(entries[*earlier].id());
                has_stand_in = true;
            }
        }
        entries[at].needs = needs;
        entries[at].has_stand_in = has_stand_in;
    }
}

/// Parts of one shape that have followed each other.
struct Run {
    name: Option<String>,
    end: Time,
    sites: HashSet<String>,
    parts: Vec<Part>,
}

/// The actions and kinds of a part, with the changed fields or the added names.
type Shape = BTreeSet<(TimelineAction, String, Vec<String>)>;

fn is_restore(part: &Part) -> bool {
    matches!(part.writer, Writer::Reprieve(Some(_)))
}

fn shape_of(part: &Part) -> Shape {
    // Kustomize and Helm put a hash or a revision into these names.
    let may_be_generated = |it: &Event| it.key.is("", "ConfigMap") || it.key.is("", "Secret");
    let has_others = !part.events.iter().all(may_be_generated)
        || part.events.iter().any(|it| it.action != TimelineAction::Added);

    let describe = |event: &Event| {
        let fields = event.fields.iter().map(|it| without_tenant(&it.path, part, event));
        let is_named =
            event.action == TimelineAction::Added && (!may_be_generated(event) || !has_others);
        let name = is_named.then(|| without_tenant(&event.key.name, part, event));
        (event.action, event.key.qualified_kind(), fields.chain(name).collect())
    };
    part.events.iter().filter(|_| !is_restore(part)).map(describe).collect()
}

/// A single object of the same kind may be a coincidence, so its name must agree too.
fn only_name(part: &Part) -> Option<String> {
    let first = part.first();
    let is_single = !is_restore(part) && part.events.iter().all(|it| it.key == first.key);
    is_single.then(|| without_tenant(&first.key.name, part, first))
}

/// Charts put the tenant's name into those of objects and containers.
pub fn without_tenant(text: &str, part: &Part, event: &Event) -> String {
    let words = format!("-{}-", text.replace('.', "-"));
    let tenants = event.key.home().into_iter().chain([&part.site.name]);
    tenants.fold(words, |words, name| words.replace(&format!("-{name}-"), "-*-"))
}

/// Returns the digests of what a part has written: of whole fields, or of the single values in them.
fn values(part: &Part, by_leaves: bool) -> BTreeSet<u32> {
    let of_event = |event: &Event| match event.leaves.as_ref().filter(|_| by_leaves) {
        Some(leaves) => vec![leaves.digest],
        None => {
            // Helm writes the checksum of each tenant's settings into the template.
            let is_checksum = |path: &str| by_leaves && path.contains(".annotations.checksum");
            let fields = event.fields.iter().filter(|it| !is_checksum(&it.path));
            fields.map(|it| it.after).chain(event.likeness).collect()
        }
    };
    let all =
        BTreeSet::from_iter(part.events.iter().filter(|_| !is_restore(part)).flat_map(of_event));
    if all.is_empty() && by_leaves { values(part, false) } else { all }
}

/// Only Sites that have got the same values are one entry, because tenants also deploy at the same
/// time. Values that differ in each Site are joined if they are passwords, or too many for a coincidence.
fn by_values(parts: Vec<Part>) -> Vec<Entry> {
    // A list can differ between two Sites before the same edit, or only before the same result.
    let mut known: HashMap<(bool, BTreeSet<u32>), usize> = HashMap::new();
    let mut counts = vec![0; parts.len()];
    let mut group_of = |(at, part): (usize, &Part)| {
        let keys = [false, true].map(|by_leaves| (by_leaves, values(part, by_leaves)));
        let group = keys.iter().find_map(|it| known.get(it).copied()).unwrap_or(at);
        keys.into_iter().for_each(|key| _ = known.entry(key).or_insert(group));
        counts[group] += 1;
        group
    };
    let groups = Vec::from_iter(parts.iter().enumerate().map(&mut group_of));

    let has_secrets = parts[0]
        .events
        .iter()
        .any(|it| it.key.is("", "Secret") && it.fields.iter().any(|field| field.is_value()));
    let joins_unique =
        has_secrets || counts.iter().filter(|it| **it == 1).count() > MAX_COINCIDENCE;
    let mut all: BTreeMap<_, Vec<Part>> = BTreeMap::new();
    for (part, group) in parts.into_iter().zip(groups) {
        all.entry(Some(group).filter(|it| counts[*it] > 1 || !joins_unique))
            .or_default()
            .push(part);
    }
    all.into_values()
        .map(|parts| Entry { parts, needs: BTreeSet::new(), has_stand_in: false })
        .collect()
}
