//! The state of a slot that another node owns: this node's room subscriptions and its pending publishes.
//!
//! Invariants:
//! - A room's frames are delivered in rising offset order without a gap, or the gap is reported.
//! - Frames that arrive before the owner's reply to the subscription are not delivered, because the reply starts the
//!   stream.

use std::time::Instant;

use litemap::LiteMap;

use super::{
    api::Answer,
    context::{Context, RETRY},
    log::{Position, RequestId, UNREACHABLE},
    pending::{PendingJoin, PublishQueue, is_overdue},
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{
        message::{Control, Frame, Refusal},
        term::Incarnation,
    },
};

mod handover;
mod leases;
mod room;
mod stream;

pub(crate) use handover::Leftovers;
use leases::Leases;
pub(crate) use leases::{Route, UNSOLICITED};
pub(crate) use room::{Stream, Subscription};
pub(crate) use stream::Subscribed;

/// The state of one slot on a node that does not own it.
#[derive(Debug)]
pub(crate) struct Subscriber {
    slot: u16,
    owner: Option<NodeId>,
    /// A sorted vector, because a tree node has space for eleven rooms, and most slots have one or two.
    rooms: LiteMap<RoomKey, Box<Subscription>>,
    retry_at: Option<Instant>,
    /// The owner did not receive or accept a message. All pending requests are resent at the next retry, and no publish
    /// is sent before then.
    resend_all: bool,
    /// Rooms whose volatile messages this node sends directly to their subscribers.
    leases: Leases,
    pending: PublishQueue,
}

impl Subscriber {
    pub(crate) fn new(slot: u16, owner: Option<NodeId>) -> Subscriber {
        Subscriber {
            slot,
            owner,
            rooms: LiteMap::with_capacity(1),
            retry_at: None,
            resend_all: false,
            leases: Leases::default(),
            pending: PublishQueue::default(),
        }
    }

    /// The rooms whose subscription request must be resent: every pending one if `all`, else only the overdue ones.
    fn due_to_subscribe(&self, all: bool, now: Instant) -> Vec<RoomKey> {
        let subscribing = self.rooms.iter().filter(|(_, room)| match room.stream {
            Stream::Subscribing { requested_at, .. } => all || is_overdue(requested_at, now),
            Stream::Live | Stream::CatchingUp { .. } => false,
        });
        subscribing.map(|(key, _)| key.clone()).collect()
    }

