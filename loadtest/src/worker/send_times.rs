//! When one sender's messages were due, from which a receiver learns which of them fell into its sessions.
//!
//! Memory is bounded: a full list drops every second time. Both searches then round towards fewer owed messages.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The number of times that all senders of a run share equally.
const SHARED_TIMES: usize = 1 << 19;
/// The least number of times for one sender.
const TIMES_MIN: usize = 64;

/// The send times of one sequence of messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SendTimes {
    /// Entry `n` is the time of message `n << halvings`.
    times_ns: Vec<u64>,
    halvings: u32,
}

impl SendTimes {
    /// Records the next message of one of `senders`.
    pub(crate) fn record(&mut self, seq: u32, at_ns: u64, senders: usize) {
        if self.times_ns.len() >= (SHARED_TIMES / senders.max(1)).max(TIMES_MIN) {
            self.times_ns = self.times_ns.iter().copied().step_by(2).collect();
            self.halvings += 1;
        }
        if seq == self.seq_of(self.times_ns.len()) {
            self.times_ns.push(at_ns);
        }
    }

    /// The number from which all messages are known to be sent at `at_ns` or later.
    pub(crate) fn first_since(&self, at_ns: u64) -> u32 {
        // A generator of an earlier release sends no times.
        if self.times_ns.is_empty() { u32::MAX } else { self.seq_of(self.entries_before(at_ns)) }
    }

    /// The number of messages that are known to be sent before `at_ns`.
    pub(crate) fn count_before(&self, at_ns: u64) -> u32 {
        self.entries_before(at_ns).checked_sub(1).map_or(0, |last| self.seq_of(last).saturating_add(1))
    }

    /// Splits `range` by the seconds since `start_ns`.
    pub(crate) fn by_second(&self, mut range: Range<u32>, start_ns: u64) -> impl Iterator<Item = (u64, Range<u32>)> {
        const SECOND_NS: u64 = 1_000_000_000;
        std::iter::from_fn(move || {
            let first = range.next()?;
            let at_ns = self.times_ns.get((first >> self.halvings) as usize).copied().unwrap_or(start_ns);
            let second = at_ns.saturating_sub(start_ns) / SECOND_NS;
            range.start = self.first_since(start_ns + (second + 1) * SECOND_NS).clamp(range.start, range.end);
            Some((second, first..range.start))
        })
    }

    fn entries_before(&self, at_ns: u64) -> usize {
        self.times_ns.partition_point(|time_ns| *time_ns < at_ns)
    }

    fn seq_of(&self, entry: usize) -> u32 {
        u32::try_from((entry as u64) << self.halvings).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_sequence_stays_bounded_and_rounds_towards_fewer_messages() {
        let mut times = SendTimes::default();
        (0..1000).for_each(|seq| times.record(seq, u64::from(seq) * 10_000_000, usize::MAX));
        assert!(times.times_ns.len() <= TIMES_MIN);
        assert_eq!((times.count_before(5_000_000_000), times.first_since(5_000_000_000)), (497, 512));
        assert_eq!(times.by_second(90..210, 0).collect::<Vec<_>>(), [(0, 90..112), (1, 112..208), (2, 208..210)]);
    }
}
