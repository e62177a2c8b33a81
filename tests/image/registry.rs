//! Pushes an image to a local registry. crane provides both the registry and the client.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use serde_json::Value;

use crate::archive::Image;
use crate::tools;

/// The path of crane, or `None` if it cannot be built. The reason is logged.
///
/// It is built, because 0.21 from conda-forge validates an SBOM as an image and refuses it.
static CRANE: LazyLock<Option<std::path::PathBuf>> = LazyLock::new(|| {
    let package = "github.com/google/go-containerregistry/cmd/crane";
    tools::prerequisites::require("crane", tools::go_program("crane", package, ""))
});

struct Registry {
    process: Child,
    address: String,
}

impl Registry {
    fn start(crane: &Path) -> Self {
        let mut serve = Command::new(crane);
        serve.args(["registry", "serve", "--address", "127.0.0.1:0"]).stderr(Stdio::piped());
        let mut process = serve.spawn().expect("the registry starts");
        let mut log = BufReader::new(process.stderr.take().expect("stderr is piped")).lines();
        let port = log
            .by_ref()
            .map(|line| line.expect("a log line"))
            .find_map(|line| line.split_once("serving on port ").map(|(_, port)| port.to_owned()));
        // Keep draining the log, or the registry blocks.
        std::thread::spawn(move || log.for_each(drop));
        Self {
            process,
            address: format!("127.0.0.1:{}", port.expect("the registry logs its port")),
        }
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Checks that a registry accepts the image unchanged and serves an SBOM for each architecture.
pub fn expect_accepts(archive: &[u8], image: &Image) {
    let Some(crane) = &*CRANE else { return };
    let registry = Registry::start(crane);
    let run = |args: &[&str]| {
        let output = Command::new(crane).args(args).output().expect("crane runs");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8 output")
    };
    let json = |text: String| serde_json::from_str::<Value>(&text).expect("JSON");
    let dir = tempfile::tempdir().expect("a temporary directory");
    tar::Archive::new(archive).unpack(dir.path()).expect("the archive unpacks");
    let name = format!("{}/reprieve", registry.address);
    let tag = format!("{name}:{}", env!("CARGO_PKG_VERSION"));
    run(&["push", dir.path().to_str().expect("a UTF-8 path"), &tag]);

    assert_eq!(run(&["digest", &tag]).trim(), image.index()["digest"]);
    run(&["validate", "--remote", &tag]);
    for architecture in image.architectures() {
        let platform = format!("--platform=linux/{architecture}");
        assert_eq!(json(run(&["config", &platform, &tag])), image.config(&architecture));
        // Without the referrers API, a registry lists the referrers under this tag.
        let digest = run(&["digest", &platform, &tag]).trim().replace(':', "-");
        let referrers = json(run(&["manifest", &format!("{name}:{digest}")]));
        let [sbom] = &referrers["manifests"].as_array().expect("a list")[..] else {
            panic!("{referrers}")
        };
        assert_eq!(sbom["artifactType"], "application/vnd.cyclonedx+json");
        let manifest = format!("{name}@{}", sbom["digest"].as_str().expect("a digest"));
        let layers = json(run(&["manifest", &manifest]))["layers"].clone();
        let blob = format!("{name}@{}", layers[0]["digest"].as_str().expect("a digest"));
        assert_eq!(json(run(&["blob", &blob])), image.sbom(&architecture));
    }
}
