//! Counts the messages that this worker's members receive in one measurement.
//!
//! Every message is counted exactly once: as delivered (new to its member), duplicated, or foreign (from another
//! measurement, room or publisher). Latency is measured from the intended send time, separately for members on the
//! publisher's server and on other servers.

use memchr::memmem;

use super::losses::Losses;
use super::marker::{Finder, Marker};
use super::messages::{ReceiveResult, Spec};
use super::ramp::count_reason;
use super::tracker::{Receipt, Tracker};
use crate::util::stats::Latency;

/// Maximum number of messages per publisher whose slowest delivery is recorded.
const SLOWEST_MAX: u32 = 1_000_000;

/// A client's room and server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placement {
    /// The room's index.
    pub(super) room: u32,
    /// The server's index among the targets.
    pub(super) target: usize,
    /// Whether the member is a slow reader, which is counted separately.
    pub(super) slow: bool,
}

/// The start of Starling's presence notifications, after the packet type and namespace.
const PRESENCE_PREFIX: &[u8] = b"[\"room:";
/// The same for the notice that a member may have missed messages.
const GAP_PREFIX: &[u8] = b"[\"room:gap\"";

/// Delivery counters and latencies for one measurement.
#[derive(Debug, Default)]
pub(super) struct Receiving {
    run: Option<u32>,
    finder: Finder,
    result: ReceiveResult,
    last_ns: u64,
    slowest_ns: u64,
    recent: Latency,
    keeps_slowest: bool,
}

impl Receiving {
    /// Creates the counters for the measurement with id `run`. With `None`, no message counts as delivered.
    pub(super) fn new(run: Option<u32>, keeps_slowest: bool) -> Receiving {
        Receiving { run, keeps_slowest, ..Receiving::default() }
    }

    /// Counts an event packet that a member received at `now_ns`. Returns its marker if the message was new.
    pub(super) fn handle_message(
        &mut self,
        spec: &Spec,
        placement: Placement,
        tracker: &mut Tracker,
        packet: &[u8],
        now_ns: u64,
    ) -> Option<Marker> {
        // Only count a slow reader's messages, without checking them: they may belong to an earlier measurement.
        if placement.slow {
            self.result.slow.delivered += 1;
            return None;
        }
        let Some(marker) = self.finder.find(packet).filter(|marker| self.is_for(spec, placement, marker)) else {
            if memmem::find(packet, GAP_PREFIX).is_some() {
                self.result.gaps += 1;
                self.last_ns = now_ns;
                tracker.expect_gap();
            } else if memmem::find(packet, PRESENCE_PREFIX).is_some() {
                self.result.notices += 1;
            } else {
                self.result.foreign += 1;
            }
            return None;
        };
        match tracker.observe(spec.rank_in_room(marker.publisher), &marker) {
            Some(Receipt::Duplicate) => self.count_duplicate(now_ns),
            None => self.count_foreign(),
            Some(receipt) => {
                let is_local = spec.target(u32::from(marker.publisher)) == placement.target;
                self.count_delivery(marker.publisher.into(), &marker, receipt, is_local, now_ns);
                return Some(marker);
            }
        }
        None
    }

    /// Counts a message that the member had already received.
    pub(super) fn count_duplicate(&mut self, now_ns: u64) {
        self.last_ns = now_ns;
        self.result.duplicated += 1;
    }

    /// Counts a message that is not owed to the member.
    pub(super) fn count_foreign(&mut self) {
        self.result.foreign += 1;
    }

    /// Counts a message that is new to the member. `sender` identifies its sequence across all workers.
    #[inline]
    pub(super) fn count_delivery(
        &mut self,
        sender: u64,
        marker: &Marker,
        receipt: Receipt,
        is_local: bool,
        now_ns: u64,
    ) {
        self.last_ns = now_ns;
        self.result.reordered += u64::from(receipt == Receipt::Late);
        self.result.delivered += 1;
        let latency = now_ns.saturating_sub(marker.intended_ns);
        self.slowest_ns = self.slowest_ns.max(latency);
        let series = if is_local { &mut self.result.local } else { &mut self.result.remote };
        series.record_ns(latency);
        if self.keeps_slowest {
            self.recent.record_ns(latency);
            self.keep_slowest(sender, marker, latency);
        }
    }

    /// Counts an unexpected disconnect of a member or publisher.
    pub(super) fn handle_disconnect(&mut self, placement: Placement, reason: &str) {
        if placement.slow {
            self.result.slow.cut += 1;
            return;
        }
        self.result.disconnects += 1;
        count_reason(&mut self.result.disconnect_reasons, reason);
    }

    /// Counts bytes that a member read from its socket.
    pub(super) fn handle_bytes(&mut self, bytes: usize) {
        self.result.bytes += bytes as u64;
    }

    /// The id of the current measurement, if any.
    pub(super) fn run(&self) -> Option<u32> {
        self.run
    }

    /// The counts so far.
    pub(super) fn counts(&self) -> &ReceiveResult {
        &self.result
    }

    /// When the latest message of this measurement arrived.
    pub(super) fn last_ns(&self) -> u64 {
        self.last_ns
    }

    /// The longest latency of this measurement.
    pub(super) fn slowest_ns(&self) -> u64 {
        self.slowest_ns
    }

    /// Takes the latencies since the previous call. Empty in a closed loop, where latency only reflects the window
    /// size.
    pub(super) fn take_recent(&mut self) -> Latency {
        std::mem::take(&mut self.recent)
    }

    /// Returns the results of the measurement. Only the members that `stayed` can agree on an order.
    /// The caller adds the other member counts and the churn statistics.
    pub(super) fn settle<'a>(
        self,
        stayed: impl Iterator<Item = (Placement, &'a Tracker)>,
        losses: Losses,
    ) -> ReceiveResult {
        let mut result = self.result;
        losses.finish(&mut result);
        for (placement, tracker) in stayed {
            result.members += 1;
            *result.orders.entry(placement.room).or_default().entry(tracker.order()).or_default() += 1;
        }
        result
    }

    fn is_for(&self, spec: &Spec, placement: Placement, marker: &Marker) -> bool {
        self.run == Some(marker.run)
            && marker.publisher < spec.publishers
            && spec.room_of_publisher(marker.publisher) == placement.room
    }

    fn keep_slowest(&mut self, sender: u64, marker: &Marker, latency_ns: u64) {
        if marker.seq >= SLOWEST_MAX {
            return;
        }
        let microseconds = u32::try_from(latency_ns / 1000).unwrap_or(u32::MAX);
        let messages = self.result.slowest.entry(sender).or_default();
        let index = marker.seq as usize;
        if messages.len() <= index {
            messages.resize(index + 1, 0);
        }
        messages[index] = messages[index].max(microseconds);
    }
}

#[cfg(test)]
mod tests;
