//! Counters of the store, which any thread may read.
//!
//! All values increase monotonically, except those documented as gauges.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

/// The upper bounds of the commit histogram's buckets, in milliseconds. A final bucket counts all longer commits.
pub const COMMIT_BOUNDS_MS: [u64; 12] = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048];

/// A snapshot of the counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Records that became durable.
    pub appended_records: u64,
    /// Gauge: bytes accepted and not yet durable, with bookkeeping.
    pub queue_bytes: u64,
    /// Gauge: bytes that live records take in the files, with their keys and checksums.
    pub live_bytes: u64,
    /// Gauge: bytes the files take, refreshed every second.
    pub disk_bytes: u64,
    /// Gauge: free bytes on the file system, refreshed every second; 0 for an in-memory store.
    pub free_bytes: u64,
    /// Group commits by duration, in the buckets of [`COMMIT_BOUNDS_MS`] (not cumulative).
    pub commits: [u64; COMMIT_BOUNDS_MS.len() + 1],
    /// Time spent in commits, in microseconds.
    pub commit_micros: u64,
    /// Errors of the disk, each followed by attempts to open it again.
    pub errors: u64,
    /// Times the store was opened again after an error.
    pub reopens: u64,
    /// The number of times that a read skipped a record with a wrong checksum, or the scrub found one.
    pub damaged: u64,
    /// Gauge: how long the last open with its verification took, in microseconds.
    pub open_micros: u64,
    /// Reads that completed, with a page or an error.
    pub reads: u64,
    /// Segments that were deleted.
    pub dropped_buckets: u64,
    /// Directories that were moved aside because they were damaged.
    pub quarantines: u64,
}

/// The atomic counters from which [`Stats`] is read.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) appended_records: AtomicU64,
    pub(crate) queue_bytes: AtomicUsize,
    pub(crate) live_bytes: AtomicU64,
    pub(crate) disk_bytes: AtomicU64,
    pub(crate) free_bytes: AtomicU64,
    commits: [AtomicU64; COMMIT_BOUNDS_MS.len() + 1],
    commit_micros: AtomicU64,
    pub(crate) errors: AtomicU64,
    pub(crate) reopens: AtomicU64,
    pub(crate) damaged: AtomicU64,
    pub(crate) open_micros: AtomicU64,
    pub(crate) reads: AtomicU64,
    pub(crate) dropped_buckets: AtomicU64,
    pub(crate) quarantines: AtomicU64,
    pub(crate) losses: AtomicU64,
    pub(crate) stalls: AtomicU64,
    /// Set when the supervisor has panicked.
    pub(crate) crashed: AtomicBool,
}

impl Counters {
    pub(crate) fn commit_took(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let bucket = COMMIT_BOUNDS_MS.iter().position(|bound| micros <= bound * 1000).unwrap_or(COMMIT_BOUNDS_MS.len());
        self.commits[bucket].fetch_add(1, Relaxed);
        self.commit_micros.fetch_add(micros, Relaxed);
    }

    pub(crate) fn open_took(&self, time: Duration) {
        self.open_micros.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    pub(crate) fn snapshot(&self) -> Stats {
        Stats {
            appended_records: self.appended_records.load(Relaxed),
            queue_bytes: u64::try_from(self.queue_bytes.load(Relaxed)).unwrap_or(u64::MAX),
            live_bytes: self.live_bytes.load(Relaxed),
            disk_bytes: self.disk_bytes.load(Relaxed),
            free_bytes: self.free_bytes.load(Relaxed),
            commits: std::array::from_fn(|bucket| self.commits[bucket].load(Relaxed)),
            commit_micros: self.commit_micros.load(Relaxed),
            errors: self.errors.load(Relaxed),
            reopens: self.reopens.load(Relaxed),
            damaged: self.damaged.load(Relaxed),
            open_micros: self.open_micros.load(Relaxed),
            reads: self.reads.load(Relaxed),
            dropped_buckets: self.dropped_buckets.load(Relaxed),
            quarantines: self.quarantines.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_counted_in_its_histogram_bucket() {
        let counters = Counters::default();
        [1, 1000, 1001, 900_000, 5_000_000].into_iter().for_each(|us| counters.commit_took(Duration::from_micros(us)));
        let stats = counters.snapshot();
        assert_eq!(stats.commits, [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1]);
        assert_eq!(stats.commit_micros, 5_902_002);
    }
}
