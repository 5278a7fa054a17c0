//! The allocator of the process, and its statistics.

/// Uses jemalloc, whose background thread releases memory that has been free for ten seconds. glibc's allocator would
/// retain almost all the memory of a burst. On macOS jemalloc has no such thread, and releases memory during later
/// allocations.
#[cfg(all(feature = "jemalloc", not(test)))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The allocator's statistics, in bytes.
pub(crate) struct HeapStats {
    /// The allocations that have not been freed, including those in the threads' caches.
    pub(crate) allocated: u64,
    pub(crate) resident: u64,
    /// The part of `resident` that is not in use: recently freed memory and fragmentation.
    pub(crate) spare: u64,
    /// The part of `spare` in whole pages, which the allocator is about to return to the system.
    pub(crate) returning: u64,
}

#[cfg(feature = "jemalloc")]
pub(crate) fn heap_stats() -> Option<HeapStats> {
    use tikv_jemalloc_ctl::{epoch, stats};
    epoch::advance().ok()?;
    let (allocated, resident) = (stats::allocated::read().ok()? as u64, stats::resident::read().ok()? as u64);
    let spare = resident.saturating_sub(allocated + stats::metadata::read().ok()? as u64);
    let fragmented = (stats::active::read().ok()? as u64).saturating_sub(allocated);
    Some(HeapStats { allocated, resident, spare, returning: spare.saturating_sub(fragmented) })
}

/// Returns `None`, because without jemalloc there are no allocator statistics.
#[cfg(not(feature = "jemalloc"))]
pub(crate) fn heap_stats() -> Option<HeapStats> {
    None
}

#[cfg(all(test, feature = "jemalloc"))]
mod tests {
    use super::*;

    #[test]
    fn fragmented_free_memory_counts_as_spare_and_not_as_allocated() {
        const PIECES: usize = 100_000;
        const BYTES: usize = 600;
        // Keep every second allocation, so that no page becomes free.
        let mut pieces: Vec<Option<Vec<u8>>> = (0..PIECES).map(|_| Some(vec![1; BYTES])).collect();
        let before = heap_stats().unwrap();
        pieces.iter_mut().step_by(2).for_each(|piece| drop(piece.take()));
        let (freed, after) = ((PIECES / 2 * BYTES) as u64, heap_stats().unwrap());
        // Expect only half of the freed bytes, because other tests allocate concurrently.
        assert!(after.spare >= before.spare + freed / 2, "spare: {} bytes, then {}", before.spare, after.spare);
        let allocated = [before.allocated, after.allocated];
        assert!(after.allocated + freed / 2 <= before.allocated, "allocated: {allocated:?}");
    }
}
