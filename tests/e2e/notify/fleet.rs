//! A fleet is lost with its cluster and comes back in another one: every tenant hears of the start, of how it
//! stands and of the end, though the operator is killed twice meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chrono::{DateTime, Utc};
use reprieve::sandbox::Sandbox;
use reprieve::sandbox::proxy::{Fault, Rule, Verb};
use serde_json::{Value, json};

use super::receivers::{Hooks, Mail};
use super::{KEY, event, mail_to, notifier, secret, site, until};
use crate::user::{REPRIEVE, User, all_steps, copy_folder};

/// Each message by the end of its letter's subject, and by its event.
const BEGAN: [&str; 2] = [" is being restored", "RestoreBegan"];
const UPDATE: [&str; 2] = [": update on the restore", "RestoreUpdate"];
const BACK: [&str; 2] = [" is back", "SiteRestored"];

/// What each page says, by the word in its address.
fn states(pages: &Path) -> BTreeMap<String, String> {
    let folders = std::fs::read_dir(pages).expect("a folder").map(|entry| entry.expect("an entry"));
    let said = folders.filter_map(|folder| {
        let state = std::fs::read(folder.path().join("state.json")).ok()?;
        let state: Value = serde_json::from_slice(&state).ok()?;
        Some((folder.file_name().into_string().ok()?, state["state"].as_str()?.to_owned()))
    });
    said.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_tenant_of_a_lost_fleet_hears_that_the_site_is_back() {
    let (sites, cadence) = if all_steps() { (400, 30) } else { (24, 10) };
    let Some(first) = Sandbox::for_test(REPRIEVE).await else { return };
    let step = crate::user::steps();
    first.install().await.expect("it can be installed");
    let pages = tempfile::tempdir().expect("a folder");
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
    admin.with_input("create -f -", &list(all)).worked();
    admin.kubectl("wait --for=condition=Ready site --all --timeout=300s").worked();
    let backup = |name: &String| {
        json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name},
            "spec": {"siteRef": {"name": name}},
        })
    };
    admin.with_input("create -f -", &list(names.iter().map(backup).collect())).worked();
    admin.kubectl("wait --for=condition=Verified bkp --all --timeout=300s").worked();
    step("backed up");
    // What the platform has on the day on which the cluster is gone.
    let list =
        Command::new(REPRIEVE).args(["contacts", "--store-url", &first.store_url()]).output();
    let list = String::from_utf8(list.expect("it runs").stdout).expect("text");
    assert_eq!(list.lines().count(), 1 + 2 * sites, "{list}");
    assert!(list.contains("id-t1,t1,Acme *Corp* <b>,,t1@acme.example,,,\n"), "{list}");
    let all_say = |state: &str| {
        until(&format!("{sites} pages that say {state}"), || {
            let said = states(pages.path());
            (said.len() == sites && said.values().all(|said| said == state)).then_some(said)
        })
    };
    let before = all_say("InService");
    drop(operator);
    let second = Sandbox::for_test(REPRIEVE).await.expect("another cluster");
    copy_folder(&first.store_dir(), &second.store_dir());
    drop(first);
    second.install().await.expect("it can be installed");
    let proxy = second.start_proxy().expect("a proxy");
    let kubeconfig = proxy.kubeconfig(&second.operator_kubeconfig()).expect("a kubeconfig");
    let mut operator =
        second.start_operator_as(&kubeconfig, &flags).await.expect("the operator starts");
    let missing = all_say("Missing");
    assert!(before.keys().eq(missing.keys()), "each page has its address still");
    let admin = User::admin(&second);
    let smtp = json!({"username": "user", "password": "right", "ca.crt": mail.ca});
    let delivery = json!({
        "allowedNetworks": ["127.0.0.0/8"], "maxPerMinute": 60000, "minIntervalSeconds": 0, "updateEverySeconds": cadence,
    });
    let events = json!({"cloudEvents": {}, "secretRef": {"name": "events"}, "delivery": delivery});
    let mut letters = mail_to(&mail, &[]);
    letters["delivery"] = delivery;
    for object in [
        secret("smtp", smtp),
        secret("events", json!({"key": KEY})),
        notifier("mail", "Tenants", letters),
        notifier("hooks", "Tenants", events),
    ] {
        admin.create(&object).worked();
    }
    let back = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "back"},
        "spec": {"source": {"store": "All"}},
    });
    // So the restore takes as long as this test needs.
    proxy.add(Rule::new(Fault::Hold).verb(Verb::Create).resource("namespaces"));
    admin.create(&back).worked();
    let told = |subject: &str, tenants: usize| {
        until(&format!("{tenants} tenants told {subject:?}"), || {
            let letters = mail.letters();
            let said =
                letters.iter().map(|letter| letter.subject()).filter(|said| said.contains(subject));
            (said.collect::<BTreeSet<_>>().len() >= tenants).then_some(())
        });
    };
    let mut kill = || {
        operator.process_mut().kill().expect("it is killed");
        std::thread::sleep(Duration::from_secs(1));
        operator.process_mut().start().expect("it starts again");
        step("killed, and started again");
    };
    told(BEGAN[0], sites / 4);
    kill();
    told(UPDATE[0], sites);
    for name in &names {
        let (began, update) = until(&format!("an update for {name}"), || {
            let posts = hooks.at(&format!("/{name}"));
            let sent = |what: &str| {
                let post = posts.iter().find(|post| event(post) == what)?;
                post.json()["time"].as_str()?.parse::<DateTime<Utc>>().ok()
            };
            sent(BEGAN[1]).zip(sent(UPDATE[1]))
        });
        assert!((update - began).num_seconds() >= cadence, "{name}: at {began}, and at {update}");
    }
    let mut letters = mail.to("t1@acme.example").into_iter();
    let update = letters.find(|letter| letter.subject().contains(UPDATE[0])).expect("an update");
    assert!(
        update.body.contains("There is no reliable estimate yet. Next update at"),
        "{}",
        update.body
    );
    proxy.clear();
    proxy.heal();
    told(BACK[0], sites / 4);
    kill();
    admin.kubectl("wait --for=condition=Succeeded restore back --timeout=600s").worked();
    step("restored");
    all_say("InService");
    let page = mail
        .to("t1@acme.example")
        .into_iter()
        .find(|letter| letter.body.contains("https://status"));
    let page = page.map(|letter| before.keys().any(|word| letter.body.contains(word.as_str())));
    assert_ne!(page, Some(false), "the address in a letter is none of a page");

    // By their ids: what came again is one message.
    let by_mail = |name: &String| {
        let letters = mail.to(&format!("{name}@acme.example"));
        letters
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
        let [starts, ends] =
            [BEGAN, BACK].map(|[subject, event]| [format!("{name}{subject}"), event.to_owned()]);
        let heard = until(&format!("the end of {name}"), || {
            let heard: [BTreeSet<(String, String)>; 2] = [by_mail(name), by_hook(name)];
            let ended =
                heard.iter().zip(&ends).all(|(all, end)| all.iter().any(|(_, said)| said == end));
            ended.then_some(heard)
        });
        for (all, once) in heard.iter().zip(&starts).chain(heard.iter().zip(&ends)) {
            assert_eq!(all.iter().filter(|(_, said)| said == once).count(), 1, "{name}: {all:?}");
        }
        for (_, said) in heard.into_iter().flatten() {
            *counts.entry(said.replace(name.as_str(), "…")).or_default() += 1;
        }
    }
    eprintln!("{sites} tenants, by mail and by webhook: {counts:?}");
    let (letters, posts) = (mail.letters().len(), counts.values().sum::<usize>());
    eprintln!("{letters} letters came, {posts} messages in all without those that came again");
    second.stop().expect("nothing is left");
}
