//! Rival epochs: two owners of one slot agree on the epoch that continues.
//!
//! The owner that gives way sends `TermMessage::Yield`. The other raises its term above the first one's, so that every
//! node can enter it, and replies with `TermMessage::Welcome`. The first then sends it its frames ([`Merge`]) and steps
//! down.
//!
//! Invariant: both owners rank the epochs alike (`Term::outranks`), by the terms in these messages and not by earlier
//! ones. An owner accepts a merge only if it also wins without the members that have not confirmed its term.

use std::time::Instant;

use super::{OwnerState, Terms, Transition};
use crate::{
    slot::{context::Context, open_slots::OpenSlots},
    wire::term::{Incarnation, Known, Term, TermMessage},
};

impl Terms {
    /// The term of another epoch of the slot, if one is known.
    pub(crate) fn rival(&self, number: u16) -> Option<Term> {
        self.rivals.get(&number).copied()
    }

    /// Records another owner's term. Of several owners the strongest counts, because the others may be waiting for it.
    pub(super) fn note_rival(&mut self, number: u16, term: Term, cx: &Context) {
        let stays = |known: Term| {
            known.triple.owner != term.triple.owner && known.outranks(&term) && cx.liveness.reaches(known.triple.owner)
        };
        if !self.rival(number).is_some_and(stays) {
            self.rivals.insert(number, term);
        }
    }

    /// On an owner that knows of a competing epoch: offers to yield if that epoch wins, and otherwise sends this term
    /// to its owner.
    pub(crate) fn negotiate_merge(&mut self, number: u16, cx: &mut Context) {
        let (Some(term_state), Some(rival)) = (self.get(number), self.rivals.get(&number).copied()) else { return };
        let term = term_state.term;
        if cx.liveness.is_gone(rival.triple.owner) {
            self.rivals.remove(&number);
        } else if term_state.as_owner().is_some_and(|owner_state| !owner_state.is_merging()) {
            let owner = rival.triple.owner;
            let message = if rival.outranks(&term) { TermMessage::Yield { term } } else { TermMessage::Exists(term) };
            cx.send_term_message(number, owner, message);
        }
    }

    /// Returns whether this owner must abort its merge, because `from` reports a term in which the target no longer owns
    /// the slot. The merge then starts again, from its first frame, with the owner of that term.
    pub(super) fn replace_merge_target(&mut self, number: u16, from: Incarnation, term: Term) -> bool {
        let Some(state) = self.get(number) else { return false };
        let mine = state.term;
        // Entering a later term of this epoch ends the merge anyway.
        let is_ours = term.id.lineage == mine.id.lineage;
        if (is_ours && term.id.number > mine.id.number)
            || !state.as_owner().is_some_and(|owner_state| owner_state.has_lost_merge_target(from, &term))
        {
            return false;
        }
        if is_ours || term.triple.owner == mine.triple.owner {
            self.rivals.remove(&number);
        } else {
            self.rivals.insert(number, term);
        }
        true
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
        let (term, leads) = (state.term, state.as_owner().is_some_and(|owner_state| !owner_state.is_merging()));
        if !leads || state.is_handing_over() || theirs.id.lineage == term.id.lineage {
            cx.send_term_message(number, from, TermMessage::Exists(term));
            return Transition::Stay;
        }
        let is_recovering = state.as_owner().is_some_and(OwnerState::is_recovering);
        self.note_rival(number, *theirs, cx);
        self.active.activate(number);
        if !term.outranks(theirs) || is_recovering {
            // Ignoring the offer to merge is safe: the other owner repeats it.
            return Transition::Stay;
        }
        if let Some(owner_state) = self.as_owner_mut(number) {
            // An owner that was alone names its members without their votes, and they may be in the other epoch.
            let confirmed = Term { triple: owner_state.progress().confirmed(term.triple), ..term };
            if !confirmed.outranks(theirs) {
                // The failover check replaces a replica that does not confirm.
                let drops_witness = owner_state.progress_mut().ignore_yield() && confirmed.triple.replica.is_some();
                return if drops_witness { self.propose(number, confirmed.triple, now, cx) } else { Transition::Stay };
            }
        }
        if term.id.number > theirs.id.number {
            if let Some(owner_state) = self.as_owner_mut(number) {
                owner_state.end_previous_epoch();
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
        let is_free = |owner_state: &OwnerState| !owner_state.is_suspended() && !owner_state.is_sorting();
        if state.voted.is_some() || !state.as_owner().is_some_and(is_free) {
            return false;
        }
        let other = into.triple.owner == from && into.id.lineage != term.id.lineage;
        if !other || into.id.number <= term.id.number || !into.outranks(&term) {
            return false;
        }
        if let Some(owner_state) = self.as_owner_mut(number) {
            owner_state.begin_merge(number, into, known, cx);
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
