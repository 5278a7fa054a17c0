//! Votes: a node proposes the next term, a second member votes for it, and the others enter it when they learn of it.
//!
//! These steps maintain the invariants of [`TermState`]. Each has a counterpart in the model that `mesh/model` checks.

use std::time::Instant;

use super::{OwnerState, Role, TermState, Terms, Transition};
use crate::{
    slot::{context::Context, open_slots::OpenSlots},
    wire::term::{Incarnation, ReplicaSet, Term, TermId, TermMessage},
};

/// How many of the epochs that this node has left are remembered per slot. Few are needed, because a new epoch takes a
/// failure of two nodes.
const LEFT_MAX: usize = 8;

/// This node's state in the term that it has just left.
#[derive(Debug)]
pub(crate) struct Previous {
    pub(crate) role: Option<Role>,
    /// The term that was left is the parent of the next one.
    pub(crate) is_parent: bool,
    /// The term that was left, if the next one is in another epoch.
    pub(crate) ended: Option<Term>,
    /// This node goes from replica to witness under the same owner, and keeps its copy for now.
    pub(crate) keeps_copy: bool,
}

impl Terms {
    /// Proposes the next term with this replica set. The proposal counts as this node's vote.
    pub(crate) fn propose(
        &mut self,
        number: u16,
        replica_set: ReplicaSet,
        now: Instant,
        cx: &mut Context,
    ) -> Transition {
        self.propose_above(number, replica_set, 0, now, cx)
    }

    /// Proposes the next term with this replica set and a number greater than `above`.
    pub(super) fn propose_above(
        &mut self,
        number: u16,
        replica_set: ReplicaSet,
        above: u32,
        now: Instant,
        cx: &mut Context,
    ) -> Transition {
        let Some(term_state) = self.get_mut(number).filter(|term_state| term_state.voted.is_none()) else {
            return Transition::Stay;
        };
        if cx.timers.is_late(now) {
            cx.liveness.note_resumed(now);
        }
        if cx.liveness.has_just_resumed(now) {
            // Another member may have proposed a term meanwhile. A second proposal would split the vote.
            return Transition::Stay;
        }
        let id = TermId { number: above.max(term_state.term.id.number) + 1, ..term_state.term.id };
        let next = Term { id, parent: term_state.term.id, triple: replica_set };
        term_state.voted = Some((next, now));
        if term_state.term.triple.quorum() == 1 {
            return Transition::Enter(next);
        }
        self.request_votes(number, cx);
        Transition::Stay
    }

    /// Sends this node's proposal to the other members of the current term.
    pub(crate) fn request_votes(&self, number: u16, cx: &mut Context) {
        let me = cx.me();
        let Some((term, Some((next, _)))) = self.get(number).map(|term_state| (term_state.term, term_state.voted))
        else {
            return;
        };
        for member in term.triple.members().filter(|member| *member != me) {
            cx.send_term_message(number, member, TermMessage::Ask { term, next });
        }
    }

    /// Decides on a proposal from a member of the current term, and returns whether it gets this node's vote.
    pub(crate) fn vote(&mut self, number: u16, from: Incarnation, next: &Term, cx: &mut Context) -> bool {
        let me = cx.me();
        let Some(term_state) = self.get_mut(number) else { return false };
        let (term, voted) = (term_state.term, term_state.voted);
        if let (true, Some(owner_state)) = (next.parent == term.id, term_state.as_owner_mut()) {
            owner_state.progress_mut().record_proposal(term.triple, from, next.triple.owner);
        }
        if next.parent != term.id {
            // The proposal is based on an earlier term, or is for the term that this node is already in.
            cx.send_term_message(number, from, TermMessage::Exists(term));
            return false;
        }
        let kept = term_state.contiguous_copy().is_some();
        let owner = next.triple.owner;
        // The owner may propose any replica set, and other members only themselves as owner. A replica may also propose
        // this node if it holds a copy.
        let proper = term.triple.owner == from || owner == from || (owner == me && kept);
        let may = term.triple.has(me) && term.triple.has(from) && from != me && !self.has_left(number, next.id);
        may && proper && voted.is_none_or(|(voted, _)| voted == *next)
    }

