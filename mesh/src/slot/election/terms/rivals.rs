//! Rival epochs: two owners of one slot agree on the epoch that continues.
//!
//! The owner that gives way sends `TermMessage::Yield`. The other raises its term above the first one's, so that every
//! node can enter it, and replies with `TermMessage::Welcome`. The first then sends it its frames ([`Merge`]) and steps
//! down.
//!
//! Invariant: both owners rank the epochs alike (`Term::outranks`), by the terms in these messages and not by earlier
//! ones. An owner accepts a merge only if it also wins without the members that have not confirmed its term.

use std::{collections::HashSet, time::Instant};

use super::{Terms, Transition};
use crate::{
    slot::{context::Context, election::term_state::OwnerState, partition::Merge, pubsub::OpenSlots},
    wire::triple::{Incarnation, Known, ReplicaSet, Term, TermMessage},
};

/// An owner drops a witness that has not confirmed its term after this many offers to merge, of which one comes per
/// tick.
const IGNORED_YIELDS_MAX: u32 = 30;

impl Terms {
    /// The term of another epoch of the slot, if one is known.
    pub(crate) fn rival(&self, number: u16) -> Option<Term> {
        self.rivals.get(&number).copied()
    }

    /// On an owner that knows of a competing epoch: offers to yield if that epoch wins, and otherwise sends this term
    /// to its owner.
    pub(crate) fn negotiate_merge(&mut self, number: u16, cx: &mut Context) {
        let (Some(term_state), Some(rival)) = (self.get(number), self.rivals.get(&number).copied()) else { return };
        let term = term_state.term;
        if cx.liveness.is_gone(rival.triple.owner) {
            self.rivals.remove(&number);
        } else if term_state.as_owner().is_some_and(|owner_state| owner_state.merge.is_none()) {
            let owner = rival.triple.owner;
            let say = if rival.outranks(&term) { TermMessage::Yield { term } } else { TermMessage::Exists(term) };
            cx.send_term_message(number, owner, say);
        }
    }

    /// Handles another owner's offer to merge its epoch into this one.
    pub(crate) fn handle_yield(
        &mut self,
        number: u16,
        from: Incarnation,
        theirs: &Term,
        slots: &OpenSlots,
        now: Instant,
        cx: &mut Context,
    ) -> Transition {
        let Some(state) = self.states.get(number) else { return Transition::Stay };
        let (term, leads) = (state.term, state.as_owner().is_some_and(|owner_state| owner_state.merge.is_none()));
        if !leads || state.is_handing_over() || theirs.id.lineage == term.id.lineage {
            cx.send_term_message(number, from, TermMessage::Exists(term));
            return Transition::Stay;
        }
        self.rivals.insert(number, *theirs);
        self.active.activate(number);
        if !term.outranks(theirs) || state.as_owner().is_some_and(|owner_state| owner_state.scanning_disk) {
            // Ignoring the offer to merge is safe: the other owner repeats it.
            return Transition::Stay;
        }
        if let Some(owner_state) = self.as_owner_mut(number) {
            // An owner that was alone names its members without their votes, and they may be in the other epoch.
            let replica = term.triple.replica.filter(|_| owner_state.acked.is_some());
            let witness = term.triple.witness.filter(|_| owner_state.witness_confirmed);
            let confirmed = Term { triple: ReplicaSet { replica, witness, ..term.triple }, ..term };
            if !confirmed.outranks(theirs) {
                // The failover check replaces a replica that does not confirm.
                owner_state.ignored_yields += 1;
                let drops_witness = replica.is_some() && owner_state.ignored_yields > IGNORED_YIELDS_MAX;
                return if drops_witness { self.propose(number, confirmed.triple, now, cx) } else { Transition::Stay };
            }
        }
        if term.id.number > theirs.id.number {
            if let Some(owner_state) = self.as_owner_mut(number) {
                // The other epoch accepts no more writes, so this one no longer needs a quorum.
                owner_state.missing_quorum = None;
            }
            let Some(slot_log) = slots.log(number) else { return Transition::Stay };
            let known = slot_log.starts.known(slot_log.last_offset);
            cx.send_term_message(number, from, TermMessage::Welcome { term, known });
            Transition::Stay
        } else {
            self.propose_above(number, term.triple, theirs.id.number, now, cx)
        }
    }

    /// Handles the winning owner's consent to a merge of this epoch into its own. Returns whether the merge has begun.
    pub(crate) fn handle_welcome(
        &mut self,
        number: u16,
        from: Incarnation,
        (into, known): (Term, Known),
        slots: &mut OpenSlots,
        now: Instant,
        cx: &mut Context,
    ) -> bool {
        let Some(state) = self.get(number) else { return false };
        let term = state.term;
        let free = |owner_state: &&OwnerState| {
            owner_state.merge.is_none()
                && !owner_state.scanning_disk
                && !owner_state.is_sorting()
                && state.voted.is_none()
        };
        let Some(owner_state) = state.as_owner().filter(free) else { return false };
        let other = into.triple.owner == from && into.id.lineage != term.id.lineage;
        if !other || into.id.number <= term.id.number || !into.outranks(&term) {
            return false;
        }
        // Reuse the earlier base, so that each frame keeps its sequence number if the merge restarts with another
        // target. A removal changes the numbering.
        let (named, fresh) = (owner_state.merge_base, cx.scans.merge_base(number));
        if let Some(owner_state) = self.as_owner_mut(number) {
            owner_state.merge_base = if named == 0 || cx.disk.removals().has_any(number) { fresh } else { named };
            owner_state.merge = Some(Merge::new(into, known, HashSet::new(), owner_state.merge_base));
        }
        // A silent subscriber may already be in the other epoch, with clients that received frames of this one.
        if let Some(slot_log) = slots.log_mut(number)
            && slot_log.has_subscriber(|node| !cx.liveness.is_responsive(node, now))
        {
            slot_log.mark_exposed();
        }
        true
    }
}
