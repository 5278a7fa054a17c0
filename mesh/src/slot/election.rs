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
//! votes cannot be had, `partition` takes over. The submodules make the decisions, and this file carries them out.
//!
//! Invariant: no pending request is lost when a slot changes its owner. Publishes and joins are retried in order under
//! the new role.

use std::time::{Duration, Instant};

use super::{
    Ask, Slots,
    cold_start::Opening,
    context::Context,
    log::{Book, Waiter},
    pubsub::{Follower, Leftovers, Slot},
    read::Early,
};
use crate::wire::{
    message::{FLAG_MAYBE_DUPLICATE, Frame},
    triple::{Life, Say, Term, TermId},
};

mod failover;
mod moves;
mod term_state;
mod terms;

pub(crate) use failover::{check_owner, check_replica};
pub(crate) use moves::Moves;
pub(crate) use term_state::{Copy, Durability, Hole, Lead, Role, Seat, Source};
use terms::Previous;
pub(crate) use terms::{Terms, Transition};

/// The backfill step and fence of a copy that has no holes.
const NOTHING: (Hole, u64) = (Hole::Closed, u64::MAX);
/// How long a new owner keeps a slot that the ring assigns to another node.
const STAY: Duration = Duration::from_millis(500);

impl Slots {
    /// Carries out a transition that a component has decided on.
    pub(super) fn apply(&mut self, number: u16, transition: Transition, now: Instant, now_ms: u64) {
        match transition {
            Transition::Stay => {}
            Transition::Enter(term) => self.enter(number, term, now, now_ms),
            Transition::NewLineage => self.begin_lineage(number, now, now_ms),
            Transition::Reconfigure => self.change_seats(number, now, now_ms),
            Transition::ContinueMerge => self.merge(number, now, now_ms),
            Transition::AbortMerge => self.stop_merging(number, now, now_ms),
        }
    }

    /// Handles a term that a peer reports, and enters it if it supersedes the current one.
    pub(super) fn hear(&mut self, number: u16, from: Life, term: Term, now: Instant, now_ms: u64) {
        let transition = self.terms.observe_term(number, from, term, &mut self.slots, now, &mut self.cx);
        self.apply(number, transition, now, now_ms);
    }

    /// Handles a vote request, like Raft's `RequestVote`. Grants it if the proposal is valid and this node has not
    /// voted for another.
    pub(super) fn handle_ask(&mut self, number: u16, from: Life, next: Term, now: Instant, now_ms: u64) {
        let me = self.cx.me();
        if self.terms.vote(number, from, &next, &mut self.cx) {
            // This is the second vote, so the term now exists.
            self.enter(number, next, now, now_ms);
            // The proposer may have died, so notify every member of the new replica set.
            let others = next.triple.members().filter(|life| *life != from && *life != me);
            for life in std::iter::once(from).chain(others) {
                self.cx.send_term_message(number, life, Say::Exists(next));
            }
        }
    }

    /// Enters a term that already exists, and takes the role that it assigns to this node.
    pub(super) fn enter(&mut self, number: u16, next: Term, now: Instant, now_ms: u64) {
        let me = self.cx.me();
        let Previous { role, is_parent, ended, keeps_copy } = self.terms.leave(number, &next, me);
        let missed = role.is_some() && !is_parent;
        self.backfill.end_term(number, next.triple.replica == Some(me));
        self.cold_start.outdate_saved(number, next.id);

        let (book, whole, missing) = match role {
            Some(Role::Leads(lead)) if next.triple.owner == me => {
                self.terms.assume(number, next, Role::Leads(lead.renewed()));
                self.begin(number, now_ms);
                return self.publish_held(number, now, now_ms);
            }
            Some(Role::Leads(lead)) => {
                self.terms.assume(number, next, Role::Watches(None));
                let brought = lead.merge.is_some();
                let book = self.step_down(number, lead, now, now_ms);
                self.cx.disk.note_head(number, book.as_ref().map_or(0, |book| book.n));
                // Discard the log if it has uncommitted frames, whose offsets the new owner may have reassigned, or if
                // a merge has removed its frames from the disk.
                let book = book.filter(|book| !brought && book.tail.is_empty());
                let whole = book.is_some() && is_parent;
                (book, whole, NOTHING)
            }
            Some(Role::Copies(copy)) => (copy.book, copy.whole && is_parent, (copy.hole, copy.fence)),
            // If the replica proposed this witness as owner, nothing was committed since it was the replica itself, so
            // its copy is complete.
            Some(Role::Watches(kept)) => (kept, is_parent && next.triple.owner == me, NOTHING),
            None => (None, false, NOTHING),
        };
        if let Some(book) = &book {
            self.cx.disk.note_head(number, book.n);
        }
        if let Some(ended) = ended {
            announce_epoch_change(number, &ended, next, &mut self.cx);
        }
        if next.triple.owner == me {
            return match book {
                Some(book) if whole => self.become_owner(number, next, book, Some(now + STAY), now, now_ms),
                book => {
                    // An incomplete copy is never proposed as owner. If it happens anyway, continuity is unproven, so
                    // start a new epoch.
                    self.terms.assume(number, next, Role::Copies(Copy::new(book, whole, missing)));
                    self.begin_lineage(number, now, now_ms);
                }
            };
        }
        let role = if next.triple.replica == Some(me) {
            Role::Copies(Copy::new(book, whole, missing))
        } else {
            Role::Watches(book.filter(|_| whole && keeps_copy))
        };
        self.terms.assume(number, next, role);
        if (ended.is_some() || missed)
            && let Some(follower) = self.slots.subscriber_mut(number)
        {
            // Force a resubscribe even if the owner is the same node, because another node may have owned the slot in
            // between.
            follower.set_owner(None);
        }
        self.reassign(number, now);
        self.terms.note_owner_changed();
    }

