//! The rooms of one slot, numbered so that an index entry does not repeat the room's key. The keys share one buffer,
//! because a store can have a million rooms.
//!
//! Invariant: a room keeps its number exactly as long as it has live records.

use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;

use crate::codec::to_usize;

/// The memory of a room besides its key: a `Room`, its entry in the hash table, and the spare capacity of both.
const ROOM_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, Default)]
struct Room {
    start: usize,
    len: u32,
    /// The room's count of live records; 0 if this room number is unused.
    records: u32,
}

impl Room {
    fn key(self, keys: &[u8]) -> &[u8] {
        &keys[self.start..][..to_usize(self.len)]
    }
}

/// Room keys by number, and numbers by key.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    numbers: HashTable<u32>,
    hasher: RandomState,
    rooms: Vec<Room>,
    unused: Vec<u32>,
    keys: Vec<u8>,
    /// The bytes of `keys` that belong to no room any more.
    garbage: usize,
    records: usize,
}

impl Rooms {
    pub(crate) fn number(&self, key: &[u8]) -> Option<u32> {
        self.numbers.find(self.hasher.hash_one(key), |number| self.key(*number) == key).copied()
    }

    pub(crate) fn key(&self, number: u32) -> &[u8] {
        self.rooms[to_usize(number)].key(&self.keys)
    }

    pub(crate) fn records(&self, number: u32) -> usize {
        to_usize(self.rooms[to_usize(number)].records)
    }

    /// The count of live records in all rooms.
    pub(crate) fn all_records(&self) -> usize {
        self.records
    }

    /// The key and the count of live records for each room number. An unused number has no records.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.rooms.iter().map(|room| (room.key(&self.keys), to_usize(room.records)))
    }

    /// An exclusive upper bound on the room numbers.
    pub(crate) fn bound(&self) -> usize {
        self.rooms.len()
    }

    /// An estimate of the memory that the rooms take.
    pub(crate) fn memory(&self) -> usize {
        self.keys.capacity() + self.numbers.len() * ROOM_BYTES
    }

    /// Counts one more record of a room and returns the room's number.
    pub(crate) fn acquire(&mut self, key: &[u8]) -> u32 {
        self.records += 1;
        if let Some(number) = self.number(key) {
            self.rooms[to_usize(number)].records += 1;
            return number;
        }
        let Rooms { numbers, hasher, rooms, unused, keys, .. } = self;
        let number = unused.pop().unwrap_or_else(|| {
            extend(rooms, &[Room::default()]);
            u32::try_from(rooms.len() - 1).unwrap_or(u32::MAX)
        });
        let len = u32::try_from(key.len()).unwrap_or(u32::MAX);
        rooms[to_usize(number)] = Room { start: keys.len(), len, records: 1 };
        extend(keys, key);
        numbers.insert_unique(hasher.hash_one(key), number, |it| hasher.hash_one(rooms[to_usize(*it)].key(keys)));
        number
    }

    /// Counts one record fewer, and frees the room's number if none remain.
    pub(crate) fn release(&mut self, number: u32) {
        let room = &mut self.rooms[to_usize(number)];
        (room.records, self.records) = (room.records - 1, self.records - 1);
        if room.records > 0 {
            return;
        }
        let key = std::mem::take(room).key(&self.keys);
        if let Ok(entry) = self.numbers.find_entry(self.hasher.hash_one(key), |it| *it == number) {
            entry.remove();
        }
        self.unused.push(number);
        self.garbage += key.len();
        if self.numbers.is_empty() {
            *self = Rooms::default();
        } else if self.garbage > self.keys.len() / 8 {
            self.compact();
        }
    }

    fn compact(&mut self) {
        let mut keys = Vec::with_capacity(self.keys.len() - std::mem::take(&mut self.garbage));
        for room in self.rooms.iter_mut().filter(|room| room.records > 0) {
            let key = room.key(&self.keys);
            room.start = keys.len();
            keys.extend_from_slice(key);
        }
        self.keys = keys;
    }
}

/// Grows a vector by an eighth at a time, because doubling would waste up to half of the index.
fn extend<T: Copy>(all: &mut Vec<T>, new: &[T]) {
    if all.capacity() - all.len() < new.len() {
        all.reserve_exact(new.len().max(all.len() / 8));
    }
    all.extend_from_slice(new);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_room_takes_less_than_48_bytes_besides_its_key_while_rooms_come_and_go() {
        let (mut rooms, key) = (Rooms::default(), |n: usize| format!("/\0job:{n:034}").into_bytes());
        let mut numbers = Vec::new();
        for n in 0..3_000 {
            numbers.push(rooms.acquire(&key(n)));
            n.checked_sub(300).inspect(|old| rooms.release(numbers[*old]));
        }
        assert!((0..3_000).all(|n| rooms.number(&key(n)) == (n >= 2_700).then_some(numbers[n])));
        let Rooms { numbers, rooms: list, unused, keys, .. } = &rooms;
        let tables = numbers.allocation_size() + list.capacity() * size_of::<Room>() + unused.capacity() * 4;
        assert!(tables + keys.capacity() < 300 * (40 + 48), "{tables} + {}", keys.capacity());
        assert!((tables + keys.capacity()).abs_diff(rooms.memory()) < rooms.memory() / 8);
    }
}
