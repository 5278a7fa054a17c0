//! Handles each command of a link, or routes it to the shards.
//!
//! Invariant: a command is passed on only with a share of each budget that it needs. Waiting for a share stops the link
//! from being read.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use mesh::{NodeId, room::RoomKey};
use tokio::sync::{
    OwnedSemaphorePermit,
    mpsc::{UnboundedSender, unbounded_channel},
};

use super::{
    batches::Batches, budget::Budget, exporting, faults, journaling, removals, repeated::Sample, replayed,
    retaining::Retaining, vetting::Vetting,
};
use crate::{
    config::Replay,
    runtime::clock,
    shard::{context::Context, online},
    worker::{
        ProtocolError,
        batch::{Input, JointReply, Share, Shared},
        causes::{Sender, Stamp},
        command::{Action, Broadcast, Command, Edit, Publish, Query, Start, Target},
        link::Link,
        tails::Tail,
    },
};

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

/// Routes the commands of one link.
pub(super) struct Dispatcher<'a> {
    context: &'a Context,
    link: Arc<Link>,
    batches: Batches<'a>,
    listed: removals::Listed,
    /// Absent on a node without peers.
    tail: Option<Tail>,
    /// Absent if no event is replayed.
    replay: Option<Replay>,
    retaining: Option<Retaining<'a>>,
    sample: Sample,
    submitted: Budget,
    joins: Budget,
    reads: Budget,
    edited: Budget,
    edits: UnboundedSender<(Edit, Share)>,
    queried: Budget,
    queries: UnboundedSender<(Query, Share)>,
    /// The position of the next frame, or 0.
    position: u64,
    /// An earlier link may have carried the next frame.
    is_resent: bool,
    /// The number of flushes before the end of the last [`Dispatcher::flush_at`].
    reported_flushes: u64,
}

