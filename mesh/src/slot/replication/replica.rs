//! The replica's side of replication: it stores the owner's frames, acknowledges them, and commits them once the owner
//! has done so.
//!
//! Invariants:
//! - Frames arrive in offset order, in the same lane as the start of the term.
//! - An acknowledgement counts only in its own term. One per event loop iteration covers all frames received so far.
//! - The store receives committed frames only.

use std::time::Instant;

use bytes::Bytes;

use super::backfill::Backfill;
use crate::{
    NodeId,
    slot::{
        context::{Context, Due},
        terms::{Role, Source, TermState},
    },
    wire::{
        message::Frame,
        term::{Incarnation, Term, TermId, TermMessage},
    },
};

impl TermState {
    /// Handles the owner's announcement of its term and schedules the ack. Returns whether this node is the replica and
    /// this is the owner's first contact with it.
    pub(crate) fn handle_term_start(&mut self, number: u16, from: Incarnation, term: &Term, cx: &mut Context) -> bool {
        let me = cx.me();
        if self.term != *term || term.triple.owner != from {
            let newer = self.term;
            cx.send_term_message(number, from, TermMessage::Exists(newer));
            return false;
        }
        if self.proposed_witness(me) {
            return false;
        }

        if term.triple.has(me) {
            cx.outputs.schedule(Due::Ack, number);
        }
        matches!(&self.role, Role::Replica(copy) if !copy.contacted)
    }

    /// On the replica: appends a frame from the owner and schedules an ack.
    pub(crate) fn handle_replicate(&mut self, from: NodeId, id: TermId, frame: Frame, bytes: Bytes, cx: &mut Context) {
        let number = frame.slot;
        let owner = self.term.triple.owner;
        if self.term.id != id || owner.node != from {
            if self.term.id.lineage == id.lineage && self.term.id.number > id.number {
                let term = self.term;
                cx.send_term_message_to_node(number, from, TermMessage::Exists(term));
            }
            return;
        }
        if let Some(copy) = self.as_replica_mut().filter(|copy| copy.contacted)
            && let Some(slot_log) = &mut copy.slot_log
        {
            slot_log.append_replicated(frame, bytes, id);
            copy.update_complete();
            cx.outputs.schedule(Due::Ack, number);
        }
    }

    /// Whether a commit notice sent by `from` in the term `id` applies to this node's copy of the log.
    pub(crate) fn trusts(&self, from: Incarnation, id: TermId) -> bool {
        // Until this owner has contacted the replica, the replica's uncommitted frames may differ from the owner's.
        let is_unmet = matches!(&self.role, Role::Replica(copy) if !copy.contacted);
        self.term.id == id && self.term.triple.owner == from && !is_unmet
    }

    /// Commits this node's copy up to offset `n`, and writes those frames to the store.
    pub(crate) fn commit_copy(
        &mut self,
        number: u16,
        n: u64,
        backfill: &mut Backfill,
        now: Instant,
        now_ms: u64,
        cx: &mut Context,
    ) {
        let Some(slot_log) = self.any_copy_mut() else { return };
        while let Some(entry) = slot_log.commit_next(n, &cx.config.limits, now_ms) {
            slot_log.record_publish(&entry.frame, now);
            if cx.config.limits.retention_of(&entry.frame.room).size > 0 || entry.frame.is_deletion() {
                backfill.store(number, entry.frame, &entry.encoded, cx);
            }
        }
    }

    /// Sends the owner an acknowledgement. A replica that has just come in sync also sends it to the witness.
    pub(crate) fn send_ack(&mut self, number: u16, cx: &mut Context) {
        let term = self.term;
        let (n, complete, notifies) = match &mut self.role {
            Role::Replica(_) if cx.stores.withholds(number) => return,
            Role::Replica(copy) => {
                let n = copy.slot_log.as_ref().filter(|_| copy.contacted).map(|slot_log| slot_log.last_offset);
                let notifies = copy.contacted && copy.is_in_sync() && copy.source == Source::Owner;
                (n, copy.is_in_sync(), notifies && !std::mem::replace(&mut copy.witness_notified, notifies))
            }
            Role::Owner(_) | Role::Observer(_) => (None, false, false),
        };
        let ack = TermMessage::Ack { term: term.id, n, whole: complete };
        cx.send_term_message(number, term.triple.owner, ack);
        if let (true, Some(witness)) = (notifies, term.triple.witness) {
            cx.send_term_message(number, witness, ack);
        }
    }
}
