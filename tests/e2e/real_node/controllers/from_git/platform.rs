//! A copy of `examples/gitops`, and the cluster that Flux keeps in sync with it.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::super::flux::{Files, Flux};
use crate::real_node::first_pages::{block, terminal};
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::in_files;
use crate::support::doc_commands::{Block, Shell, blocks};
use crate::support::user::condition;

const GUIDE: &str = "docs/gitops.md";
const ROOT: &str = env!("CARGO_MANIFEST_DIR");
pub const APPROVERS: [&str; 3] = ["bob", "carol", "dave"];
/// The node has too few cores for the requests.
const MOVERS: &str =
    r#"  REPRIEVE_MOVER_SETTINGS: '{"image": "reprieve:sandbox", "keepLastSnapshot": true}'"#;

pub struct Platform {
    flux: Flux,
    /// The work tree. Flux sees it after [`Self::sync`].
    pub files: Files,
    pub shell: Shell,
    check_kubeconfig: PathBuf,
    pub stage: Stage,
}

fn read(root: &Path, directory: &str, all: &mut Files) {
    for entry in fs::read_dir(root.join(directory)).unwrap() {
        let path = entry.unwrap().path();
        let name = path.strip_prefix(root).unwrap().to_str().unwrap();
        match path.is_dir() {
            true => read(root, name, all),
            false => _ = all.insert(name.to_owned(), fs::read_to_string(&path).unwrap()),
        }
    }
}

