//! Turns the bytes from a WebSocket client into messages: tungstenite parses the frames (RFC 6455), and compressed
//! messages are then inflated (RFC 7692).
//!
//! Invariants:
//! - The size limit applies to a message after decompression. Before it, only DEFLATE's overhead may be added.
//! - Messages are returned in order: no frame is parsed while an earlier message is being inflated.

use std::{
    collections::VecDeque,
    io::{self, Read, Write},
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use protocol::engine::Message;
use tokio_tungstenite::tungstenite::{
    self,
    error::ProtocolError,
    protocol::{Role, WebSocketConfig, WebSocketContext},
};

use super::{
    RATE_MIN,
    frames::{Content, FrameTracker},
    inflate::{Budget, InflateError, Inflation, compressed_size_max},
};
use crate::{logging::log_limit::warn_limited, runtime::clock};

/// The minimum size of a parser's read buffer. It grows while a larger message is read.
const PARSE_BYTES: usize = 1_000;

/// One fragment beyond `limits.fragments` is allowed per this many bytes, because browsers and libraries split large
/// messages by size.
const BYTES_PER_FRAGMENT: usize = 4_096;
/// The shortest header of a client's frame, with its mask.
const HEADER_BYTES_MIN: usize = 6;

/// Why no further message can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParseError {
    /// The connection has ended, with a closing handshake if `clean`.
    Closed { clean: bool },
    /// The client violated the protocol. Holds the close code (RFC 6455, 7.4.1).
    Violation(u16),
    /// A message exceeds the size limit. Holds its size, if a frame has declared that.
    TooLarge(Option<u64>),
}

impl From<tungstenite::Error> for ParseError {
    fn from(error: tungstenite::Error) -> ParseError {
        match error {
            tungstenite::Error::ConnectionClosed | tungstenite::Error::AlreadyClosed => {
                ParseError::Closed { clean: true }
            }
            tungstenite::Error::Capacity(tungstenite::error::CapacityError::MessageTooLong { size, .. }) => {
                ParseError::TooLarge(Some(size as u64))
            }
            tungstenite::Error::Capacity(_) => ParseError::TooLarge(None),
            tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake)
            | tungstenite::Error::Io(_)
            | tungstenite::Error::WriteBufferFull(_)
            | tungstenite::Error::AttackAttempt
            | tungstenite::Error::Url(_)
            | tungstenite::Error::Http(_)
            | tungstenite::Error::HttpFormat(_)
            | tungstenite::Error::Tls(_) => ParseError::Closed { clean: false },
            tungstenite::Error::Protocol(_) => ParseError::Violation(1002),
            tungstenite::Error::Utf8(_) => ParseError::Violation(1007),
        }
    }
}

impl From<InflateError> for ParseError {
    fn from(error: InflateError) -> ParseError {
        match error {
            InflateError::TooLarge => ParseError::TooLarge(None),
            InflateError::Corrupt => {
                warn_limited!("closing a WebSocket whose client sent a compressed message that is not valid DEFLATE");
                ParseError::Violation(1007)
            }
        }
    }
}

/// Lends a decompressor for the duration of one message.
pub(super) trait Inflater {
    fn begin(&self, compressed: Bytes) -> Inflation;
    /// Takes back the decompressor of a complete message, and returns the message.
    fn finish(&self, inflation: Inflation) -> Bytes;
}

/// A WebSocket parser with the limits of the current message.
pub(super) struct Parser {
    context: WebSocketContext,
    frames: FrameTracker,
    /// How each message that has begun is encoded, oldest first. Empty unless compression was negotiated.
    contents: VecDeque<Content>,
    inflation: Option<(Inflation, Content)>,
    /// Input that waits for `inflation`, and whether it is late.
    suspended: (Vec<u8>, bool),
    /// The maximum message size in bytes.
    max: usize,
    /// Bytes passed to this parser.
    received: usize,
    /// The bytes read since the last complete message.
    pending: usize,
    /// All input was one frame, which has been parsed. Another read would only make tungstenite allocate a buffer.
    is_exhausted: bool,
    /// When the message must be complete.
    deadline: Option<Instant>,
}

impl Parser {
    /// Creates a parser whose buffer is sized for a first input of `bytes`.
    pub(super) fn new(bytes: usize) -> Parser {
        let mut config = WebSocketConfig::default();
        config.read_buffer_size = bytes.max(PARSE_BYTES);
        config.write_buffer_size = 0;
        config.max_frame_size = None;
        // Only pongs and the echo of a close are written, each at once.
        config.max_write_buffer_size = 4 * 1024;
        Parser {
            context: WebSocketContext::new(Role::Server, Some(config)),
            frames: FrameTracker::default(),
            contents: VecDeque::new(),
            inflation: None,
            suspended: (Vec::new(), false),
            max: 0,
            received: 0,
            pending: 0,
            is_exhausted: false,
            deadline: None,
        }
    }

