//! Remembers the last broadcast that this node has received for each room and event name of `replay.retain`. A reader
//! of the stored event compares the two, to detect that the store is out of date.
//!
//! Invariant: the table has an entry for every room and name that has had a broadcast since `complete_since_us`.

use std::sync::{Arc, Weak};

use mesh::{room::RoomKey, wire::message::Frame};

use super::{EventKey, Stamp, newest};
use crate::{formats::maps::HashMap, worker::link::Link};

const SECOND_US: u64 = 1_000_000;
/// How long a received retained event is remembered at least, unless the table is full. By then its write to the store
/// has either succeeded or been abandoned.
const KEPT_US: u64 = 45 * SECOND_US;
/// The memory limit for the table of the last received retained events.
const BYTES_MAX: usize = 8 << 20;
/// The bytes that an entry counts against `BYTES_MAX`, in addition to the length of its key.
const ENTRY_BYTES: usize = 160;
/// The longest expected delay between a retained event's timestamp and the arrival of its live broadcast at this node.
/// Until then, the stored copy is not sent to a new member, because it could overtake earlier live events.
const ARRIVAL_US: u64 = 15 * SECOND_US;
/// The delay before the first check that a received event has been stored, and between repeated checks.
const CHECK_US: u64 = 2 * SECOND_US;

#[derive(Debug)]
struct Entry {
    time_us: u64,
    event: EventKey,
    /// The link of the worker or emitter that sent the event, if that sender retries until the event is stored. While
    /// the link is open, this node need not check the store itself.
    sender: Weak<Link>,
    /// When to check that this event has reached the store. `None` once a check has found it there, or has found no
    /// older event that would have to be deleted.
    check_at_us: Option<u64>,
}

/// How the stored retained event of a room compares with the last such broadcast that this node has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    Current,
    /// This node has received the given event, but the store does not have it yet.
    Behind(Stamp),
    /// The store has a newer event, whose live broadcast has not reached this node yet.
    Ahead,
}

/// The last broadcast that this node has received for each room and retained event name. To expire entries cheaply, it
/// uses two maps: periodically `older` is dropped, and `recent` takes its place.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    recent: HashMap<RoomKey, Entry>,
    older: HashMap<RoomKey, Entry>,
    recent_bytes: usize,
    older_bytes: usize,
    recent_since_us: u64,
    complete_since_us: u64,
}

impl Seen {
    pub(crate) fn bytes(&self) -> usize {
        self.recent_bytes + self.older_bytes
    }

    /// Records that this node has received a retained event, and schedules a check that the event gets stored in the
    /// hidden room `log`. The check waits while the link `sender` is open, because that sender retries the write
    /// itself.
    pub(crate) fn note(&mut self, log: &RoomKey, event: EventKey, sender: Option<&Arc<Link>>, time_us: u64) {
        if self.recent_bytes >= BYTES_MAX / 2 {
            self.drop_older(time_us);
        }
        let sender = sender.map_or_default(Arc::downgrade);
        let entry = Entry { time_us, event, sender, check_at_us: Some(time_us + CHECK_US) };
        if self.recent.insert(log.clone(), entry).is_none() {
            self.recent_bytes += ENTRY_BYTES + log.as_bytes().len();
            self.older.remove(log);
        }
    }

    /// Records that this node may have missed live broadcasts up to now. A retained event stored before now is then
    /// sent to new members without waiting for its live broadcast.
    pub(crate) fn note_missed(&mut self, now_us: u64) {
        self.complete_since_us = now_us;
    }

    pub(crate) fn last(&self, log: &RoomKey) -> Option<Stamp> {
        let entry = self.recent.get(log).or_else(|| self.older.get(log))?;
        Some(Stamp { time_us: entry.time_us, event: Some(entry.event) })
    }

    /// Compares the last stored writes (`frames`) of the hidden room `log` with the last event that this node has
    /// received for it.
    pub(crate) fn compare(&self, log: &RoomKey, frames: &[Arc<Frame>], now_us: u64) -> Freshness {
        let (stored, last) = (newest(frames).map(|frame| Stamp::of(frame)), self.last(log));
        if let Some(last) = last {
            // If the received event is stored but is not the newest, a concurrent event has replaced it. The store is
            // then up to date too.
            let is_listed = |frame: &Arc<Frame>| Stamp::of(frame).event.filter(|it| it.is_unique()) == last.event;
            if stored.is_some_and(|stored| stored.event == last.event) || frames.iter().any(is_listed) {
                return Freshness::Current;
            }
            if stored.is_none_or(|stored| stored.time_us <= last.time_us) {
                return Freshness::Behind(last);
            }
        }
        let expected_after = self.complete_since_us.max(now_us.saturating_sub(ARRIVAL_US));
        let is_expected = |stored: Stamp| stored.event.is_some() && stored.time_us > expected_after;
        if stored.is_some_and(is_expected) { Freshness::Ahead } else { Freshness::Current }
    }

