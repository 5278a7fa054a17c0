//! Fuzz targets for input from clients, peers and files (`cargo xtask fuzz`). Compiled only for fuzzing.
//!
//! Invariants: every function accepts any bytes. A published event is delivered unchanged, and a parsed file line
//! serializes to the same line.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mesh::{
    NodeId,
    room::RoomKey,
    slot::Resume,
    wire::message::{Frame, Origin},
};
use protocol::{
    engine::Message,
    socketio::{Args, Broadcast, Decoder, DecoderLimits, Packet, Parser, Question},
};
use serde_json::{Value, json, value::RawValue};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    auth,
    cli::archive::{FileValidator, Line},
    config::{Auth, token_keys::Keys},
    extensions::redis::{
        plain, requests,
        resp::{Part, Replies},
    },
    formats::envelope,
};

const LIMITS: DecoderLimits = DecoderLimits { attachments: 10, bytes: 4_000, name_bytes: 64, json_depth: 64 };
/// Decoder limits for history replies, which hold many events and so exceed `LIMITS`.
const WIDE: DecoderLimits = DecoderLimits { attachments: 1 << 16, bytes: 1 << 22, name_bytes: 64, json_depth: 128 };

/// Verifies the text as a token, then signs it as a set of claims and verifies the result.
///
/// # Panics
/// An unsigned token is accepted, or the verified claims differ from the signed ones.
pub fn token(text: &str) {
    const SET: &[u8] =
        br#"{"keys":[{"kty":"oct","k":"AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0i"}]}"#;
    const NOW: u64 = 1_700_000_000;
    let jwt = Auth::default().jwt;
    let Ok(keys) = Keys::of_set(SET, jwt.algorithm) else { panic!("the set has a key") };
    assert!(auth::verify_token(text, &keys, &jwt, NOW * 1_000).is_err(), "the token is unsigned");
    let _ = auth::decode_unverified(text);
    let Ok(payload) = serde_json::from_str::<Value>(text) else { return };
    let Some(token) = auth::sign_token(&payload, &keys) else { panic!("a secret signs") };
    if let Ok(claims) = auth::verify_token(&token, &keys, &jwt, NOW * 1_000) {
        assert!(payload["sub"] == *claims.sub || (payload["sub"].is_number() && claims.sub.parse::<f64>().is_ok()));
        assert!(payload["exp"].as_f64().is_some_and(|end| end > 1.7e9) && payload["aud"].is_null());
    }
}

/// Builds a room's history from client messages, one per line: text, or binary after a `b`. A line that starts with `r`
/// is a raw payload from a peer or the disk.
///
/// # Panics
/// A history item differs from the published event, or a reply that contains it cannot be decoded.
pub fn envelope(data: &[u8]) {
    let mut decoder = Decoder::for_parser(Parser::Json, LIMITS);
    let (mut frames, mut published) = (Vec::new(), Vec::new());
    for line in data.split(|byte| *byte == b'\n') {
        let message = match line {
            [b'r', payload @ ..] => {
                any_payload(Bytes::copy_from_slice(payload));
                continue;
            }
            [b'b', data @ ..] => Message::Binary(Bytes::copy_from_slice(data)),
            text => Message::Text(String::from_utf8_lossy(text).into_owned().into()),
        };
        let Ok(Some(Packet::Event { args, .. })) = decoder.decode(message) else { continue };
        let attached = args.attachments.len();
        if attached > 0 && !envelope::names_each_once(std::iter::once(&*args.json), attached) {
            continue;
        }
        let Ok(name) = args.event_name() else { panic!("a decoded event has a name") };
        let frame = frame("/", frames.len(), publish(&name, &args));
        let opened = envelope::opened(&frame).map(|(name, args)| envelope::named(&name, &args));
        let Some(opened) = opened else { panic!("{args:?} cannot be opened") };
        assert_eq!(elements(&opened.json)[1..], elements(&args.json)[1..]);
        assert_eq!(opened.attachments, args.attachments);
        frames.push(frame);
        published.push(args);
    }
    for parser in Parser::ALL {
        let items = envelope::items(frames.iter(), parser);
        let shown = elements(&items.json);
        assert_eq!(shown.len(), published.len());
        let attached = envelope::ack_args(&items.json, items.attachments.clone());
        assert_eq!(read(&attached, parser), Ok(attached.clone()), "{parser:?}");
        for (item, args) in shown.iter().zip(&published) {
            let (Ok(item), Ok(args_of)) = (serde_json::from_str::<Value>(item), serde_json::from_str(&args.json))
            else {
                continue; // The number is out of range for `f64`.
            };
            let mut wanted: Value = args_of;
            resolve(&mut wanted, &args.attachments);
            let mut seen = item["args"].clone();
            resolve(&mut seen, &items.attachments);
            assert_eq!(
                seen.as_array().map(Vec::as_slice),
                wanted.as_array().map(|all| &all[1..]),
                "{parser:?} {args:?}"
            );
        }
    }
}

