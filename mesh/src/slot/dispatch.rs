//! Routes what the driver reports to the component that handles it: views, links, messages from peers, and replies of
//! the store.
//!
//! Invariants: a message that cannot be decoded changes nothing; a peer's subscriptions last as long as its link.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;

use super::{
    Slots,
    context::{ScanPurpose, lane_of},
    log::{HistoryReply, MERGED, Position, Range, Resume, RoomState, Scanned},
    pending::DeferredRequest,
    pubsub::{handle_digest, renew_lease},
    replication::{serve_page, serve_scanned},
    scanning::{Scan, Scanner},
};
use crate::{
    LANES, NodeId, View,
    room::RoomKey,
    wire::{
        message::{Control, DecodeError, LaneMessage},
        notice::Notice,
        request::Request,
        term::{Incarnation, TermId, TermMessage},
    },
};

impl Slots {
    /// Handles a new cluster view, which may change the owners of slots.
    ///
    /// Until its first view a node counts as standalone, so a cluster node passes one before any request. A slot that
    /// was opened earlier continues in a new epoch, which merges with the cluster's as after a partition.
    pub fn handle_view(&mut self, view: &View, now: Instant, now_ms: u64) {
        self.cx.timers.set_time(now, now_ms);
        self.cx.timers.start_ticking(now);
        let standalone = self.slots.logs().map(|(number, _)| number).filter(|number| !self.terms.contains(*number));
        let standalone: Vec<u16> = standalone.collect();
        self.cx.liveness.note_view(view, now);
        standalone.into_iter().for_each(|number| self.begin_epoch(number, now, now_ms));
        self.terms.active_mut().activate_all();
        self.presence.handle_table(&view.table, now);
        let numbers: Vec<u16> = self.slots.subscribers().map(|(number, _)| number).collect();
        for number in numbers {
            self.reassign(number, now);
        }
        self.reassign_presence(now, now_ms);
    }

    /// Handles a new link to an incarnation of `node`, and sends everything that was waiting for it.
    pub fn handle_link_up(&mut self, node: NodeId, generation: u64, now: Instant, now_ms: u64) {
        self.cx.liveness.link_up(node, generation, now);
        self.terms.active_mut().activate_all();
        self.send_all_terms(node);
        for number in self.slots.logs().map(|(number, _)| number).collect::<Vec<_>>() {
            if let Some(mut owner) = self.owner(number) {
                owner.resume_replication(node);
            }
        }
        self.cx.pace.forget_overflows(node);
        self.slots.resubscribe(node, |_| true, |number| self.terms.epoch_of(number), now, &mut self.cx);
        self.presence.handle_link_up(node, now);
        self.perform_presence(now, now_ms);
    }

    /// Sends a newly linked peer all terms, followed by an end marker in each lane.
    fn send_all_terms(&mut self, node: NodeId) {
        for lane in 0..LANES {
            self.cx.send_store_state(node, u16::from(lane));
        }
        self.terms.send_terms(node, |_| true, &mut self.cx);
        self.cold_start.advertise(node, |_| true, &mut self.cx);
        let (shard, of) = (self.cx.config.shard, self.cx.config.shards);
        for lane in 0..LANES {
            self.cx.send(node, u16::from(lane), Control::Told { shard, of, lane }.encode());
        }
    }

    /// Handles a lost link: drops the subscriptions of `node`, and marks this node's subscriptions there as broken.
    pub fn handle_link_down(&mut self, node: NodeId, now: Instant, now_ms: u64) {
        self.cx.liveness.link_down(node);
        self.terms.active_mut().activate_all();
        self.cx.stores.forget_peer(node);
        self.cx.announcements.forget(node);
        self.cold_start.handle_link_down(node);
        self.cx.pace.forget_overflows(node);
        self.slots.handle_link_down(node, now, &mut self.cx);
        self.presence.handle_link_down(node, now);
        self.perform_presence(now, now_ms);
    }

    /// Handles a frame that was dropped because the lane to `node` is full. In the lane's slots that `node` owns,
    /// pending publishes are resent in order at the next retry. For the slots that this node owns, `node` must
    /// resubscribe.
    pub fn handle_send_failed(&mut self, node: NodeId, lane: u8, now: Instant) {
        self.slots.handle_overflow(node, lane, now, &mut self.cx);
        self.terms.handle_overflow(node, lane);
        self.presence.mark_stale(node, |number| lane_of(number) == lane, now);
        self.cx.pace.note_overflow(node, lane);
        self.cx.timers.sweep_soon(now);
    }

