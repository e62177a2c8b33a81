//! Reads the Secrets in the operator's namespace that hold credentials for external services.

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};
use reqwest::redirect::Policy;
use reqwest::{Certificate, ClientBuilder};

use crate::cluster::client::error::chain;
use crate::kinds::names;

/// Reads a Secret and checks its type. The type check prevents a user who can reference a Secret
/// from sending an unrelated one to a server that they control. `create_args` completes the
/// suggested `kubectl create secret` command.
pub async fn read(
    client: &Client,
    name: &str,
    type_: &str,
    create_args: &str,
) -> Result<Secret, String> {
    let namespace = names::OPERATOR_NAMESPACE;
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secret = match api.get_opt(name).await {
        Ok(Some(secret)) => secret,
        Ok(None) => {
            return Err(format!(
                "Secret {name} does not exist in namespace {namespace}; create it with: kubectl \
                 create secret generic {name} -n {namespace} --type={type_} {create_args}"
            ));
        }
        Err(error) => return Err(format!("cannot read Secret {name}: {}", chain(&error))),
    };
    if secret.type_.as_deref() != Some(type_) {
        return Err(format!("Secret {name} in namespace {namespace} must have the type {type_}"));
    }
    Ok(secret)
}

/// Starts an HTTP client that trusts only these CAs (PEM), or the system CAs if there are none. It
/// does not follow redirects, which could leak credentials to another server.
pub fn http_client(ca: Option<&[u8]>) -> Result<ClientBuilder, String> {
    let builder = reqwest::Client::builder()
        .redirect(Policy::none())
        .user_agent(concat!("reprieve/", env!("CARGO_PKG_VERSION")));
    let Some(ca) = ca else { return Ok(builder) };
    let ca = Certificate::from_pem_bundle(ca).map_err(|error| chain(&error))?;
    Ok(builder.tls_certs_only(ca))
}

/// Returns the value of a key as text. Whitespace is trimmed, because editors add a trailing
/// newline.
pub fn text(secret: &Secret, key: &str) -> Option<String> {
    let value = secret.data.as_ref()?.get(key)?;
    let text = str::from_utf8(&value.0).ok()?.trim();
    (!text.is_empty()).then(|| text.to_owned())
}
