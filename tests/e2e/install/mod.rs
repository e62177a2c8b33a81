//! Tests installation on an empty cluster with Helm, and compares the chart with the output of
//! kustomize and `reprieve manifests`.

mod adopt;
mod init;
mod released_cluster;
mod released_store;
mod upgrade;
mod upgraded_accident;
mod upgraded_chart;
mod upgraded_deletions;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::doc_commands;
use crate::support::user::{self, REPRIEVE, User, WAIT_TIMEOUT};
use crate::tools;
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

pub const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/charts/reprieve");
const RELEASE: &str = "reprieve -n reprieve-system";

/// The path of the Helm binary, or `None` if it cannot be built. The reason is logged.
pub static HELM: LazyLock<Option<PathBuf>> = LazyLock::new(tools::helm);

/// Runs Helm as an administrator.
fn helm(sandbox: &Sandbox, args: &str) -> Result<String, String> {
    helm_as(sandbox, &sandbox.admin_kubeconfig(), args)
}

/// Runs Helm with space-separated arguments. Returns its stdout, or its stderr on failure.
fn helm_as(sandbox: &Sandbox, kubeconfig: &Path, args: &str) -> Result<String, String> {
    let program = HELM.as_ref().expect("Helm is available");
    let mut command = sandbox.command(program, kubeconfig);
    let output = command.args(args.split_whitespace()).output().expect("helm runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// By default, kube-prometheus-stack ignores the objects that lack the label of its release.
fn expect_labels_of_prometheus(sandbox: &Sandbox, template: &str) {
    let admin = User::admin(sandbox);
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let kinds = [
        ("Prometheus", "prometheuses"),
        ("PrometheusRule", "prometheusrules"),
        ("ServiceMonitor", "servicemonitors"),
    ];
    let crds = kinds.map(|(kind, plural)| {
        let name = format!("{plural}.monitoring.coreos.com");
        let crd = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": name},
            "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        });
        admin.create(&crd).expect_ok();
        admin.kubectl(&format!("wait --for=condition=Established crd/{name}")).expect_ok();
        name
    });
    let selector = |name: &str| json!({"matchLabels": {"release": name}});
    for (name, spec) in [
        ("all", json!({"ruleSelector": {}})),
        (
            "stack",
            json!({"ruleSelector": selector("rules"), "serviceMonitorSelector": selector("monitors")}),
        ),
    ] {
        let metadata = json!({"name": name, "namespace": "default"});
        admin.create(&json!({"apiVersion": "monitoring.coreos.com/v1", "kind": "Prometheus", "metadata": metadata, "spec": spec})).expect_ok();
    }

    let live = "--dry-run=server --set keys.unencrypted=true";
    let rendered = helm(sandbox, &format!("{template} {live} -s templates/monitoring.yaml"))
        .expect("the chart renders");
    let all: Vec<Value> = serde_saphyr::from_multiple(&rendered).expect("YAML");
    let labels = Vec::from_iter(all.iter().map(|it| &it["metadata"]["labels"]["release"]));
    assert_eq!(labels, ["rules", "monitors"]);
    admin.kubectl(&format!("delete crd {}", crds.join(" "))).expect_ok();
}

/// Indexes the objects of a YAML stream by kind and name, without installer-specific metadata.
fn objects(yaml: &str) -> BTreeMap<String, Value> {
    let all: Vec<Value> = serde_saphyr::from_multiple(yaml).expect("YAML");
    let bare = |mut object: Value| {
        let metadata = object["metadata"].as_object_mut().expect("an object");
        metadata.remove("annotations");
        if let Some(labels) = metadata.get_mut("labels").and_then(Value::as_object_mut) {
            labels.retain(|name, _| {
                !["helm.sh/chart", "app.kubernetes.io/version"].contains(&&**name)
            });
        }
        if let Some(pod) = object["spec"]["template"]["metadata"].as_object_mut() {
            pod.remove("annotations");
        }
        whole_numbers(&mut object);
        let text = |value: &Value| value.as_str().expect("a string").to_owned();
        (format!("{} {}", text(&object["kind"]), text(&object["metadata"]["name"])), object)
    };
    all.into_iter().filter(|object| !object.is_null()).map(bare).collect()
}

/// Normalizes 30.0 to 30, because the tools format numbers differently.
fn whole_numbers(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(whole_numbers),
        Value::Array(items) => items.iter_mut().for_each(whole_numbers),
        Value::Number(number) => {
            if let Some(float) = number.as_f64().filter(|float| float.fract() == 0.0) {
                *value = json!(float as i64);
            }
        }
        _ => {}
    }
}

#[track_caller]
fn expect_same(seen: &BTreeMap<String, Value>, expected: &BTreeMap<String, Value>) {
    let names = |all: &BTreeMap<String, Value>| all.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(seen), names(expected));
    for (name, object) in seen {
        assert_eq!(object, &expected[name], "{name}");
    }
}

