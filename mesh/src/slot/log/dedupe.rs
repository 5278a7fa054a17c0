//! Exactly-once publishing: the owner records recent publishes, so that a resend or a repeated `id` gets the original
//! reply and is not delivered again. This resembles Kafka's idempotent producer.
//!
//! Invariants:
//! - Per origin (node and shard), only rising sequence numbers (`oseq`) of the newest generation are accepted, each
//!   only after the publish that the origin sent before it.
//! - An `id` is remembered in its room for `ID_WINDOW`. A slot holds at most `IDS_MAX` ids and evicts the oldest first.
//! - A publish that another epoch may also hold is remembered for as long as a merge may resend it, whatever its origin
//!   publishes meanwhile.

use std::{
    collections::{HashMap, VecDeque},
    hash::Hash,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::Position;
use crate::{
    NodeId,
    room::RoomKey,
    wire::message::{Origin, Refusal},
};

/// How long a publisher's `id` is remembered.
pub(crate) const ID_WINDOW: Duration = Duration::from_secs(120);
/// The most ids remembered per slot. Beyond this, the oldest is evicted early.
const IDS_MAX: usize = 16_384;
/// How long a publish that may be in two epochs is remembered. If a later merge resends it, sorting removes the
/// duplicate.
pub(crate) const RESENT_WINDOW: Duration = Duration::from_secs(600);
/// The most publishes per slot that are remembered because they may be in two epochs.
const RESENT_MAX: usize = 16_384;
/// The replies retained per origin shard. This exceeds the publishes that an origin can have in flight
/// (`PENDING_MAX`), so every resend gets its reply.
pub(crate) const RECENT_MAX: usize = 2_048;

/// The result of checking a publish for duplicates before it gets an offset.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DedupeCheck {
    /// The publish is new and in order.
    New,
    /// A duplicate, with the original reply.
    Duplicate(Result<Position, Refusal>),
    /// The publish is new, but an earlier one from the same origin is missing. Both must be resent, in order.
    OutOfOrder,
    /// The publish is from an earlier incarnation, or so old that its reply was evicted. It must not get an offset
    /// again.
    Stale,
}

#[derive(Debug, Default)]
struct HighWaterMark {
    generation: u64,
    high: u64,
    /// Recent replies, sorted by the publish's sequence number (`oseq`).
    recent: VecDeque<(u64, Result<Position, Refusal>)>,
    /// `high` at the start of the previous and of the current period, and the end of the current one.
    period_starts: [u64; 2],
    period_end: Option<Instant>,
}

impl HighWaterMark {
    /// Forgets the replies from before the previous period. A period lasts at least [`RESENT_WINDOW`], and ends only while
    /// its origin is reachable. So the replies to one that is cut off stay until a merge has had time to resend them.
    fn age(&mut self, now: Instant) {
        if self.period_end.is_some_and(|end| now < end) {
            return;
        }
        let [previous, current] = self.period_starts;
        self.recent.drain(..self.recent.partition_point(|(oseq, _)| *oseq <= previous));
        self.recent.shrink_to_fit();
        (self.period_starts, self.period_end) = ([current, self.high], Some(now + RESENT_WINDOW));
    }
}

/// A slot's deduplication state by origin: a high-water mark for each origin, and the publishes that may be in more
/// than one epoch.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// Boxed, because a table has space for at least four, and most slots have one or two origins.
    marks: HashMap<(NodeId, u8), Box<HighWaterMark>>,
    resent: Window<Origin>,
}

impl Origins {
    /// Checks whether a publish is a duplicate or out of order. `before` is the sequence number of the publish from the
    /// same origin that must precede it.
    pub(crate) fn check(&self, origin: Origin, before: u64) -> DedupeCheck {
        let fresh = |high: u64| if before <= high { DedupeCheck::New } else { DedupeCheck::OutOfOrder };
        let Some(mark) = self.marks.get(&(origin.node, origin.shard)) else { return fresh(0) };
        if origin.generation < mark.generation {
            return DedupeCheck::Stale;
        }
        if origin.generation > mark.generation {
            return fresh(0);
        }
        if origin.oseq > mark.high {
            return fresh(mark.high);
        }
        match mark.recent.binary_search_by_key(&origin.oseq, |(oseq, _)| *oseq) {
            Ok(at) => DedupeCheck::Duplicate(mark.recent[at].1),
            Err(_) => DedupeCheck::Stale,
        }
    }

