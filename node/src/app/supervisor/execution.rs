//! One run of the application's command: its start and its graceful stop.
//!
//! Invariants:
//! - An execution gets its signal only after its handlers and its HTTP responses have ended, or after the time for that.
//! - A plain process, and one that handles the signal itself, then still has its clients, as on a stock server. The
//!   clients of any other have left.

use std::{future::pending, io, time::Duration};

use anyhow::Context as _;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Fuse, join4},
};
use rustix::process::Signal;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use super::{
    claims,
    control::Control,
    ending::Ending,
    env_files::{self, EnvFiles},
    environment::Environment,
    exclusive::Holdings,
    group::{Group, Processes},
    input::Input,
    members::Drain,
    output::Output,
    own_processes,
    ports::Ports,
    signals::Signals,
    stock, unloaded,
    workers::Workers,
};
use crate::{config::NodeConfig, net::reserved_port::ReservedPort, shard::context::Context, state::shutdown::Urgency};

/// How long the workers may take to close. In a reload, HTTP responses have as long.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long HTTP responses delay the signal while no other process serves.
const RESPONSES_BEFORE_SIGNAL: Duration = Duration::from_secs(2);
/// In a deploy, how long a process's HTTP responses may continue after its stop signal. Without a limit, a server that
/// waits for an endless response would never exit.
const RESPONSES_AFTER_SIGNAL: Duration = Duration::from_secs(4);
/// How long a hung process delays a reload.
const HUNG_TIMEOUT: Duration = Duration::from_secs(2);
/// The end of a process's time after its signal, in which its remaining clients are drained and the node can stop.
const LAST_DRAIN: Duration = Duration::from_secs(15);
/// How long the application's processes may take to exit after their stop signal, in a deploy and in a shutdown. The
/// shutdown's limit is long, because a service manager applies its own.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(60);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the supervisor waits for processes that outlive the application's main command: to exit on SIGINT before
/// they get SIGTERM, and to close the output pipes.
const LEFTOVERS_TIMEOUT: Duration = Duration::from_secs(15);
/// How long killed processes may take to end. One that has left the group can keep the output open for ever.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// Why an execution stops.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// Its successor serves.
    Reload,
    /// Its successor starts afterwards.
    Restart,
    Shutdown,
    /// It has failed to replace its predecessor, which serves.
    Discard,
}

impl Occasion {
    /// The time over which the clients move to other processes.
    pub(super) fn window(self) -> Duration {
        Duration::from_secs(match self {
            Occasion::Reload => 5,
            Occasion::Restart | Occasion::Shutdown => 1,
            Occasion::Discard => 0,
        })
    }

    /// How long HTTP responses continue after the signal, and how much longer the processes have to exit.
    fn limits(self, config: &NodeConfig) -> (Duration, Duration) {
        let (responses, exit) = match self {
            Occasion::Shutdown => (SHUTDOWN_TIMEOUT, SHUTDOWN_TIMEOUT),
            Occasion::Reload | Occasion::Restart | Occasion::Discard => (RESPONSES_AFTER_SIGNAL, DEPLOY_TIMEOUT),
        };
        (responses.max(config.drain.grace), exit - responses)
    }

    /// How long a process may keep its clients after its signal.
    fn clients_limit(self, config: &NodeConfig) -> Duration {
        let limit = match self {
            Occasion::Shutdown if config.drain.grace.is_zero() => SHUTDOWN_TIMEOUT,
            Occasion::Shutdown => config.drain.grace.saturating_sub(config.drain.delay),
            Occasion::Reload | Occasion::Restart | Occasion::Discard => DEPLOY_TIMEOUT,
        };
        limit.saturating_sub(LAST_DRAIN)
    }

    fn responses(self) -> Duration {
        if self == Occasion::Reload { DRAIN_TIMEOUT } else { RESPONSES_BEFORE_SIGNAL }
    }
}

/// What all executions share.
pub(super) struct Launcher<'a> {
    node: &'a Context,
    environment: &'a Environment,
    control: &'a Control,
    signals: &'a Signals,
    input: Input,
    env_files: EnvFiles,
}

