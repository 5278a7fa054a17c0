//! Reads a TLS certificate chain and its private key from PEM files.

use std::{path::Path, sync::Arc};

use rustls::{
    crypto::{CryptoProvider, ring},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use xxhash_rust::xxh3::xxh3_128;

use crate::util::{
    certificate::Certificate,
    key_file::{contains, is_der, read_pem},
};

/// A certificate chain and its private key, verified to match.
#[derive(Debug)]
pub(crate) struct CertificatePair {
    pub(crate) key: Arc<CertifiedKey>,
    /// The certificate's expiry time, in Unix seconds.
    pub(crate) expires: i64,
    /// Digests of the two files, used only to detect changes.
    content: (u128, u128),
}

impl CertificatePair {
    /// Reads a chain and a key from two PEM files.
    ///
    /// # Errors
    /// A message that names the unusable file and the reason.
    pub(crate) fn read(cert: &Path, key: &Path) -> Result<CertificatePair, String> {
        CertificatePair::new(&read_pem(cert)?, &read_pem(key)?, cert, key)
    }

    /// Reads the files again. Returns `None` if their content has not changed.
    ///
    /// # Errors
    /// As [`CertificatePair::read`].
    pub(crate) fn reread(&self, cert: &Path, key: &Path) -> Result<Option<CertificatePair>, String> {
        let (chain, secret) = (read_pem(cert)?, read_pem(key)?);
        if self.content == (digest(&chain), digest(&secret)) {
            return Ok(None);
        }
        CertificatePair::new(&chain, &secret, cert, key).map(Some)
    }

    fn new(chain: &[u8], secret: &[u8], cert: &Path, key: &Path) -> Result<CertificatePair, String> {
        if let Some((_, file)) = [(chain, cert), (secret, key)].into_iter().find(|(content, _)| is_der(content)) {
            let how = "convert it with openssl x509, openssl pkey or openssl pkcs12";
            return Err(format!("{} is binary (DER or PKCS #12), not PEM; {how}", file.display()));
        }
        if contains(secret, "BEGIN ENCRYPTED PRIVATE KEY") || contains(secret, "Proc-Type: 4,ENCRYPTED") {
            let how = "remove it with: openssl pkey -in FILE -out NEW_FILE";
            return Err(format!("{} is protected by a passphrase; {how}", key.display()));
        }
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
        let certificates = certificates.map_err(|error| format!("{} is not PEM: {error}", cert.display()))?;
        let leaf = certificates.first().ok_or_else(|| format!("{} holds no certificate", cert.display()))?;
        let expires = Certificate::parse(leaf)
            .map(|leaf| leaf.expires())
            .map_err(|error| format!("the first certificate of {} cannot be read: {error}", cert.display()))?;
        let private = PrivateKeyDer::from_pem_slice(secret)
            .map_err(|error| format!("{} holds no private key: {error}", key.display()))?;
        let pair = CertifiedKey::from_der(certificates, private, &provider())
            .map_err(|error| format!("{} does not serve with {}: {error}", key.display(), cert.display()))?;
        Ok(CertificatePair { key: Arc::new(pair), expires, content: (digest(chain), digest(secret)) })
    }
}

fn digest(content: &[u8]) -> u128 {
    xxh3_128(content)
}

/// The cryptography that TLS uses.
pub(crate) fn provider() -> CryptoProvider {
    ring::default_provider()
}
