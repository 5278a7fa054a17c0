//! Measures the time from an event to its ack, and counts the acks that are overdue.
//!
//! Invariants:
//! - The table has a fixed size, and is allocated for the first event that requests an ack.
//! - An event whose place is taken is not timed. Replacing the older event instead would hide the slow acks.
//! - A connection can take only [`WINDOW`] places in each direction, so it cannot stop the timing of others.

use std::{
    hash::BuildHasher,
    sync::Arc,
    time::{Duration, Instant},
};

use foldhash::quality::FixedState;

use crate::{
    formats::conn_key::ConnKey,
    metrics::{Direction, events::Row},
};

const PLACES: usize = 8_192;
const WINDOW: usize = 127;
/// The places of the latest broadcasts follow the others. Each serves all recipients.
const BROADCASTS: usize = 256;
/// An event that has waited for this long gives up its place.
const TIMEOUT: Duration = Duration::from_secs(60);
/// An ack counts as overdue after this time, at the next review. It is still timed if it comes.
const OVERDUE: Duration = Duration::from_secs(10);
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies an event that requests an ack.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct AckKey<'a> {
    /// `None` for a broadcast.
    pub(super) connection: Option<ConnKey>,
    pub(super) namespace: &'a [u8],
    pub(super) id: u64,
    /// That of the event.
    pub(super) direction: Direction,
}

#[expect(clippy::cast_possible_truncation, reason = "only the low bits are needed")]
impl AckKey<'_> {
    fn place(&self) -> usize {
        let Some(connection) = self.connection else { return PLACES + self.id as usize % BROADCASTS };
        let window = connection.index as usize * WINDOW + self.direction as usize * PLACES / 2;
        (window + self.id as usize % WINDOW) % PLACES
    }

    fn tag(&self) -> u32 {
        FixedState::default().hash_one(self) as u32
    }
}

#[derive(Clone, Debug)]
struct Waiting {
    tag: u32,
    since: u32,
    /// The acks that have neither come nor been counted as overdue.
    expected: u32,
    direction: Direction,
    row: Arc<Row>,
}

impl Waiting {
    fn age(&self, now: u32) -> Duration {
        Duration::from_micros(now.wrapping_sub(self.since).into())
    }
}

#[derive(Debug, Default)]
pub(super) struct AckTimer {
    places: Vec<Option<Waiting>>,
    /// The first and the latest time that was passed. The start of a turn can be older than a time from that turn.
    times: Option<(Instant, Instant)>,
    next_review: Option<Instant>,
}

impl AckTimer {
    /// Returns whether the event is timed.
    pub(super) fn start(&mut self, key: AckKey<'_>, row: &Arc<Row>, recipients: u64, now: Instant) -> bool {
        if self.places.is_empty() {
            self.places = vec![None; PLACES + BROADCASTS];
        }
        self.next_review.get_or_insert_with(|| now + OVERDUE);
        let now = self.micros(now);
        let place = &mut self.places[key.place()];
        let is_free = key.connection.is_none() || place.as_ref().is_none_or(|waiting| waiting.age(now) >= TIMEOUT);
        if is_free {
            let expected = u32::try_from(recipients).unwrap_or(u32::MAX);
            *place = Some(Waiting { tag: key.tag(), since: now, expected, direction: key.direction, row: row.clone() });
        }
        is_free
    }

    /// Records the time of an ack, and returns whether its event was timed.
    pub(super) fn stop(&mut self, key: AckKey<'_>, now: Instant) -> bool {
        let now = self.micros(now);
        let Some(place) = self.places.get_mut(key.place()) else { return false };
        let Some(waiting) = place.as_mut().filter(|waiting| waiting.tag == key.tag()) else { return false };
        waiting.row.flow(key.direction).acks().observe(waiting.age(now));
        waiting.expected = waiting.expected.saturating_sub(1);
        if key.connection.is_some() {
            *place = None;
        }
        true
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_review
    }

    /// Counts each overdue ack once.
    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.next_review.take_if(|due| *due <= now).is_none() {
            return;
        }
        let micros = self.micros(now);
        for waiting in self.places.iter_mut().flatten().filter(|waiting| waiting.expected > 0) {
            if waiting.age(micros) >= OVERDUE {
                waiting.row.flow(waiting.direction).add_overdue_acks(std::mem::take(&mut waiting.expected).into());
            } else {
                self.next_review = Some(now + REVIEW_INTERVAL);
            }
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "differences are correct for 71 minutes")]
    fn micros(&mut self, now: Instant) -> u32 {
        let (first, latest) = self.times.get_or_insert((now, now));
        *latest = now.max(*latest);
        latest.saturating_duration_since(*first).as_micros() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn each_missing_ack_of_a_broadcast_is_counted_once_when_it_is_overdue() {
        let key = |id| AckKey { connection: None, namespace: b"/", id, direction: Direction::Out };
        let (mut timer, row, now) = (AckTimer::default(), Arc::<Row>::default(), clock::now());
        timer.start(key(0), &row, 3, now);
        timer.stop(key(0), now);
        timer.start(key(1), &row, 1, now + Duration::from_secs(5));
        let counts = [9, 10, 14, 15, 30].map(|seconds| {
            timer.handle_timeout(now + Duration::from_secs(seconds));
            row.read().sent.overdue_acks
        });
        assert_eq!((counts, timer.poll_timeout()), ([0, 2, 2, 3, 3], None));
    }

    #[test]
    fn a_flood_hides_neither_a_slow_ack_nor_those_of_other_connections() {
        let key = |index, id| {
            let connection = Some(ConnKey { index, serial: 0 });
            AckKey { connection, namespace: b"/", id, direction: Direction::In }
        };
        let (mut timer, row, now) = (AckTimer::default(), Arc::<Row>::default(), clock::now());
        assert_eq!((0..20_000).filter(|id| timer.start(key(0, *id), &row, 1, now)).count(), WINDOW);
        assert!(timer.start(key(1, 0), &row, 1, now));
        assert!(!timer.stop(AckKey { namespace: b"/admin", ..key(0, 0) }, now));
        assert_eq!([0; 2].map(|_| timer.stop(key(0, 0), now + Duration::from_secs(5))), [true, false]);
        assert_eq!(row.read().received.acks.micros, 5_000_000);
        assert!(timer.start(key(0, 20_000), &row, 1, now + TIMEOUT));
        assert!(timer.stop(key(0, 20_000), now));
        assert_eq!(row.read().received.acks.micros, 5_000_000, "an ack with an older time has taken no time");
    }
}
