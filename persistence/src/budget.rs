//! The store's space and retention policy: divides up `max_bytes` and selects segments for compaction. This module does
//! no I/O.
//!
//! `max_bytes` covers, in this order:
//! - the catalog and quarantined stores, or the index of a store in memory;
//! - a reserve of [`RESERVE_SEGMENTS`] segments for the copies that compaction makes;
//! - the same amount of slack, so that writes continue while space is being reclaimed;
//! - the segments.

use std::time::Duration;

use crate::{
    index::{Index, Segment, Segments, Totals},
    volume::Overhead,
};

const SEGMENTS_PER_STORE: u64 = 128;
const SEGMENT_BYTES_MIN: u64 = 8 * 1024;
const SEGMENT_BYTES_MAX: u64 = 16 * 1024 * 1024;
const RESERVE_SEGMENTS: u64 = 4;
/// A `max_bytes` above this value is treated as unlimited.
const LIMITED_BYTES_MAX: u64 = 1 << 50;
/// A segment is compacted when at least one in this many of its bytes is dead. This bounds write amplification.
const DEAD_ONE_IN: u64 = 16;
/// Fewer dead bytes than this are just frame headers, which a compacted copy would also have.
const DEAD_BYTES_MIN: u64 = 64;
/// A segment that expires within this time is left to expire instead of being compacted.
const EXPIRES_SOON_MS: u64 = 30_000;
/// Small segments are merged when the store has this many more segments than its size requires.
const EXTRA_SEGMENTS_MAX: u64 = 512;

/// The limits of a store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    max_bytes: u64,
    retention_ms: u64,
}

/// Why space is being reclaimed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trigger {
    /// The store is full.
    Pressure,
    /// The files of a segment are damaged.
    Damage,
    /// The periodic sweep, which covers the segments that existed when it began.
    Sweep { before: u64, now_ms: u64 },
}

/// How full the store is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    /// The bytes available to segments.
    capacity: u64,
    slack: u64,
    quarantined: u64,
    totals: Totals,
}

/// The bytes that a batch of writes adds to the files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    pub(crate) bytes: u64,
    /// The part of `bytes` that comes from `put_meta` values.
    pub(crate) meta_bytes: u64,
}

impl Space {
    pub(crate) fn capacity(&self) -> u64 {
        self.capacity
    }

    pub(crate) fn fits(&self, demand: Demand) -> bool {
        self.used_with(demand) <= self.capacity
    }

    /// The bytes to reclaim so that `demand` fits and the slack is free.
    pub(crate) fn shortfall(&self, demand: Demand) -> u64 {
        (self.used_with(demand) + self.slack).saturating_sub(self.capacity)
    }

    /// The bytes used after adding `demand`. `put_meta` values count for at most three quarters of the capacity. Beyond
    /// that they may exceed `max_bytes`, because refusing them would make every room lose its epoch.
    fn used_with(&self, demand: Demand) -> u64 {
        let excess = (self.totals.meta_bytes + demand.meta_bytes).saturating_sub(self.capacity / 4 * 3);
        (self.totals.bytes + self.quarantined + demand.bytes).saturating_sub(excess)
    }
}

impl Budget {
    pub(crate) fn new(retention: Duration, max_bytes: u64) -> Budget {
        Budget { max_bytes, retention_ms: u64::try_from(retention.as_millis()).unwrap_or(u64::MAX) }
    }

    /// This budget with a retention of at least `retention_ms`.
    pub(crate) fn retaining(self, retention_ms: u64) -> Budget {
        Budget { retention_ms: self.retention_ms.max(retention_ms), ..self }
    }

    /// This budget with at most `max_bytes`.
    pub(crate) fn within(self, max_bytes: u64) -> Budget {
        Budget { max_bytes: self.max_bytes.min(max_bytes), ..self }
    }

