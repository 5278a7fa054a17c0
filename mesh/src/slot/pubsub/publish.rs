//! One publish, from the request to the reply.
//!
//! 1. A node that does not own the slot forwards the publish, and resends it until the owner replies.
//! 2. The owner drops a duplicate, and otherwise assigns the next offset and appends the frame to its uncommitted tail.
//! 3. The owner sends the frame to its replica, which acknowledges it.
//! 4. The owner commits the frame: it passes it to the subscribed nodes, the store and its own shards, and then replies
//!    to the publisher.
//!
//! An owner without a replica skips step 3, and replies once its store has written the frame. In a room that is
//! configured to sync, the reply waits until the frame is synced to the owner's disk.
//!
//! Invariants:
//! - A publish gets exactly one reply: its position or a refusal.
//! - A frame is encoded once for the store and all peers.
//! - The reply follows the outputs that store and deliver the frame.

use std::{cell::LazyCell, sync::Arc, time::Instant};

use bytes::Bytes;

use crate::{
    NodeId,
    slot::{
        Slots,
        api::{Answer, Publish, WriteStage},
        context::{Context, Due, HeldReply},
        editing::notify_subscribers,
        log::{MERGED, Position, PublishContext, PublishOutcome, RequestId, SlotLog, Waiter},
        replication::Owner,
        terms::{Role, TermState},
    },
    wire::{
        message::{Control, Frame, Origin, Refusal, encode_replicate, plain},
        term::{Incarnation, TermId, TermMessage},
    },
};

/// The most uncommitted bytes per slot that are sent to the replica. This keeps a busy room from filling the lane,
/// which would drop frames and delay other rooms. It also limits the frames that a new owner inherits and that members
/// would have to fetch.
///
/// A saturated room commits a whole window in one iteration of the shard's event loop, so other rooms wait about as
/// long as that takes. A smaller window costs the room throughput, because fewer messages share a write.
const WINDOW_BYTES: usize = 128 * 1024;

impl Slots {
    /// Publishes a message from this node. The reply is `Answer::Published`.
    pub fn handle_publish(&mut self, publish: Publish, request_id: RequestId, now: Instant, now_ms: u64) {
        let origin = self.next_origin();
        let slot = publish.room.slot();
        let frame = Frame {
            slot,
            origin,
            room: publish.room,
            flags: publish.flags,
            id: publish.id,
            from: publish.from,
            except: publish.except,
            payload: publish.payload,
            lineage: 0,
            term: 0,
            n: 0,
            prev: 0,
            time_ms: 0,
        };
        if frame.is_volatile() {
            self.open(slot);
            if let Some(open) = self.slots.get_mut(slot) {
                open.publish_volatile(frame, request_id, now, &mut self.cx);
            }
        } else {
            self.publish_frame(frame, request_id, true, now, now_ms);
        }
    }

    /// The origin of this shard's next publish.
    pub(crate) fn next_origin(&mut self) -> Origin {
        self.next_oseq += 1;
        let config = &self.cx.config;
        Origin { node: config.node, generation: config.generation, shard: config.shard, oseq: self.next_oseq }
    }

    /// Publishes a local frame, for the first time or again after a change of owner.
    pub(crate) fn publish_frame(
        &mut self,
        frame: Frame,
        request_id: RequestId,
        is_new: bool,
        now: Instant,
        now_ms: u64,
    ) {
        let number = frame.slot;

        let deadline = now + self.cx.config.limits.publish_timeout(frame.payload.len());
        self.open(number);
        let state = self.terms.get_mut(number);
        if let Some(owner_state) = state.filter(|state| state.is_closed()).and_then(|state| state.as_owner_mut()) {
            return owner_state.backlog_mut().hold(frame, request_id, deadline, &mut self.cx.outputs);
        }
        if let Some(subscriber) = self.slots.subscriber_mut(number) {
            return subscriber.forward(frame, request_id, deadline, self.terms.epoch_of(number), now, &mut self.cx);
        }
        let waiter = Waiter::Local(request_id, deadline);
        let stage = self.cx.config.limits.awaited_stage(&frame.room, self.terms.is_alone(number));
        if stage == Some(WriteStage::Durable)
            && let Some(queue) = self.stored_ids.queue(number, now_ms, &mut self.cx)
        {
            if let Err((request_id, refusal)) = queue.push(frame, request_id, deadline) {
                self.cx.outputs.send_reply(request_id, refusal);
            }
            return;
        }
        let result = match self.append(frame, is_new, now, now_ms) {
            // The original position is no longer known, so the publish may have taken effect.
            None | Some(PublishOutcome::OutOfOrder | PublishOutcome::Ignore) => Some(Err(Refusal::Timeout)),
            Some(outcome) => self.apply_outcome(number, outcome, waiter, now_ms),
        };
        if let Some(result) = result {
            reply(number, waiter, result, stage, &mut self.cx);
        }
    }