    /// Expires old entries, and returns up to `count` retained events whose write may have been lost, so that the
    /// caller checks the store. Each is given as the hidden room that should store it.
    pub(crate) fn take_doubtful(&mut self, count: usize, now_us: u64) -> Vec<RoomKey> {
        if now_us >= self.recent_since_us + KEPT_US {
            self.drop_older(now_us);
        }
        let is_doubtful = |entry: &Entry| {
            entry.check_at_us.is_some_and(|at| at <= now_us) && entry.sender.upgrade().is_none_or(|it| it.has_ended())
        };
        let doubtful = self.older.iter_mut().chain(&mut self.recent).filter(|(_, entry)| is_doubtful(entry));
        let postpone = |(log, entry): (&RoomKey, &mut Entry)| {
            entry.check_at_us = Some(now_us + CHECK_US);
            log.clone()
        };
        doubtful.take(count).map(postpone).collect()
    }

    /// Stops checking whether the last received retained event has reached the hidden room `log`. Call this when that
    /// room holds no outdated event.
    pub(crate) fn note_checked(&mut self, log: &RoomKey) {
        if let Some(entry) = self.recent.get_mut(log).or_else(|| self.older.get_mut(log)) {
            entry.check_at_us = None;
        }
    }

    fn drop_older(&mut self, now_us: u64) {
        self.complete_since_us = self.complete_since_us.max(self.recent_since_us);
        (self.older, self.older_bytes) = (std::mem::take(&mut self.recent), std::mem::take(&mut self.recent_bytes));
        self.recent_since_us = now_us;
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::tests::{log, stored, write},
        *,
    };
    use crate::metrics::WorkerLinkEnd;

    fn frames(writes: &[(u64, Option<EventKey>)]) -> Vec<Arc<Frame>> {
        writes.iter().map(|(time_us, event)| stored(&write(*time_us, *event, Some("1")), 0)).collect()
    }

    #[test]
    fn the_store_is_behind_until_it_has_the_last_received_event_or_a_later_one() {
        let [first, second] = ["a", "b"].map(EventKey::of_publish);
        let [on, off] = [b"1", b"0"].map(|content| EventKey::of_content(content));
        let compare = |last, writes: &[_]| {
            let mut seen = Seen::default();
            seen.note(&log(), last, None, 10);
            seen.compare(&log(), &frames(writes), 20)
        };
        let behind = |event| Freshness::Behind(Stamp { time_us: 10, event: Some(event) });
        assert_eq!([compare(second, &[]), compare(second, &[(5, Some(first))])], [behind(second); 2]);
        assert_eq!(compare(second, &[(5, Some(first)), (8, Some(second))]), Freshness::Current);
        assert_eq!(compare(second, &[(8, Some(first)), (5, Some(second))]), Freshness::Current);
        assert_eq!(compare(second, &[(11, None)]), Freshness::Current);
        assert_eq!(compare(on, &[(5, Some(on)), (8, Some(off))]), behind(on));
    }

    #[test]
    fn the_store_is_ahead_while_the_live_broadcast_of_its_event_can_still_arrive() {
        let (mut seen, stored) = (Seen::default(), frames(&[(10, Some(EventKey::of_publish("a")))]));
        assert_eq!(seen.compare(&log(), &stored, 9 + ARRIVAL_US), Freshness::Ahead);
        assert_eq!(seen.compare(&log(), &stored, 10 + ARRIVAL_US), Freshness::Current);
        seen.note_missed(10);
        assert_eq!(seen.compare(&log(), &stored, 11), Freshness::Current);
    }

    #[test]
    fn the_store_is_checked_repeatedly_after_the_senders_link_ends_until_a_check_succeeds() {
        let (mut seen, link) = (Seen::default(), Arc::new(Link::default()));
        seen.note(&log(), EventKey::of_publish("a"), Some(&link), 0);
        assert!(seen.take_doubtful(1, CHECK_US).is_empty());
        link.end(WorkerLinkEnd::Replaced, "");
        assert_eq!([1, 1, 2].map(|n| seen.take_doubtful(1, n * CHECK_US).len()), [1, 0, 1]);
        seen.note_checked(&log());
        assert!(seen.take_doubtful(1, 3 * CHECK_US).is_empty());
    }

    #[test]
    fn the_table_is_bounded_and_empties() {
        let mut seen = Seen::default();
        for room in 0..100_000 {
            seen.note(&RoomKey::new("/", &room.to_string()), EventKey::of_publish("a"), None, 0);
        }
        assert!(seen.bytes() < BYTES_MAX + 1_000 && seen.last(&RoomKey::new("/", "99999")).is_some());
        [1, 2].into_iter().for_each(|n| _ = seen.take_doubtful(0, n * KEPT_US));
        assert_eq!(seen.bytes(), 0);
    }
}
