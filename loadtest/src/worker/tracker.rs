//! Tracks the sequence numbers that one member receives, to detect lost, duplicated and reordered messages.
//!
//! - Every message is exactly one of: in order, skipping ahead, late (reordered), or seen before (duplicated).
//! - The order is a rolling hash over the messages as they arrived, without duplicates. Two members of a room that
//!   received the same messages in the same order have the same hash.
//! - Memory is bounded: at most [`GAPS_MAX`] gaps of any length are tracked per publisher; older ones count as lost.

use std::ops::Range;

/// Maximum number of sequence gaps tracked per publisher; older gaps count as lost.
const GAPS_MAX: usize = 4096;
/// An odd constant with well-mixed bits for the order hash.
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

/// How a received message relates to the previous ones from its publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receipt {
    /// The next expected message.
    InOrder,
    /// At least one earlier message has not arrived yet.
    Ahead,
    /// The message fills a gap, so it was reordered.
    Late,
    /// The message was already received.
    Duplicate,
}

/// One member's view of all publishers of its room.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    streams: Vec<Stream>,
    order: u64,
}

#[derive(Clone, Debug, Default)]
struct Stream {
    next: u32,
    /// Missing sequence numbers, in ascending order.
    gaps: Vec<Gap>,
    forgotten: u64,
    /// No new message has arrived since the member joined with a new session.
    was_away: bool,
    /// No new message has arrived since a `room:gap`.
    expects_gap: bool,
}

#[derive(Clone, Debug)]
struct Gap {
    missing: Range<u32>,
    /// The member received `room:gap` in the place of these messages.
    is_announced: bool,
}

impl Tracker {
    /// Clears all state and expects sequence number 0 from each of `publishers`.
    pub(crate) fn reset(&mut self, publishers: usize) {
        self.streams.clear();
        self.streams.resize(publishers, Stream::default());
        self.order = 0;
    }

    /// Records message `seq` from the room's `publisher`-th publisher, whose global `id` goes into the order hash.
    /// Returns `None` if there is no such publisher.
    pub(crate) fn observe(&mut self, publisher: usize, id: u16, seq: u32) -> Option<Receipt> {
        let receipt = self.observe_unordered(publisher, seq)?;
        if receipt != Receipt::Duplicate {
            let message = u64::from(id) << 32 | u64::from(seq);
            self.order = (self.order ^ message).wrapping_mul(MIX).rotate_left(29);
        }
        Some(receipt)
    }

    /// The same for a message that is not part of the order.
    pub(crate) fn observe_unordered(&mut self, publisher: usize, seq: u32) -> Option<Receipt> {
        Some(self.streams.get_mut(publisher)?.observe(seq))
    }

    /// Ignores the next gap of every publisher, after a join with a new session. Duplicates are still detected.
    pub(crate) fn skip_gap(&mut self) {
        self.streams.iter_mut().for_each(|stream| stream.was_away = true);
    }

    /// Records a `room:gap`, which announces what each publisher's next message skips.
    pub(crate) fn expect_gap(&mut self) {
        self.streams.iter_mut().for_each(|stream| stream.expects_gap = true);
    }

    /// A hash of the order in which messages arrived since the last reset.
    pub(crate) fn order(&self) -> u64 {
        self.order
    }

    /// How many of the first `sent` messages of `publisher` never arrived, excluding those in `refused` (ascending).
    pub(crate) fn lost(&self, publisher: usize, sent: u32, refused: &[u32]) -> u64 {
        self.streams.get(publisher).map_or(0, |stream| stream.forgotten + stream.missing(sent, refused, |_| true))
    }

    /// How many of the messages in [`Tracker::lost`] were announced by a `room:gap`.
    pub(crate) fn announced(&self, publisher: usize, sent: u32, refused: &[u32]) -> u64 {
        self.streams.get(publisher).map_or(0, |stream| stream.missing(sent, refused, |gap| gap.is_announced))
    }
}

impl Stream {
    fn missing(&self, sent: u32, refused: &[u32], counts: fn(&Gap) -> bool) -> u64 {
        let refused_before = |end: u32| refused.partition_point(|seq| *seq < end);
        let last = Gap { missing: self.next.min(sent)..sent, is_announced: self.expects_gap };
        let gaps = self.gaps.iter().chain([&last]).filter(|gap| counts(gap)).map(|gap| &gap.missing);
        gaps.map(|gap| gap.len().saturating_sub(refused_before(gap.end) - refused_before(gap.start)) as u64).sum()
    }

    fn observe(&mut self, seq: u32) -> Receipt {
        if seq == self.next || (seq > self.next && self.was_away) {
            (self.was_away, self.expects_gap) = (false, false);
            self.next = seq.saturating_add(1);
            return Receipt::InOrder;
        }
        if seq > self.next {
            self.gaps.push(Gap { missing: self.next..seq, is_announced: std::mem::take(&mut self.expects_gap) });
            self.next = seq.saturating_add(1);
            self.forget_surplus();
            return Receipt::Ahead;
        }
        let at = self.gaps.partition_point(|gap| gap.missing.end <= seq);
        let Some(gap) = self.gaps.get(at).filter(|gap| gap.missing.contains(&seq)) else { return Receipt::Duplicate };
        let around = [gap.missing.start..seq, seq + 1..gap.missing.end].map(|missing| Gap { missing, ..*gap });
        self.gaps.splice(at..=at, around.into_iter().filter(|gap| !gap.missing.is_empty()));
        self.forget_surplus();
        Receipt::Late
    }

