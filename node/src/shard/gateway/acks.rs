//! The acks that this shard expects from its clients.
//!
//! Invariants:
//! - Each expected ack completes once: by the client's reply, by its timeout, or by the end of its socket.
//! - A connection has at most `OPEN_MAX` expected acks (more during a burst of broadcasts), and costs nothing while it
//!   has none.
//! - An ack that is not expected, or no longer, is ignored.

use std::{
    collections::{BTreeSet, HashMap},
    time::Instant,
};

use mesh::NodeId;

use super::unicast::Unicast;
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::Sent,
    shard::{
        delivery::members::Members,
        env::Env,
        handler::{EmitError, host::AckCallback},
        message::broadcast_ack::{AckReport, BroadcastAck, ReturnAddress},
        socket_ref::SocketRef,
    },
};

/// Maximum number of pending acks per connection.
const OPEN_MAX: usize = 256;

/// Maximum pending acks per connection when the event is a broadcast, since other servers send those in bursts. It
/// applies while the shard has fewer than `SHARD_OPEN_MAX` pending acks.
const BURST_OPEN_MAX: usize = 16_384;

const SHARD_OPEN_MAX: usize = 262_144;

/// The recipient of a client's ack.
pub(super) enum Waiter {
    /// A callback of the handler.
    Call(AckCallback),
    /// A broadcast ack; the result is reported to the shard that started it.
    Broadcast(ReturnAddress),
}

/// An ack that a client has not sent yet.
pub(super) struct ExpectedAck {
    id: u64,
    due: Instant,
    pub(super) socket_ref: SocketRef,
    pub(super) waiter: Waiter,
}

/// The expected acks of a shard, and the source of ack ids.
pub(super) struct ClientAcks {
    node: NodeId,
    shard: u8,
    shards: u64,
    next: u64,
    /// In worker mode the ids are the top quarter of 31 bits. Workers and their broadcasts use those below.
    beside_workers: bool,
    open: HashMap<ConnKey, Vec<ExpectedAck>>,
    due: BTreeSet<(Instant, ConnKey, u64)>,
}

impl ClientAcks {
    pub(super) fn new(env: &Env) -> ClientAcks {
        let (node, shard, shards) = (env.context.node, env.shard, env.context.shards.len() as u64);
        let beside_workers = env.settings.config.workers.enabled;
        ClientAcks { node, shard, shards, next: 0, beside_workers, open: HashMap::new(), due: BTreeSet::new() }
    }

    /// Returns an ack id that is unused on this node. The shards' ids interleave, so one id is valid on all shards.
    pub(super) fn next_id(&mut self) -> u64 {
        let id = self.next * self.shards + u64::from(self.shard);
        // The counter wraps because JavaScript clients read the id as a double. By then the id's previous use has long
        // timed out.
        self.next = (self.next + 1) % (1 << 30);
        if self.beside_workers { (0b110 << 28) | (id % (1 << 28)) } else { id }
    }

    /// Returns an ack id that is unused in the whole cluster.
    pub(super) fn next_cluster_id(&mut self) -> u64 {
        if self.beside_workers {
            return (0b111 << 28) | (u64::from(self.node.0 % (1 << 10)) << 18) | (self.next_id() % (1 << 18));
        }
        // `next_id` is below 2³⁶, since there are at most 64 shards. With the node and the marker bit it is below 2⁵³.
        1 << 52 | u64::from(self.node.0) << 36 | self.next_id()
    }

    /// Expects the ack `id` from a socket.
    ///
    /// # Errors
    /// The socket's connection has too many unacknowledged events.
    pub(super) fn expect_ack(
        &mut self,
        socket_ref: &SocketRef,
        id: u64,
        due: Instant,
        waiter: Waiter,
    ) -> Result<(), EmitError> {
        let of_connection = self.open.entry(socket_ref.key).or_default();
        let may_burst = matches!(waiter, Waiter::Broadcast(_)) && self.due.len() < SHARD_OPEN_MAX;
        let limit = if may_burst { BURST_OPEN_MAX } else { OPEN_MAX };
        if of_connection.len() >= limit {
            warn_limited!(limit, "a client has too many unacknowledged events; not sending it another (fixed limit)");
            return Err(EmitError::TooManyAsks);
        }
        self.due.insert((due, socket_ref.key, id));
        of_connection.push(ExpectedAck { id, due, socket_ref: socket_ref.clone(), waiter });
        Ok(())
    }

    /// Sends a broadcast to its recipients on this shard, expects their acks, and reports their number to its origin.
    pub(super) fn send_broadcast(&mut self, survey: &BroadcastAck, unicast: &mut Unicast<'_>) {
        let Unicast { env, clients, rooms, outgoing, tally } = unicast;
        let recipients = Members::new(clients, rooms).select(&survey.audience);
        let shards = u8::try_from(self.shards).unwrap_or(u8::MAX);
        survey.reply_to.send_ack_report(AckReport::Sent { clients: recipients.len(), shards }, env, outgoing);
        tally.by_name.note_broadcast(&survey.payload, recipients.len());
        for key in recipients {
            let socket = clients.socket_in(key, &survey.audience.namespace);
            let expected = socket.is_some_and(|socket| {
                self.expect_ack(&socket, survey.id, survey.due, Waiter::Broadcast(survey.reply_to)).is_ok()
            });
            match clients.get_mut(key).filter(|_| expected).map(|connection| connection.send_payload(&survey.payload)) {
                Some(Ok(())) => {
                    tally.note_sent(Sent::Event);
                    clients.mark_dirty(key);
                }
                // A node encoded the payload, so this should not happen. If it does, the ack times out.
                Some(Err(error)) => tracing::error!(%error, "failed to decode the payload of a broadcast with acks"),
                None => survey.reply_to.send_ack_report(AckReport::NoAck, env, outgoing),
            }
        }
    }

    /// Removes the entry for an ack that has arrived.
    pub(super) fn take(&mut self, key: ConnKey, namespace: &str, id: u64) -> Option<ExpectedAck> {
        self.remove(key, |open| open.id == id && open.socket_ref.namespace == namespace)
    }

    /// Removes the oldest entry of a socket.
    pub(super) fn take_any_of(&mut self, socket_ref: &SocketRef) -> Option<ExpectedAck> {
        self.remove(socket_ref.key, |open| open.socket_ref.socket == socket_ref.socket)
    }

    /// Removes the next entry that has timed out.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Option<ExpectedAck> {
        let (_, key, id) = *self.due.first().filter(|(due, _, _)| *due <= now)?;
        self.remove(key, |open| open.id == id)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.due.first().map(|(due, _, _)| *due)
    }

    fn remove(&mut self, key: ConnKey, wanted: impl Fn(&ExpectedAck) -> bool) -> Option<ExpectedAck> {
        let of_connection = self.open.get_mut(&key)?;
        let at = of_connection.iter().position(wanted)?;
        // Not `swap_remove`: when a socket disconnects, its entries fail in the order in which they were added.
        let open = of_connection.remove(at);
        if of_connection.is_empty() {
            self.open.remove(&key);
        }
        self.due.remove(&(open.due, key, open.id));
        Some(open)
    }
}
