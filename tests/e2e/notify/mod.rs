//! People are told what happens to sites: by mail, by Slack and by webhooks, on real connections.

mod fleet;
mod pages;
pub mod receivers;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::people::People;
use crate::user::{PATIENCE, User, condition, expect_condition};
use receivers::{Hooks, Mail, Post};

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
        "spec": {"id": format!("id-{name}"), "tenant": {"name": "Acme *Corp* <b>", "contacts": contacts}},
    })
}

/// Waits until this gives something.
#[track_caller]
fn until<T>(what: &str, look: impl Fn() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(begun.elapsed() < PATIENCE, "{what}: expected to come");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// The signature as the manual tells a receiver to check it, by nothing but a digest.
fn is_signed(post: &Post, key: &[u8]) -> bool {
    let (id, at) = (&post.headers["webhook-id"], &post.headers["webhook-timestamp"]);
    let signed = hmac(key, format!("{id}.{at}.{}", post.text).as_bytes());
    post.headers["webhook-signature"] == format!("v1,{}", STANDARD.encode(signed))
}

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    assert!(key.len() <= 64, "a longer one is a digest of itself");
    let padded = |with: u8| {
        let mut block = [with; 64];
        block.iter_mut().zip(key).for_each(|(byte, key)| *byte ^= key);
        block
    };
    let inner = Sha256::new().chain_update(padded(0x36)).chain_update(text).finalize();
    Sha256::new().chain_update(padded(0x5c)).chain_update(inner).finalize().to_vec()
}

fn master() -> Vec<u8> {
    STANDARD.decode(KEY.trim_start_matches("whsec_")).expect("a key")
}

fn event(post: &Post) -> String {
    post.json()["type"].as_str().unwrap_or_default().trim_start_matches("dev.reprieve.").to_owned()
}

/// The events without those that came again under an old id, as a receiver takes them: what the operator had
/// delivered and not noted when it was ended.
fn once(posts: &[Post]) -> Vec<String> {
    let mut ids = BTreeSet::new();
    posts.iter().filter(|post| ids.insert(&post.headers["webhook-id"])).map(event).collect()
}

/// The events about DeletionRequests. The Sites here have no schedule, which is reported separately.
fn of_requests(mut posts: Vec<Post>) -> Vec<Post> {
    posts.retain(|post| event(post) != "BackupsUnscheduled");
    posts
}

