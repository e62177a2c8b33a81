//! Tests which notifications each audience receives, and what they contain.

use std::sync::Arc;

use super::*;
use crate::notify::facts::SiteRow;
use crate::notify::fixtures::parsed;
use crate::notify::text::builtin::example;
use crate::notify::text::text;

fn at(minute: i64) -> Time {
    chrono::DateTime::from_timestamp(1_766_000_000 + minute * 60, 0).unwrap().into()
}

fn request(state: &str, more: Value) -> Value {
    let mut status = json!({ "state": state });
    status.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap());
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest",
        "metadata": { "name": "ended", "uid": "r" },
        "spec": { "target": { "kind": "Site", "ids": ["site-1"] }, "reason": "contract ended" },
        "status": status,
    })
}

fn plan(phase: &str) -> Value {
    let policy = crate::kinds::DeletionPolicySpec::built_in();
    json!({
        "digest": "sha256:1", "plannedTime": at(0),
        "head": {
            "requestUid": "r", "requestedBy": "alice", "retentionSeconds": 3600, "maxEntities": 1,
            "policyName": "default", "guard": "g", "policy": policy,
        },
        "entities": [{
            "kind": "Site", "id": "site-1", "name": "acme", "uid": "s", "tenant": "Acme\nCorp", "phase": phase,
            "wave": 1, "purgedTime": (phase == "Purged").then(|| at(70)),
            "backup": { "name": "b", "location": "l", "digest": "d", "objects": 3, "keepUntilTime": at(99) },
        }],
    })
}

fn site(restore: Value, last: Value) -> SiteRow {
    let site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": { "name": "acme", "uid": "s" },
        "spec": { "id": "site-1", "tenant": { "name": "Acme", "contacts": ["ops@acme.example", "nobody"] } },
        "status": { "restore": restore, "lastRestore": last },
    });
    SiteRow::new(&serde_json::from_value(site).unwrap())
}

fn facts(request: Option<Value>, site: Option<SiteRow>) -> Facts {
    Facts {
        requests: request.into_iter().map(parsed).collect(),
        sites: Arc::new(site.into_iter().map(|row| ("acme".to_owned(), row)).collect()),
        restores: Arc::new([("back".to_owned(), "w".to_owned())].into()),
        ..Facts::default()
    }
}

/// A recipient with delivery records.
struct Recipient {
    audience: Audience,
    records: Vec<DeliveryRecord>,
}

impl Recipient {
    fn new(audience: Audience) -> Self {
        Self { audience, records: vec![] }
    }

    /// Delivers the pending notifications and returns their events.
    fn receives(&mut self, facts: &Facts, now: Time) -> Vec<String> {
        let mut received = vec![];
        for topic in topics(facts, self.records.iter(), now) {
            if topic.audience != self.audience {
                continue;
            }
            let history = History(self.records.iter().find(|record| record.matter == topic.key));
            for notification in topic.pending(history, &Delivery::default(), now) {
                // The page URL is added when the message is sent.
                let documented = example(notification.event).into_iter().map(|(key, _)| key);
                let documented: Vec<_> = documented.filter(|key| key != "page").collect();
                let actual: Vec<_> = notification.fields.keys().cloned().collect();
                assert_eq!(actual, documented, "the fields of {}", notification.event);
                let index = self.records.iter().position(|record| record.matter == topic.key);
                let index = index.unwrap_or_else(|| {
                    self.records.push(empty_record(&topic));
                    self.records.len() - 1
                });
                let record = &mut self.records[index];
                record.count += 1;
                record.messages.push(DeliveredMessage {
                    event: notification.event,
                    detail: notification.detail.clone(),
                    time: now,
                    estimate: notification.estimate,
                    given_up: None,
                });
                received.push(notification.event.to_string());
            }
        }
        received
    }
}

fn empty_record(topic: &Topic) -> DeliveryRecord {
    DeliveryRecord {
        format: String::new(),
        notifier: "n".to_owned(),
        matter: topic.key.clone(),
        to: "ops@acme.example".to_owned(),
        contact: Contact::default(),
        site: topic.site.clone(),
        count: 0,
        messages: vec![],
    }
}

