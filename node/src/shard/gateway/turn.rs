//! The end of a turn: everything that was decided leaves, in batches.
//!
//! Invariants: slot outputs are performed in order; rooms are delivered before own answers are flushed only where that
//! keeps the order a client can observe; when a turn ends nothing waits that could have left, but for members of rooms who are
//! more than a turn serves.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Instant};

use bytes::Bytes;
use mesh::{
    LANES, NodeId, SendError,
    slot::{Effect, Output},
};
use persistence::Query;

use super::{Gateway, Task, reply, store::record};
use crate::{
    metrics::DropReason,
    shard::{message::Message, outbox::behind_max},
    util::clock,
};

/// Bytes of history one answer may hold. As JSON it stays below what a polling session may have waiting (4 MiB).
pub(super) const READ_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Rounds of one turn: what a round causes is done in the next, and the rest in the next turn.
const ROUNDS_MAX: usize = 8;

impl Gateway {
    /// An input follows; clients have said `heard` bytes since the last turn.
    pub(crate) fn begin_input(&mut self, heard: usize) {
        self.quota.note_input(clock::now);
        self.look_at_store(heard);
    }

    /// Ends a turn; what it returns has to be started.
    pub(crate) fn turn(&mut self, now: Instant) -> Vec<Task> {
        self.turned = now;
        self.renew_settings();
        if self.slots.poll_timeout().is_none_or(|at| at <= now) {
            self.look_at_store(0);
            if let Some(mesh) = &self.context.mesh {
                self.slots.set_expected_peers(mesh.seeded_peers());
                self.slots.look_at_traffic(|node| (0..LANES).map(|lane| mesh.received_bytes(node, lane)).sum(), now);
            }
            self.slots.handle_timeout(now, clock::wall_ms());
        }
        self.handle_timers(now);
        self.give_up_asks(now);
        self.give_up_surveys(now);
        self.settle_overdue(now);
        self.renew_sessions(now);
        self.relieve(now);
        let mut allowance = self.quota.take(now);
        for _ in 0..ROUNDS_MAX {
            self.perform_outputs();
            self.deliver_rooms(&mut allowance);
            self.flush_connections(now);
            if !self.is_unfinished() {
                break;
            }
        }
        self.send_events(now);
        self.hand_over(now);
        self.report_handover();
        self.count(now);
        self.tally.flush(&self.context.metrics);
        std::mem::take(&mut self.tasks)
    }

    /// Passes the last writes to the store, and returns the state of each slot for the next start.
    pub(crate) fn save_slots(&mut self) -> BTreeMap<u16, Bytes> {
        self.perform_outputs();
        self.keep();
        if self.context.mesh.is_some() {
            return self.slots.save(clock::wall_ms());
        }
        self.slots.to_resume().into_iter().map(|(slot, resume)| (slot, resume.encode())).collect()
    }

    /// The node may exit when no slot is held, so the reply waits until all frames for other nodes have been sent.
    fn report_handover(&mut self) {
        if self.handover_replies.is_empty() || self.has_more() {
            return;
        }
        let handover = self.slots.handover();
        for asked in self.handover_replies.drain(..) {
            reply(asked, handover);
        }
    }

    fn renew_settings(&mut self) {
        let current = self.context.settings();
        if !Arc::ptr_eq(&current, &self.settings) {
            self.rooms.set_log_bytes_max(behind_max(current.config.limits.queue_bytes.bytes()));
            self.settings = current.clone();
        }
    }

