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
    Answer, Ask, Found, Output, Slots, Want,
    context::Context,
    election::Terms,
    log::{Book, Range, Reply, RoomFacts, assemble, from_memory},
    presence::Presence,
    pubsub::{OpenSlots, Slot, Stream, Subscribed},
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{message::Frame, request::Request},
};

mod deferred;
mod pending;

pub(crate) use deferred::Early;
use pending::{Asker, PendingPage, Reading};
pub(crate) use pending::{PendingJoin, Reads};

/// A join fails if the room outruns its history read this many times.
const ATTEMPTS_MAX: u8 = 8;

impl Slots {
    /// Joins a socket on `ask.shard` to `room`. The reply is `Answer::Joined`.
    pub fn handle_join(&mut self, room: &RoomKey, want: Want, ask: Ask, now: Instant, now_ms: u64) {
        let deadline = now + self.cx.config.limits.patience_of(want);
        self.join(room, PendingJoin::new(ask, want, deadline, false), now, now_ms);
    }

    pub(super) fn join(&mut self, room: &RoomKey, join: PendingJoin, now: Instant, now_ms: u64) {
        let number = room.slot();
        self.open(number);
        if self.slots.subscriber_mut(number).is_some_and(|follower| !follower.admit(room, join, now, &mut self.cx)) {
            return;
        }
        if !self.defers(number, || Early::Asked(room.clone(), Asker::Join(join))) {
            self.reader().read_history(room, Asker::Join(join), join.want, now_ms);
        }
    }

    /// Records that the last member on `shard` left `room`.
    pub fn handle_leave(&mut self, room: &RoomKey, shard: u8, now: Instant) {
        self.slots.remove_member_shard(room, shard, now, &mut self.cx);
    }

    /// On the owner: subscribes a peer to `room`, and replies with the position at which its stream starts.
    pub(super) fn handle_interest(&mut self, from: NodeId, room: &RoomKey) {
        let number = room.slot();
        if self.defers(number, || Early::Interest(from, room.clone())) {
            return;
        }
        self.open(number);
        if !self.slots.subscribe(from, room, &mut self.cx) {
            self.terms.send_not_owner(from, number, &mut self.cx);
        }
    }

    /// The owner has acknowledged a subscription: serves the joins that waited, or fetches what is missing first.
    pub(super) fn handle_interest_ack(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        facts: RoomFacts,
        now: Instant,
        now_ms: u64,
    ) {
        let Some(follower) = self.slots.subscriber_mut(room.slot()) else { return };
        match follower.handle_subscribe_ack(from, room, facts, &mut self.cx) {
            Some(Subscribed::Open(joins)) => joins.into_iter().for_each(|join| self.join(room, join, now, now_ms)),
            Some(Subscribed::Missing(read, range)) => self.reader().fetch_missing(read, room, range),
            None => {}
        }
    }

    /// Reads the history of `room` for a client on `ask.shard`. The reply is `Answer::History`.
    pub fn handle_history(&mut self, room: &RoomKey, want: Want, ask: Ask, now_ms: u64) {
        let deadline = self.cx.timers.now().map(|now| now + self.cx.config.limits.patience);
        self.read_page(room, PendingPage { ask, want, deadline }, now_ms);
    }

    fn read_page(&mut self, room: &RoomKey, page: PendingPage, now_ms: u64) {
        self.open(room.slot());
        if !self.defers(room.slot(), || Early::Asked(room.clone(), Asker::Page(page))) {
            self.reader().read_history(room, Asker::Page(page), page.want, now_ms);
        }
    }

    /// On the owner: reads history for another node.
    pub(super) fn read_for(&mut self, request: u64, room: RoomKey, range: Range) {
        self.open(room.slot());
        let Some(facts) = self.slots.log(room.slot()).map(|book| book.facts(&room)) else {
            return Asker::Peer(request).refuse(&mut self.cx.outputs);
        };
        self.reader().dispatch(Reading::new(room, Asker::Peer(request), range, Some(facts)));
    }

