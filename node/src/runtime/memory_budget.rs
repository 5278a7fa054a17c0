//! One budget for what a node keeps only in case it is needed: the journal, history in memory, and the backlogs of links.
//!
//! Invariant: when memory is short, the journal shrinks first, then history, and the backlogs last. The journal keeps a
//! minimum share, because history would otherwise grow to fill the whole budget. The event ids and the store's index
//! that `replay` needs cannot be evicted, so they are subtracted from the budget first.

const MIB: u64 = 1 << 20;
/// The budget is one in this many of the bytes that are left. The rest is for bursts, and for the application's next
/// process in a reload.
const LEFT_SHARE: u64 = 3;
/// That rest need not be larger than this.
const RESERVE_BYTES_MAX: u64 = 256 * MIB;
/// The budget is at least one in this many bytes of the whole memory, because evicting more would free too little.
const WHOLE_SHARE: u64 = 50;
/// History leaves one in this many bytes to a journal that needs them.
const JOURNAL_SHARE: u64 = 3;
/// The rooms' message caches may use the history budget divided by this. The in-memory state of rooms that have events
/// to replay but no members may use as much again.
const CACHE_SHARE: u64 = 4;
/// With `replay`, the ids of recent events and the store's index may use `limits.memory_bytes` divided by this. The
/// rooms' message caches and the rooms' in-memory state may each use that amount divided by `CACHE_SHARE`.
const CONFIGURED_SHARE: u64 = 4;
const JOURNAL_BYTES_MIN: u64 = MIB;
/// Enough for a few messages of the default maximum size.
const HISTORY_BYTES_MIN: u64 = 4 * MIB;
const BACKLOG_BYTES_MIN: u64 = 8 * MIB;

/// A number of bytes for each user of the budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    pub(crate) journal: u64,
    /// A store in memory.
    pub(crate) store: u64,
    /// The newest messages of each room, which the shards cache.
    pub(crate) caches: u64,
    /// Bytes for the shards' in-memory state of rooms that have events to replay but no members.
    pub(crate) records: u64,
    /// With `replay`: bytes for the deduplication ids of recent events, and for the in-memory index of a store on disk.
    pub(crate) indexes: u64,
    /// The bytes in the longest queue of frames for another node. The queues share buffers, so they do not add up.
    pub(crate) backlog: u64,
}

impl Shares {
    pub(crate) const UNLIMITED: Shares = Shares {
        journal: u64::MAX,
        store: u64::MAX,
        caches: u64::MAX,
        records: u64::MAX,
        indexes: u64::MAX,
        backlog: u64::MAX,
    };

    /// The bytes that stay until they expire or are evicted.
    pub(crate) fn retained(self) -> u64 {
        self.journal + self.store + self.caches + self.records + self.indexes
    }

    /// The most that each user may have, if they hold `self` now.
    pub(crate) fn divide(self, budget: u64) -> Shares {
        let rest = budget.saturating_sub(self.backlog + self.indexes);
        let journal = rest.saturating_sub(self.store + self.caches + self.records).max(rest / JOURNAL_SHARE);
        let history = (rest - self.journal.min(rest / JOURNAL_SHARE)).max(HISTORY_BYTES_MIN);
        let caches = history / CACHE_SHARE;
        Shares {
            journal: journal.max(JOURNAL_BYTES_MIN),
            store: history - self.caches.min(caches) - self.records.min(caches),
            caches,
            records: caches,
            indexes: budget,
            backlog: budget.max(BACKLOG_BYTES_MIN),
        }
    }

    /// The shares under `limits.memory_bytes`, of which `used` are in use. The journal ends below the first level of
    /// pressure, and the others have their fixed limits.
    pub(crate) fn within_configured(self, limit: u64, used: u64) -> Shares {
        let journal = (limit / 10 * 7 + self.journal).saturating_sub(used);
        Shares { journal: journal.max(JOURNAL_BYTES_MIN), ..Shares::UNLIMITED }
    }

