//! Plain JSON messages of the form `{"channel": "room", "event": "name", "data": value}`. The room receives the event
//! with `data` as its only argument.
//!
//! Invariants:
//! - Incoming messages are subject to the same limits as client events.
//! - Outgoing messages also have a `uid`, which other readers ignore, so that the cluster recognizes its own messages.

use bytes::Bytes;
use protocol::{
    engine,
    socketio::{Broadcast, DecodeError, Decoder, DecoderLimits, JsonError, Packet, Parser},
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::formats::envelope::Name;

#[derive(Serialize, Deserialize)]
struct Message<'a, Room> {
    channel: Room,
    /// The event name: a JSON string or number.
    #[serde(borrow)]
    event: &'a RawValue,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    data: Option<&'a RawValue>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    uid: String,
}

/// Parses a message for a room of `namespace`.
///
/// # Errors
/// The message is malformed or exceeds a limit for client events.
pub(crate) fn read(payload: &Bytes, namespace: &str, limits: &DecoderLimits) -> Result<Broadcast, DecodeError> {
    let message: Message<'_, Name> = serde_json::from_slice(payload).map_err(|_| JsonError::Syntax)?;
    let name = message.event.get();
    let text = format!("2[{name},{}]", message.data.map_or("null", RawValue::get));
    // Reuse the decoder for client packets, which enforces all limits.
    let packet = Decoder::for_parser(Parser::Json, *limits).decode(engine::Message::Text(text.into()))?;
    let Some(Packet::Event { args, .. }) = packet else { return Err(DecodeError::UnknownType) };
    let rooms = vec![String::from(message.channel).into()];
    Ok(Broadcast { uid: message.uid.into(), nsp: namespace.into(), args, rooms, ..Broadcast::default() })
}

/// Serializes a broadcast as a plain JSON message; `None` unless it is for one room and has one argument without binary
/// data. Its `except` list is omitted, because the readers of plain channels have no Socket.IO clients.
pub(crate) fn write(broadcast: &Broadcast) -> Option<String> {
    let [room] = &broadcast.rooms[..] else { return None };
    let elements = broadcast.args.elements().ok().filter(|_| broadcast.args.attachments.is_empty())?;
    let [event, data] = elements[..] else { return None };
    serde_json::to_string(&Message { channel: &**room, event, data: Some(data), uid: broadcast.uid.to_string() }).ok()
}

#[cfg(test)]
mod tests {
    use protocol::socketio::Args;

    use super::*;

    const LIMITS: DecoderLimits = DecoderLimits { attachments: 10, bytes: 100, name_bytes: 16, json_depth: 4 };

    fn parse(json: &str) -> Result<Broadcast, DecodeError> {
        read(&Bytes::copy_from_slice(json.as_bytes()), "/chat", &LIMITS)
    }

    fn broadcast(uid: &str, args: &str) -> Broadcast {
        let (uid, args) = (uid.into(), Args::text(args));
        Broadcast { uid, nsp: "/chat".into(), args, rooms: vec!["red".into()], ..Broadcast::default() }
    }

    #[test]
    fn a_message_is_an_event_with_one_argument() {
        let json = r#"{"channel":"red","event":"say \"hi\"","data":{"a":[1, 2]}}"#;
        assert_eq!(parse(json), Ok(broadcast("", r#"["say \"hi\"",{"a":[1, 2]}]"#)));
        assert_eq!(parse(r#"{"event":"e","x":0,"channel":"red"}"#), Ok(broadcast("", r#"["e",null]"#)));
        let numeric = parse(r#"{"channel":7,"event":8}"#).unwrap();
        assert_eq!((&*numeric.rooms[0], &*numeric.args.json), ("7", "[8,null]"));
    }

    #[test]
    fn a_message_that_breaks_a_client_limit_is_refused() {
        for json in [
            "",
            "[]",
            r#"{"event":"e","data":1}"#,
            r#"{"channel":null,"event":"e","data":1}"#,
            r#"{"channel":"red","event":["e"],"data":1}"#,
            r#"{"channel":"red","event":"connect","data":1}"#,
            r#"{"channel":"red","event":"longer than is allowed","data":1}"#,
            r#"{"channel":"red","event":"e","data":[[[[1]]]]}"#,
        ] {
            assert!(parse(json).is_err(), "{json}");
        }
        assert!(parse(&format!(r#"{{"channel":"red","event":"e","data":"{}"}}"#, "x".repeat(100))).is_err());
    }

    #[test]
    fn an_outgoing_message_round_trips_with_its_uid() {
        let mine = broadcast("me", r#"["e",{"a":1}]"#);
        let json = write(&mine).unwrap();
        assert_eq!(json, r#"{"channel":"red","event":"e","data":{"a":1},"uid":"me"}"#);
        assert_eq!(parse(&json), Ok(mine));
        for args in [r#"["e"]"#, r#"["e",1,2]"#] {
            assert_eq!(write(&broadcast("me", args)), None, "{args}");
        }
    }
}