    /// On the owner: handles a publish that another node forwarded.
    pub(crate) fn handle_remote_publish(&mut self, from: NodeId, frame: Frame, now: Instant, now_ms: u64) {
        let (number, origin) = (frame.slot, frame.origin);

        self.open(number);
        if self.terms.get(number).is_some_and(TermState::is_closed) {
            // The slot accepts no publishes for now. Dropping this one is safe: its origin resends it, to this node or
            // to the next owner.
            return;
        }
        let may_be_old = self.cx.timers.follows_long_pause(now) || self.cx.liveness.follows_long_silence(from, now);
        if may_be_old && self.slots.is_owned(number) {
            // Another epoch may have accepted this publish long ago, and the present time would misplace it in the
            // merge. If not, its origin still has it.
            return self.cx.send(from, number, Control::Resend { slot: number }.encode());
        }
        let stage = self.cx.config.limits.awaited_stage(&frame.room, self.terms.is_alone(number));
        let is_new_to_members = origin.shard == MERGED && !frame.is_history_only();
        let Some(outcome) = self.append(frame, false, now, now_ms) else {
            return self.terms.send_not_owner(from, number, &mut self.cx);
        };
        if let (true, PublishOutcome::Appended(position)) = (is_new_to_members, &outcome)
            && let Some(owner_state) = self.terms.as_owner_mut(number)
        {
            // Clients in the other epoch have already received this merged frame, and move here if their owner dies.
            // They must not receive it again.
            owner_state.defer_until_committed(position.n);
        }
        if matches!(outcome, PublishOutcome::OutOfOrder) {
            return self.cx.send(from, number, Control::Resend { slot: number }.encode());
        }
        self.cx.stats.accepted_from_peers +=
            u64::from(matches!(outcome, PublishOutcome::Committed(..) | PublishOutcome::Appended(_)));
        let waiter = Waiter::Remote { node: from, shard: origin.shard, oseq: origin.oseq };
        if let Some(result) = self.apply_outcome(number, outcome, waiter, now_ms) {
            reply(number, waiter, result, stage, &mut self.cx);
        }
    }

    /// Appends a publish to the log of a slot that this node owns, unless it is a duplicate or has to be refused.
    fn append(&mut self, frame: Frame, is_new: bool, now: Instant, now_ms: u64) -> Option<PublishOutcome> {
        let number = frame.slot;
        let (storage, alone, remember) =
            (self.terms.storage_of(number, &self.cx), self.terms.is_alone(number), self.terms.contains(number));
        let (storage, remember) = (storage.and(self.admits_rewrite(&frame)), remember || frame.is_restored());
        let deleted_ms = if frame.origin.shard == MERGED || frame.is_restored() {
            self.cx.disk.removals().deleted_ms(&frame.room)
        } else {
            None
        };
        let rules =
            PublishContext { limits: &self.cx.config.limits, storage, alone, remember, deleted_ms, now, now_ms };
        Some(self.slots.log_mut(number)?.publish(frame, is_new, &rules))
    }

    /// Delivers or replicates a publish according to its outcome. Returns the reply if one is due now.
    pub(crate) fn apply_outcome(
        &mut self,
        number: u16,
        outcome: PublishOutcome,
        waiter: Waiter,
        now_ms: u64,
    ) -> Option<Result<Position, Refusal>> {
        match outcome {
            PublishOutcome::Committed(frame, position) => {
                fan_out(self.slots.log(number)?, &frame, || frame.encode(), &mut self.cx);
                if !self.cx.disk.is_sorted(number) {
                    // Only a tick starts the sort, and an owner without a replica has not touched the slot's term.
                    self.terms.active_mut().activate(number);
                }
                Some(Ok(position))
            }
            PublishOutcome::Appended(position) => {
                self.slots.log_mut(number)?.wait(position.n, waiter);
                self.owner(number)?.replicate_tail();
                if self.terms.is_alone(number) {
                    // Earlier frames are still in the tail, and there is no replica to ack them.
                    self.commit_tail(number, now_ms);
                }
                None
            }
            PublishOutcome::DuplicatePending(position) => {
                self.slots.log_mut(number)?.wait(position.n, waiter);
                None
            }
            PublishOutcome::Duplicate(position) => Some(Ok(position)),
            PublishOutcome::Refuse(why) => Some(Err(why)),
            PublishOutcome::OutOfOrder | PublishOutcome::Ignore => None,
        }
    }

