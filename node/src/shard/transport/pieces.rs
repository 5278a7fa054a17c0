//! The body of an HTTP response, in pieces that the polling responses of one thread share.
//!
//! Invariants:
//! - Pieces are matched by their bytes, so responses in base64 and those from another node share them too.
//! - A packet is cut at the same places wherever it lies in a response.
//! - A piece is freed with the last response that has it.

use std::{
    cell::RefCell,
    collections::{HashMap, VecDeque},
    io::BufRead,
    pin::Pin,
    sync::{Arc, OnceLock, Weak},
    task::{Context, Poll},
};

use bytes::Bytes;
use flate2::Crc;
use hyper::body::{Body, Frame, SizeHint};
use protocol::engine::payload::SEPARATOR;

/// Each piece is compressed alone, so a shorter one would compress badly.
const PIECE_BYTES_MIN: usize = 4 << 10;
/// A forwarded response holds an incomplete piece for itself while it arrives.
const PIECE_BYTES_MAX: usize = 32 << 10;
/// The end of a packet that is not shared, because it may have a recovery token. A piece's length is a multiple of this.
const END_BYTES: usize = 512;
/// How many bytes decide where the next piece ends.
const WINDOW_BYTES: usize = PIECE_BYTES_MAX + END_BYTES;

thread_local! {
    /// The shared pieces by their checksums. Of two with one checksum, only the newer one is found.
    static KNOWN: RefCell<HashMap<u32, Weak<Content>>> = RefCell::default();
}

#[derive(Debug)]
struct Content {
    bytes: Box<[u8]>,
    deflated: OnceLock<Box<[u8]>>,
}

/// A part of a body.
#[derive(Clone, Debug)]
pub(crate) struct Piece(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Own(Bytes),
    Shared(Arc<Content>),
    /// The compressed form of a shared piece. It keeps the plain form, by which later responses find it.
    Deflated(Arc<Content>),
}

impl Piece {
    fn shared(bytes: &[u8]) -> Piece {
        let mut crc = Crc::new();
        crc.update(bytes);
        Piece(Kind::Shared(KNOWN.with_borrow_mut(|known| {
            let found = known.get(&crc.sum()).and_then(Weak::upgrade).filter(|content| *content.bytes == *bytes);
            found.unwrap_or_else(|| {
                if known.len() == known.capacity() {
                    known.retain(|_, content| content.strong_count() > 0);
                    known.reserve(known.len());
                }
                let content = Arc::new(Content { bytes: bytes.into(), deflated: OnceLock::new() });
                known.insert(crc.sum(), Arc::downgrade(&content));
                content
            })
        })))
    }

    /// The result of `deflate`, which runs once for all responses that share this piece.
    pub(crate) fn deflated(&self, deflate: impl FnOnce(&[u8]) -> Box<[u8]>) -> Piece {
        let Kind::Shared(content) = &self.0 else { return Bytes::from(deflate(self.as_ref())).into() };
        content.deflated.get_or_init(|| deflate(&content.bytes));
        Piece(Kind::Deflated(content.clone()))
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        match &self.0 {
            Kind::Own(bytes) => bytes,
            Kind::Shared(content) => &content.bytes,
            Kind::Deflated(content) => content.deflated.get().map(Box::as_ref).unwrap_or_default(),
        }
    }
}

impl From<Bytes> for Piece {
    fn from(bytes: Bytes) -> Piece {
        Piece(Kind::Own(bytes))
    }
}

/// A body of a known length.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    pieces: VecDeque<Piece>,
    len: usize,
}

impl Pieces {
    /// A body that shares nothing.
    pub(crate) fn new(bytes: Bytes) -> Pieces {
        let mut body = Pieces::default();
        body.push(bytes.into());
        body
    }

    /// A polling body that shares its long packets with other bodies.
    pub(crate) fn sharing(bytes: Bytes) -> Pieces {
        if bytes.len() <= PIECE_BYTES_MIN { Pieces::new(bytes) } else { Cutter::default().finish_with(&bytes) }
    }

    pub(crate) fn push(&mut self, piece: Piece) {
        if !piece.as_ref().is_empty() {
            self.len += piece.as_ref().len();
            self.pieces.push_back(piece);
        }
    }

    /// Removes the first piece.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        let piece = self.pieces.pop_front()?;
        self.len -= piece.as_ref().len();
        Some(if let Kind::Own(bytes) = piece.0 { bytes } else { Bytes::from_owner(piece) })
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Piece> {
        self.pieces.iter()
    }

