//! Engine.IO packets, which are carried in polling bodies and WebSocket frames. This module implements the v4 encoding;
//! `v3` has the differences for legacy clients, and [`Revision`] selects between them.
//!
//! Invariants:
//! - Decoded text payloads are slices of the input.
//! - `encode` writes the text form, which every transport can carry, and `encoded_len` is its exact length.

mod attachment;
pub mod frame;
pub mod payload;
mod revision;
pub mod session;
pub mod v3;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use bytestring::ByteString;

pub use self::revision::Revision;

/// The content of one message packet, as exchanged with the Socket.IO layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Text, without the packet type digit.
    Text(ByteString),
    /// Binary data.
    Binary(Bytes),
}

impl Message {
    /// The content length in bytes, as counted against queues and limits.
    pub fn len(&self) -> usize {
        match self {
            Message::Text(text) => text.len(),
            Message::Binary(data) => data.len(),
        }
    }

    /// Whether the content is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// One Engine.IO v4 packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// `0`: the handshake, JSON from the server.
    Open(ByteString),
    /// `1`: closes the session.
    Close,
    /// `2`: heartbeat from the server, or `2probe` from an upgrading client.
    Ping(ByteString),
    /// `3`: the reply to a ping, with the same data.
    Pong(ByteString),
    /// `4` and text, or `b` and base64 for a binary message.
    Message(Message),
    /// `5`: the client switches to the WebSocket.
    Upgrade,
    /// `6`: a no-op, used to complete a pending poll.
    Noop,
}

impl Packet {
    /// Decodes one packet in text form, as found in a polling body or a WebSocket text frame.
    ///
    /// # Errors
    /// The text is not a valid packet. The caller closes the session, or only the WebSocket during an upgrade probe.
    pub fn decode_text(text: &ByteString) -> Result<Packet, PacketError> {
        let (kind, data) = match text.as_bytes().first() {
            None => return Err(PacketError::Empty),
            Some(kind) if kind.is_ascii() => (*kind, &text[1..]),
            Some(_) => return Err(PacketError::UnknownType),
        };
        let bare = |packet| if data.is_empty() { Ok(packet) } else { Err(PacketError::UnexpectedData) };
        match kind {
            b'4' => Ok(Packet::Message(Message::Text(text.slice_ref(data)))),
            b'b' => Ok(Packet::Message(Message::Binary(attachment::decode(data)?))),
            b'0' => Ok(Packet::Open(text.slice_ref(data))),
            b'1' => bare(Packet::Close),
            b'2' => Ok(Packet::Ping(text.slice_ref(data))),
            b'3' => Ok(Packet::Pong(text.slice_ref(data))),
            b'5' => bare(Packet::Upgrade),
            b'6' => bare(Packet::Noop),
            _ => Err(PacketError::UnknownType),
        }
    }

    /// Appends the text form: type digit and data, or `b` and standard base64 for a binary message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (kind, data) = match self {
            Packet::Message(Message::Binary(data)) => {
                let start = out.len() + 1;
                out.resize(start + base64_len(data.len()), b'b');
                // The buffer was resized to the exact encoded length, so encoding cannot fail.
                let written = STANDARD.encode_slice(data, &mut out[start..]);
                debug_assert_eq!(written, Ok(out.len() - start));
                return;
            }
            Packet::Message(Message::Text(text)) => (b'4', text.as_bytes().as_ref()),
            Packet::Open(json) => (b'0', json.as_bytes().as_ref()),
            Packet::Close => (b'1', [].as_slice()),
            Packet::Ping(data) => (b'2', data.as_bytes().as_ref()),
            Packet::Pong(data) => (b'3', data.as_bytes().as_ref()),
            Packet::Upgrade => (b'5', [].as_slice()),
            Packet::Noop => (b'6', [].as_slice()),
        };
        out.push(kind);
        out.extend_from_slice(data);
    }

    /// The number of bytes that `encode` writes.
    pub fn encoded_len(&self) -> usize {
        1 + match self {
            Packet::Message(Message::Binary(data)) => base64_len(data.len()),
            Packet::Message(Message::Text(text)) => text.len(),
            Packet::Open(data) | Packet::Ping(data) | Packet::Pong(data) => data.len(),
            Packet::Close | Packet::Upgrade | Packet::Noop => 0,
        }
    }
}

/// Bytes that a send queue may hold beyond its usual limit, given the size of its largest message.
///
/// A limit that suits small messages would disconnect a fast client after a few large ones. The allowance is 16 times
/// `largest`, falling towards three times for the largest `max_payload`. It is zero below 64 KiB.
pub fn burst_allowance(largest: usize) -> usize {
    if largest < 64 << 10 {
        return 0;
    }
    largest.saturating_mul(16).min(largest.saturating_mul(3).saturating_add(16 << 20))
}

/// Length of padded standard base64.
fn base64_len(bytes: usize) -> usize {
    bytes.div_ceil(3) * 4
}

/// Why an Engine.IO packet failed to decode. Every variant is a protocol violation by the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PacketError {
    /// The packet is empty.
    #[error("empty packet")]
    Empty,
    /// The first character is not `0` to `6` or `b`.
    #[error("unknown packet type")]
    UnknownType,
    /// A close, upgrade or noop packet has data after its type digit.
    #[error("data in a packet that has none")]
    UnexpectedData,
    /// A binary message that is not base64.
    #[error("binary message is not base64")]
    Base64,
}

#[cfg(test)]
mod tests;
