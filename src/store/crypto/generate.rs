//! Creates keys in the file formats of `age-keygen` and `openssl genpkey`.

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity;
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::signature::Ed25519KeyPair;
use pem::{EncodeConfig, LineEnding, Pem};

pub fn identity() -> String {
    let identity = Identity::generate();
    format!("# public key: {}\n{}\n", identity.to_public(), identity.to_string().expose_secret())
}

pub fn signing_key() -> Result<String, Unspecified> {
    // OpenSSL 3.0 reads only version 1 of PKCS #8.
    let document = Ed25519KeyPair::generate()?.to_pkcs8v1()?;
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    Ok(pem::encode_config(&Pem::new("PRIVATE KEY", document.as_ref()), config))
}
