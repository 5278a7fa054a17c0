//! The owner's choice of the next replica set: it replaces failed members first, then moves the slot towards the ring.
//!
//! Invariants: a planned move starts only from a replica that is in sync or is leaving, and goes one step at a time: a
//! new replica first, then the handover to it; at most [`MOVES_MAX`] planned backfills of a shard run at a time.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::{
    NodeId,
    slot::{
        context::Context,
        terms::{OwnerState, TermState, Terms},
    },
    wire::term::{Incarnation, ReplicaSet},
};

/// A replica that is silent for this long is replaced.
pub(crate) const REPLICA_SILENT: Duration = Duration::from_millis(750);
/// A witness that is silent for this long is replaced.
const WITNESS_SILENT: Duration = Duration::from_millis(1_500);
/// A planned move starts only while fewer owned slots than this have a replica that is not in sync.
const MOVES_MAX: usize = 16;

/// Limits the planned moves of one shard.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// Owned slots whose replica is not in sync, or is being replaced.
    running: BTreeSet<u16>,
    /// Slots whose planned move waits for a running one to finish.
    waiting: BTreeSet<u16>,
}

impl Moves {
    /// Recounts the replica set changes in progress among the slots that a tick checks, which are in ascending order.
    /// It also removes them from `waiting`, which the tick then refills.
    pub(crate) fn recount(&mut self, numbers: &[u16], terms: &Terms) {
        let is_running = |state: &TermState| {
            let replica = state.term.triple.replica;
            let replaces = state.voted.is_some_and(|(next, _)| next.triple.replica != replica);
            state.as_owner().is_some_and(|owner_state| {
                replaces || (replica.is_some() && !owner_state.progress().is_replica_in_sync())
            })
        };
        let is_skipped = |number: &u16| numbers.binary_search(number).is_err();
        self.running.retain(is_skipped);
        self.running.extend(numbers.iter().filter(|number| terms.get(**number).is_some_and(is_running)));
        self.waiting.retain(is_skipped);
    }

    /// Returns whether the slot may start a backfill now. If not, the slot is queued.
    fn admit(&mut self, slot: u16) -> bool {
        let admitted = self.running.len() < MOVES_MAX || self.running.contains(&slot);
        if admitted { &mut self.running } else { &mut self.waiting }.insert(slot);
        admitted
    }

    /// The next waiting slot, if another move may start.
    pub(super) fn next_waiting(&mut self) -> Option<u16> {
        if self.running.len() < MOVES_MAX { self.waiting.pop_first() } else { None }
    }

    /// Records that the slot's replica is in sync, so its change no longer counts towards [`MOVES_MAX`].
    pub(crate) fn finish(&mut self, slot: u16) {
        self.running.remove(&slot);
    }

    /// The replica set that the owner of the slot should propose now, if any.
    pub(super) fn next_replica_set(
        &mut self,
        number: u16,
        terms: &Terms,
        now: Instant,
        cx: &Context,
    ) -> Option<ReplicaSet> {
        match wanted_change(number, terms, now, cx)? {
            Change::Now(replica_set) => Some(replica_set),
            Change::Planned(replica_set) => self.admit(number).then_some(replica_set),
        }
    }
}

/// A replica set that the owner wants.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// The change repairs a failure or needs no backfill, so it starts at once.
    Now(ReplicaSet),
    /// The change starts a backfill that is not urgent, so it waits until fewer than [`MOVES_MAX`] are running.
    Planned(ReplicaSet),
}

/// The replica set in which owner and replica have changed places, if the replica is ready to be the owner.
fn handed_over(owner_state: &OwnerState, ReplicaSet { owner, replica, witness }: ReplicaSet) -> Option<ReplicaSet> {
    let successor = replica.filter(|_| owner_state.can_hand_over())?;
    Some(ReplicaSet {
        owner: successor,
        replica: Some(owner),
        witness: witness.filter(|witness| *witness != successor),
    })
}