    /// The position of this publish, if it was accepted before and is still remembered.
    pub(super) fn position_of(&self, origin: Origin) -> Option<Position> {
        self.resent.positions.get(&origin).copied().or_else(|| match self.check(origin, 0) {
            DedupeCheck::Duplicate(Ok(position)) => Some(position),
            DedupeCheck::Duplicate(Err(_)) | DedupeCheck::New | DedupeCheck::OutOfOrder | DedupeCheck::Stale => None,
        })
    }

    /// Records the position of a publish that another epoch may also hold.
    pub(crate) fn record_resent(&mut self, origin: Origin, position: Position, now: Instant) {
        self.resent.record(origin, position, now + RESENT_WINDOW, RESENT_MAX);
    }

    /// The publishes recorded by `record_resent`, oldest first.
    pub(crate) fn resent_publishes(&self) -> impl Iterator<Item = (Origin, Position)> {
        self.resent.recorded().map(|(origin, position)| (*origin, position))
    }

    /// Evicts the entries whose window has passed.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.resent.expire(now);
    }

    /// Forgets the old replies to origins that have stopped publishing.
    pub(crate) fn age(&mut self, is_reachable: impl Fn(NodeId) -> bool, now: Instant) {
        self.marks.iter_mut().filter(|((node, _), _)| is_reachable(*node)).for_each(|(_, mark)| mark.age(now));
    }

    /// Forgets the origins on nodes that have departed.
    pub(crate) fn forget(&mut self, has_departed: impl Fn(NodeId) -> bool) {
        let before = self.marks.len();
        self.marks.retain(|(node, _), _| !has_departed(*node));
        if self.marks.len() < before {
            self.marks.shrink_to_fit();
            self.resent.retain(|origin| !has_departed(origin.node));
        }
    }

    /// Records the reply to a publish, replacing any earlier reply.
    pub(crate) fn record(&mut self, origin: Origin, answer: Result<Position, Refusal>, now: Instant) {
        let mark = self.mark(origin, now);
        if origin.generation < mark.generation {
            return;
        }
        mark.age(now);
        mark.high = mark.high.max(origin.oseq);
        match mark.recent.binary_search_by_key(&origin.oseq, |(oseq, _)| *oseq) {
            Ok(at) => mark.recent[at].1 = answer,
            Err(at) => mark.recent.insert(at, (origin.oseq, answer)),
        }
        if mark.recent.len() > RECENT_MAX {
            mark.recent.pop_front();
        }
    }

    /// Exports the publishes up to the commit offset `shown`, for a backfill. Each origin's entries start with one that
    /// has a zero position and holds the origin's high-water mark from before those publishes.
    pub(crate) fn published(&self, committed: u64) -> Vec<(Origin, Position)> {
        let mut published = Vec::new();
        for ((node, shard), mark) in &self.marks {
            let origin = |oseq| Origin { node: *node, generation: mark.generation, shard: *shard, oseq };
            let before = mark.recent.front().map_or(mark.high, |(oseq, _)| oseq - 1);
            published.push((origin(before), Position { lineage: 0, n: 0 }));
            let accepted =
                mark.recent.iter().filter_map(|(oseq, answer)| answer.ok().map(|position| (*oseq, position)));
            published.extend(
                accepted
                    .filter(|(_, position)| position.n <= committed)
                    .map(|(oseq, position)| (origin(oseq), position)),
            );
        }
        published.sort_unstable_by_key(|(origin, _)| *origin);
        published
    }

    /// The origin's high-water mark. When a new incarnation appears, the publishes of the previous one are remembered
    /// separately, because another epoch may also hold them.
    fn mark(&mut self, origin: Origin, now: Instant) -> &mut HighWaterMark {
        let mark = self.marks.entry((origin.node, origin.shard)).or_default().as_mut();
        if origin.generation > mark.generation {
            let past =
                std::mem::replace(mark, HighWaterMark { generation: origin.generation, ..HighWaterMark::default() });
            for (oseq, answer) in past.recent {
                if let Ok(position) = answer {
                    let origin = Origin { generation: past.generation, oseq, ..origin };
                    self.resent.record(origin, position, now + RESENT_WINDOW, RESENT_MAX);
                }
            }
        }
        mark
    }

    /// Imports one entry of another node's `published` list.
    pub(crate) fn import(&mut self, origin: Origin, position: Position, now: Instant) {
        if position.lineage != 0 {
            return self.record(origin, Ok(position), now);
        }
        let mark = self.mark(origin, now);
        if origin.generation == mark.generation {
            mark.high = mark.high.max(origin.oseq);
        }
    }
}