    /// Counts any bytes from a peer as a heartbeat, because its real heartbeats may be queued behind a large frame.
    /// `last_received` returns when a peer's bytes last arrived. Call this before [`Slots::handle_timeout`].
    pub fn update_traffic(&mut self, last_received: impl Fn(NodeId) -> Option<Instant>) {
        self.cx.liveness.note_traffic(last_received);
    }

    /// Handles one application frame from a peer's lane. On an error, the bytes are dropped and no slot changes.
    pub fn handle_frame(&mut self, from: NodeId, bytes: &Bytes, now: Instant, now_ms: u64) -> Result<(), DecodeError> {
        // The lane's buffer holds many frames. Copy this one so that a quiet room does not keep the whole buffer alive.
        let bytes = Bytes::copy_from_slice(bytes);
        self.cx.liveness.note_seen(from, now);
        if Notice::is(&bytes) {
            return self.handle_notice(from, &bytes, now, now_ms);
        }
        match LaneMessage::decode(&bytes)? {
            LaneMessage::Frame(frame) if frame.slot != frame.room.slot() => Err(DecodeError::MalformedName),
            LaneMessage::Frame(frame) if frame.term == 0 => {
                if frame.origin.node == from && frame.is_volatile() {
                    self.open(frame.slot);
                    if let Some(open) = self.slots.get_mut(frame.slot) {
                        open.relay_volatile(from, frame, &self.terms, now, &mut self.cx);
                    }
                } else if frame.origin.node == from {
                    self.handle_remote_publish(from, frame, now, now_ms);
                }
                Ok(())
            }
            LaneMessage::Frame(frame) if frame.is_volatile() => {
                if let Some(slot) = self.slots.get(frame.slot) {
                    slot.deliver_volatile(from, &Arc::new(frame), &mut self.cx);
                }
                Ok(())
            }
            LaneMessage::Frame(frame) => {
                if let Some(subscriber) = self.slots.subscriber_mut(frame.slot) {
                    subscriber.handle_committed_frame(from, &Arc::new(frame), now, &mut self.cx);
                }
                Ok(())
            }
            LaneMessage::Keep(term, frame) => {
                if let Some(state) = self.terms.get_mut(frame.slot) {
                    state.handle_replicate(from, term, frame, bytes.clone(), &mut self.cx);
                }
                Ok(())
            }
            LaneMessage::Control(control) => self.handle_control(from, control, now, now_ms),
        }
    }

    fn handle_control(
        &mut self,
        from: NodeId,
        control: Control<'_>,
        now: Instant,
        now_ms: u64,
    ) -> Result<(), DecodeError> {
        let key = |room: &[u8]| RoomKey::from_bytes(Bytes::copy_from_slice(room)).ok_or(DecodeError::MalformedName);
        match control {
            Control::InterestAdd { room } => self.handle_subscribe(from, &key(room)?),
            Control::InterestDrop { room } => self.slots.unsubscribe(from, &key(room)?, &mut self.cx),
            Control::InterestAck { room, lineage: epoch, head, last } => {
                let room_state = RoomState { epoch, head, last, is_moved: false, is_inherited: false };
                self.handle_subscribe_ack(from, &key(room)?, room_state, now, now_ms);
            }
            Control::Published { slot, shard: MERGED, oseq, .. } => {
                self.handle_merged(slot, from, oseq, now, now_ms);
            }
            // A refused frame of an epoch merge needs no handling: the merge resends it.
            Control::Refused { shard: MERGED, .. } => {}
            Control::Published { slot, oseq, lineage: epoch, n, shard: _ } => {
                self.slots.handle_published(from, slot, oseq, Ok(Position { lineage: epoch, n }), &mut self.cx);
            }
            Control::Refused { slot, oseq, why, shard: _ } => {
                self.slots.handle_published(from, slot, oseq, Err(why), &mut self.cx);
            }
            Control::NotOwner { slot } => {
                self.slots.schedule_resend(from, slot, now, &mut self.cx);
                self.presence.mark_stale(from, |number| number == slot, now);
            }
            Control::Resend { slot } => self.slots.schedule_resend(from, slot, now, &mut self.cx),
            Control::Resync { shard, of, lane } => self.handle_resync(from, (shard, of), lane, now, now_ms),
            Control::InterestDigest(slot, rooms, sum) => {
                handle_digest(from, slot, (rooms, sum), &mut self.slots, &self.terms, &mut self.cx);
            }
            Control::InterestLost(slot) => {
                self.slots.resubscribe(
                    from,
                    |number| number == slot,
                    |number| self.terms.epoch_of(number),
                    now,
                    &mut self.cx,
                );
            }
            Control::Presence { room, said: message } => {
                self.handle_presence_message(from, &key(room)?, message, now, now_ms)?;
            }
            Control::Slot { slot, say: message } => self.handle_term_message(from, slot, message, now, now_ms),
            Control::Told { shard, of, lane } => self.cx.liveness.handle_terms_sent(from, (shard, of), lane, now),
            Control::LeaseAsk { room } => {
                let room = key(room)?;
                renew_lease(self.slots.log_mut(room.slot()), from, &room, now, &mut self.cx);
            }
            Control::Lease { room, upto, nodes } => {
                let room = key(room)?;
                if let Some(subscriber) =
                    self.slots.subscriber_mut(room.slot()).filter(|slot| slot.owner() == Some(from))
                {
                    subscriber.leases_mut().update(&room, upto, nodes, now);
                }
            }
            Control::Beat => {}
        }
        Ok(())
    }

