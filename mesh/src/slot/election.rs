//! Elections: which node owns a slot and which one replicates it, and the changes of role that follow.
//!
//! A term names an owner, a replica and a witness. Two of them must vote for the next term. A failover goes like this:
//!
//! 1. The replica receives nothing from the owner for a second, and proposes itself as the next owner (`failover`).
//! 2. The witness votes for that term, which creates it, and notifies the other members (`terms`).
//! 3. The replica enters the term, takes over the log with its uncommitted tail, and announces the term to all peers.
//! 4. Subscribers resubscribe at the new owner and resend their publishes. If the old owner is still running, it steps
//!    down when it learns of the term.
//!
//! The owner replaces a failed replica or witness, or hands the slot over, with the same kind of vote (`moves`). If two
//! votes cannot be obtained, `partition` takes over. The submodules and `terms` decide, and this file carries them out.
//!
//! Invariant: no pending request is lost when a slot changes its owner. Publishes and joins are retried in order under
//! the new role.

use std::time::{Duration, Instant};

use super::{
    Slots,
    cold_start::Opening,
    context::Context,
    log::{RequestId, SlotLog, Waiter},
    open_slots::Slot,
    pending::DeferredRequest,
    subscriber::{Leftovers, Subscriber},
    terms::{BackfillStep, OwnerState, Previous, ReplicaState, Role, TermState, Transition},
};
use crate::wire::{
    message::{FLAG_MAYBE_DUPLICATE, Frame},
    term::{Incarnation, Term, TermId, TermMessage},
};

mod failover;
mod moves;
pub(crate) mod rest;

pub(crate) use failover::{check_owner, check_replica};
pub(crate) use moves::Moves;

/// The `step` and `fence` of a [`ReplicaState`] whose log has no missing frames.
const NO_HOLES: (BackfillStep, u64) = (BackfillStep::Done, u64::MAX);
/// How long a node that took over a slot keeps it, even if the ring assigns the slot to another node.
const MIN_OWNERSHIP: Duration = Duration::from_millis(500);

impl Slots {
    /// Carries out a transition that a component has decided on.
    pub(super) fn apply(&mut self, number: u16, transition: Transition, now: Instant, now_ms: u64) {
        match transition {
            Transition::Stay => {}
            Transition::Enter(term) => self.enter_term(number, term, now, now_ms),
            Transition::NewEpoch => self.begin_epoch(number, now, now_ms),
            Transition::Reconfigure => self.change_replica_set(number, now, now_ms),
            Transition::ContinueMerge => self.merge(number, now, now_ms),
            Transition::AbortMerge => self.stop_merging(number, now, now_ms),
        }
    }

    /// Handles a term that a peer reports, and enters it if it supersedes the current one.
    pub(super) fn observe_term(&mut self, number: u16, from: Incarnation, term: Term, now: Instant, now_ms: u64) {
        if term.triple.owner == from {
            self.cold_start.discard_unneeded_saved(number, &term, &self.cx);
        }
        let transition = self.terms.observe_term(number, from, term, &mut self.slots, now, &mut self.cx);
        self.apply(number, transition, now, now_ms);
    }

    /// Handles a vote request, like Raft's `RequestVote`. Grants it if the proposal is valid and this node has not
    /// voted for another.
    pub(super) fn handle_vote_request(
        &mut self,
        number: u16,
        from: Incarnation,
        next: Term,
        now: Instant,
        now_ms: u64,
    ) {
        let me = self.cx.me();
        if self.terms.vote(number, from, &next, &mut self.cx) {
            // This is the second vote, so the term now exists.
            self.enter_term(number, next, now, now_ms);
            // The proposer may have died, so notify every member of the new replica set.
            let others = next.triple.members().filter(|incarnation| *incarnation != from && *incarnation != me);
            for incarnation in std::iter::once(from).chain(others) {
                self.cx.send_term_message(number, incarnation, TermMessage::Exists(next));
            }
        }
    }

