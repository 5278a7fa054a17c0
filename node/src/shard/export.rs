//! What a shard hands to other systems: webhook events, and messages for the Redis bridge.
//!
//! The receivers are in `extensions`. A shard knows them only as a [`WebhookSink`] and a mailbox of [`Outward`] messages.

mod call;

use std::vec::Drain;

use bytes::Bytes;
use bytestring::ByteString;
use mesh::room::RoomKey;

pub(crate) use self::call::Call;
use crate::{metrics::Webhook, util::mailbox::Weigh};

/// Receives the webhook events of all shards. No method waits.
pub(crate) trait WebhookSink: Send + Sync {
    /// Whether events of this kind are configured.
    fn wants(&self, kind: Webhook) -> bool;

    /// Registers a socket, so that its disconnect is reported even if this node fails.
    fn expect_end(&self, socket: &ByteString, namespace: &ByteString, user: Option<&str>);

    /// Starts an event with the current time. `id` identifies an event that several nodes may report.
    fn event(&self, kind: Webhook, namespace: &str, id: Option<&str>) -> Call<Webhook>;

    /// Queues events. Those that do not fit are dropped and counted.
    fn tell(&self, events: Drain<'_, Event>);
}

/// Something to tell.
pub(crate) struct Event {
    pub(crate) call: Call<Webhook>,
    /// The socket whose end it is.
    pub(crate) end_of: Option<ByteString>,
}

impl From<Call<Webhook>> for Event {
    fn from(call: Call<Webhook>) -> Event {
        Event { call, end_of: None }
    }
}

impl Event {
    /// It is the end of this socket.
    pub(crate) fn ending(self, socket: &ByteString) -> Event {
        Event { end_of: Some(socket.clone()), ..self }
    }
}

/// A message that a room took.
#[derive(Clone, Debug)]
pub(crate) struct Outward {
    /// Where it was published.
    pub(crate) room: RoomKey,
    /// All rooms of a broadcast that goes out as one message; empty if this message is for `room` alone.
    pub(crate) all_rooms: Vec<ByteString>,
    /// Rooms and sockets that were left out.
    pub(crate) except: Vec<ByteString>,
    /// The publisher's idempotency key; empty = none.
    pub(crate) id: ByteString,
    /// It is kept in no history.
    pub(crate) volatile: bool,
    /// What members receive.
    pub(crate) payload: Bytes,
}

impl Weigh for Outward {
    fn weight(&self) -> usize {
        128 + self.payload.len() + self.all_rooms.iter().map(|room| room.len()).sum::<usize>()
    }
}

/// Bytes of messages that may wait for Redis: 16 MiB, or a few of the largest messages.
pub(crate) fn queue_bytes_max(max_payload: usize) -> usize {
    (16 * 1024 * 1024).max(4 * max_payload)
}
