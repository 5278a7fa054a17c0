//! The platform functions on Linux.

mod alarm;
mod cgroup;
mod descriptors;
mod processes;

use std::{
    ffi::{OsStr, OsString},
    fs,
    io::{self, BufRead as _},
    net::{SocketAddr, TcpListener},
    os::{
        fd::AsFd,
        unix::{ffi::OsStrExt, fs::MetadataExt},
    },
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use procfs::{
    FromRead as _,
    process::{Process, StatM},
};
use rustix::net::SendFlags;
use socket2::SockRef;

pub(crate) use self::alarm::Alarm;
pub(crate) use self::descriptors::{bind_abstract_socket, receive_descriptor};
pub(crate) use self::processes::{
    anonymous_bytes, arguments_of, bind_local_socket, ended_children, ephemeral_ports, group_members, ignores_hangup,
    local_sockets, open_files, parent_of, program_and_variable, program_of, user_of,
};
use super::{BACKLOG, ProcessStats, ResourceLimits, SharedMemory, bound_socket};

/// Whether [`udp_drops`] is available.
pub(crate) const COUNTS_UDP_DROPS: bool = true;

/// Returns `count` listeners on one address. The kernel spreads connections evenly over them (`SO_REUSEPORT`).
pub(crate) fn listen(mut address: SocketAddr, count: usize) -> io::Result<Vec<TcpListener>> {
    // Bind once without SO_REUSEPORT to detect another process on the port, which would otherwise share it silently.
    if address.port() != 0 {
        TcpListener::bind(address)?;
    }
    let mut listeners = Vec::with_capacity(count);
    for _ in 0..count {
        let socket = bound_socket(address, share_port)?;
        socket.listen(BACKLOG.into())?;
        let listener = TcpListener::from(socket);
        address = listener.local_addr()?;
        listeners.push(listener);
    }
    Ok(listeners)
}

/// Lets other sockets listen on the same port. The kernel spreads the connections over all of them.
pub(crate) fn share_port(socket: &impl AsFd) -> io::Result<()> {
    SockRef::from(socket).set_reuse_port(true)
}

/// A shell command that shows which process has bound a port.
pub(crate) fn port_owner_command(port: u16) -> String {
    format!("ss -lntup 'sport = :{port}'")
}

/// Writes to a socket. If the peer has closed it, the result is an error and no `SIGPIPE`.
#[inline(always)]
pub(crate) fn send(socket: &impl AsFd, bytes: &[u8]) -> rustix::io::Result<usize> {
    rustix::net::send(socket, bytes, SendFlags::NOSIGNAL)
}

/// Limits the unsent bytes that the kernel buffers for a TCP socket (`TCP_NOTSENT_LOWAT`).
pub(crate) fn set_unsent_limit(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Makes the kernel close a TCP connection whose peer accepts no data for `timeout` (`TCP_USER_TIMEOUT`).
pub(crate) fn set_user_timeout(socket: &impl AsFd, timeout: Duration) -> io::Result<()> {
    SockRef::from(socket).set_tcp_user_timeout(Some(timeout))
}

pub(crate) fn process_stats() -> ProcessStats {
    let Ok(process) = Process::myself() else { return ProcessStats::default() };
    let Ok(stat) = process.stat() else { return ProcessStats::default() };
    let ms = |ticks: u64| ticks.saturating_mul(1_000).checked_div(procfs::ticks_per_second());
    let boot_time_ms = procfs::boot_time_secs().ok().map(|seconds| seconds.saturating_mul(1_000));
    ProcessStats {
        cpu_ms: ms(stat.utime + stat.stime),
        start_time_ms: boot_time_ms.zip(ms(stat.starttime)).map(|(boot, since)| boot.saturating_add(since)),
        resident_bytes: Some(stat.rss.saturating_mul(procfs::page_size())),
        virtual_bytes: Some(stat.vsize),
        threads: u64::try_from(stat.num_threads).ok(),
        open_files: process.fd_count().ok().and_then(|count| u64::try_from(count).ok()),
    }
}

/// The resident set size of this process. It is much cheaper than [`process_stats`].
pub(crate) fn resident_bytes() -> Option<u64> {
    Some(StatM::from_file("/proc/self/statm").ok()?.resident.saturating_mul(procfs::page_size()))
}

/// Whether the files at `path` take memory, as on a tmpfs. False if `path` does not exist.
pub(crate) fn is_in_memory(path: &Path) -> bool {
    const TMPFS_MAGIC: i128 = 0x0102_1994;
    const RAMFS_MAGIC: i128 = 0x8584_58f6;
    rustix::fs::statfs(path).is_ok_and(|found| [TMPFS_MAGIC, RAMFS_MAGIC].contains(&found.f_type.into()))
}

/// The physical memory of the machine, in bytes.
pub(crate) fn total_memory() -> Option<u64> {
    Some(machine_memory()?.limit)
}

/// The unused swap space of the machine, in bytes.
pub(crate) fn free_swap() -> Option<u64> {
    Some(procfs::Meminfo::from_file("/proc/meminfo").ok()?.swap_free)
}

/// Reads only the first lines of `/proc/meminfo`, because an idle node does this several times a second.
fn machine_memory() -> Option<SharedMemory> {
    let mut lines = io::BufReader::new(fs::File::open("/proc/meminfo").ok()?).lines().map_while(Result::ok);
    let mut bytes = |name: &str| {
        let kibibytes: u64 = lines.find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())?;
        kibibytes.checked_mul(1_024)
    };
    Some(SharedMemory { limit: bytes("MemTotal:")?, available: bytes("MemAvailable:")? })
}

/// Reads how much memory is left for this process and its neighbours.
#[derive(Default)]
pub(crate) struct MemoryGauge {
    /// The folders and the limits of the cgroups that have one.
    groups: Vec<(PathBuf, u64)>,
}

impl MemoryGauge {
    /// Finds the cgroups again. The known ones stay if that fails, as it does when no file descriptor is free.
    pub(crate) fn locate(&mut self) {
        if let Some(groups) = cgroup::memory_groups(Path::new("/")) {
            self.groups = groups;
        }
    }

    /// The memory of the cgroup or of the machine, whichever has least available.
    pub(crate) fn read(&self) -> Option<SharedMemory> {
        let groups = self.groups.iter().filter_map(|(group, limit)| {
            Some(SharedMemory { limit: *limit, available: limit.saturating_sub(cgroup::used_bytes(group)?) })
        });
        groups.chain(machine_memory()).min_by_key(|memory| memory.available)
    }
}

/// The limits of this process's cgroups.
pub(crate) fn resource_limits() -> ResourceLimits {
    cgroup::limits(Path::new("/"))
}

/// The number of threads that can run at once: the CPUs that this process may use, or the whole cores of its quota.
pub(crate) fn cores() -> usize {
    let allowed = rustix::thread::sched_getaffinity(None).map(|cpus| cpus.count() as usize);
    let allowed = allowed.unwrap_or_else(|_| thread::available_parallelism().map_or(1, usize::from));
    let quota = resource_limits().millicores.and_then(|quota| usize::try_from(quota / 1_000).ok());
    allowed.min(quota.unwrap_or(usize::MAX)).max(1)
}

/// The value of a numeric sysctl, such as `net.core.somaxconn`.
pub(crate) fn kernel_setting(name: &str) -> Option<u64> {
    fs::read_to_string(Path::new("/proc/sys").join(name.replace('.', "/"))).ok()?.trim().parse().ok()
}

/// Identifies the running kernel, and so the machine, in all of its containers.
pub(crate) fn boot_id() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}