/// Encodes an event as a publish payload.
fn publish(name: &str, args: &Args) -> Bytes {
    let rest: Vec<String> = elements(&args.json).into_iter().skip(1).collect();
    let args = Args { json: format!("[{}]", rest.join(",")).into(), attachments: args.attachments.clone() };
    envelope::payload("/", name, None, &args)
}

/// Treats arbitrary bytes as a stored payload. A history reply may omit the payload, but must remain valid JSON.
fn any_payload(payload: Bytes) {
    for namespace in ["/", "/chat"] {
        let frame = frame(namespace, 1, payload.clone());
        if let Some((name, args)) = envelope::opened(&frame) {
            let again = self::frame(namespace, 1, envelope::payload(namespace, &name, None, &args));
            assert_eq!(envelope::opened(&again), Some((name, args)));
        }
        for parser in Parser::ALL {
            let items = envelope::items([&frame, &frame].into_iter(), parser);
            assert!(elements(&items.json).len() <= 2);
            assert!(parser == Parser::MsgPack || items.attachments.len() <= envelope::ATTACHMENTS_MAX);
        }
        assert!(envelope::item(&frame).is_none_or(|item| serde_json::from_str::<&RawValue>(&item).is_ok()));
    }
}

fn elements(array: &str) -> Vec<String> {
    match serde_json::from_str::<Vec<&RawValue>>(array) {
        Ok(elements) => elements.into_iter().map(|element| element.get().to_owned()).collect(),
        Err(error) => panic!("{error} in {array}"),
    }
}

/// Encodes a reply and decodes it as a client would.
fn read(answer: &Args, parser: Parser) -> Result<Args, String> {
    let packet = Packet::Ack { nsp: "/".into(), id: 1, args: answer.clone() };
    let mut decoder = Decoder::for_parser(parser, WIDE);
    let mut read = None;
    for message in packet.encode_as(parser).messages() {
        read = decoder.decode(parser.polled(message)).map_err(|error| error.to_string())?;
    }
    match read {
        // MessagePack does not preserve number formatting or whitespace.
        Some(Packet::Ack { args, .. }) if parser == Parser::MsgPack => {
            assert_eq!(args.attachments.len(), answer.attachments.len());
            Ok(answer.clone())
        }
        // A Socket.IO 1 or 2 client that polls receives non-ASCII characters as escapes.
        Some(Packet::Ack { args, .. }) if parser == Parser::Old && !answer.json.is_ascii() => {
            let value = |args: &Args| serde_json::from_str::<Value>(&args.json).ok();
            assert_eq!(value(&args), value(answer));
            Ok(Args { json: answer.json.clone(), ..args })
        }
        Some(Packet::Ack { args, .. }) => Ok(args),
        other => Err(format!("{other:?}")),
    }
}

