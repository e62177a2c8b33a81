//! The gateway, which serves restic's REST protocol over the backup store. Movers therefore need no
//! credentials for the store. Only encrypted files pass through it.
//!
//! It must never delete a file or change its content. Locks are acknowledged and dropped, because nothing is
//! ever removed from a repository that is in use.

mod budget;
pub(super) mod request;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, HeaderName, Method, StatusCode};
use serde_json::json;
use tokio::sync::Semaphore;

use self::budget::{Budget, MAX_FILE_BYTES};
use self::request::{Kind, Target, is_id};
use super::ticket::{Access, TicketKey};
use crate::cluster::chain;
use crate::store::Repository;
use crate::store::data::files::RepositoryFiles;

/// Further requests get the status 503, which restic retries. A mover sends up to five at a time.
const MAX_REQUESTS: usize = 512;
/// An upload must arrive within this time, plus one second for each MiB.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The version of the protocol in which a list includes the file sizes.
const LIST_V2: &str = "application/vnd.x.restic.rest.v2";

struct Gateway {
    files: RepositoryFiles,
    source: Option<RepositoryFiles>,
    /// The key is read for each request, so that it can be replaced without a restart.
    key_file: PathBuf,
    read_only: bool,
    budget: Budget,
    requests: Semaphore,
}

struct Refusal(StatusCode, String);

type Reply = Result<Response, Refusal>;

fn refuse(status: StatusCode, why: impl ToString) -> Refusal {
    Refusal(status, why.to_string())
}

impl From<object_store::Error> for Refusal {
    fn from(error: object_store::Error) -> Self {
        if matches!(error, object_store::Error::NotFound { .. }) {
            return refuse(StatusCode::NOT_FOUND, "the file does not exist");
        }
        unavailable(error)
    }
}

fn unavailable(error: object_store::Error) -> Refusal {
    // The details name the bucket, so they are only for the log.
    tracing::error!("the backup store is unavailable: {}", chain(&error));
    refuse(StatusCode::BAD_GATEWAY, "the backup store is unavailable")
}

pub fn router(
    files: RepositoryFiles,
    source: Option<RepositoryFiles>,
    key_file: PathBuf,
    read_only: bool,
) -> Router {
    let (budget, requests) = (Budget::default(), Semaphore::new(MAX_REQUESTS));
    let gateway = Gateway { files, source, key_file, read_only, budget, requests };
    let router = Router::new().route("/livez", get(|| async { "ok\n" }));
    router.fallback(serve).with_state(Arc::new(gateway))
}

async fn serve(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    gateway.handle(request).await.unwrap_or_else(|Refusal(status, why)| {
        if status != StatusCode::NOT_FOUND {
            tracing::warn!(%method, path = uri.path(), status = status.as_u16(), "{why}");
        }
        (status, format!("{why}\n")).into_response()
    })
}