#[test]
fn tenants_get_the_notice_the_reminder_and_the_outcome() {
    let live = || Some(site(Value::Null, Value::Null));
    let window =
        json!({ "plan": plan("Held"), "retention": { "startTime": at(0), "endTime": at(60) } });
    let held = facts(Some(request("Held", window.clone())), live());
    let all = topics(&held, [].iter(), at(1));
    let deletion = all.iter().find(|topic| topic.audience == Audience::Tenants).unwrap();
    assert_eq!(deletion.contacts.len(), 1, "the invalid contact is skipped");

    let events_until = |end: Facts| {
        let mut tenant = Recipient::new(Audience::Tenants);
        let mut received = vec![];
        for minute in [1, 2, 44, 45, 46] {
            received.extend(tenant.receives(&held, at(minute)));
        }
        received.extend(tenant.receives(&end, at(71)));
        assert_eq!(tenant.receives(&end, at(72)), [""; 0], "the outcome is sent once");
        received
    };
    let started = ["DeletionScheduled", "DeletionReminder"];
    let purged = request("Completed", json!({ "plan": plan("Purged") }));
    assert_eq!(
        events_until(facts(Some(purged.clone()), None)),
        [&started[..], &["SitePurged"]].concat()
    );
    let released = request("Cancelled", json!({ "plan": plan("Released") }));
    let cancelled = [&started[..], &["DeletionCancelled"]].concat();
    assert_eq!(events_until(facts(Some(released.clone()), live())), cancelled);
    // If the request was deleted, the outcome depends on whether the Site exists.
    assert_eq!(events_until(facts(None, live())), cancelled);
    assert_eq!(events_until(facts(None, None)), [&started[..], &["SitePurged"]].concat());
    // A recipient who missed the notice gets the purge, but not the cancellation.
    let mut other = Recipient::new(Audience::Tenants);
    assert_eq!(other.receives(&facts(Some(released), live()), at(71)), [""; 0]);
    assert_eq!(other.receives(&facts(Some(purged), None), at(71)), ["SitePurged"]);
}

#[test]
fn tenants_get_periodic_restore_updates_and_changed_estimates() {
    let in_progress = |expected: Option<i64>| {
        let restore = json!({
            "restoreRef": { "name": "back" }, "stage": "Queued", "place": 3, "places": 400,
            "objectsDone": 0, "objectsTotal": 9, "estimatedCompletionTime": expected.map(at),
        });
        facts(None, Some(site(restore, Value::Null)))
    };
    let mut tenant = Recipient::new(Audience::Tenants);
    for (minute, expected, received) in [
        (0, None, vec!["RestoreBegan"]),
        (1, None, vec![]),
        // The first estimate is sent. The next two change too little, absolutely or relatively.
        (2, Some(100), vec!["EstimateChanged"]),
        (3, Some(105), vec![]),
        (4, Some(109), vec![]),
        (5, Some(120), vec!["EstimateChanged"]),
        (34, Some(120), vec![]),
        (35, Some(120), vec!["RestoreUpdate"]),
        (36, None, vec![]),
        (65, None, vec!["RestoreUpdate"]),
    ] {
        assert_eq!(
            tenant.receives(&in_progress(expected), at(minute)),
            received,
            "minute {minute}"
        );
    }
    let last = json!({
        "restoreRef": { "name": "back" }, "restoreUid": "w", "objects": 9, "verifiedTime": at(70),
    });
    let back = facts(None, Some(site(Value::Null, last)));
    assert_eq!(tenant.receives(&back, at(70)), ["SiteRestored"]);
    assert_eq!(tenant.receives(&back, at(71)), [""; 0]);
}

