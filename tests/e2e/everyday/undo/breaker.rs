//! The circuit breaker reacts to a script.

use std::time::Duration;

use serde_json::json;

use super::Office;
use crate::notify::receivers::Hooks;
use crate::support::user::User;

#[tokio::test(flavor = "multi_thread")]
async fn a_trip_sends_a_command_that_undoes_the_script() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    let (hooks, before) = (Hooks::start().await, office.database("acme"));
    office.kubectl(&format!(
        "create secret generic chat --type=reprieve.dev/notifier -n reprieve-system --from-literal=url={}",
        hooks.url("/chat")
    ));
    let spec = json!({"audience": "Operators", "events": ["BreakerTripped"], "slack": {}, "secretRef": {"name": "chat"}});
    office.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Notifier", "metadata": {"name": "ops"}, "spec": spec})).expect_ok();
    office.kubectl("create clusterrole editor --verb=get,patch --resource=deletionpolicies");
    let editor = User::with_role(&office.sandbox, "ed", "editor");
    office.set_breaker(r#"{"mode":"Alert","sites":2}"#);

    office.script("acme");
    office.kubectl("delete secret --all -n bolt");
    office.admin.wait_until("notifier ops", "a message", |_| !hooks.at("/chat").is_empty());
    let message = hooks.at("/chat")[0].text.clone();
    let undo =
        message.split('`').find_map(|it| it.strip_prefix("kubectl reprieve ")).expect(&message);
    office.run("auditor", "status", 0, &["acme, bolt", undo]);
    office.run("oncall", &format!("{undo} --yes"), 0, &["2 of 2 sites"]);
    assert_eq!(office.database("acme"), before);

    editor.kubectl("annotate dpol default reprieve.dev/unfreeze=x").expect_denied(&["weaken"]);
    for weaker in [
        r#""breaker":null"#,
        r#""breaker":{"mode":"Off"}"#,
        r#""breaker":{"sites":9}"#,
        r#""breaker":{"windowSeconds":10}"#,
        r#""breaker":{"exemptUsers":["ed"]}"#,
        r#""protectCrds":false"#,
    ] {
        editor
            .kubectl(&format!(r#"patch dpol default --type=merge -p {{"spec":{{{weaker}}}}}"#))
            .expect_denied(&["weaken"]);
    }
    editor.kubectl("label dpol default a=b").expect_ok();
    let set_mode = |mode: &str| {
        let spec = format!(r#"{{"spec":{{"breaker":{{"mode":{mode},"sites":3}}}}}}"#);
        format!("patch dpol default --type=merge -p {spec}")
    };
    office.kubectl(&set_mode(r#""Alert""#));
    editor.kubectl(&set_mode("null")).expect_ok();
    editor.kubectl(&set_mode(r#""Alert""#)).expect_denied(&["breaker.mode", "weaken"]);
    office.follow("owner", "docs/operating.md", "kubectl patch deletionpolicy");
    office.follow("owner", "docs/operating.md", "kubectl reprieve unfreeze");
    office.wait_for_breaker("Tripped", "paused");
    assert_eq!(hooks.at("/chat").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_releases_pass_and_a_script_stops_at_five_sites() {
    let sites = ["acme", "bolt", "cork", "dune", "echo", "fern", "gale"];
    let Some(office) = Office::with_databases(&sites).await else { return };
    let before = sites.map(|site| office.database(site));
    for site in sites {
        for (name, image) in [("blue", "shop:1"), ("green", "shop:2"), ("cache", "cache:1")] {
            office.kubectl(&format!("create deployment {name} --image={image} -n {site}"));
        }
    }

    // The end of a blue-green release, a replaced workload and a rotated Secret, in each Site.
    for site in sites {
        office.kubectl(&format!("delete deployment green -n {site}"));
        office.kubectl(&format!("delete deployment cache -n {site}"));
        office.kubectl(&format!("create deployment cache --image=cache:2 -n {site}"));
        office.kubectl(&format!("delete secret db -n {site}"));
        office.kubectl(&format!(
            "create secret generic db --from-literal=password=of-{site} -n {site}"
        ));
    }
    office.wait_until_recorded();
    office.wait_for_breaker("Tripped", "Armed");

    let undo = super::undo_from_now();
    let delete =
        |flags: &str| office.admin.kubectl(&format!("delete sts,secret,pvc --all {flags}"));
    sites[..4].iter().for_each(|site| office.script(site));
    // The fifth Site's first deletion starts the freeze, which may refuse its others.
    delete("-n echo");
    assert!(!office.has("sts db -n echo"));
    office.wait_for_breaker("Tripped", "Frozen");
    office
        .admin
        .wait_until("dpol default", "a refusal", |_| !delete("-n fern --dry-run=server").ok);
    let announce = "unfreeze --reason TEXT --for 1h";
    delete("-n fern").expect_denied(&["kubectl reprieve undo", announce]);

    office.run("oncall", &format!("{undo} --yes"), 0, &["5 of 5 sites"]);
    assert_eq!(sites.map(|site| office.database(site)), before);
    office.run("owner", announce, 0, &["paused until"]);
    office
        .admin
        .wait_until("dpol default", "no refusal", |_| delete("-n fern --dry-run=server").ok);
    sites.iter().for_each(|site| office.script(site));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_parallel_replacement_trips_nothing_and_a_worker_excuses_no_lost_shop() {
    let sites = ["acme", "bolt", "cork", "dune", "echo"];
    let Some(office) = Office::with_databases(&sites).await else { return };
    let deployment = |site: &str, name: &str, tier: &str| {
        let labels = json!({"name": name, "tier": tier});
        let container =
            json!({"name": "main", "image": "shop:1", "env": [{"name": "JOB", "value": name}]});
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": site, "labels": labels},
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
            },
        })
    };
    let in_all = |make: &dyn Fn(&str) -> serde_json::Value| json!({"apiVersion": "v1", "kind": "List", "items": sites.map(make)});
    let create = |name: &str, tier: &str| {
        office.admin.create(&in_all(&|site| deployment(site, name, tier))).expect_ok();
    };
    let delete = |name: &str| office.kubectl(&format!("delete deployment -A -l name={name}"));
    let is_stopped = || !office.admin.kubectl("delete secret db -n acme --dry-run=server").ok;
    create("worker", "back");
    // A newer Deployment would count as the same one under a new name.
    tokio::time::sleep(Duration::from_secs(1)).await;
    create("web", "front");
    tokio::time::sleep(Duration::from_secs(1)).await;
    create("canary", "front");
    let service = |site: &str| {
        let spec = json!({"selector": {"tier": "front"}, "ports": [{"port": 80}]});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": site}, "spec": spec})
    };
    office.admin.create(&in_all(&service)).expect_ok();
    office.wait_until_recorded();

    delete("canary");
    office.wait_until_recorded();
    assert!(!is_stopped(), "`web` answers for the canary's Service");

    delete("web");
    office.admin.wait_until("dpol default", "a refusal", |_| is_stopped());
    create("web", "front");
    office.admin.wait_until("dpol default", "no refusal", |_| !is_stopped());
    office.wait_for_breaker("Tripped", "Armed");

    delete("web");
    office.wait_for_breaker("Tripped", "Frozen");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_freeze_stops_administrators_and_purges_until_a_person_lifts_it() {
    let Some(mut office) = Office::with_databases(&["acme", "bolt", "cork"]).await else { return };
    office.site("dune", 4, false);
    let robot = User::with_role(&office.sandbox, "robot", "cluster-admin");
    let delete = |user: &User| user.kubectl("delete secret db -n cork --dry-run=server");
    let doctor = |office: &Office, text: &str| {
        office.wait_for_breaker("FreezeWorks", text);
        office.run("auditor", "doctor", 3, &[text]);
    };
    office.kubectl("create clusterrolebinding careless --clusterrole=cluster-admin --group=system:serviceaccounts");
    office.set_breaker(r#"{"mode":"Freeze","sites":2,"exemptUsers":["robot"]}"#);
    doctor(&office, "a freeze does not work");
    delete(&office.admin).expect_ok();
    office.kubectl("delete clusterrolebinding careless");
    doctor(&office, "a freeze works");

    // The restart of the API server below leaves a gap in the journal, which only a backup can cover.
    for site in ["acme", "bolt", "cork"] {
        office.run("oncall", &format!("backup {site}"), 0, &[]);
    }

    let (before, undo) = (["acme", "bolt"].map(|it| office.database(it)), super::undo_from_now());
    office.script("acme");
    office.hold("leaving", "Site", &["site-4"], 20);
    let window_end = std::time::Instant::now() + Duration::from_secs(25);
    office.kubectl("delete pvc --all -n bolt --wait=false");
    office.wait_for_breaker("Tripped", "Frozen");
    office.admin.wait_until("dpol default", "a refusal", |_| !delete(&office.admin).ok);
    for line in ["delete sts,pvc --all -n cork", "delete --raw /api/v1/namespaces/cork/secrets"] {
        office.admin.kubectl(line).expect_denied(&["too many Sites", "kubectl reprieve unfreeze"]);
    }
    delete(&robot).expect_ok();
    office.kubectl("delete pod db-0 -n cork");
    office.kubectl("delete configmap kube-root-ca.crt -n default");
    office.run("owner", "bin empty acme --claim data-db-0 --yes", 3, &["frozen"]);

    office.0.operator.process_mut().kill().expect("the operator stops");
    office
        .0
        .sandbox
        .process(reprieve::sandbox::Program::ApiServer)
        .expect("an API server")
        .restart()
        .expect("it restarts");
    office.0.sandbox.wait_until_ready().await.expect("the cluster is ready");
    delete(&office.admin).expect_denied(&["frozen"]);
    office.restart_operator().await;
    office.run("oncall", &format!("{undo} --yes"), 0, &["2 of 2 sites"]);
    assert_eq!(["acme", "bolt"].map(|it| office.database(it)), before);
    delete(&office.admin).expect_denied(&["frozen"]);
    tokio::time::sleep_until(window_end.into()).await;
    office.admin.wait_until("dreq leaving", "a pause", |it| {
        crate::support::user::condition(it, "GuardInPlace").contains("Frozen")
    });
    assert_eq!(office.admin.get("namespace dune")["status"]["phase"], "Active");

    office.run("oncall", "unfreeze --reason=x", 1, &["reprieve-policy-admin"]);
    office.run("owner", "unfreeze --reason=stopped", 0, &["allowed"]);
    office.admin.wait_for_state("leaving", "Completed");
    delete(&office.admin).expect_ok();
}
