//! Daily, weekly and monthly backups, from the policy to their expiry in another cluster.

use chrono::{TimeDelta, Timelike, Utc};
use reprieve::kinds::Time;
use reprieve::store::Store;
use serde_json::json;

use crate::plugin::PluginUser;
use crate::support::cluster::{TestCluster, new_sandbox};
use crate::support::expiry::Housekeeper;
use crate::support::files::paths_below;
use crate::support::user::{SITE, User, grant, sample};

#[tokio::test(flavor = "multi_thread")]
async fn a_monthly_backup_outlives_its_cluster_and_its_policy() {
    let Some(cluster) = TestCluster::start().await else { return };
    let owner = User::with_role(&cluster.sandbox, "owner", "reprieve-policy-admin");
    let tiers = json!({"spec": {"keepBackups": {"days": 7, "weeks": 4, "months": 12}}});
    owner.kubectl(&format!("patch dpol default --type=merge -p {tiers}")).expect_ok();
    cluster.admin.set_up(&sample(SITE, "acme", 1));
    cluster.admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();

    // The three backups must be from one day.
    while Utc::now().num_seconds_from_midnight() > 86_400 - 120 {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    for name in ["first", "second", "third"] {
        // The third backup has no tiers, so that it does not hide which one the tiers keep.
        if name == "third" {
            owner
                .kubectl(r#"patch dpol default --type=merge -p {"spec":{"keepBackups":null}}"#)
                .expect_ok();
        }
        let until = Time::from(Utc::now() + TimeDelta::days(2));
        let backup = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name},
            "spec": {"siteRef": {"name": "acme"}, "keepUntilTime": until},
        });
        cluster.admin.create(&backup).expect_ok();
        cluster.admin.kubectl(&format!("wait --for=condition=Verified bkp/{name}")).expect_ok();
    }

    grant(&cluster.sandbox, "oncall", "reprieve-restorer");
    let oncall = PluginUser(cluster.sandbox.user("oncall", &[]).unwrap());
    let listed = oncall.expect_line("backup ls site-1", 0, &["KEPT FOR"]);
    let reasons: Vec<_> = listed.split_whitespace().filter(|it| it.contains("Retention")).collect();
    assert_eq!(reasons, ["Retention,LastBackup", "Retention,Daily,Weekly,Monthly", "Retention"]);

    drop(cluster.operator);
    let rebuilt = new_sandbox().await.unwrap();
    rebuilt.install().await.unwrap();
    let url = cluster.sandbox.store_url();
    let store = Store::open(&url).await.unwrap();
    let housekeeper = Housekeeper::with(&rebuilt, &rebuilt.operator_kubeconfig(), store).await;
    for (days, expected) in [(40, "second third"), (364, "second third"), (367, "third")] {
        housekeeper.run_after_days(days).await;

        let files = paths_below(url.trim_start_matches("file://").as_ref());
        let names = files.iter().filter_map(|it| it.file_name()?.to_str()?.strip_suffix(".zst"));
        let mut backups: Vec<_> = names.filter_map(|it| it.split('.').next()).collect();
        backups.sort_unstable();
        assert_eq!(backups.join(" "), expected, "after {days} days");
    }
}
