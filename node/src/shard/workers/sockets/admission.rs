//! Creates the sockets that a worker admits.
//!
//! Invariant: afterwards the worker and the node list the same rooms for the socket, once the worker has read its link.

use std::{collections::HashSet, time::Instant};

use bytestring::ByteString;
use protocol::engine::session::CloseReason;

use super::{changes::Changes, closing::close, membership::Membership, pages, tracker::Tracker};
use crate::{
    config::Recovery,
    logging::log_limit::warn_limited,
    metrics::RejectReason,
    policy::credentials::Credentials,
    shard::{
        audience::EVERYONE,
        disconnect::DisconnectReason,
        recovery::{Phase, RecoveryIntent, Session, SessionId},
        socket_ref::SocketRef,
        workers::{clients::reconnects::INHERITED_FOR, delivery::Message, host::Host},
    },
    worker::{
        command::{Admit, Change},
        link::Link,
        packet::Packet,
        room_types::{Member, typed_name},
        rooms,
    },
};

/// A view for admitting sockets.
pub(crate) struct Admission<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

impl<'a, G: Host> Admission<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Admission<'a, G> {
        Admission { gateway, now }
    }

    /// Creates a socket without rooms, and writes its CONNECT packet. Returns false if the connection is closed instead.
    pub(crate) fn create(&mut self, socket: &SocketRef, admit: &Admit) -> bool {
        let marked = self.with_marked_pid(socket, &admit.packet);
        let (gateway, key) = (&mut *self.gateway, socket.key);
        if gateway.workers().connections.get(key).is_none() {
            return false;
        }
        if let Some(earlier) = gateway.clients().socket_in(key, &socket.namespace) {
            gateway.remove_socket(&earlier, DisconnectReason::Dismissed, self.now);
        }
        if !gateway.env().settings.policy.enter_namespace(&socket.namespace) {
            gateway.tally().rejected.push(RejectReason::Namespaces);
            warn_limited!("closing a connection: too many namespaces of one pattern are in use (max_names)");
            close(gateway, key, CloseReason::Overloaded, self.now);
            return false;
        }
        gateway.clients_mut().insert_socket(socket);
        gateway.tally().sockets += 1;
        gateway.workers_mut().interest.add(&socket.socket);
        if let Some(since) = gateway.clients_mut().get_mut(key).and_then(|connection| connection.mark_connected()) {
            gateway.env().context.metrics.handshake_duration_seconds.observe(self.now.saturating_duration_since(since));
        }
        gateway.report_connected(socket);
        let connect = marked.as_ref().unwrap_or(&admit.packet);
        gateway.delivery().send_packet(key, connect, Message::of(connect.frames()), self.now);
        true
    }

    /// The CONNECT packet for a client that must be recognized when it returns, and has no session to show for that.
    fn with_marked_pid(&mut self, socket: &SocketRef, connect: &Packet) -> Option<Packet> {
        if !self.gateway.env().settings.config.replay.is_on() {
            return None;
        }
        let owned = self.gateway.workers_mut().connections.get_mut(socket.key)?;
        if connect.body().contains(r#""pid""#) {
            return None;
        }
        let pid = owned.reconnects.issue_pid(socket, self.now)?;
        pages::record(self.gateway, socket, self.now);
        Some(connect.with_pid(&pid))
    }

    /// Gives a new socket its session and its rooms.
    pub(crate) fn start(&mut self, socket: &SocketRef, link: &Link, admit: Admit, credentials: Option<Credentials>) {
        let intent = admit.session.then(|| RecoveryIntent::of(Recovery::Always, Some(admit.packet.body()))).flatten();
        let has_session = matches!(intent, Some(RecoveryIntent::Recover { .. }));
        let owned = self.gateway.workers_mut().connections.get_mut(socket.key);
        let inherited = owned.and_then(|owned| owned.reconnects.admit(socket, has_session, self.now));
        if let Some(RecoveryIntent::Recover { pid, .. }) = intent {
            let id = SessionId::new(&pid);
            let mut session = Session::new(id, credentials.map(|it| it.hash_for(&pid)), Phase::Live);
            if let Some(inherited) = inherited.filter(|positions| !positions.is_empty()) {
                session.positions = inherited;
                // The token now has the room offsets of the client's previous session. Schedule a checkpoint to drop
                // them once no replay can need them.
                self.gateway.schedule_checkpoint(self.now + INHERITED_FOR, socket);
            }
            let mut tracker = Tracker::new(self.gateway, self.now);
            session.trail = Some(Box::default());
            tracker.open(socket, session);
            tracker.note_owner(socket, link.hello().source());
        }
        Membership::new(self.gateway, self.now).enter_namespace(socket);
        Changes::new(self.gateway, socket, self.now).apply(&Change::Join(admit.rooms), &[]);
    }

    /// Merges two sets of changes to the rooms that a worker was `offered`: its middleware's, which gave `listed`, and
    /// those that other workers and the HTTP API made meanwhile.
    pub(crate) fn reconcile(&mut self, socket: &SocketRef, offered: &[ByteString], listed: &[ByteString]) {
        let mut changes = Changes::new(self.gateway, socket, self.now);
        changes.adapt_to_worker();
        changes.apply(&Change::Leave(without(offered, listed)), &[]);
        changes.apply(&Change::Join(without(listed, offered)), &[]);
        let (actual, connections) = (rooms_of(self.gateway, socket), &self.gateway.workers().connections);
        let (joined, mut left) = (without(&actual, listed), without(listed, &actual));
        left.retain(|room| *room != socket.socket);
        if connections.get(socket.key).is_some_and(|owned| owned.outside_own_room.contains(&socket.namespace)) {
            left.push(socket.socket.clone());
        }
        let mut changes = Changes::new(self.gateway, socket, self.now);
        changes.report_missing(&Change::Leave(left), listed);
        changes.report_missing(&Change::Join(joined), listed);
    }
}

/// A socket's rooms as its worker lists them.
pub(crate) fn rooms_of(gateway: &impl Host, socket: &SocketRef) -> Vec<ByteString> {
    gateway.workers().link_of(socket.key).map(|link| rooms_for(gateway, socket, link)).unwrap_or_default()
}

/// A socket's rooms as the worker of `link` would list them.
pub(crate) fn rooms_for(gateway: &impl Host, socket: &SocketRef, link: &Link) -> Vec<ByteString> {
    for_worker(&gateway.members().room_names(socket), &socket.socket, link.hello().types)
}

/// Converts the room `names` of the socket `id` to the form that its worker uses. Omits hidden rooms, and the rooms of
/// the namespace and of the socket's own id.
pub(crate) fn for_worker(names: &[&str], id: &str, has_types: bool) -> Vec<ByteString> {
    let all: HashSet<&str> = names.iter().copied().collect();
    let member = |name| if has_types { Member::of(name, |name| all.contains(name)) } else { Member::Untyped };
    let listed = names.iter().copied().filter(|name| *name != EVERYONE && *name != id && !rooms::is_hidden(name));
    listed.flat_map(|name| member(name).kinds().iter().map(|kind| typed_name(rooms::unescape(name), *kind))).collect()
}

fn without(rooms: &[ByteString], others: &[ByteString]) -> Vec<ByteString> {
    let others: HashSet<&str> = others.iter().map(|room| &**room).collect();
    rooms.iter().filter(|room| !others.contains(&room[..])).cloned().collect()
}
