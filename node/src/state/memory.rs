//! Samples the memory use of this process and publishes the memory pressure level.
//!
//! Invariants:
//! - Memory is sampled several times a second, because a flood can fill gigabytes in a second.
//! - A limit that cannot be read counts as no limit.
//! - Only the admin thread samples. Shards read `Pressure`.
//! - Free memory that the allocator retains does not count as used. Otherwise the level would never drop again.

use std::{fs, path::Path, time::Duration};

use tokio::time::sleep;

use crate::{
    config::{Config, Size},
    state::NodeState,
    util::pressure::{self, Level},
};

/// Uses jemalloc, whose background thread releases memory that has been free for ten seconds. glibc's allocator would
/// retain almost all the memory of a burst.
#[cfg(all(feature = "jemalloc", not(test)))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Interval between memory samples.
const SAMPLE_EVERY: Duration = Duration::from_millis(200);
/// Mount point of the cgroup file system.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// cgroup v1 reports at least this value when there is no limit.
const UNLIMITED: u64 = 1 << 60;

/// Updates the memory pressure level for the lifetime of the node.
pub(crate) async fn watch(context: &NodeState) {
    let usual = default_limit();
    let mut before = Level::Calm;
    loop {
        let limit = limit(&context.settings().config, usual);
        context.metrics.memory_limit_bytes.set(i64::try_from(limit).unwrap_or(i64::MAX));
        sleep(SAMPLE_EVERY).await;
        let limit = if limit == 0 { u64::MAX } else { limit };
        let Some(resident) = resident() else { continue };
        let short = pressure::level(before, resident, limit) > Level::Calm;
        let used = if short { resident.saturating_sub(spare().unwrap_or(0)) } else { resident };
        let level = pressure::level(before, used, limit);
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
    match limit(config, default_limit()) {
        0 => config.store.max_bytes.0,
        limit => config.store.max_bytes.0.min(limit / 4),
    }
}

/// The memory limit of the process in bytes; 0 means no limit.
fn limit(config: &Config, default_limit: u64) -> u64 {
    config.limits.memory_bytes.map_or(default_limit, |Size(limit)| limit)
}

/// The default memory limit: 80 % of the cgroup limit, or 0 if there is none.
fn default_limit() -> u64 {
    cgroup_limit().map_or(0, |allowed| allowed / 5 * 4)
}

/// The resident set size of this process, in bytes.
pub(crate) fn resident() -> Option<u64> {
    let pages = procfs::process::Process::myself().ok()?.statm().ok()?.resident;
    Some(pages.saturating_mul(procfs::page_size()))
}

/// Resident bytes that the allocator holds but that are not in use: recently freed memory and fragmentation.
#[cfg(feature = "jemalloc")]
fn spare() -> Option<u64> {
    use tikv_jemalloc_ctl::{epoch, stats};
    epoch::advance().ok()?;
    let used = stats::allocated::read().ok()? + stats::metadata::read().ok()?;
    Some(stats::resident::read().ok()?.saturating_sub(used) as u64)
}

/// Returns `None`, because without jemalloc there are no allocator statistics.
#[cfg(not(feature = "jemalloc"))]
fn spare() -> Option<u64> {
    None
}

/// The lowest memory limit of this process's cgroup and its ancestors.
fn cgroup_limit() -> Option<u64> {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    limit_in(Path::new(CGROUP_ROOT), &own)
}

fn limit_in(root: &Path, own: &str) -> Option<u64> {
    let number = |path: &Path| fs::read_to_string(path).ok()?.trim().parse().ok();
    let own = own.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or("/");
    let groups = Path::new(own).ancestors().filter_map(|group| group.strip_prefix("/").ok());
    let second = groups.filter_map(|group| number(&root.join(group).join("memory.max")));
    let first = number(&root.join("memory/memory.limit_in_bytes"));
    second.chain(first).min().filter(|limit| *limit < UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_among_ancestor_cgroups_applies() {
        let dir = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let limit = |own: &str| limit_in(dir.path(), own);
        assert_eq!(limit("0::/pod/app\n"), None);
        write("pod/app/memory.max", "max\n");
        assert_eq!(limit("0::/pod/app\n"), None);
        write("pod/memory.max", "1073741824\n");
        assert_eq!(limit("0::/pod/app\n"), Some(1 << 30));
        write("memory.max", "536870912\n");
        assert_eq!(limit("0::/pod/app\n"), Some(1 << 29));
        assert_eq!(limit(""), Some(1 << 29));
    }

    #[test]
    fn a_huge_cgroup_v1_limit_means_no_limit() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("memory")).unwrap();
        let limit = |text: &str| {
            fs::write(dir.path().join("memory/memory.limit_in_bytes"), text).unwrap();
            limit_in(dir.path(), "5:memory:/x\n")
        };
        assert_eq!(limit("9223372036854771712\n"), None);
        assert_eq!(limit("268435456\n"), Some(1 << 28));
    }

    #[test]
    fn this_process_uses_memory() {
        assert!(resident().is_some_and(|bytes| bytes > 1 << 20));
    }

    #[test]
    #[cfg(feature = "jemalloc")]
    fn fragmented_free_memory_counts_as_spare() {
        const PIECES: usize = 100_000;
        const BYTES: usize = 600;
        // Keep every second allocation, so that no page becomes free.
        let mut pieces: Vec<Option<Vec<u8>>> = (0..PIECES).map(|_| Some(vec![1; BYTES])).collect();
        let before = spare().unwrap();
        pieces.iter_mut().step_by(2).for_each(|piece| drop(piece.take()));
        let (freed, after) = ((PIECES / 2 * BYTES) as u64, spare().unwrap());
        // Expect only half of the freed bytes, because other tests allocate concurrently.
        assert!(after >= before + freed / 2, "{before} bytes were spare, {after} are");
    }
}
