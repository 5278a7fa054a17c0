//! Samples the memory use of this process and of its container or machine, and publishes the memory pressure.
//!
//! Invariants:
//! - Memory is sampled several times a second, because a flood can fill gigabytes in a second.
//! - A limit that cannot be read counts as no limit.
//! - Only the admin thread samples. Shards read `Pressure`.
//! - Free memory that the allocator retains does not count as used. Otherwise the level would never drop again.

use std::time::{Duration, Instant};

use crate::{
    config::{Config, Size},
    metrics::RejectReason,
    platform::{self, MemoryGauge, SharedMemory},
    runtime::{
        clock,
        pressure::{self, Level, Limit, Shortage},
        time::next_tick,
    },
    state::NodeState,
};

const SAMPLE_EVERY: Duration = Duration::from_millis(200);
/// The interval while less than half of the memory, and less than `AMPLE_BYTES`, is available.
const SAMPLE_CLOSELY: Duration = Duration::from_millis(50);
const AMPLE_BYTES: u64 = 1 << 30;
/// How often the heap is measured while more than half of the memory is available. Nothing is short then, and the
/// allocator's statistics cost more than the rest of a sample.
const MEASURE_HEAP_EVERY: Duration = Duration::from_secs(2);
/// How often the limits are read again, because a running container can be resized.
const LOCATE_EVERY: Duration = Duration::from_secs(10);
/// Memory that the node has kept for about this long no longer counts as growth. Queues do not last that long.
const SETTLING_MS: u128 = 300_000;
/// About what an HTTP connection takes in the node and in the kernel.
const HTTP_CONNECTION_BYTES: u64 = 32 << 10;

/// Updates the memory pressure for the lifetime of the node.
pub(crate) async fn watch(context: &NodeState) {
    if resident().is_none() && limit(&context.settings().config, None).is_some() {
        tracing::warn!("limits.memory_bytes has no effect: the memory use of this process cannot be read");
    }
    let mut sampler = Sampler::default();
    loop {
        sampler.read_limits(context, clock::now());
        next_tick(sampler.interval()).await;
        sampler.sample(context);
    }
}

#[derive(Default)]
struct Sampler {
    gauge: MemoryGauge,
    located_at: Option<Instant>,
    cgroup_bytes: Option<u64>,
    machine_bytes: Option<u64>,
    /// The last reading. `None` if `limits.memory_bytes` is set, because only the node's own memory counts then.
    shared: Option<SharedMemory>,
    /// The size of the heap without recent growth. It follows a decrease at once, and an increase slowly.
    settled: Option<u64>,
    heap_measured_at: Option<Instant>,
}

impl Sampler {
    fn interval(&self) -> Duration {
        let is_tight = self.shared.is_some_and(|shared| shared.available < AMPLE_BYTES.min(shared.limit / 2));
        if is_tight { SAMPLE_CLOSELY } else { SAMPLE_EVERY }
    }

