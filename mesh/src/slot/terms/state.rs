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

use std::time::Instant;

use super::{
    owner::OwnerState,
    replica::{BackfillStep, ReplicaState},
};
use crate::{
    slot::log::{Resume, SlotLog},
    wire::term::{Incarnation, ReplicaSet, Term, TermId},
};

/// This node's term, vote and role in one slot.
#[derive(Debug)]
pub(crate) struct TermState {
    pub(crate) term: Term,
    /// The next term that this node voted for in the current one, and when it voted.
    pub(crate) voted: Option<(Term, Instant)>,
    pub(crate) role: Role,
}

/// This node's role in a term. A node has one for each slot and only observes most slots, so the states are boxed.
#[derive(Debug)]
pub(crate) enum Role {
    /// The owner. Its log is in `Slot::Owner`.
    Owner(Box<OwnerState>),
    /// The replica.
    Replica(Box<ReplicaState>),
    /// The witness, or a node outside the replica set. A witness that was the previous replica keeps its log until the
    /// new replica is in sync.
    Observer(Option<Box<SlotLog>>),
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
            Role::Observer(kept) => kept.as_deref(),
            Role::Owner(_) => None,
        }
    }

    /// This node's copy of another owner's log, even if it has holes.
    pub(crate) fn any_copy_mut(&mut self) -> Option<&mut SlotLog> {
        match &mut self.role {
            Role::Replica(copy) => copy.slot_log.as_mut(),
            Role::Observer(kept) => kept.as_deref_mut(),
            Role::Owner(_) => None,
        }
    }

    /// Drops the rooms that the owner has evicted, unless a backfill is still adding rooms.
    pub(crate) fn follow_evictions(&mut self, remaining: &Resume) {
        if self.contiguous_copy().is_some()
            && let Some(copy) = self.any_copy_mut()
        {
            copy.follow_evictions(remaining);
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
        self.is_handing_over() || self.as_owner().is_some_and(OwnerState::is_closed)
    }

    /// Whether the owner has stopped assigning offsets and committing, for a handover, a merge or a recovery scan.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_handing_over() || self.as_owner().is_some_and(OwnerState::is_suspended)
    }

    /// Whether this node is the owner, and is neither waiting for votes nor merging its epoch into another.
    pub(crate) fn may_propose(&self) -> bool {
        self.voted.is_none() && self.as_owner().is_some_and(|owner_state| !owner_state.is_merging())
    }

    /// Whether frames commit without a replica's ack.
    pub(crate) fn is_alone(&self) -> bool {
        self.term.triple.replica.is_none() && !self.lacks_quorum()
    }

    /// Whether this epoch must refuse publishes because it has no quorum of the previous replica set. Nodes never
    /// return to an epoch that they left, so such a quorum proves that the previous epoch has ended.
    pub(crate) fn lacks_quorum(&self) -> bool {
        let Some(old) = self.as_owner().and_then(OwnerState::missing_quorum) else { return false };
        let here = |old: &Incarnation| self.term.triple.members().any(|incarnation| incarnation.node == old.node);
        self.term.triple.replica.is_none() || old.members().filter(here).count() < old.quorum()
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