/// Helm, kustomize and `reprieve manifests` produce the same objects.
fn all_methods_produce_the_same_objects(sandbox: &Sandbox, store: &str) {
    let run = |program: &Path, args: &[&str]| {
        let output = Command::new(program).args(args).output().expect("the command starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        objects(&String::from_utf8_lossy(&output.stdout))
    };
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy");
    let all = run(&sandbox.kubectl(), &["kustomize", deploy]);
    assert!(all.len() > 50, "{}", all.len());
    expect_same(&run(Path::new(REPRIEVE), &["manifests"]), &all);

    let policies = "--api-versions=admissionregistration.k8s.io/v1/MutatingAdmissionPolicy,reprieve.dev/v1alpha1/RestoreDrill";
    let args = format!(
        "template {RELEASE} {CHART} --set store.url=s3://b {policies} --kube-version=1.34.0"
    );
    let mut rendered = objects(&helm(sandbox, &args).expect("the chart renders"));
    // Only the chart has these three objects. It has no Namespace, because Helm creates that.
    rendered.remove("ConfigMap reprieve").expect("settings");
    rendered.remove("RestoreDrill monthly").expect("a drill");
    rendered.remove("Pod reprieve-test").expect("a test");
    let mut expected = all.clone();
    expected.remove("Namespace reprieve-system").expect("a namespace");
    expect_same(&rendered, &expected);
    let pages = "--set pages.url=s3://public/pages,pages.address=https://status.example.com,pages.serve=true";
    let with_pages =
        objects(&helm(sandbox, &format!("{args} {pages}")).expect("the chart renders"));
    let server = &with_pages["Deployment reprieve-pages"]["spec"]["template"]["spec"];
    assert_eq!(
        server["automountServiceAccountToken"], false,
        "the page server needs no API access"
    );
    assert_eq!(server["serviceAccountName"], Value::Null);
    let pages_settings = &with_pages["ConfigMap reprieve"]["data"];
    assert_eq!(pages_settings["REPRIEVE_PAGES_ADDRESS"], "https://status.example.com");

    let rehearsal = "--set store.readOnly=true,keys.secretName=vault-keys";
    let rehearsal =
        objects(&helm(sandbox, &format!("{args} {rehearsal}")).expect("the chart renders"));
    let flags = &rehearsal["ConfigMap reprieve"]["data"];
    assert_eq!(flags["REPRIEVE_STORE_READ_ONLY"], "true");
    assert_eq!(flags["REPRIEVE_KEYS_SECRET"], "vault-keys");

    let printed = run(Path::new(REPRIEVE), &["manifests", &format!("--store-url={store}")]);
    let in_directory = format!("{args} --set store.url={store}");
    let in_directory = objects(&helm(sandbox, &in_directory).expect("the chart renders"));
    assert_eq!(printed["ConfigMap reprieve"]["data"], in_directory["ConfigMap reprieve"]["data"]);
    for without_bucket in [&printed, &in_directory] {
        assert!(!without_bucket.contains_key("Deployment reprieve-gateway"));
    }

    let monitors = "--api-versions=monitoring.coreos.com/v1/ServiceMonitor,monitoring.coreos.com/v1/PrometheusRule";
    for (flags, has_rules) in [("", true), ("--set prometheusRule.enabled=false", false)] {
        let monitored = helm(sandbox, &format!("{args} {monitors} {flags}"));
        let monitored = objects(&monitored.expect("the chart renders"));
        assert!(monitored.contains_key("ServiceMonitor reprieve"));
        assert_eq!(monitored.contains_key("PrometheusRule reprieve"), has_rules);
    }

    expect_labels_of_prometheus(sandbox, &args);

    // The mutating policies, which need Kubernetes 1.36, can be omitted.
    let older = run(Path::new(REPRIEVE), &["manifests", "--before-1-36"]);
    assert!(!older.keys().any(|name| name.contains("Mutating")));
    assert_eq!(older.len() + 4, all.len());
    let with_component = |name: &str| {
        let overlay = tempfile::tempdir().expect("a directory");
        let lists = json!({
            "resources": [relative(overlay.path(), deploy)],
            "components": [relative(overlay.path(), &format!("{deploy}/{name}"))],
        });
        fs::write(overlay.path().join("kustomization.yaml"), lists.to_string())
            .expect("the file is written");
        run(&sandbox.kubectl(), &["kustomize", &overlay.path().display().to_string()])
    };
    expect_same(&with_component("before-1.36"), &older);
    let mut without_settings = printed;
    without_settings.remove("ConfigMap reprieve");
    expect_same(&with_component("without-gateway"), &without_settings);
    assert!(
        !json!(with_component("openshift").values().collect::<Vec<_>>())
            .to_string()
            .contains("65532")
    );
}

/// Returns the relative path from a directory to an absolute path, as kustomize requires.
fn relative(from: &Path, to: &str) -> String {
    let from = from.canonicalize().expect("the directory exists");
    let up = "../".repeat(from.components().count() - 1);
    format!("{up}{}", to.trim_start_matches('/'))
}

/// Invalid values fail with a message that names the problem, and nothing is installed.
fn rejects_invalid_values(sandbox: &Sandbox, store: &str) {
    let set = format!("--set store.url={store}");
    let policy = |field: &str| {
        format!("install {RELEASE} {CHART} {set} --set keys.unencrypted=true,policy.spec.{field}")
    };
    let cases = [
        (format!("install {RELEASE} {CHART} {set}"), "kubectl reprieve init --store"),
        (policy("recyclebin.changes=true"), "policy.spec.recyclebin is unknown"),
        (policy("recycleBin.keepSeconds=7d"), "keepSeconds must have the type integer"),
        (policy("alerts.alertmanager.url=http://alerts"), "cannot have alerts"),
        (format!("install {RELEASE} {CHART} --create-namespace"), "--set store.url="),
        (
            format!("install reprieve -n tools {CHART} --create-namespace {set}"),
            "--namespace reprieve-system",
        ),
        (format!("install {RELEASE} {CHART} {set} --set replicas=3"), "replicas"),
        (format!("install {RELEASE} {CHART} {set} --set replicaCount=two"), "replicaCount"),
        (
            format!("install {RELEASE} {CHART} {set} --set settings.REPRIEVE_AGE_RECIPIENT=age1x"),
            "REPRIEVE_AGE_RECIPIENT",
        ),
        (format!("install {RELEASE} {CHART} --set store.url=/backups"), "/store/url"),
        (
            format!("template {RELEASE} {CHART} {set} --kube-version 1.32.0"),
            "kubeVersion: >=1.33.0-0",
        ),
    ];
    for (args, expected) in cases {
        let output = helm(sandbox, &args).expect_err(&args);
        assert!(output.contains(expected), "{args}: expected {expected:?}; seen: {output}");
    }
    let admin = User::admin(sandbox);
    assert_eq!(
        admin.kubectl("get crd,deploy -A -o name").expect_ok(),
        "",
        "a failed installation must leave no objects"
    );
}

/// An administrator of only the operator's namespace cannot install any part of the chart.
fn needs_an_administrator(sandbox: &Sandbox, store: &str) {
    let admin = User::admin(sandbox);
    // Enforce the strictest Pod Security Standard.
    let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
    let metadata = json!({ "name": "reprieve-system", "labels": labels });
    admin
        .create(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }))
        .expect_ok();
    let bind =
        "create rolebinding developer -n reprieve-system --clusterrole=admin --user=developer";
    admin.kubectl(bind).expect_ok();
    let developer = sandbox.user("developer", &[]).expect("a kubeconfig");
    let install = format!("install {RELEASE} {CHART} --set store.url={store}");
    let output = helm_as(sandbox, &developer, &install).expect_err("the installation fails");
    assert!(output.contains("forbidden") && output.contains("at the cluster scope"), "{output}");
    let cluster_objects =
        "crd,clusterrole,validatingadmissionpolicy -l app.kubernetes.io/part-of=reprieve";
    assert_eq!(
        admin.kubectl(&format!("get {cluster_objects} -o name")).expect_ok(),
        "",
        "{output}"
    );
    assert_eq!(admin.kubectl("get deploy -n reprieve-system -o name").expect_ok(), "", "{output}");
}

