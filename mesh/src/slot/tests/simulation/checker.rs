//! The checker: verifies the delivery guarantees against the messages and replies that clients received.
//!
//! Invariants:
//! - The checker keeps all its records for the whole run.
//! - It uses only what clients can observe, except for which nodes hold a frame.
//! - The first violation ends the run.

use std::collections::{BTreeMap, BTreeSet};

use super::Ms;
use crate::slot::Position;

/// Identifies a message by its publisher and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(pub(super) u32, pub(super) u32);

impl Key {
    pub(super) fn of(publisher: usize, seq: u32) -> Key {
        Key(u32::try_from(publisher).unwrap(), seq)
    }

    pub(super) fn encode(self) -> [u8; 8] {
        ((u64::from(self.0) << 32) | u64::from(self.1)).to_be_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Key> {
        let word = u64::from_be_bytes(bytes.try_into().ok()?);
        Some(Key(u32::try_from(word >> 32).ok()?, u32::try_from(word & 0xffff_ffff).ok()?))
    }
}

/// A position in a room: epoch and offset.
pub(super) type LogPosition = (u64, u64);

/// The messages that one member received without interruption, from a join or gap to the next gap or leave.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub(super) epoch: u64,
    /// The offset after which the segment starts.
    pub(super) after: u64,
    pub(super) seen: Vec<(u64, Key)>,
    /// Messages that the member received earlier, perhaps in another epoch, and must not receive again.
    pub(super) known: BTreeSet<Key>,
    /// The member was still in the room at the end of the run.
    pub(super) open: bool,
}

impl Segment {
    pub(super) fn last(&self) -> u64 {
        self.seen.last().map_or(self.after, |(n, _)| *n)
    }
}

/// The checker's record of one published message.
#[derive(Clone, Debug, Default)]
pub(super) struct MessageRecord {
    pub(super) room: usize,
    pub(super) first_sent: Ms,
    pub(super) ack: Option<(Position, Ms)>,
    /// An attempt got no definite reply, so it may have taken effect.
    pub(super) unknown: bool,
    /// The publisher stayed on a healthy node until the reply, so the latency check applies.
    pub(super) undisturbed: bool,
    pub(super) attempts: u32,
    /// A sort gave the message a new position.
    pub(super) sorted: bool,
    /// An injected fault has destroyed the last durable copy.
    pub(super) destroyed: bool,
    /// The publisher repeated the message after all its holders had died, so members may receive it again.
    pub(super) orphaned: bool,
    /// A newer disk brought the message back after a restore, at a new position and with a gap notice.
    pub(super) merged_back: bool,
    /// The incarnations that stored the message, at any position, and have not deleted it.
    pub(super) holders: BTreeSet<(usize, u64)>,
    /// The incarnations that ever held the message.
    pub(super) held: BTreeSet<(usize, u64)>,
}

/// A request to delete a room's history.
pub(super) struct Deletion {
    pub(super) room: usize,
    pub(super) sent: Ms,
    pub(super) acked: Option<Ms>,
    /// An injected fault has destroyed the last durable copy of its record.
    pub(super) destroyed: bool,
}

/// The guarantees that a run must meet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Guarantees {
    /// No epoch may change and no message may be lost, whatever happens to a single node.
    pub(super) strict: bool,
    /// Messages acked within this time before a crash may be lost, as when no other node survives. No others
    /// may be lost, and with 0 none at all.
    pub(super) loss_window: Option<Ms>,
    /// The longest that a publisher on a healthy node may wait for its ack.
    pub(super) max_wait: Option<Ms>,
}

/// Records everything that clients observed, and the violations found.
#[derive(Default)]
pub(super) struct Checker {
    pub(super) rules: Guarantees,
    /// The delivered messages of each room, by position.
    delivered: Vec<BTreeMap<LogPosition, Key>>,
    /// The delivered messages by slot and position, because offsets are unique per slot.
    places: BTreeMap<(u16, LogPosition), Key>,
    pub(super) messages: BTreeMap<Key, MessageRecord>,
    segments: Vec<(usize, usize, Segment)>,
    pub(super) violations: Vec<String>,
    /// When processes were killed.
    pub(super) crashes: Vec<Ms>,
    /// The number of acked messages that were lost permissibly, because no holder survived.
    pub(super) lost: usize,
    pub(super) deletions: Vec<Deletion>,
    /// No clock was set, so merged history must be in the true order of publication.
    pub(super) clocks_agree: bool,
}

