//! Checks, without a mover, that the data of a catalogue entry is still in the store. It finds missing
//! keys and files. Only a mover's check finds a changed byte, and then marks the generation.

use std::collections::BTreeMap;

use super::generation::{Mark, Repository};
use crate::store::backend::Store;
use crate::store::catalogue::data::CataloguedData;
use crate::store::error::StoreError;

impl Store {
    /// Returns why some of this data cannot be restored.
    pub async fn data_damage(
        &self,
        site_id: &str,
        data: &[CataloguedData],
    ) -> Result<Option<String>, StoreError> {
        if data.is_empty() {
            return Ok(None);
        }
        let (generations, mut sizes) = (self.generations(Some(site_id)).await?, BTreeMap::new());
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
                match self.data_key(&repository).await {
                    Ok(Some(_)) => {}
                    Ok(None) => {
                        return found(format!("its key {} is missing", repository.key_location()));
                    }
                    Err(error) if error.is_transient() => return Err(error),
                    Err(error) => return found(error.to_string()),
                }
                sizes.insert(repository.clone(), self.repository_size(&repository).await?);
            }
            let size = sizes[&repository];
            if size.files < stored.repository.files
                || size.bytes < stored.repository.bytes
                || !self.has_restic_snapshot(&repository, &stored.content.id).await?
            {
                return found(format!("files are missing from {directory}"));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt as _;
    use object_store::path::Path;

    use crate::store::fixtures::{memory, site, stored_data};

    #[tokio::test]
    async fn finds_each_missing_file_and_a_mark() {
        for (file, content, fact) in [
            ("keys/site-1/g1.json", None, "g1.json is missing"),
            ("keys/site-1/g1.json", Some("{}"), "g1.json"),
            ("keys/site-1/g1.damaged", Some("{}"), "has found damage"),
            ("data/site-1/g1/data/pack", None, "files are missing"),
            ("data/site-1/g1/data/pack", Some("cut"), "files are missing"),
            ("data/site-1/g1/snapshots/s1", None, "files are missing"),
        ] {
            let store = memory();
            let (data, path) = ([stored_data(&store).await], Path::from(file));
            assert_eq!(store.data_damage(&site().id, &data).await.unwrap(), None);
            match content {
                Some(text) => drop(store.objects.put(&path, text.into()).await.unwrap()),
                None => store.objects.delete(&path).await.unwrap(),
            }
            let found = store.data_damage(&site().id, &data).await.unwrap().unwrap_or_default();
            assert!(found.contains("PVC acme/data") && found.contains(fact), "{file}: {found}");
        }
    }
}
