//! Drives the workers through the ramps and measurements of a run, and collects their results.
//!
//! - All workers reset their counters before any publishes, and all finish publishing before any counts losses. A
//!   message is therefore never counted as lost for a member that could not have received it.
//! - An interrupt stops publishing but not accounting: the partial measurement is completed and reported.

pub(crate) mod find;
mod fleet;
mod mark_file;
mod setup;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::fleet::Fleet;
use self::mark_file::MarkFile;
use crate::monitor::sampler::Sampler;
use crate::monitor::server::{Metrics, ServerError, Servers, Usage, change};
use crate::results::outcome::Run;
use crate::results::ramp::RampTotals;
use crate::results::step::{Measured, Step};
use crate::results::timeline::{MarkKind, Recorder};
use crate::scenario::plan::{Pace, Segment};
use crate::settings::Settings;
use crate::util::clock;
use crate::view::View;
use crate::worker::messages::{Alert, Phase, PublishResult, RampResult, ReceiveResult, WorkerCommand, WorkerEvent};

pub(crate) use self::fleet::FleetError;

/// Delay before the first message of a measurement, so that the `Go` command reaches all workers in time.
const LEAD_NS: u64 = 100_000_000;
/// Interval at which the live view is redrawn and polled for keys.
const FRAME: Duration = Duration::from_millis(200);
/// How long to wait for clients to reconnect before the next measurement.
const RECONNECT_TIMEOUT_NS: u64 = 15_000_000_000;

/// Why a run has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error("no client could connect: {0}")]
    NoConnection(String),
    /// A server process or admin port cannot be monitored.
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// Connecting to a remote worker failed.
    #[error("{0:#}")]
    Remote(anyhow::Error),
}

/// Executes the plan until it ends, a step fails with `stops_at_failure` set, or `interrupt` fires.
///
/// # Errors
/// See [`RunError`]. All workers are stopped on error.
pub(crate) async fn run(
    settings: &Settings,
    interrupt: CancellationToken,
    tasks: &TaskTracker,
    view: &mut View,
) -> Result<Run, RunError> {
    let mut coordinator = Coordinator::start(settings, interrupt, tasks, view).await?;
    let mut steps = Vec::new();
    for segment in &settings.plan.segments {
        match segment {
            Segment::Ramp { to, over } => {
                coordinator.ramp(*to, *over).await?;
                // Abort for lack of members only before the first measurement. Later, aborting would discard earlier
                // results, so the next measurement fails instead.
                if steps.is_empty() {
                    coordinator.require_members()?;
                }
            }
            Segment::Hold { duration } => {
                if settings.storm.is_some() {
                    // Members dropped by the previous mass disconnect must not count as absent in this measurement.
                    coordinator.await_reconnects().await?;
                }
                let step = coordinator.measure(*duration, settings.pace).await?;
                let stop = (settings.stops_at_failure && !step.passes()) || coordinator.nothing_arrives();
                steps.push(step);
                if stop {
                    break;
                }
            }
        }
        coordinator.await_turn().await?;
        if coordinator.is_interrupted() {
            break;
        }
    }
    Ok(coordinator.finish(steps).await)
}

/// Controls the workers of one run and records its timeline.
pub(crate) struct Coordinator<'a> {
    settings: &'a Settings,
    fleet: Fleet,
    servers: Servers,
    /// Server usage before any client connected.
    idle: Option<Usage>,
    metrics_before: Metrics,
    sampler: Sampler,
    marks: Option<MarkFile>,
    interrupt: CancellationToken,
    halted: bool,
    /// The alerts that any worker has raised.
    alerts: BTreeSet<Alert>,
    publishers_joined: bool,
    recorder: Recorder,
    view: &'a mut View,
    seconds: Interval,
    frames: Interval,
    ramp: Ramp,
    arrival: RampTotals,
    next_run: u32,
    /// The lines of `--stepwise`.
    turns: Option<mpsc::Receiver<()>>,
    awaits_turn: bool,
}

/// A linear change in the number of members, from which the planned number at any time follows.
#[derive(Clone, Copy, Debug, Default)]
struct Ramp {
    from: u32,
    to: u32,
    start_ns: u64,
    over_ns: u64,
}

