//! Tries the creations of a plan against admission, and compares what it keeps. A run learns the same from
//! its real writes. This only refuses steps and adds notes.

use std::collections::HashSet;

use serde_json::json;

use crate::cluster::describe;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Reason;
use crate::restore::action::Action;
use crate::restore::action::decide::is_deleting;
use crate::restore::action::facts::Place;
use crate::restore::action::rules::Sites;
use crate::restore::archive::DesiredObject;
use crate::restore::objects::diff::without_rejected_address;
use crate::restore::objects::{WriteError, is_default_object};
use crate::restore::plan::live::Live;
use crate::restore::plan::objects::Compared;
use crate::restore::plan::planner::Planner;
use crate::restore::plan::reads::Answer;
use crate::restore::plan::value::{SitePlan, State, Step};
use crate::restore::site::create::conflicts;
use crate::restore::site::{results, volumes};
use crate::restore::verdict::{Verdict, verdict};
use crate::restore::volume::facts::Stop;

pub struct Rehearsal<'a> {
    pub reads: &'a Live<'a>,
    pub planner: Planner<'a>,
    /// False for a Site that lacks nothing.
    pub would_run: bool,
}

fn refusal(reason: Reason, why: String) -> Step {
    Step::new(Action::Refuse(reason, why), State::Unread)
}

impl Rehearsal<'_> {
    pub async fn run(self, planned: &mut SitePlan) -> Answer<()> {
        let Live { context, writer, job, plan, .. } = *self.reads;
        self.check_claims(planned).await?;

        // The namespaces and objects that a run would have created by now.
        let mut created = HashSet::new();
        let mut entries = context.open(job, plan).await?;
        while let Some(entry) = entries.next().await? {
            let key = entry.key.clone();
            let (Some(item), Some(step)) = (plan.archived(&key), planned.steps.get_mut(&key))
            else {
                continue;
            };
            let desired = DesiredObject::new(item, entry, &plan.name);
            let is_created =
                step.action == Action::Create && !self.planner.observed.seen.contains_key(&key);
            let is_kept = matches!(step.action, Action::Keep(..) | Action::Nothing)
                && matches!(step.state, State::Unread | State::Existing(_));

            match writer.kind(&item.api_version, &key) {
                Ok(kind) if is_created => self.create(kind, &desired, step, &created).await?,
                Ok(kind) if is_kept => Box::pin(self.keep(kind, &desired, step)).await?,
                Err(WriteError::Failed(reason, why) | WriteError::Retry(reason, why))
                    if is_created =>
                {
                    step.action = Action::Refuse(reason, why);
                }
                _ => {}
            }
            if step.action == Action::Create {
                created.insert(key);
            }
        }
        Ok(())
    }

    /// Refuses the existing PVCs for which a run would fail, and lists the data of the others.
    async fn check_claims(&self, planned: &mut SitePlan) -> Answer<()> {
        let Live { context, writer, job, plan, .. } = *self.reads;
        let observed = self.planner.observed;
        let stays = |key: &&ObjectKey| {
            key.is_pvc()
                && !observed.swap.claims.contains_key(key)
                && !observed.terminating.iter().any(|it| key.home() == Some(it))
        };
        let claims = Vec::from_iter(observed.seen.keys().filter(stays));
        if claims.is_empty() {
            return Ok(());
        }

        let problems = match verdict(&context.results(job, plan).await?.1) {
            Verdict::Failed(all) if self.would_run => all,
            _ => vec![],
        };
        for key in claims {
            let name = key.claim_name();
            let Some(live) = context.read_claim(&name).await? else { continue };
            let refused = match volumes::check(writer, plan, key, &live).await {
                Err(Stop::Failed(reason, why)) => Some(refusal(reason, why)),
                Err(wait) => return Err(wait.into()),
                Ok(_) => {
                    planned.volumes.push(results::existing(context, job, name.clone(), &live));
                    let report = context
                        .disk_report(job, &name, live["spec"]["volumeName"].as_str())
                        .await?;
                    let problem = problems.iter().find(|it| it.claim == name);
                    let problem = problem.map(|it| refusal(it.reason, it.message.clone()));
                    report.map(|why| refusal(Reason::DiskMissing, why)).or(problem)
                }
            };
            planned.steps.extend(refused.map(|it| (key.clone(), it)));
        }
        Ok(())
    }

    async fn keep(&self, kind: &Kind, desired: &DesiredObject<'_>, step: &mut Step) -> Answer<()> {
        let Live { context, writer, plan, .. } = *self.reads;
        let key = desired.key();
        let Some(Compared { step: compared, live, .. }) =
            self.planner.compare(&desired.entry, None).await?
        else {
            return Ok(());
        };

        // Volumes have their own verdict.
        let is_lost = plan.place(key) == Place::Lost && key.namespace.is_some() && !key.is_pvc();
        let fields = compared.note;
        step.action = match compared.action {
            _ if is_lost && conflicts(context, writer, kind, desired).await => {
                Action::Refuse(Reason::Conflict, format!("exists and differs in {fields}"))
            }
            Action::Keep(..) if is_lost && is_default_object(&live) => {
                step.note = "replaces the default".to_owned();
                Action::Create
            }
            Action::Keep(reason, why) if !is_deleting(&live) => {
                Action::Keep(reason, format!("{why} in {fields}"))
            }
            Action::Nothing => Action::Nothing,
            _ => return Ok(()),
        };
        Ok(())
    }

    async fn create(
        &self,
        kind: &Kind,
        desired: &DesiredObject<'_>,
        step: &mut Step,
        created: &HashSet<ObjectKey>,
    ) -> Answer<()> {
        let Live { context, writer, plan, .. } = *self.reads;
        let key = desired.key();
        let namespace = key.namespace.as_deref();
        if let Ok(Some((reason, why))) = writer.leaves_out(kind, desired).await {
            step.action = Action::Keep(reason, why.to_owned());
            return Ok(());
        }

        let mut notes = Vec::from_iter((!step.note.is_empty()).then_some(step.note.as_str()));

        if namespace
            .is_some_and(|name| created.contains(&ObjectKey::new("", "Namespace", None, name)))
        {
            // It would be said about each object of a fleet.
            if context.rules.sites == Sites::Named {
                notes.push(
                    "not checked against admission, because its namespace does not exist yet",
                );
            }
        // The preparation has checked the Site.
        } else if *key != plan.index.site_key {
            let mut body = desired.body(&context.restore);
            body["apiVersion"] = json!(kind.resource.api_version);
            while let Err(error) = writer.dry_run_create(kind, namespace, &body).await {
                let kube::Error::Api(status) = &error else { return Err(error.into()) };
                if let Some(without) =
                    without_rejected_address(&body, status).filter(|_| key.is("", "Service"))
                {
                    notes.push("gets a new address");
                    body = without;
                } else if needs_created(key, &status.message, created) {
                    notes.push(
                        "not checked against admission, because it needs another restored object",
                    );
                    break;
                } else {
                    step.action = Action::Refuse(Reason::CreateFailed, describe(&error));
                    return Ok(());
                }
            }
        }
        step.note = notes.join("; ");
        Ok(())
    }
}

/// Whether the API server's refusal names a missing object that a run would have created by now.
fn needs_created(key: &ObjectKey, refusal: &str, created: &HashSet<ObjectKey>) -> bool {
    let mut earlier = created.iter().filter(|it| it.namespace == key.namespace);
    refusal.contains("not found") && earlier.any(|it| refusal.contains(&format!("{:?}", it.name)))
}
