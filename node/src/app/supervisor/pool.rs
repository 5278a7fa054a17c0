//! Runs the executions that belong to no runner.

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::sync::mpsc;

/// Returns a queue, and the future that runs its items concurrently. The caller bounds their number.
pub(super) fn pool<T, F>(run: fn(T) -> F) -> (mpsc::UnboundedSender<T>, impl Future<Output = !>)
where
    F: Future<Output = ()>,
{
    let (queue, mut added) = mpsc::unbounded_channel();
    let run_all = async move {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(item) = added.recv() => running.push(run(item)),
                Some(()) = running.next() => {}
                else => return std::future::pending().await,
            }
        }
    };
    (queue, run_all)
}
