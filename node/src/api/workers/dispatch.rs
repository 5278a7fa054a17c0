//! Passes a link's commands to the shards, in batches and in order.
//!
//! Invariant: a command is passed on only with a share of each budget that it needs. Waiting for a share stops the link
//! from being read. The commands before it are passed on first, because the share may be free only after they have run.

use std::sync::{Arc, Weak};

use mesh::room::RoomKey;
use tokio::sync::{
    OwnedSemaphorePermit, Semaphore,
    mpsc::{UnboundedSender, unbounded_channel},
};

use super::{exporting, journaling, vetting::Vetting};
use crate::{
    runtime::clock,
    shard::{context::Context, message::Message, online},
    worker::{
        ProtocolError,
        batch::{Batch, Input, JointReply, Share, Shared, WorkerMessage},
        command::{Action, Command, Edit, Publish, Query},
        link::Link,
    },
};

/// Bytes of commands that the shards have not processed. It is well below what a client may be behind.
const TURN_BYTES: usize = 512 << 10;
/// Bytes of commands that have not been applied on every shard, mostly because they wait for a history room.
const DEFERRED_BYTES: usize = 32 << 20;
/// What a command is charged in addition to its frame.
const COMMAND_BYTES: usize = 256;
/// Bytes of submitted messages without a reply, and the least that one is charged. A slot accepts twice as much.
const SUBMITTED_BYTES: usize = 2 << 20;
const SUBMITTED_BYTES_MIN: usize = 4 << 10;
/// Bytes of edits that have no reply.
const EDITED_BYTES: usize = 8 << 20;
/// Joins with history that have no reply.
const JOINS: usize = 256;
/// Reads of history that have no reply.
const READS: usize = 8;
/// Counts and lists of users that have no reply.
const QUERIES: usize = 64;

/// A bounded resource of one link.
struct Budget {
    free: Arc<Semaphore>,
    size: usize,
}

impl Budget {
    fn new(size: usize) -> Budget {
        Budget { free: Arc::new(Semaphore::new(size)), size }
    }

    fn has(&self, amount: usize) -> bool {
        self.free.available_permits() >= amount.min(self.size)
    }

    /// Waits for a share. An amount beyond the budget waits until it can have all of it.
    async fn take(&self, amount: usize) -> Share {
        let amount = u32::try_from(amount.min(self.size)).unwrap_or(u32::MAX);
        match self.free.clone().acquire_many_owned(amount).await {
            Ok(share) => Arc::new(share),
            // The semaphore is never closed.
            Err(_) => std::future::pending().await,
        }
    }
}

/// The commands that have been read from a link and not passed on.
struct Batches<'a> {
    context: &'a Context,
    link: Arc<Link>,
    /// Indexed by shard.
    inputs: Vec<Vec<Input>>,
    bytes: usize,
    turn: Budget,
    deferred: Budget,
}

impl Batches<'_> {
    /// Adds a command for one shard. A shard that does not exist has no connections, so the command is ignored.
    fn push(&mut self, shard: usize, input: Input) {
        if let Some(inputs) = self.inputs.get_mut(shard) {
            inputs.push(input);
        }
    }

    /// Adds a command for the shard that runs a room's slot.
    fn push_for_room(&mut self, room: &RoomKey, input: Input) {
        self.push(self.context.shard_of_slot(room.slot()).into(), input);
    }

    fn push_shared(&mut self, shared: &Shared) {
        self.inputs.iter_mut().for_each(|inputs| inputs.push(Input::Shared(shared.clone())));
    }

    async fn take_share(&mut self, budget: &Budget, amount: usize) -> Share {
        if !budget.has(amount) {
            self.flush().await;
        }
        budget.take(amount).await
    }

    /// Returns the share that the shards hold until they have applied the commands.
    async fn flush(&mut self) -> Weak<OwnedSemaphorePermit> {
        let bytes = std::mem::take(&mut self.bytes);
        if self.inputs.iter().all(Vec::is_empty) {
            return Weak::new();
        }
        let (memory, turn) = (self.deferred.take(bytes).await, self.turn.take(bytes).await);
        for (shard, inputs) in self.context.shards.iter().zip(&mut self.inputs).filter(|(_, it)| !it.is_empty()) {
            let (inputs, turn, memory) = (std::mem::take(inputs), turn.clone(), memory.clone());
            shard.send(Message::Worker(WorkerMessage::Batch(Batch {
                link: self.link.id(),
                inputs,
                bytes,
                turn,
                memory,
            })));
        }
        Arc::downgrade(&memory)
    }
}

/// Routes the commands of one link.
pub(super) struct Dispatcher<'a> {
    batches: Batches<'a>,
    submitted: Budget,
    joins: Budget,
    reads: Budget,
    edited: Budget,
    edits: UnboundedSender<(Edit, Share)>,
    queried: Budget,
    queries: UnboundedSender<(Query, Share)>,
    /// The position of the next frame, or 0.
    position: u64,
}

