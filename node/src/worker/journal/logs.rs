//! A journal's entries by room, within its bounds.
//!
//! Invariant: every entry that is dropped shows in its log, in the evictions or in the positions that a method returns.
//! The latter count for all rooms.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use mesh::room::RoomKey;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::{
    entry::{self, Effect, Entry},
    evictions::Evictions,
};
use crate::formats::positions::{Positions, room_hash};

pub(super) const BYTES_MAX: usize = 128 << 20;
/// The rooms without known sessions may keep one in this many bytes in any case. They may have sessions on other nodes.
const UNWANTED_SHARE: usize = 3;
/// Enough for the most that one session may miss, with the entries' overhead.
const LOG_BYTES_MAX: usize = 6 << 20;
/// A full journal cuts no log below this size. If that is not enough, it drops the oldest entries.
const LOG_BYTES_MIN: usize = 4 << 10;
const LOG_OVERHEAD_BYTES: usize = 256;
/// The number of locks among which the rooms are divided.
const STRIPES: usize = 32;

/// A room has a log for each class, because a session needs them from different positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Class {
    Broadcasts = 0,
    Changes = 1,
    /// The entries for the socket whose id names the room.
    Socket = 2,
}

type Key = (RoomKey, Class);

fn hash((room, class): &Key) -> u64 {
    room_hash(room, *class as u64)
}

fn stripe_of((room, _): &Key) -> usize {
    usize::from(room.slot()) % STRIPES
}

#[derive(Debug, Default)]
struct Log {
    /// Each entry with its share of its size.
    entries: VecDeque<(Arc<Entry>, usize)>,
    bytes: usize,
    dropped: Positions,
}

/// The logs of an entry's rooms divide its size among them.
fn share(entry: &Entry) -> usize {
    entry.bytes().div_ceil(entry.rooms.len().max(1))
}

impl Log {
    fn size(&self) -> usize {
        if self.entries.is_empty() { 0 } else { LOG_OVERHEAD_BYTES + self.bytes }
    }

    fn push(&mut self, entry: Arc<Entry>, share: usize) {
        self.entries.push_back((entry, share));
        self.bytes += share;
    }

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

/// Shrinks some logs to `goal` bytes, the largest first. The logs that became empty had no entry from the returned time.
fn shrink(logs: &mut [&mut Log], goal: usize) -> u64 {
    let fits = |most: &usize| logs.iter().map(|log| LOG_OVERHEAD_BYTES + log.bytes.min(*most)).sum::<usize>() <= goal;
    let mut limits = std::iter::successors(Some(LOG_BYTES_MAX), |most| (*most > LOG_BYTES_MIN).then_some(most / 4 * 3));
    let (most, mut before_us) = (limits.find(fits).unwrap_or(LOG_BYTES_MIN), 0);
    logs.iter_mut().for_each(|log| log.cut_to(most));
    while size_of_all(logs) > goal {
        let mut times: Vec<u64> = logs.iter().filter_map(|log| Some(log.entries.front()?.0.time_us)).collect();
        let third = times.len() / 3;
        before_us = times.select_nth_unstable(third).1.saturating_add(1);
        logs.iter_mut().for_each(|log| log.drop_while(|_, oldest| oldest.time_us < before_us));
    }
    before_us
}

fn size_of_all(logs: &[&mut Log]) -> usize {
    logs.iter().map(|log| log.size()).sum()
}

/// The logs of all rooms.
#[derive(Debug, Default)]
pub(super) struct Logs {
    stripes: [Mutex<HashMap<Key, Log>>; STRIPES],
    /// Changes only while a stripe is locked.
    bytes: AtomicUsize,
    evictions: Mutex<Evictions>,
}

impl Logs {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(super) fn append(&self, namespace: &str, entry: Entry) {
        let class = match entry.effect {
            Effect::Broadcast(_) => Class::Broadcasts,
            Effect::Join(_) | Effect::Leave(_) | Effect::Disconnect => Class::Changes,
            Effect::Emit { .. } | Effect::Park(_) => Class::Socket,
        };
        let (share, entry) = (share(&entry), Arc::new(entry));
        for room in &entry.rooms {
            let key = (RoomKey::new(namespace, room), class);
            let mut stripe = self.stripes[stripe_of(&key)].lock();
            let log = stripe.entry(key).or_default();
            let before = log.size();
            log.push(entry.clone(), share);
            log.cut_to(LOG_BYTES_MAX);
            self.bytes.fetch_add(log.size().wrapping_sub(before), Relaxed);
        }
    }

    pub(super) fn lock(&self) -> LockedLogs<'_> {
        LockedLogs {
            evictions: self.evictions.lock(),
            stripes: self.stripes.each_ref().map(Mutex::lock),
            bytes: &self.bytes,
        }
    }
}

/// All logs, while nothing is appended.
pub(super) struct LockedLogs<'a> {
    stripes: [MutexGuard<'a, HashMap<Key, Log>>; STRIPES],
    bytes: &'a AtomicUsize,
    evictions: MutexGuard<'a, Evictions>,
}

