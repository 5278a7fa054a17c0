//! Keeps one process of the application running: watches it, and restarts it after a crash or a long hang.
//!
//! Invariant: a command that exits before it has ever served is not restarted, because it is most likely wrong.

use std::{future::pending, time::Duration};

use anyhow::anyhow;
use tokio::time::{Instant, sleep_until};

use super::{
    adapter,
    ending::{ApplicationExit, Ending},
    exclusive::Holdings,
    execution::{Execution, Launcher, Occasion},
    ports, preload, privileges, stock, unloaded,
    vitals::{State, Troubles, Vitals},
    workers::POLL_INTERVAL,
};
use crate::{
    runtime::time::{IDLE_TICK, next_tick},
    state::reloads::Hold,
};

/// A process that does not serve is examined this often. A reason is reported when it has been found twice in a row.
const SLOW_START: Duration = Duration::from_secs(5);
/// What a process holds after it has served for this long belongs to its start.
pub(super) const STARTED_AFTER: Duration = Duration::from_secs(2);
/// For how long after it starts to serve, the application's first process may still be stopped as misconfigured. It may
/// fork its children one by one, so a problem can show late.
const TRIAL: Duration = Duration::from_secs(10);
/// A new process is expected to serve within this multiple of the previous process's startup time.
const START_FACTOR: u32 = 2;
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// What a runner knows about its present process.
#[derive(Default)]
struct Findings {
    serves: bool,
    suspected: Option<String>,
    reported: Option<String>,
    holdings: Option<Holdings>,
    /// The bytes that the process had when it began to serve.
    memory: Option<u64>,
    hold: Option<Hold>,
}

pub(super) struct Runner<'a> {
    number: u16,
    launcher: &'a Launcher<'a>,
    troubles: &'a Troubles,
    current: Option<Execution<'a>>,
    findings: Findings,
    vitals: Vitals,
    /// When a slow start is next examined or, without a process, when the next one starts.
    due: Instant,
    has_served: bool,
    /// The port that the last process to serve has requested.
    port: Option<u16>,
    /// How long the last successful start took, from launching the process until it served.
    last_start: Duration,
}

/// What happens to the process of a runner.
pub(super) enum Change {
    StartDue,
    CheckDue,
    Exited(Ending),
}

impl<'a> Runner<'a> {
    pub(super) fn new(number: u16, launcher: &'a Launcher<'a>, troubles: &'a Troubles) -> Runner<'a> {
        let (due, findings) = (Instant::now(), Findings::default());
        let vitals = Vitals::new(State::New, due);
        let (current, port, last_start) = (None, None, Duration::ZERO);
        Runner { number, launcher, troubles, current, findings, vitals, due, has_served: false, port, last_start }
    }

    pub(super) fn number(&self) -> u16 {
        self.number
    }

    pub(super) fn launcher(&self) -> &'a Launcher<'a> {
        self.launcher
    }

    pub(super) fn current(&self) -> Option<&Execution<'a>> {
        self.current.as_ref()
    }

    /// What the process held shortly after its start.
    pub(super) fn first_holdings(&self) -> Option<&Holdings> {
        self.findings.holdings.as_ref()
    }

    pub(super) fn first_memory(&self) -> Option<u64> {
        self.findings.memory
    }

