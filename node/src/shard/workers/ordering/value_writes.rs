//! The writes of values that are not committed yet.
//!
//! Invariants:
//! - A log has at most one write in flight, and one behind it, which a later one replaces.
//! - A replaced write with an idempotency key is still sent at once, as a removal.
//! - A request gets the outcome of its write, or of one that has replaced it.

use std::time::{Duration, Instant};

use mesh::{room::RoomKey, slot::Publish};

use super::{join_waits::values::ValueRead, storage::Request};
use crate::{formats::maps::HashMap, worker::values::Write};

/// The time between two attempts.
const RETRY: Duration = Duration::from_millis(250);
/// Once a log's writes have failed for this long, the shard tries to remove its value instead. A failover takes less.
const VALUE_PATIENCE: Duration = Duration::from_secs(10);
const REMOVAL_PATIENCE: Duration = Duration::from_secs(30);
/// The least time between two removals in a row. The later one is for a value that another node has stored meanwhile.
const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

/// A request to the owner of a value's log that awaits its reply.
pub(crate) enum ValueRequest {
    /// A read for the sockets that have joined the room.
    Read(ValueRead),
    /// A read that checks whether the log has the last event that this node has received for it.
    Check(RoomKey),
    Write(RoomKey),
    /// The write of a replaced event's idempotency key, whose outcome changes nothing.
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
    /// The requests that `next` replies to.
    requests: Vec<Request>,
    failing_since: Option<Instant>,
    retry_at: Option<Instant>,
    next_removal_at: Option<Instant>,
}

impl Log {
    /// Queues the newer of this write and the waiting one. Returns the message for the other's idempotency key, if any.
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
        if self.failing_since.is_some_and(|since| since + VALUE_PATIENCE <= now) {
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

/// The outcome of an attempt to write.
#[derive(Default)]
pub(crate) struct Attempt {
    pub(crate) requests: Vec<Request>,
    /// The log's writes have failed for too long, so the shard gives up, and the log keeps an outdated value.
    pub(crate) is_given_up: bool,
    /// The message for the idempotency key of the failed write, if a newer one has replaced it.
    pub(crate) key: Option<Publish>,
}

/// The writes of one shard.
#[derive(Default)]
pub(crate) struct ValueWrites(HashMap<RoomKey, Log>);

impl ValueWrites {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a write. Returns the message for the idempotency key of a write that it replaces. [`ValueWrites::start`]
    /// must follow.
    pub(crate) fn push(&mut self, write: Write, request: Option<Request>) -> Option<Publish> {
        let log = self.0.entry(write.log().clone()).or_default();
        log.requests.extend(request);
        log.offer(write)
    }

    /// Handles the reply to a log's write. [`ValueWrites::start`] must follow.
    pub(crate) fn complete(&mut self, key: &RoomKey, is_stored: bool, now: Instant) -> Attempt {
        let Some(log) = self.0.get_mut(key) else { return Attempt::default() };
        let Some((write, requests)) = log.in_flight.take() else { return Attempt::default() };
        log.next_removal_at = (is_stored && write.is_removal()).then(|| now + REMOVAL_PAUSE);
        log.retry_at = (!is_stored).then(|| now + RETRY);
        log.failing_since = (!is_stored).then(|| log.failing_since.unwrap_or(now));
        let is_given_up = log.failing_since.is_some_and(|since| since + REMOVAL_PATIENCE <= now);
        if is_given_up {
            log.failing_since = None;
        }
        let key = if is_stored || is_given_up { None } else { log.offer(write) };
        Attempt { requests, is_given_up, key }
    }

    /// Returns a log's next message, if it is ready for one.
    pub(crate) fn start(&mut self, key: &RoomKey, now: Instant) -> Option<Publish> {
        let log = self.0.get_mut(key)?;
        let message = log.start(now);
        if log.is_done(now) {
            self.0.remove(key);
        }
        message
    }

    /// Returns the messages whose pause has ended.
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
    fn a_replaced_write_leaves_a_removal_with_its_idempotency_key() {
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
        writes.complete(&log(), true, now);
        assert_eq!(payloads(writes.start(&log(), now)), ["4"]);
        writes.complete(&log(), true, now);
        assert!(writes.start(&log(), now).is_none() && writes.is_empty());
    }

    #[test]
    fn a_stream_of_removals_is_written_once_a_second_and_delays_no_value() {
        let (mut writes, start) = (ValueWrites::default(), clock::now());
        assert!(push(&mut writes, write(1, None, None), start).is_some());
        writes.complete(&log(), true, start);
        assert!((2..100).all(|time| push(&mut writes, write(time, None, None), start).is_none()));
        assert_eq!(payloads(writes.start_due(start + REMOVAL_PAUSE)), [""]);
        writes.complete(&log(), true, start + REMOVAL_PAUSE);
        assert_eq!(payloads(push(&mut writes, write(100, None, Some("1")), start + REMOVAL_PAUSE)), ["1"]);
    }

    #[test]
    fn a_failed_write_is_retried_then_becomes_a_removal_and_is_finally_given_up() {
        let (mut writes, start) = (ValueWrites::default(), clock::now());
        push(&mut writes, write(1, None, Some("1")), start);
        assert!(!writes.complete(&log(), false, start).is_given_up && writes.start(&log(), start).is_none());
        assert_eq!(payloads(writes.start_due(start + RETRY)), ["1"]);
        assert!(!writes.complete(&log(), false, start + RETRY).is_given_up);
        assert_eq!(payloads(writes.start_due(start + VALUE_PATIENCE)), [""]);
        assert!(writes.complete(&log(), false, start + REMOVAL_PATIENCE).is_given_up);
        assert!(writes.start(&log(), start + REMOVAL_PATIENCE).is_none() && writes.is_empty());
    }
}
