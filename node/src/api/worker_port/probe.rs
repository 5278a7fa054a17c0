//! Finds out over TCP whether another instance with the cluster's secret runs at an address.
//!
//! Invariants:
//! - The probe ends after the TLS handshake, so it sends no key.
//! - This node's own port is no peer, under whichever address it is listed.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use mesh::verifier::{CertificateRule, Verifier};
use ring::hmac;
use rustls::{CertificateError, ClientConfig, Error};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;

use super::{SIGNATURE_BYTES, tag_key};
use crate::{config::HeldKey, files::tls_pair::provider};

const TIMEOUT: Duration = Duration::from_secs(3);

/// A TLS client that checks whether another instance with the cluster's secret listens on a worker port.
#[derive(Clone)]
pub(crate) struct PeerProbe {
    connector: TlsConnector,
    own: CertificateDer<'static>,
    /// The worker port's number minus the mesh port's number, which is the same on all identically configured
    /// instances.
    port_offset: u16,
}

impl PeerProbe {
    pub(super) fn new(keys: &[HeldKey; 2], own: CertificateDer<'static>, port_offset: u16) -> Result<PeerProbe, Error> {
        let verifier = Verifier(Tags(keys.each_ref().map(tag_key)), provider().signature_verification_algorithms);
        let config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(PeerProbe { connector: Arc::new(config).into(), own, port_offset })
    }

    /// Whether another instance with the cluster's secret completes a TLS handshake on the worker port that corresponds
    /// to the mesh address `mesh`.
    pub(crate) async fn finds_peer(&self, mesh: SocketAddr) -> bool {
        let handshake = async {
            let tcp = TcpStream::connect((mesh.ip(), mesh.port().wrapping_add(self.port_offset))).await?;
            self.connector.connect(ServerName::from(mesh.ip()), tcp).await
        };
        let Ok(Ok(stream)) = timeout(TIMEOUT, handshake).await else { return false };
        stream.get_ref().1.peer_certificates().is_some_and(|chain| !chain.contains(&self.own))
    }
}

/// Accepts a certificate whose signature field holds an HMAC tag made with one of these keys.
#[derive(Debug)]
struct Tags([hmac::Key; 2]);

impl CertificateRule for Tags {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: UnixTime,
    ) -> Result<(), Error> {
        let (signed, tags) = leaf.split_last_chunk::<SIGNATURE_BYTES>().ok_or(CertificateError::BadEncoding)?;
        let is_valid = |tag| self.0.iter().any(|key| hmac::verify(key, signed, tag).is_ok());
        tags.chunks(SIGNATURE_BYTES / 2).any(is_valid).ok_or(CertificateError::BadSignature.into())
    }
}
