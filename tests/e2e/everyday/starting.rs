//! A backup often catches a workload before its first Pod is ready.

use super::Office;
use crate::support::user::condition;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_restore_waits_a_while_for_a_workload_that_was_starting() {
    let Some(office) = Office::start().await else { return };
    let kubectl = |line: String| _ = office.admin.kubectl(&line).expect_ok();
    for (number, site) in [(1, "broken"), (2, "slow")] {
        office.site(site, number, false);
        kubectl(format!("create quota pods -n {site} --hard=pods=0"));
        kubectl(format!("create deployment web --image=shop:1 -n {site}"));
        office.run("oncall", &format!("backup {site}"), 0, &[]);
        kubectl(format!("delete deployment web -n {site} --cascade=foreground"));
        let restore = format!("restore site site-{number} --name={site} --yes --no-wait");
        office.run("oncall", &restore, 0, &[]);
        office.admin.wait_until(&format!("restore {site}"), "a wait for the Pod", |it| {
            assert!(it["status"]["completionTime"].is_null(), "{it}");
            condition(it, "Reconciling").contains(&format!("Deployment/{site}/web is not ready"))
        });
    }
    kubectl(r#"patch quota pods -n slow -p {"spec":{"hard":{"pods":9}}}"#.to_owned());
    for (site, ready) in [("slow", Some(1)), ("broken", None)] {
        kubectl(format!("wait --for=condition=Succeeded restore/{site} --timeout=300s"));
        let web = office.admin.get(&format!("deployment web -n {site}"));
        assert_eq!(web["status"]["readyReplicas"].as_i64(), ready, "{web}");
        let restore = office.admin.get(&format!("restore {site}")).to_string();
        assert!(restore.contains("NotReadyBefore"), "{restore}");
    }
}
