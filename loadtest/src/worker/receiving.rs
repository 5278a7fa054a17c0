//! Counts the messages that this worker's members receive in one measurement.
//!
//! Every message is counted exactly once: as delivered (new to its member), duplicated, or foreign (from another
//! measurement, room or publisher). Latency is measured from the intended send time, separately for members on the
//! publisher's server and on other servers.

use std::collections::BTreeMap;

use memchr::memmem;

use super::marker::{Finder, Marker};
use super::messages::{ChurnStats, PublisherTotals, ReceiveResult, SlowReaders, Spec};
use super::ramp::REASONS_MAX;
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

/// A worker's member counts at the end of a measurement.
#[derive(Debug)]
pub(super) struct MemberCounts {
    /// Members that were joined at the start.
    pub(super) present: u32,
    /// Members that should have been joined at the end but were not.
    pub(super) away: u32,
    /// The number of slow readers.
    pub(super) slow: u32,
    /// Churn and reconnects.
    pub(super) moves: ChurnStats,
}

/// Delivery counters and latencies for one measurement.
#[derive(Debug)]
pub(super) struct Receiving {
    run: Option<u32>,
    finder: Finder,
    delivered: u64,
    duplicated: u64,
    reordered: u64,
    foreign: u64,
    notices: u64,
    slow: SlowReaders,
    disconnects: u64,
    disconnect_reasons: BTreeMap<String, u64>,
    bytes: u64,
    last_ns: u64,
    local: Latency,
    remote: Latency,
    recent: Latency,
    slowest: BTreeMap<u16, Vec<u32>>,
    keeps_slowest: bool,
}

impl Receiving {
    /// Creates the counters for the measurement with id `run`. With `None`, no message counts as delivered.
    pub(super) fn new(run: Option<u32>, keeps_slowest: bool) -> Receiving {
        Receiving {
            run,
            finder: Finder::default(),
            delivered: 0,
            duplicated: 0,
            reordered: 0,
            foreign: 0,
            notices: 0,
            slow: SlowReaders::default(),
            disconnects: 0,
            disconnect_reasons: BTreeMap::new(),
            bytes: 0,
            last_ns: 0,
            local: Latency::new(),
            remote: Latency::new(),
            recent: Latency::new(),
            slowest: BTreeMap::new(),
            keeps_slowest,
        }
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
            self.slow.delivered += 1;
            return None;
        }
        let Some(marker) = self.finder.find(packet).filter(|marker| self.is_for(spec, placement, marker)) else {
            let is_notice = memmem::find(packet, PRESENCE_PREFIX).is_some();
            *(if is_notice { &mut self.notices } else { &mut self.foreign }) += 1;
            return None;
        };
        self.last_ns = now_ns;
        match tracker.observe(spec.rank_in_room(marker.publisher), marker.publisher, marker.seq) {
            Some(Receipt::Duplicate) => {
                self.duplicated += 1;
                return None;
            }
            None => {
                self.foreign += 1;
                return None;
            }
            Some(Receipt::Late) => self.reordered += 1,
            Some(Receipt::InOrder | Receipt::Ahead) => {}
        }
        self.delivered += 1;
        let latency = now_ns.saturating_sub(marker.intended_ns);
        let is_local = spec.target(u32::from(marker.publisher)) == placement.target;
        let series = if is_local { &mut self.local } else { &mut self.remote };
        series.record_ns(latency);
        if self.keeps_slowest {
            self.recent.record_ns(latency);
            self.keep_slowest(&marker, latency);
        }
        Some(marker)
    }

    /// Counts an unexpected disconnect of a member or publisher.
    pub(super) fn handle_disconnect(&mut self, placement: Placement, reason: &str) {
        if placement.slow {
            self.slow.cut += 1;
            return;
        }
        self.disconnects += 1;
        let known = self.disconnect_reasons.len() < REASONS_MAX || self.disconnect_reasons.contains_key(reason);
        *self.disconnect_reasons.entry(if known { reason } else { "other" }.to_owned()).or_default() += 1;
    }

    /// Counts bytes that a member read from its socket.
    pub(super) fn handle_bytes(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    /// The id of the current measurement, if any.
    pub(super) fn run(&self) -> Option<u32> {
        self.run
    }

    /// The number of messages received so far, excluding duplicates.
    pub(super) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Duplicates so far.
    pub(super) fn duplicated(&self) -> u64 {
        self.duplicated
    }

    /// Out-of-order messages so far.
    pub(super) fn reordered(&self) -> u64 {
        self.reordered
    }

    /// When the latest message of this measurement arrived.
    pub(super) fn last_ns(&self) -> u64 {
        self.last_ns
    }

    /// Takes the latencies since the previous call. Empty in a closed loop, where latency only reflects the window
    /// size.
    pub(super) fn take_recent(&mut self) -> Latency {
        std::mem::replace(&mut self.recent, Latency::new())
    }

    /// Returns the results of the measurement, comparing each member that `stayed` with what the publishers sent.
    pub(super) fn settle<'a>(
        self,
        spec: &Spec,
        stayed: impl Iterator<Item = (Placement, &'a Tracker)>,
        accounts: &[PublisherTotals],
        counts: MemberCounts,
    ) -> ReceiveResult {
        let (mut members, mut lost) = (0, 0);
        let mut orders: BTreeMap<u32, BTreeMap<u64, u32>> = BTreeMap::new();
        for (placement, tracker) in stayed {
            members += 1;
            lost += missing(spec, placement, tracker, accounts);
            *orders.entry(placement.room).or_default().entry(tracker.order()).or_default() += 1;
        }
        ReceiveResult {
            present: counts.present,
            away: counts.away,
            moves: counts.moves,
            slow: SlowReaders { members: counts.slow, ..self.slow },
            notices: self.notices,
            members,
            delivered: self.delivered,
            lost,
            duplicated: self.duplicated,
            reordered: self.reordered,
            foreign: self.foreign,
            disconnects: self.disconnects,
            disconnect_reasons: self.disconnect_reasons,
            bytes: self.bytes,
            local: self.local,
            remote: self.remote,
            orders,
            slowest: self.slowest,
        }
    }

    fn is_for(&self, spec: &Spec, placement: Placement, marker: &Marker) -> bool {
        self.run == Some(marker.run)
            && marker.publisher < spec.publishers
            && spec.room_of_publisher(marker.publisher) == placement.room
    }

    fn keep_slowest(&mut self, marker: &Marker, latency_ns: u64) {
        if marker.seq >= SLOWEST_MAX {
            return;
        }
        let microseconds = u32::try_from(latency_ns / 1000).unwrap_or(u32::MAX);
        let messages = self.slowest.entry(marker.publisher).or_default();
        let index = marker.seq as usize;
        if messages.len() <= index {
            messages.resize(index + 1, 0);
        }
        messages[index] = messages[index].max(microseconds);
    }
}

/// The number of expected messages that a member has not received.
pub(super) fn missing(spec: &Spec, placement: Placement, tracker: &Tracker, accounts: &[PublisherTotals]) -> u64 {
    let of_room = accounts.iter().filter(|account| spec.room_of_publisher(account.publisher) == placement.room);
    of_room.map(|account| tracker.lost(spec.rank_in_room(account.publisher), account.sent, &account.refused)).sum()
}

#[cfg(test)]
mod tests;
