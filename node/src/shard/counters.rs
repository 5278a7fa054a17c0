//! The counters of one turn, which are added to the shared metrics once at its end.
//!
//! Invariants:
//! - Hot paths touch only these plain integers, and `by_name`, which adds to its metrics at once.
//! - `flush` resets all of them, except for skipped deliveries that would make a counter decrease.

mod ack_timer;
mod by_name;
mod log;

use std::time::{Duration, Instant};

pub(crate) use self::{by_name::ByName, log::log_refusals};
use crate::{
    metrics::{DropReason, Label as _, Metrics, PacketType, Path, RejectReason, Sent, Source},
    runtime::clock,
};
use mesh::wire::message::DecodeError;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

/// The metric changes that a shard has accumulated in the current turn.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) deliveries: u64,
    /// Deliveries to subtract. `deliveries` counts all of a room's members when a fan-out begins, but some are skipped
    /// later, possibly in another turn.
    pub(crate) skipped: u64,
    pub(crate) writes: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    /// Accepted publishes, by `Source`.
    pub(crate) published: [u64; Source::ALL.len()],
    /// Sent packets that are not counted in `deliveries`, by `Sent`.
    pub(crate) sent: [u64; Sent::ALL.len()],
    pub(crate) events: u64,
    pub(crate) appends: u64,
    pub(crate) reads: u64,
    pub(crate) memberships: i64,
    pub(crate) sockets: i64,
    pub(crate) lagging: i64,
    pub(crate) rooms: i64,
    pub(crate) interest: i64,
    pub(crate) rejected: Vec<RejectReason>,
    pub(crate) dropped: Vec<DropReason>,
    /// The earliest publish time, in Unix milliseconds, of the events delivered in this turn: one for local and one for
    /// remote publishers.
    pub(crate) oldest_event_ms: [Option<u64>; 2],
    /// The request time of the oldest publish that completed in this turn.
    pub(crate) oldest_publish: Option<Instant>,
    /// Volatile events that were dropped instead of sent to a node.
    pub(crate) unreached: u64,
    /// Volatile events that were dropped instead of sent to a client.
    pub(crate) missed: u64,
    pub(crate) by_name: ByName,
}

impl Tally {
    /// Records the publish time of an event that is delivered to members on this shard.
    pub(crate) fn note_delivery(&mut self, path: Path, published_ms: u64) {
        let earliest = &mut self.oldest_event_ms[path.index()];
        *earliest = Some(earliest.map_or(published_ms, |earliest| earliest.min(published_ms)));
    }

    pub(crate) fn note_published(&mut self, source: Source, events: u64) {
        self.published[source.index()] += events;
    }

    /// Counts a sent packet that is not counted in `deliveries`.
    pub(crate) fn note_sent(&mut self, packet: Sent) {
        self.sent[packet.index()] += 1;
    }

    /// Records the request time of a completed publish.
    pub(crate) fn note_publish_reply(&mut self, requested_at: Instant) {
        self.oldest_publish = Some(self.oldest_publish.map_or(requested_at, |earliest| earliest.min(requested_at)));
    }

    /// Adds the counters to the metrics and resets them.
    pub(crate) fn flush(&mut self, metrics: &Metrics) {
        let mut turn = std::mem::take(self);
        self.by_name = turn.by_name;
        self.skipped = turn.skipped.saturating_sub(turn.deliveries);
        turn.deliveries = turn.deliveries.saturating_sub(turn.skipped);
        // Most are zero in a short turn, and each addition takes a cache line from the other shards.
        let add = |counter: &Counter, amount| _ = (amount != 0).then(|| counter.inc_by(amount));
        let adjust = |gauge: &Gauge, amount| _ = (amount != 0).then(|| gauge.inc_by(amount));
        add(&metrics.deliveries, turn.deliveries);
        add(&metrics.fanout_writes, turn.writes);
        add(&metrics.bytes_sent, turn.bytes_sent);
        add(&metrics.bytes_received, turn.bytes_received);
        for (source, events) in Source::ALL.iter().zip(turn.published) {
            add(metrics.events_published.of(*source), events);
        }
        for (packet, packets) in Sent::ALL.iter().zip(turn.sent) {
            add(metrics.packets_sent.of(*packet), packets);
        }
        add(metrics.packets_sent.of(Sent::Event), turn.deliveries);
        add(metrics.packets_received.of(PacketType::Event), turn.events);
        add(&metrics.history_appends, turn.appends);
        add(&metrics.history_reads, turn.reads);
        adjust(&metrics.room_memberships, turn.memberships);
        adjust(&metrics.sockets, turn.sockets);
        adjust(&metrics.lagging_members, turn.lagging);
        adjust(&metrics.rooms, turn.rooms);
        adjust(&metrics.interest_rooms, turn.interest);
        add(metrics.dropped.of(DropReason::Unreached), turn.unreached);
        add(metrics.dropped.of(DropReason::Volatile), turn.missed);
        for (path, oldest_event_ms) in Path::ALL.iter().zip(turn.oldest_event_ms) {
            if let Some(oldest_event_ms) = oldest_event_ms {
                // Another node's clock may be ahead of ours.
                let took = clock::wall_ms().saturating_sub(oldest_event_ms);
                metrics.delivery_seconds.of(*path).observe(Duration::from_millis(took));
            }
        }
        if let Some(requested_at) = turn.oldest_publish {
            metrics.publish_seconds.observe(clock::now().saturating_duration_since(requested_at));
        }
        for reason in turn.rejected {
            metrics.rejected.of(reason).inc();
        }
        for reason in turn.dropped {
            metrics.dropped.of(reason).inc();
        }
    }
}

/// Counts an undecodable frame from a peer: as skipped if it is from a later version, otherwise as dropped. A peer
/// could send many, so each is logged only at debug level.
pub(crate) fn note_dropped(metrics: &Metrics, from: mesh::NodeId, error: &DecodeError) {
    tracing::debug!(%from, %error, "dropped a frame of a peer");
    if error.is_newer() {
        metrics.mesh_skipped.inc();
    } else {
        metrics.dropped.of(DropReason::Mesh).inc();
    }
}
