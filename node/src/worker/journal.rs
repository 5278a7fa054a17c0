//! The workers' recent operations, by room, from which a node computes what a reconnecting client has missed.
//!
//! Every node receives every broadcast, so the journals need no replication. A journal stays empty until a worker with
//! connection state recovery links.
//!
//! Invariants:
//! - An operation is in the journal before any shard applies it.
//! - An [`Excerpt`] states what it covers, so a dropped entry fails a recovery instead of going missing from it.
//! - Memory is bounded. Rooms without known sessions are cut first, and large logs before small ones. Only the sessions
//!   that need a dropped entry's room fail.
//! - An operation locks only the stripes of its rooms, so the shards write at the same time. A reader locks everything.

mod demand;
mod entry;
mod evictions;
mod heads;
mod logs;
#[cfg(test)]
mod tests;

use std::{
    collections::HashSet,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use mesh::room::RoomKey;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

pub(crate) use self::entry::{Effect, Entry, Excerpt, Park, Query, Span, UNNUMBERED, names, source_of};
use self::{
    demand::Demand,
    heads::Heads,
    logs::{BYTES_MAX, Class, LockedLogs, Logs, SavedLogs},
};
use crate::{
    formats::positions::Positions, logging::log_limit::warn_limited, policy::recovery::WorkerRetention, runtime::clock,
};

/// How far the timestamps of journal entries may run ahead of the wall clock in order to keep increasing.
const LEAD_MAX_US: u64 = 1_000_000;
/// A larger excerpt would not fit into a reply to a peer.
const EXCERPT_BYTES_MAX: usize = 6 << 20;

#[derive(Debug, Default)]
struct State {
    /// What the journal covers for a room that has lost no entries. It lists none.
    coverage: Excerpt,
    /// The last positions of the workers in the node's previous process.
    restored: Positions,
}

impl State {
    fn open_span(&mut self, source: u64) -> Option<&mut Span> {
        self.coverage.spans.iter_mut().rfind(|span| span.source == source && span.ended_us.is_none())
    }
}

/// The contents of a journal, as a node passes them to its next process.
#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot {
    retention_us: u64,
    coverage: Excerpt,
    logs: SavedLogs,
}

/// The journal of one node.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    logs: Logs,
    heads: Heads,
    state: Mutex<State>,
    retention: WorkerRetention,
    demand: Demand,
    /// How far the memory budget has lowered the limit below `BYTES_MAX`.
    withheld_bytes: AtomicUsize,
    evicted_bytes: AtomicU64,
    /// The last timestamp issued for a journal entry, kept so that `next_time` can return a later one.
    last_us: AtomicU64,
}

impl Journal {
    /// Keeps entries for at least this long from now on.
    pub(crate) fn retain_for(&self, retention: Duration, now_us: u64) {
        if self.retention.raise(retention).is_zero() {
            let coverage = &mut self.state().coverage;
            coverage.since_us = now_us;
            coverage.spans.iter_mut().for_each(|span| span.after = span.upto);
        }
    }

    pub(crate) fn retention(&self) -> Duration {
        self.retention.get()
    }

    /// The retention, for the policy to follow.
    pub(crate) fn shared_retention(&self) -> WorkerRetention {
        self.retention.clone()
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.retention().is_zero()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.logs.bytes()
    }

    pub(crate) fn note_peer_linked(&self, now_us: u64) {
        self.state().coverage.peer_linked_us = now_us;
    }

    /// Starts the span of a link whose operations follow the position `after`.
    pub(crate) fn link(&self, source: u64, after: u64) {
        let mut state = self.state();
        state.coverage.spans.push(Span { source, after, upto: after, ended_us: None });
        self.heads.set(source, Some(after));
    }

    /// Ends the span of a worker's oldest link.
    pub(crate) fn unlink(&self, source: u64, now_us: u64) {
        let mut state = self.state();
        let spans = &mut state.coverage.spans;
        if let Some(span) = spans.iter_mut().find(|span| span.source == source && span.ended_us.is_none()) {
            span.ended_us = Some(now_us);
        }
        if state.open_span(source).is_none() {
            self.heads.set(source, None);
        }
    }

    /// Extends a link's span to an operation that every node receives. Its entry must have been appended.
    pub(crate) fn advance(&self, source: u64, position: u64) {
        self.heads.advance(source, position);
    }

    /// Returns the timestamp for a new journal entry. Timestamps increase strictly, even within a microsecond, because
    /// session recovery merges the entries of different workers by time. They decrease only if the wall clock is set
    /// back by more than `LEAD_MAX_US`.
    pub(crate) fn next_time(&self, now_us: u64) -> u64 {
        let next = |last: u64| if (now_us..now_us + LEAD_MAX_US).contains(&last) { last + 1 } else { now_us };
        self.last_us.try_update(Relaxed, Relaxed, |last| Some(next(last))).map_or(now_us, next)
    }

    pub(crate) fn append(&self, namespace: &str, entry: Entry) {
        let now_us = entry.time_us;
        self.logs.append(namespace, entry);
        self.evict_if_full(now_us);
    }

    /// Keeps the journal within `bytes` from now on, or within its fixed limit if that is lower.
    pub(crate) fn limit_to(&self, bytes: usize, now_us: u64) {
        self.withheld_bytes.store(BYTES_MAX.saturating_sub(bytes), Relaxed);
        self.evict_if_full(now_us);
    }

