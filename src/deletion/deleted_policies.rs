//! Records in the backup store that a DeletionPolicy was deleted, so that no restore creates it again.

use std::sync::Arc;
use std::time::Duration;

use kube::Api;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Event;
use tokio::sync::Notify;

use crate::cluster::{Context, During, Error, Loop, Result, Shutdown, events, repeat};
use crate::fleet::follow;
use crate::kinds::DeletionPolicy;
use crate::store::{Store, StoredPolicy};

struct DeletedPolicies {
    ctx: Context,
    store: Store,
    deleted: Arc<Notify>,
}

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let deleted = Arc::new(Notify::new());
    let signal = deleted.clone();
    let api = Api::<PartialObjectMeta<DeletionPolicy>>::all(ctx.client.clone());
    follow(None, events(api, None), &down, move |event| {
        if matches!(event, Event::Delete(_)) {
            signal.notify_one();
        }
    });
    repeat(ctx.clone(), DeletedPolicies { ctx, store, deleted }, down).await;
}

impl Loop for DeletedPolicies {
    const NAME: &str = "deleted-policies";
    const MAX_BACKOFF: Duration = Duration::from_secs(30);

    async fn reconcile(&mut self) -> Result<Duration> {
        let failed = |error| Error::other("record the deleted DeletionPolicies", error);
        let api = Api::<DeletionPolicy>::all(self.ctx.client.clone());
        let cluster = Some(self.ctx.cluster_id().await?.to_string());

        // In this order, a new policy does not look deleted.
        let stored = self.store.policies().await.map_err(failed)?.good;
        let live = api.list_metadata(&Default::default()).await.during("list DeletionPolicies")?;
        for policy in stored {
            let exists = live.iter().any(|it| it.metadata.uid.as_ref() == Some(&policy.uid));
            if policy.cluster == cluster && policy.deletion_time.is_none() && !exists {
                let deleted = StoredPolicy { deletion_time: Some(self.ctx.now()), ..policy };
                self.store.record_policy(&deleted).await.map_err(failed)?;
            }
        }
        Ok(Duration::from_secs(600))
    }

    async fn woken(&mut self) {
        self.deleted.notified().await;
    }
}