impl Checker {
    pub(super) fn new(rules: Guarantees, rooms: usize) -> Checker {
        Checker { rules, delivered: vec![BTreeMap::new(); rooms], clocks_agree: true, ..Checker::default() }
    }

    pub(super) fn report(&mut self, what: String) {
        self.violations.push(what);
    }

    /// Records that a client received a frame or its position, and checks that no other message has that position.
    /// Returns whether the position is new.
    pub(super) fn record_delivery(&mut self, room: usize, slot: u16, place: LogPosition, key: Key) -> bool {
        match self.places.insert((slot, place), key) {
            None => {
                self.delivered[room].insert(place, key);
                true
            }
            Some(before) if before == key => false,
            Some(before) => {
                self.report(format!("divergence: {before:?} and {key:?} both at {place:?} of room {room}"));
                false
            }
        }
    }

    /// Records the ack of a publish, and checks that it agrees with earlier acks.
    pub(super) fn record_ack(&mut self, key: Key, position: Position, now: Ms) {
        let Some(record) = self.messages.get_mut(&key) else { return };
        match record.ack {
            Some((first, _)) if first.lineage == position.lineage && first.n != position.n => {
                self.report(format!("two positions for {key:?}: {first:?} and {position:?}"));
            }
            Some(_) => {}
            None => record.ack = Some((position, now)),
        }
    }

    /// Records a finished segment: the member left, got a gap notice, or the run ended.
    pub(super) fn close(&mut self, member: usize, room: usize, segment: Segment) {
        self.segments.push((member, room, segment));
    }

    /// Checks that no member missed a message within a segment.
    pub(super) fn check_segments(&mut self) {
        for (member, room, segment) in std::mem::take(&mut self.segments) {
            let upto = if segment.open { u64::MAX } else { segment.last() };
            if upto <= segment.after {
                continue;
            }
            let range = (segment.epoch, segment.after + 1)..=(segment.epoch, upto);
            let was: Vec<(u64, Key)> = self.delivered[room].range(range).map(|(place, key)| (place.1, *key)).collect();
            // A join after a sort has a message only at its new position.
            let has_moved = |key: &Key| {
                self.messages
                    .get(key)
                    .is_some_and(|record| record.sorted && segment.seen.iter().any(|(_, seen)| seen == key))
            };
            // A cluster that starts from old copies cannot know what followed them.
            let is_destroyed =
                |key: &Key| self.messages.get(key).is_some_and(|record| record.destroyed || record.merged_back);
            let is_deleted = |(n, key): &(u64, Key)| {
                segment.seen.first().is_none_or(|(first, _)| n < first)
                    && self.messages.get(key).is_some_and(|record| self.may_be_deleted(record))
            };
            if let Some(missed) = was.iter().find(|frame| {
                !segment.seen.contains(frame)
                    && !segment.known.contains(&frame.1)
                    && !has_moved(&frame.1)
                    && !is_destroyed(&frame.1)
                    && !is_deleted(frame)
            }) {
                let (after, last) = (segment.after, segment.last());
                self.report(format!(
                    "gap undetected: member {member} of room {room} saw {after}..{last} of epoch {:x}{} without \
                     {missed:?}",
                    segment.epoch,
                    if segment.open { " and on" } else { "" },
                ));
            }
        }
    }

