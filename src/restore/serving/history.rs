//! Watches EndpointSlices, because the journal has neither them nor Pods.

use futures::StreamExt;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};

use crate::cluster::{Context, Shutdown};
use crate::fleet::follow;

/// A slice can have 1,000 endpoints.
const PAGE: u32 = 100;

pub async fn run(ctx: Context, down: Shutdown) {
    let api = Api::<EndpointSlice>::all(ctx.client.clone());
    let events = watcher(api, watcher::Config::default().page_size(PAGE)).default_backoff();

    follow(Some("EndpointSlice".to_owned()), events.boxed(), &down, move |event| {
        let mut history = ctx.endpoints.lock();
        match event {
            Event::Init => history.interrupted(ctx.now()),
            Event::InitApply(slice) => history.listed(&slice, ctx.now()),
            Event::Apply(slice) => history.written(&slice, ctx.now()),
            Event::Delete(slice) => history.lost(&slice, ctx.now()),
            Event::InitDone => {}
        }
    });
}
