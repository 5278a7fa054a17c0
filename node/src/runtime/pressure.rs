//! Memory pressure levels, and the load that the node sheds at each.
//!
//! Invariants: a level is entered as soon as its threshold is reached, and left only well below it, so that it does not
//! flap. Each level also sheds everything that the lower levels shed.

use std::sync::atomic::{AtomicU8, Ordering};

/// How far memory use must fall below a level's threshold to leave the level, in thousandths of the limit.
const HYSTERESIS: u64 = 50;

/// The memory limit that the levels refer to, in bytes. The first level begins at four fifths of either kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// `limits.memory_bytes`. The last level begins at the limit.
    Configured(u64),
    /// The limit at which the kernel kills the process. The last level begins at nine tenths, because the kernel also
    /// counts socket buffers and the allocator's free memory.
    Cgroup(u64),
}

impl Limit {
    pub(crate) fn bytes(self) -> u64 {
        let (Limit::Configured(bytes) | Limit::Cgroup(bytes)) = self;
        bytes
    }
}

/// A memory pressure level, named after the load that it sheds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// No load is shed.
    #[default]
    Calm,
    /// New connections are refused.
    Newcomers,
    /// Polling sessions are closed, longest idle first.
    Polling,
    /// Slow consumers are disconnected.
    Laggards,
    /// Volatile messages are dropped.
    Volatile,
    /// All client publishes are refused. Replication from other nodes is never refused.
    Publishes,
}

impl Level {
    const ALL: [Level; 6] =
        [Level::Calm, Level::Newcomers, Level::Polling, Level::Laggards, Level::Volatile, Level::Publishes];

    /// The threshold of this level, in thousandths of the limit.
    fn threshold(self, limit: Limit) -> u64 {
        let step = match limit {
            Limit::Configured(_) => 50,
            Limit::Cgroup(_) => 25,
        };
        u64::from(self as u8).checked_sub(1).map_or(0, |steps| 800 + steps * step)
    }
}

/// The current memory pressure level, shared by all threads.
#[derive(Debug, Default)]
pub(crate) struct Pressure(AtomicU8);

impl Pressure {
    pub(crate) fn level(&self) -> Level {
        Level::ALL.get(usize::from(self.0.load(Ordering::Relaxed))).copied().unwrap_or_default()
    }

    /// Publishes a new level to all threads.
    pub(crate) fn set(&self, level: Level) {
        self.0.store(level as u8, Ordering::Relaxed);
    }
}

/// The level for `used` bytes, given the previous level `before`.
pub(crate) fn level(before: Level, used: u64, limit: Limit) -> Level {
    let reached = |share: u64| u128::from(used) * 1_000 >= u128::from(limit.bytes()) * u128::from(share);
    let holds = |level: &Level| {
        let margin = if *level <= before { HYSTERESIS } else { 0 };
        reached(level.threshold(limit).saturating_sub(margin))
    };
    Level::ALL.into_iter().rev().find(holds).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_entered_at_their_share_and_left_five_percent_below() {
        let mut now = Level::Calm;
        let mut at = |used: u64| {
            now = level(now, used, Limit::Configured(1_000));
            now
        };
        assert_eq!([799, 800, 790, 750, 749].map(&mut at).map(|level| level as u8), [0, 1, 1, 1, 0]);
        assert_eq!([1_200, 951, 949, 901, 899].map(&mut at).map(|level| level as u8), [5, 5, 4, 4, 3]);
        assert_eq!([851, 849, 0].map(&mut at).map(|level| level as u8), [3, 2, 0]);
    }

    #[test]
    fn in_a_cgroup_shedding_begins_at_four_fifths_and_is_complete_before_the_kernel_kills() {
        let at = |used| level(Level::Calm, used, Limit::Cgroup(1_000)) as u8;
        assert_eq!([640, 799, 800, 825, 850, 875, 899, 900].map(at), [0, 0, 1, 2, 3, 4, 4, 5]);
    }

    #[test]
    fn every_level_is_read_back_as_it_was_set() {
        let pressure = Pressure::default();
        for expected in Level::ALL {
            pressure.set(expected);
            assert_eq!(pressure.level(), expected);
        }
        assert!(Level::ALL.is_sorted());
    }
}