/// A local operator process with the arguments, environment and ServiceAccount of one of the
/// Deployment's Pods. Only the port and the API server address differ.
struct Pod {
    process: Child,
    listen: String,
}

impl Pod {
    fn start(sandbox: &Sandbox) -> Self {
        Self::start_program(sandbox, Path::new(REPRIEVE))
    }

    fn start_program(sandbox: &Sandbox, program: &Path) -> Self {
        let admin = User::admin(sandbox);
        let pods = "pods -n reprieve-system -l app.kubernetes.io/name=reprieve";
        let pods = admin.wait_until(pods, "two running Pods", |pods| {
            let all = pods["items"].as_array().expect("a list");
            let runs = |pod: &Value| {
                pod["status"]["phase"] == "Running"
                    && pod["metadata"]["deletionTimestamp"].is_null()
            };
            all.len() == 2 && all.iter().all(runs)
        });
        let pod = &pods["items"][0];
        let container = &pod["spec"]["containers"][0];
        let text = |value: &Value| value.as_str().expect("a string").to_owned();

        // Only a kubelet can get a token for the operator's Pod.
        let node = sandbox.node(&text(&pod["spec"]["nodeName"])).expect("a kubeconfig");
        let (name, uid) = (text(&pod["metadata"]["name"]), text(&pod["metadata"]["uid"]));
        let create_token = format!(
            "create token {} -n reprieve-system --bound-object-kind=Pod --bound-object-name={name} --bound-object-uid={uid}",
            text(&pod["spec"]["serviceAccountName"])
        );
        let token = User::new(sandbox, node).kubectl(&create_token).expect_ok().trim().to_owned();
        let config = admin.kubectl("config view --raw -o json");
        let mut config: Value = serde_json::from_str(config.expect_ok()).expect("JSON");
        for user in config["users"].as_array_mut().expect("users") {
            user["user"] = json!({ "token": token });
        }
        let kubeconfig = sandbox.dir().join("pod.kubeconfig");
        fs::write(&kubeconfig, config.to_string()).expect("the file is written");

        let port = std::net::TcpListener::bind("127.0.0.1:0").expect("a port").local_addr();
        let listen = port.expect("an address").to_string();
        let mut command = sandbox.command(program, &kubeconfig);
        command.args(container["args"].as_array().expect("arguments").iter().map(text));
        for from in container["envFrom"].as_array().expect("sources") {
            let Some(name) = from["configMapRef"]["name"].as_str() else { continue };
            let map = admin.get(&format!("configmap {name} -n reprieve-system"));
            let data = map["data"].as_object().expect("entries").clone();
            command.envs(data.iter().map(|(key, value)| (key.clone(), text(value))));
        }
        let variables = container["env"].as_array().expect("variables").iter();
        command
            .envs(variables.filter_map(|it| Some((it["name"].as_str()?, it["value"].as_str()?))));
        command.env("POD_NAME", &name).env("REPRIEVE_LISTEN", &listen);
        let log = fs::File::create(sandbox.dir().join("pod.log")).expect("a log");
        let process =
            command.stdin(Stdio::null()).stderr(log).spawn().expect("the operator starts");
        let mut pod = Self { process, listen };
        pod.wait_until_leader(sandbox);
        pod
    }