#[tokio::test(flavor = "multi_thread")]
async fn everybody_hears_what_happens_to_a_site() {
    let Some(mut stage) = People::start().await else { return };
    let step = crate::user::steps();
    let (mail, hooks) = (Mail::start().await, Hooks::start().await);
    let admin = &stage.admin.clone();
    let smtp = json!({"username": "user", "password": "right", "ca.crt": mail.ca});
    admin.create(&secret("events", json!({"key": KEY, "url": hooks.url("/slack")}))).worked();
    let with_key = |spec: Value| {
        let mut spec = spec;
        spec["secretRef"] = json!({"name": "events"});
        spec
    };
    for object in [
        notifier("approvers", "Approvers", mail_to(&mail, &["approvers@example.com"])),
        notifier("operators", "Operators", with_key(json!({"slack": {}}))),
        notifier("tenants", "Tenants", mail_to(&mail, &[])),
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
        admin.create(&object).worked();
    }
    // The Secret comes later, and is asked for.
    let said = |words: &[&str]| {
        admin.until("ntf approvers", "what is missing", |live| {
            words.iter().all(|word| condition(live, "Ready").contains(word))
        });
    };
    said(&[
        "False InvalidSecret",
        "kubectl create secret generic smtp -n reprieve-system --type=reprieve.dev/notifier",
    ]);
    admin.create(&secret("smtp", smtp)).worked();
    said(&["True Ready"]);
    let contacts = json!([
        {"email": "ann@acme.example", "name": "Ann", "timeZone": "Europe/Berlin"},
        "ops@acme.example", hooks.url("/acme"), "nowhere",
    ]);
    admin.create(&site("acme", contacts)).worked();
    let live = admin.until("site acme", "its contacts judged", |live| {
        condition(live, "ContactsValid") != "absent"
    });
    let wrong =
        ["False InvalidContact", "spec.tenant.contacts[3]: \"nowhere\" is no e-mail address"];
    expect_condition(&live, "ContactsValid", &wrong);
    step("set up");

    stage.ask("first", "Site", &["id-acme"], 600);
    let letter = until("a letter to the approvers", || mail.to("approvers@example.com").pop());
    assert_eq!(letter.subject(), "1 Site to be deleted: your approval is needed");
    let digest = admin.get("dreq first")["status"]["plan"]["digest"].clone();
    for words in [
        "kubectl reprieve approve first",
        digest.as_str().expect("a digest"),
        "Acme *Corp* <b>: acme",
        "Retention window: 10 minutes",
    ] {
        assert!(letter.body.contains(words), "{words}: {}", letter.body);
    }
    assert_eq!(letter.headers["auto-submitted"], "auto-generated");
    stage.approve("first");
    let letter = until("a letter to Ann", || mail.to("ann@acme.example").pop());
    assert_eq!(letter.subject(), "acme is scheduled for deletion");
    assert!(
        letter.body.starts_with("Hello Ann,") && letter.body.contains("in Europe/Berlin"),
        "{}",
        letter.body
    );
    let post = until("an event", || hooks.at("/acme").pop());
    assert_eq!(
        (event(&post), post.json()["subject"].clone()),
        ("DeletionScheduled".into(), json!("id-acme"))
    );
    assert_eq!(post.json()["data"]["reason"], "", "the request has no tenant message");
    assert!(!letter.body.contains("a test") && !post.text.contains("a test"), "{}", post.text);
    let own = hmac(&master(), b"id-acme");
    assert!(is_signed(&post, &own) && !is_signed(&post, &master()), "signed for this tenant alone");
    let post = until("an event for the platform", || hooks.at("/platform").pop());
    assert!(is_signed(&post, &master()));
    assert_eq!(post.json()["data"]["contacts"][0]["name"], "Ann", "{}", post.text);
    step("held");
    stage.cancel("first");
    until("that it stays", || {
        mail.to("ops@acme.example").into_iter().find(|l| l.subject() == "acme stays")
    });
    until("the end for machines", || {
        once(&hooks.at("/machines")).contains(&"RequestCancelled".into()).then_some(())
    });
    // Two looks later: what was noted wrongly would have come again.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(
        of_requests(hooks.at("/machines")).len(),
        4,
        "nobody was killed, and each event came once"
    );
    step("cancelled");

    stage.hold("second", "Site", &["id-acme"], 10);
    let late = json!({"cloudEvents": {"url": hooks.url("/late")}, "suspend": true});
    admin.create(&notifier("late", "Tenants", with_key(late))).worked();
    stage.alice.until_state("second", "Completed");
    let letter = until("that it was deleted", || {
        mail.to("ann@acme.example").into_iter().find(|l| l.subject() == "acme was deleted")
    });
    assert!(letter.body.contains("It can be restored until"), "{}", letter.body);
    // Neither the Site nor the operator's memory has the contacts any more: the backup has.
    stage.operator.process_mut().restart().expect("it starts");
    stage.operator.wait_until_ready().await.expect("it is ready");
    admin
        .run(&["patch", "ntf", "late", "--type=merge", "-p", r#"{"spec":{"suspend":false}}"#], "")
        .worked();
    let post = until("an event about a site that is gone", || hooks.at("/late").pop());
    assert_eq!(
        (event(&post), &post.json()["data"]["contacts"][0]["name"]),
        ("SitePurged".into(), &json!("Ann"))
    );
    stage.restore("back", &json!({"deletionRequestRef": {"name": "second"}}));
    until("that it is back", || {
        mail.to("ann@acme.example").into_iter().find(|l| l.subject() == "acme is back")
    });
    step("deleted, and back");
    // Everything once, in its order; what was over before it was told is left out.
    let heard: Vec<String> = until("the last event", || {
        let all = once(&hooks.at("/acme"));
        (all.last()? == "SiteRestored").then_some(all)
    });
    let heard: Vec<&str> = heard.iter().map(String::as_str).collect();
    let expected = [
        "DeletionScheduled",
        "DeletionCancelled",
        "DeletionScheduled",
        "DeletionReminder",
        "SitePurged",
        "RestoreBegan",
        "SiteRestored",
    ];
    let quick = ["DeletionReminder", "RestoreBegan"];
    let mut left = heard.iter();
    for event in expected {
        let next = left.clone().next();
        assert!(next == Some(&event) || quick.contains(&event), "{event}: {heard:?}");
        if next == Some(&event) {
            left.next();
        }
    }
    assert_eq!(left.next(), None, "{heard:?}");
    let told = hooks.at("/slack").iter().map(|post| post.text.clone()).collect::<String>();
    for words in [
        "bob approved first",
        "1 Site held until",
        "Ended before its time: first",
        "Wave 1 of second is purged",
    ] {
        assert!(told.contains(words), "{words}: {told}");
    }
    let unscheduled = once(&hooks.at("/machines"));
    let unscheduled = unscheduled.iter().filter(|event| *event == "BackupsUnscheduled").count();
    assert_eq!(unscheduled, 1, "a missing schedule is reported once");
    let told = once(&of_requests(hooks.at("/machines")));
    let approved = told.iter().filter(|event| *event == "RequestApproved").count();
    assert_eq!((approved, told.len()), (4, 8), "each event by itself, and once: {told:?}");
    bad_receivers(admin, &mail, &hooks);
    step("receivers that do not take it");
    let (_, metrics) = crate::user::http(stage.operator.listen(), "/metrics").expect("metrics");
    for sample in [
        "reprieve_message_recipients_unreachable{notifier=\"strict\"} 12",
        "reprieve_messages_total{notifier=\"tenants\",event=\"SiteRestored\",outcome=\"delivered\"} 2",
        "reprieve_messages_total{notifier=\"tenants\",event=\"DeletionScheduled\",outcome=\"given_up\"} 6",
    ] {
        assert!(metrics.contains(sample), "{sample}: {metrics}");
    }
    a_password_that_changes(admin, &mail);
    step("a password that changes");
    stage.sandbox.stop().expect("nothing is left");
}

/// Who cannot be told keeps nobody else from being told, and the Notifier says who it is.
fn bad_receivers(admin: &User, mail: &Mail, hooks: &Hooks) {
    let strict = json!({
        "cloudEvents": {}, "secretRef": {"name": "events"}, "events": ["DeletionScheduled"],
    });
    admin.create(&notifier("strict", "Tenants", strict)).worked();
    let template = json!([{"event": "SitePurged", "subject": "{{ sight }}", "body": "x"}]);
    let patch = json!({"spec": {"templates": template}}).to_string();
    admin.run(&["patch", "ntf", "tenants", "--type=merge", "-p", &patch], "").worked();
    let says = |name: &str, words: &[&str]| {
        admin.until(&format!("ntf {name}"), "what is wrong", |live| {
            words.iter().all(|word| condition(live, "Ready").contains(word))
        })
    };
    says("tenants", &["False InvalidTemplate", "spec.templates[0].subject", "site, tenant"]);
    let paths = ["/hang", "/closed", "/broken", "/moved", "/busy", "/fine"];
    for path in paths {
        // By name, and by TLS, it leads to the same place.
        let named = format!("https://localhost:{}{path}", hooks.address.port());
        let contacts = json!([hooks.url(path), named, "nobody-there@acme.example"]);
        admin.create(&site(path.trim_start_matches('/'), contacts)).worked();
    }
    admin.kubectl("wait --for=condition=Ready site --all --timeout=60s").worked();
    let ids: Vec<String> = paths.iter().map(|path| format!("id-{}", &path[1..])).collect();
    let request = crate::user::request("third", "Site", &ids);
    let mut request = request;
    request["spec"]["retentionSeconds"] = json!(600);
    admin.create(&request).worked();
    admin.until_state("third", "AwaitingApproval");
    for name in ["bob", "carol"] {
        let by = admin.kubectl(&format!("get dreq third -o jsonpath={{.status.plan.digest}} --as={name} --as-group=system:masters"));
        let digest = by.worked().trim_matches('\'').to_owned();
        let approval = format!("approval.reprieve.dev/{name}={digest} {name}");
        let who = format!("--as={name}");
        admin
            .run(&["annotate", "dreq", "third", &approval, &who, "--as-group=system:masters"], "")
            .worked();
    }
    let begun = Instant::now();
    until("the one that answers", || hooks.at("/fine").pop());
    assert!(
        begun.elapsed() < Duration::from_secs(60),
        "one that hangs delays another: {:?}",
        begun.elapsed()
    );
    until("the one that was busy", || (hooks.at("/busy").len() == 2).then_some(()));
    let [first, again] = &hooks.at("/busy")[..] else { panic!("told twice") };
    assert_eq!(
        first.headers["webhook-id"], again.headers["webhook-id"],
        "so that it can be dropped"
    );
    admin.until("ntf hooks", "those that are not reached", |live| {
        let why = live["status"]["unreachable"].to_string();
        let all = [
            "it answers 500",
            "it redirects (302 Found)",
            "operation timed out",
            "connection closed",
        ];
        all.iter().all(|words| why.contains(words)) && !why.contains("429")
    });
    assert!(hooks.at("/elsewhere").is_empty(), "a redirect was followed");
    // Loopback is not public: what the Notifier does not allow is not dialled.
    let live = says(
        "strict",
        &["False DeliveryFailed", "12 recipients not reached", "it leads to 127.0.0.1"],
    );
    let why = live["status"]["unreachable"].to_string();
    for words in
        ["it leads to 127.0.0.1 without TLS", "it leads to 127.0.0.1, which is no public address"]
    {
        assert_eq!(why.matches(words).count(), 6, "{words}: {why}");
    }
    assert_eq!(hooks.at("/fine").len(), 1);
    let live = says("tenants", &["False DeliveryFailed", "no such user"]);
    assert_eq!(live["status"]["unreachable"][0]["givenUp"], true, "{live}");
    assert!(mail.to("nobody-there@acme.example").is_empty());
    let events = admin.kubectl("get events -A --field-selector involvedObject.kind=Notifier");
    assert!(
        events.worked().contains("given up: nobody-there@acme.example is not told"),
        "{events:?}"
    );
}

/// What is wrong with a Secret is told by a test message, and one that is right is used at once.
fn a_password_that_changes(admin: &User, mail: &Mail) {
    for (password, words) in [
        ("wrong", "the test message did not reach approvers@example.com"),
        ("right", "the test message has reached approvers@example.com"),
    ] {
        let patch = json!({"stringData": {"password": password}}).to_string();
        admin.run(&["patch", "secret", "smtp", "-n", "reprieve-system", "-p", &patch], "").worked();
        let test = format!("annotate ntf approvers --overwrite reprieve.dev/test={password}");
        admin.kubectl(&test).worked();
        until(words, || {
            let events =
                admin.kubectl("get events -A --field-selector involvedObject.kind=Notifier");
            events.worked().contains(words).then_some(())
        });
    }
    let subject = "A test of the Notifier approvers";
    let tests = mail.to("approvers@example.com").iter().filter(|l| l.subject() == subject).count();
    assert_eq!(tests, 1, "the one with the right password");
}
