//! Bounds the memory of the rooms' message caches and of their in-memory state (*records*), and measures the memory
//! used for deduplication.
//!
//! Invariant: a room's frames remain readable in the store after its cache or its record is evicted.

use super::{
    Slots,
    log::{Limits, RoomLog, SlotLog},
};
use crate::wire::notice::Notice;

impl Slots {
    /// Drops the older half of every room's cache until all take at most `bytes_max`. Returns their size before and
    /// afterwards. It visits every room.
    pub fn trim_caches(&mut self, bytes_max: usize) -> (usize, usize) {
        let before = self.change_caches(|_| {});
        let mut after = before;
        while after > bytes_max {
            after = self.change_caches(RoomLog::halve);
        }
        (before, after)
    }

    /// Evicts the in-memory state of the rooms that have been quiet longest, until the rooms that
    /// [`Retention::is_evictable`](super::Retention::is_evictable) selects take about `bytes_max`. Returns the bytes
    /// that these rooms take before and afterwards. It visits every room.
    ///
    /// If this node also replicates other nodes' slots, the rooms of its own slots get only half of `bytes_max`. The
    /// replicated rooms may take all of `bytes_max`, but reach it only if their owners have more memory, because a
    /// replica also evicts the rooms that the owner evicts.
    pub fn trim_rooms(&mut self, bytes_max: usize) -> (usize, usize) {
        let (limits, copies) = (&self.cx.config.limits, Vec::from_iter(self.terms.copies_mut()));
        let owned_max = if copies.is_empty() { bytes_max } else { bytes_max / 2 };
        let copied = evict_oldest(copies, bytes_max, limits);
        let owned = evict_oldest(self.slots.logs_mut().collect(), owned_max, limits);
        if owned.1 < owned.0 {
            self.report_evictions(|_| true);
        }
        (owned.0 + copied.0, owned.1 + copied.1)
    }

    /// The bytes of memory that this shard's slots use to detect duplicate publishes. Memory pressure frees none of
    /// them.
    pub fn deduplication_bytes(&mut self) -> usize {
        let logs = self.slots.logs_mut().chain(self.terms.copies_mut());
        logs.map(|log| log.ids.memory() + log.origins.memory()).sum()
    }

    /// Notifies the in-sync replica of each selected slot that this node has evicted rooms, so that the replica drops
    /// them too.
    pub(super) fn report_evictions(&mut self, selects: impl Fn(u16) -> bool) {
        for (&slot, state) in self.terms.iter().filter(|(number, _)| selects(**number)) {
            if let Some(replica) = state.term.triple.replica
                && state.as_owner().is_some_and(|owner| owner.progress().is_replica_in_sync())
                && let Some(remaining) = self.slots.log_mut(slot).and_then(|log| log.take_evictions())
            {
                let notice = Notice::Evicted { slot, term: state.term.id }.encode();
                self.cx.send(replica.node, slot, [notice, remaining.encode()].concat().into());
            }
        }
    }

    /// Returns the size of the caches after the change.
    fn change_caches(&mut self, change: impl Fn(&mut RoomLog)) -> usize {
        let mut bytes = 0;
        let mut visit = |cache: &mut RoomLog| {
            change(cache);
            bytes += cache.memory();
        };
        self.slots.for_each_cache(&mut visit);
        self.terms.copies_mut().flat_map(|copy| copy.rooms.values_mut()).for_each(|room| visit(&mut room.log));
        bytes
    }
}

/// If the evictable rooms of `logs` take more than `bytes_max` of memory, evicts the longest-quiet ones down to three
/// quarters of `bytes_max`, so that evictions are rare. Returns the bytes before and afterwards.
fn evict_oldest(logs: Vec<&mut SlotLog>, bytes_max: usize, limits: &Limits) -> (usize, usize) {
    let evictable = || logs.iter().flat_map(|log| log.evictable(limits));
    let before: usize = evictable().map(|(_, bytes)| bytes).sum();
    if before <= bytes_max {
        return (before, before);
    }
    let mut rooms = Vec::from_iter(evictable());
    rooms.sort_unstable();
    let (mut after, mut cutoff_ms) = (before, 0);
    for (newest_ms, bytes) in rooms {
        if after <= bytes_max / 4 * 3 && newest_ms > cutoff_ms {
            break;
        }
        (after, cutoff_ms) = (after - bytes, newest_ms);
    }
    logs.into_iter().for_each(|log| log.evict_upto(cutoff_ms, limits));
    (before, after)
}
