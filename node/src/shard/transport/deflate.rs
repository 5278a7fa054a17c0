//! A shard's compressor, for WebSocket messages (`permessage-deflate`, RFC 7692) and for gzip.
//!
//! Invariants:
//! - Every message is compressed without reference to earlier ones. The same bytes therefore suit every recipient, and
//!   a connection needs no compressor of its own.
//! - Within one turn, a message is compressed once per window, however many connections it is sent to.
//! - A turn compresses at most `TURN_BYTES` of WebSocket messages. Further ones are sent uncompressed, which RFC 7692
//!   allows at any time.
//! - Nothing is allocated until the first message is compressed.

use std::{cell::RefCell, collections::HashMap};

use flate2::{Compress, Compression, FlushCompress};
use protocol::engine::frame::{self, Opcode};

use crate::metrics::{Direction, Metrics};

/// The most bytes of WebSocket messages that one turn compresses. It bounds the delay for other clients.
const TURN_BYTES: usize = 2 << 20;
/// Higher levels take several times as long, and make JSON only a few percent smaller.
const LEVEL: Compression = Compression::new(2);
/// The end of a flushed DEFLATE stream, which is left out of a WebSocket message (RFC 7692, 7.2.1).
pub(crate) const FLUSH_MARKER: [u8; 4] = [0, 0, 0xff, 0xff];

/// How far back a compressed message may refer. There are only two sizes, because each one that the members of a room
/// use costs another compression of every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Window {
    /// 32 KiB, the default.
    Full,
    /// 512 bytes, for clients that limit the window.
    Small,
}

impl Window {
    /// The largest window of at most `2^bits` bytes.
    pub(crate) fn at_most(bits: u8) -> Option<Window> {
        [Window::Full, Window::Small].into_iter().find(|window| window.bits() <= bits)
    }

    /// The base-2 logarithm of the size.
    pub(crate) fn bits(self) -> u8 {
        match self {
            Window::Full => 15,
            Window::Small => 9,
        }
    }
}

/// The compressor that all connections of a shard share.
#[derive(Debug, Default)]
pub(crate) struct Deflater(RefCell<State>);

#[derive(Debug, Default)]
struct State {
    compressor: Compressor,
    /// Smaller messages are not compressed.
    threshold: usize,
    /// The result for each input of this turn, by `Window`. `TURN_BYTES` bounds its size.
    cache: [HashMap<Vec<u8>, Vec<u8>, foldhash::fast::RandomState>; 2],
    /// The bytes of WebSocket messages that were compressed in this turn.
    spent: usize,
    /// The bytes of WebSocket messages that did not fit into `TURN_BYTES`.
    skipped: usize,
}

impl Deflater {
    /// Sets the size below which messages are not compressed.
    pub(crate) fn set_threshold(&self, threshold: usize) {
        self.0.borrow_mut().threshold = threshold;
    }

    /// Returns `frames` with the messages compressed that are large enough and become smaller, or `None` if there are
    /// none.
    ///
    /// The last `unique_bytes` of each message are left uncompressed. Recipients whose copies differ only there share
    /// one compression of the rest.
    pub(crate) fn compress_frames(&self, frames: &[u8], window: Window, unique_bytes: usize) -> Option<Vec<u8>> {
        let mut state = self.0.borrow_mut();
        let (mut out, mut copied, mut at) = (Vec::new(), 0, 0);
        while let Ok(Some((opcode, payload, length))) = frame::next_frame(&frames[at..]) {
            let payload = &frames[at..][payload];
            let unique_bytes = u16::try_from(unique_bytes.min(payload.len())).unwrap_or(0);
            let (shared, unique) = payload.split_at(payload.len() - usize::from(unique_bytes));
            // A stored block ends on a byte boundary, so an empty one can follow it as the flush marker.
            let ([low, high], [not_low, not_high]) = (unique_bytes.to_le_bytes(), (!unique_bytes).to_le_bytes());
            if matches!(opcode, Opcode::Text | Opcode::Binary)
                && payload.len() >= state.threshold
                && let Some(deflated) = state.deflate_cached(shared, window)
            {
                let parts: &[&[u8]] = match deflated.strip_suffix(&FLUSH_MARKER) {
                    Some(deflated) if unique.is_empty() => &[deflated],
                    Some(_) | None => &[deflated, &[0, low, high, not_low, not_high], unique, &[0]],
                };
                if parts.iter().map(|part| part.len()).sum::<usize>() < payload.len() {
                    out.extend_from_slice(&frames[copied..at]);
                    frame::put_compressed(&mut out, opcode, parts);
                    copied = at + length;
                }
            }
            at += length;
        }
        (copied > 0).then(|| {
            out.extend_from_slice(&frames[copied..]);
            out
        })
    }

