//! The in-memory log of one slot on its owner or replica: offsets, rooms, deduplication state and the uncommitted tail.
//!
//! The tail holds the frames that have an offset and, as far as this node knows, are not committed yet. An owner
//! without a replica has no tail: it commits each frame at once.
//!
//! Invariants:
//! - The slot's offset rises by one per frame, and jumps when a saved log is resumed.
//! - A frame's `prev` is the offset of the room's previous frame. If the room was evicted, it is an upper bound of that
//!   offset (`watermark`).
//! - The tail holds every frame above the commit offset, in order.
//! - A room's log and its reported state include no frame of the tail.
//! - Only the owner holds subscriptions.
//! - A room with a subscriber or an uncommitted frame is never evicted. One with a retained frame is evicted only for
//!   lack of memory.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::Instant,
};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    Position, RequestId,
    dedupe::{DedupeCheck, Ids, Origins},
    history::RoomState,
    limits::Limits,
    merged::{Branches, MERGED, unpack},
    resume::Resume,
    term_starts::TermStarts,
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{
        message::{FLAG_HISTORY_ONLY, Frame, Refusal},
        rewrite::deletion_covers,
        term::TermId,
    },
};

mod eviction;
mod leases;
mod offsets;
mod rewrites;
mod room;
mod subscribers;
mod successor;

use leases::Granted;
pub(crate) use leases::Nodes;
pub(crate) use rewrites::RETRY_SOON;
use rewrites::Rewrites;
pub(crate) use room::SlotRoom;

/// The most bytes and frames that may wait for the replica's ack in one slot. Beyond either limit, publishes are
/// refused as `overloaded`.
const TAIL_BYTES_MAX: usize = 8 * 1024 * 1024;
const TAIL_FRAMES_MAX: usize = 16_384;
/// The bytes counted for each frame in the tail in addition to its payload.
const TAIL_OVERHEAD: usize = 400;

/// A publisher that is waiting for a frame in the tail to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    /// A shard of this node, with its deadline.
    Local(RequestId, Instant),
    /// A publisher on another node.
    Remote { node: NodeId, shard: u8, oseq: u64 },
}

impl Waiter {
    fn deadline(&self) -> Option<Instant> {
        match self {
            Waiter::Local(_, until) => Some(*until),
            Waiter::Remote { .. } => None,
        }
    }
}

/// An uncommitted frame with its replication state.
#[derive(Debug)]
pub(crate) struct TailEntry {
    pub(crate) frame: Arc<Frame>,
    /// The total size of the frames before this one, counted from an arbitrary earlier frame.
    pub(crate) start: usize,
    /// The frame as encoded for the replica, and the term that this encoding names.
    pub(crate) encoded: Bytes,
    pub(crate) encoded_in: TermId,
    pub(crate) waiting: SmallVec<Waiter, 1>,
}

impl TailEntry {
    fn end(&self) -> usize {
        self.start + self.frame.payload.len() + TAIL_OVERHEAD
    }
}

/// The conditions under which the owner handles a publish.
pub(crate) struct PublishContext<'a> {
    pub(crate) limits: &'a Limits,
    /// `Ok` if a new frame can be stored, or else the refusal to reply with.
    pub(crate) storage: Result<(), Refusal>,
    /// The slot has no replica to wait for, so frames commit at once.
    pub(crate) alone: bool,
    /// Whether to record the publish for deduplication, which is needed if the slot can change its owner.
    pub(crate) remember: bool,
    /// For a merged or restored frame: when its room's history was deleted.
    pub(crate) deleted_ms: Option<u64>,
    pub(crate) now: Instant,
    pub(crate) now_ms: u64,
}

