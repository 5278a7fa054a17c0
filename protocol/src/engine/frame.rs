//! WebSocket frames (RFC 6455, 5.2): writes server and client frames, and reads server frames.
//!
//! Invariants:
//! - Server frames are unfragmented and unmasked, so a message is framed once and the same bytes go to every recipient.
//! - Invalid input causes an error, never a panic or an allocation.

use std::ops::Range;

use bytes::Bytes;
use bytestring::ByteString;

use super::{Message, Packet};

const FIN: u8 = 0x80;
/// The bit RSV1, which marks a compressed message (RFC 7692, 6).
const COMPRESSED: u8 = 0x40;
const MASKED: u8 = 0x80;
/// Payload lengths up to this fit the second header byte.
const SHORT: usize = 125;
const LENGTH_16: u8 = 126;
const LENGTH_64: u8 = 127;
/// The longest header a client writes: two bytes, a 64-bit length and a mask.
const HEADER_MAX: usize = 14;
/// Largest close reason: a control frame holds 125 bytes, two of which are the code.
const CLOSE_REASON_MAX: usize = 123;

/// The largest payload that `next_frame` accepts. The gateway never sends a larger frame.
pub const FRAME_MAX: usize = 1 << 30;

/// The frame type. There is no continuation opcode: the servers that this code reads from never fragment messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Opcode {
    /// UTF-8 text: one Engine.IO packet.
    Text = 1,
    /// Bytes: one binary message.
    Binary = 2,
    /// The end of the connection.
    Close = 8,
    /// A WebSocket ping (not Engine.IO's heartbeat).
    Ping = 9,
    /// A WebSocket pong.
    Pong = 10,
}

/// Appends one text frame whose payload is the concatenation of `parts`, which must be UTF-8 together.
pub fn put_text(out: &mut Vec<u8>, parts: &[&[u8]]) {
    put(out, Opcode::Text, parts);
}

/// Appends one binary frame whose payload is the concatenation of `parts`.
pub fn put_binary(out: &mut Vec<u8>, parts: &[&[u8]]) {
    put(out, Opcode::Binary, parts);
}

/// Appends one frame whose payload, the concatenation of `parts`, is already compressed for `permessage-deflate`.
pub fn put_compressed(out: &mut Vec<u8>, opcode: Opcode, parts: &[&[u8]]) {
    let start = out.len();
    put(out, opcode, parts);
    out[start] |= COMPRESSED;
}

/// Appends one packet as a frame: a text frame that starts with the type digit, or a binary frame for a binary message.
pub fn put_packet(out: &mut Vec<u8>, packet: &Packet) {
    match packet {
        Packet::Message(message) => put_message(out, message),
        Packet::Open(data) => put_text(out, &[b"0", data.as_bytes()]),
        Packet::Close => put_text(out, &[b"1"]),
        Packet::Ping(data) => put_text(out, &[b"2", data.as_bytes()]),
        Packet::Pong(data) => put_text(out, &[b"3", data.as_bytes()]),
        Packet::Upgrade => put_text(out, &[b"5"]),
        Packet::Noop => put_text(out, &[b"6"]),
    }
}

/// Appends one message as a frame: text is prefixed with the digit `4`, and binary data is unchanged.
pub fn put_message(out: &mut Vec<u8>, message: &Message) {
    match message {
        Message::Text(text) => put_text(out, &[b"4", text.as_bytes()]),
        Message::Binary(data) => put_binary(out, &[data]),
    }
}

/// Appends a close frame. A reason of more than 123 bytes is cut at a character boundary.
pub fn put_close(out: &mut Vec<u8>, code: u16, reason: &str) {
    let reason = &reason[..reason.floor_char_boundary(CLOSE_REASON_MAX)];
    put(out, Opcode::Close, &[&code.to_be_bytes(), reason.as_bytes()]);
}

/// Appends one masked text frame, as sent by a client.
pub fn put_masked_text(out: &mut Vec<u8>, parts: &[&[u8]], mask: [u8; 4]) {
    put_masked(out, Opcode::Text, parts, mask);
}

