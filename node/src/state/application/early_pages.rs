//! An HTTP server of the application that has no Socket.IO server yet, such as that of a setup page.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::worker::profile::PeerToken;

/// For how long the node expects a Socket.IO server after an HTTP server has begun to listen.
pub(crate) const ATTACH_TIME: Duration = Duration::from_secs(5);

pub(crate) struct EarlyPages {
    address: SocketAddr,
    token: PeerToken,
    expects_worker: bool,
    since: Instant,
}

impl EarlyPages {
    /// With `expects_worker`, handshakes wait at the node during [`ATTACH_TIME`].
    pub(crate) fn new(address: SocketAddr, token: PeerToken, expects_worker: bool, now: Instant) -> EarlyPages {
        EarlyPages { address, token, expects_worker, since: now }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn token(&self) -> PeerToken {
        self.token
    }

    /// Whether the server has been without Socket.IO for [`ATTACH_TIME`].
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        now >= self.since + ATTACH_TIME
    }

    /// The server may attach Socket.IO only at a handshake, or pass that on to another process.
    pub(crate) fn takes_handshakes(&self, now: Instant) -> bool {
        !self.expects_worker || self.is_overdue(now)
    }
}
