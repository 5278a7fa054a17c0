//! The in-memory log of one slot on its owner or replica: offsets, rooms, deduplication state and the uncommitted tail.
//!
//! The tail holds the frames that have an offset and, as far as this node knows, are not committed yet. An owner
//! without a replica has no tail: it commits each frame at once.
//!
//! Invariants:
//! - The slot's offset rises by one per frame.
//! - A frame's `prev` is the offset of the room's previous frame. If the room was evicted, it is an upper bound of that
//!   offset (`watermark`).
//! - The tail holds every frame above the commit offset, in order.
//! - A room's log and its reported state include no frame of the tail.
//! - Only the owner holds subscriptions.
//! - A room with a subscriber, an uncommitted frame or a retained frame is never evicted.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::Instant,
};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    Ask, Stamp,
    dedupe::{Ids, Origins, Seen},
    history::RoomFacts,
    limits::Limits,
    merged::{MERGED, unpack},
    resume::Resume,
    term_starts::Starts,
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{
        message::{FLAG_HISTORY_ONLY, Frame, Refusal},
        triple::TermId,
    },
};

mod leases;
mod room;
mod subscribers;
mod successor;

use leases::Granted;
pub(crate) use leases::Nodes;
pub(crate) use room::BookRoom;

/// The most bytes and frames that may wait for the replica's ack in one slot. Beyond either limit, publishes are
/// refused as `overloaded`.
const TAIL_BYTES_MAX: usize = 8 * 1024 * 1024;
const TAIL_FRAMES_MAX: usize = 16_384;
/// The bytes counted for each frame in the tail in addition to its payload.
const TAIL_OVERHEAD: usize = 400;
/// Frames stay in memory for at most five minutes. Older ones are read from the store.
const LOG_AGE_MS: u64 = 300_000;

/// A publisher that is waiting for a frame in the tail to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    /// A shard of this node, with its deadline.
    Here(Ask, Instant),
    /// A publisher on another node.
    There { node: NodeId, shard: u8, oseq: u64 },
}

/// An uncommitted frame with its replication state.
#[derive(Debug)]
pub(crate) struct Tailed {
    pub(crate) frame: Arc<Frame>,
    /// The total size of the frames before this one, counted from an arbitrary earlier frame.
    pub(crate) start: usize,
    /// The frame as encoded for the replica, and the term that this encoding names.
    pub(crate) keep: Bytes,
    pub(crate) said_in: TermId,
    pub(crate) waiting: SmallVec<[Waiter; 1]>,
}

impl Tailed {
    fn end(&self) -> usize {
        self.start + self.frame.payload.len() + TAIL_OVERHEAD
    }
}

/// The conditions under which the owner handles a publish.
pub(crate) struct Rules<'a> {
    pub(crate) limits: &'a Limits,
    /// `Ok` if a new frame can be stored, or else the refusal to reply with.
    pub(crate) storage: Result<(), Refusal>,
    /// The slot has no replica to wait for, so frames commit at once.
    pub(crate) alone: bool,
    /// Record the publish for deduplication, because the slot may get another owner.
    pub(crate) remember: bool,
    pub(crate) now: Instant,
    pub(crate) now_ms: u64,
}

/// The result of appending a publish to the log.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Committed at once. Deliver the frame to the room's members, then reply.
    Release(Arc<Frame>, Stamp),
    /// Appended to the tail. Replicate the frame, and reply when it commits.
    Kept(Stamp),
    /// A duplicate of an uncommitted frame. Reply when that frame commits.
    Waits(Stamp),
    /// A duplicate of a committed frame. Only reply.
    Repeat(Stamp),
    /// Refused. The publish has no offset and will never get one.
    Refuse(Refusal),
    /// An earlier publish from the same origin has not arrived. The origin must resend both.
    Early,
    /// The publish is from an earlier incarnation, or its result has expired, so no correct reply is possible.
    Ignore,
}