/// Appends one masked frame of any type, as sent by a client.
pub fn put_masked(out: &mut Vec<u8>, opcode: Opcode, parts: &[&[u8]], mask: [u8; 4]) {
    let length = total(parts);
    out.reserve(HEADER_MAX + length);
    put_header(out, opcode, MASKED, length);
    out.extend_from_slice(&mask);
    out.extend(parts.iter().flat_map(|part| part.iter()).zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
}

fn put(out: &mut Vec<u8>, opcode: Opcode, parts: &[&[u8]]) {
    let length = total(parts);
    out.reserve(HEADER_MAX + length);
    put_header(out, opcode, 0, length);
    for part in parts {
        out.extend_from_slice(part);
    }
}

fn total(parts: &[&[u8]]) -> usize {
    parts.iter().map(|part| part.len()).sum()
}

fn put_header(out: &mut Vec<u8>, opcode: Opcode, masked: u8, length: usize) {
    out.push(FIN | opcode as u8);
    match (u8::try_from(length), u16::try_from(length)) {
        (Ok(short), _) if length <= SHORT => out.push(masked | short),
        (_, Ok(medium)) => {
            out.push(masked | LENGTH_16);
            out.extend_from_slice(&medium.to_be_bytes());
        }
        (_, Err(_)) => {
            out.push(masked | LENGTH_64);
            out.extend_from_slice(&(length as u64).to_be_bytes());
        }
    }
}

/// Parses the first unmasked frame in `buf`. Returns its opcode, payload range and total length, or `None` if the frame
/// is incomplete.
///
/// # Errors
/// The frame is fragmented, masked, too large or of an unknown type. The stream cannot be read any further: close the
/// connection.
pub fn next_frame(buf: &[u8]) -> Result<Option<(Opcode, Range<usize>, usize)>, FrameError> {
    parse(buf, 0)
}

/// As [`next_frame`], but also accepts a compressed message, whose payload it leaves compressed.
///
/// # Errors
/// As [`next_frame`].
pub fn next_frame_or_compressed(buf: &[u8]) -> Result<Option<(Opcode, Range<usize>, usize)>, FrameError> {
    parse(buf, if is_compressed(buf) { COMPRESSED } else { 0 })
}

/// Whether `buf` starts with an unfragmented, compressed text or binary message.
pub fn is_compressed(buf: &[u8]) -> bool {
    matches!(buf.first(), Some(0xC1 | 0xC2))
}

/// Parses a frame, ignoring the bits of `ignored` in its first byte.
#[inline(always)]
fn parse(buf: &[u8], ignored: u8) -> Result<Option<(Opcode, Range<usize>, usize)>, FrameError> {
    let [first, second, rest @ ..] = buf else { return Ok(None) };
    let opcode = match *first & !ignored {
        0x81 => Opcode::Text,
        0x82 => Opcode::Binary,
        0x88 => Opcode::Close,
        0x89 => Opcode::Ping,
        0x8A => Opcode::Pong,
        _ => return Err(FrameError::Unexpected { first: *first }),
    };
    if second & MASKED != 0 {
        return Err(FrameError::Masked);
    }
    let (start, length) = match *second {
        LENGTH_16 => match rest.first_chunk() {
            Some(bytes) => (4, u64::from(u16::from_be_bytes(*bytes))),
            None => return Ok(None),
        },
        LENGTH_64 => match rest.first_chunk() {
            Some(bytes) => (10, u64::from_be_bytes(*bytes)),
            None => return Ok(None),
        },
        short => (2, u64::from(short)),
    };
    let length = match usize::try_from(length) {
        Ok(length) if length <= FRAME_MAX => length,
        Ok(_) | Err(_) => return Err(FrameError::TooLarge),
    };
    let end = start + length;
    Ok((end <= buf.len()).then_some((opcode, start..end, end)))
}

/// Iterates over the messages in frames written by `put_message`. Each is a slice of `frames`; text has its `4` prefix
/// removed.
pub fn messages(frames: &Bytes) -> Messages {
    Messages { rest: frames.clone() }
}

/// The iterator returned by [`messages`]. It ends after the first error.
#[derive(Clone, Debug)]
pub struct Messages {
    rest: Bytes,
}

impl Messages {
    /// The number of bytes not yet read.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    fn take(&mut self) -> Result<Message, FrameError> {
        let (opcode, payload, consumed) = next_frame(&self.rest)?.ok_or(FrameError::Truncated)?;
        let payload = self.rest.split_to(consumed).slice(payload);
        match opcode {
            Opcode::Binary => Ok(Message::Binary(payload)),
            Opcode::Text if payload.first() == Some(&b'4') => {
                ByteString::try_from(payload.slice(1..)).map(Message::Text).map_err(|_| FrameError::Utf8)
            }
            Opcode::Text | Opcode::Close | Opcode::Ping | Opcode::Pong => Err(FrameError::NotAMessage),
        }
    }
}

impl Iterator for Messages {
    type Item = Result<Message, FrameError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let message = self.take();
        if message.is_err() {
            self.rest.clear();
        }
        Some(message)
    }
}

/// Why bytes could not be read as frames. The stream cannot be read any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A fragment, a reserved bit or an unknown opcode.
    #[error("unexpected frame 0x{first:02x}")]
    Unexpected {
        /// The first byte of the frame.
        first: u8,
    },
    /// A masked frame, which a server must not send.
    #[error("masked frame from a server")]
    Masked,
    /// A payload of more than [`FRAME_MAX`] bytes.
    #[error("frame of more than {FRAME_MAX} bytes")]
    TooLarge,
    /// The bytes end inside a frame.
    #[error("truncated frame")]
    Truncated,
    /// A text frame that is not UTF-8.
    #[error("text frame is not UTF-8")]
    Utf8,
    /// A complete frame that is not an Engine.IO message.
    #[error("frame is not a message")]
    NotAMessage,
}

#[cfg(test)]
mod tests;