    /// The size of a segment in a store of `used` bytes. Without a limit it follows the content, so that an imported
    /// store suits any `max_bytes` that can hold it.
    pub(crate) fn segment_bytes(&self, used: u64) -> u64 {
        let store = if self.max_bytes > LIMITED_BYTES_MAX { (used * 2).max(16 << 20) } else { self.max_bytes };
        (store / SEGMENTS_PER_STORE).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
    }

    /// How long one segment receives writes. A segment that spans little time expires at once and needs no compaction.
    pub(crate) fn segment_age_ms(&self) -> u64 {
        (self.retention_ms / 256).max(EXPIRES_SOON_MS)
    }

    /// The bytes that one round of compaction may copy.
    pub(crate) fn reserve(&self) -> u64 {
        RESERVE_SEGMENTS * self.segment_bytes(LIMITED_BYTES_MAX)
    }

    pub(crate) fn sweep_interval(&self) -> Duration {
        Duration::from_millis((self.retention_ms / 8).clamp(250, 10_000))
    }

    /// Records up to this time have expired.
    pub(crate) fn expired_ms(&self, now_ms: u64) -> Option<u64> {
        now_ms.checked_sub(self.retention_ms)
    }

    /// Computes the current space usage. `overhead` is `None` for an in-memory store. `copied` is the part of the
    /// segments that counts against the compaction reserve instead.
    pub(crate) fn space(&self, index: &Index, overhead: Option<Overhead>, copied: u64) -> Space {
        let mut totals = index.segments().totals();
        totals.bytes = totals.bytes.saturating_sub(copied);
        let fixed = overhead.map_or(index.memory_bytes(), |it| it.peak(index.checkpoint_bytes()));
        let capacity = self.max_bytes.saturating_sub(fixed + self.reserve()).max(self.max_bytes / 4);
        Space { capacity, slack: self.reserve(), quarantined: overhead.map_or(0, |it| it.quarantined), totals }
    }

    /// The segments to reclaim next, the most profitable first. Their live records take at most the reserve, unless a
    /// single segment is larger, and never more than `free`. The logs that compaction holds in memory are bounded by
    /// the reserve too.
    pub(crate) fn victims(&self, segments: &Segments, trigger: Trigger, free: u64) -> Vec<u64> {
        let totals = segments.totals();
        let segment_bytes = self.segment_bytes(totals.bytes);
        let is_fragmented = segments.iter().len() as u64 > EXTRA_SEGMENTS_MAX + 4 * totals.bytes / segment_bytes;
        let is_wasteful = (totals.bytes - totals.live_bytes - totals.meta_bytes) * 2 * DEAD_ONE_IN >= totals.bytes;
        let is_victim = |id: u64, segment: &Segment| {
            let dead = segment.bytes() - segment.live_bytes();
            let is_sparse = dead >= DEAD_BYTES_MIN && dead * DEAD_ONE_IN >= segment.bytes();
            match trigger {
                Trigger::Damage => segment.is_broken(),
                Trigger::Pressure => segment.live_bytes() == 0 || is_sparse,
                Trigger::Sweep { before, now_ms } => {
                    let expires_ms = segment.state().newest_ms.saturating_add(self.retention_ms);
                    let expires_soon = expires_ms > now_ms && expires_ms - now_ms <= EXPIRES_SOON_MS;
                    let is_small = is_fragmented && segment.bytes() < segment_bytes / 4;
                    id < before && (segment.live_bytes() == 0 || is_small || is_sparse && is_wasteful && !expires_soon)
                }
            }
        };
        let mut found: Vec<_> = segments.iter().filter(|(id, it)| !it.is_pinned() && is_victim(*id, it)).collect();
        found.sort_by_key(|(_, segment)| segment.live_bytes() * 1024 / segment.bytes().max(1));
        let (mut victims, mut copied, mut logs) = (Vec::new(), 0, 0);
        for (id, segment) in found {
            copied += segment.live_bytes();
            logs += if segment.live_bytes() > 0 { segment.state().log_len } else { 0 };
            if copied > free || copied.max(logs) > self.reserve() && !victims.is_empty() {
                break;
            }
            victims.push(id);
        }
        victims
    }
}
