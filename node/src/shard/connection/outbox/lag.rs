//! The backlog of one lagging connection, and its limits.
//!
//! Invariants:
//! - Segments hold whole frames, except at the start of the first one: `open` is where its next frame begins.
//! - Bytes shared with other connections are not copied: a segment is a cursor into a room's log, or shared `Bytes`.
//! - Consecutive own bytes are merged into few segments, so a small reply costs only its bytes.
//! - Room messages and own replies have separate limits, so a large reply over a slow link does not disconnect a
//!   client.
//! - A burst does not either: a connection beyond `limits.queue_bytes` stays open while it catches up, up to
//!   [`behind_max`].
//! - Both limits grow with the size of the queued messages, so a few large messages never disconnect a client that
//!   reads them.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use protocol::engine::{burst_allowance, frame::next_frame_or_compressed};

use crate::{
    shard::room::{Rooms, StreamId},
    state::client_limits::Stall,
};

/// Maximum bytes queued for this connection alone, such as acks: enough for two of the largest history replies.
/// `limits.queue_bytes` applies if it is larger.
const OWN_BYTES_MAX: usize = 8 * 1024 * 1024;
/// This many frames of the size of the largest one may be queued on top of `OWN_BYTES_MAX`.
const OWN_LARGE_FRAMES: usize = 4;
/// A longer backlog of such bytes is divided, so that its memory is freed as the client reads.
const OWN_SEGMENT_BYTES: usize = 1024 * 1024;
/// How far a burst of small messages may push a backlog beyond `limits.queue_bytes`.
const BURST_BYTES: usize = 4 * 1024 * 1024;

/// The maximum backlog of room messages, and so the size that room logs retain, before the allowance for large
/// messages.
pub(crate) fn behind_max(queue_bytes: usize) -> usize {
    queue_bytes + BURST_BYTES
}

/// One contiguous part of a backlog.
#[derive(Debug)]
enum Segment {
    /// Bytes only this connection gets.
    Own(BytesMut),
    /// Encoded room messages, shared by the recoverable members that have the same recovery positions.
    Shared(Bytes),
    /// A cursor: a range of a room's log.
    Room { stream: StreamId, from: u64, to: u64 },
}

/// The unwritten output of a lagging connection, in order.
#[derive(Debug, Default)]
pub(super) struct Lag {
    segments: VecDeque<Segment>,
    /// Queued bytes of room messages.
    room_bytes: usize,
    /// Queued bytes that only this connection gets.
    own_bytes: usize,
    /// The size of the largest room frame that was queued.
    largest_in_rooms: usize,
    /// The size of the largest frame that was queued for this connection alone.
    largest_own: usize,
    /// The number of leading bytes that complete a partly written frame.
    open: usize,
    /// The size of the backlog at the last check.
    last_size: usize,
    strikes: u16,
    /// The client has read something since the last check.
    has_read: bool,
}

