//! Who is let in: sockets at the door, sessions at the handshake.
//!
//! Invariants: a place that was taken is given back by dropping it, wherever that happens; nobody who is refused has taken
//! anything, or changed more than the rate of his address.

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

/// What clients of an address are told that is refused for a while.
pub(crate) const BARRED: &str = "clients of your address were refused too often; again in a minute\n";

/// The place of one session.
pub(crate) struct Place {
    permits: Arc<Permits>,
    client: Option<Client>,
    /// The fingerprint of the credentials that its first request may have carried.
    credentials: u64,
}

/// Somebody who has a place, and the random part of the name that the session will get.
pub(crate) struct Newcomer {
    pub(crate) place: Place,
    pub(crate) random: [u8; 12],
    pub(crate) address: IpAddr,
    /// What the program wants to know of its first request.
    pub(crate) headers: Headers,
    /// The query of that request, if it is a client of Socket.IO 1 or 2, which speaks by it.
    pub(crate) old: Option<Box<str>>,
    /// Its client accepts any number of packets in a polling response.
    pub(crate) long_responses: bool,
}

/// A socket that is no WebSocket, or not yet.
pub(crate) struct Visitor {
    permits: Arc<Permits>,
    client: Option<Client>,
}

/// Why there is no place. Nothing was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoPlace {
    /// `limits.connections` are open.
    Full,
    /// The node stops.
    Stopping,
    /// Memory is short.
    Memory,
    /// Descriptors are short.
    Descriptors,
    /// The address has or asks for too much.
    Address(Excess),
}

impl NoPlace {
    /// Its label.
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

    /// HTTP status, and a line for whoever is refused.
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

    /// Takes a place for one more session of a client.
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

    /// Lets a socket in. Of a trusted proxy there may be any number: its clients are told apart by what it says of them.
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
    /// Its client was refused with this `auth` object.
    pub(crate) fn fail(&self, auth: Option<&str>, now: Instant) {
        if let Some(client) = self.client {
            self.permits.addresses.fail(client, (self.credentials, auth), now);
        }
    }

    /// Whether clients of its address were not admitted too often.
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

/// The first request of a client of today.
#[cfg(test)]
pub(crate) fn handshake() -> Request<()> {
    Request::get("/?EIO=4").body(()).unwrap()
}
