//! Writes the node's container images from local files, because the node cannot pull any.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use super::options::ProgramImage;
use crate::cli::image::root::{append, certificates};
use crate::cluster::objects::digest::digest_of;
use crate::sandbox::binaries::restic;
use crate::sandbox::process::output;

const BUSYBOX: &str = "debian/bin/busybox";

/// Writes the image that holds the namespaces of a Pod, and `busybox:sandbox`, which runs as root.
pub fn busybox(parts: &Path) -> Result<()> {
    let pause = json!({ "Entrypoint": ["/bin/sleep", "inf"], "User": "65535" });
    for (name, config) in [("pause", pause), ("busybox", json!({}))] {
        let mut layer = Layer::new();
        layer.add_busybox(parts)?;
        layer.write(&format!("{name}:sandbox"), &config, &parts.join(format!("{name}.tar")))?;
    }
    Ok(())
}

/// Writes `postgres:sandbox`: PostgreSQL, its clients and BusyBox.
pub fn postgres(parts: &Path) -> Result<()> {
    let (mut layer, prefix) = (Layer::new(), parts.join("conda"));
    layer.add_busybox(parts)?;
    layer.add_special("tmp", EntryType::Directory, 0o1777, None)?;
    append(&mut layer.tar, "etc/passwd", 0o644, b"postgres:x:999:999::/tmp:/bin/sh\n")?;
    for record in fs::read_dir(prefix.join("conda-meta"))? {
        let record: Value = serde_json::from_slice(&fs::read(record?.path())?).unwrap_or_default();
        if !matches!(record["name"].as_str(), Some("postgresql" | "libpq" | "tzdata")) {
            continue;
        }
        let files = record["files"].as_array().into_iter().flatten().filter_map(Value::as_str);
        // The files keep their paths, which are compiled into the programs.
        for file in files.filter(|file| !file.starts_with("include/") && !file.ends_with(".a")) {
            layer.add_in_place(&prefix.join(file))?;
        }
    }
    for program in ["postgres", "initdb", "psql", "pg_dump"] {
        layer.add_libraries(&prefix.join("bin").join(program))?;
    }
    let config = json!({ "Env": [format!("PATH={}/bin:/bin", prefix.display())], "User": "999" });
    layer.write("postgres:sandbox", &config, &parts.join("postgres.tar"))
}

/// Writes `reprieve:sandbox` from any build of the operator, including a dynamically linked one.
pub fn operator(reprieve: &Path, to: &Path) -> Result<()> {
    let mut layer = Layer::new();
    layer.add(reprieve, Path::new("reprieve"))?;
    layer.add_libraries(reprieve)?;
    layer.add(&restic()?, Path::new("restic"))?;
    append(&mut layer.tar, "etc/ssl/certs/ca-certificates.crt", 0o644, certificates().as_bytes())?;
    let config = json!({ "Entrypoint": ["/reprieve"], "Cmd": ["run"], "User": "65532" });
    layer.write("reprieve:sandbox", &config, to)
}

/// Writes the image of a program into a directory.
pub fn program(image: &ProgramImage, dir: &Path) -> Result<()> {
    let (first, others) = image.paths.split_first().context("the program has no path")?;
    let mut layer = Layer::new();
    layer.add(&image.program, Path::new(first))?;
    layer.add_libraries(&image.program)?;
    for path in others {
        layer.add_special(path, EntryType::Link, 0o755, Some(first))?;
    }

    let config = json!({ "Entrypoint": [format!("/{first}")], "User": "65532", "WorkingDir": "/" });
    let name = &image.name;
    layer.write(&format!("{name}:sandbox"), &config, &dir.join(format!("{name}.tar")))
}

/// Writes the image of a whole file system into a directory.
pub fn root(name: &str, root: &Path, dir: &Path) -> Result<()> {
    let mut layer = Layer::new();
    layer.tar.follow_symlinks(false);
    let added = layer.tar.append_dir_all("", root);
    added.with_context(|| format!("cannot add {} to an image", root.display()))?;

    layer.write(
        &format!("{name}:sandbox"),
        &json!({ "User": "999" }),
        &dir.join(format!("{name}.tar")),
    )
}

struct Layer {
    tar: Builder<Vec<u8>>,
    added: BTreeSet<PathBuf>,
}

impl Layer {
    fn new() -> Self {
        Self { tar: Builder::new(vec![]), added: BTreeSet::new() }
    }

    fn add(&mut self, file: &Path, name: &Path) -> Result<()> {
        if !self.added.insert(name.to_owned()) {
            return Ok(());
        }
        let added = fs::read(file).and_then(|bytes| {
            let mut header = Header::new_gnu();
            header.set_mode(0o755);
            header.set_size(bytes.len() as u64);
            self.tar.append_data(&mut header, name, bytes.as_slice())
        });
        added.with_context(|| format!("cannot add {} to an image", file.display()))
    }

    fn add_in_place(&mut self, file: &Path) -> Result<()> {
        self.add(file, file.strip_prefix("/")?)
    }

    /// Adds the shared libraries of a program. A static program has none.
    fn add_libraries(&mut self, program: &Path) -> Result<()> {
        let listed = output(Command::new("ldd").arg(program)).unwrap_or_default();
        for line in listed.lines() {
            let path = line.split_once(" => ").map_or(line, |(_, path)| path).trim();
            let path = Path::new(path.rsplit_once(" (").map_or(path, |(path, _)| path));
            let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { continue };
            if path.is_absolute() {
                // A tar archive cannot contain `..`. Other paths must keep their symbolic links.
                let has_parent_step = dir.components().any(|step| step.as_os_str() == "..");
                let dir = if has_parent_step { dir.canonicalize()? } else { dir.to_owned() };
                self.add_in_place(&dir.join(name))?;
            }
        }
        // The loader finds a library outside its own directories, such as that of a newer GCC, only through its cache.
        self.add_in_place(Path::new("/etc/ld.so.cache"))
    }

    fn add_busybox(&mut self, parts: &Path) -> Result<()> {
        let busybox = parts.join(BUSYBOX);
        self.add(&busybox, Path::new("bin/busybox"))?;
        let applets = output(Command::new(&busybox).arg("--list"))?;
        for applet in applets.lines().filter(|applet| *applet != "busybox") {
            self.add_special(&format!("bin/{applet}"), EntryType::Symlink, 0o777, Some("busybox"))?;
        }
        Ok(())
    }

    fn add_special(
        &mut self,
        name: &str,
        kind: EntryType,
        mode: u32,
        target: Option<&str>,
    ) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(0);
        match target {
            Some(target) => self.tar.append_link(&mut header, name, target),
            None => self.tar.append_data(&mut header, name, io::empty()),
        }
    }

    /// Writes an uncompressed image in the format of `docker save`.
    fn write(self, name: &str, config: &Value, to: &Path) -> Result<()> {
        let layer = self.tar.into_inner()?;
        let config = json!({
            "architecture": "amd64", "os": "linux", "config": config,
            "rootfs": { "type": "layers", "diff_ids": [digest_of(&layer)] },
        });
        let manifest =
            json!([{ "Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"] }]);
        let written = File::create(to).and_then(|file| {
            let mut image = Builder::new(file);
            append(&mut image, "manifest.json", 0o644, manifest.to_string().as_bytes())?;
            append(&mut image, "config.json", 0o644, config.to_string().as_bytes())?;
            append(&mut image, "layer.tar", 0o644, &layer)?;
            image.finish()
        });
        written.with_context(|| format!("cannot write {}", to.display()))
    }
}