/// Returns the example, with the images and the bucket of the node.
pub fn example() -> Files {
    let mut all = Files::new();
    read(&Path::new(ROOT).join("examples/gitops"), "", &mut all);
    for text in all.values_mut() {
        *text = text
            .replace("my-bucket", "backups")
            .replace("busybox:1.37", "postgres:sandbox")
            .replace(r#"[httpd, -f, -p, "8080", -h, /files]"#, r#"[sleep, "1000000"]"#);
    }
    all
}

pub fn manifest_in_guide(name: &str) -> String {
    let block = blocks(GUIDE).into_iter().find(|it| it.text.starts_with(&format!("# {name}\n")));
    block.expect(name).text.trim_end().to_owned() + "\n"
}

impl Platform {
    /// Follows the guide's installation, without tenants and with the sandbox's short windows.
    pub async fn install() -> Option<Self> {
        let stage = Stage::bare(None).await?;
        let flux = Flux::bare(&stage).await;
        let shell = terminal(&stage, "");
        let init = block(GUIDE, "kubectl reprieve init");
        shell.run(&[Block { text: init.text.replace("my-bucket", "backups"), ..init }]);
        let keys = shell.work_dir().join("reprieve-keys");
        crate::support::user::copy_dir(&keys, &stage.sandbox.storage_dir()?.join("keys"));

        let mut files = example();
        files.retain(|path, _| !path.starts_with("tenants/"));
        files.insert("tenants/README.md".into(), String::new());
        files.insert(
            "platform/secrets.yaml".into(),
            fs::read_to_string(keys.join("secrets.yaml")).unwrap(),
        );
        files.get_mut("platform/settings.yaml")?.push_str(MOVERS);
        let production = files.insert("platform/policy.yaml".into(), policy(20))?;

        let mut reprieve = Files::new();
        ["deploy", "crds"].iter().for_each(|it| read(Path::new(ROOT), it, &mut reprieve));
        for text in reprieve.values_mut() {
            *text = text.replace("          limits:\n            memory: 512Mi\n", "");
        }
        flux.publish("flux-system", "reprieve", &reprieve);
        flux.publish("flux-system", "flux-system", &files);

        let mut syncs = files["flux/sync.yaml"].replace("interval: 10m", "interval: 8s");
        syncs = syncs
            .replace("retryInterval: 1m", "retryInterval: 8s")
            .replace("timeout: 2m", "timeout: 30s");
        syncs = syncs.replace(
            &format!("REGISTRY/reprieve, newTag: {}", env!("CARGO_PKG_VERSION")),
            "reprieve, newTag: sandbox",
        );
        stage.admin.kubectl("create secret generic sops-age -n flux-system").expect_ok();
        stage.admin.apply(&syncs).expect_ok();

        let mut platform = Self { flux, files, shell, check_kubeconfig: PathBuf::new(), stage };
        platform.wait_for_flux("platform", "True");
        let Stage { sandbox, admin, .. } = &platform.stage;
        admin
            .with_input(
                "create --dry-run=server -f -",
                &production.replace("name: default", "name: other"),
            )
            .expect_ok();
        sandbox.wait_for_journal().await.expect("the journal starts");
        platform.check_kubeconfig =
            sandbox.service_account_kubeconfig("default", "pull-requests").await.unwrap();
        Some(platform)
    }

    /// Adds the tenants, and writes its own name to the volume of each.
    pub fn onboard(&mut self, names: &[&str]) {
        names.iter().for_each(|it| self.add_tenant(it));
        self.sync();
        for name in names {
            self.stage.admin.wait_until(&format!("site {name}"), "service", |it| {
                it["status"]["state"] == "Active" && condition(it, "Serving").starts_with("True")
            });
            self.stage.admin.wait_for_claim(name, "files");
            in_files(&self.stage, name, &format!("echo {name} > /files/text"));
        }
    }

    pub fn add_tenant(&mut self, name: &str) {
        let own =
            example().into_iter().filter(|(path, _)| path.starts_with(&format!("tenants/{name}/")));
        self.files.extend(own);
    }

    pub fn remove_tenant(&mut self, name: &str) {
        self.files.retain(|path, _| !path.starts_with(&format!("tenants/{name}/")));
    }

    pub fn sync(&self) {
        self.flux.publish("flux-system", "flux-system", &self.files);
    }

    /// Commits the default retention window, and waits until the open requests have it in their plans.
    pub fn set_retention(&mut self, seconds: i64) {
        self.files.insert("platform/policy.yaml".into(), policy(seconds));
        self.sync();
        self.stage.admin.wait_until(
            "dreq --field-selector=status.state=AwaitingApproval",
            "a new plan",
            |list| list["items"][0]["status"]["plan"]["head"]["retentionSeconds"] == seconds,
        );
    }

    #[track_caller]
    pub fn wait_for_flux(&self, name: &str, ready: &str) {
        let what = format!("kustomization {name} -n flux-system");
        self.stage.admin.wait_until(&what, ready, |it| condition(it, "Ready").contains(ready));
    }

    /// Runs the command of the workflow on the work tree.
    #[track_caller]
    pub fn check(&self, code: u8, expected: &str) {
        let directory = self.shell.work_dir();
        fs::create_dir_all(directory.join("requests")).unwrap();
        for (path, text) in self.files.iter().filter(|(path, _)| path.starts_with("requests/")) {
            fs::write(directory.join(path), text).unwrap();
        }

        let workflow: Value =
            serde_saphyr::from_str(&self.files[".github/workflows/requests.yaml"]).unwrap();
        let command = workflow["jobs"]["plan"]["steps"][1]["run"].as_str().unwrap();
        let kubeconfig = self.check_kubeconfig.display();
        let text = format!(
            "code=0; KUBECONFIG={kubeconfig} {command} || code=$?; cat plan.md; test $code = {code}"
        );
        self.shell.run(&[Block { text, ..block(GUIDE, "") }]);
        let comment = fs::read_to_string(directory.join("plan.md")).unwrap();
        assert!(comment.contains(expected), "{comment}");
    }

    /// Runs a block of the guide as a member of a group in `platform/roles.yaml`.
    pub fn follow(&self, user: &str, group: &str, start: &str) {
        self.run_as(user, group, &block(GUIDE, start).text);
    }

    fn run_as(&self, user: &str, group: &str, script: &str) {
        let kubeconfig = self.stage.sandbox.user(user, &[group]).unwrap();
        let text =
            format!("(\nexport USER={user} KUBECONFIG={}\n{script}\n)", kubeconfig.display());
        self.shell.run(&[Block { text, ..block(GUIDE, "") }]);
    }

    /// The guard may refuse the approval, because the request can end or get another plan at any time.
    pub fn try_to_approve(&self, request: &str, user: &str) {
        let script = block(GUIDE, "REQUEST=").text.replace("contract-ended", request);
        self.run_as(user, "approvers", &format!("{} || true", script.trim_end()));
    }

    pub fn approve_by_all(&self, request: &str) {
        for (user, given) in APPROVERS.into_iter().zip(1..) {
            self.try_to_approve(request, user);
            self.stage.admin.wait_until(&format!("dreq {request}"), "the approval", |it| {
                it["status"]["overview"]["approvals"] == format!("{given}/3")
            });
        }
    }

    /// Returns the file of a tenant, or `None` if it has no running Pod.
    pub fn served(&self, name: &str) -> Option<String> {
        let script = "read text < /files/text; echo $text";
        let result = self
            .stage
            .admin
            .run(&["exec", "-n", name, "deployment/files", "--", "sh", "-c", script], "");
        result.ok.then(|| result.out.trim().to_owned())
    }

    #[track_caller]
    pub fn expect_own_files(&self, name: &str) {
        self.stage.admin.wait_until(&format!("site {name}"), "service", |it| {
            it["status"]["state"] == "Active" && condition(it, "Serving").starts_with("True")
        });
        let mut served = None;
        eventually("a Pod", || {
            served = self.served(name);
            served.is_some()
        });
        assert_eq!(served.unwrap(), name);
    }
}

fn policy(retention: i64) -> String {
    include_str!("../../../../../deploy/sandbox/policy.yaml")
        .replace("defaultSeconds: 20", &format!("defaultSeconds: {retention}"))
}
