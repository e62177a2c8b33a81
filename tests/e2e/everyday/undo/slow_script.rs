//! On-call finds an accident without knowing its time or its Sites.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;

use super::Office;
use crate::everyday::PLUGIN;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn the_list_and_the_breaker_give_the_command_for_a_slow_script() {
    let damaged = ["acme", "bolt", "cork"];
    let Some(mut office) = Office::with_databases(&["acme", "bolt", "cork", "dune"]).await else {
        return;
    };
    office.set_breaker(r#"{"mode":"Alert","sites":2}"#);
    office.run("oncall", "undo", 2, &["--since"]);
    office.run("oncall", "undo --yes", 2, &["--since"]);
    office.run("oncall", "undo --since=30M", 2, &["minutes or months"]);
    office.run("oncall", "undo --since=1m --until=2m --yes", 3, &["is earlier than sinceTime"]);

    for site in damaged {
        office
            .kubectl(&format!("create rolebinding team-0 -n {site} --clusterrole=edit --user=ed"));
    }
    office.kubectl("create configmap unwanted -n dune");
    office.kubectl("delete configmap unwanted -n dune");
    // A Secret is deleted on purpose just before the script, and one in a healthy Site while it runs.
    let retire = |site: &str, name: &str| {
        office.kubectl(&format!("create secret generic {name} -n {site}"));
        office.kubectl(&format!("delete secret {name} -n {site}"));
    };
    retire("cork", "retired");
    for site in damaged.iter().rev() {
        tokio::time::sleep(Duration::from_secs(13)).await;
        office.kubectl(&format!("delete rolebinding/team-0 sts/db -n {site}"));
        if *site == "bolt" {
            retire("dune", "unused");
        }
    }
    office.run("oncall", "timeline -o wide", 0, &["may not be over"]);

    let entries = office.entries(|it| it["manager"].is_null() && it["siteCount"] == 3);
    let undo = office.breaker_command(&entries[1..]);
    assert_eq!(undo, super::entries::undo_all(&entries[1..]));
    office.run("auditor", "status", 0, &["3 Sites lost", &undo]);
    eprintln!(
        "{}",
        office.run("oncall", "timeline -o wide", 0, &["3 RoleBinding", "1 Site: dune", &undo])
    );

    // The deleted access is an entry of its own, which on-call adds.
    let undo = super::entries::undo_all(&entries);
    office.kubectl("create secret generic later -n cork");
    office.kubectl("delete secret later -n cork");
    let parts = [
        "3 Sites. Create: 6",
        "StatefulSet.apps/{acme, bolt, cork}/db",
        "granted again:",
        "other entries from about the same time",
    ];
    eprintln!("{}", office.run("oncall", &format!("{undo} --dry-run"), 0, &parts));
    let plan = office.json("oncall", &format!("{undo} --dry-run"));
    assert_eq!(plan["undo"]["groups"][1]["namespaces"], json!(damaged));
    office.run(
        "oncall",
        "undo --since=0s --site=acme --dry-run",
        3,
        &["2 deletions before", "still down"],
    );

    office.0.operator.process_mut().kill().expect("the operator stops");
    let mut plugin = Command::new(PLUGIN);
    plugin.args(undo.split(' ')).arg("--yes").env("KUBECONFIG", office.kubeconfig("oncall"));
    let mut plugin = plugin.stdout(Stdio::piped()).spawn().expect("the plugin starts");
    let (sender, lines) = std::sync::mpsc::channel();
    let output = BufReader::new(plugin.stdout.take().expect("a pipe"));
    std::thread::spawn(move || {
        output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
    });
    office.admin.wait_until("restores", "the cause of the wait", |_| {
        lines.try_iter().any(|line| line.contains("The operator has been down"))
    });
    office.restart_operator().await;

    assert!(plugin.wait().expect("the plugin ends").success());
    assert!(damaged.iter().all(|site| office.has(&format!("sts db -n {site}"))));
    assert!(office.has("rolebinding team-0 -n acme"));
    assert!(!office.has("configmap unwanted -n dune") && !office.has("secret later -n cork"));
}