    /// Handles a peer's election, replication or merge message for a slot.
    pub(super) fn handle_term_message(
        &mut self,
        from: NodeId,
        number: u16,
        message: TermMessage,
        now: Instant,
        now_ms: u64,
    ) {
        let Some(from) = self.cx.liveness.linked_incarnation(from) else { return };
        match message {
            TermMessage::Ask { term, next } => {
                self.observe_term(number, from, term, now, now_ms);
                self.handle_vote_request(number, from, next, now, now_ms);
            }
            TermMessage::Exists(term) => self.observe_term(number, from, term, now, now_ms),
            TermMessage::Began { term, from: after, stamped, base } => {
                self.observe_term(number, from, term, now, now_ms);
                if self
                    .terms
                    .get_mut(number)
                    .is_some_and(|state| state.handle_term_start(number, from, &term, &mut self.cx))
                {
                    self.backfill.begin_backfill(
                        number,
                        term.id,
                        (after, stamped),
                        base,
                        &mut self.terms,
                        &mut self.cx,
                    );
                    self.terms.end_handover(number, now, &mut self.cx);
                }
                self.handle_commit(number, from, term.id, after, now, now_ms);
            }
            TermMessage::Ack { term, n, whole: complete } => {
                self.handle_ack(number, from, term, (n, complete), now, now_ms);
                self.continue_sort(number);
            }
            TermMessage::Shown { term, n } => self.handle_commit(number, from, term, n, now, now_ms),
            TermMessage::Yield { term } => {
                let transition = self.terms.handle_yield(number, from, &term, &self.slots, now, &mut self.cx);
                self.apply(number, transition, now, now_ms);
            }
            TermMessage::Welcome { term, known } => {
                if self.terms.handle_welcome(number, from, (term, known), &mut self.slots, now, &mut self.cx) {
                    self.merge(number, now, now_ms);
                }
            }
        }
    }

    /// On a replica: handles the owner's notice that the frames up to offset `n` are committed.
    fn handle_commit(&mut self, number: u16, from: Incarnation, id: TermId, n: u64, now: Instant, now_ms: u64) {
        if let Some(state) = self.terms.get_mut(number).filter(|state| state.trusts(from, id)) {
            state.commit_copy(number, n, &mut self.backfill, now, now_ms, &mut self.cx);
        }
    }

    fn handle_notice(&mut self, from: NodeId, bytes: &Bytes, now: Instant, now_ms: u64) -> Result<(), DecodeError> {
        let (notice, body) = Notice::decode(bytes)?;
        match notice {
            Notice::Store { failed } => self.cx.stores.note_peer(from, failed),
            Notice::AppliesRemovals => {}
            Notice::Edited { slot, .. } => {
                if let Some(subscriber) = self.slots.subscriber_mut(slot) {
                    subscriber.handle_edited(notice);
                }
            }
            Notice::Progress => self.cx.stats.progress.note_peer(),
            Notice::Holding { slot, holding } => {
                self.cold_start.handle_holding(from, slot, holding, &self.terms, &self.cx);
            }
            Notice::Evicted { slot, term } => {
                let remaining = Resume::decode(bytes.slice_ref(body)).ok_or(DecodeError::MalformedControl)?;
                if let Some(from) = self.cx.liveness.linked_incarnation(from)
                    && let Some(state) = self.terms.get_mut(slot).filter(|state| state.trusts(from, term))
                {
                    state.commit_copy(slot, remaining.n, &mut self.backfill, now, now_ms, &mut self.cx);
                    state.follow_evictions(&remaining);
                }
            }
        }
        Ok(())
    }

