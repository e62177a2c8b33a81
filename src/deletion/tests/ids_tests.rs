//! Tests that IDs are matched exactly, so that malformed or look-alike IDs refuse the request, and
//! that the status stays within its size limit.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use serde_json::json;

use super::fixtures::*;
use crate::cluster::{EntityRef, EntityRow, by_id};
use crate::deletion::plan::{can_fit, scope};
use crate::kinds::{RequestState, TargetKind};

/// The size limit of a status, in bytes.
const MAX_STATUS_BYTES: usize = 256 << 10;

/// The existing entities: eight Sites with one App each, and two entities that share an ID.
fn all_entities() -> Vec<EntityRow> {
    let row = |id: String, kind: TargetKind, name: &str, namespace: Option<&str>, uid: String| {
        let namespace = namespace.map(str::to_owned);
        EntityRow {
            id,
            holder: EntityRef { kind, name: name.to_owned(), namespace, uid },
            terminating: false,
        }
    };
    let mut all = vec![];
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        all.push(row(format!("site-{name}"), TargetKind::Site, name, None, format!("su-{name}")));
        let id = format!("app-{name}-wiki");
        all.push(row(id, TargetKind::App, "wiki", Some(name), format!("au-{name}-wiki")));
    }
    all.push(row("twice".to_owned(), TargetKind::Site, "t", None, "su-t".to_owned()));
    all.push(row("twice".to_owned(), TargetKind::App, "wiki", Some("t"), "au-t".to_owned()));
    all
}

/// Returns a real ID or a look-alike.
fn random_id(entities: &[EntityRow], random: &mut Rng) -> String {
    let index = usize::try_from(random.u64(..entities.len() as u64)).expect("small");
    let id = entities[index].id.clone();
    match random.u64(..24) {
        0 => String::new(),
        1 => format!(" {id}"),
        2 => format!("{id} "),
        3 => id.to_uppercase(),
        4 => id.replace('-', "\u{2010}"),
        5 => id.replace('a', "\u{430}"),
        6 => format!("{id}\u{200b}"),
        7 => format!("{id}\0"),
        8 => id[..id.len() - 1].to_owned(),
        9 => format!("{id}{id}"),
        10 => format!("{id},site-a"),
        11 => "*".to_owned(),
        12 => format!("{}*", &id[..2]),
        13 => id.repeat(60),
        14 => format!("{id}\n"),
        15 => "\u{202e}a-etis".to_owned(),
        16 => format!("{:x}", random.u64(..u64::MAX)),
        // Return a valid ID, usually that of a Site.
        17 => id,
        n => entities[usize::try_from(n - 18).expect("small") * 2].id.clone(),
    }
}

#[test]
fn ids_resolve_exactly_or_refuse_the_request() {
    let entities = all_entities();
    let (mut planned, mut refused) = (0, 0);
    for seed in 0..4000 {
        let mut random = Rng::with_seed(seed);
        let count = [0, 1, 2, 3, 8, 40][usize::try_from(random.u64(..6)).expect("small")];
        let valid = random.u64(..3) == 0;
        let ids: Vec<String> = (0..count)
            .map(|_| match valid {
                true => entities[usize::try_from(random.u64(..8)).expect("small") * 2].id.clone(),
                false => random_id(&entities, &mut random),
            })
            .collect();
        let kind = if random.u64(..4) == 0 { TargetKind::App } else { TargetKind::Site };
        let requested: Vec<&str> = ids.iter().map(String::as_str).collect();
        let mut facts = request_for(kind, &requested, json!({}));
        for name in ["a", "b", "c", "d", "e", "f", "g", "h", "t"] {
            add(&mut facts, site(name));
        }
        let distinct: BTreeSet<&str> = requested.iter().copied().collect();
        let found = entities.iter().filter(|row| distinct.contains(row.id.as_str()));
        facts.holders = by_id(found.cloned());

        // Resolve each ID independently of the others.
        let mut resolved = BTreeMap::new();
        for id in &distinct {
            let all: Vec<&EntityRow> = entities.iter().filter(|row| row.id == *id).collect();
            if let [one] = all[..]
                && one.holder.kind == kind
            {
                resolved.insert(*id, &one.holder);
            }
        }
        match scope(&facts) {
            Ok(scope) => {
                planned += 1;
                assert!(!distinct.is_empty(), "{seed}: an empty list selected entities");
                let uids: BTreeSet<&str> = scope.entities.iter().map(|e| e.uid.as_str()).collect();
                let expected: BTreeSet<&str> = resolved.values().map(|h| h.uid.as_str()).collect();
                assert_eq!(
                    resolved.len(),
                    distinct.len(),
                    "{seed}: {ids:?} are not all IDs of {kind}s"
                );
                assert_eq!(uids, expected, "{seed}: {ids:?}");
                assert_eq!(scope.entities.len(), uids.len(), "{seed}: an entity is planned twice");
            }
            Err(refusal) => {
                refused += 1;
                let known = kind == TargetKind::Site;
                let bad = distinct.len() - resolved.len();
                assert!(bad > 0 || distinct.is_empty() || !known, "{seed}: {ids:?}: {refusal:?}");
                let counted: i64 = refusal.counts.iter().map(|c| c.count).sum();
                if known && !distinct.is_empty() {
                    assert_eq!(usize::try_from(counted), Ok(bad), "{seed}: {ids:?}");
                }
                assert!(refusal.refusals.len() <= 20, "{seed}");
                for shown in &refusal.refusals {
                    assert!(distinct.contains(shown.id.as_str()), "{seed}: {shown:?}");
                    assert!(
                        !known || !resolved.contains_key(shown.id.as_str()),
                        "{seed}: {shown:?}"
                    );
                }
                let decision = step(&mut facts, at(0));
                assert_eq!(state(&decision), RequestState::Refused, "{seed}");
                assert_eq!(decision.effects, [], "{seed}");
                assert!(json!(decision.status).to_string().len() < MAX_STATUS_BYTES, "{seed}");
            }
        }
    }
    assert!(planned > 400 && refused > 400, "{planned} planned, {refused} refused");
}

