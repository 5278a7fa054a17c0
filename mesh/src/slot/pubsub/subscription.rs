//! Following: interest said to the owner, its stream checked frame by frame, and what is missing fetched.
//!
//! Invariants: the owner's `InterestAck` comes in the same lane as its frames, so what it says and what follows meet
//! exactly; members see rising `n` without a gap or are told (`Output::Gap`); only the slot's owner is believed.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;

use super::{digest::handle_digest, volatile::renew_lease};
use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        Slots, Stamp,
        log::{MERGED, RoomFacts},
        read::Early,
    },
    wire::{
        message::{Control, DecodeError, LaneMessage},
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
                    self.slot(frame.slot);
                    self.slots.entry(frame.slot).relay_volatile(from, frame, &self.terms, now, &mut self.cx);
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
                if let Some(follower) = self.slots.follower_mut(frame.slot) {
                    follower.handle_stamped(from, &Arc::new(frame), now, &mut self.cx);
                }
                Ok(())
            }
            LaneMessage::Keep(term, frame) => {
                if let Some(seat) = self.terms.get_mut(frame.slot) {
                    seat.handle_keep(from, term, frame, bytes.clone(), &mut self.cx);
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
            Control::InterestAdd { room } => self.handle_interest(from, &key(room)?),
            Control::InterestDrop { room } => self.slots.unsubscribe(from, &key(room)?, &mut self.cx),
            Control::InterestAck { room, lineage, head, last } => {
                let facts = RoomFacts { lineage, head, last };
                self.handle_interest_ack(from, &key(room)?, facts, now, now_ms);
            }
            Control::Published { slot, shard: MERGED, oseq, .. } => {
                self.handle_merged(slot, from, oseq, now, now_ms);
            }
            // The merge sends the frame again.
            Control::Refused { shard: MERGED, .. } => {}
            Control::Published { slot, oseq, lineage, n, shard: _ } => {
                self.slots.handle_published(from, slot, oseq, Ok(Stamp { lineage, n }), &mut self.cx);
            }
            Control::Refused { slot, oseq, why, shard: _ } => {
                self.slots.handle_published(from, slot, oseq, Err(why), &mut self.cx)
            }
            Control::NotOwner { slot } => {
                self.slots.say_again(from, slot, now, &mut self.cx);
                self.presence.distrust(from, |number| number == slot, now);
            }
            Control::Resend { slot } => self.slots.say_again(from, slot, now, &mut self.cx),
            Control::Resync { shard, of, lane } => self.handle_resync(from, (shard, of), lane, now, now_ms),
            Control::InterestDigest(slot, rooms, sum) => {
                handle_digest(from, slot, (rooms, sum), &mut self.slots, &self.terms, &mut self.cx)
            }
            Control::InterestLost(slot) => {
                self.slots.resubscribe(from, |number| number == slot, &self.terms, now, &mut self.cx)
            }
            Control::Presence { room, said } => self.handle_said(from, &key(room)?, said, now, now_ms)?,
            Control::Slot { slot, say } => self.handle_say(from, slot, say, now, now_ms),
            Control::Told { shard, of, lane } => self.cx.liveness.handle_told(from, (shard, of), lane, now),
            Control::LeaseAsk { room } => {
                let room = key(room)?;
                renew_lease(self.slots.book_mut(room.slot()), from, &room, now, &mut self.cx);
            }
            Control::Lease { room, upto, nodes } => {
                let room = key(room)?;
                if let Some(follower) = self.slots.follower_mut(room.slot()).filter(|slot| slot.owner() == Some(from)) {
                    follower.leases_mut().update(&room, upto, nodes, now);
                }
            }
            Control::Beat => {}
        }
        Ok(())
    }

    /// A peer has members of `room`: from here on it gets the frames, and is told where it starts.
    pub(crate) fn handle_interest(&mut self, from: NodeId, room: &RoomKey) {
        let number = room.slot();
        if self.defers(number, || Early::Interest(from, room.clone())) {
            return;
        }
        self.slot(number);
        if !self.slots.subscribe(from, room, &mut self.cx) {
            self.terms.say_not_owner(from, number, &mut self.cx);
        }
    }
}