/// The result of appending a publish to the log.
#[derive(Debug)]
pub(crate) enum PublishOutcome {
    /// Committed at once. Deliver the frame to the room's members, then reply.
    Committed(Arc<Frame>, Position),
    /// Appended to the tail. Replicate the frame, and reply when it commits.
    Appended(Position),
    /// A duplicate of an uncommitted frame. Reply when that frame commits.
    DuplicatePending(Position),
    /// A duplicate of a committed frame. Only reply.
    Duplicate(Position),
    /// Refused. The publish has no offset and will never get one.
    Refuse(Refusal),
    /// An earlier publish from the same origin has not arrived. The origin must resend both.
    OutOfOrder,
    /// The publish is from an earlier incarnation, or its result has expired, so no correct reply is possible.
    Ignore,
}

/// The in-memory log of one slot, as its owner or replica holds it.
#[derive(Debug)]
pub(crate) struct SlotLog {
    /// Boxed, because half of a table is empty, and most slots have only a few rooms.
    pub(crate) rooms: HashMap<RoomKey, Box<SlotRoom>>,
    /// The term in which offsets are assigned. On a replica, the term of the last owner that contacted it.
    pub(crate) term: TermId,
    /// The last offset that was assigned.
    pub(crate) last_offset: u64,
    /// The commit offset: frames up to here are committed.
    pub(crate) committed: u64,
    /// An upper bound of the last offset of every room that is not in `rooms`, except store-only rooms that have expired.
    pub(crate) watermark: u64,
    pub(crate) origins: Origins,
    pub(crate) ids: Ids,
    pub(crate) tail: VecDeque<TailEntry>,
    /// No local waiter in the tail has an earlier deadline.
    first_deadline: Option<Instant>,
    /// The first offset of each term.
    pub(crate) starts: TermStarts,
    /// Frames up to this offset may have been delivered to clients that are, or will be, in another epoch. A merge must
    /// not deliver them again.
    pub(crate) exposed_upto: u64,
    /// For each frame whose publish was first sent to another epoch: that epoch, by the frame's offset. Only that
    /// epoch's owner knows whether the publish was delivered there.
    first_sent_to: BTreeMap<u64, u64>,
    /// On the owner: the leases that let other nodes send a room's volatile messages directly to its subscribers.
    pub(crate) leases: BTreeMap<RoomKey, Granted>,
    /// The number of namespace-wide rooms that had members at the last sweep.
    pub(crate) namespaces: usize,
    /// On the owner: the number of evicted rooms that the replica still has.
    unreported_evictions: usize,
    /// The highest offset of any message in the rooms whose in-memory state was evicted for lack of memory.
    evicted_upto: u64,
    branches: Branches,
    rewrites: Rewrites,
    /// The commit offset before a jump, until the next commit or change of owner.
    saved_head: Option<u64>,
}

impl SlotLog {
    /// An empty log that continues after the given offset, which was assigned in the term `frame_term`.
    pub(crate) fn new(term: TermId, n: u64, frame_term: TermId) -> SlotLog {
        SlotLog {
            rooms: HashMap::new(),
            term,
            last_offset: n,
            committed: n,
            watermark: n,
            origins: Origins::default(),
            ids: Ids::default(),
            tail: VecDeque::new(),
            first_deadline: None,
            starts: TermStarts::new(frame_term),
            exposed_upto: n,
            first_sent_to: BTreeMap::new(),
            leases: BTreeMap::new(),
            namespaces: 0,
            unreported_evictions: 0,
            evicted_upto: 0,
            branches: Branches::default(),
            rewrites: Rewrites::default(),
            saved_head: None,
        }
    }

    /// Restores the log that a graceful shutdown saved. No frame of its rooms is newer than `newest_ms`.
    pub(crate) fn resume(from: Resume, newest_ms: u64) -> SlotLog {
        let term = TermId { number: 1, lineage: from.lineage };
        let rooms = from.rooms.into_iter();
        let rooms = rooms.map(|(room, last)| (room, Box::new(SlotRoom { newest_ms, ..SlotRoom::after(last) })));
        SlotLog { rooms: rooms.collect(), watermark: from.watermark, ..SlotLog::new(term, from.n, term) }
    }