    /// Appends `input` as DEFLATE blocks that refer to nothing before them, and that further blocks can follow.
    pub(crate) fn deflate(&self, input: &[u8], out: &mut Vec<u8>) {
        self.0.borrow_mut().compressor.deflate(input, Window::Full, out);
    }

    /// Frees the results of this turn, and adds its counts to the metrics.
    pub(crate) fn end_turn(&self, metrics: &Metrics) {
        let State { compressor, cache, spent, skipped, .. } = &mut *self.0.borrow_mut();
        if compressor.bytes_in > 0 || *skipped > 0 {
            metrics.uncompressed_bytes.of(Direction::Out).inc_by(std::mem::take(&mut compressor.bytes_in));
            metrics.compressed_bytes.of(Direction::Out).inc_by(std::mem::take(&mut compressor.bytes_out));
            metrics.compression_skipped_bytes.inc_by(std::mem::take(skipped) as u64);
            (*cache, *spent) = Default::default();
        }
    }
}

impl State {
    /// Compresses `input`, unless this turn already has. Returns `None` if the turn may not compress that much more.
    fn deflate_cached(&mut self, input: &[u8], window: Window) -> Option<&[u8]> {
        if input.is_empty() {
            return None;
        }
        let cache = &mut self.cache[window as usize];
        if input.len() > TURN_BYTES || !cache.contains_key(input) {
            if self.spent + input.len() > TURN_BYTES {
                self.skipped += input.len();
                return None;
            }
            self.spent += input.len();
            let mut out = Vec::new();
            self.compressor.deflate(input, window, &mut out);
            cache.insert(input.to_vec(), out);
        }
        cache.get(input).map(Vec::as_slice)
    }
}

/// The DEFLATE state of about 300 KiB, and the bytes that have passed through it in this turn.
#[derive(Debug, Default)]
struct Compressor {
    state: Option<Compress>,
    bytes_in: u64,
    bytes_out: u64,
}

impl Compressor {
    fn deflate(&mut self, input: &[u8], window: Window, out: &mut Vec<u8>) {
        let state = self.state.get_or_insert_with(|| Compress::new(LEVEL, false));
        state.reset();
        // The library's window is fixed, but no match reaches across a full flush.
        let (piece_bytes, flush) = match window {
            Window::Full => (usize::MAX, FlushCompress::Sync),
            Window::Small => (1 << window.bits(), FlushCompress::Full),
        };
        for piece in input.chunks(piece_bytes) {
            let end = state.total_in() + piece.len() as u64;
            loop {
                let rest = &piece[piece.len() - usize::try_from(end - state.total_in()).unwrap_or(0)..];
                // Enough even for incompressible input, so that there is usually one pass.
                let (start, space, before) = (out.len(), rest.len() + rest.len() / 8 + 256, state.total_out());
                out.resize(start + space, 0);
                // The call fails only after a stream has been finished, which this one never is.
                let failed = state.compress(rest, &mut out[start..], flush).is_err();
                let written = usize::try_from(state.total_out() - before).unwrap_or(space);
                out.truncate(start + written);
                if failed || (state.total_in() == end && written < space) {
                    break;
                }
            }
        }
        self.bytes_in += state.total_in();
        self.bytes_out += state.total_out();
    }
}

#[cfg(test)]
mod tests;
