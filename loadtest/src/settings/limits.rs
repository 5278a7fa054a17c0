//! Checks a scenario against this machine's limits: open files per process and local ports per address.
//!
//! A scenario that does not fit is rejected before anything connects, and the error suggests options that would fit.

use super::error::UsageError;

/// File descriptors that each worker reserves for anything other than client connections.
const SPARE_DESCRIPTORS: u64 = 64;
/// Local ports that something else on the machine may be using.
const SPARE_PORTS: u32 = 500;

/// The number of worker processes: `procs` if given and sufficient, otherwise the fewest that fit.
pub(crate) fn process_count(
    members: u32,
    publishers: u16,
    sockets: u32,
    open_files: u64,
    procs: Option<u32>,
) -> Result<u32, UsageError> {
    let (available, sockets) = (open_files.saturating_sub(SPARE_DESCRIPTORS).max(1), u64::from(sockets));
    let connections = (u64::from(members) + u64::from(publishers)) * sockets;
    // Allow two extra clients per process, because neither members nor publishers divide evenly.
    let needed = (1..).find(|procs| connections.div_ceil(u64::from(*procs)) + 2 * sockets <= available);
    let needed = needed.unwrap_or(u32::MAX);
    match procs {
        Some(procs) if procs < needed => Err(UsageError::Descriptors { members, procs, limit: open_files, needed }),
        Some(procs) => Ok(procs),
        None => Ok(needed),
    }
}

/// The most users that one process holds, in whole groups.
pub(crate) fn users_per_process(group: u32, sockets: u32, open_files: u64) -> u32 {
    let users = open_files.saturating_sub(SPARE_DESCRIPTORS) / u64::from(sockets);
    u32::try_from(users).unwrap_or(u32::MAX) / group * group
}

/// The most members for which there are local ports; see [`check_ports`].
pub(crate) fn port_capacity(sockets: u32, targets: usize, sources: usize, ports: u32) -> u32 {
    let ranges = u32::try_from(if sources > 0 { sources } else { targets }).unwrap_or(u32::MAX);
    (ports.saturating_sub(SPARE_PORTS) / sockets).max(1).saturating_mul(ranges)
}

/// Checks that there are enough local ports. An unbound socket can reuse a port for each target; a socket bound to a
/// source address cannot.
pub(crate) fn check_ports(
    members: u32,
    sockets: u32,
    targets: usize,
    sources: usize,
    ports: u32,
) -> Result<(), UsageError> {
    if members <= port_capacity(sockets, targets, sources, ports) {
        return Ok(());
    }
    let ports = port_capacity(sockets, 1, 1, ports);
    let needed = members.div_ceil(ports);
    Err(UsageError::Ports { members, ports, needed, last: needed + 1 })
}

/// The size of the kernel's ephemeral port range, or the Linux default if it cannot be read.
pub(crate) fn local_ports() -> u32 {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let mut bounds = range.split_whitespace().filter_map(|bound| bound.parse::<u32>().ok());
    match (bounds.next(), bounds.next()) {
        (Some(first), Some(last)) => last.saturating_sub(first) + 1,
        _ => 28_232,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_few_local_ports_is_an_error_that_suggests_source_addresses() {
        let refused = check_ports(60_000, 1, 1, 0, 28_232).unwrap_err().to_string();
        assert!(refused.contains("127.0.0.2-127.0.0.4"), "{refused}");
        check_ports(60_000, 1, 3, 0, 28_232).unwrap();
        check_ports(60_000, 1, 1, 3, 28_232).unwrap();
        assert!(check_ports(60_000, 1, 3, 1, 28_232).is_err());
        assert!(check_ports(60_000, 2, 3, 0, 28_232).is_err(), "polling takes two sockets");
    }
}
