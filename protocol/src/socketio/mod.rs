//! Socket.IO packets, in JSON, msgpack and the legacy format of Socket.IO 1 and 2. A packet is one Engine.IO message,
//! or a header message followed by attachments.
//!
//! Invariants:
//! - Arguments are held as raw JSON, even if they arrived as msgpack. They are checked once for syntax and depth, and
//!   never re-serialized.
//! - A `Packet` from the `Decoder` satisfies every protocol rule, so later layers do not check again.

mod codec;
mod decoder;
mod encoded;
mod json;
mod legacy;
mod msgpack;
mod select;

use std::borrow::Cow;

use bytes::Bytes;
use bytestring::ByteString;
use serde_json::value::RawValue;

pub use self::{
    codec::encode_event,
    decoder::{DecodeError, Decoder, DecoderLimits},
    encoded::{Encoded, OpenEvent, Parser, TranscodeError, transcode},
    json::{JsonError, Placeholder, placeholders},
    msgpack::{Broadcast, MsgPackError, Question},
    select::{Step, select},
};

/// The default namespace, which is omitted on the wire.
pub const ROOT_NAMESPACE: &str = "/";

/// Event names that the client library reserves. Neither side may send an event with one of these names.
pub const RESERVED_EVENTS: [&str; 6] =
    ["connect", "connect_error", "disconnect", "disconnecting", "newListener", "removeListener"];

/// The arguments of an event (its name is the first one) or of an acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Args {
    /// A JSON array as text. Binary arguments are `{"_placeholder":true,"num":i}`, an index into `attachments`.
    pub json: ByteString,
    /// The binary arguments, in the order they were sent.
    pub attachments: Vec<Bytes>,
}

impl Args {
    /// Creates arguments without attachments.
    pub fn text(json: impl Into<ByteString>) -> Args {
        Args { json: json.into(), attachments: Vec::new() }
    }

    /// The total size of the text and attachments in bytes.
    pub fn weight(&self) -> usize {
        self.json.len() + self.attachments.iter().map(Bytes::len).sum::<usize>()
    }

    /// Checks that arrays and objects are nested at most `limit` deep.
    ///
    /// # Errors
    /// [`JsonError::TooDeep`] if they are nested more deeply. Decoded arguments always pass with their decoder's limit.
    pub fn check_depth(&self, limit: usize) -> Result<(), JsonError> {
        json::check_depth(self.json.as_bytes(), limit)
    }

    /// The elements of the array, as raw JSON.
    ///
    /// # Errors
    /// `json` is not an array. This cannot happen for decoded arguments.
    pub fn elements(&self) -> Result<Vec<&RawValue>, ArgsError> {
        serde_json::from_str(&self.json).map_err(|_| ArgsError::NotAnArray)
    }

    /// The event name: the first element, unescaped. A number is returned as its text.
    ///
    /// # Errors
    /// `json` is not an array that starts with a string or a number. This cannot happen for decoded events.
    pub fn event_name(&self) -> Result<Cow<'_, str>, ArgsError> {
        let first = json::first_element(&self.json).ok_or(ArgsError::NotAName)?;
        match first.as_bytes() {
            [b'"', ..] => json::unescape(first).ok_or(ArgsError::NotAName),
            [b'-' | b'0'..=b'9', ..] => Ok(Cow::Borrowed(first)),
            _ => Err(ArgsError::NotAName),
        }
    }

    /// The unparsed text from the second element to the end of the array; `None` if there is only the event name.
    pub fn behind_name(&self) -> Option<&str> {
        let mut cursor = json::Cursor::new(&self.json);
        cursor.eat("[");
        cursor.scalar();
        cursor.eat(",").then(|| cursor.advance(usize::MAX).trim_ascii_start())
    }
}

/// Why arguments could not be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArgsError {
    /// The text is not a JSON array.
    #[error("arguments are not a JSON array")]
    NotAnArray,
    /// There is no first element, or it is neither a string of valid Unicode nor a number.
    #[error("arguments do not start with an event name")]
    NotAName,
}

/// One Socket.IO packet. The binary types of the wire (5 and 6) are events and acks with attachments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// `0`: the client's request to join `nsp`, or the server's confirmation.
    Connect {
        /// The namespace, always with its slash and without a query.
        nsp: ByteString,
        /// A JSON object: the client's credentials, or `{"sid":…}`.
        auth: Option<ByteString>,
    },
    /// `1`: the sender leaves the namespace.
    Disconnect {
        /// The namespace.
        nsp: ByteString,
    },
    /// `2` or `5`: an event.
    Event {
        /// The namespace.
        nsp: ByteString,
        /// The ack id, present if the sender requests an `Ack`.
        id: Option<u64>,
        /// The event name and arguments.
        args: Args,
    },
    /// `3` or `6`: the reply to the event with the same id.
    Ack {
        /// The namespace.
        nsp: ByteString,
        /// The id of the event.
        id: u64,
        /// The arguments.
        args: Args,
    },
    /// `4`: the server refuses a `Connect`.
    ConnectError {
        /// The namespace.
        nsp: ByteString,
        /// A JSON object with `message`; a string from old servers.
        data: Option<ByteString>,
    },
}

#[cfg(test)]
mod tests;
