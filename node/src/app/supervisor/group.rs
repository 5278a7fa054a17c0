//! The process group of one run of the application's command.
//!
//! Its leader is a guard: a shell that waits for the end of a pipe from this process, and then kills the group. That
//! also works after a SIGKILL, and keeps the group's id from being reused.

use std::{
    collections::BTreeSet,
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, WaitOptions, getpgid, kill_process, kill_process_group, waitpid};
use tokio::{
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
    task::spawn_blocking,
    time::sleep,
};

use crate::{logging::log_limit::warn_limited, platform};

const GUARD: &str = "trap '' HUP INT TERM; read line; kill -KILL 0";
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The processes whose exit status a group still needs.
static COMMANDS: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

fn commands() -> MutexGuard<'static, BTreeSet<u32>> {
    COMMANDS.lock()
}

/// Signals the first process of each running command.
pub(super) fn signal_commands(signal: Signal) {
    let pids = commands().clone();
    for pid in pids.into_iter().filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
        // A failure means that it has just ended.
        let _ = kill_process(pid, signal);
    }
}

/// As process 1 of a container, waits for the orphans that it inherits. They would otherwise fill the process table.
pub(super) async fn reap_orphans() -> io::Result<!> {
    if std::process::id() != 1 {
        return std::future::pending().await;
    }
    let mut ended = signal(SignalKind::child())?;
    loop {
        let orphans = platform::ended_children().into_iter().filter(|pid| !commands().contains(pid));
        for pid in orphans.filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
            // A failure means that it is gone.
            let _ = waitpid(Some(pid), WaitOptions::NOHANG);
        }
        ended.recv().await;
    }
}

/// The processes of a group, for reading their state.
#[derive(Clone, Copy)]
pub(super) struct Processes(Pid);

impl Processes {
    /// The pid of the group's leader: the guard process, or the command if there is no guard.
    pub(super) fn leader(self) -> u32 {
        self.0.as_raw_pid().cast_unsigned()
    }

    /// Calls `read` with their ids, on a thread that may block.
    pub(super) async fn inspect<T: Default + Send + 'static>(
        self,
        read: impl FnOnce(&[u32]) -> T + Send + 'static,
    ) -> T {
        spawn_blocking(move || read(&platform::group_members(self.0.as_raw_pid()))).await.unwrap_or_default()
    }

    /// Their memory in bytes, without cached files.
    pub(super) async fn memory(self) -> u64 {
        self.inspect(|pids| pids.iter().filter_map(|pid| platform::anonymous_bytes(*pid)).sum()).await
    }

    /// Kills them. Their group must still exist, because its id can be reused afterwards.
    pub(super) fn kill(self) {
        // A failure means that none is left.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// Dropping a group kills all its processes.
pub(super) struct Group {
    id: Pid,
    pid: u32,
    child: Child,
    _guard: Option<Child>,
}

impl Group {
    pub(super) fn spawn(mut command: Command) -> io::Result<Group> {
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", GUARD]).env_clear().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let guard = guard.process_group(0).spawn().inspect_err(|error| {
            // The end of process 1 ends all others.
            if std::process::id() != 1 {
                warn_limited!(%error, "cannot start /bin/sh, so the application can outlive a killed starling");
            }
        });
        let leader = guard.as_ref().ok().and_then(pid_of);
        let child = command.process_group(Pid::as_raw(leader)).spawn()?;
        let id = leader.or_else(|| pid_of(&child)).ok_or_else(|| io::Error::other("the process has no id"))?;
        let pid = child.id().unwrap_or_default();
        commands().insert(pid);
        Ok(Group { id, pid, child, _guard: guard.ok() })
    }

    /// The id of the command's own process.
    pub(super) fn pid(&self) -> u32 {
        self.pid
    }

    pub(super) fn processes(&self) -> Processes {
        Processes(self.id)
    }

    /// Completes when the command's own process has exited. Cancel safe.
    pub(super) async fn exited(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Completes when no process but the leader is left, or at once on a platform that cannot list them.
    pub(super) async fn emptied(&self) {
        let leader = self.processes().leader();
        while self.processes().inspect(move |pids| pids.iter().any(|pid| *pid != leader)).await {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Signals every process. A failure means that none is left.
    pub(super) fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.id, signal);
    }

    /// Signals one process, if it belongs to the group. Returns whether it did.
    pub(super) fn signal_member(&self, pid: u32, signal: Signal) -> bool {
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
        pid.is_some_and(|pid| getpgid(Some(pid)) == Ok(self.id) && kill_process(pid, signal).is_ok())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        commands().remove(&self.pid);
    }
}

fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(i32::try_from(child.id()?).ok()?)
}