impl Lag {
    /// Creates an empty backlog after the kernel accepted only `written` bytes of `frames`. The caller must push the
    /// remaining bytes before anything else.
    pub(super) fn after(frames: &[u8], written: usize) -> Lag {
        Lag { open: boundary(frames, 0, written) - written, ..Lag::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.room_bytes + self.own_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether the backlog exceeds its hard limits. Segments count too, because tiny messages from alternating rooms
    /// cost more in segments than in bytes.
    pub(super) fn exceeds_limit(&self, queue_bytes: usize) -> bool {
        self.room_bytes + self.segments.len() * size_of::<Segment>()
            > behind_max(queue_bytes) + burst_allowance(self.largest_in_rooms)
            || self.own_bytes > OWN_BYTES_MAX.max(queue_bytes) + OWN_LARGE_FRAMES * self.largest_own
    }

    /// Whether the backlog has exceeded `queue_bytes` for too long without shrinking. Call once a second.
    pub(super) fn stays_behind(&mut self, queue_bytes: usize, stall: Stall) -> bool {
        let keeps_up = (std::mem::take(&mut self.has_read) && stall.reading_suffices) || self.bytes() < self.last_size;
        self.last_size = self.bytes();
        self.strikes = if keeps_up || self.room_bytes <= queue_bytes { 0 } else { self.strikes.saturating_add(1) };
        u64::from(self.strikes) > stall.seconds
    }

    /// Adds frames that only this connection gets, except for the first `written` bytes.
    pub(super) fn push_own(&mut self, frames: &[u8], written: usize) {
        self.largest_own = self.largest_own.max(largest_frame(frames));
        let bytes = &frames[written..];
        self.own_bytes += bytes.len();
        if let Some(Segment::Own(last)) = self.segments.back_mut()
            && last.len() < OWN_SEGMENT_BYTES
        {
            return last.extend_from_slice(bytes);
        }
        self.segments.push_back(Segment::Own(bytes.into()));
    }

    /// Raises the allowance for large messages to suit these frames of a room, which are about to be added.
    pub(super) fn allow_for(&mut self, frames: &[u8]) {
        // Parse the frames only if their total size could raise the allowance, which is rare.
        if burst_allowance(frames.len()) > burst_allowance(self.largest_in_rooms) {
            self.largest_in_rooms = self.largest_in_rooms.max(largest_frame(frames));
        }
    }

    /// Adds shared room messages that are in no log.
    pub(super) fn push_shared(&mut self, bytes: Bytes) {
        self.room_bytes += bytes.len();
        self.segments.push_back(Segment::Shared(bytes));
    }

    /// Adds a range of a room's log. Returns whether that created a new cursor.
    pub(super) fn push_room(&mut self, stream: StreamId, from: u64, bytes: usize) -> bool {
        self.room_bytes += bytes;
        let to = from + bytes as u64;
        if let Some(Segment::Room { stream: last, to: end, .. }) = self.segments.back_mut()
            && (*last, *end) == (stream, from)
        {
            *end = to;
            return false;
        }
        self.segments.push_back(Segment::Room { stream, from, to });
        true
    }

    /// The next bytes to write, or `None` if the backlog is empty or the log has discarded them.
    pub(super) fn front<'a>(&'a self, rooms: &'a Rooms) -> Option<&'a [u8]> {
        match self.segments.front()? {
            Segment::Own(bytes) => Some(bytes),
            Segment::Shared(bytes) => Some(bytes),
            Segment::Room { stream, from, to } => rooms.log(*stream, *from, *to),
        }
    }

    /// The shortest prefix of `front` that has at least `bytes` bytes and ends at a frame boundary.
    pub(super) fn front_frames<'a>(&'a self, rooms: &'a Rooms, bytes: usize) -> Option<&'a [u8]> {
        let front = self.front(rooms)?;
        front.get(..boundary(front, self.open, bytes))
    }

    /// Removes `written` bytes from the front.
    pub(super) fn advance(&mut self, written: usize, rooms: &mut Rooms) {
        self.has_read |= written > 0;
        self.open = self.front_frames(rooms, written).map_or(0, |frames| frames.len() - written);
        let (waiting, finished) = match self.segments.front_mut() {
            None => return,
            Some(Segment::Own(bytes)) => {
                bytes.advance(written);
                (&mut self.own_bytes, bytes.is_empty())
            }
            Some(Segment::Shared(bytes)) => {
                bytes.advance(written);
                (&mut self.room_bytes, bytes.is_empty())
            }
            Some(Segment::Room { from, to, .. }) => {
                *from += written as u64;
                (&mut self.room_bytes, from == to)
            }
        };
        *waiting -= written;
        if finished && let Some(Segment::Room { stream, .. }) = self.segments.pop_front() {
            rooms.release(stream);
        }
    }

    pub(super) fn mark_logs(&self, rooms: &mut Rooms) {
        for segment in &self.segments {
            if let Segment::Room { stream, from, to } = *segment {
                rooms.mark_log(stream, from..to);
            }
        }
    }

    /// Discards the backlog and releases its cursors.
    pub(super) fn abandon(self, rooms: &mut Rooms) {
        for segment in self.segments {
            if let Segment::Room { stream, .. } = segment {
                rooms.release(stream);
            }
        }
    }
}

/// The length of the largest of these frames.
fn largest_frame(mut frames: &[u8]) -> usize {
    let mut largest = 0;
    while let Ok(Some((_, _, length))) = next_frame_or_compressed(frames) {
        largest = largest.max(length);
        frames = &frames[length..];
    }
    largest
}

/// The first frame boundary at or after `least`, given that a frame begins at `start`.
fn boundary(bytes: &[u8], mut start: usize, least: usize) -> usize {
    while start < least {
        let Some(Ok(Some((_, _, length)))) = bytes.get(start..).map(next_frame_or_compressed) else {
            return bytes.len();
        };
        start += length;
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: usize = 1_000;
    const STALL: Stall = Stall { seconds: 5, reading_suffices: false };

    fn behind(bytes: usize) -> Lag {
        let mut lag = Lag::default();
        lag.push_shared(vec![0; bytes].into());
        lag
    }

    #[test]
    fn many_small_replies_share_one_segment() {
        let mut lag = Lag::default();
        (0..1_000).for_each(|_| lag.push_own(&[0x8a, 0], 0));
        assert_eq!((lag.segments.len(), lag.bytes()), (1, 2_000));
    }

    #[test]
    fn a_backlog_over_the_limit_is_allowed_while_it_shrinks_and_five_seconds_more() {
        let (mut lag, mut rooms) = (behind(10 * QUEUE), Rooms::default());
        for _ in 0..20 {
            lag.advance(1, &mut rooms);
            assert!(!lag.stays_behind(QUEUE, STALL));
        }
        assert_eq!((1..20).find(|_| lag.stays_behind(QUEUE, STALL)), Some(6));
    }

    #[test]
    fn a_backlog_within_the_limit_need_not_shrink_and_replies_do_not_count() {
        let mut lag = behind(QUEUE);
        lag.push_own(&[0; 10 * QUEUE], 0);
        assert!((0..20).all(|_| !lag.stays_behind(QUEUE, STALL)));
    }

    #[test]
    fn the_bounds_grow_with_the_size_of_the_messages() {
        for (size, in_rooms, own) in [(1_000_000, 20, 12), (20_000_000, 4, 4)] {
            let mut frame = Vec::new();
            protocol::engine::frame::put_text(&mut frame, &[&vec![b'x'; size]]);
            let frame = Bytes::from(frame);
            let fitting = |push: &dyn Fn(&mut Lag)| {
                let mut lag = Lag::default();
                let fits = |_: &usize| {
                    push(&mut lag);
                    !lag.exceeds_limit(QUEUE)
                };
                (0..100).take_while(fits).count()
            };
            let from_room = |lag: &mut Lag| {
                lag.allow_for(&frame);
                lag.push_shared(frame.clone());
            };
            assert_eq!(fitting(&from_room), in_rooms);
            assert_eq!(fitting(&|lag| lag.push_own(&frame, 0)), own);
        }
    }

    #[test]
    fn the_burst_limit_includes_segment_overhead() {
        assert!(!behind(BURST_BYTES).exceeds_limit(QUEUE) && behind(BURST_BYTES + QUEUE).exceeds_limit(QUEUE));
        let mut lag = Lag::default();
        (0..BURST_BYTES / 16).for_each(|_| lag.push_shared(Bytes::from_static(b"x")));
        assert!(lag.exceeds_limit(QUEUE));
    }
}