    /// Handles the store's reply to `Output::Read`; `None` if the read failed.
    pub fn handle_read(&mut self, read: u64, found: Option<Found>, now_ms: u64) {
        self.reader().handle_read(read, found, now_ms);
    }

    /// Restarts a read after a failure or a change of owner.
    pub(super) fn read_again(&mut self, room: &RoomKey, asker: Asker, now: Instant, now_ms: u64) {
        match asker {
            Asker::Join(join) => self.join(room, join, now, now_ms),
            Asker::Page(page) => self.read_page(room, page, now_ms),
            Asker::Peer(request) => self.cx.outputs.respond(request, Reply::Unavailable.encode()),
            // The new owner's reply to the subscription shows which frames are still missing.
            Asker::Stream => {}
        }
    }

    /// Holds back a request while a new owner has uncommitted inherited frames, and returns whether it did.
    pub(super) fn defers(&mut self, number: u16, request: impl FnOnce() -> Early) -> bool {
        self.owner(number).is_some_and(|mut owner| owner.defer(request))
    }

    /// Serves the requests that a new owner held back.
    pub(super) fn answer_early(&mut self, early: Vec<Early>) {
        let Some(now) = self.cx.timers.now() else { return };
        for early in early {
            match early {
                Early::Interest(node, room) => {
                    if self.cx.liveness.is_linked(node) {
                        self.handle_interest(node, &room);
                    }
                }
                Early::Asked(room, asker) => self.read_again(&room, asker, now, self.cx.timers.now_ms()),
                Early::Read(request, room, range) => self.read_for(request, room, range),
            }
        }
    }

    pub(super) fn reader(&mut self) -> Reader<'_> {
        let Slots { reads, slots, terms, presence, cx, .. } = self;
        Reader { reads, slots, terms, presence, cx }
    }
}

/// Carries a read from the choice of its source to its reply. It opens no slot and changes no role.
pub(super) struct Reader<'a> {
    reads: &'a mut Reads,
    slots: &'a mut OpenSlots,
    terms: &'a Terms,
    presence: &'a Presence,
    cx: &'a mut Context,
}

