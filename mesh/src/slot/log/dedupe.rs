//! Exactly-once publishing: a slot's owner records recent publishes, so that a resend or a repeated idempotency key
//! (`id`) gets the original reply and is not delivered again. This resembles Kafka's idempotent producer.
//!
//! Invariants:
//! - Each *origin* (the node and shard that sends a publish) numbers its publishes (`oseq`). They are accepted only in
//!   that order, and only from the newest run of the origin's process.
//! - An `id` is remembered in its room for `ID_WINDOW`. A slot with too many evicts the oldest first.
//! - After a partition, the logs of two epochs are merged, and both may hold the same publish. Such a publish is
//!   remembered for as long as the merge may resend it, whatever its origin publishes meanwhile.

mod ids;
mod numbered;
mod rows;

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

pub(crate) use self::ids::{ID_WINDOW, Ids};
use self::{
    numbered::{Numbered, Remembered},
    rows::Rows,
};
use super::Position;
use crate::{
    NodeId,
    wire::message::{Origin, Refusal},
};

/// How long a publish that may be in two epochs is remembered. If a later merge resends it, sorting removes the
/// duplicate.
pub(crate) const RESENT_WINDOW: Duration = Duration::from_secs(600);
/// The replies retained per origin shard. This exceeds the publishes that an origin can have in flight
/// (`PENDING_MAX`), so every resend gets its reply.
pub(crate) const RECENT_MAX: usize = 2_048;
/// A stored reply is a row `[sequence number, epoch, offset]`. This value in place of the epoch marks a refused
/// publish. The offset's column then holds a retry delay, or `OTHER_REFUSAL` plus a code.
const REFUSED: u64 = u64::MAX;
const OTHER_REFUSAL: u64 = 1 << 32;

/// Identifies the sender of a publish: its node, its shard, and the generation (the run) of that node's process.
type Source = (NodeId, u8, u64);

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
    /// The replies to this sender's recent publishes, for answering resends. Each row is a publish's sequence number
    /// (`oseq`), epoch and offset.
    recent: Rows<3>,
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
        self.recent.retain(|[oseq, ..]| *oseq > previous);
        (self.period_starts, self.period_end) = ([current, self.high], Some(now + RESENT_WINDOW));
    }

    /// The sequence numbers and positions of the recent publishes that were accepted.
    fn accepted(&self) -> impl Iterator<Item = (u64, Position)> {
        self.recent.iter().filter_map(|row| Some((row[0], reply_of(row).ok()?)))
    }
}

