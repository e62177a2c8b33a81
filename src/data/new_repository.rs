//! Writes the two files of an empty restic repository, in restic's format 2.
//!
//! `restic init` tunes its key derivation to half a second, which every later run of restic spends again. That protects
//! a password that can be guessed. A generation's password has 256 random bits, so a short derivation is as safe.

use aws_lc_rs::cipher::{
    AES_128, AES_256, Algorithm, EncryptingKey, EncryptionContext, UnboundCipherKey,
};
use aws_lc_rs::error::Unspecified;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::report::hex;
use crate::kinds::Time;

const SCRYPT_LOG_N: u8 = 10;
const SCRYPT_R: u32 = 8;
/// The degree of the polynomial with which restic splits files into chunks.
const DEGREE: u32 = 53;

pub struct NewRepository {
    pub password: String,
    /// The files by their paths in the repository.
    pub files: Vec<(String, Bytes)>,
}

impl NewRepository {
    pub fn generate(now: Time) -> Result<Self, Unspecified> {
        let master = Key(random()?);
        let config = json!({ "version": 2, "id": hex(&random::<32>()?), "chunker_polynomial": format!("{:x}", polynomial()?) });

        let password = hex(&random::<32>()?);
        let salt = random::<64>()?;
        let sealed_master = Key::derive(&password, &salt)?.seal(&master.to_json())?;
        let key_file = json!({
            "created": now, "username": "reprieve", "hostname": "reprieve",
            "kdf": "scrypt", "N": 1 << SCRYPT_LOG_N, "r": SCRYPT_R, "p": 1,
            "salt": STANDARD.encode(salt), "data": STANDARD.encode(sealed_master),
        })
        .to_string();

        let files = vec![
            ("config".to_owned(), master.seal(&config)?.into()),
            (format!("keys/{}", hex(&Sha256::digest(&key_file))), key_file.into()),
        ];
        Ok(Self { password, files })
    }
}

/// A key for AES-256, followed by the parts `k` and `r` of a key for Poly1305-AES.
struct Key([u8; 64]);

impl Key {
    fn derive(password: &str, salt: &[u8]) -> Result<Self, Unspecified> {
        let mut key = [0; 64];
        let params = scrypt::Params::new(SCRYPT_LOG_N, SCRYPT_R, 1).map_err(|_| Unspecified)?;
        scrypt::scrypt(password.as_bytes(), salt, &params, &mut key).map_err(|_| Unspecified)?;
        Ok(Self(key))
    }

    fn parts(&self) -> [&[u8]; 3] {
        [&self.0[..32], &self.0[32..48], &self.0[48..]]
    }

    fn to_json(&self) -> Value {
        let [encrypt, k, r] = self.parts().map(|part| STANDARD.encode(part));
        json!({ "mac": { "k": k, "r": r }, "encrypt": encrypt })
    }

    /// Returns a random nonce, the encrypted document and its tag.
    fn seal(&self, document: &Value) -> Result<Vec<u8>, Unspecified> {
        let [encrypt, k, r] = self.parts();
        let nonce = random()?;
        let encrypted = counter_mode(&AES_256, encrypt, nonce, document.to_string().into())?;

        // The first block of the key stream is the encrypted nonce.
        let encrypted_nonce = counter_mode(&AES_128, k, nonce, vec![0; 16])?;
        let mac =
            Poly1305::new_from_slice(&[r, &encrypted_nonce].concat()).map_err(|_| Unspecified)?;
        Ok([&nonce[..], &encrypted, &mac.compute_unpadded(&encrypted)].concat())
    }
}

fn counter_mode(
    cipher: &'static Algorithm,
    key: &[u8],
    nonce: [u8; 16],
    mut bytes: Vec<u8>,
) -> Result<Vec<u8>, Unspecified> {
    let key = EncryptingKey::ctr(UnboundCipherKey::new(cipher, key)?)?;
    key.less_safe_encrypt(&mut bytes, EncryptionContext::Iv128(nonce.into()))?;
    Ok(bytes)
}

fn random<const N: usize>() -> Result<[u8; N], Unspecified> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map(|()| bytes)
}

/// Returns a random irreducible polynomial over GF(2), with one bit for each coefficient.
fn polynomial() -> Result<u64, Unspecified> {
    loop {
        let candidate = (u64::from_le_bytes(random()?) >> (64 - DEGREE)) | (1 << DEGREE) | 1;
        if is_irreducible(candidate, DEGREE) {
            return Ok(candidate);
        }
    }
}

/// For an odd prime degree n, exactly the irreducible polynomials divide x^(2^n) - x.
fn is_irreducible(polynomial: u64, degree: u32) -> bool {
    const X: u64 = 0b10;
    let times_x = |it: u64| (it << 1) ^ (polynomial * (it >> (degree - 1)));
    let square =
        |it: u64| (0..degree).rev().fold(0, |sum, bit| times_x(sum) ^ (it * ((it >> bit) & 1)));
    (0..degree).fold(X, |power, _| square(power)) == X
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_as_many_irreducible_polynomials_as_there_are() {
        for degree in [3, 5, 7, 11] {
            let found = (1 << degree..2 << degree).filter(|it| is_irreducible(*it, degree)).count();
            assert_eq!(found as u32, ((1 << degree) - 2) / degree);
        }
    }
}
