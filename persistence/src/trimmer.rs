//! Applies the caller's retention of rooms to the index.
//!
//! Invariant: records beyond a room's limits are removed only when space is short, unless `Retention::is_swept` selects
//! the room. Until then, a limit that was lowered by mistake can be raised again.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{Retention, Window, clock, disk::Disk, error::Fault};

/// After a search that freed too little, the next one waits this many times as long as that search took.
const SEARCH_PAUSE_FACTOR: u32 = 10;
/// A room is never shortened below about this size to free memory for other rooms.
const SHORTENED_BYTES_MIN: u64 = 64 * 1024;

/// Removes the records that a [`Retention`] excludes from the index.
#[derive(Default)]
pub(crate) struct Trimmer {
    /// The deletions of the last sweep.
    applied: HashSet<(u16, Bytes, u64)>,
    next_search: Option<Instant>,
    next_shortening: Option<Instant>,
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

    /// Frees about `bytes` by removing the oldest records of the largest rooms that `Retention::is_expendable` selects.
    /// Returns whether it removed anything.
    ///
    /// The search walks the whole index, so after it has found no large room, it is skipped for a while.
    pub(crate) fn shorten_largest(
        &mut self,
        disk: &Disk,
        retention: &dyn Retention,
        bytes: u64,
    ) -> Result<bool, Fault> {
        let (start, slots, mut large) = (clock::now(), disk.index()?.slots().len(), Vec::new());
        if self.next_shortening.is_some_and(|next| start < next) {
            return Ok(false);
        }
        for slot in 0..slots {
            let rooms = disk.index()?.slots()[slot].rooms_above(retention, SHORTENED_BYTES_MIN);
            large.extend(rooms.into_iter().map(|(_, size)| (slot, size)));
        }
        let (level, mut removed) = (level(large.iter().map(|(_, size)| *size).collect(), bytes), 0);
        large.retain(|(_, size)| *size > level);
        large.dedup_by_key(|(slot, _)| *slot);
        for (slot, _) in &large {
            removed += disk.index()?.shorten(*slot, retention, level);
        }
        disk.note_evicted(removed);
        let pause = clock::now().saturating_duration_since(start) * SEARCH_PAUSE_FACTOR;
        self.next_shortening = large.is_empty().then(|| start + pause);
        Ok(removed > 0)
    }
}

/// Removes the records that are beyond their retention, in the rooms that `Retention::is_swept` selects.
pub(crate) fn sweep_rooms(disk: &Disk, retention: &dyn Retention, now_ms: u64) -> Result<(), Fault> {
    struct OnlySwept<'a>(&'a dyn Retention);

    impl Retention for OnlySwept<'_> {
        fn readable(&self, room: &[u8]) -> Vec<Window> {
            if self.0.is_swept(room) { self.0.readable(room) } else { vec![Window::new(usize::MAX, Duration::MAX)] }
        }
    }

    let slots = disk.index()?.slots().len();
    (0..slots)
        .try_for_each(|slot| disk.index().map(|mut it| _ = it.remove_unreadable(slot, &OnlySwept(retention), now_ms)))
}

/// The common size to which the largest of these rooms must be shortened to free `bytes` in total, but at least
/// `SHORTENED_BYTES_MIN`.
fn level(mut sizes: Vec<u64>, bytes: u64) -> u64 {
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    let mut sum = 0_u64;
    let levels = (1..).zip(&sizes).map(|(count, size)| {
        sum += size;
        sum.saturating_sub(bytes) / count
    });
    levels.fold(SHORTENED_BYTES_MIN, u64::max)
}
