//! Checks of the machine: file descriptors, kernel settings, clock, memory and cores.
//!
//! Invariant: a value that cannot be read (another kernel, a locked-down container) produces no finding.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use super::Finding;
use crate::{
    config::{
        Config, Origin,
        preflight::{self, PreflightError},
    },
    util::clock,
};

const MIB: u64 = 1 << 20;
/// File descriptors that a node needs in addition to its connections.
const BASE_DESCRIPTORS: u64 = 128;
/// The listen backlog that the node requests.
const BACKLOG: u64 = 4_096;
/// The recommended minimum UDP buffer size. With less, the kernel drops bursts of traffic between nodes.
const UDP_BUFFER: u64 = 2 * MIB;
/// Estimated memory of a node without connections.
const BASE_MEMORY: u64 = 96 * MIB;
const MEMORY_PER_CONNECTION: u64 = 8 << 10;
/// A time before this version was released, in Unix milliseconds. A clock that is earlier is wrong.
const EARLIEST_PLAUSIBLE_MS: u64 = 1_767_225_600_000;
/// How far a file's modification time may be ahead of the clock.
const AHEAD: Duration = Duration::from_secs(60);

/// Checks that the open file limit covers `limits.connections`.
pub(super) fn descriptors(config: &Config, origins: &BTreeMap<String, Origin>) -> Option<Finding> {
    const ABOUT: &str = "descriptors";
    if let Err(PreflightError { found, remedy: to_do }) = preflight::descriptors(config, origins) {
        return Some(Finding::fail(ABOUT, found, to_do));
    }
    let (_, hard) = rlimit::getrlimit(rlimit::Resource::NOFILE).ok()?;
    let wanted = config.limits.connections as u64 + BASE_DESCRIPTORS;
    if hard >= wanted {
        return Some(Finding::ok(ABOUT, format!("{hard} files may be open, {wanted} are needed")));
    }
    let found = format!("{hard} files may be open, limits.connections = {} needs {wanted}", config.limits.connections);
    let to_do = format!("raise it (LimitNOFILE={wanted} in systemd, ulimit -Hn), or lower limits.connections");
    // A limit that covers at least half of the connections is only a warning.
    Some(if hard < wanted / 2 { Finding::fail(ABOUT, found, to_do) } else { Finding::warn(ABOUT, found, to_do) })
}

/// Checks the kernel's backlog and UDP buffer limits.
pub(super) fn kernel(config: &Config) -> Vec<Finding> {
    let mut wanted = vec![("net.core.somaxconn", BACKLOG, "connections are refused when many come at once")];
    if config.is_clustered() {
        for name in ["net.core.rmem_max", "net.core.wmem_max"] {
            wanted.push((name, UDP_BUFFER, "bursts between nodes are dropped and retransmitted"));
        }
    }
    let read = |name: &str| -> Option<u64> {
        let path = Path::new("/proc/sys").join(name.replace('.', "/"));
        fs::read_to_string(path).ok()?.trim().parse().ok()
    };
    let check = |(name, wanted, otherwise)| Some(setting(name, read(name)?, wanted, otherwise));
    wanted.into_iter().filter_map(check).collect()
}

fn setting(name: &str, found: u64, wanted: u64, otherwise: &str) -> Finding {
    const ABOUT: &str = "kernel";
    if found >= wanted {
        return Finding::ok(ABOUT, format!("{name} is {found}"));
    }
    let to_do = format!("sysctl -w {name}={wanted}, and the same line in /etc/sysctl.d/");
    Finding::warn(ABOUT, format!("{name} is {found}: {otherwise}"), to_do)
}

/// Checks that the system clock is plausible.
pub(super) fn clock(config: &Config) -> Finding {
    let newest = |dir: &Path| -> Option<u64> {
        let modified = fs::read_dir(dir).ok()?.filter_map(|entry| entry.ok()?.metadata().ok()?.modified().ok());
        let since = modified.max()?.duration_since(UNIX_EPOCH).ok()?;
        u64::try_from(since.as_millis()).ok()
    };
    check_clock(clock::wall_ms(), newest(&config.store.dir).unwrap_or(0))
}

fn check_clock(now_ms: u64, newest_file_ms: u64) -> Finding {
    const ABOUT: &str = "clock";
    const TO_DO: &str = "set the clock, and let NTP keep it (timedatectl, chronyc tracking)";
    let text = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(now_ms)).to_string();
    let ahead = Duration::from_millis(newest_file_ms.saturating_sub(now_ms));
    if now_ms < EARLIEST_PLAUSIBLE_MS {
        Finding::fail(ABOUT, format!("it is {text}, which is before this version was made"), TO_DO)
    } else if ahead > AHEAD {
        let ahead = humantime::format_duration(Duration::from_secs(ahead.as_secs()));
        Finding::warn(ABOUT, format!("it is {text}, but the data directory was written {ahead} later"), TO_DO)
    } else {
        Finding::ok(ABOUT, text)
    }
}

