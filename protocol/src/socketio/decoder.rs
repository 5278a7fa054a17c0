//! Decodes Engine.IO messages into Socket.IO packets, and reassembles binary packets from their attachments.
//!
//! Invariants:
//! - The first message selects the parser for the whole session.
//! - At most one packet is incomplete, and it stays within the byte and attachment limits.
//! - An error drops the incomplete packet. The stream is then out of sync, so the connection must be closed.

use std::fmt;

use bytestring::ByteString;

use super::{JsonError, MsgPackError, Packet, Parser, ROOT_NAMESPACE, codec, json, legacy, msgpack};
use crate::engine::Message;

/// Limits on the packets that a client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecoderLimits {
    /// Maximum attachments per packet. The reference server allows 10.
    pub attachments: usize,
    /// Maximum bytes per packet, including attachments.
    pub bytes: usize,
    /// Maximum length of a namespace or event name, in bytes.
    pub name_bytes: usize,
    /// Maximum nesting depth of arrays and objects.
    pub json_depth: usize,
}

impl DecoderLimits {
    /// Limits for trusted packets from a server. Only nesting is limited, to the maximum supported depth.
    pub const NONE: DecoderLimits = DecoderLimits {
        attachments: usize::MAX,
        bytes: usize::MAX,
        name_bytes: usize::MAX,
        json_depth: json::DEPTH_MAX,
    };
}

/// Decodes the messages of one session, in their order.
pub struct Decoder {
    limits: DecoderLimits,
    dates: msgpack::Dates,
    /// The client's packet format; `None` until the first message arrives.
    parser: Option<Parser>,
    /// The incomplete binary packet. Boxed because it is large and rarely present.
    assembly: Option<Box<Assembly>>,
    /// Boxed, so that other clients pay only for a pointer.
    legacy: Option<Box<LegacyHandshake>>,
}

/// What a Socket.IO 1 or 2 client sent with its handshake.
struct LegacyHandshake {
    /// The query string. It may contain secrets.
    query: Box<str>,
}

impl fmt::Debug for Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder").field("parser", &self.parser).finish_non_exhaustive()
    }
}

/// A packet that waits for its attachments.
#[derive(Debug)]
struct Assembly {
    packet: Packet,
    missing: usize,
    bytes: usize,
}

impl Decoder {
    /// Creates a decoder that selects its parser from the first message: JSON for text, msgpack for binary.
    pub fn new(limits: DecoderLimits) -> Decoder {
        Decoder { limits, dates: msgpack::Dates::Text, parser: None, assembly: None, legacy: None }
    }

    /// As [`Decoder::new`], but a msgpack date stays recognizable in the JSON text: its final `Z` is written as an escape.
    pub fn marking_dates(limits: DecoderLimits) -> Decoder {
        Decoder { dates: msgpack::Dates::Marked, ..Decoder::new(limits) }
    }

    /// Creates a decoder for a session whose parser is known.
    pub fn for_parser(parser: Parser, limits: DecoderLimits) -> Decoder {
        Decoder { parser: Some(parser), ..Decoder::new(limits) }
    }

    /// Creates a decoder for a Socket.IO 1 or 2 client with the given handshake query. Such a client joins the root
    /// namespace implicitly, so the equivalent CONNECT packet is returned too.
    pub fn for_old(query: &str, limits: DecoderLimits) -> (Decoder, Packet) {
        let legacy = Some(Box::new(LegacyHandshake { query: query.into() }));
        let decoder = Decoder { legacy, ..Decoder::for_parser(Parser::Old, limits) };
        (decoder, Packet::Connect { nsp: ByteString::from_static(ROOT_NAMESPACE), auth: legacy::auth(query, "") })
    }

    /// The client's parser, which also applies to packets sent to it. JSON until the first message arrives.
    pub fn parser(&self) -> Parser {
        self.parser.unwrap_or_default()
    }

    /// Decodes the next message. Returns `None` while attachments are missing.
    ///
    /// # Errors
    /// The client violated the protocol or exceeded a limit. Close its connection. Any incomplete packet is dropped.
    pub fn decode(&mut self, message: Message) -> Result<Option<Packet>, DecodeError> {
        let first = match message {
            Message::Text(_) => Parser::Json,
            Message::Binary(_) => Parser::MsgPack,
        };
        match (*self.parser.get_or_insert(first), message) {
            (Parser::Json | Parser::Old, message) => self.decode_json(message),
            (Parser::MsgPack, Message::Binary(data)) if data.len() > self.limits.bytes => {
                Err(DecodeError::TooLarge { limit: self.limits.bytes })
            }
            (Parser::MsgPack, Message::Binary(data)) => msgpack::parse(&data, &self.limits, self.dates).map(Some),
            (Parser::MsgPack, Message::Text(_)) => Err(DecodeError::TextInMsgPack),
        }
    }

