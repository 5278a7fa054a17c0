//! One lane of a link: a bounded queue that any thread can fill, and the QUIC stream that carries it.
//!
//! Invariants:
//! - Frames are sent and received in the order they were queued. A push never blocks.
//! - Bytes count as queued until QUIC has accepted them.
//! - A lane that holds [`LANE_SOFT_BYTES`] or more refuses frames (`SendError::Full`) and counts them, so it never
//!   exceeds [`LANE_HARD_BYTES`]. The lane drops nothing; the sender decides whether to slow down or drop.
//! - Best-effort frames are refused at a quarter of the limit ([`LANE_SPARE_BYTES`]), so they never displace reliable
//!   frames.
//! - A frame larger than [`MAX_FRAME`] is sent in fragments and has a separate limit, so it delays later frames but
//!   never causes the lane to refuse them.
//!
//! Backpressure uses QUIC's stream windows. The reader awaits `ready` before each read, and only bytes that were read
//! reopen the window. A lane whose handler is not ready therefore costs the receiver one stream window and blocks only
//! that lane at the sender. The `endpoint` module sets the window sizes.

mod fragments;

use std::{
    collections::VecDeque,
    future::Future,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Instant,
};

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use quinn::{RecvStream, SendStream};
use tokio::sync::Notify;

use self::fragments::Assembly;
use crate::{
    SendError,
    wire::header::{Decoder, FrameError, HEADER, Kind, frame, put_header},
};

/// The largest frame that is sent unfragmented.
pub const MAX_FRAME: usize = 2 << 20;
/// The largest frame that a lane accepts, and the largest reply to a request.
pub const MAX_MESSAGE: usize = 1 << 30;
/// A lane whose queued fragments reach this many bytes refuses further frames larger than [`MAX_FRAME`].
const FRAGMENTED_SOFT_BYTES: usize = 128 << 20;
/// A lane holding this many bytes refuses more.
pub const LANE_SOFT_BYTES: usize = 2 << 20;
/// A lane holding this many bytes refuses best-effort frames.
pub const LANE_SPARE_BYTES: usize = LANE_SOFT_BYTES / 4;
/// The most that a lane holds in frames of up to [`MAX_FRAME`]: the soft limit plus one frame.
pub const LANE_HARD_BYTES: usize = LANE_SOFT_BYTES + MAX_FRAME;
/// The bytes batched into one write, because the cost of sending grows with packets rather than frames.
const BATCH: usize = 32 << 10;
/// Frames of at least this size are passed to QUIC without copying; smaller ones are copied into one shared buffer.
const LARGE: usize = 4 << 10;
/// The capacity that an empty queue keeps. A change of the members queues a frame for every slot at once.
const PIECES_KEPT: usize = 256;
/// The size of a read buffer; the frames read into one buffer share it.
const READ_BLOCK: usize = 64 << 10;
/// The minimum free space for a read, so that reads do not shrink at the end of a buffer.
const READ_MIN: usize = 4 << 10;

/// The send queue of one lane, and its traffic counters for both directions.
#[derive(Debug, Default)]
pub(crate) struct Lane {
    queue: Mutex<Queue>,
    wake: Notify,
    pub(crate) sent: Traffic,
    pub(crate) received: Traffic,
    /// When this lane last received bytes from the peer.
    pub(crate) received_at: Mutex<Option<Instant>>,
    refused: AtomicU64,
}

/// Frames and their bytes, counted since the link came up.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    frames: AtomicU64,
    bytes: AtomicU64,
}

impl Traffic {
    fn add(&self, frames: usize, bytes: usize) {
        self.frames.fetch_add(u64::try_from(frames).unwrap_or(0), Relaxed);
        self.bytes.fetch_add(u64::try_from(bytes).unwrap_or(0), Relaxed);
    }

    pub(crate) fn read(&self) -> (u64, u64) {
        (self.frames.load(Relaxed), self.bytes.load(Relaxed))
    }
}

#[derive(Debug, Default)]
struct Queue {
    pieces: VecDeque<Piece>,
    /// The bytes of the queued unfragmented frames, including the batch being written.
    bytes: usize,
    /// The bytes of the queued fragments, including the batch being written.
    fragment_bytes: usize,
}

/// A whole frame, or a fragment of one.
#[derive(Debug)]
struct Piece {
    bytes: Bytes,
    /// For a fragment: the number of bytes of its frame that follow it.
    follows: Option<u32>,
}

/// The data of one write.
#[derive(Debug, Default)]
struct Batch {
    chunks: Vec<Bytes>,
    frames: usize,
    bytes: usize,
    fragment_bytes: usize,
}

impl Lane {
    /// Queues a frame, unless the lane is full or the frame is too large.
    pub(crate) fn push(&self, frame: Bytes) -> Result<(), SendError> {
        self.push_below(LANE_SOFT_BYTES, FRAGMENTED_SOFT_BYTES, frame)
    }

