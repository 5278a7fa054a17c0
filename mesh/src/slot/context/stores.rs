//! The condition of this node's store and of its peers' stores: the source of backpressure and of store failover.
//!
//! The store accepts every append, so its queue is bounded here. As the queue fills, backfill slows down and stops,
//! then the driver refuses publishes, and at the limit replicas stop acknowledging frames.

use std::collections::{BTreeMap, BTreeSet};

use crate::{NodeId, wire::message::Refusal};

/// Backfill requests of one shard in flight while the store keeps up.
const REQUESTS_MAX: usize = 8;
/// Ticks for which the store must refuse writes before its slots move to other nodes.
const FAILED_AFTER_TICKS: u32 = 10;
/// Ticks for which one notice of a peer's failure counts.
const PEER_FAILED_TICKS: u32 = 30;
/// Ticks between two notices of this store's failure.
const REPEAT_TICKS: u32 = 5;

/// Store conditions as one shard knows them.
#[derive(Debug)]
pub(crate) struct Stores {
    /// The driver has a store with markers and scans by offset, so this node exchanges notices.
    attached: bool,
    /// Whether the store takes new publishes, or the refusal for them.
    admission: Result<(), Refusal>,
    /// Bytes that wait to become durable.
    queued: usize,
    queue_limit: usize,
    /// Consecutive ticks at which the store did not work.
    failing_ticks: u32,
    /// Slots whose acknowledgements wait for the queue to shrink.
    withheld: BTreeSet<u16>,
    /// Peers that send notices, each with the ticks for which its store still counts as failed.
    peers: BTreeMap<NodeId, u32>,
}

impl Default for Stores {
    fn default() -> Stores {
        Stores {
            attached: false,
            admission: Ok(()),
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

    pub(crate) fn set_queue(&mut self, queued: usize, limit: usize) {
        (self.queued, self.queue_limit) = (queued, limit);
    }

    /// Whether an owner may accept a publish. With an in-sync replica it goes on while its own store is unusable, as
    /// long as the queue has room: the slot moves to the replica meanwhile.
    pub(crate) fn admits(&self, is_replicated: impl FnOnce() -> bool) -> Result<(), Refusal> {
        if self.admission != Err(Refusal::StorageFull) || !is_replicated() {
            return self.admission;
        }
        if self.is_backlogged() { Err(Refusal::BUSY) } else { Ok(()) }
    }

    /// How many backfill requests may be in flight. Publishes are refused from half of the limit on, so backfill stays
    /// below that.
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

    pub(crate) fn peer_has_failed(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|ticks| *ticks > 0)
    }

    /// Whether the peer reads notices and serves backfill from an offset.
    pub(crate) fn is_current(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    pub(crate) fn note_peer(&mut self, node: NodeId, failed: bool) {
        self.peers.insert(node, if failed { PEER_FAILED_TICKS } else { 0 });
    }

    pub(crate) fn forget_peer(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// Advances by one tick, and returns whether the peers are due a notice of this store's state.
    pub(crate) fn tick(&mut self) -> bool {
        self.peers.values_mut().for_each(|ticks| *ticks = ticks.saturating_sub(1));
        let had_failed = self.has_failed();
        self.failing_ticks =
            if self.admission == Err(Refusal::StorageFull) { self.failing_ticks.saturating_add(1) } else { 0 };
        had_failed != self.has_failed() || (had_failed && self.failing_ticks.is_multiple_of(REPEAT_TICKS))
    }

    fn is_backlogged(&self) -> bool {
        self.queued >= self.queue_limit
    }
}
