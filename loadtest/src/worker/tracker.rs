//! Tracks the sequence numbers that one member receives, to detect lost, duplicated and reordered messages.
//!
//! - Every message is exactly one of: in order, skipping ahead, late (reordered), or seen before (duplicated).
//! - The order is a rolling hash over the messages as they arrived, without duplicates. Two members of a room that
//!   received the same messages in the same order have the same hash.
//! - A missing message is lost if it was sent during one of the member's sessions, and otherwise missed.
//! - Memory is bounded: at most [`GAPS_MAX`] gaps of any length are tracked per publisher.

use std::collections::BTreeMap;
use std::ops::Range;

use super::marker::Marker;
use super::messages::{PublisherTotals, Undelivered};
use super::sessions::Sessions;

/// Maximum number of sequence gaps tracked per publisher. Of older gaps only the size is kept.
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

/// What became of messages that a member has not received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// They are owed to a session that is still open.
    Awaited,
    /// They were owed to a session that has ended.
    Lost,
    /// They were owed, and the member received `room:gap` in their place.
    Announced,
    /// They were sent between two sessions.
    Missed,
}

/// One member's view of all publishers of its room.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    streams: Vec<Stream>,
    /// Few streams have gaps, and a journey can have a stream for each pair of users.
    gaps: BTreeMap<usize, Gaps>,
    sessions: Sessions,
    order: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Stream {
    next: u32,
    /// The session that was owed the latest message. It is also owed all later ones, until it ends.
    session: u32,
    /// No new message has arrived since a `room:gap`.
    expects_gap: bool,
}

#[derive(Debug, Default)]
struct Gaps {
    /// In ascending order.
    known: Vec<Gap>,
    forgotten: Undelivered,
}

#[derive(Clone, Debug)]
struct Gap {
    missing: Range<u32>,
    /// The session that was owed the message before the gap.
    first_session: u32,
    /// The session that received the message after the gap, if any did.
    last_session: Option<u32>,
    /// The member received `room:gap` in the place of these messages.
    is_announced: bool,
}

impl Tracker {
    /// Begins a measurement, in which it expects sequence number 0 from each of `publishers`.
    pub(crate) fn reset(&mut self, publishers: usize) {
        self.streams = vec![Stream::default(); publishers];
        self.gaps.clear();
        self.sessions.reset();
        self.order = 0;
    }

    /// The member's sessions, whose starts and ends the caller records.
    pub(super) fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    /// Records a message from the room's `publisher`-th publisher. Returns `None` if there is no such publisher.
    pub(crate) fn observe(&mut self, publisher: usize, marker: &Marker) -> Option<Receipt> {
        let receipt = self.observe_unordered(publisher, marker)?;
        if receipt != Receipt::Duplicate {
            let message = u64::from(marker.publisher) << 32 | u64::from(marker.seq);
            self.order = (self.order ^ message).wrapping_mul(MIX).rotate_left(29);
        }
        Some(receipt)
    }

    /// The same for a message that is not part of the order.
    pub(crate) fn observe_unordered(&mut self, publisher: usize, marker: &Marker) -> Option<Receipt> {
        let (stream, seq, latest) = (self.streams.get_mut(publisher)?, marker.seq, self.sessions.latest());
        if seq < stream.next {
            let is_late = self.gaps.get_mut(&publisher).is_some_and(|gaps| gaps.fill(seq));
            return Some(if is_late { Receipt::Late } else { Receipt::Duplicate });
        }
        let gap = stream.gap_before(seq, Some(latest));
        let session = if self.sessions.was_ready(marker.intended_ns) { latest } else { stream.session };
        *stream = Stream { next: seq.saturating_add(1), session, expects_gap: false };
        if gap.missing.is_empty() {
            return Some(Receipt::InOrder);
        }
        let gaps = self.gaps.entry(publisher).or_default();
        gaps.known.push(gap);
        gaps.forget_surplus();
        Some(Receipt::Ahead)
    }

    /// Records a `room:gap`, which announces what each publisher's next message skips.
    pub(crate) fn expect_gap(&mut self) {
        self.streams.iter_mut().for_each(|stream| stream.expects_gap = true);
    }

    /// A hash of the order in which messages arrived since the last reset.
    pub(crate) fn order(&self) -> u64 {
        self.order
    }

