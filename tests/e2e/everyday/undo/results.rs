//! The word "verified", the condition `Succeeded` and the exit code agree, and mean that nothing is left to do.

use serde_json::{Value, json};

use super::undo_from_now;
use crate::everyday::Office;
use crate::plugin::PluginUser;
use crate::restore::new_cluster::{back_up, ended, restore};
use crate::support::user::expect_condition;

const TOPICS: &str = "
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: kafkatopics.kafka.strimzi.io},
 spec: {group: kafka.strimzi.io, scope: Namespaced, names: {kind: KafkaTopic, plural: kafkatopics},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}";

const EMPTY_DISK: &str = "
{apiVersion: v1, kind: PersistentVolume, metadata: {name: empty}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
 claimRef: {namespace: acme, name: data-db-0}, csi: {driver: disks.example.com, volumeHandle: empty}}}";

const STACKS: &str = "
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: stacks.example.com},
 spec: {group: example.com, scope: Namespaced, names: {kind: Stack, plural: stacks},
  versions: [{name: v1, served: true, storage: true,
   schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}";

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_stays_down_fails_every_recovery_but_that_of_named_objects() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    office.set("first", "saved");
    office.set("second", "saved");
    back_up(&office.admin, "good", "acme");

    let first = office.entry_for(|| office.set("first", "bad"));
    let outage =
        office.entry_for(|| office.kubectl("delete deployment/shop configmap/second -n acme"));
    office.kubectl("wait --for=condition=Serving=False site/acme");

    let output = office.run("oncall", &format!("undo {first} --yes"), 3, &["FAILED", &outage]);
    assert!(
        office.value("first") == "saved" && output.contains("0 of 1 Site verified"),
        "{output}"
    );

    let output =
        PluginUser(office.kubeconfig("oncall")).output(&["undo", &first, "--yes", "-ojson"]);
    let restore: Value = serde_json::from_slice(&output.stdout).expect("a Restore");
    expect_condition(&restore, "Succeeded", &["False", "shop"]);
    assert_eq!(output.status.code(), Some(3));

    office.run("oncall", "restore site site-1 --object=configmap/second", 0, &["down", "verified"]);
    office.undo(&outage, 0, &["serving", "verified"]);
    office.run("oncall", &format!("undo {first} --yes"), 0, &[]);

    // The repeat of a period has nothing to undo, and its tenant is as down as before.
    office.entry_for(|| office.kubectl("delete deployment shop -n acme"));
    office.kubectl("wait --for=condition=Serving=False site/acme");
    let undo = undo_from_now();
    office.kubectl("delete configmap first -n acme");
    for _ in 0..2 {
        office.run("oncall", &format!("{undo} --yes"), 3, &["still down"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_bad_line_an_empty_topic_and_a_workload_without_a_backup_are_no_success() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    let write = |manager, file| office.configure("acme", manager, "shop.ini", file);
    write("helm", "database=production\ntheme=blue");
    let id = office.entry_for(|| write("script", "database=staging\ntheme=blue"));
    office.entry_for(|| write("kubectl-edit", "database=staging\ntheme=green"));
    let undo = format!("undo {id} --yes");
    office.run("oncall", &undo, 3, &["still has a part of the undone change in data.shop.ini"]);
    write("kubectl-edit", "database=production\ntheme=green");
    office.run("oncall", &undo, 0, &[]);

    office.admin.set_up(TOPICS);
    office.kubectl("wait --for=condition=Established crd/kafkatopics.kafka.strimzi.io");
    office.deploy(
        "acme",
        "helm",
        "{apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, metadata: {name: orders}}",
    );
    office.wait_for_journal("KafkaTopic.kafka.strimzi.io");
    for (flag, code) in [("", 3), (" --accept-data-loss", 0)] {
        let undo = undo_from_now();
        office.kubectl("delete kafkatopic orders -n acme");
        let output = office.run("oncall", &format!("{undo} --yes{flag}"), code, &[]);
        assert_eq!(output.contains("without its content"), code == 3, "{output}");
        assert!(office.has("kafkatopic orders -n acme"));
    }

    back_up(&office.admin, "good", "acme");
    office.entry_for(|| office.kubectl("create deployment billing -n acme --image=billing"));
    office.entry_for(|| office.kubectl("delete deployment/billing configmap/shop -n acme"));
    office.run("oncall", "restore site site-1", 3, &["billing"]);
    office.run("oncall", "restore site site-1", 3, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_kind_that_the_policy_calls_external_returns_without_success() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    office.admin.set_up(STACKS);
    office.kubectl("wait --for=condition=Established crd/stacks.example.com");
    let entry = json!({"group": "example.com", "field": "spec.destroy", "value": "false"});
    let patch = json!({"spec": {"externalKinds": [entry]}});
    office.kubectl(&format!("patch dpol default --type=merge -p {patch}"));

    for (name, destroys) in [("destroyed", true), ("kept", false)] {
        let stack = json!({"apiVersion": "example.com/v1", "kind": "Stack",
            "metadata": {"name": name}, "spec": {"destroy": destroys}});
        office.deploy("acme", "helm", &stack.to_string());
    }
    office.wait_for_journal("Stack.example.com");

    for (name, expected) in [("destroyed", "False"), ("kept", "True")] {
        let id = office.entry_for(|| office.kubectl(&format!("delete stack {name} -n acme")));
        office.admin.create(&restore(name, &json!({"recycleBin": {"entries": [id]}}))).expect_ok();

        expect_condition(&ended(&office.admin, name), "Succeeded", &[expected]);
        assert!(office.has(&format!("stack {name} -n acme")));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn an_unknown_kind_whose_finalizer_has_run_returns_without_success() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    office.admin.set_up(STACKS);
    office.kubectl("wait --for=condition=Established crd/stacks.example.com");
    for (name, finalizers) in [("destroyed", json!(["example.com/destroy"])), ("plain", json!([]))]
    {
        let stack = json!({"apiVersion": "example.com/v1", "kind": "Stack",
            "metadata": {"name": name, "finalizers": finalizers}});
        office.deploy("acme", "helm", &stack.to_string());
    }
    office.wait_for_journal("Stack.example.com");

    let id = office.entry_for(|| office.kubectl("delete stack plain -n acme"));
    office.undo(&id, 0, &[]);

    let id = office.entry_for(|| {
        office.kubectl("delete stack destroyed -n acme --wait=false");
        office.merge("stack destroyed -n acme", &json!({"metadata": {"finalizers": null}}));
    });
    office.run("oncall", &format!("undo {id} --yes"), 3, &["without its content"]);
    assert!(office.has("stack destroyed -n acme"));
    office.run("oncall", &format!("undo {id} --yes"), 0, &[]);

    office.site("fern", 2, false);
    let stack = json!({"apiVersion": "example.com/v1", "kind": "Stack",
        "metadata": {"name": "purged", "finalizers": ["example.com/destroy"]}});
    office.deploy("fern", "helm", &stack.to_string());
    office.hold("ended", "Site", &["site-2"], 10);
    office.admin.wait_until("stack purged -n fern", "its deletion", |it| {
        it["metadata"]["deletionTimestamp"].is_string()
    });
    office.merge("stack purged -n fern", &json!({"metadata": {"finalizers": null}}));
    office.admin.wait_for_state("ended", "Completed");
    office.run("oncall", "restore request ended", 3, &["without its content"]);
    assert!(office.has("stack purged -n fern"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_database_that_has_restarted_on_empty_volumes_is_no_success() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let deletes =
        json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
    office.kubectl(&format!("patch sts db -n acme -p {deletes}"));
    let volume = || office.admin.get("pvc data-db-0 -n acme")["spec"]["volumeName"].take();

    let undo = undo_from_now() + " --changes --yes";
    office.kubectl("scale sts db -n acme --replicas=0");
    office.admin.wait_until("pv acme-disk", "released", |it| it["status"]["phase"] == "Released");
    office.admin.set_up(EMPTY_DISK);
    office.kubectl("scale sts db -n acme --replicas=1");
    office.admin.wait_until("sts db -n acme", "ready", |it| it["status"]["readyReplicas"] == 1);

    office.run("oncall", &undo, 3, &["on new volumes", "data-db-0"]);
    assert_eq!(volume(), "empty");
    office.run("oncall", &format!("{undo} --object=pvc/data-db-0"), 0, &[]);
    assert_eq!(volume(), "acme-disk");
    office.run("oncall", &undo, 0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_database_that_would_return_with_its_bad_value_is_no_success() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    let definition = STACKS.replace("example.com", "postgresql.cnpg.io");
    office.admin.set_up(&definition.replace("Stack", "Cluster").replace("stacks", "clusters"));
    office.kubectl("wait --for=condition=Established crd/clusters.postgresql.cnpg.io");
    let cluster = |image: &str| {
        let object = json!({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "metadata": {"name": "db"},
            "spec": {"instances": 1, "imageName": image},
            "status": {"currentPrimary": "db-1", "targetPrimary": "db-1", "instanceNames": ["db-1"]}});
        office.deploy("acme", "helm", &object.to_string());
    };
    office.wait_for_journal("Cluster.postgresql.cnpg.io");

    for last in ["good", "bad"] {
        cluster("good");
        let undo = undo_from_now() + " --changes --dry-run -ojson";
        cluster("worse");
        cluster(last);
        office.kubectl("delete cluster db -n acme");

        let plan = PluginUser(office.kubeconfig("oncall")).output(&Vec::from_iter(undo.split(' ')));
        let plan: Value = serde_json::from_slice(&plan.stdout).expect("a plan");
        let fails = plan["failures"].to_string().contains("ChangesNotUndone");
        assert_eq!(fails, last == "bad", "{plan:#}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn the_time_under_a_policy_without_a_bin_stays_a_gap() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.admin.set_up(
        "{apiVersion: reprieve.dev/v1alpha1, kind: DeletionPolicy, metadata: {name: plain}, spec: {environment: Development, recycleBin: {keepSeconds: 0}}}",
    );
    let move_to = |policy: &str| {
        let patch = json!({"spec": {"policyRef": {"name": policy}}});
        office.kubectl(&format!("patch site acme --type=merge -p {patch}"));
        office.admin.wait_until("site acme", policy, |it| {
            it["status"]["policies"]
                .as_array()
                .and_then(|all| all.last())
                .is_some_and(|it| it["name"] == policy)
        });
    };

    move_to("plain");
    office.set("unsaved", "lost");
    let undo = undo_from_now();
    office.kubectl("delete configmap unsaved -n acme");
    std::thread::sleep(std::time::Duration::from_secs(2));
    move_to("default");

    office.run(
        "oncall",
        &format!("{undo} --changes --site=acme --yes"),
        3,
        &["DeletionPolicy plain"],
    );
    let later = undo_from_now();
    office.kubectl("delete secret db -n acme");
    office.run("oncall", &format!("{later} --changes --site=acme --yes"), 0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn objects_that_are_deleted_after_each_undo_come_back_each_time() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let names = Vec::from_iter((0..6).map(|number| format!("part-{number}")));
    names.iter().for_each(|name| office.set(name, "saved"));

    for round in 0..3 {
        let undo = undo_from_now();
        office.kubectl(&format!("delete configmap -n acme {}", names.join(" ")));
        office.run("oncall", &format!("{undo} --yes"), 0, &[]);
        assert!(
            names.iter().all(|name| office.has(&format!("configmap {name} -n acme"))),
            "{round}"
        );
    }
}
