//! The simulator's read-only access to the internal state of the slots, such as uncommitted frames, which are on no
//! disk yet.

use super::checker::LogPosition;
use crate::{
    slot::{
        Slot, Slots,
        log::SlotLog,
        subscriber::Subscription,
        terms::{OwnerState, Role},
    },
    wire::term::{Incarnation, ReplicaSet, Term},
};

/// Whether this node holds the frame at that position in an uncommitted tail.
pub(super) fn is_in_tail(slots: &Slots, slot: u16, place: LogPosition) -> bool {
    tails(slots, slot)
        .flat_map(|slot_log| &slot_log.tail)
        .any(|uncommitted| (uncommitted.frame.lineage, uncommitted.frame.n) == place)
}

/// The terms in which this node is the owner, by slot.
pub(super) fn owned_terms(slots: &Slots) -> impl Iterator<Item = (u16, Term)> {
    slots.terms.iter().filter(|(_, state)| state.as_owner().is_some()).map(|(slot, state)| (*slot, state.term))
}

/// A short description of a term: its number, epoch, parent and replica set.
pub(super) fn describe_term(term: &Term) -> String {
    let seats: Vec<String> = term
        .triple
        .members()
        .map(|incarnation| format!("N{}.{}", incarnation.node.0, incarnation.generation))
        .collect();
    format!("{} of {:x} after {} ({})", term.id.number, term.id.lineage, term.parent.number, seats.join(" "))
}

/// The nodes involved in a running backfill.
pub(super) struct BackfillProbe {
    pub(super) owner: usize,
    pub(super) replica: usize,
    /// The witness, which may serve the backfill as the previous replica if the owner fails.
    pub(super) witness: Option<usize>,
    /// The owner has contacted the replica.
    pub(super) contacted: bool,
}

/// Finds a slot for which this node is a replica that is still backfilling, and returns the nodes involved.
pub(super) fn copying(slots: &Slots) -> Option<BackfillProbe> {
    let at = |incarnation: Incarnation| usize::from(incarnation.node.0);
    slots.terms.iter().map(|(_, state)| state).find_map(|state| match &state.role {
        Role::Replica(copy) if !copy.complete => {
            let ReplicaSet { owner, witness, .. } = state.term.triple;
            Some(BackfillProbe {
                owner: at(owner),
                replica: at(slots.cx.me()),
                witness: witness.map(at),
                contacted: copy.contacted,
            })
        }
        Role::Replica(_) | Role::Owner(_) | Role::Observer(_) => None,
    })
}

/// Whether this node is merging a slot that it owns into another epoch.
pub(super) fn is_merging(slots: &Slots) -> bool {
    slots.terms.iter().map(|(_, state)| state).any(|state| state.as_owner().is_some_and(OwnerState::is_merging))
}

/// The number of slots whose stored frames this node is still reconciling with their owner.
pub(super) fn offered(slots: &Slots) -> usize {
    slots.backfill.offers()
}

/// The number of rooms with local members whose subscription is not live.
pub(super) fn incomplete(slots: &Slots) -> usize {
    let waits = |room: &Subscription| !room.shards.is_empty() && !room.is_live();
    let rooms = |slot: &Slot| match slot {
        Slot::Owner(_) => 0,
        Slot::Subscriber(subscriber) => subscriber.rooms().values().filter(|room| waits(room)).count(),
    };
    slots.slots.iter().map(|(_, slot)| slot).map(rooms).sum()
}

/// Whether this node assigned offset `n` in its current term, and that term has a replica.
pub(super) fn needs_replica(slots: &Slots, slot: u16, n: u64) -> bool {
    let term = slots.terms.get(slot).filter(|state| state.as_owner().is_some()).map(|state| state.term);
    let log_term = slots.slots.log(slot).and_then(|slot_log| slot_log.starts.term_at(n));
    term.is_some_and(|term| term.triple.replica.is_some() && log_term == Some(term.id))
}

/// The payload of the newest uncommitted frame that this node holds of the slot.
pub(super) fn newest_uncommitted(slots: &Slots, slot: u16) -> Option<bytes::Bytes> {
    let newest = tails(slots, slot).last()?.tail.back()?;
    Some(newest.frame.payload.clone())
}

/// Payloads of all frames in the tails of this node.
pub(super) fn uncommitted(slots: &Slots) -> Vec<bytes::Bytes> {
    let numbers = slots.slots.iter().map(|(slot, _)| *slot).chain(slots.terms.iter().map(|(slot, _)| *slot));
    numbers
        .flat_map(|slot| tails(slots, slot))
        .flat_map(|slot_log| &slot_log.tail)
        .map(|uncommitted| uncommitted.frame.payload.clone())
        .collect()
}

fn tails(slots: &Slots, slot: u16) -> impl Iterator<Item = &SlotLog> {
    let copied = match slots.terms.get(slot).map(|state| &state.role) {
        Some(Role::Replica(copy)) => copy.slot_log.as_ref(),
        Some(Role::Owner(_) | Role::Observer(_)) | None => None,
    };
    [slots.slots.log(slot), copied].into_iter().flatten()
}
