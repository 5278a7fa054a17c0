//! The workers' recent operations, by room, from which a node computes what a reconnecting client has missed.
//!
//! Every node receives every broadcast, so the journals need no replication. A journal stays empty until a worker with
//! connection state recovery links.
//!
//! Invariants:
//! - An operation is in the journal before any shard applies it.
//! - An [`Excerpt`] states what it covers, so a dropped entry fails a recovery instead of going missing from it.
//! - Memory is bounded. The largest logs are cut first, so a busy room does not displace quiet ones.

mod entry;
#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mesh::room::RoomKey;

pub(crate) use self::entry::{Effect, Entry, Excerpt, Park, Query, Span, UNNUMBERED, names, source_of};
use crate::{formats::positions::Positions, policy::recovery::WorkerRetention, runtime::clock};

const BYTES_MAX: usize = 128 << 20;
/// Enough for the most that one session may miss, with the entries' overhead.
const LOG_BYTES_MAX: usize = 6 << 20;
/// A full journal cuts no log below this size. If that is not enough, it drops the oldest entries of all logs.
const LOG_BYTES_MIN: usize = 4 << 10;
const LOG_OVERHEAD_BYTES: usize = 256;
/// A larger excerpt would not fit into a reply to a peer.
const EXCERPT_BYTES_MAX: usize = 6 << 20;

/// A room has a log for each class, because a session needs them from different positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Class {
    Broadcasts,
    Changes,
    /// The entries for the socket whose id names the room.
    Socket,
}

#[derive(Debug, Default)]
struct Log {
    /// Each entry with its share of its size: the logs of its rooms divide that among them.
    entries: VecDeque<(Arc<Entry>, usize)>,
    bytes: usize,
    dropped: Positions,
}

impl Log {
    fn drop_while(&mut self, condition: impl Fn(&Log, &Entry) -> bool) {
        while self.entries.front().is_some_and(|(oldest, _)| condition(self, oldest))
            && let Some((entry, bytes)) = self.entries.pop_front()
        {
            self.bytes -= bytes;
            // A missing `Emit` shows in the chain of its socket.
            if !matches!(entry.effect, Effect::Emit { .. }) {
                self.dropped.advance(entry.source, entry.position);
            }
        }
    }

    /// The newest entry always stays, so that the log and its `dropped` do.
    fn cut_to(&mut self, bytes: usize) {
        self.drop_while(|log, _| log.bytes > bytes && log.entries.len() > 1);
    }
}

#[derive(Debug, Default)]
struct State {
    logs: HashMap<(RoomKey, Class), Log>,
    bytes: usize,
    /// What the journal covers for a room that has no log. It lists no entries.
    coverage: Excerpt,
}

impl State {
    fn open_span(&mut self, source: u64) -> Option<&mut Span> {
        self.coverage.spans.iter_mut().rfind(|span| span.source == source && span.ended_us.is_none())
    }

    /// Cuts every log to `log_bytes`, and drops what is older than `before_us`.
    fn sweep(&mut self, log_bytes: usize, before_us: u64) {
        let State { logs, bytes, coverage } = self;
        coverage.spans.retain(|span| span.ended_us.is_none_or(|ended| ended >= before_us));
        let mut forgotten = Positions::default();
        forgotten.advance(UNNUMBERED, before_us);
        logs.retain(|_, log| {
            log.cut_to(log_bytes);
            log.drop_while(|_, oldest| oldest.time_us < before_us);
            log.entries.shrink_to(2 * log.entries.len());
            log.dropped.retain(|source| source == UNNUMBERED || coverage.spans.iter().any(|it| it.source == source));
            if log.entries.is_empty() {
                forgotten.merge(&log.dropped);
            }
            !log.entries.is_empty()
        });
        forgotten.iter().for_each(|(source, position)| coverage.exclude(source, position));
        *bytes = logs.values().map(|log| LOG_OVERHEAD_BYTES + log.bytes).sum();
    }

