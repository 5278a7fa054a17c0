//! Joins and history requests, from the request to the reply.
//!
//! 1. For a join, a node that does not own the slot first subscribes to the room, and waits for the owner's position.
//! 2. A new owner defers the request until it has committed the frames that it inherited.
//! 3. The node serves the history from memory if it can. Otherwise the owner reads its store, and any other node
//!    fetches the range from the owner.
//! 4. A join adds the frames that were committed meanwhile, and its shard becomes a member with the reply.
//!
//! Invariants:
//! - A read is a snapshot: its bounds and the room state that it is evaluated against come from one moment at the
//!   owner.
//! - A history page reflects that snapshot.
//! - A join reflects the present. Frames committed during its read are added from memory, or read too if memory has
//!   evicted them.
//! - A joining socket becomes a member with the reply, never before.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;

use super::{
    Slots,
    api::{Answer, Output},
    context::Context,
    log::{Found, HistoryReply, Range, RequestId, RoomState, Want, assemble, from_memory},
    open_slots::{OpenSlots, Slot},
    pending::{DeferredRequest, PendingJoin, PendingPage, Requester},
    presence::Presence,
    subscriber::{Stream, Subscribed},
    terms::Terms,
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{message::Frame, notice::Notice, request::Request},
};

mod position;
mod running;
mod top_up;

use running::PendingRead;
pub(crate) use running::Reads;

/// How often a join may read again because newer frames were committed and evicted from memory during its last read.
/// After that, the join fails.
const ATTEMPTS_MAX: u8 = 8;

impl Slots {
    /// Joins a socket on `request_id.shard` to `room`. The reply is `Answer::Joined`.
    pub fn handle_join(&mut self, room: &RoomKey, want: Want, request_id: RequestId, now: Instant, now_ms: u64) {
        let deadline = now + self.cx.config.limits.join_timeout(want);
        self.join(room, PendingJoin::new(request_id, want, deadline, false), now, now_ms);
    }

    pub(super) fn join(&mut self, room: &RoomKey, join: PendingJoin, now: Instant, now_ms: u64) {
        let number = room.slot();
        self.open(number);
        if self.slots.subscriber_mut(number).is_some_and(|subscriber| !subscriber.admit(room, join, now, &mut self.cx))
        {
            return;
        }
        if !self.try_defer(number, || DeferredRequest::Local(room.clone(), Requester::Join(join))) {
            self.reader().read_history(room, Requester::Join(join), join.want, now_ms);
        }
    }

    /// Records that the last member on `shard` left `room`.
    pub fn handle_leave(&mut self, room: &RoomKey, shard: u8, now: Instant) {
        self.slots.remove_member_shard(room, shard, now, &mut self.cx);
    }

    /// On the owner: subscribes a peer to `room`, and replies with the position at which its stream starts.
    pub(super) fn handle_subscribe(&mut self, from: NodeId, room: &RoomKey) {
        let number = room.slot();
        if self.try_defer(number, || DeferredRequest::Subscribe(from, room.clone())) {
            return;
        }
        self.open(number);
        if self.cx.disk.edits().is_recent(number, self.cx.timers.now_ms()) {
            // The peer may have missed a notice while its subscription was broken.
            self.cx.send(from, number, Notice::edited(room).encode());
        }
        if !self.slots.subscribe(from, room, &mut self.cx) {
            self.terms.send_not_owner(from, number, &mut self.cx);
        }
    }

    /// Handles the owner's ack of a subscription: serves the joins that waited for it, or first fetches the missing
    /// frames.
    pub(super) fn handle_subscribe_ack(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        room_state: RoomState,
        now: Instant,
        now_ms: u64,
    ) {
        let Some(subscriber) = self.slots.subscriber_mut(room.slot()) else { return };
        match subscriber.handle_subscribe_ack(from, room, room_state, &mut self.cx) {
            Some(Subscribed::Open(joins)) => joins.into_iter().for_each(|join| self.join(room, join, now, now_ms)),
            Some(Subscribed::Missing(read, range)) => self.reader().fetch_missing(read, room, range),
            None => {}
        }
    }