#[test]
fn approvers_get_each_plan_and_operators_get_each_step() {
    let awaiting =
        facts(Some(request("AwaitingApproval", json!({ "plan": plan("Planned") }))), None);
    let mut approver = Recipient::new(Audience::Approvers);
    assert_eq!(approver.receives(&awaiting, at(1)), ["ApprovalNeeded"]);
    assert_eq!(approver.receives(&awaiting, at(2)), [""; 0]);
    let mut other = request("AwaitingApproval", json!({ "plan": plan("Planned") }));
    other["status"]["plan"]["digest"] = json!("sha256:2");
    assert_eq!(
        approver.receives(&facts(Some(other), None), at(3)),
        ["ApprovalNeeded"],
        "a new digest needs a new approval"
    );

    let mut operator = Recipient::new(Audience::Operators);
    assert_eq!(operator.receives(&awaiting, at(1)), [""; 0]);
    let approval = |user: &str| json!({ "user": user, "digest": "sha256:1", "time": at(5) });
    let mut status = json!({ "plan": plan("Held"), "approvals": [approval("bob")] });
    assert_eq!(
        operator.receives(&facts(Some(request("AwaitingApproval", status.clone())), None), at(5)),
        ["RequestApproved"]
    );
    status["approvals"] = json!([approval("bob"), approval("carol")]);
    status["retention"] = json!({ "startTime": at(6), "endTime": at(60) });
    assert_eq!(
        operator.receives(&facts(Some(request("Held", status.clone())), None), at(7)),
        ["RequestApproved", "HoldBegan"]
    );
    status["plan"] = plan("Purged");
    assert_eq!(
        operator.receives(&facts(Some(request("Purging", status.clone())), None), at(71)),
        ["WavePurged"]
    );
    for (state, received) in [("Cancelled", "RequestCancelled"), ("Refused", "RequestRefused")] {
        let ended = facts(
            Some(request(state, json!({ "completionTime": at(72), "message": "why" }))),
            None,
        );
        assert_eq!(operator.receives(&ended, at(73)), [received]);
    }
}

#[test]
fn reports_a_problem_and_its_resolution_once_each() {
    let mut operator = Recipient::new(Audience::Operators);
    let guard = |problems: &[&str]| Facts {
        guard: Some(problems.iter().map(|why| (*why).to_owned()).collect()),
        ..Facts::default()
    };
    for (minute, problems, received) in [
        (0, vec![], 0),
        (1, vec!["gone"], 1),
        (2, vec!["gone", "more"], 0),
        (3, vec![], 1),
        (4, vec![], 0),
        (5, vec!["gone"], 1),
    ] {
        assert_eq!(
            operator.receives(&guard(&problems), at(minute)).len(),
            received,
            "minute {minute}"
        );
    }
    // After a restart, the guard has not been checked yet.
    assert_eq!(operator.receives(&Facts::default(), at(6)), [""; 0]);
    let mut unprotected = site(Value::Null, Value::Null);
    unprotected.unprotected = true;
    assert_eq!(operator.receives(&facts(None, Some(unprotected)), at(7)), ["BackupsFailing"]);
}

/// Returns the data and the built-in text of all notifications for a recipient without a history.
fn first_messages(facts: &Facts, audience: Audience) -> Vec<(Value, String)> {
    let spec: crate::kinds::NotifierSpec =
        serde_json::from_value(json!({ "audience": audience, "cloudEvents": {} })).unwrap();
    let all = topics(facts, [].iter(), at(1));
    let all = all.iter().filter(|topic| topic.audience == audience);
    let notification =
        all.flat_map(|topic| topic.pending(History(None), &Delivery::default(), at(1)));
    let message = |notification: Notification| {
        let body = text(&spec, notification.event, &Contact::default(), &notification.fields).body;
        (Value::Object(notification.fields), body)
    };
    notification.map(message).collect()
}

#[test]
fn a_draft_sends_no_notifications() {
    for state in ["AwaitingApproval", "Refused", "Expired", "Cancelled"] {
        let mut draft = request(state, json!({ "plan": plan("Planned"), "completionTime": at(1) }));
        draft["spec"]["draft"] = json!(true);
        let facts = facts(Some(draft), Some(site(Value::Null, Value::Null)));
        for audience in [Audience::Approvers, Audience::Operators, Audience::Tenants] {
            assert_eq!(Recipient::new(audience).receives(&facts, at(1)), [""; 0], "{state}");
        }
    }
    // The request is confirmed, but not reconciled yet.
    let condition = json!({
        "type": "Approved", "status": "False", "reason": "NotConfirmed", "lastTransitionTime": at(0),
    });
    let stale =
        request("AwaitingApproval", json!({ "plan": plan("Planned"), "conditions": [condition] }));
    assert_eq!(
        Recipient::new(Audience::Approvers).receives(&facts(Some(stale), None), at(1)),
        [""; 0]
    );
}

