//! The idempotency keys of a slot's recent publishes.
//!
//! Every stored event of a worker has a key of the form `\x01WORKER-NUMBER`. Such *numbered* keys are stored compactly,
//! as the number and a hash of the room. Any other key is stored as a string.
//!
//! Invariant: a key is remembered in its room for `ID_WINDOW`, unless the slot has more than `MAX` newer keys of the
//! same form (numbered or not).

use std::{
    collections::{HashMap, VecDeque},
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::numbered::{MAX, Numbered, Remembered};
use crate::{room::RoomKey, slot::log::Position};

/// How long a publisher's `id` is remembered.
pub(crate) const ID_WINDOW: Duration = Duration::from_secs(120);
const NUMBERED_PREFIX: char = '\u{1}';
/// The estimated bytes of memory for one idempotency key that is stored as text. This covers its room and id strings,
/// and its entries in a hash table and a queue.
const KEY_BYTES: usize = 384;

type Key = (RoomKey, ByteString);

/// The publishers' idempotency keys of a slot.
#[derive(Debug, Default)]
pub(crate) struct Ids {
    numbered: Numbered<String>,
    positions: HashMap<Key, Position>,
    /// The keys of `positions` with their expiry times, oldest first.
    order: VecDeque<(Instant, Key)>,
}

impl Ids {
    /// The position of the first publish with this `id` in `room`, if it is within the window.
    pub(crate) fn position_of(&mut self, room: &RoomKey, id: &ByteString, now: Instant) -> Option<Position> {
        let found = parse(id).and_then(|(source, number)| self.numbered.get(source, number, Some(now)));
        if let Some(found) = found.filter(|found| found.tag == tag(room)) {
            return Some(found.position);
        }
        if self.order.is_empty() {
            return None;
        }
        self.expire_keys(now);
        self.positions.get(&(room.clone(), id.clone())).copied()
    }

    /// Records the log position of the publish with this idempotency key. A known key keeps its original expiry time.
    pub(crate) fn record(&mut self, room: &RoomKey, id: &ByteString, position: Position, now: Instant) {
        if let Some((source, number)) = parse(id) {
            let tag = tag(room);
            if self.numbered.get(source, number, Some(now)).is_none_or(|known| known.tag == tag) {
                return self.numbered.record(source, Remembered { number, position, tag }, (now, now + ID_WINDOW));
            }
        }
        // Copies, because `room` and `id` would keep the buffer of their frame alive for the whole window.
        let key = (room.detached(), ByteString::from(&**id));
        if self.positions.insert(key.clone(), position).is_none() {
            self.order.push_back((now + ID_WINDOW, key));
        }
        if self.order.len() > MAX {
            self.forget_oldest();
        }
    }

    /// All remembered idempotency keys, with their rooms and positions. A key of the form `\x01WORKER-NUMBER` is stored
    /// with only a hash of its room. If no room in `rooms` has that hash, the key is returned with a placeholder room
    /// that [`Ids::record`] understands.
    pub(crate) fn recorded<'a>(
        &self,
        rooms: impl Iterator<Item = &'a RoomKey>,
    ) -> impl Iterator<Item = (RoomKey, ByteString, Position)> {
        let rooms: HashMap<u32, RoomKey> = rooms.map(|room| (tag(room), room.clone())).collect();
        let numbered = self.numbered.iter().map(move |(source, Remembered { number, position, tag })| {
            let room = rooms.get(&tag).cloned().unwrap_or_else(|| RoomKey::new("", &tag.to_string()));
            (room, format!("{NUMBERED_PREFIX}{source}-{number}").into(), position)
        });
        let others = self.order.iter().filter_map(|(_, key)| Some((key.clone(), *self.positions.get(key)?)));
        numbered.chain(others.map(|((room, id), position)| (room, id, position)))
    }

    /// Evicts the idempotency keys that are older than `ID_WINDOW`.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.numbered.expire(now);
        self.expire_keys(now);
    }

    pub(crate) fn memory(&self) -> usize {
        self.numbered.memory(String::capacity) + self.order.len() * KEY_BYTES
    }

    fn expire_keys(&mut self, now: Instant) {
        while self.order.front().is_some_and(|(until, _)| *until <= now) {
            self.forget_oldest();
        }
        if self.order.len() * 4 < self.order.capacity() {
            self.order.shrink_to(2 * self.order.len());
            self.positions.shrink_to(2 * self.order.len());
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((_, key)) = self.order.pop_front() {
            self.positions.remove(&key);
        }
    }
}

/// Splits an idempotency key of the form `\x01SOURCE-NUMBER`. `None` for any other key, and for a number with a leading
/// `0` or `+`, because the key could not be rebuilt from its parts.
fn parse(id: &str) -> Option<(&str, u64)> {
    let (source, number) = id.strip_prefix(NUMBERED_PREFIX)?.rsplit_once('-')?;
    Some((source, number.parse().ok().filter(|_| !number.starts_with(['0', '+']))?))
}

