//! Replaces one of the application's processes with a new one, in a restart or a reload.
//!
//! Invariants:
//! - A reload stops the old process only after its successor has served for `PROBATION`. Until the old one is drained or
//!   signalled, a failure returns the clients to it.
//! - With a `linger` duration, the old process keeps serving its clients for up to that long. A later deploy cuts that
//!   time short only if it succeeds, or if it stops the old processes before starting new ones.
//! - A process is never stopped merely because it is slow to start.

use std::{pin::pin, time::Duration};

use tokio::{
    sync::Barrier,
    time::{Instant, sleep, timeout},
};

use super::{
    exclusive::Holdings,
    execution::{Execution, Occasion},
    group::Processes,
    headroom::Headroom,
    lingering::Predecessors,
    members::Linger,
    output::Output,
    preload,
    readmission::{Decisions, Readmission},
    runner::{Change, Runner, STARTED_AFTER},
    stock,
    stragglers::Stragglers,
    workers::{POLL_INTERVAL, Workers, until},
};
use crate::{
    shard::context::Context,
    state::{
        application::early_pages::ATTACH_TIME,
        reloads::{ReloadOptions, Strategy},
        shutdown::Urgency,
    },
};

/// Many applications fail just after they listen, at their first connection to a database.
const PROBATION: Duration = Duration::from_secs(1);
/// The lower bound of the default time that a reload gives a new process to start serving. An explicit timeout may be
/// shorter.
const TIMEOUT_MIN: Duration = Duration::from_secs(30);
/// A lock counts if it is held in so many samples. That of a database's transaction is not.
const SAMPLES: usize = 8;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(125);
const LACKS_MEMORY: &str = "`starling restart` stops the old processes first, `starling reload --finish` stops lingering \
                            ones, and --force tries anyway";
pub(super) const STOPPING: &str = "the node is shutting down";

/// Why a deploy has failed.
pub(super) struct Failure {
    pub(super) reason: String,
    /// The last output of the new process.
    pub(super) output: String,
}

impl Failure {
    pub(super) fn new(reason: impl Into<String>) -> Failure {
        Failure { reason: reason.into(), output: String::new() }
    }
}

/// Why a new process does not take over.
enum Fault {
    /// It is still starting.
    Late(String),
    Failed(String),
}

/// What remains to be done for an old process that will be stopped.
struct Handover {
    is_settled: bool,
    readmission: Option<Readmission>,
}

/// The view of a new execution, while the execution itself is watched for its exit.
struct Candidate<'a> {
    workers: Workers<'a>,
    processes: Processes,
    output: Output,
}

impl<'a> Candidate<'a> {
    fn of(execution: &Execution<'a>) -> Candidate<'a> {
        Candidate { workers: execution.workers(), processes: execution.processes(), output: execution.output().clone() }
    }
}

pub(super) struct Replacement<'s, 'a> {
    runner: &'s mut Runner<'a>,
    stragglers: &'s Stragglers<'a>,
    predecessors: &'s Predecessors<'a>,
    node: &'a Context,
    options: ReloadOptions,
}

impl<'s, 'a> Replacement<'s, 'a> {
    pub(super) fn new(
        runner: &'s mut Runner<'a>,
        stragglers: &'s Stragglers<'a>,
        predecessors: &'s Predecessors<'a>,
        options: ReloadOptions,
    ) -> Self {
        Replacement { node: runner.launcher().node(), runner, stragglers, predecessors, options }
    }

