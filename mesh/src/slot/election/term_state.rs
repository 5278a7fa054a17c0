//! One node's term state for one slot: the newest term that it knows, its vote and its role.
//!
//! As in Raft, terms have rising numbers and each node votes once per term. Unlike in Raft, a term names its whole
//! replica set (owner, replica and witness), and a vote is for that set.
//!
//! Invariants (`mesh/model` checks each with an injected bug):
//! - An incarnation votes once per term, and a proposal counts as the proposer's vote. The second vote creates the
//!   term, and that voter enters it at once.
//! - A node never returns to a lower term of an epoch, and ignores messages from such a term.
//! - Only a complete copy can take over. From one term to the very next, only the old owner and a complete old replica
//!   stay complete.
//! - An owner that is handing over neither assigns offsets nor commits.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{
    slot::{log::SlotLog, partition::Merge, pubsub::PublishQueue, read::DeferredRequest, sorting::Sort},
    wire::{
        message::{Frame, Origin},
        triple::{Incarnation, ReplicaSet, Term, TermId},
    },
};

/// How long a node's report that it is in another epoch stays valid. By then that epoch's owner has been reached or is
/// known to be gone.
const OTHER_EPOCH_TTL: Duration = Duration::from_secs(3);

/// A handover requires all frames to be committed. After waiting this many ticks for that, the owner pauses publishes.
const BUSY_TICKS: u32 = 10;

/// The ticks between two resends to a replica that acknowledges nothing. The replica may be applying backpressure, and
/// must not be flooded.
const RESEND_TICKS: u32 = 10;

/// This node's term, vote and role in one slot.
#[derive(Debug)]
pub(crate) struct TermState {
    pub(crate) term: Term,
    /// The next term that this node voted for in the current one, and when it voted.
    pub(crate) voted: Option<(Term, Instant)>,
    pub(crate) role: Role,
}

/// This node's role in a term.
#[derive(Debug)]
pub(crate) enum Role {
    /// The owner. Its log is in `Slot::Owner`.
    Owner(OwnerState),
    /// The replica.
    Replica(ReplicaState),
    /// The witness, or a node outside the replica set. A witness that was the previous replica keeps its log until the
    /// new replica is in sync.
    Observer(Option<SlotLog>),
}

/// The owner's replication state for one term.
#[derive(Debug, Default)]
pub(crate) struct OwnerState {
    /// The highest offset that the replica acked in this term, like Raft's `matchIndex`; `None` before its first ack.
    pub(crate) acked: Option<u64>,
    /// The replica is in sync: it has the whole log, and its store has confirmed the backfill.
    pub(crate) replica_in_sync: bool,
    pub(crate) witness_confirmed: bool,
    /// The replica considered this owner dead and proposed the witness as owner. It will not ack in this term any more.
    pub(crate) deserted: bool,
    /// The nodes that reported being in the replica set of another epoch, with the time of each report. They will not
    /// replicate for this epoch.
    pub(crate) in_other_epoch: Vec<(Incarnation, Instant)>,
    /// The offers to merge that were ignored in this term because a member had not confirmed it.
    pub(crate) ignored_yields: u32,
    /// Frames up to this offset may have been committed in an earlier term, or in an epoch that was merged into this
    /// one.
    pub(crate) base: u64,
    /// Since when the owner has been waiting for the replica's first ack in this term.
    pub(crate) unconfirmed_since: Option<Instant>,
    /// The acked offset at the last tick. No progress since then suggests that a message was lost.
    pub(crate) acked_at_last_tick: Option<u64>,
    /// Consecutive ticks at which frames were waiting and none was acknowledged.
    pub(crate) stalled_ticks: u32,
    /// The lane to the replica may have dropped frames.
    pub(crate) frames_lost: bool,
    /// The highest offset sent to the replica.
    pub(crate) sent: u64,
    /// Consecutive ticks at which uncommitted frames delayed a handover.
    pub(crate) busy_ticks: u32,
    /// After a takeover, the owner does not hand the slot to the ring's choice before this time. Otherwise the slot
    /// would move back and forth while views differ.
    pub(crate) stays_until: Option<Instant>,
    /// The owner refused a backfill request of this term's replica because its store had lost frames.
    pub(crate) refused_replica: bool,
    /// Local publishes that are held during a handover, a merge or a recovery scan.
    pub(crate) held: PublishQueue,
    /// Requests that are deferred until the inherited frames are committed.
    pub(crate) deferred: Vec<DeferredRequest>,
    /// The owner is scanning its disk to rebuild the deduplication state, and accepts no publishes or merges meanwhile.
    pub(crate) scanning_disk: bool,
    /// In-memory frames of earlier epochs, to be merged into this epoch after the disk scan.
    pub(crate) salvaged: Vec<Arc<Frame>>,
    /// With `Limits::needs_quorum`: the replica set of the previous epoch, until two of its members have joined this
    /// one.
    pub(crate) missing_quorum: Option<ReplicaSet>,
    /// The running merge of this epoch into another. The owner steps down when it completes.
    pub(crate) merge: Option<Merge>,
    /// The publish sequence number after which this owner numbers the frames that it merges into another epoch; 0
    /// before its first merge.
    pub(crate) merge_base: u64,
    /// The running sort of the slot's history.
    pub(crate) sort: Option<Box<Sort>>,
}

