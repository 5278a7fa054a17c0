//! Graceful shutdown and cold start: saves each slot's state, restores it, and opens dormant slots (those with history
//! but no owner).
//!
//! Invariants:
//! - A dormant slot is opened without waiting for a client, so that its history is counted and replicated.
//! - No new epoch starts while a node that may hold a better log can still be starting.

use std::{cmp::Reverse, collections::BTreeMap, time::Instant};

use bytes::Bytes;

use super::{
    context::Context,
    log::{Resume, SlotLog},
    open_slots::{OpenSlots, Slot},
    terms::Terms,
};
use crate::{
    NodeId,
    wire::{
        notice::{Holding, Notice},
        term::{Incarnation, ReplicaSet, Term, TermId},
    },
};

mod dormant;
mod saved;

use dormant::Dormant;
use saved::{Saved, decode_saved, save_term_state};

/// The ticks between two announcements of what this node stores of an ownerless slot, while that data is unchanged.
const ADVERTISE_TICKS: u32 = 20;
/// Ticks for which an unused slot waits for its last owner and replica before it is replicated in a new epoch.
const ABSENT_TICKS: u32 = 300;
/// Ownerless slots with stored history are opened only while fewer store scans than this are running, because each new
/// epoch begins with a scan.
const SCANS_MAX: usize = 64;

/// The stored state of one slot at startup.
#[derive(Clone, Debug, Default)]
pub struct StoredSlot {
    /// The highest offset among the slot's retained frames; 0 if there are none.
    pub last: u64,
    /// The bytes that were last saved for this slot with [`Output::Mark`](super::Output::Mark), which include its
    /// epoch. Unlike `saved`, they survive a crash.
    pub marker: Option<Bytes>,
    /// What [`Slots::save`](super::Slots::save) returned for the slot, if the previous process closed the store
    /// cleanly. The store must return these bytes at one startup only.
    pub saved: Option<Bytes>,
}

/// The state that earlier processes left behind, here and on other nodes, for slots that have no owner yet.
#[derive(Debug)]
pub(crate) struct ColdStart {
    dormant: Dormant,
    /// The state of each slot that the previous process saved at its graceful shutdown. An entry is dropped when this
    /// node enters a later term.
    saved: BTreeMap<u16, Saved>,
    /// The state that a node without a mesh saved, until the slot is opened.
    resume: BTreeMap<u16, Resume>,
    /// The number of other nodes in the seed list.
    expected_peers: usize,
}

/// How this node becomes the owner of an ownerless slot.
#[derive(Debug)]
pub(crate) enum Opening {
    /// This node continues the saved epoch in the given term, with the saved log.
    Resume(Term, Box<SlotLog>),
    /// This node starts a new epoch.
    NewEpoch,
}

impl ColdStart {
    pub(super) fn new(resume: BTreeMap<u16, Resume>) -> ColdStart {
        ColdStart { dormant: Dormant::default(), saved: BTreeMap::new(), resume, expected_peers: 0 }
    }

    pub(super) fn set_expected_peers(&mut self, peers: usize) {
        self.expected_peers = peers;
    }

    /// Loads the markers and the saved state that the store lists. A slot with frames or saved state is recorded as
    /// dormant: it has history but no owner yet.
    pub(super) fn restore(&mut self, stored: Option<&BTreeMap<u16, StoredSlot>>, cx: &mut Context) {
        cx.stores.attach();
        let Some(stored) = stored else { return };
        cx.disk.list(stored.iter().map(|(number, slot)| (*number, slot.last, slot.marker.as_ref())));
        for (number, slot) in stored {
            if let Some(saved) = slot.saved.as_ref().and_then(|bytes| decode_saved(*number, bytes, cx)) {
                self.saved.insert(*number, saved);
            }
            self.note_own_holding(*number, cx);
        }
    }

    /// Encodes the state of each slot for a graceful shutdown.
    pub(super) fn save(&self, terms: &Terms, slots: &OpenSlots, now_ms: u64, cx: &Context) -> BTreeMap<u16, Bytes> {
        let current = terms
            .iter()
            .map(|(number, state)| (*number, save_term_state(state, slots.log(*number), now_ms, cx.me()).encode()));
        // State of an earlier process remains valid until this one enters a later term.
        current.chain(self.saved.iter().map(|(number, saved)| (*number, saved.encode()))).collect()
    }

    /// The state of each slot for the graceful shutdown of a node without a mesh.
    pub(super) fn to_resume(&self, slots: &OpenSlots) -> BTreeMap<u16, Resume> {
        let mut resume = self.resume.clone();
        for (number, slot) in slots.iter() {
            match slot {
                Slot::Owner(owner) => resume.insert(*number, owner.to_resume()),
                Slot::Subscriber(_) => resume.remove(number),
            };
        }
        resume
    }

