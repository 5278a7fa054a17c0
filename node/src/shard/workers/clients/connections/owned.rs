//! The state of one connection of a worker.

use std::sync::Arc;

use bytestring::ByteString;
use protocol::engine::session::CloseReason;
use thin_vec::ThinVec;

use super::late_keys::LateKeys;
use crate::{
    shard::{
        socket_ref::SocketRef,
        workers::clients::{
            reconnects::Reconnects,
            resume::{Saved, transitions::Portable},
        },
    },
    worker::{
        ConnId,
        link::Link,
        route::{
            RouteKey,
            rules::{AckRules, Match},
        },
    },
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
    /// exit, or if a later packet may choose its worker.
    pub(crate) saved: Option<Box<Saved>>,
    /// The routing key that selects its worker.
    pub(crate) route: Option<RouteKey>,
    /// The index of the rule of `workers.route_by` that has found `route`.
    pub(crate) rule: u8,
    pub(super) late: Option<Box<LateKeys>>,
    /// When `workers.route_by` routes by namespace: the routing keys of the namespaces that this connection has used.
    /// Its worker keeps ownership of those keys until the connection leaves.
    pub(crate) claimed: ThinVec<RouteKey>,
    pub(crate) ending: Option<Ending>,
    pub(crate) reconnects: Reconnects,
}

impl Owned {
    pub(crate) fn new(id: ConnId, link: Arc<Link>, saved: Option<Box<Saved>>, route: Option<(RouteKey, u8)>) -> Owned {
        Owned {
            id,
            link,
            reserved: ThinVec::new(),
            outside_own_room: ThinVec::new(),
            saved,
            route: route.map(|(key, _)| key),
            rule: route.map_or(0, |(_, rule)| rule),
            late: None,
            claimed: ThinVec::new(),
            ending: None,
            reconnects: Reconnects::default(),
        }
    }

    /// Frees the saved handshake data if it was kept only to route the connection to the worker of its first namespace.
    /// Call this once the connection has reached that worker.
    pub(crate) fn settle(&mut self) {
        self.saved.take_if(|_| !self.claimed.is_empty() && !self.link.hello().resume);
    }

    /// The routing keys (`workers.route_by`) that this connection's worker must own on its behalf.
    pub(crate) fn routes(&self) -> impl Iterator<Item = RouteKey> {
        let first = self.route.filter(|_| self.claimed.is_empty());
        let late = self.late.iter().flat_map(|late| late.keys());
        first.into_iter().chain(self.claimed.iter().copied()).chain(late)
    }

    pub(crate) fn has_key(&self, key: RouteKey) -> bool {
        self.route == Some(key) || self.late.as_ref().is_some_and(|late| late.keys().any(|other| other == key))
    }

    /// Adds a key after the handshake. Returns the key that the connection must give up for it, if any.
    pub(crate) fn add_key(&mut self, found: &Match<'_>, routes: bool) -> Option<RouteKey> {
        let late = self.late.get_or_insert_default();
        if let Some(first) = self.route.filter(|_| late.keys().next().is_none()) {
            late.insert(first, "", None);
        }
        if routes {
            self.route = Some(found.key);
            self.rule = found.rule;
        }
        late.insert(found.key, &found.text, self.route)
    }

    pub(crate) fn remove_key(&mut self, key: RouteKey) {
        let late = self.late.get_or_insert_default();
        late.retain(|other| other != key);
        if self.route == Some(key) {
            self.route = late.keys().last();
        }
    }

    pub(crate) fn late_keys(&self) -> Option<&LateKeys> {
        self.late.as_deref()
    }

    pub(crate) fn late_keys_mut(&mut self) -> &mut LateKeys {
        self.late.get_or_insert_default()
    }

    /// The rules that read the worker's ack with this id, if any.
    pub(crate) fn take_ack(&mut self, namespace: &str, id: u64) -> Option<AckRules> {
        self.late.as_mut()?.take_ack(namespace, id)
    }

    /// Forgets the keys that only its last worker has had for it.
    pub(super) fn keep_only_route(&mut self) {
        self.claimed.clear();
        if let Some(late) = &mut self.late {
            late.retain(|key| Some(key) == self.route);
        }
    }

    /// Whether the connection goes on at another worker if its own ends.
    pub(crate) fn outlives_worker(&self) -> bool {
        self.saved.is_some() && self.link.hello().resume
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
