//! A Site has more deletions than one undo reads.

use std::time::Duration;

use reprieve::kinds::{Site, Time};
use reprieve::store::journal::{self, BinFile};
use reprieve::store::{Identity, Options, Store};
use serde_json::json;

use super::{Office, undo_from_now};
use crate::everyday::SIGNING_KEY;
use crate::support::install::{turn_off_bin, turn_on_bin};

/// Writes the journal directly, because the API server would need minutes for so many objects.
async fn record_deletions(office: &Office, count: usize) {
    let mut options = Options::new(&office.sandbox.store_url());
    let (_, key_file) = SIGNING_KEY.split_once('=').expect("a flag with a value");
    options.keys.sign_with(key_file.as_ref()).expect("a signing key");
    let store = Store::open_with(options).await.expect("the store opens");

    let site: Site = serde_json::from_value(office.admin.get("site acme")).expect("a Site");
    let site = Identity::of(&site);
    let now = Time::from(chrono::Utc::now());

    let location = BinFile::new_location(&site, journal::JOURNAL, now, 3600);
    let header = journal::header(&site, journal::JOURNAL, now);
    let mut writer = store.write(&location, &header).expect("a new file");
    for number in 0..count {
        let name = format!("page-{number:05}");
        let metadata = json!({"name": name, "uid": name, "namespace": "acme"});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        writer
            .add(&journal::entry_of(object).expect("an entry"))
            .await
            .expect("the entry is written");
    }
    writer.finish().await.expect("the file is complete");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn unread_deletions_come_from_the_next_undo_and_not_from_a_backup() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.run("oncall", "backup acme", 0, &[]);
    office.kubectl(r#"patch secret db -n acme -p {"stringData":{"password":"today"}}"#);
    let before = office.database("acme");

    let with_gap = undo_from_now();
    turn_off_bin(&office.sandbox);
    office.admin.wait_until("configmap reprieve-journal -n reprieve-system", "no bin", |it| {
        !it["data"].to_string().contains("default")
    });
    std::thread::sleep(Duration::from_secs(2));
    turn_on_bin(&office.sandbox);
    office.wait_for_journal("Secret");

    let without_gap = undo_from_now();
    record_deletions(&office, 20_001).await;
    std::thread::sleep(Duration::from_millis(1100));
    office.kubectl("delete secret db -n acme");

    let flags = "--site=acme --object=secret/db --yes";
    let output = office.run("oncall", &format!("{without_gap} {flags}"), 3, &["reads only"]);
    office.run("oncall", &format!("{with_gap} {flags}"), 3, &["reads only"]);
    assert!(!office.has("secret db -n acme"));

    let since = output.split('`').find(|it| it.starts_with("--since=")).expect(&output);
    office.run("oncall", &format!("undo {since} --site=acme --yes"), 0, &[]);
    assert_eq!(office.database("acme"), before);
}
