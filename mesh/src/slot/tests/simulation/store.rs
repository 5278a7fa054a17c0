//! A node's simulated disk. A write is readable at once, and durable after the group commit and after all earlier
//! writes.
//!
//! Invariant: a crash leaves exactly the durable writes, and a lost volume leaves nothing.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;

use super::Ms;
use crate::{
    room::RoomKey,
    slot::{Found, Scanned, StoredSlot},
    wire::message::Frame,
};

/// The delay of the group commit.
const COMMIT: Ms = 50;
/// The number of frames per page of a scan.
const PAGE: usize = 64;
/// The write queue length at which replicas must stop acknowledging. The driver refuses publishes above half this
/// length.
pub(super) const QUEUE_LIMIT: usize = 1_024;
/// The most queued writes that a node may ever have: the limit, plus the frames in flight when it is reached.
pub(super) const QUEUE_MAX: usize = QUEUE_LIMIT * 3 / 2;

#[derive(Clone, Default)]
struct Content {
    frames: BTreeMap<u16, BTreeMap<u64, Arc<Frame>>>,
    markers: BTreeMap<u16, Bytes>,
    heads: BTreeMap<u16, u64>,
}

/// A write to the simulated disk.
#[derive(Clone)]
pub(super) enum Write {
    Frame(Arc<Frame>),
    Marker(u16, Bytes),
    Forget(u16),
}

impl Content {
    fn apply(&mut self, write: Write) {
        match write {
            Write::Frame(frame) => {
                let head = self.heads.entry(frame.slot).or_default();
                *head = frame.n.max(*head);
                let frames = self.frames.entry(frame.slot).or_default();
                if let Some(removed) = frame.removes() {
                    frames.retain(|n, other| other.room != frame.room || !removed.contains(n));
                }
                frames.insert(frame.n, frame);
            }
            Write::Marker(slot, marker) => drop(self.markers.insert(slot, marker)),
            Write::Forget(slot) => drop((self.frames.remove(&slot), self.markers.remove(&slot))),
        }
    }
}

/// A node's simulated disk, with its queue of writes that are not durable yet.
#[derive(Default)]
pub(super) struct Store {
    /// The content that reads see.
    now: Content,
    /// The content that survives a crash.
    durable: Content,
    /// Writes that are not durable yet, each with the earliest time at which it can become durable.
    waiting: VecDeque<(Ms, Write)>,
    accepted: u64,
    /// Until this time no write becomes durable, and reads are slow.
    slow_until: Ms,
    /// No write becomes durable, and every confirmation fails.
    pub(super) is_full: bool,
    /// The time that writing one frame takes.
    pub(super) frame_cost: Ms,
    /// What the last graceful shutdown saved, until the next start.
    pub(super) saved: BTreeMap<u16, Bytes>,
}

impl Store {
    pub(super) fn write(&mut self, write: Write, now: Ms) {
        self.now.apply(write.clone());
        let cost = if matches!(write, Write::Frame(_)) { self.frame_cost } else { 0 };
        let after = self.waiting.back().map_or(0, |(due, _)| *due);
        self.waiting.push_back(((now + COMMIT).max(after + cost), write));
        self.accepted += 1;
    }

    /// The number of writes so far, for `has_confirmed`.
    pub(super) fn accepted(&self) -> u64 {
        self.accepted
    }

    pub(super) fn has_confirmed(&self, accepted: u64) -> bool {
        self.accepted - self.waiting.len() as u64 >= accepted
    }

    pub(super) fn queued(&self) -> usize {
        self.waiting.len()
    }

    /// Whether the frame at this position waits to become durable.
    pub(super) fn is_queued(&self, slot: u16, place: (u64, u64)) -> bool {
        let is_it = |write: &Write| matches!(write, Write::Frame(it) if it.slot == slot && (it.lineage, it.n) == place);
        self.waiting.iter().any(|(_, write)| is_it(write))
    }

    pub(super) fn slow_down(&mut self, until: Ms) {
        self.slow_until = until;
    }

