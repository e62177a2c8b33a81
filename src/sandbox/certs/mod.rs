//! Creates the CA of a sandbox and its server and client certificates. All keys are ECDSA P-256.

mod der;

use std::fs;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _,
};
use time::{Duration, OffsetDateTime};

/// A certificate and its private key, both PEM.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate.
    pub certificate: String,
    /// The private key, PKCS#8.
    pub key: String,
}

impl Identity {
    /// Writes `NAME.crt` and `NAME.key` to the directory.
    pub fn write(&self, folder: &Path, name: &str) -> Result<()> {
        write_private(&folder.join(format!("{name}.crt")), &self.certificate)?;
        write_private(&folder.join(format!("{name}.key")), &self.key)
    }
}

/// The certificate authority of one sandbox.
#[derive(Debug)]
pub struct Authority {
    common_name: String,
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a CA.
    pub fn new(common_name: &str) -> Result<Self> {
        let key = new_key()?;
        let params = Self::params(common_name)?;
        let certificate = params.self_signed(&key).context("cannot sign the CA certificate")?.pem();
        Ok(Self {
            common_name: common_name.to_owned(),
            certificate,
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads a CA saved by [`Authority::write`], to add users to a running sandbox.
    pub fn read(folder: &Path, name: &str, common_name: &str) -> Result<Self> {
        let read = |extension: &str| {
            let path = folder.join(format!("{name}.{extension}"));
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
        };
        let key = KeyPair::from_pem(&read("key")?).context("cannot parse the CA key")?;
        // An issuer is identified by its name and key alone, so the parameters can be recreated.
        let issuer = Issuer::new(Self::params(common_name)?, key);
        Ok(Self { common_name: common_name.to_owned(), certificate: read("crt")?, issuer })
    }

    fn params(common_name: &str) -> Result<CertificateParams> {
        let mut params = base(common_name, Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params)
    }

    /// Returns the CA certificate as PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Writes the CA certificate and key to the directory.
    pub fn write(&self, folder: &Path, name: &str) -> Result<()> {
        let key = self.issuer.key().serialize_pem();
        Identity { certificate: self.certificate.clone(), key }.write(folder, name)
    }

    /// Issues a server certificate for these host names and addresses. It is also valid as a client
    /// certificate, which etcd peers need.
    pub fn server(&self, common_name: &str, names: &[&str]) -> Result<Identity> {
        let names = names.iter().map(|&name| name.to_owned()).collect();
        let mut params = base(common_name, names)?;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    /// Issues a client certificate. The API server treats the common name as the user and each
    /// organization as a group.
    pub fn client(&self, user: &str, groups: &[&str]) -> Result<Identity> {
        let key = new_key()?;
        let certificate = der::client(
            &self.common_name,
            self.issuer.key(),
            &key.subject_public_key_info(),
            user,
            groups,
            validity(),
        )?;
        Ok(Identity { certificate, key: key.serialize_pem() })
    }

    fn sign(&self, mut params: CertificateParams) -> Result<Identity> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let certificate =
            params.signed_by(&key, &self.issuer).context("cannot sign the certificate")?;
        Ok(Identity { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// Generates the private and public key, as PEM, for signing ServiceAccount tokens.
pub fn key_pair() -> Result<(String, String)> {
    let key = new_key()?;
    Ok((key.serialize_pem(), key.public_key_pem()))
}

fn new_key() -> Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("cannot generate a key")
}

/// Writes a file that only its owner may read.
pub fn write_private(path: &Path, content: &str) -> Result<()> {
    use std::io::Write as _;
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(content.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}

fn base(common_name: &str, names: Vec<String>) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(names).context("invalid name for a certificate")?;
    let mut name = rcgen::DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    params.distinguished_name = name;
    (params.not_before, params.not_after) = validity();
    Ok(params)
}

/// Returns a ten-year validity that starts an hour ago, to tolerate clock changes.
fn validity() -> (OffsetDateTime, OffsetDateTime) {
    let now = OffsetDateTime::now_utc();
    (now - Duration::hours(1), now + Duration::days(3650))
}
