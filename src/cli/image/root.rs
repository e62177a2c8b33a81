//! Builds the image's root file system: the binary, restic and the CA certificates.

use std::io::{self, Write};

use flate2::{Compression, GzBuilder};
use pem::{EncodeConfig, LineEnding, Pem};
use tar::{Builder, EntryType, Header};
use webpki_root_certs::TLS_SERVER_ROOT_CERTS;

use super::restic::Restic;

pub const PROGRAM: &str = "reprieve";
/// Under this name, the binary acts as the kubectl plugin.
pub const PLUGIN: &str = "kubectl-reprieve";
/// The standard path of the CA bundle on Linux.
const CERTIFICATES: &str = "etc/ssl/certs/ca-certificates.crt";

/// Builds the layer. Files belong to root and have no timestamps, so the result is reproducible.
pub fn archive(program: &[u8], restic: Option<&Restic>) -> io::Result<Vec<u8>> {
    let mut files = Builder::new(vec![]);
    for (at, _) in CERTIFICATES.match_indices('/') {
        append_directory(&mut files, &CERTIFICATES[..=at])?;
    }
    append(&mut files, CERTIFICATES, 0o644, certificates().as_bytes())?;
    append(&mut files, PROGRAM, 0o755, program)?;
    let mut link = header(0o755, 0);
    link.set_entry_type(EntryType::Link);
    files.append_link(&mut link, PLUGIN, PROGRAM)?;
    if let Some(Restic { program, license }) = restic {
        append(&mut files, "restic", 0o755, program)?;
        append(&mut files, "restic.LICENSE", 0o644, license)?;
    }
    files.into_inner()
}

pub fn append(
    archive: &mut Builder<impl Write>,
    name: &str,
    mode: u32,
    bytes: &[u8],
) -> io::Result<()> {
    archive.append_data(&mut header(mode, bytes.len() as u64), name, bytes)
}

pub fn append_directory(archive: &mut Builder<impl Write>, name: &str) -> io::Result<()> {
    let mut header = header(0o755, 0);
    header.set_entry_type(EntryType::Directory);
    archive.append_data(&mut header, name, io::empty())
}

fn header(mode: u32, size: u64) -> Header {
    let mut header = Header::new_ustar();
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

pub fn compress(files: &[u8]) -> io::Result<Vec<u8>> {
    let mut packed = GzBuilder::new().write(vec![], Compression::default());
    packed.write_all(files)?;
    packed.finish()
}

/// Mozilla's root certificates. The build machine's bundle may lack some or contain private CAs.
pub fn certificates() -> String {
    let all = TLS_SERVER_ROOT_CERTS.iter().map(|der| Pem::new("CERTIFICATE", der.to_vec()));
    let lines = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_many_config(&all.collect::<Vec<_>>(), lines)
}