/// Replaces placeholders with their attachments, as the stock client does. Without attachments, no value counts as a
/// placeholder.
fn resolve(value: &mut Value, attachments: &[Bytes]) {
    if attachments.is_empty() {
        return;
    }
    match value {
        Value::Array(all) => all.iter_mut().for_each(|value| resolve(value, attachments)),
        Value::Object(object) if object.get("_placeholder") == Some(&Value::Bool(true)) => {
            let num = object.get("num").and_then(Value::as_u64).and_then(|num| usize::try_from(num).ok());
            let bytes = num.and_then(|num| attachments.get(num)).map(|bytes| STANDARD.encode(bytes));
            *value = json!({ "$base64": bytes });
        }
        Value::Object(object) => object.values_mut().for_each(|value| resolve(value, attachments)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn frame(namespace: &str, at: usize, payload: Bytes) -> Frame {
    let room = RoomKey::new(namespace, "room");
    let origin = Origin { node: NodeId(0), generation: 1, shard: 0, oseq: 1 };
    Frame {
        slot: room.slot(),
        room,
        lineage: 1,
        term: 1,
        n: at as u64 + 1,
        prev: at as u64,
        origin,
        time_ms: 7,
        flags: 0,
        id: "".into(),
        from: "ada".into(),
        except: vec![],
        payload,
    }
}

/// Parses Redis replies in chunks whose length is the first byte, and decodes each bulk string as every kind of
/// message.
///
/// # Panics
/// A decoded message does not survive a round trip.
pub fn redis(data: &[u8]) {
    let Some((piece, wire)) = data.split_first() else { return };
    message(&Bytes::copy_from_slice(wire));
    let mut replies = Replies::new(4_000);
    for piece in wire.chunks(usize::from(*piece).max(1)) {
        replies.buffer().extend_from_slice(piece);
        loop {
            match replies.poll() {
                Ok(Some(reply)) => reply.iter().for_each(|part| {
                    if let Part::Bytes(bytes) = part {
                        message(bytes);
                    }
                }),
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}

/// Decodes a message from another Socket.IO server, an emitter or a plain channel.
fn message(payload: &Bytes) {
    // The re-encoded message may be larger than the input.
    let wide = DecoderLimits { bytes: 1 << 20, ..LIMITS };
    if let Ok(broadcast) = Broadcast::decode(payload, &LIMITS) {
        assert_eq!(Broadcast::decode(&broadcast.encode(), &wide), Ok(broadcast));
    }
    if let Ok(broadcast) = plain::read(payload, "/", &LIMITS) {
        let Some(written) = plain::write(&broadcast) else { panic!("{broadcast:?} cannot be written") };
        assert_eq!(plain::read(&written.into(), "/", &wide), Ok(broadcast));
    }
    let _ = Question::decode(payload, &LIMITS);
    let _ = requests::read(payload);
    let _ = crate::extensions::redis::python::read(payload, &LIMITS);
}

/// Parses the lines of a history file, both as given and with their fields corrected to match the frame, so that later
/// checks are reached. A line that starts with `r` is a slot's stored resume state.
///
/// # Panics
/// A parsed line does not survive a round trip.
pub fn history_file(text: &str) {
    let mut reading = FileValidator::default();
    for line in text.lines() {
        if let Some(state) = line.strip_prefix('r') {
            slot_state(Bytes::copy_from_slice(state.as_bytes()));
            continue;
        }
        let _ = Line::read(line);
        if let Ok(line) = reading.handle_line(&with_matching_fields(line).unwrap_or_else(|| line.to_owned())) {
            // A line whose payload is not an event is written with fewer fields, but must still parse to the same
            // record.
            let Some(written) = line.text() else { panic!("{line:?} cannot be written") };
            assert_eq!(Line::read(&written), Ok(line), "{written}");
        }
    }
}

fn slot_state(bytes: Bytes) {
    if let Some(state) = Resume::decode(bytes) {
        assert_eq!(Resume::decode(state.encode()), Some(state));
    }
}

/// Rewrites the fields of a message line to match its frame.
fn with_matching_fields(line: &str) -> Option<String> {
    let mut fields: Value = serde_json::from_str(line).ok()?;
    let mut body = Bytes::from(STANDARD.decode(fields.get("frame")?.as_str()?).ok()?);
    if let Ok(mut frame) = Frame::decode(body.clone()) {
        frame.slot = frame.room.slot();
        body = frame.encode();
        fields["frame"] = STANDARD.encode(&body).into();
        fields["namespace"] = frame.room.namespace().into();
        fields["room"] = frame.room.room().into();
        fields["offset"] = frame.n.into();
        fields["epoch"] = envelope::epoch(frame.lineage).into();
        fields["time_ms"] = frame.time_ms.into();
    }
    fields["sum"] = format!("{:016x}", xxh3_64(&body)).into();
    Some(fields.to_string())
}

/// Decodes the bytes of a worker's link.
///
/// # Panics
/// The result depends on how the bytes are divided into reads.
pub fn worker_frames(data: &[u8]) {
    let decode_in_reads_of = |size: usize| {
        let (mut buffer, mut commands) = (bytes::BytesMut::new(), Vec::new());
        for read in data.chunks(size) {
            buffer.extend_from_slice(read);
            loop {
                match crate::worker::decode::decode(&mut buffer) {
                    Ok(Some(command)) => commands.push(format!("{command:?}")),
                    Ok(None) => break,
                    Err(error) => return (commands, Some(error)),
                }
            }
        }
        (commands, None)
    };
    assert_eq!(decode_in_reads_of(3), decode_in_reads_of(usize::MAX));
}