    /// Enters a term that already exists, and takes the role that it assigns to this node.
    pub(super) fn enter_term(&mut self, number: u16, next: Term, now: Instant, now_ms: u64) {
        let me = self.cx.me();
        let Previous { role, is_parent, ended, keeps_copy } = self.terms.leave(number, &next, me);
        let missed = role.is_some() && !is_parent;
        self.backfill.end_term(number, next.triple.replica == Some(me));
        self.cold_start.outdate_saved(number, &next, me);

        let (slot_log, complete, missing) = match role {
            Some(Role::Owner(owner_state)) if next.triple.owner == me => {
                self.terms.assume(number, next, Role::Owner(owner_state.renewed().into()));
                self.begin_term(number, now_ms);
                return self.publish_held(number, now, now_ms);
            }
            Some(Role::Owner(owner_state)) => {
                self.terms.assume(number, next, Role::Observer(None));
                let merged = owner_state.is_merging();
                let slot_log = self.step_down(number, *owner_state, now, now_ms);
                self.cx.disk.note_head(number, slot_log.as_ref().map_or(0, |slot_log| slot_log.last_offset));
                // Discard the log if it has uncommitted frames, whose offsets the new owner may have reassigned, or if
                // a merge has removed its frames from the disk.
                let slot_log = slot_log.filter(|slot_log| !merged && slot_log.tail.is_empty());
                let complete = slot_log.is_some() && is_parent;
                (slot_log, complete, NO_HOLES)
            }
            Some(Role::Replica(copy)) => (copy.slot_log, copy.complete && is_parent, (copy.step, copy.fence)),
            // A replica proposes the witness as owner only if nothing was committed in the term. The copy that the
            // witness kept as the previous replica is then complete.
            Some(Role::Observer(kept)) => (kept.map(|log| *log), is_parent && next.triple.owner == me, NO_HOLES),
            None => (None, false, NO_HOLES),
        };
        if let Some(slot_log) = &slot_log {
            self.cx.disk.note_head(number, slot_log.last_offset);
        }
        if let Some(ended) = ended {
            announce_epoch_change(number, &ended, next, &mut self.cx);
        }
        if next.triple.owner == me {
            return match slot_log {
                Some(slot_log) if complete => {
                    self.become_owner(number, next, slot_log, Some(now + MIN_OWNERSHIP), now, now_ms);
                }
                slot_log => {
                    // An incomplete copy is never proposed as owner. If it happens anyway, continuity is unproven, so
                    // start a new epoch.
                    self.terms.assume(
                        number,
                        next,
                        Role::Replica(ReplicaState::new(slot_log, complete, missing).into()),
                    );
                    self.begin_epoch(number, now, now_ms);
                }
            };
        }
        let role = if next.triple.replica == Some(me) {
            Role::Replica(ReplicaState::new(slot_log, complete, missing).into())
        } else {
            Role::Observer(slot_log.filter(|_| complete && keeps_copy).map(Box::new))
        };
        self.terms.assume(number, next, role);
        if (ended.is_some() || missed)
            && let Some(subscriber) = self.slots.subscriber_mut(number)
        {
            // Force a resubscribe even if the owner is the same node, because another node may have owned the slot in
            // between.
            subscriber.set_owner(None);
        }
        self.reassign(number, now);
        self.terms.note_owner_changed();
    }

    /// Becomes the owner in `term`, with a log that has every committed frame of the epoch.
    fn become_owner(
        &mut self,
        number: u16,
        term: Term,
        mut slot_log: SlotLog,
        stays_until: Option<Instant>,
        now: Instant,
        now_ms: u64,
    ) {
        // Publishes that are retried during the takeover get their offsets in this term.
        slot_log.begin(term.id);
        self.terms.assume(number, term, Role::Owner(OwnerState::successor(slot_log.last_offset, stays_until).into()));
        self.take_over(number, slot_log, None, now, now_ms);
        self.begin_term(number, now_ms);
    }