    /// Limits the rooms' message caches, the rooms' in-memory state and the indexes to fractions of `limit`
    /// (`limits.memory_bytes`). `replay` needs these limits, because by default it keeps every room for a day.
    pub(crate) fn with_replay_within(self, limit: u64) -> Shares {
        let (indexes, caches) = (limit / CONFIGURED_SHARE, limit / CONFIGURED_SHARE / CACHE_SHARE);
        Shares { caches, records: caches, indexes, ..self }
    }
}

/// Which new events a store on disk accepts for `replay`. Such a store never evicts readable events to free memory, so
/// the only way to bound its in-memory index is to refuse new events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storing {
    All,
    /// Store only the events of rooms that are already in the store, which would otherwise replay stale events. New
    /// rooms are skipped, because a room takes several times the memory of an event.
    KnownRooms,
    Nothing,
}

impl Storing {
    pub(crate) const ALL: [Storing; 3] = [Storing::All, Storing::KnownRooms, Storing::Nothing];

    /// Decides which new events to store while the in-memory indexes take `held` bytes. `whole` is the container's
    /// memory, and `left` is the part of it that is available for the memory budget and a reserve. The indexes may
    /// exceed the budget by up to half of that reserve, because an event that is not stored is lost.
    pub(crate) fn of(held: u64, whole: u64, left: u64) -> Storing {
        let budget = budget(whole, left);
        let step = left.saturating_sub(budget) / 4;
        match held.checked_sub(budget + step) {
            None => Storing::All,
            Some(excess) if excess < step => Storing::KnownRooms,
            Some(_) => Storing::Nothing,
        }
    }
}

/// The budget in a container or machine of `whole` bytes, of which everything else leaves `left`.
pub(crate) fn budget(whole: u64, left: u64) -> u64 {
    (left / LEFT_SHARE).max(left.saturating_sub(RESERVE_BYTES_MAX)).max(whole / WHOLE_SHARE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_yields_before_history_and_both_before_a_backlog() {
        let kept = |budget, backlog| {
            let held = Shares { journal: 60 * MIB, store: 30 * MIB, backlog: backlog * MIB, ..Shares::default() };
            let most = held.divide(budget * MIB);
            [most.journal.min(held.journal), most.store.min(held.store), most.backlog.min(held.backlog)]
                .map(|it| it / MIB)
        };
        assert_eq!(kept(100, 10), [60, 30, 10]);
        assert_eq!(kept(60, 10), [20, 30, 10]);
        assert_eq!(kept(40, 10), [10, 20, 10]);
        assert_eq!(kept(40, 50), [1, 4, 40]);
    }

    #[test]
    fn replay_memory_stays_within_the_budget_until_its_indexes_alone_fill_the_budget() {
        let full =
            Shares { journal: 99 * MIB, store: 99 * MIB, caches: 99 * MIB, records: 99 * MIB, ..Shares::default() };
        for indexes in [0, 10 * MIB, 30 * MIB] {
            let most = Shares { indexes, ..full }.divide(40 * MIB);
            assert_eq!(Shares { indexes, ..most }.retained(), 40 * MIB);
        }
    }

    #[test]
    fn a_disk_store_refuses_new_rooms_and_then_all_events_while_half_of_the_reserve_is_free() {
        for (left, held) in [(120, [59, 60, 79, 80]), (4_096, [3_903, 3_904, 3_967, 3_968])] {
            let decisions = held.map(|held| Storing::of(held * MIB, 2 * left * MIB, left * MIB));
            assert_eq!(decisions, [Storing::All, Storing::KnownRooms, Storing::KnownRooms, Storing::Nothing]);
        }
    }

    #[test]
    fn the_budget_follows_what_is_left() {
        let sizes = [(256, 210), (256, 30), (256, 0), (16_384, 2_048)];
        assert_eq!(sizes.map(|(whole, left)| budget(whole * MIB, left * MIB) / MIB), [70, 10, 5, 1_792]);
    }
}
