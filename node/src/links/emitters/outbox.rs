//! The batches that one other node has not confirmed, and an emitter's wait for the confirmations.
//!
//! Invariants:
//! - Emitters do not wait for a silent node, nor for a lagging one once enough others have the batch.
//! - The queue is bounded. A node that misses a batch detects the gap, and makes its clients recover.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::join_all;
use mesh::NodeId;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    task::{AbortHandle, JoinSet},
};

use super::{
    lag::{Lag, Pace},
    stream::{Broken, Confirmed, Stream},
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::Evicted,
    runtime::{clock, random, time::sleep},
    shard::context::Context,
    worker::emitted::BatchId,
};

const QUEUE_BYTES: u32 = 64 << 20;
/// How often the pace is updated while no confirmation arrives.
const PACE_INTERVAL: Duration = Duration::from_millis(50);

/// What became of a batch at a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Received,
    /// The node already had it from another feed.
    Duplicate,
    /// The node lags, is silent or is gone.
    Unknown,
}

/// A batch on its way to one node. Dropping this does not cancel it.
pub(super) struct Delivery {
    outcome: oneshot::Receiver<Outcome>,
    pace: watch::Receiver<Pace>,
}

/// Waits for the outcomes of a batch. Once `enough` nodes have it, that of a lagging one is [`Outcome::Unknown`].
pub(super) async fn outcomes(deliveries: Vec<Delivery>, enough: usize) -> Vec<Outcome> {
    let holders = &watch::Sender::new(0);
    let waits = deliveries.into_iter().map(|Delivery { outcome, mut pace }| async move {
        let (mut held_by, mut later_pace) = (holders.subscribe(), pace.clone());
        let dispensable = async {
            let _ = held_by.wait_for(|nodes| *nodes >= enough).await;
            let _ = later_pace.wait_for(|pace| *pace == Pace::Lagging).await;
        };
        let outcome = tokio::select! {
            biased;
            outcome = outcome => outcome.unwrap_or(Outcome::Unknown),
            _ = pace.wait_for(|pace| *pace == Pace::Silent) => Outcome::Unknown,
            () = dispensable => Outcome::Unknown,
        };
        if matches!(outcome, Outcome::Received | Outcome::Duplicate) {
            holders.send_modify(|nodes| *nodes += 1);
        }
        outcome
    });
    join_all(waits).await
}

struct Item {
    id: Option<BatchId>,
    bytes: Bytes,
    queued_at: Instant,
    done: oneshot::Sender<Outcome>,
    _share: OwnedSemaphorePermit,
}

/// The stream to one process of another node. Dropping it discards the queue.
pub(super) struct Outbox {
    items: mpsc::UnboundedSender<Item>,
    free: Arc<Semaphore>,
    pace: watch::Receiver<Pace>,
    task: AbortHandle,
}

impl Outbox {
    pub(super) fn open(context: Arc<Context>, node: NodeId, tasks: &mut JoinSet<()>) -> Outbox {
        let ((items, queue), (set_pace, pace)) = (mpsc::unbounded_channel(), watch::channel(Pace::Awaited));
        let sender = Sender {
            stream: Stream::new(context, node),
            items: VecDeque::new(),
            queued_bytes: 0,
            confirmed_bytes: 0,
            lag: Lag::new(clock::now()),
            pace: set_pace,
        };
        let task = tasks.spawn(sender.run(queue));
        Outbox { items, free: Arc::new(Semaphore::new(QUEUE_BYTES as usize)), pace, task }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.items.is_closed()
    }

    /// Whether the node may lack batches for which their emitters have not waited.
    pub(super) fn is_behind(&self) -> bool {
        *self.pace.borrow() != Pace::Silent && self.free.available_permits() < QUEUE_BYTES as usize
    }

    /// Queues an encoded batch.
    pub(super) fn send(&self, context: &Context, id: Option<BatchId>, bytes: Bytes) -> Delivery {
        let (done, outcome) = oneshot::channel();
        let weight = u32::try_from(size_of::<Item>() + bytes.len()).unwrap_or(u32::MAX).min(QUEUE_BYTES / 2);
        let waiting = QUEUE_BYTES as usize - self.free.available_permits();
        context.pressure.note_backlog(waiting);
        match self.free.clone().try_acquire_many_owned(weight) {
            // A node that replies slows the emitters down instead.
            Ok(_) if waiting > context.pressure.backlog_bytes_max() && *self.pace.borrow() == Pace::Silent => {
                context.metrics.memory_evicted_bytes.of(Evicted::Backlog).inc_by(bytes.len() as u64);
                warn_limited!(
                    "a node is behind the emitters while memory is short; it will close its clients' transports"
                );
            }
            Ok(share) => drop(self.items.send(Item { id, bytes, queued_at: clock::now(), done, _share: share })),
            Err(_) => warn_limited!("a node is 64 MiB behind the emitters; it will close its clients' transports"),
        }
        Delivery { outcome, pace: self.pace.clone() }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Sender {
    stream: Stream,
    /// The unconfirmed batches, oldest first.
    items: VecDeque<Item>,
    queued_bytes: usize,
    /// The confirmed part of the oldest batch.
    confirmed_bytes: usize,
    lag: Lag,
    pace: watch::Sender<Pace>,
}

impl Sender {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Item>) {
        loop {
            random::select! {
                Some(item) = queue.recv() => self.push(item),
                result = self.stream.next() => match result {
                    Ok(confirmed) => self.confirm(&confirmed),
                    Err(Broken) => return,
                },
                () = sleep(PACE_INTERVAL), if !self.items.is_empty() => {}
            }
            // Batches that arrive together share a chunk.
            while let Ok(item) = queue.try_recv() {
                self.push(item);
            }
            self.update_pace();
        }
    }

    fn push(&mut self, item: Item) {
        self.stream.push(item.bytes.clone());
        self.queued_bytes += item.bytes.len();
        self.items.push_back(item);
    }

    fn confirm(&mut self, Confirmed { bytes, duplicates }: &Confirmed) {
        self.lag.note_reply(clock::now());
        self.update_pace();
        self.queued_bytes -= bytes;
        self.confirmed_bytes += bytes;
        while let Some(item) = self.items.pop_front_if(|item| item.bytes.len() <= self.confirmed_bytes) {
            self.confirmed_bytes -= item.bytes.len();
            let is_duplicate = item.id.is_some_and(|id| duplicates.contains(&id));
            let _ = item.done.send(if is_duplicate { Outcome::Duplicate } else { Outcome::Received });
        }
    }

    fn update_pace(&mut self) {
        let pace = self.lag.update(self.items.front().map(|item| item.queued_at), self.queued_bytes, clock::now());
        self.pace.send_if_modified(|current| std::mem::replace(current, pace) != pace);
    }
}
