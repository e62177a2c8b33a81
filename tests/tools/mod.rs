//! Downloads the external tools that tests need, or builds them from the pinned modules in `tools/`.
//! Each is kept in the user's cache directory, like the control plane.

#![allow(dead_code, reason = "each test uses only some of the helpers")]

pub mod prerequisites;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use reprieve::sandbox::binaries::{COMPILE_FLAGS, cache_folder};
use sha2::{Digest as _, Sha256};

/// Builds `package` from the Go module in `tools/<dir>` with these tags, unless that build is
/// cached. Returns the path of the binary, or the reason why it cannot be built.
pub fn go_program(dir: &str, package: &str, tags: &str) -> Result<PathBuf, String> {
    build(dir, &["go.mod", "go.sum"], package, tags)
}

/// Returns Helm, or reports that the test is skipped.
pub fn helm() -> Option<PathBuf> {
    prerequisites::require("Helm", conda_program("kubernetes-helm=4.2.0", "helm"))
}

/// Downloads `package`, which is `NAME=VERSION`, from conda-forge unless it is cached. Returns the
/// path of one of its programs, which must need no other package.
pub fn conda_program(package: &str, program: &str) -> Result<PathBuf, String> {
    let prefix = cached("conda", &[], package, "prefix", |_, partial| {
        let is_installed = |name: &&str| Command::new(name).arg("--version").output().is_ok();
        let conda = ["micromamba", "mamba", "conda"].into_iter().find(is_installed);
        let mut create = Command::new(conda.ok_or("install micromamba, mamba or conda")?);

        let _ = fs::remove_dir_all(partial);
        create.args(["create", "--yes", "--quiet", "--no-deps", "--override-channels"]);
        create.args(["--channel", "conda-forge", "--prefix"]).arg(partial).arg(package);
        run(create)
    })?;
    Ok(prefix.join("bin").join(program))
}

/// Builds `tools/<dir>/main.go`, with the same caching as [`go_program`].
pub fn own_go_program(dir: &str) -> Result<PathBuf, String> {
    let package = format!("reprieve.dev/tools/{dir}");
    build(dir, &["go.mod", "go.sum", "main.go"], &package, "")
}

/// Returns the source directory of a module that `tools/<dir>` pins, and downloads it if necessary.
pub fn go_source(dir: &str, module: &str) -> PathBuf {
    let mut go = Command::new("go");
    go.args(["mod", "download", "-json", module]).env("GOWORK", "off");
    go.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tools").join(dir));

    let found: serde_json::Value = run_checked(&mut go).parse().expect("Go prints JSON");
    found["Dir"].as_str().expect("the module has a directory").into()
}

fn build(dir: &str, pins: &[&str], package: &str, tags: &str) -> Result<PathBuf, String> {
    let name = package.rsplit('/').next().unwrap_or(package);
    cached(dir, pins, tags, name, |module, partial| {
        // The build must not starve the clusters of other tests.
        let mut go = Command::new("nice");
        go.args(["-n", "5", "go", "build"])
            .args(COMPILE_FLAGS)
            .args(["-ldflags", &ldflags(module), "-tags", tags, "-o"])
            .arg(partial)
            .arg(package)
            .current_dir(module)
            .env("GOGC", "400")
            .env("GOFLAGS", "-mod=readonly -buildvcs=false")
            .env("GOWORK", "off");
        run(go)
    })
}

/// Returns a Cargo command as a user would run it, without the variables that the test run sets.
pub fn cargo(dir: &Path) -> Command {
    // Prefer the Cargo that runs the tests. Otherwise rustup selects the project's toolchain.
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&*name);
        }
    }
    // `cargo test-all` sets this for the test runner, and it changes how crates are built.
    command.env_remove("RUSTC_BOOTSTRAP");
    command.current_dir(dir);
    command
}

/// Runs a command, asserts that it succeeded, and returns its standard output.
#[track_caller]
pub fn run_checked(command: &mut Command) -> String {
    let output = command.output().expect("start the command");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}