    /// Reads the history of `room` for a client on `request_id.shard`. The reply is `Answer::History`.
    pub fn handle_history(&mut self, room: &RoomKey, want: Want, request_id: RequestId, now_ms: u64) {
        let deadline = self.cx.timers.now().map(|now| now + self.cx.config.limits.patience);
        self.read_page(room, PendingPage { request_id, want, deadline }, now_ms);
    }

    fn read_page(&mut self, room: &RoomKey, page: PendingPage, now_ms: u64) {
        self.open(room.slot());
        if !self.try_defer(room.slot(), || DeferredRequest::Local(room.clone(), Requester::Page(page))) {
            self.reader().read_history(room, Requester::Page(page), page.want, now_ms);
        }
    }

    /// On the slot's owner: reads a room's history for another node. A request for the newest page is served from the
    /// room's cache if the cache holds that page.
    pub(super) fn read_for_peer(&mut self, request: u64, room: RoomKey, range: Range) {
        self.open(room.slot());
        let Some(room_state) = self.slots.log(room.slot()).map(|slot_log| slot_log.room_state(&room)) else {
            return Requester::Peer(request).refuse(&mut self.cx.outputs);
        };
        // Serve only an unbounded request for the newest messages from the cache. A bounded one starts or ends at a
        // client's position, and validating that position may need the store.
        let is_newest_page = range.newest && (range.after, range.upto) == (0, u64::MAX);
        let pending = PendingRead::new(room, Requester::Peer(request), range, Some(room_state));
        let view = self.slots.room_view(&pending.room).filter(|_| is_newest_page);
        let Some(found) = view.and_then(|(_, log)| from_memory(log, pending.range)) else {
            return self.reader().dispatch(pending);
        };
        let (read, now_ms) = (self.cx.outputs.next_id(), self.cx.timers.now_ms());
        self.reads.start(read, pending);
        self.reader().handle_read(read, Some(found), now_ms);
    }

    /// Handles the store's reply to `Output::Read`; `None` if the read failed.
    pub fn handle_read(&mut self, read: u64, found: Option<Found>, now_ms: u64) {
        if self.reads.is_running(read) {
            self.reader().handle_read(read, found, now_ms);
        } else {
            self.handle_sort_read(read, found);
        }
    }

    /// Restarts a read after a failure or a change of owner.
    pub(super) fn read_again(&mut self, room: &RoomKey, requester: Requester, now: Instant, now_ms: u64) {
        match requester {
            Requester::Join(join) => self.join(room, join, now, now_ms),
            Requester::Page(page) => self.read_page(room, page, now_ms),
            Requester::Peer(request) => self.cx.outputs.respond(request, HistoryReply::Unavailable.encode()),
            // A catch-up read is not restarted: the new owner's reply to the subscription shows which frames are still
            // missing.
            Requester::Stream => {}
        }
    }

    /// Holds back a request while a new owner has uncommitted inherited frames, and returns whether it did.
    pub(super) fn try_defer(&mut self, number: u16, request: impl FnOnce() -> DeferredRequest) -> bool {
        self.owner(number).is_some_and(|mut owner| owner.defer(request))
    }

    /// Serves the requests that a new owner held back.
    pub(super) fn serve_deferred(&mut self, deferred: Vec<DeferredRequest>) {
        let Some(now) = self.cx.timers.now() else { return };
        for deferred in deferred {
            match deferred {
                DeferredRequest::Subscribe(node, room) => {
                    if self.cx.liveness.is_linked(node) {
                        self.handle_subscribe(node, &room);
                    }
                }
                DeferredRequest::Local(room, requester) => {
                    self.read_again(&room, requester, now, self.cx.timers.now_ms());
                }
                DeferredRequest::Read(request, room, range) => self.read_for_peer(request, room, range),
            }
        }
    }

