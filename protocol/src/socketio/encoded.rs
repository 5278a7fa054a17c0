//! Packets as they leave, for either parser, and the way from one to the other.
//!
//! Invariants: an `Encoded` is the same for every recipient that uses its parser, so a room needs at most one per parser;
//! `transcode` goes through the decoder, so it gives nothing that the decoder would refuse.

use bytes::Bytes;
use bytestring::ByteString;

use super::{DecodeError, Decoder, DecoderLimits, Packet, codec, msgpack, old};
use crate::engine::{
    Message,
    frame::{self, FrameError},
};

/// How a session writes its packets: the client chooses when it is made. Only of an old one the handshake tells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Parser {
    /// Text, with attachments behind it: what every client does unless told otherwise.
    #[default]
    Json,
    /// One binary message per packet: `socket.io-msgpack-parser`.
    MsgPack,
    /// JSON as clients of Socket.IO 1 and 2 read it, over Engine.IO v3.
    Old,
}

impl Parser {
    /// All of them.
    pub const ALL: [Parser; 3] = [Parser::Json, Parser::MsgPack, Parser::Old];

    /// The message that a client which polls gets for what is a frame's content to the others.
    pub fn polled(self, frame: Message) -> Message {
        match self {
            Parser::Json | Parser::MsgPack => frame,
            Parser::Old => old::polled(frame),
        }
    }
}

/// One packet as it leaves: a first Engine.IO message, and binary ones that follow it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// Text (without Engine.IO's type digit), or the whole packet in msgpack.
    pub head: Message,
    /// Each one is a binary message of its own, directly behind the head. None in msgpack.
    pub attachments: Vec<Bytes>,
}

impl Encoded {
    /// The contents of the frames, which must leave with nothing in between: Engine.IO messages, but for old clients.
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
    /// The packet as JSON clients read it. Text that came from the decoder is copied once; attachments are shared.
    pub fn encode(&self) -> Encoded {
        codec::encode(self)
    }

    /// The packet as clients with that parser read it. In msgpack the binary arguments are in their places, and
    /// arguments that no decoder would give (they are no JSON, or name attachments that do not exist) are null, as is an
    /// attachment where it is named again: no client does that, and its bytes would be multiplied.
    pub fn encode_as(&self, parser: Parser) -> Encoded {
        match parser {
            Parser::Json => codec::encode(self),
            Parser::MsgPack => Encoded { head: Message::Binary(msgpack::encode(self)), attachments: Vec::new() },
            Parser::Old => old::encode(self),
        }
    }
}

/// The same packets for clients with another parser: reads frames made of JSON packets by [`Encoded::put_frames`] and
/// writes frames. This is for a payload that many members share: done once for all of them that use `parser`.
///
/// # Errors
/// The bytes are not such frames; nothing is to be sent.
pub fn transcode(frames: &Bytes, parser: Parser) -> Result<Bytes, TranscodeError> {
    if parser == Parser::Old {
        return Ok(old::transcode(frames)?);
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

/// An event that many recipients get, each with a last argument of its own: taken apart once, put together for each.
#[derive(Clone, Debug)]
pub struct OpenEvent {
    /// The text up to the bracket that ends the arguments.
    head: ByteString,
    /// The frames of its attachments.
    rest: Bytes,
}

impl OpenEvent {
    /// Opens frames that [`Encoded::put_frames`] wrote for one JSON packet; `None` if they are no event, or one that asks
    /// for an acknowledgement: its last argument is its recipient's callback.
    pub fn of(frames: &Bytes) -> Option<OpenEvent> {
        let mut messages = frame::messages(frames);
        let Some(Ok(Message::Text(text))) = messages.next() else { return None };
        let rest = frames.slice(frames.len() - messages.remaining()..);
        codec::is_statement(&text).then_some(())?;
        let head = text.trim_ascii_end().strip_suffix(']')?;
        Some(OpenEvent { head: text.slice_ref(head), rest })
    }

    /// The frames with a string behind the other arguments. It must need no escapes.
    pub fn with(&self, text: &str) -> Bytes {
        let mut out = Vec::with_capacity(self.head.len() + text.len() + self.rest.len() + 16);
        frame::put_text(&mut out, &[b"4", self.head.as_bytes(), b",\"", text.as_bytes(), b"\"]"]);
        out.extend_from_slice(&self.rest);
        Bytes::from(out)
    }
}

/// Why frames could not be written for another parser. Nothing was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TranscodeError {
    /// The bytes are no frames.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The frames are no packets.
    #[error(transparent)]
    Packet(#[from] DecodeError),
    /// Attachments of the last packet are missing.
    #[error("attachments are missing")]
    Incomplete,
}