/// The publishers' idempotency keys of a slot.
#[derive(Debug, Default)]
pub(crate) struct Ids(Window<(RoomKey, ByteString)>);

impl Ids {
    /// The position of the first publish with this `id` in `room`, if it is within the window.
    pub(crate) fn position_of(&mut self, room: &RoomKey, id: &ByteString, now: Instant) -> Option<Position> {
        self.expire(now);
        self.0.positions.get(&(room.clone(), id.clone())).copied()
    }

    /// Records the position for an `id`. The key is copied, because `room` and `id` would keep the buffer of their
    /// frame alive for the whole window.
    pub(crate) fn record(&mut self, room: &RoomKey, id: &ByteString, position: Position, now: Instant) {
        self.0.record((room.detached(), ByteString::from(&**id)), position, now + ID_WINDOW, IDS_MAX);
    }

    /// All remembered ids, oldest first.
    pub(crate) fn recorded(&self) -> impl Iterator<Item = (RoomKey, ByteString, Position)> {
        self.0.recorded().map(|((room, id), position)| (room.clone(), id.clone(), position))
    }

    /// Evicts the ids whose window has passed.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.expire(now);
    }
}

/// A map from keys to positions whose entries expire.
#[derive(Debug)]
struct Window<K> {
    positions: HashMap<K, Position>,
    order: VecDeque<(Instant, K)>,
}

impl<K> Default for Window<K> {
    fn default() -> Window<K> {
        Window { positions: HashMap::new(), order: VecDeque::new() }
    }
}

impl<K: Clone + Eq + Hash> Window<K> {
    /// Records a position with an expiry time. Beyond `most` entries, the oldest is evicted early.
    fn record(&mut self, key: K, position: Position, until: Instant, most: usize) {
        if self.positions.insert(key.clone(), position).is_some() {
            // The key keeps its original expiry time.
            return;
        }
        self.order.push_back((until, key));
        if self.order.len() > most {
            self.forget_oldest();
        }
    }

    fn recorded(&self) -> impl Iterator<Item = (&K, Position)> {
        self.order.iter().filter_map(|(_, key)| Some((key, *self.positions.get(key)?)))
    }

    fn expire(&mut self, now: Instant) {
        while self.order.front().is_some_and(|(until, _)| *until <= now) {
            self.forget_oldest();
        }
        if self.order.len() * 4 < self.order.capacity() {
            self.order.shrink_to(2 * self.order.len());
            self.positions.shrink_to(2 * self.order.len());
        }
    }

    fn retain(&mut self, keeps: impl Fn(&K) -> bool) {
        self.positions.retain(|key, _| keeps(key));
        self.order.retain(|(_, key)| keeps(key));
    }

