//! Checks, without a mover, that the data of a catalogue entry is still in the store. It finds missing
//! keys and files. Only a mover's check finds a changed byte, and then marks the generation.

use std::collections::BTreeMap;

use crate::store::{CataloguedData, Mark, Repository, Store, StoreError};

/// Returns why some of this data cannot be restored.
pub async fn damage(
    store: &Store,
    site_id: &str,
    data: &[CataloguedData],
) -> Result<Option<String>, StoreError> {
    if data.is_empty() {
        return Ok(None);
    }
    let (generations, mut sizes) = (store.generations(Some(site_id)).await?, BTreeMap::new());
    for stored in data {
        let repository = Repository::new(site_id, &stored.generation);
        let kind = if stored.volume.is_some() { "PVC" } else { "dump" };
        let found =
            |why: String| Ok(Some(format!("{kind} {}: {why}; take a new backup", stored.name)));
        let directory = repository.directory();
        if generations
            .iter()
            .any(|it| it.repository == repository && it.marks.contains(&Mark::Damaged))
        {
            return found(format!("a check has found damage in {directory}"));
        }
        if !sizes.contains_key(&repository) {
            match store.data_key(&repository).await {
                Ok(Some(_)) => {}
                Ok(None) => {
                    return found(format!("its key {} is missing", repository.key_location()));
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => return found(error.to_string()),
            }
            sizes.insert(repository.clone(), store.repository_size(&repository).await?);
        }
        let size = sizes[&repository];
        if size.files < stored.repository.files
            || size.bytes < stored.repository.bytes
            || !store.has_restic_snapshot(&repository, &stored.content.id).await?
        {
            return found(format!("files are missing from {directory}"));
        }
    }
    Ok(None)
}
