//! The everyday tasks of on-call, auditors, lawyers and the platform team. Each runs as a user who has
//! only the documented role, and the documented commands run exactly as they are written.

mod absent_operator;
mod auto_adoption;
mod cascades;
mod earlier_decisions;
mod erasure;
mod group_snapshots;
mod health;
mod large;
mod legal_hold;
#[cfg(target_os = "linux")]
mod long_history;
mod on_change;
mod pull_requests;
mod readme;
mod release;
mod repair;
mod starting;
mod suggested_requests;
mod tenants;
mod tickets;
mod tiers;
pub mod undo;

use std::path::Path;

use crate::support::install::install;
use serde_json::Value;

use crate::plugin::PluginUser;
use crate::support::cluster::{TestCluster, new_sandbox};
use crate::support::doc_commands::{Shell, commands};
use crate::support::user::{APP, REPRIEVE, SITE, USERS, User, grant, sample};

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");
const SIGNING_KEY: &str = concat!(
    "--signing-key-file=",
    env!("CARGO_MANIFEST_DIR"),
    "/tests/golden/keys/test-signing-key.pem"
);
const PUBLIC_KEY: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys/test-signing-public.pem");

/// The users besides the requester Alice and the approvers Bob and Carol.
const PEOPLE: [(&str, &str); 6] = [
    ("dave", "reprieve-approver"),
    ("oncall", "reprieve-restorer"),
    ("auditor", "reprieve-viewer"),
    ("lawyer", "reprieve-legal"),
    ("platform", "reprieve-site-admin"),
    ("owner", "reprieve-policy-admin"),
];

/// A cluster whose operator signs what it stores.
struct Office(TestCluster);

impl std::ops::Deref for Office {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.0
    }
}

impl Office {
    async fn start() -> Option<Self> {
        let sandbox = new_sandbox().await?;
        install(&sandbox).await;
        let operator = sandbox.start_operator(&[SIGNING_KEY]).await.expect("start the operator");
        let [alice, bob, carol] = USERS.map(|(name, role)| User::with_role(&sandbox, name, role));
        PEOPLE.iter().for_each(|(name, role)| grant(&sandbox, name, role));
        sandbox.wait_for_journal().await.expect("the journal starts");
        Some(Self(TestCluster {
            admin: User::admin(&sandbox),
            alice,
            bob,
            carol,
            operator,
            sandbox,
        }))
    }

    /// Creates a Site with the ID `site-<number>`, and optionally its App `app-<number>`.
    fn site(&self, name: &str, number: u32, with_app: bool) {
        self.admin.set_up(&sample(SITE, name, number));
        self.admin.kubectl(&format!("wait --for=condition=Ready site/{name}")).expect_ok();
        if with_app {
            self.admin.set_up(&sample(APP, name, number));
            self.admin
                .kubectl(&format!("wait --for=condition=Ready app/shop -n {name}"))
                .expect_ok();
        }
    }

    fn kubeconfig(&self, user: &str) -> std::path::PathBuf {
        self.sandbox.user(user, &[]).expect("a kubeconfig")
    }

    fn user(&self, name: &str) -> User {
        User::new(&self.sandbox, self.kubeconfig(name))
    }

    /// Runs the plugin with space-separated arguments. See [`PluginUser::expect_default`].
    #[track_caller]
    fn run(&self, user: &str, args: &str, code: i32, fragments: &[&str]) -> String {
        PluginUser(self.kubeconfig(user)).expect_default(
            &Vec::from_iter(args.split(' ')),
            code,
            fragments,
        )
    }

    /// Runs the plugin with `-o json`. Standard output must be exactly one JSON value.
    #[track_caller]
    fn json(&self, user: &str, args: &str) -> Value {
        let mut plugin = std::process::Command::new(PLUGIN);
        plugin.args(args.split(' ')).args(["-o", "json"]).env("KUBECONFIG", self.kubeconfig(user));
        let output = plugin.output().expect("the plugin runs");
        serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{args}: {error}: {output:?}"))
    }

    /// Runs the blocks of a page that start with `prefix`, as this user.
    #[track_caller]
    fn follow(&self, user: &str, page: &str, prefix: &str) {
        self.follow_with(&self.kubeconfig(user), page, prefix);
    }

    #[track_caller]
    fn follow_with(&self, kubeconfig: &Path, page: &str, prefix: &str) {
        let blocks: Vec<_> =
            commands(page).into_iter().filter(|it| it.text.starts_with(prefix)).collect();
        assert!(!blocks.is_empty(), "{page} has no block that starts with {prefix:?}");
        let exec = |program: &Path| format!("exec {} \"$@\"", program.display());
        let programs = [
            ("kubectl", exec(&self.sandbox.kubectl())),
            ("reprieve", exec(Path::new(REPRIEVE))),
            ("kubectl-reprieve", exec(Path::new(PLUGIN))),
        ];
        let environment = [
            ("KUBECONFIG", kubeconfig.display().to_string()),
            ("HOME", self.sandbox.dir().display().to_string()),
            ("STORE_URL", self.sandbox.store_url()),
        ];
        let directory = tempfile::tempdir().expect("a temporary directory");
        let shell = Shell::new(directory.path(), &programs, &environment);
        std::fs::copy(PUBLIC_KEY, shell.work_dir().join("signing-public.pem"))
            .expect("a copy of the key");
        shell.write_files(page);
        shell.run(&blocks);
    }

    /// The files of a Site's journal, apart from those of creations.
    fn journal_files(&self, id: &str) -> Vec<String> {
        let mut files = self.stored(&format!("sites/{id}/bin"));
        files.retain(|it| !it.contains(".creations."));
        files
    }

    /// The files of the store below a directory, apart from the owner's heartbeat.
    fn stored(&self, directory: &str) -> Vec<String> {
        let found = std::process::Command::new("find")
            .arg(self.sandbox.store_dir().join(directory))
            .args(["-type", "f"])
            .output();
        let found = String::from_utf8(found.expect("find runs").stdout).expect("UTF-8");
        let mut all: Vec<String> =
            found.lines().filter(|it| !it.contains("/owner/")).map(str::to_owned).collect();
        all.sort();
        all
    }
}