    /// Handles an owner's report that it dropped frames for this node: resubscribes to the rooms in that shard and
    /// lane.
    fn handle_resync(&mut self, from: NodeId, (shard, of): (u8, u8), lane: u8, now: Instant, now_ms: u64) {
        let of = u16::from(of.max(1));
        let selects = |number: u16| number % of == u16::from(shard) && lane_of(number) == lane;
        self.slots.resubscribe(from, selects, |number| self.terms.epoch_of(number), now, &mut self.cx);
        self.presence.resync(from, selects, now);
        self.perform_presence(now, now_ms);
    }

    /// Handles a peer's request for history, presence, a backfill page or a slot's replica set. `request` is the
    /// driver's id for it. The reply is `Output::Respond`.
    pub fn handle_history_request(&mut self, request: u64, body: &[u8]) {
        let parsed = match Request::decode(body) {
            Ok(Request::History { room, after, upto, of, count, newest, size, oldest_ms }) => {
                RoomKey::from_bytes(Bytes::copy_from_slice(room)).map(|room| {
                    let size = size.min(self.cx.config.limits.retention_of(&room).size);
                    let count = count.min(size);
                    (room, Range { after, upto, epoch: of, count, newest, size, oldest_ms })
                })
            }
            Ok(Request::Presence { room }) => return self.handle_presence_request(request, room),
            Ok(Request::Copy { slot, after }) => {
                if let Some(scan) = Scan::from_request(after) {
                    return self.serve_scan(slot, scan, Scanner::Peer(request));
                }
                let Slots { backfill, slots, terms, cx, .. } = self;
                return serve_page(request, slot, after, backfill, slots, terms, cx);
            }
            Ok(Request::Seats { slot }) => {
                return self.cx.outputs.respond(request, self.term_report(slot).encode());
            }
            Ok(Request::Figures | Request::Load | Request::Balance(_) | Request::Sockets { .. }) => None,
            Ok(Request::Facts { .. }) | Err(_) => None,
        };
        let Some((room, range)) = parsed else {
            return self.cx.outputs.respond(request, HistoryReply::Unavailable.encode());
        };
        if !self.try_defer(room.slot(), || DeferredRequest::Read(request, room.clone(), range)) {
            self.read_for_peer(request, room, range);
        }
    }

    /// Handles a peer's reply to `Output::Fetch`; `None` if the request failed.
    pub fn handle_fetched(&mut self, read: u64, body: Option<Bytes>, now_ms: u64) {
        if let Some(now) = self.cx.timers.now()
            && self.backfill.handle_backfill_reply(read, body.as_ref(), now, &mut self.terms, &mut self.cx)
        {
            return;
        }
        if self.reads.is_running(read) {
            self.reader().handle_fetched(read, body, now_ms);
        } else if !self.handle_page_fetched(read, body.as_ref()) {
            self.presence.handle_fetched(read, body, &mut self.cx);
        }
    }

    /// Handles the store's reply to `Output::Scan`; `None` if the read failed.
    pub fn handle_scanned(&mut self, scan: u64, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        match self.cx.scans.finish(scan) {
            Some(ScanPurpose::Peer(request, slot)) => serve_scanned(request, slot, scanned, &mut self.cx),
            Some(ScanPurpose::Merge(number)) => self.handle_merge_scanned(number, scanned, now, now_ms),
            Some(ScanPurpose::Sort(number)) => self.handle_sort_scanned(number, scan, scanned),
            Some(ScanPurpose::Page(number)) => self.handle_page_scanned(number, scan, scanned),
            Some(ScanPurpose::Ids(number)) => self.handle_ids_page(number, scanned.as_ref(), now, now_ms),
            Some(ScanPurpose::Recovery(number)) => self.handle_recovery_page(number, scanned, now, now_ms),
            None => {}
        }
    }

    /// Handles the store's reply to [`Output::Confirm`](super::Output::Confirm).
    pub fn handle_confirmed(&mut self, slot: u16, id: u64, durable: bool) {
        self.release_replies(id, durable);
        self.backfill.handle_confirmed(slot, id, durable, &mut self.terms, &mut self.cx);
    }

    /// Handles the loss of an unknown part of the store's content. This node backfills the slots that it replicates
    /// again, and hands those that it owns over to an in-sync replica.
    pub fn handle_store_loss(&mut self) {
        self.terms.active_mut().activate_all();
        self.backfill.handle_store_loss(&mut self.terms, &mut self.cx);
    }
}
