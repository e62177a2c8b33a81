//! Starts every client with the middleware that guards against tenants' content.

use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use kube::Config;
use kube::client::{Body, ClientBuilder, DynBody};
use tower::layer::layer_fn;
use tower::util::BoxService;
use tower::{BoxError, Service};

use super::depth::limited;
use super::redact::{Content, redacted};

pub fn builder(config: Config) -> kube::Result<ClientBuilder<Filter>> {
    Ok(ClientBuilder::try_from(config)?.with_layer(&layer_fn(Filter)))
}

pub struct Filter(BoxService<Request<Body>, Response<Box<DynBody>>, BoxError>);

impl Service<Request<Body>> for Filter {
    type Response = Response<Box<DynBody>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let content = Content::of(&request);
        let response = self.0.call(request);
        Box::pin(async move { redacted(limited(response.await?), content).await })
    }
}