    fn read_limits(&mut self, context: &NodeState, now: Instant) {
        if self.located_at.is_none_or(|at| at + LOCATE_EVERY <= now) {
            self.located_at = Some(now);
            self.gauge.locate();
            // Keep the last limit if the read fails, as it does when no file descriptor is free.
            self.cgroup_bytes = platform::resource_limits().memory_bytes.or(self.cgroup_bytes);
            self.machine_bytes = platform::total_memory().or(self.machine_bytes);
        }
        let bytes = self.fixed_limit(context).map_or(0, Limit::bytes);
        context.metrics.memory_limit_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    fn fixed_limit(&self, context: &NodeState) -> Option<Limit> {
        limit(&context.settings().config, self.cgroup_bytes.or(self.machine_bytes))
    }

    fn sample(&mut self, context: &NodeState) {
        let Some(resident) = resident() else { return };
        let settings = context.settings();
        self.shared = if settings.config.limits.memory_bytes.is_none() { self.gauge.read() } else { None };
        let shortage = self.assess(context, resident);
        // The application's memory raises the level only if shedding can make a difference.
        let limit = match self.shared.filter(|_| settings.config.launch.is_some() && shortage.is_severe) {
            Some(shared) => Limit::Remainder(resident.saturating_add(shared.available)),
            None => self.fixed_limit(context).unwrap_or(Limit::Configured(u64::MAX)),
        };
        update_level(context, resident, limit);
        context.pressure.set_shortage(shortage);
        if shortage.sheds_idle || context.pressure.level() > Level::Calm {
            context.shed_http(RejectReason::Memory, shortage.is_severe, clock::now());
        }
    }

    fn assess(&mut self, context: &NodeState, resident: u64) -> Shortage {
        let Some(SharedMemory { limit, available }) = self.shared else { return Shortage::default() };
        let now = clock::now();
        let elapsed = self.heap_measured_at.map_or(Duration::MAX, |at| now - at).min(MEASURE_HEAP_EVERY);
        if available > limit / 2 && elapsed < MEASURE_HEAP_EVERY {
            return Shortage::default();
        }
        self.heap_measured_at = Some(now);
        let heap = platform::heap_stats().map_or(resident, |heap| heap.allocated);
        let settled = self.settled.unwrap_or(heap).min(heap);
        let step = u128::from(heap - settled) * elapsed.as_millis() / SETTLING_MS;
        self.settled = Some(settled + u64::try_from(step).unwrap_or(0));
        let http_bytes = context.permits.http().count() as u64 * HTTP_CONNECTION_BYTES;
        Shortage::assess(limit, available, heap - settled, http_bytes)
    }
}

fn update_level(context: &NodeState, resident: u64, limit: Limit) {
    let before = context.pressure.level();
    let short = pressure::level(before, resident, limit) > Level::Calm;
    let used = resident.saturating_sub(short.then(platform::heap_stats).flatten().map_or(0, |heap| heap.spare));
    let (level, limit) = (pressure::level(before, used, limit), limit.bytes());
    if level == before {
        return;
    }
    context.pressure.set(level);
    context.metrics.memory_pressure.set(i64::from(level as u8));
    if level > before {
        tracing::warn!(?level, used, resident, limit, "memory pressure increased");
    } else {
        tracing::info!(?level, used, resident, limit, "memory pressure decreased");
    }
}

/// The byte limit for in-memory history: `store.max_bytes`, capped at a quarter of the memory limit.
pub(crate) fn history_limit(config: &Config) -> u64 {
    let limit = limit(config, platform::resource_limits().memory_bytes);
    config.store.max_bytes.0.min(limit.map_or(u64::MAX, |limit| limit.bytes() / 4))
}

/// The memory limit of the process: `limits.memory_bytes` if it is set, where 0 means no limit, or else the cgroup's.
fn limit(config: &Config, cgroup_bytes: Option<u64>) -> Option<Limit> {
    match config.limits.memory_bytes {
        Some(Size(0)) => None,
        Some(Size(bytes)) => Some(Limit::Configured(bytes)),
        None => cgroup_bytes.map(Limit::Cgroup),
    }
}

/// The resident bytes of this process, or of its heap if the system does not report them.
pub(crate) fn resident() -> Option<u64> {
    platform::resident_bytes().or_else(|| Some(platform::heap_stats()?.resident))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Sources, load};

    #[test]
    fn the_whole_cgroup_limit_applies_unless_a_limit_is_configured() {
        let limit = |text: &str, cgroup_bytes| {
            let text = format!("{text}\n[[namespace]]\nname = '/'");
            limit(&load(&Sources::of_text(Some(&text))).unwrap().config, cgroup_bytes)
        };
        assert_eq!(limit("", None), None);
        assert_eq!(limit("", Some(1 << 30)), Some(Limit::Cgroup(1 << 30)));
        assert_eq!(limit("limits.memory_bytes = '2GiB'", Some(1 << 30)), Some(Limit::Configured(2 << 30)));
        assert_eq!(limit("limits.memory_bytes = '0B'", Some(1 << 30)), None);
    }

    #[test]
    fn this_process_uses_memory() {
        assert!(resident().is_some_and(|bytes| bytes > 1 << 20));
    }
}
