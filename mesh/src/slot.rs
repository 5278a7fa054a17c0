//! The replication protocol of one shard, as a state machine without I/O: message order, subscriptions, joins and
//! history.
//!
//! A slot is a hash bucket of rooms with one log, like a Kafka partition. Its owner (the leader, in Raft's terms)
//! assigns each frame an offset, replicates the frame to the slot's replica, and commits it when the replica acks. A
//! third node, the witness, only votes. Every other node with members in one of the slot's rooms subscribes to that
//! room at the owner. [`Slots`] plays all these roles for the slots with `slot % shards == shard`. The shard's driver
//! feeds it inputs and performs its outputs in order.
//!
//! An epoch is an unbroken chain of terms. Offsets are comparable only within one epoch. Released
//! public fields keep their names: `lineage` is the epoch, `n` the offset and `triple` the replica set.
//!
//! [`Slots`] coordinates components that own their state and never call back into it. A module imports only from
//! the rows below its own, and only entry points and operations add methods to [`Slots`]:
//!
//! | Layer | Module | Job |
//! |---|---|---|
//! | Entry points | `dispatch`, `tick` | Views, links, peer messages, store replies and timers |
//! | | `caches` | The bounds on all rooms' cached frames and records |
//! | | `status` | Counts for operators and for a drain |
//! | Operations | `election` | Failover, planned moves and changes of role |
//! | | `partition`, `sorting` | Starting an epoch without a quorum, merging two, and ordering the result |
//! | | `pubsub` | Publishing (start at `pubsub::publish`) |
//! | | `read` | Joins and history |
//! | | `presence` | Member lists |
//! | | `editing`, `deletion` | Removing or replacing one message, and deleting a room's history |
//! | | `scanning`, `restoring` | Reading a slot for a backup, and adding a backup to it |
//! | Copies | `cold_start` | Saving slots at shutdown, and reopening them after the whole cluster has stopped |
//! | | `replication` | Owner to replica: new frames, and the backfill of old ones |
//! | State | `terms` | This node's term, vote and role in each slot |
//! | | `open_slots` | The table of slots, each either owned or subscribed to |
//! | | `subscriber` | A slot that another node owns |
//! | | `merge`, `sort` | The progress of one merge, and of one sort |
//! | | `pending` | Requests that have no reply yet |
//! | Base | `context` | Time, failure detection, the output queue, backpressure and the store |
//! | | `api` | The values that the driver passes and receives |
//! | | `log` | The data of one slot |
//!
//! Invariants:
//! - Outputs are performed in the order in which they are polled. A shard that receives `Answer::Joined` is a member
//!   from exactly that point, so history and live frames meet without a gap or a duplicate.
//! - A frame is appended to the store before it is read back. Only the slot's owner commits a frame, and only once its
//!   replica holds it. Votes decide which nodes are owner and replica.
//! - A slot that cannot prove continuity starts a new epoch, and every connected member is notified (`Output::Gap`).

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{NodeId, wire::message::Refusal};

mod api;
mod caches;
mod cold_start;
mod context;
mod deletion;
mod dispatch;
mod editing;
mod election;
mod log;
mod merge;
mod open_slots;
mod partition;
mod pending;
mod presence;
mod pubsub;
mod read;
mod replication;
mod restoring;
mod scanning;
mod sort;
mod sorting;
mod status;
mod subscriber;
mod terms;
#[cfg(test)]
mod tests;
mod tick;

pub use api::{Answer, Change, Config, Member, Output, Publish, Roster, StoreFaults, WriteStage};
use cold_start::ColdStart;
pub use cold_start::StoredSlot;
use context::{Context, Due};
use election::Moves;
pub use log::{Found, History, Limits, Position, RequestId, Resume, Retention, RetentionLimits, Scanned, Want};
use open_slots::{OpenSlots, Slot};
use presence::Presence;
#[cfg(fuzzing)]
pub(crate) use presence::assert_one_form;
pub use pubsub::OccupancyChange;
use pubsub::{Occupancy, StoredIds, first_oseq, send_lease_updates};
use read::Reads;
#[cfg(fuzzing)]
pub(crate) use replication::assert_one_page;
use replication::{Backfill, Owner};
pub use restoring::Inventory;
pub use scanning::Scan;
use scanning::Scanning;
use sorting::Sorting;
pub use status::{COPIES, Census, Handover, HandoverWatch};
use subscriber::Subscriber;
use terms::Terms;

