//! The operating system calls that differ between Linux and other Unix systems, and the allocator (`heap`).
//!
//! `linux` and `portable` implement the same functions. `portable` lets macOS run a node for development, and the cargo
//! feature `portable` selects it on Linux too. Tests compile both, and run the same checks on each.
//!
//! Invariants:
//! - No other module makes a Linux-only call or reads `/proc` or `/sys`, which `cargo xtask tidy` checks.
//! - A value that the system does not provide is `None`, never an estimate.

mod heap;
#[cfg(all(target_os = "linux", any(test, not(feature = "portable"))))]
mod linux;
#[cfg(any(test, feature = "portable", not(target_os = "linux")))]
mod portable;

#[cfg(test)]
mod tests;

use std::{io, net::SocketAddr, path::PathBuf};

use rlimit::Resource;
use socket2::{Domain, Socket, Type};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
use self::linux as system;
#[cfg(any(feature = "portable", not(target_os = "linux")))]
use self::portable as system;
pub(crate) use heap::heap_stats;
pub(crate) use system::{
    Alarm, COUNTS_UDP_DROPS, MemoryGauge, anonymous_bytes, arguments_of, bind_abstract_socket, bind_local_socket,
    boot_id, container_arguments, cores, ended_children, ephemeral_ports, free_swap, group_members, ignores_hangup,
    is_in_memory, kernel_setting, listen, local_sockets, open_files, parent_of, port_owner_command, process_stats,
    program_and_variable, program_of, receive_descriptor, resident_bytes, resource_limits, send, set_unsent_limit,
    set_user_timeout, share_port, total_memory, udp_drops, user_of,
};

/// The backlog that listening sockets request.
pub(crate) const BACKLOG: u16 = 4_096;
/// `OPEN_MAX` of macOS. Some versions refuse a higher soft limit of open files, although the hard limit is infinite.
const OPEN_MAX: u64 = 10_240;

/// The limits of the container or service that this process runs in. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResourceLimits {
    /// The memory use at which the kernel kills the process.
    pub(crate) memory_bytes: Option<u64>,
    /// The CPU quota, in thousandths of a core.
    pub(crate) millicores: Option<u64>,
}

/// The memory of a cgroup or of the machine, which this process shares with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SharedMemory {
    pub(crate) limit: u64,
    /// The bytes that are free, or hold cached files.
    pub(crate) available: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ProcessStats {
    /// User and system CPU time.
    pub(crate) cpu_ms: Option<u64>,
    /// When the process started, in Unix time.
    pub(crate) start_time_ms: Option<u64>,
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) virtual_bytes: Option<u64>,
    pub(crate) threads: Option<u64>,
    pub(crate) open_files: Option<u64>,
}

/// Something that a process has open, and that another may be unable to get.
#[derive(Debug, PartialEq)]
#[cfg_attr(any(feature = "portable", not(target_os = "linux")), allow(dead_code, reason = "only Linux lists them"))]
pub(crate) enum OpenFile {
    /// A TCP listener whose address another socket can bind too.
    SharedListener(SocketAddr),
    Socket(SocketAddr, Type),
    Locked(PathBuf),
}

/// The current limit of open files; `None` if there is none.
pub(crate) fn open_file_limit() -> Option<u64> {
    Resource::NOFILE.get_soft().ok().filter(|limit| *limit != rlimit::INFINITY)
}

/// Raises the limit of open files as far as the system allows, and returns the limit that then applies.
pub(crate) fn raise_open_file_limit() -> Option<u64> {
    // If both calls fail, the current limit stays.
    let _ = rlimit::increase_nofile_limit(u64::MAX).or_else(|_| rlimit::increase_nofile_limit(OPEN_MAX));
    open_file_limit()
}

/// A TCP socket that is bound to `address` and does not listen yet. `prepare` sets options that must precede the bind.
pub(crate) fn bound_socket(address: SocketAddr, prepare: impl FnOnce(&Socket) -> io::Result<()>) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    prepare(&socket)?;
    socket.bind(&address.into())?;
    Ok(socket)
}
