//! Following: interest said to the owner, its stream checked frame by frame, and what is missing fetched.
//!
//! Invariants: the owner's `InterestAck` comes in the same lane as its frames, so what it says and what follows meet
//! exactly; members see rising `n` without a gap or are told (`Output::Gap`); only the slot's owner is believed.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;

use super::{
    open_slots::Slot,
    subscriber::{Accepted, Followed, Held, Stream},
};
use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        Found, Slots, Stamp,
        context::Due,
        log::{MERGED, Range, RoomFacts},
        read::{Early, PendingJoin},
    },
    wire::{
        message::{Control, DecodeError, Frame, LaneMessage},
        notice::Notice,
    },
};

impl Slots {
    /// One application frame from a peer's lane. An error means the bytes were dropped and nothing changed.
    pub fn handle_frame(&mut self, from: NodeId, bytes: &Bytes, now: Instant, now_ms: u64) -> Result<(), DecodeError> {
        // The lane's buffer holds many frames; a copy keeps one quiet room from pinning all of it.
        let bytes = Bytes::copy_from_slice(bytes);
        self.cx.liveness.note_heard(from, now);
        if Notice::is(&bytes) {
            return Notice::decode(&bytes).map(|notice| self.handle_notice(from, notice));
        }
        match LaneMessage::decode(&bytes)? {
            LaneMessage::Frame(frame) if frame.slot != frame.room.slot() => Err(DecodeError::MalformedName),
            LaneMessage::Frame(frame) if frame.term == 0 => {
                if frame.origin.node == from && frame.is_volatile() {
                    self.handle_volatile_publish(from, frame, now);
                } else if frame.origin.node == from {
                    self.handle_remote_publish(from, frame, now, now_ms);
                }
                Ok(())
            }
            LaneMessage::Frame(frame) if frame.is_volatile() => {
                self.handle_volatile(from, &Arc::new(frame));
                Ok(())
            }
            LaneMessage::Frame(frame) => {
                self.handle_stamped(from, &Arc::new(frame), now);
                Ok(())
            }
            LaneMessage::Keep(term, frame) => {
                self.handle_keep(from, term, frame, bytes.clone());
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
            Control::InterestAdd { room } => self.handle_interest(from, &key(room)?),
            Control::InterestDrop { room } => {
                let room = key(room)?;
                let slot = room.slot();
                if let Some(owner) = self.slots.book_mut(slot)
                    && let Some(room) = owner.rooms.get_mut(&room)
                {
                    room.nodes.retain(|node| *node != from);
                    self.cx.outputs.schedule(Due::Leases, slot);
                }
            }
            Control::InterestAck { room, lineage, head, last } => {
                let facts = RoomFacts { lineage, head, last };
                self.handle_interest_ack(from, &key(room)?, facts, now, now_ms);
            }
            Control::Published { slot, shard: MERGED, oseq, .. } => {
                self.handle_merged(slot, from, oseq, None, now, now_ms);
            }
            Control::Refused { slot, shard: MERGED, oseq, why } => {
                self.handle_merged(slot, from, oseq, Some(why), now, now_ms);
            }
            Control::Published { slot, oseq, lineage, n, shard: _ } => {
                self.handle_published(from, slot, oseq, Ok(Stamp { lineage, n }));
            }
            Control::Refused { slot, oseq, why, shard: _ } => self.handle_published(from, slot, oseq, Err(why)),
            Control::NotOwner { slot } => {
                self.say_again(from, slot, now);
                self.distrust_presence(from, slot, now);
            }
            Control::Resend { slot } => self.say_again(from, slot, now),
            Control::Resync { shard, of, lane } => self.handle_resync(from, (shard, of), lane, now, now_ms),
            Control::InterestDigest(slot, rooms, sum) => self.handle_digest(from, slot, (rooms, sum)),
            Control::InterestLost(slot) => self.handle_interest_lost(from, slot, now),
            Control::Presence { room, said } => self.handle_said(from, &key(room)?, said, now, now_ms)?,
            Control::Slot { slot, say } => self.handle_say(from, slot, say, now, now_ms),
            Control::Told { shard, of, lane } => self.cx.liveness.handle_told(from, (shard, of), lane, now),
            Control::LeaseAsk { room } => {
                self.handle_lease_ask(from, &key(room)?, now);
            }
            Control::Lease { room, upto, nodes } => self.handle_lease(from, &key(room)?, (upto, nodes), now),
            Control::Beat => {}
        }
        Ok(())
    }

    /// A peer has members of `room`: from here on it gets the frames, and is told where it starts.
    pub(crate) fn handle_interest(&mut self, from: NodeId, room: &RoomKey) {
        let number = room.slot();
        if self.owner(number).is_some_and(|mut owner| owner.defer(|| Early::Interest(from, room.clone()))) {
            return;
        }
        let Slot::Owner(owner) = self.slot(number) else {
            return self.terms.say_not_owner(from, number, &mut self.cx);
        };
        let owned = owner.room(room);
        if !owned.nodes.contains(&from) {
            owned.nodes.push(from);
        }
        let RoomFacts { lineage, head, last } = owner.facts(room);
        let ack = Control::InterestAck { room: room.as_bytes(), lineage, head, last }.encode();
        self.cx.send(from, number, ack);
        self.cx.outputs.schedule(Due::Leases, number);
    }

    /// Says to the owner that this node wants `room`.
    pub(crate) fn announce(&mut self, number: u16, room: &RoomKey, now: Instant) {
        let Some((owner, follower)) = self.reachable(number) else { return };
        if let Some(Followed { stream: Stream::Asking { asked_at, .. }, .. }) = follower.rooms.get_mut(room) {
            *asked_at = Some(now);
            self.cx.send(owner, number, Control::InterestAdd { room: room.as_bytes() }.encode());
        }
    }

    /// The owner's answer: the stream of `room` starts here.
    fn handle_interest_ack(&mut self, from: NodeId, room: &RoomKey, facts: RoomFacts, now: Instant, now_ms: u64) {
        let number = room.slot();
        let Some(follower) = self.slots.follower_mut(number) else { return };
        if follower.owner != Some(from) {
            return;
        }
        let Some(followed) = follower.rooms.get_mut(room) else {
            // Everybody left before the answer came.
            return self.cx.send(from, number, Control::InterestDrop { room: room.as_bytes() }.encode());
        };
        if followed.is_following() {
            return;
        }
        let known = followed.lineage;
        if known == Some(facts.lineage) && facts.last > followed.last {
            followed.head = facts.head;
            let (after, size) = (followed.last, self.cx.config.limits.kept(room).size);
            let (upto, of) = (facts.last, facts.lineage);
            return self.fill(room, Range { after, upto, of, count: size, newest: true, size, oldest_ms: 0 });
        }
        if known != Some(facts.lineage) {
            followed.log.clear();
        }
        followed.lineage = Some(facts.lineage);
        followed.head = facts.head;
        followed.last = if known == Some(facts.lineage) { followed.last } else { facts.last };
        followed.stream = Stream::Following;
        if known.is_some_and(|known| known != facts.lineage) {
            self.gap(room);
        }
        self.serve_joins(room, now, now_ms);
    }

    /// Joins that waited for the stream to open.
    fn serve_joins(&mut self, room: &RoomKey, now: Instant, now_ms: u64) {
        if let Some(followed) = self.slots.followed(room) {
            for join in std::mem::take(&mut followed.joins) {
                self.join(room, join, now, now_ms);
            }
        }
    }

    /// A frame the owner stamped.
    fn handle_stamped(&mut self, from: NodeId, frame: &Arc<Frame>, now: Instant) {
        let limits = self.cx.config.limits.clone();
        let Some(follower) = self.slots.follower_mut(frame.slot) else { return };
        if follower.owner != Some(from) {
            return;
        }
        let Some(followed) = follower.rooms.get_mut(&frame.room) else { return };
        match &mut followed.stream {
            Stream::Asking { whole: false, .. } => {}
            Stream::Filling { held, .. } => {
                if !held.push(frame.clone()) {
                    self.ask_again_now(&frame.room, now);
                }
            }
            Stream::Following | Stream::Asking { whole: true, .. } => match followed.accept(frame, &limits) {
                Accepted::Next => {
                    let shards = followed.shards;
                    self.cx.outputs.deliver(shards, frame);
                }
                Accepted::Repeat => {}
                Accepted::Gap => self.ask_again_now(&frame.room, now),
            },
        }
    }

    /// The stream of `room` is broken: ask the owner where it stands.
    pub(crate) fn ask_again_now(&mut self, room: &RoomKey, now: Instant) {
        self.ask_again(room);
        self.announce(room.slot(), room, now);
        self.attend(room.slot(), now);
    }

    pub(crate) fn ask_again(&mut self, room: &RoomKey) {
        if let Some(followed) = self.slots.followed(room) {
            followed.stream = Stream::Asking { asked_at: None, whole: false };
        }
    }

    /// Keeps a join until the owner has said where `room` stands, and asks it, unless it is being asked. Joins that come meanwhile
    /// and mind what is on its way here share the next question.
    pub(crate) fn wait_for_owner(&mut self, room: &RoomKey, mut join: PendingJoin, now: Instant) {
        let Some(followed) = self.slots.followed(room) else { return };
        let checks = followed.is_following();
        if checks {
            followed.stream = Stream::Asking { asked_at: None, whole: true };
        }
        if checks || (followed.lineage.is_none() && followed.joins.is_empty()) {
            self.announce(room.slot(), room, now);
        }
        if let Some(followed) = self.slots.followed(room) {
            join.checked |= followed.was_asked_at(now);
            followed.joins.push(join);
        }
        self.attend(room.slot(), now);
    }

    fn fill(&mut self, room: &RoomKey, range: Range) {
        let read = self.cx.outputs.next_id();
        if let Some(followed) = self.slots.followed(room) {
            followed.stream = Stream::Filling { read, upto: range.upto, held: Held::default() };
        }
        self.fetch_missing(read, room, range);
    }

    /// What was missing, from the owner. Joins wait one tick longer: their turn comes with the next answer.
    pub(crate) fn handle_filled(&mut self, room: &RoomKey, read: u64, facts: RoomFacts, found: Found) {
        let limits = self.cx.config.limits.clone();
        let Some(followed) = self.slots.followed(room) else { return };
        let Stream::Filling { read: expected, upto, held } = &mut followed.stream else { return };
        if *expected != read {
            return;
        }
        if followed.lineage != Some(facts.lineage) {
            return self.ask_again(room);
        }
        let (upto, held) = (*upto, std::mem::take(held));
        let shards = followed.shards;
        followed.stream = Stream::Following;
        // What the members get, in order: a frame, or the position behind which something could not be had.
        let mut news: Vec<Result<Arc<Frame>, u64>> = Vec::new();
        for frame in found.frames {
            if frame.n > followed.last {
                news.extend(followed.skip_to(frame.prev).map(Err));
                followed.advance(&frame, &limits);
                news.push(Ok(frame));
            }
        }
        news.extend(followed.skip_to(upto).map(Err));
        let mut broken = false;
        for frame in held.into_frames() {
            broken |= frame.prev > followed.last;
            if !broken && frame.n > followed.last {
                followed.advance(&frame, &limits);
                news.push(Ok(frame));
            }
        }
        for new in news {
            match new {
                Ok(frame) => self.cx.outputs.deliver(shards, &frame),
                Err(n) => self.cx.outputs.gap_at(room, shards, Stamp { lineage: facts.lineage, n }),
            }
        }
        if broken {
            // What was held has a hole of its own: the owner is asked where it stands, and that is filled too.
            self.ask_again(room);
        }
    }

    /// Joins of rooms whose stream is open again.
    pub(crate) fn ready_joins(&mut self, number: u16) -> Vec<(RoomKey, Vec<PendingJoin>)> {
        let Some(follower) = self.slots.follower_mut(number) else { return Vec::new() };
        let open = follower.rooms.iter_mut().filter(|(_, room)| room.is_following() && !room.joins.is_empty());
        open.map(|(key, room)| (key.clone(), std::mem::take(&mut room.joins))).collect()
    }
}
