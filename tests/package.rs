//! Tests the content of `cargo package`, and that a binary installed from the package or the
//! repository works without a checkout.
#![cfg(feature = "sandbox")]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::read::GzDecoder;

#[path = "tools/mod.rs"]
mod tools;

use flate2::write::GzEncoder;
use tools::{cargo, run_checked};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Files that Cargo adds to the package.
const ADDED_BY_CARGO: [&str; 3] = [".cargo_vcs_info.json", "Cargo.toml.orig", "Cargo.lock"];
/// Maximum compressed size in bytes. Registries accept 10 MB.
const MAX_SIZE: usize = 2_500_000;

/// Returns the files that a source file includes at compile time, except in tests.
fn included_files(source: &Path) -> Vec<PathBuf> {
    let text = fs::read_to_string(source).expect("a readable source file");
    let code = text.split("#[cfg(test)]").next().unwrap_or_default();
    let parts =
        ["include_str!(\"", "include_bytes!(\""].into_iter().flat_map(|m| code.split(m).skip(1));
    let names = parts.filter_map(|rest| rest.split('"').next());
    let dir = source.parent().expect("a parent directory");
    names.map(|name| dir.join(name).canonicalize().expect(name)).collect()
}

#[test]
fn package_contains_exactly_the_required_files() {
    let list = run_checked(cargo(Path::new(ROOT)).args(["package", "--list", "--allow-dirty"]));
    let listed: BTreeSet<&str> =
        list.lines().filter(|name| !ADDED_BY_CARGO.contains(name)).collect();
    let root = Path::new(ROOT).canonicalize().expect("the project root exists");
    let mut needed = BTreeSet::from(["Cargo.toml", "LICENSE", "README.md"].map(str::to_owned));
    let sources = listed.iter().filter(|name| name.ends_with(".rs"));
    for source in sources {
        needed.insert((*source).to_owned());
        let files = included_files(&root.join(source));
        let relative =
            |file: &PathBuf| file.strip_prefix(&root).expect("a project file").to_owned();
        needed.extend(
            files.iter().map(relative).map(|file| file.to_str().expect("a UTF-8 path").to_owned()),
        );
    }
    let needed: BTreeSet<&str> = needed.iter().map(String::as_str).collect();
    assert!(listed.len() > 200, "{}", listed.len());
    assert_eq!(
        listed.difference(&needed).collect::<Vec<_>>(),
        [&""; 0],
        "unnecessary files in the package"
    );
    assert_eq!(
        needed.difference(&listed).collect::<Vec<_>>(),
        [&""; 0],
        "files missing from the package"
    );
    let mut packed = GzEncoder::new(vec![], flate2::Compression::default());
    for name in &listed {
        std::io::copy(&mut File::open(root.join(name)).expect(name), &mut packed).expect(name);
    }
    let size = packed.finish().expect("it compresses").len();
    assert!(size < MAX_SIZE, "{size}");
}

/// Installs from `source` into `to` and returns the binary's path. Reuses the target directory to
/// avoid recompiling.
fn install(to: &Path, source: &[&str]) -> PathBuf {
    let target =
        Path::new(env!("CARGO_BIN_EXE_reprieve")).ancestors().nth(2).expect("a target directory");
    run_checked(
        cargo(to)
            .args(["install", "--debug", "--locked", "--root", "."])
            .args(source)
            .env("CARGO_TARGET_DIR", target),
    );
    to.join("bin/reprieve")
}

/// Exercises an installed binary whose sources have been deleted.
fn expect_working_binary(binary: &Path) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let bin = binary.parent().expect("a parent directory").display();
    let path = format!("{bin}:{}", std::env::var("PATH").unwrap_or_default());
    let run = |args: &str| {
        let mut command = Command::new("reprieve");
        command.args(args.split(' ')).current_dir(dir.path()).env("PATH", &path);
        // An installed binary does not run under Cargo.
        run_checked(command.env_remove("CARGO_PKG_NAME"))
    };
    let manifests = run("manifests --store-url s3://backups/reprieve");
    assert!(manifests.contains("kind: Deployment") && manifests.contains("s3://backups/reprieve"));

    let name = format!("installed-{}", std::process::id());
    let up = run(&format!("sandbox up --name {name}"));
    let down = format!("reprieve sandbox down --name {name}");
    let operator = up.split_whitespace().find(|word| word.starts_with("http://"));
    let ready = run(&format!("probe {}/readyz", operator.expect("the operator's URL")));
    run(down.trim_start_matches("reprieve "));
    assert_eq!(ready, "ok\n");
    assert!(up.contains(&down) && !up.contains("cargo"), "{up}");

    let demo = run("demo --quick");
    assert!(demo.contains("checks passed"), "{demo}");
    assert!(!demo.contains("cargo"), "{demo}");
}

#[test]
#[ignore = "cargo test-all packaging"]
fn works_when_installed_from_the_package() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let packed = dir.path().join("packed");
    let mut package = cargo(Path::new(ROOT));
    package.args(["package", "--no-verify", "--allow-dirty"]).env("CARGO_TARGET_DIR", &packed);
    run_checked(&mut package);
    let name = concat!("reprieve-", env!("CARGO_PKG_VERSION"));
    let file =
        File::open(packed.join(format!("package/{name}.crate"))).expect("the package exists");
    tar::Archive::new(GzDecoder::new(file)).unpack(&packed).expect("the package unpacks");
    let source = packed.join(name);
    let binary = install(dir.path(), &["--path", source.to_str().expect("a UTF-8 path")]);
    fs::remove_dir_all(packed).expect("the sources are removed");
    expect_working_binary(&binary);
}

#[test]
#[ignore = "cargo test-all packaging"]
fn works_when_installed_from_the_repository() {
    if tools::prerequisites::require("a Git checkout", fs::metadata(Path::new(ROOT).join(".git")))
        .is_none()
    {
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    // Use a unique name, so that Cargo's cached copies can be found and removed.
    let name = format!("reprieve-{}", std::process::id());
    let repository = dir.path().join(&name);
    run_checked(Command::new("git").args(["clone", "--quiet", ROOT]).arg(&repository));
    let binary = install(dir.path(), &["--git", &format!("file://{}", repository.display())]);
    fs::remove_dir_all(repository).expect("the clone is removed");
    let home = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::home_dir().map(|home| home.join(".cargo")));
    for copies in ["git/db", "git/checkouts"] {
        let copies = home.as_ref().expect("Cargo's home directory").join(copies);
        for copy in
            fs::read_dir(copies).expect("Cargo's Git cache").map(|copy| copy.expect("an entry"))
        {
            if copy.file_name().to_string_lossy().starts_with(&format!("{name}-")) {
                fs::remove_dir_all(copy.path()).expect("the cached copy is removed");
            }
        }
    }
    expect_working_binary(&binary);
}