/// The command line of process 1 if it runs this executable, which is the case in a container of the node's image.
pub(crate) fn container_arguments() -> Option<Vec<OsString>> {
    arguments_of_same_program(Path::new("/proc/1"))
}

fn arguments_of_same_program(process: &Path) -> Option<Vec<OsString>> {
    let file = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    if file(&process.join("exe"))? != file(Path::new("/proc/self/exe"))? {
        return None;
    }
    let line = fs::read(process.join("cmdline")).ok()?;
    let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    Some(words.map(|word| OsStr::from_bytes(word).to_owned()).collect())
}

/// The number of datagrams to this port that the kernel dropped, in this network namespace.
pub(crate) fn udp_drops(port: u16) -> Option<u64> {
    let tables = ["/proc/thread-self/net/udp", "/proc/thread-self/net/udp6"];
    let tables = tables.iter().filter_map(|table| fs::read_to_string(table).ok());
    tables.map(|table| drops(&table, port)).reduce(u64::saturating_add)
}

/// Sums the drops for `port` in a `/proc/net/udp` table. The second field is the local address in hexadecimal, and the
/// last is the drop count.
fn drops(table: &str, port: u16) -> u64 {
    let sockets = table.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (_, at) = words.nth(1)?.rsplit_once(':')?;
        let dropped = words.next_back()?.parse::<u64>().ok()?;
        (u16::from_str_radix(at, 16) == Ok(port)).then_some(dropped)
    });
    sockets.sum()
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn only_drops_for_the_given_port_are_counted() {
        let table = "   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops\n\
            \x20 84: 0100007F:0BBA 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 183231 2 0000 7\n\
            \x20 85: 00000000:0BBA 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 183232 2 0000 2\n\
            \x20 86: 0100007F:0BBB 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 183233 2 0000 9\n";
        assert_eq!([3002, 3003, 3004].map(|port| drops(table, port)), [9, 9, 0]);
    }

    #[test]
    fn tcp_options_reach_the_kernel() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        set_unsent_limit(&client, 4_096).unwrap();
        set_user_timeout(&client, Duration::from_secs(60)).unwrap();
        assert_eq!(SockRef::from(&client).tcp_notsent_lowat().unwrap(), 4_096);
        assert_eq!(SockRef::from(&client).tcp_user_timeout().unwrap(), Some(Duration::from_secs(60)));
    }

    #[test]
    fn only_the_arguments_of_this_program_are_returned() {
        assert_eq!(arguments_of_same_program(Path::new("/proc/self")), Some(std::env::args_os().collect()));
        let other = tempfile::tempdir().unwrap();
        fs::write(other.path().join("exe"), "").unwrap();
        fs::write(other.path().join("cmdline"), "/sbin/init\0").unwrap();
        assert_eq!(arguments_of_same_program(other.path()), None);
    }
}
