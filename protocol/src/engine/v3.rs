//! The parts of the Engine.IO v3 wire format that differ from v4.
//!
//! A binary message includes its packet type: a leading byte 4 in a WebSocket frame, or `b4` and base64 in text.
//!
//! A polling body has one of three formats, identified by its first byte:
//! - Text: length-prefixed packets such as `6:4hello`. Lengths count UTF-16 code units.
//! - Binary: for each packet, 0 (text) or 1 (binary), the byte length as one byte per decimal digit, 0xFF, then the
//!   packet.
//! - A URL-encoded form that contains a text body (`jsonp`).
//!
//! Invariants:
//! - Decoding is one linear pass that stops at the first exceeded limit or error. It borrows from the body unless that
//!   is a form.
//! - Responses always use the text format, which every client can read.

pub mod jsonp;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use bytestring::ByteString;

use super::{
    Message, Packet, PacketError, attachment, frame,
    payload::{Limits, PayloadError},
};

/// The type byte that precedes a binary message.
const MESSAGE: u8 = 4;
/// The markers for text and binary packets in a binary body.
const TEXT: u8 = 0;
const BINARY: u8 = 1;
/// Terminates the length digits in a binary body.
const END_OF_LENGTH: u8 = 0xFF;
/// The maximum number of digits in a length prefix, more than any body needs.
const DIGITS_MAX: usize = 10;

/// Decodes a complete body.
///
/// # Errors
/// If any part of the body is invalid, no packet is returned.
pub fn decode(body: Bytes, limits: Limits) -> Result<Vec<Packet>, PayloadError> {
    if body.len() > limits.bytes {
        return Err(PayloadError::TooLarge { limit: limits.bytes });
    }
    let body = if body.first() == Some(&b'd') { jsonp::read(&body).into_bytes() } else { body };
    match body.first() {
        None => Err(PacketError::Empty.into()),
        Some(&(TEXT | BINARY)) => decode_packets(body, limits, next_in_binary_body),
        Some(_) => decode_packets(body, limits, next_in_text_body),
    }
}

/// Decodes consecutive length-prefixed packets. Empty packets are skipped, as in the reference server.
fn decode_packets(
    mut rest: Bytes,
    limits: Limits,
    next: fn(&mut Bytes) -> Result<Option<Message>, PayloadError>,
) -> Result<Vec<Packet>, PayloadError> {
    let mut packets = Vec::new();
    let mut seen = 0;
    while !rest.is_empty() {
        if seen == limits.packets {
            return Err(PayloadError::TooManyPackets { limit: limits.packets });
        }
        seen += 1;
        if let Some(packet) = next(&mut rest)? {
            packets.push(decode_frame(packet)?);
        }
    }
    Ok(packets)
}

fn next_in_text_body(rest: &mut Bytes) -> Result<Option<Message>, PayloadError> {
    let units = take_length(rest, b'0', b':').ok_or(PayloadError::Length)?;
    let bytes = utf16_prefix_len(rest, units).ok_or(PayloadError::Length)?;
    text(rest.split_to(bytes))
}

fn next_in_binary_body(rest: &mut Bytes) -> Result<Option<Message>, PayloadError> {
    let kind = rest.split_to(1)[0];
    let bytes = take_length(rest, 0, END_OF_LENGTH).filter(|bytes| *bytes <= rest.len()).ok_or(PayloadError::Length)?;
    let packet = rest.split_to(bytes);
    match kind {
        TEXT => text(packet),
        BINARY => Ok((!packet.is_empty()).then_some(Message::Binary(packet))),
        _ => Err(PacketError::UnknownType.into()),
    }
}

fn text(packet: Bytes) -> Result<Option<Message>, PayloadError> {
    let text = ByteString::try_from(packet).map_err(|_| PayloadError::Utf8)?;
    Ok((!text.is_empty()).then_some(Message::Text(text)))
}

/// Consumes a length prefix: one or more decimal digits, counted from the byte `zero`, and the byte `end`.
fn take_length(rest: &mut Bytes, zero: u8, end: u8) -> Option<usize> {
    let count = rest.iter().take(DIGITS_MAX + 1).position(|byte| *byte == end).filter(|count| *count > 0)?;
    let prefix = rest.split_to(count + 1);
    let mut digits = prefix[..count].iter().map(|byte| byte.wrapping_sub(zero));
    digits.try_fold(0, |length: usize, digit| (digit <= 9).then(|| length * 10 + usize::from(digit)))
}

/// The byte length of the first `units` UTF-16 code units of UTF-8 `text`. A four-byte sequence is two units; any other
/// is one. `None` if the text is too short or the length would split a character. UTF-8 is validated later.
fn utf16_prefix_len(text: &[u8], units: usize) -> Option<usize> {
    let (mut seen, mut at) = (0, 0);
    while seen < units {
        let (bytes, size) = match text.get(at)? {
            0x00..0x80 => (1, 1),
            0x80..0xE0 => (2, 1),
            0xE0..0xF0 => (3, 1),
            0xF0.. => (4, 2),
        };
        (seen, at) = (seen + size, at + bytes);
    }
    (seen == units && at <= text.len()).then_some(at)
}

/// Encodes a body. An empty packet list gives an empty body, which is not a valid response: send a noop instead.
pub fn encode<'a>(packets: impl IntoIterator<Item = &'a Packet>) -> ByteString {
    let (mut out, mut packet) = (String::new(), Vec::new());
    for next in packets {
        packet.clear();
        if let Packet::Message(Message::Binary(data)) = next {
            packet.extend_from_slice(b"b4");
            packet.extend_from_slice(STANDARD.encode(data).as_bytes());
        } else {
            next.encode(&mut packet);
        }
        // Type digits, base64 and the text of a `ByteString` are all UTF-8, so this cannot fail.
        let text = std::str::from_utf8(&packet).unwrap_or_default();
        out.push_str(&text.encode_utf16().count().to_string());
        out.push(':');
        out.push_str(text);
    }
    out.into()
}

/// Decodes the payload of a WebSocket frame, or one packet of a body.
pub(super) fn decode_frame(frame: Message) -> Result<Packet, PacketError> {
    match frame {
        Message::Text(text) => match text.strip_prefix('b') {
            None => Packet::decode_text(&text),
            Some(packet) => {
                let data = packet.strip_prefix('4').ok_or(PacketError::UnknownType)?;
                Ok(Packet::Message(Message::Binary(attachment::decode(data)?)))
            }
        },
        Message::Binary(frame) => match frame.first() {
            Some(&MESSAGE) => Ok(Packet::Message(content(Message::Binary(frame)))),
            Some(_) => Err(PacketError::UnknownType),
            None => Err(PacketError::Empty),
        },
    }
}

/// Converts a frame payload to a message by removing the type byte from binary data.
pub fn content(frame: Message) -> Message {
    match frame {
        Message::Binary(frame) => Message::Binary(frame.slice(frame.len().min(1)..)),
        Message::Text(_) => frame,
    }
}

/// The frame payload for a binary message: the type byte followed by `data`.
pub fn binary(data: &[u8]) -> Bytes {
    [&[MESSAGE], data].concat().into()
}

/// Appends the frame of a binary message.
pub(super) fn put_binary(out: &mut Vec<u8>, data: &[u8]) {
    frame::put_binary(out, &[&[MESSAGE], data]);
}

#[cfg(test)]
mod tests;