    fn forget_oldest(&mut self) {
        if let Some((_, key)) = self.order.pop_front() {
            self.positions.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const POSITION: Position = Position { lineage: 1, n: 1 };

    fn origin(generation: u64, oseq: u64) -> Origin {
        Origin { node: NodeId(1), generation, shard: 0, oseq }
    }

    #[test]
    fn a_publish_is_new_once_and_only_after_the_one_before_it() {
        let (mut origins, now) = (Origins::default(), clock::now());
        assert_eq!(origins.check(origin(1, 5), 0), DedupeCheck::New);
        assert_eq!(origins.check(origin(1, 6), 5), DedupeCheck::OutOfOrder);
        origins.record(origin(1, 5), Ok(POSITION), now);
        assert_eq!(origins.check(origin(1, 5), 0), DedupeCheck::Duplicate(Ok(POSITION)));
        assert_eq!(origins.check(origin(1, 4), 0), DedupeCheck::Stale, "a later publish overtook it");
        assert_eq!(origins.check(origin(1, 9), 5), DedupeCheck::New);
        assert_eq!(origins.check(origin(1, 9), 8), DedupeCheck::OutOfOrder);
    }

    #[test]
    fn a_restarted_origin_starts_a_new_sequence_and_its_old_publishes_are_remembered() {
        let (mut origins, now) = (Origins::default(), clock::now());
        origins.record(origin(1, 5), Ok(POSITION), now);
        assert_eq!(origins.check(origin(2, 1), 0), DedupeCheck::New);
        assert_eq!(origins.check(origin(2, 2), 1), DedupeCheck::OutOfOrder);
        origins.record(origin(2, 1), Ok(POSITION), now);
        assert_eq!(origins.check(origin(1, 6), 0), DedupeCheck::Stale);
        assert_eq!(origins.position_of(origin(1, 5)), Some(POSITION), "a merge may resend it");
        origins.expire(now + RESENT_WINDOW);
        assert_eq!(origins.position_of(origin(1, 5)), None);
    }

    #[test]
    fn a_reply_is_forgotten_only_after_its_origin_has_published_for_a_whole_window() {
        let (mut origins, start) = (Origins::default(), clock::now());
        let mut publish = |oseq, windows| {
            origins.record(origin(1, oseq), Ok(POSITION), start + RESENT_WINDOW * windows);
            (1..=oseq).filter(|oseq| origins.position_of(origin(1, *oseq)).is_some()).collect::<Vec<_>>()
        };
        assert_eq!(publish(1, 0), [1]);
        assert_eq!(publish(2, 1), [1, 2]);
        assert_eq!(publish(3, 100), [1, 2, 3], "a long partition counts as one period");
        assert_eq!(publish(4, 100), [1, 2, 3, 4]);
        assert_eq!(publish(5, 101), [2, 3, 4, 5]);
        assert_eq!(publish(6, 102), [3, 4, 5, 6]);
        assert_eq!(origins.check(origin(1, 1), 0), DedupeCheck::Stale);
    }

    #[test]
    fn an_id_is_remembered_for_its_window_and_takes_no_memory_after_it() {
        let (mut ids, room, now) = (Ids::default(), RoomKey::new("/", "a"), clock::now());
        ids.record(&room, &"k".into(), POSITION, now);
        ids.expire(now + ID_WINDOW - Duration::from_millis(1));
        assert_eq!(ids.position_of(&room, &"k".into(), now), Some(POSITION));
        ids.expire(now + ID_WINDOW);
        assert_eq!((ids.0.positions.capacity(), ids.0.order.capacity()), (0, 0));
    }

    #[test]
    fn a_remembered_id_does_not_keep_the_buffer_of_its_frame() {
        let (mut ids, buffer) = (Ids::default(), bytes::Bytes::from(b"/\0akey and a large payload".to_vec()));
        let room = RoomKey::from_bytes(buffer.slice(..3)).unwrap();
        ids.record(&room, &ByteString::try_from(buffer.slice(3..6)).unwrap(), POSITION, clock::now());
        drop(room);
        assert_eq!(ids.position_of(&RoomKey::new("/", "a"), &"key".into(), clock::now()), Some(POSITION));
        assert!(buffer.is_unique());
    }
}
