//! Turns backend errors into one-line messages with advice.

use std::error::Error as StdError;

use object_store::client::{HttpError, HttpErrorKind};
use object_store::{Error, path};

use super::error::Damage;
use crate::cluster::client::error::certificate_advice;

const NO_BUCKET: [&str; 4] =
    ["NoSuchBucket", "ContainerNotFound", "specified bucket does not exist", "bucket not found"];
const FULL: [&str; 6] = [
    "QuotaExceeded",
    "InsufficientStorage",
    "StorageFull",
    "507 Insufficient",
    "No space left",
    "Disk quota exceeded",
];
/// Markers of authentication and authorization failures. Most, but not all, come with status 401 or
/// 403.
const DENIED: [&str; 3] = ["AccessDenied", "403 Forbidden", "401 Unauthorized"];
/// Markers of a key that the server does not know, or no longer accepts.
const INVALID_KEY: [&str; 7] = [
    "InvalidAccessKeyId",
    "XAdminUserNotFound",
    "SignatureDoesNotMatch",
    "ExpiredToken",
    "InvalidToken",
    "AuthenticationFailed",
    "invalid_grant",
];
/// Markers of a request that is part of a multipart upload.
const MULTIPART: [&str; 2] = ["?uploads", "uploadId="];
const MAX_MESSAGE_CHARS: usize = 200;
/// Markers of a header or request that the server does not support.
const NOT_IMPLEMENTED: [&str; 2] = ["501 Not Implemented", "<Code>NotImplemented</Code>"];
/// The error codes of S3 and Azure for a file in an archive tier.
const ARCHIVED: [&str; 3] =
    ["<Code>InvalidObjectState<", "<Code>BlobArchived<", "<Code>BlobBeingRehydrated<"];
/// Cloud metadata endpoints. The client queries them only if it finds no other credentials.
const METADATA_SERVERS: [&str; 3] =
    ["169.254.169.254", "metadata.google.internal", "metadata/identity"];

/// Iterates over an error and its causes, outermost first. Each message repeats those of its
/// causes.
pub fn causes(error: &Error) -> impl Iterator<Item = &(dyn StdError + 'static)> {
    std::iter::successors(Some(error as &(dyn StdError + 'static)), |&error| error.source())
}

/// Whether the file is in a storage tier that cannot be read directly.
pub fn is_archived(error: &Error) -> bool {
    causes(error).any(|cause| ARCHIVED.iter().any(|code| cause.to_string().contains(code)))
}

/// Describes the failure and how to fix it. `url` is the store's URL.
pub fn describe(error: &Error, url: &str) -> String {
    let causes: Vec<_> = causes(error).collect();
    let all = causes.iter().map(|cause| cause.to_string()).collect::<Vec<_>>().join(" ");
    let innermost = one_line(&causes.last().map_or_else(|| error.to_string(), |c| c.to_string()));
    let has = |markers: &[&str]| markers.iter().any(|marker| all.contains(marker));
    let io = causes.iter().find_map(|cause| cause.downcast_ref::<std::io::Error>());
    let http = causes.iter().find_map(|cause| cause.downcast_ref::<HttpError>());
    let io_kind = io.map(std::io::Error::kind);
    let cloud = !url.starts_with("file:");

    if is_archived(error) {
        return format!("a file {}", Damage::Archived);
    }
    if has(&METADATA_SERVERS) || cloud && has(&["credential", "Credential"]) && !has(&["<Code>"]) {
        return "no credentials were found; provide them through environment variables or workload \
             identity (see docs/reference/store.md)"
            .to_owned();
    }
    if has(&NO_BUCKET) {
        return format!(
            "the bucket or container does not exist{}; create it or correct the URL",
            code(&all)
        );
    }
    if has(&FULL) || io_kind == Some(std::io::ErrorKind::StorageFull) {
        return format!(
            "the store is full{}; free up space, and writes resume automatically",
            code(&all)
        );
    }
    if has(&NOT_IMPLEMENTED) && url.starts_with("s3") {
        let advice = if has(&MULTIPART) || has(&["checksum", "Checksum"]) {
            "; if it refuses SHA-256 checksums, set AWS_CHECKSUM_ALGORITHM=crc64nvme"
        } else if has(&["?delete"]) {
            "; set AWS_DISABLE_BULK_DELETE=true"
        } else if has(&["PUT "]) {
            "; if it lacks conditional writes, set AWS_CONDITIONAL_PUT=disabled"
        } else {
            ""
        };
        return format!("the server does not support a request{}{advice}", code(&all));
    }
    if cloud && has(&INVALID_KEY) {
        return format!(
            "permission denied{}; the credentials are invalid or have expired. Put valid ones into \
             the store's Secret, which needs no restart",
            code(&all)
        );
    }
    let denied = matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. })
        || io_kind == Some(std::io::ErrorKind::PermissionDenied)
        || has(&DENIED);
    if denied {
        return if cloud {
            format!(
                "permission denied{}; the credentials must allow list, get, put and delete in the \
                 store",
                code(&all)
            )
        } else {
            format!("permission denied: {innermost}")
        };
    }
    match http.map(HttpError::kind) {
        Some(HttpErrorKind::Timeout) => return "the request timed out".to_owned(),
        Some(_) => {
            return format!("the server is unreachable: {innermost}{}", certificate_advice(&all));
        }
        None => {}
    }
    if let Error::InvalidPath { source: path::Error::InvalidPath { .. } } = error {
        return one_line(&error.to_string());
    }
    if let Error::AlreadyExists { path, .. } = error {
        return format!("{path} already exists and is not overwritten");
    }
    // The response body is a long XML document, so show only its code and message.
    match code(&all) {
        code if code.is_empty() => innermost,
        code => format!("the server returned an error{code}"),
    }
}

/// Quotes a server's response, as in ` (NoSuchBucket: The bucket does not exist)`, or returns an empty string.
fn code(text: &str) -> String {
    let between = |start, end| Some(text.split_once::<&str>(start)?.1.split_once::<&str>(end)?.0);
    let code = between("<Code>", "</Code>").or_else(|| between("status code: ", ":"));
    let Some(code) = code.map(one_line).filter(|it| !it.is_empty() && it.len() < 80) else {
        return String::new();
    };

    // Azure adds the request's ID and time in further lines, which would change a condition at every attempt.
    let message = between("<Message>", "</Message>").and_then(|it| it.trim().lines().next());
    match message.map(one_line) {
        Some(message) => {
            format!(" ({code}: {})", String::from_iter(message.chars().take(MAX_MESSAGE_CHARS)))
        }
        None => format!(" ({code})"),
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace(char::is_control, "")
}
