//! The TLS certificate of the client port, reloaded while the node runs.
//!
//! `watch` polls the files for changes. Open connections are unaffected by a reload, and the next handshake uses the
//! new certificate.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use rustls::{
    ServerConfig,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use crate::{
    metrics::Metrics,
    util::{
        file_watch,
        tls_pair::{CertificatePair, provider},
    },
};

/// The TLS configuration of the client port.
pub(crate) struct Tls {
    config: Arc<ServerConfig>,
    current: Arc<CertificateResolver>,
    files: (PathBuf, PathBuf),
}

/// The certificate and key for the next handshake.
#[derive(Debug)]
struct CertificateResolver(ArcSwap<CertificatePair>);

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().key.clone())
    }
}

impl Tls {
    /// Reads the two files and configures TLS 1.2 and 1.3 with HTTP/1.1.
    ///
    /// # Errors
    /// A message that explains why the files are unusable.
    pub(crate) fn new(cert: &Path, key: &Path, metrics: &Metrics) -> Result<Tls, String> {
        let pair = CertificatePair::read(cert, key)?;
        metrics.tls_certificate_expiry_seconds.set(pair.expires);
        let current = Arc::new(CertificateResolver(ArcSwap::from_pointee(pair)));
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_no_client_auth()
            .with_cert_resolver(current.clone());
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let files = (cert.to_owned(), key.to_owned());
        Ok(Tls { config: Arc::new(config), current, files })
    }

    /// The rustls configuration for handshakes.
    pub(crate) fn config(&self) -> &Arc<ServerConfig> {
        &self.config
    }

    /// Rereads the files and installs the certificate if they changed. Returns whether they changed.
    ///
    /// # Errors
    /// A message that explains why the files are unusable. The old certificate stays in use.
    fn reload(&self, metrics: &Metrics) -> Result<bool, String> {
        let (cert, key) = &self.files;
        let Some(pair) = self.current.0.load().reread(cert, key)? else { return Ok(false) };
        metrics.tls_certificate_expiry_seconds.set(pair.expires);
        self.current.0.store(Arc::new(pair));
        Ok(true)
    }
}

/// Reloads the certificate whenever its files change. Never returns.
pub(crate) async fn watch(tls: Option<&Tls>, metrics: &Metrics) {
    let Some(tls) = tls else { return std::future::pending().await };
    file_watch::watch("the certificate of the client port", &metrics.tls_reloads, async || tls.reload(metrics)).await;
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}
