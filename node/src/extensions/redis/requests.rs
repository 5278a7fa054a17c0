//! What Socket.IO servers ask each other over Redis, and how they answer (protocol.md 10; `@socket.io/redis-adapter` 8,
//! `@socket.io/redis-emitter` 5).
//!
//! Invariants: any bytes give a request or an error; what is not known is `Command::Unknown`, and nobody is answered then.

use bytestring::ByteString;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{shard::handler::SocketInfo, util::envelope::Name};

/// The numbers of requests.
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

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// The server that asks; emitters say nothing.
    pub(crate) uid: Option<String>,
    /// Whose sockets are meant; none = all of the namespace.
    pub(crate) rooms: Vec<ByteString>,
    /// And whose are not.
    pub(crate) except: Vec<ByteString>,
    /// What is wanted.
    pub(crate) command: Command,
}

/// What a request wants. A text is the id that its answer names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// `socketsJoin`
    Join(Vec<ByteString>),
    /// `socketsLeave`
    Leave(Vec<ByteString>),
    /// `disconnectSockets`
    Disconnect {
        /// The connection, too.
        close: bool,
    },
    /// The ids of sockets, as old servers ask for them.
    Ids(String),
    /// `allRooms`
    Rooms(String),
    /// `fetchSockets`
    Fetch(String),
    /// `serverSideEmit` that waits for answers.
    Emit(String),
    /// Something that wants no answer, or none that there is.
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

/// Reads a request.
///
/// # Errors
/// It is none.
pub(crate) fn read(payload: &[u8]) -> Result<Request, serde_json::Error> {
    let Wire { r#type, uid, request_id, opts, rooms, close } = serde_json::from_slice(payload)?;
    let (rooms, is_old) = (names(rooms), opts.is_none());
    let Options { rooms: of, except } = opts.unwrap_or_default();
    let (mut of, except) = (names(of), names(except));
    let command = match (r#type, request_id) {
        // Without `opts` it is the form of old servers, which names one socket and not whom else.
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

/// The answer to a question, about these sockets; `None` if it was none.
pub(crate) fn answer(command: &Command, sockets: &[SocketInfo]) -> Option<String> {
    let answer = match command {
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
        // Nobody here hears what servers say to each other, but they count the answers.
        Command::Emit(id) => json!({"type": kind::SERVER_SIDE_EMIT, "requestId": id, "data": null}),
        Command::Join(_) | Command::Leave(_) | Command::Disconnect { .. } | Command::Unknown => return None,
    };
    Some(answer.to_string())
}

/// The response that reports how many clients a broadcast with acknowledgements went to.
pub(crate) fn client_count(id: &str, clients: usize) -> String {
    json!({"type": kind::CLIENT_COUNT, "requestId": id, "clientCount": clients}).to_string()
}

/// A socket as servers make a `RemoteSocket` of it. What its client said when it connected stays here.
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

    /// As `@socket.io/redis-emitter` 5.1.0 and `@socket.io/redis-adapter` 8.3.0 write them.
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
    fn answers_are_what_servers_wait_for() {
        let socket = SocketInfo {
            id: "s".into(),
            user: Some("ann".into()),
            info: None,
            rooms: vec!["a".into()],
            connection: None,
        };
        let answers = [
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
        for (command, expected) in answers {
            assert_eq!(answer(&command, std::slice::from_ref(&socket)).as_deref(), expected, "{command:?}");
        }
    }
}
