//! Deletes a room's history with a record in its log.
//!
//! The record is ordered, replicated and acknowledged like a publish. Each store that appends it removes the room's
//! earlier frames. It stays in the log like a message, so it reaches absent nodes and exports, and `sorting` applies it
//! to the older messages that a merge brings later.

use std::time::Instant;

use bytes::Bytes;
use bytestring::ByteString;

use super::{Slots, api::Publish, log::RequestId};
use crate::{
    room::RoomKey,
    wire::{message::FLAG_HISTORY_ONLY, rewrite::FLAG_DELETION},
};

impl Slots {
    /// Deletes the history of `room`. The reply is `Answer::Published`.
    pub fn handle_delete(&mut self, room: RoomKey, request_id: RequestId, now: Instant, now_ms: u64) {
        let (flags, id, from) = (FLAG_DELETION | FLAG_HISTORY_ONLY, ByteString::new(), ByteString::new());
        let record = Publish { room, flags, id, from, except: Vec::new(), payload: Bytes::new() };
        self.handle_publish(record, request_id, now, now_ms);
    }
}