/// A slot's deduplication state by origin: a high-water mark for each origin, and the publishes that may be in more
/// than one epoch.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// Boxed, because a table has space for at least four, and most slots have one or two origins.
    marks: HashMap<(NodeId, u8), Box<HighWaterMark>>,
    resent: Numbered<Source>,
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
        mark.recent.get(origin.oseq).map_or(DedupeCheck::Stale, |row| DedupeCheck::Duplicate(reply_of(row)))
    }

    /// The position of this publish, if it was accepted before and is still remembered.
    pub(super) fn position_of(&self, origin: Origin) -> Option<Position> {
        let resent = self.resent.get(&source_of(origin), origin.oseq, None);
        resent.map(|it| it.position).or_else(|| match self.check(origin, 0) {
            DedupeCheck::Duplicate(Ok(position)) => Some(position),
            DedupeCheck::Duplicate(Err(_)) | DedupeCheck::New | DedupeCheck::OutOfOrder | DedupeCheck::Stale => None,
        })
    }

    /// Records the position of a publish that another epoch may also hold.
    pub(crate) fn record_resent(&mut self, origin: Origin, position: Position, now: Instant) {
        let publish = Remembered { number: origin.oseq, position, tag: 0 };
        self.resent.record(&source_of(origin), publish, (now, now + RESENT_WINDOW));
    }

    /// The publishes that another epoch's log may also hold, with their positions. They are remembered so that merging
    /// the two epochs after a partition does not duplicate them.
    pub(crate) fn resent_publishes(&self) -> impl Iterator<Item = (Origin, Position)> {
        let publishes = self.resent.iter();
        publishes
            .map(|(&(node, shard, generation), it)| (Origin { node, generation, shard, oseq: it.number }, it.position))
    }

    pub(crate) fn memory(&self) -> usize {
        let marks: usize = self.marks.values().map(|mark| size_of::<HighWaterMark>() + mark.recent.memory()).sum();
        marks + self.resent.memory(|_| 0)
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
            self.resent.retain(|(node, ..)| !has_departed(*node));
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
        mark.recent.insert(to_row(origin.oseq, answer));
        mark.recent.trim_towards(RECENT_MAX);
    }

    /// Exports the publishes up to the commit offset `shown`, for a backfill. Each origin's entries start with one that
    /// has a zero position and holds the origin's high-water mark from before those publishes.
    pub(crate) fn published(&self, committed: u64) -> Vec<(Origin, Position)> {
        let mut published = Vec::new();
        for ((node, shard), mark) in &self.marks {
            let origin = |oseq| Origin { node: *node, generation: mark.generation, shard: *shard, oseq };
            let before = mark.recent.iter().next().map_or(mark.high, |[oseq, ..]| oseq - 1);
            published.push((origin(before), Position { lineage: 0, n: 0 }));
            published.extend(
                mark.accepted()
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
            let source = source_of(Origin { generation: past.generation, ..origin });
            for (number, position) in past.accepted() {
                self.resent.record(&source, Remembered { number, position, tag: 0 }, (now, now + RESENT_WINDOW));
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

fn source_of(origin: Origin) -> Source {
    (origin.node, origin.shard, origin.generation)
}

fn to_row(oseq: u64, reply: Result<Position, Refusal>) -> [u64; 3] {
    match reply {
        Ok(Position { lineage, n }) => [oseq, lineage, n],
        Err(Refusal::Overloaded { retry_ms }) => [oseq, REFUSED, retry_ms.into()],
        Err(Refusal::StorageFull) => [oseq, REFUSED, OTHER_REFUSAL],
        Err(Refusal::Draining) => [oseq, REFUSED, OTHER_REFUSAL + 1],
        Err(Refusal::Internal) => [oseq, REFUSED, OTHER_REFUSAL + 2],
        Err(Refusal::Timeout) => [oseq, REFUSED, OTHER_REFUSAL + 3],
        Err(Refusal::LimitReached) => [oseq, REFUSED, OTHER_REFUSAL + 4],
        Err(Refusal::NoQuorum) => [oseq, REFUSED, OTHER_REFUSAL + 5],
    }
}

fn reply_of([_, lineage, n]: [u64; 3]) -> Result<Position, Refusal> {
    if lineage != REFUSED {
        return Ok(Position { lineage, n });
    }
    Err(match n.checked_sub(OTHER_REFUSAL) {
        None => Refusal::Overloaded { retry_ms: u32::try_from(n).unwrap_or(u32::MAX) },
        Some(0) => Refusal::StorageFull,
        Some(1) => Refusal::Draining,
        Some(3) => Refusal::Timeout,
        Some(4) => Refusal::LimitReached,
        Some(5) => Refusal::NoQuorum,
        Some(_) => Refusal::Internal,
    })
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
    fn a_resend_gets_its_original_refusal() {
        use Refusal::{Draining, Internal, LimitReached, NoQuorum, StorageFull, Timeout};
        let (mut origins, now) = (Origins::default(), clock::now());
        for (oseq, why) in (1..).zip([Refusal::BUSY, StorageFull, Draining, Internal, Timeout, LimitReached, NoQuorum])
        {
            origins.record(origin(1, oseq), Err(why), now);
            assert_eq!(origins.check(origin(1, oseq), 0), DedupeCheck::Duplicate(Err(why)));
        }
    }

    #[test]
    fn a_reply_takes_less_than_8_bytes_and_less_than_12_after_its_origin_has_restarted() {
        let (mut origins, now) = (Origins::default(), clock::now());
        let at = |n: u64| Position { lineage: 0x9e37_79b9_7f4a_7c15, n: (1 << 43) + n };
        (1..=3_000).for_each(|n| origins.record(origin(1, n * 4_096), Ok(at(n)), now));
        let is_known = |origins: &Origins| {
            (3_001 - RECENT_MAX as u64..=3_000).all(|n| origins.position_of(origin(1, n * 4_096)) == Some(at(n)))
        };
        assert!(is_known(&origins) && origins.memory() < RECENT_MAX * 8, "{}", origins.memory());
        origins.record(origin(2, 1), Ok(POSITION), now);
        assert!(is_known(&origins) && origins.memory() < RECENT_MAX * 12, "{}", origins.memory());
    }
}
