//! Decides what the Secret for the store gets, and with which variables the store is checked.

use anyhow::{Result, bail};
use serde_json::{Map, Value, json};

use super::cluster::{self, STORE};
use super::credentials::{Provider, Variables};
use crate::kinds::names::OPERATOR_NAMESPACE;
use crate::kubectl::session::Session;

/// The access that the user's flags ask for.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub workload_identity: bool,
    pub read_only: bool,
}

pub struct StoreAccess {
    provider: &'static Provider,
    /// The user's environment.
    own: Variables,
    /// The operator's environment.
    pub operator: Variables,
    /// Whether this run creates the Secret.
    pub is_new: bool,
}

impl StoreAccess {
    /// `is_in_use` means that an installed operator already has a bucket. A new Secret would override its credentials.
    pub async fn find(
        session: &Session,
        wanted: Wanted,
        provider: &'static Provider,
        is_in_use: bool,
    ) -> Result<Self> {
        let text = |it: std::ffi::OsString| it.to_string_lossy().trim().to_owned();
        let own =
            provider.known(std::env::vars_os().map(|(name, value)| (text(name), text(value))));

        let operator = match cluster::secret(session, STORE).await? {
            _ if is_in_use => {
                eprintln!(
                    "The installed operator keeps its credentials, and yours are not copied. To change them, run: kubectl edit secret {STORE} -n {OPERATOR_NAMESPACE}"
                );
                let all = cluster::operator_environment(session).await?;
                if all.get("REPRIEVE_STORE_READ_ONLY").is_some_and(|it| it == "true")
                    && !wanted.read_only
                {
                    eprintln!(
                        "warning: the operator is read-only, but these values let it write. To prevent that, add --read-only."
                    );
                }
                all
            }
            Some(secret) => {
                eprintln!("The Secret {STORE} exists, and is used as it is. {}", how_to_replace());
                cluster::as_variables(secret)
            }
            None => {
                let operator = provider.for_secret(&own, wanted.workload_identity)?;
                return Ok(Self { provider, own, operator, is_new: true });
            }
        };

        let access = Self { provider, own, operator: provider.known(operator), is_new: false };
        access.compare(wanted.workload_identity, is_in_use)?;
        Ok(access)
    }

    /// Reports where the operator's environment differs from what the user has asked for.
    fn compare(&self, wants_workload_identity: bool, is_in_use: bool) -> Result<()> {
        let mut unused = self.provider.settings(&self.own);
        unused.retain(|name, value| self.operator.get(name) != Some(value));
        if !unused.is_empty() {
            eprintln!(
                "warning: the operator does not get your {}.",
                Vec::from_iter(unused.into_keys()).join(", ")
            );
        }

        match self.provider.identity(&self.operator) {
            Some(keys) if wants_workload_identity => {
                let removed: Map<_, _> = keys.into_keys().map(|name| (name, Value::Null)).collect();
                eprintln!(
                    "warning: the operator has static credentials, which take precedence over workload identity. \
                     To remove them, run: kubectl patch secret {STORE} -n {OPERATOR_NAMESPACE} -p '{}'",
                    json!({ "data": removed })
                );
            }
            None if !wants_workload_identity && !is_in_use => bail!(
                "the Secret {STORE} has no credentials, so it works only with --workload-identity. {}",
                how_to_replace()
            ),
            None if !wants_workload_identity => eprintln!(
                "warning: the operator has no credentials, so it needs a workload identity."
            ),
            _ => {}
        }
        Ok(())
    }

    /// Returns the operator's variables. The user's login stands in only for an identity that exists in the cluster alone.
    pub fn for_check(&self) -> Result<Variables> {
        let identity = match self.provider.portable_identity(&self.operator) {
            Some(identity) => identity,
            None => {
                let login = self.provider.login(&self.own)?;
                eprintln!(
                    "Note: the check uses your login, so it does not show what the operator's identity may do."
                );
                login
            }
        };
        Ok(self.provider.settings(&self.operator).into_iter().chain(identity).collect())
    }

    /// Adds the chart values that a cloud's workload identity needs beside the ServiceAccounts' annotations.
    pub fn add_workload_identity(&self, url: &str, is_wanted: bool, values: &mut Value) {
        if !is_wanted && self.provider.identity(&self.operator).is_some() {
            return;
        }
        // EKS injects the cluster's region as a variable, which overrides the Secret.
        if let Some(region) =
            self.operator.get("AWS_REGION").or(self.operator.get("AWS_DEFAULT_REGION"))
        {
            values["store"]["region"] = json!(region);
        }
        if url.starts_with("az:") {
            values["podLabels"] = json!({ "azure.workload.identity/use": "true" });
        }
    }
}

fn how_to_replace() -> String {
    format!(
        "To replace it with your variables, first run: kubectl delete secret {STORE} -n {OPERATOR_NAMESPACE}"
    )
}
