//! What a shard hands to other systems: webhook events, and messages for the Redis bridge.
//!
//! The receivers are in `extensions`. A shard knows them only as a [`WebhookSink`] and a mailbox of [`Export`]
//! messages.

mod call;

use std::{time::Duration, vec::Drain};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::room::RoomKey;

pub(crate) use self::call::Call;
use crate::{
    logging::log_limit::warn_limited,
    metrics::{BridgeDrop, Webhook},
    runtime::mailbox::{self, Weigh},
    state::NodeState,
    worker::command::{BulkAction, Target},
};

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

/// An operation of a worker or an emitter, to be sent to Redis.
pub(crate) struct Operation {
    /// The same on every node that sends it, or empty if only this one does.
    pub(crate) id: String,
    pub(crate) target: Target,
    pub(crate) effect: Effect,
}

pub(crate) enum Effect {
    Event {
        payload: Bytes,
        volatile: bool,
    },
    EventWithAck {
        payload: Bytes,
        timeout: Duration,
    },
    Bulk(BulkAction),
    /// The arguments of a `serverSideEmit`, as a JSON array.
    ServerEvent(Bytes),
}

/// What the bridge sends to Redis.
pub(crate) enum Export {
    Message(Outbound),
    Operation(Operation),
}

impl Weigh for Export {
    fn weight(&self) -> usize {
        let of_names = |names: &[ByteString]| names.iter().map(|name| name.len()).sum::<usize>();
        128 + match self {
            Export::Message(message) => message.payload.len() + of_names(&message.all_rooms),
            Export::Operation(Operation { target, effect, .. }) => {
                let bytes = match effect {
                    Effect::Event { payload, .. }
                    | Effect::EventWithAck { payload, .. }
                    | Effect::ServerEvent(payload) => payload.len(),
                    Effect::Bulk(BulkAction::Membership(change)) => of_names(change.rooms()),
                    Effect::Bulk(BulkAction::Disconnect { .. }) => 0,
                };
                bytes + of_names(&target.rooms) + of_names(&target.except)
            }
        }
    }
}

/// Passes items to the bridge, or drops and counts them if it is too far behind.
pub(crate) fn send(node: &NodeState, bridge: &mailbox::Sender<Export>, items: impl ExactSizeIterator<Item = Export>) {
    if bridge.is_full() && bridge.bytes() > queue_bytes_max(node.settings().session.max_payload) {
        warn_limited!(
            messages = items.len(),
            "the Redis bridge cannot keep up; dropping messages (its queue grows with socketio.max_payload)"
        );
        node.metrics.bridge_dropped.of(BridgeDrop::Queue).inc_by(items.len() as u64);
    } else {
        bridge.send_all(items);
    }
}

/// The most bytes that may be queued for Redis: 16 MiB, or four maximum-size messages if that is more.
pub(crate) fn queue_bytes_max(max_payload: usize) -> usize {
    (16 * 1024 * 1024).max(4 * max_payload)
}
