//! The lifecycle of one pod: it is started, probed, restarted when it exits or hangs, and stopped as the kubelet does.
//!
//! Invariants: a pod keeps its address across restarts and gets a new one when it is recreated; the grace period covers
//! `preStop` and SIGTERM together; a needed SIGKILL and a non-zero exit after SIGTERM are faults.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::api::Port;
use crate::cgroups::Group;
use crate::container::{self, Container};
use crate::http::{self, Response};
use crate::journal::Journal;
use crate::network;
use crate::objects::Revision;
use crate::probe::Probes;
use crate::sandbox::{Spec, User};

/// The kubelet's delay before a container's second restart. It doubles with each further restart.
const BACK_OFF: Duration = Duration::from_secs(10);
const BACK_OFF_MAX: Duration = Duration::from_secs(300);
/// The back-off is reset after a container has run for this long.
const STEADY: Duration = Duration::from_secs(600);
/// The time that a process gets after SIGTERM even if `preStop` used the whole grace period.
const LEAST_GRACE: Duration = Duration::from_secs(2);
/// The timeout of a request to the admin port.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The name of the container port that serves metrics.
const ADMIN: &str = "admin";

/// A pod with one container.
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) ordinal: u32,
    pub(crate) revision: Rc<Revision>,
    pub(crate) address: Ipv4Addr,
    /// The user that the pod's process runs as.
    user: User,
    /// The control group that limits the pod's memory.
    pub(crate) group: Option<Group>,
    pub(crate) created: Instant,
    pub(crate) ready_since: Cell<Option<Instant>>,
    pub(crate) restarts: Cell<u32>,
    /// Cancelled when the pod is deleted.
    pub(crate) terminating: CancellationToken,
    /// Whether the pod has terminated and only its volumes remain.
    pub(crate) terminated: Cell<bool>,
    /// The id of the running container, for [`container::signal`].
    process: Cell<Option<u32>>,
    /// Whether a trial or command killed the process on purpose, so that its exit is not a fault.
    exit_expected: Cell<bool>,
}

/// The reason why a container stops running.
enum Halt {
    Exited(ExitStatus),
    Unhealthy(String),
    Deleted,
}

impl Pod {
    /// Creates a pod. [`Pod::supervise`] runs it.
    pub(crate) fn new(
        name: String,
        ordinal: u32,
        revision: Rc<Revision>,
        address: Ipv4Addr,
        user: User,
        group: Option<Group>,
    ) -> Pod {
        Pod {
            name,
            ordinal,
            revision,
            address,
            user,
            group,
            created: Instant::now(),
            ready_since: Cell::default(),
            restarts: Cell::default(),
            terminating: CancellationToken::new(),
            terminated: Cell::default(),
            process: Cell::default(),
            exit_expected: Cell::default(),
        }
    }

    /// Sends SIGKILL to the pod's process to simulate a crash.
    pub(crate) fn kill(&self) {
        self.expect_exit();
        if let Some(process) = self.process.get() {
            container::signal(process, Signal::KILL);
        }
    }

    /// Marks the next exit of the process as intended, so that it is not a fault.
    pub(crate) fn expect_exit(&self) {
        self.exit_expected.set(true);
    }

    /// The `/proc` directory of the pod's process.
    pub(crate) fn folder(&self) -> Result<PathBuf> {
        self.process.get().and_then(container::folder).with_context(|| format!("{} does not run", self.name))
    }

    /// Sends a GET to the pod's admin port; `None` if there is no response.
    pub(crate) async fn get(&self, path: &str) -> Option<Response> {
        let port = self.revision.port(&Port::Name(ADMIN.to_owned()))?;
        timeout(REQUEST_TIMEOUT, http::get(SocketAddr::from((self.address, port)), path)).await.ok()?.ok()
    }

    /// Runs a program inside the pod's container, as `kubectl exec` does.
    pub(crate) async fn exec(&self, words: &[String]) -> Result<Output> {
        let process = self.process.get().with_context(|| format!("{} does not run", self.name))?;
        container::exec(process, &self.user, words).await
    }

