//! Graceful shutdown and cold start: saves each slot's state, restores it, and opens dormant slots (`dormant`).
//!
//! Invariants: a dormant slot is opened without waiting for a client, so that its history is counted and replicated; no new
//! lineage starts while a node that may hold a better log can still be starting.

use std::{collections::BTreeMap, time::Instant};

use bytes::Bytes;

use super::{
    Resume, Slots,
    election::{Lead, Role, Seat},
    log::Book,
    pubsub::Slot,
};
use crate::{
    NodeId,
    wire::{
        notice::{Holding, Notice, Stopped},
        triple::{Life, Term, TermId, Triple},
    },
};

mod dormant;
mod saved;

pub(crate) use dormant::Dormant;
use dormant::Proof;
pub(crate) use saved::Saved;

/// Ticks between two advertisements of an unchanged holding.
const ADVERTISE_TICKS: u32 = 20;
/// Ticks for which an unused slot waits for its last owner and replica before it is replicated in a new lineage.
const ABSENT_TICKS: u32 = 300;
/// Dormant slots are opened only while fewer scans of the store than this are running: a new lineage begins with one.
const SCANS_MAX: usize = 64;

/// What the store has of one slot at the start.
#[derive(Clone, Debug, Default)]
pub struct StoredSlot {
    /// The highest offset of its retained frames; 0 = there are none.
    pub last: u64,
    /// The value of its last [`Effect::Mark`](super::Effect::Mark).
    pub marker: Option<Bytes>,
    /// What [`Slots::save`] returned for it, if the previous process closed the store cleanly. The store must hand this out once.
    pub saved: Option<Bytes>,
}

impl Slots {
    /// Attaches a durable store; call it before any other input. `stored` lists this shard's slots, and is `None` if the store
    /// cannot be read yet.
    ///
    /// The driver must then use [`Slots::poll_effect`], and its store must answer [`Output::Scan`](super::Output::Scan) in
    /// order of offsets, with the offset as its cursor.
    pub fn restore(&mut self, stored: Option<&BTreeMap<u16, StoredSlot>>) {
        self.cx.stores.attach();
        let Some(stored) = stored else { return };
        self.cx.disk.list(stored.iter().map(|(number, slot)| (*number, slot.last, slot.marker.as_ref())));
        for (number, slot) in stored {
            if let Some(saved) = slot.saved.as_ref().and_then(|bytes| self.decode_saved(*number, bytes)) {
                self.saved.insert(*number, saved);
            }
            self.note_own_holding(*number);
        }
    }

    /// Sets the number of other nodes that this one was configured to find. While some are missing and no slot has an owner, a node
    /// that has just started waits for them before it starts a lineage.
    pub fn set_expected_peers(&mut self, peers: usize) {
        self.expected_peers = peers;
    }

    fn decode_saved(&self, number: u16, bytes: &Bytes) -> Option<Saved> {
        let Some(saved) = Saved::decode(bytes) else {
            // A node without a mesh saved this. Version 0.1 also did so in a cluster, where it proves nothing, but wrote no marker.
            let resume = Resume::decode(bytes.clone())
                .filter(|resume| self.cx.disk.complete_log(number) == Some(resume.lineage))?;
            let book = Book::resume(resume, self.cx.config.started_ms);
            let term = Term::first(book.term, Triple { owner: self.cx.me(), replica: None, witness: None });
            let stopped = Stopped {
                generation: self.cx.config.generation,
                term,
                highest: term.id.number,
                deserted: false,
                resumable: true,
            };
            return Some(Saved::new(stopped, &book, 0, self.cx.config.started_ms));
        };
        // A book describes the frames on disk, and is useless without them.
        let intact = self.cx.disk.complete_log(number) == Some(saved.stopped.term.id.lineage);
        let is_own =
            saved.stopped.term.triple.has(Life { node: self.cx.config.node, generation: saved.stopped.generation });
        let resumable = saved.stopped.resumable && intact && is_own;
        let mut saved = if intact { saved } else { Saved::without_book(saved.stopped) };
        saved.stopped.resumable = resumable;
        Some(saved)
    }