    /// Checks a room's final history for phantom, duplicate, moved and lost messages.
    pub(super) fn check_room(
        &mut self,
        room: usize,
        epoch: u64,
        history: &[(LogPosition, Key)],
        alive: &BTreeSet<(usize, u64)>,
    ) {
        let mut at: BTreeMap<Key, Vec<LogPosition>> = BTreeMap::new();
        for (place, key) in history {
            at.entry(*key).or_default().push(*place);
        }
        let mut found = Vec::new();
        for (key, places) in &at {
            match self.messages.get(key) {
                None => found.push(format!("phantom: {key:?} in room {room}")),
                Some(record) if record.room != room => found.push(format!("wrong room: {key:?} in room {room}")),
                Some(record) if record.ack.is_none() && !record.unknown => {
                    found.push(format!("phantom: {key:?} was refused and is in room {room} at {places:?}"));
                }
                Some(_) if places.len() > 1 => {
                    found.push(format!("duplicate: {key:?} is in room {room} at {places:x?}"));
                }
                Some(_) => {}
            }
        }
        for (key, record) in self.messages.iter().filter(|(_, record)| record.room == room) {
            let Some((position, acked)) = record.ack else { continue };
            // The ack may still have been on its way to the publisher at the crash.
            let late = |crash: &Ms| {
                self.rules.loss_window.is_some_and(|loss_window| {
                    loss_window > 0 && *crash >= record.first_sent && *crash <= acked + loss_window
                })
            };
            match at.get(key).map(Vec::as_slice) {
                Some(_) if self.must_be_deleted(record, acked) => {
                    found.push(format!("undeleted: {key:?} in room {room}"));
                }
                None if self.may_be_deleted(record) => {}
                Some([place])
                    if place.0 == position.lineage
                        && place.1 != position.n
                        && !record.sorted
                        && !record.merged_back =>
                {
                    found.push(format!("moved: {key:?} was acked as {position:?} and is at {place:?} of room {room}"));
                }
                Some(_) => {}
                None if record.destroyed || self.crashes.iter().any(late) => self.lost += 1,
                None if position.lineage == epoch => {
                    found.push(format!(
                        "lost: {key:?} was acked as {position:x?} and is missing from room {room}, in the same epoch"
                    ));
                }
                None if self.rules.strict
                    || self.rules.loss_window.is_some()
                    || record.holders.intersection(alive).next().is_some() =>
                {
                    let holders: Vec<_> = record.holders.intersection(alive).collect();
                    found.push(format!(
                        "lost: {key:?} was acked as {position:x?} and is missing from room {room}, although \
                         {holders:?} held it"
                    ));
                }
                None => self.lost += 1,
            }
        }
        self.violations.extend(found);
        self.check_order(room, history);
        if self.clocks_agree {
            self.check_publication_order(room, history);
        }
    }

    pub(super) fn may_repeat(&self, key: Key) -> bool {
        !self.rules.strict && self.messages.get(&key).is_some_and(|record| record.orphaned)
    }

    pub(super) fn may_be_deleted(&self, record: &MessageRecord) -> bool {
        let mut deletions = self.deletions.iter().filter(|deletion| deletion.room == record.room);
        deletions.any(|deletion| deletion.acked.is_none_or(|acked| record.first_sent <= acked))
    }

    fn must_be_deleted(&self, record: &MessageRecord, acked: Ms) -> bool {
        let mut deletions = self.deletions.iter().filter(|deletion| deletion.room == record.room);
        deletions.any(|deletion| deletion.acked.is_some() && !deletion.destroyed && acked < deletion.sent)
    }

    /// Checks that no message follows one that was sent after its ack, across all publishers and epochs.
    fn check_publication_order(&mut self, room: usize, history: &[(LogPosition, Key)]) {
        let mut latest = None;
        for (_, key) in history {
            let Some(record) = self.messages.get(key) else { continue };
            if let Some(((sent, before), (_, acked))) = latest.zip(record.ack)
                && acked < sent
            {
                self.violations.push(format!("unsorted: room {room}: {before:?} before {key:?}"));
            }
            latest = latest.max(Some((record.first_sent, *key)));
        }
    }

    /// Checks that a message acked before another was sent precedes it, for one publisher within one epoch. Merged
    /// messages are exempt, because their order depends on clocks.
    fn check_order(&mut self, room: usize, history: &[(LogPosition, Key)]) {
        let mut newest: BTreeMap<(u64, u32), (u64, Key)> = BTreeMap::new();
        for (place, key) in history {
            let Some(record) = self.messages.get(key) else { continue };
            if let Some((n, before)) = newest.get(&(place.0, key.0))
                && before.1 > key.1
                && record.attempts == 1
                && self.messages.get(before).is_some_and(|before| {
                    before.attempts == 1
                        && (!before.sorted || before.ack.is_some_and(|(position, _)| position.lineage == place.0))
                        && record
                            .ack
                            .is_some_and(|(position, at)| position.lineage == place.0 && at < before.first_sent)
                })
            {
                self.violations.push(format!("reordered: room {room}: {before:?} at {n} before {key:?} at {place:?}"));
            }
            newest.insert((place.0, key.0), (place.1, *key));
        }
    }

    /// The longest that a publisher on a healthy node waited for an ack, among messages first sent at or after `from`.
    pub(super) fn longest_wait(&self, from: Ms) -> Ms {
        let waits = self.messages.values().filter(|record| record.undisturbed && record.first_sent >= from);
        waits.filter_map(|record| Some(record.ack?.1 - record.first_sent)).max().unwrap_or_default()
    }
}