#[test]
fn tenants_get_the_tenant_message_and_no_internal_text() {
    let long = "Your contract has ended. ".repeat(30).trim().to_owned();
    for message in [None, Some(long.as_str())] {
        for (state, phase) in [("Held", "Held"), ("Completed", "Purged")] {
            let status = json!({
                "plan": plan(phase), "retention": { "startTime": at(0), "endTime": at(60) },
                "message": "INTERNAL", "rejections": [{ "user": "bob", "reason": "INTERNAL", "time": at(0) }],
            });
            let mut request = request(state, status);
            request["spec"]["reason"] = json!("INTERNAL");
            request["spec"]["ticket"] = json!("INTERNAL");
            request["spec"]["override"] = json!({ "justification": "INTERNAL" });
            request["spec"]["tenantMessage"] = json!(message);
            let all = first_messages(&facts(Some(request), None), Audience::Tenants);
            let [(data, body)] = &all[..] else { panic!("{all:?}") };
            assert!(!format!("{data}{body}").contains("INTERNAL"), "{data}");
            if state == "Held" {
                assert_eq!(data["reason"], message.unwrap_or_default());
                assert!(body.contains(message.unwrap_or_default()), "{body}");
            }
        }
    }
}

#[test]
fn approvers_get_the_terms_of_the_request() {
    let mut planned = plan("Planned");
    planned["entities"][0]["external"] =
        json!([{ "object": "Topic/acme/orders", "retainable": false }]);
    planned["entities"][0]["externalCount"] = json!(3);
    let approval =
        |user: &str, digest: &str| json!({ "user": user, "digest": digest, "time": at(0) });
    let approvals = [approval("dave", "sha256:0"), approval("bob", "sha256:1")];
    let mut request =
        request("AwaitingApproval", json!({ "plan": planned, "approvals": approvals }));
    let justification = "x".repeat(1000);
    request["spec"]["override"] = json!({ "justification": justification });
    request["spec"]["ticket"] = json!("OPS-99");
    request["spec"]["expectedAlerts"] = json!(["SiteDown", "DiskGone"]);
    request["spec"]["tenantMessage"] = json!("Goodbye");
    let all = first_messages(&facts(Some(request), None), Audience::Approvers);
    let [(_, body)] = &all[..] else { panic!("{all:?}") };
    for expected in [
        justification.as_str(),
        "OPS-99",
        "SiteDown, DiskGone",
        "Goodbye",
        "1 hour",
        "3 days",
        "Acme Corp",
        ": bob\n",
        "Topic/acme/orders",
        "permanently",
        "2 more",
    ] {
        assert!(body.contains(expected), "{expected}: {body}");
    }
    assert!(!body.contains("dave"), "dave approved another digest: {body}");
}

/// Builds Sites that have had this condition since the given minutes.
fn sites_with(condition: [&str; 3], minutes: &[i64]) -> Facts {
    let [type_, status, reason] = condition;
    let row = |(n, minute): (usize, &i64)| {
        let name = format!("site-{n}");
        let condition = json!({
            "type": type_, "status": status, "reason": reason, "message": "what to do",
            "lastTransitionTime": at(*minute),
        });
        let site = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": { "name": name },
            "spec": { "id": name, "tenant": { "name": "Acme" } }, "status": { "conditions": [condition] },
        });
        (name, SiteRow::new(&serde_json::from_value(site).unwrap()))
    };
    Facts { sites: Arc::new(minutes.iter().enumerate().map(row).collect()), ..Facts::default() }
}

#[test]
fn backup_problems_of_many_sites_are_one_message() {
    let overdue = ["BackupCurrent", "False", "BackupOverdue"];
    let unscheduled = ["BackupCurrent", "False", "NoSchedule"];
    let loss = ["LossDetected", "True", "Any"];
    // The minute, and since when each affected Site has the condition.
    let steps: [(i64, &[i64]); 8] = [
        (0, &[0, 0]),
        (1, &[0, 0]),
        (2, &[0, 0, 2]),
        (10, &[0, 0, 2]),
        (70, &[0, 0, 2]),
        (200, &[0, 0]),
        (9000, &[0, 0]),
        (9001, &[]),
    ];
    for (condition, event, expected) in [
        (overdue, "BackupsOverdue", vec![1, 70, 200, 9001]),
        (unscheduled, "BackupsUnscheduled", vec![1, 70]),
        (loss, "LossDetected", vec![1, 10, 200, 9001]),
        (["BackupCurrent", "True", "Ready"], "", vec![]),
        (["LossDetected", "False", "Any"], "", vec![]),
    ] {
        let (mut operator, mut sent) = (Recipient::new(Audience::Operators), Vec::<i64>::new());
        for (minute, since) in steps {
            for received in operator.receives(&sites_with(condition, since), at(minute)) {
                assert_eq!(received, event);
                sent.push(minute);
            }
        }
        assert_eq!(sent, expected, "{condition:?}");
    }
    let all = first_messages(&sites_with(overdue, &[0; 400]), Audience::Operators);
    let [(data, body)] = &all[..] else { panic!("{all:?}") };
    assert_eq!(data["count"], 400);
    assert!(body.contains("site-0 (Acme): what to do") && body.contains("390"), "{body}");
}

