//! The marks that give a room a new epoch when its history is deleted. The deletion itself is in the room's log.
//!
//! Invariants:
//! - A room's mark only rises.
//! - Every node keeps the same newest [`MARKS_MAX`] marks. A room whose mark is evicted changes its epoch once more.

use std::collections::HashMap;

use arc_swap::ArcSwap;
use mesh::room::RoomKey;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::replicated_set::ReplicatedSet;

const MARKS_MAX: usize = 16_384;

/// The hash of a room's key, and the number of its last deletion.
pub(crate) type Mark = (u64, u64);

/// The marks of the rooms whose history was deleted most recently.
#[derive(Debug, Default)]
pub(crate) struct EpochMarks(ArcSwap<HashMap<u64, u64>>);

impl EpochMarks {
    /// The number of the room's last deletion; 0 if it has no mark.
    pub(super) fn of(&self, room: &RoomKey) -> u64 {
        let marks = self.0.load();
        if marks.is_empty() { 0 } else { marks.get(&xxh3_64(room.as_bytes())).copied().unwrap_or(0) }
    }

    /// A mark for `room` that is newer than all known ones, even if a clock was ahead.
    pub(crate) fn next(&self, room: &RoomKey, now_ms: u64) -> Mark {
        let newest = self.0.load().values().copied().max().unwrap_or(0);
        EpochMarks::mark(room, now_ms.max(newest.saturating_add(1)))
    }

    pub(super) fn mark(room: &RoomKey, number: u64) -> Mark {
        (xxh3_64(room.as_bytes()), number)
    }
}

impl ReplicatedSet for EpochMarks {
    type Entry = Mark;

    const KIND: &'static str = "epochs";

    fn merge(&self, new: Vec<Mark>) -> bool {
        if new.is_empty() {
            return true;
        }
        self.0.rcu(|marks| {
            let mut marks = HashMap::clone(marks);
            for (room, number) in &new {
                let known = marks.entry(*room).or_default();
                *known = (*known).max(*number);
            }
            if marks.len() > MARKS_MAX {
                let mut ages: Vec<(u64, u64)> = marks.iter().map(|(room, number)| (*number, *room)).collect();
                for (_, room) in ages.select_nth_unstable(marks.len() - MARKS_MAX).0 {
                    marks.remove(room);
                }
            }
            marks
        });
        true
    }

    fn all(&self) -> Vec<Mark> {
        self.0.load().iter().map(|(room, number)| (*room, *number)).collect()
    }

    fn digest(&self) -> u64 {
        self.0.load().iter().fold(0, |all, (room, number)| all ^ xxh3_64_with_seed(&number.to_be_bytes(), *room))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_accepts_a_new_mark_and_evicts_the_same_one_on_every_node() {
        let (here, there, room) = (EpochMarks::default(), EpochMarks::default(), RoomKey::new("/", "a"));
        let old: Vec<Mark> = (0..MARKS_MAX as u64).map(|room| (room, 1_000)).collect();
        assert!(here.merge(old.clone()));
        let mark = here.next(&room, 5);
        assert!(here.merge(vec![mark]) && there.merge(vec![mark]) && there.merge(old));
        assert_eq!((here.of(&room), here.all().len(), here.digest()), (1_001, MARKS_MAX, there.digest()));
    }
}
