//! Writes an OCI image layout as a tar archive that `docker load` also accepts.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde_json::{Value, json};

use super::root::{append, append_directory};
use crate::cluster::objects::digest::digest_of;

pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// The files of the layout, by path.
#[derive(Debug, Default)]
pub struct Layout(BTreeMap<String, Vec<u8>>);

/// Returns the path of a descriptor's blob.
fn file(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}

impl Layout {
    /// Adds a blob and returns its descriptor.
    pub fn add(&mut self, media_type: &str, bytes: Vec<u8>) -> Value {
        let descriptor =
            json!({ "mediaType": media_type, "digest": digest_of(&bytes), "size": bytes.len() });
        self.0.insert(file(&descriptor), bytes);
        descriptor
    }

    pub fn add_json(&mut self, media_type: &str, value: &Value) -> Value {
        self.add(media_type, value.to_string().into_bytes())
    }

    /// Writes the archive. `images` are the runnable ones among `manifests`.
    pub fn finish(
        mut self,
        manifests: Vec<Value>,
        images: &[Value],
        name: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests });
        let mut index = self.add_json(INDEX, &index);
        // containerd reads the first annotation. Other tools read the second.
        index["annotations"] = json!({
            "io.containerd.image.name": format!("docker.io/library/{name}"),
            "org.opencontainers.image.ref.name": name.rsplit(':').next(),
        });
        let top = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [index] });
        let mut write = |name: &str, value: Value| {
            self.0.insert(name.to_owned(), value.to_string().into_bytes());
        };
        write("index.json", top);
        write("oci-layout", json!({ "imageLayoutVersion": "1.0.0" }));
        // Docker's classic image store needs manifest.json and supports only one architecture.
        if let [image] = images {
            let manifest: Value = serde_json::from_slice(&self.0[&file(image)])?;
            let docker = json!([{
                "Config": file(&manifest["config"]),
                "RepoTags": [name],
                "Layers": [file(&manifest["layers"][0])],
            }]);
            self.0.insert("manifest.json".to_owned(), docker.to_string().into_bytes());
        }

        let mut archive = tar::Builder::new(out);
        // skopeo tries to give a directory without an entry to root, which fails for other users.
        append_directory(&mut archive, "blobs/")?;
        append_directory(&mut archive, "blobs/sha256/")?;
        for (name, bytes) in &self.0 {
            append(&mut archive, name, 0o644, bytes)?;
        }
        archive.into_inner()?.flush()
    }
}
