//! Interest compared: a follower sums up what it wants of a slot, now and then; its owner says when it knows otherwise.
//!
//! A lane loses nothing while its link is up, and a full lane or a new link makes followers say everything again. This is for
//! what remains: a bug, a restart of half a path, a drop that never arrived. Without it interest that is lost is silence that
//! nobody notices, and interest that is left over is traffic for nobody (`mesh.md` 3b).
//!
//! Invariants: a digest travels in the lane of what it sums up, so a difference is never one of timing; a room whose interest
//! is being said anyway is waited for; the owner repairs by forgetting that follower in that slot, before it is told all again.

use super::{
    open_slots::{OpenSlots, Slot},
    subscriber::{Follower, Stream},
};
use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        context::{Context, Due},
        election::Terms,
    },
    wire::message::Control,
};

/// How many rooms, and the exclusive or of their hashes.
type Digest = (u32, u64);

fn digest<'a>(rooms: impl Iterator<Item = &'a RoomKey>) -> Digest {
    rooms.fold((0, 0), |(count, sum), room| (count + 1, sum ^ xxhash_rust::xxh3::xxh3_64(room.as_bytes())))
}

/// Sends the owner a digest of this node's subscriptions in the slot, unless one of them is being renewed.
pub(super) fn send_digest(slot: u16, follower: &Follower, cx: &mut Context) {
    let asking = follower.rooms().values().any(|room| matches!(room.stream, Stream::Asking { whole: false, .. }));
    if let (Some(owner), false) = (follower.owner(), asking) {
        let (rooms, sum) = digest(follower.rooms().keys());
        cx.send(owner, slot, Control::InterestDigest(slot, rooms, sum).encode());
    }
}

/// A follower sums up what it wants of a slot that we own.
pub(crate) fn handle_digest(
    from: NodeId,
    number: u16,
    told: Digest,
    slots: &mut OpenSlots,
    terms: &Terms,
    cx: &mut Context,
) {
    let known = match slots.get_mut(number) {
        Some(Slot::Owner(owner)) => {
            let wanted = owner.rooms.iter().filter(|(_, room)| room.nodes.contains(&from));
            let known = digest(wanted.map(|(room, _)| room));
            if known != told {
                owner.drop_node(from);
                cx.outputs.schedule(Due::Leases, number);
            }
            known
        }
        // It missed who leads the slot now, and would wait here for ever.
        Some(Slot::Follower(_)) => return terms.say_not_owner(from, number, cx),
        None => (0, 0),
    };
    if known != told {
        tracing::warn!(node = %from, slot = number, "interest of a node was lost or left over; it says all of it again");
        cx.send(from, number, Control::InterestLost(number).encode());
    }
}
