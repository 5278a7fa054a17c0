//! The owner's choice of the next replica set: it replaces failed members first, then moves the slot towards the ring.
//!
//! Invariants: a planned move starts only from a replica that is in sync or is leaving, and goes one step at a time: a new replica
//! first, then the handover to it; at most [`MOVES_MAX`] planned backfills of a shard run at a time.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use super::{
    term_state::{Lead, Seat},
    terms::Terms,
};
use crate::{
    NodeId,
    slot::{Slots, pubsub::Slot},
    wire::triple::{Life, Triple},
};

/// A replica that is silent for this long is replaced.
pub(crate) const REPLICA_SILENT: Duration = Duration::from_millis(750);
/// The same for a witness.
const WITNESS_SILENT: Duration = Duration::from_millis(1_500);
/// A planned move starts only while fewer owned slots than this have a replica that is not in sync.
const MOVES_MAX: usize = 16;

/// Limits the planned moves of one shard.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// Owned slots whose replica is not in sync, or is being replaced.
    running: BTreeSet<u16>,
    /// Slots whose move waits for one of those.
    waiting: BTreeSet<u16>,
}

impl Moves {
    /// Counts again, once per tick; the tick then adds the slots that still wait.
    pub(crate) fn recount(&mut self, terms: &Terms) {
        let is_running = |seat: &Seat| {
            let replica = seat.term.triple.replica;
            let replaces = seat.voted.is_some_and(|(next, _)| next.triple.replica != replica);
            seat.lead().is_some_and(|lead| replaces || (replica.is_some() && !lead.copied))
        };
        self.running = terms.iter().filter(|(_, seat)| is_running(seat)).map(|(number, _)| *number).collect();
        self.waiting.clear();
    }

    /// Returns whether the slot may start a backfill now; if not, it waits for its turn.
    fn admit(&mut self, slot: u16) -> bool {
        let admitted = self.running.len() < MOVES_MAX || self.running.contains(&slot);
        if admitted { &mut self.running } else { &mut self.waiting }.insert(slot);
        admitted
    }

    fn next_waiting(&mut self) -> Option<u16> {
        if self.running.len() < MOVES_MAX { self.waiting.pop_first() } else { None }
    }
}

/// A replica set that the owner wants.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// It repairs a failure or needs no backfill.
    Now(Triple),
    /// It starts a backfill that can wait.
    Planned(Triple),
}

impl Slots {
    /// A replica has caught up: its slot takes the next step and waiting slots start, without waiting for the next tick.
    pub(crate) fn continue_moves(&mut self, number: u16, now: Instant, now_ms: u64) {
        self.moves.running.remove(&number);
        let mut next = Some(number);
        while let Some(number) = next.filter(|_| !self.cx.liveness.is_stopping(now)) {
            let is_free = |seat: &Seat| seat.voted.is_none() && seat.lead().is_some_and(|lead| lead.merge.is_none());
            if self.terms.get(number).is_some_and(is_free) {
                self.change_seats(number, now, now_ms);
            }
            next = self.moves.next_waiting();
        }
    }

    /// Requests the wanted replica set; one with another owner only when all frames are committed.
    pub(crate) fn change_seats(&mut self, number: u16, now: Instant, now_ms: u64) {
        let wanted = self.wanted(number, now).and_then(|change| match change {
            Change::Now(triple) => Some(triple),
            Change::Planned(triple) => self.moves.admit(number).then_some(triple),
        });
        let hands_over = wanted.is_some_and(|triple| triple.owner != self.cx.me());
        let (Some(Slot::Owner(book)), Some(lead)) = (self.slots.get(number), self.terms.lead_mut(number)) else {
            return;
        };
        if hands_over && !(book.tail.is_empty() && lead.acked == Some(book.n)) {
            lead.busy_looks = lead.busy_looks.saturating_add(1);
            return;
        }
        let was_busy = std::mem::take(&mut lead.busy_looks) > 0;
        if let Some(triple) = wanted {
            let transition = self.terms.ask(number, triple, now, &mut self.cx);
            self.apply(number, transition, now, now_ms);
        }
        if was_busy {
            self.publish_held(number, now, now_ms);
        }
    }

