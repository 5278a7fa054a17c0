//! The TLS configuration of the test clients.
//!
//! Invariant: session resumption is disabled, so every connection verifies the server's current certificate.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// A TLS client configuration that trusts one certificate.
#[derive(Clone, Debug)]
pub(crate) struct Trust {
    file: PathBuf,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
}

impl Trust {
    /// Trusts the certificate that is currently in this PEM file, for servers called `name`.
    ///
    /// # Errors
    /// The file contains no certificate, or `name` is not a valid server name.
    pub(crate) fn read(file: &Path, name: &str) -> Result<Trust> {
        let mut roots = RootCertStore::empty();
        let certificate = CertificateDer::from_pem_file(file);
        roots.add(certificate.with_context(|| format!("there is no certificate in {}", file.display()))?)?;
        #[expect(deprecated, reason = "the server uses ring")]
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let mut config =
            builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(Trust { file: file.to_owned(), name: ServerName::try_from(name.to_owned())?, config: Arc::new(config) })
    }

    /// Performs the TLS handshake, which fails if the server is not trusted.
    pub(crate) async fn handshake(&self, server: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        TlsConnector::from(self.config.clone()).connect(self.name.clone(), server).await
    }

    /// The environment variables that make Node.js and Python trust the certificate. Both read the file once, at
    /// startup.
    pub(crate) fn variables(&self) -> [(&str, &Path); 2] {
        ["NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE"].map(|name| (name, self.file.as_path()))
    }
}
