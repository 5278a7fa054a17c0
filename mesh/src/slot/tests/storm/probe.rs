//! The simulator's read-only access to the internal state of the slots, such as uncommitted frames, which are on no
//! disk yet.

use super::judge::Place;
use crate::{
    slot::{Slot, Slots, election::Role, log::Book, pubsub::Followed},
    wire::triple::{Life, Term, Triple},
};

/// Whether this node holds the frame at that position in an uncommitted tail.
pub(super) fn is_in_tail(slots: &Slots, slot: u16, place: Place) -> bool {
    tails(slots, slot).flat_map(|book| &book.tail).any(|tailed| (tailed.frame.lineage, tailed.frame.n) == place)
}

/// The terms in which this node is the owner, by slot.
pub(super) fn led(slots: &Slots) -> impl Iterator<Item = (u16, Term)> {
    slots.terms.iter().filter(|(_, seat)| seat.lead().is_some()).map(|(slot, seat)| (*slot, seat.term))
}

/// A short description of a term: its number, epoch, parent and replica set.
pub(super) fn in_short(term: &Term) -> String {
    let seats: Vec<String> =
        term.triple.members().map(|life| format!("N{}.{}", life.node.0, life.generation)).collect();
    format!("{} of {:x} after {} ({})", term.id.number, term.id.lineage, term.parent.number, seats.join(" "))
}

/// The nodes involved in a running backfill.
pub(super) struct Copying {
    pub(super) owner: usize,
    pub(super) replica: usize,
    /// The witness, which may serve the backfill as the previous replica if the owner fails.
    pub(super) witness: Option<usize>,
    /// The owner has contacted the replica.
    pub(super) met: bool,
}

/// A slot for which this node is a replica with an incomplete copy.
pub(super) fn copying(slots: &Slots) -> Option<Copying> {
    let at = |life: Life| usize::from(life.node.0);
    slots.terms.iter().map(|(_, seat)| seat).find_map(|seat| match &seat.role {
        Role::Copies(copy) if !copy.whole => {
            let Triple { owner, witness, .. } = seat.term.triple;
            Some(Copying { owner: at(owner), replica: at(slots.cx.me()), witness: witness.map(at), met: copy.met })
        }
        Role::Copies(_) | Role::Leads(_) | Role::Watches(_) => None,
    })
}

/// Whether this node is merging a slot that it owns into another epoch.
pub(super) fn brings(slots: &Slots) -> bool {
    slots.terms.iter().map(|(_, seat)| seat).any(|seat| seat.lead().is_some_and(|lead| lead.merge.is_some()))
}

/// The number of slots whose stored frames this node is still reconciling with their owner.
pub(super) fn offered(slots: &Slots) -> usize {
    slots.backfill.offers()
}

/// The number of rooms with local members whose subscription is not live.
pub(super) fn incomplete(slots: &Slots) -> usize {
    let waits = |room: &&Followed| !room.shards.is_empty() && !room.is_following();
    let rooms = |slot: &Slot| match slot {
        Slot::Owner(_) => 0,
        Slot::Follower(follower) => follower.rooms().values().filter(waits).count(),
    };
    slots.slots.iter().map(|(_, slot)| slot).map(rooms).sum()
}

/// Whether this node assigned offset `n` in its current term, and that term has a replica.
pub(super) fn needs_replica(slots: &Slots, slot: u16, n: u64) -> bool {
    let term = slots.terms.get(slot).filter(|seat| seat.lead().is_some()).map(|seat| seat.term);
    let stamped = match slots.slots.get(slot) {
        Some(Slot::Owner(book)) => book.starts.of(n),
        Some(Slot::Follower(_)) | None => None,
    };
    term.is_some_and(|term| term.triple.replica.is_some() && stamped == Some(term.id))
}

/// The payload of the newest uncommitted frame that this node holds of the slot.
pub(super) fn kept(slots: &Slots, slot: u16) -> Option<bytes::Bytes> {
    let newest = tails(slots, slot).last()?.tail.back()?;
    Some(newest.frame.payload.clone())
}

/// Payloads of all frames in the tails of this node.
pub(super) fn tailed(slots: &Slots) -> Vec<bytes::Bytes> {
    let numbers = slots.slots.iter().map(|(slot, _)| *slot).chain(slots.terms.iter().map(|(slot, _)| *slot));
    numbers
        .flat_map(|slot| tails(slots, slot))
        .flat_map(|book| &book.tail)
        .map(|tailed| tailed.frame.payload.clone())
        .collect()
}

fn tails(slots: &Slots, slot: u16) -> impl Iterator<Item = &Book> {
    let owned = match slots.slots.get(slot) {
        Some(Slot::Owner(book)) => Some(book),
        Some(Slot::Follower(_)) | None => None,
    };
    let copied = match slots.terms.get(slot).map(|seat| &seat.role) {
        Some(Role::Copies(copy)) => copy.book.as_ref(),
        Some(Role::Leads(_) | Role::Watches(_)) | None => None,
    };
    [owned, copied].into_iter().flatten()
}
