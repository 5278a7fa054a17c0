//! The JSON requests and responses that Socket.IO servers exchange over Redis (`@socket.io/redis-adapter` 8,
//! `@socket.io/redis-emitter` 5).
//!
//! Invariant: any input parses to a request or an error. An unsupported request is `Command::Unknown` and gets no
//! response.

use bytestring::ByteString;
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use crate::{
    formats::envelope::Name,
    shard::handler::SocketInfo,
    worker::command::{BulkAction, Change, Target},
};

/// The adapter's numeric request types.
mod kind {
    pub(super) const SOCKETS: u8 = 0;
    pub(super) const ALL_ROOMS: u8 = 1;
    pub(super) const JOIN: u8 = 2;
    pub(super) const LEAVE: u8 = 3;
    pub(super) const DISCONNECT: u8 = 4;
    pub(super) const FETCH: u8 = 5;
    pub(super) const SERVER_SIDE_EMIT: u8 = 6;
    pub(super) const CLIENT_COUNT: u8 = 8;
}

/// A parsed request from a Socket.IO server or emitter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// The id of the requesting server. Emitters usually omit it.
    pub(crate) uid: Option<String>,
    /// The rooms whose sockets are selected. Empty means the whole namespace.
    pub(crate) rooms: Vec<ByteString>,
    /// The rooms whose sockets are excluded.
    pub(crate) except: Vec<ByteString>,
    pub(crate) command: Command,
}

/// The operation of a request. A `String` field is the request id, which the response repeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// `socketsJoin`: adds the selected sockets to these rooms.
    Join(Vec<ByteString>),
    /// `socketsLeave`: removes the selected sockets from these rooms.
    Leave(Vec<ByteString>),
    /// `disconnectSockets`: disconnects the selected sockets.
    Disconnect {
        /// Whether to close the underlying connection too.
        close: bool,
    },
    /// Lists socket ids, as older servers request.
    Ids(String),
    /// `allRooms`: lists the room names.
    Rooms(String),
    /// `fetchSockets`: lists the selected sockets.
    Fetch(String),
    /// A `serverSideEmit` that expects acknowledgements.
    Emit(String),
    /// An unsupported request, or one that needs no response.
    Unknown,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Wire {
    r#type: u8,
    uid: Option<String>,
    request_id: Option<String>,
    #[serde(default)]
    opts: Option<Options>,
    #[serde(default)]
    rooms: Value,
    close: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    rooms: Value,
    except: Value,
}

/// Reads a list of rooms by the rules of `Broadcast`: a value that is neither text nor a number becomes the empty name.
fn names(list: Value) -> Vec<ByteString> {
    let name = |value: Value| Name::deserialize(value).map(String::from).unwrap_or_default().into();
    match list {
        Value::Null => Vec::new(),
        Value::String(text) if text.is_empty() => Vec::new(),
        Value::Array(values) => values.into_iter().map(name).collect(),
        Value::Object(values) => values.into_values().map(name).collect(),
        one @ (Value::Bool(_) | Value::Number(_) | Value::String(_)) => vec![name(one)],
    }
}

