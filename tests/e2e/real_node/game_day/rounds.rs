//! Three accidents in a row, each repaired only with the commands of one screen. The shops' answers and files are the oracle.
//!
//! `tests/golden/screens` has the screens, and `REPRIEVE_TEST_SCREENS=write` replaces them. A busy machine splits entries
//! differently, so a timeline is compared from its verdicts on, and IDs, names and times are ignored.
//! `REPRIEVE_TEST_PAGE` is a prefix for the files of each timeline's page. The README's picture shows the second.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use regex::Regex;
use serde_json::json;

use super::{answers, helm, upgrade};
use crate::real_node::clusters::QUICK_TAKEOVER;
use crate::real_node::data::WITH_DATA;
use crate::real_node::stage::{Stage, eventually};
use crate::support::checks::{elements, text};
use crate::support::user::{WAIT_TIMEOUT, steps};

const SITES: [&str; 5] = ["acme", "bolt", "cork", "dune", "elm"];
const SCREENS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/screens");
const POLICY: &str = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: only-http}, spec: {podSelector: {}, ingress: [{ports: [{port: 8080}]}]}}";

fn stable(screen: &str) -> String {
    let rules = [
        (r"(?s)^.*\n(\d+ tenants:)", "$1"),
        (
            r"(?m)^(\d\d:\d\d:\d\d|restore/|Waiting for the operator|Note: these Sites have other).*\n",
            "",
        ),
        (r"undo( [0-9a-z]{8})+", "undo IDS"),
        (
            r"this entry is the cause, undo it|these entries are the cause, undo them together",
            "ENTRIES",
        ),
        (r"pvc-[-0-9a-f]{36}|restore/\S+", "NAME"),
        (r"\d{4}-\d\d-\d\dT\S+|(\d+ \w{3} )?\d\d:\d\d( UTC| \(\S+ UTC\))", "TIME"),
        (r"(\d+ \w{3} )?\d\d:\d\d(:\d\d)?", "TIME"),
        (r"\s+", " "),
    ];
    rules.iter().fold(screen.to_owned(), |text, (pattern, to)| {
        Regex::new(pattern).unwrap().replace_all(&text, *to).into_owned()
    })
}

#[track_caller]
fn expect_golden(name: &str, screen: &str, lines: usize) {
    eprintln!("{screen}");
    let is_progress = |line: &&str| {
        line.starts_with(|it: char| it.is_ascii_digit()) && line[2..].starts_with(':')
            || line.starts_with("restore/")
    };
    let shown = Vec::from_iter(screen.lines().filter(|it| !is_progress(it)));
    let fits =
        |line: &&str| line.chars().count() <= 100 || line.trim_start().starts_with("kubectl");

    let file = format!("{SCREENS}/{name}.txt");
    if std::env::var("REPRIEVE_TEST_SCREENS").is_ok_and(|it| it == "write") {
        std::fs::write(&file, screen).unwrap();
    }
    assert!(shown.len() <= lines && shown.iter().all(fits), "{name} does not fit");
    assert_eq!(stable(screen), stable(&std::fs::read_to_string(file).unwrap()), "{name}");
}

fn commands<'a>(screen: &'a str, program: &str) -> Vec<&'a str> {
    screen.lines().filter_map(|it| it.strip_prefix("   ")?.strip_prefix(program)).collect()
}

struct Day<'a>(&'a Stage);

