//! The backlog of one lagging connection, and its limits.
//!
//! Invariants:
//! - Segments hold whole frames, except for the first frame of the backlog: `open` is where the next one begins.
//! - The first segment is never a spliced one.
//! - Bytes shared with other connections are not copied: a segment is a cursor into a room's log, or shared `Bytes`.
//! - Consecutive own bytes are merged into few segments, so a small reply costs only its bytes.
//! - Room messages and own replies have separate limits, so a large reply over a slow link does not disconnect a
//!   client.
//! - A burst does not either: a connection beyond `limits.queue_bytes` stays open while it catches up, up to
//!   [`behind_max`].
//! - Both limits grow with the size of the queued messages, so a few large messages never disconnect a client that
//!   reads them.

use std::collections::{HashMap, VecDeque};

use bytes::{Buf, Bytes, BytesMut};
use protocol::engine::{burst_allowance, frame::next_frame_or_compressed};

use crate::{
    shard::{
        room::{Rooms, StreamId},
        transport::bodies::Sharing,
    },
    state::client_limits::Stall,
};

/// Maximum bytes queued for this connection alone, such as acks: enough for two of the largest history replies.
/// `limits.queue_bytes` applies if it is larger.
const OWN_BYTES_MAX: usize = 8 * 1024 * 1024;
/// This many frames of the size of the largest one may be queued on top of `OWN_BYTES_MAX`.
const OWN_LARGE_FRAMES: usize = 4;
/// A longer backlog of such bytes is divided, so that its memory is freed as the client reads.
const OWN_SEGMENT_BYTES: usize = 1024 * 1024;
/// Spliced frames are joined into writes of up to this size.
const JOINED_BYTES_MAX: usize = 32 * 1024;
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
    /// One frame as its header, a body that other connections share, and its end.
    Spliced(Box<[Bytes; 3]>),
    /// A cursor: a range of a room's log.
    Room { stream: StreamId, from: u64, to: u64 },
}

/// Adds up the memory of several backlogs, and counts the bytes that they share once.
#[derive(Default)]
pub(crate) struct Footprint {
    own: usize,
    /// The longest remainder of each buffer, by the address of its end.
    buffers: HashMap<usize, usize>,
    /// The range of each log that any cursor needs.
    logs: HashMap<StreamId, (u64, u64)>,
}

impl Footprint {
    pub(crate) fn add_own(&mut self, bytes: usize) {
        self.own += bytes;
    }

    pub(crate) fn bytes(&self) -> u64 {
        let in_logs: u64 = self.logs.values().map(|(from, to)| to - from).sum();
        (self.own + self.buffers.values().sum::<usize>()) as u64 + in_logs
    }

    pub(super) fn add(&mut self, lag: &Lag) {
        self.own += lag.own_bytes + lag.segments.len() * size_of::<Segment>();
        for segment in &lag.segments {
            match segment {
                Segment::Own(_) => {}
                Segment::Shared(bytes) => self.add_shared(bytes),
                Segment::Spliced(parts) => {
                    let [header, body, end] = &**parts;
                    self.own += size_of_val(&**parts) + header.len() + end.len();
                    self.add_shared(body);
                }
                &Segment::Room { stream, from, to } => {
                    let range = self.logs.entry(stream).or_insert((from, to));
                    *range = (range.0.min(from), range.1.max(to));
                }
            }
        }
    }

    pub(crate) fn add_shared(&mut self, bytes: &Bytes) {
        let longest = self.buffers.entry(bytes.as_ptr_range().end.addr()).or_default();
        *longest = bytes.len().max(*longest);
    }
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

    /// Adds this connection's copy of room messages, except for the first `written` bytes, and shares their bodies.
    pub(super) fn push_copy(&mut self, frames: &[u8], written: usize, sharing: &mut Sharing<'_>) {
        let (mut end, mut queued) = (0, written);
        while let Ok(Some((_, payload, length))) = next_frame_or_compressed(&frames[end..]) {
            let (start, frame) = (end, &frames[end..end + length]);
            end += length;
            // The short rest of a partly written frame stays in one piece, so that a close frame can follow it.
            if start < written && end <= written + JOINED_BYTES_MAX {
                continue;
            }
            let Some(body) = sharing.body_of(&frame[payload.start..]) else { continue };
            if queued < start {
                self.push_shared(Bytes::copy_from_slice(&frames[queued..start]));
            }
            let [header, rest] =
                [&frame[..payload.start], &frame[payload.start + body.len()..]].map(Bytes::copy_from_slice);
            let skipped = written.saturating_sub(start);
            self.room_bytes += length - skipped;
            if skipped > 0 {
                self.begin_frame([header, body, rest], skipped);
            } else {
                self.segments.push_back(Segment::Spliced(Box::new([header, body, rest])));
            }
            queued = end;
        }
        if queued < frames.len() {
            self.push_shared(Bytes::copy_from_slice(&frames[queued..]));
        }
        self.unsplice_front();
    }