/// Parses a request.
///
/// # Errors
/// The payload is not a valid request.
pub(crate) fn read(payload: &[u8]) -> Result<Request, serde_json::Error> {
    let Wire { r#type, uid, request_id, opts, rooms, close } = serde_json::from_slice(payload)?;
    let (rooms, is_old) = (names(rooms), opts.is_none());
    let Options { rooms: of, except } = opts.unwrap_or_default();
    let (mut of, except) = (names(of), names(except));
    let command = match (r#type, request_id) {
        // Without `opts`, this is the legacy form that names a single socket, which is not supported.
        (kind::JOIN | kind::LEAVE | kind::DISCONNECT, _) if is_old => Command::Unknown,
        (kind::JOIN, _) => Command::Join(rooms),
        (kind::LEAVE, _) => Command::Leave(rooms),
        (kind::DISCONNECT, _) => Command::Disconnect { close: close == Some(true) },
        (kind::SOCKETS, Some(id)) => {
            of = rooms;
            Command::Ids(id)
        }
        (kind::ALL_ROOMS, Some(id)) => Command::Rooms(id),
        (kind::FETCH, Some(id)) => Command::Fetch(id),
        (kind::SERVER_SIDE_EMIT, Some(id)) => Command::Emit(id),
        _ => Command::Unknown,
    };
    Ok(Request { uid, rooms: of, except, command })
}

/// Converts a `serverSideEmit` into the message that the Node.js package relays for one. `None` for other requests.
pub(super) fn for_workers(namespace: &str, payload: &[u8]) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct ServerEvent {
        r#type: u8,
        request_id: Option<String>,
        data: Vec<Box<RawValue>>,
    }
    let ServerEvent { r#type: kind::SERVER_SIDE_EMIT, request_id, data } = serde_json::from_slice(payload).ok()? else {
        return None;
    };
    // A namespace emits these itself, so an application's listeners would fail on other arguments.
    let name = String::from(serde_json::from_str::<Name>(data.first()?.get()).ok()?);
    if ["connect", "connection", "new_namespace", "error"].contains(&name.as_str()) {
        return None;
    }
    // With a request number the handler gets its callback.
    let request = if request_id.is_some() { r#""request":0,"# } else { "" };
    let (namespace, args) = (json!(namespace), serde_json::to_string(&data).ok()?);
    let text = format!(r#"2[{{"type":"serverSideEmit",{request}"body":{{"namespace":{namespace},"args":{args}}}}}]"#);
    Some([&u32::try_from(text.len()).ok()?.to_be_bytes(), text.as_bytes(), &0_u32.to_be_bytes()].concat())
}

/// Builds the request for a `serverSideEmit`. `None` unless the arguments are a JSON array.
pub(super) fn write_server_event(uid: &str, arguments: &[u8]) -> Option<String> {
    let data = serde_json::from_slice::<&RawValue>(arguments).ok().filter(|data| data.get().starts_with('['))?;
    Some(format!(r#"{{"uid":{},"type":{},"data":{data}}}"#, json!(uid), kind::SERVER_SIDE_EMIT))
}

/// Builds the request for a bulk operation.
pub(super) fn write_command(uid: &str, target: &Target, action: &BulkAction) -> String {
    let list = |names: &[ByteString]| names.iter().map(|name| &**name).collect::<Value>();
    let (kind, key, value) = match action {
        BulkAction::Membership(Change::Join(rooms)) => (kind::JOIN, "rooms", list(rooms)),
        BulkAction::Membership(Change::Leave(rooms)) => (kind::LEAVE, "rooms", list(rooms)),
        BulkAction::Disconnect { close } => (kind::DISCONNECT, "close", json!(close)),
    };
    let opts = json!({"rooms": spellings(&target.rooms), "except": spellings(&target.except)});
    json!({"uid": uid, "type": kind, "opts": opts, key: value}).to_string()
}

/// Lists a numeric room both as text and as a number, because other servers distinguish the two.
fn spellings(names: &[ByteString]) -> Value {
    let numbers =
        names.iter().filter_map(|name| name.parse::<u64>().ok().filter(|number| *number.to_string() == **name));
    names.iter().map(|name| json!(&**name)).chain(numbers.map(Value::from)).collect()
}

/// Builds the response to a request from these sockets. `None` if the request has no response.
pub(crate) fn response(command: &Command, sockets: &[SocketInfo]) -> Option<String> {
    let response = match command {
        Command::Ids(id) => {
            let ids: Vec<&str> = sockets.iter().map(|socket| socket.id.as_str()).collect();
            json!({"requestId": id, "sockets": ids})
        }
        Command::Rooms(id) => {
            let rooms = sockets.iter().flat_map(|socket| socket.rooms.iter().chain([&socket.id]));
            let rooms: std::collections::BTreeSet<&String> = rooms.collect();
            json!({"requestId": id, "rooms": rooms})
        }
        Command::Fetch(id) => {
            let sockets: Vec<_> = sockets.iter().map(remote).collect();
            json!({"requestId": id, "sockets": sockets})
        }
        // The sender waits for one response per subscriber, and the whole cluster is one.
        Command::Emit(id) => json!({"type": kind::SERVER_SIDE_EMIT, "requestId": id, "data": null}),
        Command::Join(_) | Command::Leave(_) | Command::Disconnect { .. } | Command::Unknown => return None,
    };
    Some(response.to_string())
}

/// The response that reports how many clients a broadcast with acknowledgements went to.
pub(crate) fn client_count(id: &str, clients: usize) -> String {
    json!({"type": kind::CLIENT_COUNT, "requestId": id, "clientCount": clients}).to_string()
}

/// Serializes a socket in the form from which servers build a `RemoteSocket`. The handshake data is withheld.
fn remote(socket: &SocketInfo) -> Value {
    let rooms: Vec<&String> = std::iter::once(&socket.id).chain(&socket.rooms).collect();
    let data = json!({"user": socket.user, "info": socket.info});
    json!({"id": socket.id, "handshake": {"auth": {}, "headers": {}, "query": {}}, "rooms": rooms, "data": data})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(uid: Option<&str>, rooms: &[&str], except: &[&str], command: Command) -> Request {
        let names = |names: &[&str]| names.iter().map(|name| ByteString::from(*name)).collect();
        Request { uid: uid.map(str::to_owned), rooms: names(rooms), except: names(except), command }
    }

    /// The inputs are as `@socket.io/redis-emitter` 5.1.0 and `@socket.io/redis-adapter` 8.3.0 write them.
    #[test]
    fn requests_of_servers_and_emitters_are_understood() {
        let cases = [
            (
                r#"{"type":2,"opts":{"rooms":["a"],"except":[7]},"rooms":["x","y"]}"#,
                request(None, &["a"], &["7"], Command::Join(vec!["x".into(), "y".into()])),
            ),
            (
                r#"{"uid":"u","type":3,"opts":{"rooms":[],"except":[]},"rooms":["x"]}"#,
                request(Some("u"), &[], &[], Command::Leave(vec!["x".into()])),
            ),
            (
                r#"{"type":4,"opts":{"rooms":[],"except":[]},"close":true}"#,
                request(None, &[], &[], Command::Disconnect { close: true }),
            ),
            (
                r#"{"uid":"u","requestId":"r","type":0,"rooms":["a"]}"#,
                request(Some("u"), &["a"], &[], Command::Ids("r".into())),
            ),
            (r#"{"uid":"u","requestId":"r","type":1}"#, request(Some("u"), &[], &[], Command::Rooms("r".into()))),
            (
                r#"{"uid":"u","requestId":"r","type":5,"opts":{"rooms":["a"],"except":["b"]}}"#,
                request(Some("u"), &["a"], &["b"], Command::Fetch("r".into())),
            ),
            (
                r#"{"uid":"u","requestId":"r","type":6,"data":["x"]}"#,
                request(Some("u"), &[], &[], Command::Emit("r".into())),
            ),
            (
                r#"{"type":4,"opts":{"rooms":[null],"except":""},"close":null}"#,
                request(None, &[""], &[], Command::Disconnect { close: false }),
            ),
            (r#"{"uid":"emitter","type":6,"data":["x"]}"#, request(Some("emitter"), &[], &[], Command::Unknown)),
            (r#"{"type":2,"sid":"s","room":"x","requestId":"r"}"#, request(None, &[], &[], Command::Unknown)),
        ];
        for (json, expected) in cases {
            assert_eq!(read(json.as_bytes()).unwrap(), expected, "{json}");
        }
        for json in ["", "{}", r#"{"type":-1}"#] {
            assert!(read(json.as_bytes()).is_err(), "{json}");
        }
    }

    #[test]
    fn responses_have_the_format_that_servers_expect() {
        let socket = SocketInfo {
            id: "s".into(),
            user: Some("ann".into()),
            info: None,
            rooms: vec!["a".into()],
            connection: None,
        };
        let cases = [
            (Command::Ids("r".into()), Some(r#"{"requestId":"r","sockets":["s"]}"#)),
            (Command::Rooms("r".into()), Some(r#"{"requestId":"r","rooms":["a","s"]}"#)),
            (
                Command::Fetch("r".into()),
                Some(
                    r#"{"requestId":"r","sockets":[{"data":{"info":null,"user":"ann"},"handshake":{"auth":{},"headers":{},"query":{}},"id":"s","rooms":["s","a"]}]}"#,
                ),
            ),
            (Command::Emit("r".into()), Some(r#"{"data":null,"requestId":"r","type":6}"#)),
            (Command::Unknown, None),
        ];
        for (command, expected) in cases {
            assert_eq!(response(&command, std::slice::from_ref(&socket)).as_deref(), expected, "{command:?}");
        }
    }
}
