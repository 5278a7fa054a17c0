//! Counts a shard's events by name, and times their acks, whether a worker or the node handles them.
//!
//! Invariants:
//! - Only a packet's header and name are read, and a broadcast is counted once, with its number of recipients.
//! - `now` is called only for a packet with an ack id. A caller that has the time passes it instead of the clock.

use std::time::Instant;

use prometheus_client::metrics::counter::Counter;
use protocol::socketio::Packet;

use super::ack_timer::{AckKey, AckTimer};
use crate::{
    formats::{conn_key::ConnKey, head::Head},
    metrics::{Direction, Metrics, events::Lookup},
    runtime::clock,
};

#[derive(Debug)]
struct Meter {
    shard: u8,
    rows: Lookup,
    acks: AckTimer,
    untimed: Counter,
}

impl Meter {
    /// A number other than 0 that distinguishes the connections of this node.
    fn sender(&self, key: ConnKey) -> u64 {
        (u64::from(self.shard) + 1) << 56 | u64::from(key.index) << 32 | u64::from(key.serial)
    }

    fn count(
        &mut self,
        head: &Head<'_>,
        direction: Direction,
        connection: Option<ConnKey>,
        copies: u64,
        now: impl FnOnce() -> Instant,
    ) {
        let key = |id, direction| AckKey { connection, namespace: head.namespace, id, direction };
        match (head.is_ack, head.id, direction) {
            (true, None, _) => {}
            (true, Some(id), Direction::Out) => _ = self.acks.stop(key(id, Direction::In), now()),
            (true, Some(id), Direction::In) => {
                let (key, now) = (key(id, Direction::Out), now());
                if !self.acks.stop(key, now) {
                    self.acks.stop(AckKey { connection: None, ..key }, now);
                }
            }
            (false, id, _) => {
                let sender = connection.filter(|_| direction == Direction::In).map(|key| self.sender(key));
                let row = self.rows.row(&head.name(), sender);
                row.flow(direction).add(copies, copies * head.bytes as u64);
                if id.is_some_and(|id| !self.acks.start(key(id, direction), row, copies, now())) {
                    self.untimed.inc();
                }
            }
        }
    }
}

/// A shard's access to the metrics by event name. The default counts nothing.
#[derive(Debug, Default)]
pub(crate) struct ByName(Option<Box<Meter>>);

impl ByName {
    pub(crate) fn new(metrics: &Metrics, shard: u8) -> ByName {
        let (rows, untimed) = (Lookup::new(metrics.events.clone()), metrics.event_acks_untimed.clone());
        ByName(Some(Box::new(Meter { shard, rows, acks: AckTimer::default(), untimed })))
    }

    /// Counts a packet from or to one client.
    pub(crate) fn note_packet(
        &mut self,
        direction: Direction,
        key: ConnKey,
        packet: &Packet,
        now: impl FnOnce() -> Instant,
    ) {
        if let (Some(meter), Some(head)) = (&mut self.0, Head::of_packet(packet)) {
            meter.count(&head, direction, Some(key), 1, now);
        }
    }

    /// Counts an encoded packet to one client.
    pub(crate) fn note_frames(&mut self, key: ConnKey, frames: &[u8], now: impl FnOnce() -> Instant) {
        if let (Some(meter), Some(head)) = (&mut self.0, Head::of_frames(frames)) {
            meter.count(&head, Direction::Out, Some(key), 1, now);
        }
    }

    /// Counts an encoded event to any number of clients.
    pub(crate) fn note_broadcast(&mut self, frames: &[u8], recipients: usize) {
        if recipients > 0
            && let (Some(meter), Some(head)) = (&mut self.0, Head::of_frames(frames))
        {
            meter.count(&head, Direction::Out, None, recipients as u64, clock::now);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.0.as_ref()?.acks.poll_timeout()
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if let Some(meter) = &mut self.0 {
            meter.acks.handle_timeout(now);
        }
    }

    /// Records that a client has chosen the name of an event that the node is about to publish.
    pub(crate) fn note_chosen(&mut self, key: ConnKey, name: &str) {
        if let Some(meter) = &mut self.0 {
            let sender = meter.sender(key);
            meter.rows.row(name.as_bytes(), Some(sender));
        }
    }
}
