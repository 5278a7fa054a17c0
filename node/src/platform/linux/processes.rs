//! What `/proc` shows about other processes, for `starling start`. A process that has ended or is not readable is left
//! out.

use std::{
    collections::HashSet,
    ffi::{OsStr, OsString},
    fs, io,
    ops::RangeInclusive,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener},
    },
    path::PathBuf,
};

use procfs::{
    net::{self, TcpState, UdpState},
    process::{FDTarget, Process, Stat, all_processes},
};
use socket2::{Domain, Socket, Type};

use crate::platform::OpenFile;

const SOCKET_PREFIX: &str = "starling-run/";

fn pids_where(condition: impl Fn(&Stat) -> bool) -> Vec<u32> {
    let all = all_processes().into_iter().flatten().flatten().filter_map(|process| process.stat().ok());
    all.filter(condition).map(|stat| stat.pid.cast_unsigned()).collect()
}

pub(crate) fn group_members(group: i32) -> Vec<u32> {
    pids_where(|stat| stat.pgrp == group && stat.state != 'Z')
}

/// The children of this process that have ended and have not been waited for.
pub(crate) fn ended_children() -> Vec<u32> {
    pids_where(|stat| stat.state == 'Z' && stat.ppid.cast_unsigned() == std::process::id())
}

/// The executable of a process, and the value that a variable had at its start, which is empty if it had none.
pub(crate) fn program_and_variable(pid: u32, name: &str) -> Option<(PathBuf, OsString)> {
    let process = Process::new(pid.cast_signed()).ok()?;
    Some((process.exe().ok()?, process.environ().ok()?.remove(OsStr::new(name)).unwrap_or_default()))
}

/// The executable of a process.
pub(crate) fn program_of(pid: u32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/exe")).ok()
}

/// The command line of a process, including the program's name. Empty if it cannot be read.
pub(crate) fn arguments_of(pid: u32) -> Vec<String> {
    Process::new(pid.cast_signed()).and_then(|process| process.cmdline()).unwrap_or_default()
}

pub(crate) fn parent_of(pid: u32) -> Option<u32> {
    Some(Process::new(pid.cast_signed()).ok()?.stat().ok()?.ppid.cast_unsigned())
}

/// The memory of a process that no file backs. A page that it shares with its forks counts in proportion, unless the
/// kernel is older than 5.3.
pub(crate) fn anonymous_bytes(pid: u32) -> Option<u64> {
    let process = Process::new(pid.cast_signed()).ok()?;
    let rollup = process.smaps_rollup().ok();
    let share = rollup.and_then(|it| it.memory_map_rollup.0.first()?.extension.map.get("Pss_Anon").copied());
    share.or_else(|| process.status().ok()?.rssanon?.checked_mul(1_024))
}

/// The effective user of a process.
pub(crate) fn user_of(pid: u32) -> Option<u32> {
    Some(Process::new(pid.cast_signed()).ok()?.status().ok()?.euid)
}

/// The listening sockets and the locked files that some processes have for themselves.
pub(crate) fn open_files(pids: &[u32]) -> Vec<OpenFile> {
    let (mut files, mut inodes) = (Vec::new(), HashSet::new());
    for pid in pids {
        for file in Process::new(pid.cast_signed()).and_then(|process| process.fd()).into_iter().flatten().flatten() {
            if let FDTarget::Socket(inode) = file.target {
                inodes.insert(inode);
            } else if let FDTarget::Path(path) = file.target
                && let Ok(info) = fs::read_to_string(format!("/proc/{pid}/fdinfo/{}", file.fd))
                && info.lines().any(is_exclusive_lock)
            {
                files.push(OpenFile::Locked(path));
            }
        }
    }
    let tcp = [net::tcp(), net::tcp6()].into_iter().flatten().flatten().filter(|it| it.state == TcpState::Listen);
    let udp = [net::udp(), net::udp6()].into_iter().flatten().flatten().filter(|it| it.state == UdpState::Close);
    let tcp = tcp.map(|it| (it.inode, it.local_address, Type::STREAM));
    let udp = udp.map(|it| (it.inode, it.local_address, Type::DGRAM));
    for (_, address, kind) in tcp.chain(udp).filter(|(inode, ..)| inodes.contains(inode)) {
        if !is_shared(address, kind) {
            files.push(OpenFile::Socket(address, kind));
        } else if kind == Type::STREAM {
            files.push(OpenFile::SharedListener(address));
        }
    }
    files
}

/// Whether another socket can bind the address, as with `reusePort` or multicast DNS.
fn is_shared(address: std::net::SocketAddr, kind: Type) -> bool {
    let bound = Socket::new(Domain::for_address(address), kind, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        socket.bind(&address.into())
    });
    bound.is_ok()
}

/// A line ends with the locked range. With single bytes, SQLite and LMDB coordinate processes that share a file.
fn is_exclusive_lock(line: &str) -> bool {
    let mut range = line.split_whitespace().rev();
    let (last, first) = (range.next(), range.next());
    line.starts_with("lock:") && line.contains(" WRITE ") && (first != last || first == Some("0"))
}

/// The ports that the system assigns for port 0.
pub(crate) fn ephemeral_ports() -> Option<RangeInclusive<u16>> {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut bounds = text.split_whitespace().flat_map(str::parse);
    Some(bounds.next()?..=bounds.next()?)
}

/// Whether this process ignores SIGHUP, as under `nohup`.
pub(crate) fn ignores_hangup() -> Option<bool> {
    Some(Process::myself().ok()?.status().ok()?.sigign & 1 != 0)
}

/// Binds a socket that [`local_sockets`] lists. It has an abstract address, which needs no writable disk.
pub(crate) fn bind_local_socket(id: u64) -> io::Result<UnixListener> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(format!("{SOCKET_PREFIX}{id:x}"))?)
}

/// The sockets of all supervisors, as Tokio's `UnixStream::connect` takes them.
pub(crate) fn local_sockets() -> Vec<PathBuf> {
    let table = fs::read("/proc/net/unix").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let names = table.lines().filter_map(|line| line.rsplit(' ').next()?.strip_prefix('@'));
    // An accepted connection is listed with the name of its listener.
    let names: HashSet<&str> = names.filter(|name| name.starts_with(SOCKET_PREFIX)).collect();
    names.into_iter().map(|name| format!("\0{name}").into()).collect()
}