    /// Runs a Helm command that replaces the Deployment's Pods, and starts the operator of a new Pod
    /// as a kubelet would. The old operator cannot continue, because its token ends with its Pod.
    fn replace_during(self, sandbox: &Sandbox, command: &str) -> Self {
        let admin = User::admin(sandbox);
        let deployment = "deployment reprieve -n reprieve-system";
        let old = admin.get(deployment)["metadata"]["generation"].clone();
        drop(self);
        std::thread::scope(|threads| {
            let helm = threads.spawn(|| helm(sandbox, command));
            admin.wait_until(deployment, "the end of the rollout", |live| {
                let (generation, status) = (&live["metadata"]["generation"], &live["status"]);
                *generation != old
                    && status["observedGeneration"] == *generation
                    && status["updatedReplicas"] == 2
                    && status["replicas"] == 2
            });
            let new = Self::start(sandbox);
            helm.join().expect("no panic").expect("Helm succeeds");
            new
        })
    }

    fn wait_until_leader(&mut self, sandbox: &Sandbox) {
        let start = Instant::now();
        loop {
            // Use the same probe as the chart's test.
            let url = format!("http://{}/readyz", self.listen);
            let output =
                Command::new(REPRIEVE).args(["probe", &url]).output().expect("the command starts");
            // A standby also reports ready, until the previous leader's Lease expires.
            if output.status.success() && output.stdout == b"ok\n" {
                return;
            }
            if start.elapsed() > WAIT_TIMEOUT {
                let log = fs::read_to_string(sandbox.dir().join("pod.log")).unwrap_or_default();
                panic!("not ready: {output:?}\n{log}");
            }
            std::thread::sleep(Duration::from_millis(300));
        }
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn helm_installs_upgrades_rolls_back_and_uninstalls() {
    if HELM.is_none() {
        return;
    }
    let Some(sandbox) = new_sandbox().await else { return };
    let admin = User::admin(&sandbox);
    let store = sandbox.store_url();
    all_methods_produce_the_same_objects(&sandbox, &store);
    rejects_invalid_values(&sandbox, &store);
    needs_an_administrator(&sandbox, &store);

    let set =
        format!("--set store.url={store},keys.unencrypted=true --wait --timeout {WAIT_TIMEOUT:?}");
    let install = format!("install {RELEASE} {CHART} --create-namespace {set}");
    let output = helm(&sandbox, &install).expect("the chart installs");
    assert!(output.contains("not encrypted"), "{output}");
    let operator = Pod::start(&sandbox);
    sandbox.wait_for_admission().await.expect("the guard is enforced");

    admin
        .create(&json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": { "name": "acme" },
            "spec": { "id": "site-4711", "tenant": { "name": "Example Ltd" } },
        }))
        .expect_ok();
    let ready = |site: &Value| user::condition(site, "Ready").starts_with("True");
    let site = admin.wait_until("site acme", "Ready", ready);
    admin.kubectl("delete site acme").expect_denied(&["DeletionRequest"]);

