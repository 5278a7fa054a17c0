//! The certificates with which the node serves TLS in the place of the application's own HTTPS server.
//!
//! Invariant: a certificate stays between two processes of the application, so its port never accepts plain HTTP.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use arc_swap::ArcSwap;
use rustls::sign::SingleCertAndKey;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::{
    files::tls_pair::{CertificatePair, acceptor},
    net::tls_tickets::{TicketSettings, Tickets},
};

/// A chain and its key, which exist only in memory.
#[derive(Clone)]
pub(crate) struct OwnCertificate {
    acceptor: TlsAcceptor,
    expires: i64,
}

impl OwnCertificate {
    /// Parses both from PEM, or explains why they are unusable.
    pub(crate) fn parse(chain: &str, key: &str, tickets: &TicketSettings) -> Result<OwnCertificate, String> {
        let pair = CertificatePair::new(chain.as_bytes(), key.as_bytes(), Path::new("`cert`"), Path::new("`key`"))?;
        let tickets = Arc::new(Tickets::of_application(tickets, &pair.key.cert));
        let acceptor = acceptor(Arc::new(SingleCertAndKey::from(pair.key)), Some(tickets))?;
        Ok(OwnCertificate { acceptor, expires: pair.expires })
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.acceptor.clone()
    }

    /// The time of expiry, in Unix seconds.
    pub(crate) fn expires(&self) -> i64 {
        self.expires
    }
}

/// The certificate of each port that has one.
#[derive(Default)]
pub(crate) struct OwnCertificates(ArcSwap<BTreeMap<u16, OwnCertificate>>);

impl OwnCertificates {
    /// Applies to later connections. Without a certificate, the port serves plain HTTP.
    pub(crate) fn set(&self, port: u16, certificate: Option<&OwnCertificate>) {
        self.0.rcu(|all| {
            let mut all = BTreeMap::clone(all);
            all.remove(&port);
            all.extend(certificate.map(|certificate| (port, certificate.clone())));
            all
        });
    }

    pub(crate) fn has_one_for(&self, port: u16) -> bool {
        self.0.load().contains_key(&port)
    }

    pub(crate) fn for_connection(&self, tcp: &TcpStream) -> Option<OwnCertificate> {
        let all = self.0.load();
        let any = all.values().next()?;
        tcp.local_addr().map_or(Some(any), |local| all.get(&local.port())).cloned()
    }
}