    /// Puts the parts of a frame at the front, without its first `skipped` bytes.
    fn begin_frame(&mut self, mut parts: [Bytes; 3], mut skipped: usize) {
        for part in &mut parts {
            skipped -= part.split_to(skipped.min(part.len())).len();
        }
        self.open = parts.iter().map(Bytes::len).sum();
        for part in parts.into_iter().rev().filter(|part| !part.is_empty()) {
            self.segments.push_front(Segment::Shared(part));
        }
    }

    /// Makes the first segment contiguous: joins small spliced frames, or divides a large one into its parts.
    fn unsplice_front(&mut self) {
        let mut joined = Vec::new();
        while let Some(Segment::Spliced(parts)) = self.segments.front()
            && joined.len() + parts.iter().map(Bytes::len).sum::<usize>() <= JOINED_BYTES_MAX
        {
            parts.iter().for_each(|part| joined.extend_from_slice(part));
            self.segments.pop_front();
        }
        if !joined.is_empty() {
            self.segments.push_front(Segment::Shared(joined.into_boxed_slice().into()));
        } else if let Some(Segment::Spliced(parts)) = self.segments.pop_front_if(|it| matches!(it, Segment::Spliced(_)))
        {
            self.begin_frame(*parts, 0);
        }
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
            Segment::Spliced(_) => None,
            Segment::Room { stream, from, to } => rooms.log(*stream, *from, *to),
        }
    }

    /// The shortest prefix of `front` that has at least `bytes` bytes and ends at a frame boundary.
    pub(super) fn front_frames<'a>(&'a self, rooms: &'a Rooms, bytes: usize) -> Option<&'a [u8]> {
        let front = self.front(rooms).filter(|front| bytes <= front.len())?;
        front.get(..boundary(front, self.open, bytes))
    }

    /// Removes `written` bytes from the front.
    pub(super) fn advance(&mut self, written: usize, rooms: &mut Rooms) {
        self.has_read |= written > 0;
        let next_frame = || self.front_frames(rooms, written).map_or(0, |frames| frames.len() - written);
        self.open = self.open.checked_sub(written).unwrap_or_else(next_frame);
        let (waiting, finished) = match self.segments.front_mut() {
            None | Some(Segment::Spliced(_)) => return,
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
        self.unsplice_front();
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
    fn copies_with_other_tokens_share_their_bodies_and_arrive_intact() {
        let (mut rooms, mut footprint, mut lags) = (Rooms::default(), Footprint::default(), Vec::new());
        for written in [0, 1, 10, 500_000, 999_990, 1_000_030, 1_000_100, 1_003_000] {
            let (token, mut frames) = (written.to_string(), Vec::new());
            for size in [1_000_000, 10, 2_000, 2_000, 10, 50_000, 300] {
                let body: Vec<u8> = (b'a'..=b'w').cycle().take(size).collect();
                protocol::engine::frame::put_text(&mut frames, &[&body, token.as_bytes()]);
            }
            let mut lag = Lag::after(&frames, written);
            lag.push_copy(&frames, written, &mut rooms.bodies().before_token(token.len(), "/"));
            footprint.add(&lag);
            lags.push((lag, frames, written));
        }
        assert!((1_050_000..1_100_000).contains(&footprint.bytes()), "{} bytes", footprint.bytes());
        for (mut lag, frames, mut at) in lags {
            while let Some(front) = lag.front(&rooms) {
                let step = front.len().min(1_500);
                assert!(front[..step] == frames[at..at + step] && lag.bytes() == frames.len() - at);
                assert_eq!(boundary(&frames, 0, at + lag.open), at + lag.open);
                lag.advance(step, &mut rooms);
                at += step;
            }
            assert_eq!(at, frames.len());
        }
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