/// The replica's state for one term: its copy of the log and the progress of its backfill.
#[derive(Debug)]
pub(crate) struct ReplicaState {
    /// The replica's log. `None` if it has no usable one and the owner has not contacted it yet.
    pub(crate) slot_log: Option<SlotLog>,
    /// The owner of this term has contacted the replica.
    pub(crate) contacted: bool,
    /// The offset up to which frames may have been committed, as reported by the owner.
    pub(crate) base: u64,
    pub(crate) step: BackfillStep,
    /// The boundary of the backfill: frames up to this offset arrive in pages, and later ones through replication.
    pub(crate) fence: u64,
    /// The offset after which this backfill has fetched the stored frames; `None` before their first page.
    pub(crate) fetched_after: Option<u64>,
    /// The copy holds every frame that was committed in this epoch, so it can take over.
    pub(crate) complete: bool,
    /// Whether the store has made the copy durable.
    pub(crate) durability: Durability,
    /// The node that serves the backfill pages.
    pub(crate) source: Source,
    /// The lane to the owner may have dropped the last acknowledgement.
    pub(crate) ack_lost: bool,
    /// Whether the witness has been notified that this copy is in sync.
    pub(crate) witness_notified: bool,
    /// The publishes on the owner's disk, collected to find the frames that only this disk has.
    pub(crate) origins: HashSet<Origin>,
    /// The running merge of the frames that only this disk has into the owner's log.
    pub(crate) merge: Option<Box<Merge>>,
}

/// Whether a replica's store has confirmed all that the replica had when its backfill ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// No confirmation was requested, or the last one failed.
    Unknown,
    /// The confirmation with this id is pending.
    Requested(u64),
    /// The store has confirmed that the copy is durable.
    Confirmed,
}

/// The node from which a replica fetches its backfill pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The owner.
    Owner,
    /// The witness, which may be the previous replica. Used when the owner is silent or cannot read its store.
    Witness,
    /// No source is left: the witness has no copy either.
    Unavailable,
}

/// The current step of a backfill, or of reconciling a disk with the owner's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BackfillStep {
    /// On a node that has old frames but is not the replica: request the owner's term history, to learn which frames
    /// the owner has of each epoch.
    Starts,
    /// On a node that has old frames but is not the replica: check whether the slot's replica is in sync, so that these
    /// frames can be deleted.
    CheckReplica,
    /// Fetch the state of the rooms after this key. The stored frames are fetched next.
    Rooms(Bytes),
    /// List the owner's stored frames from this cursor, to find the old frames that only this disk has.
    Compare(u64),
    /// Send the owner the frames that only this disk has. No page is requested meanwhile.
    Merge,
    /// Fetch the stored frames from this cursor.
    Disk(u64),
    /// No frame is missing.
    Done,
}

impl TermState {
    pub(crate) fn new(term: Term, role: Role) -> TermState {
        TermState { term, voted: None, role }
    }

