//! Engine.IO v4 polling bodies: packets in text form, joined with the record separator 0x1E.
//!
//! Invariants:
//! - Decoding is one linear pass that stops at the first exceeded limit or error.
//! - The output of `encode` decodes to the same packets if none of them contains the separator. JSON never does,
//!   because it escapes control characters.

use bytestring::ByteString;
use memchr::memchr;

use super::{Packet, PacketError};

/// The byte that separates packets in a body.
pub const SEPARATOR: u8 = 0x1E;

/// Limits on one polling body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum length in bytes.
    pub bytes: usize,
    /// Maximum number of packets.
    pub packets: usize,
}

/// Decodes a complete body. Text packets are slices of it.
///
/// # Errors
/// If any part of the body is invalid, no packet is returned. The caller closes the session.
pub fn decode(body: &ByteString, limits: Limits) -> Result<Vec<Packet>, PayloadError> {
    if body.len() > limits.bytes {
        return Err(PayloadError::TooLarge { limit: limits.bytes });
    }
    let mut packets = Vec::new();
    let mut rest: &str = body;
    loop {
        if packets.len() == limits.packets {
            return Err(PayloadError::TooManyPackets { limit: limits.packets });
        }
        let end = memchr(SEPARATOR, rest.as_bytes());
        let text = &rest[..end.unwrap_or(rest.len())];
        packets.push(Packet::decode_text(&body.slice_ref(text))?);
        match end {
            Some(end) => rest = &rest[end + 1..],
            None => return Ok(packets),
        }
    }
}

/// Encodes a body. An empty packet list gives an empty body, which is not a valid response: send a noop instead.
pub fn encode<'a>(packets: impl IntoIterator<Item = &'a Packet>) -> ByteString {
    let mut out = Vec::new();
    for packet in packets {
        if !out.is_empty() {
            out.push(SEPARATOR);
        }
        out.reserve(packet.encoded_len() + 1);
        packet.encode(&mut out);
    }
    // Type digits, base64 and the text of a `ByteString` are UTF-8, and so is their concatenation.
    ByteString::try_from(out).unwrap_or_default()
}

/// Why a polling body failed to decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// More bytes than allowed.
    #[error("body of more than {limit} bytes")]
    TooLarge {
        /// The limit in force.
        limit: usize,
    },
    /// More packets than allowed.
    #[error("body of more than {limit} packets")]
    TooManyPackets {
        /// The limit in force.
        limit: usize,
    },
    /// Text that is not UTF-8.
    #[error("body is not UTF-8")]
    Utf8,
    /// An Engine.IO v3 packet has a missing or wrong length prefix.
    #[error("bad length of a packet in a body")]
    Length,
    /// A packet in the body is invalid.
    #[error("bad packet in a body: {0}")]
    Packet(#[from] PacketError),
}

#[cfg(test)]
mod tests;