    /// Passes each range of a publisher's missing messages to `report`. A session that has ended is not owed the
    /// messages of its last `grace_ns`, unless it has received a later one.
    pub(super) fn missing(
        &self,
        publisher: usize,
        totals: &PublisherTotals,
        grace_ns: u64,
        mut report: impl FnMut(Range<u32>, Fate),
    ) {
        let tail = self.streams.get(publisher).map(|stream| stream.gap_before(totals.sent, None));
        let gaps = self.gaps.get(&publisher).into_iter().flat_map(|gaps| &gaps.known).chain(&tail);
        for gap in gaps.filter(|gap| !gap.missing.is_empty()) {
            let mut rest = gap.missing.clone();
            for session in gap.first_session..=gap.last_session.unwrap_or(self.sessions.latest()) {
                let Some(owed) = self.sessions.owed(session, &totals.times, grace_ns) else { continue };
                let start =
                    if session == gap.first_session { rest.start } else { owed.start.clamp(rest.start, rest.end) };
                let end = if Some(session) == gap.last_session { rest.end } else { owed.end.clamp(start, rest.end) };
                let silent = if self.sessions.is_open(session) { Fate::Awaited } else { Fate::Lost };
                report(rest.start..start, Fate::Missed);
                report(start..end, if gap.is_announced { Fate::Announced } else { silent });
                rest.start = end;
            }
            report(rest, Fate::Missed);
        }
    }

    /// The messages in the gaps that [`Tracker::missing`] omits because they were too many.
    pub(super) fn forgotten(&self, publisher: usize) -> Undelivered {
        self.gaps.get(&publisher).map(|gaps| gaps.forgotten).unwrap_or_default()
    }
}

impl Stream {
    fn gap_before(&self, seq: u32, last_session: Option<u32>) -> Gap {
        Gap { missing: self.next..seq, first_session: self.session, last_session, is_announced: self.expects_gap }
    }
}

impl Gaps {
    /// Removes a message from its gap. Returns whether it was missing.
    fn fill(&mut self, seq: u32) -> bool {
        let at = self.known.partition_point(|gap| gap.missing.end <= seq);
        let Some(gap) = self.known.get(at).filter(|gap| gap.missing.contains(&seq)) else { return false };
        let around = [gap.missing.start..seq, seq + 1..gap.missing.end].map(|missing| Gap { missing, ..*gap });
        self.known.splice(at..=at, around.into_iter().filter(|gap| !gap.missing.is_empty()));
        self.forget_surplus();
        true
    }

