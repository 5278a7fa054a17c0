//! Passes the operations on stored history to a shard's slots, and routes their replies, which go to no socket.

use std::time::Instant;

use mesh::{
    slot::{Answer, RequestId, Slots},
    wire::message::Refusal,
};
use slab::Slab;
use tokio::sync::mpsc::Sender;

use crate::{
    runtime::clock,
    shard::message::{StoredReply, StoredRequest},
};

/// The shard number in the request ids of these operations. No shard has this number.
pub(super) const SHARD: u8 = u8::MAX;

/// The reply channels of the pending operations, indexed by the token given to `Slots`.
#[derive(Default)]
pub(super) struct StoredRequests(Slab<Sender<StoredReply>>);

impl StoredRequests {
    pub(super) fn start(&mut self, slots: &mut Slots, request: StoredRequest, to: &Sender<StoredReply>, now: Instant) {
        let (mut ask, now_ms) =
            (|| RequestId { shard: SHARD, token: self.0.insert(to.clone()) as u64 }, clock::wall_ms());
        match request {
            StoredRequest::ListSlots => {
                send(to, slots.slots_in_use().map_or(StoredReply::Refused(Refusal::BUSY), StoredReply::Slots));
            }
            StoredRequest::Scan(slot, scan) => slots.handle_scan(slot, scan, ask()),
            StoredRequest::Restore(frames) => {
                slots.handle_restore(frames.into_iter().map(|frame| (frame, ask())).collect(), now, now_ms);
            }
            StoredRequest::Delete(room) => slots.handle_delete(room, ask(), now, now_ms),
            StoredRequest::Edit { message, read_at, content } => {
                slots.handle_edit(&message, read_at, content, ask(), now, now_ms);
            }
        }
    }

    pub(super) fn finish(&mut self, token: u64, answer: Answer) {
        let reply = match answer {
            Answer::Published(result) => result.map(|_| StoredReply::Committed),
            Answer::History(result) => result.map(StoredReply::Page),
            Answer::Joined(_) | Answer::Presence(_) => Err(Refusal::Internal),
        };
        if let Some(to) = usize::try_from(token).ok().and_then(|id| self.0.try_remove(id)) {
            send(&to, reply.unwrap_or_else(StoredReply::Refused));
        }
    }
}

fn send(to: &Sender<StoredReply>, reply: StoredReply) {
    // This fails only if the caller has stopped waiting.
    let _ = to.try_send(reply);
}