/// The replica set that the owner should propose, if it differs from the current one.
fn wanted_change(number: u16, terms: &Terms, now: Instant, cx: &Context) -> Option<Change> {
    let state = terms.get(number)?;
    let (owner_state, replica_set @ ReplicaSet { owner, replica, witness }) = (state.as_owner()?, state.term.triple);
    if terms.rival(number).is_some() || (replica.is_none() && !cx.liveness.is_settled()) {
        // Recruit no members while a competing epoch exists or may exist, because that epoch may win the merge.
        return None;
    }
    let mut others = cx.liveness.candidates(number, now);
    others.retain(|incarnation| !owner_state.is_in_other_epoch(*incarnation, now));
    let is_lost = |replica: &Incarnation| {
        owner_state.progress().is_deserted() || cx.liveness.is_silent(*replica, REPLICA_SILENT, now)
    };
    let Some(replica) = replica.filter(|replica| !is_lost(replica) && can_store(*replica, cx)) else {
        return with_new_replica(replica_set, replica.is_some_and(|replica| is_lost(&replica)), &others, cx)
            .map(Change::Now);
    };
    if witness.is_none_or(|witness| cx.liveness.is_silent(witness, WITNESS_SILENT, now))
        && let Some(spare) =
            others.iter().copied().find(|incarnation| *incarnation != replica && Some(*incarnation) != witness)
    {
        return Some(Change::Now(ReplicaSet { owner, replica: Some(replica), witness: Some(spare) }));
    }
    if cx.stores.has_failed() || !cx.disk.is_complete(number) {
        return handed_over(owner_state, replica_set).map(Change::Now);
    }
    if !owner_state.progress().is_replica_in_sync() && cx.liveness.is_member(replica) {
        return None;
    }
    // A node that has not sent its terms yet may own a competing epoch, in which case it would not replicate this one.
    others.retain(|incarnation| cx.liveness.is_settled() || cx.liveness.has_sent_terms(incarnation.node));
    towards_ring(number, owner_state, (owner, replica, witness), &others, now, cx)
}

/// The replica set that replaces a replica that is missing, is `lost`, or has a failed store.
fn with_new_replica(replica_set: ReplicaSet, lost: bool, others: &[Incarnation], cx: &Context) -> Option<ReplicaSet> {
    let ReplicaSet { owner, replica, witness } = replica_set;
    let in_order = || {
        let others = others.iter().copied().filter(|incarnation| Some(*incarnation) != replica);
        others.clone().filter(|incarnation| Some(*incarnation) == witness).chain(others)
    };
    // A lost replica blocks the slot, so then a node with a failed store is better than none.
    let Some(fresh) =
        in_order().find(|incarnation| can_store(*incarnation, cx)).or_else(|| in_order().next().filter(|_| lost))
    else {
        let goes_on_alone = replica.is_some() && !lost && !cx.stores.has_failed();
        return goes_on_alone.then_some(ReplicaSet::alone(owner));
    };
    let spare = in_order().find(|incarnation| *incarnation != fresh);
    let previous = replica.filter(|replica| !cx.liveness.is_gone(*replica));
    Some(ReplicaSet { owner, replica: Some(fresh), witness: spare.or(previous) })
}

/// The next change towards the replica set that the ring assigns, skipping nodes whose store has failed. The current
/// replica must be in sync or leaving.
fn towards_ring(
    number: u16,
    owner_state: &OwnerState,
    (owner, replica, witness): (Incarnation, Incarnation, Option<Incarnation>),
    others: &[Incarnation],
    now: Instant,
    cx: &Context,
) -> Option<Change> {
    let table = cx.liveness.table()?;
    let ring = table.replica_set(number);
    // A move within a zone goes through the replica, so that the two copies are never in one zone.
    let goes_through_replica = |next: Incarnation| {
        table.share_zone(owner.node, next.node)
            && !table.share_zone(owner.node, replica.node)
            && others.contains(&replica)
    };
    let incarnation = |node: NodeId| others.iter().copied().find(|incarnation| incarnation.node == node);
    let holders = || ring.into_iter().flatten().filter(|node| !cx.stores.peer_has_failed(*node));
    let copied_to =
        |next: Incarnation| Change::Planned(ReplicaSet { owner, replica: Some(next), witness: Some(replica) });
    match holders().next().filter(|node| *node != owner.node).and_then(incarnation) {
        Some(first) if first == replica || goes_through_replica(first) => {
            return handed_over(owner_state, ReplicaSet { owner, replica: Some(replica), witness })
                .filter(|_| !owner_state.must_stay(now))
                .map(Change::Now);
        }
        Some(first) => return Some(copied_to(first)),
        None => {}
    }
    match holders().find(|node| *node != owner.node).map(incarnation) {
        Some(Some(second)) if second != replica => Some(copied_to(second)),
        // The only other node with a working store is leaving.
        None if cx.liveness.leaving(replica.node) == Some(replica) => Some(Change::Now(ReplicaSet::alone(owner))),
        Some(_) | None => {
            let third = ring.into_iter().flatten().filter(|node| *node != owner.node && *node != replica.node);
            let third = third.filter_map(incarnation).next().filter(|third| Some(*third) != witness)?;
            Some(Change::Now(ReplicaSet { owner, replica: Some(replica), witness: Some(third) }))
        }
    }
}

fn can_store(incarnation: Incarnation, cx: &Context) -> bool {
    !cx.stores.peer_has_failed(incarnation.node)
}
