//! The rooms of operations that can no longer be sent again, so that a gap closes only their members.
//!
//! Invariant: the record may name too many rooms, but never too few of those after its start.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::formats::maps::HashMap;

/// The most rooms in one record, which then takes about 1 MiB.
const ROOMS_MAX: usize = 50_000;

/// Hashes a room as a worker names it, or a whole namespace.
fn hash(namespace: &str, room: Option<&str>) -> u64 {
    let namespace = xxh3_64(namespace.as_bytes());
    room.map_or(namespace, |room| xxh3_64_with_seed(room.as_bytes(), namespace))
}

/// The rooms of one sender's operations after a position.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RoomRecord {
    after: u64,
    /// The position of each room's last operation, by the room's [`hash`].
    rooms: HashMap<u64, u64>,
}

impl RoomRecord {
    pub(crate) fn after(position: u64) -> RoomRecord {
        RoomRecord { after: position, rooms: HashMap::default() }
    }

    pub(crate) fn start(&self) -> u64 {
        self.after
    }

    pub(crate) fn insert(&mut self, position: u64, namespace: &str, rooms: &[ByteString]) {
        for room in rooms.iter().map(|room| Some(&**room)).chain(rooms.is_empty().then_some(None)) {
            let last = self.rooms.entry(hash(namespace, room)).or_default();
            *last = position.max(*last);
            if self.rooms.len() > ROOMS_MAX {
                let mut positions = Vec::from_iter(self.rooms.values().copied());
                self.forget_upto(*positions.select_nth_unstable(ROOMS_MAX / 2).1);
            }
        }
    }

    pub(crate) fn forget_upto(&mut self, position: u64) {
        self.after = self.after.max(position);
        self.rooms = self.rooms.drain().filter(|(_, last)| *last > position).collect();
    }

    /// The part after a position, or `None` if the record does not reach back to that.
    pub(crate) fn since(&self, position: u64) -> Option<Box<RoomRecord>> {
        let rooms = self.rooms.iter().filter(|(_, last)| **last > position).map(|(room, last)| (*room, *last));
        (self.after <= position).then(|| Box::new(RoomRecord { after: position, rooms: rooms.collect() }))
    }

    pub(crate) fn contains(&self, namespace: &str, room: Option<&str>) -> bool {
        self.rooms.contains_key(&hash(namespace, room))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_record_still_names_the_rooms_of_recent_operations() {
        let (mut record, last) = (RoomRecord::default(), ROOMS_MAX as u64 + 1);
        for position in 1..=last {
            record.insert(position, "/", &[position.to_string().into()]);
        }
        assert!(record.since(0).is_none());
        let recent = record.since(last - 1).unwrap();
        assert_eq!([last - 1, last].map(|room| recent.contains("/", Some(&room.to_string()))), [false, true]);
        assert!(!recent.contains("/", None) && !recent.contains("/other", Some(&last.to_string())));
    }
}
