//! The last operations that this node has received from each sender, for the peers that the sender has not reached.
//!
//! A sender is a worker, or the feed of one node's emitters. A tail stands in for the backlog of a sender that has died.
//!
//! Invariant: an [`Extract`] states which operations it lacks.

pub(crate) mod removals;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::removals::{Missed, Record};
use super::{causes::Stamp, command::Command, losses::RoomRecord, resend};
use crate::formats::base64_bytes;

/// A tail has two segments. Together they are no more than a shard takes from a link in one turn.
const SEGMENT_BYTES: usize = 256 << 10;
/// Longer than a node takes to end the link of a dead worker.
const SEGMENT_TIME: Duration = Duration::from_secs(60);
/// How long a tail outlives its link.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// The most tails without a link. Short jobs can leave many.
const ENDED_MAX: usize = 256;

/// What a node reports about one of its tails.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) sender: String,
    /// The node knows the rooms of the operations after this position.
    pub(crate) start: u64,
    /// The position of the last operation that a client of another node could miss.
    pub(crate) visible: u64,
    /// That operation is at least this old.
    pub(crate) age: Duration,
    pub(crate) is_linked: bool,
}

/// The part of a tail that a peer has requested.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Extract {
    /// `frames` has the operations between these positions, as a worker would resend them.
    pub(crate) after: u64,
    pub(crate) upto: u64,
    #[serde(with = "base64_bytes")]
    pub(crate) frames: Bytes,
    /// The position of the last visible operation before those.
    pub(crate) lost: u64,
    pub(crate) rooms: Option<Box<RoomRecord>>,
    /// The bulk joins, leaves and disconnects of other workers and emitters that must be applied before `frames`.
    pub(crate) removals: Stamp,
}

/// The positions of the last operation, and of the last visible one.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    last: u64,
    visible: u64,
}

#[derive(Debug, Default)]
struct Segment {
    after: Mark,
    frames: Vec<u8>,
}

#[derive(Debug)]
struct State {
    /// The older one comes first.
    segments: [Segment; 2],
    end: Mark,
    rooms: RoomRecord,
    removals: Record,
    /// The last visible position that a tick has found, and when. An operation thus needs no clock.
    seen: (u64, Instant),
    linked_at: Instant,
    rotated_at: Instant,
}

impl State {
    fn rotate(&mut self) {
        self.segments[0] = std::mem::replace(&mut self.segments[1], Segment { after: self.end, frames: Vec::new() });
    }

    fn drop_frames(&mut self) {
        self.rotate();
        self.rotate();
    }
}

/// A link's handle of a tail. The sender counts as linked until this is dropped.
pub(crate) struct Tail {
    state: Arc<Mutex<State>>,
    keeps_frames: bool,
}

impl Tail {
    /// Keeps only the rooms of the operations.
    pub(crate) fn without_frames(self) -> Tail {
        Tail { keeps_frames: false, ..self }
    }

    /// Adds a numbered command, if it is one for all nodes.
    pub(crate) fn push(&self, position: u64, command: &Command, bytes: usize) {
        if !command.is_shared() {
            return;
        }
        let mut state = self.state.lock();
        if state.segments[1].frames.len() + bytes > SEGMENT_BYTES {
            state.rotate();
        }
        state.end.last = position;
        if matches!(command, Command::Bulk(_)) {
            state.removals.push(position, command);
        }
        if let Some(target) = command.target().filter(|target| !target.local) {
            state.rooms.insert(position, &target.namespace, &target.rooms);
            state.end.visible = position;
        }
        if self.keeps_frames && bytes <= SEGMENT_BYTES {
            resend::encode(position, command, &mut state.segments[1].frames);
        } else {
            state.drop_frames();
        }
    }

    /// Records that nothing up to `position` is missing.
    pub(crate) fn advance(&self, position: u64) {
        self.state.lock().end.last = position;
    }
}

