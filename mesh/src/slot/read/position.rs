//! Checks the position from which a page is read against the stored frames.
//!
//! - A sort may have moved the position's message. A backward read would then skip the older messages that moved too, so
//!   it must report a gap.
//! - A message keeps its epoch and offset when a crash or a partition starts a new epoch, so its position stays usable.
//!
//! Invariant: the result depends only on the stored frames, so every later owner finds the same.

use crate::{
    room::RoomKey,
    slot::{
        api::Output,
        log::{Found, Range, RoomState},
        pending::Requester,
    },
};

/// Whether the range is read backward from a position within the room's history.
pub(super) fn applies(range: Range, room_state: RoomState) -> bool {
    range.newest && range.count > 0 && range.upto < room_state.last
}

/// Whether the range is that of a page from a position of another epoch, which has not been looked up.
pub(super) fn is_foreign(requester: Requester, range: Range, room_state: RoomState) -> bool {
    let has_position = if range.newest { range.after == 0 && range.upto < u64::MAX } else { range.after > 0 };
    matches!(requester, Requester::Page(_) | Requester::Peer(_))
        && has_position
        && ![0, room_state.epoch].contains(&range.epoch)
        && !room_state.is_inherited
}

/// The store request for the room's first frame at or after the position.
pub(super) fn look_up(read: u64, room: &RoomKey, range: Range) -> Output {
    let (room, after) = (room.clone(), offset(range) - 1);
    Output::Read { read, room, after, upto: u64::MAX, count: 1, newest: false, size: u32::MAX }
}

/// Whether the reply to [`look_up`] shows that the position's message has moved.
pub(super) fn has_moved(range: Range, found: &Found) -> bool {
    found.frames.first().is_some_and(|next| next.n != offset(range) && (next.is_copy() || next.is_deletion()))
}

/// Whether the reply to [`look_up`] shows that the log has the position's epoch up to that position.
pub(super) fn is_inherited(range: Range, found: &Found) -> bool {
    found.frames.first().is_some_and(|next| next.lineage == range.epoch) && !has_moved(range, found)
}

fn offset(range: Range) -> u64 {
    if range.newest { range.upto + 1 } else { range.after }
}
