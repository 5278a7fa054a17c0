//! The owner's side of replication: it announces its term to the replica and the witness, and resends what they missed.
//!
//! The steps that every publish takes (replicate, acknowledge, commit) are in `pubsub::publish`.

use std::time::Instant;

use crate::{
    NodeId,
    slot::{
        Answer,
        context::{Context, Due},
        election::{Seat, Terms},
        log::Book,
        pubsub::OpenSlots,
    },
    wire::{message::Refusal, triple::Say},
};

/// A slot that this node owns in its current term: the term state and the log, borrowed together.
#[derive(Debug)]
pub(crate) struct Owner<'a> {
    pub(crate) number: u16,
    pub(crate) seat: &'a mut Seat,
    pub(crate) book: &'a mut Book,
    pub(crate) cx: &'a mut Context,
}

impl<'a> Owner<'a> {
    /// `None` if another node owns the slot, or if it has no term, as on a node without a mesh.
    pub(crate) fn of(
        number: u16,
        terms: &'a mut Terms,
        slots: &'a mut OpenSlots,
        cx: &'a mut Context,
    ) -> Option<Owner<'a>> {
        let seat = terms.get_mut(number).filter(|seat| seat.lead().is_some())?;
        Some(Owner { number, seat, book: slots.book_mut(number)?, cx })
    }

    /// Begins the current term: announces it to every peer, and sends the replica the uncommitted frames.
    pub(crate) fn announce(&mut self) {
        let term = self.seat.term;
        self.book.begin(term.id);
        self.say_began();
        for node in self.cx.liveness.linked().collect::<Vec<_>>() {
            let member = term.triple.members().any(|life| life.node == node);
            if !member {
                self.cx.say_to(self.number, node, Say::Exists(term));
            }
        }
        self.send_tail();
    }

    /// Sends the start of the term to the replica and the witness, unless they have already acked it.
    pub(crate) fn say_began(&mut self) {
        let Owner { number, seat, book, cx } = self;
        let (term, Some(lead)) = (seat.term, seat.lead()) else { return };
        let (from, base) = (book.shown, lead.base);
        let stamped = book.starts.of(from).unwrap_or_default();
        let replica = term.triple.replica.filter(|_| lead.acked.is_none());
        let witness = term.triple.witness.filter(|_| !lead.witness_met);
        for member in [replica, witness].into_iter().flatten() {
            cx.say(*number, member, Say::Began { term, from, stamped, base });
        }
    }

    /// Resends the frames that the replica has not acked.
    pub(crate) fn send_tail(&mut self) {
        if let Some(lead) = self.seat.lead_mut() {
            lead.sent = 0;
        }
        self.send_kept();
    }

    /// A link to `node` came up. If that node is in the replica set, resends what it may have missed.
    pub(crate) fn go_on_with(&mut self, node: NodeId) {
        if self.seat.term.triple.members().any(|life| life.node == node) {
            self.say_began();
            self.send_tail();
            self.cx.outputs.schedule(Due::Commit, self.number);
        }
    }

    /// Sends the replica the committed offset.
    pub(crate) fn send_commit(&mut self) {
        let term = self.seat.term;
        if let Some(replica) = term.triple.replica {
            self.cx.say(self.number, replica, Say::Shown { term: term.id, n: self.book.shown });
        }
    }

    /// Times out the local publishes that wait in a slot that this node owns, also during a handover or a merge.
    pub(crate) fn give_up_publishes(&mut self, now: Instant) {
        for ask in self.book.overdue(now) {
            self.cx.outputs.answer(ask, Answer::Published(Err(Refusal::Timeout)));
        }
        for (ask, refusal) in self.seat.lead_mut().map(|lead| lead.held.give_up(now)).unwrap_or_default() {
            self.cx.outputs.answer(ask, refusal);
        }
    }
}
