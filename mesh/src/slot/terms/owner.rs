//! The state of a slot's owner, apart from its log: what it waits for, and what waits for it.
//!
//! Invariants:
//! - A merge or a recovery scan suspends the owner. Those, a sort and a long-delayed handover close it to publishes.
//! - No request about a room is served before every frame that an earlier term may have committed is committed in this
//!   term. The previous owner may have delivered those frames, and a client that got a position before them would
//!   receive them again. Raft has the same rule: a new leader serves no reads before it has committed in its own term.
//! - Waiting requests outlive a change of term or epoch under the same owner.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use super::progress::Progress;
use crate::{
    slot::{context::Context, merge::Merge, pending::Backlog, sort::Sort},
    wire::{
        message::Frame,
        term::{Incarnation, Known, ReplicaSet, Term},
    },
};

/// How long a node's report that it is in another epoch stays valid. By then that epoch's owner has been reached or is
/// known to be gone.
const OTHER_EPOCH_TTL: Duration = Duration::from_secs(3);

/// A handover requires all frames to be committed. After waiting this many ticks for that, the owner pauses publishes.
const BUSY_TICKS: u32 = 10;

/// The owner's state in one term.
#[derive(Debug, Default)]
pub(crate) struct OwnerState {
    progress: Progress,
    backlog: Backlog,
    /// Frames up to this offset may have been committed in an earlier term, or in an epoch that was merged into this
    /// one.
    base: u64,
    /// Consecutive ticks at which uncommitted frames delayed a handover.
    busy_ticks: u32,
    /// After a takeover, the owner does not hand the slot to the ring's choice before this time. Otherwise the slot
    /// would move back and forth while views differ.
    stays_until: Option<Instant>,
    /// The nodes that reported being in the replica set of another epoch, with the time of each report. They will not
    /// replicate for this epoch.
    in_other_epoch: Vec<(Incarnation, Instant)>,
    /// With `Limits::needs_quorum`: the replica set of the previous epoch, until two of its members have joined this
    /// one.
    missing_quorum: Option<ReplicaSet>,
    /// During the recovery scan: the in-memory frames of earlier epochs, to be merged into this epoch after it.
    recovery: Option<Vec<Arc<Frame>>>,
    /// The running merge of this epoch into another. The owner steps down when it completes.
    merge: Option<Box<Merge>>,
    /// The publish sequence number after which this owner numbers the frames that it merges into another epoch; 0
    /// before its first merge.
    merge_base: u64,
    /// The running sort of the slot's history.
    sort: Option<Box<Sort>>,
}

/// Starting and ending a term.
impl OwnerState {
    /// The state of a node that continues an epoch whose log ends at `base`.
    pub(crate) fn successor(base: u64, stays_until: Option<Instant>) -> OwnerState {
        OwnerState { base, stays_until, ..OwnerState::default() }
    }

    /// The state for the same owner's next term, which no member has acked yet.
    pub(crate) fn renewed(self) -> OwnerState {
        OwnerState { progress: self.progress.renewed(), busy_ticks: 0, ..self }
    }

    /// The state for the first term of a new epoch, which begins with a recovery scan.
    pub(crate) fn into_new_epoch(self, missing_quorum: Option<ReplicaSet>) -> OwnerState {
        let OwnerState { backlog, in_other_epoch, recovery, .. } = self;
        let recovery = Some(recovery.unwrap_or_default());
        OwnerState { backlog, in_other_epoch, missing_quorum, recovery, ..OwnerState::default() }
    }

    /// The requests that must go to the next owner.
    pub(crate) fn into_backlog(self) -> Backlog {
        self.backlog
    }
}

/// Replication, and the requests that wait.
impl OwnerState {
    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    pub(crate) fn progress_mut(&mut self) -> &mut Progress {
        &mut self.progress
    }

    pub(crate) fn backlog_mut(&mut self) -> &mut Backlog {
        &mut self.backlog
    }

    /// The offset up to which other owners may have committed frames.
    pub(crate) fn base(&self) -> u64 {
        self.base
    }

    /// Defers new requests until the frame at `offset` is committed, unless requests are already deferred: those must
    /// not wait for later frames.
    pub(crate) fn defer_until_committed(&mut self, offset: u64) {
        if !self.backlog.has_deferred() {
            self.base = self.base.max(offset);
        }
    }

    /// Whether this owner has yet to commit frames that an earlier owner may have committed, or is rewriting frames.
    pub(crate) fn must_defer(&self, committed: u64) -> bool {
        committed < self.base || self.is_sorting()
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.is_merging() || self.is_recovering()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_suspended() || self.busy_ticks >= BUSY_TICKS || self.is_sorting()
    }

    /// Whether no request, merge, scan or handover is waiting, and no member of `set` owes a reply.
    pub(crate) fn is_idle(&self, set: ReplicaSet) -> bool {
        self.progress.is_idle(set) && !self.is_suspended() && self.busy_ticks == 0 && self.backlog.is_empty()
    }
}

