//! Tombstones for deleted room history. No node delivers a message that is older than its room's tombstone.
//!
//! Invariants:
//! - A tombstone only moves forward in time.
//! - Deleted messages on disk are never read again, and are removed when they expire.
//! - Each deletion gives the room a new epoch: the slot's epoch XOR a mask derived from the tombstone.

use std::{collections::HashMap, path::Path, sync::Arc};

use arc_swap::ArcSwap;
use mesh::{
    room::RoomKey,
    slot::{Keep, Retention},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::state::{
    replicated_set::{self, Facts},
    settings::Live,
};

/// Limit on the total bytes of room names. One request or reply between nodes must hold all of them.
const NAME_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The tombstone of each room whose history was deleted.
#[derive(Debug, Default)]
pub(crate) struct Forgotten {
    /// Per room, the time before which messages are deleted, in Unix milliseconds.
    rooms: ArcSwap<HashMap<RoomKey, u64>>,
}

impl Forgotten {
    /// Loads the tombstones from a data directory.
    pub(crate) fn read(directory: &Path) -> Forgotten {
        let forgotten = Forgotten::default();
        forgotten.add(&replicated_set::read(directory, Forgotten::KIND));
        forgotten
    }

    /// The time before which the room's messages are deleted, in Unix milliseconds; 0 if none are.
    pub(crate) fn until(&self, room: &RoomKey) -> u64 {
        let rooms = self.rooms.load();
        if rooms.is_empty() { 0 } else { rooms.get(room).copied().unwrap_or(0) }
    }

    /// The XOR mask that turns the slot's epoch into the room's epoch; 0 if no history was deleted.
    pub(crate) fn mark(&self, room: &RoomKey) -> u64 {
        match self.until(room) {
            0 => 0,
            until => xxh3_64(&until.to_be_bytes()),
        }
    }

    /// Merges tombstones. Returns `false` if they do not all fit.
    fn add(&self, facts: &[Fact]) -> bool {
        let mut fits = true;
        self.rooms.rcu(|rooms| {
            let mut rooms = HashMap::clone(rooms);
            let mut bytes: usize = rooms.keys().map(|room| room.as_bytes().len()).sum();
            fits = true;
            for (namespace, room, until) in facts {
                let room = RoomKey::new(namespace, room);
                if !rooms.contains_key(&room) {
                    bytes += room.as_bytes().len();
                    if bytes > NAME_BYTES_MAX {
                        fits = false;
                        break;
                    }
                }
                let known = rooms.entry(room).or_default();
                *known = (*known).max(*until);
            }
            rooms
        });
        fits
    }

    fn all_rooms(&self) -> Vec<Fact> {
        let rooms = self.rooms.load();
        let fact = |(room, until): (&RoomKey, &u64)| (room.namespace().to_owned(), room.room().to_owned(), *until);
        rooms.iter().map(fact).collect()
    }
}

/// A tombstone: namespace, room, and the time before which messages are deleted.
type Fact = (String, String, u64);

impl Facts for Forgotten {
    type Fact = Fact;

    const KIND: &'static str = "forgotten";

    fn learn(&self, facts: Vec<Fact>) -> bool {
        facts.is_empty() || self.add(&facts)
    }

    fn all(&self) -> Vec<Fact> {
        self.all_rooms()
    }
}

/// The retention policy of rooms, with deleted history excluded.
#[derive(Debug)]
pub(crate) struct Past {
    pub(crate) live: Live,
    pub(crate) forgotten: Arc<Forgotten>,
}

impl Retention for Past {
    fn keep(&self, room: &RoomKey) -> Keep {
        Keep { since_ms: self.forgotten.until(room), ..self.live.load().policy.keep(room) }
    }

    fn show(&self, room: &RoomKey) -> Keep {
        Keep { since_ms: self.forgotten.until(room), ..self.live.load().policy.show(room) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fact(room: &str, until: u64) -> Fact {
        ("/".to_owned(), room.to_owned(), until)
    }

    #[test]
    fn a_past_is_only_deleted_further_and_each_time_the_epoch_is_another() {
        let forgotten = Forgotten::default();
        let (a, b) = (RoomKey::new("/", "a"), RoomKey::new("/", "b"));
        assert_eq!((forgotten.until(&a), forgotten.mark(&a)), (0, 0));
        forgotten.add(&[fact("a", 7), fact("a", 3)]);
        assert_eq!(forgotten.until(&a), 7);
        let mark = forgotten.mark(&a);
        forgotten.add(&[fact("a", 9)]);
        assert_eq!((forgotten.until(&a), forgotten.until(&b)), (9, 0));
        assert!(mark != 0 && forgotten.mark(&a) != mark && forgotten.mark(&b) == 0);
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let forgotten = Forgotten::default();
        let room = |n: usize| fact(&format!("{n:01000}"), 1);
        let many: Vec<Fact> = (0..NAME_BYTES_MAX / 1_000).map(room).collect();
        assert!(!forgotten.add(&many), "each key also has a separator");
        assert!(forgotten.add(&[room(3)]), "the room already has a tombstone");
    }
}