impl Ramp {
    fn members_at(&self, now_ns: u64) -> u32 {
        let elapsed = now_ns.saturating_sub(self.start_ns).min(self.over_ns);
        let part = if self.over_ns == 0 { 1.0 } else { elapsed as f64 / self.over_ns as f64 };
        let members = f64::from(self.from) + (f64::from(self.to) - f64::from(self.from)) * part;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the value lies between two u32 member counts"
        )]
        let members = members.round() as u32;
        members
    }
}

impl<'a> Coordinator<'a> {
    /// Starts the workers and the server sampler. No client connects yet.
    ///
    /// # Errors
    /// A worker cannot be started, or a server cannot be monitored.
    pub(crate) async fn start(
        settings: &'a Settings,
        interrupt: CancellationToken,
        tasks: &TaskTracker,
        view: &'a mut View,
    ) -> Result<Coordinator<'a>, RunError> {
        let servers = Servers::new(settings.server_pids.clone(), settings.admins.clone());
        let idle = servers.usage()?;
        let metrics_before = servers.metrics()?;
        let specs = (0..settings.procs).map(|worker| setup::spec(settings, worker)).collect();
        let remotes = setup::connect_remotes(settings, view).map_err(RunError::Remote)?;
        let fleet = Fleet::start(specs, remotes, tasks).await?;
        let sampler = Sampler::start(&settings.admins, &settings.server_pids, tasks);
        let recorder = Recorder::new(fleet.size(), sampler.names(), clock::now_ns());
        let every = |period| {
            let mut every = interval(period);
            every.set_missed_tick_behavior(MissedTickBehavior::Delay);
            every.reset();
            every
        };
        Ok(Coordinator {
            settings,
            fleet,
            servers,
            idle,
            metrics_before,
            sampler,
            marks: settings.marks.clone().map(MarkFile::follow),
            interrupt,
            halted: false,
            alerts: BTreeSet::new(),
            publishers_joined: settings.publishers_join,
            recorder,
            view,
            seconds: every(Duration::from_secs(1)),
            frames: every(FRAME),
            ramp: Ramp::default(),
            arrival: RampTotals::default(),
            next_run: run_id(),
            turns: settings.stepwise.then(turns::read_lines),
            awaits_turn: false,
        })
    }

    /// Whether the user has interrupted the run.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.interrupt.is_cancelled()
    }

    /// Whether the server ignores or refuses all messages, so that further measurements are pointless.
    pub(crate) fn nothing_arrives(&self) -> bool {
        self.alerts.contains(&Alert::NothingArrives)
    }

    /// With `--stepwise`, waits for a line or for the end of the input. The clients stay connected meanwhile.
    async fn await_turn(&mut self) -> Result<(), RunError> {
        self.awaits_turn = self.turns.is_some();
        if self.awaits_turn {
            self.view.note("paused: press Enter to continue");
        }
        while self.awaits_turn && !self.is_interrupted() {
            self.handle_next(|_, _| {}).await?;
        }
        Ok(())
    }

    /// Adds or removes members until there are `to`.
    pub(crate) async fn ramp(&mut self, to: u32, over: Duration) -> Result<(), RunError> {
        let over_ns = u64::try_from(over.as_nanos()).unwrap_or(u64::MAX);
        let before = self.servers.usage().ok().flatten();
        self.ramp = Ramp { from: self.ramp.to, to, start_ns: clock::now_ns(), over_ns };
        self.mark(format!("to {to} members"));
        self.fleet.send_all(&WorkerCommand::Grow { members: to, over_ns }).await?;
        let grown = self.gather_ramps().await?;
        let usage = before.zip(self.servers.usage().ok().flatten());
        self.arrival = RampTotals::new(&grown, usage.map(|(before, after)| after.cpu_seconds - before.cpu_seconds));
        Ok(())
    }

    async fn gather_ramps(&mut self) -> Result<Vec<Box<RampResult>>, RunError> {
        self.gather(|event| if let WorkerEvent::Grown(grown) = event { Some(grown) } else { None }).await
    }

    /// Checks that at least one member joined during the last ramp.
    ///
    /// # Errors
    /// No member joined; the error lists the connection failures.
    pub(crate) fn require_members(&self) -> Result<(), RunError> {
        // If users connected and failed at a later step, the report shows that step.
        let has_report = self.settings.journey.is_some() && self.arrival.has_connected();
        if self.ramp.to > 0 && self.arrival.joined == 0 && !has_report && !self.is_interrupted() {
            return Err(RunError::NoConnection(self.arrival.reasons_text()));
        }
        Ok(())
    }

    /// Waits until all members have reconnected, for at most [`RECONNECT_TIMEOUT_NS`].
    pub(crate) async fn await_reconnects(&mut self) -> Result<(), RunError> {
        let end_ns = clock::now_ns() + RECONNECT_TIMEOUT_NS;
        while self.recorder.members() < self.ramp.to && clock::now_ns() < end_ns && !self.is_interrupted() {
            self.handle_next(|_, _| {}).await?;
        }
        Ok(())
    }

    /// Publishes for `duration` and accounts for every message. If the server lets only members publish, the publishers
    /// join and the measurement starts again.
    pub(crate) async fn measure(&mut self, duration: Duration, pace: Pace) -> Result<Step, RunError> {
        let arrival = std::mem::take(&mut self.arrival);
        let is_deserted = self.settings.journey.is_some() && arrival.has_connected() && arrival.joined == 0;
        let duration = if is_deserted { Duration::ZERO } else { duration };
        let mut step = self.measure_once(duration, pace, arrival.clone()).await?;
        if self.alerts.contains(&Alert::NotMember) && !self.publishers_joined && !self.is_interrupted() {
            self.view.note("only members may publish: the publishers join their rooms, and the measurement restarts");
            self.publishers_joined = true;
            self.fleet.send_all(&WorkerCommand::JoinPublishers).await?;
            self.gather_ramps().await?;
            self.await_reconnects().await?;
            // An interrupt has halted the workers once, and would not end another measurement.
            if !self.is_interrupted() {
                step = self.measure_once(duration, pace, arrival).await?;
            }
        }
        step.publishers_joined = self.publishers_joined;
        self.view.step(self.settings, &step);
        Ok(step)
    }

    async fn measure_once(&mut self, duration: Duration, pace: Pace, arrival: RampTotals) -> Result<Step, RunError> {
        let run = self.next_run;
        self.next_run = self.next_run.wrapping_add(1);
        let duration_ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.fleet.send_all(&WorkerCommand::Begin(Phase { run, pace, duration_ns })).await?;
        self.gather(|event| matches!(event, WorkerEvent::Armed).then_some(())).await?;
        let before = self.servers.usage().ok().flatten();
        let start_ns = clock::now_ns() + LEAD_NS;
        self.mark(match pace {
            _ if self.settings.journey.is_some() => "the users act".to_owned(),
            Pace::Open { per_second } => format!("{per_second} messages/s"),
            Pace::Closed { outstanding } => format!("{outstanding} outstanding"),
        });
        if let Some(storm) = self.settings.storm.filter(|storm| storm.at < duration) {
            let at_ns = start_ns + u64::try_from(storm.at.as_nanos()).unwrap_or(0);
            self.recorder.mark(MarkKind::Plan, format!("storm {storm}"), at_ns);
        }
        self.fleet.send_all(&WorkerCommand::Go { start_ns }).await?;
        let published: Vec<Box<PublishResult>> = self
            .gather(|event| if let WorkerEvent::Published(published) = event { Some(published) } else { None })
            .await?;
        let probes: BTreeMap<_, _> = published.iter().flat_map(|one| one.probes_for_all.clone()).collect();
        if !probes.is_empty() {
            self.fleet.send_all(&WorkerCommand::ProbesForAll(probes)).await?;
        }
        let accounts = published.iter().flat_map(|one| one.accounts.iter().cloned()).collect();
        self.fleet.send_all(&WorkerCommand::Settle(accounts)).await?;
        let settled: Vec<Box<ReceiveResult>> =
            self.gather(|event| if let WorkerEvent::Settled(settled) = event { Some(settled) } else { None }).await?;
        let after = self.servers.usage().ok().flatten();
        let end_ns = settled.iter().map(|one| one.end_ns).max().unwrap_or_else(clock::now_ns);
        Ok(Step::new(
            self.settings,
            Measured {
                members: self.ramp.to,
                pace,
                span_s: (self.recorder.seconds_at(start_ns), self.recorder.seconds_at(end_ns)),
                arrival,
                published: published.iter().map(AsRef::as_ref).collect(),
                settled: settled.iter().map(AsRef::as_ref).collect(),
                usage: (self.idle, before, after),
                seconds: end_ns.saturating_sub(start_ns) as f64 / 1e9,
            },
        ))
    }

    /// Stops the workers and returns the results of the run.
    pub(crate) async fn finish(self, steps: Vec<Step>) -> Run {
        // A server that died under load has no final metrics. Ignore the error: the measurements already show the
        // failure.
        let metrics_after = self.servers.metrics().unwrap_or_default();
        let interrupted = self.is_interrupted();
        let metrics = change(&self.metrics_before, &metrics_after);
        self.fleet.end().await;
        Run { steps, interrupted, metrics, timeline: self.recorder.finish() }
    }

    fn mark(&mut self, text: String) {
        self.recorder.mark(MarkKind::Plan, text, clock::now_ns());
    }

    /// Waits until every worker has sent an event that `pick` accepts. Meanwhile it shows progress and handles
    /// interrupts.
    async fn gather<T>(&mut self, pick: impl Fn(WorkerEvent) -> Option<T>) -> Result<Vec<T>, RunError> {
        let mut picked: BTreeMap<usize, T> = BTreeMap::new();
        while picked.len() < self.fleet.size() {
            self.handle_next(|worker, event| {
                if let Some(value) = pick(event) {
                    picked.insert(worker, value);
                }
            })
            .await?;
        }
        Ok(picked.into_values().collect())
    }

    /// Handles one worker event, timer or interrupt. Worker events other than progress ticks are passed to `take`.
    async fn handle_next(&mut self, take: impl FnOnce(usize, WorkerEvent)) -> Result<(), RunError> {
        // Every arm is cancel-safe: channels, timers and a token.
        tokio::select! {
            received = self.fleet.next() => {
                let (worker, event) = received?;
                match event {
                    WorkerEvent::Tick(tick) => self.recorder.handle_tick(worker, *tick),
                    WorkerEvent::Alert(alert) => self.handle_alert(alert).await?,
                    WorkerEvent::Trace(line) => self.view.trace(&line),
                    event @ (WorkerEvent::Clock { .. }
                    | WorkerEvent::Grown(_)
                    | WorkerEvent::Armed
                    | WorkerEvent::Published(_)
                    | WorkerEvent::Settled(_)
                    | WorkerEvent::Fatal(_)) => take(worker, event),
                }
            }
            _ = async { self.turns.as_mut()?.recv().await }, if self.awaits_turn => self.awaits_turn = false,
            _ = self.seconds.tick() => self.close_second(),
            _ = self.frames.tick(), if self.view.is_live() => {
                if self.view.frame(self.recorder.timeline()) {
                    self.interrupt.cancel();
                }
            }
            () = self.interrupt.cancelled(), if !self.halted => {
                self.halted = true;
                self.view.note("interrupted: finishing the current measurement");
                self.fleet.send_all(&WorkerCommand::Halt).await?;
            }
        }
        Ok(())
    }

    /// Shows a new warning, or ends the current measurement.
    async fn handle_alert(&mut self, alert: Alert) -> Result<(), RunError> {
        if !self.alerts.insert(alert.clone()) {
            return Ok(());
        }
        match alert {
            Alert::Warning(text) => self.view.warn(&text),
            Alert::NotMember | Alert::NothingArrives => self.fleet.send_all(&WorkerCommand::Halt).await?,
        }
        Ok(())
    }

    fn close_second(&mut self) {
        let now_ns = clock::now_ns();
        let (nodes, events) = self.sampler.second();
        self.recorder.close_second(self.ramp.members_at(now_ns), nodes, now_ns);
        let lines = self.marks.iter_mut().flat_map(MarkFile::read);
        let marks = events.into_iter().map(|text| (MarkKind::Server, text));
        for (kind, text) in marks.chain(lines.map(|text| (MarkKind::User, text))) {
            self.view.mark(&text);
            self.recorder.mark(kind, text, now_ns);
        }
        self.view.second(self.recorder.timeline());
    }
}

/// A random id for the first measurement, so that concurrent load tests in one room can tell their messages apart.
/// Falls back to the clock.
fn run_id() -> u32 {
    getrandom::u32().unwrap_or_else(|_| (clock::now_ns() & u64::from(u32::MAX)).try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_members_are_interpolated_along_a_ramp() {
        let ramp = Ramp { from: 1000, to: 500, start_ns: 100, over_ns: 100 };
        assert_eq!([0, 100, 150, 200, 900].map(|now| ramp.members_at(now)), [1000, 1000, 750, 500, 500]);
        assert_eq!(Ramp { to: 7, ..Ramp::default() }.members_at(0), 7);
    }
}