/// Linker flags that strip the binary and, for Kubernetes, set the version that it reports.
fn ldflags(module: &Path) -> String {
    let pins = fs::read_to_string(module.join("go.mod")).unwrap_or_default();
    let version = pins.lines().find_map(|line| line.trim().strip_prefix("k8s.io/kubernetes "));
    let version = version.and_then(|version| version.split(' ').next());
    let version_flag = |version| format!(" -X k8s.io/component-base/version.gitVersion={version}");
    format!("-s -w{}", version.map(version_flag).unwrap_or_default())
}

/// Installs the packages in `tools/<dir>/package-lock.json`, unless they are cached. Returns the
/// directory that contains `node_modules`, or the reason why they cannot be installed.
pub fn node_packages(dir: &str) -> Result<PathBuf, String> {
    let pins = ["package.json", "package-lock.json"];
    cached(dir, &pins, "", "packages", |module, partial| {
        // A process that was killed may have left a partial install.
        let _ = fs::remove_dir_all(partial);
        fs::create_dir(partial).map_err(|e| e.to_string())?;
        for file in pins {
            fs::copy(module.join(file), partial.join(file)).map_err(|e| e.to_string())?;
        }
        let mut node = Command::new("node");
        node.arg("--version");
        run(node)?;
        let mut npm = Command::new("npm");
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(partial);
        run(npm)
    })
}

/// Returns the root directory of an image, which `tools/<dir>/unpack.sh` fills unless it is cached.
/// `pins` are the other files that the script reads.
pub fn image_root(dir: &str, pins: &[&str]) -> Result<PathBuf, String> {
    cached(dir, &[&["unpack.sh", "../debian.sh"], pins].concat(), "", "root", |module, partial| {
        let _ = fs::remove_dir_all(partial);
        let mut unpack = Command::new("bash");
        unpack.arg(module.join("unpack.sh")).arg(partial);
        run(unpack)
    })
}

/// Returns the path of `name` in the user's cache directory, keyed by the `pins` files and
/// `extra_key`. On a cache miss, calls `create` with the module's directory and the output path.
fn cached(
    dir: &str,
    pins: &[&str],
    extra_key: &str,
    name: &str,
    create: impl FnOnce(&Path, &Path) -> Result<(), String>,
) -> Result<PathBuf, String> {
    prerequisites::expect_part(&format!("tools/{dir}"));
    let module = Path::new(env!("CARGO_MANIFEST_DIR")).join("tools").join(dir);
    let mut hash = Sha256::new();
    for file in pins {
        hash.update(fs::read(module.join(file)).map_err(|e| format!("{file}: {e}"))?);
    }
    hash.update(extra_key);
    let key: String = hash.finalize().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    let base = cache_folder().map_err(|error| format!("{error:#}"))?.join(dir);
    let path = base.join(key).join(name);
    if path.exists() {
        return Ok(path);
    }
    let dir = path.parent().expect("the path has a parent");
    fs::create_dir_all(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    // Prevent two tests from building the same tool concurrently.
    let lock = File::create(base.join("lock")).map_err(|e| e.to_string())?;
    lock.lock().map_err(|e| e.to_string())?;
    if path.exists() {
        return Ok(path);
    }
    let partial = dir.join("partial");
    create(&module, &partial)?;
    fs::rename(&partial, &path).map_err(|e| e.to_string())?;
    Ok(path)
}

fn run(mut command: Command) -> Result<(), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| format!("cannot run {program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(())
}

/// Copies a program into a directory of the test. Without its capabilities, root cannot enter a user's home,
/// where the programs are built.
pub fn outside_home(program: &Path, directory: &Path) -> PathBuf {
    let copy = directory.join(program.file_name().expect("a program has a name"));
    // A thread that forks during a copy would keep the file open for writing, so another process writes it.
    run_checked(Command::new("cp").arg(program).arg(&copy));
    copy
}
