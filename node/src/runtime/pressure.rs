//! Memory pressure levels, and the load that the node sheds at each.
//!
//! A [`Level`] follows the node's own memory. A [`Shortage`] follows that of its container or machine, and comes earlier.
//!
//! Invariants: a level is entered as soon as its threshold is reached, and left only well below it, so that it does not
//! flap. Each level also sheds everything that the lower levels shed.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use super::memory_budget::{Shares, Storing};

/// How far memory use must fall below a level's threshold to leave the level, in thousandths of the limit.
const HYSTERESIS: u64 = 50;
/// The approximate memory of one HTTP connection, in the node and in the kernel together.
const HTTP_CONNECTION_BYTES: u64 = 32 << 10;
/// The kernel's part of `HTTP_CONNECTION_BYTES`. A version 1 cgroup counts it against the limit, but does not report it
/// as used.
const SOCKET_BYTES: u64 = 4 << 10;

/// The memory limit that the levels refer to, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    /// `limits.memory_bytes`. The last level begins at the limit.
    Configured(u64),
    /// The limit at which the kernel kills the process. The last level begins at nine tenths, because the kernel also
    /// counts socket buffers and the allocator's free memory.
    Cgroup(u64),
    /// What the application and other processes leave to the node. The first level begins at nine tenths instead of four
    /// fifths, so that a [`Shortage`] is relieved before ordinary clients are affected.
    Remainder(u64),
}

impl Limit {
    pub(crate) fn bytes(self) -> u64 {
        let (Limit::Configured(bytes) | Limit::Cgroup(bytes) | Limit::Remainder(bytes)) = self;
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
        let (first, step) = match limit {
            Limit::Configured(_) => (800, 50),
            Limit::Cgroup(_) => (800, 25),
            Limit::Remainder(_) => (900, 15),
        };
        u64::from(self as u8).checked_sub(1).map_or(0, |steps| first + steps * step)
    }
}

/// What the node gives up while its container or machine is short of memory. It gives up nothing that would free little,
/// so an application that fills its container by itself keeps its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shortage {
    /// Whether the node itself uses enough memory that closing connections would relieve the shortage.
    pub(crate) holds_much: bool,
    /// Idle HTTP connections are closed.
    pub(crate) sheds_idle: bool,
    /// While more bytes than this wait for clients, those with the longest queues are closed.
    pub(crate) queue_bytes_max: Option<u64>,
    /// Whether memory is so short that the node refuses new sessions from a public IP address that has most of the
    /// connections.
    pub(crate) is_severe: bool,
    /// The number of HTTP connections that would use up the memory. Only above this number does the node drop requests
    /// of the IP address that has most of the connections.
    pub(crate) http_connections_max: Option<usize>,
}

/// The node's own use of the memory of its container or machine.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Holding {
    pub(crate) resident: u64,
    /// The bytes by which the node's memory has recently grown, not counting the recovery journal and the history.
    pub(crate) growth: u64,
    pub(crate) http_connections: usize,
}

impl Shortage {
    pub(crate) fn assess(limit: u64, available: u64, holding: Holding) -> Shortage {
        let (growth, connections) = (holding.growth, holding.http_connections as u64);
        let http_bytes = connections * HTTP_CONNECTION_BYTES;
        let is_used = |percent: u64| available <= limit / 100 * (100 - percent);
        // A container that swaps has nothing available, whatever the node does.
        let least = limit / 100;
        let holds_much = growth.max(http_bytes) > least.max(available / 4);
        // `reserve` is the memory that HTTP connections must leave free. It grows with the node's resident memory, so
        // that their limit applies before the node refuses all new clients for lack of memory.
        let reserve = ((limit / 25).max(holding.resident / 8) + connections * SOCKET_BYTES).min(limit / 100 * 15);
        let http_bytes_max = (http_bytes + available).saturating_sub(reserve).max(least);
        Shortage {
            holds_much,
            sheds_idle: is_used(75) && holds_much,
            queue_bytes_max: (is_used(80) && growth > least.max(available / 2)).then_some(available / 2),
            is_severe: is_used(85) && holds_much,
            http_connections_max: usize::try_from(http_bytes_max / HTTP_CONNECTION_BYTES).ok(),
        }
    }
}

