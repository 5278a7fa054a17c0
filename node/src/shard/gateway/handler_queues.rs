//! The work that waits for the handler: events behind a deferred result, CONNECTs whose admission is deferred, and
//! disconnects that the current call has requested.
//!
//! Invariants:
//! - A socket's queued events keep their order, and are bounded for the socket and for the shard. An event beyond the
//!   bounds is refused, never dropped silently.
//! - A socket's queued events are discarded with the socket.
//! - Of several CONNECTs of one connection to the same namespace, the newest counts.
//! - If the handler defers nothing, an event costs one check for an empty map.

use std::collections::{HashMap, VecDeque};

use bytestring::ByteString;
use protocol::socketio::Args;

use crate::{
    formats::conn_key::ConnKey,
    shard::{disconnect::DisconnectScope, handler::Ack, socket_ref::SocketRef},
};

/// Events that may be queued for one socket.
const SOCKET_EVENTS_MAX: usize = 256;
/// Once a socket's queued events reach this size, it can queue no more.
const SOCKET_BYTES_MAX: usize = 256 * 1024;
/// Once the queued events of all sockets reach this size, none can queue more.
const SHARD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The work that waits for the handler.
#[derive(Default)]
pub(super) struct HandlerQueues {
    /// The sockets that wait for a deferred result, by id.
    blocked: HashMap<ByteString, EventQueue>,
    /// The size of all queued events.
    bytes: usize,
    /// The sockets that will exist if their CONNECT is admitted.
    connects: HashMap<ConnKey, Vec<SocketRef>>,
    disconnects: Vec<(SocketRef, DisconnectScope)>,
}

#[derive(Default)]
struct EventQueue {
    events: VecDeque<(Args, Option<Ack>)>,
    bytes: usize,
}

impl HandlerQueues {
    /// Makes a socket's events queue up, until `pop_event` finds the queue empty.
    pub(super) fn block(&mut self, socket: &ByteString) {
        self.blocked.entry(socket.clone()).or_default();
    }

    pub(super) fn is_blocked(&self, socket: &ByteString) -> bool {
        !self.blocked.is_empty() && self.blocked.contains_key(socket)
    }

    /// Whether the next event of a waiting socket would be refused because the queue is full.
    pub(super) fn is_full(&self, socket: &ByteString) -> bool {
        let is_full = |queue: &EventQueue| queue.events.len() >= SOCKET_EVENTS_MAX || queue.bytes >= SOCKET_BYTES_MAX;
        self.blocked.get(socket).is_some_and(|queue| is_full(queue) || self.bytes >= SHARD_BYTES_MAX)
    }

    /// Queues an event of a blocked socket. Returns its ack as the error if there is no room.
    pub(super) fn push_event(&mut self, socket: &ByteString, args: &Args, ack: Option<Ack>) -> Result<(), Option<Ack>> {
        if self.is_full(socket) {
            return Err(ack);
        }
        let Some(queue) = self.blocked.get_mut(socket) else { return Err(ack) };
        let weight = args.weight();
        queue.bytes += weight;
        self.bytes += weight;
        queue.events.push_back((args.clone(), ack));
        Ok(())
    }

    /// Takes a socket's next event. If there is none, unblocks the socket.
    pub(super) fn pop_event(&mut self, socket: &ByteString) -> Option<(Args, Option<Ack>)> {
        let queue = self.blocked.get_mut(socket)?;
        let Some((args, ack)) = queue.events.pop_front() else {
            self.blocked.remove(socket);
            return None;
        };
        queue.bytes -= args.weight();
        self.bytes -= args.weight();
        Some((args, ack))
    }

    pub(super) fn remove_socket(&mut self, socket: &ByteString) {
        if let Some(queue) = self.blocked.remove(socket) {
            self.bytes -= queue.bytes;
        }
    }

    /// The size of all queued events.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Registers a CONNECT whose admission is deferred.
    pub(super) fn begin_connect(&mut self, socket_ref: &SocketRef) {
        self.connects.entry(socket_ref.key).or_default().push(socket_ref.clone());
    }

    /// Cancels a connection's earlier CONNECT to a namespace.
    pub(super) fn cancel_connect(&mut self, key: ConnKey, namespace: &str) {
        if let Some(connects) = self.connects.get_mut(&key) {
            connects.retain(|other| other.namespace != namespace);
        }
    }

    /// The number of a connection's CONNECTs that wait for admission.
    pub(super) fn connects(&self, key: ConnKey) -> usize {
        self.connects.get(&key).map_or(0, Vec::len)
    }

    /// Removes a CONNECT that the handler has decided. Returns `false` if it was cancelled in the meantime.
    pub(super) fn end_connect(&mut self, socket_ref: &SocketRef) -> bool {
        let Some(connects) = self.connects.get_mut(&socket_ref.key) else { return false };
        let removed =
            connects.iter().position(|other| other.socket == socket_ref.socket).map(|at| connects.swap_remove(at));
        if connects.is_empty() {
            self.connects.remove(&socket_ref.key);
        }
        removed.is_some()
    }

    pub(super) fn remove_connection(&mut self, key: ConnKey) {
        self.connects.remove(&key);
    }

    pub(super) fn push_disconnect(&mut self, socket_ref: SocketRef, leaving: DisconnectScope) {
        self.disconnects.push((socket_ref, leaving));
    }

    pub(super) fn take_disconnects(&mut self) -> Vec<(SocketRef, DisconnectScope)> {
        std::mem::take(&mut self.disconnects)
    }
}
