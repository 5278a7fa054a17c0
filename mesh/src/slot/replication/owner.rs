//! The owner's side of replication: it announces its term to the replica and the witness, and resends what they missed.
//!
//! The steps that every publish takes (replicate, acknowledge, commit) are in `pubsub::publish`.

use std::time::Instant;

use crate::{
    NodeId,
    slot::{
        api::Answer,
        context::{Context, Due},
        log::SlotLog,
        open_slots::OpenSlots,
        pending::DeferredRequest,
        terms::{TermState, Terms},
    },
    wire::{message::Refusal, term::TermMessage},
};

/// A slot that this node owns in its current term: the term state and the log, borrowed together.
#[derive(Debug)]
pub(crate) struct Owner<'a> {
    pub(crate) number: u16,
    pub(crate) state: &'a mut TermState,
    pub(crate) log: &'a mut SlotLog,
    pub(crate) cx: &'a mut Context,
}

impl<'a> Owner<'a> {
    /// Borrows the state of a slot that this node owns. Returns `None` if another node owns it, or if it has no term,
    /// as on a standalone node.
    pub(crate) fn of(
        number: u16,
        terms: &'a mut Terms,
        slots: &'a mut OpenSlots,
        cx: &'a mut Context,
    ) -> Option<Owner<'a>> {
        let state = terms.get_mut(number).filter(|term_state| term_state.as_owner().is_some())?;
        Some(Owner { number, state, log: slots.log_mut(number)?, cx })
    }

    /// Begins the current term: announces it to every peer, and sends the replica the uncommitted frames.
    pub(crate) fn begin_term(&mut self) {
        let term = self.state.term;
        self.log.begin(term.id);
        self.send_term_start();
        // A node that knows no term sends its requests to the ring's choice, so it does not need this one at once.
        let liveness = &self.cx.liveness;
        let is_expected = term.id.number == 1
            && liveness.table().is_some_and(|table| table.owner(self.number) == Some(term.triple.owner.node))
            && self.cx.timers.now().is_some_and(|now| liveness.is_calm(now));
        let others = liveness.linked().filter(|node| term.triple.members().all(|member| member.node != *node));
        for node in others.collect::<Vec<_>>() {
            if is_expected {
                self.cx.announcements.hold(node, self.number, term);
            } else {
                self.cx.send_term_message_to_node(self.number, node, TermMessage::Exists(term));
            }
        }
        self.resend_tail();
    }

    /// Sends the start of the term to the replica and the witness, unless they have already acked it.
    pub(crate) fn send_term_start(&mut self) {
        let Owner { number, state, log, cx } = self;
        let (term, Some(owner_state)) = (state.term, state.as_owner()) else { return };
        let (from, base) = (log.committed, owner_state.base());
        let frame_term = log.starts.term_at(from).unwrap_or_default();
        for member in owner_state.progress().unconfirmed(term.triple) {
            cx.send_term_message(*number, member, TermMessage::Began { term, from, stamped: frame_term, base });
        }
    }

    /// Resends the frames that the replica has not acked.
    pub(crate) fn resend_tail(&mut self) {
        if let Some(owner_state) = self.state.as_owner_mut() {
            owner_state.progress_mut().rewind();
        }
        self.replicate_tail();
    }

    /// A link to `node` came up. If that node is in the replica set, resends what it may have missed.
    pub(crate) fn resume_replication(&mut self, node: NodeId) {
        if self.state.term.triple.members().any(|incarnation| incarnation.node == node) {
            self.send_term_start();
            self.resend_tail();
            self.cx.outputs.schedule(Due::Commit, self.number);
        }
    }

    /// Sends the replica the committed offset.
    pub(crate) fn send_commit(&mut self) {
        let term = self.state.term;
        if let Some(replica) = term.triple.replica {
            self.cx.send_term_message(
                self.number,
                replica,
                TermMessage::Shown { term: term.id, n: self.log.committed },
            );
        }
    }

    /// Times out the local publishes that wait in a slot that this node owns, also during a handover or a merge.
    pub(crate) fn expire_publishes(&mut self, now: Instant) {
        for request_id in self.log.take_overdue(now) {
            self.cx.outputs.send_reply(request_id, Answer::Published(Err(Refusal::Timeout)));
        }
        if let Some(owner_state) = self.state.as_owner_mut() {
            owner_state.backlog_mut().expire_held(now, &mut self.cx.outputs);
        }
    }

    /// Whether joins, reads and subscriptions must wait for a commit or a sort.
    pub(crate) fn must_defer(&self) -> bool {
        self.state.as_owner().is_some_and(|owner_state| owner_state.must_defer(self.log.committed))
    }

    /// Holds back a request if it must wait, and returns whether it did.
    pub(crate) fn defer(&mut self, request: impl FnOnce() -> DeferredRequest) -> bool {
        let must_defer = self.must_defer();
        let Some(owner_state) = self.state.as_owner_mut().filter(|_| must_defer) else { return false };
        owner_state.backlog_mut().defer(request(), &mut self.cx.outputs);
        true
    }

    /// Takes the requests that were held back, if they need not wait any longer.
    pub(crate) fn take_deferred(&mut self) -> Vec<DeferredRequest> {
        let is_ready = !self.must_defer();
        let owner_state = self.state.as_owner_mut().filter(|_| is_ready);
        owner_state.map(|owner_state| owner_state.backlog_mut().take_deferred()).unwrap_or_default()
    }
}
