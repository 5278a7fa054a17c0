//! The connections of a shard and their sockets, with the indexes, timers and flush lists that refer to them.
//!
//! Invariants:
//! - A connection is indexed by its session id, and a socket by its socket id, for exactly as long as it exists.
//! - A connection has one effective timer, the earliest. Superseded entries are skipped when they come due.
//! - A connection is on the flush list at most once.
//! - A failed write only marks its connection as broken. It is closed later, when no room's members are being iterated.

use std::{cmp::Reverse, collections::BinaryHeap, rc::Rc, time::Instant};

use bytestring::ByteString;
use protocol::{engine::session::CloseReason, sid::Sid};
use serde_json::value::RawValue;
use slab::Slab;
use smallvec::SmallVec;

use self::index::Index;
use super::{
    Connection, Socket,
    traced::{Requested, Traced},
    ws_writer::{Next, WireHandle},
};
use crate::{
    auth::identity::Identity,
    formats::conn_key::ConnKey,
    policy::credentials::Credentials,
    runtime::clock,
    shard::{
        counters::Tally,
        env::Env,
        recovery::{Phase, RecoveryAttempt, Session},
        room::Rooms,
        socket_ref::SocketRef,
    },
    trace::Cause,
};

mod index;

/// All connections and sockets of a shard.
#[derive(Default)]
pub(crate) struct Clients {
    /// Each connection with the serial number from its `ConnKey`, which detects a stale key after an index is reused.
    /// They are boxed, so that growing the table copies little, and a closed connection returns its memory.
    connections: Slab<(u32, Box<Connection>)>,
    next_serial: u32,
    by_sid: Index,
    by_socket_id: Index,
    timers: BinaryHeap<Reverse<(Instant, ConnKey)>>,
    /// Connections with output to flush in this turn.
    dirty: Vec<ConnKey>,
    /// Connections to close in this turn.
    broken: Vec<(ConnKey, CloseReason)>,
    traced: Traced,
}

/// Adding, removing and finding connections.
impl Clients {
    pub(crate) fn insert(&mut self, connection: Connection) -> ConnKey {
        self.next_serial = self.next_serial.wrapping_add(1);
        let (sid, serial) = (connection.sid, self.next_serial);
        let key = key(self.connections.insert((serial, Box::new(connection))), serial);
        self.by_sid.insert(&sid, key.index);
        key
    }

    /// Removes a connection whose sockets have been removed.
    pub(crate) fn remove(&mut self, key: ConnKey) -> Option<Connection> {
        self.get(key)?;
        let (_, connection) = self.connections.try_remove(key.index as usize)?;
        self.by_sid.remove(&connection.sid, key.index);
        self.traced.remove(key);
        Some(*connection)
    }

    pub(crate) fn get(&self, key: ConnKey) -> Option<&Connection> {
        let (serial, connection) = self.connections.get(key.index as usize)?;
        if *serial == key.serial { Some(connection) } else { None }
    }

    pub(crate) fn get_mut(&mut self, key: ConnKey) -> Option<&mut Connection> {
        let (serial, connection) = self.connections.get_mut(key.index as usize)?;
        if *serial == key.serial { Some(connection) } else { None }
    }

    /// Returns the connection only while `line` is its WebSocket. Input from a replaced or closed one must be ignored.
    pub(crate) fn get_by_websocket(&mut self, key: ConnKey, line: &Rc<WireHandle>) -> Option<&mut Connection> {
        let connection = self.get_mut(key)?;
        connection.wire.as_ref().is_some_and(|wire| wire.is(line)).then_some(connection)
    }

    pub(crate) fn find_session(&self, sid: &Sid) -> Option<ConnKey> {
        self.find(self.by_sid.candidates(sid), |connection| connection.sid == *sid)
    }