    /// The state to save at a graceful shutdown.
    pub(crate) fn to_resume(&self) -> Resume {
        let rooms = self.rooms.iter().filter(|(_, room)| room.last > self.watermark || room.newest_ms > 0);
        let rooms: BTreeMap<RoomKey, u64> = rooms.map(|(key, room)| (key.clone(), room.last)).collect();
        Resume {
            lineage: self.term.lineage,
            n: self.saved_head.unwrap_or(self.last_offset),
            rooms,
            watermark: self.watermark,
        }
    }

    /// Returns the room, and creates it if needed. This copies the key, so code that runs for every frame looks in
    /// `rooms` first.
    pub(crate) fn room(&mut self, key: &RoomKey) -> &mut SlotRoom {
        let last = self.watermark;
        self.rooms.entry(key.detached()).or_insert_with(|| Box::new(SlotRoom::after(last)))
    }

    /// The epoch, the commit offset and the room's last offset, against which history requests are evaluated.
    pub(crate) fn room_state(&self, key: &RoomKey) -> RoomState {
        let last = self.rooms.get(key).map_or(self.watermark, |room| room.last);
        RoomState { epoch: self.term.lineage, head: self.head(), last, is_moved: false, is_inherited: false }
    }

    /// Starts assigning offsets in `term`.
    pub(crate) fn begin(&mut self, term: TermId) {
        self.term = term;
        self.starts.note(self.last_offset + 1, term);
        self.rewrites.assume_changes_upto(self.tail.back().map_or(self.head(), |entry| entry.frame.n));
    }

    /// Assigns an offset to a publish, unless it is a duplicate, is out of order or cannot be stored.
    pub(crate) fn publish(&mut self, mut frame: Frame, is_new: bool, context: &PublishContext<'_>) -> PublishOutcome {
        let origin = frame.origin;
        if !is_new {
            match self.origins.check(origin, frame.prev) {
                DedupeCheck::New => {}
                DedupeCheck::Duplicate(Ok(position)) => return self.duplicate(position),
                DedupeCheck::Duplicate(Err(why)) => return PublishOutcome::Refuse(why),
                DedupeCheck::OutOfOrder => return PublishOutcome::OutOfOrder,
                // A stale frame of an epoch merge is a duplicate: its sender has already merged it here.
                DedupeCheck::Stale if origin.shard == MERGED => {
                    return PublishOutcome::Duplicate(Position { lineage: 0, n: 0 });
                }
                DedupeCheck::Stale => {
                    let position = self.origins.position_of(origin);
                    return position.map_or(PublishOutcome::Ignore, |position| self.duplicate(position));
                }
            }
        }
        let is_merged = origin.shard == MERGED;
        if is_merged {
            frame.move_to_branch(self.branches.of(&frame, self.term.number));
            // Restore the merged frame's original origin so that deduplication recognizes it.
            frame.origin = unpack(&frame);
        }
        // The edited form of a known message is no duplicate. Sorting keeps the higher revision.
        let again = (frame.is_maybe_duplicate() && !(is_merged && frame.revision() > 0)).then_some(frame.origin);
        if let Some(position) = again.and_then(|origin| self.origins.position_of(origin)) {
            self.origins.record(origin, Ok(position), context.now);
            return self.duplicate(position);
        }
        let elsewhere = (!is_merged && self.was_sent_elsewhere(&frame)).then_some(frame.lineage);
        // Store the publish as history only if it was first sent to another epoch, whose owner may have delivered it.
        frame.flags |= elsewhere.map_or(0, |_| FLAG_HISTORY_ONLY);
        let mut outcome = self.assign_offset(frame, is_merged, context);
        if let (Some(_), PublishOutcome::Refuse(Refusal::StorageFull | Refusal::Overloaded { .. })) =
            (elsewhere, &outcome)
        {
            // These refusals promise that the publish had no effect, but a merge may still bring it.
            outcome = PublishOutcome::Refuse(Refusal::Timeout);
        }
        self.note_first_sent_to(elsewhere, &outcome);
        if is_new && !context.remember {
            // Skip the deduplication record: on a standalone node, a publish is never resent.
            return outcome;
        }
        match &outcome {
            PublishOutcome::Committed(_, position)
            | PublishOutcome::Appended(position)
            | PublishOutcome::DuplicatePending(position)
            | PublishOutcome::Duplicate(position) => {
                self.origins.record(origin, Ok(*position), context.now);
                if let Some(origin) = again {
                    self.origins.record_resent(origin, *position, context.now);
                }
            }
            // Do not record the refusal: the merging node resends the frame until it is accepted.
            PublishOutcome::Refuse(_) if is_merged => {}
            PublishOutcome::Refuse(why) => self.origins.record(origin, Err(*why), context.now),
            PublishOutcome::OutOfOrder | PublishOutcome::Ignore => {}
        }
        outcome
    }

