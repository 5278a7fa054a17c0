//! The new processes that a reload has given up on. They may be migrating a database, so they can finish their start.
//!
//! Invariant: a straggler is paused as soon as it links, and is stopped once it has started.

use std::time::Duration;

use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

use super::{execution::Execution, pool::pool, workers::until};

/// With so many, a reload starts no further process.
const COUNT_MAX: usize = 4;
const START_TIMEOUT: Duration = Duration::from_secs(3_600);

struct Straggler<'a> {
    execution: Execution<'a>,
    stop: watch::Receiver<()>,
}

pub(super) struct Stragglers<'a> {
    queue: mpsc::UnboundedSender<Straggler<'a>>,
    /// Each straggler holds a receiver until it has ended.
    stop: watch::Sender<()>,
}

impl<'a> Stragglers<'a> {
    /// Also returns the future that runs them.
    pub(super) fn new() -> (Stragglers<'a>, impl Future<Output = !>) {
        let (queue, run) = pool(Straggler::run);
        (Stragglers { queue, stop: watch::Sender::new(()) }, run)
    }

    pub(super) fn is_full(&self) -> bool {
        self.stop.receiver_count() >= COUNT_MAX
    }

    pub(super) fn add(&self, execution: Execution<'a>) {
        // If the supervisor has ended, this kills the process.
        let _ = self.queue.send(Straggler { execution, stop: self.stop.subscribe() });
    }

    /// Stops all, whether they have started or not.
    pub(super) async fn stop(&self) {
        self.stop.send_replace(());
        self.stop.closed().await;
    }
}

impl Straggler<'_> {
    async fn run(self) {
        let Straggler { mut execution, mut stop } = self;
        let (workers, pid) = (execution.workers(), execution.pid());
        let started = until(|| {
            workers.pause(true);
            workers.links().iter().any(|link| !link.is_starting())
        });
        tokio::select! {
            _ = execution.exited() => {}
            _ = timeout(START_TIMEOUT, started) => {}
            _ = stop.changed() => {}
        }
        execution.discard().await;
        tracing::info!(pid, "the process of the failed reload has ended");
    }
}
