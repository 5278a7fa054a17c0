//! The certificate that the client port shows, and its replacement while the node runs.
//!
//! Invariants: the files are looked at as `reload` says; connections that are open keep what they agreed on, and the next
//! handshake gets the new certificate.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use rustls::{
    ServerConfig,
    crypto::{CryptoProvider, ring},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    metrics::Metrics,
    shard::context::Context,
    util::{
        certificate::Certificate,
        file_watch,
        key_file::{contains, is_der, read_pem},
    },
};

/// A certificate chain and its key, proven to belong together.
#[derive(Debug)]
pub(crate) struct Pair {
    key: Arc<CertifiedKey>,
    /// When the certificate ends, in seconds since 1970.
    pub(crate) expires: i64,
    /// What the files held, as digests: to notice a change, no more.
    content: (u128, u128),
}

impl Pair {
    /// Reads a chain and a key from two PEM files.
    ///
    /// # Errors
    /// A sentence that says which file cannot serve, and why. Nothing was changed.
    pub(crate) fn read(cert: &Path, key: &Path) -> Result<Pair, String> {
        Pair::new(&read_pem(cert)?, &read_pem(key)?, cert, key)
    }

    fn new(chain: &[u8], secret: &[u8], cert: &Path, key: &Path) -> Result<Pair, String> {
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
        Ok(Pair { key: Arc::new(pair), expires, content: (digest(chain), digest(secret)) })
    }
}

fn digest(content: &[u8]) -> u128 {
    xxh3_128(content)
}

fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// TLS on the client port.
pub(crate) struct Tls {
    config: Arc<ServerConfig>,
    current: Arc<Current>,
    files: (PathBuf, PathBuf),
}

/// The pair that the next handshake shows.
#[derive(Debug)]
struct Current(ArcSwap<Pair>);

impl ResolvesServerCert for Current {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().key.clone())
    }
}

impl Tls {
    /// Reads the two files: TLS 1.2 and 1.3, HTTP/1.1.
    ///
    /// # Errors
    /// A sentence that says why the files cannot serve.
    pub(crate) fn new(cert: &Path, key: &Path, metrics: &Metrics) -> Result<Tls, String> {
        let pair = Pair::read(cert, key)?;
        metrics.tls_certificate_expiry_seconds.set(pair.expires);
        let current = Arc::new(Current(ArcSwap::from_pointee(pair)));
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_no_client_auth()
            .with_cert_resolver(current.clone());
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let files = (cert.to_owned(), key.to_owned());
        Ok(Tls { config: Arc::new(config), current, files })
    }

    /// What handshakes are made with.
    pub(crate) fn config(&self) -> &Arc<ServerConfig> {
        &self.config
    }

    /// Looks at the files, and shows what they hold from now on if it is new; whether it was.
    ///
    /// # Errors
    /// A sentence that says why they cannot serve. The old pair goes on.
    fn look(&self, metrics: &Metrics) -> Result<bool, String> {
        let (cert, key) = &self.files;
        let (chain, secret) = (read_pem(cert)?, read_pem(key)?);
        if self.current.0.load().content == (digest(&chain), digest(&secret)) {
            return Ok(false);
        }
        let pair = Pair::new(&chain, &secret, cert, key)?;
        metrics.tls_certificate_expiry_seconds.set(pair.expires);
        self.current.0.store(Arc::new(pair));
        Ok(true)
    }
}

/// Keeps the certificate that of the files, for as long as the node lives.
pub(crate) async fn watch(context: &Context) {
    let Some(tls) = &context.tls else { return std::future::pending().await };
    let metrics = &context.metrics;
    file_watch::watch("the certificate of the client port", &metrics.tls_reloads, async || tls.look(metrics)).await;
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}
