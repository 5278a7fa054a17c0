//! Queues and retries the uncommitted writes of retained events (`replay.retain`). Each room and event name has a
//! *log*: a hidden room that stores its latest event. A *removal* is an empty write, which deletes that event.
//!
//! Invariants:
//! - Each room and event name has at most one write in flight and one queued. A newer write replaces the queued one.
//! - If the replaced write has an idempotency key, it is sent at once without its payload, so that the key is stored.
//! - A worker's request gets the outcome of its write, or of the write that has replaced it.

use std::time::{Duration, Instant};

use mesh::{room::RoomKey, slot::Publish};

use super::{join_waits::values::ValueRead, storage::Request};
use crate::{formats::maps::HashMap, worker::values::Write};

/// The delay before a failed write of a retained event is retried.
const RETRY: Duration = Duration::from_millis(250);
/// Once the writes of a retained event have failed for this long, the shard tries to delete the outdated stored event
/// instead. A failover takes less time.
const VALUE_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum interval between two consecutive deletions of the same retained event. A repeated deletion is delayed
/// and not dropped, because another node may have stored a new event meanwhile.
const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

/// A pending read or write of the hidden room that stores the retained event of one room and name.
pub(crate) enum ValueRequest {
    /// A read of the retained event for sockets that have joined its room.
    Read(ValueRead),
    /// A read that checks whether the last event that this node has received for the room and name has been stored.
    Check(RoomKey),
    Write(RoomKey),
    /// An empty write that stores only the idempotency key of an event that a newer one has replaced. Its outcome is
    /// ignored.
    Key(RoomKey),
}

impl ValueRequest {
    pub(crate) fn log(&self) -> &RoomKey {
        match self {
            ValueRequest::Read(ValueRead { log, .. })
            | ValueRequest::Check(log)
            | ValueRequest::Write(log)
            | ValueRequest::Key(log) => log,
        }
    }
}

#[derive(Default)]
struct Log {
    in_flight: Option<(Write, Vec<Request>)>,
    next: Option<Write>,
    /// The workers' requests to reply to once the queued write (`next`) has succeeded or failed.
    requests: Vec<Request>,
    failing_since: Option<Instant>,
    retry_at: Option<Instant>,
    next_removal_at: Option<Instant>,
}

impl Log {
    /// Keeps the newer of `write` and the queued write. If the older has an idempotency key, returns a message that
    /// stores only that key.
    fn offer(&mut self, write: Write) -> Option<Publish> {
        let is_newer = self.next.as_ref().is_none_or(|next| next.time_us() <= write.time_us());
        let replaced = if is_newer { self.next.replace(write)? } else { write };
        replaced.into_key()
    }

    fn start(&mut self, now: Instant) -> Option<Publish> {
        let is_paused = |until: Option<Instant>| until.is_some_and(|until| now < until);
        if self.in_flight.is_some() || is_paused(self.retry_at) {
            return None;
        }
        let mut write = self.next.take_if(|next| !(next.is_removal() && is_paused(self.next_removal_at)))?;
        if self.failing_since.is_some_and(|since| since + VALUE_TIMEOUT <= now) {
            write.make_removal();
        }
        let message = write.message();
        self.in_flight = Some((write, std::mem::take(&mut self.requests)));
        Some(message)
    }

    fn is_done(&self, now: Instant) -> bool {
        self.in_flight.is_none() && self.next.is_none() && self.next_removal_at.is_none_or(|at| at <= now)
    }
}

/// The reply to a write of a retained event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Stored,
    /// The store accepts no writes. The write is repeated only if it `may_wait`.
    StoreFailed {
        may_wait: bool,
    },
    Refused,
}

/// What follows from one attempt to write a retained event.
#[derive(Default)]
pub(crate) struct Attempt {
    pub(crate) requests: Vec<Request>,
    /// The write's timestamp, if an older event may remain stored: the store has failed, or the shard gives up.
    pub(crate) outdated_before_us: Option<u64>,
    /// The message that stores only the failed write's idempotency key, if a newer write has replaced that write.
    pub(crate) key: Option<Publish>,
}

/// A shard's uncommitted writes of retained events, keyed by the hidden room that stores each event.
#[derive(Default)]
pub(crate) struct ValueWrites(HashMap<RoomKey, Log>);

impl ValueWrites {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Queues a write of a retained event, and keeps only the newest one. If the dropped write has an idempotency key,
    /// the caller must publish the result, so that a retry is recognized. [`ValueWrites::start`] must follow.
    pub(crate) fn push(&mut self, write: Write, request: Option<Request>) -> Option<Publish> {
        let log = self.0.entry(write.log().clone()).or_default();
        log.requests.extend(request);
        log.offer(write)
    }

    /// Handles the reply to the write in flight to the hidden room `key`, and queues a failed write for a retry.
    /// [`ValueWrites::start`] must follow.
    pub(crate) fn complete(&mut self, key: &RoomKey, outcome: Outcome, now: Instant) -> Attempt {
        let Some(log) = self.0.get_mut(key) else { return Attempt::default() };
        let Some((write, requests)) = log.in_flight.take() else { return Attempt::default() };
        let is_stored = outcome == Outcome::Stored;
        log.next_removal_at = (is_stored && write.is_removal()).then(|| now + REMOVAL_PAUSE);
        log.retry_at = (!is_stored).then(|| now + RETRY);
        log.failing_since = (!is_stored).then(|| log.failing_since.unwrap_or(now));
        let is_given_up = outcome == (Outcome::StoreFailed { may_wait: false })
            || log.failing_since.is_some_and(|since| since + REMOVAL_TIMEOUT <= now);
        if is_given_up {
            log.failing_since = None;
        }
        let is_outdated = is_given_up || matches!(outcome, Outcome::StoreFailed { .. });
        let outdated_before_us = is_outdated.then(|| write.time_us());
        let key = if is_stored || is_given_up { None } else { log.offer(write) };
        Attempt { requests, outdated_before_us, key }
    }

