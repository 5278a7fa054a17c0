//! Pipes: bidirectional application byte streams between two nodes, each on its own QUIC stream with a lower priority
//! than the lanes.
//!
//! Invariants:
//! - A pipe has at most [`WINDOW`] unacknowledged bytes in each direction. All pipes of one link and use share a
//!   budget, plus [`FREE`] bytes each. A stalled reader therefore never fills the QUIC windows that lanes and requests
//!   need.
//! - A pipe dropped before [`Pipe::finish`] is reset, so the peer never mistakes a truncated stream for a complete one.
//! - A protocol violation on a pipe closes the pipe, not the link.

mod budget;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::sync::OwnedSemaphorePermit;

use budget::Account;
pub(crate) use budget::{PIPES, Pipes, WORST};

use crate::{
    priority,
    refusals::RefusalReason,
    stats::{Counters, add},
    wire::header::{Decoder, Kind, frame},
};

/// The maximum size of a pipe's head, the application data that describes its purpose.
pub const MAX_HEAD: usize = 4 << 10;
/// The maximum bytes per frame; larger writes are split.
const PIECE: usize = 16 << 10;
/// The maximum unacknowledged bytes in one direction.
const WINDOW: usize = 32 << 10;
/// The unacknowledged bytes that a pipe may have without using the shared budget. The receiver also sends no
/// acknowledgement for fewer bytes, so a short request and its reply need none.
pub(crate) const FREE: usize = 1 << 10;
/// The QUIC error code of a reset pipe. Its value has no meaning.
const RESET_CODE: VarInt = VarInt::from_u32(0);

/// The purpose of a pipe. Each has its own budget, so long-lived pipes cannot displace short-lived ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipeUse {
    /// A single request and its reply.
    Brief,
    /// A stream that may stay open for hours.
    LongLived,
}

impl PipeUse {
    fn from_byte(byte: u8) -> Option<PipeUse> {
        [PipeUse::Brief, PipeUse::LongLived].into_iter().find(|purpose| *purpose as u8 == byte)
    }
}

/// A pipe could not be opened, or closed before it was finished.
#[derive(Debug, Clone, Copy, thiserror::Error, PartialEq, Eq)]
pub enum PipeError {
    /// There is no link to that node; nothing was sent.
    #[error("no link to that node")]
    NoLink,
    /// Too many pipes to that node are open; nothing was sent.
    #[error("too many pipes to that node are open")]
    Full,
    /// The head is larger than [`MAX_HEAD`]; nothing was sent.
    #[error("the head is larger than the limit")]
    TooLarge,
    /// The peer dropped the pipe, or the link was lost.
    #[error("the pipe broke")]
    Lost,
    /// The peer violated the pipe protocol.
    #[error("the peer violated the pipe protocol")]
    Malformed,
}

/// A flow-controlled, bidirectional byte stream to another node, usable from any thread. [`Pipe::send`] and
/// [`Pipe::recv`] must run concurrently, because only `recv` processes the peer's acknowledgements.
#[derive(Debug)]
pub struct Pipe {
    writer: tokio::sync::Mutex<SendStream>,
    finished: AtomicBool,
    reader: tokio::sync::Mutex<Reader>,
    /// Flow control for sent bytes.
    account: Account,
    /// Flow control for received bytes.
    unacked: Mutex<Unacked>,
    counters: Arc<Counters>,
    /// Counts against the limit of open pipes, if this node opened the pipe.
    _permit: Option<OwnedSemaphorePermit>,
    /// Keeps a long-lived pipe in its link's count of open long-lived pipes, whichever node opened it. `None` for a
    /// short-lived pipe.
    _count: Option<Arc<()>>,
}

#[derive(Debug)]
struct Reader {
    stream: RecvStream,
    decoder: Decoder,
}

/// Received bytes that have not been acknowledged yet.
#[derive(Debug, Default)]
struct Unacked {
    /// All unacknowledged bytes.
    received: usize,
    /// The unacknowledged bytes that the application has consumed.
    consumed: usize,
}

/// Opens a pipe over a link.
pub(crate) async fn open(
    connection: &Connection,
    pipes: &Pipes,
    counters: Arc<Counters>,
    purpose: PipeUse,
    head: Bytes,
) -> Result<Pipe, PipeError> {
    if head.len() > MAX_HEAD {
        return Err(PipeError::TooLarge);
    }
    let permit = pipes.permit(purpose).ok_or(PipeError::Full)?;
    let (send, recv) = connection.open_bi().await.map_err(|_| PipeError::Lost)?;
    let pipe = Pipe::new((send, recv), Decoder::new(PIECE), pipes, purpose, counters, Some(permit));
    let mut body = Vec::with_capacity(1 + head.len());
    body.push(purpose as u8);
    body.extend_from_slice(&head);
    pipe.write(frame(Kind::Pipe, &body)).await?;
    Ok(pipe)
}

