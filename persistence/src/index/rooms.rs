//! The rooms of one slot, numbered so that an index entry does not repeat the room's key.
//!
//! Invariant: a room keeps its number exactly as long as it has live records.

use std::{collections::HashMap, sync::Arc};

use crate::codec::to_usize;

/// Room keys by number, and numbers by key.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    numbers: HashMap<Arc<[u8]>, u32>,
    /// Key and count of live records, by number.
    rooms: Vec<(Arc<[u8]>, usize)>,
    unused: Vec<u32>,
}

impl Rooms {
    pub(crate) fn number(&self, key: &[u8]) -> Option<u32> {
        self.numbers.get(key).copied()
    }

    pub(crate) fn key(&self, number: u32) -> &[u8] {
        &self.rooms[to_usize(number)].0
    }

    pub(crate) fn records(&self, number: u32) -> usize {
        self.rooms[to_usize(number)].1
    }

    /// The key and the count of live records for each room number. An unused number has no records.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.rooms.iter().map(|(key, records)| (&key[..], *records))
    }

    /// An exclusive upper bound on the room numbers.
    pub(crate) fn bound(&self) -> usize {
        self.rooms.len()
    }

    /// Counts one more record of a room and returns the room's number.
    pub(crate) fn acquire(&mut self, key: &[u8]) -> u32 {
        if let Some(number) = self.number(key) {
            self.rooms[to_usize(number)].1 += 1;
            return number;
        }
        let number = self.unused.pop().unwrap_or_else(|| {
            self.rooms.push(Default::default());
            u32::try_from(self.rooms.len() - 1).unwrap_or(u32::MAX)
        });
        let key: Arc<[u8]> = key.into();
        self.numbers.insert(Arc::clone(&key), number);
        self.rooms[to_usize(number)] = (key, 1);
        number
    }

    /// Counts one record fewer, and frees the room's number if none remain.
    pub(crate) fn release(&mut self, number: u32) {
        let (key, records) = &mut self.rooms[to_usize(number)];
        *records -= 1;
        if *records == 0 {
            self.numbers.remove(&std::mem::take(key));
            self.unused.push(number);
            if self.numbers.is_empty() {
                *self = Rooms::default();
            }
        }
    }
}
