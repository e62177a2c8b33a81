//! Tests `kubectl reprieve init` with a real API server and a real S3 server.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

use crate::plugin::PluginUser;
use crate::support::cluster::new_sandbox;
use crate::support::s3::{S3, settings};
use crate::support::s3_variants::{Habit, with_habit};
use crate::support::user::{REPRIEVE, SITE, User};

const STORE: &str = "--store s3://backups/reprieve";

struct Laptop<'a> {
    sandbox: &'a Sandbox,
    s3: &'a S3,
    home: &'a Path,
    /// These replace the variables for the S3 server.
    variables: Vec<(String, String)>,
}

impl Laptop<'_> {
    fn with(&self, name: &str, value: &str) -> Self {
        let variables = [&self.variables[..], &[(name.to_owned(), value.to_owned())]].concat();
        Self { variables, ..*self }
    }

    async fn at(&self, habit: Habit) -> Self {
        self.with("AWS_ENDPOINT", &format!("http://{}", with_habit(self.s3, habit).await))
    }

    /// Runs `init` without any program on the PATH, and returns the values that it prints.
    #[track_caller]
    fn init(&self, args: &str, code: i32, fragments: &[&str]) -> Value {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-reprieve"));
        command.arg("init").args(args.split_whitespace()).current_dir(self.home);
        command.env_clear().env("PATH", "").envs(settings(self.s3.address()));
        command.env("HOME", self.home).envs(self.variables.clone());
        let output = command.env("KUBECONFIG", self.sandbox.admin_kubeconfig()).output().unwrap();

        let messages = String::from_utf8_lossy(&output.stderr);
        let values = String::from_utf8_lossy(&output.stdout);
        eprintln!("$ init {args}\n{messages}{values}");
        assert_eq!(output.status.code(), Some(code));
        assert_eq!(values.is_empty(), code != 0);
        for fragment in fragments {
            assert!(messages.contains(fragment), "{fragment}");
        }
        for secret in ["AGE-SECRET-KEY", "PRIVATE KEY", &self.s3.credential().secret_key] {
            assert!(!messages.contains(secret) && !values.contains(secret), "{secret}");
        }
        serde_saphyr::from_str(&values).unwrap_or_default()
    }

    fn keys(&self, directory: &str) -> [String; 2] {
        ["identity.txt", "signing.pem"]
            .map(|name| fs::read_to_string(self.home.join(directory).join(name)).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn init_never_replaces_a_key_and_recognizes_backups() {
    let Some(s3) = S3::start() else { return };
    let Some(sandbox) = new_sandbox().await else { return };
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let laptop = Laptop { sandbox: &sandbox, s3: &s3, home, variables: vec![] };
    let admin = User::admin(&sandbox);
    let secrets = || admin.get("secrets -n reprieve-system")["items"].clone();

    // A failed check leaves nothing behind.
    laptop.init("--store s3://mistyped/reprieve", 1, &["mistyped", "--skip-store-check"]);
    laptop.init("", 2, &["--store"]);
    laptop.init("--store pvc --storage-class gold", 1, &["no StorageClass gold", "--store"]);
    laptop.init(&format!("{STORE} --as nobody"), 1, &["cluster-admin"]);
    admin.kubectl("get namespace reprieve-system").expect_error(&["NotFound"]);
    assert_eq!(fs::read_dir(home).unwrap().count(), 0);

    let for_git = format!("{STORE} --secret-manifests --keys-dir git");
    laptop.init(&for_git, 0, &["Saved git/secrets.yaml"]);
    laptop.init(&for_git, 0, &[]);
    let unchecked = format!("{for_git} --skip-store-check");
    laptop.with("AWS_REGION", "eu-west-1").init(&unchecked, 1, &["has other Secrets"]);
    assert_eq!(
        fs::metadata(home.join("git/secrets.yaml")).unwrap().permissions().mode() & 0o077,
        0
    );
    admin.kubectl("get namespace reprieve-system").expect_error(&["NotFound"]);

    let values =
        laptop.init(STORE, 0, &["no backups yet", "AWS_SECRET_ACCESS_KEY", "helm install"]);
    let keys = laptop.keys("reprieve-keys");
    let created = secrets();
    let mode = fs::metadata(home.join("reprieve-keys/identity.txt")).unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0);
    assert_eq!(values["policy"]["spec"]["keepBackups"]["months"], 12);
    assert_eq!(values["data"], json!({"gateway": {"minReplicas": 2}}));
    let declined = laptop.init(&format!("{STORE} --no-volume-copies"), 0, &["do not copy"]);
    assert_eq!(declined["data"], json!({"enabled": false}));

    // Later runs take the keys of the cluster.
    assert_eq!(laptop.init(STORE, 0, &[]), values);
    assert_eq!(laptop.init(&format!("{STORE} --keys-dir=~/copy"), 0, &[]), values);
    assert_eq!(laptop.keys("copy"), keys);
    fs::write(home.join("copy/identity.txt"), reprieve::store::generate::identity()).unwrap();
    laptop.init(&format!("{STORE} --keys-dir copy"), 1, &["different keys"]);
    assert_eq!(secrets(), created);
    assert_eq!(laptop.keys("reprieve-keys"), keys);

    // A new cluster needs the keys of the backups that are in the store.
    back_up(&s3, &home.join("reprieve-keys")).await;
    admin.kubectl("delete secret --all -n reprieve-system").expect_ok();
    laptop.init(&format!("{STORE} --keys-dir new"), 1, &["1 Site", "new keys could not read"]);
    laptop.init(&format!("{STORE} --keys-dir copy"), 1, &["with other keys"]);
    assert!(!home.join("new").exists());
    assert_eq!(secrets(), json!([]));

    let from_notepad = format!("\u{feff}{}", keys[0].replace('\n', "\r\n"));
    fs::write(home.join("copy/identity.txt"), from_notepad).unwrap();
    let again = laptop.init(&format!("{STORE} --keys-dir copy"), 0, &["read a recent backup"]);
    assert_eq!(again, values);

    checks_what_the_operator_gets(&laptop, &admin).await;
}

async fn checks_what_the_operator_gets(laptop: &Laptop<'_>, admin: &User) {
    let secret = || admin.get("secret reprieve-store -n reprieve-system")["data"].take();
    let delete = "delete secret reprieve-store -n reprieve-system";
    let start_again = || _ = admin.kubectl(delete).expect_ok();
    let identity = format!("{STORE} --workload-identity");

    // A colleague's variables do not mix with the Secret's.
    let colleague = laptop.with("AWS_ACCESS_KEY_ID", "other").with("AWS_SESSION_TOKEN", "other");
    colleague.with("AWS_CHECKSUM_ALGORITHM", "invalid").init(
        STORE,
        0,
        &["does not get your AWS_CHECKSUM"],
    );

    let patch = r#"patch secret reprieve-store -n reprieve-system -p '{"data":{"AWS_ACCESS_KEY_ID":null,"AWS_SECRET_ACCESS_KEY":null}}'"#;
    laptop.init(&identity, 0, &["take precedence", patch]);
    for _ in 0..2 {
        admin.kubectl(&patch.replace('\'', "")).expect_ok();
    }
    let values = laptop.init(&identity, 0, &["uses your login", "read a recent backup"]);
    assert_eq!(values["store"]["region"], "us-east-1");
    laptop.init(STORE, 1, &["has no credentials", delete]);

    // Only a store that refuses a wrong CRC gets that checksum.
    assert!(
        secret()["AWS_CHECKSUM_ALGORITHM"].is_string()
            && secret()["AWS_UNSIGNED_PAYLOAD"].is_string()
    );
    start_again();
    laptop.at(Habit::IgnoresCrc).await.init(STORE, 0, &[]);
    assert!(
        secret()["AWS_CHECKSUM_ALGORITHM"].is_null() && secret()["AWS_UNSIGNED_PAYLOAD"].is_null()
    );

    start_again();
    let r2 = laptop.at(Habit::RefusesSha256OnParts).await;
    r2.init(STORE, 1, &["multipart", "Not on this server", "AWS_CHECKSUM_ALGORITHM=crc64nvme"]);
    r2.with("AWS_CHECKSUM_ALGORITHM", "crc64nvme").init(STORE, 0, &[]);
    assert!(secret()["AWS_CHECKSUM_ALGORITHM"].is_string());

    start_again();
    let b2 = laptop.at(Habit::RefusesConditions).await;
    b2.init(STORE, 1, &["AWS_CONDITIONAL_PUT=disabled"]);
    b2.with("AWS_CONDITIONAL_PUT", "disabled").init(STORE, 0, &["does not enforce conditional"]);
    assert!(!laptop.s3.bucket().join("reprieve/probes").exists());

    start_again();
    laptop.at(Habit::RefusesSecondPart).await.init(STORE, 1, &["multipart upload"]);

    let reader = laptop.at(Habit::RefusesWrites).await;
    reader.init(STORE, 1, &["AccessDenied", "--read-only"]);
    let values = reader.init(&format!("{STORE} --read-only"), 0, &["read a recent backup"]);
    assert_eq!(values["store"]["readOnly"], true);

    start_again();
    laptop.at(Habit::RefusesDeletes).await.init(STORE, 0, &["cannot be deleted", "AccessDenied"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn doctor_says_what_a_store_without_conditions_cannot_guarantee() {
    let Some(s3) = S3::start() else { return };
    let Some(sandbox) = new_sandbox().await else { return };
    sandbox.install().await.unwrap();

    let listen = reprieve::sandbox::free_address().unwrap().to_string();
    let mut command = sandbox.command(REPRIEVE, &sandbox.operator_kubeconfig());
    command.args(["run", "--allow-unencrypted", "--store-url=s3://backups", "--listen", &listen]);
    command.envs(settings(with_habit(&s3, Habit::IgnoresConditions).await));
    let log = fs::File::create(sandbox.dir().join("pod.log")).unwrap();
    let _operator = super::Pod { process: command.stderr(log).spawn().unwrap(), listen };

    User::admin(&sandbox).wait_until("leases -n reprieve-system", "an owner", |all| {
        all.to_string().contains("owns the store")
    });
    let mut doctor =
        sandbox.command(env!("CARGO_BIN_EXE_kubectl-reprieve"), &sandbox.admin_kubeconfig());
    let printed = String::from_utf8(doctor.arg("doctor").output().unwrap().stdout).unwrap();
    assert!(printed.contains("does not enforce conditional writes"), "{printed}");
}

/// Takes a backup with these keys in another cluster, and copies its store into the bucket.
async fn back_up(s3: &S3, keys: &Path) {
    let sandbox = new_sandbox().await.unwrap();
    sandbox.install().await.unwrap();
    let identity = fs::read(keys.join("identity.txt")).unwrap();
    let recipients = reprieve::store::Encryption::of_identities(&identity).unwrap().names();
    let flags = [
        format!("--age-recipient={}", recipients[0]),
        format!("--age-identity-file={}/identity.txt", keys.display()),
        format!("--signing-key-file={}/signing.pem", keys.display()),
    ];
    let _operator = sandbox.start_operator(&flags.each_ref().map(String::as_str)).await.unwrap();

    let admin = User::admin(&sandbox);
    admin.apply(SITE).expect_ok();
    admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();
    PluginUser(sandbox.admin_kubeconfig()).expect_line("backup site/acme", 0, &[]);

    let mut copy = Command::new("cp");
    copy.current_dir(sandbox.store_dir()).args(["-r", "sites", "policies"]);
    assert!(copy.arg(s3.bucket().join("reprieve")).status().unwrap().success());
}

/// Refuses what AKS Automatic or GKE Autopilot may refuse.
fn platform_rule(group: &str, resource: &str) -> String {
    format!(
        "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {{name: {resource}}}, spec: {{
  matchConstraints: {{resourceRules: [{{apiGroups: [{group}], apiVersions: [v1], operations: [CREATE], resources: [{resource}]}}]}},
  validations: [{{expression: 'false', message: not on this platform}}]}}}}
---
{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {{name: {resource}}},
  spec: {{policyName: {resource}, validationActions: [Deny]}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn init_finds_what_a_platform_refuses() {
    let Some(s3) = S3::start() else { return };
    let Some(sandbox) = new_sandbox().await else { return };
    let home = tempfile::tempdir().unwrap();
    let laptop = Laptop { sandbox: &sandbox, s3: &s3, home: home.path(), variables: vec![] };
    let admin = User::admin(&sandbox);
    let refuse = |group, resource, example: &str| {
        admin.apply(&platform_rule(group, resource)).expect_ok();
        let probe = format!("create {example} --dry-run=server");
        admin.wait_until("namespace default", "the rule", |_| !admin.kubectl(&probe).ok);
    };
    let args = format!("{STORE} --secret-manifests");

    // A cloud's owner has only the verbs that Kubernetes defines.
    let verbs = "[get, list, watch, create, update, patch, delete, escalate, bind]";
    admin.set_up(&format!(
        "{{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {{name: owner}}, rules: [{{apiGroups: ['*'], resources: ['*'], verbs: {verbs}}}]}}"
    ));
    admin.kubectl("create clusterrolebinding owner --clusterrole=owner --user=owner").expect_ok();
    laptop.init(
        &format!("{args} --as owner"),
        0,
        &["cannot upgrade", "cannot weaken", "cannot approve"],
    );

    refuse("batch", "jobs", "job probe --image=probe");
    laptop.init(&args, 0, &["refuses a mover", "not on this platform"]);

    refuse(
        "rbac.authorization.k8s.io",
        "clusterroles",
        "clusterrole probe --verb=get --resource=pods",
    );
    laptop.init(&args, 1, &["refuses the ClusterRole reprieve", "not on this platform"]);

    let installed = admin.get("clusterroles,validatingadmissionpolicies,jobs")["items"].to_string();
    assert!(!installed.contains("reprieve"));
}
