//! Applies the caller's retention of rooms to the index.
//!
//! Invariant: records beyond a room's limits are removed only when the store is full. Until then they cost nothing, and
//! a limit that was lowered by mistake can be raised again.

use std::{collections::HashSet, time::Instant};

use bytes::Bytes;

use crate::{Retention, clock, disk::Disk, error::Fault};

/// After a search that freed too little, the next one waits this many times as long as that search took.
const SEARCH_PAUSE_FACTOR: u32 = 10;

/// Removes the records that a [`Retention`] excludes from the index.
#[derive(Default)]
pub(crate) struct Trimmer {
    /// The deletions of the last sweep.
    applied: HashSet<(u16, Bytes, u64)>,
    next_search: Option<Instant>,
}

impl Trimmer {
    /// Removes deleted records, including those that a backfill has brought since the last sweep.
    pub(crate) fn remove_deleted(&mut self, disk: &Disk, retention: &dyn Retention) -> Result<(), Fault> {
        let deletions: HashSet<_> = retention.deleted_before().into_iter().collect();
        for deletion @ (slot, room, time_ms) in &deletions {
            let mut index = disk.index()?;
            if index.remove_before(*slot, room, *time_ms) || !self.applied.contains(deletion) {
                index.segments_mut().schedule_erasure(*slot);
            }
        }
        self.applied = deletions;
        Ok(())
    }

    /// Removes the records that cannot be read any more, and returns whether there were any.
    ///
    /// The search can walk the whole index. It pauses in a store that is full of readable records, which evicts often.
    pub(crate) fn remove_unreadable(
        &mut self,
        disk: &Disk,
        retention: &dyn Retention,
        now_ms: u64,
    ) -> Result<bool, Fault> {
        let (start, slots, mut bytes) = (clock::now(), disk.index()?.slots().len(), 0);
        if self.next_search.is_some_and(|next| start < next) {
            return Ok(false);
        }
        for slot in 0..slots {
            bytes += disk.index()?.remove_unreadable(slot, retention, now_ms);
        }
        let pause = clock::now().saturating_duration_since(start) * SEARCH_PAUSE_FACTOR;
        self.next_search = (bytes < disk.budget().reserve() / 4).then(|| start + pause);
        Ok(bytes > 0)
    }
}
