//! The newest notes of a node, in a fixed amount of memory.
//!
//! Invariant: each class of notes has its own ring, so clients that are never admitted displace no socket's close.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{
    entry::{ConnectionId, Entry, Filter, Kind, Note},
    period::Period,
};

const CHUNK_BYTES: usize = 32 * 1024;
/// A shortened note is smaller than this.
const NOTE_BYTES_MAX: usize = 2 * 1024;

#[derive(Clone, Copy)]
enum Class {
    Progress,
    Endings,
    Refusals,
    General,
    Exceptions,
    Unhandled,
    Memberships,
}

/// The size of the ring of each [`Class`].
const RING_BYTES: [usize; 7] = [4 << 20, 6 << 20, 2 << 20, 128 << 10, 256 << 10, 128 << 10, 4 << 20];

impl Class {
    /// The class that has all notes of a kind, if there is one.
    fn of_kind(kind: Kind) -> Option<Class> {
        match kind {
            Kind::Deploy | Kind::Stall | Kind::Crash => Some(Class::General),
            Kind::Exception => Some(Class::Exceptions),
            Kind::Unhandled => Some(Class::Unhandled),
            Kind::Join | Kind::Leave => Some(Class::Memberships),
            Kind::Connect
            | Kind::Identify
            | Kind::Refuse
            | Kind::Upgrade
            | Kind::Move
            | Kind::Recover
            | Kind::RecoveryFailed
            | Kind::Disconnect
            | Kind::Close
            | Kind::Received
            | Kind::Queued
            | Kind::Written
            | Kind::Dropped
            | Kind::Notice => None,
        }
    }

    fn of(note: &Note<'_>) -> Class {
        if let Some(class) = Class::of_kind(note.kind) {
            class
        } else if !note.has_client() {
            Class::General
        } else if note.subject.socket.is_none() && (note.cause.is_some() || note.kind != Kind::Upgrade) {
            Class::Refusals
        } else if note.cause.is_some() {
            Class::Endings
        } else {
            Class::Progress
        }
    }
}

/// What to read from the record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Search {
    pub(crate) filter: Filter,
    /// These connections match in any case, and so do the stalls of workers since `stalls_since`.
    pub(crate) connections: BTreeSet<ConnectionId>,
    pub(crate) stalls_since: Option<u64>,
    pub(crate) kind: Option<Kind>,
    #[serde(flatten)]
    pub(crate) period: Period,
    pub(crate) limit: usize,
}

impl Search {
    fn matches(&self, time: u64, note: &Note<'_>) -> bool {
        let filter = &self.filter;
        if !self.period.contains(time) || self.kind.is_some_and(|kind| kind != note.kind) {
            return false;
        }
        if matches!(note.kind, Kind::Join | Kind::Leave) {
            return filter.matches_member(&note.subject, note.text);
        }
        (filter.room.is_none() && filter.matches(&note.subject))
            || note.subject.connection.is_some_and(|id| self.connections.contains(&id))
            || (note.kind == Kind::Stall && self.stalls_since.is_some_and(|since| time >= since))
    }
}

/// The entries that match a search, up to its limit, oldest first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Excerpt {
    pub(crate) entries: Vec<Entry>,
    pub(crate) truncated: bool,
    /// The record has all notes after this time, in Unix milliseconds.
    pub(crate) complete_since: u64,
    /// The same for the ends of sockets.
    pub(crate) closes_since: u64,
}

/// A clone shares the chunks.
#[derive(Clone)]
pub(super) struct Record {
    rings: [Ring; RING_BYTES.len()],
    /// Each note gets a later time than the one before, which orders the notes of different rings.
    last_us: u64,
}

#[derive(Clone)]
struct Ring {
    /// Encoded notes, each chunk with the time of its last one.
    chunks: VecDeque<(u64, Arc<Vec<u8>>)>,
    chunks_max: usize,
    complete_since_us: u64,
}

impl Record {
    pub(super) fn new(now_us: u64) -> Record {
        let ring = |bytes| Ring { chunks: VecDeque::new(), chunks_max: bytes / CHUNK_BYTES, complete_since_us: now_us };
        Record { rings: RING_BYTES.map(ring), last_us: now_us }
    }

    pub(super) fn append(&mut self, time_us: u64, note: &Note<'_>) {
        self.last_us = time_us.max(self.last_us + 1);
        self.rings[Class::of(note) as usize].append(self.last_us, note);
    }

    pub(super) fn bytes(&self) -> usize {
        self.rings.iter().map(|ring| ring.chunks.len() * CHUNK_BYTES).sum()
    }

    pub(super) fn search(&self, search: &Search) -> Excerpt {
        let rings = match search.kind.and_then(Class::of_kind) {
            Some(class) => std::slice::from_ref(&self.rings[class as usize]),
            None if search.filter.room.is_some() || search.filter.name.is_some() => &self.rings,
            None if search.filter.is_empty() => &self.rings[..Class::Memberships as usize],
            None => &self.rings[..Class::Unhandled as usize],
        };
        let mut found: Vec<_> = rings.iter().flat_map(|ring| ring.find(search)).collect();
        found.sort_unstable_by_key(|(time_us, _)| *time_us);
        let truncated = search.period.keep_preferred(&mut found, search.limit, |(time_us, _)| *time_us);
        Excerpt {
            entries: found.iter().map(|(time_us, note)| note.to_entry(*time_us)).collect(),
            truncated,
            complete_since: rings.iter().map(|ring| ring.complete_since_us / 1_000).max().unwrap_or_default(),
            closes_since: self.rings[Class::Endings as usize].complete_since_us / 1_000,
        }
    }
}