    /// Becomes the owner in `term`, with a log that has every committed frame of the epoch.
    fn become_owner(
        &mut self,
        number: u16,
        term: Term,
        mut book: Book,
        stays_until: Option<Instant>,
        now: Instant,
        now_ms: u64,
    ) {
        // Publishes that are retried during the takeover get their offsets in this term.
        book.begin(term.id);
        self.terms.assume(number, term, Role::Leads(Lead { base: book.n, stays_until, ..Lead::default() }));
        self.take_over(number, book, None, now, now_ms);
        self.begin(number, now_ms);
    }

    /// Makes this node the slot's owner with the given log. Local members receive the frames that they missed, or a gap
    /// notice. `begins` is the first term of a new epoch, if one starts.
    pub(super) fn take_over(&mut self, number: u16, mut book: Book, begins: Option<TermId>, now: Instant, now_ms: u64) {
        let follower = match self.slots.remove(number) {
            Some(Slot::Follower(follower)) => Some(follower),
            Some(Slot::Owner(_)) | None => None,
        };
        let led = follower.as_ref().and_then(Follower::owner).is_some_and(|owner| owner != self.cx.config.node);
        if led || begins.is_none() {
            self.presence.take(number, now);
        }
        let readings = self.reads.take_slot(number);
        book.inherit(now);
        let Leftovers { missed, lost, pending, joins } =
            follower.map(|follower| follower.into_owner(&mut book, begins.is_some())).unwrap_or_default();
        if let Some(id) = begins {
            book.restamp(id, now);
        }

        self.occupancy.compare(number, &book);
        for (shards, frame) in missed {
            self.cx.outputs.deliver(shards, &frame);
        }
        for room in lost {
            self.cx.outputs.notify_gap(&book, &room);
        }
        self.slots.insert(number, Slot::Owner(book));
        for (frame, ask) in pending.into_publishes() {
            self.publish_frame(frame, ask, false, now, now_ms);
        }
        for (room, join) in joins {
            self.join(&room, join, now, now_ms);
        }
        for (room, asker) in readings {
            self.read_again(&room, asker, now, now_ms);
        }
    }

    /// Starts a term as the owner: announces it to all peers and sends the tail to the replica.
    pub(super) fn begin(&mut self, number: u16, now_ms: u64) {
        let Some(mut owner) = self.owner(number) else { return };
        owner.begin_term();
        self.release_tail(number, now_ms);
        self.terms.note_owner_changed();
    }

    /// Turns an owned slot into a subscribed one: subscribes to the rooms with local members, and forwards the
    /// uncommitted local publishes to the new owner. The term state must already have its new role. Returns the slot's
    /// log.
    fn step_down(&mut self, number: u16, lead: Lead, now: Instant, now_ms: u64) -> Option<Book> {
        let Some(Slot::Owner(mut book)) = self.slots.remove(number) else { return None };
        let follower = Follower::from_owner(number, &mut book);
        self.slots.insert(number, Slot::Follower(follower));
        let here = |waiter: &Waiter| match waiter {
            Waiter::Here(ask, _) => Some(*ask),
            Waiter::There { .. } => None,
        };
        let uncommitted = book
            .tail
            .iter()
            .flat_map(|tailed| tailed.waiting.iter().filter_map(here).map(|ask| (unstamped(&tailed.frame), ask)));
        let Lead { held, early, .. } = lead;
        let held = held.into_publishes();
        let again: Vec<(Frame, Ask)> = uncommitted.chain(held).collect();
        self.reassign(number, now);
        for request in early {
            match request {
                Early::Asked(room, asker) => self.read_again(&room, asker, now, now_ms),
                Early::Interest(..) | Early::Read(..) => request.refuse(&mut self.cx.outputs),
            }
        }
        for (frame, ask) in again {
            self.publish_frame(frame, ask, false, now, now_ms);
        }
        Some(book)
    }

