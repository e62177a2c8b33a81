//! Gives each replicated database that a restore creates the primary that fits its volumes. With
//! another one, its operator would rewind the volume that has the newest rows.

pub(crate) mod decide;

use std::collections::{BTreeMap, HashMap};

use self::decide::{Disk, LastPrimary, last_primary, replicas_to_rebuild};
use super::attempt::{Interrupted, Seen};
use super::context::RestoreContext;
use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rebuild_advice;
use crate::journal::archives::Archives;
use crate::journal::facts::Entries;
use crate::journal::read::{Journal, Query, STALLED};
use crate::kinds::{ClaimResult, Reason, RestoreFailure, names};
use crate::restore::archive::Plan;
use crate::restore::archive::databases::Database;
use crate::restore::job::Job;
use crate::restore::objects::volumes::wanted;
use crate::restore::undo::databases::is_evidence;
use crate::restore::volume::decide::predict;

#[derive(Default)]
pub struct Primaries {
    pub by_owner: BTreeMap<ObjectKey, String>,
    pub notices: Vec<RestoreFailure>,
}

impl RestoreContext {
    /// Fails if the primary of a database cannot be established. It writes nothing.
    pub async fn choose_primaries(
        &self,
        job: &Job,
        plan: &Plan,
        seen: Option<&HashMap<ObjectKey, Seen>>,
    ) -> Result<Primaries, Interrupted> {
        let mut chosen = Primaries::default();
        // Without a backup, an undo has only the last status and the last volumes.
        if !self.rules.has_backup() && job.earlier.is_empty() {
            return Ok(chosen);
        }

        for (key, database) in &plan.index.databases {
            let runs = seen.and_then(|seen| seen.get(key)).is_some_and(|it| !it.live.unfinished);
            if runs || plan.item(key).is_none() {
                continue;
            }
            let Some(disks) = self.disks_of(job, plan, database).await? else { continue };

            let mut primary = database.roles.primary.clone();
            let mut journal = Entries::default();
            if disks.iter().any(|disk| disk.is_newer) {
                journal = self.deletions_since_backup(job, plan).await?;
                let later =
                    journal.versions.iter().filter(|it| it.key == *key).flat_map(|it| &it.roles);
                let has_no_replica = later.chain([&database.roles]).all(|roles| {
                    roles.instances.iter().all(|instance| Some(instance) == primary.as_ref())
                });
                let is_stalled = journal.gaps.iter().any(|gap| gap.fault == Fault::StalledWriter);
                if is_stalled && !has_no_replica && self.store.check_writable().is_ok() {
                    let why = format!("cannot choose the primary of {key}, because {STALLED}");
                    return Err(Interrupted::Waiting(Reason::StoreUnavailable, why));
                }

                let may_guess = has_no_replica || self.accept_data_loss;
                match last_primary(key, &disks, &journal) {
                    Ok(LastPrimary { instance, doubt: Some(gap) }) if !may_guess => {
                        let Gap { from, to, cause, .. } = gap;
                        let why = format!(
                            "its last known primary {instance} may have had a successor between \
                             {from} and {to}, because {cause}"
                        );
                        return Err(Self::refusal(plan, key, &why, "is still that one"));
                    }
                    Ok(last) => primary = Some(last.instance),
                    Err(_) if may_guess => {}
                    Err(why) => {
                        let condition = "has not changed since the backup";
                        return Err(Self::refusal(plan, key, &why, condition));
                    }
                }
            }

            let Some(primary) = primary else { continue };
            let advice =
                rebuild_advice(key, &replicas_to_rebuild(&primary, &disks, &journal.versions));
            chosen
                .notices
                .extend(advice.map(|why| plan.notice(key, Reason::ReplicasMayDiverge, why)));
            chosen.by_owner.insert(key.clone(), primary);
        }
        Ok(chosen)
    }

    async fn deletions_since_backup(&self, job: &Job, plan: &Plan) -> Result<Entries, Interrupted> {
        let policy = self.live(job).await?.map(|site| site.spec.policy_ref.name);
        let policy = policy.as_deref().unwrap_or(names::DEFAULT_POLICY);
        let query = Query::deletions(plan.index.time.unwrap_or(self.created));

        let read = async {
            let journal =
                Journal::open_settled(&self.cluster, &self.store, &job.site, policy).await?;
            journal.read(&mut Archives::default(), query, is_evidence).await
        };
        read.await.map_err(|error| Interrupted::unreadable(job, &error))
    }

    fn refusal(plan: &Plan, key: &ObjectKey, why: &str, condition: &str) -> Interrupted {
        let why = format!(
            "{key} has volumes that are newer than the backup, and {why}. The wrong \
             primary would overwrite the newest rows. For the data of the backup, restore the Site \
             with --from=snapshot or --from=store. If you know that the primary {condition}, \
             add --accept-data-loss"
        );
        Interrupted::Failed(vec![plan.notice(key, Reason::PrimaryUnknown, why)])
    }

    /// Asks the volume decision what each PVC gets. Returns `None` if one of them cannot be
    /// restored, which its creation reports.
    async fn disks_of(
        &self,
        job: &Job,
        plan: &Plan,
        database: &Database,
    ) -> Result<Option<Vec<Disk>>, Interrupted> {
        let provider = self.provider(job);
        let mut disks = vec![];
        for claim in database
            .claims
            .iter()
            .filter(|claim| plan.index.items[&claim.key].data_name().is_some())
        {
            let live = self.read_claim(&claim.key.claim_name()).await?;
            if live.iter().any(|live| live["metadata"]["deletionTimestamp"].is_string()) {
                let why = format!("{} is still being deleted", claim.key);
                return Err(Interrupted::Waiting(Reason::StillTerminating, why));
            }

            let facts =
                provider.observe(wanted(plan, &claim.key), live.as_ref(), &claim.manifest).await?;
            let recorded = live.as_ref().and_then(ClaimResult::recorded_on);
            let result = match (recorded, predict(&facts)) {
                (Some((restore, result)), _) if restore == self.uid => result,
                (_, Ok(chosen)) => chosen.result,
                (_, Err(_)) => return Ok(None),
            };

            let bound = facts.live.as_ref().and_then(|live| live.volume_name.clone());
            let mut volumes = facts.volume.iter().chain(&facts.cluster.others);
            let released =
                volumes.find(|it| live.is_none() && Some(&it.name) == result.volume.as_ref());
            disks.push(Disk {
                claim: claim.key.clone(),
                instance: claim.instance.clone(),
                source: result.source,
                // The final backup of a deletion has the last status.
                is_newer: result.newer && !facts.backup.is_final,
                last_claim_uid: released.and_then(|volume| volume.claim_uid.clone()),
                volume: bound.or(result.volume),
            });
        }
        Ok(Some(disks))
    }
}
