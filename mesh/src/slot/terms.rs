//! The newest term of each slot that this node knows, with its vote and its role in it.
//!
//! [`Terms`] decides, and sends the messages of the election. A decision that changes this node's role affects the
//! other components too, so it is returned as a [`Transition`].

use std::{
    collections::{BTreeMap, VecDeque},
    time::Instant,
};

use super::{
    context::{Context, Due, Sweep, lane_of},
    log::{SlotLog, SlotMap},
};
use crate::{
    NodeId,
    wire::{
        message::{Control, Refusal},
        term::{ReplicaSet, Term, TermId, TermMessage},
    },
};

mod active;
mod owner;
mod progress;
mod replica;
mod rivals;
mod state;
mod votes;

use active::ActiveSlots;
pub(crate) use active::{ACK_TICKS, Activity, WAITING_TICKS};
pub(crate) use owner::OwnerState;
pub(crate) use replica::{BackfillStep, Durability, ReplicaState, Source};
pub(crate) use state::{Role, TermState};
pub(crate) use votes::Previous;

/// The election state of one shard's slots.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    /// Per slot: the newest known term, and this node's vote and role in it.
    states: SlotMap<TermState>,
    /// Per slot: the last term of each epoch that this node has left.
    left_epochs: BTreeMap<u16, VecDeque<TermId>>,
    /// Per slot: the term of a competing epoch, known until the two epochs merge.
    rivals: BTreeMap<u16, Term>,
    /// Slots that this node is handing over, each with the time at which it stopped committing.
    handover_started: BTreeMap<u16, Instant>,
    /// A slot may have changed its owner since the last tick.
    owners_changed: bool,
    /// A slot got a term or was not at rest since the last periodic check of the presence lists' owners.
    owners_unsettled: bool,
    /// Any mutable access to a slot's state activates the slot.
    active: ActiveSlots,
    /// The id of the last epoch that this process created; initially the random seed.
    epoch_counter: u64,
}

/// A step that `Slots` has to take in a slot as the result of a decision.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub(crate) enum Transition {
    /// There is nothing to do.
    Stay,
    /// Enter this term, which has already been elected.
    Enter(Term),
    /// Become the owner of a new epoch, without votes.
    NewEpoch,
    /// The owner is healthy, and may change its replica set.
    Reconfigure,
    /// The owner's merge can take its next step.
    ContinueMerge,
    /// The target of the owner's merge is gone: take publishes again.
    AbortMerge,
}

impl Terms {
    pub(crate) fn new(seed: u64) -> Terms {
        Terms { epoch_counter: seed, ..Terms::default() }
    }

    pub(crate) fn get(&self, number: u16) -> Option<&TermState> {
        self.states.get(number)
    }

    pub(crate) fn get_mut(&mut self, number: u16) -> Option<&mut TermState> {
        self.active.activate(number);
        self.states.get_mut(number)
    }

    pub(crate) fn contains(&self, number: u16) -> bool {
        self.get(number).is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&u16, &TermState)> {
        self.states.iter()
    }

    pub(crate) fn term(&self, number: u16) -> Option<Term> {
        self.get(number).map(|term_state| term_state.term)
    }

    /// The owner's state, if this node owns the slot.
    pub(crate) fn as_owner(&self, number: u16) -> Option<&OwnerState> {
        self.get(number)?.as_owner()
    }

    pub(crate) fn as_owner_mut(&mut self, number: u16) -> Option<&mut OwnerState> {
        self.get_mut(number)?.as_owner_mut()
    }

    /// The replica's state, if this node replicates the slot.
    pub(crate) fn as_replica_mut(&mut self, number: u16) -> Option<&mut ReplicaState> {
        self.get_mut(number)?.as_replica_mut()
    }

    /// Sets the slot's term and this node's role in it, and clears any vote.
    pub(crate) fn assume(&mut self, number: u16, term: Term, role: Role) {
        self.states.insert(number, TermState::new(term, role));
        self.active.activate(number);
        self.note_owners_unsettled();
    }

    /// Drops the term of a standalone node's slot.
    pub(crate) fn forget(&mut self, number: u16) {
        self.states.remove(number);
    }

    /// This node's copies of other owners' logs.
    pub(crate) fn copies_mut(&mut self) -> impl Iterator<Item = &mut SlotLog> {
        self.states.iter_mut().filter_map(|(_, state)| state.any_copy_mut())
    }

    /// In one share of the slots: evicts what has expired from this node's copies of other owners' logs.
    pub(crate) fn sweep(&mut self, sweep: Sweep, now: Instant, now_ms: u64, cx: &Context) {
        let states = self.states.iter_mut().filter(|(number, _)| sweep.includes(**number));
        for copy in states.filter_map(|(_, state)| state.any_copy_mut()) {
            copy.sweep_copy(&cx.config.limits, now, now_ms);
            copy.origins.age(|node| cx.is_reachable(node), now);
            copy.origins.forget(|node| cx.liveness.has_departed(node, now));
        }
    }

    /// The slots that the next tick checks.
    pub(crate) fn active_mut(&mut self) -> &mut ActiveSlots {
        &mut self.active
    }

    /// Whether the periodic tick has work here: a slot needs its failover checks, or a slot's owner may have changed,
    /// which affects the presence lists.
    pub(crate) fn needs_ticks(&self) -> bool {
        self.owners_changed || self.owners_unsettled || !self.active.are_all_at_rest()
    }

    pub(crate) fn note_owners_unsettled(&mut self) {
        self.owners_unsettled = true;
    }

    /// Whether a slot got a term or was not at rest since the last call.
    pub(crate) fn take_owners_unsettled(&mut self) -> bool {
        std::mem::take(&mut self.owners_unsettled)
    }