    /// Starts the queued write to the hidden room `key`, and returns the message to publish. Returns `None` if no write
    /// is queued, one is in flight, or the queued one must still wait.
    pub(crate) fn start(&mut self, key: &RoomKey, now: Instant) -> Option<Publish> {
        let log = self.0.get_mut(key)?;
        let message = log.start(now);
        if log.is_done(now) {
            self.0.remove(key);
        }
        message
    }

    /// Starts the queued writes whose delay has passed, and returns the messages to publish.
    pub(crate) fn start_due(&mut self, now: Instant) -> Vec<Publish> {
        self.0.retain(|_, log| !log.is_done(now));
        self.0.values_mut().filter_map(|log| log.start(now)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        runtime::clock,
        worker::values::tests::{log, write},
    };

    fn payloads(messages: impl IntoIterator<Item = Publish>) -> Vec<String> {
        messages.into_iter().map(|message| String::from_utf8(message.payload.into()).unwrap()).collect()
    }

    fn push(writes: &mut ValueWrites, write: Write, now: Instant) -> Option<Publish> {
        assert!(writes.push(write, None).is_none());
        writes.start(&log(), now)
    }

    #[test]
    fn a_replaced_write_still_stores_its_idempotency_key_without_a_payload() {
        let mut writes = ValueWrites::default();
        let keyed = [(2, "b"), (3, "c"), (1, "a")].map(|(time, key)| write(time, None, Some(key)).with_key(key.into()));
        let keys = Vec::from_iter(keyed.into_iter().filter_map(|write| writes.push(write, None)));
        assert_eq!(Vec::from_iter(keys.iter().map(|message| &*message.id)), ["b", "a"]);
        assert_eq!(payloads(keys.into_iter().chain(writes.start(&log(), clock::now()))), ["", "", "c"]);
    }

    #[test]
    fn only_the_newest_write_waits_behind_the_one_in_flight() {
        let (mut writes, now) = (ValueWrites::default(), clock::now());
        let pushed = [(1, "1"), (2, "2"), (4, "4"), (3, "3")].map(|(time, text)| write(time, None, Some(text)));
        assert_eq!(payloads(pushed.into_iter().filter_map(|write| push(&mut writes, write, now))), ["1"]);
        writes.complete(&log(), Outcome::Stored, now);
        assert_eq!(payloads(writes.start(&log(), now)), ["4"]);
        writes.complete(&log(), Outcome::Stored, now);
        assert!(writes.start(&log(), now).is_none() && writes.is_empty());
    }

    #[test]
    fn repeated_deletions_are_written_once_a_second_and_do_not_delay_a_new_event() {
        let (mut writes, start) = (ValueWrites::default(), clock::now());
        assert!(push(&mut writes, write(1, None, None), start).is_some());
        writes.complete(&log(), Outcome::Stored, start);
        assert!((2..100).all(|time| push(&mut writes, write(time, None, None), start).is_none()));
        assert_eq!(payloads(writes.start_due(start + REMOVAL_PAUSE)), [""]);
        writes.complete(&log(), Outcome::Stored, start + REMOVAL_PAUSE);
        assert_eq!(payloads(push(&mut writes, write(100, None, Some("1")), start + REMOVAL_PAUSE)), ["1"]);
    }

    #[test]
    fn a_failed_write_is_retried_then_becomes_a_deletion_and_is_finally_abandoned() {
        let (mut writes, start) = (ValueWrites::default(), clock::now());
        push(&mut writes, write(1, None, Some("1")), start);
        assert!(
            writes.complete(&log(), Outcome::Refused, start).outdated_before_us.is_none()
                && writes.start(&log(), start).is_none()
        );
        assert_eq!(payloads(writes.start_due(start + RETRY)), ["1"]);
        assert!(writes.complete(&log(), Outcome::Refused, start + RETRY).outdated_before_us.is_none());
        assert_eq!(payloads(writes.start_due(start + VALUE_TIMEOUT)), [""]);
        assert_eq!(writes.complete(&log(), Outcome::Refused, start + REMOVAL_TIMEOUT).outdated_before_us, Some(1));
        assert!(writes.start(&log(), start + REMOVAL_TIMEOUT).is_none() && writes.is_empty());
    }

    #[test]
    fn a_failed_store_outdates_the_stored_event_at_once_and_the_write_is_repeated_only_if_it_may_wait() {
        for may_wait in [true, false] {
            let mut writes = ValueWrites::default();
            let start = clock::now();
            push(&mut writes, write(7, None, Some("1")), start);
            assert_eq!(writes.complete(&log(), Outcome::StoreFailed { may_wait }, start).outdated_before_us, Some(7));
            assert_eq!(writes.start_due(start + RETRY).len(), usize::from(may_wait));
        }
    }
}