    /// Stops the old process, waits until the other runners at `stopped` have done so, and starts the new one.
    pub(super) async fn restart(self, stopped: &Barrier) -> Result<(), Failure> {
        let readmission = self.runner.current().and_then(|old| self.readmission(old, Decisions::default()));
        self.progress("stopping the old process");
        // The process that has served saves its state last.
        self.stragglers.stop().await;
        if self.options.strategy != Strategy::StartFirst {
            self.limit_predecessors().await;
        }
        self.runner.stop(Occasion::Restart).await;
        tokio::select! {
            biased;
            () = self.node.shutdown.reaches(Urgency::Paced) => return Err(Failure::new(STOPPING)),
            _ = stopped.wait() => {}
        }
        let mut new = self.start(false)?;
        let candidate = Candidate::of(&new);
        let serves = async {
            self.probe(&candidate, true).await?;
            let Some(readmission) = readmission else { return Ok(()) };
            self.progress("waiting for clients to return");
            match readmission.check(&candidate.workers, Duration::ZERO).await {
                // An application with its sessions in memory does that after every restart.
                Err(why) if self.options.strategy == Strategy::Restart => self.warn(&why),
                result => result.map_err(Fault::Failed)?,
            }
            Ok(())
        };
        let result = self.while_running(&mut new, serves).await;
        self.runner.replace(new).await;
        let reason = match result {
            Ok(()) => {
                self.limit_predecessors().await;
                return Ok(());
            }
            Err(Fault::Late(reason)) => {
                self.runner.hold_requests();
                format!("{reason}; it keeps starting, and --timeout would wait longer")
            }
            Err(Fault::Failed(reason)) => reason,
        };
        // The output of a process that has ended may still be in its pipes.
        let mut output = candidate.output;
        let _ = timeout(PROBATION, output.ended()).await;
        let output = output.tail();
        Err(Failure { reason: reason + &preload::hint_after_exit(&output, self.node), output })
    }

    /// Starts the new process while the old one serves.
    pub(super) async fn reload(mut self) -> Result<(), Failure> {
        let Some(old) = self.runner.current() else { return self.restart(&Barrier::new(1)).await };
        if let Some(reason) = old.workers().members().site().stock_because() {
            return Err(Failure::new(stock::refusal("`starling reload`", &reason) + ". Use `starling restart`"));
        }
        if self.stragglers.is_full() {
            return Err(Failure::new(
                "the processes of earlier reloads are still starting; `starling restart` stops them",
            ));
        }
        let (holdings, old_workers) = (self.holdings(old).await?, old.workers());
        let may_linger = !self.options.linger.is_zero() && !old_workers.members().all().is_empty();
        let headroom = (!self.options.force).then(Headroom::new);
        if let Some(headroom) = &headroom {
            let needed = self.memory_needed(old, may_linger).await;
            headroom.require(needed).map_err(|why| Failure::new(format!("{why}. {LACKS_MEMORY}")))?;
        }
        let mut new = self.start(true)?;
        old_workers.linger(if may_linger { Linger::Soon } else { Linger::No });
        let candidate = Candidate::of(&new);
        let is_isolated = old_workers.is_isolable() && old_workers.others() == 0;
        for workers in [&old_workers, &candidate.workers] {
            workers.members().isolate(is_isolated);
        }
        let takes_over = async {
            let starts = async {
                self.probe(&candidate, old_workers.members().all().is_empty()).await?;
                compare_ports(&holdings, &candidate).await
            };
            within(headroom.as_ref(), candidate.processes, starts).await?;
            if may_linger && self.begin_lingering(&old_workers).await {
                return Ok(None);
            }
            self.hand_over(old, &candidate.workers).await.map(Some)
        };
        let (result, survivor) = match self.while_running(&mut new, takes_over).await {
            Ok(None) => {
                self.limit_predecessors().await;
                if let Some(old) = self.runner.replace(new).await {
                    self.predecessors.add(self.runner.number(), old, self.options.linger);
                }
                (Ok(()), candidate.workers)
            }
            Ok(Some(handover)) => (self.retire(new, handover).await, candidate.workers),
            Err(fault) => (Err(self.discard(new, &old_workers, fault).await), old_workers),
        };
        survivor.members().isolate(false);
        result
    }

    fn start(&self, is_beside_old: bool) -> Result<Execution<'a>, Failure> {
        self.runner.start(is_beside_old).map_err(|error| Failure::new(format!("{error:#}")))
    }

    fn progress(&self, text: &str) {
        self.node.reloads.update(|report| text.clone_into(&mut report.progress));
    }

    fn warn(&self, text: &str) {
        self.node.reloads.update(|report| report.warn(text));
    }

    fn readmission(&self, old: &Execution<'a>, before: Decisions) -> Option<Readmission> {
        Readmission::expect(&old.workers(), before).filter(|_| !self.options.force)
    }