fn header(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

impl Gateway {
    async fn handle(&self, request: Request) -> Reply {
        let (head, body) = request.into_parts();
        let (repository, target) = request::target(head.uri.path())
            .ok_or_else(|| refuse(StatusCode::NOT_FOUND, "this is not the path of a repository"))?;
        let access = self.authorize(&head.headers, &repository).await?;
        let _turn = (self.requests.try_acquire())
            .map_err(|_| refuse(StatusCode::SERVICE_UNAVAILABLE, "too many requests"))?;
        let name = match target {
            Target::Config => "config".to_owned(),
            Target::List(kind) => kind.directory().to_owned(),
            Target::File(kind, id) => kind.path(id),
        };
        let files = match access {
            Access::ReadSource => self.source.as_ref().ok_or_else(|| {
                refuse(StatusCode::SERVICE_UNAVAILABLE, "this gateway has no source store")
            })?,
            Access::Read | Access::Append => &self.files,
        };
        let may_append = access == Access::Append && !self.read_only;
        match (head.method, target) {
            (Method::POST | Method::DELETE, Target::File(Kind::Locks, _)) => Ok(().into_response()),
            (Method::GET, Target::List(_)) => Self::list(files, &repository, &name).await,
            (Method::GET, _) => Self::read(files, &repository, &name, &head.headers).await,
            (Method::HEAD, Target::Config | Target::File(..)) => {
                let size = files.size(&repository, &name).await?;
                Ok([(CONTENT_LENGTH, size)].into_response())
            }
            (Method::POST, Target::File(Kind::Data | Kind::Index | Kind::Snapshots, id))
                if may_append =>
            {
                self.add(&repository, (&name, id), &head.headers, body).await
            }
            _ => Err(refuse(StatusCode::FORBIDDEN, "the ticket does not allow this request")),
        }
    }

    async fn authorize(
        &self,
        headers: &HeaderMap,
        repository: &Repository,
    ) -> Result<Access, Refusal> {
        let ticket = header(headers, AUTHORIZATION).and_then(request::ticket);
        let ticket =
            ticket.ok_or_else(|| refuse(StatusCode::UNAUTHORIZED, "a ticket is required"))?;
        let key = tokio::fs::read(&self.key_file).await.ok().and_then(|key| TicketKey::new(&key));
        let key = key.ok_or_else(|| {
            refuse(StatusCode::SERVICE_UNAVAILABLE, "the gateway cannot read its ticket key")
        })?;
        let checked = key.check(&ticket, repository, chrono::Utc::now().timestamp());
        checked.map_err(|why| refuse(StatusCode::UNAUTHORIZED, why))
    }

    /// Streams the list once the store has responded. A later error cuts it off, which leaves invalid JSON.
    async fn list(files: &RepositoryFiles, repository: &Repository, directory: &str) -> Reply {
        let (mut files, mut separator) = (files.list(repository, directory).fuse(), "");
        let first = files.try_next().await?;
        let files = stream::iter(first.map(Ok)).chain(files).map_ok(move |file| {
            let Some(name) = file.location.filename().filter(|name| is_id(name)) else {
                return String::new();
            };
            let entry = json!({ "name": name, "size": file.size });
            format!("{}{entry}", std::mem::replace(&mut separator, ","))
        });
        let files = files.inspect_err(|error| tracing::error!("cannot list: {}", chain(error)));
        let text = |text: &str| stream::iter([Ok(text.to_owned())]);
        let body = Body::from_stream(text("[").chain(files).chain(text("]")));
        Ok(([(CONTENT_TYPE, LIST_V2)], body).into_response())
    }

    async fn read(
        files: &RepositoryFiles,
        repository: &Repository,
        name: &str,
        headers: &HeaderMap,
    ) -> Reply {
        let invalid = || refuse(StatusCode::RANGE_NOT_SATISFIABLE, "the range is invalid");
        let range = header(headers, RANGE).map(|text| request::range(text).ok_or_else(invalid));
        // restic asks for a whole file in this way, and an empty file has no valid range.
        let range = range.transpose()?.filter(|range| *range != (0..).into());
        let file = match files.read(repository, name, range.clone()).await {
            Ok(file) => file,
            // Tell a truncated file from an outage, which restic would wait for.
            Err(error) => {
                let size = files.size(repository, name).await?;
                let is_outside = range.is_some_and(|range| range.as_range(size).is_err());
                return Err(if is_outside { invalid() } else { error.into() });
            }
        };
        let (first, end, size) = (file.range.start, file.range.end, file.meta.size);
        let length = [(CONTENT_LENGTH, end - first)];
        let body = Body::from_stream(file.into_stream());
        Ok(match range {
            None => (length, body).into_response(),
            Some(_) => {
                let range = [(CONTENT_RANGE, format!("bytes {first}-{}/{size}", end - 1))];
                (StatusCode::PARTIAL_CONTENT, length, range, body).into_response()
            }
        })
    }

    /// Adds a file whose name is the SHA-256 of its content, so no other content can replace it.
    async fn add(
        &self,
        repository: &Repository,
        (name, id): (&str, &str),
        headers: &HeaderMap,
        body: Body,
    ) -> Reply {
        let length = header(headers, CONTENT_LENGTH).and_then(|text| text.parse::<u32>().ok());
        let length = length.filter(|length| *length <= MAX_FILE_BYTES).ok_or_else(|| {
            let why = format!("a file needs a Content-Length of at most {MAX_FILE_BYTES} bytes");
            refuse(StatusCode::INSUFFICIENT_STORAGE, why)
        })?;
        let _memory = self.budget.take(&repository.site, length).await;
        let mut bytes = Vec::with_capacity(length as usize);
        // Unlike the crate sha2, this has vector code for processors without SHA instructions.
        let mut hash = digest::Context::new(&digest::SHA256);
        let receive = body.into_data_stream().try_for_each(|piece| {
            hash.update(&piece);
            bytes.extend_from_slice(&piece);
            std::future::ready(Ok(()))
        });
        let timeout = UPLOAD_TIMEOUT + Duration::from_secs(u64::from(length >> 20));
        if !matches!(tokio::time::timeout(timeout, receive).await, Ok(Ok(()))) {
            return Err(refuse(StatusCode::REQUEST_TIMEOUT, "the upload did not complete"));
        }
        if super::report::hex(hash.finish().as_ref()) != id {
            return Err(refuse(StatusCode::BAD_REQUEST, "the name is not the content's SHA-256"));
        }
        // restic repeats no upload after a 404, which a store that has just restarted can cause.
        match self.files.add(repository, name, bytes.into()).await.map_err(unavailable)? {
            true => Ok(().into_response()),
            false => Err(refuse(StatusCode::INSUFFICIENT_STORAGE, "the store changed the file")),
        }
    }
}

#[cfg(test)]
mod tests;