impl Day<'_> {
    fn kubectl(&self, line: &str) -> String {
        self.0.admin.kubectl(line).expect_ok().to_owned()
    }

    fn in_shop(&self, site: &str, script: &str) -> String {
        let args = ["exec", "-n", site, "deployment/shop", "--", "sh", "-c", script];
        self.0.admin.run(&args, "").expect_ok().to_owned()
    }

    fn add_customer(&self) {
        self.kubectl("run customer --image=postgres:sandbox --command -- sleep 9999");
        self.kubectl("wait --for=condition=Ready pod/customer");
    }

    /// Returns a shop's answer and the checksum of its files, once it serves.
    fn state(&self, site: &str) -> (BTreeSet<String>, String) {
        self.kubectl(&format!("rollout status deployment/shop -n {site}"));
        eventually("the shop", || !answers(self.0, site).contains("failed"));
        (answers(self.0, site), self.in_shop(site, "cat /files/* | md5sum"))
    }

    /// Waits until exactly these tenants are flagged, because Pods need a moment to fail.
    fn await_verdicts(&self, expected: &[(&str, &str)]) {
        let started = Instant::now();
        loop {
            let health = super::timeline(self.0)["health"].take();
            let mut seen = Vec::from_iter(
                elements(&health["tenants"])
                    .iter()
                    .map(|it| (text(&it["site"]), text(&it["state"]))),
            );
            seen.sort_unstable();
            if seen == expected {
                return;
            }
            assert!(started.elapsed() < WAIT_TIMEOUT, "{health}");
        }
    }

    /// Runs the commands of one timeline, and returns their results.
    fn repair(&self, round: &str) -> Vec<String> {
        let screen = self.0.restorer.screen("timeline", 0);
        expect_golden(&format!("{round}-timeline"), &screen, 30);
        if let Ok(file) = std::env::var("REPRIEVE_TEST_PAGE") {
            std::fs::write(
                format!("{file}.{round}.html"),
                self.0.restorer.output(&["timeline", "-ohtml"]).stdout,
            )
            .unwrap();
        }

        let run = |(command, number): (&str, usize)| {
            if command.starts_with("undo") {
                eprintln!("{}", self.0.restorer.screen(&format!("{command} --dry-run"), 0));
            }
            let result = self.0.restorer.screen(&format!("{command} --yes"), 0);
            if command.starts_with("undo") {
                expect_golden(&format!("{round}-result-{number}"), &result, 12);
            }
            result
        };
        commands(&screen, "kubectl reprieve ").into_iter().zip(1..).map(run).collect()
    }

    /// A pipeline loses its values, which renames two PVCs and breaks two settings.
    fn bad_rollout(&self) {
        let mut expected = SITES.map(|it| self.state(it));
        for site in SITES {
            self.0.admin.with_input(&format!("apply -n {site} -f -"), POLICY).expect_ok();
        }
        upgrade(self.0, "acme", "claimName=shop-data");
        upgrade(self.0, "bolt", "claimName=shop-data");
        upgrade(self.0, "elm", "plan=gold");
        upgrade(self.0, "cork", "dbHost=db.staging");
        upgrade(self.0, "dune", "dbHost=db.staging");
        self.kubectl(r#"patch configmap banner -n cork -p {"data":{"text":"sale"}}"#);
        expected[4] = self.state("elm");
        ["acme", "bolt"].iter().for_each(|it| _ = self.state(it));
        self.await_verdicts(&[
            ("acme", "AtRisk"),
            ("bolt", "AtRisk"),
            ("cork", "Down"),
            ("dune", "Down"),
        ]);

        let results = self.repair("rollout").concat();
        assert_eq!(SITES.map(|it| self.state(it)), expected);
        assert_eq!(self.0.admin.get("configmap banner -n cork")["data"]["text"], "sale");
        SITES.iter().for_each(|it| _ = self.kubectl(&format!("get netpol only-http -n {it}")));

        // The node has no registry, but each of its images has `ls`.
        let show = commands(&results, "kubectl run ")[0].replace("=busybox", "=postgres:sandbox");
        let files = self.kubectl(&format!("run {}", show.replace('\'', "")));
        assert!(files.contains("/left:") && files.contains("-rw"), "{files}");

        // Without these, the next upgrade would repeat the accident.
        commands(&results, "helm ").iter().for_each(|it| helm(self.0, it));
        upgrade(self.0, "cork", "unrelated=true");
        ["acme", "bolt"].iter().for_each(|it| upgrade(self.0, it, "claimName=files"));
        assert_eq!(SITES.map(|it| self.state(it)), expected);
        self.await_verdicts(&[]);
    }

    /// A slow script hits three tenants, a colleague repairs two by hand, and a fourth loses its files.
    fn clean_up(&self) {
        let expected = SITES.map(|it| self.state(it));
        for site in &SITES[..3] {
            self.kubectl(&format!("delete configmap/shop secret/password service/shop pvc/files -n {site} --wait=false"));
            match *site {
                "acme" => {
                    self.kubectl("delete rolebinding contractor -n bolt");
                    self.in_shop("dune", "rm /files/order-*; : > /files/orders");
                    self.0.back_up("dune", "after-the-job");
                }
                "bolt" => {
                    self.kubectl("delete configmap banner -n elm");
                    self.kubectl(
                        r#"patch secret payment-key -n cork -p {"stringData":{"key":"new"}}"#,
                    );
                    std::thread::sleep(Duration::from_secs(31));
                }
                _ => {}
            }
        }
        self.kubectl("expose deployment shop -n bolt --port=8080 --selector=app=shop");
        self.kubectl("delete pods --all -n acme");
        self.kubectl("wait --for=delete pvc/files -n acme");
        upgrade(self.0, "acme", "unrelated=true");
        self.state("acme");
        self.await_verdicts(&[
            ("acme", "AtRisk"),
            ("bolt", "AtRisk"),
            ("cork", "Down"),
            ("dune", "AtRisk"),
        ]);

        self.repair("clean-up");
        assert_eq!(SITES.map(|it| self.state(it)), expected);
        assert_eq!(self.0.admin.get("secret payment-key -n cork")["data"]["key"], "bmV3");
        for gone in ["rolebinding contractor -n bolt", "configmap banner -n elm"] {
            assert!(self.0.admin.try_get(gone).is_err(), "{gone}");
        }
        self.await_verdicts(&[]);
    }

    /// Purges one tenant, holds another, and works on three more after their last backups.
    fn last_hour(&self) {
        let stage = self.0;
        stage.purge("elm-left", &["elm"]);
        stage.create_site("fern", &json!({}));
        for site in ["acme", "bolt", "dune", "fern"] {
            stage.back_up(site, &format!("{site}-last"));
        }

        let mut request =
            crate::support::user::request("cork-left", "Site", &["site-cork".to_owned()]);
        request["spec"]["retentionSeconds"] = json!(86_400);
        stage.admin.create(&request).expect_ok();
        stage.admin.wait_for_state("cork-left", "AwaitingApproval");
        stage.approve("cork-left");
        stage
            .admin
            .wait_until("dreq cork-left", "its window", |it| it["status"]["retention"].is_object());

        self.kubectl(r#"patch secret payment-key -n acme -p {"stringData":{"key":"new"}}"#);
        self.kubectl("delete rolebinding contractor -n dune");
        upgrade(stage, "fern", "plan=basic");
        self.state("fern");
        self.await_verdicts(&[("cork", "Held")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn one_screen_names_the_damaged_tenants_and_its_commands_repair_them() {
    let step = steps();
    let storage = tempfile::tempdir().unwrap();
    let values = [WITH_DATA, QUICK_TAKEOVER].concat();
    let Some(old) = Stage::start(Some(storage.path()), &values).await else { return };
    let day = Day(&old);
    day.add_customer();
    for site in SITES {
        old.create_site(site, &json!({"data": {"snapshots": false, "store": true}}));
        upgrade(&old, site, "plan=basic");
        day.kubectl(&format!("create configmap banner -n {site} --from-literal=text=welcome"));
        day.kubectl(&format!("create secret generic payment-key -n {site} --from-literal=key=old"));
    }
    for site in ["bolt", "dune"] {
        day.kubectl(&format!(
            "create rolebinding contractor -n {site} --clusterrole=edit --user=contractor"
        ));
    }
    day.state("dune");
    day.in_shop("dune", "for n in $(seq 25); do head -c 4000 /dev/urandom > /files/order-$n; done");
    old.back_up("dune", "nightly");

    step("a bad rollout");
    day.bad_rollout();
    step("a clean-up");
    day.clean_up();

    step("the cluster is lost with its disks");
    let expected = SITES[..4].iter().map(|it| day.state(it)).collect::<Vec<_>>();
    day.last_hour();
    let disks = old.disks();
    drop(old);
    std::fs::remove_dir_all(disks).unwrap();

    let new = Stage::start(Some(storage.path()), &values).await.unwrap();
    eprintln!("{}", new.restorer.screen("restore all --from=store --dry-run", 3));
    expect_golden(
        "lost-cluster-result",
        &new.restorer.screen("restore all --from=store --yes", 3),
        12,
    );
    let is_held = |list: &serde_json::Value| list["items"][0]["status"]["retention"].is_object();
    let again =
        new.admin.wait_until("dreq", "a new hold", is_held)["items"][0]["metadata"]["name"].take();
    new.restorer.expect_line(&format!("cancel {}", again.as_str().unwrap()), 0, &[]);
    new.admin.wait_for_state(again.as_str().unwrap(), "Cancelled");

    let day = Day(&new);
    day.add_customer();
    assert_eq!(SITES[..4].iter().map(|it| day.state(it)).collect::<Vec<_>>(), expected);
    assert!(
        new.admin.try_get("deployment shop -n fern").is_err()
            && new.admin.try_get("namespace elm").is_err()
    );
}
