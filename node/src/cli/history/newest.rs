//! Finds the messages of a slot that can be read. A store keeps those beyond a room's `history.size` until it is full.

use std::collections::{HashMap, VecDeque};

use mesh::{room::RoomKey, wire::message::Frame};

/// The offsets of the newest `history.size` messages of each room, in rising order.
#[derive(Default)]
pub(super) struct Newest(HashMap<RoomKey, Room>);

#[derive(Default)]
struct Room {
    offsets: VecDeque<u64>,
    is_full: bool,
}

impl Newest {
    /// Adds the slot's next frame, whose room retains `size` messages.
    pub(super) fn add(&mut self, frame: &Frame, size: u32) {
        if frame.is_deletion() {
            return;
        }
        let (room, size) = (self.0.entry(owned(&frame.room)).or_default(), size as usize);
        room.offsets.push_back(frame.n);
        room.offsets.drain(..room.offsets.len().saturating_sub(size));
        room.is_full = room.offsets.len() == size;
    }

    /// Whether an added frame is within its room's size. The record of a deletion always is.
    pub(super) fn has(&self, frame: &Frame) -> bool {
        self.has_offset(&frame.room, frame.n) || frame.is_deletion()
    }

    pub(super) fn has_offset(&self, room: &RoomKey, offset: u64) -> bool {
        self.0.get(room).is_some_and(|room| room.offsets.binary_search(&offset).is_ok())
    }

    /// Whether the room has as many messages as it retains.
    pub(super) fn is_full(&self, room: &RoomKey) -> bool {
        self.0.get(room).is_some_and(|room| room.is_full)
    }
}

/// A copy of a room's key that does not keep the frame's buffer alive.
pub(super) fn owned(room: &RoomKey) -> RoomKey {
    RoomKey::new(room.namespace(), room.room())
}