    pub(super) fn reader(&mut self) -> Reader<'_> {
        let Slots { reads, slots, terms, presence, cx, .. } = self;
        Reader { reads, slots, terms, presence, cx }
    }
}

/// The state needed to run a history read, from choosing its source to sending the reply. A reader opens no slot and
/// changes no role.
pub(super) struct Reader<'a> {
    reads: &'a mut Reads,
    slots: &'a mut OpenSlots,
    terms: &'a Terms,
    presence: &'a Presence,
    cx: &'a mut Context,
}

impl Reader<'_> {
    /// Replies from memory if it holds the whole range, and otherwise starts a read.
    fn read_history(&mut self, room: &RoomKey, requester: Requester, want: Want, now_ms: u64) {
        let range = want.range(self.cx.config.limits.readable_by(want, room), now_ms);
        let mut room_state = None;
        let needs_owner =
            matches!(requester, Requester::Page(..)) && self.slots.reachable_owner(room.slot(), self.cx).is_some();
        if let Some((known, log)) = self.slots.room_view(room) {
            // Read your writes: a publisher that was just acked on another node must find its message, and only the
            // owner is sure to have it.
            let bounded = range.within(known);
            let may_have_moved = position::applies(bounded, known) && log.range(0, bounded.upto + 1).len() == 0;
            if !needs_owner
                && !may_have_moved
                && !position::is_foreign(requester, range, known)
                && let Some(found) = from_memory(log, bounded)
            {
                return self.finish(room, requester, known, found, now_ms);
            }
            room_state = Some(known);
        }
        if matches!((self.slots.get(room.slot()), requester), (Some(Slot::Subscriber(_)), Requester::Page(..))) {
            // The owner may be ahead of this node, so use the room state from its reply.
            room_state = None;
        }
        self.dispatch(PendingRead::new(room.clone(), requester, range, room_state));
    }

    /// Requests the frames that a subscription has missed from the owner.
    fn fetch_missing(&mut self, read: u64, room: &RoomKey, range: Range) {
        self.dispatch_as(read, PendingRead::new(room.clone(), Requester::Stream, range, None));
    }

    /// Starts a read under a new id.
    fn dispatch(&mut self, pending: PendingRead) {
        let read = self.cx.outputs.next_id();
        self.dispatch_as(read, pending);
    }

    /// Sends a read to the store if this node owns the slot, and otherwise to the owner.
    fn dispatch_as(&mut self, read: u64, pending: PendingRead) {
        let room = pending.room.clone();
        let Range { after, upto, epoch: of, count, newest, size, oldest_ms } = pending.range;
        let output = match self.slots.get(room.slot()) {
            Some(Slot::Owner(_)) if let Some(range) = pending.foreign => position::look_up(read, &room, range),
            Some(Slot::Owner(owner)) => {
                let Range { after, upto, count, .. } = pending.top_up.rest(pending.range);
                let after = after.max(owner.rooms.get(&room).map_or(0, |room| room.log.floor(size)));
                Output::Read { read, room, after, upto, count, newest, size }
            }
            Some(Slot::Subscriber(subscriber)) => {
                let Some(from) = subscriber.reachable(self.cx) else { return self.handle_read_failure(&pending) };
                let request =
                    Request::History { room: room.as_bytes(), after, upto, of, count, newest, size, oldest_ms };
                Output::Fetch { read, from, request: request.encode() }
            }
            None => return self.handle_read_failure(&pending),
        };
        self.cx.outputs.push_back(output);
        self.reads.start(read, pending);
    }

    /// Handles the store's reply. Frames beyond the room's retention are left out.
    fn handle_read(&mut self, read: u64, found: Option<Found>, now_ms: u64) {
        let Some(mut pending) = self.reads.finish(read) else { return };
        let (Some(found), Some(room_state)) = (found, pending.room_state) else {
            return self.handle_read_failure(&pending);
        };
        if !self.cx.disk.is_complete(pending.room.slot())
            && self.terms.has_replica_in_sync(pending.room.slot(), self.cx)
        {
            // The store lost data and the slot is about to move to its replica, where a retry gets the whole answer.
            return self.handle_read_failure(&pending);
        }
        if let Some(range) = pending.foreign.take() {
            let room_state = RoomState { is_inherited: position::is_inherited(range, &found), ..room_state };
            (pending.range, pending.room_state) = (range.within(room_state), Some(room_state));
            return self.dispatch(pending);
        }
        if let Some(page) = pending.unverified.take() {
            let is_moved = position::has_moved(pending.range, &found);
            return self.handle_found(pending, RoomState { is_moved, ..room_state }, page, now_ms);
        }
        let Some(mut found) = pending.top_up.add(found, pending.range) else { return self.dispatch(pending) };
        let last = found.frames.last().map(|frame| frame.n);
        let kept_ms = self.cx.config.limits.retention_of(&pending.room).oldest_ms(now_ms);
        pending.range.oldest_ms = pending.range.oldest_ms.max(kept_ms);
        found.expire(&pending.range);
        if let (true, true, Some(last)) = (found.more, found.frames.is_empty(), last) {
            // All these frames have expired, so read on. Each step reads past `last`, so this terminates.
            pending.range.after = last;
            return self.dispatch(pending);
        }
        if position::applies(pending.range, room_state) {
            let read = self.cx.outputs.next_id();
            self.cx.outputs.push_back(position::look_up(read, &pending.room, pending.range));
            return self.reads.start(read, PendingRead { unverified: Some(found), ..pending });
        }
        self.handle_found(pending, room_state, found, now_ms);
    }

    /// Handles the owner's reply to a read.
    pub(super) fn handle_fetched(&mut self, read: u64, body: Option<Bytes>, now_ms: u64) {
        let Some(pending) = self.reads.finish(read) else { return };
        let Some(Ok(HistoryReply::Found(room_state, found))) = body.map(HistoryReply::decode) else {
            return self.handle_read_failure(&pending);
        };
        match pending.requester {
            Requester::Stream => {
                if let Some(subscriber) = self.slots.subscriber_mut(pending.room.slot()) {
                    subscriber.handle_missing_frames(&pending.room, read, room_state, found, self.cx);
                }
            }
            Requester::Join(_) | Requester::Page(..) | Requester::Peer(_) => {
                self.handle_found(pending, room_state, found, now_ms);
            }
        }
    }

    fn handle_found(&mut self, pending: PendingRead, room_state: RoomState, found: Found, now_ms: u64) {
        match pending.requester {
            Requester::Join(join) => self.handle_join_found(pending, join, room_state, found, now_ms),
            Requester::Page(..) => self.finish(&pending.room, pending.requester, room_state, found, now_ms),
            Requester::Peer(request) => {
                self.cx.outputs.respond(request, HistoryReply::Found(room_state, found).encode());
            }
            // A subscription's gap is always filled by the owner, never from the local store.
            Requester::Stream => self.handle_read_failure(&pending),
        }
    }

    /// Completes a join: adds the frames that were committed during its read, and replies.
    fn handle_join_found(
        &mut self,
        mut pending: PendingRead,
        join: PendingJoin,
        read: RoomState,
        found: Found,
        now_ms: u64,
    ) {
        let Some(at_start) = pending.room_state.filter(|at_start| at_start.epoch == read.epoch) else {
            // The owner started a new epoch that this node's subscription has not seen yet.
            return self.handle_read_failure(&pending);
        };
        pending.found.more |= found.more;
        pending.found.frames.extend(found.frames);
        if let Some(subscription) =
            self.slots.subscription(&pending.room).filter(|subscription| !subscription.is_contiguous())
        {
            // The subscription broke during the read. The join restarts when the owner has replied.
            return subscription.joins.push(join);
        }
        let Some((room_state, log)) = self.slots.room_view(&pending.room) else {
            return self.handle_read_failure(&pending);
        };
        let is_reached =
            join.want.position().is_some_and(|(after, _)| at_start.head < after && after <= room_state.head);
        if at_start.epoch != room_state.epoch || is_reached {
            // The epoch changed during the read, or the log reached a position that the read ignored. Read again.
            return self.read_history(&pending.room, pending.requester, join.want, now_ms);
        }
        if room_state.last > pending.range.upto {
            if !log.covers(pending.range.upto) {
                return self.read_on(pending, room_state);
            }
            let newer: Vec<Arc<Frame>> = log.range(pending.range.upto, u64::MAX).cloned().collect();
            pending.found.frames.extend(newer);
        }
        self.finish(&pending.room, pending.requester, room_state, pending.found, now_ms);
    }

    /// Reads the frames that were committed during the last read and are already evicted from memory.
    fn read_on(&mut self, mut pending: PendingRead, room_state: RoomState) {
        pending.attempts += 1;
        if pending.attempts > ATTEMPTS_MAX {
            return self.handle_read_failure(&pending);
        }
        let (after, count) = (pending.range.upto, pending.range.size);
        pending.range =
            Range { after, upto: room_state.last, epoch: room_state.epoch, count, newest: true, ..pending.range };
        self.dispatch(pending);
    }

    /// Trims the frames to the requested range and replies. For a join, the requesting shard receives the room's live
    /// frames from this point on.
    fn finish(&mut self, room: &RoomKey, requester: Requester, room_state: RoomState, mut found: Found, now_ms: u64) {
        let Some(want) = requester.want() else { return };
        let range = want.range(self.cx.config.limits.readable_by(want, room), now_ms);
        found.expire(&range);
        found.drop_repeats();
        if range.newest {
            let mut places = 0..range.count;
            found.keep_while(true, |_| places.next().is_some());
        }
        let mut history = assemble(want, range, room_state, found);
        match requester {
            Requester::Join(PendingJoin { request_id, present, .. }) => {
                self.cx.outputs.flush_gap(room);
                history.members = present.then(|| self.presence.roster(room).members);
                self.slots.add_member_shard(room, request_id.shard, self.cx);
                self.cx.outputs.send_reply(request_id, Answer::Joined(Ok(history)));
            }
            Requester::Page(page) => self.cx.outputs.send_reply(page.request_id, Answer::History(Ok(history))),
            Requester::Peer(_) | Requester::Stream => {}
        }
    }

    /// Handles a failed read: schedules a retry, or replies with an error.
    fn handle_read_failure(&mut self, pending: &PendingRead) {
        if matches!(pending.requester, Requester::Stream) {
            return self.retry_catch_up(&pending.room);
        }
        let until = pending.requester.deadline();
        let led_elsewhere = matches!(self.slots.get(pending.room.slot()), Some(Slot::Subscriber(_)));
        if led_elsewhere && until.zip(self.cx.timers.now()).is_some_and(|(until, now)| now < until) {
            self.reads.retry_later(pending);
        } else {
            pending.requester.refuse(&mut self.cx.outputs);
        }
    }

    /// Resubscribes after a failed read of missing frames. If a later read has filled the gap or is still running, the
    /// subscription is left alone.
    fn retry_catch_up(&mut self, room: &RoomKey) {
        let waits_for = match self.slots.subscription(room).map(|subscription| &subscription.stream) {
            Some(Stream::CatchingUp { read, .. }) => Some(*read),
            Some(Stream::Subscribing { .. } | Stream::Live) | None => None,
        };
        if waits_for.is_some_and(|read| !self.reads.is_running(read))
            && let Some(subscriber) = self.slots.subscriber_mut(room.slot())
        {
            subscriber.mark_for_resubscribe(room);
        }
    }
}
