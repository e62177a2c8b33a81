//! Packages the plugin and installs it with the real krew.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::small::{self, SmallBinary};
use crate::{REPRIEVE, tools};

const URL: &str = "--url=https://downloads.example/reprieve/";

fn run_krew_command(out: &Path, binaries: &[&Path]) -> Output {
    let mut command = Command::new(REPRIEVE);
    command.args(["krew", URL, "--out"]).arg(out).args(binaries).output().expect("the binary runs")
}

#[test]
#[ignore = "cargo test-all tools"]
fn krew_installs_the_plugin() {
    let small = SmallBinary::build();
    let (dir, other) = (small.dir().join("krew"), small.for_another_architecture());
    let output = run_krew_command(&dir, &[&small.program, &other]);
    assert!(output.status.success(), "{output:?}");
    let manifest = dir.join("reprieve.yaml");
    let archive = format!("kubectl-reprieve-linux-{}.tar.gz", small::ARCHITECTURE);
    let text = fs::read_to_string(&manifest).expect("a manifest");
    assert!(text.contains(&format!("uri: https://downloads.example/reprieve/{archive}")), "{text}");

    let krew = tools::go_program("krew", "sigs.k8s.io/krew/cmd/krew", "");
    let Some(krew) = tools::prerequisites::require("krew", krew) else { return };
    let root = small.dir().join("root");
    let install = |archive: &Path| {
        let mut command = Command::new(&krew);
        command.arg("install").arg("--manifest").arg(&manifest).arg("--archive").arg(archive);
        // Disable the upgrade check, which needs the network.
        command.env("KREW_ROOT", &root).env("KREW_NO_UPGRADE_CHECK", "1").output().expect("runs")
    };
    // krew rejects an archive that does not match the manifest.
    let wrong = dir.join("wrong.tar.gz");
    fs::write(&wrong, "another").expect("written");
    assert!(!install(&wrong).status.success());
    let output = install(&dir.join(archive));
    assert!(output.status.success(), "{output:?}");
    let plugin = Command::new(root.join("bin/kubectl-reprieve")).arg("status").output();
    let output_text =
        String::from_utf8_lossy(&plugin.expect("the plugin runs").stdout).into_owned();
    assert!(output_text.starts_with("[\"status\"]"), "{output_text}");
}

#[test]
#[ignore = "cargo test-all tools"]
fn rejects_unsuitable_plugin_binaries() {
    let small = SmallBinary::build();
    let script = small.dir().join("script");
    fs::write(&script, "#!/bin/sh\n").expect("written");
    let cases: [(&[&Path], &str); 3] = [
        (&[&script], "Linux or macOS"),
        (&[&small.program, &small.program], "linux"),
        (&[Path::new("/nowhere")], "cannot read /nowhere"),
    ];
    for (binaries, keyword) in cases {
        let out = small.dir().join("none");
        let output = run_krew_command(&out, binaries);
        let output_text = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && output_text.contains(keyword),
            "{keyword}: {output_text}"
        );
        assert!(!out.exists(), "a failure must leave no output");
    }
}
