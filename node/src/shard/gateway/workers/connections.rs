//! Which worker owns each connection of a shard.
//!
//! Invariants:
//! - A connection belongs to one link from its handshake until it ends.
//! - The worker receives exactly one `CLOSED` for each `OPEN` that it does not refuse, and nothing after it.

use std::sync::Arc;

use bytestring::ByteString;
use protocol::engine::session::CloseReason;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::{
    shard::gateway::SocketRef,
    util::conn_key::{ConnKey, OwnMap},
    worker::{
        ConnId,
        command::Verdict,
        event::Event,
        link::{Link, LinkId},
    },
};

/// A handshake for which there is no session yet.
struct Handshake {
    link: Arc<Link>,
    /// Present until the worker has decided.
    verdict: Option<oneshot::Sender<Verdict>>,
    /// The worker has already closed the connection.
    closed: bool,
}

/// A connection that belongs to a worker.
pub(super) struct Owned {
    pub(super) id: ConnId,
    pub(super) link: Arc<Link>,
    /// The sockets whose CONNECT the worker has not decided on, oldest first.
    pub(super) reserved: Vec<SocketRef>,
    /// The namespaces whose socket has left the room that is named by its id.
    pub(super) outside_own_room: Vec<ByteString>,
    /// The client takes the last argument of every event as its recovery token.
    pub(super) recoverable: bool,
}

impl Owned {
    pub(super) fn has_reserved(&self, namespace: &str) -> bool {
        self.reserved.iter().any(|socket| socket.namespace == namespace)
    }

    /// Takes the reservation that a CONNECT or CONNECT_ERROR packet replies to: the one whose id is in the packet's
    /// `body`, or else the oldest.
    pub(super) fn take_reserved(&mut self, namespace: &str, body: &str) -> Option<SocketRef> {
        let in_namespace = || self.reserved.iter().enumerate().filter(|(_, socket)| socket.namespace == namespace);
        let named = in_namespace().find(|(_, socket)| body.contains(&*socket.socket));
        let socket = self.reserved.remove(named.or_else(|| in_namespace().next())?.0);
        self.reserved.shrink_to_fit();
        Some(socket)
    }
}

/// The workers' connections on one shard.
pub(in crate::shard::gateway) struct Connections {
    shard: u8,
    next_serial: u64,
    handshakes: OwnMap<ConnId, Handshake>,
    keys: OwnMap<ConnId, ConnKey>,
    owned: OwnMap<ConnKey, Owned>,
}

/// Handshakes.
impl Connections {
    pub(super) fn new(shard: u8) -> Connections {
        let (handshakes, keys, owned) = Default::default();
        Connections { shard, next_serial: 0, handshakes, keys, owned }
    }

    pub(super) fn offer(&mut self, link: &Arc<Link>, request: &Value) -> (ConnId, oneshot::Receiver<Verdict>) {
        self.next_serial += 1;
        let (id, (verdict, decided)) = (ConnId::new(self.shard, self.next_serial), oneshot::channel());
        link.add_connection();
        link.queue(Event::Open(id, request));
        self.handshakes.insert(id, Handshake { link: link.clone(), verdict: Some(verdict), closed: false });
        (id, decided)
    }

    /// Passes a worker's decision to the task that serves the handshake.
    pub(super) fn decide(&mut self, link: LinkId, id: ConnId, verdict: Verdict) {
        let Some(handshake) = self.handshakes.get_mut(&id).filter(|it| it.link.id() == link) else { return };
        let Some(to) = handshake.verdict.take() else { return };
        if matches!(verdict, Verdict::Refuse { .. }) {
            handshake.link.remove_connection();
            self.handshakes.remove(&id);
        }
        // If the client has left, its task has withdrawn the handshake or is about to.
        let _ = to.send(verdict);
    }

    /// Makes a connection close as soon as its session is opened.
    pub(super) fn close_handshake(&mut self, link: LinkId, id: ConnId) {
        if let Some(handshake) = self.handshakes.get_mut(&id).filter(|it| it.link.id() == link) {
            handshake.closed = true;
        }
    }

    /// Fails the undecided handshakes of a link.
    pub(super) fn fail_handshakes(&mut self, link: LinkId) {
        self.handshakes.values_mut().filter(|it| it.link.id() == link).for_each(|it| it.verdict = None);
    }

    pub(super) fn withdraw(&mut self, id: ConnId) {
        if let Some(Handshake { link, .. }) = self.handshakes.remove(&id) {
            link.remove_connection();
            link.queue(Event::Closed(id, reason_text(CloseReason::TransportClose)));
        }
    }

