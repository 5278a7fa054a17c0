//! The one look into the machine: which frames it holds that are on no disk yet, because nobody was shown them there.
//!
//! Invariant: nothing here changes anything.

use super::judge::Place;
use crate::{
    slot::{Slot, Slots, election::Role, log::Book, pubsub::Followed},
    wire::triple::{Life, Term, Triple},
};

/// Whether the frame is in the tail of what this node holds of the slot.
pub(super) fn is_in_tail(slots: &Slots, slot: u16, place: Place) -> bool {
    tails(slots, slot).flat_map(|book| &book.tail).any(|tailed| (tailed.frame.lineage, tailed.frame.n) == place)
}

/// The terms that this node leads.
pub(super) fn led(slots: &Slots) -> impl Iterator<Item = (u16, Term)> {
    slots.terms.iter().filter(|(_, seat)| seat.lead().is_some()).map(|(slot, seat)| (*slot, seat.term))
}

/// A term in a few characters: number, lineage, seats.
pub(super) fn in_short(term: &Term) -> String {
    let seats: Vec<String> =
        term.triple.members().map(|life| format!("N{}.{}", life.node.0, life.generation)).collect();
    format!("{} of {:x} after {} ({})", term.id.number, term.id.lineage, term.parent.number, seats.join(" "))
}

/// A copy that is being made.
pub(super) struct Copying {
    pub(super) owner: usize,
    pub(super) replica: usize,
    /// As the replica, who is asked for what the owner cannot give any more.
    pub(super) witness: Option<usize>,
    /// It has heard its owner.
    pub(super) met: bool,
}

/// A slot of which this node is the replica and has not everything.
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

/// Whether this node brings the frames of a slot that it leads to the owner of another lineage.
pub(super) fn brings(slots: &Slots) -> bool {
    slots.terms.iter().map(|(_, seat)| seat).any(|seat| seat.lead().is_some_and(|lead| lead.merge.is_some()))
}

/// Slots of which this node's disk is not done with though another node leads them.
pub(super) fn offered(slots: &Slots) -> usize {
    slots.backfill.offers()
}

/// Rooms with members here that wait for something which the owner has: it was lost on the way, or is.
pub(super) fn incomplete(slots: &Slots) -> usize {
    let waits = |room: &&Followed| !room.shards.is_empty() && !room.is_following();
    let rooms = |slot: &Slot| match slot {
        Slot::Owner(_) => 0,
        Slot::Follower(follower) => follower.rooms().values().filter(waits).count(),
    };
    slots.slots.iter().map(|(_, slot)| slot).map(rooms).sum()
}

/// Whether this node stamped the frame in its present term, which has a replica.
pub(super) fn needs_replica(slots: &Slots, slot: u16, n: u64) -> bool {
    let term = slots.terms.get(slot).filter(|seat| seat.lead().is_some()).map(|seat| seat.term);
    let stamped = match slots.slots.get(slot) {
        Some(Slot::Owner(book)) => book.starts.of(n),
        Some(Slot::Follower(_)) | None => None,
    };
    term.is_some_and(|term| term.triple.replica.is_some() && stamped == Some(term.id))
}

/// The newest frame that this node keeps for the slot's owner.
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
