//! Samples the memory use of this process and of its container or machine, publishes the memory pressure, and
//! applies the memory budget.
//!
//! Invariants:
//! - Memory is sampled several times a second, unless more is available than a flood can fill in a second.
//! - A limit that cannot be read counts as no limit.
//! - Only the admin thread samples. Shards read `Pressure`.
//! - Free memory that the allocator retains does not count as used. Otherwise the level would never drop again.

use std::time::{Duration, Instant};

use crate::{
    config::{NodeConfig, Size, StoreKind},
    logging::log_limit::warn_limited,
    metrics::Evicted,
    platform::{self, MemoryGauge, SharedMemory},
    runtime::{
        clock,
        memory_budget::{self, Shares, Storing},
        pressure::{self, Holding, Level, Limit, Shortage},
        time::{IDLE_TICK, next_tick},
    },
    state::NodeState,
};

const SAMPLE_EVERY: Duration = Duration::from_millis(200);
/// The interval while less than half of the memory, and less than `AMPLE_BYTES`, is available.
const SAMPLE_CLOSELY: Duration = Duration::from_millis(50);
const AMPLE_BYTES: u64 = 1 << 30;
/// More than a flood fills in a second.
const FLOOD_BYTES: u64 = 4 << 30;
/// How often the heap is measured while most of the memory is available. Nothing is short then, and the
/// allocator's statistics cost more than the rest of a sample.
const MEASURE_HEAP_EVERY: Duration = Duration::from_secs(2);
/// How often the limits are read again, because a running container can be resized.
const LOCATE_EVERY: Duration = Duration::from_secs(10);
/// Memory that the node has kept for about this long no longer counts as growth. Queues do not last that long.
const SETTLING_MS: u128 = 300_000;