    /// Like `push`, with the lower limit for best-effort frames.
    pub(crate) fn push_spare(&self, frame: Bytes) -> Result<(), SendError> {
        self.push_below(LANE_SPARE_BYTES, FRAGMENTED_SOFT_BYTES / 4, frame)
    }

    fn push_below(&self, limit: usize, fragment_limit: usize, frame: Bytes) -> Result<(), SendError> {
        if frame.len() > MAX_MESSAGE {
            return Err(SendError::TooLarge);
        }
        let mut queue = self.queue.lock();
        let is_fragmented = frame.len() > MAX_FRAME;
        if queue.bytes >= limit || (is_fragmented && queue.fragment_bytes >= fragment_limit) {
            self.refused.fetch_add(1, Relaxed);
            return Err(SendError::Full);
        }
        let first = queue.pieces.is_empty();
        if is_fragmented {
            queue.fragment_bytes += frame.len();
            queue
                .pieces
                .extend(fragments::split(frame).map(|(bytes, follows)| Piece { bytes, follows: Some(follows) }));
        } else {
            queue.bytes += frame.len();
            queue.pieces.push_back(Piece { bytes: frame, follows: None });
        }
        drop(queue);
        if first {
            self.wake.notify_one();
        }
        Ok(())
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        let queue = self.queue.lock();
        queue.bytes + queue.fragment_bytes
    }

    /// The number of frames refused because the lane was full.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Relaxed)
    }

    /// Dequeues the frames for one write and adds their headers; `None` if the queue is empty.
    fn take(&self) -> Option<Batch> {
        let mut pieces = Vec::new();
        let mut bytes = 0;
        let mut queue = self.queue.lock();
        while bytes < BATCH
            && let Some(piece) = queue.pieces.pop_front()
        {
            bytes += piece.bytes.len();
            pieces.push(piece);
        }
        if queue.pieces.is_empty() {
            queue.pieces.shrink_to(PIECES_KEPT);
        }
        drop(queue);
        if pieces.is_empty() { None } else { Some(join(pieces)) }
    }

    fn written(&self, batch: &Batch) {
        let mut queue = self.queue.lock();
        queue.bytes -= batch.bytes;
        queue.fragment_bytes -= batch.fragment_bytes;
        drop(queue);
        self.sent.add(batch.frames, batch.bytes + batch.fragment_bytes);
    }
}

fn join(pieces: Vec<Piece>) -> Batch {
    let copied = pieces.iter().map(|Piece { bytes, .. }| HEADER + if bytes.len() < LARGE { bytes.len() } else { 0 });
    let mut joined = BytesMut::with_capacity(copied.sum());
    let mut batch = Batch::default();
    for Piece { bytes, follows } in pieces {
        if let Some(follows) = follows {
            put_header(&mut joined, Kind::Fragment, size_of::<u32>() + bytes.len());
            joined.put_u32(follows);
            batch.fragment_bytes += bytes.len();
        } else {
            put_header(&mut joined, Kind::Application, bytes.len());
            batch.bytes += bytes.len();
        }
        batch.frames += usize::from(follows.is_none_or(|follows| follows == 0));
        if bytes.len() < LARGE {
            joined.put_slice(&bytes);
        } else {
            batch.chunks.extend([joined.split().freeze(), bytes]);
        }
    }
    if !joined.is_empty() {
        batch.chunks.push(joined.freeze());
    }
    batch
}

/// Writes lane `number` to its stream until the link breaks.
pub(crate) async fn write(lane: &Lane, number: u8, mut stream: SendStream) -> Result<(), quinn::WriteError> {
    stream.write_chunk(frame(Kind::Lane, &[number])).await?;
    loop {
        lane.wake.notified().await;
        while let Some(mut batch) = lane.take() {
            let mut chunks = std::mem::take(&mut batch.chunks);
            stream.write_all_chunks(&mut chunks).await?;
            lane.written(&batch);
        }
    }
}

/// Why a lane is no longer read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The peer sent data that is not a lane frame; the link must be closed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The link was lost, or the peer ended the stream, which a correct peer never does.
    #[error("the stream ended")]
    Ended,
}

/// Reads frames until the link closes, awaiting `ready` before every read. `deliver` returns whether to continue, and
/// `skipped` receives the number of skipped frames of unknown kinds.
pub(crate) async fn read<F: Future<Output = ()>>(
    lane: &Lane,
    mut stream: RecvStream,
    mut decoder: Decoder,
    mut ready: impl FnMut() -> F,
    mut deliver: impl FnMut(Bytes) -> bool,
    skipped: impl Fn(u64),
) -> Result<(), ReadError> {
    let mut assembly = Assembly::default();
    loop {
        while let Some((kind, body)) = decoder.poll_frame()? {
            match kind {
                Kind::Application => {
                    lane.received.add(1, body.len());
                    if !deliver(body) {
                        return Ok(());
                    }
                }
                Kind::Fragment => {
                    let bytes = body.len().saturating_sub(size_of::<u32>());
                    let frame = assembly.add(body)?;
                    lane.received.add(usize::from(frame.is_some()), bytes);
                    if frame.is_some_and(|frame| !deliver(frame)) {
                        return Ok(());
                    }
                }
                Kind::Hello
                | Kind::Open
                | Kind::Lane
                | Kind::Gossip
                | Kind::Request
                | Kind::Reply
                | Kind::Refused
                | Kind::PushPull
                | Kind::Pipe
                | Kind::Piece
                | Kind::PipeAck
                | Kind::Stream => return Err(FrameError::Malformed("lane").into()),
            }
        }
        skipped(decoder.take_skipped());
        ready().await;
        fill(&mut stream, &mut decoder).await?;
        *lane.received_at.lock() = Some(crate::clock::now());
    }
}

