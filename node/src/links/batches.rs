//! Collects the commands that have been read from a link, in one batch for each shard that they concern.
//!
//! Invariant: a shard receives an operation unless it has no member of the operation's rooms, is about to get none, and
//! has applied the link's earlier operations on them.

use std::sync::Arc;

use bytestring::ByteString;
use mesh::room::RoomKey;
use smallvec::SmallVec;

use super::{barrier::Barrier, budget::Budget, removals, unapplied::Unapplied};
use crate::{
    runtime::clock,
    shard::{context::Context, message::Message},
    worker::{
        batch::{Batch, Input, Lease, Share, Shared, WorkerMessage},
        causes::Sender,
        link::Link,
        progress::Routed,
        room_index::{ANY_ROOM, RoomIndex, ShardSet, Wildcard, bucket},
    },
};

/// Bytes of commands that the shards have not processed. It is well below what a client may be behind.
const TURN_BYTES: usize = 512 << 10;
/// Bytes of commands that have not been applied on every shard, mostly because they wait for a history room.
const DEFERRED_BYTES: usize = 32 << 20;

/// What has been collected for one shard.
#[derive(Default)]
struct Collected {
    inputs: Vec<Input>,
    /// Present if any of the inputs may add a member to a room.
    wildcard: Option<Wildcard>,
    /// The last position that an input for this shard has stated.
    position: u64,
}

/// The batches of one link that have not been passed on.
pub(super) struct Batches<'a> {
    context: &'a Context,
    link: Arc<Link>,
    /// Indexed by shard.
    collected: Vec<Collected>,
    /// The shards that have inputs.
    filled: Vec<usize>,
    bytes: usize,
    unapplied: Unapplied,
    barrier: Barrier,
    turn: Budget,
    deferred: Budget,
    sender: Sender<'a>,
    /// The position of the last bulk join, leave or disconnect in the collected batches.
    removal: Option<u64>,
}