    pub(crate) fn note_owner_changed(&mut self) {
        self.owners_changed = true;
    }

    /// Whether any slot may have changed its owner since the last call.
    pub(crate) fn take_owners_changed(&mut self) -> bool {
        std::mem::take(&mut self.owners_changed)
    }

    /// The slot's epoch as far as this node knows; 0 if it knows none.
    pub(crate) fn epoch_of(&self, number: u16) -> u64 {
        self.get(number).map_or(0, |state| state.term.id.lineage)
    }

    /// Whether the slot's frames commit without a replica's ack.
    pub(crate) fn is_alone(&self, number: u16) -> bool {
        self.get(number).is_none_or(TermState::is_alone)
    }

    /// Whether no live node is known to own the slot or to be able to take it over.
    pub(crate) fn is_ownerless(&self, number: u16, cx: &Context) -> bool {
        self.get(number).is_none_or(|state| match state.role {
            Role::Observer(_) => {
                let ReplicaSet { owner, replica, .. } = state.term.triple;
                cx.liveness.is_gone(owner) && replica.is_none_or(|replica| cx.liveness.is_gone(replica))
            }
            Role::Owner(_) | Role::Replica(_) => false,
        })
    }

    /// Whether this node owns the slot and has a live, in-sync replica with a working store.
    pub(crate) fn has_replica_in_sync(&self, number: u16, cx: &Context) -> bool {
        let is_in_sync = |owner_state: &OwnerState| owner_state.progress().is_replica_in_sync();
        let state = self.get(number).filter(|state| state.as_owner().is_some_and(is_in_sync));
        let replica = state.and_then(|state| state.term.triple.replica);
        replica.is_some_and(|replica| !cx.liveness.is_gone(replica) && !cx.stores.peer_has_failed(replica.node))
    }

    /// Whether this node owns the slot, and both its own store and its replica have all of it.
    pub(crate) fn has_two_copies(&self, number: u16, cx: &Context) -> bool {
        self.has_replica_in_sync(number, cx) && cx.disk.is_complete(number) && !cx.stores.has_failed()
    }

    /// Whether the slot accepts new frames. With an in-sync replica it does so even if this node's disk is full.
    pub(crate) fn storage_of(&self, number: u16, cx: &Context) -> Result<(), Refusal> {
        if self.get(number).is_some_and(TermState::lacks_quorum) {
            return Err(Refusal::NoQuorum);
        }
        cx.stores.admits(|| self.has_replica_in_sync(number, cx))
    }

    /// Generates an epoch id that no other process generates: a random start, stepped by an odd constant (a full-period
    /// sequence).
    pub(crate) fn new_epoch_id(&mut self) -> u64 {
        self.epoch_counter = self.epoch_counter.wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.epoch_counter.max(1)
    }

    /// Sends a node the term of the slot, if one is known.
    pub(crate) fn send_term(&self, number: u16, to: NodeId, cx: &mut Context) {
        if let Some(term) = self.term(number) {
            cx.send_term_message_to_node(number, to, TermMessage::Exists(term));
        }
    }

    /// Notifies a peer that this node does not own the slot, and sends it the current term if one is known.
    pub(crate) fn send_not_owner(&self, to: NodeId, number: u16, cx: &mut Context) {
        self.send_term(number, to, cx);
        cx.send(to, number, Control::NotOwner { slot: number }.encode());
    }

    /// Sends the known term to `owner` if that term names another owner, which is gone. `owner` may be in another
    /// epoch. It replies with its own term before any room data, so this node can decide whether to switch epochs
    /// before its members receive a frame.
    pub(crate) fn check_owner_term(&self, number: u16, owner: NodeId, cx: &mut Context) {
        let known = self.term(number);
        if let Some(term) = known.filter(|term| term.triple.owner.node != owner) {
            cx.send_term_message_to_node(number, owner, TermMessage::Exists(term));
        }
    }

    /// Sends a peer the terms of the selected slots whose replica set includes this node.
    pub(crate) fn send_terms(&mut self, node: NodeId, meant: impl Fn(u16) -> bool, cx: &mut Context) {
        let me = cx.me();
        for (number, term_state) in
            self.iter().filter(|(number, term_state)| meant(**number) && term_state.term.triple.has(me))
        {
            cx.send_term_message_to_node(*number, node, TermMessage::Exists(term_state.term));
        }
        // The witness may have missed the notice that it can drop its copy, so send it again.
        let witnessed = self.states.iter_mut().filter(|(number, term_state)| {
            meant(**number) && term_state.term.triple.witness.is_some_and(|witness| witness.node == node)
        });
        for (number, copy) in witnessed.filter_map(|(number, state)| Some((*number, state.as_replica_mut()?))) {
            copy.witness_notified = false;
            cx.outputs.schedule(Due::Ack, number);
        }
    }

    /// Handles a frame dropped in a lane to `node`: at the next tick, this node resends as an owner and acknowledges
    /// again as a replica.
    pub(crate) fn handle_overflow(&mut self, node: NodeId, lane: u8) {
        for (number, term_state) in self.states.iter_mut().filter(|(number, _)| lane_of(**number) == lane) {
            self.active.activate(*number);
            let ReplicaSet { owner, replica, .. } = term_state.term.triple;
            match &mut term_state.role {
                Role::Owner(owner_state) if replica.is_some_and(|replica| replica.node == node) => {
                    owner_state.progress_mut().record_overflow();
                }
                Role::Replica(copy) if owner.node == node => copy.ack_lost = true,
                Role::Owner(_) | Role::Replica(_) | Role::Observer(_) => {}
            }
        }
    }
}