    adopt::existing_namespaces(&sandbox, &admin);

    // A second release is rejected, because it would run a second operator.
    let another = format!("install second -n reprieve-system {CHART} {set}");
    let output = helm(&sandbox, &another).expect_err("a release already exists");
    assert!(output.contains("helm upgrade reprieve"), "{output}");

    // The operator has created the policy, which no value changes any more.
    let longer = format!("upgrade {RELEASE} {CHART} {set} --set policy.spec.keepBackups.days=9");
    let output = helm(&sandbox, &longer).expect_err("the value cannot take effect");
    assert!(output.contains("kubectl patch deletionpolicy default"), "{output}");

    // Upgrades and rollbacks change the chart's values and leave tenant objects alone.
    let drill = admin.wait_until("restoredrill monthly", "its creation", Value::is_object);
    let upgrade = format!(
        "upgrade {RELEASE} {CHART} {set} --set drill.sites=3 --set settings.REPRIEVE_LOG=debug"
    );
    let operator = operator.replace_during(&sandbox, &upgrade);
    let changed = admin.get("restoredrill monthly");
    assert_eq!(changed["metadata"]["uid"], drill["metadata"]["uid"]);
    assert_eq!(changed["spec"]["sample"]["sites"], 3);
    let rollback = format!("rollback {RELEASE} 1 --wait --timeout {WAIT_TIMEOUT:?}");
    let operator = operator.replace_during(&sandbox, &rollback);
    let expect_site_unchanged = |what: &str| {
        let live = admin.get("site acme");
        assert_eq!(live["metadata"]["uid"], site["metadata"]["uid"], "{what}");
        assert!(live["metadata"]["deletionTimestamp"].is_null(), "{what}");
        assert!(ready(&live), "{what}: {}", user::condition(&live, "Ready"));
        admin.get("namespace acme");
    };
    expect_site_unchanged("after the rollback");
    admin.kubectl("delete site acme").expect_denied(&["DeletionRequest"]);

