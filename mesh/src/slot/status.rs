//! Read-only reports about the slots, and the counters that the driver collects.
//!
//! Operators use the counts by role to decide whether the cluster can afford to lose a node. A draining node uses them
//! to decide when it may stop.
//!
//! Invariant: every slot that is open or has frames on this node's disk is counted. Any other slot has nothing to lose.

use std::time::Duration;

use super::{
    OccupancyChange, Slots,
    log::SlotLog,
    terms::{Role, TermState},
};
use crate::wire::{
    request::{Part, TermReport},
    term::{Incarnation, ReplicaSet, Term},
};

mod drain;
mod replica_set;
mod stuck;

pub use drain::HandoverWatch;

/// The number of nodes that hold each frame before it is delivered, if the cluster has that many.
pub const COPIES: u8 = 2;

/// One shard's slots, counted by this node's role in them. Sum the shards for the node's total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Slots that this node owns.
    pub owned: u32,
    /// Slots whose history could be lost if one node fails: owned slots without two durable copies, replicated slots
    /// whose owner is gone, and slots with frames on this disk that no owner has. An owned slot also counts until
    /// the history that it has merged is sorted.
    pub single_copy: u32,
    /// Slots for which this node is an in-sync replica, ready to take over.
    pub replica_in_sync: u32,
    /// Slots for which this node is a replica that is still backfilling.
    pub replica_syncing: u32,
    /// Slots for which this node is the witness, which only votes.
    pub witness: u32,
}

/// What a draining node still has to hand over, for one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// Slots in which the cluster still relies on this node's copy.
    pub held: u32,
    /// The slots among `held` that have history of which no remaining node is known to have a complete copy.
    pub at_risk: u32,
    /// A counter that rises whenever history is copied, on this node or another.
    pub progress: u64,
}

impl std::ops::Add for Handover {
    type Output = Handover;

    fn add(self, other: Handover) -> Handover {
        let (held, at_risk) = (self.held + other.held, self.at_risk + other.at_risk);
        Handover { held, at_risk, progress: self.progress + other.progress }
    }
}

impl Slots {
    /// Counts this shard's slots by role. It visits every slot, so it is too slow to call in every event loop
    /// iteration.
    pub fn census(&self) -> Census {
        let mut census = Census { single_copy: self.count_unreplicated(), ..Census::default() };
        for (number, _) in self.slots.logs() {
            census.owned += 1;
            census.single_copy += u32::from(!self.terms.has_two_copies(number, &self.cx) || self.awaits_sort(number));
        }
        for (_, state) in self.terms.iter() {
            match &state.role {
                Role::Replica(copy) => {
                    census.replica_in_sync += u32::from(copy.is_in_sync());
                    census.replica_syncing += u32::from(!copy.is_in_sync());
                    census.single_copy += u32::from(self.cx.liveness.is_gone(state.term.triple.owner));
                }
                Role::Observer(_) => census.witness += u32::from(state.term.triple.witness == Some(self.cx.me())),
                Role::Owner(_) => {}
            }
        }
        census
    }

    /// Counts the owned slots that are not in three zones, or have yet to move. It is 0 on a node without a zone. Like
    /// [`Slots::census`], it visits every slot.
    pub fn zone_unsafe(&self) -> usize {
        let Some(table) = self.cx.liveness.table().filter(|table| table.zone(self.cx.config.node).is_some()) else {
            return 0;
        };
        let is_unsafe = |(number, state): &(&u16, &TermState)| {
            let ReplicaSet { owner, replica, witness } = state.term.triple;
            let nodes = [Some(owner), replica, witness].map(|member| Some(member?.node));
            let zones = nodes.map(|node| table.zone(node?));
            let is_spread = matches!(zones, [Some(a), Some(b), Some(c)] if a != b && b != c && a != c);
            let has_all_votes = state.term.triple.members().all(|member| self.cx.liveness.is_member(member));
            !(is_spread && has_all_votes && nodes == table.replica_set(**number))
        };
        self.terms.iter().filter(|(_, state)| state.as_owner().is_some()).filter(is_unsafe).count()
    }

