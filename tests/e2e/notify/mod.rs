//! Tests notifications by e-mail, Slack and webhook over real connections.

mod adopted;
mod fleet;
mod pages;
pub mod receivers;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::support::cluster::TestCluster;
use crate::support::user::{User, WAIT_TIMEOUT, condition, expect_condition};
use receivers::{Email, Hooks, Mail, Post};

/// Contains markup, which must arrive as text.
const TENANT: &str = "Acme *Corp* <b>";
const KEY: &str = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

fn notifier(name: &str, audience: &str, spec: Value) -> Value {
    let mut object = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Notifier", "metadata": {"name": name},
        "spec": {"audience": audience, "delivery": {"minIntervalSeconds": 0}},
    });
    let fields = object["spec"].as_object_mut().expect("a spec");
    fields.extend(spec.as_object().expect("fields").clone());
    object
}

fn mail_to(mail: &Mail, to: &[&str]) -> Value {
    let email = json!({
        "host": "localhost", "port": mail.port, "from": "Example Status <status@example.com>", "to": to,
    });
    json!({"email": email, "secretRef": {"name": "smtp"}})
}

fn secret(name: &str, data: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "reprieve.dev/notifier",
        "metadata": {"name": name, "namespace": "reprieve-system"}, "stringData": data,
    })
}

fn site(name: &str, contacts: Value) -> Value {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name},
        "spec": {"id": format!("id-{name}"), "tenant": {"name": TENANT, "contacts": contacts}},
    })
}

/// Polls until `poll` returns a value.
#[track_caller]
fn until<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Verifies the documented signature with an HMAC that is independent of the operator's.
fn is_signed(post: &Post, key: &[u8]) -> bool {
    let (id, at) = (&post.headers["webhook-id"], &post.headers["webhook-timestamp"]);
    let signed = hmac(key, format!("{id}.{at}.{}", post.text).as_bytes());
    post.headers["webhook-signature"] == format!("v1,{}", STANDARD.encode(signed))
}

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    assert!(key.len() <= 64, "longer keys would have to be hashed first");
    let padded = |with: u8| {
        let mut block = [with; 64];
        block.iter_mut().zip(key).for_each(|(byte, key)| *byte ^= key);
        block
    };
    let inner = Sha256::new().chain_update(padded(0x36)).chain_update(text).finalize();
    Sha256::new().chain_update(padded(0x5c)).chain_update(inner).finalize().to_vec()
}

fn master_key() -> Vec<u8> {
    STANDARD.decode(KEY.trim_start_matches("whsec_")).expect("a key")
}

fn event(post: &Post) -> String {
    post.json()["type"].as_str().unwrap_or_default().trim_start_matches("dev.reprieve.").to_owned()
}

/// Returns the events without duplicate IDs. The operator repeats a message if it stops between the
/// delivery and the record.
fn deduplicated(posts: &[Post]) -> Vec<String> {
    let mut ids = BTreeSet::new();
    posts.iter().filter(|post| ids.insert(&post.headers["webhook-id"])).map(event).collect()
}

/// Keeps the events about DeletionRequests. The Sites here have no schedule, which is reported
/// separately.
fn request_events(mut posts: Vec<Post>) -> Vec<Post> {
    posts.retain(|post| event(post) != "BackupsUnscheduled");
    posts
}