/// The in-memory log of one slot, as its owner or replica holds it.
#[derive(Debug)]
pub(crate) struct Book {
    pub(crate) rooms: HashMap<RoomKey, BookRoom>,
    /// The term in which offsets are assigned. On a replica, the term of the last owner that contacted it.
    pub(crate) term: TermId,
    /// The last offset that was assigned.
    pub(crate) n: u64,
    /// The commit offset: frames up to here are committed.
    pub(crate) shown: u64,
    /// An upper bound of the last offset of every room that is not in `rooms`.
    pub(crate) watermark: u64,
    pub(crate) origins: Origins,
    pub(crate) ids: Ids,
    pub(crate) tail: VecDeque<Tailed>,
    /// The first offset of each term.
    pub(crate) starts: Starts,
    /// Frames up to this offset may have been delivered to clients that are, or will be, in another epoch. A merge must
    /// not deliver them again.
    pub(crate) parted: u64,
    /// By offset: the other epoch to which a publish was sent first. Only that epoch's owner knows whether it was
    /// delivered there.
    doubts: BTreeMap<u64, u64>,
    /// On the owner: the leases that let other nodes send a room's volatile messages directly to its subscribers.
    pub(crate) leases: BTreeMap<RoomKey, Granted>,
    /// The number of namespace-wide rooms that had members at the last sweep.
    pub(crate) namespaces: usize,
}

impl Book {
    /// An empty log that continues after the given offset, which was assigned in the term `stamped`.
    pub(crate) fn new(term: TermId, n: u64, stamped: TermId) -> Book {
        Book {
            rooms: HashMap::new(),
            term,
            n,
            shown: n,
            watermark: n,
            origins: Origins::default(),
            ids: Ids::default(),
            tail: VecDeque::new(),
            starts: Starts::new(stamped),
            parted: n,
            doubts: BTreeMap::new(),
            leases: BTreeMap::new(),
            namespaces: 0,
        }
    }

    /// Restores the log that a graceful shutdown saved. No frame of its rooms is newer than `newest_ms`.
    pub(crate) fn resume(from: Resume, newest_ms: u64) -> Book {
        let term = TermId { number: 1, lineage: from.lineage };
        let rooms = from.rooms.into_iter();
        let rooms =
            rooms.map(|(room, last)| (room, BookRoom { last, stamped: last, newest_ms, ..BookRoom::default() }));
        Book { rooms: rooms.collect(), watermark: from.watermark, ..Book::new(term, from.n, term) }
    }

    /// The state to save at a graceful shutdown.
    pub(crate) fn to_resume(&self) -> Resume {
        let rooms = self.rooms.iter().filter(|(_, room)| room.last > self.watermark);
        let rooms: BTreeMap<RoomKey, u64> = rooms.map(|(key, room)| (key.clone(), room.last)).collect();
        Resume { lineage: self.term.lineage, n: self.n, rooms, watermark: self.watermark }
    }

    /// Returns the room, and creates it if needed. This copies the key, so code that runs for every frame looks in
    /// `rooms` first.
    pub(crate) fn room(&mut self, key: &RoomKey) -> &mut BookRoom {
        let last = self.watermark;
        self.rooms.entry(key.detached()).or_insert_with(|| BookRoom { last, stamped: last, ..BookRoom::default() })
    }

    /// The epoch, the commit offset and the room's last offset, against which history requests are evaluated.
    pub(crate) fn facts(&self, key: &RoomKey) -> RoomFacts {
        let last = self.rooms.get(key).map_or(self.watermark, |room| room.last);
        RoomFacts { lineage: self.term.lineage, head: self.shown, last }
    }

    /// Starts assigning offsets in `term`.
    pub(crate) fn begin(&mut self, term: TermId) {
        self.term = term;
        self.starts.note(self.n + 1, term);
    }