    /// Whether a publish or a subscription is waiting for the owner.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.pending.is_empty() || self.rooms.values().any(|room| !room.is_live())
    }

    /// Whether local members receive the slot's frames from `owner`.
    pub(crate) fn receives_from(&self, owner: Incarnation) -> bool {
        self.owner == Some(owner.node)
            && self.rooms.values().any(|room| room.epoch.is_some() && !room.shards.is_empty())
    }

    /// The slot's owner, as far as this node knows.
    pub(crate) fn owner(&self) -> Option<NodeId> {
        self.owner
    }

    /// Sets the owner, and returns whether it changed.
    pub(crate) fn set_owner(&mut self, owner: Option<NodeId>) -> bool {
        std::mem::replace(&mut self.owner, owner) != owner
    }

    pub(crate) fn rooms(&self) -> &LiteMap<RoomKey, Box<Subscription>> {
        &self.rooms
    }

    pub(crate) fn rooms_mut(&mut self) -> impl Iterator<Item = &mut Subscription> {
        self.rooms.iter_mut().map(|(_, room)| room.as_mut())
    }

    pub(crate) fn room_mut(&mut self, room: &RoomKey) -> Option<&mut Subscription> {
        self.rooms.get_mut(room).map(Box::as_mut)
    }

    pub(crate) fn leases_mut(&mut self) -> &mut Leases {
        &mut self.leases
    }

    /// The owner, if its link is up.
    pub(crate) fn reachable(&self, cx: &Context) -> Option<NodeId> {
        self.owner.filter(|owner| cx.liveness.is_linked(*owner))
    }

    /// Queues a publish until the owner replies, and sends it unless it has to wait for older ones or for the lane.
    pub(crate) fn forward(
        &mut self,
        frame: Frame,
        request_id: RequestId,
        deadline: Instant,
        epoch: u64,
        now: Instant,
        cx: &mut Context,
    ) {
        if let Err((request_id, refusal)) = self.pending.push(frame, request_id, deadline) {
            return cx.outputs.send_reply(request_id, refusal);
        }
        self.schedule_retry(now, cx);
        let has_space = |owner: &NodeId| cx.pace.space(*owner, self.slot, self.pending.bytes()) > 0;
        let Some(owner) = self.reachable(cx).filter(has_space) else { return cx.pace.wait(self.slot) };
        if !self.resend_all
            && let Some(frame) = self.pending.newest_to_send(epoch, now)
        {
            cx.send(owner, self.slot, frame);
        }
    }

    /// Handles the owner's reply to a forwarded publish.
    pub(crate) fn handle_published(
        &mut self,
        from: NodeId,
        oseq: u64,
        result: Result<Position, Refusal>,
        cx: &mut Context,
    ) {
        if self.owner == Some(from)
            && let Some(request_id) = self.pending.complete(oseq)
        {
            cx.outputs.send_reply(request_id, Answer::Published(result));
        }
    }

    /// Sends the slot's pending publishes in order, as far as the lane has capacity: all of them, or only those that
    /// are due.
    pub(crate) fn resend(&mut self, all: bool, epoch: u64, now: Instant, cx: &mut Context) {
        let Some(owner) = self.reachable(cx) else { return };
        let space = cx.pace.space(owner, self.slot, self.pending.bytes());
        let (frames, more) = self.pending.due_to_send(all, space, epoch, now);
        for frame in frames {
            cx.send(owner, self.slot, frame);
        }
        if more {
            cx.pace.wait(self.slot);
        }
    }

    /// Sends the publishes that waited for space in the lane.
    pub(crate) fn resume(&mut self, epoch: u64, now: Instant, cx: &mut Context) {
        if !self.resend_all {
            self.resend(false, epoch, now, cx);
        }
    }

    /// Schedules all pending requests of the slot to be resent in order at the next retry, because the owner did not
    /// receive or accept one.
    pub(crate) fn schedule_resend(&mut self, owner: NodeId, now: Instant, cx: &mut Context) {
        if self.owner == Some(owner) {
            self.resend_all = true;
            self.schedule_retry(now, cx);
        }
    }

    /// Resends all of the slot's subscriptions and pending publishes, if `node` is its owner.
    pub(crate) fn resync_with_owner(&mut self, node: NodeId, epoch: u64, now: Instant, cx: &mut Context) {
        if self.owner != Some(node) {
            return;
        }
        self.resend_all = false;
        if cx.liveness.is_linked(node) {
            self.leases.clear();
        }
        self.break_streams();
        for room in self.rooms.keys().cloned().collect::<Vec<_>>() {
            self.send_subscribe(&room, now, cx);
        }
        self.resend(true, epoch, now, cx);
        self.schedule_retry(now, cx);
    }

    /// The link to `node` is down. If that is the owner, every room has to be subscribed again.
    pub(crate) fn handle_link_down(&mut self, node: NodeId, now: Instant, cx: &mut Context) {
        if self.owner == Some(node) {
            self.break_streams();
        }
        if self.is_waiting() {
            self.schedule_retry(now, cx);
        }
    }

    fn break_streams(&mut self) {
        for (_, room) in &mut self.rooms {
            room.stream = Stream::Subscribing { requested_at: None, contiguous: false };
        }
    }

    /// Schedules a retry for a subscribed slot.
    fn schedule_retry(&mut self, now: Instant, cx: &mut Context) {
        if self.retry_at.is_none() {
            cx.timers.add_retry(self.slot, *self.retry_at.insert(now + RETRY));
        }
    }

    /// If the retry is due: times out requests, ends idle subscriptions and resends what has no reply. Returns the
    /// joins that can proceed. The caller serves them, and then calls [`Subscriber::end_retry`].
    pub(crate) fn retry(&mut self, epoch: u64, now: Instant, cx: &mut Context) -> Option<Vec<(RoomKey, PendingJoin)>> {
        if self.retry_at.is_some_and(|at| at > now) {
            return None;
        }
        self.retry_at = None;
        for (request_id, answer) in self.expire_requests(now) {
            cx.outputs.send_reply(request_id, answer);
        }
        for room in self.end_lingers(now) {
            if let Some(owner) = self.reachable(cx) {
                cx.send(owner, self.slot, Control::InterestDrop { room: room.as_bytes() }.encode());
            }
        }
        let all = std::mem::take(&mut self.resend_all);
        for room in self.due_to_subscribe(all, now) {
            self.send_subscribe(&room, now, cx);
        }
        self.resend(all, epoch, now, cx);
        let open = self.rooms.iter_mut().filter(|(_, room)| room.is_live());
        Some(open.flat_map(|(key, room)| room.joins.drain(..).map(|join| (key.clone(), join))).collect())
    }

    /// Schedules another retry if the slot still has pending work.
    pub(crate) fn end_retry(&mut self, now: Instant, cx: &mut Context) {
        if self.is_waiting() || self.rooms.values().any(|room| room.linger_until.is_some()) {
            self.schedule_retry(now, cx);
        }
    }

    /// Removes the publishes and joins that have timed out, and returns their replies.
    fn expire_requests(&mut self, now: Instant) -> Vec<(RequestId, Answer)> {
        let mut answers = self.pending.expire(now);
        for (_, room) in &mut self.rooms {
            let (over, waiting): (Vec<PendingJoin>, Vec<PendingJoin>) =
                std::mem::take(&mut room.joins).into_iter().partition(|join| join.deadline <= now);
            room.joins = waiting;
            answers.extend(over.into_iter().map(|join| (join.request_id, Answer::Joined(Err(UNREACHABLE)))));
        }
        answers
    }

    /// Removes and returns the subscriptions that have had no local member for `Limits::linger`.
    fn end_lingers(&mut self, now: Instant) -> Vec<RoomKey> {
        let mut rooms = std::mem::take(&mut self.rooms).into_tuple_vec();
        let over = rooms.extract_if(.., |(_, room)| {
            room.shards.is_empty() && room.joins.is_empty() && room.linger_until.is_some_and(|until| until <= now)
        });
        let over = over.map(|(key, _)| key).collect();
        // A burst must not leave its capacity behind in each of thousands of slots.
        rooms.shrink_to(2 * rooms.len());
        self.rooms = LiteMap::from_sorted_store_unchecked(rooms);
        over
    }

    #[cfg(test)]
    pub(crate) fn leases(&self) -> &Leases {
        &self.leases
    }
}
