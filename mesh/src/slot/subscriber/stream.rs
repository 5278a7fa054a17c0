//! Room subscriptions: subscribes at the slot's owner, checks each received frame for continuity, and fetches missing
//! frames.
//!
//! Invariants:
//! - The owner's `InterestAck` travels in the same lane as its frames, so the stream starts exactly at the position in
//!   the ack.
//! - Members receive rising offsets without a gap, or are notified of the gap (`Output::Gap`).
//! - Only frames from the slot's owner are accepted.

use std::{sync::Arc, time::Instant};

use super::{
    Subscriber,
    room::{Accepted, FrameBuffer, Stream, Subscription},
};
use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        context::Context,
        log::{Found, Position, Range, RoomState},
        pending::PendingJoin,
    },
    wire::{
        message::{Control, Frame},
        notice::Notice,
    },
};

/// The next step after the owner has acknowledged a subscription.
#[derive(Debug)]
pub(crate) enum Subscribed {
    /// The subscription is live. Holds the joins that were waiting for it.
    Open(Vec<PendingJoin>),
    /// Frames are missing. Holds the request id under which to fetch them from the owner, and their range.
    Missing(u64, Range),
}

impl Subscriber {
    /// Subscribes to `room` for a join. Returns whether the join can be served now; otherwise it waits here for the
    /// owner.
    pub(crate) fn admit(&mut self, room: &RoomKey, join: PendingJoin, now: Instant, cx: &mut Context) -> bool {
        let subscription = self.rooms.entry(room.clone()).or_insert_with(|| Box::new(Subscription::new()));
        subscription.linger_until = None;
        let minds = !join.checked && join.needs_owner_check(subscription.epoch, subscription.last);
        let waits = minds || !subscription.is_contiguous();
        if waits {
            self.wait_for_owner(room, join, now, cx);
        }
        !waits
    }

    /// Queues a join until the owner has reported the position of `room`, and requests that position unless a request
    /// is in flight. Joins that arrive meanwhile and need a fresh position share the next request.
    fn wait_for_owner(&mut self, room: &RoomKey, mut join: PendingJoin, now: Instant, cx: &mut Context) {
        let Some(subscription) = self.rooms.get_mut(room) else { return };
        let checks = subscription.is_live();
        if checks {
            subscription.stream = Stream::Subscribing { requested_at: None, contiguous: true };
        }
        if checks || (subscription.epoch.is_none() && subscription.joins.is_empty()) {
            self.send_subscribe(room, now, cx);
        }
        if let Some(subscription) = self.rooms.get_mut(room) {
            join.checked |= subscription.was_requested_at(now);
            subscription.joins.push(join);
        }
        self.schedule_retry(now, cx);
    }

    /// Sends the owner a subscription request for `room`.
    pub(crate) fn send_subscribe(&mut self, room: &RoomKey, now: Instant, cx: &mut Context) {
        let Some(owner) = self.reachable(cx) else { return };
        if let Some(Subscription { stream: Stream::Subscribing { requested_at, .. }, .. }) = self.room_mut(room) {
            *requested_at = Some(now);
            cx.send(owner, self.slot, Control::InterestAdd { room: room.as_bytes() }.encode());
        }
    }

    /// Handles the owner's reply to a subscription, which gives the position at which the stream of `room` starts.
    pub(crate) fn handle_subscribe_ack(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        room_state: RoomState,
        cx: &mut Context,
    ) -> Option<Subscribed> {
        if self.owner != Some(from) {
            return None;
        }
        let Some(subscription) = self.rooms.get_mut(room) else {
            // All local members left before the reply arrived.
            cx.send(from, self.slot, Control::InterestDrop { room: room.as_bytes() }.encode());
            return None;
        };
        if subscription.is_live() {
            return None;
        }
        let known = subscription.epoch;
        if known == Some(room_state.epoch) && room_state.last > subscription.last {
            subscription.head = room_state.head;
            let (after, size) = (subscription.last, cx.config.limits.retention_of(room).size);
            let (upto, of) = (room_state.last, room_state.epoch);
            let read = cx.outputs.next_id();
            subscription.stream = Stream::CatchingUp { read, upto, held: FrameBuffer::default() };
            return Some(Subscribed::Missing(
                read,
                Range { after, upto, epoch: of, count: size, newest: true, size, oldest_ms: 0 },
            ));
        }
        if known != Some(room_state.epoch) {
            subscription.log.clear();
        }
        subscription.epoch = Some(room_state.epoch);
        subscription.head = room_state.head;
        subscription.last = if known == Some(room_state.epoch) { subscription.last } else { room_state.last };
        subscription.stream = Stream::Live;
        if known.is_some_and(|known| known != room_state.epoch) {
            cx.outputs.notify_gap_at(
                room,
                subscription.shards,
                Position { lineage: room_state.epoch, n: room_state.head },
            );
        }
        Some(Subscribed::Open(std::mem::take(&mut subscription.joins)))
    }

