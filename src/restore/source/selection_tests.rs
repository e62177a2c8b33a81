//! Table tests for the selection of backups.

use super::*;
use crate::kinds::TargetKind;
use crate::store::{CataloguedKind, Contents, Damage};
use serde_json::json;

fn at(hour: u32) -> Time {
    serde_json::from_value(json!(format!("2026-11-22T{hour:02}:00:00Z"))).unwrap()
}

fn app(id: &str, name: &str) -> CataloguedApp {
    CataloguedApp { id: id.into(), namespace: "acme".into(), name: name.into() }
}

/// Returns the catalogue entry `<name>-<hour>` of a site with these Apps.
fn entry(id: &str, name: &str, hour: u32, apps: &[CataloguedApp]) -> CatalogueEntry {
    let certificate = CataloguedKind {
        saved: None,
        api_version: "cert-manager.io/v1".into(),
        kind: "Certificate".into(),
        crd: "certificates.cert-manager.io".into(),
    };
    CatalogueEntry {
        format: crate::store::catalogue::FORMAT.into(),
        backup: format!("{name}-{hour}"),
        site: Identity { name: name.into(), uid: format!("{name}-uid"), id: id.into() },
        tenant: None,
        purpose: crate::kinds::BackupPurpose::Manual,
        time: at(hour),
        location: format!("sites/{id}/{name}-{hour}.jsonl.zst"),
        digest: "d".into(),
        objects: 3,
        bytes: 1,
        objects_location: None,
        keys_digest: None,
        summary: None,
        storage: None,
        data: vec![],
        failed: vec![],
        safety: None,
        tiers: Default::default(),
        keeps_previous: false,
        covers_holds: vec![],
        resource_versions: None,
        changed_objects: None,
        keep_until_time: None,
        contents: Some(Contents {
            references: vec![],
            apps: apps.to_vec(),
            kinds: vec![certificate],
        }),
    }
}

fn listing(mut entries: Vec<CatalogueEntry>) -> Listing {
    entries.sort_by_key(|entry| entry.time);
    Listing { entries, refused: vec![] }
}

fn ids(all: &[&str]) -> Vec<String> {
    all.iter().map(|id| (*id).to_owned()).collect()
}

fn chosen(choice: &Choice) -> Vec<&str> {
    choice.chosen.iter().map(|chosen| chosen.backup.name.as_str()).collect()
}

fn reasons(all: &[RestoreFailure]) -> Vec<&str> {
    all.iter().map(|failure| failure.reason.as_str()).collect()
}

#[test]
fn chooses_the_newest_backup_up_to_the_given_time() {
    let all = listing(vec![
        entry("s-1", "acme", 1, &[]),
        entry("s-1", "acme", 5, &[]),
        entry("s-2", "bolt", 3, &[]),
    ]);
    let none = HashMap::new();
    let rows = [
        (None, vec!["acme-5", "bolt-3"], vec![]),
        (Some(at(9)), vec!["acme-5", "bolt-3"], vec![]),
        (Some(at(5)), vec!["acme-5", "bolt-3"], vec![]),
        (Some(at(4)), vec!["acme-1", "bolt-3"], vec![]),
        (Some(at(2)), vec!["acme-1"], vec!["NoBackupSoEarly"]),
        (Some(at(0)), vec![], vec!["NoBackupSoEarly", "NoBackupSoEarly"]),
    ];
    for (when, expected, failed) in rows {
        let choice = sites(&ids(&["s-1", "s-2"]), when, &all, &none);
        assert_eq!(chosen(&choice), expected, "{when:?}");
        assert_eq!(reasons(&choice.failures), failed, "{when:?}");
        assert_eq!(choice.notices, []);
    }
    let choice = sites(&ids(&["s-1"]), Some(at(0)), &all, &none);
    assert!(choice.failures[0].message.contains("2026-11-22T01:00:00Z (acme-1)"));
}

#[test]
fn an_unknown_id_does_not_stop_the_others() {
    let all = listing(vec![entry("s-1", "acme", 1, &[app("a-1", "shop")])]);
    let actual = HashMap::from([("a-1".to_owned(), "it belongs to App x".to_owned())]);
    let choice = sites(&ids(&["s-9", "a-1", "s-1"]), None, &all, &actual);
    assert_eq!(chosen(&choice), ["acme-1"]);
    assert_eq!(reasons(&choice.failures), ["UnknownId", "EntityTypeMismatch"]);
    assert!(choice.failures[1].message.contains("App x"));
    let choice = apps(&ids(&["s-1", "a-9", "a-1"]), None, &all, &HashMap::new());
    assert_eq!(chosen(&choice), ["acme-1"]);
    assert_eq!(choice.chosen[0].name(), "acme/shop");
    assert_eq!(reasons(&choice.failures), ["EntityTypeMismatch", "UnknownId"]);
    assert!(choice.failures[0].message.contains("acme"));
}

#[test]
fn an_app_comes_from_the_newest_backup_that_has_it() {
    let all = listing(vec![
        entry("s-1", "acme", 1, &[app("a-1", "shop"), app("a-2", "wiki")]),
        entry("s-1", "acme", 2, &[app("a-2", "wiki")]),
    ]);
    let choice = apps(&ids(&["a-1", "a-2"]), None, &all, &HashMap::new());
    assert_eq!(chosen(&choice), ["acme-1", "acme-2"]);
    assert_eq!(choice.failures, []);
}

