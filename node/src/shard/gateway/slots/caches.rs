//! Keeps a shard's message caches within their share of the node's memory budget. It does the same for the state of the
//! rooms that have events stored for replay but no members.

use std::time::{Duration, Instant};

use mesh::slot::Slots;

use crate::{
    metrics::Evicted,
    runtime::{clock, memory_budget::Shares},
    shard::context::Context,
};

/// The pause between two checks of the caches' sizes, as a multiple of the last check's duration. Checks are costly,
/// because they visit every room. They need no timer, because the caches do not grow while the shard is idle.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause between two checks of the message caches' sizes. It is short, because a few caches can quickly
/// fill a small container.
const PAUSE_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Caches {
    next_check: Option<Instant>,
    /// The bytes that this shard's message caches, room state and deduplication indexes used at the last check. The
    /// caches count as 0 while they have no limit, and the other two while the room state has none.
    held: Shares,
}

impl Caches {
    pub(super) fn check(&mut self, slots: &mut Slots, context: &Context, now: Instant) {
        if self.next_check.is_some_and(|at| now < at) {
            return;
        }
        let began = clock::now();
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
        self.next_check = Some(now + ((clock::now() - began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