    pub(super) fn is_slow(&self, now: Ms) -> bool {
        now < self.slow_until
    }

    /// Makes the writes durable whose time has come.
    pub(super) fn commit(&mut self, now: Ms) {
        while !self.is_full && !self.is_slow(now) && self.waiting.front().is_some_and(|(due, _)| *due <= now) {
            if let Some((_, write)) = self.waiting.pop_front() {
                self.durable.apply(write);
            }
        }
    }

    /// Simulates a crash: drops the writes that are not durable, and with `all` the whole volume.
    pub(super) fn crash(&mut self, all: bool, now: Ms) {
        self.commit(now);
        if all {
            (self.durable, self.saved) = Default::default();
        }
        self.waiting.clear();
        self.now = self.durable.clone();
    }

    /// A copy of the data directory.
    pub(super) fn copy(&self) -> Store {
        let (durable, saved) = (self.durable.clone(), self.saved.clone());
        Store { now: durable.clone(), durable, saved, ..Store::default() }
    }

    /// Damages records of a closed store. The rebuild keeps the other frames, but no marker and no saved state.
    pub(super) fn damage(&mut self, mut is_hit: impl FnMut() -> bool) {
        self.durable.frames.values_mut().for_each(|frames| frames.retain(|_, _| !is_hit()));
        (self.durable.markers, self.saved) = Default::default();
        self.now = self.durable.clone();
    }

    /// Flushes the queued writes, as a graceful shutdown does.
    pub(super) fn close(&mut self) {
        self.commit(Ms::MAX);
    }

    /// The highest offset that each slot ever had.
    pub(super) fn heads(&self) -> BTreeMap<u16, u64> {
        self.now.heads.clone()
    }

    /// The stored slots that a starting process finds. Saved state is returned only once.
    pub(super) fn open(&mut self) -> BTreeMap<u16, StoredSlot> {
        let mut stored: BTreeMap<u16, StoredSlot> = BTreeMap::new();
        for (slot, frames) in &self.now.frames {
            stored.entry(*slot).or_default().last = frames.keys().next_back().copied().unwrap_or(0);
        }
        for (slot, marker) in &self.now.markers {
            stored.entry(*slot).or_default().marker = Some(marker.clone());
        }
        for (slot, saved) in std::mem::take(&mut self.saved) {
            stored.entry(slot).or_default().saved = Some(saved);
        }
        stored
    }

    /// The frames of a slot, in order of their offsets.
    pub(super) fn of(&self, slot: u16) -> impl Iterator<Item = &Arc<Frame>> {
        self.now.frames.get(&slot).into_iter().flat_map(BTreeMap::values)
    }

    /// The frames that are readable now and would survive a crash.
    pub(super) fn safe_frames(&self) -> impl Iterator<Item = &Arc<Frame>> {
        let is_readable =
            |frame: &&Arc<Frame>| self.now.frames.get(&frame.slot).is_some_and(|now| now.contains_key(&frame.n));
        self.durable.frames.values().flat_map(BTreeMap::values).filter(is_readable)
    }

    /// Serves `Output::Read`.
    pub(super) fn read(&self, room: &RoomKey, after: u64, upto: u64, count: u32, newest: bool) -> Found {
        let in_range = |frame: &&Arc<Frame>| frame.room == *room && frame.n > after && frame.n <= upto;
        let all: Vec<&Arc<Frame>> = self.of(room.slot()).filter(in_range).collect();
        let take = all.len().min(count as usize);
        let skip = if newest { all.len() - take } else { 0 };
        Found {
            frames: all.iter().skip(skip).take(take).map(|frame| Arc::clone(frame)).collect(),
            more: take < all.len(),
        }
    }

    /// Serves `Output::Scan`.
    pub(super) fn scan(&self, slot: u16, after: u64) -> Scanned {
        let mut rest = self.of(slot).filter(|frame| frame.n > after);
        let frames: Vec<Arc<Frame>> = rest.by_ref().take(PAGE).cloned().collect();
        let next = rest.next().and(frames.last()).map_or(0, |last| last.n);
        Scanned { frames, next }
    }
}
