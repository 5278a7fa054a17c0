//! The platform functions from calls that both macOS and Linux have. `linux` documents what each function is for.

mod alarm;

use std::{
    ffi::OsString,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    ops::RangeInclusive,
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use rustix::{
    net::SendFlags,
    time::{ClockId, clock_gettime},
};

pub(crate) use self::alarm::Alarm;
use super::{BACKLOG, OpenFile, ProcessStats, ResourceLimits, SharedMemory, bound_socket};

pub(crate) const COUNTS_UDP_DROPS: bool = false;
const SOCKET_EXTENSION: &str = "starling-run";

/// Returns `count` descriptors of one listening socket, so the first thread to call `accept` gets a connection. With
/// `SO_REUSEPORT`, macOS would pass every connection to the same listener.
pub(crate) fn listen(address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    // macOS lets a socket bind 127.0.0.1 while another process listens on the same port of all addresses, and the new
    // socket then takes that process's local clients. Binding the wildcard address detects the conflict.
    if address.port() != 0 && address.ip().is_loopback() {
        let all: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        bound_socket(SocketAddr::new(all, address.port()), |_| Ok(()))?;
    }
    let socket = bound_socket(address, |_| Ok(()))?;
    socket.listen(BACKLOG.into())?;
    (0..count).map(|_| socket.try_clone().map(TcpListener::from)).collect()
}

pub(crate) fn port_owner_command(port: u16) -> String {
    format!("lsof -nP -i :{port}")
}

/// Writes without `MSG_NOSIGNAL`. A closed peer still gives only an error, because Rust programs ignore `SIGPIPE`.
#[inline(always)]
pub(crate) fn send(socket: &impl AsFd, bytes: &[u8]) -> rustix::io::Result<usize> {
    rustix::net::send(socket, bytes, SendFlags::empty())
}

/// Unsupported: only the socket's send buffer bounds the unsent bytes.
pub(crate) fn set_unsent_limit(_socket: &impl AsFd, _bytes: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Unsupported: only the node's own timeouts close a stalled connection.
pub(crate) fn set_user_timeout(_socket: &impl AsFd, _timeout: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Samples the CPU time and the open files.
pub(crate) fn process_stats() -> ProcessStats {
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok();
    ProcessStats {
        cpu_ms: cpu.and_then(|time| u64::try_from(time.as_millis()).ok()),
        // The listing includes the descriptor that reads it.
        open_files: fs::read_dir("/dev/fd").ok().map(|files| (files.count() as u64).saturating_sub(1)),
        ..ProcessStats::default()
    }
}

pub(crate) fn resident_bytes() -> Option<u64> {
    None
}

pub(crate) fn is_in_memory(_path: &Path) -> bool {
    false
}

pub(crate) fn total_memory() -> Option<u64> {
    None
}

#[derive(Default)]
pub(crate) struct MemoryGauge {}

#[expect(clippy::unused_self, reason = "the signatures are those of Linux")]
impl MemoryGauge {
    pub(crate) fn locate(&mut self) {}

    pub(crate) fn read(&self) -> Option<SharedMemory> {
        None
    }
}

pub(crate) fn resource_limits() -> ResourceLimits {
    ResourceLimits::default()
}

pub(crate) fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

pub(crate) fn kernel_setting(_name: &str) -> Option<u64> {
    None
}

pub(crate) fn boot_id() -> Option<String> {
    None
}

pub(crate) fn container_arguments() -> Option<Vec<OsString>> {
    None
}

pub(crate) fn udp_drops(_port: u16) -> Option<u64> {
    None
}

pub(crate) fn group_members(_group: i32) -> Vec<u32> {
    Vec::new()
}

pub(crate) fn anonymous_bytes(_pid: u32) -> Option<u64> {
    None
}

pub(crate) fn free_swap() -> Option<u64> {
    None
}

pub(crate) fn ended_children() -> Vec<u32> {
    Vec::new()
}

pub(crate) fn program_and_variable(_pid: u32, _name: &str) -> Option<(PathBuf, OsString)> {
    None
}

pub(crate) fn program_of(_pid: u32) -> Option<PathBuf> {
    None
}

pub(crate) fn arguments_of(_pid: u32) -> Vec<String> {
    Vec::new()
}

pub(crate) fn parent_of(_pid: u32) -> Option<u32> {
    None
}

pub(crate) fn user_of(_pid: u32) -> Option<u32> {
    None
}

pub(crate) fn open_files(_pids: &[u32]) -> Vec<OpenFile> {
    Vec::new()
}

/// Other systems would give all connections to one of the sockets, so the port stays exclusive.
pub(crate) fn share_port(_socket: &impl AsFd) -> io::Result<()> {
    Ok(())
}

pub(crate) fn ephemeral_ports() -> Option<RangeInclusive<u16>> {
    None
}

pub(crate) fn ignores_hangup() -> Option<bool> {
    None
}

pub(crate) fn bind_abstract_socket(_name: &str) -> io::Result<UnixListener> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn receive_descriptor(_socket: &impl AsFd, _bytes: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The socket is a file in the temporary directory. Those of supervisors that have ended are removed here.
pub(crate) fn bind_local_socket(id: u64) -> io::Result<UnixListener> {
    for socket in local_sockets() {
        if UnixStream::connect(&socket).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            // That of another user stays.
            let _ = fs::remove_file(socket);
        }
    }
    UnixListener::bind(std::env::temp_dir().join(format!("{id:x}.{SOCKET_EXTENSION}")))
}

pub(crate) fn local_sockets() -> Vec<PathBuf> {
    let files = fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == SOCKET_EXTENSION)).collect()
}
