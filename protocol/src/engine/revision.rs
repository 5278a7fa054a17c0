//! The supported Engine.IO revisions. Dispatches encoding and decoding to the right wire format.
//!
//! A session's revision never changes and is encoded in its id (`Sid::revision`). Packets and messages have the same
//! meaning in both revisions.

use bytes::Bytes;
use bytestring::ByteString;

use super::{
    Message, Packet, PacketError, frame,
    payload::{self, Limits, PayloadError},
    v3,
};

/// The Engine.IO revision, from the `EIO` query parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Revision {
    /// Clients of Socket.IO 3 and 4.
    #[default]
    V4,
    /// Clients of Socket.IO 1 and 2.
    V3,
}

impl Revision {
    /// Parses the `EIO` parameter; `None` if the value is unsupported. A missing parameter means v3, as in the
    /// reference server.
    pub fn named(eio: Option<&str>) -> Option<Revision> {
        match eio {
            Some("4") => Some(Revision::V4),
            Some("3") | None => Some(Revision::V3),
            Some(_) => None,
        }
    }

    /// Reads the body of a POST.
    pub(super) fn decode_body(self, body: Bytes, limits: Limits) -> Result<Vec<Packet>, PayloadError> {
        match self {
            Revision::V4 => payload::decode(&ByteString::try_from(body).map_err(|_| PayloadError::Utf8)?, limits),
            Revision::V3 => v3::decode(body, limits),
        }
    }

    /// Encodes the response to a poll.
    pub(super) fn encode_body<'a>(self, packets: impl IntoIterator<Item = &'a Packet>) -> ByteString {
        match self {
            Revision::V4 => payload::encode(packets),
            Revision::V3 => v3::encode(packets),
        }
    }

    /// Decodes the payload of a WebSocket frame.
    pub(super) fn decode_frame(self, frame: Message) -> Result<Packet, PacketError> {
        match (self, frame) {
            (Revision::V4, Message::Text(text)) => Packet::decode_text(&text),
            (Revision::V4, Message::Binary(data)) => Ok(Packet::Message(Message::Binary(data))),
            (Revision::V3, frame) => v3::decode_frame(frame),
        }
    }

    /// Appends the WebSocket frame of one packet.
    pub fn put_packet(self, out: &mut Vec<u8>, packet: &Packet) {
        if let Packet::Message(message) = packet {
            self.put_message(out, message);
        } else {
            frame::put_packet(out, packet);
        }
    }

    /// Appends the WebSocket frame of one message.
    pub fn put_message(self, out: &mut Vec<u8>, message: &Message) {
        if let (Revision::V3, Message::Binary(data)) = (self, message) {
            v3::put_binary(out, data);
        } else {
            frame::put_message(out, message);
        }
    }
}
