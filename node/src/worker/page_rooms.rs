//! The rooms that each page has had, by its marked pid, so that a page that reconnects gets the replay of only the others.
//!
//! A page is a client's socket object, which has a new socket and a new pid after each reconnect.
//!
//! Invariant: a page that is not listed counts as having had every room, so a lost entry repeats no event.

use std::collections::{HashMap, VecDeque};

use mesh::room::RoomKey;
use serde::{Deserialize, Serialize};

use crate::{
    formats::{marked_pid::PidHash, positions::room_hash},
    logging::log_limit::warn_limited,
};

/// A set of this size stops growing, and counts as having every room.
const ROOMS_MAX: usize = 1_024;
/// The size at which the newer half of the table replaces the older one.
const GENERATION_BYTES: usize = 2 << 20;
/// The approximate memory of an entry without its rooms.
const ENTRY_BYTES: usize = 64;
/// The size of the entries in one request to the peers.
const BATCH_BYTES: usize = 16 << 10;
const UNSHARED_MAX: usize = 2 * GENERATION_BYTES / ENTRY_BYTES;

/// The sorted hashes of rooms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoomSet(Vec<u32>);

impl RoomSet {
    /// Returns whether the set has changed.
    pub(crate) fn insert(&mut self, room: &RoomKey) -> bool {
        self.insert_hash(hash(room))
    }

    pub(crate) fn merge(&mut self, other: &RoomSet) {
        for hash in &other.0 {
            self.insert_hash(*hash);
        }
    }

    fn contains(&self, room: &RoomKey) -> bool {
        self.0.len() >= ROOMS_MAX || self.0.binary_search(&hash(room)).is_ok()
    }

    fn insert_hash(&mut self, hash: u32) -> bool {
        let Some(at) = self.0.binary_search(&hash).err().filter(|_| self.0.len() < ROOMS_MAX) else { return false };
        self.0.insert(at, hash);
        true
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + size_of_val(self.0.as_slice())
    }
}

fn hash(room: &RoomKey) -> u32 {
    u32::try_from(room_hash(room, 0) >> 32).unwrap_or_default()
}

/// The pages of this node, and those that have recently left another node.
#[derive(Debug, Default)]
pub(crate) struct PageRooms {
    newer: HashMap<PidHash, RoomSet>,
    older: HashMap<PidHash, RoomSet>,
    newer_bytes: usize,
    /// The pages whose sockets have ended, and that the peers lack.
    unshared: VecDeque<PidHash>,
    is_sharing: bool,
}

impl PageRooms {
    pub(crate) fn get(&self, pid: PidHash) -> Option<&RoomSet> {
        self.newer.get(&pid).or_else(|| self.older.get(&pid))
    }

    /// Whether the page with this pid may have a room's old events. Every page has had its namespace, the empty name.
    pub(crate) fn has_had(&self, pid: PidHash, room: &RoomKey) -> bool {
        room.room().is_empty() || self.get(pid).is_none_or(|rooms| rooms.contains(room))
    }

    pub(crate) fn insert(&mut self, pid: PidHash, rooms: RoomSet) {
        if self.newer_bytes >= GENERATION_BYTES {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        self.newer_bytes += rooms.bytes();
        self.newer_bytes -= self.newer.insert(pid, rooms).map_or(0, |replaced| replaced.bytes());
    }

    /// Queues a page for the peers. Returns true if the caller must now send each `next_batch`, until there is none.
    pub(crate) fn queue(&mut self, pid: PidHash) -> bool {
        if self.unshared.len() < UNSHARED_MAX {
            self.unshared.push_back(pid);
        } else {
            warn_limited!("the peers are too slow to learn a page's rooms; its next room may have no replay there");
        }
        !std::mem::replace(&mut self.is_sharing, true)
    }

    pub(crate) fn next_batch(&mut self) -> Option<Vec<(PidHash, RoomSet)>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(pid) = self.unshared.pop_front()
        {
            if let Some(rooms) = self.get(pid) {
                bytes += rooms.bytes();
                batch.push((pid, rooms.clone()));
            }
        }
        self.is_sharing = !batch.is_empty();
        self.is_sharing.then_some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_has_every_room() {
        let mut rooms = RoomSet::default();
        let room = |number: usize| RoomKey::new("/", &number.to_string());
        for number in 0..ROOMS_MAX {
            assert!(!rooms.contains(&room(number)) && rooms.insert(&room(number)) && rooms.contains(&room(number)));
        }
        assert!(rooms.contains(&room(ROOMS_MAX)) && !rooms.insert(&room(ROOMS_MAX)));
    }

    #[test]
    fn the_oldest_pages_are_forgotten_and_the_others_are_shared_once() {
        let mut pages = PageRooms::default();
        let pid = |number: usize| PidHash::of(&number.to_string());
        let generation = GENERATION_BYTES / ENTRY_BYTES;
        for number in 0..=2 * generation {
            pages.insert(pid(number), RoomSet::default());
        }
        let queued = [0, generation, 2 * generation].map(|number| pages.queue(pid(number)));
        assert_eq!(queued, [true, false, false]);
        let shared = Vec::from_iter(pages.next_batch().unwrap().into_iter().map(|(pid, _)| pid));
        assert_eq!(shared, [pid(generation), pid(2 * generation)]);
        assert!(pages.next_batch().is_none() && pages.queue(pid(0)));
    }
}
