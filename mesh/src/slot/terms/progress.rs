//! What the replica and the witness have confirmed to the owner in the current term, and what the owner must resend.
//!
//! Invariants: the acknowledged offset never falls; only the term's replica can raise it; a replica is in sync only
//! after its first acknowledgement; a new term starts with nothing confirmed.

use std::time::Instant;

use crate::wire::term::{Incarnation, ReplicaSet};

/// The ticks between two resends to a replica that acknowledges nothing. The replica may be applying backpressure, and
/// must not be flooded.
const RESEND_TICKS: u32 = 10;

/// An owner drops a witness that has not confirmed its term after this many offers to merge, of which one comes per
/// tick.
const IGNORED_YIELDS_MAX: u32 = 30;

/// The owner's view of the other members of one term, like Raft's per-follower progress.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The highest offset that the replica acked in this term, like Raft's `matchIndex`; `None` before its first ack.
    acked: Option<u64>,
    /// The highest offset sent to the replica.
    sent: u64,
    replica_in_sync: bool,
    witness_confirmed: bool,
    deserted: bool,
    /// Since when the owner has been waiting for the replica's first ack in this term.
    unconfirmed_since: Option<Instant>,
    /// The acked offset at the last tick. No progress since then suggests that a message was lost.
    acked_at_last_tick: Option<u64>,
    /// Consecutive ticks at which frames were waiting and none was acknowledged.
    stalled_ticks: u32,
    /// The lane to the replica may have dropped frames.
    frames_lost: bool,
    /// The owner refused a backfill request of this term's replica because its store had lost frames.
    refused_backfill: bool,
    /// The offers to merge that were ignored in this term because a member had not confirmed it.
    ignored_yields: u32,
}

impl Progress {
    /// The progress at the start of the same owner's next term.
    pub(super) fn renewed(&self) -> Progress {
        Progress { stalled_ticks: self.stalled_ticks, frames_lost: self.frames_lost, ..Progress::default() }
    }

    /// The highest offset that the replica has acknowledged; `None` before its first acknowledgement.
    pub(crate) fn acked(&self) -> Option<u64> {
        self.acked
    }

    /// Whether the replica has the whole log, and its store has confirmed the backfill.
    pub(crate) fn is_replica_in_sync(&self) -> bool {
        self.replica_in_sync
    }

    /// Whether the replica considered this owner dead and proposed the witness as owner. It will not ack in this term
    /// any more.
    pub(crate) fn is_deserted(&self) -> bool {
        self.deserted
    }

    /// The term's replica set without the members that have not confirmed the term.
    pub(crate) fn confirmed(&self, set: ReplicaSet) -> ReplicaSet {
        let replica = set.replica.filter(|_| self.acked.is_some());
        ReplicaSet { replica, witness: set.witness.filter(|_| self.witness_confirmed), ..set }
    }

    /// The members that have not confirmed the term.
    pub(crate) fn unconfirmed(&self, set: ReplicaSet) -> impl Iterator<Item = Incarnation> + use<> {
        let replica = set.replica.filter(|_| self.acked.is_none());
        replica.into_iter().chain(set.witness.filter(|_| !self.witness_confirmed))
    }

    /// Whether every member has confirmed the term, and the replica has acknowledged all that was sent.
    pub(super) fn is_idle(&self, set: ReplicaSet) -> bool {
        (set.replica.is_none() || self.acked.is_some_and(|acked| self.sent <= acked))
            && (set.witness.is_none() || self.witness_confirmed)
            && !(self.deserted || self.frames_lost)
    }

    /// Records a member's acknowledgement. Returns `None` unless it carries the replica's offset, and otherwise whether
    /// the replica has just come in sync.
    pub(crate) fn record_ack(
        &mut self,
        set: ReplicaSet,
        from: Incarnation,
        offset: Option<u64>,
        in_sync: bool,
    ) -> Option<bool> {
        self.witness_confirmed |= set.witness == Some(from);
        let offset = offset.filter(|_| set.replica == Some(from))?;
        self.acked = self.acked.max(Some(offset));
        Some(!std::mem::replace(&mut self.replica_in_sync, in_sync) && in_sync)
    }

    /// Records that `from` proposed `next_owner` for the next term.
    pub(super) fn record_proposal(&mut self, set: ReplicaSet, from: Incarnation, next_owner: Incarnation) {
        self.deserted |= set.replica == Some(from) && next_owner != from;
    }

    /// The offset after which the replica needs frames to be sent.
    pub(crate) fn unsent_after(&self) -> u64 {
        self.acked.unwrap_or(0).max(self.sent)
    }

    pub(crate) fn record_sent(&mut self, offset: u64) {
        self.sent = offset;
    }

    /// Counts every unacknowledged frame as unsent.
    pub(crate) fn rewind(&mut self) {
        self.sent = 0;
    }

    /// Records that the lane to the replica dropped a frame, so that the next tick resends.
    pub(super) fn record_overflow(&mut self) {
        self.frames_lost = true;
    }

    /// Advances by one tick, and returns whether to send the unacknowledged frames again. Unless a loss is known, each
    /// resend waits for `delay_ticks` more.
    pub(crate) fn is_resend_due(&mut self, delay_ticks: u32) -> bool {
        let waits = self.sent > self.acked.unwrap_or(0);
        let is_stalled = std::mem::replace(&mut self.acked_at_last_tick, self.acked) == self.acked;
        // A replica ignores frames until it has received the start of the term.
        let lost = std::mem::take(&mut self.frames_lost) || self.acked.is_none();
        self.stalled_ticks = if waits && is_stalled { self.stalled_ticks.wrapping_add(1) } else { 0 };
        waits && (lost || self.stalled_ticks % (RESEND_TICKS + delay_ticks) == 1 + delay_ticks)
    }

    /// Called at each tick. While the replica has not confirmed the term, returns the time of the first such tick.
    pub(crate) fn await_replica(&mut self, set: ReplicaSet, now: Instant) -> Option<Instant> {
        let is_unconfirmed = set.replica.is_some() && self.acked.is_none();
        self.unconfirmed_since = is_unconfirmed.then(|| self.unconfirmed_since.unwrap_or(now));
        self.unconfirmed_since
    }

    /// Records a backfill request that the owner's damaged store cannot serve. Returns whether it is a repeated one.
    pub(crate) fn refuse_backfill(&mut self) -> bool {
        std::mem::replace(&mut self.refused_backfill, true)
    }

    /// Records an offer to merge that waits for a member's confirmation. Returns whether it has waited too long.
    pub(super) fn ignore_yield(&mut self) -> bool {
        self.ignored_yields += 1;
        self.ignored_yields > IGNORED_YIELDS_MAX
    }
}