    fn forget_surplus(&mut self) {
        if self.known.len() > GAPS_MAX {
            let (gap, Undelivered { lost, missed }) = (self.known.remove(0), &mut self.forgotten);
            *(if gap.last_session == Some(gap.first_session) { lost } else { missed }) += gap.missing.len() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::losses::Losses;
    use crate::worker::messages::ReceiveResult;

    const SECOND: u64 = 1_000_000_000;

    /// Message `seq` is sent after as many seconds.
    fn marker(seq: u32) -> Marker {
        Marker { run: 0, publisher: 7, seq, intended_ns: u64::from(seq) * SECOND }
    }

    fn seen(sequence: &[u32]) -> (Tracker, Vec<Receipt>) {
        let mut tracker = Tracker::default();
        tracker.sessions.handle_ready(0);
        tracker.reset(1);
        let receipts = sequence.iter().filter_map(|seq| tracker.observe(0, &marker(*seq))).collect();
        (tracker, receipts)
    }

    fn result(tracker: &Tracker, totals: &PublisherTotals) -> ReceiveResult {
        let (mut losses, mut result) = (Losses::new(0, 0), ReceiveResult::default());
        losses.add(tracker, 0, totals);
        losses.finish(&mut result);
        result
    }

    fn lost(tracker: &Tracker, sent: u32, refused: &[u32]) -> u64 {
        result(tracker, &PublisherTotals { sent, refused: refused.to_vec(), ..PublisherTotals::default() }).lost
    }

    /// Plays one letter a second, and returns the fate of each second's message: `l` is lost, `m` missed, `.` received.
    /// With `.` the member receives it. Just before it, `x` closes, `n` begins a new session, and `r` recovers.
    fn fates(script: &str) -> String {
        let ((mut tracker, _), mut totals) = (seen(&[]), PublisherTotals::default());
        for letter in script.chars() {
            let marker = marker(totals.sent);
            totals.record(marker.intended_ns, 1);
            match letter {
                '.' => _ = tracker.observe(0, &marker),
                'x' => tracker.sessions.handle_closed(marker.intended_ns),
                'n' | 'r' => {
                    tracker.sessions.handle_connected(letter == 'r', marker.intended_ns);
                    tracker.sessions.handle_ready(marker.intended_ns);
                }
                _ => {}
            }
        }
        let seconds = result(&tracker, &totals).undelivered;
        let fate = |second| seconds.get(&second).map_or('.', |it| if it.lost > 0 { 'l' } else { 'm' });
        (0..u64::from(totals.sent)).map(fate).collect()
    }

    #[test]
    fn messages_in_order_count_as_no_error() {
        let (tracker, receipts) = seen(&[0, 1, 2, 3]);
        assert_eq!(receipts, [Receipt::InOrder; 4]);
        assert_eq!(lost(&tracker, 4, &[]), 0);
    }

    #[test]
    fn a_gap_is_lost_unless_it_was_refused() {
        let (tracker, receipts) = seen(&[0, 1, 4]);
        assert_eq!(receipts[2], Receipt::Ahead);
        assert_eq!(lost(&tracker, 5, &[]), 2);
        assert_eq!(lost(&tracker, 5, &[3]), 1);
        assert_eq!(lost(&tracker, 5, &[2, 3]), 0);
    }

    #[test]
    fn however_many_are_refused_in_a_row_none_of_them_is_lost() {
        let (tracker, _) = seen(&[0, 100_000]);
        let refused: Vec<u32> = (1..100_000).collect();
        assert_eq!(lost(&tracker, 100_001, &refused), 0);
        assert_eq!(lost(&tracker, 100_001, &refused[1..]), 1);
    }

    #[test]
    fn gaps_that_are_too_many_to_remember_still_count() {
        let (tracker, _) = seen(&(0..10_000).map(|n| 2 * n).collect::<Vec<_>>());
        assert_eq!((tracker.gaps[&0].known.len(), lost(&tracker, 20_000, &[])), (GAPS_MAX, 10_000));
    }

    #[test]
    fn a_missing_tail_is_lost_unless_it_was_refused() {
        let (tracker, _) = seen(&[0, 1]);
        assert_eq!(lost(&tracker, 5, &[]), 3);
        assert_eq!(lost(&tracker, 5, &[1, 4]), 2);
    }

    #[test]
    fn a_message_that_comes_after_its_successor_is_late_and_not_lost() {
        let (tracker, receipts) = seen(&[0, 2, 1, 3]);
        assert_eq!(receipts, [Receipt::InOrder, Receipt::Ahead, Receipt::Late, Receipt::InOrder]);
        assert_eq!(lost(&tracker, 4, &[]), 0);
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
                tracker.observe(usize::from(id), &Marker { publisher: id, ..marker(0) });
            }
            tracker.order()
        };
        assert_ne!(order([0, 1]), order([1, 0]));
    }

    #[test]
    fn a_message_is_lost_within_any_session_and_missed_between_two() {
        for (script, expected) in [
            (".-.x-n.-.-", ".l.mml.l.l"),
            (".---x-n---", ".llmmmllll"),
            (".xn---x-n.", ".mlllmmml."),
            (".-x-r.", ".llll."),
            (".-.-x--", ".l.mmmm"),
        ] {
            assert_eq!(fates(script), expected, "{script}");
        }
    }

    #[test]
    fn a_gap_of_any_size_costs_bounded_memory_and_is_counted_whole() {
        let (tracker, _) = seen(&[0, u32::MAX]);
        assert!(tracker.gaps[&0].known.len() <= GAPS_MAX);
        assert_eq!(lost(&tracker, u32::MAX, &[]), u64::from(u32::MAX) - 1);
    }

    #[test]
    fn a_publisher_of_another_room_is_not_tracked() {
        let mut tracker = Tracker::default();
        tracker.reset(1);
        assert_eq!(tracker.observe(1, &marker(0)), None);
    }
}
