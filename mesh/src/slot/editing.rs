//! Removes or replaces one message, with a record in its slot's log (see `wire::edit`).
//!
//! The caller reads the message with [`Scan::message`](super::Scan::message) and passes the result here. The record is
//! ordered, replicated and acknowledged like a publish. A node that was absent fetches the message again when its
//! backfill meets the record. After a merge, `sorting` keeps the highest revision of each message.

use std::time::Instant;

use bytes::Bytes;

use super::{
    Slots,
    context::Context,
    log::{MERGED, Position, RETRY_SOON, RequestId, SlotLog},
};
use crate::wire::{
    message::{Frame, Refusal},
    notice::Notice,
};

impl Slots {
    /// Gives `message` the payload `content`, or removes it. `read_at` has the epoch and the head of the scan that
    /// returned it. The reply is `Answer::Published`. After `Refusal::Overloaded`, the message must be read again.
    pub fn handle_edit(
        &mut self,
        message: &Frame,
        read_at: Position,
        content: Option<Bytes>,
        request_id: RequestId,
        now: Instant,
        now_ms: u64,
    ) {
        let record =
            Frame { origin: self.next_origin(), ..message.to_edit(content, (read_at.lineage, read_at.n), now_ms) };
        self.publish_frame(record, request_id, true, now, now_ms);
    }

    /// On the slot's owner: refuses to begin a batch of messages restored from a backup while the store has no capacity
    /// for background writes, so that the restore does not crowd out new messages.
    pub(super) fn admits_rewrite(&self, frame: &Frame) -> Result<(), Refusal> {
        let begins_batch = frame.is_restored() && frame.n == 0 && frame.origin.shard != MERGED;
        if begins_batch && self.cx.stores.backfill_window() == 0 { Err(RETRY_SOON) } else { Ok(()) }
    }
}

/// Notifies the nodes that may have cached the message of a committed record.
pub(super) fn notify_subscribers(slot_log: &SlotLog, record: &Frame, cx: &mut Context) {
    let Some(Frame { room, .. }) = record.edited_message() else { return };
    for node in slot_log.rooms.get(&room).into_iter().flat_map(|room| &room.nodes) {
        cx.send(*node, record.slot, Notice::edited(&room).encode());
    }
}