    fn duplicate(&self, position: Position) -> PublishOutcome {
        // A known position from another epoch was committed in that epoch.
        let waits = position.lineage == self.term.lineage && position.n > self.committed;
        if waits { PublishOutcome::DuplicatePending(position) } else { PublishOutcome::Duplicate(position) }
    }

    fn assign_offset(&mut self, mut frame: Frame, is_merged: bool, context: &PublishContext<'_>) -> PublishOutcome {
        let PublishContext { storage, alone, now, now_ms, .. } = *context;
        let term = self.term;
        (frame.lineage, frame.term) = (term.lineage, term.number);
        if !is_merged && self.conflicts(&frame) {
            return PublishOutcome::Refuse(RETRY_SOON);
        }
        let is_old = is_merged || frame.is_restored();
        if !is_old {
            frame.time_ms = now_ms;
        }
        if context.deleted_ms.is_some_and(|deleted_ms| deletion_covers(deleted_ms, frame.time_ms, now_ms)) {
            return PublishOutcome::Duplicate(Position { lineage: 0, n: 0 });
        }
        if frame.is_deletion() && !is_old {
            frame.move_to_branch(0);
            frame.set_removes(&(0..=self.last_offset));
        }
        if !frame.id.is_empty()
            && let Some(position) = self.ids.position_of(&frame.room, &frame.id, now)
            && frame.revision() == 0
        {
            return self.duplicate(position);
        }
        match storage {
            // A merged frame was already accepted once, and its sender is joining this epoch, so it needs no quorum.
            Err(Refusal::NoQuorum) if is_merged => {}
            Err(refusal) => return PublishOutcome::Refuse(refusal),
            Ok(()) => {}
        }
        if self.tail_bytes() > TAIL_BYTES_MAX || self.tail.len() > TAIL_FRAMES_MAX {
            return PublishOutcome::Refuse(Refusal::BUSY);
        }
        self.last_offset += 1;
        let position = Position { lineage: term.lineage, n: self.last_offset };
        if !frame.id.is_empty() {
            self.ids.record(&frame.room, &frame.id, position, now);
        }
        let room = if let Some(room) = self.rooms.get_mut(&frame.room) { room } else { self.room(&frame.room) };
        (frame.n, frame.prev) = (position.n, std::mem::replace(&mut room.last_assigned, position.n));
        self.rewrites.note(&frame);
        let frame = Arc::new(frame);
        if alone && self.tail.is_empty() {
            // Cache the frame only if it can be read again: as the room's history, or by a later owner of the slot.
            let is_read = context.remember || context.limits.retention_of(&frame.room).size > 0;
            self.commit(&frame, is_read.then_some(context.limits), now_ms);
            return PublishOutcome::Committed(frame, position);
        }
        self.push(frame, Bytes::new(), TermId::default());
        PublishOutcome::Appended(position)
    }