#[test]
fn reports_a_suspension_only_if_the_policy_scales_down() {
    for (quarantine, suspended) in [("ScaleDown", true), ("None", false)] {
        let mut held = plan("Held");
        held["head"]["policy"]["quarantine"] = json!(quarantine);
        let status =
            json!({ "plan": held, "retention": { "startTime": at(0), "endTime": at(60) } });
        let facts = facts(Some(request("Held", status)), None);
        for (audience, keyword) in
            [(Audience::Tenants, "suspended"), (Audience::Operators, "scale")]
        {
            let all = first_messages(&facts, audience);
            let [(data, body)] = &all[..] else { panic!("{all:?}") };
            assert_eq!(data["suspended"], suspended, "{quarantine}");
            assert_eq!(body.contains(keyword), suspended, "{quarantine}: {body}");
        }
    }
}

#[test]
fn operator_messages_name_the_tenant() {
    let status = json!({
        "plan": plan("Purged"), "retention": { "startTime": at(0), "endTime": at(60) },
        "approvals": [{ "user": "bob", "digest": "sha256:1", "time": at(0) }],
        "completionTime": at(1),
    });
    let mut failing = site(Value::Null, Value::Null);
    failing.unprotected = true;
    let facts = facts(Some(request("Cancelled", status)), Some(failing));
    let all = first_messages(&facts, Audience::Operators);
    let tenants: Vec<&Value> = all.iter().map(|(data, _)| &data["tenants"]).collect();
    // The approval, the hold, the wave and the cancellation, then the failing backups.
    assert_eq!(json!(tenants), json!(["Acme Corp", "Acme Corp", "Acme Corp", "Acme Corp", "Acme"]));
}

#[test]
fn tenants_are_notified_about_an_app_without_hearing_that_their_site_is_deleted() {
    let of_app = |state: &str, phase: &str| {
        let mut plan = plan(phase);
        let app = json!({ "kind": "App", "id": "app-1", "name": "wiki", "uid": "a", "site": { "name": "acme", "uid": "s" } });
        crate::cluster::objects::hold_record::merge(&mut plan["entities"][0], app);
        let status =
            json!({ "plan": plan, "retention": { "startTime": at(0), "endTime": at(60) } });
        facts(Some(request(state, status)), Some(site(Value::Null, Value::Null)))
    };
    let held = of_app("Held", "Held");
    let topic =
        topics(&held, [].iter(), at(1)).into_iter().find(|it| it.audience == Audience::Tenants);
    let notification = topic.unwrap().pending(History(None), &Delivery::default(), at(1)).remove(0);
    let fields = ["id", "app", "appId"].map(|field| notification.fields[field].clone());
    assert_eq!(
        (json!(fields), notification.contacts.len()),
        (json!(["site-1", "wiki", "app-1"]), 1)
    );
    for (state, phase, outcome) in
        [("Completed", "Purged", "AppPurged"), ("Cancelled", "Released", "AppDeletionCancelled")]
    {
        let mut tenant = Recipient::new(Audience::Tenants);
        assert_eq!(tenant.receives(&held, at(1)), ["AppDeletionScheduled"]);
        assert_eq!(tenant.receives(&held, at(50)), ["AppDeletionReminder"]);
        assert_eq!(tenant.receives(&facts(None, None), at(51)), [""; 0]);
        assert_eq!(tenant.receives(&of_app(state, phase), at(71)), [outcome]);
        assert_eq!(tenant.receives(&of_app(state, phase), at(72)), [""; 0]);
    }
}