/// Checks that memory and cores are sufficient for the configuration.
pub(super) fn resources(config: &Config) -> Vec<Finding> {
    let group = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = group.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default().to_owned();
    let read = |file: &str| {
        let root = Path::new("/sys/fs/cgroup");
        // Inside a container, the process's own cgroup is mounted as the root.
        fs::read_to_string(root.join(&group).join(file)).or_else(|_| fs::read_to_string(root.join(file))).ok()
    };
    let limit = read("memory.max").and_then(|text| text.trim().parse().ok());
    let total = procfs_total();
    let memory = limit.into_iter().chain(total).min().map(|bytes| memory(config, bytes));
    let cores = read("cpu.max").and_then(|text| cpu_quota(&text)).map(|quota| cores(config.server.shards, quota));
    memory.into_iter().chain(cores).collect()
}

fn procfs_total() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let kib: u64 =
        text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

fn memory(config: &Config, available: u64) -> Finding {
    const ABOUT: &str = "memory";
    let connections = config.limits.connections;
    let wanted = BASE_MEMORY + MEMORY_PER_CONNECTION * connections as u64;
    let (available, wanted) = (available / MIB, wanted.div_ceil(MIB));
    if available >= wanted {
        return Finding::ok(ABOUT, format!("{available} MiB may be used, {connections} connections want {wanted} MiB"));
    }
    let found = format!("{available} MiB may be used, limits.connections = {connections} wants {wanted} MiB");
    Finding::warn(ABOUT, found, "raise the memory limit of the container or machine, or lower limits.connections")
}

/// The CPU quota in `cpu.max`, in hundredths of a core; `None` without a quota.
fn cpu_quota(text: &str) -> Option<u64> {
    let (quota, period) = text.trim().split_once(' ')?;
    (quota.parse::<u64>().ok()? * 100).checked_div(period.parse().ok()?)
}

fn cores(shards: usize, quota: u64) -> Finding {
    const ABOUT: &str = "cores";
    let granted = format!("{}.{:02} cores may be used", quota / 100, quota % 100);
    if quota.div_ceil(100) >= shards as u64 {
        return Finding::ok(ABOUT, format!("{granted} by {shards} shards"));
    }
    let found = format!(
        "{granted}, server.shards = {shards}: the kernel throttles the shard threads when the quota is used up"
    );
    Finding::warn(ABOUT, found, "remove server.shards (it then follows the quota), or raise the quota")
}

#[cfg(test)]
mod tests {
    use super::super::State;
    use super::*;
    use crate::config::{HostInfo, Sources, load};

    #[test]
    fn a_quota_of_cores_is_read_in_hundredths() {
        assert_eq!(cpu_quota("150000 100000\n"), Some(150));
        for none in ["max 100000", "", "1 0", "x y"] {
            assert_eq!(cpu_quota(none), None, "{none}");
        }
        assert_eq!((cores(2, 150).state, cores(3, 150).state), (State::Ok, State::Warn));
    }

    #[test]
    fn the_clock_is_checked_against_the_release_date_and_file_times() {
        let hour = 3_600_000;
        assert_eq!(check_clock(1_000_000_000_000, 0).state, State::Fail);
        assert_eq!(check_clock(EARLIEST_PLAUSIBLE_MS + hour, EARLIEST_PLAUSIBLE_MS).state, State::Ok);
        let behind = check_clock(EARLIEST_PLAUSIBLE_MS + hour, EARLIEST_PLAUSIBLE_MS + 3 * hour);
        assert_eq!((behind.state, behind.found.ends_with("written 2h later")), (State::Warn, true), "{}", behind.found);
    }

    #[test]
    fn required_memory_is_estimated_from_the_connection_limit() {
        let facts = HostInfo { host_name: "a".to_owned(), cores: 1 };
        let sources = Sources { file: None, environment: Vec::new(), flags: Vec::new(), facts };
        let config = load(&sources).unwrap().config;
        assert_eq!(memory(&config, 128 * MIB).state, State::Warn);
        assert_eq!(memory(&config, 1024 * MIB).state, State::Ok);
    }

    #[test]
    fn a_low_kernel_setting_is_reported_with_the_command_that_fixes_it() {
        let finding = setting("net.core.somaxconn", 128, 4096, "x");
        assert_eq!(finding.state, State::Warn);
        assert!(finding.remedy.starts_with("sysctl -w net.core.somaxconn=4096"), "{}", finding.remedy);
        assert_eq!(setting("net.core.somaxconn", 4096, 4096, "x").state, State::Ok);
    }
}
