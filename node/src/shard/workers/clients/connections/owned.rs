//! The state of one connection of a worker.

use std::sync::Arc;

use bytestring::ByteString;
use protocol::engine::session::CloseReason;
use thin_vec::ThinVec;

use crate::{
    shard::{
        socket_ref::SocketRef,
        workers::clients::{
            reconnects::Reconnects,
            resume::{Saved, transitions::Portable},
        },
    },
    worker::{ConnId, link::Link, route::RouteKey},
};

/// The steps of a graceful close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The transport is closing, and the client's last packets are still passed to the worker.
    Reading,
    /// The worker has been sent `CLOSED`. The sockets stay until the worker has saved their sessions for recovery.
    Parking(CloseReason),
}

/// A connection that belongs to a worker.
pub(crate) struct Owned {
    pub(crate) id: ConnId,
    /// The link to the connection's worker, or to its previous worker while the connection waits for a new one.
    pub(crate) link: Arc<Link>,
    /// The sockets whose CONNECT the worker has not decided on, oldest first.
    pub(crate) reserved: ThinVec<SocketRef>,
    /// The namespaces in which the connection's socket has left the room of its own socket id.
    pub(crate) outside_own_room: ThinVec<ByteString>,
    /// The data needed to open this connection at another worker. Kept only if the connection can survive its worker's
    /// exit, or if its worker will be chosen by a CONNECT that has not arrived yet.
    pub(crate) saved: Option<Box<Saved>>,
    pub(crate) route: Option<RouteKey>,
    /// When `workers.route_by` routes by namespace: the routing keys of the namespaces that this connection has used.
    /// Its worker keeps ownership of those keys until the connection leaves.
    pub(crate) claimed: ThinVec<RouteKey>,
    pub(crate) ending: Option<Ending>,
    pub(crate) reconnects: Reconnects,
}

impl Owned {
    /// Frees the saved handshake data if it was kept only to route the connection to its first worker. Call this once
    /// the connection has reached that worker.
    pub(crate) fn settle(&mut self) {
        self.saved.take_if(|_| self.route.is_some() && !self.link.hello().resume);
    }

    /// The routing keys (`workers.route_by`) that this connection's worker must own on its behalf.
    pub(crate) fn routes(&self) -> impl Iterator<Item = RouteKey> {
        self.route.filter(|_| self.claimed.is_empty()).into_iter().chain(self.claimed.iter().copied())
    }

    pub(crate) fn portable(&self) -> Portable {
        match self.saved {
            None => Portable::Nothing,
            Some(_) if self.link.hello().resume => Portable::Sockets,
            Some(_) => Portable::Handshake,
        }
    }

    pub(crate) fn has_reserved(&self, namespace: &str) -> bool {
        self.reserved.iter().any(|socket| socket.namespace == namespace)
    }

    /// Removes and returns the pending socket that a worker's `CONNECT` or `CONNECT_ERROR` packet replies to: the one
    /// in `namespace` whose id is in the packet's `body`, or else the oldest there.
    pub(crate) fn take_reserved(&mut self, namespace: &str, body: &str) -> Option<SocketRef> {
        let in_namespace = || self.reserved.iter().enumerate().filter(|(_, socket)| socket.namespace == namespace);
        let named = in_namespace().find(|(_, socket)| body.contains(&*socket.socket));
        let socket = self.reserved.remove(named.or_else(|| in_namespace().next())?.0);
        self.reserved.shrink_to_fit();
        Some(socket)
    }
}