    /// Counts the slots for which the cluster still relies on this shard. Like [`Slots::census`], it visits every slot.
    pub fn handover(&self) -> Handover {
        let unreplicated = self.count_unreplicated();
        let mut handover =
            Handover { held: unreplicated, at_risk: unreplicated, progress: self.cx.stats.progress.steps() };
        for (number, state) in self.terms.iter() {
            let ReplicaSet { owner, replica, .. } = state.term.triple;
            // A copy on another draining node may disappear together with this one.
            let is_leaving = |incarnation: Incarnation| self.cx.liveness.leaving(incarnation.node).is_some();
            let is_only_copy = match state.role {
                Role::Owner(_) => !self.terms.has_replica_in_sync(*number, &self.cx) || replica.is_some_and(is_leaving),
                // A former replica keeps its copy until the new one is in sync.
                Role::Replica(_) | Role::Observer(Some(_)) => {
                    self.cx.liveness.is_gone(owner) || is_leaving(owner) || self.backfill.is_rewriting(*number)
                }
                Role::Observer(None) => continue,
            };
            handover.held += 1;
            handover.at_risk += u32::from(is_only_copy && self.cx.disk.holds(*number));
        }
        handover
    }

    /// Counts the slots in which this node has no role, and whose frames on its disk are not known to be in an owner's
    /// log.
    fn count_unreplicated(&self) -> u32 {
        let is_unreplicated = |(number, state): &(&u16, &TermState)| {
            let in_log = || {
                self.cx.disk.prefix(**number, state.term.id.lineage).is_some()
                    && !self.terms.is_ownerless(**number, &self.cx)
            };
            matches!(state.role, Role::Observer(None)) && self.cx.disk.holds(**number) && !in_log()
        };
        let is_unopened = |number: &u16| !self.terms.contains(*number) && !self.slots.is_owned(*number);
        let dormant =
            self.cold_start.dormant().slots().filter(|number| self.cx.disk.lists(*number) && is_unopened(number));
        u32::try_from(self.terms.iter().filter(is_unreplicated).count() + dormant.count()).unwrap_or(u32::MAX)
    }

    /// The slot's term as this node knows it, and this node's role in it.
    pub fn term_report(&self, number: u16) -> TermReport {
        let led = self.slots.log(number).map(|slot_log| slot_log.term);
        let Some(state) = self.terms.get(number) else {
            // A standalone node has no term state, because it needs no votes.
            let term = led.map(|id| Term::first(id, ReplicaSet::alone(self.cx.me())));
            return TermReport { term, part: term.map_or(Part::None, |_| Part::Owner { copied: false }) };
        };
        let me = self.cx.me();
        let part = match &state.role {
            Role::Owner(_) => Part::Owner { copied: self.terms.has_two_copies(number, &self.cx) },
            Role::Replica(copy) => Part::Replica { whole: copy.is_in_sync() },
            Role::Observer(_) if state.term.triple.witness == Some(me) => Part::Witness,
            Role::Observer(_) => Part::None,
        };
        TermReport { term: Some(state.term), part }
    }

    /// The number of namespaces that have a socket on any node and whose slot this node owns. The count lags by up to
    /// sixteen seconds.
    pub fn namespaces(&self) -> usize {
        self.slots.logs().map(|(_, slot_log)| slot_log.namespaces).sum()
    }

    /// The number of rooms that this shard subscribes to on other nodes.
    pub fn followed_rooms(&self) -> usize {
        self.slots.subscribers().map(|(_, subscriber)| subscriber.rooms().len()).sum()
    }

    /// The number of slots that are waiting for lane capacity.
    pub fn waiting_for_lanes(&self) -> usize {
        self.cx.pace.waiting()
    }

    /// The publish time of the oldest message that is waiting for the replica's ack, in Unix milliseconds. It visits
    /// every owned slot.
    pub fn waits_since(&self) -> Option<u64> {
        let oldest = |(number, slot_log): (u16, &SlotLog)| {
            let acked = self.terms.as_owner(number).and_then(|owner_state| owner_state.progress().acked()).unwrap_or(0);
            // Skip resent and merged frames, which may carry their original publish time.
            let mut frames = slot_log.tail.iter().map(|entry| &entry.frame);
            frames.find(|frame| frame.n > acked && !frame.is_maybe_duplicate()).map(|frame| frame.time_ms)
        };
        self.slots.logs().filter_map(oldest).min()
    }

    /// The number of messages from other nodes that this owner accepted since the last call, without duplicates.
    pub fn take_released_for_peers(&mut self) -> u64 {
        std::mem::take(&mut self.cx.stats.accepted_from_peers)
    }

    /// The number of volatile messages that were dropped since the last call, because a link was down or the slot had
    /// no owner.
    pub fn take_unreached(&mut self) -> u64 {
        std::mem::take(&mut self.cx.stats.undeliverable)
    }

    /// How long each slot that this node handed over since the last call could not commit. The pause lasts from this
    /// node's last frame until the new owner contacts this node as its replica.
    pub fn take_freezes(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.cx.stats.handover_pauses)
    }

    /// Returns the occupancy changes since the last call.
    pub fn take_occupancy_changes(&mut self) -> Vec<OccupancyChange> {
        self.occupancy.take_occupancy_changes()
    }
}