/// The state of all slots on one shard of one node, in every role: owner, replica, witness and subscriber.
#[derive(Debug)]
pub struct Slots {
    /// Configuration, time, failure detection, output and the store.
    cx: Context,
    /// The open slots: a log for each slot that this node owns, and its subscriptions for each slot owned elsewhere.
    slots: OpenSlots,
    /// This node's term, vote and role in each slot.
    terms: Terms,
    /// Planned changes of replica sets.
    moves: Moves,
    /// Transfers of history to replicas.
    backfill: Backfill,
    /// The slots whose history is being put in order after a merge.
    sorting: Sorting,
    /// The pages that are being read for backups, restores and edits.
    scanning: Scanning,
    /// The slot state saved at the last shutdown, and the slots that have stored history but no owner yet.
    cold_start: ColdStart,
    /// Joins and history reads in flight.
    reads: Reads,
    /// The member list of each room with presence.
    presence: Presence,
    /// The rooms that were reported as occupied.
    occupancy: Occupancy,
    /// The scans for publish ids after the start of a standalone node.
    stored_ids: StoredIds,
    /// The sequence number of this shard's last publish.
    next_oseq: u64,
}

impl Slots {
    /// Creates the state with no slot open. Each slot opens when it is first used.
    pub fn new(mut config: Config) -> Slots {
        Slots {
            slots: OpenSlots::default(),
            terms: Terms::new(config.seed),
            moves: Moves::default(),
            backfill: Backfill::default(),
            sorting: Sorting::default(),
            scanning: Scanning::default(),
            cold_start: ColdStart::new(std::mem::take(&mut config.resume)),
            reads: Reads::default(),
            presence: Presence::new(config.node, config.limits.ghost),
            occupancy: Occupancy::default(),
            stored_ids: StoredIds::default(),
            next_oseq: first_oseq(config.generation),
            cx: Context::new(config),
        }
    }

    /// Attaches a durable store; call it before any other input. `stored` lists this shard's slots, and is `None` if
    /// the store cannot be read yet.
    ///
    /// The store must answer [`Output::Scan`] in order of offsets, with the offset as its cursor.
    pub fn restore(&mut self, stored: Option<&BTreeMap<u16, StoredSlot>>) {
        self.cold_start.restore(stored, &mut self.cx);
    }

    /// Sets the number of other nodes that this one was configured to find. While some are missing and no slot has an
    /// owner, a node that has just started waits for them before it starts an epoch.
    pub fn set_expected_peers(&mut self, peers: usize) {
        self.cold_start.set_expected_peers(peers);
    }

    /// Starts recording which rooms become occupied or empty, for `take_occupancy_changes`.
    pub fn track_occupancy(&mut self) {
        self.occupancy = Occupancy::enabled();
    }

    /// Sets whether the store accepts frames. While it does not, slots owned here refuse every new publish with the
    /// given refusal. Duplicates still get their original reply, and volatile messages pass. A full disk
    /// (`Refusal::StorageFull`) stops only the slots that have no in-sync replica.
    pub fn set_storage(&mut self, takes: Result<(), Refusal>) {
        self.cx.stores.set_admission(takes);
    }

    /// Sets whether this node is so far from the others that its slots should move to them, as those of a failed store
    /// do. It accepts publishes meanwhile.
    pub fn set_distant(&mut self, is_distant: bool) {
        self.cx.stores.set_distant(is_distant);
    }

    /// Reports the bytes that wait to become durable. The store must accept every append: backfill slows down as
    /// `queued` grows, and at `limit` replicas stop acknowledging, which stops their owners.
    pub fn set_store_queue(&mut self, queued: usize, limit: usize) {
        self.cx.stores.set_queue(queued, limit);
    }

    /// Whether the stores of this node and of its linked peers accept writes.
    pub fn store_faults(&self) -> StoreFaults {
        self.cx.stores.faults()
    }

