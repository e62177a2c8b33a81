//! Selects the cluster and the user for a command.

use std::collections::HashMap;
use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use http::HeaderValue;
use http::header::USER_AGENT;
use kube::Config;
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig, KubeconfigError};

use super::proxy;
use crate::cluster::client::error::chain;

/// The connection flags, which work like kubectl's.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Connection {
    /// The kubeconfig file. Default: the same as for kubectl.
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig context. Default: the current context.
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// The kubeconfig cluster. Default: that of the context.
    #[arg(long = "cluster", global = true, value_name = "NAME")]
    kubeconfig_cluster: Option<String>,
    /// The kubeconfig user. Default: that of the context.
    #[arg(long = "user", global = true, value_name = "NAME")]
    kubeconfig_user: Option<String>,
    /// The user to impersonate. Default: `as` in the kubeconfig.
    #[arg(long = "as", global = true, value_name = "USER")]
    as_user: Option<String>,
    /// A group to impersonate. Can be repeated. Default: `as-groups` in the kubeconfig.
    #[arg(long = "as-group", global = true, value_name = "GROUP")]
    as_groups: Vec<String>,
    /// The UID to impersonate. Default: `as-uid` in the kubeconfig.
    #[arg(long, global = true, value_name = "UID")]
    as_uid: Option<String>,
    /// An extra field of the impersonated user. Can be repeated. Default: `as-user-extra` in the
    /// kubeconfig.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = key_and_value)]
    as_user_extra: Vec<(String, String)>,
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

impl Connection {
    /// Builds the client configuration. `client_name` follows `reprieve/VERSION` in the user agent.
    pub async fn config(&self, client_name: &str) -> Result<Config> {
        let options = KubeConfigOptions {
            context: self.context.clone(),
            cluster: self.kubeconfig_cluster.clone(),
            user: self.kubeconfig_user.clone(),
        };
        let mut config = config(self.kubeconfig.as_deref(), &options, client_name).await?;
        self.impersonate(&mut config.auth_info)?;
        Ok(config)
    }

    /// Applies the flags as kubectl does. Each one replaces only its own field of the kubeconfig, and an
    /// empty value counts as unset.
    fn impersonate(&self, auth: &mut AuthInfo) -> Result<()> {
        let first = |flag: &Option<String>, file: Option<String>| {
            [flag.clone(), file].into_iter().flatten().find(|value| !value.is_empty())
        };
        auth.impersonate = first(&self.as_user, auth.impersonate.take());
        auth.impersonate_uid = first(&self.as_uid, auth.impersonate_uid.take());
        if !self.as_groups.is_empty() {
            auth.impersonate_groups = Some(self.as_groups.clone());
        }
        let mut extra: HashMap<String, Vec<String>> = HashMap::new();
        for (key, value) in &self.as_user_extra {
            extra.entry(key.clone()).or_default().push(value.clone());
        }
        if !extra.is_empty() {
            auth.impersonate_user_extra.get_or_insert_default().extend(extra);
        }
        let has_details = auth.impersonate_uid.is_some()
            || auth.impersonate_groups.as_ref().is_some_and(|groups| !groups.is_empty())
            || auth.impersonate_user_extra.as_ref().is_some_and(|extra| !extra.is_empty());
        if has_details && auth.impersonate.is_none() {
            bail!("cannot impersonate a UID, group or extra field without a user. Add --as USER");
        }
        Ok(())
    }
}