    /// Returns what the old process has held since its start. Fails if that is certainly exclusive.
    async fn holdings(&self, old: &Execution<'a>) -> Result<Holdings, Failure> {
        if self.options.force || old.workers().members().all().is_empty() {
            return Ok(Holdings::default());
        }
        let (mut holdings, mut samples) = (old.holdings().await, 1);
        while let Some(conflict) = holdings.conflict(self.runner.launcher().environment().processes()) {
            if samples == SAMPLES {
                return Err(Failure::new(cannot_run_twice(&conflict)));
            }
            sleep(SAMPLE_INTERVAL).await;
            holdings.intersect(&old.holdings().await);
            samples += 1;
        }
        self.runner.first_holdings().inspect(|first| holdings.intersect(first));
        Ok(holdings)
    }

    /// The bytes that the rest of the reload is expected to add. A new process needs what the old one had at its start.
    /// Beside a lingering one, which frees nothing, it grows to that one's present size, and so does each later one.
    async fn memory_needed(&self, old: &Execution<'a>, lingers: bool) -> u64 {
        let present = old.processes().memory().await;
        if !lingers {
            return present.min(self.runner.first_memory().unwrap_or(present));
        }
        let remaining = self.node.reloads.report(None).map_or(1, |it| it.processes.saturating_sub(it.replaced));
        present.saturating_mul(remaining.into())
    }

