//! Adds messages from a backup to a slot.
//!
//! They travel like publishes, but keep their time and identity, and members do not receive them. They form a branch,
//! like the frames of a merge, so `sorting` puts them in their place and applies the deletions and edits among them.

use std::{
    collections::{BTreeSet, HashMap},
    time::Instant,
};

use bytestring::ByteString;

use super::{Slots, log::RequestId};
use crate::{
    room::RoomKey,
    wire::{
        message::{FLAG_HISTORY_ONLY, FLAG_MAYBE_DUPLICATE, Frame, Origin},
        rewrite::{BRANCH_MAX, deletion_covers},
    },
};

impl Slots {
    /// Appends frames of one slot that [`Inventory::select`] returned. Each gets an `Answer::Published`. The owner
    /// refuses every frame that follows a refused one.
    pub fn handle_restore(&mut self, batch: Vec<(Frame, RequestId)>, now: Instant, now_ms: u64) {
        for (n, (frame, request_id)) in (0..).zip(batch) {
            let flags = frame.flags & !FLAG_MAYBE_DUPLICATE | FLAG_HISTORY_ONLY;
            // An `id` is unique only for minutes, so it must not deduplicate old messages.
            let mut frame = Frame { lineage: 0, term: 0, n, prev: 0, flags, id: ByteString::new(), ..frame };
            frame.move_to_branch(frame.branch().max(1));
            frame.set_restored_by(self.next_origin());
            self.publish_frame(frame, request_id, true, now, now_ms);
        }
    }
}

/// What a slot holds before a restore. It selects the frames of a backup that would change the slot.
#[derive(Debug, Default)]
pub struct Inventory {
    revisions: HashMap<Origin, u64>,
    rooms: HashMap<RoomKey, Room>,
    branches: BTreeSet<u16>,
}

#[derive(Debug, Default)]
struct Room {
    messages: u32,
    is_full: bool,
    first_ms: Option<u64>,
    /// The identity and the time of the room's deletion.
    deletion: Option<(Origin, u64)>,
    /// The backup has that deletion too, so its further messages came after it.
    is_past_deletion: bool,
}

impl Inventory {
    /// Adds the slot's next stored frame, whose room retains `size` messages. The payload is not needed.
    pub fn add(&mut self, frame: &Frame, size: u32) {
        self.revisions.insert(frame.identity(), frame.revision());
        self.branches.insert(frame.branch());
        let room = self.rooms.entry(frame.room.detached()).or_default();
        if frame.is_deletion() {
            room.deletion = Some((frame.identity(), frame.time_ms));
        } else {
            room.messages += 1;
            room.is_full = room.messages >= size;
            room.first_ms.get_or_insert(frame.time_ms);
        }
    }

    /// Prepares the backup's next frame for [`Slots::handle_restore`]. Returns `None` if the slot has it, has deleted
    /// or edited it since, or has enough newer messages.
    pub fn select(&mut self, mut frame: Frame, now_ms: u64) -> Option<Frame> {
        let (identity, mut unused) = (frame.identity(), Room::default());
        let room = self.rooms.get_mut(&frame.room).unwrap_or(&mut unused);
        room.is_past_deletion |= room.deletion.is_some_and(|(deletion, _)| deletion == identity);
        let is_needed = match self.revisions.get(&identity) {
            Some(revision) => *revision < frame.revision(),
            None => !room.is_full || Some(frame.time_ms) > room.first_ms,
        };
        if let Some((_, deleted_ms)) = room.deletion.filter(|(_, at)| deletion_covers(*at, frame.time_ms, now_ms)) {
            // The owner compares by time, so a later message must be dated after the deletion.
            frame.time_ms = room.is_past_deletion.then_some(deleted_ms + 1)?;
        }
        frame.move_to_branch((1..=BRANCH_MAX).rfind(|branch| !self.branches.contains(branch)).unwrap_or(BRANCH_MAX));
        is_needed.then_some(frame)
    }
}