impl LockedLogs<'_> {
    fn get(&self, key: &Key) -> Option<&Log> {
        self.stripes[stripe_of(key)].get(key)
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = (&Key, &mut Log)> {
        self.stripes.iter_mut().flat_map(|stripe| stripe.iter_mut())
    }

    pub(super) fn has_sockets(&self) -> bool {
        self.stripes.iter().flat_map(|stripe| stripe.keys()).any(|(_, class)| *class == Class::Socket)
    }

    pub(super) fn entries(&self, key: &Key) -> impl Iterator<Item = &Arc<Entry>> + use<'_> {
        self.get(key).into_iter().flat_map(|log| &log.entries).map(|(entry, _)| entry)
    }

    /// The positions up to which a log may lack entries that a session needs after the positions `after`.
    pub(super) fn missing(&self, key: &Key, after: &Positions) -> Positions {
        let evicted = self.evictions.of(hash(key));
        if key.1 == Class::Socket {
            // A session needs only its last `Park`, but from any position.
            return evicted.collect();
        }
        let dropped = self.get(key).into_iter().flat_map(|log| log.dropped.iter());
        evicted.chain(dropped).filter(|(source, position)| *position > after.of(*source)).collect()
    }

    /// Shrinks the logs to three quarters of `limit`, first in the rooms that are not wanted.
    pub(super) fn evict(&mut self, limit: usize, is_wanted: impl Fn(&RoomKey) -> bool) -> Positions {
        let goal = limit / 4 * 3;
        let (mut wanted, mut others) = (Vec::new(), Vec::new());
        for ((room, class), log) in self.iter_mut() {
            if *class == Class::Socket || is_wanted(room) { wanted.push(log) } else { others.push(log) }
        }
        let before_us = shrink(&mut others, goal.saturating_sub(size_of_all(&wanted)).max(goal / UNWANTED_SHARE));
        let before_us = before_us.max(shrink(&mut wanted, goal - size_of_all(&others)));
        let (logs, dropped) = self.remove_empty();
        self.evictions.push(logs, dropped, before_us);
        self.evictions.forget(0)
    }

    /// Drops the entries from before `before_us`, and what is recorded about the sources that are no longer known.
    pub(super) fn expire(&mut self, before_us: u64, is_known: impl Fn(u64) -> bool) -> Positions {
        for (_, log) in self.iter_mut() {
            log.drop_while(|_, oldest| oldest.time_us < before_us);
            log.dropped.retain(&is_known);
        }
        let (_, mut dropped) = self.remove_empty();
        dropped.merge(&self.evictions.forget(before_us));
        dropped
    }

    /// Returns the hashes of the removed logs, and the positions that they have dropped.
    fn remove_empty(&mut self) -> (Vec<u64>, Positions) {
        let (mut removed, mut dropped, mut bytes) = (Vec::new(), Positions::default(), 0);
        for stripe in &mut self.stripes {
            stripe.retain(|key, log| {
                log.entries.shrink_to(2 * log.entries.len());
                bytes += log.size();
                if log.entries.is_empty() && !log.dropped.is_empty() {
                    removed.push(hash(key));
                    dropped.merge(&log.dropped);
                }
                !log.entries.is_empty()
            });
            let logs = stripe.len();
            stripe.shrink_to(2 * logs);
        }
        self.bytes.store(bytes, Relaxed);
        (removed, dropped)
    }
}

/// The form in which logs are saved. It has each entry once, however many rooms that selects.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedLogs {
    #[serde(with = "entry::shared")]
    entries: Vec<Arc<Entry>>,
    logs: Vec<SavedLog>,
    evictions: Evictions,
}

#[derive(Serialize, Deserialize)]
struct SavedLog {
    namespace: String,
    room: String,
    class: Class,
    /// Indexes into [`SavedLogs::entries`].
    entries: Vec<usize>,
    dropped: Positions,
}

impl LockedLogs<'_> {
    pub(super) fn take(&mut self) -> SavedLogs {
        self.bytes.store(0, Relaxed);
        let (mut entries, mut indexes) = (Vec::new(), HashMap::new());
        let mut index_of = |(entry, _): (Arc<Entry>, usize)| {
            *indexes.entry(Arc::as_ptr(&entry)).or_insert_with(|| {
                entries.push(entry);
                entries.len() - 1
            })
        };
        let logs = self.stripes.iter_mut().flat_map(|stripe| stripe.drain()).map(|((room, class), log)| SavedLog {
            namespace: room.namespace().to_owned(),
            room: room.room().to_owned(),
            class,
            entries: log.entries.into_iter().map(&mut index_of).collect(),
            dropped: log.dropped,
        });
        SavedLogs { logs: logs.collect(), entries, evictions: std::mem::take(&mut self.evictions) }
    }

    /// Returns `None`, and changes nothing, if a log names an entry that does not exist.
    pub(super) fn restore(&mut self, saved: SavedLogs) -> Option<()> {
        let shares: Vec<usize> = saved.entries.iter().map(|entry| share(entry)).collect();
        let mut restored = Vec::new();
        for SavedLog { namespace, room, class, entries, dropped } in saved.logs {
            let mut log = Log { dropped, ..Log::default() };
            for index in entries {
                log.push(saved.entries.get(index)?.clone(), shares[index]);
            }
            restored.push(((RoomKey::new(&namespace, &room), class), log));
        }
        for (key, log) in restored {
            self.bytes.fetch_add(log.size(), Relaxed);
            self.stripes[stripe_of(&key)].insert(key, log);
        }
        *self.evictions = saved.evictions;
        Some(())
    }
}