    /// Handles a term that a peer reported. A newer term of the same epoch is entered. A term of another epoch is
    /// entered only if this node has no frames to lose, or its owner has already moved there.
    pub(crate) fn observe_term(
        &mut self,
        number: u16,
        from: Incarnation,
        term: Term,
        slots: &mut OpenSlots,
        now: Instant,
        cx: &mut Context,
    ) -> Transition {
        self.note_other_epoch(number, from, &term, now);
        if self.replace_merge_target(number, from, term) {
            return Transition::AbortMerge;
        }
        let known = self.states.get(number).is_some_and(|term_state| term_state.term == term);
        if known && term.triple.owner == from && !term.triple.has(cx.me()) {
            // The owner repeats its term, so it may not know yet that this node has joined its epoch.
            cx.send_term_message(number, from, TermMessage::Exists(term));
            return Transition::Stay;
        }
        let enters = match self.states.get(number) {
            None => true,
            Some(term_state) if term_state.term.id.lineage == term.id.lineage => {
                if self.rivals.get(&number).is_some_and(|rival| rival.triple.owner == from) {
                    // The competing owner has joined this epoch.
                    self.rivals.remove(&number);
                }
                term.id.number > term_state.term.id.number
            }
            Some(term_state) => {
                let mine = term_state.term;
                let gone = cx.liveness.is_gone(mine.triple.owner);
                // If the owner itself reports another epoch, it has merged all its frames into that epoch.
                let gave_way = mine.triple.owner == from;
                let orphaned = gone && mine.triple.replica == Some(from);
                match term_state.role {
                    Role::Owner(_) => {
                        if let Some(slot_log) = slots.log_mut(number)
                            && slot_log.has_subscriber(|node| node == from.node)
                        {
                            // The sender is a subscriber that has moved to another epoch. Its clients may have received
                            // this epoch's frames, so a merge must not deliver them again.
                            slot_log.mark_exposed();
                        }
                        if term.triple.owner == from {
                            self.note_rival(number, term, cx);
                            return Transition::Stay;
                        }
                        if self.rivals.get(&number).is_some_and(|rival| rival.triple.owner == from) {
                            // The competing owner has stepped down and joined the epoch that it now reports.
                            self.rivals.remove(&number);
                        }
                        // The sender may be looking for the slot's owner because its own is gone.
                        cx.send_term_message(number, from, TermMessage::Exists(mine));
                        return Transition::Stay;
                    }
                    // A replica's frames must not be lost. If their owner is gone, the replica takes over and merges
                    // them itself.
                    Role::Replica(ref copy) => gave_way || (gone && copy.contacted && copy.slot_log.is_none()),
                    Role::Observer(Some(_)) if orphaned => return Transition::NewEpoch,
                    Role::Observer(Some(_)) => gave_way,
                    Role::Observer(None) if gave_way || gone => true,
                    // Local members may have received frames that the other epoch lacks. They switch only after the
                    // merge.
                    Role::Observer(None)
                        if slots.subscriber(number).is_some_and(|slot| slot.receives_from(mine.triple.owner)) =>
                    {
                        if term.outranks(&mine) {
                            self.rivals.insert(number, term);
                        }
                        false
                    }
                    Role::Observer(None) => term.outranks(&mine),
                }
            }
        };
        if enters && !self.has_left(number, term.id) { Transition::Enter(term) } else { Transition::Stay }
    }

    /// Records whether the sender is a replica or witness in another epoch. Such a node would not replicate for this
    /// owner, and its own owner may not have been reached yet.
    fn note_other_epoch(&mut self, number: u16, from: Incarnation, theirs: &Term, now: Instant) {
        let Some(term_state) = self.get_mut(number) else { return };
        let is_ours = term_state.term.id.lineage == theirs.id.lineage;
        let Some(owner_state) = term_state.as_owner_mut() else { return };
        let is_elsewhere = !is_ours && theirs.triple.has(from) && theirs.triple.owner != from;
        if is_ours || is_elsewhere {
            owner_state.record_epoch_report(from, is_elsewhere, now);
        }
    }

