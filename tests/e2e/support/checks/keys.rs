//! The keys with which the operator reads its store, and the rules of `docs/reference/store.md` for them.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use age::x25519::Identity;
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde_json::Value;

use super::text;

/// The length of an Ed25519 public key, which is the end of its DER encoding.
const PUBLIC_KEY_BYTES: usize = 32;

/// The default has no identity and accepts any signature, like an operator without key flags.
#[derive(Clone, Default, PartialEq)]
pub struct Keys {
    identities: Vec<String>,
    trusted: Vec<Vec<u8>>,
    allow_unsigned: bool,
}

impl Keys {
    /// Loads the files of the operator's key flags.
    pub fn load(
        identities: &[PathBuf],
        signing: Option<&PathBuf>,
        trusted: &[PathBuf],
        allow_unsigned: bool,
    ) -> Result<Self, String> {
        let mut keys = Self { allow_unsigned, ..Self::default() };
        for file in identities {
            let content = read(file)?;
            let lines = content.lines().filter(|line| line.starts_with("AGE-SECRET-KEY-"));
            keys.identities.extend(lines.map(str::to_owned));
        }
        if let Some(file) = signing {
            for der in pem_blocks(file)? {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der);
                let pair = pair.map_err(|error| format!("{}: {error}", file.display()))?;
                keys.trusted.push(pair.public_key().as_ref().to_vec());
            }
        }
        for file in trusted {
            for der in pem_blocks(file)? {
                keys.trusted.push(der[der.len().saturating_sub(PUBLIC_KEY_BYTES)..].to_vec());
            }
        }
        Ok(keys)
    }

    /// The same identities, with any signature accepted.
    pub fn without_signatures(self) -> Self {
        Self { identities: self.identities, ..Self::default() }
    }

    /// Decrypts a file of the store. An unencrypted file is returned unchanged.
    pub fn decrypt(&self, bytes: Vec<u8>) -> Result<Vec<u8>, String> {
        if !bytes.starts_with(b"{\"encrypted\":") {
            return Ok(bytes);
        }
        let line_end = bytes.iter().position(|byte| *byte == b'\n').ok_or("it is truncated")?;
        let identities: Vec<Identity> =
            self.identities.iter().filter_map(|line| line.parse().ok()).collect();
        let decryptor = age::Decryptor::new_buffered(&bytes[line_end + 1..]);
        let identities = identities.iter().map(|identity| identity as &dyn age::Identity);
        let reader = decryptor.and_then(|decryptor| decryptor.decrypt(identities));
        let mut reader = reader.map_err(|error| format!("it cannot be decrypted: {error}"))?;
        let mut plain = vec![];
        reader.read_to_end(&mut plain).map_err(|e| format!("it cannot be decrypted: {e}"))?;
        Ok(plain)
    }

    /// Checks a `{key, value}` signature, which is null for an unsigned file.
    pub fn verify(&self, statement: &str, signature: &Value) -> Result<(), String> {
        let signer = text(&signature["key"]);
        let is_signer = |key: &&Vec<u8>| signer.strip_prefix("ed25519:") == Some(hex(key).as_str());
        let Some(key) = self.trusted.iter().find(is_signer) else {
            if self.allow_unsigned || self.trusted.is_empty() {
                return Ok(());
            }
            return Err(format!("it is not signed by a trusted key (signer: {signer:?})"));
        };
        let digits = text(&signature["value"]);
        let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
        let value: Vec<u8> = (0..digits.len()).step_by(2).map_while(byte).collect();
        let verified = UnparsedPublicKey::new(&ED25519, key).verify(statement.as_bytes(), &value);
        verified.map_err(|_| format!("its signature by {signer} is invalid"))
    }
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

fn pem_blocks(file: &Path) -> Result<Vec<Vec<u8>>, String> {
    let blocks = pem::parse_many(read(file)?);
    let blocks = blocks.map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(blocks.into_iter().map(pem::Pem::into_contents).collect())
}
