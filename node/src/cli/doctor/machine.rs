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
        NodeConfig, Origin, Size,
        preflight::{self, PreflightError},
    },
    platform::{self, ResourceLimits},
    runtime::clock,
};

const DESCRIPTORS: &str = "descriptors";
const MIB: u64 = 1 << 20;
/// File descriptors that a node needs in addition to its connections.
const BASE_DESCRIPTORS: u64 = 128;
/// The recommended minimum UDP buffer size. With less, the kernel drops bursts of traffic between nodes.
const UDP_BUFFER: u64 = 2 * MIB;
/// Estimated memory of a node without connections.
const BASE_MEMORY: u64 = 96 * MIB;
const MEMORY_PER_CONNECTION: u64 = 8 << 10;
/// A time before this version was released, in Unix milliseconds. A clock that is earlier is wrong.
const EARLIEST_PLAUSIBLE_MS: u64 = 1_767_225_600_000;
/// How far a file's modification time may be ahead of the clock.
const AHEAD: Duration = Duration::from_secs(60);

/// Checks that the open file limit covers `limits.connections`. `running` is whether the node runs already.
pub(super) fn descriptors(config: &NodeConfig, origins: &BTreeMap<String, Origin>, running: bool) -> Option<Finding> {
    if let Err(PreflightError { found, remedy }) = preflight::descriptors(config, origins) {
        return Some(Finding::fail(DESCRIPTORS, found, remedy));
    }
    // The preflight check has raised the limit, as it does in a node.
    Some(check_descriptors(platform::open_file_limit()?, config.limits.connections, running))
}

/// Checks an instance's limit of open files. Without `limits.connections`, that limit alone bounds its clients.
pub(super) fn instance_descriptors(limit: u64, connections: Option<usize>) -> Finding {
    match connections {
        Some(connections) => check_descriptors(limit, connections, true),
        None => Finding::ok(DESCRIPTORS, format!("{limit} files may be open, and each connection needs at least one")),
    }
}

fn check_descriptors(limit: u64, connections: usize, running: bool) -> Finding {
    let wanted = connections as u64 + BASE_DESCRIPTORS;
    if limit >= wanted {
        return Finding::ok(DESCRIPTORS, format!("{limit} files may be open, {wanted} are needed"));
    }
    let found = format!("{limit} files may be open, limits.connections = {connections} needs {wanted}");
    let remedy = format!(
        "raise it (LimitNOFILE={wanted} in systemd or in the container runtime's unit, ulimit -Hn), or lower \
         limits.connections"
    );
    // A running node may have another limit than this process, and its metrics report a shortage.
    let fails = limit < wanted / 2 && !running;
    if fails { Finding::fail(DESCRIPTORS, found, remedy) } else { Finding::warn(DESCRIPTORS, found, remedy) }
}

/// Checks the kernel's backlog and UDP buffer limits.
pub(super) fn kernel(has_mesh: bool) -> Vec<Finding> {
    let mut wanted =
        vec![("net.core.somaxconn", u64::from(platform::BACKLOG), "connections are refused when many come at once")];
    if has_mesh {
        for name in ["net.core.rmem_max", "net.core.wmem_max"] {
            wanted.push((name, UDP_BUFFER, "bursts between nodes are dropped and retransmitted"));
        }
    }
    let check = |(name, wanted, otherwise)| Some(setting(name, platform::kernel_setting(name)?, wanted, otherwise));
    wanted.into_iter().filter_map(check).collect()
}

fn setting(name: &str, found: u64, wanted: u64, otherwise: &str) -> Finding {
    const ABOUT: &str = "kernel";
    if found >= wanted {
        return Finding::ok(ABOUT, format!("{name} is {found}"));
    }
    // Each network namespace has its own backlog limit, whereas the buffer limits are those of the host.
    let container =
        if name == "net.core.somaxconn" { "in its sysctls (securityContext.sysctls)" } else { "on the host" };
    let to_do = format!("sysctl -w {name}={wanted}, and the same line in /etc/sysctl.d/; for a container, {container}");
    Finding::warn(ABOUT, format!("{name} is {found}: {otherwise}"), to_do)
}

