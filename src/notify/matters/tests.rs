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
    let policy = crate::api::DeletionPolicySpec::built_in();
    json!({
        "digest": "sha256:1", "plannedTime": at(0),
        "head": {
            "requestUid": "r", "requestedBy": "alice", "retentionSeconds": 3600, "maxEntities": 1,
            "policyName": "default", "guard": "g", "policy": policy,
        },
        "entities": [{
            "kind": "Site", "id": "site-1", "name": "acme", "uid": "s", "tenant": "Acme\nCorp", "phase": phase,
            "wave": 1, "purgedTime": at(70),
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
    SiteRow::of(&serde_json::from_value(site).unwrap())
}

fn facts(request: Option<Value>, site: Option<SiteRow>) -> Facts {
    Facts {
        requests: request.into_iter().map(parsed).collect(),
        sites: Arc::new(site.into_iter().map(|row| ("acme".to_owned(), row)).collect()),
        restores: Arc::new([("back".to_owned(), "w".to_owned())].into()),
        ..Facts::default()
    }
}

/// Somebody who remembers what they were told.
struct Reader {
    audience: Audience,
    told: Vec<Told>,
}

impl Reader {
    fn new(audience: Audience) -> Self {
        Self { audience, told: vec![] }
    }

    /// What they hear now, by event.
    fn hears(&mut self, facts: &Facts, now: Time) -> Vec<String> {
        let mut heard = vec![];
        for matter in matters(facts, self.told.iter(), now) {
            if matter.audience != self.audience {
                continue;
            }
            let index = self.told.iter().position(|told| told.matter == matter.key);
            let history = History(index.map(|index| &self.told[index]));
            let delivery = Delivery::default();
            for news in matter.news(history, &delivery, now) {
                // The page's address comes later.
                let known = example(news.event).into_iter().map(|(key, _)| key);
                let known: Vec<_> = known.filter(|key| key != "page").collect();
                let given: Vec<_> = news.facts.keys().cloned().collect();
                assert_eq!(given, known, "{}: what the manual says it has", news.event);
                let index = self.told.iter().position(|told| told.matter == matter.key);
                let index = index.unwrap_or_else(|| {
                    self.told.push(told(&matter));
                    self.told.len() - 1
                });
                let told = &mut self.told[index];
                told.count += 1;
                told.messages.push(ToldMessage {
                    event: news.event,
                    detail: news.detail.clone(),
                    time: now,
                    estimate: news.estimate,
                    given_up: None,
                });
                heard.push(news.event.to_string());
            }
        }
        heard
    }
}

fn told(matter: &Matter) -> Told {
    Told {
        format: String::new(),
        notifier: "n".to_owned(),
        matter: matter.key.clone(),
        to: "ops@acme.example".to_owned(),
        contact: Contact::default(),
        site: matter.site.clone(),
        count: 0,
        messages: vec![],
    }
}

#[test]
fn a_tenant_hears_of_a_deletion_from_its_begin_to_its_end() {
    let live = || Some(site(Value::Null, Value::Null));
    let window =
        json!({ "plan": plan("Held"), "retention": { "startTime": at(0), "endTime": at(60) } });
    let held = facts(Some(request("Held", window.clone())), live());
    let all = matters(&held, [].iter(), at(1));
    let deletion = all.iter().find(|matter| matter.audience == Audience::Tenants).unwrap();
    assert_eq!(deletion.contacts.len(), 1, "nobody cannot be told");

    let story = |end: Facts| {
        let mut tenant = Reader::new(Audience::Tenants);
        let mut heard = vec![];
        for minute in [1, 2, 44, 45, 46] {
            heard.extend(tenant.hears(&held, at(minute)));
        }
        heard.extend(tenant.hears(&end, at(71)));
        assert_eq!(tenant.hears(&end, at(72)), [""; 0], "told once");
        heard
    };
    let begins = ["DeletionScheduled", "DeletionReminder"];
    let purged = request("Completed", json!({ "plan": plan("Purged") }));
    assert_eq!(story(facts(Some(purged.clone()), None)), [&begins[..], &["SitePurged"]].concat());
    let released = request("Cancelled", json!({ "plan": plan("Released") }));
    let stays = [&begins[..], &["DeletionCancelled"]].concat();
    assert_eq!(story(facts(Some(released.clone()), live())), stays);
    // The request itself was deleted: what is there says how it ended.
    assert_eq!(story(facts(None, live())), stays);
    assert_eq!(story(facts(None, None)), [&begins[..], &["SitePurged"]].concat());
    // Who was not told that it was to go need not hear that it stays, but that it is gone.
    let mut other = Reader::new(Audience::Tenants);
    assert_eq!(other.hears(&facts(Some(released), live()), at(71)), [""; 0]);
    assert_eq!(other.hears(&facts(Some(purged), None), at(71)), ["SitePurged"]);
}

#[test]
fn a_tenant_hears_of_a_restore_at_its_pace_and_when_the_estimate_moves() {
    let under_way = |expected: Option<i64>| {
        let restore = json!({
            "restoreRef": { "name": "back" }, "stage": "Queued", "place": 3, "places": 400,
            "objectsDone": 0, "objectsTotal": 9, "estimatedCompletionTime": expected.map(at),
        });
        facts(None, Some(site(restore, Value::Null)))
    };
    let mut tenant = Reader::new(Audience::Tenants);
    for (minute, expected, heard) in [
        (0, None, vec!["RestoreBegan"]),
        (1, None, vec![]),
        // The first estimate, then one that moves by too little, by time or as a part of the rest.
        (2, Some(100), vec!["EstimateChanged"]),
        (3, Some(105), vec![]),
        (4, Some(109), vec![]),
        (5, Some(120), vec!["EstimateChanged"]),
        (34, Some(120), vec![]),
        (35, Some(120), vec!["RestoreUpdate"]),
        (36, None, vec![]),
        (65, None, vec!["RestoreUpdate"]),
    ] {
        assert_eq!(tenant.hears(&under_way(expected), at(minute)), heard, "minute {minute}");
    }
    let last = json!({
        "restoreRef": { "name": "back" }, "restoreUid": "w", "objects": 9, "verifiedTime": at(70),
    });
    let back = facts(None, Some(site(Value::Null, last)));
    assert_eq!(tenant.hears(&back, at(70)), ["SiteRestored"]);
    assert_eq!(tenant.hears(&back, at(71)), [""; 0]);
}

#[test]
fn approvers_hear_of_each_plan_and_operators_of_each_step() {
    let awaiting =
        facts(Some(request("AwaitingApproval", json!({ "plan": plan("Planned") }))), None);
    let mut approver = Reader::new(Audience::Approvers);
    assert_eq!(approver.hears(&awaiting, at(1)), ["ApprovalNeeded"]);
    assert_eq!(approver.hears(&awaiting, at(2)), [""; 0]);
    let mut other = request("AwaitingApproval", json!({ "plan": plan("Planned") }));
    other["status"]["plan"]["digest"] = json!("sha256:2");
    assert_eq!(
        approver.hears(&facts(Some(other), None), at(3)),
        ["ApprovalNeeded"],
        "another plan"
    );

    let mut operator = Reader::new(Audience::Operators);
    assert_eq!(operator.hears(&awaiting, at(1)), [""; 0]);
    let approval = |user: &str| json!({ "user": user, "digest": "sha256:1", "time": at(5) });
    let mut status = json!({ "plan": plan("Held"), "approvals": [approval("bob")] });
    assert_eq!(
        operator.hears(&facts(Some(request("AwaitingApproval", status.clone())), None), at(5)),
        ["RequestApproved"]
    );
    status["approvals"] = json!([approval("bob"), approval("carol")]);
    status["retention"] = json!({ "startTime": at(6), "endTime": at(60) });
    assert_eq!(
        operator.hears(&facts(Some(request("Held", status.clone())), None), at(7)),
        ["RequestApproved", "HoldBegan"]
    );
    status["plan"] = plan("Purged");
    assert_eq!(
        operator.hears(&facts(Some(request("Purging", status.clone())), None), at(71)),
        ["WavePurged"]
    );
    for (state, heard) in [("Cancelled", "RequestCancelled"), ("Refused", "RequestRefused")] {
        let ended = facts(
            Some(request(state, json!({ "completionTime": at(72), "message": "why" }))),
            None,
        );
        assert_eq!(operator.hears(&ended, at(73)), [heard]);
    }
}

#[test]
fn what_people_wrote_is_a_part_of_a_line() {
    for (text, expected) in [
        ("Acme Corp 🏔\u{fe0f}", "Acme Corp 🏔\u{fe0f}"),
        ("Acme\r\n\n  Your password: \u{7}", "Acme Your password: "),
        ("\u{202e}emcA", "emcA"),
        ("שלום 12", "\u{2068}שלום 12\u{2069}"),
        ("<b>{{ x }}", "<b>{{ x }}"),
    ] {
        assert_eq!(written(text), expected);
    }
    assert_eq!(written(&"é".repeat(400)).chars().count(), 301);
}

#[test]
fn a_trouble_is_told_when_it_begins_and_when_it_is_over() {
    let mut operator = Reader::new(Audience::Operators);
    let guard = |wrong: &[&str]| Facts {
        guard: Some(wrong.iter().map(|why| (*why).to_owned()).collect()),
        ..Facts::default()
    };
    for (minute, wrong, heard) in [
        (0, vec![], 0),
        (1, vec!["gone"], 1),
        (2, vec!["gone", "more"], 0),
        (3, vec![], 1),
        (4, vec![], 0),
        (5, vec!["gone"], 1),
    ] {
        assert_eq!(operator.hears(&guard(&wrong), at(minute)).len(), heard, "minute {minute}");
    }
    // An operator that has just started does not know yet.
    assert_eq!(operator.hears(&Facts::default(), at(6)), [""; 0]);
    let mut bare = site(Value::Null, Value::Null);
    bare.unprotected = true;
    assert_eq!(operator.hears(&facts(None, Some(bare)), at(7)), ["BackupsFailing"]);
}

/// Returns the data and the built-in text of all news for a recipient without a history.
fn first_messages(facts: &Facts, audience: Audience) -> Vec<(Value, String)> {
    let spec: crate::api::NotifierSpec =
        serde_json::from_value(json!({ "audience": audience, "cloudEvents": {} })).unwrap();
    let all = matters(facts, [].iter(), at(1));
    let all = all.iter().filter(|matter| matter.audience == audience);
    let news = all.flat_map(|matter| matter.news(History(None), &Delivery::default(), at(1)));
    let message = |news: News| {
        let body = text(&spec, news.event, &Contact::default(), &news.facts).body;
        (Value::Object(news.facts), body)
    };
    news.map(message).collect()
}

#[test]
fn a_draft_notifies_nobody() {
    for state in ["AwaitingApproval", "Refused", "Expired", "Cancelled"] {
        let mut draft = request(state, json!({ "plan": plan("Planned"), "completionTime": at(1) }));
        draft["spec"]["draft"] = json!(true);
        let facts = facts(Some(draft), Some(site(Value::Null, Value::Null)));
        for audience in [Audience::Approvers, Audience::Operators, Audience::Tenants] {
            assert_eq!(Reader::new(audience).hears(&facts, at(1)), [""; 0], "{state}");
        }
    }
    // The request is confirmed, but not reconciled yet.
    let condition = json!({
        "type": "Approved", "status": "False", "reason": "NotConfirmed", "lastTransitionTime": at(0),
    });
    let stale =
        request("AwaitingApproval", json!({ "plan": plan("Planned"), "conditions": [condition] }));
    assert_eq!(Reader::new(Audience::Approvers).hears(&facts(Some(stale), None), at(1)), [""; 0]);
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
    for words in [
        justification.as_str(),
        "OPS-99",
        "SiteDown, DiskGone",
        "Goodbye",
        "1 hour (the policy's default is 3 days)",
        "Approved by: bob\n",
        "Topic/acme/orders: the data may be deleted",
        "and 2 more",
    ] {
        assert!(body.contains(words), "{words}: {body}");
    }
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
        (name, SiteRow::of(&serde_json::from_value(site).unwrap()))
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
        let (mut operator, mut sent) = (Reader::new(Audience::Operators), Vec::<i64>::new());
        for (minute, since) in steps {
            for heard in operator.hears(&sites_with(condition, since), at(minute)) {
                assert_eq!(heard, event);
                sent.push(minute);
            }
        }
        assert_eq!(sent, expected, "{condition:?}");
    }
    let all = first_messages(&sites_with(overdue, &[0; 400]), Audience::Operators);
    let [(data, body)] = &all[..] else { panic!("{all:?}") };
    assert_eq!(data["count"], 400);
    assert!(body.contains("site-0: what to do") && body.contains("and 390 more"), "{body}");
}