    /// Points a slot that another node owns at its current owner, and resends the pending requests there.
    pub(super) fn reassign(&mut self, number: u16, now: Instant) {
        let owner = self.owner_of(number);
        let Some(follower) = self.slots.subscriber_mut(number) else { return };
        if !follower.set_owner(owner) {
            return;
        }

        if let Some(owner) = owner {
            self.terms.check_owner_term(number, owner, &mut self.cx);
            follower.resync_with_owner(owner, self.terms.lineage_of(number), now, &mut self.cx);
        }
        let readings = self.reads.take_slot(number);
        let now_ms = self.cx.timers.now_ms();
        for (room, asker) in readings {
            self.read_again(&room, asker, now, now_ms);
        }
    }

    /// Handles a slot that a client needs and this node does not own: opens it if this node should own it, and
    /// otherwise subscribes at its owner.
    pub(super) fn open_or_follow(&mut self, number: u16) {
        let Some(now) = self.cx.timers.now() else { return };
        if self.terms.is_ownerless(number, &self.cx) && self.owner_of(number) == Some(self.cx.config.node) {
            self.open_ownerless(number, now, self.cx.timers.now_ms());
        }
        self.reassign(number, now);
    }

    /// Becomes the owner of an ownerless slot, unless other nodes may still advertise a better log.
    pub(super) fn open_ownerless(&mut self, number: u16, now: Instant, now_ms: u64) {
        match self.cold_start.opening(number, &self.terms, now, now_ms, &self.cx) {
            Some(Opening::Resume(term, book)) => {
                self.backfill.cancel_offer(number);
                self.become_owner(number, term, *book, None, now, now_ms);
            }
            Some(Opening::NewLineage) => self.begin_lineage(number, now, now_ms),
            None => {}
        }
    }

    /// Proposes the wanted replica set. A change of owner is proposed only when all frames are committed.
    fn change_seats(&mut self, number: u16, now: Instant, now_ms: u64) {
        let wanted = self.moves.next_replica_set(number, &self.terms, now, &self.cx);
        let hands_over = wanted.is_some_and(|triple| triple.owner != self.cx.me());
        let (Some(book), Some(lead)) = (self.slots.log(number), self.terms.as_owner_mut(number)) else {
            return;
        };
        if hands_over && !(book.tail.is_empty() && lead.acked == Some(book.n)) {
            lead.busy_looks = lead.busy_looks.saturating_add(1);
            return;
        }
        let was_busy = std::mem::take(&mut lead.busy_looks) > 0;
        if let Some(triple) = wanted {
            let transition = self.terms.propose(number, triple, now, &mut self.cx);
            self.apply(number, transition, now, now_ms);
        }
        if was_busy {
            self.publish_held(number, now, now_ms);
        }
    }

    /// A replica has caught up: its slot takes the next step and waiting slots start, without waiting for the next
    /// tick.
    pub(super) fn continue_moves(&mut self, number: u16, now: Instant, now_ms: u64) {
        self.moves.finish(number);
        let mut next = Some(number);
        while let Some(number) = next.filter(|_| !self.cx.liveness.is_stopping(now)) {
            let is_free = |seat: &Seat| seat.voted.is_none() && seat.lead().is_some_and(|lead| lead.merge.is_none());
            if self.terms.get(number).is_some_and(is_free) {
                self.change_seats(number, now, now_ms);
            }
            next = self.moves.next_waiting();
        }
    }
}

/// Strips a frame's position so that it can be published again, marked as a resend.
fn unstamped(frame: &Frame) -> Frame {
    Frame { lineage: 0, term: 0, n: 0, prev: 0, flags: frame.flags | FLAG_MAYBE_DUPLICATE, ..frame.clone() }
}

/// Announces that this node left the epoch of `ended` for the term `next`.
fn announce_epoch_change(number: u16, ended: &Term, next: Term, cx: &mut Context) {
    if ended.triple.owner != cx.me() {
        // If the old owner is still running, it must learn that members here received its frames and have moved to
        // another epoch.
        return cx.send_term_message(number, ended.triple.owner, Say::Exists(next));
    }
    tracing::info!(
        slot = number,
        lineage = next.id.lineage,
        "the slot's epoch was merged into another; its members move to that epoch"
    );
    for node in cx.liveness.linked().collect::<Vec<_>>() {
        cx.send_term_message_to_node(number, node, Say::Exists(next));
    }
}
