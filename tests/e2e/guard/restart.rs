//! Sends DELETE requests in a loop while the API server is killed and restarted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DeleteParams};
use reprieve::guard::{self, policy};
use reprieve::kinds::Site;
use reprieve::sandbox::{Program, WAIT_TIMEOUT};

use super::Cluster;

/// Counts the responses to the DELETE requests.
#[derive(Debug, Default)]
struct Responses {
    denied: u32,
    not_ready: u32,
    no_response: u32,
    unexpected: Vec<String>,
}

/// No DELETE succeeds, because the API server rejects requests until it has loaded its policies.
pub async fn delete_across_a_restart(c: &mut Cluster) {
    super::entities::site(c, "always").await;
    super::namespaces::create_for_site(c, "always").await;
    let sites: Api<Site> = Api::all(c.admin.clone());
    let namespaces: Api<Namespace> = Api::all(c.admin.clone());
    let before = (
        sites.get("always").await.expect("a Site").metadata.uid,
        namespaces.get("always").await.expect("a namespace").metadata.uid,
    );
    let stop = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..4)
        .map(|i| {
            let (stop, sites, namespaces) = (stop.clone(), sites.clone(), namespaces.clone());
            tokio::spawn(async move {
                let mut responses = Responses::default();
                // A busy machine needs longer for enough requests.
                while responses.unexpected.is_empty()
                    && (!stop.load(Ordering::Relaxed) || responses.denied <= 25)
                {
                    let params = DeleteParams::background();
                    let (name, response) = if i % 2 == 0 {
                        (policy::DELETE_ENTITIES, sites.delete("always", &params).await.map(drop))
                    } else {
                        let response = namespaces.delete("always", &params).await.map(drop);
                        (policy::DELETE_NAMESPACES, response)
                    };
                    match response {
                        Err(kube::Error::Api(s)) if guard::is_denied_by(&s.message, name) => {
                            responses.denied += 1;
                        }
                        // RBAC rules and CRDs are also loaded after startup.
                        Err(kube::Error::Api(s)) if matches!(s.code, 403 | 404 | 429 | 503) => {
                            responses.not_ready += 1;
                        }
                        Err(kube::Error::Api(s)) => responses.unexpected.push(format!("{s:?}")),
                        Err(_) => responses.no_response += 1,
                        Ok(()) => responses.unexpected.push(format!("{name} allowed the request")),
                    }
                }
                responses
            })
        })
        .collect();
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let server = c.sandbox.process(Program::ApiServer).expect("an API server");
        server.kill().expect("the API server is killed");
        tokio::time::sleep(Duration::from_millis(200)).await;
        c.sandbox
            .process(Program::ApiServer)
            .expect("an API server")
            .restart()
            .expect("the API server restarts");
        c.sandbox.wait_until_ready().await.expect("the API server becomes ready");
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    stop.store(true, Ordering::Relaxed);
    let mut all = Responses::default();
    for task in tasks {
        // The client retries requests that get no response, so a task can outlast the restarts.
        let responses = tokio::time::timeout(WAIT_TIMEOUT, task).await;
        let responses = responses.expect("the task finishes").expect("the task does not panic");
        all.denied += responses.denied;
        all.not_ready += responses.not_ready;
        all.no_response += responses.no_response;
        all.unexpected.extend(responses.unexpected);
    }
    println!("DELETE across two restarts: {all:?}");
    assert!(all.unexpected.is_empty(), "{all:?}");
    assert!(all.denied > 100, "{all:?}");
    assert!(all.not_ready + all.no_response > 0, "the API server was never unavailable: {all:?}");
    let after = (
        sites.get("always").await.expect("the object exists").metadata.uid,
        namespaces.get("always").await.expect("the object exists").metadata.uid,
    );
    assert_eq!(before, after);
}
