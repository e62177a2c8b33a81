//! Reads the archive that a purge depends on, the way a restore would. The result is never cached.

use std::time::Duration;

use kube::ResourceExt;

use super::backup_diff::with_cancellation;
use super::memory::Memory;
use crate::cluster::{Context, chain, request_verification};
use crate::deletion::facts::backup::{backup_of, record_of};
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::{ArchiveState, Facts};
use crate::kinds::{EntityPhase, PlanBackup, PlanEntity, TargetKind};
use crate::store::{Expected, Identity, Store, StoreError};

/// Reads the archive of the entity that is purged next, and records the result in the facts of its
/// Site.
pub(super) async fn check(
    ctx: &Context,
    store: &Store,
    memory: &Memory,
    facts: &mut Facts,
    entity: &PlanEntity,
) {
    let Some(live) = facts.live(entity) else { return };
    let Some(backup) = to_check(memory, live, entity) else { return };
    let site = live.site();
    let name = site.site.name_any();
    let identity = Identity { name: name.clone(), uid: site.uid(), id: site.site.spec.id.clone() };
    let reading = async { Ok(read(store, identity, &backup).await) };
    let state = with_cancellation(ctx, &memory.sources, facts, reading).await;
    if matches!(state, Ok(ArchiveState::Damaged(_))) {
        request_verification(&ctx.client, &backup.name).await;
    }
    if let Some(site) = facts.sites.get_mut(&name) {
        site.archive = state.unwrap_or_else(|error| ArchiveState::Unavailable(chain(&error)));
    }
}

/// The backup to read, if this reconcile can lead to the first DELETE.
fn to_check(memory: &Memory, live: LiveEntity<'_>, entity: &PlanEntity) -> Option<PlanBackup> {
    if live.has_started(entity) {
        // A namespace that is missing or terminating does not prove that the operator deleted it.
        let sent = memory.deleted.get(&entity.uid, Duration::MAX).is_some();
        let needed = !sent && entity.phase == EntityPhase::Purging && live.has_data();
        return entity.backup.clone().filter(|_| needed);
    }
    // A Site's archive is not read during the pause before its wave, which can last a day. An App's
    // comparison reads the archive anyway, and relies on this check to report damage.
    let needed = entity.wave.is_some() || entity.kind == TargetKind::App;
    backup_of(live.site()).and_then(record_of).filter(|_| needed)
}

async fn read(store: &Store, site: Identity, backup: &PlanBackup) -> ArchiveState {
    match read_to_end(store, site, backup).await {
        Ok(None) => ArchiveState::Readable,
        Ok(Some(mismatch)) => ArchiveState::Damaged(mismatch),
        Err(error) if error.is_transient() => ArchiveState::Unavailable(error.to_string()),
        Err(error) => ArchiveState::Damaged(error.to_string()),
    }
}

/// Reads the archive, the one it refers to, and its catalogue entry. Returns what else a restore
/// would miss.
async fn read_to_end(
    store: &Store,
    site: Identity,
    backup: &PlanBackup,
) -> Result<Option<String>, StoreError> {
    let PlanBackup { name, location, digest, objects, .. } = backup;
    let expected = Expected { site, digest: Some(digest.clone()) };
    let mut reader = store.read_backup(location, expected, name).await?;
    while reader.next_raw().await?.is_some() {}
    let found = reader.into_manifest()?.count;
    if *objects > 0 && objects.unsigned_abs() != found {
        return Ok(Some(format!(
            "the archive {location} has {found} objects instead of {objects}"
        )));
    }
    match store.entry_of(location).await? {
        Some(entry) => store.data_damage(&entry.site.id, &entry.data).await,
        None => Ok(Some(format!("the archive {location} has no catalogue entry"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deletion::tests::fixtures::{Gated, terminate};
    use crate::store::Repository;
    use crate::store::fixtures::{self, LOCATION};

    /// Writes an archive of three objects, without its catalogue entry.
    async fn stored(store: &Store) -> (PlanBackup, crate::store::CatalogueEntry) {
        let entry = fixtures::listed(&fixtures::written(store, 3).await);
        let backup = PlanBackup {
            name: "b".into(),
            location: LOCATION.into(),
            digest: entry.digest.clone(),
            objects: 3,
            keep_until_time: None,
        };
        (backup, entry)
    }

    async fn is_damaged(store: &Store, backup: &PlanBackup) -> bool {
        matches!(read(store, fixtures::site(), backup).await, ArchiveState::Damaged(_))
    }

    #[tokio::test]
    async fn only_an_archive_that_a_restore_can_use_is_readable() {
        let store = fixtures::memory();
        let (backup, entry) = stored(&store).await;
        assert!(is_damaged(&store, &backup).await, "no catalogue entry");
        store.add_to_catalogue(&entry).await.unwrap();
        assert_eq!(read(&store, fixtures::site(), &backup).await, ArchiveState::Readable);

        for other in [
            PlanBackup { location: "sites/site-1/gone.jsonl.zst".into(), ..backup.clone() },
            PlanBackup { name: "another".into(), ..backup.clone() },
            PlanBackup { digest: "sha256:other".into(), ..backup.clone() },
            PlanBackup { objects: 4, ..backup.clone() },
        ] {
            assert!(is_damaged(&store, &other).await, "{other:?}");
        }
        let signing = fixtures::signed_by("signing", &store);
        assert!(is_damaged(&signing, &backup).await, "unsigned");

        let mut bytes = fixtures::raw(&store).await;
        bytes.truncate(bytes.len() - 5);
        fixtures::put(&store, bytes).await;
        assert!(is_damaged(&store, &backup).await, "truncated");

        let state = read(&fixtures::unmounted(), fixtures::site(), &backup).await;
        assert!(matches!(state, ArchiveState::Unavailable(_)), "{state:?}");
    }

    #[tokio::test]
    async fn a_backup_whose_volume_data_is_gone_is_damaged() {
        let store = fixtures::memory();
        let (backup, mut entry) = stored(&store).await;
        entry.data = vec![fixtures::stored_data(&store).await];
        store.add_to_catalogue(&entry).await.unwrap();
        assert!(!is_damaged(&store, &backup).await);
        store.delete_generation(&Repository::new(&entry.site.id, "g1")).await.unwrap();
        assert!(is_damaged(&store, &backup).await);
    }

    #[test]
    fn a_delete_by_another_actor_does_not_skip_the_check() {
        let mut gated = Gated::new(&["a"]);
        terminate(&mut gated.live("a").apps[0].metadata);
        let mut entity = gated.plan.entities[0].clone();
        let live = gated.facts.live(&entity).unwrap();
        entity.phase = EntityPhase::Purging;
        entity.backup = backup_of(live.site()).and_then(record_of);
        let memory = Memory::default();
        assert!(live.has_started(&entity));
        assert_eq!(to_check(&memory, live, &entity).map(|backup| backup.name), Some("a-1".into()));
        memory.record_delete(&entity.uid);
        assert_eq!(to_check(&memory, live, &entity), None);
    }
}