    // Uninstalling removes the operator and the guard. Sites remain, and a new release manages them
    // again.
    drop(operator);
    helm(&sandbox, &format!("uninstall {RELEASE} --wait")).expect("the release is uninstalled");
    expect_site_unchanged("without a release");
    assert_eq!(admin.kubectl("get deploy -n reprieve-system -o name").expect_ok(), "");
    // Omit --wait, because the drill becomes ready only after the test starts the operator.
    helm(&sandbox, &install.replace("--wait", "")).expect("the chart installs again");
    let operator = Pod::start(&sandbox);
    sandbox.wait_for_admission().await.expect("the guard is enforced");
    expect_site_unchanged("installed again");
    admin.kubectl("delete site acme").expect_denied(&["DeletionRequest"]);
    drop(operator);
    helm(&sandbox, &format!("uninstall {RELEASE} --wait")).expect("the release is uninstalled");

    finish_uninstalling(&sandbox);
    helm(&sandbox, &install).expect("the chart installs");
    let operator = Pod::start(&sandbox);
    sandbox.wait_for_admission().await.expect("the guard is enforced");
    adopt::after_a_reinstallation(&sandbox, &admin);
    assert_eq!(admin.get("dpol default")["spec"]["environment"], "Production");
    drop(operator);
    helm(&sandbox, &format!("uninstall {RELEASE} --wait")).expect("the release is uninstalled");
    as_documented(&sandbox);
}

/// Runs the steps of docs/uninstall.md that follow `helm uninstall`, once and without an error.
fn finish_uninstalling(sandbox: &Sandbox) {
    let dir = tempfile::tempdir().expect("a directory");
    let environment = [("KUBECONFIG", sandbox.admin_kubeconfig().display().to_string())];
    let programs = [("kubectl", format!("exec {} \"$@\"", sandbox.kubectl().display()))];
    let shell = doc_commands::Shell::new(dir.path(), &programs, &environment);

    let blocks = doc_commands::commands("docs/uninstall.md");
    let first = blocks.iter().position(|it| it.text.contains("finalizers")).expect("step 5");
    shell.run(&blocks[first..first + 2]);
}