    /// Handles an ack: the replica's highest offset and whether it is in sync, or the witness's confirmation of the
    /// term.
    pub(crate) fn handle_ack(
        &mut self,
        number: u16,
        from: Incarnation,
        id: TermId,
        (n, in_sync): (Option<u64>, bool),
        now: Instant,
        now_ms: u64,
    ) {
        let Some(state) = self.terms.get_mut(number) else { return };
        let term = state.term;
        if term.id != id {
            // The sender is in another term. Send it the current one.
            return self.cx.send_term_message(number, from, TermMessage::Exists(term));
        }
        if let Role::Observer(kept) = &mut state.role {
            // The previous replica can drop its copy once the new replica is in sync.
            let released = in_sync && term.triple.replica == Some(from);
            return *kept = kept.take().filter(|_| !released);
        }
        let Some(caught_up) = self.owner(number).and_then(|mut owner| owner.record_ack(from, n, in_sync)) else {
            return;
        };
        self.flush(number, now_ms);
        if caught_up {
            self.continue_moves(number, now, now_ms);
        }
    }

    /// Commits the acknowledged frames, then sends the replica those that now fit into its window.
    pub(crate) fn flush(&mut self, number: u16, now_ms: u64) {
        self.commit_tail(number, now_ms);
        if let Some(mut owner) = self.owner(number) {
            owner.replicate_tail();
        }
    }

    /// Commits the acknowledged frames, then serves the requests that were deferred until that commit.
    pub(crate) fn commit_tail(&mut self, number: u16, now_ms: u64) {
        let Some(mut owner) = self.owner(number) else { return };
        if owner.commit(now_ms) {
            let deferred = owner.take_deferred();
            self.serve_deferred(deferred);
        }
    }

    /// Sends the replies that waited for the store's confirmation `id`.
    pub(crate) fn release_replies(&mut self, id: u64, durable: bool) {
        for HeldReply { slot, to, position } in self.cx.durable_replies.take(id, &mut self.cx.outputs) {
            match to {
                _ if durable => send_reply(slot, to, Ok(position), &mut self.cx),
                // The frame is committed, so the refusal must not promise that the publish had no effect.
                Waiter::Local(..) => send_reply(slot, to, Err(Refusal::Timeout), &mut self.cx),
                // The other node resends the publish, to this owner or the next, until it times out.
                Waiter::Remote { .. } => {}
            }
        }
    }

    /// Publishes the frames that were held during a handover, a merge or a recovery scan, if the slot accepts publishes
    /// again.
    pub(crate) fn publish_held(&mut self, number: u16, now: Instant, now_ms: u64) {
        let owner_state =
            self.terms.get_mut(number).filter(|state| !state.is_closed()).and_then(|state| state.as_owner_mut());
        let Some(owner_state) = owner_state else { return };
        for (frame, request_id) in owner_state.backlog_mut().take_held() {
            self.publish_frame(frame, request_id, true, now, now_ms);
        }
    }
}

impl Owner<'_> {
    /// Sends the replica the unsent frames of the tail, as far as the window and the lane allow.
    pub(crate) fn replicate_tail(&mut self) {
        let (number, Owner { state, log, cx, .. }) = (self.number, self);
        let term = state.term;
        let (Some(replica), Some(owner_state)) = (term.triple.replica, state.as_owner_mut()) else { return };
        if !cx.liveness.reaches(replica) {
            return;
        }

        let progress = owner_state.progress_mut();
        let Some(window_end) = log.tail.front().map(|first| first.start + WINDOW_BYTES) else { return };
        for entry in log.tail_after(progress.unsent_after()).take_while(|entry| entry.start < window_end) {
            if !cx.pace.has_room(replica.node, number) {
                return cx.pace.wait(number);
            }
            if entry.encoded_in != term.id {
                (entry.encoded, entry.encoded_in) = (encode_replicate(term.id, &entry.frame), term.id);
            }
            progress.record_sent(entry.frame.n);
            cx.send(replica.node, number, entry.encoded.clone());
        }
    }

    /// Records an acknowledgement in the current term. Returns `None` unless it carries the replica's offset, and
    /// otherwise whether the replica has just come in sync.
    fn record_ack(&mut self, from: Incarnation, n: Option<u64>, complete: bool) -> Option<bool> {
        let (replica_set, lacks_quorum) = (self.state.term.triple, self.state.lacks_quorum());
        let owner_state = self.state.as_owner_mut()?;
        let n = n.map(|n| n.min(self.log.last_offset));
        let caught_up = owner_state.progress_mut().record_ack(replica_set, from, n, complete)?;
        if !lacks_quorum {
            owner_state.end_previous_epoch();
        }
        Some(caught_up)
    }

    /// Commits the frames that the replica has acknowledged, as far as the lanes have space, and replies to their
    /// publishers. Returns `false`, and commits nothing, during a handover, a merge or a recovery scan.
    fn commit(&mut self, now_ms: u64) -> bool {
        let (number, Owner { state, log, cx, .. }) = (self.number, self);
        let (false, Some(owner_state)) = (state.is_suspended(), state.as_owner()) else { return false };
        let upto = if state.is_alone() { u64::MAX } else { owner_state.progress().acked().unwrap_or(0) };
        let before = log.committed;
        while cx.pace.may_commit(number, log, upto, now_ms)
            && let Some(entry) = log.commit_next(upto, &cx.config.limits, now_ms)
        {
            let bytes = || if entry.encoded.is_empty() { entry.frame.encode() } else { plain(&entry.encoded) };
            fan_out(log, &entry.frame, bytes, cx);
            let position = Position { lineage: entry.frame.lineage, n: entry.frame.n };
            for waiter in entry.waiting {
                reply(
                    number,
                    waiter,
                    Ok(position),
                    cx.config.limits.awaited_stage(&entry.frame.room, state.is_alone()),
                    cx,
                );
            }
        }
        if log.committed != before {
            cx.outputs.schedule(Due::Commit, number);
        }
        true
    }
}

