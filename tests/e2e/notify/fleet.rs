//! Restores a lost fleet in a new cluster and kills the operator twice during the restore. Every
//! tenant must still get the start, an update and the completion.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use chrono::{DateTime, Utc};
use reprieve::sandbox::proxy::{Fault, Rule, Verb};
use serde_json::{Value, json};

use super::receivers::{Hooks, Mail};
use super::{KEY, event, mail_to, notifier, secret, site, until};
use crate::support::user::{REPRIEVE, User, WAIT_TIMEOUT, all_steps, copy_dir};

/// The keyword in the e-mail subject, and the event name.
const BEGAN: [&str; 2] = ["being", "RestoreBegan"];
const UPDATE: [&str; 2] = ["Update", "RestoreUpdate"];
const RESTORED: [&str; 2] = ["been", "SiteRestored"];

/// Returns the state of each page, keyed by its URL token.
fn states(pages: &Path) -> BTreeMap<String, String> {
    let dirs = std::fs::read_dir(pages)
        .expect("the pages directory is readable")
        .map(|entry| entry.expect("an entry"));
    let found = dirs.filter_map(|dir| {
        let state = std::fs::read(dir.path().join("state.json")).ok()?;
        let state: Value = serde_json::from_slice(&state).ok()?;
        Some((dir.file_name().into_string().ok()?, state["state"].as_str()?.to_owned()))
    });
    found.collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn notifies_every_tenant_of_a_fleet_restore_despite_crashes() {
    let (sites, cadence) = if all_steps() { (400, 30) } else { (24, 10) };
    let Some(first) = new_sandbox().await else { return };
    let step = crate::support::user::steps();
    install(&first).await;
    let pages = tempfile::tempdir().expect("a temporary directory");
    let url = format!("--pages-url=file://{}", pages.path().display());
    let flags = [url.as_str(), "--pages-address=https://status.example.com"];
    let operator = first.start_operator(&flags).await.expect("the operator starts");
    let (mail, hooks) = (Mail::start().await, Hooks::start().await);
    let admin = User::admin(&first);
    let names: Vec<String> = (0..sites).map(|n| format!("t{n}")).collect();
    let list =
        |items: Vec<_>| json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
    let contacts =
        |name: &String| json!([format!("{name}@acme.example"), hooks.url(&format!("/{name}"))]);
    let all = names.iter().map(|name| site(name, contacts(name))).collect();
    admin.with_input("create -f -", &list(all)).expect_ok();
    admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    let backup = |name: &String| {
        json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name},
            "spec": {"siteRef": {"name": name}},
        })
    };
    admin.with_input("create -f -", &list(names.iter().map(backup).collect())).expect_ok();
    admin.kubectl("wait --for=condition=Verified bkp --all").expect_ok();
    step("backed up");
    // The contacts must be available from the backup store alone.
    let list =
        Command::new(REPRIEVE).args(["contacts", "--store-url", &first.store_url()]).output();
    let list = String::from_utf8(list.expect("reprieve contacts runs").stdout).expect("text");
    assert_eq!(list.lines().count(), 1 + 2 * sites, "{list}");
    assert!(list.contains("id-t1,t1,Acme *Corp* <b>,,t1@acme.example,,,,\n"), "{list}");
    let wait_for_pages = |state: &str| {
        until(&format!("{sites} pages in state {state}"), || {
            let found = states(pages.path());
            (found.len() == sites && found.values().all(|found| found == state)).then_some(found)
        })
    };
    let before = wait_for_pages("InService");
    drop(operator);
    let second = new_sandbox().await.expect("another cluster");
    copy_dir(&first.store_dir(), &second.store_dir());
    drop(first);
    install(&second).await;
    let proxy = second.start_proxy().expect("a proxy");
    let kubeconfig = proxy.kubeconfig(&second.operator_kubeconfig()).expect("a kubeconfig");
    let mut operator =
        second.start_operator_as(&kubeconfig, &flags).await.expect("the operator starts");
    let missing = wait_for_pages("Missing");
    assert!(before.keys().eq(missing.keys()), "the page URLs are unchanged");
    let admin = User::admin(&second);
    let smtp = json!({"username": "user", "password": "right", "ca.crt": mail.ca});
    let delivery = json!({
        "allowedNetworks": ["127.0.0.0/8"], "maxPerMinute": 60000, "minIntervalSeconds": 0, "updateEverySeconds": cadence,
    });
    let events = json!({"cloudEvents": {}, "secretRef": {"name": "events"}, "delivery": delivery});
    let mut emails = mail_to(&mail, &[]);
    emails["delivery"] = delivery;
    emails["provider"] = json!({"name": "<Example>", "supportEmail": "help@example.com"});
    for object in [
        secret("smtp", smtp),
        secret("events", json!({"key": KEY})),
        notifier("mail", "Tenants", emails),
        notifier("hooks", "Tenants", events),
    ] {
        admin.create(&object).expect_ok();
    }
    let restore = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "back"},
        "spec": {"source": {"store": "All"}},
    });
    // Block the restore until the updates have been checked.
    proxy.add(Rule::new(Fault::Hold).verb(Verb::Create).resource("namespaces"));
    admin.create(&restore).expect_ok();
    let wait_for_emails = |subject: &str, tenants: usize| {
        until(&format!("{tenants} tenants with a subject containing {subject:?}"), || {
            let emails = mail.emails();
            let found = emails
                .iter()
                .filter(|email| email.subject().contains(subject))
                .map(|email| &email.to);
            (found.collect::<BTreeSet<_>>().len() >= tenants).then_some(())
        });
    };
    let mut kill = || {
        operator.process_mut().kill().expect("the operator is killed");
        std::thread::sleep(Duration::from_secs(1));
        operator.process_mut().start().expect("the operator restarts");
        step("killed and restarted");
    };
    wait_for_emails(BEGAN[0], sites / 4);
    kill();
    wait_for_emails(UPDATE[0], sites);
    for name in &names {
        let (began, update) = until(&format!("an update for {name}"), || {
            let posts = hooks.at(&format!("/{name}"));
            let sent = |what: &str| {
                let post = posts.iter().find(|post| event(post) == what)?;
                post.json()["time"].as_str()?.parse::<DateTime<Utc>>().ok()
            };
            sent(BEGAN[1]).zip(sent(UPDATE[1]))
        });
        assert!(
            (update - began).num_seconds() >= cadence,
            "{name}: began at {began}, update at {update}"
        );
    }
    let mut emails = mail.to("t1@acme.example").into_iter();
    let update = emails.find(|email| email.subject().contains(UPDATE[0])).expect("an update");
    for expected in ["id-t1", "estimate", "UTC", "help@example.com"] {
        assert!(update.body.contains(expected), "{expected}: {}", update.body);
    }
    proxy.clear();
    proxy.heal();
    wait_for_emails(RESTORED[0], sites / 4);
    kill();
    // The wait spans several crashes.
    admin.wait_until_within(2 * WAIT_TIMEOUT, "restore back", "success", |it| {
        crate::support::user::condition(it, "Succeeded").starts_with("True")
    });
    step("restored");
    wait_for_pages("InService");
    let token = before.keys().find(|token| update.body.contains(token.as_str()));
    let token = token.unwrap_or_else(|| panic!("no link to a page: {}", update.body));
    let html =
        std::fs::read_to_string(pages.path().join(token).join("index.html")).expect("a page");
    for expected in ["id-t1", "&lt;Example&gt;", "mailto:help@example.com"] {
        assert!(html.contains(expected), "{expected}: {html}");
    }

    // Deduplicate by message ID.
    let by_mail = |name: &String| {
        let emails = mail.to(&format!("{name}@acme.example"));
        emails
            .into_iter()
            .map(|l| (l.headers["message-id"].clone(), l.subject().to_owned()))
            .collect()
    };
    let by_hook = |name: &String| {
        let posts = hooks.at(&format!("/{name}"));
        posts.iter().map(|post| (post.headers["webhook-id"].clone(), event(post))).collect()
    };
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for name in &names {
        let received = until(&format!("the completion message for {name}"), || {
            let received: [BTreeSet<(String, String)>; 2] = [by_mail(name), by_hook(name)];
            let ended = received
                .iter()
                .zip(RESTORED)
                .all(|(all, end)| all.iter().any(|(_, found)| found.contains(end)));
            ended.then_some(received)
        });
        for (all, keyword) in received.iter().zip(BEGAN).chain(received.iter().zip(RESTORED)) {
            assert_eq!(
                all.iter().filter(|(_, found)| found.contains(keyword)).count(),
                1,
                "{name}: {all:?}"
            );
        }
        for (_, found) in received.into_iter().flatten() {
            *counts.entry(found).or_default() += 1;
        }
    }
    eprintln!("messages to {sites} tenants by e-mail and webhook: {counts:?}");
    let (emails, posts) = (mail.emails().len(), counts.values().sum::<usize>());
    eprintln!("received {emails} e-mails; {posts} distinct messages on both channels");
    second.stop().expect("the sandbox stops cleanly");
}
