//! Encrypts archives to age public keys.
//!
//! An encrypted archive is one cleartext line followed by an age file that contains the ordinary
//! archive. The line lists the recipients, which age's header does not, so that an error can name
//! the missing identity. The line is not signed and is only informational.

use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use age::stream::StreamWriter;
use age::x25519::{Identity, Recipient};
use age::{DecryptError, Decryptor, Encryptor};
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{AsyncReadExt as _, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::text_file;
use crate::store::error::{Damage, StoreError};

/// The maximum length of the cleartext line, enough for hundreds of recipients.
const MAX_LINE_BYTES: usize = 64 * 1024;
/// Bytes to decrypt per step, the size of an age chunk.
const CHUNK_BYTES: usize = 64 * 1024;

/// The recipients that archives are encrypted to, and the identities that this process decrypts
/// with.
#[derive(Clone, Default)]
pub struct Encryption {
    recipients: Vec<Recipient>,
    identities: Vec<Identity>,
}

impl fmt::Debug for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encryption").field("recipients", &self.names()).finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    encrypted: Envelope,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    format: String,
    with: String,
    recipients: Vec<String>,
}

/// The format of the cleartext line. The encrypted archive declares its own format.
const FORMAT: &str = "reprieve.dev/archive/v1";
const WITH: &str = "age-encryption.org/v1";

pub enum Fault {
    Store(object_store::Error),
    Damage(Damage),
}

impl Encryption {
    pub fn encrypt_to(&mut self, recipient: &str) -> Result<(), StoreError> {
        let parsed = Recipient::from_str(recipient.trim()).map_err(|_| StoreError::BadKey {
            flag: "--age-recipient",
            file: recipient.chars().take(80).collect(),
            why: "expected an age public key (age1…), as printed by age-keygen".to_owned(),
        })?;
        self.recipients.push(parsed);
        Ok(())
    }

    /// Loads the identities in this file, in the format of `age-keygen`.
    pub fn load_identities(&mut self, file: &Path) -> Result<(), StoreError> {
        let bad = |why: String| StoreError::BadKey {
            flag: "--age-identity-file",
            file: file.display().to_string(),
            why,
        };
        let text = text_file::read(file).map_err(|error| bad(error.to_string()))?;
        self.add_identities(&text).map_err(|why| bad(why.to_owned()))
    }