/// Uses the maximum number of IDs that the schema allows, each with the longest possible refusal.
#[test]
fn the_status_of_the_largest_refusal_stays_small() {
    let ids: Vec<String> = (0..1000).map(|n| format!("{n:~>253}")).collect();
    let mut facts = request_for(TargetKind::Site, &ids, json!({}));
    // Each ID belongs to many entities with names of the maximum length.
    for id in &ids {
        let holder = |n: usize| EntityRef {
            kind: TargetKind::App,
            name: format!("{n:a>63}"),
            namespace: Some(format!("{n:b>63}")),
            uid: n.to_string(),
        };
        facts.holders.insert(id.clone(), (0..300).map(holder).collect());
    }
    let refusal = scope(&facts).expect_err("not refused");
    assert!(refusal.message.contains("295"), "{}", refusal.message);
    let decision = step(&mut facts, at(0));
    let size = json!(decision.status).to_string().len();
    assert!(size < MAX_STATUS_BYTES, "{size}");
}

/// A plan that outgrew the status could never be written, so the request would hang forever.
#[test]
fn refuses_oversized_plans_and_reserves_space_for_backups() {
    let names: Vec<String> = (0..300).map(|n| format!("tenant-{n:05}")).collect();
    let mut fitted = 0;
    for count in [2, 100, 150, 200, 300] {
        let mut facts = facts(&names[..count]);
        for live in facts.sites.values_mut() {
            let name = live.site.metadata.name.clone().unwrap_or_default();
            live.apps.extend([app(&name, "mail"), app(&name, "chat")]);
        }
        match scope(&facts) {
            Ok(scope) => {
                fitted = count;
                let grown = json!(scope.entities).to_string().len() + count * 500;
                assert!(grown < MAX_STATUS_BYTES - (32 << 10), "{count}: {grown}");
            }
            Err(refusal) => {
                assert_eq!(refusal.reason, crate::kinds::Reason::PlanTooLarge, "{count}");
                assert!(refusal.message.contains("split"), "{}", refusal.message);
                assert!(count > 100, "the Production maximum must fit: {refusal:?}");
            }
        }
    }
    assert!((100..300).contains(&fitted), "{fitted}");
    // A request that is too large by its count alone is refused without reading its Sites.
    let most = (1..1000).rev().find(|count| can_fit(*count)).expect("some fit");
    assert!((250..1000).contains(&most), "{most}");
    let names: Vec<String> = (0..=most).map(|n| n.to_string()).collect();
    let mut many = facts(&names);
    let whole = std::mem::take(&mut many.sites);
    let refusal = scope(&many).expect_err("the plan is too large");
    assert_eq!(refusal.reason, crate::kinds::Reason::PlanTooLarge);
    assert!(refusal.message.contains("at most 100"), "{}", refusal.message);
    let least = whole.values().map(|live| json!(live.planned()).to_string().len()).min();
    assert!(least >= Some(200), "the minimum entity size is overestimated: {least:?}");
    // An ID of the wrong kind is still reported.
    many.holders.values_mut().next().expect("a holder")[0].kind = TargetKind::App;
    let refusal = scope(&many).expect_err("an ID of the wrong kind");
    assert_eq!(refusal.counts.iter().map(|count| count.reason.as_str()).max(), Some("UnknownId"));
    assert_eq!(refusal.reason, crate::kinds::Reason::EntityTypeMismatch);
    // A single Site cannot be split, so the advice is to delete Apps first.
    let mut facts = facts(&["a"]);
    let live = facts.sites.get_mut("a").expect("the Site exists");
    live.apps = (0..3000).map(|n| app("a", &format!("app-{n}"))).collect();
    let refusal = scope(&facts).expect_err("the plan is too large");
    assert_eq!(refusal.reason, crate::kinds::Reason::PlanTooLarge);
    assert!(refusal.message.contains("3000 Apps"), "{}", refusal.message);
    let live = facts.sites.get_mut("a").expect("the Site exists");
    live.apps.truncate(1000);
    let scope = scope(&facts).expect("it fits");
    assert!(json!(scope.entities).to_string().len() < MAX_STATUS_BYTES);
}