/// Reads the available bytes into the decoder, at most to the end of its buffer.
pub(crate) async fn fill(stream: &mut RecvStream, decoder: &mut Decoder) -> Result<(), ReadError> {
    let buffer = decoder.buffer(READ_MIN, READ_BLOCK);
    let room = buffer.capacity() - buffer.len();
    match stream.read_chunk(room, true).await {
        Ok(Some(chunk)) => {
            buffer.extend_from_slice(&chunk.bytes);
            Ok(())
        }
        Ok(None) | Err(_) => Err(ReadError::Ended),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(chunks: &[Bytes]) -> Vec<Bytes> {
        let mut decoder = Decoder::new(MAX_FRAME);
        decoder.buffer(0, 0).extend_from_slice(&chunks.concat());
        std::iter::from_fn(|| decoder.poll_frame().unwrap()).map(|(_, body)| body).collect()
    }

    #[test]
    fn frames_leave_in_order_and_whole_whatever_their_size() {
        let lane = Lane::default();
        let sizes = [0, 10, LARGE - 1, LARGE, 3 * BATCH, 1, LARGE, LARGE];
        let frames: Vec<Bytes> = (0..).zip(sizes).map(|(n, size)| vec![n; size].into()).collect();
        for frame in &frames {
            lane.push(frame.clone()).unwrap();
        }
        let mut sent = Vec::new();
        while let Some(batch) = lane.take() {
            sent.extend(decode(&batch.chunks));
            lane.written(&batch);
        }
        assert_eq!(sent, frames);
        assert_eq!(lane.queued_bytes(), 0);
        assert_eq!(lane.sent.read(), (8, sizes.iter().sum::<usize>() as u64));
    }

    #[test]
    fn small_frames_share_one_write_and_large_ones_are_not_copied() {
        let lane = Lane::default();
        let large = Bytes::from(vec![7; LARGE]);
        for frame in [Bytes::from_static(b"a"), Bytes::from_static(b"b"), large.clone()] {
            lane.push(frame).unwrap();
        }
        let batch = lane.take().unwrap();
        assert_eq!(batch.chunks.len(), 2);
        assert_eq!(batch.chunks[1].as_ptr(), large.as_ptr());
    }

    #[test]
    fn best_effort_frames_leave_room_for_reliable_frames() {
        let lane = Lane::default();
        while lane.push_spare(Bytes::from(vec![0; 64 << 10])).is_ok() {}
        assert_eq!(lane.queued_bytes(), LANE_SPARE_BYTES);
        lane.push(Bytes::from(vec![0; MAX_FRAME])).unwrap();
    }

    #[test]
    fn fragmented_frames_have_their_own_bound() {
        let lane = Lane::default();
        let huge = Bytes::from(vec![0; FRAGMENTED_SOFT_BYTES]);
        lane.push(huge.clone()).unwrap();
        assert_eq!(lane.push(huge.clone()), Err(SendError::Full));
        lane.push(Bytes::from_static(b"x")).unwrap();
        assert_eq!(lane.queued_bytes(), huge.len() + 1);
        while let Some(batch) = lane.take() {
            lane.written(&batch);
        }
        assert_eq!((lane.queued_bytes(), lane.sent.read()), (0, (2, huge.len() as u64 + 1)));
    }

    #[test]
    fn a_full_lane_refuses_frames_until_a_write_completes() {
        let lane = Lane::default();
        let frame = Bytes::from(vec![0; MAX_FRAME - 1]);
        assert_eq!(lane.push(Bytes::from(vec![0; MAX_MESSAGE + 1])), Err(SendError::TooLarge));
        lane.push(frame.clone()).unwrap();
        lane.push(frame.clone()).unwrap();
        assert_eq!(lane.push(Bytes::from_static(b"x")), Err(SendError::Full));
        assert_eq!(lane.refused(), 1, "only `Full` errors are counted");
        assert!(lane.queued_bytes() <= LANE_HARD_BYTES);
        let batch = lane.take().unwrap();
        assert_eq!(lane.push(frame.clone()), Err(SendError::Full), "a batch counts until it is written");
        lane.written(&batch);
        assert_eq!(lane.queued_bytes(), frame.len());
        lane.push(frame).unwrap();
    }
}