/// The current memory pressure, shared by all threads.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    level: AtomicU8,
    /// 0 stands for no limit.
    queue_bytes_max: AtomicU64,
    is_severe: AtomicBool,
    /// 0 stands for no limit.
    http_connections_max: AtomicUsize,
    /// The byte limit for the rooms' message caches on all shards together; 0 for no limit.
    cache_bytes_max: AtomicU64,
    /// 0 stands for no limit.
    backlog_bytes_max: AtomicU64,
    /// The limit for the in-memory state of replay rooms without members, on all shards; 0 for no limit.
    record_bytes_max: AtomicU64,
    storing: AtomicU8,
    cache_bytes: AtomicU64,
    record_bytes: AtomicU64,
    id_bytes: AtomicU64,
    /// The longest backlog since the last sample.
    backlog_bytes: AtomicU64,
}

impl Pressure {
    pub(crate) fn set_shortage(&self, shortage: Shortage) {
        self.queue_bytes_max.store(shortage.queue_bytes_max.map_or(0, |bytes| bytes.max(1)), Ordering::Relaxed);
        self.is_severe.store(shortage.is_severe, Ordering::Relaxed);
        self.http_connections_max.store(shortage.http_connections_max.map_or(0, |most| most.max(1)), Ordering::Relaxed);
    }