    /// Frees a quarter of the journal.
    fn make_room(&mut self, now_us: u64) {
        const GOAL: usize = BYTES_MAX / 4 * 3;
        let sizes: Vec<usize> = self.logs.values().map(|log| log.bytes).collect();
        let fits = |most: &usize| sizes.iter().map(|size| LOG_OVERHEAD_BYTES + size.min(most)).sum::<usize>() <= GOAL;
        let mut limits =
            std::iter::successors(Some(LOG_BYTES_MAX), |most| (*most > LOG_BYTES_MIN).then_some(most / 4 * 3));
        self.sweep(limits.find(fits).unwrap_or(LOG_BYTES_MIN), 0);
        while self.bytes > GOAL {
            let oldest = self.logs.values().filter_map(|log| Some(log.entries.front()?.0.time_us)).min().unwrap_or(0);
            self.sweep(LOG_BYTES_MAX, oldest + 1 + now_us.abs_diff(oldest) / 3);
        }
    }
}

/// The journal of one node.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    state: Mutex<State>,
    retention: WorkerRetention,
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
        self.state().bytes
    }

    pub(crate) fn note_peer_linked(&self, now_us: u64) {
        self.state().coverage.peer_linked_us = now_us;
    }

    /// Starts the span of a link whose operations follow the position `after`.
    pub(crate) fn link(&self, source: u64, after: u64) {
        self.state().coverage.spans.push(Span { source, after, upto: after, ended_us: None });
    }

    /// Ends the span of a worker's oldest link.
    pub(crate) fn unlink(&self, source: u64, now_us: u64) {
        let spans = &mut self.state().coverage.spans;
        if let Some(span) = spans.iter_mut().find(|span| span.source == source && span.ended_us.is_none()) {
            span.ended_us = Some(now_us);
        }
    }

    /// Extends a link's span to an operation that every node receives. Its entry must have been appended.
    pub(crate) fn advance(&self, source: u64, position: u64) {
        let mut state = self.state();
        if let Some(span) = state.open_span(source) {
            span.upto = span.upto.max(position);
        }
    }

    pub(crate) fn append(&self, namespace: &str, entry: Entry) {
        let class = match entry.effect {
            Effect::Broadcast(_) => Class::Broadcasts,
            Effect::Join(_) | Effect::Leave(_) | Effect::Disconnect => Class::Changes,
            Effect::Emit { .. } | Effect::Park(_) => Class::Socket,
        };
        let share = entry.bytes().div_ceil(entry.rooms.len().max(1));
        let (entry, state) = (Arc::new(entry), &mut *self.state());
        for room in &entry.rooms {
            let log = state.logs.entry((RoomKey::new(namespace, room), class)).or_default();
            let before = if log.entries.is_empty() { 0 } else { LOG_OVERHEAD_BYTES + log.bytes };
            log.entries.push_back((entry.clone(), share));
            log.bytes += share;
            log.cut_to(LOG_BYTES_MAX);
            state.bytes = state.bytes + LOG_OVERHEAD_BYTES + log.bytes - before;
        }
        if state.bytes > BYTES_MAX {
            state.make_room(entry.time_us);
        }
    }

    /// Drops the entries that are older than the retention.
    pub(crate) fn expire(&self, now_us: u64) {
        self.state().sweep(LOG_BYTES_MAX, now_us.saturating_sub(clock::micros(self.retention())));
    }

    /// Returns `None` if the journal is off, or if the query selects more than a session may miss.
    pub(crate) fn excerpt(&self, query: &Query) -> Option<Excerpt> {
        let state = self.is_enabled().then(|| self.state())?;
        let mut excerpt = state.coverage.clone();
        let mut seen: HashSet<&str> = query.rooms.iter().map(String::as_str).collect();
        let logs_of =
            |room| [(room, Class::Broadcasts, &query.broadcasts_after), (room, Class::Changes, &query.changes_after)];
        let mut unread: Vec<_> = seen.iter().copied().flat_map(logs_of).collect();
        unread.push((&query.socket, Class::Socket, &query.emits_after));
        let mut bytes = 0;
        while let Some((room, class, after)) = unread.pop() {
            let Some(log) = state.logs.get(&(RoomKey::new(&query.namespace, room), class)) else { continue };
            if class != Class::Socket {
                let needed = log.dropped.iter().filter(|(source, position)| *position > after.of(*source));
                needed.for_each(|(source, position)| excerpt.exclude(source, position));
            }
            for (entry, _) in &log.entries {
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

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