    fn push(&mut self, frame: Arc<Frame>, encoded: Bytes, encoded_in: TermId) {
        let start = self.tail.back().map_or(0, TailEntry::end);
        self.tail.push_back(TailEntry { frame, start, encoded, encoded_in, waiting: SmallVec::new() });
    }

    /// The size of the tail in bytes, including overhead.
    pub(crate) fn tail_bytes(&self) -> usize {
        self.tail.front().zip(self.tail.back()).map_or(0, |(first, last)| last.end() - first.start)
    }

    /// On the replica: appends the owner's next frame. Returns `false` if the frame does not have the next offset.
    pub(crate) fn append_replicated(&mut self, frame: Frame, encoded: Bytes, encoded_in: TermId) -> bool {
        let next = frame.n == self.last_offset + 1;
        if next {
            self.last_offset = frame.n;
            self.starts.note(frame.n, TermId { number: frame.term, lineage: frame.lineage });
            self.push(Arc::new(frame), encoded, encoded_in);
        }
        next
    }

    /// Registers `waiter` for a reply when the uncommitted frame at the given offset commits.
    pub(crate) fn wait(&mut self, n: u64, waiter: Waiter) {
        let at = n.checked_sub(self.committed + 1).and_then(|at| usize::try_from(at).ok());
        if let Some(entry) = at.and_then(|at| self.tail.get_mut(at))
            && !entry.waiting.contains(&waiter)
        {
            entry.waiting.push(waiter);
            self.first_deadline = self.first_deadline.into_iter().chain(waiter.deadline()).min();
        }
    }

    /// Removes and returns the local waiters whose deadline has passed. The outcome of their publishes is unknown.
    pub(crate) fn take_overdue(&mut self, now: Instant) -> Vec<RequestId> {
        let mut overdue = Vec::new();
        if self.first_deadline.is_none_or(|first| now < first) {
            return overdue;
        }
        for entry in &mut self.tail {
            entry.waiting.retain(|waiter| match waiter {
                Waiter::Local(request_id, until) if *until <= now => {
                    overdue.push(*request_id);
                    false
                }
                Waiter::Local(..) | Waiter::Remote { .. } => true,
            });
        }
        self.first_deadline = self.tail.iter().flat_map(|entry| &entry.waiting).filter_map(Waiter::deadline).min();
        overdue
    }

    /// The uncommitted frames after the given offset.
    pub(crate) fn tail_after(&mut self, n: u64) -> impl Iterator<Item = &mut TailEntry> {
        let skip = usize::try_from(n.saturating_sub(self.committed)).unwrap_or(usize::MAX);
        self.tail.iter_mut().skip(skip)
    }

    /// Commits and returns the first frame of the tail, if its offset is at most `upto`.
    pub(crate) fn commit_next(&mut self, upto: u64, limits: &Limits, now_ms: u64) -> Option<TailEntry> {
        if self.tail.front()?.frame.n > upto {
            return None;
        }
        let entry = self.tail.pop_front()?;
        self.commit(&entry.frame, Some(limits), now_ms);
        Some(entry)
    }

    /// Commits a frame and adds it to the room's log within `limits`. With `None`, the room's log is cleared instead.
    fn commit(&mut self, frame: &Arc<Frame>, limits: Option<&Limits>, now_ms: u64) {
        (self.committed, self.saved_head) = (frame.n, None);
        if let Some(limits) = limits.filter(|_| frame.room.holds_edits()) {
            self.apply_edit(frame, limits);
        }
        let room = if let Some(room) = self.rooms.get_mut(&frame.room) { room } else { self.room(&frame.room) };
        // A backfill page may already have added this frame to the replica's room.
        if frame.n > room.last {
            (room.last, room.newest_ms) = (frame.n, now_ms);
            room.last_assigned = room.last_assigned.max(frame.n);
            match limits {
                Some(limits) => room.log.push(frame.clone(), limits),
                None => room.log.clear(),
            }
        }
    }
}