    /// Assigns an offset to a publish, unless it is a duplicate, is out of order or cannot be stored.
    pub(crate) fn publish(&mut self, mut frame: Frame, is_new: bool, rules: &Rules<'_>) -> Verdict {
        let origin = frame.origin;
        if !is_new {
            match self.origins.seen(origin, frame.prev) {
                Seen::New => {}
                Seen::Answered(Ok(stamp)) => return self.repeat(stamp),
                Seen::Answered(Err(why)) => return Verdict::Refuse(why),
                Seen::Early => return Verdict::Early,
                // The same incarnation has already merged this frame.
                Seen::Stale if origin.shard == MERGED => return Verdict::Repeat(Stamp { lineage: 0, n: 0 }),
                Seen::Stale => {
                    let stamp = self.origins.stamped(origin);
                    return stamp.map_or(Verdict::Ignore, |stamp| self.repeat(stamp));
                }
            }
        }
        let brought = origin.shard == MERGED;
        if brought {
            // Restore the merged frame's original origin so that deduplication recognizes it.
            frame.origin = unpack(&frame);
        }
        let again = frame.is_maybe_duplicate().then_some(frame.origin);
        if let Some(stamp) = again.and_then(|origin| self.origins.stamped(origin)) {
            self.origins.record(origin, Ok(stamp), rules.now);
            return self.repeat(stamp);
        }
        let elsewhere = Some(frame.lineage).filter(|_| !brought && self.was_sent_elsewhere(&frame));
        // The owner that received the publish first may have delivered it.
        frame.flags |= elsewhere.map_or(0, |_| FLAG_HISTORY_ONLY);
        let verdict = self.stamp(frame, brought, rules);
        self.doubt(elsewhere, &verdict);
        if is_new && !rules.remember {
            // A standalone node never receives this publish again.
            return verdict;
        }
        match &verdict {
            Verdict::Release(_, stamp) | Verdict::Kept(stamp) | Verdict::Waits(stamp) | Verdict::Repeat(stamp) => {
                self.origins.record(origin, Ok(*stamp), rules.now);
                if let Some(origin) = again {
                    self.origins.record_again(origin, *stamp, rules.now);
                }
            }
            // Do not record the refusal: the merging node resends the frame until it is accepted.
            Verdict::Refuse(_) if brought => {}
            Verdict::Refuse(why) => self.origins.record(origin, Err(*why), rules.now),
            Verdict::Early | Verdict::Ignore => {}
        }
        verdict
    }

    fn repeat(&self, stamp: Stamp) -> Verdict {
        // A known position from another epoch was committed in that epoch.
        let waits = stamp.lineage == self.term.lineage && stamp.n > self.shown;
        if waits { Verdict::Waits(stamp) } else { Verdict::Repeat(stamp) }
    }

    fn stamp(&mut self, mut frame: Frame, brought: bool, rules: &Rules<'_>) -> Verdict {
        let Rules { storage, alone, now, now_ms, .. } = *rules;
        let term = self.term;
        (frame.lineage, frame.term) = (term.lineage, term.number);
        if !brought {
            frame.time_ms = now_ms;
        }
        if !frame.id.is_empty()
            && let Some(stamp) = self.ids.answer(&frame.room, &frame.id, now)
        {
            return self.repeat(stamp);
        }
        match storage {
            // A merged frame was already accepted once, and its sender is joining this epoch, so it needs no quorum.
            Err(Refusal::NoQuorum) if brought => {}
            Err(refusal) => return Verdict::Refuse(refusal),
            Ok(()) => {}
        }
        if self.tail_bytes() > TAIL_BYTES_MAX || self.tail.len() > TAIL_FRAMES_MAX {
            return Verdict::Refuse(Refusal::BUSY);
        }
        self.n += 1;
        let stamp = Stamp { lineage: term.lineage, n: self.n };
        if !frame.id.is_empty() {
            self.ids.record(&frame.room, &frame.id, stamp, now);
        }
        let room = if let Some(room) = self.rooms.get_mut(&frame.room) { room } else { self.room(&frame.room) };
        (frame.n, frame.prev) = (stamp.n, std::mem::replace(&mut room.stamped, stamp.n));
        let frame = Arc::new(frame);
        if alone && self.tail.is_empty() {
            // In a room without history, only a later owner would read the frame again.
            let is_read = rules.remember || rules.limits.kept(&frame.room).size > 0;
            self.show(&frame, is_read.then_some(rules.limits), now_ms);
            return Verdict::Release(frame, stamp);
        }
        self.push(frame, Bytes::new(), TermId::default());
        Verdict::Kept(stamp)
    }

    fn push(&mut self, frame: Arc<Frame>, keep: Bytes, said_in: TermId) {
        let start = self.tail.back().map_or(0, Tailed::end);
        self.tail.push_back(Tailed { frame, start, keep, said_in, waiting: SmallVec::new() });
    }