    /// Runs `work`, unless the new process or the node ends first.
    async fn while_running<T>(
        &self,
        new: &mut Execution<'a>,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        tokio::select! {
            biased;
            status = new.exited() => Err(Fault::Failed(format!("the new process ended ({status})"))),
            () = self.node.shutdown.reaches(Urgency::Paced) => Err(Fault::Failed(STOPPING.to_owned())),
            result = work => result,
        }
    }

    /// Waits until a new process has served for its probation.
    async fn probe(&self, new: &Candidate<'a>, accepts_pages: bool) -> Result<(), Fault> {
        let limit = self.options.timeout.unwrap_or_else(|| self.runner.start_bound().max(TIMEOUT_MIN));
        let (deadline, mut pages_since) = (Instant::now() + limit, None);
        loop {
            let output = new.output.last_line().map(|line| format!(", which has printed: {line}"));
            self.progress(&format!("waiting for the new process{}", output.unwrap_or_default()));
            let Some(obstacle) = new.workers.obstacle().await else {
                sleep(PROBATION).await;
                if new.workers.obstacle().await.is_none() {
                    return Ok(());
                }
                continue;
            };
            let now = Instant::now();
            pages_since = (accepts_pages && new.workers.serves_only_pages()).then(|| pages_since.unwrap_or(now));
            if pages_since.is_some_and(|since| now >= deadline.min(since + ATTACH_TIME)) {
                self.warn("the new process serves pages, but has no Socket.IO server yet");
                return Ok(());
            }
            if now >= deadline {
                let why = preload::explain(obstacle, new.processes, &new.workers).await;
                let limit = limit.as_secs();
                return Err(Fault::Late(format!("the new process does not serve within {limit} s: {why}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes the old process keep its connected clients, but take no new ones. Returns false if it does not respond,
    /// and so has to stop at once.
    async fn begin_lingering(&self, old: &Workers<'a>) -> bool {
        self.progress("waiting for the old process to linger");
        let lingers = old.begin_lingering().await;
        if !lingers {
            self.warn("the old process does not respond, so it does not linger");
        }
        lingers
    }

    /// Shortens the time left to old processes from earlier reloads, which still serve clients, to this deploy's
    /// `--linger` duration.
    fn limit_predecessors(&self) -> impl Future<Output = ()> + use<'s, 'a> {
        self.predecessors.shorten(self.runner.number(), self.options.linger)
    }

    /// Takes the steps that can still be undone.
    async fn hand_over(&self, old: &Execution<'a>, new: &Workers<'a>) -> Result<Handover, Fault> {
        self.progress("waiting for the handlers and HTTP responses of the old process");
        let is_settled = old.settle(Occasion::Reload).await;
        let mut readmission = self.readmission(old, Decisions::of(new));
        // The keys of `workers.route_by` must leave a worker on all nodes at once.
        let can_return = !is_settled && !old.workers().is_hung() && !self.node.settings().config.workers.has_keys();
        if let Some(readmission) = readmission.take_if(|_| can_return) {
            self.progress("waiting for clients to return");
            readmission.check(new, old.workers().evacuate(Occasion::Reload.window())).await.map_err(Fault::Failed)?;
        }
        Ok(Handover { is_settled, readmission })
    }

    async fn discard(&self, new: Execution<'a>, old: &Workers<'a>, fault: Fault) -> Failure {
        old.pause(false);
        old.linger(Linger::No);
        let (reason, output) = match fault {
            Fault::Failed(reason) => (reason, new.discard().await),
            Fault::Late(reason) => {
                let output = new.output().tail();
                self.stragglers.add(new);
                (format!("{reason}; it is stopped once it has started, and --timeout would wait longer"), output)
            }
        };
        let mut hint = preload::hint_after_exit(&output, self.node);
        if hint.is_empty() && preload::shows_taken_port(&output) {
            hint.push_str(". If the application cannot run twice, use `starling restart`");
        }
        Failure { reason: format!("{reason}; the old one keeps running{hint}"), output }
    }

    /// Stops the old process. Its successor is restarted if it crashes meanwhile, and the reload then fails.
    async fn retire(
        &mut self,
        new: Execution<'a>,
        Handover { is_settled, readmission }: Handover,
    ) -> Result<(), Failure> {
        let Candidate { workers, output, .. } = Candidate::of(&new);
        let Some(old) = self.runner.replace(new).await else { return Ok(()) };
        self.progress("stopping the old process");
        let links = old.workers().links();
        let admits = async {
            let Some(readmission) = readmission else { return Ok(()) };
            until(|| links.iter().all(|link| link.has_ended() || link.connections() == 0)).await;
            readmission
                .check(&workers, Duration::ZERO)
                .await
                .map_err(|why| format!("{why}, and the old one has stopped"))
        };
        let earlier = self.limit_predecessors();
        let mut retired = pin!(async { tokio::join!(old.finish(Occasion::Reload, is_settled), admits, earlier).1 });
        let mut result = Ok(());
        loop {
            let change = tokio::select! {
                biased;
                change = self.runner.next_change() => change,
                admits = &mut retired => return result.and(admits).map_err(|reason| Failure { reason, output: output.tail() }),
            };
            if let (Change::Exited(status), Ok(())) = (&change, &result) {
                result = Err(format!("the new process ended after it had replaced the old one ({status})"));
            }
            result = result.and(self.runner.apply(change).await.map_err(|error| format!("{error:#}")));
        }
    }
}

/// Runs `start`, and kills the new process if it uses up the memory meanwhile, before the kernel kills an old one.
async fn within(
    headroom: Option<&Headroom>,
    new: Processes,
    start: impl Future<Output = Result<(), Fault>>,
) -> Result<(), Fault> {
    let Some(headroom) = headroom else { return start.await };
    tokio::select! {
        biased;
        () = headroom.exhausted() => {
            new.kill();
            Err(Fault::Failed(format!("the new process does not fit in memory beside the old one ({LACKS_MEMORY})")))
        }
        result = start => result,
    }
}

/// Fails unless the new process opens as many ports as the old one did in its start.
async fn compare_ports(old: &Holdings, new: &Candidate<'_>) -> Result<(), Fault> {
    let (deadline, mut found) = (Instant::now() + 2 * STARTED_AFTER, Holdings::default());
    while let Some(missing) = old.missing_in(&found) {
        if Instant::now() >= deadline {
            return Err(Fault::Failed(cannot_run_twice(&missing)));
        }
        sleep(SAMPLE_INTERVAL).await;
        found = Holdings::of(new.processes, &new.workers).await;
    }
    Ok(())
}

fn cannot_run_twice(why: &str) -> String {
    format!("the application cannot run twice: {why}. Use `starling restart`, or add --force if it can")
}
