//! One tenant's unusable objects and lost namespaces do not reach its neighbours.

use serde_json::json;

use crate::everyday::Office;
use crate::everyday::undo::undo_from_now;
use crate::support::checks::elements;

#[tokio::test(flavor = "multi_thread")]
async fn a_deep_or_huge_object_affects_only_its_site() {
    let Some(mut office) = Office::with_databases(&["acme", "odd"]).await else { return };
    let fields = (0..130).fold(json!({}), |inner, _| json!({"f:a": inner}));
    let patch = json!({"metadata": {"managedFields": [{
        "manager": "tool", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields,
    }]}});
    let kubectl = |line: &str| {
        let mut command =
            office.sandbox.command(office.sandbox.kubectl(), &office.sandbox.admin_kubeconfig());
        let output = command.args(line.split(' ')).output().expect("kubectl runs");
        assert!(output.status.success(), "{output:?}");
    };

    let undo = undo_from_now();
    for object in ["secret db", "pvc data-db-0"] {
        kubectl(&format!("patch {object} -n odd --type=merge -p {patch}"));
    }
    kubectl("delete secret db -n odd");
    for number in 0..10 {
        let metadata =
            json!({"name": format!("{number}{}", "x".repeat(200_000)), "namespace": "odd"});
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": metadata});
        office.admin.create(&role).expect_ok();
    }
    kubectl("delete --raw /apis/rbac.authorization.k8s.io/v1/namespaces/odd/roles");
    office.kubectl("delete secret db -n acme");

    office.run("oncall", &format!("{undo} --dry-run"), 3, &["Secret/odd/db", "levels deep"]);
    office.run("oncall", &format!("{undo} --yes"), 3, &["Secret/odd/db", "1 of 2 sites verified"]);
    assert_eq!(office.password_in("acme"), "of-acme");

    // The caches list the PVC when the operator starts.
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.restart_operator().await;
    office.site("late", 3, false);
    office.run("oncall", "backup acme late", 0, &[]);
    office.run("oncall", "backup odd --no-wait", 0, &[]);
    office.admin.wait_until("bkp", "the object's name", |all| {
        all.to_string().contains("PersistentVolumeClaim/odd/data-db-0 is nested")
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_lost_namespace_fails_only_its_own_objects() {
    let Some(mut office) = Office::with_databases(&["acme"]).await else { return };
    office.apply_warn_policies().await;
    office.restart_in_warn_mode().await;
    office.run("oncall", "backup acme", 0, &[]);
    office.kubectl(r#"patch site acme --type=merge -p {"spec":{"namespaces":["acme","preview"]}}"#);
    office.admin.wait_until("site acme", "the preview", |it| {
        elements(&it["status"]["namespaces"]).len() == 2
    });
    office.kubectl("create secret generic draft -n preview");

    let with_preview = undo_from_now();
    office.kubectl("delete namespace preview");
    let undo = undo_from_now();
    // The tenant stays down without its namespace, so only a restore of named objects succeeds.
    for (damage, repair, code) in [
        (
            r#"patch secret db -n acme -p {"stringData":{"password":"bad"}}"#,
            format!("{undo} --changes"),
            3,
        ),
        ("delete secret db -n acme", undo.clone(), 3),
        ("delete secret db -n acme", format!("{with_preview} --object=secret"), 3),
        ("delete secret db -n acme", "restore site site-1 --object=secret/db".to_owned(), 0),
    ] {
        office.kubectl(damage);
        office.run("oncall", &format!("{repair} --yes"), code, &[]);
        assert_eq!(office.password_in("acme"), "of-acme", "{repair}");
        assert!(!office.has("namespace preview"));
    }

    // The Site has kept a namespace, so its history goes on.
    office.kubectl("annotate site acme reprieve.dev/start-empty=true");
    office.wait_for_site("acme", "Active");
    office.kubectl("delete secret db -n acme");
    office.run("oncall", "restore site site-1 --object=secret/db --yes", 0, &[]);
}