impl<'a> Dispatcher<'a> {
    pub(super) fn new(
        context: &'a Context,
        link: Arc<Link>,
        edits: UnboundedSender<(Edit, Share)>,
        queries: UnboundedSender<(Query, Share)>,
    ) -> Dispatcher<'a> {
        let sender = register(context, &link, link.hello().carrier.is_some());
        Dispatcher::of(context, link, sender, edits, queries)
    }

    fn of(
        context: &'a Context,
        link: Arc<Link>,
        sender: Sender<'a>,
        edits: UnboundedSender<(Edit, Share)>,
        queries: UnboundedSender<(Query, Share)>,
    ) -> Dispatcher<'a> {
        let open_tail = || context.workers.tails().link(&link.hello().id, link.hello().position, clock::now());
        Dispatcher {
            context,
            tail: context.mesh.is_some().then(open_tail),
            replay: Some(&context.settings().config.replay).filter(|replay| replay.stores()).cloned(),
            retaining: Retaining::new(context, &link),
            sample: Sample::new(&context.settings().config),
            batches: Batches::new(context, link.clone(), sender),
            link,
            listed: removals::Listed::default(),
            submitted: Budget::new(SUBMITTED_BYTES),
            joins: Budget::new(JOINS),
            reads: Budget::new(READS),
            edited: Budget::new(EDITED_BYTES),
            edits,
            queried: Budget::new(QUERIES),
            queries,
            position: 0,
            is_resent: false,
            reported_flushes: 0,
        }
    }

    /// For the link of emitters. A peer must not repeat their operations, which a retry may have put into another feed.
    pub(super) fn for_emitters(context: &'a Context, link: Arc<Link>) -> Dispatcher<'a> {
        let sender = register(context, &link, true);
        let dispatcher = Dispatcher::of(context, link, sender, unbounded_channel().0, unbounded_channel().0);
        Dispatcher { tail: dispatcher.tail.map(Tail::without_frames), sample: Sample::default(), ..dispatcher }
    }

    /// For a link that brings no edits or queries.
    pub(super) fn without_requests(context: &'a Context, link: Arc<Link>) -> Dispatcher<'a> {
        Dispatcher::new(context, link, unbounded_channel().0, unbounded_channel().0)
    }

    /// Handles a command whose frame has `bytes` bytes, or adds it to the batches of the shards that it concerns.
    pub(super) async fn dispatch(&mut self, command: Command, bytes: usize) -> Result<(), ProtocolError> {
        self.batches.sender().set_busy(true);
        // Handle causal dependencies first and keep `self.position`, because they can arrive between a `POSITION` frame
        // and the operation that it numbers.
        if let Command::After(stamp) = command {
            self.await_causes(stamp).await;
            return Ok(());
        }
        if let Command::AfterRemovals(removals) = command {
            self.await_removals(removals).await;
            return Ok(());
        }
        if !matches!(command, Command::Bulk(_) | Command::Position(_) | Command::Resent(_)) {
            self.batches.await_bulk_operations().await;
        }
        let is_for_all = command.is_shared() || matches!(command, Command::BroadcastAck { .. });
        let (position, is_resent) = (std::mem::take(&mut self.position), std::mem::take(&mut self.is_resent));
        let is_visible = command.target().is_some();
        let is_repaired = command.is_shared() && position <= self.link.hello().position;
        if !is_resent {
            self.route(position, command, bytes).await?;
        } else if self.link.hello().start.lacks(position) && !is_repaired {
            self.context.metrics.worker_operations_resent.inc();
            if matches!(command, Command::Connection(..)) {
                self.route_resent_emit(position, command, bytes);
            } else {
                self.route(position, command, bytes).await?;
            }
        }
        // Only now, because the link can end while the command waits for a budget.
        if position > 0 {
            self.link.note_position(position, is_visible);
        }
        if is_for_all {
            self.batches.sender().collect(position);
        }
        Ok(())
    }

    /// Pauses the link until the shards have been sent the causally earlier operations that `stamp` lists.
    async fn await_causes(&mut self, mut stamp: Stamp) {
        let (context, sender) = (self.context, self.batches.sender());
        // Do not wait while the worker resends old operations. The dependencies in `stamp` could include effects of
        // those operations, and both links would then wait for each other.
        let is_resending = matches!(self.link.hello().start, Start::Continued { upto, .. } if sender.position() < upto);
        if !sender.is_stamped() || is_resending || !context.workers.is_complete() {
            return;
        }
        sender.retain_missing(&mut stamp, &context.metrics);
        if !stamp.is_empty() {
            // Send this link's batched operations to the shards before pausing, as another link may be waiting for
            // them.
            self.batches.flush().await;
            self.batches.sender().wait_for(stamp, &context.metrics).await;
        }
    }

    /// Pauses the link until the bulk joins, leaves and disconnects in `causes` have been applied, or have timed out
    /// and the sockets that they affect have been closed.
    async fn await_removals(&mut self, mut causes: Stamp) {
        self.listed.note(&self.link, &causes);
        removals::retain_outstanding(self.context, &mut causes);
        if !causes.is_empty() {
            self.context.metrics.worker_cause_waits.inc();
            self.batches.flush().await;
            removals::await_all(self.context, causes, self.batches.sender().lag_mut()).await;
        }
    }

    /// Records that the link has caught up with its input, which resets its total time spent waiting for causal order.
    pub(super) fn note_drained(&mut self) {
        self.batches.sender().note_drained();
    }

    /// Records which node's emitters send on this link. Other links wait for causally earlier operations from that node
    /// only for a limited total time, and waits for this link count towards that limit.
    pub(super) fn set_node(&mut self, node: NodeId) {
        self.batches.sender().set_node(node);
    }

    /// The connection of a resent `EMIT` ended with its link, so the event goes to its socket at whichever worker.
    fn route_resent_emit(&mut self, position: u64, mut command: Command, bytes: usize) {
        let (journal, hello) = (self.context.workers.journal(), self.link.hello());
        journaling::record(journal, hello.source(), position, &mut command);
        // The worker sends a `PARK` when it loses a link, so any later event is for another node.
        if let Command::Connection(_, Action::Emit { socket, previous, packet, .. }) = command
            && hello.start.is_late(position)
        {
            journal.advance(hello.source(), position);
            self.context.workers.reports().note_resent(hello.source(), &socket, previous, position);
            let target = Target { namespace: packet.namespace().clone(), rooms: vec![socket], ..Target::default() };
            let broadcast = Broadcast { target, volatile: false, position, packet };
            self.batches.push_shared(&Shared::Broadcast(Arc::new(broadcast)));
            self.batches.add_bytes(COMMAND_BYTES + bytes);
        }
    }

    /// Passes a command to the journal, the Redis bridge and the tail.
    fn record(&mut self, position: u64, command: &mut Command, bytes: usize) {
        let (context, link) = (self.context, &self.link);
        journaling::record(context.workers.journal(), link.hello().source(), position, command);
        journaling::record_report(context, link.hello().source(), command);
        exporting::export(context, &link.hello().id, command);
        if let Command::Broadcast(broadcast) = command {
            self.sample.examine(context, &link.hello().id, broadcast);
        }
        if let Some(replay) = &self.replay {
            replayed::explain(context, replay, command);
        }
        if let Some(retaining) = &self.retaining
            && let Command::Broadcast(broadcast) | Command::BroadcastAck { broadcast, .. } = command
        {
            retaining.note(broadcast);
        }
        if let Some(tail) = self.tail.as_ref().filter(|_| position > 0) {
            tail.push(position, command, bytes);
        }
    }

    async fn route(&mut self, position: u64, mut command: Command, bytes: usize) -> Result<(), ProtocolError> {
        self.record(position, &mut command, bytes);
        let (context, link, batches) = (self.context, &self.link, &mut self.batches);
        match command {
            Command::Position(next) | Command::Resent(next) => {
                (self.position, self.is_resent) = (next, matches!(command, Command::Resent(_)));
                return Ok(());
            }
            Command::Park { socket, .. } => batches.push_parked(position, &socket),
            Command::Ready => {
                link.duty().set_ready();
                Vetting(context).review();
            }
            Command::Profile(profile) => {
                let publish = || link.set_profile(profile.clone());
                Vetting(context).accept(&link.hello().id, Some(&profile), publish).map_err(ProtocolError::Refused)?;
                Vetting(context).review();
            }
            Command::Evicted { request } => link.confirm_eviction(request),
            Command::Hello(_) => return Err(ProtocolError::Hello),
            Command::Envelope(_) => return Err(ProtocolError::NoCarrier),
            Command::Stalled(is_stalled) => link.silence().set_stalled(is_stalled),
            Command::Ping | Command::Report { .. } | Command::After(_) | Command::AfterRemovals(_) => {}
            Command::Timings(timings) => faults::record(context, link, timings, batches),
            Command::Credit(bytes) => link.add_credit(bytes),
            Command::Relay { receiver, message } => {
                // The receiver may react at once, and its commands must follow those that came before the message.
                batches.flush().await;
                context.workers.relay(&link.hello().id, &receiver, &message, &context.metrics);
            }
            Command::Verdict(conn, verdict) => batches.push(conn.shard(), Input::Verdict(conn, verdict)),
            Command::Handover(reply) => batches.push(reply.shard(), Input::Handover(reply)),
            Command::Connection(conn, mut action) => {
                self.listed.attach(&mut action);
                let reads_history = matches!(action, Action::JoinHistory { .. });
                let share = if reads_history { Some(batches.take_share(&self.joins, 1).await) } else { None };
                batches.push(conn.shard(), Input::Connection(conn, action, share));
            }
            Command::Broadcast(broadcast) => batches.push_shared(&Shared::Broadcast(Arc::new(broadcast))),
            Command::BroadcastAck { request, timeout, broadcast } => {
                let reply = JointReply::counting(link.clone(), request);
                batches.push_shared(&Shared::BroadcastAck { broadcast: Arc::new(broadcast), timeout, reply });
            }
            Command::Bulk(bulk) => batches.push_shared(&Shared::Bulk(Arc::new(bulk))),
            Command::Publish(publish) => self.publish(Arc::new(publish), bytes).await,
            Command::StoreValue(broadcast) => self.retain(&broadcast, true).await,
            Command::RemoveValue(broadcast) => self.retain(&broadcast, false).await,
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
                batches.push_shared(&Shared::Sync(JointReply::empty(link.clone(), request)));
            }
            Command::SyncConnection { request, conn } => {
                batches.push(conn.shard(), Input::Sync(conn, JointReply::empty(link.clone(), request)));
            }
            Command::Stop(window) => self.stop(window),
        }
        self.batches.add_bytes(COMMAND_BYTES + bytes);
        Ok(())
    }

    /// Passes the batches to the shards.
    pub(super) async fn flush(&mut self) {
        self.batches.flush().await;
        self.batches.sender().set_busy(false);
    }

    /// Passes on what remains when the link has ended. The worker's next link does not repeat it.
    pub(super) async fn finish(self) {
        self.batches.finish().await;
    }

    /// Dispatches an emitter's command under a position, which may be 0 for none.
    pub(super) async fn dispatch_at(&mut self, position: u64, command: Command, bytes: usize) {
        self.position = position;
        // Only `HELLO` fails, which an emitter cannot send.
        let _ = self.dispatch(command, bytes).await;
    }

    /// Flushes, and records that nothing up to `position` is missing. The shares dangle once the commands since
    /// the previous call have been applied.
    pub(super) async fn flush_at(&mut self, position: u64) -> Vec<Weak<OwnedSemaphorePermit>> {
        self.context.workers.journal().advance(self.link.hello().source(), position);
        self.tail.iter().for_each(|tail| tail.advance(position));
        self.batches.advance(position);
        self.batches.sender().collect(position);
        self.flush().await;
        let unapplied = self.batches.unapplied();
        unapplied.shares_since(std::mem::replace(&mut self.reported_flushes, unapplied.next_flush()))
    }

    fn stop(&mut self, window: Duration) {
        self.link.duty().set_stopping();
        Vetting(self.context).review();
        self.batches.push_shared(&Shared::Stop(clock::now() + window));
    }

    /// If `replay.retain` lists the event, stores an emitter's broadcast as the retained event of its rooms. A
    /// broadcast with exceptions deletes the retained event instead.
    pub(super) async fn retain_emitted(&mut self, broadcast: &Broadcast) {
        if let Some(retaining) = &self.retaining {
            retaining.retain_emitted(broadcast, &mut self.batches).await;
        }
    }

    async fn retain(&mut self, broadcast: &Broadcast, is_value: bool) {
        if let Some(retaining) = &self.retaining {
            retaining.retain(broadcast, is_value, &mut self.batches).await;
        }
    }

    async fn publish(&mut self, publish: Arc<Publish>, bytes: usize) {
        let is_value = match &self.retaining {
            Some(retaining) => retaining.publish(&publish, &mut self.batches).await,
            None => false,
        };
        if let Some(request) = publish.submit.filter(|_| !is_value) {
            let share = self.batches.take_share(&self.submitted, bytes.max(SUBMITTED_BYTES_MIN)).await;
            let room = RoomKey::new(&publish.broadcast.target.namespace, &publish.room);
            self.batches.push_for_room(&room, Input::Submit { request, publish: publish.clone(), share });
        }
        if publish.is_marker {
            self.batches.push_shared(&Shared::Marker(publish));
        }
    }
}

/// Registers a link for causal ordering, so that other links can wait for its operations.
fn register<'a>(context: &'a Context, link: &Link, is_stamped: bool) -> Sender<'a> {
    let hello = link.hello();
    let sender = context.workers.causes().link(hello.source(), link.reached().position(), is_stamped);
    if let Some(node) = hello.carrier.or(hello.is_own.then_some(context.node)) {
        sender.set_node(node);
    }
    sender
}