    /// Makes this node the slot's owner with the given log. Local members receive the frames that they missed, or a gap
    /// notice. `begins` is the first term of a new epoch, if one starts.
    pub(super) fn take_over(
        &mut self,
        number: u16,
        mut slot_log: SlotLog,
        begins: Option<TermId>,
        now: Instant,
        now_ms: u64,
    ) {
        let subscriber = match self.slots.remove(number) {
            Some(Slot::Subscriber(subscriber)) => Some(subscriber),
            Some(Slot::Owner(_)) | None => None,
        };
        let led = subscriber.as_ref().and_then(Subscriber::owner).is_some_and(|owner| owner != self.cx.config.node);
        if led || begins.is_none() {
            self.presence.note_takeover(number, now);
        }
        let readings = self.reads.take_slot(number);
        slot_log.inherit(now);
        let Leftovers { missed, lost, pending, joins } =
            subscriber.map(|subscriber| subscriber.into_owner(&mut slot_log, begins.is_some())).unwrap_or_default();
        if let Some(id) = begins {
            slot_log.move_tail_to_epoch(id, now);
        }

        self.occupancy.compare(number, &slot_log);
        for (shards, frame) in missed {
            self.cx.outputs.deliver(shards, &frame);
        }
        for room in lost {
            self.cx.outputs.notify_gap(&slot_log, &room);
        }
        self.slots.insert(number, Slot::Owner(Box::new(slot_log)));
        for (frame, request_id) in pending.into_publishes() {
            self.publish_frame(frame, request_id, false, now, now_ms);
        }
        for (room, join) in joins {
            self.join(&room, join, now, now_ms);
        }
        for (room, requester) in readings {
            self.read_again(&room, requester, now, now_ms);
        }
    }

    /// Starts a term as the owner: announces it to all peers and sends the uncommitted frames to the replica.
    pub(super) fn begin_term(&mut self, number: u16, now_ms: u64) {
        let Some(mut owner) = self.owner(number) else { return };
        owner.begin_term();
        self.commit_tail(number, now_ms);
        self.terms.note_owner_changed();
    }

    /// Turns an owned slot into a subscribed one: subscribes to the rooms with local members, and forwards the
    /// uncommitted local publishes to the new owner. The term state must already have its new role. Returns the slot's
    /// log.
    fn step_down(&mut self, number: u16, owner_state: OwnerState, now: Instant, now_ms: u64) -> Option<SlotLog> {
        let Some(Slot::Owner(mut slot_log)) = self.slots.remove(number) else { return None };
        let subscriber = Subscriber::from_owner(number, &mut slot_log);
        self.slots.insert(number, Slot::Subscriber(subscriber));
        let here = |waiter: &Waiter| match waiter {
            Waiter::Local(request_id, _) => Some(*request_id),
            Waiter::Remote { .. } => None,
        };
        let uncommitted = slot_log.tail.iter().flat_map(|entry| {
            entry.waiting.iter().filter_map(here).map(|request_id| (without_position(&entry.frame), request_id))
        });
        let mut backlog = owner_state.into_backlog();
        let held = backlog.take_held();
        let again: Vec<(Frame, RequestId)> = uncommitted.chain(held).collect();
        self.reassign(number, now);
        for request in backlog.take_deferred() {
            match request {
                DeferredRequest::Local(room, requester) => self.read_again(&room, requester, now, now_ms),
                DeferredRequest::Subscribe(..) | DeferredRequest::Read(..) => request.refuse(&mut self.cx.outputs),
            }
        }
        for (frame, request_id) in again {
            self.publish_frame(frame, request_id, false, now, now_ms);
        }
        Some(*slot_log)
    }

    /// Points a slot that another node owns at its current owner, and resends the pending requests there.
    pub(super) fn reassign(&mut self, number: u16, now: Instant) {
        let owner = self.owner_of(number);
        let Some(subscriber) = self.slots.subscriber_mut(number) else { return };
        if !subscriber.set_owner(owner) {
            return;
        }

        if let Some(owner) = owner {
            self.terms.check_owner_term(number, owner, &mut self.cx);
            subscriber.resync_with_owner(owner, self.terms.epoch_of(number), now, &mut self.cx);
        }
        let readings = self.reads.take_slot(number);
        let now_ms = self.cx.timers.now_ms();
        for (room, requester) in readings {
            self.read_again(&room, requester, now, now_ms);
        }
    }