    /// The bytes that a full journal has evicted since the last call.
    pub(crate) fn take_evicted_bytes(&self) -> u64 {
        self.evicted_bytes.swap(0, Relaxed)
    }

    fn evict_if_full(&self, now_us: u64) {
        let limit = BYTES_MAX - self.withheld_bytes.load(Relaxed);
        if self.bytes() <= limit {
            return;
        }
        let (mut logs, mut state) = self.lock();
        // Another shard may have evicted meanwhile.
        let before = self.bytes();
        if before > limit {
            state.coverage.exclude(&logs.evict(limit, |room| self.demand.has(room.namespace(), room.room(), now_us)));
            self.evicted_bytes.fetch_add((before - self.bytes()) as u64, Relaxed);
            warn_limited!(
                limit,
                "the journal is full; the sessions that need its evicted entries will not be recovered"
            );
        }
    }

    /// Records that a session, which is connected or has just disconnected, is in these rooms.
    pub(crate) fn note_session<'a>(&self, namespace: &str, rooms: impl Iterator<Item = &'a str>, now_us: u64) {
        let until_us = now_us.saturating_add(clock::micros(self.retention()));
        rooms.for_each(|room| self.demand.note(namespace, room, until_us));
    }

    /// Drops the entries that are older than the retention.
    pub(crate) fn expire(&self, now_us: u64) {
        let before_us = now_us.saturating_sub(clock::micros(self.retention()));
        let (mut logs, mut state) = self.lock();
        let coverage = &mut state.coverage;
        coverage.spans.retain(|span| span.ended_us.is_none_or(|ended| ended >= before_us));
        let is_known = |source| source == UNNUMBERED || coverage.spans.iter().any(|span| span.source == source);
        let mut dropped = logs.expire(before_us, is_known);
        dropped.advance(UNNUMBERED, before_us);
        coverage.exclude(&dropped);
    }

    /// Takes the contents of a node that has stopped serving. Returns `None` if no session can need them.
    pub(crate) fn take_snapshot(&self, now_us: u64) -> Option<Snapshot> {
        let (mut logs, mut state) = self.lock();
        let mut coverage = std::mem::take(&mut state.coverage);
        coverage.spans.iter_mut().for_each(|span| _ = span.ended_us.get_or_insert(now_us));
        let retention_us = clock::micros(self.retention());
        // Otherwise every later process would keep a journal, also for an application that no longer recovers sessions.
        let is_needed = self.demand.has_any(now_us) || logs.has_sockets();
        is_needed.then(|| Snapshot { retention_us, coverage, logs: logs.take() })
    }

    /// Continues the journal of the node's previous process, before any worker links. Returns whether it was valid.
    pub(crate) fn restore(&self, Snapshot { retention_us, coverage, logs }: Snapshot) -> bool {
        if self.logs.lock().restore(logs).is_none() {
            return false;
        }
        let restored = coverage.spans.iter().map(|span| (span.source, span.upto)).collect();
        self.retention.raise(Duration::from_micros(retention_us));
        *self.state() = State { coverage, restored };
        true
    }

    /// The positions up to which the node's previous process has applied the workers' operations.
    pub(crate) fn restored(&self) -> Positions {
        self.state().restored.clone()
    }

    /// Returns `None` if the journal is off, or if the query selects more than a session may miss.
    pub(crate) fn excerpt(&self, query: &Query) -> Option<Excerpt> {
        let (logs, state) = self.is_enabled().then(|| self.lock())?;
        let mut excerpt = state.coverage.clone();
        let mut seen: HashSet<&str> = query.rooms.iter().map(String::as_str).collect();
        let logs_of =
            |room| [(room, Class::Broadcasts, &query.broadcasts_after), (room, Class::Changes, &query.changes_after)];
        let mut unread: Vec<_> = seen.iter().copied().flat_map(logs_of).collect();
        unread.push((&query.socket, Class::Socket, &query.emits_after));
        let mut bytes = 0;
        while let Some((room, class, after)) = unread.pop() {
            let key = (RoomKey::new(&query.namespace, room), class);
            excerpt.exclude(&logs.missing(&key, after));
            for entry in logs.entries(&key) {
                // A client can receive broadcasts after its worker has parked the socket.
                if entry.position <= after.of(entry.source) && !matches!(entry.effect, Effect::Park(_)) {
                    continue;
                }
                if let Effect::Join(rooms) = &entry.effect {
                    unread.extend(rooms.iter().map(String::as_str).filter(|room| seen.insert(room)).flat_map(logs_of));
                }
                bytes += entry.bytes();
                if bytes > EXCERPT_BYTES_MAX {
                    return None;
                }
                excerpt.entries.push(entry.clone());
            }
        }
        Some(excerpt)
    }

    /// Stops all writers. The logs come first, so that the spans are read when no entry can be added.
    fn lock(&self) -> (LockedLogs<'_>, MutexGuard<'_, State>) {
        (self.logs.lock(), self.state())
    }

    /// The state, with the open spans extended to their present ends.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        self.heads.for_each(|source, head| state.open_span(source).into_iter().for_each(|span| span.upto = head));
        state
    }
}
