//! Support for legacy clients (Socket.IO 1 and 2). Their packets differ only in how a namespace is joined:
//! - The root namespace is joined implicitly, and the server confirms with a bare `0`.
//! - Credentials are sent in a query string.
//! - A connect error is a string.
//!
//! Invariant: the JSON sent to a legacy client decodes to the same value as that sent to other clients.

use std::fmt::Write as _;

use bytes::Bytes;
use bytestring::ByteString;
use serde::Deserialize;
use serde_json::{Map, Value, value::RawValue};

use super::{Encoded, Packet, codec};
use crate::engine::{
    Message, Revision,
    frame::{self, FrameError},
    v3,
};

/// Query parameters that belong to Engine.IO and are excluded from `auth`.
const ENGINE_PARAMETERS: [&str; 6] = ["EIO", "transport", "sid", "t", "b64", "j"];

/// Builds the equivalent of a newer client's `auth` object from the handshake query (`first`) and the CONNECT query.
/// The CONNECT query wins for duplicate names. Returns `None` if there are no parameters.
pub(super) fn auth(first: &str, connect: &str) -> Option<ByteString> {
    let pairs = [first, connect].into_iter().flat_map(|query| form_urlencoded::parse(query.as_bytes()));
    let own = pairs.filter(|(name, _)| !ENGINE_PARAMETERS.contains(&&**name));
    let auth: Map<String, Value> = own.map(|(name, value)| (name.into_owned(), value.into_owned().into())).collect();
    (!auth.is_empty()).then(|| Value::Object(auth).to_string().into())
}

/// The query string after the namespace of a CONNECT packet.
pub(super) fn query_of(connect: &str) -> &str {
    let query = connect.split_once('?').map_or("", |(_, query)| query);
    query.split_once(',').map_or(query, |(query, _)| query)
}

/// Encodes a packet. Attachments are frame payloads, so in Engine.IO v3 they start with a type byte.
pub(super) fn encode(packet: &Packet) -> Encoded {
    match packet {
        Packet::Connect { nsp, .. } => codec::encode(&Packet::Connect { nsp: nsp.clone(), auth: None }),
        Packet::ConnectError { nsp, data } => {
            let data = data.as_ref().and_then(message_in).or_else(|| data.clone());
            codec::encode(&Packet::ConnectError { nsp: nsp.clone(), data })
        }
        Packet::Disconnect { .. } | Packet::Event { .. } | Packet::Ack { .. } => {
            let Encoded { head, attachments } = codec::encode(packet);
            Encoded { head, attachments: attachments.iter().map(|data| v3::binary(data)).collect() }
        }
    }
}

/// The `message` field of a connect error object, as raw JSON.
fn message_in(error: &ByteString) -> Option<ByteString> {
    #[derive(Deserialize)]
    struct Error<'a> {
        #[serde(borrow)]
        message: &'a RawValue,
    }
    let error: Error<'_> = serde_json::from_str(error).ok()?;
    Some(error.message.get().into())
}

/// Converts frames for legacy clients. Frames without binary messages are returned unchanged.
pub(super) fn transcode(frames: &Bytes) -> Result<Bytes, FrameError> {
    let messages = frame::messages(frames).collect::<Result<Vec<Message>, FrameError>>()?;
    if messages.iter().all(|message| matches!(message, Message::Text(_))) {
        return Ok(frames.clone());
    }
    let mut out = Vec::with_capacity(frames.len() + messages.len());
    messages.iter().for_each(|message| Revision::V3.put_message(&mut out, message));
    Ok(Bytes::from(out))
}

/// Converts a frame payload for a polling client, escaping non-ASCII characters in the JSON. In a polling body, 1.x
/// clients treat characters as UTF-8 bytes, and clients disagree on how to count the length of non-ASCII text.
pub(super) fn polled(frame: Message) -> Message {
    match v3::content(frame) {
        Message::Text(text) if !text.is_ascii() => Message::Text(to_ascii(&text)),
        message @ (Message::Text(_) | Message::Binary(_)) => message,
    }
}

fn to_ascii(text: &str) -> ByteString {
    let json = codec::after_namespace(text);
    let mut out = String::with_capacity(text.len() * 2);
    out.push_str(&text[..text.len() - json.len()]);
    for character in json.chars() {
        if character.is_ascii() {
            out.push(character);
        } else {
            for unit in character.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(out, "\\u{unit:04x}");
            }
        }
    }
    out.into()
}

#[cfg(test)]
mod tests;