/// Passes a committed frame to the store, the subscribed nodes and the local shards with members. `bytes` is called
/// only if the encoding is needed.
fn fan_out(slot_log: &SlotLog, frame: &Arc<Frame>, bytes: impl FnOnce() -> Bytes, cx: &mut Context) {
    let bytes = LazyCell::new(bytes);

    let (nodes, shards, delivered) = slot_log
        .rooms
        .get(&frame.room)
        .map_or_else(Default::default, |room| (room.nodes.clone(), room.shards, room.delivered));
    for node in nodes {
        cx.send(node, frame.slot, bytes.clone());
    }
    if cx.config.limits.retention_of(&frame.room).size > 0 || frame.is_deletion() {
        cx.disk.append(frame.clone(), bytes.clone(), &mut cx.outputs);
    }
    if frame.room.holds_edits() {
        notify_subscribers(slot_log, frame, cx);
    }
    if frame.n > delivered {
        cx.outputs.deliver(shards, frame);
    }
}

/// Sends a publisher the result of its publish. An acknowledgement waits until the store's write has reached `stage`. A
/// frame that another node resends to merge two epochs always waits for the sync, because that node then deletes its
/// own durable copy.
fn reply(slot: u16, to: Waiter, result: Result<Position, Refusal>, stage: Option<WriteStage>, cx: &mut Context) {
    let is_merged = matches!(to, Waiter::Remote { node, shard: MERGED, .. } if node != cx.config.node);
    let stage = if is_merged { Some(WriteStage::Durable) } else { stage };
    match result.ok().zip(stage) {
        Some((position, stage)) => cx.durable_replies.hold(HeldReply { slot, to, position }, stage, &mut cx.outputs),
        None => send_reply(slot, to, result, cx),
    }
}

fn send_reply(slot: u16, to: Waiter, result: Result<Position, Refusal>, cx: &mut Context) {
    match to {
        Waiter::Local(request_id, _) => cx.outputs.send_reply(request_id, Answer::Published(result)),
        Waiter::Remote { node, shard, oseq } => {
            let reply = match result {
                Ok(Position { lineage: epoch, n }) => Control::Published { slot, shard, oseq, lineage: epoch, n },
                Err(why) => Control::Refused { slot, shard, oseq, why },
            };
            cx.send(node, slot, reply.encode());
        }
    }
}

/// The first publish sequence number (`oseq`) of the process with this `generation`, its start time in milliseconds.
///
/// An owner's reply names no generation, so a late reply to the previous process must not match a publish of this one.
/// The ranges do not overlap, because no shard publishes a thousand messages per millisecond. The result fits in the 40
/// bits that a merged frame has for the number.
pub(crate) fn first_oseq(generation: u64) -> u64 {
    (generation % (1 << 29)) << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_incarnations_use_disjoint_sequence_numbers() {
        let (incarnation, next) = (1_798_010_035_283, 1_798_010_037_283);
        assert!(
            first_oseq(next) - first_oseq(incarnation) >= 2_000_000,
            "two seconds at 1,000 publishes per millisecond"
        );
        assert!(
            (0..40).all(|bit| first_oseq(1 << bit) < 1 << 39),
            "the rest of an incarnation's publishes must also fit in 40 bits"
        );
    }
}
