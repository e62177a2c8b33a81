//! Tracks every age identity and signing key that the operator has had, and which of them it still
//! has.

#![expect(deprecated, reason = "the operator has X25519 keys")]

use std::fs;
use std::path::{Path, PathBuf};

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use pem::Pem;
use reprieve::sandbox::{Operator, Sandbox};

use crate::support::checks::keys::Keys;

/// The DER encoding of an Ed25519 public key, up to the key's own bytes (RFC 8410).
const PUBLIC_KEY_PREFIX: [u8; 12] =
    [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

pub struct Keyring {
    dir: PathBuf,
    recipient: String,
    signing_key: PathBuf,
    /// Oldest first.
    identities: Vec<PathBuf>,
    public_keys: Vec<PathBuf>,
    /// The number of old keys that the operator no longer has.
    dropped_identities: usize,
    dropped_public_keys: usize,
}

impl Keyring {
    pub fn new(dir: &Path) -> Self {
        fs::create_dir_all(dir).expect("a directory for keys");
        let mut keyring = Self {
            dir: dir.to_owned(),
            recipient: String::new(),
            signing_key: PathBuf::new(),
            identities: vec![],
            public_keys: vec![],
            dropped_identities: 0,
            dropped_public_keys: 0,
        };
        keyring.rotate_identity(true);
        keyring.rotate_signing_key(true);
        keyring
    }

    pub fn rotate_identity(&mut self, keep_old: bool) {
        let (identity, number) = (Identity::generate(), self.identities.len());
        let secret = identity.to_string();
        let file = self.write(&format!("identity-{number}.txt"), secret.expose_secret());
        self.identities.push(file);
        self.recipient = identity.to_public().to_string();
        if !keep_old {
            self.dropped_identities = number;
        }
    }

    pub fn rotate_signing_key(&mut self, keep_old: bool) {
        let (pair, number) = (Ed25519KeyPair::generate().expect("a key"), self.public_keys.len());
        let private = Pem::new("PRIVATE KEY", pair.to_pkcs8v1().expect("PKCS #8").as_ref());
        self.signing_key = self.write(&format!("signing-{number}.pem"), &pem::encode(&private));
        let der = [&PUBLIC_KEY_PREFIX[..], pair.public_key().as_ref()].concat();
        let public = pem::encode(&Pem::new("PUBLIC KEY", der));
        let file = self.write(&format!("public-{number}.pem"), &public);
        self.public_keys.push(file);
        if !keep_old {
            self.dropped_public_keys = number;
        }
    }

    pub fn has_dropped_keys(&self) -> bool {
        self.dropped_identities + self.dropped_public_keys > 0
    }

    pub fn add_dropped_keys_again(&mut self) {
        (self.dropped_identities, self.dropped_public_keys) = (0, 0);
    }

    /// The operator's current keys, for the test's own reads.
    pub fn current(&self) -> Keys {
        let (identities, public_keys) = self.held();
        Keys::load(identities, None, public_keys, false).expect("the key files are valid")
    }

    pub async fn start_operator(&self, sandbox: &Sandbox) -> Operator {
        let flag = |name: &str, file: &PathBuf| format!("--{name}={}", file.display());
        let (identities, public_keys) = self.held();
        let mut flags = vec![
            format!("--age-recipient={}", self.recipient),
            flag("signing-key-file", &self.signing_key),
        ];
        flags.extend(identities.iter().map(|file| flag("age-identity-file", file)));
        flags.extend(public_keys.iter().map(|file| flag("trusted-key-file", file)));
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        sandbox.start_operator(&flags).await.expect("the operator starts")
    }

    fn held(&self) -> (&[PathBuf], &[PathBuf]) {
        (&self.identities[self.dropped_identities..], &self.public_keys[self.dropped_public_keys..])
    }

    fn write(&self, name: &str, content: &str) -> PathBuf {
        let file = self.dir.join(name);
        fs::write(&file, content).expect("a key file");
        file
    }
}