impl Reader<'_> {
    /// Replies from memory if it holds the whole range, and otherwise starts a read.
    fn read_history(&mut self, room: &RoomKey, asker: Asker, want: Want, now_ms: u64) {
        let range = want.range(self.cx.config.limits.open_to(want, room), now_ms);
        let mut facts = None;
        let needs_owner =
            matches!(asker, Asker::Page(..)) && self.slots.reachable_owner(room.slot(), self.cx).is_some();
        if let Some((known, log)) = self.slots.room_view(room) {
            // Read your writes: a publisher that was just acked on another node must find its message, and only the
            // owner is sure to have it.
            if !needs_owner && let Some(found) = from_memory(log, range.within(known)) {
                return self.finish(room, asker, known, found, now_ms);
            }
            facts = Some(known);
        }
        if matches!((self.slots.get(room.slot()), asker), (Some(Slot::Follower(_)), Asker::Page(..))) {
            // The owner may be ahead of this node, so use the room state from its reply.
            facts = None;
        }
        self.dispatch(Reading::new(room.clone(), asker, range, facts));
    }

    /// Requests the frames that a subscription has missed from the owner.
    fn fetch_missing(&mut self, read: u64, room: &RoomKey, range: Range) {
        self.dispatch_as(read, Reading::new(room.clone(), Asker::Stream, range, None));
    }

    /// Starts a read under a new id.
    fn dispatch(&mut self, reading: Reading) {
        let read = self.cx.outputs.next_id();
        self.dispatch_as(read, reading);
    }

    /// Sends a read to the store if this node owns the slot, and otherwise to the owner.
    fn dispatch_as(&mut self, read: u64, reading: Reading) {
        let room = reading.room.clone();
        let Range { after, upto, of, count, newest, size, oldest_ms } = reading.range;
        let output = match self.slots.get(room.slot()) {
            Some(Slot::Owner(owner)) => {
                let after = after.max(floor(owner, &room, size));
                Output::Read { read, room, after, upto, count, newest, size }
            }
            Some(Slot::Follower(follower)) => {
                let Some(from) = follower.reachable(self.cx) else { return self.handle_read_failure(&reading) };
                let request =
                    Request::History { room: room.as_bytes(), after, upto, of, count, newest, size, oldest_ms };
                Output::Fetch { read, from, request: request.encode() }
            }
            None => return self.handle_read_failure(&reading),
        };
        self.cx.outputs.push_back(output);
        self.reads.start(read, reading);
    }

    /// Handles the store's reply. Frames beyond the room's retention are left out.
    fn handle_read(&mut self, read: u64, found: Option<Found>, now_ms: u64) {
        let Some(mut reading) = self.reads.finish(read) else { return };
        let (Some(mut found), Some(facts)) = (found, reading.facts) else { return self.handle_read_failure(&reading) };
        if !self.cx.disk.is_complete(reading.room.slot())
            && self.terms.has_replica_in_sync(reading.room.slot(), self.cx)
        {
            // The store lost data and the slot is about to move to its replica, where a retry gets the whole answer.
            return self.handle_read_failure(&reading);
        }
        let last = found.frames.last().map(|frame| frame.n);
        let kept_ms = self.cx.config.limits.kept(&reading.room).oldest_ms(now_ms);
        reading.range.oldest_ms = reading.range.oldest_ms.max(kept_ms);
        found.expire(&reading.range);
        if let (true, true, Some(last)) = (found.more, found.frames.is_empty(), last) {
            // All these frames have expired, so read on. Each step reads past `last`, so this terminates.
            reading.range.after = last;
            return self.dispatch(reading);
        }
        self.handle_found(reading, facts, found, now_ms);
    }

    /// Handles the owner's reply to a read.
    pub(super) fn handle_fetched(&mut self, read: u64, body: Option<Bytes>, now_ms: u64) {
        let Some(reading) = self.reads.finish(read) else { return };
        let Some(Ok(Reply::Found(facts, found))) = body.map(Reply::decode) else {
            return self.handle_read_failure(&reading);
        };
        match reading.asker {
            Asker::Stream => {
                if let Some(follower) = self.slots.subscriber_mut(reading.room.slot()) {
                    follower.handle_missing_frames(&reading.room, read, facts, found, self.cx);
                }
            }
            Asker::Join(_) | Asker::Page(..) | Asker::Peer(_) => self.handle_found(reading, facts, found, now_ms),
        }
    }

    fn handle_found(&mut self, reading: Reading, facts: RoomFacts, found: Found, now_ms: u64) {
        match reading.asker {
            Asker::Join(join) => self.handle_join_found(reading, join, facts, found, now_ms),
            Asker::Page(..) => self.finish(&reading.room, reading.asker, facts, found, now_ms),
            Asker::Peer(request) => self.cx.outputs.respond(request, Reply::Found(facts, found).encode()),
            // A subscription's gap is always filled by the owner, never from the local store.
            Asker::Stream => self.handle_read_failure(&reading),
        }
    }

    /// Completes a join: adds the frames that were committed during its read, and replies.
    fn handle_join_found(
        &mut self,
        mut reading: Reading,
        join: PendingJoin,
        read: RoomFacts,
        found: Found,
        now_ms: u64,
    ) {
        let Some(asked) = reading.facts.filter(|asked| asked.lineage == read.lineage) else {
            // The owner started a new epoch that this node's subscription has not seen yet.
            return self.handle_read_failure(&reading);
        };
        reading.found.more |= found.more;
        reading.found.frames.extend(found.frames);
        if let Some(followed) = self.slots.subscription(&reading.room).filter(|followed| !followed.is_whole()) {
            // The subscription broke during the read. The join restarts when the owner has replied.
            return followed.joins.push(join);
        }
        let Some((facts, log)) = self.slots.room_view(&reading.room) else { return self.handle_read_failure(&reading) };
        if asked.lineage != facts.lineage {
            // The epoch changed during the read, so read again.
            return self.read_history(&reading.room, reading.asker, join.want, now_ms);
        }
        if facts.last > reading.range.upto {
            if !log.covers(reading.range.upto) {
                return self.read_on(reading, facts);
            }
            let newer: Vec<Arc<Frame>> = log.range(reading.range.upto, u64::MAX).cloned().collect();
            reading.found.frames.extend(newer);
        }
        self.finish(&reading.room, reading.asker, facts, reading.found, now_ms);
    }

    /// Reads the frames that were committed during the last read and are already evicted from memory.
    fn read_on(&mut self, mut reading: Reading, facts: RoomFacts) {
        reading.attempts += 1;
        if reading.attempts > ATTEMPTS_MAX {
            return self.handle_read_failure(&reading);
        }
        let (after, count) = (reading.range.upto, reading.range.size);
        reading.range = Range { after, upto: facts.last, of: facts.lineage, count, newest: true, ..reading.range };
        self.dispatch(reading);
    }

    /// Trims the frames to the requested range and replies. A join becomes a member here.
    fn finish(&mut self, room: &RoomKey, asker: Asker, facts: RoomFacts, mut found: Found, now_ms: u64) {
        let Some(want) = asker.want() else { return };
        let range = want.range(self.cx.config.limits.open_to(want, room), now_ms);
        found.expire(&range);
        let excess = found.frames.len().saturating_sub(range.count as usize);
        if range.newest && excess > 0 {
            found.frames.drain(..excess);
            found.more = true;
        }
        let mut history = assemble(want, range, facts, found);
        match asker {
            Asker::Join(PendingJoin { ask, present, .. }) => {
                self.cx.outputs.flush_gap(room);
                history.members = present.then(|| self.presence.roster(room).members);
                self.slots.add_member_shard(room, ask.shard, self.cx);
                self.cx.outputs.send_reply(ask, Answer::Joined(Ok(history)));
            }
            Asker::Page(page) => self.cx.outputs.send_reply(page.ask, Answer::History(Ok(history))),
            Asker::Peer(_) | Asker::Stream => {}
        }
    }

    /// Handles a failed read: schedules a retry, or replies with an error.
    fn handle_read_failure(&mut self, reading: &Reading) {
        if matches!(reading.asker, Asker::Stream) {
            return self.retry_catch_up(&reading.room);
        }
        let until = reading.asker.deadline();
        let led_elsewhere = matches!(self.slots.get(reading.room.slot()), Some(Slot::Follower(_)));
        if led_elsewhere && until.zip(self.cx.timers.now()).is_some_and(|(until, now)| now < until) {
            self.reads.retry_later(reading);
        } else {
            reading.asker.refuse(&mut self.cx.outputs);
        }
    }

    /// Resubscribes after a failed read of missing frames. If a later read has filled the gap or is still running, the
    /// subscription is left alone.
    fn retry_catch_up(&mut self, room: &RoomKey) {
        let waits_for = match self.slots.subscription(room).map(|followed| &followed.stream) {
            Some(Stream::Filling { read, .. }) => Some(*read),
            Some(Stream::Asking { .. } | Stream::Following) | None => None,
        };
        if waits_for.is_some_and(|read| !self.reads.is_running(read))
            && let Some(follower) = self.slots.subscriber_mut(room.slot())
        {
            follower.mark_for_resubscribe(room);
        }
    }
}

/// The offset before the room's newest `size` frames, or 0 if the owner's memory holds fewer.
fn floor(owner: &Book, room: &RoomKey, size: u32) -> u64 {
    owner.rooms.get(room).map_or(0, |room| room.log.floor(size))
}