    /// As [`Shortage::queue_bytes_max`].
    pub(crate) fn queue_bytes_max(&self) -> Option<u64> {
        Some(self.queue_bytes_max.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// As [`Shortage::is_severe`].
    pub(crate) fn is_severe(&self) -> bool {
        self.is_severe.load(Ordering::Relaxed)
    }

    /// Whether this many HTTP connections exceed [`Shortage::http_connections_max`].
    pub(crate) fn is_exhausted_by(&self, http_connections: usize) -> bool {
        (1..http_connections).contains(&self.http_connections_max.load(Ordering::Relaxed))
    }

    pub(crate) fn level(&self) -> Level {
        Level::ALL.get(usize::from(self.level.load(Ordering::Relaxed))).copied().unwrap_or_default()
    }

    /// Publishes a new level to all threads.
    pub(crate) fn set(&self, level: Level) {
        self.level.store(level as u8, Ordering::Relaxed);
    }
}

/// The shares of the memory budget that other threads enforce, and what those threads hold.
impl Pressure {
    pub(crate) fn set_shares(&self, caches: Option<u64>, backlog: u64) {
        self.cache_bytes_max.store(caches.unwrap_or(0), Ordering::Relaxed);
        self.backlog_bytes_max.store(backlog, Ordering::Relaxed);
    }

    /// The most bytes in the rooms' caches of all shards. `None` while the heap is too small to hold more.
    pub(crate) fn cache_bytes_max(&self) -> Option<usize> {
        usize::try_from(self.cache_bytes_max.load(Ordering::Relaxed)).ok().filter(|bytes| *bytes > 0)
    }

    pub(crate) fn set_replay_shares(&self, records: Option<u64>, storing: Storing) {
        self.record_bytes_max.store(records.unwrap_or(0), Ordering::Relaxed);
        self.storing.store(storing as u8, Ordering::Relaxed);
    }

    /// The limit for the in-memory state of replay rooms without members, on all shards together. `None` while the
    /// node's heap is too small for the limit to be exceeded.
    pub(crate) fn record_bytes_max(&self) -> Option<usize> {
        usize::try_from(self.record_bytes_max.load(Ordering::Relaxed)).ok().filter(|bytes| *bytes > 0)
    }

    pub(crate) fn storing(&self) -> Storing {
        Storing::ALL[usize::from(self.storing.load(Ordering::Relaxed))]
    }

    /// The most bytes that may wait for one peer.
    pub(crate) fn backlog_bytes_max(&self) -> usize {
        let bytes = usize::try_from(self.backlog_bytes_max.load(Ordering::Relaxed)).ok();
        bytes.filter(|bytes| *bytes > 0).unwrap_or(usize::MAX)
    }

    /// The most bytes of bulk joins, leaves and disconnects that the node keeps for peers that lack them. It may keep as
    /// many again of those that it lacks itself.
    pub(crate) fn bulk_bytes_max(&self) -> usize {
        (self.backlog_bytes_max() / 2).min(64 << 20)
    }

    /// Updates the totals of [`Pressure::held_by_shards`] when one shard's memory use has changed from `before` to
    /// `after`.
    pub(crate) fn replace_held(&self, before: Shares, after: Shares) {
        self.cache_bytes.fetch_add(after.caches.wrapping_sub(before.caches), Ordering::Relaxed);
        self.record_bytes.fetch_add(after.records.wrapping_sub(before.records), Ordering::Relaxed);
        self.id_bytes.fetch_add(after.indexes.wrapping_sub(before.indexes), Ordering::Relaxed);
    }

    /// The bytes that all shards together use for the rooms' message caches, the rooms' in-memory state, and the ids of
    /// recent events.
    pub(crate) fn held_by_shards(&self) -> Shares {
        let [caches, records, indexes] =
            [&self.cache_bytes, &self.record_bytes, &self.id_bytes].map(|bytes| bytes.load(Ordering::Relaxed));
        Shares { caches, records, indexes, ..Shares::default() }
    }

    /// Records that this many bytes wait for a peer.
    pub(crate) fn note_backlog(&self, bytes: usize) {
        if bytes as u64 > self.backlog_bytes.load(Ordering::Relaxed) {
            self.backlog_bytes.fetch_max(bytes as u64, Ordering::Relaxed);
        }
    }

    /// The longest backlog since the last call.
    pub(crate) fn take_backlog_bytes(&self) -> u64 {
        self.backlog_bytes.swap(0, Ordering::Relaxed)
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
    fn a_shortage_sheds_in_order_and_only_if_the_node_holds_enough() {
        let steps = |available, growth| {
            let shortage = Shortage::assess(1_000, available, Holding { growth, ..Holding::default() });
            [shortage.sheds_idle, shortage.queue_bytes_max.is_some(), shortage.is_severe]
        };
        assert_eq!(steps(300, 500), [false, false, false]);
        assert_eq!(steps(250, 500), [true, false, false]);
        assert_eq!(steps(200, 500), [true, true, false]);
        assert_eq!(steps(150, 500), [true, true, true]);
        assert_eq!(steps(50, 10), [false, false, false], "the application has filled the container");
        assert_eq!(steps(0, 10), [false, false, false]);
    }

    #[test]
    fn http_connections_may_take_all_but_the_last_of_the_memory() {
        // Each row, for a container of 256 MiB: the available MiB, the node's resident MiB, its HTTP connections at the
        // last sample and now, and whether those exhaust the memory.
        let rows = [
            (33, 40, 600, 600, false),
            (14, 40, 600, 600, false),
            (12, 40, 600, 600, true),
            (33, 40, 600, 1_200, false),
            (33, 40, 600, 1_300, true),
            (20, 160, 200, 200, true),
            (39, 210, 6_000, 6_000, false),
            (0, 40, 80, 80, false),
        ];
        for row @ (available, resident, http_connections, now, expected) in rows {
            let (pressure, holding) =
                (Pressure::default(), Holding { resident: resident << 20, growth: 0, http_connections });
            assert!(!pressure.is_exhausted_by(now));
            pressure.set_shortage(Shortage::assess(256 << 20, available << 20, holding));
            assert_eq!(pressure.is_exhausted_by(now), expected, "{row:?}");
        }
    }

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
