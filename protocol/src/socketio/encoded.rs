//! Encoded outbound packets, and transcoding from JSON to the other parsers.
//!
//! Invariants:
//! - An `Encoded` is the same for all recipients that use its parser, so a room needs at most one per parser.
//! - Transcoding to msgpack goes through the decoder, so it never produces a packet that the decoder would reject.

use bytes::Bytes;
use bytestring::ByteString;

use super::{DecodeError, Decoder, DecoderLimits, Packet, codec, legacy, msgpack};
use crate::engine::{
    Message,
    frame::{self, FrameError},
};

/// A session's packet format, chosen by the client. Only legacy clients can be identified from the handshake; JSON and
/// msgpack are distinguished by the first message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Parser {
    /// JSON text followed by binary attachments: the default of all clients.
    #[default]
    Json,
    /// One binary message per packet: `socket.io-msgpack-parser`.
    MsgPack,
    /// JSON for Socket.IO 1 and 2 clients, over Engine.IO v3.
    Old,
}

impl Parser {
    /// All parsers.
    pub const ALL: [Parser; 3] = [Parser::Json, Parser::MsgPack, Parser::Old];

    /// Converts a WebSocket frame payload to the message that a polling client with this parser receives.
    pub fn polled(self, frame: Message) -> Message {
        match self {
            Parser::Json | Parser::MsgPack => frame,
            Parser::Old => legacy::polled(frame),
        }
    }
}

/// An encoded packet: one Engine.IO message, followed by any binary attachments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// Text (without Engine.IO's type digit), or the whole packet in msgpack.
    pub head: Message,
    /// Binary messages that directly follow `head`. Always empty for msgpack.
    pub attachments: Vec<Bytes>,
}

impl Encoded {
    /// The frame payloads, which must be sent consecutively. They are Engine.IO messages, except that attachments for
    /// legacy clients include their type byte.
    pub fn messages(self) -> impl Iterator<Item = Message> {
        std::iter::once(self.head).chain(self.attachments.into_iter().map(Message::Binary))
    }

    /// Appends the WebSocket frames, the same for every recipient.
    pub fn put_frames(&self, out: &mut Vec<u8>) {
        frame::put_message(out, &self.head);
        for data in &self.attachments {
            frame::put_binary(out, &[data]);
        }
    }
}

impl Packet {
    /// Encodes the packet for the JSON parser. Text is copied once; attachments are shared.
    pub fn encode(&self) -> Encoded {
        codec::encode(self)
    }

    /// Encodes the packet for `parser`.
    ///
    /// In msgpack, attachments are inlined. Invalid arguments (not JSON, or referring to a missing attachment) become
    /// null. So does a repeated reference to an attachment: no client sends one, and it would multiply the packet's
    /// size.
    pub fn encode_as(&self, parser: Parser) -> Encoded {
        match parser {
            Parser::Json => codec::encode(self),
            Parser::MsgPack => Encoded { head: Message::Binary(msgpack::encode(self)), attachments: Vec::new() },
            Parser::Old => legacy::encode(self),
        }
    }
}

/// Re-encodes JSON frames written by [`Encoded::put_frames`] for another parser. Call it once per broadcast and share
/// the result among all recipients that use `parser`.
///
/// # Errors
/// The bytes are not valid frames of JSON packets. Nothing should be sent.
pub fn transcode(frames: &Bytes, parser: Parser) -> Result<Bytes, TranscodeError> {
    if parser == Parser::Old {
        return Ok(legacy::transcode(frames)?);
    }
    let mut decoder = Decoder::for_parser(Parser::Json, DecoderLimits::NONE);
    let mut out = Vec::new();
    for message in frame::messages(frames) {
        if let Some(packet) = decoder.decode(message?)? {
            packet.encode_as(parser).put_frames(&mut out);
        }
    }
    if decoder.is_assembling() {
        return Err(TranscodeError::Incomplete);
    }
    Ok(Bytes::from(out.into_boxed_slice()))
}

/// An encoded event to which a different last argument can be appended for each recipient, without parsing it again.
#[derive(Clone, Debug)]
pub struct OpenEvent {
    /// The packet text without the closing bracket of its arguments.
    head: ByteString,
    /// The frames of the event's attachments.
    rest: Bytes,
}

impl OpenEvent {
    /// Splits the frames that [`Encoded::put_frames`] wrote for one JSON packet. Returns `None` if the packet is not an
    /// event, or if it requests an ack, because the recipient's callback must then be the last argument.
    pub fn of(frames: &Bytes) -> Option<OpenEvent> {
        let mut messages = frame::messages(frames);
        let Some(Ok(Message::Text(text))) = messages.next() else { return None };
        let rest = frames.slice(frames.len() - messages.remaining()..);
        codec::is_event_without_ack(&text).then_some(())?;
        let head = text.trim_ascii_end().strip_suffix(']')?;
        Some(OpenEvent { head: text.slice_ref(head), rest })
    }

    /// Returns the frames with `text` appended as a string argument. `text` must not need JSON escaping.
    pub fn with(&self, text: &str) -> Bytes {
        let mut out = Vec::with_capacity(self.head.len() + text.len() + self.rest.len() + 16);
        frame::put_text(&mut out, &[b"4", self.head.as_bytes(), b",\"", text.as_bytes(), b"\"]"]);
        out.extend_from_slice(&self.rest);
        Bytes::from(out)
    }
}

/// Why frames could not be transcoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TranscodeError {
    /// The bytes are not valid frames.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The frames do not contain valid packets.
    #[error(transparent)]
    Packet(#[from] DecodeError),
    /// Attachments of the last packet are missing.
    #[error("attachments are missing")]
    Incomplete,
}
