//! Writes the objects that are deleted or overwritten inside Sites to the backup store.
//!
//! A watch position is saved only once everything before it is in the store or in a gap.

mod changes;
pub(crate) mod flush;
mod kinds;
pub mod metrics;
mod queue;
mod recorder;
pub(crate) mod saved;
mod watch;
mod writer;

use std::sync::Arc;

use self::changes::{ChangeFlusher, Reader};
use self::flush::Flusher;
use self::kinds::Watches;
use self::recorder::Recorder;
use self::saved::Saver;
use crate::breaker::Suspects;
use crate::cluster::{Context, Shutdown, repeat};
use crate::fleet::Fleet;
use crate::fleet::inventory::Inventories;
use crate::store::Store;

pub async fn run(
    ctx: Context,
    store: Store,
    fleet: Fleet,
    inventories: Inventories,
    suspects: Arc<Suspects>,
    down: Shutdown,
) {
    let recorder = Arc::new(Recorder {
        ctx: ctx.clone(),
        fleet,
        inventories,
        suspects,
        coverage: Default::default(),
        queue: Default::default(),
        changes: Default::default(),
        series: Default::default(),
        initial: Default::default(),
        to_save: Default::default(),
    });
    let saver = Saver { client: ctx.client.clone(), to_save: recorder.to_save.subscribe() };

    tokio::join!(
        repeat(ctx.clone(), saver, down.clone()),
        repeat(ctx.clone(), Reader::new(recorder.clone()), down.clone()),
        repeat(ctx.clone(), ChangeFlusher::new(recorder.clone(), store.clone()), down.clone()),
        repeat(ctx.clone(), Flusher::new(recorder.clone(), store), down.clone()),
        repeat(ctx, Watches::new(recorder, &down), down.clone()),
    );
}
