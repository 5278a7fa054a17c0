//! Room occupancy: the slot's owner reports when a room gets its first member in the cluster and when it loses its
//! last.
//!
//! Invariants:
//! - Nothing is tracked unless `track_occupancy` was called.
//! - The slot's current owner reports each change once. A new owner does not know what its predecessor reported: it may
//!   report an occupied room again, and it misses a room that emptied while the slot was moving.
//! - A node's subscription outlives its last member by `Limits::linger`, and ends when its link goes down. A consumer
//!   should therefore wait briefly before it treats a room as empty.

use std::collections::{BTreeMap, HashSet};

use crate::{room::RoomKey, slot::log::SlotLog};

/// A change in a room's occupancy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OccupancyChange {
    /// The room has a member on some node.
    Occupied(RoomKey),
    /// The room has no members, as far as the owner knows.
    Vacated(RoomKey),
}

/// The rooms reported as occupied, by slot, and the changes that have not been collected yet.
#[derive(Debug, Default)]
pub(crate) struct Occupancy {
    /// Whether occupancy is tracked. It is off unless the driver collects the changes.
    enabled: bool,
    occupied: BTreeMap<u16, HashSet<RoomKey>>,
    changes: Vec<OccupancyChange>,
}

impl Occupancy {
    /// Creates the state with tracking enabled.
    pub(crate) fn enabled() -> Occupancy {
        Occupancy { enabled: true, ..Occupancy::default() }
    }

    /// Takes the changes since the last call.
    pub(crate) fn take_occupancy_changes(&mut self) -> Vec<OccupancyChange> {
        std::mem::take(&mut self.changes)
    }

    /// Compares the slot's occupied rooms with those already reported, and queues the differences.
    pub(crate) fn compare(&mut self, number: u16, slot_log: &SlotLog) {
        if !self.enabled {
            return;
        }
        let reported = self.occupied.entry(number).or_default();
        let is_occupied = |room: &RoomKey| slot_log.rooms.get(room).is_some_and(|room| room.is_occupied());
        for room in slot_log.rooms.keys().filter(|room| is_occupied(room)) {
            if reported.insert(room.clone()) {
                self.changes.push(OccupancyChange::Occupied(room.clone()));
            }
        }
        reported.retain(|room| {
            let stays = is_occupied(room);
            if !stays {
                self.changes.push(OccupancyChange::Vacated(room.clone()));
            }
            stays
        });
        if reported.is_empty() {
            self.occupied.remove(&number);
        }
    }
}