    fn forget_surplus(&mut self) {
        if self.gaps.len() > GAPS_MAX {
            self.forgotten += self.gaps.remove(0).missing.len() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(sequence: &[u32]) -> (Tracker, Vec<Receipt>) {
        let mut tracker = Tracker::default();
        tracker.reset(1);
        let receipts = sequence.iter().filter_map(|seq| tracker.observe(0, 7, *seq)).collect();
        (tracker, receipts)
    }

    #[test]
    fn messages_in_order_count_as_no_error() {
        let (tracker, receipts) = seen(&[0, 1, 2, 3]);
        assert_eq!(receipts, [Receipt::InOrder; 4]);
        assert_eq!(tracker.lost(0, 4, &[]), 0);
    }

    #[test]
    fn a_gap_is_lost_unless_it_was_refused() {
        let (tracker, receipts) = seen(&[0, 1, 4]);
        assert_eq!(receipts[2], Receipt::Ahead);
        assert_eq!(tracker.lost(0, 5, &[]), 2);
        assert_eq!(tracker.lost(0, 5, &[3]), 1);
        assert_eq!(tracker.lost(0, 5, &[2, 3]), 0);
    }

    #[test]
    fn however_many_are_refused_in_a_row_none_of_them_is_lost() {
        let (tracker, _) = seen(&[0, 100_000]);
        let refused: Vec<u32> = (1..100_000).collect();
        assert_eq!(tracker.lost(0, 100_001, &refused), 0);
        assert_eq!(tracker.lost(0, 100_001, &refused[1..]), 1);
    }

    #[test]
    fn gaps_that_are_too_many_to_remember_still_count() {
        let (tracker, _) = seen(&(0..10_000).map(|n| 2 * n).collect::<Vec<_>>());
        assert_eq!((tracker.streams[0].gaps.len(), tracker.lost(0, 20_000, &[])), (GAPS_MAX, 10_000));
    }

    #[test]
    fn a_missing_tail_is_lost_unless_it_was_refused() {
        let (tracker, _) = seen(&[0, 1]);
        assert_eq!(tracker.lost(0, 5, &[]), 3);
        assert_eq!(tracker.lost(0, 5, &[1, 4]), 2);
    }

    #[test]
    fn a_message_that_comes_after_its_successor_is_late_and_not_lost() {
        let (tracker, receipts) = seen(&[0, 2, 1, 3]);
        assert_eq!(receipts, [Receipt::InOrder, Receipt::Ahead, Receipt::Late, Receipt::InOrder]);
        assert_eq!(tracker.lost(0, 4, &[]), 0);
    }

    #[test]
    fn the_second_copy_is_a_duplicate_also_after_it_came_late() {
        use Receipt::{Ahead, Duplicate, InOrder, Late};
        let (_, receipts) = seen(&[0, 0, 2, 1, 1, 2]);
        assert_eq!(receipts, [InOrder, Duplicate, Ahead, Late, Duplicate, Duplicate]);
    }

    #[test]
    fn members_agree_on_the_order_exactly_when_it_was_the_same() {
        let (one, _) = seen(&[0, 1, 2]);
        let (same_with_a_copy, _) = seen(&[0, 1, 1, 2]);
        let (other, _) = seen(&[0, 2, 1]);
        let (shorter, _) = seen(&[0, 1]);
        assert_eq!(one.order(), same_with_a_copy.order());
        assert_ne!(one.order(), other.order());
        assert_ne!(one.order(), shorter.order());
    }

    #[test]
    fn the_order_of_two_publishers_matters_too() {
        let order = |ids: [u16; 2]| {
            let mut tracker = Tracker::default();
            tracker.reset(2);
            for id in ids {
                tracker.observe(usize::from(id), id, 0);
            }
            tracker.order()
        };
        assert_ne!(order([0, 1]), order([1, 0]));
    }

    #[test]
    fn a_new_session_skips_one_gap_but_still_detects_duplicates() {
        let (mut tracker, _) = seen(&[0, 1]);
        tracker.skip_gap();
        assert_eq!(tracker.observe(0, 7, 1), Some(Receipt::Duplicate));
        assert_eq!(tracker.observe(0, 7, 9), Some(Receipt::InOrder));
        assert_eq!(tracker.observe(0, 7, 11), Some(Receipt::Ahead), "the first message back ends the gap");
        assert_eq!(tracker.lost(0, 12, &[]), 1);
    }

    #[test]
    fn a_gap_of_any_size_costs_bounded_memory_and_is_counted_whole() {
        let (tracker, _) = seen(&[0, u32::MAX]);
        assert!(tracker.streams[0].gaps.len() <= GAPS_MAX);
        assert_eq!(tracker.lost(0, u32::MAX, &[]), u64::from(u32::MAX) - 1);
    }

    #[test]
    fn a_publisher_of_another_room_is_not_tracked() {
        let mut tracker = Tracker::default();
        tracker.reset(1);
        assert_eq!(tracker.observe(1, 1, 0), None);
        assert_eq!(tracker.lost(1, 5, &[]), 0);
    }
}
