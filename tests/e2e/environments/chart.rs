//! Renders the chart with each example of docs/reference/environments.md, and checks what the platform requires.

use std::process::Command;

use serde_json::{Value, json};

use crate::install::{CHART, HELM};
use crate::tools::run_checked;

const PAGE: &str = include_str!("../../../docs/reference/environments.md");
const WORKLOADS: [&str; 3] = ["reprieve", "reprieve-gateway", "reprieve-pages"];

struct Rendered(Vec<Value>);

impl Rendered {
    /// Renders all components, with the example whose first line is `# <file>`.
    fn with(file: Option<&str>, flags: &[&str]) -> Self {
        Self::of(CHART, file, flags)
    }

    fn of(chart: &str, file: Option<&str>, flags: &[&str]) -> Self {
        let example = file.map(|file| {
            let (_, example) =
                PAGE.split_once(&format!("# {file}\n")).expect("the page has the example");
            example.split("```").next().expect("its text")
        });
        let dir = tempfile::tempdir().expect("a directory");
        let values = super::write(dir.path(), "values.yaml", example.unwrap_or_default());
        let all = "store.url=s3://b,data.enabled=true,pages.serve=true,pages.url=s3://p";
        let mut helm = Command::new(HELM.as_ref().expect("Helm is available"));
        helm.args([
            "template",
            "reprieve",
            chart,
            "-n",
            "reprieve-system",
            "--set",
            all,
            "-f",
            &values,
        ]);
        let yaml = run_checked(helm.args(flags).env("KUBECONFIG", dir.path().join("none")));
        Self(serde_saphyr::from_multiple(&yaml).expect("YAML"))
    }

    fn get(&self, kind: &str, name: &Value) -> &Value {
        let found = self.0.iter().find(|it| it["kind"] == kind && it["metadata"]["name"] == *name);
        found.unwrap_or_else(|| panic!("no {kind} {name}"))
    }

    fn pods(&self) -> [&Value; 3] {
        WORKLOADS.map(|name| &self.get("Deployment", &json!(name))["spec"]["template"])
    }
}

fn find<'a>(list: &'a Value, field: &str, value: &Value) -> &'a Value {
    let found = list.as_array().into_iter().flatten().find(|item| item[field] == *value);
    found.unwrap_or_else(|| panic!("no {field} {value} in {list}"))
}

#[test]
#[ignore = "cargo test-all operations"]
fn each_example_gives_all_pods_what_its_platform_requires() {
    if HELM.is_none() {
        return;
    }
    for pod in &Rendered::with(None, &["--set=store.region=eu-west-1"]).pods()[..2] {
        let region = find(&pod["spec"]["containers"][0]["env"], "name", &json!("AWS_REGION"));
        assert_eq!(region["value"], "eu-west-1");
    }
    for (file, annotation) in [
        ("eks.yaml", "eks.amazonaws.com/role-arn"),
        ("gke.yaml", "iam.gke.io/gcp-service-account"),
        ("aks.yaml", "azure.workload.identity/client-id"),
    ] {
        let rendered = Rendered::with(Some(file), &[]);
        for pod in rendered.pods() {
            let account = rendered.get("ServiceAccount", &pod["spec"]["serviceAccountName"]);
            assert!(account["metadata"]["annotations"][annotation].is_string(), "{account}");
            if file == "aks.yaml" {
                assert_eq!(pod["metadata"]["labels"]["azure.workload.identity/use"], "true");
                find(
                    &pod["spec"]["containers"][0]["env"],
                    "name",
                    &json!("AZURE_STORAGE_ACCOUNT_NAME"),
                );
            }
        }
    }
    for pod in Rendered::with(Some("private-ca.yaml"), &[]).pods() {
        let container = &pod["spec"]["containers"][0];
        let directories = find(&container["env"], "name", &json!("SSL_CERT_DIR"))["value"].as_str();
        let added = directories.and_then(|all| all.strip_prefix("/etc/ssl/certs:"));
        let mount = find(&container["volumeMounts"], "mountPath", &json!(added));
        assert_eq!(
            find(&pod["spec"]["volumes"], "name", &mount["name"])["configMap"]["name"],
            "company-ca"
        );
    }
    for pod in Rendered::with(Some("proxy.yaml"), &[]).pods() {
        find(&pod["spec"]["containers"][0]["env"], "name", &json!("HTTPS_PROXY"));
    }
}

