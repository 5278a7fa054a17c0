//! Keeps the caches of a shard's rooms within their share of the memory budget.

use std::time::{Duration, Instant};

use mesh::slot::Slots;

use crate::{metrics::Evicted, shard::context::Context};

/// The least time between two checks, each of which visits every room. Only a turn fills a cache, so no timer is set.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Caches {
    checked_at: Option<Instant>,
    /// The size at the last check, or 0 if the caches had no limit then.
    bytes: usize,
}

impl Caches {
    pub(super) fn check(&mut self, slots: &mut Slots, context: &Context, now: Instant) {
        if self.checked_at.is_some_and(|at| now < at + CHECK_INTERVAL) {
            return;
        }
        self.checked_at = Some(now);
        let limit = context.pressure.cache_bytes_max();
        let (before, after) = limit.map_or((0, 0), |bytes| slots.trim_caches(bytes / context.shards.len()));
        context.metrics.memory_evicted_bytes.of(Evicted::Cache).inc_by((before - after) as u64);
        context.pressure.replace_cache_bytes(std::mem::replace(&mut self.bytes, after), after);
    }
}