    /// Opens a slot on a standalone node.
    pub(super) fn open_alone(&mut self, number: u16, terms: &mut Terms, cx: &mut Context) -> SlotLog {
        let slot_log = match self.resume.remove(&number) {
            Some(resume) => {
                let mut slot_log = SlotLog::resume(resume, cx.config.started_ms);
                slot_log.skip_to_clock(cx.config.started_ms);
                slot_log
            }
            None => {
                let id = TermId { number: 1, lineage: terms.new_epoch_id() };
                cx.disk.empty_log(number, id)
            }
        };
        cx.disk.mark(number, slot_log.term.lineage, None, &mut cx.outputs);
        slot_log
    }

    /// Discards the slot's saved state if the term that this node enters supersedes it.
    pub(super) fn outdate_saved(&mut self, number: u16, term: &Term, me: Incarnation) {
        let entered = term.id;
        let is_later =
            |saved: &Saved| entered.lineage != saved.stopped.term.id.lineage || entered.number > saved.stopped.highest;
        // A term that names this process is later even with a lower number, as after other nodes were restored.
        if term.triple.has(me) || self.saved.get(&number).is_some_and(is_later) {
            self.saved.remove(&number);
        }
    }

    /// Discards the slot's saved state if a running owner is still in the saved term, and this node's previous process
    /// was not the replica in it.
    ///
    /// No cold start needs that state, and saving it again would do harm: the owner may make this process its replica
    /// just before both exit, and only state saved by this process can then prove that it did not take over.
    pub(super) fn discard_unneeded_saved(&mut self, number: u16, term: &Term, cx: &Context) {
        let is_unneeded = |Saved { stopped, .. }: &Saved| {
            let previous = Incarnation { node: cx.config.node, generation: stopped.generation };
            stopped.term == *term && term.triple.replica != Some(previous)
        };
        if self.saved.get(&number).is_some_and(is_unneeded) {
            self.saved.remove(&number);
        }
    }

    /// What each node has advertised about the dormant slots, which have history but no owner.
    pub(super) fn dormant(&self) -> &Dormant {
        &self.dormant
    }

    /// Records a peer's advertisement of what it stores of an ownerless slot.
    pub(super) fn handle_holding(&mut self, from: NodeId, slot: u16, holding: Holding, terms: &Terms, cx: &Context) {
        // Ignoring the advertisement is safe: the peer repeats it for as long as it sees no owner.
        if cx.liveness.is_linked(from) && terms.is_ownerless(slot, cx) {
            self.dormant.note(slot, from, holding);
        }
    }

    pub(super) fn handle_link_down(&mut self, node: NodeId) {
        self.dormant.forget_node(node);
    }

    /// Handles a slot that has lost its owner and its replica: advertises what this node stores of it, unless that was
    /// already advertised.
    pub(super) fn handle_orphaned(&mut self, number: u16, cx: &mut Context) {
        if self.note_own_holding(number, cx) {
            self.send_holding(&Vec::from_iter(cx.liveness.linked()), number, cx);
        }
    }

    fn own_holding(&self, number: u16, cx: &Context) -> Option<Holding> {
        let last = if cx.disk.lists(number) { cx.disk.last(number) } else { 0 };
        let stopped = self.saved.get(&number).map(|saved| saved.stopped);
        (last > 0 || stopped.is_some()).then(|| Holding { last, complete: cx.disk.is_complete(number), stopped })
    }

    /// Marks an ownerless slot as dormant if this node has frames or saved state for it. Returns whether that differs
    /// from what was recorded before.
    fn note_own_holding(&mut self, number: u16, cx: &Context) -> bool {
        let holding = self.own_holding(number, cx).filter(|_| cx.stores.is_attached());
        holding.is_some_and(|holding| self.dormant.note(number, cx.config.node, holding))
    }

    /// Advertises to a peer what this node stores of each ownerless slot that `selects` accepts.
    pub(super) fn advertise(&self, node: NodeId, selects: impl Fn(u16) -> bool, cx: &mut Context) {
        for slot in self.dormant.slots().filter(|slot| selects(*slot)) {
            self.send_holding(&[node], slot, cx);
        }
    }

    fn send_holding(&self, nodes: &[NodeId], slot: u16, cx: &mut Context) {
        let Some(holding) = self.own_holding(slot, cx) else { return };
        for node in nodes {
            cx.send(*node, slot, Notice::Holding { slot, holding }.encode());
        }
    }

    /// Begins a tick: expires old advertisements, and returns the dormant slots.
    pub(super) fn begin_tick(&mut self) -> Vec<u16> {
        self.dormant.tick();
        self.dormant.slots().collect()
    }

