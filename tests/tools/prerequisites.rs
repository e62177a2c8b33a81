//! What a test needs besides a control plane. `.ci/run` fails if one of these is missing.

use std::fmt::Display;
use std::process::{Command, Stdio};

use reprieve::sandbox::{RealNode, binaries, skipped};

/// Returns what was found, or reports that the test is skipped.
pub fn require<T>(what: &str, found: Result<T, impl Display>) -> Option<T> {
    found.inspect_err(|why| skipped(&format!("needs {what}: {}", why.to_string().trim()))).ok()
}

/// Requires that a command succeeds.
pub fn command(what: &str, command: &mut Command) -> Option<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let output = command.stdin(Stdio::null()).output().map_err(|error| error.to_string());
    let result = output.and_then(|it| match it.status.success() {
        true => Ok(text(&it.stdout)),
        false => Err(format!("{}: {}", it.status, text(&it.stderr))),
    });
    require(what, result)
}

pub fn root() -> Option<()> {
    expect_part("root");
    require(
        "root",
        rustix::process::geteuid().is_root().then_some(()).ok_or(
            "run it with cargo test-all on a machine that can run the real node, or with sudo",
        ),
    )
}

pub fn real_node(node: &RealNode) -> Option<()> {
    expect_part("the real node");
    assert!(
        !std::env::var("REPRIEVE_TEST_REAL_NODES").is_ok_and(|it| it == "0"),
        "the runner has reserved no real node for this test; move it to tests/e2e/real_node"
    );
    require("a real node", node.unavailable().map_or(Ok(()), Err))?;
    // The node takes the pinned Kubernetes once that is built.
    binaries::for_test().map(drop)
}

/// Fails a test of plain `cargo test`, which must need neither root nor a further build.
pub fn expect_part(need: &str) {
    let is_chosen = |it: String| ["--ignored", "--include-ignored", "--bench"].contains(&&*it);
    assert!(
        std::env::args().any(is_chosen) || !cfg!(test),
        "this test needs {need}; mark it with #[ignore = \"cargo test-all tools\"]"
    );
}