    fn find(
        &self,
        mut candidates: impl Iterator<Item = u32>,
        matches: impl Fn(&Connection) -> bool,
    ) -> Option<ConnKey> {
        candidates.find_map(|index| {
            let (serial, connection) = self.connections.get(index as usize)?;
            matches(connection).then_some(ConnKey { index, serial: *serial })
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConnKey, &Connection)> {
        self.connections.iter().map(|(index, (serial, connection))| (key(index, *serial), &**connection))
    }

    /// The size limit of a connection's next message. It is lower until the client has connected to a namespace.
    pub(crate) fn message_max(&self, env: &Env, key: ConnKey) -> usize {
        let max = env.settings.session.max_payload;
        let connected = self.get(key).is_none_or(|connection| connection.connecting_since.is_none());
        if connected { max } else { max.min(env.settings.config.limits.connect_bytes.bytes()) }
    }
}

/// Adding, removing and finding sockets.
impl Clients {
    /// Adds a socket that its client does not know of yet. Returns `false` if the connection is gone.
    pub(crate) fn insert_socket(&mut self, socket_ref: &SocketRef) -> bool {
        let Some(connection) = self.get_mut(socket_ref.key) else { return false };
        connection.sockets.push(Socket {
            namespace: socket_ref.namespace.clone(),
            id: socket_ref.socket.clone(),
            identity: None,
            rooms: SmallVec::new(),
            joining: Vec::new(),
            recovery: None,
        });
        self.by_socket_id.insert(&*socket_ref.socket, socket_ref.key.index);
        true
    }

    pub(crate) fn remove_socket(&mut self, socket_ref: &SocketRef) -> Option<Socket> {
        let sockets = &mut self.get_mut(socket_ref.key)?.sockets;
        let socket = sockets.swap_remove(sockets.iter().position(|socket| socket.id == socket_ref.socket)?);
        self.by_socket_id.remove(&*socket.id, socket_ref.key.index);
        Some(socket)
    }

    /// Gives a socket another id. Fails if the socket is gone, or if another socket of this shard has that id.
    pub(crate) fn rename_socket(&mut self, socket_ref: &SocketRef, id: ByteString) -> Option<SocketRef> {
        if *id != *socket_ref.socket && self.connection_of_socket(&id).is_some() {
            return None;
        }
        self.socket_mut(socket_ref)?.id = id.clone();
        self.by_socket_id.remove(&*socket_ref.socket, socket_ref.key.index);
        self.by_socket_id.insert(&*id, socket_ref.key.index);
        Some(SocketRef { socket: id, ..socket_ref.clone() })
    }

    /// Returns the socket, unless it is gone or another one has replaced it.
    pub(crate) fn socket(&self, socket_ref: &SocketRef) -> Option<&Socket> {
        let socket = self.get(socket_ref.key)?.socket(&socket_ref.namespace)?;
        (socket.id == socket_ref.socket).then_some(socket)
    }

    pub(crate) fn socket_mut(&mut self, socket_ref: &SocketRef) -> Option<&mut Socket> {
        let socket = self.get_mut(socket_ref.key)?.socket_mut(&socket_ref.namespace)?;
        (socket.id == socket_ref.socket).then_some(socket)
    }

    /// Finds the socket that a connection has in a namespace.
    pub(crate) fn socket_in(&self, key: ConnKey, namespace: &str) -> Option<SocketRef> {
        let socket = self.get(key)?.socket(namespace)?;
        Some(SocketRef { key, namespace: socket.namespace.clone(), socket: socket.id.clone() })
    }

    pub(crate) fn sockets_of(&self, key: ConnKey) -> Vec<SocketRef> {
        let sockets = self.get(key).into_iter().flat_map(|connection| &connection.sockets);
        sockets
            .map(|socket| SocketRef { key, namespace: socket.namespace.clone(), socket: socket.id.clone() })
            .collect()
    }

    pub(crate) fn find_socket(&self, id: &str) -> Option<SocketRef> {
        let key = self.connection_of_socket(id)?;
        let socket = self.get(key)?.sockets.iter().find(|socket| socket.id == id)?;
        Some(SocketRef { key, namespace: socket.namespace.clone(), socket: socket.id.clone() })
    }

    pub(crate) fn connection_of_socket(&self, id: &str) -> Option<ConnKey> {
        self.find(self.by_socket_id.candidates(id), |connection| connection.sockets.iter().any(|it| it.id == id))
    }

    /// The identity of a socket, or `None` if it is anonymous or gone.
    pub(crate) fn identity(&self, socket_ref: &SocketRef) -> Option<&Identity> {
        self.socket(socket_ref)?.identity.as_deref()
    }

    /// Replaces the data that the handler keeps with a socket.
    pub(crate) fn set_data(&mut self, socket_ref: &SocketRef, data: Option<Box<RawValue>>) {
        let Some(socket) = self.socket_mut(socket_ref) else { return };
        let identity = Identity { data, ..socket.identity.take().map(|identity| *identity).unwrap_or_default() };
        socket.identity = (!identity.is_anonymous()).then(|| Box::new(identity));
    }

    /// The credentials of a CONNECT with this `auth` on a connection.
    pub(crate) fn credentials(&self, key: ConnKey, auth: Option<&str>) -> Credentials {
        self.get(key).map(|connection| connection.permit.credentials().with_auth(auth)).unwrap_or_default()
    }

    /// The recovery state of a socket, if it is recoverable.
    pub(crate) fn recovery_mut(&mut self, socket_ref: &SocketRef) -> Option<&mut Session> {
        self.socket_mut(socket_ref)?.recovery.as_deref_mut()
    }

    /// The state of a socket's recovery, while that is in progress.
    pub(crate) fn recovering_mut(&mut self, socket_ref: &SocketRef) -> Option<&mut RecoveryAttempt> {
        match &mut self.recovery_mut(socket_ref)?.phase {
            Phase::Recovering(recovering) => Some(recovering),
            Phase::Opening(_) | Phase::Live => None,
        }
    }

    /// Whether the socket continues a recovered session.
    pub(crate) fn was_recovered(&self, socket_ref: &SocketRef) -> bool {
        self.socket(socket_ref).and_then(|socket| socket.recovery.as_deref()).is_some_and(|session| session.recovered)
    }

    /// Whether the socket's client still waits for the reply to its CONNECT.
    pub(crate) fn is_connecting(&self, socket_ref: &SocketRef) -> bool {
        self.socket(socket_ref).and_then(|socket| socket.recovery.as_deref()).is_some_and(|session| !session.is_live())
    }

    #[cfg(test)]
    pub(crate) fn socket_count(&self) -> usize {
        self.by_socket_id.len()
    }
}

/// What the trace keeps for connections.
impl Clients {
    pub(crate) fn traced(&self) -> &Traced {
        &self.traced
    }

    pub(crate) fn traced_mut(&mut self) -> &mut Traced {
        &mut self.traced
    }

    /// Records why a connection is about to be closed.
    pub(crate) fn explain(&mut self, key: ConnKey, cause: Cause) {
        if self.get(key).is_some() {
            self.traced.explain(key, cause);
        }
    }

    pub(crate) fn note_request(&mut self, key: ConnKey, request: Requested) {
        if self.get(key).is_some() {
            self.traced.note_request(key, request);
        }
    }

    pub(crate) fn take_request(&mut self, socket: &SocketRef) -> Option<Requested> {
        self.traced.take_request(socket.key, &socket.namespace)
    }

    /// Applies the live traces to a connection that has a new socket, user or WebSocket.
    pub(crate) fn review_probe(&mut self, key: ConnKey) {
        if let Some((_, connection)) = self.connections.get_mut(key.index as usize).filter(|it| it.0 == key.serial) {
            self.traced.review(key, connection);
        }
    }

    /// Applies the live traces to all connections, if one has started or ended.
    pub(crate) fn refresh_probes(&mut self, env: &Env, rooms: &Rooms) {
        if self.traced.refresh(env.context.trace.viewers(), clock::now) {
            for (index, (serial, connection)) in &mut self.connections {
                self.traced.note_rooms(connection, rooms);
                self.traced.review(key(index, *serial), connection);
            }
        }
    }
}

/// The timer of each connection.
impl Clients {
    /// Sets the connection's timer, if its earliest deadline is earlier than the timer that is set.
    pub(crate) fn arm_timer(&mut self, env: &Env, key: ConnKey) {
        let timeout = env.settings.config.socketio.connect_timeout;
        let Some(connection) = self.get_mut(key) else { return };
        let connect_by = connection.connecting_since.as_deref().map(|since| *since + timeout);
        let (assembly, resume) = (connection.limiter.assemble_by(), connection.limiter.resume_at());
        let auth_by = connection.auth_deadline.as_deref().copied();
        let due = [connection.session.poll_timeout(), connect_by, auth_by, assembly, resume];
        let Some(due) = due.into_iter().flatten().min() else { return };
        if connection.timer_at.is_none_or(|at| due < at) {
            connection.timer_at = Some(due);
            self.timers.push(Reverse((due, key)));
        }
    }

    /// Returns the next connection whose timer is due, and clears the timer.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<ConnKey> {
        while let Some(Reverse((at, key))) = self.timers.peek().copied()
            && at <= now
        {
            self.timers.pop();
            if let Some(connection) = self.get_mut(key).filter(|connection| connection.timer_at == Some(at)) {
                connection.timer_at = None;
                return Some(key);
            }
        }
        None
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.timers.peek().map(|Reverse((at, _))| *at)
    }
}

/// Writing the connections' output.
impl Clients {
    /// Schedules a flush of the connection in this turn.
    pub(crate) fn mark_dirty(&mut self, key: ConnKey) {
        if let Some(connection) = self.get_mut(key)
            && !std::mem::replace(&mut connection.dirty, true)
        {
            self.dirty.push(key);
        }
    }