    /// The owner's state if this node is the owner, even during a handover or a merge.
    pub(crate) fn as_owner(&self) -> Option<&OwnerState> {
        match &self.role {
            Role::Owner(owner_state) => Some(owner_state),
            Role::Replica(_) | Role::Observer(_) => None,
        }
    }

    pub(crate) fn as_owner_mut(&mut self) -> Option<&mut OwnerState> {
        match &mut self.role {
            Role::Owner(owner_state) => Some(owner_state),
            Role::Replica(_) | Role::Observer(_) => None,
        }
    }

    pub(crate) fn as_replica_mut(&mut self) -> Option<&mut ReplicaState> {
        match &mut self.role {
            Role::Replica(copy) => Some(copy),
            Role::Owner(_) | Role::Observer(_) => None,
        }
    }

    /// This node's copy of another owner's log, if it has no holes.
    pub(crate) fn contiguous_copy(&self) -> Option<&SlotLog> {
        match &self.role {
            Role::Replica(copy) => copy.slot_log.as_ref().filter(|_| copy.step == BackfillStep::Done),
            Role::Observer(kept) => kept.as_ref(),
            Role::Owner(_) => None,
        }
    }

    /// This node's copy of another owner's log, even if it has holes.
    pub(crate) fn any_copy_mut(&mut self) -> Option<&mut SlotLog> {
        match &mut self.role {
            Role::Replica(copy) => copy.slot_log.as_mut(),
            Role::Observer(kept) => kept.as_mut(),
            Role::Owner(_) => None,
        }
    }

    /// Whether this replica proposed the witness as owner, which it does only if the owner never contacted it. It
    /// ignores that owner from then on.
    pub(crate) fn proposed_witness(&self, me: Incarnation) -> bool {
        matches!(self.role, Role::Replica(_)) && self.voted.is_some_and(|(next, _)| next.triple.owner != me)
    }

    /// Whether this owner proposed a term with another owner. It then neither assigns offsets nor commits.
    pub(super) fn is_handing_over(&self) -> bool {
        self.as_owner().is_some() && self.voted.is_some_and(|(next, _)| next.triple.owner != self.term.triple.owner)
    }

    /// When the handover started, if one is running.
    pub(super) fn handed_over_since(&self) -> Option<Instant> {
        self.voted.filter(|_| self.is_handing_over()).map(|(_, since)| since)
    }

    /// Whether the owner accepts no publishes for now.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_suspended()
            || self
                .as_owner()
                .is_some_and(|owner_state| owner_state.busy_ticks >= BUSY_TICKS || owner_state.is_sorting())
    }

    /// Whether the owner has stopped assigning offsets and committing, for a handover, a merge or a recovery scan.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_handing_over()
            || self.as_owner().is_some_and(|owner_state| owner_state.merge.is_some() || owner_state.scanning_disk)
    }

    /// Whether frames commit without a replica's ack.
    pub(crate) fn is_alone(&self) -> bool {
        self.term.triple.replica.is_none() && !self.lacks_quorum()
    }

    /// Whether this epoch must refuse publishes because it has no quorum of the previous replica set. Nodes never
    /// return to an epoch that they left, so such a quorum proves that the previous epoch has ended.
    pub(crate) fn lacks_quorum(&self) -> bool {
        let Some(old) = self.as_owner().and_then(|owner_state| owner_state.missing_quorum) else { return false };
        let here = |old: &Incarnation| self.term.triple.members().any(|incarnation| incarnation.node == old.node);
        self.term.triple.replica.is_none() || old.members().filter(here).count() < old.quorum()
    }
}

impl OwnerState {
    /// Whether a sort is rewriting history, so that publishes, reads and a handover have to wait.
    pub(crate) fn is_sorting(&self) -> bool {
        self.sort.as_ref().is_some_and(|sort| sort.closes_slot())
    }

    /// Whether the incarnation recently reported that it is in another epoch.
    pub(super) fn is_in_other_epoch(&self, incarnation: Incarnation, now: Instant) -> bool {
        self.in_other_epoch
            .iter()
            .any(|&(in_other_epoch, since)| in_other_epoch == incarnation && since + OTHER_EPOCH_TTL > now)
    }

