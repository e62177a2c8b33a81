//! After a revert or an undo, the tenant's pipeline and its Pods go on working.

use serde_json::Value;

use super::undo_from_now;
use crate::everyday::Office;

const WEB: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: web, namespace: acme}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: acme}
data: {mode: VALUE}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: acme}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: web
      containers: [{name: web, image: web, envFrom: [{configMapRef: {name: settings}}]}]
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn fields_keep_their_managers_and_outdated_pods_are_restarted() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let apply = |value| _ = office.admin.apply(&WEB.replace("VALUE", value)).expect_ok();
    let only_pod = || {
        let is_one = |list: &Value| {
            list["items"][0]["status"]["phase"] == "Running" && list["items"][1].is_null()
        };
        office.admin.wait_until("pods -l app=web -n acme", "one Pod", is_one)["items"][0]["metadata"]["uid"].take()
    };
    apply("good");
    only_pod();
    office.admin.set_up(
        "{apiVersion: reprieve.dev/v1alpha1, kind: Backup, metadata: {name: good}, \
         spec: {siteRef: {name: acme}}}",
    );
    office.kubectl("wait --for=condition=Verified bkp/good");

    apply("bad");
    office.kubectl("delete pods -l app=web -n acme");
    let first = only_pod();
    let revert = "restore site site-1 --object=configmap/settings --revert";
    office.run("oncall", revert, 0, &["was restarted"]);
    let reverted = only_pod();
    assert_ne!(reverted, first);
    assert_eq!(office.admin.get("configmap settings -n acme")["data"]["mode"], "good");
    apply("fixed");

    let undo = undo_from_now() + " --yes";
    office.kubectl("delete serviceaccount web -n acme");
    office.run("oncall", &undo, 0, &["ServiceAccount/acme/web", "was restarted"]);
    let second = only_pod();
    assert_ne!(second, reverted);
    office.run("oncall", &undo, 0, &[]);
    apply("next");
    assert_eq!(only_pod(), second);
}
