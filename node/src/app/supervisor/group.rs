//! The process group of one run of the application's command.
//!
//! Its leader is a guard: a shell that waits for the end of a pipe from this process, and then kills the group. That
//! also works after a SIGKILL, and keeps the group's id from being reused.

use std::{
    io,
    process::{ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, getpgid, kill_process, kill_process_group};
use tokio::process::{Child, Command};

use crate::logging::log_limit::warn_limited;

const GUARD: &str = "trap '' HUP INT TERM; read line; kill -KILL 0";

/// Dropping a group kills all its processes.
pub(super) struct Group {
    id: Pid,
    child: Child,
    _guard: Option<Child>,
}

impl Group {
    pub(super) fn spawn(mut command: Command) -> io::Result<Group> {
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", GUARD]).env_clear().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let guard = guard.process_group(0).spawn().inspect_err(|error| {
            warn_limited!(%error, "cannot start /bin/sh, so the application can outlive a killed starling");
        });
        let leader = guard.as_ref().ok().and_then(pid_of);
        let child = command.process_group(Pid::as_raw(leader)).spawn()?;
        let id = leader.or_else(|| pid_of(&child)).ok_or_else(|| io::Error::other("the process has no id"))?;
        Ok(Group { id, child, _guard: guard.ok() })
    }

    /// The id of the command's own process, while that runs.
    pub(super) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Completes when the command's own process has exited. Cancel safe.
    pub(super) async fn exited(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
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
    }
}

fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(i32::try_from(child.id()?).ok()?)
}
