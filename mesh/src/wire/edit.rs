//! The frames of an edit, which removes or replaces one message.
//!
//! An edit is a *record* in the slot's log, whose payload is the message's next *revision*. A store writes the revision
//! over the message, at the same offset, and keeps the record without its payload. A removed message stays as a
//! revision without content, so that the room has no gap and no older copy can return.
//!
//! Records belong to an internal room of their slot, so they count against no room's `history.size`.

use std::sync::LazyLock;

use bytes::Bytes;
use bytestring::ByteString;

use super::{
    message::{Frame, Origin},
    tags::{EDITED, TARGET},
};
use crate::{SLOTS, room::RoomKey};

/// The namespace of the rooms that hold the records. Every other namespace starts with a slash.
const NAMESPACE: &str = "\u{3}";
/// The revision of a removed message, which no other follows.
const REMOVED: u64 = u64::MAX;

/// For each slot, the lowest number that names a room of that slot.
static ROOM_NUMBERS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut numbers, mut missing, mut next) = (vec![0; SLOTS.into()], SLOTS, 0_u32);
    while missing > 0 {
        next += 1;
        let number = &mut numbers[usize::from(crate::slot_of(NAMESPACE, &next.to_string()))];
        if *number == 0 {
            (*number, missing) = (next, missing - 1);
        }
    }
    numbers
});

impl RoomKey {
    /// Whether this is the internal room with the records of a slot's edits.
    pub fn holds_edits(&self) -> bool {
        self.as_bytes().starts_with(NAMESPACE.as_bytes())
    }
}

/// The message that a record changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) n: u64,
    /// The slot's epoch and commit offset when the message was read.
    pub(crate) epoch: u64,
    pub(crate) read_at: u64,
}

impl Frame {
    /// Orders the versions of a message: 0 as published, then the time of each edit. A removal is above all others.
    pub fn revision(&self) -> u64 {
        self.tag(EDITED).map_or(0, |[revision]| revision)
    }

    /// Whether the message was removed. The frame only keeps its place, and must not be sent to a client.
    pub fn is_removed(&self) -> bool {
        self.payload.is_empty() && self.revision() == REMOVED
    }

    /// The epoch and offset from which on a log has this revision.
    pub(crate) fn revised_at(&self) -> (u64, u64) {
        self.tag(EDITED).filter(|[_, _, n]| *n > 0).map_or((self.lineage, self.n), |[_, epoch, n]| (epoch, n))
    }

    /// Drops the position of the edit's record, because the frame gets a new offset.
    pub(super) fn detach_revision(&mut self) {
        if let Some([revision]) = self.tag(EDITED) {
            self.set_tag(EDITED, &[revision, 0, 0]);
        }
    }

    /// The keys that this frame adds to the list of what a disk holds: one for the message, and one for its revision.
    pub(crate) fn held_keys(&self) -> [Origin; 2] {
        self.keys([0, self.revision()])
    }

    /// A disk that holds one of these keys does not need this frame.
    pub(crate) fn superseding_keys(&self) -> [Origin; 2] {
        self.keys([self.revision(), REMOVED])
    }

    fn keys(&self, revisions: [u64; 2]) -> [Origin; 2] {
        let identity = self.identity();
        revisions.map(|revision| Origin { generation: identity.generation ^ revision, ..identity })
    }

    /// The record that gives this message the payload `content`, or removes it. It still needs an origin.
    pub(crate) fn to_edit(&self, content: Option<Bytes>, (epoch, read_at): (u64, u64), now_ms: u64) -> Frame {
        let (mut next, revision) = match content.filter(|_| !self.is_removed()) {
            Some(payload) => (Frame { payload, ..self.clone() }, now_ms.max(self.revision().saturating_add(1))),
            None => (Frame { payload: Bytes::new(), from: ByteString::new(), ..self.clone() }, REMOVED),
        };
        next.set_tag(EDITED, &[revision, 0, 0]);
        let room = RoomKey::new(NAMESPACE, &ROOM_NUMBERS[usize::from(self.room.slot())].to_string());
        let (id, from, except, payload) = (ByteString::new(), ByteString::new(), Vec::new(), next.encode());
        let mut record =
            Frame { room, lineage: 0, term: 0, n: 0, prev: 0, flags: 0, id, from, except, payload, ..next };
        record.set_tag(TARGET, &[self.n, epoch, read_at]);
        record
    }

    /// The message that this frame changes, if it is the record of an edit.
    pub(crate) fn edit_target(&self) -> Option<Target> {
        let [n, epoch, read_at] = self.room.holds_edits().then(|| self.tag(TARGET))??;
        Some(Target { n, epoch, read_at })
    }

    /// The revision that this frame carries, if it is a record that has not been through a store.
    pub(crate) fn edited_message(&self) -> Option<Frame> {
        let target = self.edit_target()?;
        let mut message = Frame::decode(self.payload.clone()).ok()?;
        message.set_tag(EDITED, &[message.revision(), self.lineage, self.n]);
        (message.slot == self.slot && message.n == target.n).then_some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    #[test]
    fn the_stored_form_of_a_restored_and_edited_message_is_stable() {
        // Two `except` entries, and offset 9.
        let header = [&b"\x20\x01\0\0\0\0\0\0\0\x02\0\0"[..], &[0; 19], &[9], &[0; 32]].concat();
        let rest = b"\0\x03/\0a\0\x08\0eff.7.c\0\x09\0r1.2.3.4text";
        let frame = Frame::decode([&header[..], rest].concat().into()).unwrap();
        assert_eq!(frame.identity(), Origin { node: NodeId(1), generation: 2, shard: 3, oseq: 4 });
        assert_eq!((frame.revision(), frame.revised_at()), (255, (7, 12)));

        let record = frame.to_edit(Some("new".into()), (7, 16), 1);
        assert_eq!((record.room.slot(), &*record.except[0]), (frame.room.slot(), "\0t9.7.10"));
        assert_eq!(record.edited_message().unwrap().revision(), 256, "revisions rise although the clock is behind");
        let removed = frame.to_edit(None, (7, 16), 1).edited_message().unwrap();
        assert_eq!(removed.except, ["\0effffffffffffffff.0.0", "\0r1.2.3.4"]);
    }

    #[test]
    fn an_excepted_room_whose_name_begins_with_a_zero_byte_is_not_read_as_metadata() {
        let header = [&b"\x20\x01\0\0\0\0\0\0\0\x02\0\0"[..], &[0; 19], &[9], &[0; 32]].concat();
        let rest = b"\0\x03/\0a\0\x09\0rQaABTjT\0\x09\0e0123abctext";
        let frame = Frame::decode([&header[..], rest].concat().into()).unwrap();
        assert_eq!((frame.is_restored(), frame.revision()), (false, 0));
        let edited = frame.to_edit(Some("new".into()), (7, 16), 1).edited_message().unwrap();
        assert!(edited.exceptions().eq(["\0rQaABTjT", "\0e0123abc"]));
    }
}
