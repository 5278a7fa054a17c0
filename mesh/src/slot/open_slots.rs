//! The slots that are open on this shard. The node owns each of them, or subscribes to its rooms at the owner.
//!
//! Invariant: a slot in which this node has the owner's role is open as [`Slot::Owner`].

use std::time::Instant;

use super::{
    context::{Context, Due, Sweep, lane_of},
    log::{Position, RoomLog, RoomState, SlotLog, SlotMap},
    subscriber::{Subscriber, Subscription},
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::message::{Control, Refusal},
};

/// An open slot. A node owns only its share of the slots, so the much larger log is boxed.
#[derive(Debug)]
pub(crate) enum Slot {
    Owner(Box<SlotLog>),
    Subscriber(Subscriber),
}

/// The open slots of one shard, by number.
#[derive(Debug, Default)]
pub(crate) struct OpenSlots(SlotMap<Slot>);

impl OpenSlots {
    pub(crate) fn get(&self, number: u16) -> Option<&Slot> {
        self.0.get(number)
    }

    pub(crate) fn get_mut(&mut self, number: u16) -> Option<&mut Slot> {
        self.0.get_mut(number)
    }

    pub(crate) fn insert(&mut self, number: u16, slot: Slot) {
        self.0.insert(number, slot);
    }

    pub(crate) fn remove(&mut self, number: u16) -> Option<Slot> {
        self.0.remove(number)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&u16, &Slot)> {
        self.0.iter()
    }

    pub(crate) fn is_owned(&self, number: u16) -> bool {
        self.log(number).is_some()
    }

    /// The log of a slot that this node owns.
    pub(crate) fn log(&self, number: u16) -> Option<&SlotLog> {
        match self.get(number)? {
            Slot::Owner(slot_log) => Some(slot_log),
            Slot::Subscriber(_) => None,
        }
    }

    pub(crate) fn log_mut(&mut self, number: u16) -> Option<&mut SlotLog> {
        match self.get_mut(number)? {
            Slot::Owner(slot_log) => Some(slot_log),
            Slot::Subscriber(_) => None,
        }
    }

    /// The logs of all slots that this node owns.
    pub(crate) fn logs(&self) -> impl Iterator<Item = (u16, &SlotLog)> {
        self.iter().filter_map(|(number, slot)| match slot {
            Slot::Owner(slot_log) => Some((*number, &**slot_log)),
            Slot::Subscriber(_) => None,
        })
    }

    pub(crate) fn logs_mut(&mut self) -> impl Iterator<Item = &mut SlotLog> {
        self.0.iter_mut().filter_map(|(_, slot)| match slot {
            Slot::Owner(slot_log) => Some(&mut **slot_log),
            Slot::Subscriber(_) => None,
        })
    }

    /// The subscriptions in a slot that another node owns.
    pub(crate) fn subscriber(&self, number: u16) -> Option<&Subscriber> {
        match self.get(number)? {
            Slot::Subscriber(subscriber) => Some(subscriber),
            Slot::Owner(_) => None,
        }
    }

    pub(crate) fn subscriber_mut(&mut self, number: u16) -> Option<&mut Subscriber> {
        match self.get_mut(number)? {
            Slot::Subscriber(subscriber) => Some(subscriber),
            Slot::Owner(_) => None,
        }
    }

    /// The subscriptions in all slots that other nodes own.
    pub(crate) fn subscribers(&self) -> impl Iterator<Item = (u16, &Subscriber)> {
        self.iter().filter_map(|(number, slot)| match slot {
            Slot::Subscriber(subscriber) => Some((*number, subscriber)),
            Slot::Owner(_) => None,
        })
    }

    /// The subscription to a room.
    pub(crate) fn subscription(&mut self, room: &RoomKey) -> Option<&mut Subscription> {
        self.subscriber_mut(room.slot())?.room_mut(room)
    }

    /// The owner of a slot, if that is another node and its link is up.
    pub(crate) fn reachable_owner(&self, number: u16, cx: &Context) -> Option<NodeId> {
        self.subscriber(number)?.reachable(cx)
    }

    /// The state and in-memory log of a room that this node owns, or subscribes to without a gap.
    pub(crate) fn room_view(&self, room: &RoomKey) -> Option<(RoomState, &RoomLog)> {
        static EMPTY: RoomLog = RoomLog::new();
        match self.get(room.slot())? {
            Slot::Owner(owner) => {
                Some((owner.room_state(room), owner.rooms.get(room).map_or(&EMPTY, |room| &room.log)))
            }
            Slot::Subscriber(subscriber) => {
                let room = subscriber.rooms().get(room).filter(|room| room.is_contiguous())?;
                Some((room.room_state(), &room.log))
            }
        }
    }

    /// Starts delivering the frames of `room` to `shard`.
    pub(crate) fn add_member_shard(&mut self, room: &RoomKey, shard: u8, cx: &mut Context) {
        match self.get_mut(room.slot()) {
            Some(Slot::Owner(owner)) => {
                cx.outputs.schedule(Due::Leases, room.slot());
                owner.room(room).shards.insert(shard);
            }
            Some(Slot::Subscriber(subscriber)) => {
                if let Some(room) = subscriber.room_mut(room) {
                    room.linger_until = None;
                    room.shards.insert(shard);
                }
            }
            None => {}
        }
    }

