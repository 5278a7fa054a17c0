//! Detects that a backward read starts from a position whose message a sort has moved.
//!
//! Such a read would skip the older messages that moved too, so it must report a gap.
//!
//! Invariant: the result depends only on the stored frames, so every later owner finds the same.

use super::running::PendingRead;
use crate::slot::{
    api::Output,
    log::{Found, Range, RoomState},
};

/// Whether the range is read backward from a position within the room's history.
pub(super) fn applies(range: Range, room_state: RoomState) -> bool {
    range.newest && range.count > 0 && range.upto < room_state.last
}

/// The store request for the room's first frame at or after the position.
pub(super) fn look_up(read: u64, pending: &PendingRead) -> Output {
    let (room, after) = (pending.room.clone(), pending.range.upto);
    Output::Read { read, room, after, upto: u64::MAX, count: 1, newest: false, size: u32::MAX }
}

/// Evaluates the reply to [`look_up`].
pub(super) fn has_moved(pending: &PendingRead, found: &Found) -> bool {
    let position = pending.range.upto + 1;
    found.frames.first().is_some_and(|next| next.n != position && (next.is_copy() || next.is_deletion()))
}