    pub(crate) fn equals(&self, text: &str) -> bool {
        self.len == text.len() && self.iter().flat_map(Piece::as_ref).eq(text.as_bytes())
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        self.iter().map(Piece::as_ref).collect::<Vec<_>>().concat()
    }
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        Poll::Ready(self.pop().map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.len == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len as u64)
    }
}

/// Cuts a polling body into pieces while it arrives.
#[derive(Default)]
pub(crate) struct Cutter {
    body: Pieces,
    /// The short packets and the ends of packets that follow `body`.
    own: Vec<u8>,
    /// The input that follows `own`, and is too short for the next cut.
    pending: Vec<u8>,
    /// The remaining length of the current packet, if that has Engine.IO 3's prefix.
    left: Option<usize>,
}

impl Cutter {
    pub(crate) fn len(&self) -> usize {
        self.body.len() + self.own.len() + self.pending.len()
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        let mut pending = std::mem::take(&mut self.pending);
        pending.reserve_exact(chunk.len());
        pending.extend_from_slice(chunk);
        let mut taken = 0;
        while let Some(window) = pending.get(taken..taken + WINDOW_BYTES) {
            taken += self.cut(window);
        }
        pending.drain(..taken);
        self.pending = pending;
    }

    pub(crate) fn finish(mut self) -> Pieces {
        let pending = std::mem::take(&mut self.pending);
        self.finish_with(&pending)
    }

    fn finish_with(mut self, mut rest: &[u8]) -> Pieces {
        while !rest.is_empty() {
            rest = &rest[self.cut(&rest[..rest.len().min(WINDOW_BYTES)])..];
        }
        self.end_own_piece();
        self.body
    }

    /// Takes a shared piece or the rest of a packet from the start of `window`, and returns its length.
    fn cut(&mut self, window: &[u8]) -> usize {
        let left = self.left.or_else(|| prefixed_length(window));
        let to_separator = || { window }.skip_until(SEPARATOR).unwrap_or(window.len());
        let end = left.unwrap_or_else(to_separator).min(window.len());
        let shared = end.saturating_sub(END_BYTES) / END_BYTES * END_BYTES;
        if shared >= PIECE_BYTES_MIN || self.own.len() >= PIECE_BYTES_MAX {
            self.end_own_piece();
        }
        let taken = if shared >= PIECE_BYTES_MIN {
            self.body.push(Piece::shared(&window[..shared]));
            shared
        } else {
            self.own.extend_from_slice(&window[..end]);
            end
        };
        self.left = left.map(|left| left - taken).filter(|left| *left > 0);
        taken
    }

    fn end_own_piece(&mut self) {
        self.body.push(Bytes::copy_from_slice(&self.own).into());
        self.own.clear();
    }
}

/// The length of an Engine.IO 3 packet such as `6:4hello`. It is exact for ASCII, and a wrong one only prevents sharing.
fn prefixed_length(packet: &[u8]) -> Option<usize> {
    let digits = packet.iter().position(|byte| !byte.is_ascii_digit()).filter(|at| packet[*at] == b':')?;
    str::from_utf8(&packet[..digits]).ok()?.parse::<usize>().ok()?.checked_add(digits + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_share_a_packet_at_any_offset_however_they_arrive() {
        let document = format!("{:?}", (0..20_000).collect::<Vec<_>>());
        let v4: fn([String; 2]) -> String = |packets| packets.join("\u{1e}");
        for encode in [v4, |packets| packets.map(|it| format!("{}:{it}", it.len())).concat()] {
            let text = |n: usize| encode([format!("42[{}]", "7".repeat(n)), format!("42[{document},\"token {n}\"]")]);
            let (first, mut cutter) = (Pieces::sharing(text(1).into()), Cutter::default());
            text(2).as_bytes().chunks(999).for_each(|chunk| cutter.push(chunk));
            let second = cutter.finish();
            assert!(first.equals(&text(1)) && second.equals(&text(2)));
            let is_own = |piece: &&[u8]| first.iter().all(|other| !std::ptr::eq(other.as_ref(), *piece));
            assert!(second.iter().map(Piece::as_ref).filter(is_own).map(<[u8]>::len).sum::<usize>() < 3 * END_BYTES);
        }
        assert!(KNOWN.with_borrow(|known| known.values().all(|content| content.strong_count() == 0)));
    }
}