    /// Assigns a new session to the worker that accepted its handshake. Returns false if it has to be closed at once.
    pub(in crate::shard::gateway) fn attach(&mut self, id: ConnId, key: ConnKey) -> bool {
        let Some(Handshake { link, closed, .. }) = self.handshakes.remove(&id) else { return false };
        let stays = !closed && !link.has_ended() && !link.is_stopping();
        self.keys.insert(id, key);
        let (reserved, outside_own_room) = Default::default();
        self.owned.insert(key, Owned { id, link, reserved, outside_own_room, recoverable: false });
        stays
    }
}

/// Open connections. Each method does nothing for a connection that has no worker.
impl Connections {
    pub(super) fn get(&self, key: ConnKey) -> Option<&Owned> {
        self.owned.get(&key)
    }

    pub(super) fn get_mut(&mut self, key: ConnKey) -> Option<&mut Owned> {
        self.owned.get_mut(&key)
    }

    /// Finds a connection that a link's frame names.
    pub(super) fn find(&self, link: LinkId, id: ConnId) -> Option<ConnKey> {
        self.keys.get(&id).copied().filter(|key| self.belongs_to(*key, link))
    }

    pub(super) fn belongs_to(&self, key: ConnKey, link: LinkId) -> bool {
        self.get(key).is_some_and(|owned| owned.link.id() == link)
    }

    pub(super) fn of_link(&self, link: LinkId) -> Vec<ConnKey> {
        self.owned.iter().filter(|(_, owned)| owned.link.id() == link).map(|(key, _)| *key).collect()
    }

    /// Whether the connection's input has to wait for its worker.
    pub(in crate::shard::gateway) fn lacks_credit(&self, key: ConnKey) -> bool {
        self.get(key).is_some_and(|owned| !owned.link.has_credit() && !owned.link.has_ended())
    }

    /// Ends the worker's ownership of a connection.
    pub(in crate::shard::gateway) fn detach(&mut self, key: ConnKey, reason: CloseReason) {
        if let Some(Owned { id, link, .. }) = self.owned.remove(&key) {
            self.keys.remove(&id);
            link.remove_connection();
            link.queue(Event::Closed(id, reason_text(reason)));
        }
    }

    pub(in crate::shard::gateway) fn notify_upgraded(&self, key: ConnKey) {
        self.notify(key, Event::Upgraded);
    }

    pub(in crate::shard::gateway) fn notify_pong(&self, key: ConnKey) {
        if self.get(key).is_some_and(|owned| owned.link.hello().pongs) {
            self.notify(key, Event::Pong);
        }
    }

    /// Reports a join that the socket's worker did not request.
    pub(in crate::shard::gateway) fn notify_joined(&self, socket: &SocketRef, rooms: &[ByteString]) {
        self.notify(socket.key, |conn| Event::Joined { conn, namespace: &socket.namespace, rooms });
    }

    /// Reports a leave that the socket's worker did not request.
    pub(in crate::shard::gateway) fn notify_left(&self, socket: &SocketRef, rooms: &[ByteString]) {
        self.notify(socket.key, |conn| Event::Left { conn, namespace: &socket.namespace, rooms });
    }

    /// Reports a disconnect that the socket's worker did not request.
    pub(in crate::shard::gateway) fn notify_disconnected(&self, socket: &SocketRef) {
        self.notify(socket.key, |conn| Event::Disconnected { conn, namespace: &socket.namespace });
    }

    /// Queues a frame for the connection's worker.
    pub(super) fn notify<'a>(&self, key: ConnKey, event: impl FnOnce(ConnId) -> Event<'a>) {
        if let Some(owned) = self.get(key) {
            owned.link.queue(event(owned.id));
        }
    }
}

/// The reason that Socket.IO passes to `disconnect` handlers.
fn reason_text(reason: CloseReason) -> &'static str {
    match reason {
        CloseReason::TransportClose | CloseReason::ClientClose | CloseReason::Draining | CloseReason::Rebalanced => {
            "transport close"
        }
        CloseReason::TransportError
        | CloseReason::SlowConsumer
        | CloseReason::RateLimited
        | CloseReason::Overloaded => "transport error",
        CloseReason::PingTimeout => "ping timeout",
        CloseReason::ParseError => "parse error",
        CloseReason::ServerClose | CloseReason::ConnectTimeout | CloseReason::Unauthorized => "forced close",
    }
}