    /// The replica set that the owner should request, if it differs from the present one.
    fn wanted(&self, number: u16, now: Instant) -> Option<Change> {
        let seat = self.terms.get(number)?;
        let (lead, triple @ Triple { owner, replica, witness }) = (seat.lead()?, seat.term.triple);
        if self.terms.rival(number).is_some() || (replica.is_none() && !self.cx.liveness.is_settled()) {
            // Another lineage may be the one that stays: this one does not grow meanwhile.
            return None;
        }
        let mut others = self.cx.liveness.candidates(number, now);
        others.retain(|life| !lead.is_apart(*life, now));
        let is_lost = |replica: &Life| lead.deserted || self.cx.liveness.is_silent(*replica, REPLICA_SILENT, now);
        let Some(replica) = replica.filter(|replica| !is_lost(replica) && self.can_store(*replica)) else {
            return self
                .with_new_replica(triple, replica.is_some_and(|replica| is_lost(&replica)), &others)
                .map(Change::Now);
        };
        if witness.is_none_or(|witness| self.cx.liveness.is_silent(witness, WITNESS_SILENT, now))
            && let Some(spare) = others.iter().copied().find(|life| *life != replica && Some(*life) != witness)
        {
            return Some(Change::Now(Triple { owner, replica: Some(replica), witness: Some(spare) }));
        }
        if self.cx.stores.has_failed() || !self.cx.disk.is_complete(number) {
            return handed_over(lead, triple).map(Change::Now);
        }
        if !lead.copied && self.cx.liveness.is_member(replica) {
            return None;
        }
        self.towards_ring(number, lead, (owner, replica, witness), &others, now)
    }

    /// The replica set after a replica that is missing, is `lost`, or has a failed store.
    fn with_new_replica(&self, triple: Triple, lost: bool, others: &[Life]) -> Option<Triple> {
        let Triple { owner, replica, witness } = triple;
        let in_order = || {
            let others = others.iter().copied().filter(|life| Some(*life) != replica);
            others.clone().filter(|life| Some(*life) == witness).chain(others)
        };
        // A lost replica blocks the slot, so then a node with a failed store is better than none.
        let Some(fresh) = in_order().find(|life| self.can_store(*life)).or_else(|| in_order().next().filter(|_| lost))
        else {
            let goes_on_alone = replica.is_some() && !lost && !self.cx.stores.has_failed();
            return goes_on_alone.then_some(Triple { owner, replica: None, witness: None });
        };
        let spare = in_order().find(|life| *life != fresh);
        let previous = replica.filter(|replica| !self.cx.liveness.is_gone(*replica));
        Some(Triple { owner, replica: Some(fresh), witness: spare.or(previous) })
    }

    /// The next step towards the owner, replica and witness that the ring names, without nodes whose store has failed. The
    /// replica is in sync, or is leaving.
    fn towards_ring(
        &self,
        number: u16,
        lead: &Lead,
        (owner, replica, witness): (Life, Life, Option<Life>),
        others: &[Life],
        now: Instant,
    ) -> Option<Change> {
        let ring = self.cx.liveness.table()?.triple(number);
        let life = |node: NodeId| others.iter().copied().find(|life| life.node == node);
        let holders = || ring.into_iter().flatten().filter(|node| !self.cx.stores.peer_has_failed(*node));
        let copied_to = |next: Life| Change::Planned(Triple { owner, replica: Some(next), witness: Some(replica) });
        match holders().next().filter(|node| *node != owner.node).and_then(life) {
            Some(first) if first == replica => {
                let stays = lead.stays_until.is_some_and(|until| now < until);
                return handed_over(lead, Triple { owner, replica: Some(replica), witness })
                    .filter(|_| !stays)
                    .map(Change::Now);
            }
            Some(first) => return Some(copied_to(first)),
            None => {}
        }
        match holders().find(|node| *node != owner.node).map(life) {
            Some(Some(second)) if second != replica => Some(copied_to(second)),
            // The only other node with a working store is leaving.
            None if self.cx.liveness.leaving(replica.node) == Some(replica) => {
                Some(Change::Now(Triple { owner, replica: None, witness: None }))
            }
            Some(_) | None => {
                let third = ring.into_iter().flatten().filter(|node| *node != owner.node && *node != replica.node);
                let third = third.filter_map(life).next().filter(|third| Some(*third) != witness)?;
                Some(Change::Now(Triple { owner, replica: Some(replica), witness: Some(third) }))
            }
        }
    }

    fn can_store(&self, life: Life) -> bool {
        !self.cx.stores.peer_has_failed(life.node)
    }
}

/// The replica set in which owner and replica have changed places, if the replica is ready to be the owner.
fn handed_over(lead: &Lead, Triple { owner, replica, witness }: Triple) -> Option<Triple> {
    let is_ready = lead.copied && !lead.recalls && lead.unasked.is_none() && lead.acked.is_some();
    let successor = replica.filter(|_| is_ready)?;
    Some(Triple { owner: successor, replica: Some(owner), witness: witness.filter(|witness| *witness != successor) })
}
