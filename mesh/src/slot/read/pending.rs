//! Questions without an answer: whoever was asked does not lead the slot, or not any more.
//!
//! Invariants: somebody else may lead it in a moment, so what people of this node asked is asked again until its time is over;
//! nothing is asked twice at a time.

use std::time::Instant;

use super::{Asker, Reading, deferred::Early};
use crate::{
    room::RoomKey,
    slot::{
        Slots,
        log::Reply,
        pubsub::{Slot, Stream},
    },
};

impl Slots {
    /// A reading came to nothing.
    pub(crate) fn fail(&mut self, reading: &Reading) {
        if matches!(reading.asker, Asker::Stream) {
            return self.fill_again(&reading.room);
        }
        let until = reading.asker.deadline();
        let led_elsewhere = matches!(self.slots.get(reading.room.slot()), Some(Slot::Follower(_)));
        if led_elsewhere && until.zip(self.cx.timers.now()).is_some_and(|(until, now)| now < until) {
            self.unheard.push((reading.room.clone(), reading.asker));
        } else {
            reading.asker.refuse(&mut self.cx.outputs);
        }
    }

    /// A question that was to fill a stream came to nothing. A later one may have filled it, or may be about to: then the end of this
    /// one must not stop what goes on.
    fn fill_again(&mut self, room: &RoomKey) {
        let waits_for = match self.slots.followed(room).map(|followed| &followed.stream) {
            Some(Stream::Filling { read, .. }) => Some(*read),
            Some(Stream::Asking { .. } | Stream::Following) | None => None,
        };
        if waits_for.is_some_and(|read| !self.readings.contains_key(&read)) {
            if let Some(follower) = self.slots.follower_mut(room.slot()) {
                follower.ask_again(room);
            }
        }
    }

    /// Asks again what came to nothing since the last look.
    pub(crate) fn ask_unheard(&mut self, now: Instant, now_ms: u64) {
        for (room, asker) in std::mem::take(&mut self.unheard) {
            self.read_again(&room, asker, now, now_ms);
        }
    }

    /// Tells people of this node who have waited long enough, be it for a reading or for an owner that inherits.
    pub(crate) fn give_up_askers(&mut self, now: Instant) {
        let is_late = |asker: Asker| asker.deadline().is_some_and(|until| until <= now);
        let late = self.readings.iter().filter(|(_, reading)| is_late(reading.asker));
        let mut late: Vec<u64> = late.map(|(read, _)| *read).collect();
        late.sort_unstable();
        let late = late.into_iter().filter_map(|read| self.readings.remove(&read));
        let mut askers: Vec<Asker> = late.map(|reading| reading.asker).collect();
        for lead in self.terms.leads_mut() {
            lead.early.retain(|early| match early {
                Early::Asked(_, asker) if is_late(*asker) => {
                    askers.push(*asker);
                    false
                }
                Early::Asked(..) | Early::Interest(..) | Early::Read(..) => true,
            });
        }
        for asker in askers {
            asker.refuse(&mut self.cx.outputs);
        }
    }

    /// Readings of a slot that changed hands; they have to be started again.
    pub(crate) fn take_readings(&mut self, number: u16) -> Vec<(RoomKey, Asker)> {
        let of_slot = self.readings.iter().filter(|(_, reading)| reading.room.slot() == number);
        let mut reads: Vec<u64> = of_slot.map(|(read, _)| *read).collect();
        reads.sort_unstable();
        reads.into_iter().filter_map(|read| self.readings.remove(&read)).map(|r| (r.room, r.asker)).collect()
    }

    /// Starts again what was being read when the slot changed hands.
    pub(crate) fn read_again(&mut self, room: &RoomKey, asker: Asker, now: Instant, now_ms: u64) {
        match asker {
            Asker::Join(join) => self.join(room, join, now, now_ms),
            Asker::Page(page) => self.read_page(room, page, now_ms),
            Asker::Peer(request) => self.cx.outputs.respond(request, Reply::Unavailable.encode()),
            // The new owner's answer to our interest finds out again what is missing.
            Asker::Stream => {}
        }
    }
}
