//! Installs the CRDs, RBAC, the guard and a default policy in a sandbox.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, PostParams};
use kube::api::{Patch, PatchParams};
use kube::runtime::conditions::is_crd_established;
use kube::runtime::wait::await_condition;
use kube::{Client, ResourceExt as _};
use serde_json::json;

use super::admission::{serves_mutating_policies, wait_for_admission};
use super::apply::Applier;
use super::cluster::Sandbox;
use super::kubeconfig::Credential;
use super::manifests::documents;
use super::wait::{WAIT_TIMEOUT, wait_until};
use crate::cli::install;
use crate::guard;
use crate::journal::record;
use crate::kinds::names::DEFAULT_POLICY;
use crate::kinds::names::{OPERATOR_ACCOUNT, OPERATOR_NAMESPACE, OPERATOR_USER};
use crate::kinds::{DeletionPolicy, Environment};

const POLICY: &str = include_str!("../../deploy/sandbox/policy.yaml");
const TEN_YEARS: i64 = 315_360_000;

async fn install_all(sandbox: &Sandbox) -> Result<()> {
    // The connections of a shared client may belong to the runtime of a test that is about to end.
    let admin = sandbox.client_for(&sandbox.admin_kubeconfig()).await?;
    let mut applier = Applier::new(admin.clone());

    let step = sandbox.progress.step("installing CRDs, RBAC and the guard");
    let crds = crate::kinds::crds();
    for crd in &crds {
        applier.apply(serde_json::to_value(crd)?).await?;
    }
    let api: Api<CustomResourceDefinition> = Api::all(admin.clone());
    for crd in &crds {
        let name = crd.name_any();
        let established = await_condition(api.clone(), &name, is_crd_established());
        tokio::time::timeout(WAIT_TIMEOUT, established)
            .await
            .with_context(|| format!("{name} is not established"))??;
    }

    // The RBAC objects include the namespace and the ServiceAccount.
    applier.apply_all(install::rbac()).await?;
    applier.apply_all(guard::operator_flow()).await?;

    // The guard may already be enforced, and it lets only kubelets request this token.
    let kubeconfig = sandbox.layout.operator();
    if !kubeconfig.is_file() {
        let kubelet = sandbox.user("system:node:sandbox", &["system:nodes", "system:masters"])?;
        let kubelet = sandbox.client_for(&kubelet).await?;
        let token = token(&kubelet, OPERATOR_NAMESPACE, OPERATOR_ACCOUNT).await?;
        sandbox.endpoint.write(&kubeconfig, OPERATOR_USER, &Credential::Token(&token))?;
    }

    let mut admission = install::admission();
    if !serves_mutating_policies(&admin).await? {
        admission.retain(|object| !install::mutates(object));
    }
    applier.apply_all(admission).await?;
    finish(&admin).await?;
    applier.apply(serde_json::to_value(install::monthly_drill())?).await?;
    step.done("installed CRDs, RBAC, the guard and the default policy");
    Ok(())
}

/// Waits until the guard is enforced, and applies the sandbox's default policy.
pub(super) async fn finish(admin: &Client) -> Result<()> {
    wait_for_admission(admin).await?;

    // A running operator creates a policy for production, and the environment is immutable.
    let policies = Api::<DeletionPolicy>::all(admin.clone());
    loop {
        let Err(error) = Applier::new(admin.clone()).apply_all(documents(POLICY)?).await else {
            return Ok(());
        };
        let live = policies.get_opt(DEFAULT_POLICY).await?;
        if live.is_none_or(|it| it.spec.environment != Environment::Production) {
            return Err(error.context("cannot apply the default policy"));
        }
        policies.delete(DEFAULT_POLICY, &Default::default()).await?;
    }
}

/// Requests a ServiceAccount token that is valid for ten years.
async fn token(client: &Client, namespace: &str, name: &str) -> Result<String> {
    let spec = TokenRequestSpec { expiration_seconds: Some(TEN_YEARS), ..Default::default() };
    let request = TokenRequest { spec: Some(spec), ..Default::default() };
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
    let response = accounts
        .create_token_request(name, &PostParams::default(), &request)
        .await
        .with_context(|| format!("cannot create a token for ServiceAccount {namespace}/{name}"))?;
    let token = response.status.and_then(|status| status.token);
    token.context("the TokenRequest response contains no token")
}

impl Sandbox {
    /// Installs the CRDs, the operator's namespace and ServiceAccount, RBAC, the guard and the
    /// sandbox's default policy. Returns once the guard is enforced.
    pub async fn install(&self) -> Result<()> {
        install_all(self).await
    }

    /// Keeps daily, weekly and monthly backups, as an installation from `kubectl reprieve init` does.
    pub async fn keep_backups_for_a_year(&self) -> Result<()> {
        let tiers = json!({ "days": 7, "weeks": 4, "months": 12 });
        let patch = Patch::Merge(json!({ "spec": { "keepBackups": tiers } }));
        let patched = Api::<DeletionPolicy>::all(self.admin())
            .patch(DEFAULT_POLICY, &PatchParams::default(), &patch)
            .await;
        patched.map(drop).context("cannot set the retention of backups")
    }

    /// Waits until a running operator records deletions, which begins some seconds after it is ready. Without a backup, an
    /// undo fails for a Site that is older than that.
    pub async fn wait_for_journal(&self) -> Result<()> {
        let is_recording = || async {
            let coverage = record::saved::load(&self.admin).await.unwrap_or_default();
            coverage.policies.contains_key(DEFAULT_POLICY)
                && coverage.kinds.values().all(|watch| watch.is_unused || !watch.version.is_empty())
        };
        wait_until("the recycle bin to record deletions", &mut [], is_recording).await
    }

    /// Writes a kubeconfig with a ten-year token for an existing ServiceAccount.
    ///
    /// # Errors
    /// Fails if the ServiceAccount does not exist or the guard denies tokens for it. For the
    /// operator's ServiceAccount, use [`Sandbox::operator_kubeconfig`].
    pub async fn service_account_kubeconfig(&self, namespace: &str, name: &str) -> Result<PathBuf> {
        let token = token(&self.admin, namespace, name).await?;
        let path = self.layout.kubeconfig(&format!("sa-{namespace}-{name}"));
        let user = format!("system:serviceaccount:{namespace}:{name}");
        self.endpoint.write(&path, &user, &Credential::Token(&token))?;
        Ok(path)
    }
}