    /// Handles a slot that a client needs and this node does not own: opens it if this node should own it, and
    /// otherwise subscribes at its owner.
    pub(super) fn open_or_subscribe(&mut self, number: u16) {
        let Some(now) = self.cx.timers.now() else { return };
        if self.terms.is_ownerless(number, &self.cx) && self.owner_of(number) == Some(self.cx.config.node) {
            self.open_ownerless(number, now, self.cx.timers.now_ms());
        }
        self.reassign(number, now);
    }

    /// Becomes the owner of an ownerless slot, unless other nodes may still advertise a better log.
    pub(super) fn open_ownerless(&mut self, number: u16, now: Instant, now_ms: u64) {
        match self.cold_start.opening(number, &self.terms, now, now_ms, &self.cx) {
            Some(Opening::Resume(term, slot_log)) => {
                self.backfill.cancel_offer(number);
                self.become_owner(number, term, *slot_log, None, now, now_ms);
            }
            Some(Opening::NewEpoch) => self.begin_epoch(number, now, now_ms),
            None => {}
        }
    }

    /// Proposes the wanted replica set. A change of owner is proposed only when all frames are committed.
    fn change_replica_set(&mut self, number: u16, now: Instant, now_ms: u64) {
        let wanted = self.moves.next_replica_set(number, &self.terms, now, &self.cx);
        let hands_over = wanted.is_some_and(|replica_set| replica_set.owner != self.cx.me());
        let (Some(slot_log), Some(owner_state)) = (self.slots.log(number), self.terms.as_owner_mut(number)) else {
            return;
        };
        if hands_over && owner_state.is_sorting() {
            return;
        }
        if hands_over && !(slot_log.tail.is_empty() && owner_state.progress().acked() == Some(slot_log.last_offset)) {
            return owner_state.delay_handover();
        }
        let was_busy = owner_state.end_handover_delay();
        if let Some(replica_set) = wanted {
            let transition = self.terms.propose(number, replica_set, now, &mut self.cx);
            self.apply(number, transition, now, now_ms);
        }
        if was_busy {
            self.publish_held(number, now, now_ms);
        }
    }

    /// Continues the planned replica set changes after the replica of slot `number` has caught up: that slot takes its
    /// next step and queued slots start, without waiting for the next tick.
    pub(super) fn continue_moves(&mut self, number: u16, now: Instant, now_ms: u64) {
        self.moves.finish(number);
        let mut next = Some(number);
        while let Some(number) = next.filter(|_| !self.cx.liveness.is_stopping(now)) {
            if self.terms.get(number).is_some_and(TermState::may_propose) {
                self.change_replica_set(number, now, now_ms);
            }
            next = self.moves.next_waiting();
        }
    }
}

/// Strips a frame's position so that it can be published again, marked as a resend.
fn without_position(frame: &Frame) -> Frame {
    Frame { lineage: 0, term: 0, n: 0, prev: 0, flags: frame.flags | FLAG_MAYBE_DUPLICATE, ..frame.clone() }
}

/// Announces that this node left the epoch of `ended` for the term `next`.
fn announce_epoch_change(number: u16, ended: &Term, next: Term, cx: &mut Context) {
    if ended.triple.owner != cx.me() {
        // If the old owner is still running, it must learn that members here received its frames and have moved to
        // another epoch.
        return cx.send_term_message(number, ended.triple.owner, TermMessage::Exists(next));
    }
    tracing::info!(
        slot = number,
        epoch = next.id.lineage,
        "the slot's epoch was merged into another; its members move to that epoch"
    );
    for node in cx.liveness.linked().collect::<Vec<_>>() {
        cx.send_term_message_to_node(number, node, TermMessage::Exists(next));
    }
}
