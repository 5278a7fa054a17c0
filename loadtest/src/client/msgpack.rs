//! Converts between `socket.io-msgpack-parser` packets and the text packets that a session works with.
//!
//! Delivered messages are normally not decoded, because the load generator must be faster than the server. The marker
//! that identifies a message can be found in the raw bytes.

use bytes::Bytes;
use bytestring::ByteString;
use protocol::engine::Message;
use protocol::socketio::{Decoder, DecoderLimits, Encoded, Packet, Parser};

use super::ClientError;

/// Whether `packed` is a small map whose first field marks it as an event. Other packets need [`unpack`].
pub(super) fn is_event(packed: &[u8]) -> bool {
    matches!(packed, [0x80..=0x8f, 0xa4, b't', b'y', b'p', b'e', 2, ..])
}

/// Encodes a text packet (the concatenation of `parts`) and its attachments as one msgpack message.
pub(super) fn pack(parts: &[&[u8]], attachments: &[&[u8]]) -> Result<Bytes, ClientError> {
    let text = ByteString::try_from(Bytes::from(parts.concat()).slice(1..)).map_err(|_| ClientError::Packet)?;
    let attachments = attachments.iter().map(|bytes| Message::Binary(Bytes::copy_from_slice(bytes)));
    match decode(Parser::Json, [Message::Text(text)].into_iter().chain(attachments))?.encode_as(Parser::MsgPack).head {
        Message::Binary(packed) => Ok(packed),
        Message::Text(_) => Err(ClientError::Packet),
    }
}

/// Decodes a msgpack message into the equivalent text packet and its attachments.
pub(super) fn unpack(packed: &[u8]) -> Result<(Vec<u8>, Vec<Bytes>), ClientError> {
    match decode(Parser::MsgPack, [Message::Binary(Bytes::copy_from_slice(packed))])?.encode() {
        Encoded { head: Message::Text(text), attachments } => Ok(([&b"4"[..], text.as_bytes()].concat(), attachments)),
        Encoded { head: Message::Binary(_), .. } => Err(ClientError::Packet),
    }
}

fn decode(parser: Parser, messages: impl IntoIterator<Item = Message>) -> Result<Packet, ClientError> {
    let mut decoder = Decoder::for_parser(parser, DecoderLimits::NONE);
    let last = messages.into_iter().try_fold(None, |_, message| decoder.decode(message));
    last.ok().flatten().ok_or(ClientError::Packet)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_round_trip_and_only_events_are_detected_as_events() {
        let binary = r#"451-7["m",{"_placeholder":true,"num":0}]"#;
        for (text, attachment, event) in [
            ("40/chat,", None, false),
            (r#"44{"message":"no"}"#, None, false),
            (r#"430[{"ok":true}]"#, None, false),
            (r#"42["m","a"]"#, None, true),
            (binary, Some(&b"\0\xff"[..]), true),
        ] {
            let packed = pack(&[text.as_bytes()], attachment.as_slice()).unwrap();
            let attachments = attachment.into_iter().map(Bytes::from_static).collect();
            assert_eq!((unpack(&packed).unwrap(), is_event(&packed)), ((text.into(), attachments), event));
        }
        assert!(pack(&[binary.as_bytes()], &[]).is_err() && unpack(b"\x01").is_err());
    }
}
