//! Publishes messages from Redis to this cluster's rooms. It runs on the node that is elected bridge leader.
//!
//! Writers to Redis are not trusted: names, sizes and depths have the same limits as for clients, and a message that
//! breaks them is counted, logged and dropped. Messages to one room are published in order of arrival. Unacknowledged
//! publishes are bounded; at the bound the bridge stops reading, and messages wait in Redis.

use std::{borrow::Cow, collections::VecDeque, time::Duration};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{LANE_SPARE_BYTES, LANES};
use protocol::socketio::{Broadcast, DecodeError, DecoderLimits};
use tokio::time::{sleep, timeout};

use super::{Bridge, plain, recipients::Recipients};
use crate::{
    logging::log_limit::{excerpt, warn_limited},
    metrics::BridgeDrop,
    shard::{
        audience::Audience,
        handler::{Event, Published, Reply},
    },
};

/// The most unacknowledged publishes, counting one per room of a message. A single message may exceed this limit and
/// `OPEN_BYTES_MAX`.
const OPEN_COPIES_MAX: usize = 1_024;
/// The most bytes of unacknowledged publishes.
const OPEN_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The most bytes that have been read from Redis but not yet published.
const BUFFERED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes that a message may have besides its event, mostly for the names of rooms.
const ENVELOPE_BYTES_MAX: usize = 1024 * 1024;
/// The most rooms of a message that is stored. A room takes about 1 KiB of memory for as long as it has history.
const STORED_ROOMS_MAX: usize = 30_000;
/// The most bytes in one part of a message that is not stored, and the backlog of a lane at which the next part waits.
/// A lane drops volatile messages at four times as much.
const PACED_BYTES: usize = LANE_SPARE_BYTES / 4;
/// About what the header and the list of earlier rooms add to a copy in such a part.
const COPY_OVERHEAD_BYTES: usize = 768;
/// How long a part waits for the lanes, so that one slow node cannot stop the bridge.
const PACE_TIMEOUT: Duration = Duration::from_secs(1);

/// The messages that were received from Redis and are not yet acknowledged by their rooms.
pub(super) struct Inbound<'b> {
    pub(super) bridge: &'b Bridge,
    /// Buffered messages and requests with their channels, in order of arrival.
    buffered: VecDeque<(ByteString, Bytes)>,
    buffered_bytes: usize,
    /// Published but unacknowledged messages, in order of arrival.
    open: VecDeque<Open>,
    open_copies: usize,
    open_bytes: usize,
}

struct Open {
    outcome: Reply<Published>,
    copies: usize,
    bytes: usize,
}

