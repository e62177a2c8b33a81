//! Builds a small static binary to package, with a dependency list like the one that `cargo
//! auditable` embeds.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use serde_json::{Value, json};

/// This machine's architecture, by its OCI name.
pub const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

const MAIN: &str = r#"
fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let written = ["/x", "/etc/x", "/etc/ssl/certs/x", "/reprieve"].map(|p| std::fs::write(p, "x"));
    println!("{args:?} can write: {}", written.iter().any(Result::is_ok));
}
"#;
const LIST: &str = r#"
#[used]
#[link_section = ".dep-v0"]
static LIST: [u8; include_bytes!("list").len()] = *include_bytes!("list");
"#;

pub struct SmallBinary {
    dir: tempfile::TempDir,
    pub program: PathBuf,
}

impl SmallBinary {
    pub fn build() -> Self {
        crate::tools::prerequisites::expect_part("a static C library");
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut small = Self { dir, program: PathBuf::new() };
        let list = json!([
            { "name": "cc", "version": "1.2.0", "source": "registry", "kind": "build" },
            {
                "name": "reprieve", "version": env!("CARGO_PKG_VERSION"), "source": "local",
                "dependencies": [2], "root": true,
            },
            {
                "name": "zstd-sys", "version": "2.0.16+zstd.1.5.7", "source": "registry",
                "dependencies": [0],
            },
        ]);
        small.program = small.with_list("reprieve", &list);
        small
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Builds the binary with this dependency list.
    pub fn with_list(&self, name: &str, packages: &Value) -> PathBuf {
        let mut list = ZlibEncoder::new(vec![], Compression::default());
        list.write_all(json!({ "packages": packages }).to_string().as_bytes()).expect("packed");
        fs::write(self.dir().join("list"), list.finish().expect("packed")).expect("written");
        self.compile(name, &format!("{MAIN}{LIST}"))
    }

    pub fn without_list(&self) -> PathBuf {
        self.compile("plain", MAIN)
    }

    fn compile(&self, name: &str, source: &str) -> PathBuf {
        let main = self.dir().join(format!("{name}.rs"));
        fs::write(&main, source).expect("written");
        let program = self.dir().join(name);
        let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
        let output = Command::new(rustc)
            .args(["--edition=2021", "-Ctarget-feature=+crt-static", "-Cstrip=symbols", "-o"])
            .args([&program, &main])
            .output()
            .expect("rustc runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        program
    }

    /// Copies the binary and changes its ELF header to the other architecture. The copy is never
    /// run.
    pub fn for_another_architecture(&self) -> PathBuf {
        // The position of `e_machine` in the ELF header.
        const MACHINE: std::ops::Range<usize> = 18..20;
        let (amd64, arm64) = (62_u16.to_le_bytes(), 183_u16.to_le_bytes());
        let mut bytes = fs::read(&self.program).expect("the binary exists");
        let other = if bytes[MACHINE] == amd64 { arm64 } else { amd64 };
        bytes[MACHINE].copy_from_slice(&other);
        let path = self.dir().join("other");
        fs::write(&path, bytes).expect("written");
        path
    }
}