impl Ring {
    fn append(&mut self, time_us: u64, note: &Note<'_>) {
        if self.chunks.back().is_none_or(|(_, chunk)| chunk.len() + NOTE_BYTES_MAX > CHUNK_BYTES) {
            if self.chunks.len() == self.chunks_max
                && let Some((last_us, _)) = self.chunks.pop_front()
            {
                self.complete_since_us = last_us;
            }
            self.chunks.push_back((time_us, Arc::default()));
        }
        let Some((last_us, chunk)) = self.chunks.back_mut() else { return };
        let chunk = Arc::make_mut(chunk);
        chunk.reserve_exact(CHUNK_BYTES - chunk.len());
        // Writing strings and numbers to a vector cannot fail.
        *chunk = postcard::to_extend(&(time_us, note), std::mem::take(chunk)).unwrap_or_default();
        *last_us = time_us;
    }

    /// The matches nearest to the search's `around` time, or else the newest, in order of time. Returns up to one more
    /// than the limit, so that the caller can detect truncation.
    fn find(&self, search: &Search) -> Vec<(u64, Note<'_>)> {
        let (period, mut found) = (search.period, Vec::new());
        let focus_us = period.focus_us();
        for (last_us, chunk) in self.chunks.iter().rev() {
            let is_nearer =
                |(time_us, _): &(u64, Note<'_>)| time_us.abs_diff(focus_us) <= focus_us.saturating_sub(*last_us);
            if last_us / 1_000 < period.since() || (found.len() > search.limit && found.iter().all(is_nearer)) {
                break;
            }
            found.splice(..0, decode(chunk).filter(|(time_us, note)| search.matches(time_us / 1_000, note)));
            period.keep_preferred(&mut found, search.limit.saturating_add(1), |(time_us, _)| *time_us);
        }
        found
    }
}

fn decode(mut chunk: &[u8]) -> impl Iterator<Item = (u64, Note<'_>)> {
    std::iter::from_fn(move || {
        let (note, rest) = postcard::take_from_bytes(chunk).ok()?;
        chunk = rest;
        Some(note)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::{Actor, Cause, Moment, Subject};

    fn stranger() -> Subject<'static> {
        Subject { address: Some([192, 0, 2, 1].into()), ..Subject::default() }
    }

    fn ann() -> Subject<'static> {
        Subject { socket: Some("s"), user: Some("ann"), ..stranger() }
    }

    #[test]
    fn a_flood_of_strangers_stays_in_its_ring_and_displaces_no_close() {
        let (mut record, long) = (Record::new(0), "ä".repeat(5_000));
        let cause = Cause::new(Actor::Node, "test", long.clone());
        record.append(1_000, &Note::caused(Kind::Close, ann(), &cause).shortened());
        for (time, kind) in (2..20_000).zip([Kind::Refuse, Kind::Close, Kind::RecoveryFailed].into_iter().cycle()) {
            let subject = Subject { namespace: Some(&long), ..stranger() };
            record.append(time * 1_000, &Note::caused(kind, subject, &cause).shortened());
        }
        let filter = Filter { name: Some("ann".into()), ..Filter::default() };
        let found = record.search(&Search { filter, limit: 10, ..Search::default() });
        assert_eq!((found.entries.len(), found.closes_since), (1, 0));
        assert!(found.complete_since > 15_000);
        let bytes: usize = record.rings.iter().flat_map(|ring| &ring.chunks).map(|(_, it)| it.capacity()).sum();
        assert_eq!(bytes, RING_BYTES[Class::Refusals as usize] + CHUNK_BYTES);
    }

    #[test]
    fn a_search_returns_the_newest_notes_of_all_rings_in_order() {
        let mut record = Record::new(0);
        for (n, subject) in (0..5_000).zip([ann(), stranger()].into_iter().cycle()) {
            record.append(7, &Note::new(Kind::Connect, subject, &n.to_string()));
        }
        let found = record.search(&Search { limit: 3, ..Search::default() });
        assert_eq!(Vec::from_iter(found.entries.iter().map(|entry| &entry.text)), ["4997", "4998", "4999"]);
        assert!(found.truncated);
    }

    #[test]
    fn a_search_by_time_returns_the_newest_or_the_nearest_entries_of_its_period() {
        let mut record = Record::new(0);
        for (time, subject) in (1..20_000).zip([ann(), stranger()].into_iter().cycle()) {
            record.append(time * 1_000, &Note::new(Kind::Connect, subject, "text"));
        }
        let find = |times: [Option<u64>; 3]| {
            let period = Period::new(times.map(|time| time.map(Moment::Time)), 0).unwrap();
            let found = record.search(&Search { period, limit: 3, ..Search::default() });
            (Vec::from_iter(found.entries.iter().map(|entry| entry.time)), found.truncated)
        };
        assert_eq!(find([Some(20_000), None, None]), (vec![], false));
        assert_eq!(find([None, Some(5_000), None]), (vec![4_998, 4_999, 5_000], true));
        assert_eq!(find([Some(70), Some(71), None]), (vec![70, 71], false));
        assert_eq!(find([None, None, Some(9_000)]), (vec![8_999, 9_000, 9_001], true));
    }
}