/// A 32-bit hash of a room, stored in place of the room's name to save memory. For a placeholder room from
/// [`Ids::recorded`], which has an empty namespace and a hash as its name, it returns that hash.
fn tag(room: &RoomKey) -> u32 {
    let carried = if room.namespace().is_empty() { room.room().parse().ok() } else { None };
    carried.unwrap_or_else(|| u32::try_from(xxhash_rust::xxh3::xxh3_64(room.as_bytes()) >> 32).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    fn at(n: u64) -> Position {
        Position { lineage: 0x9e37_79b9_7f4a_7c15, n: (1 << 43) + n }
    }

    fn id(number: u64) -> ByteString {
        format!("\u{1}0123456789abcdef-{number}").into()
    }

    #[test]
    fn an_id_is_remembered_in_its_room_for_its_window_and_takes_no_memory_after_it() {
        let ([a, b], now) = (["a", "b"].map(|name| RoomKey::new("/", name)), clock::now());
        for key in ["k".into(), id(7), "\u{1}w-007".into()] {
            let mut ids = Ids::default();
            ids.record(&a, &key, at(1), now);
            assert_eq!([ids.position_of(&b, &key, now), ids.position_of(&a, &"\u{1}w-7".into(), now)], [None; 2]);
            ids.record(&b, &key, at(2), now);
            let last = now + ID_WINDOW - Duration::from_millis(1);
            ids.expire(last);
            assert_eq!([&a, &b].map(|room| ids.position_of(room, &key, last)), [Some(at(1)), Some(at(2))]);
            assert_eq!([&a, &b].map(|room| ids.position_of(room, &key, now + ID_WINDOW)), [None; 2]);
            ids.expire(now + ID_WINDOW);
            assert_eq!((ids.memory(), ids.positions.capacity(), ids.order.capacity()), (0, 0, 0));
        }
    }

    #[test]
    fn an_id_that_arrives_out_of_order_is_remembered_and_a_flood_evicts_only_the_oldest_ids() {
        let (mut ids, room, now) = (Ids::default(), RoomKey::new("/", "a"), clock::now());
        (1..=500).filter(|n| *n != 100).for_each(|n| ids.record(&room, &id(n), at(n), now));
        assert_eq!(ids.position_of(&room, &id(100), now), None);
        ids.record(&room, &id(100), at(501), now);
        assert_eq!([99, 100].map(|n| ids.position_of(&room, &id(n), now)), [Some(at(99)), Some(at(501))]);
        (502..=40_000).for_each(|n| ids.record(&room, &id(n), at(n), now + Duration::from_micros(n)));
        assert!((40_001 - MAX as u64..=40_000).all(|n| ids.position_of(&room, &id(n), now) == Some(at(n))));
        assert!(ids.recorded([].into_iter()).count() < 20_000);
    }

    #[test]
    fn the_ids_of_two_minutes_at_3000_events_a_second_each_to_a_new_room_take_less_than_8_mib() {
        let (mut ids, now) = (Ids::default(), clock::now());
        // Record one slot's share of 3,000 events per second for 136 s: `ID_WINDOW`, plus the interval between two
        // sweeps.
        for n in 0..136 * 3_000 / u64::from(crate::SLOTS) {
            let time = now + Duration::from_millis(n * 1_365);
            ids.record(&RoomKey::new("/", &format!("job:{n}")), &id(1 + n * 4_096), at(n), time);
        }
        assert!(ids.memory() * usize::from(crate::SLOTS) < 8 << 20, "{}", ids.memory());
    }

    #[test]
    fn ids_can_be_copied_to_another_node_even_if_their_room_was_evicted() {
        let (mut ids, now) = (Ids::default(), clock::now());
        let [listed, evicted] = ["listed", "evicted"].map(|name| RoomKey::new("/", name));
        let all = [(&listed, id(1), at(1)), (&evicted, id(2), at(2)), (&evicted, "k".into(), at(3))];
        all.iter().for_each(|(room, id, position)| ids.record(room, id, *position, now));
        let (sent, mut copy) = (Vec::from_iter(ids.recorded([&listed].into_iter())), Ids::default());
        assert_eq!(sent[0], (listed.clone(), id(1), at(1)));
        sent.iter().for_each(|(room, id, position)| copy.record(room, id, *position, now));
        assert!(all.iter().all(|(room, id, position)| copy.position_of(room, id, now) == Some(*position)));
    }

    #[test]
    fn a_remembered_id_does_not_keep_the_buffer_of_its_frame() {
        let (mut ids, buffer) = (Ids::default(), bytes::Bytes::from(b"/\0akey and a large payload".to_vec()));
        let room = RoomKey::from_bytes(buffer.slice(..3)).unwrap();
        ids.record(&room, &ByteString::try_from(buffer.slice(3..6)).unwrap(), at(1), clock::now());
        drop(room);
        assert_eq!(ids.position_of(&RoomKey::new("/", "a"), &"key".into(), clock::now()), Some(at(1)));
        assert!(buffer.is_unique());
    }
}
