//! Runs tasks concurrently. The supervisor uses it for the processes that a reload leaves running: old ones that still
//! serve their clients, and new ones that it has given up on.

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::sync::mpsc;

/// Returns a queue, and a future that calls `run` concurrently on each queued item. The queue is unbounded, so the
/// caller must limit the items.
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
