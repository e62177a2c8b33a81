//! Reads an image archive as registries and container runtimes do, by following digests from the
//! index.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::process::{Command, Output};

use flate2::read::GzDecoder;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tar::Archive;

pub struct Image {
    /// The files in the archive, by path.
    files: BTreeMap<String, Vec<u8>>,
    /// The files that have been referenced so far.
    referenced: RefCell<BTreeSet<String>>,
}

/// A file in the image.
pub struct File {
    pub path: String,
    pub mode: u32,
    pub bytes: Vec<u8>,
}

fn entries(archive: &[u8]) -> Vec<File> {
    let file = |entry: std::io::Result<tar::Entry<'_, &[u8]>>| {
        let mut entry = entry.expect("a tar entry");
        let header = entry.header();
        assert_eq!(
            (header.uid().unwrap(), header.gid().unwrap()),
            (0, 0),
            "root must own every file"
        );
        let path = entry.path().expect("a path").to_str().expect("a UTF-8 path").to_owned();
        let mode = header.mode().unwrap();
        let mut bytes = vec![];
        entry.read_to_end(&mut bytes).expect("readable content");
        File { path, mode, bytes }
    };
    Archive::new(archive).entries().expect("a tar archive").map(file).collect()
}

impl Image {
    /// # Panics
    /// If a file is missing, corrupt or unreferenced.
    pub fn read(archive: &[u8]) -> Self {
        let mut files = entries(archive);
        // skopeo tries to give a directory without an entry to root, which fails for other users.
        let directories: Vec<String> = files.drain(..2).map(|file| file.path).collect();
        assert_eq!(directories, ["blobs/", "blobs/sha256/"]);
        let files = files.into_iter().map(|file| (file.path, file.bytes)).collect();
        let image = Self { files, referenced: RefCell::default() };
        assert_eq!(image.json("oci-layout")["imageLayoutVersion"], "1.0.0");
        for manifest in image.manifests() {
            let manifest: Value = image.blob_json(&manifest);
            image.blob(&manifest["config"]);
            for layer in manifest["layers"].as_array().unwrap() {
                image.blob(layer);
            }
        }
        let seen: Vec<String> = image.referenced.borrow().iter().cloned().collect();
        let mut all: Vec<String> = image.files.keys().cloned().collect();
        all.retain(|name| name != "manifest.json");
        assert_eq!(seen, all, "every file must be referenced");
        image
    }

    pub fn json(&self, file: &str) -> Value {
        self.referenced.borrow_mut().insert(file.to_owned());
        serde_json::from_slice(&self.files[file]).expect("JSON")
    }

    /// Returns the blob of a descriptor after checking its digest and size.
    fn blob(&self, descriptor: &Value) -> &[u8] {
        let digest = descriptor["digest"].as_str().expect("a digest");
        let name = format!("blobs/{}", digest.replace(':', "/"));
        let bytes = self.files.get(&name).unwrap_or_else(|| panic!("{name} is missing"));
        assert_eq!(digest, sha256(bytes));
        assert_eq!(descriptor["size"], bytes.len());
        self.referenced.borrow_mut().insert(name);
        bytes
    }

    fn blob_json(&self, descriptor: &Value) -> Value {
        serde_json::from_slice(self.blob(descriptor)).expect("JSON")
    }

    /// Returns the descriptor of the archive's only image index.
    pub fn index(&self) -> Value {
        let top = self.json("index.json");
        let [index] = &top["manifests"].as_array().unwrap()[..] else {
            panic!("expected one index: {top}")
        };
        index.clone()
    }

    fn manifests(&self) -> Vec<Value> {
        self.blob_json(&self.index())["manifests"].as_array().unwrap().clone()
    }

    pub fn architectures(&self) -> Vec<String> {
        let images =
            self.manifests().into_iter().filter(|entry| entry["platform"]["os"] == "linux");
        images.map(|entry| entry["platform"]["architecture"].as_str().unwrap().to_owned()).collect()
    }

    /// Returns the index entry for an architecture.
    pub fn descriptor(&self, architecture: &str) -> Value {
        let matches = |entry: &Value| entry["platform"]["architecture"] == architecture;
        let all: Vec<Value> = self.manifests().into_iter().filter(matches).collect();
        let [entry] = &all[..] else { panic!("{architecture}: {all:?}") };
        entry.clone()
    }

    pub fn manifest(&self, architecture: &str) -> Value {
        self.blob_json(&self.descriptor(architecture))
    }

    pub fn config(&self, architecture: &str) -> Value {
        self.blob_json(&self.manifest(architecture)["config"])
    }

    /// Returns the image's only layer as a tar archive.
    fn layer(&self, architecture: &str) -> Vec<u8> {
        let manifest = self.manifest(architecture);
        assert_eq!(manifest["layers"].as_array().unwrap().len(), 1);
        let mut files = vec![];
        let mut packed = GzDecoder::new(self.blob(&manifest["layers"][0]));
        packed.read_to_end(&mut files).expect("a gzip stream");
        let config = self.config(architecture);
        assert_eq!(config["rootfs"]["diff_ids"], serde_json::json!([sha256(&files)]));
        files
    }

    pub fn files(&self, architecture: &str) -> Vec<File> {
        entries(&self.layer(architecture))
    }

    /// Returns the SBOM whose subject is the image for this architecture.
    pub fn sbom(&self, architecture: &str) -> Value {
        let image = self.descriptor(architecture);
        let all = self.manifests().into_iter().filter(|entry| !entry["artifactType"].is_null());
        let mut all = all.map(|entry| (entry["artifactType"].clone(), self.blob_json(&entry)));
        let (kind, manifest) =
            all.find(|(_, entry)| entry["subject"]["digest"] == image["digest"]).expect("an SBOM");
        assert_eq!(manifest["subject"]["size"], image["size"]);
        assert_eq!(kind, "application/vnd.cyclonedx+json");
        assert_eq!(
            (&manifest["artifactType"], &manifest["layers"][0]["mediaType"]),
            (&kind, &kind)
        );
        self.blob_json(&manifest["layers"][0])
    }

    /// Unpacks the image into a directory in which its binary can run. Logs a message and returns
    /// `None` if chroot is not permitted.
    pub fn unpack(&self, architecture: &str) -> Option<Root> {
        let user = self.config(architecture)["config"]["User"].as_str().unwrap().to_owned();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let layer = self.layer(architecture);
        let mut files = Archive::new(&layer[..]);
        files.set_preserve_permissions(true);
        files.unpack(dir.path()).expect("the layer unpacks");
        // Let the image's user traverse the root directory.
        Command::new("chmod").arg("755").arg(dir.path()).status().expect("chmod runs");
        let root = Root { dir, user };
        crate::tools::prerequisites::root().map(|()| root)
    }
}

pub struct Root {
    pub dir: tempfile::TempDir,
    user: String,
}

impl Root {
    pub fn chroot(&self) -> Command {
        let id = Command::new("id").arg("-u").output().expect("id runs");
        let mut command = Command::new("chroot");
        if id.stdout == b"0\n" {
            command.args([&format!("--userspec={}", self.user), "--groups="]);
        } else {
            // Become root in a user namespace. The image's user does not exist there.
            command = Command::new("unshare");
            command.args(["--user", "--map-root-user", "chroot"]);
        }
        command.arg(self.dir.path());
        command
    }

    /// Runs the image's binary as the image's user, with the image as its root.
    pub fn run(&self, args: &[&str]) -> Output {
        self.chroot().arg("/reprieve").args(args).output().expect("chroot runs")
    }
}

fn sha256(bytes: &[u8]) -> String {
    let hex: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}