#[test]
fn restores_one_site_per_name() {
    // An older site with the same name and a different ID.
    let all = listing(vec![entry("s-1", "acme", 1, &[]), entry("s-2", "acme", 5, &[])]);
    for choice in
        [super::all(&all, &[], None), sites(&ids(&["s-1", "s-2"]), None, &all, &HashMap::new())]
    {
        assert_eq!(chosen(&choice), ["acme-5"]);
        assert_eq!(reasons(&choice.failures), ["NameTaken"]);
        assert!(choice.failures[0].message.contains("s-2"));
    }
    // One ID under two names.
    let all = listing(vec![entry("s-1", "old", 1, &[]), entry("s-1", "acme", 5, &[])]);
    let choice = super::all(&all, &[], None);
    assert_eq!((chosen(&choice), reasons(&choice.notices)), (vec!["acme-5"], vec!["AmbiguousId"]));
}

fn purge(id: &str, uid: &str) -> Purge {
    Purge {
        format: crate::store::ledger::FORMAT.into(),
        kind: TargetKind::Site,
        id: id.into(),
        name: "acme".into(),
        uid: uid.into(),
        time: at(6),
        request: "leaving".into(),
        request_uid: "r".into(),
        digest: "d".into(),
        requested_by: "alice".into(),
        approved_by: vec!["bob".into()],
        backup: None,
        site: None,
        external: vec![],
        external_count: None,
        details: Default::default(),
    }
}

#[test]
fn skips_purged_sites() {
    let all = listing(vec![entry("s-1", "acme", 5, &[]), entry("s-2", "bolt", 5, &[])]);
    let choice = super::all(&all, &[purge("s-1", "acme-uid")], None);
    assert_eq!(chosen(&choice), ["bolt-5"]);
    assert_eq!(reasons(&choice.notices), ["PurgedOnPurpose"]);
    let message = &choice.notices[0].message;
    assert!(
        message.contains("s-1") && message.contains("leaving") && message.contains("sites"),
        "{message}"
    );
    // The site was restored and backed up since, with a new UID.
    let mut again = entry("s-1", "acme", 7, &[]);
    again.site.uid = "another".into();
    let all = listing(vec![entry("s-1", "acme", 5, &[]), again]);
    assert_eq!(chosen(&super::all(&all, &[purge("s-1", "acme-uid")], None)), ["acme-7"]);
    // The site was purged again, and its later backups have expired.
    let again = Purge { time: at(9), ..purge("s-1", "another") };
    let all = listing(vec![entry("s-1", "acme", 5, &[])]);
    assert_eq!(chosen(&super::all(&all, &[again], None)), Vec::<String>::new());
    // A purged site is still selected if it is named by ID.
    let all = listing(vec![entry("s-1", "acme", 5, &[])]);
    assert_eq!(chosen(&sites(&ids(&["s-1"]), None, &all, &HashMap::new())), ["acme-5"]);
}

#[test]
fn reports_a_purged_app_that_is_restored_with_its_site() {
    let purged = Purge { kind: TargetKind::App, ..purge("a-1", "app-uid") };
    let notices_at = |time| {
        let all = listing(vec![entry("s-1", "acme", time, &[app("a-1", "shop")])]);
        let choice = super::all(&all, std::slice::from_ref(&purged), None);
        assert_eq!(chosen(&choice), [format!("acme-{time}")]);
        choice.notices
    };
    let notices = notices_at(5);
    assert_eq!(reasons(&notices), ["PurgedOnPurpose"]);
    assert!(notices[0].message.contains("a-1"), "{}", notices[0].message);
    // The App was restored and backed up since.
    assert_eq!(notices_at(7), []);
}

#[test]
fn reports_unreadable_catalogue_entries() {
    let mut all = listing(vec![entry("s-1", "acme", 5, &[])]);
    let location = "sites/s-2/b.json".to_owned();
    all.refused.push(StoreError::Entry { location, damage: Damage::Unsigned });
    let choice = super::all(&all, &[], None);
    assert_eq!(chosen(&choice), ["acme-5"]);
    assert_eq!(reasons(&choice.failures), ["CatalogueEntryRefused"]);
    assert_eq!(choice.failures[0].object.as_deref(), Some("sites/s-2/b.json"));
    // The entry is reported only if an App was not found, because it may hide that App.
    all.entries[0].contents =
        Some(Contents { references: vec![], apps: vec![app("a-1", "shop")], kinds: vec![] });
    let apps = |id: &str| apps(&ids(&[id]), None, &all, &HashMap::new());
    assert_eq!(apps("a-1").failures, []);
    assert_eq!(reasons(&apps("a-2").failures), ["UnknownId", "CatalogueEntryRefused"]);
}

#[test]
fn reports_missing_kinds_with_their_crds() {
    let all = listing(vec![entry("s-1", "acme", 1, &[]), entry("s-2", "bolt", 1, &[])]);
    let mut choice = super::all(&all, &[], None);
    choice.report_missing_kinds(&all, |_, _| true);
    assert_eq!(choice.notices, []);
    choice.report_missing_kinds(&all, |_, kind| kind != "Certificate");
    assert_eq!(reasons(&choice.notices), ["KindMissing"]);
    let notice = &choice.notices[0];
    assert_eq!(notice.object.as_deref(), Some("cert-manager.io/v1 Certificate"));
    assert!(
        notice.message.contains("certificates.cert-manager.io") && notice.message.contains("2 of")
    );
}
