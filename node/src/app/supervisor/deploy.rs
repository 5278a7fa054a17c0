//! Performs the restarts and reloads that the admin port has requested.
//!
//! Invariants:
//! - A restart starts no process before all have stopped. A reload replaces one after the other, and ends at a failure.
//! - A failed reload leaves the directory and the variables as they were.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::sync::{Barrier, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    execution::Launcher,
    lingering::Predecessors,
    replacement::{Failure, Replacement, STOPPING},
    runner::Runner,
    stragglers::Stragglers,
    summary::Count,
    workers::until,
};
use crate::{
    state::{
        NodeState,
        reloads::{ReloadOptions, Strategy},
        shutdown::Urgency,
    },
    trace::{Kind, Note},
};

const HOLDS_VISITORS: &str = "while an instance is in the balancer, its restart holds visitors whom another could serve: \
                              use `starling reload` if the application can run twice, and otherwise always take the \
                              instance out of the balancer first";

/// A request to replace a runner's process.
pub(super) struct Request {
    options: ReloadOptions,
    /// Shared by the runners that are replaced together.
    stopped: Arc<Barrier>,
    done: oneshot::Sender<Result<(), Failure>>,
}

/// Runs a runner until `stop` is cancelled and its process has stopped.
///
/// # Errors
/// The application did not start, in which case the node shuts down, or it failed in its stop.
pub(super) async fn drive<'a>(
    mut runner: Runner<'a>,
    mut requests: mpsc::Receiver<Request>,
    stragglers: &Stragglers<'a>,
    predecessors: &Predecessors<'a>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let shutdown = &runner.launcher().node().shutdown;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            change = runner.next_change() => {
                let applied = runner.apply(change).await;
                applied.inspect_err(|_| shutdown.request(Urgency::Paced, "the application did not start"))?;
            }
            Some(Request { options, stopped, done }) = requests.recv() => {
                let replacement = Replacement::new(&mut runner, stragglers, predecessors, options);
                let _ = done.send(match options.strategy {
                    Strategy::StartFirst => Box::pin(replacement.reload()).await,
                    Strategy::StopFirst | Strategy::Restart => Box::pin(replacement.restart(&stopped)).await,
                });
            }
        }
    }
    drop(requests);
    let lingering = predecessors.shorten(runner.number(), Duration::ZERO);
    tokio::join!(runner.shut_down(), stragglers.stop(), lingering).0
}

pub(super) async fn serve(launcher: &Launcher<'_>, runners: &[mpsc::Sender<Request>]) -> ! {
    let (node, environment) = (launcher.node(), launcher.environment());
    loop {
        let (options, update) = node.reloads.requested().await;
        let before = environment.update(update);
        let directory = environment.folders().running;
        node.reloads.update(|report| report.directory = directory.display().to_string());
        let command = if options.strategy == Strategy::Restart { "restart" } else { "reload" };
        node.trace.add(Note::general(Kind::Deploy, &format!("a {command} has begun")));
        let mut count = Count::begin(node).await;
        let has_peers = node.workers.links().iter().any(|link| link.is_foreign() && link.is_open());
        let addresses = node.application.ports().addresses();
        let failure = replace_all(node, options, runners).await.err();
        if failure.is_none() {
            count.note_replaced(!options.linger.is_zero());
        }
        // After a failed restart, requests wait at the old addresses for the next process.
        if failure.is_none() || options.strategy == Strategy::StartFirst {
            launcher.ports().close_unused().await;
        }
        warn_if_moved(node, &addresses);
        let result = if failure.is_some() { "has failed" } else { "is complete" };
        match &failure {
            Some(failure) => tracing::error!(reason = failure.reason, "the {command} failed"),
            None => tracing::info!(directory = %directory.display(), "the {command} is complete"),
        }
        if failure.is_some() && options.strategy == Strategy::StartFirst {
            environment.restore(before);
        }
        node.reloads.update(|report| {
            (report.running, report.progress, report.summary) = (false, String::new(), Some(count.summary(false)));
            if let Some(Failure { reason, output }) = failure {
                (report.error, report.output) = (Some(reason), output);
            }
        });
        let findings = tokio::select! {
            findings = count.settle() => findings,
            () = until(|| node.reloads.report(None).is_some_and(|next| next.running)) => Vec::new(),
        };
        let summary = count.summary(true);
        let advice = count.advice().inspect(|advice| tracing::warn!("{advice}"));
        let for_cluster = (has_peers && options.strategy == Strategy::Restart).then(|| HOLDS_VISITORS.to_owned());
        node.reloads.settle(summary, findings.into_iter().chain(advice).chain(for_cluster));
        node.trace.add(Note::general(Kind::Deploy, &format!("the {command} {result}; {summary}")));
    }
}

/// The application's proxy may still send visitors to the addresses from `before` the deploy.
fn warn_if_moved(node: &NodeState, before: &[SocketAddr]) {
    let after = node.application.ports().addresses();
    if !after.is_empty() && before.iter().any(|address| !after.contains(address)) {
        let list = |all: &[SocketAddr]| all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let text =
            format!("the application has changed its port: it listens on {} instead of {}", list(&after), list(before));
        tracing::warn!("{text}");
        node.reloads.update(|report| report.warn(&text));
    }
}

async fn replace_all(
    node: &NodeState,
    options: ReloadOptions,
    runners: &[mpsc::Sender<Request>],
) -> Result<(), Failure> {
    for together in runners.chunks(if options.strategy == Strategy::Restart { runners.len() } else { 1 }) {
        let stopped = Arc::new(Barrier::new(together.len()));
        let replaced: Vec<_> = together.iter().map(|runner| replace(node, options, runner, stopped.clone())).collect();
        join_all(replaced).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

async fn replace(
    node: &NodeState,
    options: ReloadOptions,
    runner: &mpsc::Sender<Request>,
    stopped: Arc<Barrier>,
) -> Result<(), Failure> {
    let (done, result) = oneshot::channel();
    // A runner that has stopped drops `done`.
    let _ = runner.send(Request { options, stopped, done }).await;
    result.await.unwrap_or_else(|_| Err(Failure::new(STOPPING)))?;
    node.reloads.update(|report| report.replaced += 1);
    Ok(())
}