    /// Whether `poll_output` may have an output to return.
    pub fn has_output(&self) -> bool {
        !self.cx.outputs.is_empty() || self.cx.outputs.has_due() || self.cx.stores.has_acks_to_release()
    }

    /// Returns the next action that the driver must perform.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.cx.outputs.is_empty() && (self.cx.outputs.has_due() || self.cx.stores.has_acks_to_release()) {
            self.flush_due();
        }
        self.cx.outputs.pop()
    }

    /// Sends the messages batched since the last flush: acks to owners, commit offsets to replicas, and subscriber
    /// lists to the nodes that send volatile messages directly.
    fn flush_due(&mut self) {
        let (mut acks, committed) = (self.cx.outputs.take_due(Due::Ack), self.cx.outputs.take_due(Due::Commit));
        if self.cx.stores.has_acks_to_release() {
            acks.append(&mut self.cx.stores.release_acks());
        }
        for number in acks {
            if let Some(state) = self.terms.get_mut(number) {
                state.send_ack(number, &mut self.cx);
            }
        }
        for number in committed {
            if let Some(mut owner) = self.owner(number) {
                owner.send_commit();
            }
        }
        for number in self.cx.outputs.take_due(Due::Leases) {
            let Some(slot_log) = self.slots.log_mut(number) else { continue };
            self.occupancy.compare(number, slot_log);
            send_lease_updates(slot_log, &mut self.cx);
        }
    }

    /// Encodes the state of each slot. A cluster node stores it at a graceful shutdown, and passes it back as
    /// [`StoredSlot::saved`] at its next start. Call it only after all outputs have been performed, and give the slots
    /// no further input.
    pub fn save(&self, now_ms: u64) -> BTreeMap<u16, Bytes> {
        self.cold_start.save(&self.terms, &self.slots, now_ms, &self.cx)
    }

    /// The state of each slot that a standalone node saves at a graceful shutdown. Slots that were never opened keep
    /// their earlier saved state. A cluster node uses [`Slots::save`].
    pub fn to_resume(&self) -> BTreeMap<u16, Resume> {
        self.cold_start.to_resume(&self.slots)
    }

    /// Opens a slot on first use. A standalone node owns the slot; a cluster node subscribes to it or becomes its first
    /// owner.
    fn open(&mut self, number: u16) {
        if self.slots.get(number).is_some() {
            return;
        }
        if self.cx.liveness.table().is_none() {
            let slot_log = self.cold_start.open_alone(number, &mut self.terms, &mut self.cx);
            self.slots.insert(number, Slot::Owner(Box::new(slot_log)));
        } else {
            let owner = self.owner_of(number);
            self.slots.insert(number, Slot::Subscriber(Subscriber::new(number, owner)));
            self.terms.active_mut().activate(number);
            self.open_or_subscribe(number);
        }
    }

    /// The slot's current or expected owner: the one in its term, else the node that advertises the best stored log of
    /// the slot, else the one that the ring assigns.
    fn owner_of(&self, slot: u16) -> Option<NodeId> {
        let Some(table) = self.cx.liveness.table() else { return Some(self.cx.config.node) };
        let term_states = self.terms.get(slot).map(|state| state.term.triple);
        let holders =
            term_states.into_iter().flat_map(|replica_set| [Some(replica_set.owner), replica_set.replica]).flatten();
        let holder = holders.into_iter().find(|incarnation| !self.cx.liveness.is_gone(*incarnation));
        let has_failed = |node: NodeId| {
            if node == self.cx.config.node { self.cx.stores.has_failed() } else { self.cx.stores.peer_has_failed(node) }
        };
        let by_ring = || {
            table.replica_set(slot).into_iter().flatten().find(|node| !has_failed(*node)).or_else(|| table.owner(slot))
        };
        holder.map(|incarnation| incarnation.node).or_else(|| self.cold_start.dormant().opener(slot)).or_else(by_ring)
    }

    /// The owner's view of a slot, if this node owns it in a term.
    fn owner(&mut self, number: u16) -> Option<Owner<'_>> {
        Owner::of(number, &mut self.terms, &mut self.slots, &mut self.cx)
    }
}
