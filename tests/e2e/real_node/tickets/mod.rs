//! Runs the commands of `docs/tickets.md` with the shipped roles.

mod cost;
mod files;
mod moves;

use std::path::Path;
use std::process::Command;

use super::first_pages::block;
use super::stage::Stage;

const PAGE: &str = "docs/tickets.md";

/// Returns the block of the guide that starts with this text, for the Site `acme`.
fn guide(start: &str) -> String {
    block(PAGE, start).text.replace("site-4711", "site-acme")
}

/// Runs a script as the user with this kubeconfig, checks its exit code, and returns its output.
#[track_caller]
fn shell(stage: &Stage, kubeconfig: &Path, script: &str, code: i32) -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_kubectl-reprieve")).parent().unwrap();
    let kubectl = stage.sandbox.kubectl();
    let helm = stage.sandbox.helm().unwrap();
    let helm = Path::new(helm.get_program());
    let path = [programs, kubectl.parent().unwrap(), helm.parent().unwrap()];
    let path = path.map(|it| it.display().to_string()).join(":");

    let mut bash = Command::new("bash");
    bash.args(["-eo", "pipefail", "-c", script]).current_dir(stage.sandbox.dir());
    bash.env("KUBECONFIG", kubeconfig).env("PATH", format!("{path}:/usr/bin:/bin"));
    let output = bash.env("HOME", stage.sandbox.dir()).output().unwrap();

    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{script}\n{text}");
    crate::support::checks::after_command(stage.sandbox.dir());
    eprintln!("$ {script}\n{text}");
    text
}

#[track_caller]
fn expect_all(text: &str, fragments: &[&str]) {
    for fragment in fragments {
        assert!(text.contains(fragment), "expected {fragment:?} in: {text}");
    }
}