    /// Advertises a dormant slot to `peers` if that is due, and returns whether this node should open it now.
    pub(super) fn tick_slot(&mut self, number: u16, peers: &[NodeId], terms: &Terms, cx: &mut Context) -> bool {
        if !terms.is_ownerless(number, cx) {
            self.dormant.remove(number);
            return false;
        }
        let age = self.dormant.age(number);
        if age >= ABSENT_TICKS && !cx.disk.holds(number) && !peers.is_empty() {
            // Drop the saved state: this disk has no frames of the slot, and its last owner or replica has not returned
            // in time.
            self.saved.remove(&number);
        }
        if self.note_own_holding(number, cx) || age.wrapping_add(u32::from(number)).is_multiple_of(ADVERTISE_TICKS) {
            self.send_holding(peers, number, cx);
        }
        self.dormant.opener(number) == Some(cx.config.node)
            && cx.scans.len() < SCANS_MAX
            && self.is_due(number, terms, cx)
    }

    /// Whether to open a dormant slot (one with history but no owner) now, although no client is waiting for it.
    pub(super) fn is_due(&self, number: u16, terms: &Terms, cx: &Context) -> bool {
        let waited =
            self.holders_are_present(number, terms, cx) != Some(false) || self.dormant.age(number) >= ABSENT_TICKS;
        // A member that has not sent its terms yet may own the slot.
        let knows_all_terms = cx.liveness.knows_all_terms();
        self.dormant.proof(number).is_some() || (knows_all_terms && (waited || cx.liveness.is_draining()))
    }

    /// Whether the nodes of the last known owner and replica have sent their terms; `None` if no term is known.
    fn holders_are_present(&self, number: u16, terms: &Terms, cx: &Context) -> Option<bool> {
        let terms = self.dormant.last_term(number).into_iter().chain(terms.term(number));
        let ReplicaSet { owner, replica, .. } = terms.max_by_key(|term| term.id.number)?.triple;
        let mut holders = std::iter::once(owner).chain(replica);
        Some(
            holders
                .all(|incarnation| incarnation.node == cx.config.node || cx.liveness.has_sent_terms(incarnation.node)),
        )
    }

    /// Decides how to open an ownerless slot; `None` while other nodes may still report a better log or a saved term.
    pub(super) fn opening(
        &mut self,
        number: u16,
        terms: &Terms,
        now: Instant,
        now_ms: u64,
        cx: &Context,
    ) -> Option<Opening> {
        if !cx.liveness.is_settled() || cx.liveness.is_stopping(now) {
            return None;
        }
        if let Some(proof) = self.dormant.proof(number).filter(|proof| proof.node == cx.config.node)
            && let Some(mut slot_log) = self.take_saved_log(number, now, now_ms, cx)
        {
            slot_log.skip_to_clock(now_ms);
            let known = terms.get(number).map_or(0, |state| state.term.id.number);
            let id = TermId { number: proof.highest.max(known) + 1, ..proof.term.id };
            let term = Term { id, parent: proof.term.id, triple: self.initial_replica_set(number, now, cx) };
            self.dormant.remove(number);
            return Some(Opening::Resume(term, Box::new(slot_log)));
        }
        // During a cold start even a slot that no node has advertised may have history on one that is still starting.
        // Nodes with empty disks start first, and know only from their seeds that others are missing.
        let misses_peers = terms.is_empty() && cx.liveness.linked().len() < self.expected_peers;
        let is_cold = cx.liveness.is_starting() && (misses_peers || !self.dormant.is_empty());
        let may_start =
            !is_cold || (self.dormant.contains(number) && self.holders_are_present(number, terms, cx) == Some(true));
        may_start.then_some(Opening::NewEpoch)
    }

    /// Removes the slot from the dormant ones, because this node starts a new epoch in it. Returns the saved log, if it
    /// is usable.
    pub(super) fn claim(&mut self, number: u16, now: Instant, now_ms: u64, cx: &Context) -> Option<SlotLog> {
        self.dormant.remove(number);
        self.take_saved_log(number, now, now_ms, cx)
    }

    /// Removes the saved state of a slot and returns its log.
    fn take_saved_log(&mut self, number: u16, now: Instant, now_ms: u64, cx: &Context) -> Option<SlotLog> {
        let saved = self.saved.remove(&number)?;
        let intact = cx.disk.complete_log(number) == Some(saved.stopped.term.id.lineage);
        saved.slot_log(&cx.config.limits, now, now_ms).filter(|_| intact)
    }

    /// The replica set for a slot that this node opens. The replica is a node with a working store, preferably the one
    /// that already holds the most of the slot.
    pub(super) fn initial_replica_set(&self, number: u16, now: Instant, cx: &Context) -> ReplicaSet {
        let mut others = cx.liveness.candidates(number, now);
        others.sort_by_key(|incarnation| {
            (cx.stores.peer_has_failed(incarnation.node), Reverse(self.dormant.last_on(number, incarnation.node)))
        });
        ReplicaSet { owner: cx.me(), replica: others.first().copied(), witness: others.get(1).copied() }
    }
}