    fn decode_json(&mut self, message: Message) -> Result<Option<Packet>, DecodeError> {
        let limit = self.limits.bytes;
        match (self.assembly.take(), message) {
            (None, Message::Text(text)) if text.len() > limit => Err(DecodeError::TooLarge { limit }),
            (None, Message::Text(text)) => {
                let (mut packet, missing) = codec::parse(&text, &self.limits)?;
                if let (Some(Parser::Old), Packet::Connect { auth, .. }) = (self.parser, &mut packet) {
                    let first = self.legacy.as_ref().map_or("", |handshake| &handshake.query);
                    *auth = legacy::auth(first, legacy::query_of(&text));
                }
                if missing == 0 {
                    return Ok(Some(packet));
                }
                self.assembly = Some(Box::new(Assembly { packet, missing, bytes: text.len() }));
                Ok(None)
            }
            (Some(mut assembly), Message::Binary(data)) => {
                assembly.bytes = assembly.bytes.saturating_add(data.len());
                if assembly.bytes > limit {
                    return Err(DecodeError::TooLarge { limit });
                }
                match &mut assembly.packet {
                    Packet::Event { args, .. } | Packet::Ack { args, .. } => args.attachments.push(data),
                    Packet::Connect { .. } | Packet::Disconnect { .. } | Packet::ConnectError { .. } => {}
                }
                assembly.missing -= 1;
                if assembly.missing == 0 {
                    return Ok(Some(assembly.packet));
                }
                self.assembly = Some(assembly);
                Ok(None)
            }
            (Some(_), Message::Text(_)) => Err(DecodeError::TextBetweenAttachments),
            (None, Message::Binary(_)) => Err(DecodeError::UnexpectedAttachment),
        }
    }

    /// Whether a packet is waiting for attachments. The caller enforces a timeout.
    pub fn is_assembling(&self) -> bool {
        self.assembly.is_some()
    }
}

/// Why a message failed to decode. Any incomplete packet is dropped, and the caller closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The packet is empty.
    #[error("empty packet")]
    Empty,
    /// The first character is not `0` to `6`.
    #[error("unknown packet type")]
    UnknownType,
    /// A binary packet lacks a positive attachment count followed by a dash.
    #[error("bad number of attachments")]
    BadAttachmentCount,
    /// More attachments than allowed.
    #[error("more than {limit} attachments")]
    TooManyAttachments {
        /// The limit in force.
        limit: usize,
    },
    /// The namespace is too long or holds control characters.
    #[error("bad namespace")]
    BadNamespace,
    /// An ack id of more than 64 bits.
    #[error("ack id out of range")]
    AckIdOverflow,
    /// An ack has no id.
    #[error("ack without id")]
    MissingAckId,
    /// A packet other than an event or ack has an ack id.
    #[error("ack id in a packet that takes none")]
    UnexpectedAckId,
    /// The JSON is invalid, is nested too deeply, or refers to a missing attachment.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// The msgpack data is invalid.
    #[error(transparent)]
    MsgPack(#[from] MsgPackError),
    /// Event or ack without an array.
    #[error("arguments are not an array")]
    NotAnArray,
    /// The event's array is empty, or its first element is neither a string nor a number.
    #[error("event name is neither a string nor a number")]
    BadEventName,
    /// The event name is longer than allowed.
    #[error("event name of more than {limit} bytes")]
    EventNameTooLong {
        /// The limit in force.
        limit: usize,
    },
    /// The event name is one of [`RESERVED_EVENTS`](super::RESERVED_EVENTS).
    #[error("reserved event name")]
    ReservedEvent,
    /// The data of a connect packet is not an object, or that of a connect error is neither an object nor a string.
    #[error("connect data is not an object")]
    BadConnectData,
    /// A disconnect packet has data.
    #[error("data in a packet that has none")]
    UnexpectedData,
    /// A text message arrived while attachments were expected.
    #[error("text message between attachments")]
    TextBetweenAttachments,
    /// A text message in a session that began with msgpack.
    #[error("text message in a msgpack session")]
    TextInMsgPack,
    /// A binary message that no header announced.
    #[error("binary message without a header")]
    UnexpectedAttachment,
    /// Header and attachments together are larger than allowed.
    #[error("packet of more than {limit} bytes")]
    TooLarge {
        /// The limit in force.
        limit: usize,
    },
}