impl<'a> Launcher<'a> {
    pub(super) fn new(
        node: &'a Context,
        environment: &'a Environment,
        control: &'a Control,
        signals: &'a Signals,
    ) -> io::Result<Launcher<'a>> {
        let input = if environment.check_run().is_some() { Input::None } else { Input::open(environment.processes())? };
        Ok(Launcher { node, environment, control, signals, input, env_files: EnvFiles::default() })
    }

    pub(super) fn node(&self) -> &'a Context {
        self.node
    }

    pub(super) fn environment(&self) -> &'a Environment {
        self.environment
    }

    pub(super) fn ports(&self) -> Ports<'a> {
        self.control.ports()
    }

    /// Starts the process of the runner with this number. Its predecessor has requested `port`.
    pub(super) fn start(&self, runner: u16, port: Option<u16>) -> anyhow::Result<Execution<'a>> {
        let file = self.environment.check_run().map(|check| &check.output);
        let ((control, members), (output, stdout, stderr)) = (self.control.register()?, Output::open(file)?);
        let (mut command, _private_port) = self.environment.command(&self.node.settings().config, &control, runner)?;
        command.envs(claims::variables(self.node, port)).envs(self.control.expected_listener());
        self.env_files.warn_if_unread(self.node, self.environment);
        env_files::check_path(self.environment, &[self.environment.command_line()]).map_err(anyhow::Error::msg)?;
        command.stdin(self.input.connect()?).stdout(stdout).stderr(stderr);
        let group =
            Group::spawn(command).with_context(|| format!("cannot run {}", self.environment.program().display()))?;
        let (pid, processes) = (group.pid(), group.processes());
        members.set_processes(processes);
        let Launcher { node, environment, control, signals, .. } = *self;
        let workers = Workers::new(node, members);
        let watched = workers.clone();
        let detection = join4(
            stock::detect(node, environment, processes, workers.clone()),
            unloaded::watch(node, environment, (pid, processes), workers.clone()),
            env_files::watch(environment, processes, workers.clone()),
            async move { own_processes::watch(node, watched.members()).await },
        );
        let detection = Mutex::new(detection.map(drop).boxed().fuse());
        Ok(Execution {
            node,
            pid,
            started: Instant::now(),
            group,
            _private_port,
            output,
            workers,
            detection,
            control,
            signals,
        })
    }
}

/// Dropping an execution kills its processes.
pub(super) struct Execution<'a> {
    node: &'a Context,
    pid: u32,
    started: Instant,
    group: Group,
    /// The port to which the node forwards HTTP requests. It stays reserved while the command runs, because an
    /// auto-reloading server closes the port and listens on it again.
    _private_port: Option<ReservedPort>,
    output: Output,
    workers: Workers<'a>,
    /// Runs while the execution is watched for its exit. The mutex only makes the execution `Sync`.
    detection: Mutex<Fuse<BoxFuture<'a, ()>>>,
    control: &'a Control,
    signals: &'a Signals,
}

impl<'a> Execution<'a> {
    pub(super) fn pid(&self) -> u32 {
        self.pid
    }

    pub(super) fn started(&self) -> Instant {
        self.started
    }