    /// Leaves the current term of a slot for `next`. The caller must then [`assume`](Terms::assume) a role in `next`.
    pub(crate) fn leave(&mut self, number: u16, next: &Term, me: Incarnation) -> Previous {
        let old = self.states.remove(number);
        let is_parent = old.as_ref().is_some_and(|term_state| term_state.term.id == next.parent);
        let ended = old.as_ref().map(|term_state| term_state.term).filter(|term| term.id.lineage != next.id.lineage);
        let sealed = old.as_ref().filter(|_| is_parent).and_then(TermState::handed_over_since);
        self.handover_started.remove(&number);
        self.handover_started.extend(sealed.map(|since| (number, since)));
        let copied = old
            .as_ref()
            .filter(|term_state| term_state.term.triple.owner == next.triple.owner)
            .map(|term_state| &term_state.role);
        let keeps_copy = next.triple.witness == Some(me) && matches!(copied, Some(Role::Replica(_)));
        // An owner that continues keeps its rival, so that it does not recruit that node before the merge.
        if ended.is_some() || next.triple.owner != me || !matches!(copied, Some(Role::Owner(_))) {
            self.rivals.remove(&number);
        }
        if let Some(ended) = ended {
            self.note_left(number, ended.id);
        }
        Previous { role: old.map(|term_state| term_state.role), is_parent, ended, keeps_copy }
    }

    /// Leaves the current term for the first term of a new epoch, numbered above `saved` and every other known term.
    /// Returns the new term, the replica set from which it needs a quorum before it accepts publishes (if any), and
    /// this node's previous role.
    pub(crate) fn leave_for_new_epoch(
        &mut self,
        number: u16,
        saved: Option<u32>,
        wanted: ReplicaSet,
        cx: &Context,
    ) -> (Term, Option<ReplicaSet>, Option<Role>) {
        let before = self.states.remove(number);
        if let Some(term_state) = &before {
            self.note_left(number, term_state.term.id);
        }
        let rival = self.rivals.get(&number).map(|term| term.id.number);

        let above = before.as_ref().map(|term_state| term_state.term.id.number).max(rival).max(saved).unwrap_or(0);
        let id = TermId { number: above + 1, lineage: self.new_epoch_id() };
        // If a competing epoch exists, one of the two must merge into the other. Recruit no replica until then.
        let alone = ReplicaSet::alone(cx.me());
        let owner_state = before.as_ref().and_then(TermState::as_owner);
        let is_one_of_two = rival.is_some() || owner_state.is_some_and(OwnerState::knows_other_epoch);
        let term = Term::first(id, if is_one_of_two { alone } else { wanted });
        let last_set = before.as_ref().map_or(term.triple, |term_state| term_state.term.triple);
        let voters = owner_state.and_then(OwnerState::missing_quorum).unwrap_or(last_set);
        (term, cx.config.limits.needs_quorum.then_some(voters), before.map(|term_state| term_state.role))
    }

    /// Called when the next owner has accepted this node as its replica. If this node handed the slot over, records how
    /// long the slot could not commit.
    pub(crate) fn end_handover(&mut self, number: u16, now: Instant, cx: &mut Context) {
        if let Some(since) = self.handover_started.remove(&number) {
            cx.stats.handover_pauses.push(now.saturating_duration_since(since));
        }
    }

    /// Whether this node left the epoch of `id` in that term or a later one. A node must not re-enter such a term,
    /// because it could then vote twice.
    fn has_left(&self, number: u16, id: TermId) -> bool {
        let left = self.left_epochs.get(&number).into_iter().flatten();
        left.into_iter().any(|left| left.lineage == id.lineage && id.number <= left.number)
    }

    fn note_left(&mut self, number: u16, id: TermId) {
        let left = self.left_epochs.entry(number).or_default();
        left.retain(|other| other.lineage != id.lineage);
        left.push_back(id);
        if left.len() > LEFT_MAX {
            left.pop_front();
        }
    }
}
