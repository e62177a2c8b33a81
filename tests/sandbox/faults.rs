//! Tests killing, pausing and restarting components and whole clusters.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use reprieve::sandbox::process::{self, Condition};
use reprieve::sandbox::{Options, Program, Sandbox};
use serde_json::json;

use crate::{REPRIEVE, deploy, wait_available};

const ALL: [Program; 5] = [
    Program::Etcd,
    Program::ApiServer,
    Program::ControllerManager,
    Program::Scheduler,
    Program::Kwok,
];

async fn create(client: &kube::Client, name: &str) -> kube::Result<ConfigMap> {
    let map = json!({ "metadata": { "name": name } });
    let map: ConfigMap = serde_json::from_value(map).expect("a ConfigMap");
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &map).await
}

async fn responds(client: &kube::Client) -> bool {
    let response = tokio::time::timeout(Duration::from_secs(2), client.apiserver_version()).await;
    matches!(response, Ok(Ok(_)))
}

pub async fn each_component(sandbox: &mut Sandbox) {
    let client = sandbox.admin();
    create(&client, "before").await.expect("create succeeds");

    // Each component can be paused, resumed, killed and restarted.
    for program in ALL {
        let name = program.name();
        let component = sandbox.process(program).expect("the component exists");
        assert_eq!(component.condition(), Condition::Running, "{name}");
        assert!(component.memory() > 1 << 20 && component.age().is_some(), "{name}");
        component.pause().expect("pause succeeds");
        assert_eq!(component.condition(), Condition::Paused, "{name}");
        if program == Program::ApiServer {
            assert!(!responds(&client).await, "a paused API server responded");
        }
        if program == Program::Etcd {
            let write = tokio::time::timeout(Duration::from_secs(1), create(&client, "never"));
            assert!(!matches!(write.await, Ok(Ok(_))), "a write without etcd succeeded");
        }
        let component = sandbox.process(program).expect("the component exists");
        component.resume().expect("resume succeeds");
        assert_eq!(component.condition(), Condition::Running, "{name}");
        let pid = component.pid();
        component.kill().expect("kill succeeds");
        assert_eq!(component.condition(), Condition::Stopped, "{name}");
        if program == Program::ApiServer {
            assert!(!responds(&client).await, "a killed API server responded");
        }
        if program == Program::ControllerManager {
            // Create work that the controllers must pick up after their restart.
            deploy(&client, "late").await;
        }
        sandbox.process(program).expect("the component exists").start().expect("restart succeeds");
        sandbox.wait_until_ready().await.expect("the API server is ready");
        let component = sandbox.process(program).expect("the component exists");
        assert!(component.is_running() && component.pid() != pid, "{name}");
    }

    // No data is lost, and all components work again.
    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    maps.get("before").await.expect("it still exists");
    wait_available(&client, "late").await;

    // `stop` also works on a paused process.
    let kwok = sandbox.process(Program::Kwok).expect("the component exists");
    kwok.pause().expect("pause succeeds");
    kwok.stop(Duration::from_secs(10)).expect("the process exits");
    assert_eq!(kwok.condition(), Condition::Stopped);
    kwok.start().expect("restart succeeds");
}

#[tokio::test]
#[ignore = "cargo test-all operations"]
async fn reopens_a_closed_sandbox_with_the_same_data() {
    let temp = tempfile::tempdir().expect("a temporary directory");
    let dir = temp.path().canonicalize().expect("it exists").join("sandbox");
    let options = Options { dir: Some(dir.clone()), nodes: 1, ..Options::new(REPRIEVE) };
    let Some(sandbox) = Sandbox::for_test_with(options.clone()).await else { return };
    let alice = sandbox.user("alice", &["system:masters"]).expect("a kubeconfig");
    let created = create(&sandbox.admin(), "kept").await.expect("create succeeds");
    let again = Sandbox::reopen(options.clone()).await.expect_err("the sandbox is still running");
    assert!(format!("{again:#}").contains("closed"), "{again:#}");

    sandbox.close().expect("the process exits");
    assert_eq!(process::marked(&dir), Vec::<u32>::new());
    assert!(dir.join("etcd").is_dir());

    // The data, addresses and kubeconfigs are unchanged.
    let sandbox = Sandbox::reopen(options.clone()).await.expect("reopen succeeds");
    let client = sandbox.client_for(&alice).await.expect("a client");
    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    let kept = maps.get("kept").await.expect("it still exists");
    assert_eq!(kept.metadata.uid, created.metadata.uid);
    deploy(&client, "after").await;
    wait_available(&client, "after").await;

    // Stopping a reopened sandbox removes it.
    sandbox.stop().expect("the sandbox is removed");
    assert!(!dir.exists());
    assert_eq!(process::marked(&dir), Vec::<u32>::new());
}