impl<'b> Inbound<'b> {
    pub(super) fn new(bridge: &'b Bridge) -> Inbound<'b> {
        Inbound {
            bridge,
            buffered: VecDeque::new(),
            buffered_bytes: 0,
            open: VecDeque::new(),
            open_copies: 0,
            open_bytes: 0,
        }
    }

    /// Whether the bridge should stop reading from Redis, as backpressure.
    pub(super) fn is_full(&self) -> bool {
        self.open_copies >= OPEN_COPIES_MAX || self.buffered_bytes >= BUFFERED_BYTES_MAX
    }

    /// Whether all messages so far are acknowledged.
    pub(super) fn is_idle(&self) -> bool {
        self.buffered.is_empty() && self.open.is_empty()
    }

    /// Buffers a message until `process_buffered`.
    pub(super) fn buffer(&mut self, channel: ByteString, payload: Bytes) {
        self.buffered_bytes += payload.len();
        self.buffered.push_back((channel, payload));
    }

    pub(super) async fn process_buffered(&mut self) {
        while let Some((channel, payload)) = self.buffered.pop_front() {
            self.buffered_bytes -= payload.len();
            match self.bridge.channels.request_namespace(&channel) {
                Some(namespace) => self.request(namespace, &payload, true).await,
                None if self.bridge.python_channels.iter().any(|name| **name == *channel) => {
                    self.python_message(&channel, &payload).await;
                }
                None => self.process(&channel, &payload).await,
            }
        }
    }

    /// Waits for the outcome of the oldest unacknowledged publish. Never returns while there is none. Cancel safe.
    pub(super) async fn settle(&mut self) {
        let Some(oldest) = self.open.front_mut() else { return std::future::pending().await };
        let outcome = (&mut oldest.outcome).await;
        self.open_copies -= oldest.copies;
        self.open_bytes -= oldest.bytes;
        self.open.pop_front();
        self.bridge.count(outcome.map(drop));
    }

    /// Waits until every message so far is acknowledged.
    pub(super) async fn settle_open(&mut self) {
        while !self.open.is_empty() {
            self.settle().await;
        }
    }

    async fn process(&mut self, channel: &str, payload: &Bytes) {
        let bridge = self.bridge;
        let plain = bridge.redis.channels.iter().find(|plain| plain.name == channel);
        let read = match plain {
            Some(plain) => plain::read(payload, &plain.namespace, &bridge.context.settings().decoder),
            None => Broadcast::decode(payload, &decoder_limits(bridge)),
        };
        match read {
            // This cluster sent the message, so its clients already have it.
            Ok(broadcast) if bridge.is_ours(&broadcast.uid) => {}
            // Drop a message whose namespace differs from its channel's, because a Redis ACL may restrict its sender to
            // the channels of one namespace.
            Ok(broadcast) if plain.is_none() && !bridge.channels.is_of(channel, &broadcast.nsp) => {
                warn_limited!(channel = %excerpt(channel), "dropping a message from Redis that is for another channel's namespace");
                bridge.count_dropped(BridgeDrop::Forbidden, 1);
            }
            Ok(broadcast) if admits(bridge, &broadcast.nsp) => self.publish(&broadcast).await,
            Ok(_) => {}
            Err(error) => drop_undecodable(bridge, channel, &error),
        }
    }

    pub(super) async fn publish(&mut self, broadcast: &Broadcast) {
        let Some(name) = event_name(self.bridge, broadcast) else { return };
        let Some(recipients) = Recipients::new(self.bridge, &broadcast.nsp, &broadcast.rooms, &broadcast.except) else {
            return self.bridge.count(Ok(()));
        };
        let count = recipients.room_count();
        let is_unstored = count > STORED_ROOMS_MAX && !broadcast.volatile;
        if is_unstored {
            self.bridge.context.metrics.bridge_unstored.inc();
            warn_limited!(rooms = count, "not storing a message from Redis to more than {STORED_ROOMS_MAX} rooms");
        }
        let event = Event::new(Cow::Borrowed(&name), &broadcast.args);
        let args = event.args();
        let size = if is_unstored {
            PACED_BYTES.div_ceil(args.weight() + COPY_OVERHEAD_BYTES)
        } else if broadcast.volatile {
            Audience::ROOMS_MAX
        } else {
            stored_part_size(count)
        };
        for (emitter, rooms) in recipients.parts(size.min(Audience::rooms_max(args.weight()))) {
            if is_unstored {
                self.wait_for_lanes().await;
            }
            let copies = rooms.len().max(1);
            let bytes = copies * args.weight();
            while !self.open.is_empty()
                && (self.open_copies + copies > OPEN_COPIES_MAX || self.open_bytes + bytes > OPEN_BYTES_MAX)
            {
                self.settle().await;
            }
            self.bridge.context.ready_for(&emitter).await;
            let emitter = if is_unstored || broadcast.volatile { emitter.volatile() } else { emitter };
            let outcome = emitter.numeric_event(event.has_numeric_name()).publish(&name, &args);
            self.open.push_back(Open { outcome, copies, bytes });
            self.open_copies += copies;
            self.open_bytes += bytes;
        }
    }

    /// Waits until the earlier messages have mostly left this node. Volatile messages have no other backpressure.
    async fn wait_for_lanes(&mut self) {
        self.settle_open().await;
        let context = &self.bridge.context;
        let Some(mesh) = &context.mesh else { return };
        let is_busy = |node| (0..LANES).any(|lane| mesh.queued_bytes(node, lane) > PACED_BYTES);
        let drained = async {
            while context.live_peers().into_iter().any(is_busy) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = timeout(PACE_TIMEOUT, drained).await;
    }
}

/// The most rooms in one part of a stored message to `rooms` rooms.
///
/// Each room's copy lists the earlier rooms of its part, so the store receives about `rooms` times half a part of
/// names. With this size, no message writes more of them than the largest one that is not split.
fn stored_part_size(rooms: usize) -> usize {
    Audience::ROOMS_MAX.pow(2) / rooms.max(1)
}

/// The decoder limits for messages from Redis: those of clients, plus `ENVELOPE_BYTES_MAX`. The event's own size is
/// checked when it is published.
pub(super) fn decoder_limits(bridge: &Bridge) -> DecoderLimits {
    let limits = bridge.context.settings().decoder;
    DecoderLimits { bytes: limits.bytes + ENVELOPE_BYTES_MAX, ..limits }
}

/// Whether a namespace is bridged; if not, the message is counted as dropped.
pub(super) fn admits(bridge: &Bridge, namespace: &str) -> bool {
    let bridged = bridge.has(namespace);
    if !bridged {
        bridge.count_dropped(BridgeDrop::Forbidden, 1);
        warn_limited!(
            namespace = %excerpt(namespace),
            "dropping a message from Redis for a namespace without a [[namespace]] or outside bridge.redis.namespaces"
        );
    }
    bridged
}

/// The name of a broadcast's event; `None`, and counted as dropped, if it is invalid or reserved.
pub(super) fn event_name<'a>(bridge: &Bridge, broadcast: &'a Broadcast) -> Option<Cow<'a, str>> {
    // A decoded broadcast always has an event name.
    let name = broadcast.args.event_name().unwrap_or_default();
    let Err(why) = bridge.context.names.event(&name) else { return Some(name) };
    bridge.count_dropped(BridgeDrop::Forbidden, 1);
    warn_limited!(%why, "dropping an event from Redis because of its name (socketio.builtin_prefix, limits.name_bytes)");
    None
}

/// Counts and logs a message that could not be decoded.
pub(super) fn drop_undecodable(bridge: &Bridge, channel: &str, error: &DecodeError) {
    let (channel, why) = (excerpt(channel), excerpt(error));
    if matches!(error, DecodeError::TooLarge { .. }) {
        bridge.count_dropped(BridgeDrop::TooLarge, 1);
        warn_limited!(%channel, "dropping a message from Redis that exceeds socketio.max_payload");
    } else {
        bridge.count_dropped(BridgeDrop::Malformed, 1);
        warn_limited!(%channel, %why, "dropping a message from Redis that is malformed or exceeds limits.json_depth, limits.attachments or limits.name_bytes");
    }
}