/// Handovers.
impl OwnerState {
    /// Whether the replica is ready to be the owner.
    pub(crate) fn can_hand_over(&self) -> bool {
        self.progress.is_replica_in_sync() && !self.is_recovering() && self.missing_quorum.is_none()
    }

    /// Whether this node took the slot over too recently to give it to the ring's choice.
    pub(crate) fn must_stay(&self, now: Instant) -> bool {
        self.stays_until.is_some_and(|until| now < until)
    }

    /// Counts a tick at which uncommitted frames delayed a handover.
    pub(crate) fn delay_handover(&mut self) {
        self.busy_ticks = self.busy_ticks.saturating_add(1);
    }

    /// Ends that delay. Returns whether there was one, in which case publishes may be held.
    pub(crate) fn end_handover_delay(&mut self) -> bool {
        std::mem::take(&mut self.busy_ticks) > 0
    }
}

/// Other epochs.
impl OwnerState {
    /// Records whether a node reported being a replica or a witness in another epoch.
    pub(super) fn record_epoch_report(&mut self, from: Incarnation, is_elsewhere: bool, now: Instant) {
        self.in_other_epoch.retain(|(incarnation, _)| incarnation.node != from.node);
        self.in_other_epoch.extend(is_elsewhere.then_some((from, now)));
    }

    /// Whether the incarnation recently reported that it is in another epoch.
    pub(crate) fn is_in_other_epoch(&self, incarnation: Incarnation, now: Instant) -> bool {
        self.in_other_epoch.iter().any(|&(reporter, since)| reporter == incarnation && since + OTHER_EPOCH_TTL > now)
    }

    /// Whether any node's last report, however old, was of another epoch.
    pub(super) fn knows_other_epoch(&self) -> bool {
        !self.in_other_epoch.is_empty()
    }

    /// The replica set of the previous epoch, if this one still needs its quorum.
    pub(crate) fn missing_quorum(&self) -> Option<ReplicaSet> {
        self.missing_quorum
    }

    /// Records that the previous epoch accepts no more writes, so that this one needs no quorum.
    pub(crate) fn end_previous_epoch(&mut self) {
        self.missing_quorum = None;
    }

    /// Whether the owner is scanning its disk to rebuild the deduplication state. It accepts no publishes or merges
    /// meanwhile.
    pub(crate) fn is_recovering(&self) -> bool {
        self.recovery.is_some()
    }

    /// Keeps frames of earlier epochs until the end of the recovery scan, unless the scan already has some.
    pub(crate) fn salvage(&mut self, frames: Vec<Arc<Frame>>) {
        if let Some(salvaged) = self.recovery.as_mut().filter(|salvaged| salvaged.is_empty()) {
            *salvaged = frames;
        }
    }

    /// Ends the recovery scan, and returns the salvaged frames.
    pub(crate) fn end_recovery(&mut self) -> Vec<Arc<Frame>> {
        self.recovery.take().unwrap_or_default()
    }

    /// Starts merging this epoch into that of `into`.
    pub(super) fn begin_merge(&mut self, number: u16, into: Term, known: Known, cx: &mut Context) {
        // Reuse the earlier base, so that each frame keeps its sequence number if the merge restarts with another
        // target. A removal changes the numbering.
        let fresh = cx.scans.merge_base(number);
        if self.merge_base == 0 || cx.disk.removals().has_any(number) {
            self.merge_base = fresh;
        }
        self.merge = Some(Box::new(Merge::new(into, known, HashSet::new(), self.merge_base)));
    }

    pub(crate) fn is_merging(&self) -> bool {
        self.merge.is_some()
    }

    /// Whether the term that `from` reports shows that the target of the running merge no longer owns the slot.
    pub(super) fn has_lost_merge_target(&self, from: Incarnation, term: &Term) -> bool {
        self.merge.as_ref().is_some_and(|merge| merge.has_lost_target(from, term))
    }

    pub(crate) fn merge_mut(&mut self) -> Option<&mut Merge> {
        self.merge.as_deref_mut()
    }

    pub(crate) fn abort_merge(&mut self) {
        self.merge = None;
    }
}

/// Sorting.
impl OwnerState {
    pub(crate) fn begin_sort(&mut self) {
        self.sort = Some(Box::default());
    }

    /// Whether a sort is rewriting history, so that publishes, reads and a handover have to wait.
    pub(crate) fn is_sorting(&self) -> bool {
        self.sort.as_ref().is_some_and(|sort| sort.closes_slot())
    }

    pub(crate) fn sort_mut(&mut self) -> Option<&mut Sort> {
        self.sort.as_deref_mut()
    }

    pub(crate) fn end_sort(&mut self) {
        self.sort = None;
    }
}
