//! Reads a TLS certificate chain and its private key from PEM files.
//!
//! Invariant: the chain is served whole, starting with the key's certificate, or an error names the file and the cause.

mod diagnose;

use std::{path::Path, sync::Arc};

use rustls::{
    ServerConfig,
    crypto::{CryptoProvider, ring},
    server::{NoServerSessionStorage, ProducesTickets, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio_rustls::TlsAcceptor;
use xxhash_rust::xxh3::xxh3_128;

use crate::files::{
    certificate::Certificate,
    key_file::{contains, is_der, read_pem},
};

/// A certificate chain and its private key, verified to match.
#[derive(Debug)]
pub(crate) struct CertificatePair {
    pub(crate) key: Arc<CertifiedKey>,
    /// The certificate's expiry time, in Unix seconds.
    pub(crate) expires: i64,
    /// The DNS names for which the certificate is valid, in lower case. They may start with `*.`.
    pub(crate) names: Vec<String>,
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
        if self.content == (xxh3_128(&chain), xxh3_128(&secret)) {
            return Ok(None);
        }
        CertificatePair::new(&chain, &secret, cert, key).map(Some)
    }

    /// Parses a chain and a key in PEM. An error names them as `cert` and `key`.
    pub(crate) fn new(chain: &[u8], secret: &[u8], cert: &Path, key: &Path) -> Result<CertificatePair, String> {
        if let Some((_, file)) = [(chain, cert), (secret, key)].into_iter().find(|(content, _)| is_der(content)) {
            let how = "convert it with openssl x509, openssl pkey or openssl pkcs12";
            return Err(format!("{} is binary (DER or PKCS #12), not PEM; {how}", file.display()));
        }
        if contains(secret, "BEGIN ENCRYPTED PRIVATE KEY") || contains(secret, "Proc-Type: 4,ENCRYPTED") {
            let how = "remove it with: openssl pkey -in FILE -out NEW_FILE";
            return Err(format!("{} is protected by a passphrase; {how}", key.display()));
        }
        let certificates = certificates(chain).map_err(|why| format!("{} {why}", cert.display()))?;
        let private = PrivateKeyDer::from_pem_slice(secret)
            .map_err(|error| format!("{} holds no private key: {}", key.display(), diagnose::pem(secret, &error)))?;
        let signer = ring::sign::any_supported_type(&private)
            .map_err(|_| format!("{} {}", key.display(), diagnose::unsupported_key(&private)))?;
        // rustls can compare the keys too, but only for a first certificate of X.509 version 3.
        let public = signer.public_key().map(|public| public.to_vec()).unwrap_or_default();
        let (certificates, leaf) = in_order(certificates, &public).ok_or_else(|| {
            format!(
                "{} does not serve with {}: no certificate there was issued for this key",
                key.display(),
                cert.display()
            )
        })?;
        Ok(CertificatePair {
            names: certificates.first().map(dns_names).unwrap_or_default(),
            key: Arc::new(CertifiedKey::new(certificates, signer)),
            expires: leaf.expires(),
            content: (xxh3_128(chain), xxh3_128(secret)),
        })
    }
}

type Chain = Vec<CertificateDer<'static>>;

/// Reads all certificates of a file. The error continues a sentence that begins with the file's name.
fn certificates(pem: &[u8]) -> Result<Chain, String> {
    CertificateDer::from_pem_slice(pem)
        .map_err(|error| format!("holds no certificate: {}", diagnose::pem(pem, &error)))?;
    let chain: Result<Chain, _> = CertificateDer::pem_slice_iter(pem).collect();
    let chain = chain.map_err(|error| format!("has a damaged certificate: {}", diagnose::pem(pem, &error)))?;
    // The parser skips a certificate that lacks one of its markers.
    let markers = pem
        .split(|byte| *byte == b'\n')
        .filter(|line| line.starts_with(b"-----BEGIN CERTIFICATE-") || line.starts_with(b"-----END CERTIFICATE-"));
    if markers.count() != 2 * chain.len() {
        return Err("has a damaged certificate: its BEGIN or END line is missing".to_owned());
    }
    match chain.iter().position(|certificate| !is_der(certificate)) {
        Some(index) => Err(format!("has a damaged certificate: number {} is incomplete or altered", index + 1)),
        None => Ok(chain),
    }
}

/// Sorts a chain as TLS 1.2 requires: the certificate of `public_key`, which is also returned, and then each issuer.
fn in_order(mut rest: Chain, public_key: &[u8]) -> Option<(Chain, Certificate)> {
    let mut chain = Chain::new();
    let mut take = |is_next: &dyn Fn(&Certificate) -> bool| {
        let mut parsed =
            rest.iter().enumerate().filter_map(|(index, der)| Some((index, Certificate::parse(der).ok()?)));
        let (index, found) = parsed.find(|(_, certificate)| is_next(certificate))?;
        chain.push(rest.remove(index));
        Some(found)
    };
    let leaf = take(&|certificate| certificate.public_key_info() == public_key)?;
    let mut issuer = take(&|certificate| certificate.is_issuer_of(&leaf));
    while let Some(last) = issuer {
        issuer = take(&|certificate| certificate.is_issuer_of(&last));
    }
    chain.append(&mut rest);
    Some((chain, leaf))
}

fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = webpki::EndEntityCert::try_from(certificate);
    parsed.map(|parsed| parsed.valid_dns_names().map(str::to_ascii_lowercase).collect()).unwrap_or_default()
}

/// Configures TLS 1.2 and 1.3 with HTTP/1.1. Without `tickets`, only the last few sessions can be resumed, from a cache.
pub(crate) fn acceptor(
    certificates: Arc<dyn ResolvesServerCert>,
    tickets: Option<Arc<dyn ProducesTickets>>,
) -> Result<TlsAcceptor, String> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_no_client_auth()
        .with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    if let Some(tickets) = tickets {
        config.ticketer = tickets;
        // Disable the session cache, because a cached session could be resumed for longer than a ticket's lifetime.
        config.session_storage = Arc::new(NoServerSessionStorage {});
    }
    Ok(Arc::new(config).into())
}

/// The cryptography that TLS uses.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but needs no second library of cryptography")]
pub(crate) fn provider() -> CryptoProvider {
    ring::default_provider()
}
