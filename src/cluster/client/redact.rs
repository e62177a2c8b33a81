//! Removes from the API server's errors whatever may quote a Secret, before any code can report it.

use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use kube::client::{Body, DynBody};
use serde_json::{Value, json};
use tower::BoxError;

use crate::kinds::names;

const HIDDEN: &str = "the message is hidden, because it may quote the Secret";
/// An admission policy or a webhook chooses the text after these words.
const DENIALS: [&str; 2] = ["denied request", "denied the request"];
/// The API server's own failures, which say nothing about the object.
const OUTAGES: [&str; 3] = ["failed calling webhook", "etcdserver: ", "context deadline exceeded"];

/// What a write contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Secret,
    /// Its manifests may have Secrets. The API server does not validate those.
    App,
}

impl Content {
    pub fn of(request: &Request<Body>) -> Option<Self> {
        if !matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH) {
            return None;
        }

        let (api, rest) = request.uri().path().split_once("/namespaces/")?;
        match rest.split('/').nth(1)? {
            "secrets" if api.ends_with("/api/v1") => Some(Self::Secret),
            "apps" if api.ends_with(names::API_VERSION) => Some(Self::App),
            _ => None,
        }
    }
}

pub async fn redacted(
    response: Response<Box<DynBody>>,
    content: Option<Content>,
) -> Result<Response<Box<DynBody>>, BoxError> {
    let Some(content) = content.filter(|_| !response.status().is_success()) else {
        return Ok(response);
    };

    let (head, body) = response.into_parts();
    let mut bytes = body.collect().await?.to_bytes();
    let status: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    if let Some(message) = safe_message(&status, head.status.as_u16(), content) {
        let safe = json!({
            "status": "Failure", "code": head.status.as_u16(), "message": message,
            "reason": status["reason"].as_str().unwrap_or_default(),
        });
        bytes = safe.to_string().into();
    }
    Ok(Response::from_parts(head, Box::new(Full::new(bytes).map_err(BoxError::from))))
}

/// Returns `None` if the status can stay as it is.
fn safe_message(status: &Value, code: u16, content: Content) -> Option<String> {
    let message = status["message"].as_str()?;
    if let Some(end) = DENIALS.iter().filter_map(|it| Some(message.find(it)? + it.len())).min() {
        let is_guard = message[..end].contains("ValidatingAdmissionPolicy 'reprieve-");
        return (!is_guard).then(|| format!("{}; {HIDDEN}", &message[..end]));
    }

    let is_outage = code == 500 && OUTAGES.iter().any(|it| message.contains(it));
    if content == Content::App || is_outage || !matches!(code, 400 | 422 | 500) {
        return None;
    }

    // The App controller takes any other 500 for an outage.
    if code == 500
        && (message.contains("typed patch") || message.contains("field not declared in schema"))
    {
        return Some(format!(
            "failed to create typed patch object, so a field is unknown or has the wrong type; {HIDDEN}"
        ));
    }

    let causes = status["details"]["causes"].as_array().into_iter().flatten();
    let fields = Vec::from_iter(causes.filter_map(|it| it["field"].as_str())).join(", ");
    let refused =
        format!("refused with {code} {} {fields}", status["reason"].as_str().unwrap_or_default());
    Some(format!("{}; {HIDDEN}", refused.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_its_source_and_loses_the_value() {
        for (code, message, kept) in [
            (
                422,
                "ValidatingAdmissionPolicy 'long' with binding 'b' denied request: s3cret",
                "'long'",
            ),
            (
                403,
                r#"admission webhook "vault" denied the request: s3cret denied request"#,
                "vault",
            ),
            (422, r#"Secret "db" is invalid: patch: Invalid value: "s3cret""#, "422"),
            (500, "failed to create typed patch object: got s3cret", "typed patch"),
            (500, "etcdserver: request is too large", "too large"),
            (403, "exceeded quota: secrets", "quota"),
        ] {
            let safe = safe_message(&json!({ "message": message }), code, Content::Secret);
            let shown = safe.as_deref().unwrap_or(message);
            assert!(shown.contains(kept) && !shown.contains("s3cret"), "{shown}");
        }
    }
}
