//! The state of a slot's replica in one term: its copy of the log, and the steps of its backfill.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;

use crate::{
    slot::{log::SlotLog, merge::Merge},
    wire::message::{Frame, Origin},
};

/// The replica's state for one term: its copy of the log and the progress of its backfill.
#[derive(Debug, Default)]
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Durability {
    /// No confirmation was requested, or the last one failed.
    #[default]
    Unknown,
    /// The confirmation with this id is pending.
    Requested(u64),
    /// The store has confirmed that the copy is durable.
    Confirmed,
}

/// The node from which a replica fetches its backfill pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    /// The owner.
    #[default]
    Owner,
    /// The witness, which may be the previous replica. Used when the owner is silent or cannot read its store.
    Witness,
    /// No source is left: the witness has no copy either.
    Unavailable,
}

/// The current step of a backfill, or of reconciling a disk with the owner's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    #[default]
    Done,
}

impl ReplicaState {
    /// The state of a replica that the owner has not contacted yet, with the log that it held before, if any.
    pub(crate) fn new(slot_log: Option<SlotLog>, complete: bool, (step, fence): (BackfillStep, u64)) -> ReplicaState {
        ReplicaState { slot_log, complete, step, fence, ..ReplicaState::default() }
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
