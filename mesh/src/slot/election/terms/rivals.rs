//! Rival epochs: two owners of one slot agree on the epoch that continues.
//!
//! The owner that gives way sends `Say::Yield`. The other raises its term above the first one's, so that every node can
//! enter it, and replies with `Say::Welcome`. The first then sends it its frames ([`Merge`]) and steps down.
//!
//! Invariant: both owners rank the epochs alike (`Term::outranks`), by the terms in these messages and not by earlier
//! ones.

use std::{collections::HashSet, time::Instant};

use super::{Terms, Transition};
use crate::{
    slot::{context::Context, election::term_state::Lead, partition::Merge, pubsub::OpenSlots},
    wire::triple::{Known, Life, Say, Term},
};

impl Terms {
    /// The term of another epoch of the slot, if one is known.
    pub(crate) fn rival(&self, number: u16) -> Option<Term> {
        self.rivals.get(&number).copied()
    }

    /// On an owner that knows of a competing epoch: offers to yield if that epoch wins, and otherwise sends this term
    /// to its owner.
    pub(crate) fn negotiate_merge(&mut self, number: u16, cx: &mut Context) {
        let (Some(seat), Some(foreign)) = (self.get(number), self.rivals.get(&number).copied()) else { return };
        let term = seat.term;
        if cx.liveness.is_gone(foreign.triple.owner) {
            self.rivals.remove(&number);
        } else if seat.lead().is_some_and(|lead| lead.merge.is_none()) {
            let owner = foreign.triple.owner;
            let say = if foreign.outranks(&term) { Say::Yield { term } } else { Say::Exists(term) };
            cx.send_term_message(number, owner, say);
        }
    }

    /// Handles another owner's offer to merge its epoch into this one.
    pub(crate) fn handle_yield(
        &mut self,
        number: u16,
        from: Life,
        theirs: &Term,
        slots: &OpenSlots,
        now: Instant,
        cx: &mut Context,
    ) -> Transition {
        let Some(seat) = self.states.get(&number) else { return Transition::Stay };
        let (term, leads) = (seat.term, seat.lead().is_some_and(|lead| lead.merge.is_none()));
        if !leads || seat.is_handing_over() || theirs.id.lineage == term.id.lineage {
            cx.send_term_message(number, from, Say::Exists(term));
            return Transition::Stay;
        }
        self.rivals.insert(number, *theirs);
        if !term.outranks(theirs) || seat.lead().is_some_and(|lead| lead.recalls) {
            // The other owner repeats its offer.
            return Transition::Stay;
        }
        if term.id.number > theirs.id.number {
            if let Some(lead) = self.as_owner_mut(number) {
                // The other epoch accepts no more writes, so this one no longer needs a quorum.
                lead.unasked = None;
            }
            let Some(book) = slots.log(number) else { return Transition::Stay };
            let known = book.starts.known(book.n);
            cx.send_term_message(number, from, Say::Welcome { term, known });
            Transition::Stay
        } else {
            self.propose_above(number, term.triple, theirs.id.number, now, cx)
        }
    }

    /// Handles the winning owner's consent to a merge of this epoch into its own. Returns whether the merge has begun.
    pub(crate) fn handle_welcome(
        &mut self,
        number: u16,
        from: Life,
        (into, known): (Term, Known),
        slots: &mut OpenSlots,
        now: Instant,
        cx: &mut Context,
    ) -> bool {
        let Some(seat) = self.get(number) else { return false };
        let term = seat.term;
        let free = |lead: &&Lead| lead.merge.is_none() && !lead.recalls && seat.voted.is_none();
        let Some(lead) = seat.lead().filter(free) else { return false };
        let other = into.triple.owner == from && into.id.lineage != term.id.lineage;
        if !other || into.id.number <= term.id.number || !into.outranks(&term) {
            return false;
        }
        // A frame keeps its `oseq` if the merge restarts with another target.
        let (named, fresh) = (lead.merge_base, cx.scans.merge_base(number));
        if let Some(lead) = self.as_owner_mut(number) {
            lead.merge_base = if named == 0 { fresh } else { named };
            lead.merge = Some(Merge::new(into, known, HashSet::new(), lead.merge_base));
        }
        // A silent subscriber may already be in the other epoch, with clients that received frames of this one.
        if let Some(book) = slots.log_mut(number)
            && book.is_followed_by(|node| !cx.liveness.is_responsive(node, now))
        {
            book.part();
        }
        true
    }
}
