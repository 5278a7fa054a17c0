//! Finds connections by an id, in eight bytes per entry. The ids themselves stay in the connections.
//!
//! This node generates the ids, so clients cannot choose colliding ones and a cheap hash is enough.

use std::hash::{BuildHasher as _, Hash};

use foldhash::fast::RandomState;
use hashbrown::HashTable;

/// Maps the hash of an id to the position of its connection in the shard's table.
#[derive(Default)]
pub(super) struct Index {
    entries: HashTable<Entry>,
    hasher: RandomState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Entry {
    hash: u32,
    position: u32,
}

impl Index {
    pub(super) fn insert(&mut self, id: &(impl Hash + ?Sized), position: u32) {
        let entry = Entry { hash: self.hash(id), position };
        self.entries.insert_unique(widen(entry.hash), entry, |entry| widen(entry.hash));
    }

    pub(super) fn remove(&mut self, id: &(impl Hash + ?Sized), position: u32) {
        let wanted = Entry { hash: self.hash(id), position };
        if let Ok(found) = self.entries.find_entry(widen(wanted.hash), |entry| *entry == wanted) {
            found.remove();
        }
    }

    /// The positions of the connections that may have this id. The caller must compare the ids.
    pub(super) fn candidates(&self, id: &(impl Hash + ?Sized)) -> impl Iterator<Item = u32> {
        let hash = self.hash(id);
        self.entries.iter_hash(widen(hash)).filter(move |entry| entry.hash == hash).map(|entry| entry.position)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    fn hash(&self, id: &(impl Hash + ?Sized)) -> u32 {
        (self.hasher.hash_one(id) >> 32) as u32
    }
}

/// The table uses both the lowest and the highest bits of a 64-bit hash.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_id_is_found_until_it_is_removed_even_if_hashes_collide() {
        // So many ids share some 32-bit hashes.
        let (mut index, ids) = (Index::default(), 0..300_000_u32);
        let name = |id: u32| format!("socket-{id}");
        ids.clone().for_each(|id| index.insert(&name(id), id));
        ids.clone().step_by(2).for_each(|id| index.remove(&name(id), id));
        assert!(ids.into_iter().all(|id| index.candidates(&name(id)).any(|position| position == id) == (id % 2 == 1)));
    }
}