#[tokio::test(flavor = "multi_thread")]
async fn notifies_all_audiences_from_request_to_restore() {
    let Some(mut stage) = TestCluster::start().await else { return };
    let step = crate::support::user::steps();
    let (mail, hooks) = (Mail::start().await, Hooks::start().await);
    let admin = &stage.admin.clone();
    let smtp = json!({"username": "user", "password": "right", "ca.crt": mail.ca});
    admin.create(&secret("events", json!({"key": KEY, "url": hooks.url("/slack")}))).expect_ok();
    let with_key = |spec: Value| {
        let mut spec = spec;
        spec["secretRef"] = json!({"name": "events"});
        spec
    };
    let mut tenant_mail = mail_to(&mail, &[]);
    tenant_mail["provider"] = json!({"name": "Example Cloud", "supportEmail": "help@example.com"});
    for object in [
        notifier("approvers", "Approvers", mail_to(&mail, &["approvers@example.com"])),
        notifier("operators", "Operators", with_key(json!({"slack": {}}))),
        notifier("tenants", "Tenants", tenant_mail),
        notifier(
            "hooks",
            "Tenants",
            with_key(json!({
                "cloudEvents": {}, "delivery": {"allowedNetworks": ["127.0.0.0/8"]},
            })),
        ),
        notifier(
            "machines",
            "Operators",
            with_key(json!({"cloudEvents": {"url": hooks.url("/machines")}})),
        ),
        notifier(
            "platform",
            "Tenants",
            with_key(json!({"cloudEvents": {"url": hooks.url("/platform")}})),
        ),
    ] {
        admin.create(&object).expect_ok();
    }
    // The Secret does not exist yet, so the condition must show how to create it.
    let wait_for_ready = |expected: &[&str]| {
        admin.wait_until("ntf approvers", "the expected Ready condition", |live| {
            expected.iter().all(|keyword| condition(live, "Ready").contains(keyword))
        });
    };
    wait_for_ready(&[
        "False InvalidSecret",
        "kubectl create secret generic smtp -n reprieve-system --type=reprieve.dev/notifier",
    ]);
    admin.create(&secret("smtp", smtp)).expect_ok();
    wait_for_ready(&["True Ready"]);
    let contacts = json!([
        {"email": "ann@acme.example", "name": "Ann", "timeZone": "Europe/Berlin"},
        {"email": "ops@acme.example", "language": "German"}, hooks.url("/acme"), "nowhere",
    ]);
    let mut acme = site("acme", contacts);
    acme["spec"]["backup"] = json!({"schedule": "none"});
    admin.create(&acme).expect_ok();
    let live = admin.wait_until("site acme", "the ContactsValid condition", |live| {
        condition(live, "ContactsValid") != "absent"
    });
    let expected = ["False InvalidContact", "spec.tenant.contacts[3]", "nowhere"];
    expect_condition(&live, "ContactsValid", &expected);
    // This is reported after a delay, and not at all if the hold begins first.
    until("the BackupsUnscheduled event", || {
        hooks.at("/machines").into_iter().find(|it| event(it) == "BackupsUnscheduled")
    });
    step("set up");

    stage.request_deletion("first", "Site", &["id-acme"], 600);
    let email = until("an e-mail to the approvers", || mail.to("approvers@example.com").pop());
    assert!(email.subject().contains(TENANT), "{email:?}");
    let digest = admin.get("dreq first")["status"]["plan"]["digest"].clone();
    for expected in [
        "kubectl reprieve approve first",
        digest.as_str().expect("a digest"),
        "Acme *Corp* <b>: acme",
        "10 minutes",
    ] {
        assert!(email.body.contains(expected), "{expected}: {}", email.body);
    }
    assert_eq!(email.headers["auto-submitted"], "auto-generated");
    stage.approve("first");
    let email = until("an e-mail to Ann", || mail.to("ann@acme.example").pop());
    assert!(email.subject().contains(TENANT), "{email:?}");
    for expected in
        ["Ann", "id-acme", "Europe/Berlin", "suspended", "help@example.com", "Example Cloud"]
    {
        assert!(email.body.contains(expected), "{expected}: {}", email.body);
    }
    let reply_to = &email.headers["reply-to"];
    assert!(
        reply_to.contains("Example Cloud") && reply_to.contains("<help@example.com>"),
        "{reply_to}"
    );
    let post = until("an event", || hooks.at("/acme").pop());
    assert_eq!(
        (event(&post), post.json()["subject"].clone()),
        ("DeletionScheduled".into(), json!("id-acme"))
    );
    assert_eq!(post.json()["data"]["reason"], "", "the request has no tenant message");
    assert_eq!(post.json()["data"]["suspended"], true, "the policy scales workloads down");
    let request = admin.get("dreq first");
    let reason = request["spec"]["reason"].as_str().expect("a reason");
    assert!(!email.body.contains(reason) && !post.text.contains(reason), "{}", post.text);
    let tenant_key = hmac(&master_key(), b"id-acme");
    assert!(
        is_signed(&post, &tenant_key) && !is_signed(&post, &master_key()),
        "signed with the tenant's key only"
    );
    admin
        .run(
            &["annotate", "ntf", "hooks", &format!("reprieve.dev/test={}", hooks.url("/acme"))],
            "",
        )
        .expect_ok();
    let test =
        until("a test event", || hooks.at("/acme").into_iter().find(|it| event(it) == "Test"));
    assert!(is_signed(&test, &tenant_key), "a test is signed like a real event");
    let post = until("an event for the platform", || hooks.at("/platform").pop());
    assert!(is_signed(&post, &master_key()));
    assert_eq!(post.json()["data"]["contacts"][0]["name"], "Ann", "{}", post.text);
    step("held");
    stage.cancel("first");
    until("the cancellation e-mail", || {
        mail.to("ops@acme.example").into_iter().find(|l| l.body.contains("cancelled"))
    });
    until("the RequestCancelled event", || {
        deduplicated(&hooks.at("/machines")).contains(&"RequestCancelled".into()).then_some(())
    });
    // Wait for two more reconciles, in which a faulty record would cause a duplicate.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(
        request_events(hooks.at("/machines")).len(),
        4,
        "without a crash, each event is sent once"
    );
    step("cancelled");

    stage.hold("second", "Site", &["id-acme"], 10);
    let late = json!({"cloudEvents": {"url": hooks.url("/late")}, "suspend": true});
    admin.create(&notifier("late", "Tenants", with_key(late))).expect_ok();
    stage.alice.wait_for_state("second", "Completed");
    let email = until("the purge e-mail", || {
        mail.to("ann@acme.example").into_iter().find(|l| l.subject().ends_with("been deleted"))
    });
    assert!(!email.body.contains("restore"), "must not promise a restore: {}", email.body);
    // After a restart, only the backup still has the contacts.
    stage.operator.process_mut().restart().expect("the operator restarts");
    stage.operator.wait_until_ready().await.expect("the operator becomes ready");
    admin
        .run(&["patch", "ntf", "late", "--type=merge", "-p", r#"{"spec":{"suspend":false}}"#], "")
        .expect_ok();
    let post = until("an event about the purged site", || hooks.at("/late").pop());
    assert_eq!(
        (event(&post), &post.json()["data"]["contacts"][0]["name"]),
        ("SitePurged".into(), &json!("Ann"))
    );
    stage.restore("back", &json!({"deletionRequestRef": {"name": "second"}}));
    until("the restore e-mail", || {
        mail.to("ann@acme.example").into_iter().find(|l| l.subject().ends_with("been restored"))
    });
    step("purged and restored");
    // Each event arrives once and in order. Short-lived states may be skipped.
    let received: Vec<String> = until("the last event", || {
        let mut all = deduplicated(&hooks.at("/acme"));
        all.retain(|event| event != "Test");
        (all.last()? == "SiteRestored").then_some(all)
    });
    let received: Vec<&str> = received.iter().map(String::as_str).collect();
    let expected = [
        "DeletionScheduled",
        "DeletionCancelled",
        "DeletionScheduled",
        "DeletionReminder",
        "SitePurged",
        "RestoreBegan",
        "SiteRestored",
    ];
    let optional = ["DeletionReminder", "RestoreBegan"];
    let mut remaining = received.iter();
    for event in expected {
        let next = remaining.clone().next();
        assert!(next == Some(&event) || optional.contains(&event), "{event}: {received:?}");
        if next == Some(&event) {
            remaining.next();
        }
    }
    assert_eq!(remaining.next(), None, "{received:?}");
    let sent = hooks.at("/slack").iter().map(|post| post.text.clone()).collect::<String>();
    for expected in ["bob", "first", "second", "holds", "cancelled", "purged", TENANT] {
        assert!(sent.contains(expected), "{expected}: {sent}");
    }
    let unscheduled = deduplicated(&hooks.at("/machines"));
    let unscheduled = unscheduled.iter().filter(|event| *event == "BackupsUnscheduled").count();
    assert_eq!(unscheduled, 1, "a missing schedule is reported once");
    let sent = deduplicated(&request_events(hooks.at("/machines")));
    for post in request_events(hooks.at("/machines")) {
        assert_eq!(post.json()["data"]["tenants"], TENANT, "{}", post.text);
    }
    let approved = sent.iter().filter(|event| *event == "RequestApproved").count();
    assert_eq!((approved, sent.len()), (4, 8), "one message per event: {sent:?}");
    check_failing_receivers(admin, &mail, &hooks);
    step("failing receivers");
    let (_, metrics) =
        crate::support::user::http(stage.operator.listen(), "/metrics").expect("metrics");
    for sample in [
        "reprieve_message_recipients_unreachable{notifier=\"strict\"} 12",
        "reprieve_messages_total{notifier=\"tenants\",event=\"SiteRestored\",outcome=\"delivered\"} 2",
        "reprieve_messages_total{notifier=\"tenants\",event=\"DeletionScheduled\",outcome=\"given_up\"} 6",
    ] {
        assert!(metrics.contains(sample), "{sample}: {metrics}");
    }
    rotate_password(admin, &mail);
    step("password rotation");
    stage.sandbox.stop().expect("the sandbox stops cleanly");
}

/// Checks that unreachable recipients do not block others, and that the Notifier lists them.
fn check_failing_receivers(admin: &User, mail: &Mail, hooks: &Hooks) {
    let strict = json!({
        "cloudEvents": {}, "secretRef": {"name": "events"}, "events": ["DeletionScheduled"],
    });
    admin.create(&notifier("strict", "Tenants", strict)).expect_ok();
    let template = json!([{"event": "SitePurged", "subject": "{{ sight }}", "body": "x"}]);
    let patch = json!({"spec": {"templates": template}}).to_string();
    admin.run(&["patch", "ntf", "tenants", "--type=merge", "-p", &patch], "").expect_ok();
    let wait_for_ready = |name: &str, expected: &[&str]| {
        admin.wait_until(&format!("ntf {name}"), "the expected Ready condition", |live| {
            expected.iter().all(|keyword| condition(live, "Ready").contains(keyword))
        })
    };
    wait_for_ready(
        "tenants",
        &["False InvalidTemplate", "spec.templates[0].subject", "supportEmail"],
    );
    let paths = ["/hang", "/closed", "/broken", "/moved", "/busy", "/fine"];
    for path in paths {
        // The same server, addressed by host name and HTTPS.
        let named = format!("https://localhost:{}{path}", hooks.address.port());
        let contacts = json!([hooks.url(path), named, "nobody-there@acme.example"]);
        admin.create(&site(path.trim_start_matches('/'), contacts)).expect_ok();
    }
    admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    let ids: Vec<String> = paths.iter().map(|path| format!("id-{}", &path[1..])).collect();
    let request = crate::support::user::request("third", "Site", &ids);
    let mut request = request;
    request["spec"]["retentionSeconds"] = json!(600);
    admin.create(&request).expect_ok();
    admin.wait_for_state("third", "AwaitingApproval");
    for name in ["bob", "carol"] {
        let output = admin.kubectl(&format!("get dreq third -o jsonpath={{.status.plan.digest}} --as={name} --as-group=system:masters"));
        let digest = output.expect_ok().trim_matches('\'').to_owned();
        let approval = format!("approval.reprieve.dev/{name}={digest} {name}");
        let impersonate = format!("--as={name}");
        admin
            .run(
                &[
                    "annotate",
                    "dreq",
                    "third",
                    &approval,
                    &impersonate,
                    "--as-group=system:masters",
                ],
                "",
            )
            .expect_ok();
    }
    let started = Instant::now();
    until("the healthy webhook", || hooks.at("/fine").pop());
    assert!(
        started.elapsed() < Duration::from_secs(60),
        "a hanging webhook delayed another one by {:?}",
        started.elapsed()
    );
    until("the retry after Retry-After", || (hooks.at("/busy").len() == 2).then_some(()));
    let [first, retry] = &hooks.at("/busy")[..] else { panic!("expected two posts") };
    assert_eq!(
        first.headers["webhook-id"], retry.headers["webhook-id"],
        "a retry keeps the message ID"
    );
    admin.wait_until("ntf hooks", "the unreachable recipients", |live| {
        let unreachable = crate::support::checks::elements(&live["status"]["unreachable"]);
        let causes =
            ["500 Internal Server Error", "302 Found", "operation timed out", "connection closed"];
        let cause_of = |it: &Value| {
            causes
                .into_iter()
                .find(|cause| it["message"].as_str().is_some_and(|it| it.contains(cause)))
        };
        // The busy recipient has recovered, so it has no entry. The server has no TLS for the others.
        let is_plain =
            |it: &&Value| it["recipient"].as_str().is_some_and(|it| it.starts_with("http:"));
        std::collections::BTreeSet::from_iter(unreachable.iter().filter(is_plain).map(cause_of))
            == causes.map(Some).into()
    });
    assert!(hooks.at("/elsewhere").is_empty(), "a redirect was followed");
    // Loopback addresses are not public, so a Notifier without allowedNetworks must not connect.
    let live =
        wait_for_ready("strict", &["False DeliveryFailed", "12 recipients", "allowedNetworks"]);
    let errors = live["status"]["unreachable"].to_string();
    for expected in ["without TLS", "public"] {
        assert_eq!(errors.matches(expected).count(), 6, "{expected}: {errors}");
    }
    assert_eq!(hooks.at("/fine").len(), 1);
    let live = wait_for_ready("tenants", &["False DeliveryFailed", "no such user"]);
    assert_eq!(live["status"]["unreachable"][0]["givenUp"], true, "{live}");
    assert!(mail.to("nobody-there@acme.example").is_empty());
    let events = admin.kubectl(
        "get events -A --field-selector involvedObject.kind=Notifier,reason=DeliveryFailed",
    );
    assert!(events.expect_ok().contains("nobody-there@acme.example"), "{events:?}");
}

/// Checks that a test message reports a wrong password and uses a corrected one immediately.
fn rotate_password(admin: &User, mail: &Mail) {
    for (password, reason) in [("wrong", "DeliveryFailed"), ("right", "Ready")] {
        let patch = json!({"stringData": {"password": password}}).to_string();
        admin
            .run(&["patch", "secret", "smtp", "-n", "reprieve-system", "-p", &patch], "")
            .expect_ok();
        let test = format!("annotate ntf approvers --overwrite reprieve.dev/test={password}");
        admin.kubectl(&test).expect_ok();
        let events =
            format!("get events -A --field-selector involvedObject.name=approvers,reason={reason}");
        until(reason, || {
            admin.kubectl(&events).expect_ok().contains("approvers@example.com").then_some(())
        });
    }
    let is_test = |email: &&Email| email.subject().starts_with("Test");
    let tests = mail.to("approvers@example.com").iter().filter(is_test).count();
    assert_eq!(tests, 1, "only the attempt with the right password is delivered");
}