    /// When the next turn has to happen even if nothing arrives.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let timer = self.timers.peek().map(|Reverse((at, _))| *at);
        let waiting = [
            self.slots.poll_timeout(),
            self.asks.poll_timeout(),
            self.surveys.poll_timeout(),
            self.settling.poll_timeout(),
            self.recoverable.poll_timeout(),
        ];
        waiting.into_iter().chain([timer]).flatten().min()
    }

    /// Whether the next turn is due at once.
    pub(crate) fn has_more(&self) -> bool {
        self.is_unfinished() || self.rooms.are_behind()
    }

    /// Whether a round left something for the next.
    fn is_unfinished(&self) -> bool {
        !(self.dirty.is_empty() && self.broken.is_empty() && self.decided.is_empty()) || self.slots.has_output()
    }

    fn perform_outputs(&mut self) {
        self.tell_decided();
        while let Some(effect) = self.slots.poll_effect() {
            match effect {
                Effect::Output(output) => self.perform_output(output),
                Effect::Mark { slot, marker } => self.mark_slot(slot, marker),
                Effect::Confirm { slot, id } => self.confirm(slot, id),
            }
        }
    }

    fn perform_output(&mut self, output: Output) {
        match output {
            Output::Deliver { shard, frame } if shard == self.shard => self.handle_deliver(&frame),
            Output::Deliver { shard, frame } => self.tell_shard(shard, Message::Deliver { frame }),
            Output::Gap { shard, room, stamp } if shard == self.shard => self.handle_gap(&room, stamp),
            Output::Gap { shard, room, stamp } => self.tell_shard(shard, Message::Gap { room, stamp }),
            Output::Presence { shard, room, change } if shard == self.shard => self.handle_change(&room, &change),
            Output::Presence { shard, room, change } => self.tell_shard(shard, Message::Change { room, change }),
            Output::Answer { ask, answer } if ask.shard == self.shard => self.handle_answer(ask.token, answer),
            Output::Answer { ask, answer } => {
                self.tell_shard(ask.shard, Message::Answer { token: ask.token, answer });
            }
            Output::Send { to, lane, frame } => self.sends.push((to, lane, frame)),
            Output::Toss { to, lane, frame } => self.tosses.push((to, lane, frame)),
            Output::Append { frame, bytes } => self.appends.push(record(&frame, bytes)),
            Output::Read { read, room, after, upto, count, newest, size } => {
                let [limit, keep] = [count, size].map(|count| usize::try_from(count).unwrap_or(usize::MAX));
                let (slot, room, max_bytes) = (room.slot(), room.as_bytes().clone(), READ_BYTES_MAX);
                self.read(read, Query { slot, room, after, upto, limit, max_bytes, newest, keep });
            }
            Output::Scan { scan, slot, after } => self.scan(scan, slot, after),
            Output::Forget { slot } => self.forget_slot(slot),
            Output::Fetch { read, from, request } => self.tasks.push(Task::Fetch { read, from, request }),
            Output::Respond { request, body } => {
                if let Some(responder) = usize::try_from(request).ok().and_then(|r| self.requests.try_remove(r)) {
                    responder.answer(body);
                }
            }
        }
    }

    pub(super) fn tell_shard(&mut self, shard: u8, message: Message) {
        if let Some(outgoing) = self.outgoing.get_mut(usize::from(shard)) {
            outgoing.push(message);
        }
    }

    /// Gives every batch to its thread.
    fn hand_over(&mut self, now: Instant) {
        self.keep();
        for (shard, outgoing) in self.outgoing.iter_mut().enumerate() {
            if !outgoing.is_empty() {
                self.context.shards[shard].send_all(outgoing.drain(..));
            }
        }
        self.hand_outward();
        self.toss();
        if !self.sends.is_empty() {
            self.send(now);
        }
        if let Some(mesh) = &self.context.mesh {
            self.slots.look_at_lanes(|node, lane| mesh.queued_bytes(node, lane), now, clock::wall_ms());
        }
    }

    /// Gives peers what they may miss; what they will miss is counted.
    fn toss(&mut self) {
        let mut unreached = self.slots.take_unreached();
        let tosses = std::mem::take(&mut self.tosses);
        if let (Some(mesh), false) = (&self.context.mesh, tosses.is_empty()) {
            unreached += mesh.send_spare(tosses) as u64;
        }
        self.tally.unreached += unreached;
    }

    fn send(&mut self, now: Instant) {
        let Some(mesh) = &self.context.mesh else { return self.sends.clear() };
        let batch = std::mem::take(&mut self.sends);
        let to: Vec<(NodeId, u8)> = batch.iter().map(|(to, lane, _)| (*to, *lane)).collect();
        let Err(refused) = mesh.send_batch(batch) else { return };
        for (at, error) in refused.failures {
            self.tally.dropped.push(DropReason::Mesh);
            match to.get(at) {
                // Its end is reported by itself, and everything is said again when it is back; what nobody says again is over.
                Some((node, _)) if error == SendError::NoLink => self.lose_surveyed(*node, now),
                Some((node, lane)) => self.slots.handle_send_failed(*node, *lane, now),
                None => {}
            }
        }
    }
}
