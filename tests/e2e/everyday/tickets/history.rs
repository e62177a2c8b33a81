//! "Who has restored this tenant, and when was its backup tested?"

use serde_json::{Value, json};

use crate::everyday::{Office, PUBLIC_KEY};

fn summary(rows: &Value) -> Vec<Value> {
    let rows = rows.as_array().unwrap().iter();
    Vec::from_iter(rows.map(|it| json!([it["event"], it["outcome"], it["requester"]])))
}

#[tokio::test(flavor = "multi_thread")]
async fn history_has_drills_and_who_started_each_recovery() {
    let Some(office) = Office::start().await else { return };
    office.site("acme", 4711, false);
    office.admin.kubectl("create configmap settings -n acme").expect_ok();
    office.run("oncall", "backup acme", 0, &[]);

    let drill = |metadata| json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill", "metadata": metadata, "spec": {}});
    let forged = json!({"name": "forged", "annotations": {"reprieve.dev/requested-by": "bob"}});
    office.user("oncall").create(&drill(forged)).expect_error(&["must be oncall"]);
    let own = json!({"name": "test", "annotations": {"reprieve.dev/requested-by": "oncall"}});
    office.user("oncall").create(&drill(own)).expect_ok();
    office.admin.wait_until("restoredrill test", "a run", |it| it["status"]["runs"].is_array());
    let first = json!(["Drill", "Verified", "oncall"]);
    assert_eq!(summary(&office.json("auditor", "history acme")), std::slice::from_ref(&first));

    office.run("oncall", "drill test", 0, &[]);
    office.run("oncall", "inspect site-4711 --keep 10m", 0, &[]);
    office.admin.kubectl("delete configmap settings -n acme").expect_ok();
    office.run("oncall", "restore site site-4711 --name back", 0, &[]);

    let mut expected = vec![
        first,
        json!(["Drill", "Verified", null]),
        json!(["Inspection", "Verified", "oncall"]),
        json!(["Restore", "Verified", "oncall"]),
    ];
    let stored = || {
        let (_, text) =
            office.on_store(&["history", "acme", "-o", "json", "--trusted-key-file", PUBLIC_KEY]);
        let mut rows = summary(&serde_json::from_str(&text).unwrap());
        rows.sort_by_key(Value::to_string);
        rows
    };
    office.admin.wait_until("restore back", "its record", |_| stored().len() == expected.len());
    expected.sort_by_key(Value::to_string);
    assert_eq!(stored(), expected);
}
