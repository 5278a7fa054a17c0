//! Sends batches to one other node, in order, and again until it confirms them.
//!
//! Invariants:
//! - Emitters wait for a node that is slow, but not for one that is silent.
//! - The queue is bounded. A node that misses a batch detects the gap, and makes its clients recover.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mesh::{NodeId, RequestError};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    task::{AbortHandle, JoinSet},
};

use super::wire::{ChunkReply, Request};
use crate::{
    logging::log_limit::warn_limited,
    runtime::time::{sleep, timeout},
    shard::context::Context,
    worker::emitted::BatchId,
};

const QUEUE_BYTES: u32 = 64 << 20;
/// A node does not decode a much larger request.
const CHUNK_BYTES: usize = 60 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The same as for a worker's link.
const SILENT_AFTER: Duration = Duration::from_millis(1_500);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A stream is given up after this many refusals of one chunk.
const REFUSALS_MAX: usize = 100;

/// What became of a batch at a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Received,
    /// The node already had it from another feed.
    Duplicate,
    /// The node is silent or gone.
    Unknown,
    /// The node is of an earlier release.
    Unsupported(NodeId),
}

struct Item {
    id: Option<BatchId>,
    bytes: Bytes,
    done: oneshot::Sender<Outcome>,
    _share: OwnedSemaphorePermit,
}

/// The stream to one process of another node. Dropping it discards the queue.
pub(super) struct Outbox {
    items: mpsc::UnboundedSender<Item>,
    free: Arc<Semaphore>,
    silent: watch::Receiver<bool>,
    task: AbortHandle,
}

impl Outbox {
    pub(super) fn open(context: Arc<Context>, node: NodeId, stream: u64, tasks: &mut JoinSet<()>) -> Outbox {
        let ((items, queue), (set_silent, silent)) = (mpsc::unbounded_channel(), watch::channel(false));
        let task = tasks.spawn(Sender { context, node, stream, number: 0, silent: set_silent }.run(queue));
        Outbox { items, free: Arc::new(Semaphore::new(QUEUE_BYTES as usize)), silent, task }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.items.is_closed()
    }

    /// Queues an encoded batch, whether or not the result is awaited.
    pub(super) fn send(&self, id: Option<BatchId>, bytes: Bytes) -> impl Future<Output = Outcome> + use<> {
        let ((done, outcome), mut silent) = (oneshot::channel(), self.silent.clone());
        let weight = u32::try_from(size_of::<Item>() + bytes.len()).unwrap_or(u32::MAX).min(QUEUE_BYTES / 2);
        match self.free.clone().try_acquire_many_owned(weight) {
            Ok(share) => drop(self.items.send(Item { id, bytes, done, _share: share })),
            Err(_) => warn_limited!("a node is 64 MiB behind the emitters; it will close its clients' transports"),
        }
        async move {
            tokio::select! {
                biased;
                outcome = outcome => outcome.unwrap_or(Outcome::Unknown),
                _ = silent.wait_for(|silent| *silent) => Outcome::Unknown,
            }
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Sender {
    context: Arc<Context>,
    node: NodeId,
    stream: u64,
    /// The number of the next chunk.
    number: u64,
    silent: watch::Sender<bool>,
}

impl Sender {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Item>) {
        while let Some(first) = queue.recv().await {
            let (mut bytes, mut items) = (first.bytes.to_vec(), vec![first]);
            while bytes.len() < CHUNK_BYTES
                && let Ok(item) = queue.try_recv()
            {
                bytes.extend_from_slice(&item.bytes);
                items.push(item);
            }
            let result = self.send_all(&bytes).await;
            for Item { id, done, .. } in items {
                let _ = done.send(match &result {
                    Ok(duplicates) if id.is_some_and(|id| duplicates.contains(&id)) => Outcome::Duplicate,
                    Ok(_) => Outcome::Received,
                    Err(outcome) => *outcome,
                });
            }
            if result == Err(Outcome::Unknown) {
                return;
            }
        }
    }

    async fn send_all(&mut self, bytes: &[u8]) -> Result<Vec<BatchId>, Outcome> {
        let mut duplicates = Vec::new();
        for chunk in bytes.chunks(CHUNK_BYTES) {
            duplicates.extend(self.send_watched(chunk).await?);
            self.number += 1;
        }
        Ok(duplicates)
    }

    async fn send_watched(&self, chunk: &[u8]) -> Result<Vec<BatchId>, Outcome> {
        let mut sending = std::pin::pin!(self.send(chunk));
        if let Ok(result) = timeout(SILENT_AFTER, &mut sending).await {
            return result;
        }
        self.silent.send_replace(true);
        let result = sending.await;
        self.silent.send_replace(false);
        result
    }

    async fn send(&self, chunk: &[u8]) -> Result<Vec<BatchId>, Outcome> {
        let mesh = self.context.mesh.as_ref().ok_or(Outcome::Unknown)?;
        let body = Request::Chunk { stream: self.stream, number: self.number }.encode(chunk);
        let mut refusals = 0;
        while refusals < REFUSALS_MAX {
            match mesh.request(self.node, body.clone(), REQUEST_TIMEOUT).await {
                Ok(reply) => {
                    return serde_json::from_slice::<ChunkReply>(&reply).ok().flatten().ok_or(Outcome::Unknown);
                }
                Err(RequestError::Refused) if self.number == 0 => return Err(Outcome::Unsupported(self.node)),
                Err(error) => refusals += usize::from(error == RequestError::Refused),
            }
            sleep(RETRY_PAUSE).await;
        }
        warn_limited!(node = self.node.0, "a node refuses the emitters' events; it will close its clients' transports");
        Err(Outcome::Unknown)
    }
}
