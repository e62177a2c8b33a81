//! Reads the API server's clock and detects clock skew.

use chrono::DateTime;
use kube::Client;
use kube::client::Body;

use crate::cluster::client::error::{During, Error, Result};
use crate::kinds::Time;

/// The largest accepted difference between the operator's and the API server's clock, in seconds.
const MAX_SKEW_SECONDS: i64 = 60;

/// Returns how many seconds the operator's clock is ahead of the API server's, if the difference
/// exceeds the tolerance.
pub fn clock_skew(local: Time, api_server: Time) -> Option<i64> {
    let skew = local.seconds_since(api_server);
    (skew.abs() > MAX_SKEW_SECONDS).then_some(skew)
}

/// Reads the API server's time from the `Date` header (RFC 9110, 6.6.1) of a small request.
pub async fn api_server_time(client: &Client) -> Result<Time> {
    let operation = "read the API server's clock";
    let request = http::Request::get("/version")
        .body(Body::empty())
        .map_err(|e| Error::Other { operation: operation.to_owned(), cause: e.to_string() })?;
    let response = client.send(request).await.during(operation)?;
    response
        .headers()
        .get(http::header::DATE)
        .and_then(|date| date.to_str().ok())
        .and_then(|date| DateTime::parse_from_rfc2822(date).ok())
        .map(|date| Time::from(date.to_utc()))
        .ok_or_else(|| Error::Other {
            operation: operation.to_owned(),
            cause: "the response has no valid Date header".to_owned(),
        })
}