#[test]
#[ignore = "cargo test-all tools"]
fn openshift_assigns_the_ids_unless_they_are_set() {
    if HELM.is_none() {
        return;
    }
    let openshift = "--api-versions=security.openshift.io/v1";
    let restricted = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
    for pod in Rendered::with(Some("openshift.yaml"), &[openshift]).pods() {
        assert_eq!(pod["spec"]["securityContext"], restricted);
    }
    let constraints = |flags| {
        Rendered::with(None, flags)
            .0
            .into_iter()
            .filter(|it| it["kind"] == "SecurityContextConstraints")
    };
    let (flags, mover) = ([openshift], reprieve::data::MoverSettings::default().example());
    let needed = &mover["spec"]["template"]["spec"]["containers"][0]["securityContext"]["capabilities"]
        ["add"];
    assert_eq!(&constraints(&flags).next().expect("a constraint")["allowedCapabilities"], needed);
    assert_eq!(constraints(&[]).count(), 0);

    let own = Rendered::with(None, &[openshift, "--set=podSecurityContext.fsGroup=1000700000"]);
    assert_eq!(own.pods()[0]["spec"]["securityContext"]["fsGroup"], 1_000_700_000);
    assert_eq!(Rendered::with(None, &[]).pods()[0]["spec"]["securityContext"]["runAsUser"], 65532);
}

#[test]
#[ignore = "cargo test-all tools"]
fn an_uninstall_deletes_crds_only_without_the_guard() {
    if HELM.is_none() {
        return;
    }
    for (guard, policy) in [(true, json!("keep")), (false, Value::Null)] {
        let rendered =
            Rendered::with(None, &[&format!("--set=crds.keep=false,guard.enabled={guard}")]);
        let crd = rendered.get("CustomResourceDefinition", &json!("sites.reprieve.dev"));
        assert_eq!(crd["metadata"]["annotations"]["helm.sh/resource-policy"], policy);
    }
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_windows_checkout_renders_the_same_objects() {
    if HELM.is_none() {
        return;
    }
    let copy = tempfile::tempdir().unwrap();
    let files = run_checked(Command::new("find").args([".", "-type", "f"]).current_dir(CHART));
    for name in files.lines() {
        let file = copy.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        let text = std::fs::read_to_string(format!("{CHART}/{name}")).unwrap();
        std::fs::write(file, text.replace('\n', "\r\n")).unwrap();
    }

    let flags = [
        "--set=drill.enabled=true,caConfigMap=ca,serviceMonitor.enabled=true,prometheusRule.enabled=true,grafanaDashboard.enabled=true",
    ];
    let windows = Rendered::of(copy.path().to_str().unwrap(), Some("aks.yaml"), &flags).0;
    let unix = Rendered::with(Some("aks.yaml"), &flags).0;
    assert_eq!(windows.len(), unix.len());
    for (windows, unix) in windows.iter().zip(&unix) {
        assert_eq!(windows, unix);
    }
}

#[test]
#[ignore = "cargo test-all tools"]
fn the_released_chart_runs_the_released_image_on_linux_nodes() {
    let Some(helm) = HELM.as_ref() else { return };
    let dist = tempfile::tempdir().unwrap();
    let mut package = Command::new(format!("{CHART}/../../.ci/package-chart"));
    run_checked(
        package.arg("images.example:5000/team/reprieve").arg(dist.path()).env("HELM", helm),
    );

    let version = env!("CARGO_PKG_VERSION");
    let chart = format!("{}/reprieve-{version}.tgz", dist.path().display());
    for pod in Rendered::of(&chart, None, &["--set=nodeSelector.pool=system"]).pods() {
        assert_eq!(
            pod["spec"]["containers"][0]["image"],
            format!("images.example:5000/team/reprieve:{version}")
        );
        assert_eq!(pod["spec"]["nodeSelector"]["kubernetes.io/os"], "linux");
    }
}

#[test]
#[ignore = "cargo test-all tools"]
fn gateways_scale_unless_their_number_is_set_or_metrics_are_missing() {
    if HELM.is_none() {
        return;
    }
    let metrics = "--api-versions=metrics.k8s.io/v1beta1";
    for (flags, replicas) in [
        (&[metrics][..], Value::Null),
        (&[metrics, "--set=data.gateway.replicaCount=0"], json!(0)),
        (&["--set=data.gateway.minReplicas=3"], json!(3)),
    ] {
        let rendered = Rendered::with(None, flags);
        let scales = rendered.0.iter().any(|it| it["kind"] == "HorizontalPodAutoscaler");

        assert_eq!(
            rendered.get("Deployment", &json!("reprieve-gateway"))["spec"]["replicas"],
            replicas
        );
        assert_eq!(scales, replicas.is_null(), "{flags:?}");
    }
}
