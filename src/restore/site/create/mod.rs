//! Creates the objects of one site in dependency order while streaming its archive. Both the number
//! and the size of the objects in memory are bounded.
//!
//! The object pass creates the objects. The owner pass then adds the owner references and
//! `managedFields` that had to wait for other objects. Both send their writes through a `Pool`, which
//! hands each outcome to `Results`. The policy decides what an outcome means for the site.

mod follow_up;
pub mod inputs;
mod object_pass;
mod owner_pass;
mod policy;
mod pool;
mod results;
mod write;

use std::sync::atomic::AtomicI64;

use inputs::Inputs;
use results::Results;

use super::attempt::{Created, Interrupted};
use super::context::RestoreContext;
use crate::cluster::objects::discovery::Kind;
use crate::restore::archive::DesiredObject;
use crate::restore::objects::ObjectWriter;

/// Creates the objects that the plan has found missing, and counts the objects that exist in `done`.
///
/// A site continues without objects that the cluster rejects. If `wait_expired` is set, it also continues
/// without objects that it has been waiting to create.
pub async fn create(
    inputs: Inputs<'_>,
    done: &AtomicI64,
    wait_expired: bool,
) -> Result<Created, Interrupted> {
    let Inputs { context, job, plan, seen, .. } = inputs;
    let mut results = Results::new(inputs, done, wait_expired);
    let primaries = Box::pin(context.choose_primaries(job, plan, seen)).await?;
    results.created.primaries = primaries.by_owner;
    results.add_notices(primaries.notices);
    object_pass::run(inputs, &mut results).await?;
    owner_pass::run(inputs, &mut results).await?;
    let mut created = results.finish()?;
    let late = follow_up::briefly_without_status(inputs, &created);
    created.notices.extend(follow_up::missing_references(inputs).await?.into_iter().chain(late));
    Ok(created)
}

/// Whether [`create`] would fail for an object that exists in a lost namespace.
pub async fn conflicts(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    kind: &Kind,
    desired: &DesiredObject<'_>,
) -> bool {
    let policy = policy::Policy {
        on_conflict: context.rules.on_conflict,
        site: desired.site,
        is_site: true,
        listed: true,
        wait_expired: false,
        halted: false,
    };
    let compared = writer.compare_existing(kind, desired).await;
    matches!(
        policy.decide(desired.key(), desired.item.id.as_deref(), compared),
        policy::Verdict::Conflict(_)
    )
}
