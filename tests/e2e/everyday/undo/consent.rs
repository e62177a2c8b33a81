//! A tenant without a symptom needs its own consent.

use std::process::Output;

use serde_json::json;

use super::Office;
use crate::plugin::PluginUser;
use crate::plugin_safety::Terminal;
use crate::support::checks::text;

impl Office {
    /// Runs a command as it is typed. [`Self::run`] would add the digest, as a script does.
    pub(super) fn typed(&self, line: &str) -> (i32, String) {
        let arguments = Vec::from_iter(line.split(' '));
        let Output { status, stdout, stderr } =
            PluginUser(self.kubeconfig("oncall")).output(&arguments);
        let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        (status.code().expect("an exit code"), Vec::from_iter(text.split_whitespace()).join(" "))
    }

    /// Returns the flag with which a script carries out this undo.
    pub(super) fn consent_to(&self, undo: &str) -> String {
        let (_, plan) = self.typed(&format!("{undo} --dry-run"));
        let digest = plan.split_once("--confirm ").and_then(|it| it.1.split(' ').next());
        digest.map_or("--yes".to_owned(), |it| format!("--confirm={it}"))
    }

    fn image(&self, site: &str) -> String {
        let shop = self.admin.get(&format!("deployment shop -n {site}"));
        text(&shop["spec"]["template"]["spec"]["containers"][0]["image"]).to_owned()
    }

    fn release(&self, sites: &[&str], image: &str) -> String {
        self.entry_for(|| {
            for site in sites {
                self.kubectl(&format!("set image deployment/shop web={image} -n {site}"));
            }
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn yes_repairs_a_flagged_tenant_and_a_healthy_one_with_later_work_needs_the_digest() {
    let sites = ["acme", "bolt", "crate"];
    let Some(office) = Office::with_shops(&sites).await else { return };
    let id = office.release(&sites, "web:2");
    office.entry_for(|| {
        office.configure("acme", "helm", "LIMIT", "20");
        office.kubectl("delete secret db -n bolt");
    });

    // Only acme is well and has moved on.
    let (code, result) = office.typed(&format!("undo {id} --yes"));
    assert!(code == 3 && result.contains("shows no symptom, and has later work"), "{result}");
    assert_eq!(sites.map(|it| office.image(it)), ["web:2", "web:1", "web:1"]);
    assert!(!office.json("oncall", "timeline").to_string().contains("--confirm"));

    let (code, plan) = office.typed(&format!("undo {id} --site=acme --dry-run"));
    let shown = ["image web:2 → web:1", "by helm: Changed ConfigMap shop"];
    assert!(code == 0 && shown.iter().all(|it| plan.contains(it)), "{plan}");
    let digest =
        plan.rsplit_once("--confirm ").expect(&plan).1.split(' ').next().expect("a digest");

    // The digest of one plan does not confirm another one that writes the same object.
    let other = office.entry_for(|| office.kubectl("scale deployment shop -n acme --replicas=2"));
    office.entry_for(|| office.configure("acme", "helm", "LIMIT", "30"));
    assert_eq!(office.typed(&format!("undo {other} --confirm {digest}")).0, 3);

    let manifest = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "from-git"},
        "spec": {"source": {"recycleBin": {"entries": [id], "ids": ["site-1"]}}}});
    office.user("oncall").create(&manifest).expect_ok();
    office.admin.wait_until("restore from-git", "its refusal", |it| {
        it["status"]["failures"][0]["reason"] == "ConsentNeeded"
    });
    assert_eq!(office.image("acme"), "web:2");

    let (code, result) = office.typed(&format!("undo {id} --site=acme --confirm {digest}"));
    assert_eq!((code, office.image("acme")), (0, "web:1".to_owned()), "{result}");
    assert_eq!(office.admin.get("deployment shop -n acme")["spec"]["replicas"], 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn the_prompt_asks_for_the_number_of_tenants_without_a_symptom() {
    let sites = ["acme", "bolt"];
    let Some(office) = Office::with_shops(&sites).await else { return };
    if !Terminal::is_available() {
        return;
    }
    let id = office.release(&sites, "web:2");
    office.entry_for(|| sites.iter().for_each(|it| office.configure(it, "helm", "LIMIT", "20")));

    for (answer, code, image) in [("y\n", 3, "web:2"), ("2\n", 0, "web:1")] {
        let mut terminal = Terminal::start(&office.kubeconfig("oncall"), &format!("undo {id}"));
        terminal.shows("type their number");
        terminal.send_keys(answer);
        eprintln!("{}", terminal.exits(code));
        assert_eq!(sites.map(|it| office.image(it)), [image; 2]);
    }
}
