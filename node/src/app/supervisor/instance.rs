//! One run of the application's command: its start, whether it serves, and its graceful stop.
//!
//! Invariant: an instance gets a signal only after its workers have closed and its HTTP responses have ended, or after
//! the time for that. A handler that exits at once therefore cuts nothing short.

use std::{io, process::ExitStatus, sync::Arc, time::Duration};

use anyhow::Context as _;
use rustix::process::Signal;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{
    adoption::adopt,
    control::{Control, Members},
    environment::Environment,
    group::Group,
    output::Output,
    signals::Signals,
};
use crate::{
    config::Launch,
    state::{NodeState, shutdown::Urgency},
    worker::link::Link,
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the workers may take to close, and their HTTP responses to end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the processes may take to exit after their signal.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long killed processes may take to end. One that has left the group can keep the output open for ever.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a new process does not serve.
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) output: String,
}

impl Failure {
    pub(super) fn stopping() -> Failure {
        Failure { reason: "the node is shutting down".to_owned(), output: String::new() }
    }
}

/// What all instances share.
pub(super) struct Launcher<'a> {
    node: &'a NodeState,
    environment: Environment,
    control: &'a Control,
    signals: &'a Signals,
}

impl<'a> Launcher<'a> {
    pub(super) fn new(
        node: &'a NodeState,
        launch: Launch,
        control: &'a Control,
        signals: &'a Signals,
    ) -> io::Result<Launcher<'a>> {
        Ok(Launcher { node, environment: Environment::new(launch)?, control, signals })
    }

    /// Shuts the node down, and with it the other processes.
    pub(super) fn give_up(&self) {
        self.node.shutdown.request(Urgency::Paced, "the application did not start");
    }

    /// Where clients reach the application.
    pub(super) fn url(&self) -> String {
        let server = &self.node.settings().config.server;
        format!("http{}://{}", if server.tls.cert.is_some() { "s" } else { "" }, server.listen)
    }

    pub(super) fn start(&self) -> anyhow::Result<Instance<'a>> {
        let ((control, members), (output, stdout, stderr)) = (self.control.register()?, Output::open()?);
        let mut command = self.environment.command(&self.node.settings().config, &control)?;
        command.envs(super::claims::variables(self.node)).stdout(stdout).stderr(stderr);
        let group =
            Group::spawn(command).with_context(|| format!("cannot run {}", self.environment.program().display()))?;
        let (pid, workers) = (group.pid().unwrap_or_default(), Workers { node: self.node, members });
        Ok(Instance { pid, group, output, workers, signals: self.signals })
    }
}

/// The workers of an instance, as the node sees them.
#[derive(Clone)]
pub(super) struct Workers<'a> {
    node: &'a NodeState,
    members: Arc<Members>,
}

impl Workers<'_> {
    /// Completes when a worker takes clients and HTTP requests.
    pub(super) async fn until_serving(&self) {
        while self.obstacle().await.is_some() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// What keeps the instance from serving.
    pub(super) async fn obstacle(&self) -> Option<String> {
        if self.members.all().is_empty() {
            let text = "it has no Socket.IO server that listens (a Python or a bundled application must call the worker package)";
            return Some(text.to_owned());
        }
        let mut obstacle = "its worker has not linked to the node".to_owned();
        for link in self.links() {
            obstacle = self.obstacle_of(&link).await?;
        }
        Some(obstacle)
    }

    async fn obstacle_of(&self, link: &Link) -> Option<String> {
        if link.is_starting() || !link.is_open() {
            return Some("its worker is not ready; does its HTTP server listen, on the port in PORT?".to_owned());
        }
        if !link.is_serving() {
            return Some("its Socket.IO server has no middleware or handlers".to_owned());
        }
        let address = link.http_address().filter(|_| self.node.settings().config.workers.serve_http)?;
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        (!matches!(connected, Ok(Ok(_)))).then(|| format!("nothing listens on {address}: use the port in PORT"))
    }

    /// Makes the node use this instance's options again, after those of a failed successor.
    pub(super) fn restore_options(&self) {
        if let Some((_, member)) = self.members.all().pop_first() {
            adopt(self.node, &member.options);
        }
    }

    fn links(&self) -> Vec<Arc<Link>> {
        let (members, mut links) = (self.members.all(), self.node.workers.links());
        links.retain(|link| members.contains_key(&link.hello().id));
        links
    }

    async fn drain(&self, window: Duration) {
        let links = self.links();
        // An application that runs as one process may keep shared state in memory, so its clients move together.
        let all = self.node.workers.links().iter().filter(|link| link.is_open() && link.is_serving()).count();
        let is_single = all <= links.len() + 1 && !links.iter().any(|link| link.hello().resume);
        self.members.drain(if is_single { Duration::ZERO } else { window });
        self.members.until_all(|member| member.drained).await;
        while links.iter().any(|link| link.page_requests().get() > 0) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Dropping an instance kills its processes.
pub(super) struct Instance<'a> {
    pid: u32,
    group: Group,
    output: Output,
    workers: Workers<'a>,
    signals: &'a Signals,
}

impl<'a> Instance<'a> {
    pub(super) fn pid(&self) -> u32 {
        self.pid
    }

    pub(super) fn workers(&self) -> Workers<'a> {
        self.workers.clone()
    }

    pub(super) fn output(&self) -> String {
        self.output.tail()
    }

    /// Completes with a description when the command has exited. Cancel safe.
    pub(super) async fn exited(&mut self) -> String {
        self.group.exited().await.as_ref().map_or_else(ToString::to_string, ExitStatus::to_string)
    }

    /// Moves the clients away within `window`, and ends the processes. Returns their last output.
    pub(super) async fn stop(mut self, window: Duration) -> String {
        if timeout(DRAIN_TIMEOUT, self.workers.drain(window)).await.is_err() {
            tracing::warn!(pid = self.pid, "no longer waiting for the application's clients and HTTP responses");
        }
        if timeout(EXIT_TIMEOUT, self.terminate()).await.is_err() {
            tracing::warn!(pid = self.pid, "the application did not exit after its signal; killing it");
        }
        self.kill().await
    }

    /// A launcher such as npm passes a signal on, so its child would get two if the whole group got the first one.
    async fn terminate(&mut self) {
        let (signal, members) = (self.signals.for_application(), &self.workers.members);
        let mut pids: Vec<u32> = members.all().values().filter_map(|member| member.pid).collect();
        pids.retain(|pid| self.group.signal_member(*pid, signal));
        members.until_all(|member| member.pid.is_none_or(|pid| !pids.contains(&pid))).await;
        self.group.signal(signal);
        let _ = self.group.exited().await;
        self.output.ended().await;
    }

    /// Kills the processes that are left. Returns the last output.
    pub(super) async fn kill(mut self) -> String {
        self.group.signal(Signal::KILL);
        let _ = timeout(KILL_TIMEOUT, async { tokio::join!(self.group.exited(), self.output.ended()) }).await;
        self.output.tail()
    }
}
