//! The condition of this node's store and of its peers' stores: the source of backpressure and of store failover.
//!
//! The store accepts every append, so its queue is bounded here. As the queue fills, backfill slows down and stops,
//! then the driver refuses publishes, and at the limit replicas stop acknowledging frames.

use std::collections::{BTreeMap, BTreeSet};

use crate::{NodeId, slot::api::StoreFaults, wire::message::Refusal};

/// The most backfill requests that one shard has in flight while the store's write queue is short.
const REQUESTS_MAX: usize = 8;
/// Ticks for which the store must refuse writes before its slots move to other nodes.
const FAILED_AFTER_TICKS: u32 = 10;
/// The ticks for which a peer's store counts as failed after the peer last reported the failure.
const PEER_FAILED_TICKS: u32 = 30;
/// Ticks between two notices of this store's failure.
const REPEAT_TICKS: u32 = 5;

/// The state of this node's store and of its peers' stores, as one shard knows it.
#[derive(Debug)]
pub(crate) struct Stores {
    /// Whether the driver has a durable store, with markers and scans by offset. Only then does this node report its
    /// store's state to peers.
    attached: bool,
    /// Whether the store takes new publishes, or the refusal for them.
    admission: Result<(), Refusal>,
    /// The other nodes reach this store so slowly that it counts as failed.
    is_distant: bool,
    /// Bytes that wait to become durable.
    queued: usize,
    queue_limit: usize,
    /// Consecutive ticks at which the store did not work.
    failing_ticks: u32,
    /// Slots whose acknowledgements wait for the queue to shrink.
    withheld: BTreeSet<u16>,
    /// The peers that report their store's state, each with the remaining ticks for which that store counts as failed.
    peers: BTreeMap<NodeId, u32>,
}

impl Default for Stores {
    fn default() -> Stores {
        Stores {
            attached: false,
            admission: Ok(()),
            is_distant: false,
            queued: 0,
            queue_limit: usize::MAX,
            failing_ticks: 0,
            withheld: BTreeSet::new(),
            peers: BTreeMap::new(),
        }
    }
}

impl Stores {
    pub(crate) fn attach(&mut self) {
        self.attached = true;
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.attached
    }

    pub(crate) fn set_admission(&mut self, admission: Result<(), Refusal>) {
        self.admission = admission;
    }

    pub(crate) fn set_distant(&mut self, is_distant: bool) {
        self.is_distant = is_distant;
    }

    pub(crate) fn set_queue(&mut self, queued: usize, limit: usize) {
        (self.queued, self.queue_limit) = (queued, limit);
    }

    /// Whether an owner may accept a publish. An owner with an in-sync replica continues even if its own disk is full,
    /// as long as the write queue has room, because the slot is about to move to the replica.
    pub(crate) fn admits(&self, is_replicated: impl FnOnce() -> bool) -> Result<(), Refusal> {
        if self.admission != Err(Refusal::StorageFull) || !is_replicated() {
            return self.admission;
        }
        if self.is_backlogged() { Err(Refusal::BUSY) } else { Ok(()) }
    }

    /// How many backfill requests may be in flight. Backfill slows down and stops before the write queue is half full,
    /// which is where publishes are refused.
    pub(crate) fn backfill_window(&self) -> usize {
        if self.admission.is_err() || self.queued > self.queue_limit / 4 {
            0
        } else if self.queued > self.queue_limit / 8 {
            1
        } else {
            REQUESTS_MAX
        }
    }

    /// Holds back a replica's acknowledgement if the queue is full, and returns whether it did.
    pub(crate) fn withholds(&mut self, slot: u16) -> bool {
        let backlogged = self.is_backlogged();
        if backlogged {
            self.withheld.insert(slot);
        }
        backlogged
    }

    pub(crate) fn has_acks_to_release(&self) -> bool {
        !self.withheld.is_empty() && !self.is_backlogged()
    }

    pub(crate) fn release_acks(&mut self) -> BTreeSet<u16> {
        std::mem::take(&mut self.withheld)
    }

    /// Whether this node's store has been unusable for long enough that its slots should move.
    pub(crate) fn has_failed(&self) -> bool {
        self.attached && self.failing_ticks >= FAILED_AFTER_TICKS
    }

    /// Whether the store of this node or of a peer has failed.
    pub(crate) fn any_has_failed(&self) -> bool {
        self.has_failed() || self.peers.values().any(|ticks| *ticks > 0)
    }

    pub(crate) fn faults(&self) -> StoreFaults {
        let failed_peers = self.peers.values().filter(|ticks| **ticks > 0).count();
        match self.admission == Err(Refusal::StorageFull) {
            true if failed_peers == self.peers.len() => StoreFaults::All,
            false if failed_peers == 0 => StoreFaults::None,
            true | false => StoreFaults::Some,
        }
    }

    pub(crate) fn peer_has_failed(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|ticks| *ticks > 0)
    }

    pub(crate) fn note_peer(&mut self, node: NodeId, failed: bool) {
        self.peers.insert(node, if failed { PEER_FAILED_TICKS } else { 0 });
    }

    pub(crate) fn forget_peer(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// Advances by one tick, and returns whether this store's state must be reported to the peers now.
    pub(crate) fn tick(&mut self) -> bool {
        self.peers.values_mut().for_each(|ticks| *ticks = ticks.saturating_sub(1));
        let had_failed = self.has_failed();
        self.failing_ticks = if self.is_failing() { self.failing_ticks.saturating_add(1) } else { 0 };
        had_failed != self.has_failed() || (had_failed && self.failing_ticks.is_multiple_of(REPEAT_TICKS))
    }

    /// Whether this node's store or a peer's is failing, or was at the last tick. Periodic ticks must then continue,
    /// because the duration of a failure is counted in ticks.
    pub(crate) fn needs_ticks(&self) -> bool {
        self.is_failing() || self.failing_ticks > 0 || self.any_has_failed()
    }

    fn is_failing(&self) -> bool {
        self.is_distant || self.admission == Err(Refusal::StorageFull)
    }

    fn is_backlogged(&self) -> bool {
        self.queued >= self.queue_limit
    }
}
