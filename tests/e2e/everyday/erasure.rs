//! A purged tenant's backups are erased early, and an auditor checks the history and the record.

use std::process::Command;

use reprieve::store::{Purge, Store};
use serde_json::{Value, json};

use super::{Office, PUBLIC_KEY};
use crate::support::audit::expect_invariants;
use crate::support::files::paths_below;
use crate::support::s3::S3;
use crate::support::user::{REPRIEVE, condition, expect_condition};

impl Office {
    /// Runs `reprieve` on the store, without a kubeconfig. Returns whether it succeeded, and its output.
    pub(super) fn on_store(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(REPRIEVE);
        let output = command
            .args(args)
            .args(["--store-url", &self.sandbox.store_url()])
            .output()
            .expect("it runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    fn verify(&self, id: &str) -> (bool, String) {
        self.on_store(&["verify-erasure", id, "--trusted-key-file", PUBLIC_KEY])
    }
}

fn expect_a_public_key_to_suffice(office: &Office) {
    office.follow("auditor", "docs/tickets.md", "reprieve verify-erasure");
    let export = ["verify-erasure", "site-4711", "--trusted-key-file", PUBLIC_KEY, "-o", "signed"];
    let (signed, file) = (office.on_store(&export).1, office.sandbox.dir().join("erasure.json"));
    let pretty =
        serde_json::to_string_pretty(&serde_json::from_str::<Value>(&signed).unwrap()).unwrap();
    let utf16 = format!("\u{feff}{}", pretty.replace('\n', "\r\n"));
    let plain = office.on_store(&[&export[..5], &["json"]].concat()).1;

    for (id, content, code, expected) in [
        (
            "site-4711",
            Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes)),
            0,
            "Verified",
        ),
        ("site-2", signed.clone().into(), 1, "is the record of \"site-4711\""),
        ("site-2", signed.replace("site-4711", "site-2").into(), 1, "no valid signature"),
        ("site-4711", signed.replace("etcd backups", "nothing").into(), 1, "no valid signature"),
        ("site-4711", plain.into(), 1, "-o signed"),
        ("site-4711", vec![b' '; 2 << 20], 1, "larger than 1 MiB"),
    ] {
        std::fs::write(&file, content).unwrap();
        let mut verify = std::process::Command::new(REPRIEVE);
        verify.args(["verify-erasure", id, "--trusted-key-file", PUBLIC_KEY, "--file"]).arg(&file);
        let output = verify.env_clear().output().unwrap();

        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && text.contains(expected),
            "{expected}: {text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_needs_the_override_quorum_and_leaves_a_signed_record() {
    let Some(office) = Office::start().await else { return };
    let (admin, dave) = (&office.admin, office.user("dave"));

    admin.wait_until(
        "configmap reprieve-journal -n reprieve-system",
        "a journal",
        Value::is_object,
    );
    office.site("acme", 4711, false);
    admin.kubectl("create secret generic old -n acme").expect_ok();
    admin.kubectl("label secret old -n acme changed=true").expect_ok();
    admin.kubectl("delete secret old -n acme").expect_ok();
    office.site("globex", 2, false);
    admin
        .kubectl(r#"patch site acme --type=merge -p {"spec":{"tenant":{"name":"=1+1"}}}"#)
        .expect_ok();
    let policy = r#"{"spec":{"retention":{"defaultSeconds":10},"quorum":{"overrideApprovals":3},"waves":{"pauseSeconds":0}}}"#;
    office
        .user("owner")
        .kubectl(&format!("patch deletionpolicy default --type=merge -p {policy}"))
        .expect_ok();
    office.run(
        "alice",
        "erase site site-4711 --reason=x --dry-run",
        3,
        &["Site acme, which exists"],
    );
    office.run("alice", "request site/acme --reason=typo --name=oops --yes", 0, &[]);
    office.run("oncall", "cancel oops --reason=renewed", 0, &["cancelled by oncall: renewed"]);
    office.run(
        "alice",
        "request site/acme site/globex --reason=ended --ticket=OPS-7 --name=leaving --yes",
        0,
        &[],
    );
    office.approve("leaving");
    admin.wait_for_state("leaving", "Completed");
    office.run(
        "auditor",
        "explain site-4711",
        0,
        &["purged by dreq/leaving", "bob, carol", "OPS-7"],
    );
    office.alice.kubectl("delete dreq leaving").expect_error(&["delete-tombstone"]);
    assert!(office.verify("site-4711").1.contains("not erased"));
    let (_, contacts) = office.on_store(&["contacts"]);
    assert!(contacts.lines().any(|it| it.contains(",'=1+1,") && it.ends_with('Z')), "{contacts}");

    office.run("alice", "erase site site-2 --reason=x --name=unsure --retention=1h --yes", 0, &[]);
    office.approve("unsure");
    dave.approve("unsure", "dave").expect_ok();
    admin.wait_for_state("unsure", "Held");
    office.run("oncall", "cancel unsure", 0, &["nothing was erased"]);
    assert_eq!(admin.get("dreq unsure")["status"]["approvals"][2]["user"], "dave");

    // A restore during the window cancels the erasure.
    office.run(
        "alice",
        "erase site site-2 --reason=x --name=too-soon --retention=1h --yes",
        0,
        &[],
    );
    office.approve("too-soon");
    dave.approve("too-soon", "dave").expect_ok();
    admin.wait_until("dreq too-soon", "a window", |live| !live["status"]["retention"].is_null());
    office.run("oncall", "restore site site-2 --include-purged", 0, &[]);
    expect_condition(
        &admin.wait_for_state("too-soon", "Cancelled"),
        "Succeeded",
        &["NotPurged", "nothing was erased"],
    );
    assert_eq!(expect_invariants(&office.sandbox), 2);

    let (archives, others) = (office.stored("sites/site-4711"), office.stored("sites/site-2"));
    assert_eq!(
        office.journal_files("site-4711").len(),
        2,
        "the journal has the change and the deletion of the Secret, and nothing of the purge"
    );
    office.follow("alice", "docs/compliance.md", "kubectl reprieve erase");
    office.approve("erase-acme");
    admin.wait_until("dreq erase-acme", "two approvals", |live| {
        condition(live, "Approved").contains("2 of 3")
    });
    dave.approve("erase-acme", "dave").expect_ok();
    admin.wait_until("dreq erase-acme", "a window", |live| !live["status"]["retention"].is_null());
    assert_eq!(
        office.stored("sites/site-4711"),
        archives,
        "nothing may be erased during the window"
    );
    admin.wait_for_state("erase-acme", "Completed");
    assert_eq!((office.stored("sites/site-4711"), office.stored("sites/site-2")), (vec![], others));
    admin.wait_until("dreq leaving", "the record", |live| {
        live["status"]["erased"][0]["id"] == "site-4711"
    });
    office.follow("auditor", "docs/compliance.md", "reprieve verify-erasure");
    expect_a_public_key_to_suffice(&office);
    assert!(office.verify("site-4711").1.contains("etcd backups"));
    assert!(!office.verify("site-2").0 && !office.on_store(&["verify-erasure", "site-4711"]).0);

    // The store has the same history as the cluster, even after the request is deleted.
    office.follow("auditor", "docs/compliance.md", "kubectl reprieve history");
    office.follow("auditor", "docs/compliance.md", "reprieve history");
    let listed = office.json("auditor", "history --since 1h");
    office.user("owner").kubectl("delete dreq leaving").expect_ok();
    let (is_ok, text) =
        office.on_store(&["history", "-o", "json", "--trusted-key-file", PUBLIC_KEY]);
    assert_eq!(
        (is_ok, serde_json::from_str::<Value>(&text).ok()),
        (true, Some(listed.clone())),
        "{text}"
    );
    let row = |object: &str| {
        let found = listed
            .as_array()
            .into_iter()
            .flatten()
            .find(|it| it["object"] == object && it["id"] == "site-4711");
        let fields =
            ["outcome", "tenant", "requester", "reason", "ticket", "stoppedBy", "stopReason"];
        json!(fields.map(|field| &found.expect(object)[field]))
    };
    assert_eq!(
        row("dreq/oops"),
        json!(["Cancelled", "=1+1", "alice", "typo", null, "oncall", "renewed"])
    );
    assert_eq!(
        row("dreq/leaving"),
        json!(["Purged", "=1+1", "alice", "ended", "OPS-7", null, null])
    );
    assert_eq!(row("dreq/erase-acme")[0], "Erased");
    let (_, csv) = office.on_store(&["history", "globex", "-o", "csv"]);
    assert!(csv.contains(",Restore,site-2,") && !csv.contains("site-4711"), "{csv}");
    assert!(!office.on_store(&["history", "-o", "csv"]).1.contains(",=1+1"));

    let [record] = &office.stored("ledger/erased")[..] else {
        panic!("expected one erasure record")
    };
    let text = std::fs::read_to_string(record).expect("the record");
    std::fs::write(record, text.replace("erase-acme", "erase-fake")).expect("a forged record");
    let (is_ok, why) = office.verify("site-4711");
    assert!(!is_ok && why.contains("signature"), "{why}");
    office.0.sandbox.stop().expect("the sandbox stops");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_erasure_keeps_the_backups_of_an_earlier_owner_of_the_id() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    let policy = r#"{"spec":{"retention":{"defaultSeconds":10},"quorum":{"overrideApprovals":2}}}"#;
    admin.kubectl(&format!("patch deletionpolicy default --type=merge -p {policy}")).expect_ok();
    let carry_out = |verb: &str| {
        office.run("alice", &format!("{verb} site site-7 --reason=x --name={verb} --yes"), 0, &[]);
        office.approve(verb);
        admin.wait_for_state(verb, "Completed")
    };
    office.site("first", 7, false);
    office.run("oncall", "backup site-7", 0, &[]);
    carry_out("release");
    let kept = office.stored("sites/site-7");
    office.site("second", 7, false);
    carry_out("request");
    assert!(!kept.is_empty() && office.stored("sites/site-7").len() > kept.len());
    expect_condition(&carry_out("erase"), "Succeeded", &["not erased", "Site first"]);
    assert_eq!(office.stored("sites/site-7"), kept);
    admin.wait_until("dreq request", "the record", |live| live["status"]["erased"][0].is_object());
    let (is_verified, record) = office.verify("site-7");
    assert!(is_verified && record.contains("Site first"), "{record}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_released_id_is_erasable_within_the_limit_and_is_named_until_then() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    let set_policy = |spec: Value| {
        admin
            .kubectl(&format!("patch dpol default --type=merge -p {}", json!({"spec": spec})))
            .expect_ok();
    };
    set_policy(json!({"retention": {"defaultSeconds": 10}, "quorum": {"overrideApprovals": 2}}));
    let start = |verb: &str, id: u32| {
        office.run(
            "alice",
            &format!("{verb} site site-{id} --reason=x --name={verb}-{id} --yes"),
            0,
            &[],
        );
        office.approve(&format!("{verb}-{id}"));
        format!("{verb}-{id}")
    };
    office.site("twice", 1, false);
    office.run("oncall", "backup site-1", 0, &[]);
    admin.wait_for_state(&start("release", 1), "Completed");
    admin.kubectl("annotate namespace twice reprieve.dev/adopt=twice").expect_ok();
    office.site("twice", 2, false);
    office.run("lawyer", "legal-hold twice --reason=audit", 0, &[]);
    office.run("alice", "erase site site-1 --reason=x --dry-run", 3, &["legal hold"]);
    office.run("lawyer", "legal-hold twice --lift", 0, &[]);
    admin.wait_for_state(&start("request", 2), "Completed");

    // A Restore that waits for another tenant's request delays nothing.
    office.site("other", 3, false);
    office.request_deletion("open", "Site", &["site-3"], 3600);
    let spec = json!({"source": {"deletionRequestRef": {"name": "open"}}});
    admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "waits"}, "spec": spec})).expect_ok();
    admin.wait_for_state(&start("erase", 2), "Completed");
    expect_condition(&admin.get("restore waits"), "Succeeded", &["RequestStillOpen"]);
    admin
        .wait_until("dreq request-2", "the record", |live| live["status"]["erased"][0].is_object());
    let (is_verified, record) = office.verify("site-2");
    assert!(is_verified && record.contains("1 backup under the earlier ID site-1"), "{record}");

    start("erase", 1);
    // A policy that changes before the approvals are counted would change the plan.
    admin.kubectl("wait --for=condition=Approved dreq/erase-1").expect_ok();
    set_policy(json!({"blastRadius": {"rolling": {"maxEntities": 1}}}));
    admin.wait_until("dreq erase-1", "the limit", |it| {
        condition(it, "WithinBlastRadius").contains("1 of 1 Site erased")
    });
    assert!(!office.stored("sites/site-1").is_empty());
    set_policy(json!({"blastRadius": {"rolling": {"maxEntities": 2}}}));
    admin.wait_for_state("erase-1", "Completed");
    assert_eq!(office.stored("sites/site-1"), [""; 0]);
    admin
        .wait_until("dreq release-1", "the record", |live| live["status"]["erased"][0].is_object());
    assert!(office.verify("site-1").1.contains("the released namespaces"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn a_record_says_what_a_versioned_bucket_still_holds() {
    let Some(server) = S3::start() else { return };
    let store = Store::open_with(server.options("s3://backups/a")).await.expect("open the store");
    let old_versions = async |id: &str| {
        let purge: Purge = serde_json::from_value(json!({
            "format": "", "kind": "Site", "id": id, "name": "acme", "uid": "u", "time": "2026-12-01T00:00:00Z",
            "request": "r", "requestUid": "r", "digest": "d", "requestedBy": "alice", "approvedBy": [],
        })).expect("a purge");
        store.record_purge(&purge).await.expect("record it");
        store.old_versions(&purge).await.expect("ask the bucket")
    };
    assert_eq!(old_versions("s-1").await, None);
    let versions = server.enable_versioning();
    assert!(old_versions("s-2").await.is_some_and(|it| it.contains("sites/s-2/")));
    store.delete_archive("sites/s-2/b.u.jsonl.zst").await.expect("write and delete a mark");
    assert!(store.site_archives("sites/s-2").await.expect("list the files").is_empty());
    assert!(
        paths_below(&versions).iter().any(|it| it.is_file()),
        "the bucket keeps what was deleted"
    );
}