/// Runs the Helm commands in docs/install.md.
fn as_documented(sandbox: &Sandbox) {
    let helm = HELM.as_ref().expect("Helm is available").display();
    let dir = tempfile::tempdir().expect("a directory");
    let environment = [
        ("KUBECONFIG", sandbox.admin_kubeconfig().display().to_string()),
        ("HOME", sandbox.dir().display().to_string()),
        ("REGISTRY", "registry.example".to_owned()),
    ];
    // No operator runs here, so the drill never becomes ready.
    let programs = [("helm", format!("exec {helm} \"$@\" --wait=false"))];
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys");
    let files = format!(
        "--from-file=identity.txt={keys}/test-age-identity.txt --from-file=signing.pem={keys}/test-signing-key.pem"
    );
    User::admin(sandbox)
        .kubectl(&format!("create secret generic reprieve-keys -n reprieve-system {files}"))
        .expect_ok();
    // The documented values are for a cluster without a policy, and must agree with this one.
    let tiers = r#"{"spec":{"keepBackups":{"days":7,"weeks":4,"months":12}}}"#;
    User::admin(sandbox)
        .kubectl(&format!("patch dpol default --type=merge -p {tiers}"))
        .expect_ok();
    let shell = doc_commands::Shell::new(dir.path(), &programs, &environment);
    let mut blocks = doc_commands::commands("docs/install.md");
    blocks.retain(|block| block.text.starts_with("helm "));
    assert_eq!(blocks.len(), 2, "{blocks:?}");
    shell.write_files("docs/install.md");
    shell.run(&blocks);
}

/// Returns the identifiers in a text that start with this prefix.
fn identifiers<'t>(text: &'t str, prefix: &str) -> BTreeSet<&'t str> {
    let part_of_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let all = text.split(|c| !part_of_word(c));
    all.filter(|word| word.starts_with(prefix) && word.len() > prefix.len()).collect()
}

#[test]
fn chart_uses_only_existing_flags_and_metrics() {
    let page = concat!(
        include_str!("../../../docs/reference/flags.md"),
        include_str!("../../../docs/reference/metrics.md"),
    );
    let mut flags = identifiers(page, "REPRIEVE_");
    // The chart sets these variables from other values, or they do not apply to a Pod.
    for name in [
        "REPRIEVE_STORE_URL",
        "REPRIEVE_STORE_READ_ONLY",
        "REPRIEVE_SOURCE_STORE_URL",
        "REPRIEVE_KEYS_SECRET",
        "REPRIEVE_KEYS_DIR",
        "REPRIEVE_ALLOW_UNENCRYPTED",
        "REPRIEVE_GUARD_MODE",
        "REPRIEVE_READY_WITHOUT_GUARD",
        "REPRIEVE_INITIAL_DRILL",
        "REPRIEVE_INITIAL_POLICY",
        "REPRIEVE_MOVER_SETTINGS",
        "REPRIEVE_DATA_MOVERS",
        "REPRIEVE_PAGES_URL",
        "REPRIEVE_PAGES_ADDRESS",
        "REPRIEVE_LISTEN",
        "REPRIEVE_KUBECONFIG",
    ] {
        assert!(flags.remove(name), "{name}");
    }
    assert_eq!(
        identifiers(include_str!("../../../charts/reprieve/values.schema.json"), "REPRIEVE_"),
        flags
    );

    let metrics = identifiers(page, "reprieve_");
    let dashboard = include_str!("../../../charts/reprieve/files/dashboard.json");
    let used = identifiers(dashboard, "reprieve_");
    assert!(used.len() > 10, "{used:?}");
    for metric in used {
        assert!(metrics.contains(metric.trim_end_matches("_bucket")), "{metric}");
    }
    // A query may group only by labels that its metric has.
    for query in dashboard.lines().filter(|line| line.contains("\"expr\"")) {
        let is_queried =
            |row: &&str| identifiers(row, "reprieve_").iter().any(|it| query.contains(&**it));
        let rows: String = page.lines().filter(is_queried).collect();
        let groupings = query.split(" by (").skip(1).filter_map(|rest| rest.split(')').next());
        for label in groupings.flat_map(|all| all.split(", ")).filter(|label| *label != "le") {
            assert!(rows.contains(&format!("`{label}`")), "{label} in {query}");
        }
    }
}