impl<'a> Dispatcher<'a> {
    pub(super) fn new(
        context: &'a Context,
        link: Arc<Link>,
        edits: UnboundedSender<(Edit, Share)>,
        queries: UnboundedSender<(Query, Share)>,
    ) -> Dispatcher<'a> {
        let inputs = context.shards.iter().map(|_| Vec::new()).collect();
        let (turn, deferred) = (Budget::new(TURN_BYTES), Budget::new(DEFERRED_BYTES));
        Dispatcher {
            batches: Batches { context, link, inputs, bytes: 0, turn, deferred },
            submitted: Budget::new(SUBMITTED_BYTES),
            joins: Budget::new(JOINS),
            reads: Budget::new(READS),
            edited: Budget::new(EDITED_BYTES),
            edits,
            queried: Budget::new(QUERIES),
            queries,
            position: 0,
        }
    }

    /// For the link of emitters, which send no edits or queries.
    pub(super) fn for_emitters(context: &'a Context, link: Arc<Link>) -> Dispatcher<'a> {
        Dispatcher::new(context, link, unbounded_channel().0, unbounded_channel().0)
    }

    /// Handles a command whose frame has `bytes` bytes, or adds it to the batches of the shards that it concerns.
    pub(super) async fn dispatch(&mut self, mut command: Command, bytes: usize) -> Result<(), ProtocolError> {
        let batches = &mut self.batches;
        let (journal, position) = (batches.context.workers.journal(), std::mem::take(&mut self.position));
        journaling::record(journal, batches.link.hello().source(), position, &mut command);
        exporting::export(batches.context, &batches.link.hello().id, &command);
        match command {
            Command::Position(next) => {
                self.position = next;
                return Ok(());
            }
            // The shards take the positions of other commands from the commands themselves.
            Command::Park { socket, .. } => {
                for inputs in &mut batches.inputs {
                    inputs.extend([Input::Position(position), Input::Parked(socket.clone())]);
                }
            }
            Command::Ready => {
                batches.link.set_ready();
                Vetting(batches.context).review();
            }
            Command::Profile(profile) => {
                Vetting(batches.context).accept(&batches.link.hello().id, &profile).map_err(ProtocolError::Refused)?;
                batches.link.set_profile(profile);
                Vetting(batches.context).review();
            }
            Command::Evicted { request } => batches.link.confirm_eviction(request),
            Command::Hello(_) => return Err(ProtocolError::Hello),
            Command::Ping => {}
            Command::Credit(bytes) => batches.link.add_credit(bytes),
            Command::Relay { receiver, message } => {
                batches.context.workers.relay(&batches.link.hello().id, &receiver, &message, &batches.context.metrics);
            }
            Command::Verdict(conn, verdict) => batches.push(conn.shard(), Input::Verdict(conn, verdict)),
            Command::Handover(reply) => batches.push(reply.shard(), Input::Handover(reply)),
            Command::Connection(conn, action) => {
                let reads_history = matches!(action, Action::JoinHistory { .. });
                let share = if reads_history { Some(batches.take_share(&self.joins, 1).await) } else { None };
                batches.push(conn.shard(), Input::Connection(conn, action, share));
            }
            Command::Broadcast(broadcast) => batches.push_shared(&Shared::Broadcast(Arc::new(broadcast))),
            Command::BroadcastAck { request, timeout, broadcast } => {
                let reply = JointReply::counting(batches.link.clone(), request);
                batches.push_shared(&Shared::BroadcastAck { broadcast: Arc::new(broadcast), timeout, reply });
            }
            Command::Bulk(bulk) => batches.push_shared(&Shared::Bulk(Arc::new(bulk))),
            Command::Publish(publish) => self.publish(Arc::new(publish), bytes).await,
            Command::Read { request, namespace, room, range } => {
                let (key, share) = (RoomKey::new(&namespace, &room), batches.take_share(&self.reads, 1).await);
                batches.push_for_room(&key, Input::Read { request, namespace, room, range, share });
            }
            Command::Edit(edit) => {
                let share = batches.take_share(&self.edited, COMMAND_BYTES + bytes).await;
                // The receiver lives as long as the link is read.
                drop(self.edits.send((edit, share)));
            }
            Command::Query(query) => drop(self.queries.send((query, batches.take_share(&self.queried, 1).await))),
            Command::Handled(handled) => {
                batches.push_for_room(&RoomKey::of_users(online::bucket_of(&handled.user)), Input::Handled(handled));
            }
            Command::Sync { request } => {
                batches.push_shared(&Shared::Sync(JointReply::empty(batches.link.clone(), request)));
            }
            Command::Stop(window) => {
                batches.link.set_stopping();
                Vetting(batches.context).review();
                batches.push_shared(&Shared::Stop(clock::now() + window));
            }
        }
        self.batches.bytes += COMMAND_BYTES + bytes;
        Ok(())
    }

    /// Passes the batches to the shards.
    pub(super) async fn flush(&mut self) {
        self.batches.flush().await;
    }

    /// Dispatches an emitter's command under a position, which may be 0 for none.
    pub(super) async fn dispatch_at(&mut self, position: u64, command: Command, bytes: usize) {
        self.position = position;
        // Only `HELLO` fails, which an emitter cannot send.
        let _ = self.dispatch(command, bytes).await;
    }

    /// Flushes, and records that nothing up to `position` is missing. The result dangles once all is applied.
    pub(super) async fn flush_at(&mut self, position: u64) -> Weak<OwnedSemaphorePermit> {
        let batches = &mut self.batches;
        batches.context.workers.journal().advance(batches.link.hello().source(), position);
        batches.inputs.iter_mut().for_each(|inputs| inputs.push(Input::Position(position)));
        batches.flush().await
    }

    async fn publish(&mut self, publish: Arc<Publish>, bytes: usize) {
        if let Some(request) = publish.submit {
            let share = self.batches.take_share(&self.submitted, bytes.max(SUBMITTED_BYTES_MIN)).await;
            let room = RoomKey::new(&publish.broadcast.target.namespace, &publish.room);
            self.batches.push_for_room(&room, Input::Submit { request, publish: publish.clone(), share });
        }
        if publish.is_marker {
            self.batches.push_shared(&Shared::Marker(publish));
        }
    }
}
