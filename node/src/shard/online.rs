//! Sends the workers an event when a user comes online or goes offline.
//!
//! Users are hashed into buckets. Each bucket has an internal room, and uses two things that any room has:
//!
//! - Its **presence list** has a member for each user and shard with a socket of that user.
//! - Its **history** records what the application has been sent, so that this moves and survives with the room's slot.
//!
//! The shard that owns the room compares the two, and sends an event for each difference.
//!
//! | Module | Job |
//! |---|---|
//! | `members` | This shard's members of the lists |
//! | `statuses` | The comparison for one bucket, without I/O |
//! | `record` | The format of the history |
//! | `bucket` | Reads and writes the history of one bucket |
//! | `listeners` | The workers that receive the events |
//! | `saved` | A standalone node's copy, which outlasts the history |
//!
//! Invariant: a node opens no bucket until the cluster has had a worker with a handler for these events.

mod bucket;
mod listeners;
mod members;
mod record;
mod saved;
mod statuses;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{room::RoomKey, slot::Answer};
use serde_json::json;

use self::{bucket::Bucket, listeners::Listeners};
pub(crate) use self::{
    bucket::Slots,
    members::{Members, bucket_of},
};
use crate::{
    shard::env::Env,
    worker::{command::Handled, event::Event, link::Link},
};

/// How often the buckets check their owner and their timers.
const TICK: Duration = Duration::from_millis(250);

/// The buckets that one shard owns.
#[derive(Default)]
pub(crate) struct Online {
    /// The rooms whose slots run on this shard. Empty until a worker has listened.
    rooms: Vec<(u8, RoomKey)>,
    buckets: BTreeMap<u8, Bucket>,
    /// The buckets that have had an input in this turn.
    changed: BTreeSet<u8>,
    listeners: Listeners,
    next_tick: Option<Instant>,
}

impl Online {
    /// Updates the workers that receive the events.
    pub(crate) fn note_workers(&mut self, env: &Env, now: Instant) {
        self.listeners.update(env.context.workers.links());
        if !env.context.workers.uses_presence() {
            return;
        }
        if self.next_tick.replace(now).is_none() {
            let rooms = (0..=u8::MAX).map(|number| (number, RoomKey::of_users(number)));
            self.rooms = rooms.filter(|(_, room)| env.context.shard_of_slot(room.slot()) == env.shard).collect();
        }
    }

    /// Handles a member that has entered or left the list of a bucket.
    pub(crate) fn note_member(&mut self, env: &Env, id: &ByteString, slots: &impl Slots, now: Instant) {
        let Some((user, node)) = members::parse(id) else { return };
        let number = bucket_of(user);
        if let Some(bucket) = self.buckets.get_mut(&number) {
            // The members of a node that has failed are removed only after a grace period.
            let left_at = env.context.absences.down_since(node).unwrap_or(now);
            bucket.note_member(id, user, left_at + env.settings.config.workers.offline_after, slots);
            self.changed.insert(number);
        }
    }

    /// Handles a worker's `HANDLED`, and replies to it.
    pub(crate) fn note_handled(&mut self, env: &Env, link: &Link, handled: &Handled, now: Instant) {
        let number = bucket_of(&handled.user);
        let accepted = self.buckets.get_mut(&number).is_some_and(|bucket| bucket.note_handled(env, handled, now));
        self.changed.insert(number);
        link.queue(Event::Reply(handled.request, &json!({"accepted": accepted})));
    }

    /// Handles the reply to a bucket's read or write.
    pub(crate) fn note_answer(
        &mut self,
        env: &Env,
        request: (u8, u64),
        answer: Answer,
        slots: &impl Slots,
        now: Instant,
    ) {
        let (number, token) = request;
        if let Some(bucket) = self.buckets.get_mut(&number) {
            bucket.note_answer(env, token, answer, slots, now);
            self.changed.insert(number);
        }
    }

    /// Sends the events, reads and writes that are due.
    pub(crate) fn run(&mut self, env: &Env, slots: &mut impl Slots, now: Instant) {
        if self.next_tick.is_some_and(|at| at <= now) {
            self.next_tick = Some(now + TICK);
            for (number, room) in &self.rooms {
                if slots.owns(room) {
                    self.buckets.entry(*number).or_insert_with(|| Bucket::new(*number, room.clone(), now));
                    self.changed.insert(*number);
                } else {
                    self.buckets.remove(number);
                }
            }
        }
        while let Some(number) = self.changed.pop_first() {
            if let Some(bucket) = self.buckets.get_mut(&number).filter(|bucket| slots.owns(bucket.room())) {
                bucket.run(env, slots, &mut self.listeners, now);
            }
        }
    }

    /// Ends the grace period of the users who are not connected. Returns the number of users who are not offline yet.
    pub(crate) fn expire_users(&mut self, now: Instant) -> usize {
        self.changed.extend(self.buckets.keys());
        self.buckets.values_mut().map(|bucket| bucket.expire_users(now)).sum()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.next_tick
    }

    /// Writes the copies that are out of date, when the node stops. This blocks.
    pub(crate) fn save(&mut self, env: &Env) {
        self.buckets.values_mut().for_each(|bucket| bucket.save(env));
    }
}
