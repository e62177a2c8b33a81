//! Mixes commits, syncs, approvals, cancellations and restarts of the operator in a seeded order.

use std::time::Duration;

use serde_json::Value;

use super::platform::{APPROVERS, Platform, manifest_in_guide};
use crate::plugin::PluginUser;
use crate::real_node::stage::eventually;
use crate::support::checks::{elements, text};
use crate::support::user::{expect_condition, seeds};

const TENANTS: [(&str, &str); 2] = [("acme", "site-4711"), ("globex", "site-4712")];
const STEPS: usize = 50;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn no_order_of_commits_and_approvals_loses_a_tenant() {
    for seed in seeds("1") {
        let Some(mut platform) = Platform::install().await else { return };
        platform.onboard(&TENANTS.map(|(name, _)| name));
        for (name, _) in TENANTS {
            platform.stage.admin.wait_until(&format!("site {name}"), "a backup", |it| {
                it["status"]["lastBackup"].is_object()
            });
        }

        let mut random = fastrand::Rng::with_seed(seed);
        for step in 0..STEPS {
            let action = act(&mut platform, &mut random, step);
            let syncs = random.bool();
            if syncs {
                platform.sync();
            }
            eprintln!("seed {seed}, step {step}: {action}; sync: {syncs}");
            std::thread::sleep(Duration::from_millis(random.u64(..5000)));
        }

        settle(&mut platform);
        for it in requests(&platform) {
            eprintln!("{}: {}", it["metadata"]["name"], it["status"]["message"]);
        }
        for (name, id) in TENANTS {
            recover(&platform, name, id);
        }
    }
}

fn requests(platform: &Platform) -> Vec<Value> {
    elements(&platform.stage.admin.get("dreq")["items"]).to_vec()
}

/// Each commit reaches the cluster with a later sync.
fn act(platform: &mut Platform, random: &mut fastrand::Rng, step: usize) -> String {
    let (name, id) = TENANTS[random.usize(..TENANTS.len())];
    let of_requests = platform.files.keys().filter(|it| it.starts_with("requests/r"));
    let file = random.choice(Vec::from_iter(of_requests.cloned()));

    match (random.u8(..14), file) {
        (0, _) => {
            platform.remove_tenant(name);
            format!("remove {name}")
        }
        (1, _) => {
            platform.add_tenant(name);
            format!("add {name}")
        }
        (2, _) => {
            platform.stage.admin.kubectl("delete pods -n reprieve-system -l app.kubernetes.io/name=reprieve --wait=false").expect_ok();
            "restart the operator".to_owned()
        }
        (3, Some(file)) => {
            let manifest = platform.files.get_mut(&file).unwrap();
            *manifest = manifest.replace("  cancel: true\n", "") + "  cancel: true\n";
            format!("cancel {file}")
        }
        (4 | 5, Some(_)) => {
            platform.files.values_mut().for_each(|it| *it = it.replace("[wrong-", "["));
            "correct the IDs".to_owned()
        }
        (3..=7, _) => {
            let id = if random.u8(..3) == 0 { format!("wrong-{id}") } else { id.to_owned() };
            let manifest =
                manifest_in_guide(super::REQUEST).replace("contract-ended", &format!("r{step}"));
            platform
                .files
                .insert(format!("requests/r{step}.yaml"), manifest.replace("site-4711", &id));
            format!("request {id}")
        }
        _ => {
            let open = requests(platform)
                .into_iter()
                .filter(|it| it["status"]["state"] == "AwaitingApproval");
            let open = Vec::from_iter(open.map(|it| text(&it["metadata"]["name"]).to_owned()));
            let first = usize::from(random.u8(..3) == 0);
            for request in &open {
                APPROVERS[first..].iter().for_each(|user| platform.try_to_approve(request, user));
            }
            format!("{:?} approve {open:?}", &APPROVERS[first..])
        }
    }
}

/// Waits for the last commit, and for the end of each approved request.
fn settle(platform: &mut Platform) {
    platform.files.insert(
        "tenants/end.yaml".into(),
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: end, namespace: default}}".into(),
    );
    platform.sync();
    platform.stage.admin.wait_until(
        "configmap end -n default",
        "the last commit",
        Value::is_object,
    );
    std::thread::sleep(Duration::from_secs(10));

    let rests = |it: &Value| {
        it["status"]["state"] == "AwaitingApproval" || it["status"]["completionTime"].is_string()
    };
    platform.stage.admin.wait_until("dreq", "no request at work", |list| {
        elements(&list["items"]).iter().all(rests)
    });
}

/// Checks that the tenant serves its files, after a restore if a quorum has purged it, or after the command of its Site.
fn recover(platform: &Platform, name: &str, id: &str) {
    let admin = &platform.stage.admin;
    let has_purged =
        |it: &Value| it["status"]["state"] == "Completed" && it["spec"]["target"]["ids"][0] == id;
    if let Some(request) = requests(platform).into_iter().find(has_purged) {
        assert_eq!(elements(&request["status"]["approvals"]).len(), APPROVERS.len());
        let request = text(&request["metadata"]["name"]);
        eprintln!("{name} was purged by {request}");

        let manifest = manifest_in_guide("requests/acme-returns.yaml").replace("acme", name);
        admin.apply(&manifest.replace("contract-ended", request)).expect_ok();
        let has_ended = |it: &Value| it["status"]["completionTime"].is_string();
        let restore = admin.wait_until(&format!("restore {name}-returns"), "its end", has_ended);
        expect_condition(&restore, "Succeeded", &["True"]);
    } else {
        let mut command = None;
        eventually(&format!("{name} to serve its files, or to name a command"), || {
            let status = admin.get(&format!("site {name}"))["status"].to_string();
            command = status.split("kubectl reprieve ").skip(1).find_map(recovery);
            command.is_some() || platform.served(name).as_deref() == Some(name)
        });
        if let Some(command) = command.filter(|_| platform.served(name).as_deref() != Some(name)) {
            eprintln!("the Site {name} says: {command}");
            let on_call = PluginUser(platform.stage.sandbox.user("olga", &["on-call"]).unwrap());
            on_call.expect_line(&format!("{command} --yes"), 0, &[]);
        }
    }
    platform.expect_own_files(name);
}

fn recovery(text: &str) -> Option<String> {
    let command = text.split(['`', ';', '"']).next()?.split(". ").next()?.trim();
    ["undo ", "bin restore ", "rollback "]
        .iter()
        .any(|it| command.starts_with(it))
        .then(|| command.to_owned())
}