    fn add_identities(&mut self, text: &str) -> Result<(), &'static str> {
        let hint =
            "expected age identities (AGE-SECRET-KEY-1…); create one with: age-keygen -o FILE";
        let lines = text.lines().filter(|l| !l.is_empty() && !l.starts_with('#'));
        let mut found = 0;
        for line in lines {
            // Never include the line in an error, because it may be a secret key with a typo.
            self.identities.push(Identity::from_str(line).map_err(|_| hint)?);
            found += 1;
        }
        if found == 0 { Err(hint) } else { Ok(()) }
    }

    /// Encrypts to every identity in the content of an identity file.
    pub fn of_identities(content: &[u8]) -> Result<Self, &'static str> {
        let mut encryption = Self::default();
        encryption.add_identities(&text_file::cleaned(content))?;
        encryption.encrypt_to_identities();
        Ok(encryption)
    }

    /// Encrypts to every identity that is loaded so far.
    pub fn encrypt_to_identities(&mut self) {
        self.recipients.extend(self.identities.iter().map(Identity::to_public));
    }

    pub fn is_enabled(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub fn names(&self) -> Vec<String> {
        self.recipients.iter().map(Recipient::to_string).collect()
    }

    /// Checks that an identity matches a recipient, because every backup must be read back to
    /// verify it.
    pub fn can_read_back(&self) -> Result<(), StoreError> {
        let names = self.names();
        let mut own = self.identities.iter().map(|identity| identity.to_public().to_string());
        if names.is_empty() || own.any(|own| names.contains(&own)) {
            return Ok(());
        }
        Err(StoreError::BadKey {
            flag: "--age-recipient",
            file: names.join(", "),
            why: "no identity in --age-identity-file matches a recipient, so backups could not be \
                 read back and verified"
                .to_owned(),
        })
    }

    pub(in crate::store) fn sink(&self) -> io::Result<Sink> {
        if !self.is_enabled() {
            return Ok(Sink { age: None, out: Shared(Arc::default()) });
        }
        let envelope =
            Envelope { format: FORMAT.to_owned(), with: WITH.to_owned(), recipients: self.names() };
        let mut line = serde_json::to_vec(&Line { encrypted: envelope })?;
        line.push(b'\n');
        let out = Shared(Arc::new(Mutex::new(line)));
        let recipients = self.recipients.iter().map(|recipient| recipient as &dyn age::Recipient);
        let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
        Ok(Sink { age: Some(Box::new(encryptor.wrap_output(out.clone())?)), out })
    }

    /// Encrypts a small file if encryption is enabled.
    pub(in crate::store) fn seal(&self, text: &[u8]) -> io::Result<Bytes> {
        let mut sink = self.sink()?;
        sink.write_all(text)?;
        sink.finish().map(Bytes::from)
    }

    /// Decrypts a small file if it is encrypted.
    pub(in crate::store) async fn unseal(&self, bytes: Bytes) -> Result<Vec<u8>, Fault> {
        // Check the whole prefix, because an unencrypted file also starts with `{`.
        if !bytes.starts_with(b"{\"encrypted\":") {
            return Ok(bytes.to_vec());
        }
        let stream = self.open(stream::iter([Ok(bytes)]).boxed()).await?;
        stream
            .try_fold(vec![], async |mut all, piece| {
                all.extend_from_slice(&piece);
                Ok(all)
            })
            .await
    }

    /// Returns the compressed bytes of a stored archive, decrypting them if necessary.
    pub(in crate::store) async fn open(
        &self,
        mut raw: BoxStream<'static, object_store::Result<Bytes>>,
    ) -> Result<BoxStream<'static, Result<Bytes, Fault>>, Fault> {
        let mut start = BytesMut::new();
        while !start.contains(&b'\n') {
            // An unencrypted archive starts with the zstd magic number.
            if start.first().is_some_and(|byte| *byte != b'{') {
                break;
            }
            if start.len() > MAX_LINE_BYTES {
                return Err(corrupt("the first line is too long"));
            }
            match raw.try_next().await.map_err(Fault::Store)? {
                Some(chunk) => start.extend_from_slice(&chunk),
                None => return Err(Fault::Damage(Damage::Truncated)),
            }
        }
        let mut start = start.freeze();
        if start.first() != Some(&b'{') {
            let rest = raw.map_err(Fault::Store);
            return Ok(stream::iter([Ok(start)]).chain(rest).boxed());
        }
        let end = start.iter().position(|byte| *byte == b'\n').unwrap_or_default();
        let line = start.split_to(end + 1);
        let Ok(Line { encrypted }) = serde_json::from_slice(&line) else {
            return Err(corrupt("the first line is invalid"));
        };
        if encrypted.format != FORMAT || encrypted.with != WITH {
            let format = format!("{} in {}", encrypted.format, encrypted.with);
            return Err(Fault::Damage(Damage::Format(format)));
        }
        let sealed = stream::iter([Ok(start)]).chain(raw).map_err(io::Error::other);
        let opened = Decryptor::new_async(sealed.boxed().into_async_read()).await.and_then(|d| {
            let identities = self.identities.iter().map(|i| i as &dyn age::Identity);
            d.decrypt_async(identities)
        });
        let reader = match opened {
            Ok(reader) => reader,
            Err(DecryptError::Io(error)) => return Err(fault(error)),
            Err(DecryptError::NoMatchingKeys) => {
                return Err(Fault::Damage(Damage::NoIdentity(encrypted.recipients)));
            }
            // Replace age's own message, which spans several lines.
            Err(_) => return Err(corrupt("the age header is invalid")),
        };
        let pieces = stream::try_unfold(reader, |mut reader| async move {
            let mut piece = vec![0; CHUNK_BYTES];
            let length = reader.read(&mut piece).await.map_err(fault)?;
            piece.truncate(length);
            Ok((length > 0).then(|| (Bytes::from(piece), reader)))
        });
        Ok(pieces.boxed())
    }
}

fn corrupt(why: &str) -> Fault {
    Fault::Damage(Damage::Corrupt(why.to_owned()))
}

/// Separates store errors from decryption errors. age reports both as I/O errors.
fn fault(error: io::Error) -> Fault {
    if error.get_ref().is_some_and(|inner| inner.is::<object_store::Error>()) {
        let inner = error.into_inner().and_then(|inner| inner.downcast().ok());
        return inner.map_or_else(|| corrupt("it cannot be read"), |inner| Fault::Store(*inner));
    }
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Fault::Damage(Damage::Truncated),
        _ => corrupt("the encrypted data failed authentication"),
    }
}

/// An in-memory destination for the compressed bytes of an archive, with optional encryption.
pub struct Sink {
    age: Option<Box<StreamWriter<Shared>>>,
    out: Shared,
}

/// A buffer that can be drained while age writes to it.
#[derive(Clone)]
struct Shared(Arc<Mutex<Vec<u8>>>);

impl Shared {
    fn with<T>(&self, f: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        f(&mut self.0.lock())
    }
}

impl Write for Shared {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.with(|buffer| buffer.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sink {
    pub fn len(&self) -> usize {
        self.out.with(|buffer| buffer.len())
    }

    pub fn take(&mut self) -> Vec<u8> {
        self.out.with(std::mem::take)
    }

    pub fn finish(mut self) -> io::Result<Vec<u8>> {
        if let Some(age) = self.age.take() {
            age.finish()?;
        }
        Ok(self.take())
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.age {
            Some(age) => age.write(bytes),
            None => self.out.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
