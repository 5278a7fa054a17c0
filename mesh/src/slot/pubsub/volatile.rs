//! Volatile messages have no offset, history or replication. Local members receive them at once, other nodes receive
//! them directly from the origin (the publishing node), and a full lane drops them.
//!
//! Only the slot's owner knows which nodes subscribe to a room. So the first messages go through the owner, which
//! forwards them and replies with a lease: the list of subscribed nodes. With a lease the origin sends directly, in one
//! hop instead of two, even while the owner is paused or dead. The owner sends every change of the list to the lease
//! holders at the end of the event loop iteration.
//!
//! The origin renews a lease that it uses, and an unused one expires. A lease ends early when the link to the current
//! or next owner comes up, or when either side detects lost messages. Messages then go through the owner again. A room
//! without subscribers has no lease.
//!
//! Invariants:
//! - Either the origin or the owner distributes a message, never both, so no member receives it twice.
//! - A lease starts only after the owner has forwarded all of the origin's earlier messages in the slot. One node's
//!   messages are therefore reordered only if link delays differ by more than a hop.
//! - A volatile message never waits for an owner, an ack, a handover or a lane. It has no offset, and no `prev` refers
//!   to it.
//! - The owner keeps a lease longer than its holder uses it. An origin holds at most `LEASES_MAX` leases per slot.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        api::Answer,
        context::Context,
        log::{Nodes, Position, RequestId, SlotLog},
        open_slots::Slot,
        subscriber::{Route, UNSOLICITED},
        terms::Terms,
    },
    wire::message::{Control, Frame, NO_TERM},
};

/// How long the owner sends updates to a lease holder.
const GRANT_TTL: Duration = Duration::from_secs(20);
/// The `upto` field of a `Control::Lease` that answers a renewal request: the owner has forwarded every message sent
/// before that request.
const ALL: u64 = u64::MAX;

impl Slot {
    /// Publishes a volatile message from this node. The immediate reply does not confirm delivery.
    pub(super) fn publish_volatile(&mut self, frame: Frame, request_id: RequestId, now: Instant, cx: &mut Context) {
        let number = frame.slot;
        let message = Arc::new(Frame { term: NO_TERM, ..frame });
        match self {
            Slot::Owner(slot_log) => fan_out_volatile(slot_log, &message, None, cx),
            Slot::Subscriber(subscriber) => {
                let (route, owner) = (subscriber.leases_mut().route(&message, now), subscriber.owner());
                let shards = subscriber.rooms().get(&message.room).map(|room| room.shards).unwrap_or_default();
                cx.outputs.deliver(shards, &message);
                match route {
                    Route::Direct(nodes, renew) => {
                        cx.multicast_best_effort(&nodes, &message);
                        if let (Some(owner), true) = (owner, renew) {
                            cx.send(owner, number, Control::LeaseAsk { room: message.room.as_bytes() }.encode());
                        }
                    }
                    Route::Owner => {
                        let frame = Frame { term: 0, ..(*message).clone() };
                        cx.send_best_effort(owner, number, &frame.encode());
                    }
                }
            }
        }
        cx.outputs.send_reply(request_id, Answer::Published(Ok(Position { lineage: 0, n: 0 })));
    }

    /// Handles a volatile message that a peer sent to this node as the owner: forwards it and grants a lease.
    pub(crate) fn relay_volatile(&mut self, from: NodeId, frame: Frame, terms: &Terms, now: Instant, cx: &mut Context) {
        let (number, oseq) = (frame.slot, frame.origin.oseq);
        let Slot::Owner(slot_log) = self else {
            cx.stats.undeliverable += 1;
            return terms.send_term(number, from, cx);
        };
        cx.stats.accepted_from_peers += 1;
        let message = Arc::new(Frame { term: NO_TERM, ..frame });
        fan_out_volatile(slot_log, &message, Some(from), cx);
        grant(slot_log, from, &message.room, oseq, now, cx);
    }

    /// Delivers a volatile message from its origin or from the owner to the local members.
    pub(crate) fn deliver_volatile(&self, from: NodeId, frame: &Arc<Frame>, cx: &mut Context) {
        let origin = frame.origin.node;
        let shards = match self {
            Slot::Owner(slot_log) if origin == from => slot_log.rooms.get(&frame.room).map(|room| room.shards),
            Slot::Subscriber(subscriber) if origin == from || subscriber.owner() == Some(from) => {
                subscriber.rooms().get(&frame.room).map(|room| room.shards)
            }
            Slot::Owner(_) | Slot::Subscriber(_) => return,
        };
        // The origin has already delivered the message to its own members.
        if origin != cx.config.node {
            cx.outputs.deliver(shards.unwrap_or_default(), frame);
        }
    }
}

/// On the owner: sends a volatile message to the local members and to all subscribed nodes except `without`.
fn fan_out_volatile(slot_log: &SlotLog, frame: &Arc<Frame>, without: Option<NodeId>, cx: &mut Context) {
    let Some(room) = slot_log.rooms.get(&frame.room) else { return };
    let shards = room.shards;
    let nodes: Nodes = room.nodes.iter().copied().filter(|node| Some(*node) != without).collect();
    cx.multicast_best_effort(&nodes, frame);
    cx.outputs.deliver(shards, frame);
}

/// Handles a request to renew a lease.
pub(crate) fn renew_lease(
    slot_log: Option<&mut SlotLog>,
    from: NodeId,
    room: &RoomKey,
    now: Instant,
    cx: &mut Context,
) {
    if !slot_log.is_some_and(|slot_log| grant(slot_log, from, room, ALL, now, cx)) {
        send_lease(from, room, ALL, &[], cx);
    }
}

/// On the owner: grants or renews a lease and sends the subscriber list. Returns `false` if the room has no
/// subscribers.
fn grant(slot_log: &mut SlotLog, to: NodeId, room: &RoomKey, upto: u64, now: Instant, cx: &mut Context) -> bool {
    let Some(subscribers) = slot_log.grant_lease(room, to, now + GRANT_TTL, cx.config.node) else { return false };
    send_lease(to, room, upto, &subscribers, cx);
    true
}

/// Sends a room's subscriber list to a lease holder. An empty list revokes the lease.
fn send_lease(to: NodeId, room: &RoomKey, upto: u64, subscribers: &[NodeId], cx: &mut Context) {
    let others = subscribers.iter().filter(|node| **node != to);
    let nodes: Vec<u8> = others.flat_map(|node| node.0.to_be_bytes()).collect();
    let nodes = (!subscribers.is_empty()).then_some(nodes.as_slice());
    cx.send(to, room.slot(), Control::Lease { room: room.as_bytes(), upto, nodes }.encode());
}

/// Sends lease holders the subscriber lists that changed since the last call.
pub(crate) fn send_lease_updates(slot_log: &mut SlotLog, cx: &mut Context) {
    for (room, subscribers, holders) in slot_log.changed_leases(cx.config.node) {
        for (holder, _) in holders {
            send_lease(holder, &room, UNSOLICITED, &subscribers, cx);
        }
    }
}
