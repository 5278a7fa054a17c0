//! Keeps one process of the application running: restarts it after a crash, and replaces it in a reload.
//!
//! Invariants:
//! - Unless a reload stops it first, an old process is stopped only after its successor has served for `PROBATION`.
//! - A command that exits before it has ever served is not restarted, because it is most likely wrong.

use std::{future::pending, pin::pin, time::Duration};

use anyhow::bail;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::instance::{Failure, Instance, Launcher};
use crate::state::reloads::ReloadOptions;

/// The pause before a restart doubles from the first value to the second.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A process that has run for this long is restarted after the shortest pause.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// A process that does not serve after this time is reported.
const SLOW_START: Duration = Duration::from_secs(10);
/// Many applications fail just after they listen, at their first connection to a database.
const PROBATION: Duration = Duration::from_secs(1);
/// The time over which clients move to other processes, and that for a process that has no successor yet.
const WINDOW: Duration = Duration::from_secs(5);
const SHORT_WINDOW: Duration = Duration::from_secs(1);

/// A request to replace a slot's process.
pub(super) struct Replacement {
    pub(super) options: ReloadOptions,
    pub(super) done: oneshot::Sender<Result<(), Failure>>,
}

pub(super) struct Slot<'a> {
    launcher: &'a Launcher<'a>,
    stop: &'a CancellationToken,
    current: Option<Instance<'a>>,
    /// When the current process started, or else when the next one does.
    start: Instant,
    backoff: Duration,
    is_serving: bool,
    has_served: bool,
}

/// What happens to the process of a slot.
enum Change {
    StartDue,
    Serves,
    Exited(String),
}

impl<'a> Slot<'a> {
    pub(super) fn new(launcher: &'a Launcher<'a>, stop: &'a CancellationToken) -> Slot<'a> {
        let (start, backoff) = (Instant::now(), BACKOFF_MIN);
        Slot { launcher, stop, current: None, start, backoff, is_serving: false, has_served: false }
    }

    /// Runs until `stop` is cancelled and the process has stopped.
    ///
    /// # Errors
    /// The first process could not be started, or exited before it served. The node then shuts down.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Replacement>) -> anyhow::Result<()> {
        let stop = self.stop;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                change = self.next_change() => self.apply(change).await.inspect_err(|_| self.launcher.give_up())?,
                Some(Replacement { options, done }) = requests.recv() => {
                    let _ = done.send(self.replace(options).await);
                }
            }
        }
        drop(requests);
        if let Some(instance) = self.current {
            instance.stop(WINDOW).await;
        }
        Ok(())
    }

    /// Cancel safe.
    async fn next_change(&mut self) -> Change {
        let Some(instance) = &mut self.current else {
            sleep_until(self.start).await;
            return Change::StartDue;
        };
        let (workers, pid, is_serving) = (instance.workers(), instance.pid(), self.is_serving);
        let serves = async {
            if is_serving {
                return pending().await;
            }
            if timeout(SLOW_START, workers.until_serving()).await.is_err()
                && let Some(reason) = workers.obstacle().await
            {
                tracing::warn!(pid, reason, "the application does not serve yet");
                workers.until_serving().await;
            }
        };
        tokio::select! {
            status = instance.exited() => Change::Exited(status),
            () = serves => Change::Serves,
        }
    }

    async fn apply(&mut self, change: Change) -> anyhow::Result<()> {
        match change {
            Change::StartDue => match self.launcher.start() {
                Ok(instance) => (self.current, self.start, self.is_serving) = (Some(instance), Instant::now(), false),
                Err(error) if self.has_served => self.back_off(&format!("{error:#}")),
                Err(error) => return Err(error),
            },
            Change::Serves => self.note_serving(),
            Change::Exited(status) => {
                if let Some(instance) = self.current.take() {
                    instance.kill().await;
                }
                if !self.has_served {
                    bail!("the application ended before it served ({status})");
                }
                self.back_off(&status);
            }
        }
        Ok(())
    }

    fn note_serving(&mut self) {
        (self.is_serving, self.has_served) = (true, true);
        let pid = self.current.as_ref().map(Instance::pid);
        tracing::info!(pid, url = %self.launcher.url(), "the application serves");
    }

    fn back_off(&mut self, reason: &str) {
        if self.start.elapsed() >= STABLE_AFTER {
            self.backoff = BACKOFF_MIN;
        }
        tracing::error!(reason, pause = ?self.backoff, "the application has ended; starting it again");
        self.start = Instant::now() + self.backoff;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
    }

    async fn replace(&mut self, options: ReloadOptions) -> Result<(), Failure> {
        if let Some(old) = self.current.take_if(|_| options.stop_first) {
            old.stop(SHORT_WINDOW).await;
        }
        let started = self.launcher.start();
        let mut new = started.map_err(|error| Failure { reason: format!("{error:#}"), output: String::new() })?;
        if let Err(reason) = self.probe(&mut new, options.timeout).await {
            let output = new.stop(Duration::ZERO).await;
            self.current.iter().for_each(|old| old.workers().restore_options());
            let old = if self.current.is_some() { "; the old one keeps running" } else { "" };
            return Err(Failure { reason: format!("{reason}{old}"), output });
        }
        let old = self.current.replace(new);
        (self.start, self.backoff) = (Instant::now(), BACKOFF_MIN);
        self.note_serving();
        let Some(old) = old else { return Ok(()) };
        self.retire(old).await
    }

    /// Waits until a new process has served for `PROBATION`.
    async fn probe(&self, new: &mut Instance<'a>, limit: Duration) -> Result<(), String> {
        let workers = new.workers();
        let serves = async {
            let _ = timeout(limit, workers.until_serving()).await;
            if workers.obstacle().await.is_none() {
                sleep(PROBATION).await;
            }
            let late = |why| format!("the new process does not serve within {} s: {why}", limit.as_secs());
            let Some(why) = workers.obstacle().await else { return Ok(()) };
            // A crash ends the link a moment before the exit is reported, and is the better explanation.
            sleep(BACKOFF_MIN).await;
            Err(late(why))
        };
        tokio::select! {
            biased;
            status = new.exited() => Err(format!("the new process ended ({status})")),
            () = self.stop.cancelled() => Err(Failure::stopping().reason),
            result = serves => result,
        }
    }

    /// Stops the old process. Its successor is restarted if it crashes meanwhile, and the reload then fails.
    async fn retire(&mut self, old: Instance<'a>) -> Result<(), Failure> {
        let (mut stopped, mut result) = (pin!(old.stop(WINDOW)), Ok(()));
        loop {
            let change = tokio::select! {
                biased;
                change = self.next_change() => change,
                _ = &mut stopped => return result,
            };
            if let (Change::Exited(status), Some(new), Ok(())) = (&change, &self.current, &result) {
                let reason = format!("the new process ended after it had replaced the old one ({status})");
                result = Err(Failure { reason, output: new.output() });
            }
            // This cannot fail, because the slot has served.
            let _ = self.apply(change).await;
        }
    }
}
