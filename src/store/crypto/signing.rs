//! Ed25519 signatures for the files in the store.
//!
//! Digests show that an archive is intact, but anyone who can write to the store can compute them.
//! A signature shows who wrote it, because the signing key is kept outside the store.

use std::fmt;
use std::path::Path;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer};
use serde_json::{Value, json};

use super::text_file;
use crate::store::archive::format::Signature;
use crate::store::error::{Damage, StoreError};

/// The DER prefix before the 32 key bytes in a public key file (RFC 8410).
const SPKI: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// An Ed25519 public key, formatted as `ed25519:` followed by 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct PublicKey([u8; 32]);

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ed25519:{}", hex(&self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The signing key, the trusted keys and the handling of unsigned files.
#[derive(Default)]
pub struct Keys {
    signing: Option<Ed25519KeyPair>,
    trusted: Vec<PublicKey>,
    allow_unsigned: bool,
    /// Accepts a missing signature, but not a signature from an unknown key.
    accept_missing: bool,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("trusted", &self.trusted).finish_non_exhaustive()
    }
}

impl Keys {
    /// Loads and trusts the signing key from a PEM (PKCS #8) file, as written by `openssl genpkey
    /// -algorithm ed25519`.
    pub fn sign_with(&mut self, file: &Path) -> Result<(), StoreError> {
        let bad = |why: String| bad_key("--signing-key-file", file, why);
        let pem = text_file::read(file).map_err(|error| bad(error.to_string()))?;
        self.sign_with_pem(&pem).map_err(|why| bad(why.to_owned()))
    }

    /// Signs with, and trusts only, the key in the content of a PEM file.
    pub fn of_signing_key(content: &[u8]) -> Result<Self, &'static str> {
        let mut keys = Self::default();
        keys.sign_with_pem(&text_file::cleaned(content))?;
        Ok(keys)
    }

    fn sign_with_pem(&mut self, pem: &str) -> Result<(), &'static str> {
        let hint =
            "expected an Ed25519 private key; create one with: openssl genpkey -algorithm ed25519";
        let der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| hint)?;
        let pair =
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(der.secret_pkcs8_der()).map_err(|_| hint)?;
        self.signing = Some(pair);
        self.trusted.extend(self.public());
        Ok(())
    }

    /// Adds the public keys in this PEM file to the trusted keys.
    pub fn trust(&mut self, file: &Path) -> Result<(), StoreError> {
        let bad = |why: String| bad_key("--trusted-key-file", file, why);
        let pem = text_file::read(file).map_err(|error| bad(error.to_string()))?;
        let hint = "expected Ed25519 public keys; export one with: openssl pkey -in KEY -pubout";
        let mut found = 0;
        for der in SubjectPublicKeyInfoDer::pem_slice_iter(pem.as_bytes()) {
            let der = der.map_err(|_| bad(hint.to_owned()))?;
            let key = der.strip_prefix(&SPKI).and_then(|key| <[u8; 32]>::try_from(key).ok());
            self.trusted.push(PublicKey(key.ok_or_else(|| bad(hint.to_owned()))?));
            found += 1;
        }
        if found == 0 { Err(bad(hint.to_owned())) } else { Ok(()) }
    }

    /// Accepts unsigned files and unknown keys. A signature that names a trusted key must still be
    /// valid.
    pub fn allow_unsigned(&mut self) {
        self.allow_unsigned = true;
    }

    /// Whether unsigned files are accepted, either explicitly or because no key is trusted.
    pub fn accepts_unsigned(&self) -> bool {
        self.allow_unsigned || self.trusted.is_empty()
    }

    pub fn public(&self) -> Option<PublicKey> {
        let public = self.signing.as_ref()?.public_key().as_ref();
        public.try_into().ok().map(PublicKey)
    }

    pub fn trusted(&self) -> usize {
        self.trusted.len()
    }

    /// Returns only the trusted keys, for checks that `--allow-unsigned-archives` must not weaken.
    pub(in crate::store) fn verifier(&self, accept_missing: bool) -> Self {
        Self { signing: None, trusted: self.trusted.clone(), allow_unsigned: false, accept_missing }
    }

    /// Signs the statement and stores the result in the field `signature`, if there is a signing
    /// key.
    pub(in crate::store) fn sign_into(&self, object: &mut Value, statement: &[u8]) {
        if let Some(signature) = self.sign(statement) {
            object["signature"] = json!(signature);
        }
    }

    /// Signs the statement. Returns `None` if there is no signing key.
    pub(in crate::store) fn sign(&self, statement: &[u8]) -> Option<Signature> {
        let pair = self.signing.as_ref()?;
        let key = self.public()?.to_string();
        Some(Signature { key, value: hex(pair.sign(statement).as_ref()) })
    }

    pub(in crate::store) fn check(
        &self,
        statement: &[u8],
        signature: Option<&Signature>,
    ) -> Result<(), Damage> {
        let unknown = |damage| if self.accepts_unsigned() { Ok(()) } else { Err(damage) };
        let Some(signature) = signature else {
            return if self.accept_missing { Ok(()) } else { unknown(Damage::Unsigned) };
        };
        let Some(key) = self.trusted.iter().find(|key| key.to_string() == signature.key) else {
            return unknown(Damage::UnknownKey(shortened(&signature.key)));
        };
        let valid = unhex(&signature.value).is_some_and(|value| {
            UnparsedPublicKey::new(&ED25519, key.0).verify(statement, &value).is_ok()
        });
        if valid { Ok(()) } else { Err(Damage::Forged(signature.key.clone())) }
    }
}

fn bad_key(flag: &'static str, file: &Path, why: String) -> StoreError {
    StoreError::BadKey { flag, file: file.display().to_string(), why }
}

/// Sanitizes and truncates untrusted text for use in a message.
fn shortened(text: &str) -> String {
    text.chars().filter(|c| c.is_ascii_graphic()).take(80).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes();
    if !digits.len().is_multiple_of(2) || !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let byte = |i| u8::from_str_radix(text.get(i..i + 2)?, 16).ok();
    (0..digits.len()).step_by(2).map(byte).collect()
}
