//! The subscription to one room at a node that does not own its slot.
//!
//! Invariant: frames are accepted in rising offsets without a gap, or the gap is reported.

use std::{sync::Arc, time::Instant};

use crate::{
    slot::{
        Limits,
        log::{RoomFacts, RoomLog, Shards},
        read::PendingJoin,
    },
    wire::message::Frame,
};

/// Frames, and their payload bytes, held while a gap is being filled; beyond them the owner is asked anew.
const HELD_MAX: usize = 4_096;
const HELD_BYTES_MAX: usize = 1024 * 1024;

/// Frames that wait for the ones before them.
#[derive(Debug, Default)]
pub(crate) struct Held {
    frames: Vec<Arc<Frame>>,
    bytes: usize,
}

impl Held {
    /// Keeps `frame`; `false` if there is no room for it.
    pub(crate) fn push(&mut self, frame: Arc<Frame>) -> bool {
        let bytes = self.bytes + frame.payload.len();
        let fits = self.frames.len() < HELD_MAX && (bytes <= HELD_BYTES_MAX || self.frames.is_empty());
        if fits {
            self.bytes = bytes;
            self.frames.push(frame);
        }
        fits
    }

    /// The frames in the order they came.
    pub(crate) fn into_frames(self) -> Vec<Arc<Frame>> {
        self.frames
    }
}

/// How far the stream of one room is.
#[derive(Debug)]
pub(crate) enum Stream {
    /// The owner was asked where the room stands.
    Asking {
        /// When interest was last said; `None` = it must be.
        asked_at: Option<Instant>,
        /// Nothing is known to be missing: frames are handed on meanwhile. Else none counts before the owner's answer.
        whole: bool,
    },
    /// Frames arrive and are handed on.
    Following,
    /// Something is missing and was asked for; newer frames wait.
    Filling {
        /// The read that fills it.
        read: u64,
        /// Where the filling ends.
        upto: u64,
        /// Frames after it.
        held: Held,
    },
}

/// One room this node wants.
#[derive(Debug)]
pub(crate) struct Followed {
    pub(crate) shards: Shards,
    pub(crate) stream: Stream,
    /// `None` until the owner answered for the first time.
    pub(crate) lineage: Option<u64>,
    pub(crate) head: u64,
    pub(crate) last: u64,
    pub(crate) log: RoomLog,
    pub(crate) joins: Vec<PendingJoin>,
    /// Set while nobody here is a member: interest is kept a little so that a reconnect costs nothing.
    pub(crate) linger_until: Option<Instant>,
}

impl Followed {
    pub(crate) fn new() -> Followed {
        Followed {
            shards: Shards::default(),
            stream: Stream::Asking { asked_at: None, whole: false },
            lineage: None,
            head: 0,
            last: 0,
            log: RoomLog::default(),
            joins: Vec::new(),
            linger_until: None,
        }
    }

    pub(crate) fn is_following(&self) -> bool {
        matches!(self.stream, Stream::Following)
    }

    /// Whether nothing is known to be missing.
    pub(crate) fn is_whole(&self) -> bool {
        matches!(self.stream, Stream::Following | Stream::Asking { whole: true, .. })
    }

    /// Whether the owner was asked in this very moment: its answer comes behind all that it had shown by then.
    pub(super) fn was_asked_at(&self, now: Instant) -> bool {
        matches!(self.stream, Stream::Asking { asked_at: Some(at), .. } if at == now)
    }

    pub(crate) fn facts(&self) -> RoomFacts {
        RoomFacts { lineage: self.lineage.unwrap_or(0), head: self.head, last: self.last }
    }

    /// Takes the next frame of the room, if it follows what is here.
    pub(super) fn accept(&mut self, frame: &Arc<Frame>, limits: &Limits) -> Accepted {
        if self.lineage != Some(frame.lineage) || frame.prev > self.last {
            return Accepted::Gap;
        }
        if frame.n <= self.last {
            return Accepted::Repeat;
        }
        self.advance(frame, limits);
        Accepted::Next
    }

    /// Goes on behind `n` although not everything up to there is here; `n`, if anything was skipped by that.
    pub(super) fn skip_to(&mut self, n: u64) -> Option<u64> {
        if n <= self.last {
            return None;
        }
        self.log.clear();
        (self.last, self.head) = (n, self.head.max(n));
        Some(n)
    }

    /// Takes a frame whose place was proved elsewhere.
    pub(crate) fn advance(&mut self, frame: &Arc<Frame>, limits: &Limits) {
        self.last = frame.n;
        self.head = self.head.max(frame.n);
        self.log.push(frame.clone(), limits);
    }
}

/// What `Followed::accept` made of a frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// It is the next one.
    Next,
    /// It was here before.
    Repeat,
    /// Something before it is missing.
    Gap,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slot::pubsub::unacked::tests::frame;

    #[test]
    fn held_frames_are_bounded_in_number_and_in_bytes() {
        let mut small = Held::default();
        assert_eq!((0..5_000).filter(|_| small.push(Arc::new(frame(1)))).count(), HELD_MAX);
        let mut large = Held::default();
        assert_eq!((0..5_000).filter(|_| large.push(Arc::new(frame(100_000)))).count(), 10);
    }
}
