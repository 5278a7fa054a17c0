//! Anti-entropy for subscriptions: a subscriber periodically sends a digest of its rooms in a slot, and the owner
//! reports a mismatch.
//!
//! A lane loses nothing while its link is up, and subscribers resubscribe after a full lane or a new link. Digests
//! cover the remaining cases: a bug, a restart at one end of a link, or an unsubscribe that never arrived. Without
//! them, a lost subscription would silently stop delivery, and a stale one would waste traffic.
//!
//! Invariants:
//! - A digest travels in the same lane as the subscriptions that it covers, so timing never causes a mismatch.
//! - No digest is sent for a slot while one of its rooms is subscribing.
//! - The owner repairs a mismatch by dropping that node's subscriptions in the slot, before the node resends them all.

use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        context::{Context, Due, Sweep},
        open_slots::{OpenSlots, Slot},
        subscriber::{Stream, Subscriber},
        terms::Terms,
    },
    wire::message::Control,
};

/// The number of rooms and the XOR of their hashes.
type Digest = (u32, u64);

fn digest<'a>(rooms: impl Iterator<Item = &'a RoomKey>) -> Digest {
    rooms.fold((0, 0), |(count, sum), room| (count + 1, sum ^ xxhash_rust::xxh3::xxh3_64(room.as_bytes())))
}

/// Sends a digest for each slot of the sweep's share that another node owns.
pub(crate) fn send_digests(sweep: Sweep, slots: &OpenSlots, cx: &mut Context) {
    for (number, subscriber) in slots.subscribers().filter(|(number, _)| sweep.includes(*number)) {
        send_digest(number, subscriber, cx);
    }
}

/// Sends the owner a digest of this node's subscriptions in the slot, unless one of them is being renewed.
fn send_digest(slot: u16, subscriber: &Subscriber, cx: &mut Context) {
    let subscribing =
        subscriber.rooms().values().any(|room| matches!(room.stream, Stream::Subscribing { contiguous: false, .. }));
    if let (Some(owner), false) = (subscriber.owner(), subscribing) {
        let (rooms, sum) = digest(subscriber.rooms().keys());
        cx.send(owner, slot, Control::InterestDigest(slot, rooms, sum).encode());
    }
}

/// On the owner: compares a subscriber's digest with the subscriptions recorded here.
pub(crate) fn handle_digest(
    from: NodeId,
    number: u16,
    digests: Digest,
    slots: &mut OpenSlots,
    terms: &Terms,
    cx: &mut Context,
) {
    let known = match slots.get_mut(number) {
        Some(Slot::Owner(owner)) => {
            let wanted = owner.rooms.iter().filter(|(_, room)| room.nodes.contains(&from));
            let known = digest(wanted.map(|(room, _)| room));
            if known != digests {
                owner.drop_node(from);
                cx.outputs.schedule(Due::Leases, number);
            }
            known
        }
        // The sender missed a change of owner. Notify it, or it would wait for frames from this node forever.
        Some(Slot::Subscriber(_)) => return terms.send_not_owner(from, number, cx),
        None => (0, 0),
    };
    if known != digests {
        tracing::warn!(
            node = %from,
            slot = number,
            "a node's room subscriptions do not match the owner's record; requesting that it resubscribe"
        );
        cx.send(from, number, Control::InterestLost(number).encode());
    }
}
