//! Tombstones for deleted room history. No node delivers a message that is older than its room's tombstone.
//!
//! Releases up to 0.7.0 could delete history this way. A node keeps and replicates their tombstones, and adds none.
//!
//! Invariants:
//! - A tombstone only moves forward in time.
//! - Deleted messages on disk are never read again, and the store erases them.
//! - Each deletion gives the room a new epoch: the slot's epoch XOR a mask derived from the tombstone and from
//!   the room's mark (`epoch_marks`).

use std::{collections::HashMap, io, path::Path, sync::Arc};

use arc_swap::ArcSwap;
use mesh::{
    room::RoomKey,
    slot::{Retention, RetentionLimits},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    config::StoreKind,
    policy::recovery,
    state::{
        epoch_marks::{EpochMarks, Mark},
        replicated_set::{self, ReplicatedSet},
        settings::SharedSettings,
        withheld::Withheld,
    },
};

/// Limit on the total bytes of room names. One request or reply between nodes must hold all of them.
const NAME_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The tombstone of each room whose history was deleted.
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    /// Per room, the time before which messages are deleted, in Unix milliseconds.
    rooms: ArcSwap<HashMap<RoomKey, u64>>,
    marks: EpochMarks,
}

/// The tombstones and the epoch marks of a data directory, as an export carries them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deletions {
    tombstones: Vec<Tombstone>,
    marks: Vec<Mark>,
}

impl Deletions {
    pub(crate) fn is_empty(&self) -> bool {
        self.tombstones.is_empty() && self.marks.is_empty()
    }

    /// Adds the mark of a room whose history was deleted at this time.
    pub(crate) fn add_mark(&mut self, room: &RoomKey, time_ms: u64) {
        self.marks.push(EpochMarks::mark(room, time_ms));
    }
}

impl Tombstones {
    /// Loads the tombstones from a data directory.
    pub(crate) fn read(directory: &Path) -> Tombstones {
        let forgotten = Tombstones::default();
        forgotten.add(&replicated_set::read(directory, Tombstones::KIND));
        forgotten.marks.merge(replicated_set::read(directory, EpochMarks::KIND));
        forgotten
    }

    /// Everything that decides the epochs of rooms with deleted history.
    pub(crate) fn deletions(&self) -> Deletions {
        Deletions { tombstones: self.all(), marks: self.marks.all() }
    }

    /// Adds deletions to the files of a data directory that no node uses.
    pub(crate) fn import(directory: &Path, Deletions { tombstones, marks }: Deletions) -> io::Result<()> {
        let all = Tombstones::read(directory);
        if !tombstones.is_empty() {
            if !all.add(&tombstones) {
                return Err(io::Error::other("too many rooms have deleted history"));
            }
            replicated_set::save(&all, directory)?;
        }
        if !marks.is_empty() {
            all.marks.merge(marks);
            replicated_set::save(&all.marks, directory)?;
        }
        Ok(())
    }

    /// The marks of the rooms whose deletion is in their log.
    pub(crate) fn marks(&self) -> &EpochMarks {
        &self.marks
    }

    /// The time before which the room's messages are deleted, in Unix milliseconds; 0 if none are.
    pub(crate) fn deleted_before(&self, room: &RoomKey) -> u64 {
        let rooms = self.rooms.load();
        if rooms.is_empty() { 0 } else { rooms.get(room).copied().unwrap_or(0) }
    }

    /// The XOR mask that turns the slot's epoch into the room's epoch; 0 if no history was deleted.
    pub(crate) fn epoch_mask(&self, room: &RoomKey) -> u64 {
        match self.deleted_before(room).wrapping_add(self.marks.of(room)) {
            0 => 0,
            until => xxh3_64(&until.to_be_bytes()),
        }
    }

    /// Merges tombstones. Returns `false` if they do not all fit.
    fn add(&self, facts: &[Tombstone]) -> bool {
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
}

/// A tombstone: namespace, room, and the time before which messages are deleted.
type Tombstone = (String, String, u64);

impl ReplicatedSet for Tombstones {
    type Entry = Tombstone;

    const KIND: &'static str = "forgotten";

    fn merge(&self, facts: Vec<Tombstone>) -> bool {
        facts.is_empty() || self.add(&facts)
    }

