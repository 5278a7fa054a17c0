//! Applies one feed on this node, through a link that the shards treat as that of a worker without connections.
//!
//! Invariants:
//! - A link covers positions without a gap. After a gap the feed links again, as a worker does whose link broke.
//! - The queue is bounded by its senders, which wait for their batches.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use mesh::NodeId;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    task::JoinSet,
};

use super::{
    storing::{self, Job},
    wire::{Header, Origin},
};
use crate::{
    links::{absence, dispatch::Dispatcher},
    metrics::WorkerLinkEnd,
    runtime::{
        clock,
        time::{sleep, timeout},
    },
    shard::context::Context,
    worker::{
        batch::WorkerMessage,
        command::{Command, Hello, Start},
        continuity::Reached,
        emitted::{Operations, Place},
        link::Link,
    },
};

/// A running node sends a heartbeat every second.
pub(super) const UNLINK_AFTER: Duration = Duration::from_secs(10);
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// Longer than an operation can wait for a history room.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(4);
const PREDECESSOR_POLL: Duration = Duration::from_millis(1);

/// Shows whether the shards have applied a batch. They hold shares of its link's budget until then.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<OnceLock<Vec<Weak<OwnedSemaphorePermit>>>>);

impl Progress {
    /// Ends the wait for a batch that will not arrive.
    pub(super) fn abandon(&self) {
        let _ = self.0.set(Vec::new());
    }

    async fn applied(&self) {
        while self.0.get().is_none_or(|shares| shares.iter().any(|share| share.strong_count() > 0)) {
            sleep(PREDECESSOR_POLL).await;
        }
    }
}

pub(super) struct Batch {
    pub(super) header: Header,
    pub(super) operations: Operations,
    /// `None` if this node already has the operations, so that they only advance the position.
    pub(super) progress: Option<Progress>,
    pub(super) predecessor: Option<Progress>,
    /// This node passes on the messages for workers. They are linked to all nodes, so only one may.
    pub(super) relays: bool,
    /// This node had clients when the operation before the batch was accepted.
    pub(super) had_clients: bool,
    pub(super) dispatched: oneshot::Sender<()>,
}

/// The handle of a feed's task.
pub(super) struct Feed {
    batches: mpsc::UnboundedSender<Batch>,
    jobs: mpsc::UnboundedSender<Job>,
}

impl Feed {
    pub(super) fn start(context: Arc<Context>, tasks: &mut JoinSet<()>) -> Feed {
        let ((batches, queue), (jobs, to_store)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        tasks.spawn(async move { Applier { context: &context, queue, position: 0 }.run(to_store).await });
        Feed { batches, jobs }
    }

    /// The worker id under which the feed of a place links.
    pub(super) fn id_of(place: Place) -> String {
        String::from_utf8_lossy(&place.feed.to_be_bytes()).into_owned()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.batches.is_closed()
    }

    pub(super) fn apply(&self, batch: Batch) {
        let _ = self.batches.send(batch);
    }

    pub(super) fn store(&self, job: Job) {
        let _ = self.jobs.send(job);
    }
}

struct Applier<'a> {
    context: &'a Context,
    queue: mpsc::UnboundedReceiver<Batch>,
    position: u64,
}

impl Applier<'_> {
    async fn run(mut self, mut jobs: mpsc::UnboundedReceiver<Job>) {
        let (context, mut next) = (self.context, self.queue.recv().await);
        while let Some(first) = next {
            let link = self.link(first.header.place, first.had_clients).await;
            next = crate::runtime::random::select! {
                after_gap = self.apply_from(first, &link) => after_gap,
                () = storing::run(context, &link, &mut jobs) => None,
            };
            link.end(WorkerLinkEnd::Closed, "");
            context.workers.journal().unlink(link.hello().source(), clock::wall_us());
            context.send_to_shards(|| WorkerMessage::Unlinked(link.id()));
            let reached = Reached { last: self.position, shared: self.position };
            context.workers.continuity().unlink(&link.hello().id, reached, clock::now());
            if next.is_none() {
                next = timeout(FORGET_AFTER, self.queue.recv()).await.ok().flatten();
            }
        }
    }

    async fn link(&mut self, place: Place, had_clients: bool) -> Arc<Link> {
        let (context, id) = (self.context, Feed::id_of(place));
        self.position = self.position.max(context.workers.continuity().link_feed(&id));
        let has_gap = place.after > self.position && had_clients;
        let lost_rooms =
            if has_gap { absence::rooms_between(context, &id, self.position, place.after).await } else { None };
        let start = if has_gap && lost_rooms.is_none() { Start::Gap } else { Start::Fresh };
        self.position = self.position.max(place.after);
        let link = context.workers.unlisted(Hello {
            id,
            name: "emitters".to_owned(),
            number: self.position,
            position: self.position,
            start,
            lost_rooms,
            ..Hello::default()
        });
        context.workers.journal().link(link.hello().source(), self.position);
        context.send_to_shards(|| WorkerMessage::Linked(link.clone()));
        link
    }

    /// Applies batches until the feed is silent, or until one follows a gap. Returns that one.
    async fn apply_from(&mut self, mut batch: Batch, link: &Arc<Link>) -> Option<Batch> {
        let mut dispatcher = Dispatcher::for_emitters(self.context, link.clone());
        // The time that this feed waits for causally earlier operations adds up until `note_drained` resets it. Reset
        // it only after all batches that were in the queue together have been applied; `queued` counts them down.
        let mut queued = 0;
        while batch.header.place.after <= self.position {
            if queued == 0 {
                queued = 1 + self.queue.len();
                dispatcher.note_drained();
            }
            queued -= 1;
            self.apply(batch, &mut dispatcher).await;
            batch = timeout(UNLINK_AFTER, self.queue.recv()).await.ok()??;
        }
        Some(batch)
    }

    async fn apply(&mut self, batch: Batch, dispatcher: &mut Dispatcher<'_>) {
        let Batch { header, operations, progress, predecessor, relays, dispatched, .. } = batch;
        let mut shares = Vec::new();
        if header.place.after == self.position && !operations.is_empty() {
            if let Some(predecessor) = predecessor {
                let _ = timeout(PREDECESSOR_TIMEOUT, predecessor.applied()).await;
            }
            if let Some(Origin { node, stamp, removals }) = header.origin {
                dispatcher.set_node(NodeId(node));
                dispatcher.dispatch_at(0, Command::After(stamp), 0).await;
                dispatcher.dispatch_at(0, Command::AfterRemovals(removals), 0).await;
            }
            for (index, (command, bytes)) in operations.into_iter().enumerate() {
                self.position += 1;
                if progress.is_some() && (relays || !matches!(command, Command::Relay { .. })) {
                    let is_stored = header.stored.binary_search(&index).is_ok();
                    let command = if is_stored { storing::marker(command, self.position) } else { command };
                    let is_volatile = matches!(&command, Command::Broadcast(broadcast) if broadcast.volatile);
                    dispatcher.dispatch_at(if is_volatile { 0 } else { self.position }, command, bytes).await;
                }
            }
            shares = dispatcher.flush_at(self.position).await;
        }
        if let Some(progress) = progress {
            let _ = progress.0.set(shares);
        }
        let _ = dispatched.send(());
    }
}
