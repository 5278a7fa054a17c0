//! A pod's process, started by `nsenter` and `unshare` as PID 1 of its own Linux namespaces.
//!
//! Invariant: the process cannot outlive localset, because it runs inside localset's PID namespace.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use crate::sandbox::{Spec, User};

/// A running container.
pub(crate) struct Container {
    /// The `unshare` process, which exits when the pod's process does.
    unshare: Child,
}

impl Container {
    /// Starts the container in the network namespace `space`. `folder` receives its specification and its log.
    pub(crate) fn start(spec: &Spec, space: &str, folder: &Path) -> Result<Container> {
        spec.prepare().context("cannot create the mount points")?;
        fs::create_dir_all(folder)?;
        let file = folder.join("spec.json");
        fs::write(&file, serde_json::to_vec(spec)?)?;
        let log = File::options().create(true).append(true).open(folder.join("log"))?;
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{space}")).arg("--");
        command.args(["unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child=SIGKILL", "--"]);
        command.arg(std::env::current_exe()?).arg("sandbox").arg(file);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        Ok(Container { unshare: command.spawn().context("cannot start `nsenter`")? })
    }

    /// Waits until the container exits.
    pub(crate) async fn wait(&mut self) -> Result<ExitStatus> {
        Ok(self.unshare.wait().await?)
    }

    /// The process id of `unshare`, which identifies the container to [`signal`].
    pub(crate) fn pid(&self) -> Option<u32> {
        self.unshare.id()
    }
}

/// The id of the pod's process, which is the only child of the `unshare` process with id `number`.
fn inner(number: u32) -> Option<Pid> {
    let children = fs::read_to_string(format!("/proc/{number}/task/{number}/children")).ok()?;
    Pid::from_raw(children.split_whitespace().next()?.parse().ok()?)
}

/// The `/proc` directory of the pod's process.
pub(crate) fn folder(number: u32) -> Option<PathBuf> {
    Some(Path::new("/proc").join(inner(number)?.as_raw_nonzero().to_string()))
}

/// Sends a signal to the pod's process, unless it has exited.
pub(crate) fn signal(number: u32, signal: Signal) {
    if let Some(pid) = inner(number) {
        // This fails only if the process has just exited.
        let _ = kill_process(pid, signal);
    }
}

/// Runs a program from the image in the pod's namespaces, as `user`.
pub(crate) async fn exec(number: u32, user: &User, words: &[String]) -> Result<Output> {
    let pid = inner(number).context("no process runs in the pod")?.as_raw_nonzero();
    let mut command = Command::new("nsenter");
    command.arg(format!("--target={pid}")).args(["--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd"]);
    command.arg(format!("--setuid={}", user.uid)).arg(format!("--setgid={}", user.gid)).arg("--").args(words);
    Ok(command.env_clear().stdin(Stdio::null()).kill_on_drop(true).output().await?)
}