    /// The state of each slot that a cluster node stores at a graceful shutdown, for [`StoredSlot::saved`]. All effects must have
    /// been performed, and the slots must get no further input.
    pub fn save(&self, now_ms: u64) -> BTreeMap<u16, Bytes> {
        let current = self.terms.iter().map(|(number, seat)| (*number, self.save_seat(*number, seat, now_ms).encode()));
        // State of an earlier process remains valid until this one enters a later term.
        current.chain(self.saved.iter().map(|(number, saved)| (*number, saved.encode()))).collect()
    }

    fn save_seat(&self, number: u16, seat: &Seat, now_ms: u64) -> Saved {
        let stopped = Stopped {
            generation: self.cx.config.generation,
            term: seat.term,
            highest: seat.voted.map_or(seat.term, |(next, _)| next).id.number,
            deserted: seat.let_take_over(self.cx.me()),
            resumable: false,
        };
        match (seat.lead(), self.slots.get(number), seat.kept()) {
            (Some(lead), Some(Slot::Owner(book)), _) if !lead.recalls => {
                let resumable = lead.merge.is_none() && lead.unasked.is_none();
                Saved::new(Stopped { resumable, ..stopped }, book, lead.base, now_ms)
            }
            (None, _, Some(book)) => {
                let resumable = matches!(&seat.role, Role::Copies(copy) if copy.whole) && !stopped.deserted;
                Saved::new(Stopped { resumable, ..stopped }, book, book.n, now_ms)
            }
            _ => Saved::without_book(stopped),
        }
    }

    /// This node enters a term, which outdates any saved state from before it.
    pub(crate) fn outdate_saved(&mut self, number: u16, entered: TermId) {
        let is_later =
            |saved: &Saved| entered.lineage != saved.stopped.term.id.lineage || entered.number > saved.stopped.highest;
        if self.saved.get(&number).is_some_and(is_later) {
            self.saved.remove(&number);
        }
    }

    fn own_holding(&self, number: u16) -> Option<Holding> {
        let last = if self.cx.disk.lists(number) { self.cx.disk.last(number) } else { 0 };
        let stopped = self.saved.get(&number).map(|saved| saved.stopped);
        (last > 0 || stopped.is_some()).then(|| Holding { last, complete: self.cx.disk.is_complete(number), stopped })
    }

    /// Marks an ownerless slot as dormant if this node has anything of it, and returns whether its holding is new.
    pub(crate) fn note_own_holding(&mut self, number: u16) -> bool {
        let holding = self.own_holding(number).filter(|_| self.cx.stores.is_attached());
        holding.is_some_and(|holding| self.dormant.note(number, self.cx.config.node, holding))
    }

    /// Advertises to a peer what this node holds of the dormant slots that `meant` selects.
    pub(crate) fn advertise(&mut self, node: NodeId, meant: impl Fn(u16) -> bool) {
        for slot in self.dormant.slots().filter(|slot| meant(*slot)).collect::<Vec<_>>() {
            self.send_holding(&[node], slot);
        }
    }

    pub(crate) fn send_holding(&mut self, nodes: &[NodeId], slot: u16) {
        let Some(holding) = self.own_holding(slot) else { return };
        for node in nodes {
            self.cx.send(*node, slot, Notice::Holding { slot, holding }.encode());
        }
    }

    /// Advertises the dormant slots, and opens those that are this node's to open.
    pub(crate) fn tend_dormant(&mut self, now: Instant, now_ms: u64) {
        self.dormant.tick();
        let peers = self.cx.current_peers();
        for number in self.dormant.slots().collect::<Vec<_>>() {
            if !self.terms.is_ownerless(number, &self.cx) {
                self.dormant.remove(number);
                continue;
            }
            let age = self.dormant.age(number);
            if age >= ABSENT_TICKS && !self.cx.disk.holds(number) && !peers.is_empty() {
                // No history depends on this state, and the node that it waits for has not returned.
                self.saved.remove(&number);
            }
            if self.note_own_holding(number) || age.wrapping_add(u32::from(number)).is_multiple_of(ADVERTISE_TICKS) {
                self.send_holding(&peers, number);
            }
            if self.dormant.opener(number) == Some(self.cx.config.node)
                && self.cx.scans.len() < SCANS_MAX
                && self.is_due(number)
            {
                self.open_ownerless(number, now, now_ms);
            }
        }
    }