/// Creates the pipe that a peer opened with the frame `body`, and returns it with its head. `decoder` holds the bytes
/// after that frame.
pub(crate) fn accept(
    pipes: &Pipes,
    counters: Arc<Counters>,
    streams: (SendStream, RecvStream),
    mut decoder: Decoder,
    body: &Bytes,
) -> Option<(Bytes, Pipe)> {
    let purpose = PipeUse::from_byte(*body.first()?)?;
    let head = Some(body.slice(1..)).filter(|head| head.len() <= MAX_HEAD)?;
    decoder.allow(PIECE);
    Some((head, Pipe::new(streams, decoder, pipes, purpose, counters, None)))
}

impl Pipe {
    fn new(
        (send, stream): (SendStream, RecvStream),
        decoder: Decoder,
        pipes: &Pipes,
        purpose: PipeUse,
        counters: Arc<Counters>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Pipe {
        // This fails only on a closed stream, which the next write reports.
        let _ = send.set_priority(priority::PIPE);
        Pipe {
            writer: send.into(),
            finished: AtomicBool::new(false),
            reader: Reader { stream, decoder }.into(),
            account: Account::new(pipes.budget(purpose)),
            unacked: Mutex::default(),
            counters,
            _permit: permit,
            _count: pipes.count(purpose),
        }
    }

    /// Sends bytes, waiting while the window is full or the budget is exhausted. Not cancel safe: after a cancelled
    /// `send`, the pipe must be dropped.
    ///
    /// # Errors
    /// The peer dropped the pipe, or the link was lost.
    pub async fn send(&self, mut bytes: Bytes) -> Result<(), PipeError> {
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(PIECE));
            self.account.reserve(piece.len()).await;
            add(&self.counters.pipe_bytes_sent, piece.len());
            self.write(frame(Kind::Piece, &piece)).await?;
        }
        Ok(())
    }

    /// Receives the next bytes; `None` once the peer has finished. Call [`Pipe::took`] after consuming them. Cancel
    /// safe.
    ///
    /// # Errors
    /// The pipe was lost or the peer violated the protocol. The pipe must then be dropped.
    pub async fn recv(&self) -> Result<Option<Bytes>, PipeError> {
        let mut reader = self.reader.lock().await;
        let Reader { stream, decoder } = &mut *reader;
        loop {
            let polled = decoder.poll_frame();
            self.counters.count_skipped(decoder.take_skipped());
            match polled {
                Ok(Some((Kind::Piece, piece))) if self.count_received(piece.len()) => {
                    add(&self.counters.pipe_bytes_received, piece.len());
                    return Ok(Some(piece));
                }
                Ok(Some((Kind::PipeAck, body))) if self.account.acknowledge(&body) => {}
                Ok(Some(_)) | Err(_) => return Err(self.malformed()),
                Ok(None) => match fill(stream, decoder).await {
                    Ok(true) => {}
                    Ok(false) if decoder.is_empty() => return Ok(None),
                    Ok(false) => return Err(self.malformed()),
                    Err(_) => return Err(PipeError::Lost),
                },
            }
        }
    }

    /// Acknowledges that `bytes` received bytes were consumed, so the peer may send that many more. After `finish`
    /// nothing is sent.
    ///
    /// # Errors
    /// The peer dropped the pipe, or the link was lost.
    pub async fn took(&self, bytes: usize) -> Result<(), PipeError> {
        let consumed = {
            let mut taken = self.unacked.lock();
            taken.consumed += bytes;
            if taken.consumed < FREE || self.finished.load(Relaxed) {
                return Ok(());
            }
            let consumed = std::mem::take(&mut taken.consumed);
            taken.received = taken.received.saturating_sub(consumed);
            consumed
        };
        // The value is at most `WINDOW`.
        let consumed = u32::try_from(consumed).unwrap_or(u32::MAX);
        self.write(frame(Kind::PipeAck, &consumed.to_be_bytes())).await
    }

    /// Ends the sending direction. Data already sent is delivered even if the pipe is then dropped. Acknowledgements
    /// stop too, so the peer can send at most one more window.
    pub async fn finish(&self) {
        let mut writer = self.writer.lock().await;
        // This fails only if the stream is already closed.
        let _ = writer.finish();
        self.finished.store(true, Relaxed);
    }

    /// Counts received bytes, and returns `false` if there are none or they exceed the window.
    fn count_received(&self, bytes: usize) -> bool {
        let mut taken = self.unacked.lock();
        taken.received += bytes;
        bytes > 0 && taken.received <= WINDOW
    }

    fn malformed(&self) -> PipeError {
        self.counters.refusals.count(RefusalReason::Question);
        PipeError::Malformed
    }

    async fn write(&self, frame: Bytes) -> Result<(), PipeError> {
        self.writer.lock().await.write_chunk(frame).await.map_err(|_| PipeError::Lost)
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        if !*self.finished.get_mut() {
            // This fails only if the stream is already closed.
            let _ = self.writer.get_mut().reset(RESET_CODE);
        }
    }
}

/// Reads the available bytes into the decoder without over-allocating; `false` at the end of the stream. Cancel safe.
pub(crate) async fn fill(stream: &mut RecvStream, decoder: &mut Decoder) -> Result<bool, quinn::ReadError> {
    let Some(chunk) = stream.read_chunk(WINDOW, true).await? else { return Ok(false) };
    decoder.buffer(chunk.bytes.len(), chunk.bytes.len()).put_slice(&chunk.bytes);
    Ok(true)
}
