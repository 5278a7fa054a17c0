//! The messages of python-socketio's `RedisManager`, which Flask-SocketIO's `message_queue` also uses.
//!
//! Versions before 5.14 pickle a message, and later ones write JSON. Since 5.16 `data` is the list of arguments.
//!
//! Invariant: an incoming event is subject to the same limits as a client's.

mod pickle;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use bytestring::ByteString;
use protocol::{
    engine,
    socketio::{Args, Broadcast, DecodeError, Decoder, DecoderLimits, Packet, Parser, ROOT_NAMESPACE},
};
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use super::requests::{Command, Request};
use crate::worker::command::{BulkAction, Change, Target};

/// Starts the name that the Python package gives to a room that is not a string.
const ROOM_PREFIX: &str = "python:";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Pickle(#[from] pickle::Error),
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
    #[error(transparent)]
    Event(#[from] DecodeError),
    #[error("a field is missing, or has a value that python-socketio does not write")]
    Field,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Message {
    /// An event, with the sender's reference to its callback if it expects an ack.
    Emit(Broadcast, Option<[Value; 3]>),
    /// A command, with its namespace.
    Command(String, Request),
    /// An ack for another server.
    Callback,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Wire<'a> {
    method: String,
    host_id: Option<String>,
    namespace: Option<String>,
    #[serde(borrow)]
    event: Option<&'a RawValue>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    binary: Option<bool>,
    room: Value,
    skip_sid: Value,
    sid: Option<String>,
    callback: Option<[Value; 3]>,
}

/// Parses a message of any version.
pub(crate) fn read(payload: &[u8], limits: &DecoderLimits) -> Result<Message, Error> {
    let pickled = pickle::is_pickle(payload).then(|| pickle::to_json(payload, limits.bytes)).transpose()?;
    let wire: Wire<'_> = serde_json::from_slice(pickled.as_ref().map_or(payload, |it| it.json.as_bytes()))?;
    let namespace = wire.namespace.as_deref().unwrap_or(ROOT_NAMESPACE);
    let socket = || wire.sid.as_deref().map(|sid| vec![sid.into()]).ok_or(Error::Field);
    let (rooms, command) = match wire.method.as_str() {
        "emit" => {
            let broadcast = Broadcast {
                uid: wire.host_id.as_deref().unwrap_or_default().into(),
                nsp: namespace.into(),
                args: arguments(&wire, pickled.as_ref(), limits)?,
                rooms: if wire.room.is_null() { Vec::new() } else { names(&wire.room) },
                except: names(&wire.skip_sid),
                volatile: false,
            };
            return Ok(Message::Emit(broadcast, wire.callback));
        }
        "disconnect" => (socket()?, Command::Disconnect { close: false }),
        "enter_room" => (socket()?, Command::Join(vec![name(&wire.room)])),
        "leave_room" => (socket()?, Command::Leave(vec![name(&wire.room)])),
        "close_room" => (names(&wire.room), Command::Leave(names(&wire.room))),
        "callback" => return Ok(Message::Callback),
        _ => return Err(Error::Field),
    };
    Ok(Message::Command(namespace.to_owned(), Request { uid: wire.host_id, rooms, except: Vec::new(), command }))
}

fn arguments(wire: &Wire<'_>, pickled: Option<&pickle::Converted>, limits: &DecoderLimits) -> Result<Args, Error> {
    let mut data = wire.data.unwrap_or(RawValue::NULL);
    let mut attachments = pickled.map(|it| it.attachments.clone()).unwrap_or_default();
    if wire.binary == Some(true) {
        let mut parts = serde_json::from_str::<Vec<&RawValue>>(data.get())?.into_iter();
        data = parts.next().ok_or(Error::Field)?;
        for part in parts {
            attachments.push(STANDARD.decode(serde_json::from_str::<String>(part.get())?)?.into());
        }
    }
    let is_tuple = pickled.is_some_and(|it| it.data_is_tuple);
    let is_list = is_tuple || (wire.binary.is_some() && data.get().starts_with('['));
    let mut items: Vec<&RawValue> = if is_list { serde_json::from_str(data.get())? } else { vec![data] };
    if !is_tuple && matches!(items[..], [only] if only.get() == "null") {
        items.clear();
    }
    items.insert(0, wire.event.ok_or(Error::Field)?);
    let header = if attachments.is_empty() { "2".to_owned() } else { format!("5{}-", attachments.len()) };
    // The decoder for client packets enforces all limits.
    let mut decoder = Decoder::for_parser(Parser::Json, *limits);
    let mut packet = decoder.decode(engine::Message::Text((header + &serde_json::to_string(&items)?).into()))?;
    for attachment in attachments {
        packet = decoder.decode(engine::Message::Binary(attachment))?;
    }
    if let Some(Packet::Event { args, .. }) = packet { Ok(args) } else { Err(Error::Field) }
}

/// One room or a list of rooms. The result is never empty, because that would select the whole namespace.
fn names(value: &Value) -> Vec<ByteString> {
    value
        .as_array()
        .filter(|list| !list.is_empty())
        .map_or_else(|| vec![name(value)], |list| list.iter().map(name).collect())
}

/// The node's name for a room. The empty name matches no room.
fn name(value: &Value) -> ByteString {
    match value {
        Value::String(name) => name.as_str().into(),
        Value::Number(number) => format!("{ROOM_PREFIX}{number}").into(),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => ByteString::new(),
    }
}

/// Reverses [`name`].
fn room(name: &ByteString) -> Value {
    name.strip_prefix(ROOM_PREFIX).and_then(|number| number.parse().ok()).map_or_else(|| json!(&**name), Value::Number)
}

/// Serializes an event. With `expects_ack` the clients receive an ack id.
pub(super) fn write_emit(broadcast: &Broadcast, expects_ack: bool) -> Option<Bytes> {
    let Broadcast { uid, nsp, args, rooms, except, .. } = broadcast;
    let elements = args.elements().ok()?;
    let (event, arguments) = elements.split_first()?;
    // Every version reads the first two forms alike.
    let mut data = match arguments {
        [] => "null".to_owned(),
        [only] if !only.get().starts_with('[') => only.get().to_owned(),
        several => serde_json::to_string(several).ok()?,
    };
    if !args.attachments.is_empty() {
        let encoded: Vec<String> = args.attachments.iter().map(|bytes| STANDARD.encode(bytes)).collect();
        data = format!("[{data},\"{}\"]", encoded.join("\",\""));
    }
    let rest = json!({
        "method": "emit",
        "binary": !args.attachments.is_empty(),
        "namespace": &**nsp,
        "room": (!rooms.is_empty()).then(|| rooms.iter().map(room).collect::<Value>()),
        "skip_sid": except.iter().map(room).collect::<Value>(),
        "callback": expects_ack.then(|| json!(["", &**nsp, 0])),
        "host_id": &**uid,
    });
    Some(format!("{{\"event\":{event},\"data\":{data},{}", rest.to_string().strip_prefix('{')?).into())
}

/// Serializes a bulk operation of the forms that python-socketio has: on one socket, or the closing of one room.
pub(super) fn write_command(uid: &str, target: &Target, action: &BulkAction) -> Option<Bytes> {
    let ([selected], []) = (&target.rooms[..], &target.except[..]) else { return None };
    let (method, rooms) = match action {
        BulkAction::Disconnect { .. } => ("disconnect", &target.rooms),
        BulkAction::Membership(Change::Join(rooms)) => ("enter_room", rooms),
        BulkAction::Membership(Change::Leave(rooms)) if *rooms == target.rooms => ("close_room", rooms),
        BulkAction::Membership(Change::Leave(rooms)) => ("leave_room", rooms),
    };
    let [name] = &rooms[..] else { return None };
    let message = json!({"method": method, "sid": &**selected, "room": room(name), "namespace": &*target.namespace, "host_id": uid});
    Some(message.to_string().into())
}

/// Serializes a client's ack for the server `host`.
pub(super) fn write_callback(host: &str, [sid, namespace, id]: &[Value; 3], args: &Args) -> String {
    let (host, args) = (json!(host), &args.json);
    format!(r#"{{"method":"callback","host_id":{host},"sid":{sid},"namespace":{namespace},"id":{id},"args":{args}}}"#)
}