    /// Starts a process, which is not yet that of the runner.
    pub(super) fn start(&self, is_beside_old: bool) -> anyhow::Result<Execution<'a>> {
        let execution = self.launcher.start(self.number, self.port)?;
        execution.workers().members().set_on_trial(is_beside_old || !self.has_served);
        Ok(execution)
    }

    /// Makes `new` the process of the runner, and returns the previous one.
    pub(super) async fn replace(&mut self, new: Execution<'a>) -> Option<Execution<'a>> {
        new.workers().members().set_on_trial(!self.has_served);
        let old = self.set_current(new);
        self.vitals = Vitals::new(State::New, Instant::now());
        self.check().await;
        old
    }

    /// The longest time that a start should take, judging by the last one.
    pub(super) fn start_bound(&self) -> Duration {
        START_FACTOR * self.last_start
    }

    /// Keeps clients' requests waiting for a new process that has missed a deploy's timeout but is still starting. They
    /// wait until it serves or exits, or until `start_bound` has passed since it was started.
    pub(super) fn hold_requests(&mut self) {
        let starting = self.current.as_ref().filter(|_| !self.findings.serves);
        let until = starting.map(|execution| execution.started() + self.start_bound());
        self.findings.hold = until.map(|until| self.launcher.node().reloads.hold(until.into_std()));
    }

    pub(super) async fn stop(&mut self, occasion: Occasion) {
        if let Some(execution) = self.current.take() {
            execution.stop(occasion).await;
        }
        self.due = Instant::now();
    }

    /// Stops the process for good. Fails if it exits with an error code.
    pub(super) async fn shut_down(self) -> anyhow::Result<()> {
        let Some(execution) = self.current else { return Ok(()) };
        let ending = execution.stop(Occasion::Shutdown).await.ending;
        ending
            .passed_code()
            .map_or(Ok(()), |code| Err(ApplicationExit::new(code, format!("the application ended ({ending})")).into()))
    }

    /// Cancel safe.
    pub(super) async fn next_change(&mut self) -> Change {
        let Some(execution) = &mut self.current else {
            // Some managers send their signal to the application too.
            if !self.launcher.node().shutdown.is_accepting() {
                return pending().await;
            }
            sleep_until(self.due.min(Instant::now() + WATCH_INTERVAL)).await;
            return if Instant::now() >= self.due { Change::StartDue } else { Change::CheckDue };
        };
        let mut changes = self.launcher.node().workers.subscribe();
        // A missed ping precedes a hang by more than a tick.
        let is_calm = self.vitals.has_been(State::Serving, STARTED_AFTER, Instant::now())
            && !execution.workers().links().iter().any(|link| link.silence().has_missed_ping());
        let interval = if is_calm { IDLE_TICK } else { WATCH_INTERVAL };
        tokio::select! {
            status = execution.exited() => Change::Exited(status),
            _ = changes.changed(), if is_calm => Change::CheckDue,
            () = next_tick(if self.findings.serves { interval } else { POLL_INTERVAL }) => Change::CheckDue,
        }
    }

    /// # Errors
    /// The first process could not be started, exited before it served, or was refused during `TRIAL`.
    pub(super) async fn apply(&mut self, change: Change) -> anyhow::Result<()> {
        match change {
            Change::StartDue => match self.start(false) {
                Ok(execution) => drop(self.set_current(execution)),
                Err(error) if self.has_served => self.back_off(&format!("{error:#}")),
                Err(error) => return Err(error),
            },
            Change::CheckDue => self.check().await,
            Change::Exited(ending) => {
                let Some(execution) = self.current.take() else { return Ok(()) };
                self.findings.hold = None;
                let (node, environment) = (self.launcher.node(), self.launcher.environment());
                let absence = unloaded::reason_for_taken_port(node, environment, execution.workers().members());
                let is_refused = matches!(ending, Ending::Refused(_)) && execution.workers().members().is_on_trial();
                let output = execution.kill().await.output;
                let mut absence = absence.filter(|_| preload::shows_taken_port(&output));
                if !self.has_served && preload::shows_denial(&output) {
                    if stock::check(node, preload::DENIED).is_err() {
                        absence = Some(preload::DENIED.to_owned());
                    } else if environment.omit_preload() {
                        tracing::warn!(
                            "starting the application again without the preload, because {}",
                            preload::DENIED
                        );
                        self.due = Instant::now();
                        return Ok(());
                    }
                }
                let ending = absence.map_or(ending, |reason| Ending::Refused(stock::refusal_at(node, &reason)));
                if !self.has_served || is_refused {
                    return Err(self.failed_start(ending, &output));
                }
                self.back_off(&ending.to_string());
            }
        }
        Ok(())
    }

    fn failed_start(&self, ending: Ending, output: &str) -> anyhow::Error {
        if let Ending::Refused(reason) = ending {
            return anyhow!(reason);
        }
        let hint = preload::hint_after_exit(output, self.launcher.node());
        let message = format!("the application ended before it served ({ending}){hint}");
        ApplicationExit::new(ending.passed_code().unwrap_or(1), message).into()
    }

    fn set_current(&mut self, execution: Execution<'a>) -> Option<Execution<'a>> {
        (self.findings, self.due) = (Findings::default(), Instant::now() + SLOW_START);
        self.current.replace(execution)
    }

    fn back_off(&mut self, reason: &str) {
        let pause = self.vitals.note_crash(Instant::now());
        tracing::error!(reason, ?pause, "the application has ended; starting it again");
        self.due = Instant::now() + pause;
    }

    async fn check(&mut self) {
        let (node, workers) = (self.launcher.node(), self.current.as_ref().map(Execution::workers));
        if !self.findings.serves {
            self.check_start().await;
        }
        let state = match workers {
            Some(workers) if workers.is_hung() && !workers.members().site().has_inspector() => State::Hung,
            Some(workers) if self.findings.serves && !workers.links().is_empty() => State::Serving,
            Some(workers) if workers.serves_only_pages() || workers.is_stock() => State::Serving,
            Some(_) | None => State::Down,
        };
        let now = Instant::now();
        self.vitals.observe(state, now);
        self.troubles.report(node, self.number, &self.vitals);
        let Some(execution) = &self.current else { return };
        if self.findings.holdings.is_none() && self.vitals.has_been(State::Serving, STARTED_AFTER, now) {
            (self.findings.holdings, self.has_served) = (Some(execution.holdings().await), true);
            // An application may change its user only after it listens.
            privileges::warn_if_only_node_is_root(execution.processes(), execution.workers().members()).await;
        }
        if self.vitals.has_been(State::Serving, TRIAL, now) {
            execution.workers().members().set_on_trial(false);
        }
        if self.vitals.has_hung_too_long(node.settings().own_pause(), now) {
            self.stop(Occasion::Restart).await;
            self.back_off("it has not responded for five minutes");
        }
    }

    async fn check_start(&mut self) {
        let Some(execution) = &self.current else { return };
        let (pid, workers) = (execution.pid(), execution.workers());
        if workers.is_stock() {
            return;
        }
        let Some(obstacle) = workers.obstacle().await else {
            (self.findings.serves, self.findings.hold, self.has_served) = (true, None, true);
            self.last_start = execution.started().elapsed();
            self.findings.memory = Some(execution.processes().memory().await);
            let (node, site) = (self.launcher.node(), workers.members().site());
            self.port = site.bindings().first().map(|binding| binding.address.port());
            self.launcher.ports().close_unused().await;
            ports::warn_if_not_named(node, site);
            privileges::warn_if_only_node_is_root(execution.processes(), workers.members()).await;
            adapter::compare_with_peers(node).await;
            return tracing::info!(pid, url = %ports::urls(node, site), "the application serves");
        };
        if Instant::now() < self.due {
            return;
        }
        self.due = Instant::now() + SLOW_START;
        let reason = preload::explain(obstacle, execution.processes(), &workers).await;
        let is_repeated = self.findings.suspected.replace(reason.clone()).as_ref() == Some(&reason);
        if is_repeated && self.findings.reported.as_ref() != Some(&reason) {
            tracing::warn!(pid, reason, pages = workers.serves_only_pages(), "the application does not serve yet");
            self.findings.reported = Some(reason);
        }
    }
}
