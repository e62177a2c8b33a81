//! A new tenant gets the name or the ID of an earlier one.

use crate::everyday::Office;
use crate::everyday::undo::undo_from_now;
use crate::support::checks::text;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_tenant_gets_nothing_of_the_purged_one_with_its_id() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let undo = undo_from_now();
    office.kubectl("create secret generic old-corp -n acme");
    office.kubectl("delete secret old-corp -n acme");
    office.hold("leaving", "Site", &["site-1"], 10);
    let request = office.admin.wait_for_state("leaving", "Completed");
    let at = text(&request["status"]["completionTime"]);
    let backup = text(&request["status"]["plan"]["entities"][0]["backup"]["name"]);

    let expect_apart = |command: &str, code: i32| {
        let output = office.run("oncall", command, code, &[]);
        for advice in ["include-purged", "The older backup", "bin restore", "old-corp"] {
            assert!(!output.contains(advice), "{command}: {output}");
        }
        assert!(
            !office.has("secret db -n acme") && !office.has("pvc data-db-0 -n acme"),
            "{command}"
        );
    };

    office.kubectl("create namespace acme");
    office.kubectl("annotate namespace acme reprieve.dev/adopt=acme");
    office.create_site("acme", "site-1", "acme");
    office.wait_for_site("acme", "AwaitingRestore");
    expect_apart("restore request leaving --yes", 3);
    office.kubectl("annotate site acme reprieve.dev/start-empty=true");
    office.wait_for_site("acme", "Active");
    expect_apart("restore site site-1 --yes", 3);

    office.kubectl("create secret generic own -n acme");
    office.run("oncall", "backup acme", 0, &[]);
    office.kubectl("delete secret own -n acme");
    expect_apart("restore site site-1 --yes", 0);
    expect_apart("status", 0);
    expect_apart(&format!("{undo} --site=acme --yes"), 0);
    expect_apart(&format!("restore site site-1 --at={at} --yes"), 3);
    expect_apart(&format!("restore backup {backup} --dry-run"), 3);
    expect_apart(&format!("restore backup {backup} --yes"), 3);
    expect_apart("restore request leaving --yes", 3);
    expect_apart("restore site site-1 --object=secret/db --yes", 3);
    expect_apart("bin restore acme --yes", 1);
    expect_apart("bin restore acme --volume=acme-disk --yes", 3);
    office.run("oncall", "bin ls acme", 0, &["earlier Site"]);
    office.run("oncall", "bin restore acme --volume=acme-disk --include-purged --dry-run", 0, &[]);

    office.run("oncall", "restore request leaving --include-purged --yes", 0, &[]);
    assert_eq!(office.password_in("acme"), "of-acme");
    office.kubectl("delete secret db -n acme");
    office.run("oncall", &format!("restore backup {backup} --yes"), 0, &[]);

    // The ID of one Site is the name of the other.
    office.create_site("other", "acme", "Other");
    office.wait_for_site("other", "Active");
    for (user, command) in [
        ("lawyer", "legal-hold acme --reason=case"),
        ("oncall", "timeline acme"),
        ("oncall", "explain acme"),
        ("oncall", "restore site acme --yes"),
        ("alice", "request site acme --reason=ended --yes"),
    ] {
        office.run(user, command, 1, &["site/acme or id/site-1", "site/other or id/acme"]);
    }
    office.run("oncall", "undo --since=1h --site=site/site-1", 1, &["no Site has the name"]);
    office.kubectl("create secret generic db -n other --from-literal=password=of-other");
    office.kubectl("delete secret db -n other");
    let listed = office.json("oncall", "timeline id/acme");
    let newest = listed["entries"].as_array().and_then(|all| all.last()).expect("an entry");
    let command = text(&newest["command"]).replace("kubectl reprieve ", "");
    office.run("oncall", &format!("{command} --yes"), 0, &[]);
    assert_eq!(office.password_in("other"), "of-other");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_namespace_that_was_created_again_is_not_filled() {
    let sites = ["acme", "bolt", "cork"];
    let Some(mut office) = Office::with_databases(&sites).await else { return };
    office.apply_warn_policies().await;
    office.restart_in_warn_mode().await;
    office.kubectl("annotate namespace acme customer=site-1");
    office.run("oncall", "backup --all", 0, &[]);

    let undo = undo_from_now();
    office.kubectl("delete namespace acme bolt cork");
    sites.iter().for_each(|site| office.kubectl(&format!("create namespace {site}")));
    office.kubectl("annotate namespace acme customer=new-corp");
    for flag in ["--dry-run", "--yes"] {
        office.run("oncall", &format!("{undo} {flag}"), 3, &["may belong to another tenant"]);
        office.run("oncall", &format!("restore site site-1 {flag}"), 3, &["for another tenant"]);
    }
    assert_eq!(sites.map(|site| office.password_in(site)), ["", "", ""]);

    office.kubectl("annotate namespace bolt reprieve.dev/adopt=bolt");
    office.run("oncall", &format!("{undo} --site=bolt --yes"), 0, &[]);
    assert_eq!(office.password_in("bolt"), "of-bolt");

    // The same Site object starts a new history.
    office.kubectl("annotate namespace cork reprieve.dev/adopt=cork");
    office.kubectl("annotate site cork reprieve.dev/start-empty=true");
    office.wait_for_site("cork", "Active");
    office.run("oncall", &format!("{undo} --site=cork --yes"), 0, &[]);
    office.run("oncall", "restore site site-3 --yes", 3, &["earlier Site"]);
    office.run("oncall", "bin restore cork --volume=cork-disk --yes", 3, &["earlier Site"]);
    office.run("oncall", "backup cork", 0, &[]);
    let held = office.wait_for_condition("site cork", "LossDetected", "earlier Site");
    assert!(!held.contains("restore site"), "{held}");
    assert!(!office.has("secret db -n cork") && !office.has("pvc data-db-0 -n cork"));

    let message = office.wait_for_condition("site acme", "Ready", "release this Site");
    let release = message.split('`').find_map(|it| it.strip_prefix("kubectl reprieve ")).unwrap();
    office.run("alice", &format!("{release} --name=replaced --yes"), 0, &[]);
    office.approve("replaced");
    office.admin.wait_for_state("replaced", "Completed");
    assert!(!office.has("site acme") && office.has("namespace acme"));
}