/// Builds a client configuration from this kubeconfig. The default is kubectl's
/// kubeconfig or the Pod's ServiceAccount. `client_name` follows `reprieve/VERSION` in the user
/// agent, which the audit log records.
pub async fn config(
    kubeconfig: Option<&Path>,
    options: &KubeConfigOptions,
    client_name: &str,
) -> Result<Config> {
    let files = kubeconfig.map_or_else(default_files, |path| vec![path.to_owned()]);
    let flag = if kubeconfig.is_some() { " (--kubeconfig)" } else { "" };
    let unusable = |path: &Path, error: KubeconfigError| {
        // The parser's error spans several lines. The first has the cause and the position.
        let reason = chain(&error).lines().next().unwrap_or_default().to_owned();
        anyhow!("cannot use the kubeconfig {}{flag}: {reason}", path.display())
    };
    let mut merged = Kubeconfig::default();
    for path in &files {
        let file = Kubeconfig::read_from(path).and_then(|file| merged.merge(file));
        merged = file.map_err(|error| unusable(path, error))?;
    }
    let is_requested = kubeconfig.is_some() || options.context.is_some();
    let mut config =
        if is_requested || merged.current_context.as_ref().is_some_and(|it| !it.is_empty()) {
            let configured = configured_proxy(&merged, options);
            let first = files.first().context("found no kubeconfig; set --kubeconfig")?;
            let config = Config::from_custom_kubeconfig(merged, options).await;
            let mut config = config.map_err(|error| unusable(first, error))?;
            let variable = |name: &str| env::var(name).ok();
            config.proxy_url = proxy::choose(&config.cluster_url, configured.as_deref(), variable)?;
            config
        } else {
            Config::incluster().map_err(|error| {
            anyhow!(
                "no cluster is configured: found neither a kubeconfig with a current context nor a \
                 Pod's ServiceAccount; set --kubeconfig: {}",
                chain(&error)
            )
        })?
        };
    config.connect_timeout = Some(Duration::from_secs(10));
    let agent = format!("reprieve/{} ({client_name})", env!("CARGO_PKG_VERSION"));
    let agent =
        HeaderValue::from_str(&agent).context("the host name is not valid in an HTTP header")?;
    config.headers.push((USER_AGENT, agent));
    Ok(config)
}

/// Returns the files of `KUBECONFIG`, or `~/.kube/config`. Like kubectl, it skips those that do not exist.
fn default_files() -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = match env::var_os("KUBECONFIG").filter(|it| !it.is_empty()) {
        Some(list) => env::split_paths(&list).collect(),
        None => env::home_dir().map(|home| home.join(".kube/config")).into_iter().collect(),
    };
    files.retain(|file| file.exists());
    files
}

/// Returns the `proxy-url` of the selected cluster.
fn configured_proxy(file: &Kubeconfig, options: &KubeConfigOptions) -> Option<String> {
    let context = options.context.as_ref().or(file.current_context.as_ref())?;
    let context = file.contexts.iter().find(|it| it.name == *context)?.context.as_ref()?;
    let cluster = options.cluster.as_ref().unwrap_or(&context.cluster);
    file.clusters.iter().find(|it| it.name == *cluster)?.cluster.as_ref()?.proxy_url.clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use serde_json::{Value, json};

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        connection: Connection,
    }

    fn identity(user: &Value, flags: &[&str]) -> Result<Value> {
        let mut auth: AuthInfo = serde_json::from_value(user.clone())?;
        let command = Command::try_parse_from(["test"].iter().chain(flags))?;
        command.connection.impersonate(&mut auth)?;
        Ok(json!({
            "as": auth.impersonate, "as-groups": auth.impersonate_groups,
            "as-uid": auth.impersonate_uid, "as-user-extra": auth.impersonate_user_extra,
        }))
    }

    #[test]
    fn a_flag_replaces_only_its_own_field_of_the_kubeconfig() {
        let user =
            json!({"as": "ann", "as-groups": ["a"], "as-uid": "1", "as-user-extra": {"k": ["v"]}});
        assert_eq!(identity(&user, &[]).unwrap(), user);
        for (flag, field, value) in [
            ("--as=", "as", json!("ann")),
            ("--as=bob", "as", json!("bob")),
            ("--as-group=b", "as-groups", json!(["b"])),
            ("--as-uid=2", "as-uid", json!("2")),
            ("--as-user-extra=x=y=z", "as-user-extra", json!({"k": ["v"], "x": ["y=z"]})),
        ] {
            let mut expected = user.clone();
            expected[field] = value;
            assert_eq!(identity(&user, &[flag]).unwrap(), expected, "{flag}");
        }
    }

    #[test]
    fn a_group_or_uid_needs_a_user() {
        assert!(identity(&json!({}), &[]).is_ok());
        assert!(identity(&json!({}), &["--as-group=b"]).is_err());
        assert!(identity(&json!({"as-uid": "1"}), &[]).is_err());
    }
}