    /// The size of the tail in bytes, including overhead.
    pub(crate) fn tail_bytes(&self) -> usize {
        self.tail.front().zip(self.tail.back()).map_or(0, |(first, last)| last.end() - first.start)
    }

    /// On the replica: appends the owner's next frame. Returns `false` if the frame does not have the next offset.
    pub(crate) fn take(&mut self, frame: Frame, keep: Bytes, said_in: TermId) -> bool {
        let next = frame.n == self.n + 1;
        if next {
            self.n = frame.n;
            self.starts.note(frame.n, TermId { number: frame.term, lineage: frame.lineage });
            self.push(Arc::new(frame), keep, said_in);
        }
        next
    }

    /// Registers `waiter` for a reply when the uncommitted frame at the given offset commits.
    pub(crate) fn wait(&mut self, n: u64, waiter: Waiter) {
        let at = n.checked_sub(self.shown + 1).and_then(|at| usize::try_from(at).ok());
        if let Some(tailed) = at.and_then(|at| self.tail.get_mut(at))
            && !tailed.waiting.contains(&waiter)
        {
            tailed.waiting.push(waiter);
        }
    }

    /// Removes and returns the local waiters whose deadline has passed. The outcome of their publishes is unknown.
    pub(crate) fn overdue(&mut self, now: Instant) -> Vec<Ask> {
        let mut overdue = Vec::new();
        for tailed in &mut self.tail {
            tailed.waiting.retain(|waiter| match waiter {
                Waiter::Here(ask, until) if *until <= now => {
                    overdue.push(*ask);
                    false
                }
                Waiter::Here(..) | Waiter::There { .. } => true,
            });
        }
        overdue
    }

    /// The uncommitted frames after the given offset.
    pub(crate) fn behind(&mut self, n: u64) -> impl Iterator<Item = &mut Tailed> {
        let skip = usize::try_from(n.saturating_sub(self.shown)).unwrap_or(usize::MAX);
        self.tail.iter_mut().skip(skip)
    }

    /// Commits and returns the first frame of the tail, if its offset is at most `upto`.
    pub(crate) fn show_next(&mut self, upto: u64, limits: &Limits, now_ms: u64) -> Option<Tailed> {
        if self.tail.front()?.frame.n > upto {
            return None;
        }
        let tailed = self.tail.pop_front()?;
        self.show(&tailed.frame, Some(limits), now_ms);
        Some(tailed)
    }

    /// Commits a frame and adds it to the room's log within `limits`. With `None`, the room's log is cleared instead.
    fn show(&mut self, frame: &Arc<Frame>, limits: Option<&Limits>, now_ms: u64) {
        self.shown = frame.n;
        let room = if let Some(room) = self.rooms.get_mut(&frame.room) { room } else { self.room(&frame.room) };
        // A backfill page may already have added this frame to the replica's room.
        if frame.n > room.last {
            (room.last, room.newest_ms) = (frame.n, now_ms);
            room.stamped = room.stamped.max(frame.n);
            match limits {
                Some(limits) => room.log.push(frame.clone(), limits),
                None => room.log.clear(),
            }
        }
    }

    /// Evicts frames, rooms, leases and deduplication entries that have expired.
    pub(crate) fn sweep(&mut self, limits: &Limits, now: Instant, now_ms: u64) {
        self.ids.expire(now);
        self.origins.expire(now);
        self.expire_leases(now);
        let mut watermark = self.watermark;
        let mut namespaces = 0;
        self.rooms.retain(|key, room| {
            namespaces += usize::from(key.room().is_empty() && room.is_occupied());
            let oldest_ms = limits.kept(key).oldest_ms(now_ms);
            room.log.expire(oldest_ms.max(now_ms.saturating_sub(LOG_AGE_MS)));
            let retained = room.newest_ms >= oldest_ms || room.stamped != room.last;
            let keep = room.is_occupied() || retained;
            if !keep {
                watermark = watermark.max(room.last);
            }
            keep
        });
        (self.watermark, self.namespaces) = (watermark, namespaces);
    }
}