/// Updates the memory pressure for the lifetime of the node.
pub(crate) async fn watch(context: &NodeState) {
    if resident().is_none() && limit(&context.settings().config, None).is_some() {
        tracing::warn!("limits.memory_bytes has no effect: the memory use of this process cannot be read");
    }
    let mut sampler = Sampler { files_limit: files_limit(&context.settings().config), ..Sampler::default() };
    loop {
        sampler.read_limits(context, clock::now());
        next_tick(sampler.interval()).await;
        sampler.sample(context);
        sweep_rooms(context);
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
    heap: Heap,
    /// The bytes that the store had evicted at the last sample.
    store_evicted: u64,
    /// See [`files_limit`].
    files_limit: Option<u64>,
}

/// The last measurement of the heap, in bytes.
#[derive(Default)]
struct Heap {
    measured_at: Option<Instant>,
    allocated: u64,
    /// Freed memory that the system still counts as used.
    returning: u64,
    /// The size without journal, history and `growth`. It follows a decrease at once, and an increase slowly.
    settled: Option<u64>,
    growth: u64,
}

impl Heap {
    fn measure(&mut self, resident: u64, held: Shares, is_ample: bool, now: Instant) {
        let elapsed = self.measured_at.map_or(Duration::MAX, |at| now - at).min(MEASURE_HEAP_EVERY);
        if is_ample && elapsed < MEASURE_HEAP_EVERY {
            return;
        }
        let (allocated, returning) = platform::heap_stats().map_or((resident, 0), |it| (it.allocated, it.returning));
        let other = allocated.saturating_sub(held.retained());
        let settled = self.settled.unwrap_or(other).min(other);
        let growth = other - settled;
        let step = u64::try_from(u128::from(growth) * elapsed.as_millis() / SETTLING_MS).unwrap_or(0);
        // The allocator also counts pages that were never written.
        let returning = returning.min(resident.saturating_sub(allocated));
        *self = Heap { measured_at: Some(now), allocated, returning, settled: Some(settled + step), growth };
    }
}

impl Sampler {
    fn interval(&self) -> Duration {
        let is_tight = self.shared.is_some_and(|shared| shared.available < AMPLE_BYTES.min(shared.limit / 2));
        if is_tight {
            SAMPLE_CLOSELY
        } else if self.shared.is_some_and(|shared| shared.available > FLOOD_BYTES) {
            IDLE_TICK
        } else {
            SAMPLE_EVERY
        }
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
        let held = self.held(context);
        let shortage = self.assess(context, resident, held);
        // The application's memory raises the level only if shedding can make a difference.
        let limit = match self.shared.filter(|_| settings.config.has_application() && shortage.holds_much) {
            Some(shared) => Limit::Remainder(resident.saturating_add(shared.available)),
            None => self.fixed_limit(context).unwrap_or(Limit::Configured(u64::MAX)),
        };
        update_level(context, resident, limit);
        context.pressure.set_shortage(shortage);
        if shortage.sheds_idle || context.pressure.level() > Level::Calm {
            context.free_memory(clock::now());
        }
        if let Some(most) = self.shares(context, resident, held) {
            self.enforce(context, resident, held, most);
        }
    }

    fn held(&self, context: &NodeState) -> Shares {
        let shards = context.pressure.held_by_shards();
        let values = context.workers.values();
        let is_in_memory = has_store_in_memory(context);
        let has_files_in_memory = self.files_limit.is_some();
        let has_index = has_files_in_memory || (has_replay(context) && !is_in_memory);
        let index = if has_index { context.store.index_bytes() } else { 0 };
        let with_index = if is_in_memory || has_files_in_memory { context.store.held_bytes() } else { 0 };
        Shares {
            journal: context.workers.journal().bytes() as u64,
            store: with_index.saturating_sub(index),
            indexes: shards.indexes + values.seen().bytes() as u64 + index,
            backlog: context.pressure.take_backlog_bytes() + values.pending_bytes() as u64,
            ..shards
        }
    }

    /// `held` without the store's files, which are no part of this process.
    fn on_heap(&self, held: Shares) -> Shares {
        if self.files_limit.is_some() { Shares { store: 0, ..held } } else { held }
    }

    fn assess(&mut self, context: &NodeState, resident: u64, held: Shares) -> Shortage {
        let Some(SharedMemory { limit, available }) = self.shared else { return Shortage::default() };
        let is_ample = available > limit / 2 && held.retained() + held.backlog < available / 4;
        self.heap.measure(resident, self.on_heap(held), is_ample, clock::now());
        let holding = Holding { resident, growth: self.heap.growth, http_connections: context.open_http_connections() };
        Shortage::assess(limit, available, holding)
    }

    /// The most that journal, history and backlogs may hold. `None` if the memory could not be read.
    fn shares(&self, context: &NodeState, resident: u64, held: Shares) -> Option<Shares> {
        if let Some(Size(limit)) = context.settings().config.limits.memory_bytes {
            let limit = if limit == 0 { u64::MAX } else { limit };
            context.metrics.memory_budget_bytes.set(0);
            let most = held.within_configured(limit, if resident > limit / 2 { in_use(resident) } else { resident });
            return Some(if has_replay(context) { most.with_replay_within(limit) } else { most });
        }
        let SharedMemory { limit, available } = self.shared?;
        // Slow consumers and floods are shed first, so their memory evicts nothing while shedding can still free it.
        let is_calm = context.pressure.level() == Level::Calm;
        let sheddable = if is_calm { self.heap.growth.min(2 * available) } else { 0 };
        let budget = memory_budget::budget(limit, available + self.heap.returning + held.retained() + sheddable);
        context.metrics.memory_budget_bytes.set(i64::try_from(budget).unwrap_or(i64::MAX));
        Some(held.divide(budget))
    }

    /// Decides which new events are stored, given the memory left for the store's index. Memory that closing
    /// connections could free does not count as available, because the index cannot be evicted later.
    fn storing(&self, held: Shares, most: Shares) -> Storing {
        match self.shared {
            Some(SharedMemory { limit, available }) => {
                Storing::of(held.indexes, limit, available + self.heap.returning + held.retained())
            }
            None => Storing::of(held.indexes, 0, most.indexes.saturating_mul(2)),
        }
    }

    fn enforce(&mut self, context: &NodeState, resident: u64, held: Shares, most: Shares) {
        let (journal, evicted) = (context.workers.journal(), &context.metrics.memory_evicted_bytes);
        journal.limit_to(usize::try_from(most.journal).unwrap_or(usize::MAX), clock::wall_us());
        evicted.of(Evicted::Journal).inc_by(journal.take_evicted_bytes());
        context.metrics.worker_journal_bytes.set(i64::try_from(journal.bytes()).unwrap_or(i64::MAX));
        let allocated = if self.shared.is_some() { self.heap.allocated } else { resident };
        let may_exceed = allocated.saturating_sub(held.journal + self.on_heap(held).store) > most.caches;
        context.pressure.set_shares(may_exceed.then_some(most.caches), most.backlog);
        if has_replay(context) {
            let storing = if has_store_in_memory(context) { Storing::All } else { self.storing(held, most) };
            context.pressure.set_replay_shares(may_exceed.then_some(most.records), storing);
        }
        if has_store_in_memory(context) || self.files_limit.is_some() {
            context.store.limit_to(most.store.min(self.files_limit.unwrap_or(u64::MAX)));
            let total = context.store.evicted_bytes();
            let bytes = total.saturating_sub(std::mem::replace(&mut self.store_evicted, total));
            if bytes > 0 {
                evicted.of(Evicted::History).inc_by(bytes);
                warn_limited!(kept_bytes = held.store, "the memory for history is full; evicting the oldest messages");
            }
        }
    }
}

fn has_store_in_memory(context: &NodeState) -> bool {
    context.settings().config.store.kind == StoreKind::Memory
}

fn has_replay(context: &NodeState) -> bool {
    context.settings().config.replay.stores()
}

/// Makes the store drop what exceeds the limits of the rooms with a history. That waits for a worker, because only its
/// link tells how many events recovery needs.
fn sweep_rooms(context: &NodeState) {
    let config = &context.settings().config;
    if config.has_history() && !config.has_tentative_store() && !context.workers.links().is_empty() {
        context.store.sweep_rooms();
    }
}

/// The resident bytes without those that the allocator keeps free.
fn in_use(resident: u64) -> u64 {
    resident.saturating_sub(platform::heap_stats().map_or(0, |heap| heap.spare))
}

fn update_level(context: &NodeState, resident: u64, limit: Limit) {
    let before = context.pressure.level();
    let short = pressure::level(before, resident, limit) > Level::Calm;
    let used = if short { in_use(resident) } else { resident };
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
pub(crate) fn history_limit(config: &NodeConfig) -> u64 {
    let limit = limit(config, platform::resource_limits().memory_bytes);
    config.store.max_bytes.0.min(limit.map_or(u64::MAX, |limit| limit.bytes() / 4))
}

/// The most that the store's files may take if they lie in memory, as on a tmpfs. `None` for other stores.
fn files_limit(config: &NodeConfig) -> Option<u64> {
    let is_in_memory = config.store.kind == StoreKind::Sled && platform::is_in_memory(&config.store.dir);
    is_in_memory.then(|| history_limit(config))
}

/// The memory limit of the process: `limits.memory_bytes` if it is set, where 0 means no limit, or else the cgroup's.
fn limit(config: &NodeConfig, cgroup_bytes: Option<u64>) -> Option<Limit> {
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
    use crate::config::Sources;

    #[test]
    fn the_whole_cgroup_limit_applies_unless_a_limit_is_configured() {
        let limit = |text: &str, cgroup_bytes| {
            let text = format!("{text}\n[[namespace]]\nname = '/'");
            limit(&NodeConfig::load(&Sources::of_text(Some(&text)), "").unwrap(), cgroup_bytes)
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