/// Checks that the system clock is plausible.
pub(super) fn clock(data_directory: Option<&Path>) -> Finding {
    let newest = |dir: &Path| -> Option<u64> {
        let modified = fs::read_dir(dir).ok()?.filter_map(|entry| entry.ok()?.metadata().ok()?.modified().ok());
        let since = modified.max()?.duration_since(UNIX_EPOCH).ok()?;
        u64::try_from(since.as_millis()).ok()
    };
    check_clock(clock::wall_ms(), data_directory.and_then(newest).unwrap_or(0))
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
pub(super) fn resources(config: &NodeConfig, limits: ResourceLimits, total_memory: Option<u64>) -> Vec<Finding> {
    let available = limits.memory_bytes.into_iter().chain(total_memory).min();
    let memory = available.map(|bytes| memory(config, bytes));
    memory.into_iter().chain(limits.millicores.map(|quota| cores(config.server.shards, quota))).collect()
}

fn memory(config: &NodeConfig, available: u64) -> Finding {
    const ABOUT: &str = "memory";
    let configured = config.limits.memory_bytes.map(|Size(bytes)| bytes).filter(|bytes| *bytes > 0);
    if let Some(configured) = configured.filter(|bytes| *bytes > available) {
        let found = format!("{} MiB may be used, limits.memory_bytes is {} MiB", available / MIB, configured / MIB);
        return Finding::warn(
            ABOUT,
            found,
            "lower limits.memory_bytes, so that the node sheds load before it is killed",
        );
    }
    let (available, connections) = (configured.unwrap_or(available), config.limits.connections);
    // The node refuses new sessions at four fifths of its limit.
    let wanted = (BASE_MEMORY + MEMORY_PER_CONNECTION * connections as u64) / 4 * 5;
    let (available, wanted) = (available / MIB, wanted.div_ceil(MIB));
    if available >= wanted {
        return Finding::ok(ABOUT, format!("{available} MiB may be used, {connections} connections want {wanted} MiB"));
    }
    let found = format!("{available} MiB may be used, limits.connections = {connections} wants {wanted} MiB");
    Finding::warn(ABOUT, found, "raise the memory limit, or lower limits.connections")
}

fn cores(shards: usize, millicores: u64) -> Finding {
    const ABOUT: &str = "cores";
    let granted = format!("{}.{:02} cores may be used", millicores / 1_000, millicores % 1_000 / 10);
    if millicores.div_ceil(1_000) >= shards as u64 {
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
    use crate::config::Sources;

    #[test]
    fn the_limits_of_the_container_count_and_not_the_size_of_the_host() {
        let found = |text: &str| {
            let text = format!("{text}\n[[namespace]]\nname = '/'");
            let config = NodeConfig::load(&Sources::of_text(Some(&text)), "").unwrap();
            let limits = ResourceLimits { memory_bytes: Some(1_024 * MIB), millicores: Some(1_500) };
            let findings = resources(&config, limits, Some(65_536 * MIB));
            assert!(findings[1].found.starts_with("1.50 cores"), "{findings:?}");
            (findings[0].state, findings[1].state)
        };
        assert_eq!(found("server.shards = 2"), (State::Ok, State::Ok));
        assert_eq!(found("server.shards = 3\nlimits.connections = 200000"), (State::Warn, State::Warn));
        assert_eq!(found("server.shards = 1\nlimits.memory_bytes = '2GiB'"), (State::Warn, State::Ok));
    }

    #[test]
    fn a_low_file_limit_is_only_a_warning_beside_a_running_node() {
        let state = |limit, running| check_descriptors(limit, 20_000, running).state;
        assert_eq!([state(1_024, false), state(1_024, true)], [State::Fail, State::Warn]);
        assert_eq!([state(20_000, false), state(65_536, false)], [State::Warn, State::Ok]);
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
        let sources = Sources::of_text(None);
        let config = NodeConfig::load(&sources, "").unwrap();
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