    /// On a subscriber: handles a committed frame from the owner.
    pub(crate) fn handle_committed_frame(&mut self, from: NodeId, frame: &Arc<Frame>, now: Instant, cx: &mut Context) {
        if self.owner != Some(from) {
            return;
        }
        let Some(subscription) = self.rooms.get_mut(&frame.room) else { return };
        match &mut subscription.stream {
            Stream::Subscribing { contiguous: false, .. } => {}
            Stream::CatchingUp { held, .. } => {
                if !held.push(frame.clone()) {
                    self.resubscribe_now(&frame.room, now, cx);
                }
            }
            Stream::Live | Stream::Subscribing { contiguous: true, .. } => {
                match subscription.accept(frame, &cx.config.limits) {
                    Accepted::Next => cx.outputs.deliver(subscription.shards, frame),
                    Accepted::Duplicate => {}
                    Accepted::Gap => self.resubscribe_now(&frame.room, now, cx),
                }
            }
        }
    }

    /// Resubscribes at once after a gap in the stream of `room`, to learn the room's position.
    fn resubscribe_now(&mut self, room: &RoomKey, now: Instant, cx: &mut Context) {
        self.mark_for_resubscribe(room);
        self.send_subscribe(room, now, cx);
        self.schedule_retry(now, cx);
    }

    /// Handles [`Notice::Edited`]: drops the room's cached frames.
    pub(crate) fn handle_edited(&mut self, notice: Notice) {
        let Some((_, subscription)) = self.rooms.iter_mut().find(|(room, _)| Notice::edited(room) == notice) else {
            return;
        };
        subscription.log.clear();
        subscription.is_fetch_outdated = matches!(subscription.stream, Stream::CatchingUp { .. });
    }

    /// Marks the stream of `room` as broken. The next retry subscribes again.
    pub(crate) fn mark_for_resubscribe(&mut self, room: &RoomKey) {
        if let Some(subscription) = self.rooms.get_mut(room) {
            subscription.stream = Stream::Subscribing { requested_at: None, contiguous: false };
        }
    }

    /// Delivers the missing frames that the owner returned, then the buffered ones. Waiting joins continue at the next
    /// retry.
    pub(crate) fn handle_missing_frames(
        &mut self,
        room: &RoomKey,
        read: u64,
        room_state: RoomState,
        found: Found,
        cx: &mut Context,
    ) {
        let Some(subscription) = self.rooms.get_mut(room) else { return };
        let Stream::CatchingUp { read: expected, upto, held } = &mut subscription.stream else { return };
        if *expected != read {
            return;
        }
        if subscription.epoch != Some(room_state.epoch) {
            return self.mark_for_resubscribe(room);
        }
        let (upto, held) = (*upto, std::mem::take(held));
        let shards = subscription.shards;
        subscription.stream = Stream::Live;
        // The members' events in order: a frame, or the offset at which a gap ends.
        let mut deliveries: Vec<Result<Arc<Frame>, u64>> = Vec::new();
        for frame in found.frames {
            if frame.n > subscription.last {
                deliveries.extend(subscription.skip_to(frame.prev).map(Err));
                subscription.advance(&frame, &cx.config.limits);
                deliveries.push(Ok(frame));
            }
        }
        deliveries.extend(subscription.skip_to(upto).map(Err));
        let mut broken = false;
        for frame in held.into_frames() {
            broken |= frame.prev > subscription.last;
            if !broken && frame.n > subscription.last {
                subscription.advance(&frame, &cx.config.limits);
                deliveries.push(Ok(frame));
            }
        }
        if std::mem::take(&mut subscription.is_fetch_outdated) {
            subscription.log.clear();
        }
        for new in deliveries {
            match new {
                Ok(frame) => cx.outputs.deliver(shards, &frame),
                Err(n) => cx.outputs.notify_gap_at(room, shards, Position { lineage: room_state.epoch, n }),
            }
        }
        if broken {
            // The buffered frames have a gap too. Resubscribe to fetch it.
            self.mark_for_resubscribe(room);
        }
    }

    /// Records that the last member on `shard` left `room`. A subscription without members ends after `Limits::linger`.
    pub(crate) fn leave(&mut self, room: &RoomKey, shard: u8, now: Instant, cx: &mut Context) {
        let Some(room) = self.rooms.get_mut(room) else { return };
        room.shards.remove(shard);
        if room.shards.is_empty() {
            room.linger_until = Some(now + cx.config.limits.linger);
            self.schedule_retry(now, cx);
        }
    }
}
