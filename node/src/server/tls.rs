//! The TLS certificates of a port, selected by SNI and reloaded while the node runs.
//!
//! `watch` polls the files for changes. Open connections are unaffected by a reload, and the next handshake uses the
//! new certificate. An unusable pair of files does not delay the reload of another.
//!
//! Invariant: a reload ends the port's session tickets, because a resumed session would keep the old certificate.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use rustls::{
    server::{ClientHello, ProducesTickets, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{
    config::TlsFiles,
    files::{
        file_watch,
        tls_pair::{CertificatePair, acceptor},
    },
    metrics::Metrics,
    net::tls_tickets::Tickets,
    runtime::clock,
    state::application::certificates::OwnCertificate,
};

/// The first byte of every TLS handshake (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 22;

#[derive(Clone)]
pub(crate) struct Tls {
    acceptor: Arc<ArcSwap<TlsAcceptor>>,
    certificates: Arc<Certificates>,
    issues_tickets: bool,
}

impl Tls {
    /// Reads the files and configures TLS 1.2 and 1.3 with HTTP/1.1. Returns `None` if `default` is not set.
    ///
    /// # Errors
    /// A message that explains why the files are unusable.
    pub(crate) fn for_clients(default: &TlsFiles, further: &[TlsFiles]) -> Result<Option<Tls>, String> {
        Tls::new(default, further, true)
    }

    /// Like [`Tls::for_clients`], but issues no TLS session tickets, because the admin port has few callers and their
    /// requests carry secrets.
    pub(crate) fn for_admin(files: &TlsFiles) -> Result<Option<Tls>, String> {
        Tls::new(files, &[], false)
    }

    fn new(default: &TlsFiles, further: &[TlsFiles], issues_tickets: bool) -> Result<Option<Tls>, String> {
        let Some(default) = default.paths() else { return Ok(None) };
        let files = [default].into_iter().chain(further.iter().filter_map(TlsFiles::paths));
        let certificates = Arc::new(Certificates(files.map(WatchedPair::read).collect::<Result<_, _>>()?));
        let acceptor = Arc::new(ArcSwap::from_pointee(certificates.new_acceptor(issues_tickets)?));
        Ok(Some(Tls { acceptor, certificates, issues_tickets }))
    }

    /// Serves the certificate of the application's own HTTPS server, which has no files to watch.
    pub(super) fn of_application(certificate: &OwnCertificate) -> Tls {
        let acceptor = Arc::new(ArcSwap::from_pointee(certificate.acceptor()));
        Tls { acceptor, certificates: Arc::new(Certificates(Vec::new())), issues_tickets: true }
    }

    /// Rereads one certificate and its key from their files, and returns whether they changed.
    fn reload(&self, pair: &WatchedPair) -> Result<bool, String> {
        let has_changed = pair.reload()?;
        if has_changed {
            self.acceptor.store(Arc::new(self.certificates.new_acceptor(self.issues_tickets)?));
        }
        Ok(has_changed)
    }

    /// Performs the handshake, or returns the unread socket if its client sends something other than TLS.
    ///
    /// # Errors
    /// The handshake failed.
    pub(crate) async fn accept(&self, tcp: TcpStream) -> io::Result<Result<TlsStream<TcpStream>, TcpStream>> {
        let mut first = [0];
        if tcp.peek(&mut first).await? == 1 && first[0] != TLS_HANDSHAKE {
            return Ok(Err(tcp));
        }
        self.acceptor.load_full().accept(tcp).await.map(Ok)
    }
}

/// The certificates of a port. The first is the default.
#[derive(Debug)]
struct Certificates(Vec<WatchedPair>);

impl Certificates {
    /// Creates a TLS acceptor with new ticket keys, so that it resumes no session of an earlier acceptor.
    fn new_acceptor(self: &Arc<Self>, issues_tickets: bool) -> Result<TlsAcceptor, String> {
        acceptor(self.clone(), issues_tickets.then(|| Arc::new(Tickets::default()) as Arc<dyn ProducesTickets>))
    }
}

impl ResolvesServerCert for Certificates {
    /// Prefers the exact name to a wildcard, and skips keys of a type that the client does not support.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let find = |name: &str| {
            self.0.iter().map(|pair| pair.current.load()).find(|pair| {
                pair.names.iter().any(|own| own.eq_ignore_ascii_case(name))
                    && pair.key.key.choose_scheme(hello.signature_schemes()).is_some()
            })
        };
        let named =
            hello.server_name().and_then(|name| find(name).or_else(|| find(&format!("*.{}", name.split_once('.')?.1))));
        named.or_else(|| Some(self.0.first()?.current.load())).map(|pair| pair.key.clone())
    }
}

/// Two files, and their last usable content.
#[derive(Debug)]
struct WatchedPair {
    cert: PathBuf,
    key: PathBuf,
    current: ArcSwap<CertificatePair>,
}

impl WatchedPair {
    fn read((cert, key): (&Path, &Path)) -> Result<WatchedPair, String> {
        let pair = CertificatePair::read(cert, key)?;
        warn_if_expired(&pair, cert);
        Ok(WatchedPair { cert: cert.to_owned(), key: key.to_owned(), current: ArcSwap::from_pointee(pair) })
    }

    /// Rereads the files, and returns whether they changed. After an error the old certificate stays in use.
    fn reload(&self) -> Result<bool, String> {
        let Some(pair) = self.current.load().reread(&self.cert, &self.key)? else { return Ok(false) };
        warn_if_expired(&pair, &self.cert);
        self.current.store(Arc::new(pair));
        Ok(true)
    }
}

fn warn_if_expired(pair: &CertificatePair, file: &Path) {
    if u64::try_from(pair.expires).unwrap_or(0) < clock::wall_ms() / 1_000 {
        tracing::warn!(file = %file.display(), "the certificate has expired, so clients refuse it");
    }
}

/// Reloads each certificate of these ports whenever its files change, and reports the earliest expiry. Never returns.
pub(crate) async fn watch(ports: [Option<&Tls>; 2], metrics: &Metrics) {
    let pairs = || ports.iter().flatten().flat_map(|tls| tls.certificates.0.iter().map(move |pair| (*tls, pair)));
    let report_expiry = || {
        metrics
            .tls_certificate_expiry_seconds
            .set(pairs().map(|(_, pair)| pair.current.load().expires).min().unwrap_or(0));
    };
    report_expiry();
    join_all(pairs().map(async |(tls, pair)| {
        let what = format!("the certificate in {}", pair.cert.display());
        file_watch::watch(&what, &metrics.tls_reloads, async || tls.reload(pair).inspect(|_| report_expiry())).await;
    }))
    .await;
    std::future::pending::<()>().await;
}