    /// Advances by one tick, and returns whether to send the unacknowledged frames again.
    pub(super) fn is_resend_due(&mut self) -> bool {
        let waits = self.sent > self.acked.unwrap_or(0);
        let is_stalled = std::mem::replace(&mut self.acked_at_last_tick, self.acked) == self.acked;
        // A replica ignores frames until it has received the start of the term.
        let lost = std::mem::take(&mut self.frames_lost) || self.acked.is_none();
        self.stalled_ticks = if waits && is_stalled { self.stalled_ticks.wrapping_add(1) } else { 0 };
        waits && (lost || self.stalled_ticks % RESEND_TICKS == 1)
    }

    /// The state for the same owner's next term, which no member has acked yet.
    pub(crate) fn renewed(self) -> OwnerState {
        let (acked, replica_in_sync, witness_confirmed, deserted) = (None, false, false, false);
        OwnerState {
            acked,
            replica_in_sync,
            witness_confirmed,
            deserted,
            unconfirmed_since: None,
            acked_at_last_tick: None,
            sent: 0,
            busy_ticks: 0,
            ignored_yields: 0,
            refused_replica: false,
            ..self
        }
    }
}

impl ReplicaState {
    /// The state of a replica that the owner has not contacted yet, with the log that it held before, if any.
    pub(crate) fn new(slot_log: Option<SlotLog>, complete: bool, (step, fence): (BackfillStep, u64)) -> ReplicaState {
        let (durability, source, origins) = (Durability::Unknown, Source::Owner, HashSet::new());
        let (contacted, ack_lost, witness_notified) = (false, false, false);
        ReplicaState {
            slot_log,
            contacted,
            base: 0,
            step,
            fence,
            fetched_after: None,
            complete,
            durability,
            source,
            ack_lost,
            witness_notified,
            origins,
            merge: None,
        }
    }

    /// Whether the copy has the whole log and the store has confirmed it. A copy that is complete but unconfirmed can
    /// take over, but the cluster does not give up another copy for it.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.complete && self.step == BackfillStep::Done && self.durability == Durability::Confirmed
    }

    /// Starts the backfill again from its first page.
    pub(crate) fn restart(&mut self) {
        (self.step, self.merge, self.durability) = (BackfillStep::Rooms(Bytes::new()), None, Durability::Unknown);
        self.fetched_after = None;
    }

    /// Checks the page of stored frames after `cursor`. If it records an edit of a message that this disk had before,
    /// returns the offset to continue from instead. The fetched range at least doubles, which keeps the cost linear.
    pub(crate) fn rewind_for_edits(&mut self, cursor: u64, frames: &[Arc<Frame>]) -> Option<u64> {
        let start = *self.fetched_after.get_or_insert(cursor);
        let missed = frames.iter().filter(|frame| frame.n <= self.fence).filter_map(|frame| frame.edit_target());
        let before = missed.map(|target| target.n.saturating_sub(1)).min().filter(|before| *before < start)?;
        Some(*self.fetched_after.insert(before.min(start.saturating_sub(cursor.saturating_sub(start)))))
    }

    /// Marks the copy as complete once it has no holes and reaches the owner's base offset.
    pub(crate) fn update_complete(&mut self) {
        let here = self.slot_log.as_ref().is_some_and(|slot_log| slot_log.last_offset >= self.base);
        self.complete |= self.contacted && here && self.step == BackfillStep::Done;
    }
}

impl Term {
    /// The first term of an epoch, which needs no vote.
    pub(crate) fn first(id: TermId, replica_set: ReplicaSet) -> Term {
        Term { id, parent: id, triple: replica_set }
    }

    /// Whether this term's epoch wins a merge against the other's. The larger replica set wins, then the higher term
    /// number, then the lower epoch id. Every node reaches the same result.
    pub(crate) fn outranks(&self, other: &Term) -> bool {
        let rank = |term: &Term| (term.triple.members().count(), term.id.number, std::cmp::Reverse(term.id.lineage));
        rank(self) > rank(other)
    }
}