    /// Records that the last member on `shard` left `room`.
    pub(crate) fn remove_member_shard(&mut self, room: &RoomKey, shard: u8, now: Instant, cx: &mut Context) {
        match self.get_mut(room.slot()) {
            Some(Slot::Owner(slot_log)) => {
                if let Some(owned) = slot_log.rooms.get_mut(room) {
                    owned.shards.remove(shard);
                    cx.outputs.schedule(Due::Leases, room.slot());
                }
            }
            Some(Slot::Subscriber(subscriber)) => subscriber.leave(room, shard, now, cx),
            None => {}
        }
    }

    /// Subscribes a peer to a room and sends it the room's position. Returns `false` if this node does not own the
    /// slot.
    pub(crate) fn subscribe(&mut self, node: NodeId, room: &RoomKey, cx: &mut Context) -> bool {
        let number = room.slot();
        let Some(slot_log) = self.log_mut(number) else { return false };
        let owned = slot_log.room(room);
        if !owned.nodes.contains(&node) {
            owned.nodes.push(node);
        }
        let RoomState { epoch, head, last, .. } = slot_log.room_state(room);
        cx.send(node, number, Control::InterestAck { room: room.as_bytes(), lineage: epoch, head, last }.encode());
        cx.outputs.schedule(Due::Leases, number);
        true
    }

    /// Ends a peer's subscription to a room.
    pub(crate) fn unsubscribe(&mut self, node: NodeId, room: &RoomKey, cx: &mut Context) {
        if let Some(owned) = self.log_mut(room.slot()).and_then(|slot_log| slot_log.rooms.get_mut(room)) {
            owned.nodes.retain(|have| *have != node);
            cx.outputs.schedule(Due::Leases, room.slot());
        }
    }

    /// Sends `node` all subscriptions and unacknowledged publishes again, in those of the selected slots that it owns.
    pub(crate) fn resubscribe(
        &mut self,
        node: NodeId,
        meant: impl Fn(u16) -> bool,
        epoch_of: impl Fn(u16) -> u64,
        now: Instant,
        cx: &mut Context,
    ) {
        for (number, slot) in self.0.iter_mut().filter(|(number, _)| meant(**number)) {
            if let Slot::Subscriber(subscriber) = slot {
                subscriber.resync_with_owner(node, epoch_of(*number), now, cx);
            }
        }
    }

    /// Drops the subscriptions of `node`, and marks the streams from it as broken.
    pub(crate) fn handle_link_down(&mut self, node: NodeId, now: Instant, cx: &mut Context) {
        for (number, slot) in self.0.iter_mut() {
            match slot {
                Slot::Owner(slot_log) => {
                    slot_log.drop_node(node);
                    cx.outputs.schedule(Due::Leases, *number);
                }
                Slot::Subscriber(subscriber) => subscriber.handle_link_down(node, now, cx),
            }
        }
    }

    /// Handles a frame dropped in a lane to `node`. In that lane's slots, drops the subscriptions of `node` and
    /// schedules a resend of this node's pending requests to it.
    pub(crate) fn handle_overflow(&mut self, node: NodeId, lane: u8, now: Instant, cx: &mut Context) {
        for (number, slot) in self.0.iter_mut().filter(|(number, _)| lane_of(**number) == lane) {
            match slot {
                Slot::Owner(slot_log) => {
                    slot_log.drop_node(node);
                    cx.outputs.schedule(Due::Leases, *number);
                }
                Slot::Subscriber(subscriber) if subscriber.is_waiting() => subscriber.schedule_resend(node, now, cx),
                Slot::Subscriber(_) => {}
            }
        }
    }

    pub(crate) fn for_each_cache(&mut self, visit: &mut impl FnMut(&mut RoomLog)) {
        for (_, slot) in self.0.iter_mut() {
            match slot {
                Slot::Owner(slot_log) => slot_log.rooms.values_mut().for_each(|room| visit(&mut room.log)),
                Slot::Subscriber(subscriber) => subscriber.rooms_mut().for_each(|room| visit(&mut room.log)),
            }
        }
    }

    /// In one share of the slots: evicts expired frames, deduplication records and leases.
    pub(crate) fn sweep(&mut self, sweep: Sweep, now: Instant, now_ms: u64, cx: &Context) {
        for (_, slot) in self.0.iter_mut().filter(|(number, _)| sweep.includes(**number)) {
            match slot {
                Slot::Owner(slot_log) => {
                    slot_log.sweep(&cx.config.limits, now, now_ms);
                    slot_log.origins.age(|node| cx.is_reachable(node), now);
                    slot_log.origins.forget(|node| cx.liveness.has_departed(node, now));
                }
                Slot::Subscriber(subscriber) => subscriber.leases_mut().expire(now),
            }
        }
    }

    /// Passes the owner's reply to the publish that waits for it.
    pub(crate) fn handle_published(
        &mut self,
        from: NodeId,
        slot: u16,
        oseq: u64,
        result: Result<Position, Refusal>,
        cx: &mut Context,
    ) {
        if let Some(subscriber) = self.subscriber_mut(slot) {
            subscriber.handle_published(from, oseq, result, cx);
        }
    }

    /// Schedules a resend of the slot's pending publishes and subscription requests to `owner`.
    pub(crate) fn schedule_resend(&mut self, owner: NodeId, slot: u16, now: Instant, cx: &mut Context) {
        if let Some(subscriber) = self.subscriber_mut(slot) {
            subscriber.schedule_resend(owner, now, cx);
        }
    }
}