    fn all(&self) -> Vec<Tombstone> {
        let fact = |(room, until): (&RoomKey, &u64)| (room.namespace().to_owned(), room.room().to_owned(), *until);
        self.rooms.load().iter().map(fact).collect()
    }
}

/// The configured retention of rooms, with two further limits. Deleted history is not kept. Old events that other
/// instances may have erased while this one was down (`withheld`) are kept, but hidden from clients.
#[derive(Debug)]
pub(crate) struct RoomRetention {
    pub(crate) live: SharedSettings,
    pub(crate) tombstones: Arc<Tombstones>,
    pub(crate) withheld: Arc<Withheld>,
}

impl Retention for RoomRetention {
    fn keep(&self, room: &RoomKey) -> RetentionLimits {
        RetentionLimits { since_ms: self.tombstones.deleted_before(room), ..self.live.load().policy.keep(room) }
    }

    fn show(&self, room: &RoomKey) -> RetentionLimits {
        let withheld_ms = if recovery::is_record(room.room()) { 0 } else { self.withheld.before_ms() };
        let since_ms = self.tombstones.deleted_before(room).max(withheld_ms);
        RetentionLimits { since_ms, ..self.live.load().policy.show(room) }
    }

    fn syncs(&self, room: &RoomKey) -> bool {
        // A single node that lost the last record of its users in a crash would not correct its last event.
        room.holds_users()
            || self.live.load().sync_namespaces.iter().any(|pattern| pattern.matches_shape(room.namespace()))
    }

    fn is_on_disk(&self) -> bool {
        self.live.load().config.store.kind == StoreKind::Sled
    }

    fn is_store_only(&self, room: &RoomKey) -> bool {
        recovery::is_record(room.room()) && !room.holds_users()
    }

    fn is_evictable(&self, room: &RoomKey) -> bool {
        self.live.load().policy.is_replay_room(room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::{NodeConfig, Sources},
        formats::envelope,
        state::settings::Settings,
    };

    fn fact(room: &str, until: u64) -> Tombstone {
        ("/".to_owned(), room.to_owned(), until)
    }

    #[test]
    fn a_deletion_that_release_0_2_0_has_stored_gives_its_room_the_same_epoch() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("epochs.json"), "[[2421463151129164032,1798540316927]]").unwrap();
        let [of_slot, of_room] = ["9LDTfQnmC6k", "1dNVCvEjpbE"].map(|epoch| envelope::lineage(epoch).unwrap());
        assert_eq!(of_slot ^ Tombstones::read(dir.path()).epoch_mask(&RoomKey::new("/", "room-0")), of_room);
    }

    #[test]
    fn a_tombstone_only_advances_and_each_advance_changes_the_epoch() {
        let forgotten = Tombstones::default();
        let (a, b) = (RoomKey::new("/", "a"), RoomKey::new("/", "b"));
        assert_eq!((forgotten.deleted_before(&a), forgotten.epoch_mask(&a)), (0, 0));
        forgotten.add(&[fact("a", 7), fact("a", 3)]);
        assert_eq!(forgotten.deleted_before(&a), 7);
        let mark = forgotten.epoch_mask(&a);
        forgotten.add(&[fact("a", 9)]);
        assert_eq!((forgotten.deleted_before(&a), forgotten.deleted_before(&b)), (9, 0));
        assert!(mark != 0 && forgotten.epoch_mask(&a) != mark && forgotten.epoch_mask(&b) == 0);
    }

    #[test]
    fn a_tombstone_limits_what_is_shown_and_what_is_kept() {
        let settings = Settings::new(NodeConfig::load(&Sources::of_text(Some("workers.enabled = true")), "").unwrap());
        let withheld = Arc::new(Withheld::open(&settings.config, 1));
        let live = Arc::new(ArcSwap::from_pointee(settings));
        let retention = RoomRetention { live, tombstones: Arc::default(), withheld };
        retention.tombstones.add(&[fact("a", 7)]);
        let since = |room: RoomKey| (retention.show(&room).since_ms, retention.keep(&room).since_ms);
        assert_eq!([since(RoomKey::new("/", "a")), since(RoomKey::new("/", "b"))], [(7, 7), (0, 0)]);
    }

    #[test]
    fn tombstones_are_bounded_in_bytes() {
        let forgotten = Tombstones::default();
        let room = |n: usize| fact(&format!("{n:01000}"), 1);
        let many: Vec<Tombstone> = (0..NAME_BYTES_MAX / 1_000).map(room).collect();
        assert!(!forgotten.add(&many), "each key also has a separator");
        assert!(forgotten.add(&[room(3)]), "the room already has a tombstone");
    }
}
