//! The broadcasts of emitters, which are processes without clients that send their batches to one node.
//!
//! The node acts as a worker on behalf of its emitters: it numbers their operations in its *feed*, and sends that to all
//! nodes, which apply it like a worker's link. Order, history rooms, resume and recovery therefore work as for workers,
//! and a recovery token grows with the number of nodes instead of the number of emitters.
//!
//! | Module | Job |
//! |---|---|
//! | `hub` | Numbers and routes the batches |
//! | `recent` | Recognizes a batch that an emitter sends again |
//! | `wire` | The requests between nodes |
//! | `outbox` | Queues batches for one other node, and waits for its confirmations |
//! | `lag` | Decides whether emitters wait for that node |
//! | `stream` | Sends an outbox's bytes in chunks |
//! | `feed` | Applies one feed on this node |
//! | `storing` | Submits a feed's messages to their history rooms |

mod feed;
pub(crate) mod hub;
mod lag;
mod outbox;
mod recent;
mod storing;
mod stream;
mod wire;

use std::time::Duration;

use tokio::{sync::oneshot, time::timeout};

use crate::{
    state::NodeState,
    worker::emitted::{BatchId, Input, Place},
};

const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests from the other nodes where an earlier attempt has put a batch.
pub(crate) async fn find(node: &NodeState, batch: BatchId) -> Option<Place> {
    wire::find(node, batch, usize::MAX).await
}

/// Takes the feeds' positions from the other nodes. A session that began here without them would, on another node,
/// recover events from before its start.
pub(super) async fn learn_positions(node: &NodeState) {
    let heads = wire::query::<Vec<Place>>(node, wire::Request::Heads).await.concat();
    if !heads.is_empty() {
        let (done, applied) = oneshot::channel();
        node.workers.emitted().send(Input::Heads(heads, done));
        let _ = applied.await;
    }
}

/// Waits briefly until the lagging nodes have the batches of this node, which is shutting down.
pub(crate) async fn flush(node: &NodeState) {
    let (done, flushed) = oneshot::channel();
    node.workers.emitted().send(Input::Flush(done));
    let _ = timeout(FLUSH_TIMEOUT, flushed).await;
}