    /// Must be called once for all input, before `next` reads it. If the client `may_compress`, the input is changed.
    pub(super) fn note_input(&mut self, bytes: &mut [u8], may_compress: bool) {
        if may_compress {
            self.frames.advance_compressed(bytes, |content| self.contents.push_back(content));
        } else {
            self.frames.advance(bytes);
        }
        self.received = self.received.saturating_add(bytes.len());
        self.pending += bytes.len();
        self.is_exhausted = false;
    }

    /// The highest number of frames in one message that count against `limits.fragments`.
    pub(super) fn counted_fragments(&self) -> usize {
        self.frames.most_fragments().saturating_sub(self.received / BYTES_PER_FRAGMENT)
    }

    /// The bytes received or decompressed since the last complete message.
    pub(super) fn pending_bytes(&self) -> usize {
        self.pending + self.inflation.as_ref().map_or(0, |(inflation, _)| inflation.sizes().1)
    }

    /// Whether the input ends between two messages.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.frames.is_at_boundary()
    }

    /// Whether `next` has more to do without further input.
    pub(super) fn is_inflating(&self) -> bool {
        self.inflation.is_some()
    }

    /// Keeps the input that `next` has not read until `resume`.
    pub(super) fn suspend(&mut self, unread: &[u8], late: bool) {
        self.suspended = (unread.to_vec(), late);
    }

    /// Returns the arguments of `suspend`.
    pub(super) fn resume(&mut self) -> (Vec<u8>, bool) {
        std::mem::take(&mut self.suspended)
    }

    pub(super) fn set_max_size(&mut self, max: usize) {
        self.max = max;
    }

    /// Limits the size in which the next message may arrive.
    fn limit_frames(&mut self) {
        let is_compressed = self.contents.front().is_some_and(|content| *content != Content::Uncompressed);
        let max = if is_compressed { compressed_size_max(self.max) } else { self.max };
        if self.context.get_config().max_frame_size != Some(max) {
            self.context.set_config(|config| {
                config.max_message_size = Some(max);
                config.max_frame_size = Some(max);
            });
        }
    }

    /// Extends the deadline of an incomplete message by the time that `bytes` take at `RATE_MIN`, to at most
    /// `assembly_timeout` from now.
    pub(super) fn extend_deadline(&mut self, bytes: usize, assembly_timeout: Duration) {
        #[expect(clippy::cast_precision_loss, reason = "a read has some kilobytes")]
        let earned = Duration::from_secs_f64(bytes as f64 / RATE_MIN);
        let latest = clock::now() + assembly_timeout;
        self.deadline = Some(self.deadline.map_or(latest, |deadline| latest.min(deadline + earned)));
    }

    /// When more of the incomplete message must have arrived.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn clear_deadline(&mut self) {
        self.deadline = None;
    }

    /// Returns the next message, or `None` when the available bytes or the `budget` for decompression are used up.
    pub(super) fn next(
        &mut self,
        stream: &mut (impl Read + Write),
        inflater: &impl Inflater,
        budget: &mut Budget,
    ) -> Result<Option<Message>, ParseError> {
        loop {
            if let Some((mut inflation, content)) = self.inflation.take() {
                if !inflation.step(self.max, budget)? {
                    self.inflation = Some((inflation, content));
                    return Ok(None);
                }
                let data = inflater.finish(inflation);
                return if content == Content::CompressedText { text(data) } else { Ok(Some(Message::Binary(data))) };
            }
            let (data, is_text) = match self.next_raw(stream)? {
                None => return Ok(None),
                Some(tungstenite::Message::Text(text)) => (text.into(), true),
                Some(tungstenite::Message::Binary(data)) => (data, false),
                // tungstenite replies to control frames itself, and the next read reports a close.
                Some(_) => continue,
            };
            (self.deadline, self.pending) = (None, 0);
            self.is_exhausted = self.received < data.len() + 2 * HEADER_BYTES_MIN && self.is_at_boundary();
            match self.contents.pop_front().unwrap_or(Content::Uncompressed) {
                Content::Uncompressed if is_text => return text(data),
                Content::Uncompressed => return Ok(Some(Message::Binary(data))),
                content @ (Content::CompressedText | Content::CompressedBinary) => {
                    self.inflation = Some((inflater.begin(data), content));
                }
            }
        }
    }

    /// Returns the next message as it arrived or control frame, or `None` when the available bytes are used up.
    fn next_raw(&mut self, stream: &mut (impl Read + Write)) -> Result<Option<tungstenite::Message>, ParseError> {
        if self.is_exhausted {
            return Ok(None);
        }
        self.limit_frames();
        match self.context.read(stream) {
            Ok(message) => Ok(Some(message)),
            Err(tungstenite::Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

fn text(data: Bytes) -> Result<Option<Message>, ParseError> {
    ByteString::try_from(data).map(|text| Some(Message::Text(text))).map_err(|_| ParseError::Violation(1007))
}

#[cfg(test)]
mod tests {
    use protocol::engine::frame::{Opcode, put_masked};

    use super::*;

    /// A stream that returns the given bytes and discards writes.
    struct InputOnly<'a>(&'a [u8]);

    impl Read for InputOnly<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if self.0.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { self.0.read(buffer) }
        }
    }

    impl Write for InputOnly<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Parses like `Inbound`, which keeps a parser only while a message is incomplete.
    fn read(kept: &mut Option<Parser>, bytes: &[u8]) -> Vec<tungstenite::Message> {
        let mut parser = kept.take().unwrap_or_else(|| Parser::new(bytes.len()));
        parser.frames.advance(bytes);
        parser.set_max_size(1_000_000);
        let mut given = InputOnly(bytes);
        let messages = std::iter::from_fn(|| parser.next_raw(&mut given).unwrap()).collect();
        *kept = Some(parser).filter(|parser| !parser.frames.is_at_boundary());
        messages
    }

    #[test]
    fn any_split_yields_the_same_messages_and_no_parser_remains_between_them() {
        let payloads = [0, 126, 125, 4_000, 70_000, 1, 2];
        let (mut bytes, mut borders) = (Vec::new(), vec![0]);
        for (payload, opcode) in payloads.iter().zip([Opcode::Text, Opcode::Binary, Opcode::Ping].iter().cycle()) {
            put_masked(&mut bytes, *opcode, &[&vec![b'x'; *payload]], [1, 2, 3, 4]);
            borders.push(bytes.len());
        }
        let cuts = (0..bytes.len()).filter(|cut| cut % 977 == 0 || borders.iter().any(|at| at.abs_diff(*cut) < 16));
        for cut in cuts {
            let mut kept = None;
            let mut messages = read(&mut kept, &bytes[..cut]);
            assert_eq!(kept.is_none(), borders.contains(&cut), "split at {cut}");
            messages.extend(read(&mut kept, &bytes[cut..]));
            assert!(kept.is_none(), "split at {cut}");
            assert!(messages.iter().map(tungstenite::Message::len).eq(payloads), "split at {cut}");
        }
    }

    #[test]
    fn a_fragmented_message_is_reassembled_and_no_parser_remains() {
        let (mut kept, mut messages) = (None, Vec::new());
        for frame in [&b"\x01\x82\0\0\0\0he"[..], b"\x89\x80\0\0\0\0", b"\x80\x83\0\0\0\0llo"] {
            assert!(messages.len() < 2);
            messages.extend(read(&mut kept, frame));
        }
        assert!(kept.is_none());
        let expected = [tungstenite::Message::Ping(Bytes::new()), tungstenite::Message::text("hello")];
        assert_eq!(messages, expected);
    }

    struct NewDecompressors;

    impl Inflater for NewDecompressors {
        fn begin(&self, compressed: Bytes) -> Inflation {
            Inflation::new(compressed, None)
        }

        fn finish(&self, inflation: Inflation) -> Bytes {
            inflation.finish().0
        }
    }

    /// Parses frames, each given by its first byte and payload, in reads of `step` bytes.
    fn parse(frames: &[(u8, &[u8])], negotiated: bool, step: usize) -> Result<Vec<Message>, ParseError> {
        let mut bytes = Vec::new();
        for (first, payload) in frames {
            let start = bytes.len();
            put_masked(&mut bytes, Opcode::Text, &[payload], [1, 2, 3, 4]);
            bytes[start] = *first;
        }
        let (mut parser, mut messages) = (Parser::new(step), Vec::new());
        parser.set_max_size(100);
        for piece in bytes.chunks_mut(step) {
            parser.note_input(piece, negotiated);
            let mut stream = InputOnly(piece);
            while let Some(message) = parser.next(&mut stream, &NewDecompressors, &mut Budget::default())? {
                messages.push(message);
            }
        }
        Ok(messages)
    }

    const HELLO: &[u8] = b"\xf2\x48\xcd\xc9\xc9\x07\x00";

    #[test]
    fn compressed_and_plain_messages_mix_with_fragments_and_control_frames() {
        let frames = [(0x41, &HELLO[..3]), (0x89, b"ping"), (0x80, &HELLO[3..]), (0x82, HELLO), (0xc2, HELLO)];
        let expected = [Message::Text("Hello".into()), Message::Binary(HELLO.into()), Message::Binary("Hello".into())];
        for step in 1..70 {
            assert_eq!(parse(&frames, true, step).as_deref(), Ok(&expected[..]), "reads of {step} bytes");
        }
    }

    #[test]
    fn a_misplaced_compression_bit_or_a_bad_payload_is_a_violation() {
        let violation = |code| Err(ParseError::Violation(code));
        assert_eq!(parse(&[(0xc1, HELLO)], false, 100), violation(1002));
        assert_eq!(parse(&[(0xc9, b"")], true, 100), violation(1002));
        assert_eq!(parse(&[(0xe1, HELLO)], true, 100), violation(1002));
        assert_eq!(parse(&[(0x41, &HELLO[..3]), (0xc0, &HELLO[3..])], true, 100), violation(1002));
        assert_eq!(parse(&[(0x41, &HELLO[..3]), (0xc1, HELLO)], true, 100), violation(1002));
        assert_eq!(parse(&[(0xc1, b"\x00\x01\x00\xfe\xff\xff\x00")], true, 100), violation(1007));
        assert_eq!(parse(&[(0xc2, b"\x07")], true, 100), violation(1007));
    }
}
