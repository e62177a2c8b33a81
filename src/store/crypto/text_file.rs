//! Reads key files leniently. They can have a byte-order mark, use UTF-16, or be indented as in
//! YAML.

use std::path::Path;

use crate::kinds::format::text_of;

/// Reads a text file and trims each line. Keys are ASCII, so other encodings in the surrounding
/// text are harmless.
pub fn read(file: &Path) -> std::io::Result<String> {
    Ok(cleaned(&std::fs::read(file)?))
}

/// Like [`read`], for the content of a file.
pub fn cleaned(bytes: &[u8]) -> String {
    let text = text_of(bytes);
    let is_space = |c: char| c.is_whitespace() || ['\u{feff}', '\u{200b}'].contains(&c);
    let lines = text.split(['\n', '\r']).map(|line| line.trim_matches(is_space));
    lines.filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use crate::store::fixtures::key_file;
    use crate::store::{Encryption, Keys};

    /// Returns the text in the encodings and layouts that editors produce.
    fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
        let utf16 = |mark: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("{mark}{text}").encode_utf16().flat_map(bytes).collect()
        };
        let lines = |begin: &str, end: &str| -> Vec<u8> {
            let lines = text.lines().map(|line| format!("{begin}{line}{end}"));
            lines.collect::<String>().into_bytes()
        };
        vec![
            ("clean", text.into()),
            ("mark", format!("\u{feff}{text}").into()),
            ("utf16", utf16("\u{feff}", u16::to_le_bytes)),
            ("utf16 big-endian", utf16("\u{feff}", u16::to_be_bytes)),
            ("utf16 without a BOM", utf16("", u16::to_le_bytes)),
            ("Windows line endings", lines("", "\r\n")),
            ("classic Mac line endings", lines("", "\r")),
            ("indented as in YAML", lines("    ", "\n")),
            ("trailing whitespace", lines("", " \t\u{a0}\n")),
            ("a title in a code page", [b"Schl\xfcssel\n", text.as_bytes()].concat()),
        ]
    }

    #[test]
    fn reads_keys_in_any_common_encoding() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("key");
        let text = |name: &str| std::fs::read_to_string(key_file(name)).unwrap();
        for (variant, bytes) in saved(&text("test-signing-key.pem")) {
            std::fs::write(&file, bytes).unwrap();
            let mut keys = Keys::default();
            keys.sign_with(&file).unwrap_or_else(|error| panic!("{variant}: {error}"));
        }
        for (variant, bytes) in saved(&text("test-signing-public.pem")) {
            std::fs::write(&file, bytes).unwrap();
            let mut keys = Keys::default();
            keys.trust(&file).unwrap_or_else(|error| panic!("{variant}: {error}"));
            assert_eq!(keys.trusted(), 1, "{variant}");
        }
        for (variant, bytes) in saved(&text("test-age-identity.txt")) {
            // An age identity file can contain only comments and keys.
            if variant != "a title in a code page" {
                std::fs::write(&file, bytes).unwrap();
                let read = Encryption::default().load_identities(&file);
                read.unwrap_or_else(|error| panic!("{variant}: {error}"));
            }
        }
    }
}