/// By the id of the sender.
#[derive(Debug, Default)]
pub(crate) struct Tails(Mutex<BTreeMap<String, Arc<Mutex<State>>>>);

impl Tails {
    /// Opens the tail of a link whose operations follow the position `after`.
    pub(crate) fn link(&self, sender: &str, after: u64, now: Instant) -> Tail {
        let mut tails = self.0.lock();
        let shared = tails.entry(sender.to_owned()).or_insert_with(|| {
            let ((segments, end, rooms, removals), seen) = (Default::default(), (0, now));
            Arc::new(Mutex::new(State { segments, end, rooms, removals, seen, linked_at: now, rotated_at: now }))
        });
        let mut state = shared.lock();
        if after > state.end.last {
            state.end.last = after;
            state.rooms.forget_upto(after);
            state.removals = Record::after(after);
            state.drop_frames();
        }
        Tail { state: shared.clone(), keeps_frames: true }
    }

    pub(crate) fn heads(&self, now: Instant) -> Vec<Head> {
        let head = |(sender, shared): (&String, &Arc<Mutex<State>>)| {
            let state = shared.lock();
            let (start, visible, is_linked) = (state.rooms.start(), state.end.visible, Arc::strong_count(shared) > 1);
            let age =
                if state.seen.0 == visible { now.saturating_duration_since(state.seen.1) } else { Duration::ZERO };
            (visible > start).then(|| Head { sender: sender.clone(), start, visible, age, is_linked })
        };
        self.0.lock().iter().filter_map(head).collect()
    }

    /// For a peer that has a sender's operations up to the position `reached`.
    pub(crate) fn extract(&self, sender: &str, reached: u64, removals: Stamp) -> Option<Extract> {
        let tails = self.0.lock();
        let state = tails.get(sender)?.lock();
        let segments = &state.segments[usize::from(state.segments[1].after.last <= reached)..];
        let (after, lost) = (segments[0].after.last, segments[0].after.visible.max(state.rooms.start()));
        let frames = Vec::from_iter(segments.iter().map(|segment| &segment.frames[..])).concat().into();
        Some(Extract { after, upto: state.end.last, frames, lost, rooms: state.rooms.since(reached), removals })
    }

    /// The bulk joins, leaves and disconnects that a worker or emitter issued after position `after`. `None` if this
    /// node keeps no recent operations of that sender.
    pub(crate) fn removals(&self, sender: &str, after: u64) -> Option<Missed> {
        let tails = self.0.lock();
        let state = tails.get(sender)?.lock();
        Some(state.removals.since(after, state.end.last))
    }

    /// Drops old frames, and the tails whose links ended long ago. The bulk operations of all senders share
    /// `bulk_bytes_max`.
    pub(crate) fn tick(&self, bulk_bytes_max: usize, now: Instant) {
        let mut tails = self.0.lock();
        let mut ended = Vec::new();
        let bulk_bytes: usize = tails.values().map(|shared| shared.lock().removals.bytes()).sum();
        for (sender, shared) in tails.iter() {
            let mut state = shared.lock();
            if state.seen.0 != state.end.visible {
                state.seen = (state.end.visible, now);
            }
            if now >= state.rotated_at + SEGMENT_TIME {
                state.rotated_at = now;
                state.rotate();
                state.removals.age();
            }
            let of_others = bulk_bytes.saturating_sub(state.removals.bytes());
            state.removals.limit_to(bulk_bytes_max.saturating_sub(of_others));
            if Arc::strong_count(shared) > 1 {
                state.linked_at = now;
            } else {
                ended.push((state.linked_at, sender.clone()));
            }
        }
        ended.sort_unstable();
        for (newer, (linked_at, sender)) in ended.into_iter().rev().enumerate() {
            if newer >= ENDED_MAX || now >= linked_at + FORGET_AFTER {
                tails.remove(&sender);
            }
        }
    }
}