    /// Runs the pod until it is deleted and its process has exited. `folder` receives its specification and log.
    pub(crate) async fn supervise(&self, spec: Spec, folder: PathBuf, journal: &Journal) {
        if let Err(error) = self.run(&spec, &folder, journal).await {
            journal.fault(&self.name, &format!("{error:#}"));
            self.terminating.cancelled().await;
        }
        if let Err(error) = network::remove(&self.name) {
            journal.fault(&self.name, &format!("{error:#}"));
        }
        self.group.iter().for_each(Group::remove);
        self.terminated.set(true);
    }

    async fn run(&self, spec: &Spec, folder: &Path, journal: &Journal) -> Result<()> {
        network::add(&self.name, self.address)?;
        let mut pause = BACK_OFF;
        loop {
            let begun = Instant::now();
            let mut container = Container::start(spec, &self.name, folder)?;
            self.process.set(container.pid());
            let halt = self.watch(&mut container, journal).await?;
            self.ready_since.set(None);
            match halt {
                Halt::Deleted => return self.stop(&mut container, journal).await,
                Halt::Unhealthy(why) => {
                    journal.fault(&self.name, &format!("{why}; restarting the container"));
                    self.stop(&mut container, journal).await?;
                }
                Halt::Exited(status) if self.exit_expected.take() => {
                    journal.event(&self.name, &format!("killed on purpose: {status}"));
                }
                Halt::Exited(status) => {
                    journal.fault(&self.name, &format!("exited unexpectedly: {status}; {}", tail(folder)));
                }
            }
            self.process.set(None);
            let restarts = self.restarts.get() + 1;
            self.restarts.set(restarts);
            if begun.elapsed() >= STEADY {
                pause = BACK_OFF;
            } else if restarts > 1 {
                journal.event(&self.name, &format!("restarting in {} s", pause.as_secs()));
                tokio::select! {
                    () = sleep(pause) => {}
                    () = self.terminating.cancelled() => return Ok(()),
                }
                pause = (pause * 2).min(BACK_OFF_MAX);
            }
        }
    }

    async fn watch(&self, container: &mut Container, journal: &Journal) -> Result<Halt> {
        let probes = Probes { revision: &self.revision, address: self.address };
        let ready = |ready: bool| {
            self.ready_since.set(ready.then(Instant::now));
            let after = self.created.elapsed().as_secs_f64();
            let what = if ready { format!("ready {after:.1} s after its creation") } else { "not ready".to_owned() };
            journal.event(&self.name, &what);
        };
        tokio::select! {
            biased;
            () = self.terminating.cancelled() => Ok(Halt::Deleted),
            status = container.wait() => Ok(Halt::Exited(status?)),
            why = probes.watch(ready) => Ok(Halt::Unhealthy(why)),
        }
    }

    /// Stops the container: runs `preStop`, sends SIGTERM, and sends SIGKILL if the grace period expires.
    async fn stop(&self, container: &mut Container, journal: &Journal) -> Result<()> {
        let (begun, pod) = (Instant::now(), &self.revision.pod);
        let deadline = begun + Duration::from_secs(pod.termination_grace_period_seconds);
        if let Some(pre_stop) = &self.revision.container().lifecycle.pre_stop {
            let until = deadline.min(begun + Duration::from_secs(pre_stop.sleep.seconds));
            if let Ok(status) = timeout_at(until, container.wait()).await {
                journal.fault(&self.name, &format!("exited before SIGTERM: {}", status?));
                return Ok(());
            }
        }
        let term = Instant::now();
        container.pid().into_iter().for_each(|process| container::signal(process, Signal::TERM));
        match timeout_at(deadline.max(term + LEAST_GRACE), container.wait()).await {
            Ok(status) => {
                let status = status?;
                let took = format!("{:.1} s after SIGTERM: {status}", term.elapsed().as_secs_f64());
                if status.success() {
                    journal.event(&self.name, &format!("exited {took}"));
                } else {
                    journal.fault(&self.name, &format!("exited with an error {took}"));
                }
            }
            Err(_) => {
                container.pid().into_iter().for_each(|process| container::signal(process, Signal::KILL));
                container.wait().await?;
                let grace = pod.termination_grace_period_seconds;
                journal.fault(&self.name, &format!("SIGKILL was needed after the grace period of {grace} s"));
            }
        }
        Ok(())
    }
}

/// The last lines of the container's log.
fn tail(folder: &Path) -> String {
    let log = std::fs::read_to_string(folder.join("log")).unwrap_or_default();
    let lines: Vec<&str> = log.lines().rev().take(3).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join(" | ")
}
