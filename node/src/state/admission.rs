//! Admission control: permits for accepted sockets and for new sessions.
//!
//! Invariants:
//! - A permit is released by dropping it, on any thread.
//! - A refused client holds nothing, and has affected only the rate limit of its address.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use http::{HeaderName, Request};
use protocol::engine::Revision;

use crate::{
    metrics::RejectReason,
    state::{
        auth::handshake::Headers,
        ip_limits::{Addresses, Client, Excess, Kind},
        settings::Live,
    },
    util::query::Query,
};

/// The response text for clients whose address is temporarily barred.
pub(crate) const BARRED: &str = "clients from your address were refused too often; try again in a minute\n";

/// The permit of one session, which counts against the limits of the node and of the client's address.
pub(crate) struct Place {
    permits: Arc<Permits>,
    client: Option<Client>,
    /// The fingerprint of any credentials in the session's first request.
    credentials: u64,
}

/// An admitted client: its permit, the random part of its session id and the details of its first request.
pub(crate) struct Newcomer {
    pub(crate) place: Place,
    pub(crate) random: [u8; 12],
    pub(crate) address: IpAddr,
    /// The headers of the first request that handlers need.
    pub(crate) headers: Headers,
    /// The query of the first request, for Socket.IO 1 and 2 clients, which pass their parameters there.
    pub(crate) old: Option<Box<str>>,
    /// Whether the client accepts any number of packets in a polling response.
    pub(crate) long_responses: bool,
}

/// The permit of an HTTP connection, held until it closes or is upgraded to a WebSocket.
pub(crate) struct Visitor {
    permits: Arc<Permits>,
    client: Option<Client>,
}

/// Why a connection or session is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoPlace {
    /// The node has reached `limits.connections`.
    Full,
    /// The node is shutting down.
    Stopping,
    /// The node is under memory pressure.
    Memory,
    /// The node is running out of file descriptors.
    Descriptors,
    /// The client's address exceeds a limit.
    Address(Excess),
}

impl NoPlace {
    /// The label of this refusal in the metrics.
    pub(crate) fn reason(self) -> RejectReason {
        match self {
            NoPlace::Full => RejectReason::Connections,
            NoPlace::Stopping => RejectReason::Draining,
            NoPlace::Memory => RejectReason::Memory,
            NoPlace::Descriptors => RejectReason::Descriptors,
            NoPlace::Address(Excess::Open) => RejectReason::PerIp,
            NoPlace::Address(Excess::Rate) => RejectReason::PerIpRate,
            NoPlace::Address(Excess::Barred) => RejectReason::FailedAuth,
        }
    }

    /// The HTTP status and response text for the refused client.
    pub(crate) fn answer(self) -> (u16, &'static str) {
        match self {
            NoPlace::Full => (503, "this node has as many connections as it may have\n"),
            NoPlace::Stopping => (503, "this node stops; others go on\n"),
            NoPlace::Memory => (503, "this node is short of memory\n"),
            NoPlace::Descriptors => (503, "this node is short of descriptors\n"),
            NoPlace::Address(Excess::Open) => (429, "your address has as many connections as it may have\n"),
            NoPlace::Address(Excess::Rate) => (429, "connections from your address come too fast\n"),
            NoPlace::Address(Excess::Barred) => (429, BARRED),
        }
    }
}

/// Counts the sessions and HTTP connections of the node, in total and by client address, and issues a permit for each.
pub(crate) struct Permits {
    live: Live,
    addresses: Addresses,
    /// Open connections of all shards, the ones being opened included.
    connections: AtomicUsize,
    /// The headers of a connection's first request that are kept for the handler.
    headers: Vec<HeaderName>,
}

impl Permits {
    /// Starts without connections. Each session keeps the values of `headers` from its first request.
    pub(crate) fn new(live: Live, headers: Vec<HeaderName>) -> Arc<Permits> {
        let addresses = Addresses::new(&live.load().config.limits);
        Arc::new(Permits { live, addresses, connections: AtomicUsize::new(0), headers })
    }

    /// Open connections of all shards.
    pub(crate) fn open_connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// The limits per client address.
    pub(crate) fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Acquires a permit for a new session.
    pub(super) fn admit<T>(
        self: &Arc<Permits>,
        address: IpAddr,
        request: &Request<T>,
        now: Instant,
    ) -> Result<Newcomer, NoPlace> {
        let before = self.connections.fetch_add(1, Ordering::Relaxed);
        let mut place = Place { permits: self.clone(), client: None, credentials: 0 };
        if before >= self.live.load().config.limits.connections {
            return Err(NoPlace::Full);
        }
        place.client = self.addresses.enter(address, Kind::Session, now).map_err(NoPlace::Address)?;
        let mut random = [0; 12];
        getrandom::fill(&mut random).map_err(|_| NoPlace::Full)?;
        let query = request.uri().query().unwrap_or_default();
        let old = (Query::parse(query).revision() == Some(Revision::V3)).then(|| query.into());
        if place.client.is_some() {
            let headers: Vec<_> = self.headers.iter().flat_map(|name| request.headers().get_all(name)).collect();
            let parameters: Vec<_> = query.split('&').filter(|pair| !pair.starts_with("t=")).collect();
            place.credentials = self.addresses.fingerprint((headers, parameters));
        }
        let long_responses = accepts_long_responses(query);
        Ok(Newcomer {
            long_responses,
            place,
            random,
            address,
            headers: Headers::of_request(&self.headers, request),
            old,
        })
    }

    /// Acquires a permit for an accepted socket. A trusted proxy has no limit, because its clients are counted by their
    /// forwarded addresses.
    pub(crate) fn receive(self: &Arc<Permits>, address: IpAddr, now: Instant) -> Result<Visitor, NoPlace> {
        let client = if self.live.load().config.server.trusted_proxies.contains(address) {
            None
        } else {
            self.addresses.enter(address, Kind::Socket, now).map_err(NoPlace::Address)?
        };
        Ok(Visitor { permits: self.clone(), client })
    }
}

/// Whether the handshake is from a client other than python-engineio, which rejects responses of more than 16 packets. That
/// client's cache-busting parameter `t` is a decimal fraction or absent; the JavaScript client's is a short random word.
fn accepts_long_responses(query: &str) -> bool {
    query.split('&').any(|pair| pair.starts_with("t=") && !pair.contains('.'))
}

impl Place {
    /// Records a failed authentication with this `auth` object against the client's address.
    pub(crate) fn fail(&self, auth: Option<&str>, now: Instant) {
        if let Some(client) = self.client {
            self.permits.addresses.fail(client, (self.credentials, auth), now);
        }
    }

    /// Whether the client's address is barred after too many failed authentications.
    pub(crate) fn is_barred(&self, now: Instant) -> bool {
        self.client.is_some_and(|client| self.permits.addresses.is_barred(client, now))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.permits.connections.fetch_sub(1, Ordering::Relaxed);
        if let Some(client) = self.client {
            self.permits.addresses.leave(client, Kind::Session);
        }
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        if let Some(client) = self.client {
            self.permits.addresses.leave(client, Kind::Socket);
        }
    }
}

/// A minimal Engine.IO 4 handshake request.
#[cfg(test)]
pub(crate) fn handshake() -> Request<()> {
    Request::get("/?EIO=4").body(()).unwrap()
}
