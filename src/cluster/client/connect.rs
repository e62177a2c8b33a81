//! Starts every client with the middleware that guards against tenants' content.

use http::{Request, Response};
use kube::Config;
use kube::client::{Body, ClientBuilder, DynBody};
use tower::BoxError;
use tower::util::{BoxService, MapResponseLayer};

use super::depth;

type Service = BoxService<Request<Body>, Response<Box<DynBody>>, BoxError>;

pub fn builder(config: Config) -> kube::Result<ClientBuilder<Service>> {
    Ok(ClientBuilder::try_from(config)?
        .with_layer(&MapResponseLayer::new(depth::limited))
        .with_layer(&BoxService::layer()))
}