    /// Schedules the connection to be closed in this turn.
    pub(crate) fn mark_broken(&mut self, key: ConnKey, reason: CloseReason) {
        self.broken.push((key, reason));
    }

    pub(crate) fn needs_flush(&self) -> bool {
        !(self.dirty.is_empty() && self.broken.is_empty())
    }

    /// Takes the flush list. The caller passes each key to `begin_flush`.
    pub(crate) fn take_dirty(&mut self) -> Vec<ConnKey> {
        std::mem::take(&mut self.dirty)
    }

    /// Clears a connection's dirty flag, so that it can be scheduled for a flush again. Returns the connection unless
    /// it is gone.
    pub(crate) fn begin_flush(&mut self, key: ConnKey) -> Option<&Connection> {
        let connection = self.get_mut(key)?;
        connection.dirty = false;
        Some(connection)
    }

    pub(crate) fn pop_broken(&mut self) -> Option<(ConnKey, CloseReason)> {
        self.broken.pop()
    }

    /// Writes a WebSocket's queued output now, as far as the kernel accepts it.
    pub(crate) fn flush(&mut self, env: &Env, key: ConnKey, tally: &mut Tally) {
        if let Some(wire) = self.get_mut(key).and_then(|connection| connection.wire.as_mut()) {
            let next = wire.flush(env.burst_bytes(), tally);
            self.after_write(key, next);
        }
    }

