//! Installs static admission policies, which the API server loads from disk. Not even
//! `system:masters` can read or delete them through the API. Manifest-based admission control is
//! enabled by default from Kubernetes 1.37.
//!
//! The API server requires separate directories for validating and mutating policies, and fails on
//! any other content. The caller passes one directory, and this module splits it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::binaries::Program;
use super::certs::write_private;
use super::cluster::Sandbox;
use super::components;
use super::layout::Layout;
use crate::guard::STATIC_SUFFIX;

/// How long the API server may take to notice and load changed files.
const LOAD_TIMEOUT: Duration = Duration::from_secs(90);
/// The admission plugins that load policies. Each name is also the prefix of the plugin's kinds.
const PLUGINS: [&str; 2] = ["ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"];

fn file(layout: &Layout, plugin: &str) -> PathBuf {
    layout.admission().join(plugin).join("policies.json")
}

/// Installs the policies from a directory and writes the admission configuration. An empty
/// directory removes the previous policies.
///
/// # Errors
/// Fails if a file is unreadable or invalid, if an object is not an
/// `admissionregistration.k8s.io/v1` policy or binding, or if a name does not end with
/// [`STATIC_SUFFIX`].
pub(super) fn write(layout: &Layout, source: &Path) -> Result<()> {
    let objects = read(source)?;
    let mut plugins = Vec::new();
    for plugin in PLUGINS {
        let matching: Vec<&Value> =
            objects.iter().filter(|object| belongs(object, plugin)).collect();
        let path = file(layout, plugin);
        let dir = path.parent().context("the policy file has no parent directory")?;
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        // Write and rename, so that the API server never reads a partial list. It ignores files
        // other than .yaml, .yml and .json.
        let partial = path.with_extension("partial");
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": matching });
        fs::write(&partial, serde_json::to_vec_pretty(&list)?)
            .and_then(|()| fs::rename(&partial, &path))
            .with_context(|| format!("cannot write {}", path.display()))?;
        plugins.push(json!({
            "name": plugin,
            "configuration": {
                "apiVersion": "apiserver.config.k8s.io/v1",
                "kind": format!("{plugin}Configuration"),
                "staticManifestsDir": dir,
            },
        }));
    }
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AdmissionConfiguration",
        "plugins": plugins,
    });
    write_private(&layout.admission_configuration(), &configuration.to_string())
}

/// Waits until the API server's metrics show the digest of the current policy files.
///
/// # Errors
/// Fails after a timeout, for example if a policy does not compile. The API server's log has the cause,
/// and the previous policies stay in effect.
async fn wait_until_loaded(layout: &Layout, client: &kube::Client) -> Result<()> {
    let mut expected = Vec::new();
    for plugin in PLUGINS {
        let mut hash = Sha256::new();
        hash.update(fs::read(file(layout, plugin)).context("cannot read the policy file")?);
        hash.update([0]);
        let hash: String = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        expected.push(format!("hash=\"sha256:{hash}\",plugin=\"{plugin}\""));
    }
    let deadline = Instant::now() + LOAD_TIMEOUT;
    loop {
        let request =
            http::Request::get("/metrics").body(Vec::new()).expect("the request is valid");
        let metrics = client.request_text(request).await.unwrap_or_default();
        if expected.iter().all(|labels| metrics.contains(labels)) {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!(
                "kube-apiserver did not load the admission policies in {} within {} s; see {}",
                layout.admission().display(),
                LOAD_TIMEOUT.as_secs(),
                layout.logs().join("kube-apiserver.log").display()
            );
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads the objects from the YAML and JSON files in a directory, and flattens Lists.
fn read(source: &Path) -> Result<Vec<Value>> {
    let context = || format!("cannot read {}", source.display());
    let mut paths = Vec::new();
    for entry in fs::read_dir(source).with_context(context)? {
        let path = entry.with_context(context)?.path();
        let extension = path.extension().and_then(|e| e.to_str()).unwrap_or_default();
        if ["yaml", "yml", "json"].contains(&extension) {
            paths.push(path);
        }
    }
    paths.sort();
    let mut all = Vec::new();
    for path in paths {
        let load_context = || format!("cannot load {}", path.display());
        let text = fs::read_to_string(&path).with_context(load_context)?;
        for document in documents(&text).with_context(load_context)? {
            let objects = match document["items"].as_array() {
                Some(items) if document["kind"] == "List" => items.clone(),
                _ => vec![document],
            };
            objects.iter().try_for_each(check).with_context(load_context)?;
            all.extend(objects);
        }
    }
    Ok(all)
}

fn check(object: &Value) -> Result<()> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
    ensure!(
        object["apiVersion"] == "admissionregistration.k8s.io/v1"
            && PLUGINS.iter().any(|plugin| belongs(object, plugin)),
        "{kind} {name} is not an admissionregistration.k8s.io/v1 policy or binding"
    );
    ensure!(
        name.ends_with(STATIC_SUFFIX),
        "the name of {kind} {name} must end with {STATIC_SUFFIX}"
    );
    Ok(())
}

/// Returns whether the object is a policy or binding of this plugin.
fn belongs(object: &Value, plugin: &str) -> bool {
    let kind = object["kind"].as_str().unwrap_or_default();
    kind.strip_prefix(plugin).is_some_and(|rest| rest.is_empty() || rest == "Binding")
}

/// Parses a multi-document YAML file.
pub(super) fn documents(yaml: &str) -> Result<Vec<Value>> {
    let all: Vec<Value> = serde_saphyr::from_multiple(yaml).context("invalid YAML")?;
    Ok(all.into_iter().filter(|object| !object.is_null()).collect())
}

impl Sandbox {
    /// Replaces the static admission policies with those in this directory, and waits until they
    /// are enforced.
    ///
    /// An API server that was started without static policies is restarted. That ends watches and
    /// fails requests for a few seconds. Otherwise, it reloads them while running.
    pub async fn set_static_manifests(&mut self, source: &Path) -> Result<()> {
        let loads = self.layout.admission_configuration().is_file();
        write(&self.layout, source)?;
        if !loads {
            let flag = components::admission(&self.layout);
            let api_server =
                self.process(Program::ApiServer).context("the sandbox has no API server")?;
            api_server.restart_with([flag])?;
        }
        self.wait_until_ready().await?;
        wait_until_loaded(&self.layout, &self.admin).await
    }
}