impl<'a> Batches<'a> {
    pub(super) fn new(context: &'a Context, link: Arc<Link>, sender: Sender<'a>) -> Batches<'a> {
        let collected = context.shards.iter().map(|_| Collected::default()).collect();
        let (turn, deferred) = (Budget::new(TURN_BYTES), Budget::new(DEFERRED_BYTES));
        // Only two kinds of link wait until the shards have applied their bulk operations: links that another node
        // forwards, and local links of an instance with several worker processes. An instance's only process need not
        // wait, because it applies its bulk operations to its own sockets itself.
        let has_siblings = context.settings().config.launch.as_ref().is_some_and(|launch| launch.processes > 1);
        let barrier = Barrier::new(sender.is_stamped() || (link.hello().is_own && has_siblings));
        let (unapplied, filled, removal) = (Unapplied::new(), Vec::new(), None);
        Batches { context, link, collected, filled, bytes: 0, unapplied, barrier, turn, deferred, sender, removal }
    }

    pub(super) fn sender(&mut self) -> &mut Sender<'a> {
        &mut self.sender
    }

    /// Adds a command for one shard. A shard that does not exist has no connections, so the command is ignored.
    pub(super) fn push(&mut self, shard: usize, input: Input) {
        let Batches { context, link, collected, filled, .. } = self;
        if let Some(collected) = collected.get_mut(shard) {
            filled.extend(collected.inputs.is_empty().then_some(shard));
            collected.push(shard, input, &mut link.progress().lock(), context.workers.room_index());
        }
    }

    /// Adds a command for the shard that runs a room's slot.
    pub(super) fn push_for_room(&mut self, room: &RoomKey, input: Input) {
        self.push(self.context.shard_of_slot(room.slot()).into(), input);
    }

    /// Adds a command for each shard that it may concern.
    pub(super) fn push_shared(&mut self, shared: &Shared) {
        let position = shared.numbered().map_or(0, |(position, _)| position);
        let mut buckets: SmallVec<u32, 4> = shared.rooms().iter().map(|room| bucket(room)).collect();
        if buckets.is_empty() && !shared.concerns_every_shard() {
            buckets.push(ANY_ROOM);
        }
        self.unapplied.forget_applied();
        let at_least = if shared.concerns_every_shard() { ShardSet::ALL } else { ShardSet::NONE };
        let at_least = buckets.iter().fold(at_least, |shards, bucket| shards | self.unapplied.shards_of(*bucket));
        let shards = self.route(position, &buckets, at_least, || Input::Shared(shared.clone()));
        buckets.into_iter().for_each(|bucket| self.unapplied.insert(bucket, shards));
        let Shared::Bulk(bulk) = shared else { return };
        if shards != ShardSet::NONE && !self.barrier.note_bulk(clock::now()) {
            self.context.metrics.worker_causes_skipped.inc();
        }
        if position > 0 && self.context.mesh.is_some() {
            self.sender.note_removal(bulk);
            self.removal = Some(position);
        }
    }

    /// Waits until the shards have applied this link's earlier bulk joins, leaves and disconnects, if `self.barrier`
    /// requires that. Call it before any command that can trigger an application's handler, so that the handler sees
    /// their effects.
    pub(super) async fn await_bulk_operations(&mut self) {
        if self.barrier.is_due() {
            self.flush().await;
        }
    }

    /// Adds a worker's last report on a socket, for the shard that may still have that socket.
    pub(super) fn push_parked(&mut self, position: u64, socket: &ByteString) {
        self.route(position, &[bucket(socket)], ShardSet::NONE, || Input::Parked { socket: socket.clone(), position });
    }

    /// Records that nothing up to `position` is missing.
    pub(super) fn advance(&mut self, position: u64) {
        self.route(position, &[], ShardSet::NONE, || Input::Position(position));
    }

    /// Adds an operation for the shards of these rooms, and for `at_least`. Its `position` is 0 if it has none.
    fn route(&mut self, position: u64, buckets: &[u32], at_least: ShardSet, input: impl Fn() -> Input) -> ShardSet {
        let (index, mut routed) = (self.context.workers.room_index(), self.link.progress().lock());
        let shards = index.shards_of(buckets) | at_least;
        for shard in shards.iter(self.collected.len()) {
            let collected = &mut self.collected[shard];
            self.filled.extend(collected.inputs.is_empty().then_some(shard));
            collected.push(shard, input(), &mut routed, index);
            collected.position = collected.position.max(position);
        }
        routed.advance(position);
        shards
    }

    /// Charges the batches for a command.
    pub(super) fn add_bytes(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Waits for a share of another budget. That may be free only after the earlier commands have run.
    pub(super) async fn take_share(&mut self, budget: &Budget, amount: usize) -> Share {
        if !budget.has(amount) {
            self.flush().await;
            // The wait below can last as long as a failover, so mark this link as idle. Other links that wait for its
            // bulk operations give up soon if it is idle, but only after seconds if it is busy.
            self.sender.set_busy(false);
        }
        budget.take(amount).await
    }

    pub(super) fn unapplied(&self) -> &Unapplied {
        &self.unapplied
    }

    /// As [`Batches::flush`] for a link that has ended, which need not wait for its budgets.
    pub(super) async fn finish(mut self) {
        (self.bytes, self.barrier) = (0, Barrier::new(false));
        self.flush().await;
    }

    /// Passes the batches to the shards.
    pub(super) async fn flush(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        self.sender.begin_flush();
        if let Some(position) = self.removal.take() {
            removals::announce(self.context, (self.link.hello().source(), position));
        }
        if !self.filled.is_empty() {
            self.send(bytes).await;
        }
        if self.barrier.take_due() {
            let began = clock::now();
            // `self.turn` limits the bytes that the shards have yet to process. Taking all of it waits until every
            // shard has finished the event-loop iteration in which it received its batch.
            self.turn.take(TURN_BYTES).await;
            self.barrier.charge(began, clock::now());
        }
        self.sender.end_flush();
    }

    async fn send(&mut self, bytes: usize) {
        let (memory, turn) = (self.deferred.take(bytes).await, self.turn.take(bytes).await);
        for shard in self.filled.drain(..) {
            let Collected { inputs, wildcard, .. } = &mut self.collected[shard];
            let (inputs, lease) = (std::mem::take(inputs), Lease::new(memory.clone(), wildcard.take()));
            let batch = Batch { link: self.link.id(), inputs, bytes, turn: turn.clone(), lease };
            self.context.shards[shard].send(Message::Worker(WorkerMessage::Batch(batch)));
        }
        self.unapplied.forget_applied();
        self.unapplied.note_flush(&memory);
    }
}

impl Collected {
    fn push(&mut self, shard: usize, input: Input, routed: &mut Routed, index: &Arc<RoomIndex>) {
        if self.inputs.is_empty() {
            routed.begin_batch(shard);
        }
        // A join must be recorded after the broadcasts that preceded it, or a recovery would replay them.
        if self.position < routed.position() {
            self.position = routed.position();
            self.inputs.push(Input::Position(self.position));
        }
        if input.may_add_members() {
            self.wildcard.get_or_insert_with(|| index.wildcard(shard));
        }
        self.inputs.push(input);
    }
}