    /// Whether to open a dormant slot that no client is waiting for.
    fn is_due(&self, number: u16) -> bool {
        let waited = self.holders_are_present(number) != Some(false) || self.dormant.age(number) >= ABSENT_TICKS;
        // A member that has not sent its terms yet may own the slot.
        let knows_all_terms = self.cx.liveness.knows_all_terms();
        self.dormant.proof(number).is_some() || (knows_all_terms && (waited || self.cx.liveness.is_draining()))
    }

    /// Whether the nodes of the last known owner and replica have sent their holdings; `None` if no term is known.
    fn holders_are_present(&self, number: u16) -> Option<bool> {
        let terms = self.dormant.last_term(number).into_iter().chain(self.terms.term(number));
        let Triple { owner, replica, .. } = terms.max_by_key(|term| term.id.number)?.triple;
        let mut holders = std::iter::once(owner).chain(replica);
        Some(holders.all(|life| life.node == self.cx.config.node || self.cx.liveness.has_told(life.node)))
    }

    /// Becomes the owner of an ownerless slot, unless other nodes may still bring better evidence.
    pub(crate) fn open_ownerless(&mut self, number: u16, now: Instant, now_ms: u64) {
        if !self.cx.liveness.is_settled() || self.cx.liveness.is_stopping(now) {
            return;
        }
        if let Some(proof) = self.dormant.proof(number).filter(|proof| proof.node == self.cx.config.node)
            && let Some(book) = self.take_saved_book(number, now, now_ms)
        {
            return self.resume(number, proof, book, now, now_ms);
        }
        // During a cold start even a slot that no node has advertised may have history on one that is still starting. Nodes with
        // empty disks start first, and know only from their seeds that others are missing.
        let misses_peers = self.terms.is_empty() && self.cx.liveness.linked().len() < self.expected_peers;
        let is_cold = self.cx.liveness.is_starting() && (misses_peers || !self.dormant.is_empty());
        if !is_cold || (self.dormant.contains(number) && self.holders_are_present(number) == Some(true)) {
            self.begin_lineage(number, now, now_ms);
        }
    }

    /// Removes the saved state of a slot and returns its book.
    pub(crate) fn take_saved_book(&mut self, number: u16, now: Instant, now_ms: u64) -> Option<Book> {
        let saved = self.saved.remove(&number)?;
        let intact = self.cx.disk.complete_log(number) == Some(saved.stopped.term.id.lineage);
        saved.book(&self.cx.config.limits, now, now_ms).filter(|_| intact)
    }

    /// Continues a lineage in a new term.
    fn resume(&mut self, number: u16, proof: Proof, mut book: Book, now: Instant, now_ms: u64) {
        let known = self.terms.get(number).map_or(0, |seat| seat.term.id.number);
        let id = TermId { number: proof.highest.max(known) + 1, ..proof.term.id };
        let term = Term { id, parent: proof.term.id, triple: self.seats_for(number, now) };
        self.dormant.remove(number);
        self.backfill.cancel_offer(number);
        book.begin(id);
        self.terms.assume(number, term, Role::Leads(Lead { base: book.n, ..Lead::default() }));
        self.take_over(number, book, None, now, now_ms);
        self.begin(number, now_ms);
    }
}

impl Resume {
    /// Reads the saved state of a slot for a node without a mesh: that of such a node, or that of the only member of a cluster.
    pub fn from_saved(bytes: &Bytes) -> Option<Resume> {
        let Some(saved) = Saved::decode(bytes) else { return Resume::decode(bytes.clone()) };
        let was_alone = saved.stopped.resumable && saved.stopped.term.triple.replica.is_none();
        saved.to_resume().filter(|_| was_alone)
    }
}