    /// Schedules the end of the connection if a write has failed.
    #[inline]
    pub(crate) fn after_write(&mut self, key: ConnKey, next: Next) {
        match next {
            Next::Nothing => {}
            Next::Behind => self.broken.push((key, CloseReason::SlowConsumer)),
            Next::Lost => self.broken.push((key, CloseReason::TransportError)),
        }
    }

    /// Queues bytes from the WebSocket layer itself: a pong, or the echo of a close frame.
    pub(crate) fn write_control(&mut self, key: ConnKey, handle: &Rc<WireHandle>, bytes: &[u8]) {
        if let Some(wire) = self.get_by_websocket(key, handle).and_then(|connection| connection.wire.as_mut()) {
            wire.put_control(bytes);
            self.mark_dirty(key);
        }
    }

    /// Samples the send queue of each lagging client, and marks those that do not catch up as broken. While no client
    /// of the node lags, no connection is visited.
    pub(crate) fn check_lagging(&mut self, env: &Env, rooms: &mut Rooms) {
        let metrics = &env.context.metrics;
        if metrics.lagging_members.get() == 0 {
            return;
        }
        for (index, (serial, connection)) in &mut self.connections {
            let Some(wire) = connection.wire.as_mut().filter(|wire| wire.lags()) else { continue };
            metrics.send_queue_bytes.observe(wire.backlog_bytes());
            if wire.stays_behind(env.queue_bytes(), env.settings.client_limits.stall) {
                self.broken.push((key(index, *serial), CloseReason::SlowConsumer));
            }
        }
        self.trim_logs(rooms);
    }

    /// Frees the parts of the rooms' logs that no lagging client needs.
    pub(crate) fn trim_logs(&self, rooms: &mut Rooms) {
        self.iter().filter_map(|(_, connection)| connection.wire.as_ref()).for_each(|wire| wire.mark_logs(rooms));
        rooms.sweep_logs();
    }
}

fn key(index: usize, serial: u32) -> ConnKey {
    // The index always fits, because a process holds far fewer than 2³² connections.
    ConnKey { index: u32::try_from(index).unwrap_or(u32::MAX), serial }
}