    pub(super) fn workers(&self) -> Workers<'a> {
        self.workers.clone()
    }

    pub(super) fn processes(&self) -> Processes {
        self.group.processes()
    }

    pub(super) fn output(&self) -> &Output {
        &self.output
    }

    pub(super) async fn holdings(&self) -> Holdings {
        Holdings::of(self.processes(), &self.workers).await
    }

    /// Completes when the command has exited, or has been refused. Cancel safe.
    pub(super) async fn exited(&mut self) -> Ending {
        loop {
            tokio::select! {
                biased;
                reason = self.workers.members().site().refused() => return Ending::Refused(reason),
                status = self.group.exited() => return Ending::Exited(status),
                () = self.detection.get_mut() => {}
            }
        }
    }

    /// Ends the processes gracefully.
    pub(super) async fn stop(self, occasion: Occasion) -> Stopped {
        let is_settled = self.settle(occasion).await;
        self.finish(occasion, is_settled).await
    }

    /// Stops an execution that has failed to replace its predecessor, whose options then apply again.
    pub(super) async fn discard(self) -> String {
        let control = self.control;
        self.workers.pause(true);
        control.restore_options();
        let output = self.stop(Occasion::Discard).await.output;
        // It may have announced its own while it stopped.
        control.restore_options();
        output
    }

    /// The first part of a stop, after which the execution can still go on. Returns whether the signal is due.
    pub(super) async fn settle(&self, occasion: Occasion) -> bool {
        let stops_itself = self.workers.stops_itself(self.signals.for_application());
        if !stops_itself && !self.workers.is_plain() {
            return false;
        }
        // In a shutdown no other process could serve a request.
        self.workers.pause(occasion != Occasion::Shutdown);
        let needs_handler = !stops_itself && matches!(occasion, Occasion::Reload | Occasion::Discard);
        timeout(DRAIN_TIMEOUT, self.workers.settle(occasion.responses(), needs_handler)).await.unwrap_or(true)
    }

    /// The rest of a stop, given the result of [`Execution::settle`].
    pub(super) async fn finish(mut self, occasion: Occasion, is_settled: bool) -> Stopped {
        let (workers, pid) = (self.workers(), self.pid);
        let (for_responses, for_exit) = occasion.limits(&self.node.settings().config);
        let links = workers.links();
        if !is_settled {
            self.drain(occasion).await;
        }
        let has_replied = || workers.members().all().values().any(|member| member.drained);
        // In any other stop, a process that is merely busy must still get to save its state.
        let was_hung = occasion == Occasion::Reload && !is_settled && workers.is_hung();
        let hung = async {
            sleep(HUNG_TIMEOUT).await;
            if !(was_hung && workers.is_hung()) || has_replied() {
                pending::<()>().await;
            }
        };
        let clients_limit = occasion.clients_limit(&self.node.settings().config);
        let last_clients = async {
            sleep(clients_limit).await;
            if is_settled && workers.has_clients() {
                tracing::warn!(pid, "the application still has clients long after its signal; closing them");
                workers.members().drain(Drain { window: Duration::ZERO, responses: Duration::ZERO });
            }
            pending::<!>().await
        };
        let overdue = async {
            sleep(for_responses).await;
            links.iter().for_each(|link| link.pages_cut().cancel());
            sleep(for_exit).await;
        };
        tokio::select! {
            biased;
            () = self.terminate() => {}
            never = last_clients => match never {},
            () = hung => tracing::warn!(pid, "the application does not respond; killing it"),
            () = overdue => tracing::warn!(pid, "the application did not exit after its signal; killing it"),
        }
        self.kill().await
    }

    async fn drain(&self, occasion: Occasion) {
        let shutdown = async {
            self.node.shutdown.reaches(Urgency::Paced).await;
            sleep(RESPONSES_BEFORE_SIGNAL).await;
        };
        tokio::select! {
            () = self.workers.drain(occasion.window(), occasion.responses()) => return,
            () = sleep(DRAIN_TIMEOUT) => {}
            () = shutdown, if occasion == Occasion::Reload => {}
        }
        tracing::warn!(pid = self.pid, "no longer waiting for the application's clients and HTTP responses");
    }

    /// A launcher such as npm passes a signal on, so its child would get two if the whole group got the first one.
    async fn terminate(&mut self) {
        let (signal, members) = (self.signals.for_application(), self.workers.members());
        let mut pids: Vec<u32> = members.all().values().filter_map(|member| member.pid).collect();
        pids.retain(|pid| self.group.signal_member(*pid, signal));
        members.until_all(|member| member.pid.is_none_or(|pid| !pids.contains(&pid))).await;
        self.group.signal(signal);
        let _ = self.group.exited().await;
        // Wait for the whole process group, because a shell exits on its signal while the server that it has started is
        // still shutting down. Follow up with SIGTERM, because a shell's background jobs ignore SIGINT.
        if signal == Signal::INT && timeout(LEFTOVERS_TIMEOUT, self.group.emptied()).await.is_err() {
            self.group.signal(Signal::TERM);
        }
        self.group.emptied().await;
        // A daemon that the command has started can keep the output open for ever.
        let grace = self.node.settings().config.drain.grace;
        if timeout(LEFTOVERS_TIMEOUT + grace, self.output.ended()).await.is_err() {
            tracing::warn!(pid = self.pid, "processes of the application have outlived its command; killing them");
        }
    }

    /// Kills the processes that are left.
    pub(super) async fn kill(mut self) -> Stopped {
        self.group.signal(Signal::KILL);
        let ended = timeout(KILL_TIMEOUT, async { tokio::join!(self.group.exited(), self.output.ended()).0 }).await;
        self.workers.members().site().clear_bindings();
        self.workers.members().reservation().release(true);
        Stopped { ending: Ending::Exited(ended.unwrap_or_else(|late| Err(late.into()))), output: self.output.tail() }
    }
}

/// What remains of an execution.
pub(super) struct Stopped {
    pub(super) ending: Ending,
    /// Its last output.
    pub(super) output: String,
}
