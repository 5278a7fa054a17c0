//! Keeps the caches and records of a shard's rooms within their shares of the memory budget.

use std::time::{Duration, Instant};

use mesh::slot::Slots;

use crate::{metrics::Evicted, runtime::memory_budget::Shares, shard::context::Context};

/// The least time between two checks, each of which visits every room. Only a turn fills a cache, so no timer is set.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Caches {
    checked_at: Option<Instant>,
    /// The sizes at the last check. What had no limit then counts as 0.
    held: Shares,
}

impl Caches {
    pub(super) fn check(&mut self, slots: &mut Slots, context: &Context, now: Instant) {
        if self.checked_at.is_some_and(|at| now < at + CHECK_INTERVAL) {
            return;
        }
        self.checked_at = Some(now);
        let (pressure, evicted) = (&context.pressure, &context.metrics.memory_evicted_bytes);
        let mut held = Shares::default();
        if let Some(bytes) = pressure.record_bytes_max() {
            let (before, after) = slots.trim_rooms(bytes / context.shards.len());
            evicted.of(Evicted::Rooms).inc_by((before - after) as u64);
            (held.records, held.indexes) = (after as u64, slots.deduplication_bytes() as u64);
        }
        if let Some(bytes) = pressure.cache_bytes_max() {
            let (before, after) = slots.trim_caches(bytes / context.shards.len());
            evicted.of(Evicted::Cache).inc_by((before - after) as u64);
            held.caches = after as u64;
        }
        pressure.replace_held(std::mem::replace(&mut self.held, held), held);
    }
}
