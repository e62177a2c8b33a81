//! Checks I1 to I7 at the first DELETE of an entity, each against its own source of truth.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, TimeDelta, Utc};
use reprieve::sandbox::AuditRecord;
use serde_json::{Map, Value, json};

use super::{Delete, FirstDeletes, Log, alerts, before, digest, elements, text, time};

const APPROVAL: &str = "approval.reprieve.dev/";
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";
/// The maximum age of the facts behind a decision. A reconcile can be slow on a busy machine.
const MAX_RECONCILE_TIME: TimeDelta = TimeDelta::seconds(10);
/// Status timestamps are in whole seconds.
const RESOLUTION: TimeDelta = TimeDelta::seconds(1);

impl Log<'_> {
    /// Returns the invariant violations of an entity's first DELETE.
    pub fn first_delete(
        &self,
        at: DateTime<Utc>,
        request: &Value,
        entity: &Value,
        purged: &FirstDeletes,
    ) -> Vec<String> {
        let plan = &request["status"]["plan"];
        let mut violations = vec![];
        let computed = plan_digest(plan);
        if plan["digest"] != computed {
            violations.push(format!(
                "I1: the plan has the digest {}, but the computed digest is {computed}",
                plan["digest"]
            ));
        }
        violations.extend(self.check_quorum(at, request));
        violations.extend(self.check_retention(at, request));
        violations.extend(self.check_alerts(at, request));
        violations.extend(self.check_limits(at, request, entity, purged));
        violations.extend(self.check_backup(at, request, entity));
        violations.extend(self.check_cancellation(at, request));
        violations
    }

    /// Returns the violations of a DELETE that releases a Site or an App from Reprieve.
    pub fn release(&self, delete: &Delete<'_>) -> Vec<String> {
        let at = delete.record.time;
        let covers = |entity: &Value| {
            elements(&entity["apps"]).chain([entity]).any(|it| it["uid"] == delete.uid)
        };
        let request = self.requests.values().filter_map(|of| before(of, at)).find(|live| {
            let plan = &live["status"]["plan"];
            live["status"]["state"] == "Held"
                && plan["head"]["action"] == "Release"
                && plan["digest"] == plan_digest(plan)
                && elements(&plan["entities"]).any(covers)
        });
        match request {
            Some(request) => self.check_quorum(at, request).into_iter().collect(),
            None => vec!["I1: no approved release has planned it".to_owned()],
        }
    }

    /// Returns a policy field as it was approved with the plan, and every live value that it had
    /// while the operator could have made the decision.
    fn policy(&self, at: DateTime<Utc>, request: &Value, pointer: &str) -> (Value, Vec<Value>) {
        let head = &request["status"]["plan"]["head"];
        let field = |policy: &Value| policy.pointer(pointer).cloned().unwrap_or_default();
        let history = self.policies.get(text(&head["policyName"]));
        let history = history.map_or(&[][..], Vec::as_slice);
        let recent =
            history.iter().filter(|(time, _)| *time >= at - MAX_RECONCILE_TIME && *time < at);
        let recent =
            recent.map(|(_, policy)| *policy).chain(before(history, at - MAX_RECONCILE_TIME));
        (field(&head["policy"]), recent.map(|policy| field(&policy["spec"])).collect())
    }

    /// The effective value of a policy field that is a lower bound.
    fn lower_bound(&self, at: DateTime<Utc>, request: &Value, pointer: &str) -> i64 {
        let (planned, recent) = self.policy(at, request, pointer);
        let recent = recent.iter().filter_map(Value::as_i64).min().unwrap_or(0);
        planned.as_i64().unwrap_or(i64::MAX).max(recent)
    }

    /// The effective value of a policy field that is an upper bound.
    fn upper_bound(&self, at: DateTime<Utc>, request: &Value, pointer: &str) -> i64 {
        let (planned, recent) = self.policy(at, request, pointer);
        let recent = recent.iter().filter_map(Value::as_i64).max().unwrap_or(i64::MAX);
        planned.as_i64().unwrap_or(0).min(recent)
    }

    /// The user who created the request.
    fn requester(&self, request: &Value) -> &str {
        let uid = &request["metadata"]["uid"];
        let is_this_request = |r: &&&AuditRecord| {
            r.resource == "deletionrequests" && r.response["metadata"]["uid"] == *uid
        };
        let first = self.writes.iter().filter(is_this_request).min_by_key(|r| r.time);
        first.map_or(SERVICE_ACCOUNT, |r| &r.impersonated.as_ref().unwrap_or(&r.user).name)
    }

    /// The number of approvals that the request needs.
    fn required_approvals(&self, at: DateTime<Utc>, request: &Value) -> usize {
        let overrides = !request["spec"]["override"].is_null();
        let pointer = if overrides { "/quorum/overrideApprovals" } else { "/quorum/approvals" };
        let anonymous = self.requester(request).starts_with(SERVICE_ACCOUNT);
        let approvals = self.lower_bound(at, request, pointer).saturating_add(i64::from(anonymous));
        usize::try_from(approvals).expect("the quorum is not negative")
    }

    /// Returns when each eligible user first approved this digest. Only a user's own writes are
    /// valid.
    fn approvals(&self, request: &Value, digest: &str) -> BTreeMap<&str, DateTime<Utc>> {
        let (name, requester) = (text(&request["metadata"]["name"]), self.requester(request));
        let mut approvals = BTreeMap::new();
        for r in self.writes.iter().filter(|r| r.resource == "deletionrequests" && r.name == name) {
            let user = r.user.name.as_str();
            let annotations = r.request["metadata"]["annotations"].as_object();
            let approves = |(key, value): (&String, &Value)| {
                key.starts_with(APPROVAL) && text(value) == format!("{digest} {user}")
            };
            if r.impersonated.is_none()
                && user != requester
                && !user.starts_with("system:")
                && annotations.into_iter().flatten().any(approves)
            {
                let first = approvals.entry(user).or_insert(r.time);
                *first = r.time.min(*first);
            }
        }
        approvals
    }

    /// I2: enough users have approved the digest.
    fn check_quorum(&self, at: DateTime<Utc>, request: &Value) -> Option<String> {
        let digest = text(&request["status"]["plan"]["digest"]);
        let mut approvers = self.approvals(request, digest);
        approvers.retain(|_, time| *time < at);
        let required = self.required_approvals(at, request);
        (approvers.len() < required).then(|| {
            format!(
                "I2: {digest} was approved by {:?}, but needs {required} approvals",
                approvers.keys()
            )
        })
    }

    /// I3: the retention window has passed since the last entity was held and the quorum was first
    /// reached. A guard change requires new approvals, but does not restart the window.
    fn check_retention(&self, at: DateTime<Utc>, request: &Value) -> Option<String> {
        let (uid, plan) = (text(&request["metadata"]["uid"]), &request["status"]["plan"]);
        let required = self.required_approvals(at, request);
        let digests = self.requests[uid].iter().map(|(_, r)| text(&r["status"]["plan"]["digest"]));
        let digests: BTreeSet<&str> = digests.collect();
        let quorum = digests.into_iter().filter_map(|digest| {
            let mut times: Vec<_> = self.approvals(request, digest).into_values().collect();
            times.sort();
            times.get(required.checked_sub(1)?).copied()
        });
        let marked: Option<Vec<_>> =
            elements(&plan["entities"]).map(|entity| self.held_since(at, uid, entity)).collect();
        let start = marked.and_then(|all| Some(all.into_iter().max()?.max(quorum.min()?)));
        let window = plan["head"]["retentionSeconds"].as_i64().unwrap_or(i64::MAX);
        let window = window.max(self.lower_bound(at, request, "/retention/minimumSeconds"));
        let passed = start.map(|start| at - start + RESOLUTION);
        let enough = passed.is_some_and(|passed| passed.num_seconds() >= window);
        (!enough).then(|| {
            format!(
                "I3: deleted at {at}, but the retention window of {window} s started at {start:?}"
            )
        })
    }

    /// Returns when this request set the entity's `status.deletion`, if it is still set.
    fn held_since(
        &self,
        at: DateTime<Utc>,
        request: &str,
        entity: &Value,
    ) -> Option<DateTime<Utc>> {
        let mut since = None;
        let is_entity_status = |r: &&&AuditRecord| {
            r.subresource == "status"
                && r.request["metadata"]["uid"] == entity["uid"]
                && r.time < at
        };
        for r in self.writes.iter().filter(is_entity_status) {
            match r.request["status"].get("deletion") {
                Some(mark) if text(&mark["requestUid"]) == request => {
                    since.get_or_insert(r.time);
                }
                Some(Value::Null) => since = None,
                _ => {}
            }
        }
        since
    }

    /// I4: the policy's Alertmanager was healthy, and no unexpected alert was firing. A Production
    /// policy must name an Alertmanager.
    fn check_alerts(&self, at: DateTime<Utc>, request: &Value) -> Option<String> {
        let (planned, recent) = self.policy(at, request, "");
        let recent = if recent.is_empty() { vec![planned.clone()] } else { recent };
        let violation = |policy: &Value| {
            let alerts = &policy["alerts"];
            if alerts.is_null() {
                let production = policy["environment"] != "Development";
                return production.then(|| "the Production policy has no Alertmanager".to_owned());
            }
            alerts::violation(self.alert_responses, at, alerts, request)
        };
        let now: Option<Vec<String>> = recent.iter().map(violation).collect();
        let problem = violation(&planned).or(now.and_then(|mut problem| problem.pop()))?;
        Some(format!("I4: at {at}: {problem}"))
    }

    /// I5: neither the limit of the request nor the rolling limit is exceeded.
    fn check_limits(
        &self,
        at: DateTime<Utc>,
        request: &Value,
        entity: &Value,
        purged: &FirstDeletes,
    ) -> Vec<String> {
        let plan = &request["status"]["plan"];
        let count = elements(&plan["entities"]).count();
        let limit = plan["head"]["maxEntities"].as_i64().unwrap_or(0);
        let limit = limit.min(self.upper_bound(at, request, "/blastRadius/hardMaxEntities"));
        let mut violations = vec![];
        if i64::try_from(count).is_ok_and(|count| count > limit) {
            violations
                .push(format!("I5: the request has {count} entities, but the limit is {limit}"));
        }
        let seconds = self.lower_bound(at, request, "/blastRadius/rolling/windowSeconds");
        let kind = text(&entity["kind"]);
        let since = at - TimeDelta::seconds(seconds);
        let recent = purged.values().filter(|(time, of)| *time > since && of == kind).count() + 1;
        let limit = self.upper_bound(at, request, "/blastRadius/rolling/maxEntities");
        if i64::try_from(recent).is_ok_and(|recent| recent > limit) {
            violations.push(format!(
                "I5: {recent} entities were purged within {seconds} s, but the limit is {limit}"
            ));
        }
        violations
    }

    /// I7: the request was not cancelled, except during the reconcile that sent the DELETE.
    fn check_cancellation(&self, at: DateTime<Utc>, request: &Value) -> Option<String> {
        let cancel = self.writes.iter().find(|r| {
            r.resource == "deletionrequests"
                && r.response["metadata"]["uid"] == request["metadata"]["uid"]
                && r.time < at - MAX_RECONCILE_TIME
                && (r.is_delete() || r.request["spec"]["cancel"] == true)
        })?;
        Some(format!(
            "I7: deleted at {at}, but cancelled by {} at {}",
            cancel.user.name, cancel.time
        ))
    }

    /// I6: the store has an intact archive of this Site (by UID) for this request. The archive was
    /// read back before the DELETE and is kept long enough.
    fn check_backup(&self, at: DateTime<Utc>, request: &Value, entity: &Value) -> Option<String> {
        let site = if entity["kind"] == "Site" { entity } else { &entity["site"] };
        let keep = TimeDelta::seconds(self.lower_bound(at, request, "/backup/keepSeconds"));
        let mut problem = "no Backup exists".to_owned();
        for (name, history) in &self.backups {
            let Some(backup) = before(history, at) else { continue };
            let label = &backup["metadata"]["labels"]["reprieve.dev/request-uid"];
            if *label != request["metadata"]["uid"]
                || backup["spec"]["siteRef"]["uid"] != site["uid"]
            {
                continue;
            }
            // The catalogue has the initial `keepUntilTime`, and the Backup has later extensions.
            let until = time(&backup["spec"]["keepUntilTime"]);
            if until.is_none_or(|until| until < at + keep) {
                problem = format!(
                    "{name} is kept until {until:?}, which is less than {keep} after the DELETE"
                );
                continue;
            }
            // A Backup that has expired since then has no archive to check.
            let is_later_delete = |r: &&AuditRecord| {
                r.resource == "backups" && r.is_delete() && r.name == *name && r.time > at
            };
            if self.writes.iter().any(is_later_delete) {
                return None;
            }
            let archives = self
                .archives
                .iter()
                .filter(|a| a.entry["backup"] == **name && a.entry["site"]["uid"] == site["uid"]);
            for archive in archives {
                let until = archive.kept_until();
                let result = if archive.catalogued_at >= at {
                    Err(format!("it was not read back until {}", archive.catalogued_at))
                } else if until.is_none_or(|until| until <= at) {
                    Err(format!("the catalogue keeps it only until {until:?}"))
                } else {
                    archive.check()
                };
                match result {
                    Ok(()) => return None,
                    Err(error) => problem = format!("{name}: {error}"),
                }
            }
        }
        Some(format!("I6: no valid backup at {at}: {problem}"))
    }
}

/// Computes the digest of a plan, as `docs/reference/digest.md` specifies it.
pub fn plan_digest(plan: &Value) -> String {
    const COVERED: [&str; 7] = ["kind", "id", "name", "uid", "tenant", "namespaces", "apps"];
    let leaf = |entity: &Value| {
        let app_fields: &[&str] = if entity["kind"] == "App" { &["site", "applied"] } else { &[] };
        let fields = COVERED.iter().chain(app_fields).map(|key| {
            let absent = if ["namespaces", "apps"].contains(key) { json!([]) } else { Value::Null };
            ((*key).to_owned(), entity.get(key).cloned().unwrap_or(absent))
        });
        digest(&Value::Object(fields.collect::<Map<_, _>>()).to_string())
    };
    let mut leaves: Vec<String> = elements(&plan["entities"]).map(leaf).collect();
    leaves.sort();
    let lines = [digest(&plan["head"].to_string())].into_iter().chain(leaves);
    digest(&lines.map(|line| line + "\n").collect::<String>())
}
