//! Reads the Alertmanager credentials from a Secret.

use k8s_openapi::api::core::v1::Secret;
use reqwest::RequestBuilder;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};

use crate::cluster::Context;
use crate::cluster::client::own_secret;
use crate::kinds::{Alertmanager, names};

/// The type that the Secret must have.
const SECRET_TYPE: &str = "reprieve.dev/alertmanager";
/// The maximum size of `headers` in bytes, which is more than servers accept.
const MAX_HEADERS_BYTES: usize = 64 << 10;
/// Headers that the operator sets itself or that would change the meaning of the request.
const RESERVED_HEADERS: [&str; 7] = [
    "accept",
    "accept-encoding",
    "cache-control",
    "connection",
    "content-length",
    "host",
    "transfer-encoding",
];

#[derive(Default)]
pub(super) struct Credentials {
    token: Option<String>,
    user: Option<(String, String)>,
    headers: HeaderMap,
    /// The CA bundle that verifies Alertmanager's certificate.
    pub ca: Option<Vec<u8>>,
}

impl Credentials {
    /// Reads the credentials of an Alertmanager. They are not cached, because tokens are rotated.
    pub async fn read(ctx: &Context, source: &Alertmanager) -> Result<Self, String> {
        let Some(reference) = &source.secret_ref else { return Ok(Self::default()) };
        let (name, namespace) = (&reference.name, names::OPERATOR_NAMESPACE);
        let secret = own_secret::read(&ctx.client, name, SECRET_TYPE, "--from-literal=token=…");
        let secret = secret.await?;
        Self::of(&secret)
            .map_err(|why| format!("invalid headers in Secret {namespace}/{name}: {why}"))
    }

    fn of(secret: &Secret) -> Result<Self, String> {
        let value = |key: &str| Some(&secret.data.as_ref()?.get(key)?.0);
        let text = |key| own_secret::text(secret, key);
        let token = text("token");
        let user = text("username").map(|user| (user, text("password").unwrap_or_default()));
        let headers = value("headers").map_or(Ok(HeaderMap::new()), |lines| headers(lines))?;
        if headers.contains_key(AUTHORIZATION) && (token.is_some() || user.is_some()) {
            return Err(
                "an authorization header cannot be combined with a token or username".to_owned()
            );
        }
        Ok(Self { token, user, headers, ca: value("ca.crt").cloned() })
    }

    pub fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        let request = request.headers(self.headers.clone());
        match (&self.token, &self.user) {
            (Some(token), _) => request.bearer_auth(token),
            (None, Some((user, password))) => request.basic_auth(user, Some(password)),
            (None, None) => request,
        }
    }
}

/// Parses one HTTP header per line. Errors give the line number but never the value, because it may
/// be secret and many users can read the status.
fn headers(lines: &[u8]) -> Result<HeaderMap, String> {
    if lines.len() > MAX_HEADERS_BYTES {
        return Err(format!("the text is longer than {} KiB", MAX_HEADERS_BYTES >> 10));
    }
    let lines = str::from_utf8(lines).map_err(|_| "the text is not valid UTF-8")?;
    let mut headers = HeaderMap::new();
    for (n, line) in (1..).zip(lines.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let (name, value) = line.split_once(':').ok_or_else(|| {
            format!("line {n} does not have the form \"X-Scope-OrgID: tenant-1\"")
        })?;
        let name = HeaderName::from_bytes(name.trim().as_bytes())
            .map_err(|_| format!("line {n} has an invalid header name"))?;
        let mut value = HeaderValue::from_str(value.trim()).map_err(|_| {
            format!("the value of {name} in line {n} contains an invalid character")
        })?;
        if value.is_empty() {
            return Err(format!("{name} in line {n} has no value"));
        }
        if RESERVED_HEADERS.contains(&name.as_str()) {
            return Err(format!("{name} in line {n} is reserved for the operator; remove it"));
        }
        value.set_sensitive(true);
        if headers.insert(&name, value).is_some() {
            return Err(format!("{name} in line {n} is a duplicate"));
        }
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use reqwest::Client;
    use serde_json::json;

    use super::*;

    fn read(data: serde_json::Value) -> Result<Credentials, String> {
        Credentials::of(&serde_json::from_value(json!({ "stringData": {}, "data": data })).unwrap())
    }

    /// Encodes text as base64, like Secret data.
    fn data(text: &str) -> serde_json::Value {
        json!(k8s_openapi::ByteString(text.as_bytes().to_vec()))
    }

    #[test]
    fn sends_the_headers_from_the_secret() {
        let lines = "X-Scope-OrgID: tenant-1\r\n\n  X-Proxy : a:b  \n";
        let secret = read(json!({ "headers": data(lines), "token": data("t\n") })).unwrap();
        let request = secret.add_to(Client::new().get("http://127.0.0.1/")).build().unwrap();
        let sent = |name: &str| request.headers()[name].to_str().unwrap();
        assert_eq!([sent("x-scope-orgid"), sent("x-proxy")], ["tenant-1", "a:b"]);
        assert_eq!(sent("authorization"), "Bearer t");
        let own = read(json!({ "headers": data("Authorization: Custom s3cret") })).unwrap();
        let request = own.add_to(Client::new().get("http://127.0.0.1/")).build().unwrap();
        assert_eq!(request.headers()["authorization"], "Custom s3cret");
    }

    #[test]
    fn header_errors_name_the_line_but_not_the_value() {
        let long = format!("X-A: {}", "s3cret".repeat(20_000));
        for (lines, expected) in [
            ("X-A: b\nBearer s3cret", "line 2"),
            ("s3cret s3cret: b", "line 1"),
            (": s3cret", "line 1"),
            ("X-A: s3cret\u{7}", "x-a in line 1"),
            ("X-A:", "x-a in line 1"),
            ("Host: s3cret", "host in line 1"),
            ("X-A: s3cret\nx-a: s3cret", "x-a in line 2"),
            (&long, "64 KiB"),
        ] {
            let error = read(json!({ "headers": data(lines) })).err().expect(expected);
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
        let both = json!({ "headers": data("Authorization: a"), "username": data("ann") });
        assert!(read(both).err().expect("conflicting credentials").contains("authorization"));
        let binary = json!({ "headers": k8s_openapi::ByteString(vec![0xff]) });
        assert!(read(binary).err().expect("binary headers").contains("UTF-8"));
    }
}
