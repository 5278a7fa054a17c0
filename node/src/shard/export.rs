//! What a shard hands to other systems: webhook events, and messages for the Redis bridge.
//!
//! The receivers are in `extensions`. A shard knows them only as a [`WebhookSink`] and a mailbox of [`Outbound`]
//! messages.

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

    /// Registers a socket, so that its disconnect webhook is sent even if this node fails.
    fn expect_end(&self, socket: &ByteString, namespace: &ByteString, user: Option<&str>);

    /// Starts an event with the current time. `id` identifies an event that several nodes may report.
    fn event(&self, kind: Webhook, namespace: &str, id: Option<&str>) -> Call<Webhook>;

    /// Queues events. Those that do not fit are dropped and counted.
    fn tell(&self, events: Drain<'_, Event>);
}

/// A webhook event to be sent.
pub(crate) struct Event {
    pub(crate) call: Call<Webhook>,
    /// For a disconnect event, the id of the socket.
    pub(crate) disconnect_of: Option<ByteString>,
}

impl From<Call<Webhook>> for Event {
    fn from(call: Call<Webhook>) -> Event {
        Event { call, disconnect_of: None }
    }
}

impl Event {
    /// Marks this event as the disconnect of `socket`.
    pub(crate) fn for_disconnect(self, socket: &ByteString) -> Event {
        Event { disconnect_of: Some(socket.clone()), ..self }
    }
}

/// A message that a room has accepted, to be sent to Redis.
#[derive(Clone, Debug)]
pub(crate) struct Outbound {
    /// The room in which the message was published.
    pub(crate) room: RoomKey,
    /// All rooms of a broadcast that goes out as one message; empty if this message is for `room` alone.
    pub(crate) all_rooms: Vec<ByteString>,
    /// The excluded rooms and sockets.
    pub(crate) except: Vec<ByteString>,
    /// The publisher's idempotency key, or empty if there is none.
    pub(crate) id: ByteString,
    /// Whether the message is volatile, and so not stored in the history.
    pub(crate) volatile: bool,
    /// The encoded event, as members receive it.
    pub(crate) payload: Bytes,
}

impl Weigh for Outbound {
    fn weight(&self) -> usize {
        128 + self.payload.len() + self.all_rooms.iter().map(|room| room.len()).sum::<usize>()
    }
}

/// The most bytes that may be queued for Redis: 16 MiB, or four maximum-size messages if that is more.
pub(crate) fn queue_bytes_max(max_payload: usize) -> usize {
    (16 * 1024 * 1024).max(4 * max_payload)
}
