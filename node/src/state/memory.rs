//! Samples the memory use of this process and publishes the memory pressure level.
//!
//! Invariants:
//! - Memory is sampled several times a second, because a flood can fill gigabytes in a second.
//! - A limit that cannot be read counts as no limit.
//! - Only the admin thread samples. Shards read `Pressure`.
//! - Free memory that the allocator retains does not count as used. Otherwise the level would never drop again.

use std::time::Duration;

use tokio::time::sleep;

use crate::{
    config::{Config, Size},
    platform,
    runtime::pressure::{self, Level, Limit},
    state::NodeState,
};

const SAMPLE_EVERY: Duration = Duration::from_millis(200);
/// The number of samples after which the cgroup limit is read again, because a running container can be resized.
const SAMPLES_PER_CGROUP_READ: u64 = 50;

/// Updates the memory pressure level for the lifetime of the node.
pub(crate) async fn watch(context: &NodeState) {
    let (mut before, mut cgroup_bytes) = (Level::Calm, None);
    if resident().is_none() && limit(&context.settings().config, None).is_some() {
        tracing::warn!("limits.memory_bytes has no effect: the memory use of this process cannot be read");
    }
    for sample in 0_u64.. {
        if sample.is_multiple_of(SAMPLES_PER_CGROUP_READ) {
            // Keep the last limit if the read fails, as it does when no file descriptor is free.
            cgroup_bytes = platform::resource_limits().memory_bytes.or(cgroup_bytes);
        }
        let limit = limit(&context.settings().config, cgroup_bytes);
        context.metrics.memory_limit_bytes.set(i64::try_from(limit.map_or(0, Limit::bytes)).unwrap_or(i64::MAX));
        sleep(SAMPLE_EVERY).await;
        let limit = limit.unwrap_or(Limit::Configured(u64::MAX));
        let Some(resident) = resident() else { continue };
        let short = pressure::level(before, resident, limit) > Level::Calm;
        let used = resident.saturating_sub(short.then(platform::heap_stats).flatten().map_or(0, |heap| heap.spare));
        let (level, limit) = (pressure::level(before, used, limit), limit.bytes());
        if level == before {
            continue;
        }
        context.pressure.set(level);
        context.metrics.memory_pressure.set(i64::from(level as u8));
        if level > before {
            tracing::warn!(?level, used, resident, limit, "memory pressure increased");
        } else {
            tracing::info!(?level, used, resident, limit, "memory pressure decreased");
        }
        before = level;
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
