//! The simulated network: datagram loss and delay, stream latency, and blocked paths.
//!
//! All random choices come from the generator that is passed in. A paused process does not respond, so its paths count
//! as blocked in both directions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::rng::SplitMix;

/// The initial retransmission timeout of a stream packet; it doubles with each retry.
const RETRANSMIT: Duration = Duration::from_millis(30);
/// Bytes of one packet of a stream.
const STREAM_PACKET: usize = 1_200;

/// The network's latency and its active faults.
pub(in crate::membership) struct Net {
    /// The probability that a datagram is lost, in percent.
    pub(in crate::membership) loss_percent: u64,
    /// The probability that a datagram is duplicated, in percent.
    pub(in crate::membership) duplicate_percent: u64,
    /// The minimum one-way delay.
    pub(in crate::membership) delay: Duration,
    /// The maximum additional random delay. It reorders datagrams if it exceeds their send interval.
    pub(in crate::membership) jitter: Duration,
    /// Blocked directions, as `(from, to)` pairs.
    pub(in crate::membership) partitions: BTreeSet<(u16, u16)>,
    /// The paused processes and the times at which they resume.
    pub(in crate::membership) paused: BTreeMap<u16, Instant>,
    /// The time since which each link's path has been blocked, keyed by the lower ordinal first.
    pub(super) blocked_since: BTreeMap<(u16, u16), Instant>,
}

impl Net {
    pub(super) fn new(loss_percent: u64) -> Net {
        Net {
            loss_percent,
            duplicate_percent: 0,
            delay: Duration::from_micros(500),
            jitter: Duration::from_millis(1),
            partitions: BTreeSet::new(),
            paused: BTreeMap::new(),
            blocked_since: BTreeMap::new(),
        }
    }

    /// The delay of each copy of a datagram that arrives.
    pub(super) fn datagram(&self, rng: &mut SplitMix) -> Vec<Duration> {
        let copies = 1 + u32::from(rng.below(100) < self.duplicate_percent);
        let mut arrivals = Vec::new();
        for _ in 0..copies {
            if rng.below(100) >= self.loss_percent {
                arrivals.push(self.delay + rng.between(Duration::ZERO, self.jitter));
            }
        }
        arrivals
    }

    /// The time to transfer `bytes` on a stream: that of its slowest packet, including retransmissions.
    pub(super) fn stream(&self, bytes: usize, rng: &mut SplitMix) -> Duration {
        let packets = bytes / STREAM_PACKET + 1;
        let slowest = (0..packets).map(|_| {
            let mut took = Duration::ZERO;
            let mut again = RETRANSMIT;
            while rng.below(100) < self.loss_percent && took < Duration::from_secs(10) {
                took += again;
                again *= 2;
            }
            took
        });
        slowest.max().unwrap_or_default() + self.delay + rng.between(Duration::ZERO, self.jitter)
    }

    /// Whether the path between two nodes is blocked in either direction, which stalls a stream.
    pub(super) fn is_partitioned(&self, one: u16, other: u16) -> bool {
        self.partitions.contains(&(one, other)) || self.partitions.contains(&(other, one))
    }

    /// Whether a link between two nodes carries nothing, because of a partition or a paused process.
    pub(super) fn blocked(&self, one: u16, other: u16, now: Instant) -> bool {
        let stopped = |node| self.paused.get(&node).is_some_and(|until| *until > now);
        self.is_partitioned(one, other) || stopped(one) || stopped(other)
    }
}
