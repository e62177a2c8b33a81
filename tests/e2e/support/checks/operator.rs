//! Finds the store and the keys of a sandbox's operator from its process, so that tests need not declare
//! them after each restart.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use reprieve::sandbox::process::marked;

use super::Cluster;
use super::keys::Keys;

/// The stores of controllers that run inside a test's own process, by sandbox directory.
static IN_PROCESS: Mutex<BTreeMap<PathBuf, PathBuf>> = Mutex::new(BTreeMap::new());

/// The storage directories of real nodes, by sandbox directory.
static ON_NODE: Mutex<BTreeMap<PathBuf, PathBuf>> = Mutex::new(BTreeMap::new());

pub struct Operator {
    /// The store's directory, or the reason why the checks cannot read the store.
    store: Result<PathBuf, String>,
    pub keys: Keys,
    pub has_site_controller: bool,
}

/// Declares that the test runs the backup and restore controllers in its own process, without keys. `store`
/// is their store, a directory inside the sandbox.
pub fn runs_in_process(store: &Path) {
    let cluster = Cluster::at(store).expect("a store inside a sandbox");
    IN_PROCESS.lock().insert(cluster.dir, store.to_owned());
}

/// Declares that the operator runs in a Pod of a real node, whose S3 server and keys are in `storage`.
pub fn runs_on_node(sandbox: &Path, storage: &Path) {
    ON_NODE.lock().insert(sandbox.to_owned(), storage.to_owned());
}

impl Operator {
    /// Finds the operator that was started first and is not paused. Any later one is on standby.
    pub fn find(sandbox: &Path) -> Result<Self, String> {
        if let Some(store) = IN_PROCESS.lock().get(sandbox) {
            let store = Ok(store.clone());
            return Ok(Self { store, keys: Keys::default(), has_site_controller: false });
        }
        // Without the chart's keys, the operator runs beside the node.
        if let Some(storage) =
            ON_NODE.lock().get(sandbox).filter(|it| it.join("keys/identity.txt").exists())
        {
            let [identity, signing] =
                ["identity.txt", "signing.pem"].map(|it| storage.join("keys").join(it));
            let keys = Keys::load(&[identity], Some(&signing), &[], false)?;
            return Ok(Self {
                store: Ok(storage.join("s3/backups/reprieve")),
                keys,
                has_site_controller: true,
            });
        }
        let mut pids = marked(sandbox);
        pids.sort_unstable();
        for pid in pids {
            let process = PathBuf::from(format!("/proc/{pid}"));
            let args = strings(&process.join("cmdline"));
            let is_operator = matches!(
                args.as_slice(),
                [program, command, ..] if program.ends_with("reprieve") && command == "run"
            );
            let stat = fs::read_to_string(process.join("stat")).unwrap_or_default();
            if is_operator && !stat.contains(") T ") {
                let environment = strings(&process.join("environ"));
                return Self::from_command(&args, &environment, &process.join("cwd"));
            }
        }
        Err("no operator is running".to_owned())
    }

    /// Reads the settings from arguments and `NAME=value` variables. Key files are relative to `cwd`.
    pub fn from_command(
        args: &[String],
        environment: &[String],
        cwd: &Path,
    ) -> Result<Self, String> {
        let variable = |name: &str| {
            let prefix = format!("{name}=");
            environment.iter().find_map(|entry| entry.strip_prefix(&prefix))
        };
        let values = |flag: &str, name: &str| {
            let given = flag_values(args, flag);
            if given.is_empty() { Vec::from_iter(variable(name)) } else { given }
        };
        let files = |flag: &str, name: &str| -> Vec<PathBuf> {
            let all = values(flag, name).into_iter().flat_map(|list| list.split(','));
            all.map(|file| cwd.join(file)).collect()
        };
        let keys = Keys::load(
            &files("--age-identity-file", "REPRIEVE_AGE_IDENTITY_FILES"),
            files("--signing-key-file", "REPRIEVE_SIGNING_KEY_FILE").last(),
            &files("--trusted-key-file", "REPRIEVE_TRUSTED_KEY_FILES"),
            args.iter().any(|arg| arg == "--allow-unsigned-archives")
                || variable("REPRIEVE_ALLOW_UNSIGNED_ARCHIVES") == Some("true"),
        )?;
        let url = values("--store-url", "REPRIEVE_STORE_URL").pop().unwrap_or_default();
        let local = url::Url::parse(url).ok().filter(|parsed| parsed.scheme() == "file");
        let store = local.and_then(|parsed| parsed.to_file_path().ok());
        let store = store.ok_or_else(|| format!("the store {url:?} is not a local directory"));
        Ok(Self { store, keys, has_site_controller: true })
    }

    /// The store's directory. Fails if the store is remote, or if the test has made it unavailable.
    pub fn store(&self) -> Result<&Path, String> {
        let store = self.store.as_deref().map_err(String::clone)?;
        if store.is_dir() {
            return Ok(store);
        }
        Err(format!("the store {} is unavailable", store.display()))
    }
}

/// The values of `--flag=value` and `--flag value`.
fn flag_values<'a>(args: &'a [String], flag: &str) -> Vec<&'a str> {
    let mut values = vec![];
    for (index, arg) in args.iter().enumerate() {
        match arg.strip_prefix(flag) {
            Some("") => values.extend(args.get(index + 1).map(String::as_str)),
            Some(rest) => values.extend(rest.strip_prefix('=')),
            None => {}
        }
    }
    values
}

/// The NUL-separated strings of a file in `/proc`. There are none if the process has ended.
fn strings(file: &Path) -> Vec<String> {
    let bytes = fs::read(file).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
}
