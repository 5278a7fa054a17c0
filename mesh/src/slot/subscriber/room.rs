//! The subscription to one room at a node that does not own its slot.
//!
//! Invariant: frames are accepted in rising offsets without a gap, or the gap is reported.

use std::{sync::Arc, time::Instant};

use crate::{
    slot::{
        log::{Limits, RoomLog, RoomState, Shards},
        pending::PendingJoin,
    },
    wire::message::Frame,
};

/// The most frames and payload bytes buffered while a gap is being filled. Beyond either limit, the node resubscribes.
const HELD_MAX: usize = 4_096;
const HELD_BYTES_MAX: usize = 1024 * 1024;

/// Frames that are buffered until the missing frames before them arrive.
#[derive(Debug, Default)]
pub(crate) struct FrameBuffer {
    frames: Vec<Arc<Frame>>,
    bytes: usize,
}

impl FrameBuffer {
    /// Buffers `frame`. Returns `false` if the buffer is full.
    pub(crate) fn push(&mut self, frame: Arc<Frame>) -> bool {
        let bytes = self.bytes + frame.payload.len();
        let fits = self.frames.len() < HELD_MAX && (bytes <= HELD_BYTES_MAX || self.frames.is_empty());
        if fits {
            self.bytes = bytes;
            self.frames.push(frame);
        }
        fits
    }

    /// The frames in order of arrival.
    pub(crate) fn into_frames(self) -> Vec<Arc<Frame>> {
        self.frames
    }
}

/// The state of one room's subscription.
#[derive(Debug)]
pub(crate) enum Stream {
    /// Waiting for the owner to report the room's position.
    Subscribing {
        /// When the subscription request was last sent; `None` if it still has to be sent.
        requested_at: Option<Instant>,
        /// Whether no frame is known to be missing. If so, delivery continues while waiting; otherwise frames are
        /// ignored until the owner replies.
        contiguous: bool,
    },
    /// Frames are delivered as they arrive.
    Live,
    /// Missing frames were requested, and newer frames are buffered.
    CatchingUp {
        /// The id of the request for the missing frames.
        read: u64,
        /// The offset of the last missing frame.
        upto: u64,
        /// The frames that arrived since the request.
        held: FrameBuffer,
    },
}

/// This node's subscription to one room.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) shards: Shards,
    pub(crate) stream: Stream,
    /// The room's epoch; `None` until the owner's first reply.
    pub(crate) epoch: Option<u64>,
    pub(crate) head: u64,
    pub(crate) last: u64,
    pub(crate) log: RoomLog,
    /// A message was edited while missing frames were being fetched, so those must not be cached.
    pub(super) is_fetch_outdated: bool,
    pub(crate) joins: Vec<PendingJoin>,
    /// When the subscription expires. It outlives the last local member briefly, so that a reconnect needs no new
    /// subscription.
    pub(crate) linger_until: Option<Instant>,
}

impl Subscription {
    pub(crate) fn new() -> Subscription {
        Subscription {
            shards: Shards::default(),
            stream: Stream::Subscribing { requested_at: None, contiguous: false },
            epoch: None,
            head: 0,
            last: 0,
            log: RoomLog::default(),
            is_fetch_outdated: false,
            joins: Vec::new(),
            linger_until: None,
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        matches!(self.stream, Stream::Live)
    }

    /// Whether no frame is known to be missing.
    pub(crate) fn is_contiguous(&self) -> bool {
        matches!(self.stream, Stream::Live | Stream::Subscribing { contiguous: true, .. })
    }

    /// Whether the subscription request was sent at `now`. Its reply then follows every frame that the owner had
    /// committed by `now`.
    pub(super) fn was_requested_at(&self, now: Instant) -> bool {
        matches!(self.stream, Stream::Subscribing { requested_at: Some(at), .. } if at == now)
    }

    pub(crate) fn room_state(&self) -> RoomState {
        RoomState {
            epoch: self.epoch.unwrap_or(0),
            head: self.head,
            last: self.last,
            is_moved: false,
            is_inherited: false,
        }
    }

    /// Accepts a frame if it directly follows the room's last one.
    pub(super) fn accept(&mut self, frame: &Arc<Frame>, limits: &Limits) -> Accepted {
        if self.epoch != Some(frame.lineage) || frame.prev > self.last {
            return Accepted::Gap;
        }
        if frame.n <= self.last {
            return Accepted::Duplicate;
        }
        self.advance(frame, limits);
        Accepted::Next
    }

    /// Skips to offset `n` although frames before it are missing. Returns `n` if any frame was skipped.
    pub(super) fn skip_to(&mut self, n: u64) -> Option<u64> {
        if n <= self.last {
            return None;
        }
        self.log.clear();
        (self.last, self.head) = (n, self.head.max(n));
        Some(n)
    }

    /// Appends a frame whose continuity the caller has checked.
    pub(crate) fn advance(&mut self, frame: &Arc<Frame>, limits: &Limits) {
        self.last = frame.n;
        self.head = self.head.max(frame.n);
        self.log.push(frame.clone(), limits);
    }
}

/// The result of `Subscription::accept`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// The frame is the room's next one.
    Next,
    /// The frame was already received.
    Duplicate,
    /// An earlier frame is missing, or the epoch differs.
    Gap,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slot::pending::publishes::tests::frame;

    #[test]
    fn held_frames_are_bounded_in_number_and_in_bytes() {
        let mut small = FrameBuffer::default();
        assert_eq!((0..5_000).filter(|_| small.push(Arc::new(frame(1)))).count(), HELD_MAX);
        let mut large = FrameBuffer::default();
        assert_eq!((0..5_000).filter(|_| large.push(Arc::new(frame(100_000)))).count(), 10);
    }
}
