//! Server-specific ways to join and publish: Starling's `room:*` events, application events of any Socket.IO server, or
//! NATS commands.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The event members receive.
const EVENT: &str = "m";

/// How to join a room and how to publish to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Dialect {
    /// `room:join {room}` and `room:publish {room, event, args}`, both acked with `{ok, …}`.
    Room,
    /// Like `Room`, with `volatile: true`: messages have no offset and no guaranteed order.
    Volatile,
    /// Like `Room`, but publishes request no ack, as with other servers. A refused message counts as lost.
    Unacked,
    /// Application events of any Socket.IO server: `join(room)`, whose ack means success unless it is `{ok: false}`,
    /// and `publish(room, payload)`, which is not acked.
    Emit { join: String, publish: String },
    /// One application event, `event(payload)`, which the server broadcasts to all clients. Clients send no join.
    Send { event: String },
    /// NATS `SUB` and `PUB`. Neither is acked, so a `PING` follows `SUB`, and its `PONG` confirms the subscription.
    Nats,
    /// Like `Nats`, through a stream that stores the subjects `in.>` and republishes them as `out.>`.
    JetStream,
    /// The steps of a journey take the place of the join and of the publishers.
    Journey,
}

/// The parameters of a join request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JoinOptions<'a> {
    pub(crate) room: &'a str,
    /// The number of recent history items to request (Starling only).
    pub(crate) history: u32,
    /// Whether to join with presence (Starling only).
    pub(crate) presence: bool,
}

/// A parsed ack.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Ack {
    /// The error code, if the request was refused.
    pub(crate) refusal: Option<String>,
    /// The room's epoch.
    pub(crate) epoch: Option<String>,
    /// The message's offset.
    pub(crate) offset: Option<u64>,
    /// The number of history items in the ack.
    pub(crate) history: u32,
}

/// The fixed parts of a publish packet, which surround its ack id and payload.
#[derive(Clone, Debug)]
pub(crate) struct PublishTemplate {
    /// The packet's type and the namespace.
    pub(crate) head: Vec<u8>,
    /// The bytes between the ack id and the payload.
    pub(crate) middle: Vec<u8>,
    /// Everything after the payload.
    pub(crate) tail: Vec<u8>,
    /// Whether the publish is acked, so that the packet needs an ack id.
    pub(crate) acked: bool,
    /// Whether the payload is sent as a binary attachment.
    pub(crate) binary: bool,
}

#[derive(Deserialize)]
struct AckBody {
    ok: bool,
    code: Option<String>,
    epoch: Option<String>,
    offset: Option<u64>,
    #[serde(default)]
    history: Vec<IgnoredAny>,
}

impl PublishTemplate {
    /// Removes the quotes around the payload, so that a payload of JSON text is sent as a value.
    pub(crate) fn unquoted(mut self) -> PublishTemplate {
        if !self.binary && self.middle.pop().is_some() {
            self.tail.remove(0);
        }
        self
    }
}

impl Dialect {
    /// Whether the dialect is specific to Starling.
    pub(crate) fn is_starling(&self) -> bool {
        matches!(self, Dialect::Room | Dialect::Volatile | Dialect::Unacked)
    }

    /// Whether the dialect uses the NATS protocol instead of Socket.IO.
    pub(crate) fn is_nats(&self) -> bool {
        matches!(self, Dialect::Nats | Dialect::JetStream)
    }

    /// The error message for a server that never acks a join.
    pub(crate) fn unacked_join_error(&self) -> String {
        match self {
            Dialect::Emit { join, .. } => format!(
                "the server does not ack `{join}`; its handler must call the ack callback. Check the name in \
                 --dialect, or use --dialect send:EVENT if the server itself chooses the room"
            ),
            Dialect::Nats | Dialect::JetStream => {
                "the server does not confirm `SUB`; check that --target is a NATS server".to_owned()
            }
            Dialect::Room | Dialect::Volatile | Dialect::Unacked | Dialect::Send { .. } | Dialect::Journey => {
                "the server does not ack `room:join`; for a worker application or another Socket.IO server, name its \
                 own events with --dialect emit:JOIN,PUBLISH or --dialect send:EVENT"
                    .to_owned()
            }
        }
    }

    /// The error message for a server on which publishing has no effect.
    pub(crate) fn undelivered_error(&self) -> String {
        let (event, advice) = match self {
            Dialect::Emit { publish, .. } => (
                publish.as_str(),
                "its handler must take (room, payload) and emit the payload to that room. Check the name in \
                 --dialect, and add --publishers-join if only members may publish",
            ),
            Dialect::Send { event } => (
                event.as_str(),
                "its handler must take the payload and emit it to all clients. Check the name in --dialect",
            ),
            Dialect::Unacked => ("room:publish", "use --dialect room to see the refusals, or add --publishers-join"),
            Dialect::Room | Dialect::Volatile => {
                ("room:publish", "if the server has its own events, name them with --dialect emit:JOIN,PUBLISH")
            }
            Dialect::Journey => ("{probe}", "`loadtest try` shows the events that the users receive"),
            Dialect::Nats => ("PUB", "check the server's permissions"),
            Dialect::JetStream => ("PUB", "create a stream that stores `in.>` and republishes it as `out.>`"),
        };
        format!("the server does not answer `{event}`, and no member has received a message; {advice}")
    }

    /// The packet that connects to `namespace`.
    pub(super) fn connect_packet(&self, namespace: &str) -> Vec<u8> {
        match self {
            Dialect::Nats | Dialect::JetStream => b"CONNECT {\"verbose\":false}\r\nPING".to_vec(),
            Dialect::Room
            | Dialect::Volatile
            | Dialect::Unacked
            | Dialect::Emit { .. }
            | Dialect::Send { .. }
            | Dialect::Journey => format!("40{}", prefix(namespace)).into_bytes(),
        }
    }

    /// The packet that joins a room, with ack id `id`; `None` if the dialect has none.
    pub(super) fn join_packet(&self, namespace: &str, id: u64, options: &JoinOptions<'_>) -> Option<Vec<u8>> {
        let args = match self {
            Dialect::Room | Dialect::Volatile | Dialect::Unacked => {
                let mut request = serde_json::Map::from_iter([("room".to_owned(), json!(options.room))]);
                if options.history > 0 {
                    request.insert("history".to_owned(), json!({"last": options.history}));
                }
                if options.presence {
                    request.insert("presence".to_owned(), json!(true));
                }
                json!(["room:join", request])
            }
            Dialect::Emit { join, .. } => json!([join, options.room]),
            Dialect::Nats => return Some(format!("SUB {} 1\r\nPING", options.room).into_bytes()),
            Dialect::JetStream => return Some(format!("SUB out.{} 1\r\nPING", options.room).into_bytes()),
            Dialect::Send { .. } | Dialect::Journey => return None,
        };
        Some(format!("42{}{id}{args}", prefix(namespace)).into_bytes())
    }

    /// Builds the template for publishing to `room`. The payload is `bytes` long and must need no JSON escapes; a
    /// `binary` payload follows as an attachment.
    pub(crate) fn publish_template(&self, namespace: &str, room: &str, bytes: usize, binary: bool) -> PublishTemplate {
        const PLACEHOLDER: &str = "\u{0}";
        let payload = if binary { json!({"_placeholder": true, "num": 0}) } else { json!(PLACEHOLDER) };
        let args = match self {
            Dialect::Room | Dialect::Unacked => {
                json!(["room:publish", {"room": room, "event": EVENT, "args": [payload]}])
            }
            Dialect::Volatile => {
                json!(["room:publish", {"room": room, "event": EVENT, "volatile": true, "args": [payload]}])
            }
            Dialect::Emit { publish, .. } => json!([publish, room, payload]),
            Dialect::Send { event } => json!([event, payload]),
            Dialect::Journey => json!([EVENT, payload]),
            Dialect::Nats | Dialect::JetStream => {
                let stream = if *self == Dialect::JetStream { "in." } else { "" };
                let head = format!("PUB {stream}{room} {bytes}\r\n").into_bytes();
                // NATS does not distinguish binary from text.
                return PublishTemplate { head, middle: Vec::new(), tail: Vec::new(), acked: false, binary: false };
            }
        };
        let text = args.to_string();
        // The encoder writes the placeholder as `\u0000`; split the packet there.
        let (middle, tail) = text.split_once("\\u0000").unwrap_or((&text, ""));
        PublishTemplate {
            head: format!("4{}{}", if binary { "51-" } else { "2" }, prefix(namespace)).into_bytes(),
            middle: middle.as_bytes().to_vec(),
            tail: tail.as_bytes().to_vec(),
            acked: matches!(self, Dialect::Room | Dialect::Volatile),
            binary,
        }
    }

    /// Parses the JSON array of an ack. For servers other than Starling, any ack but `{ok: false}` means success.
    pub(crate) fn parse_ack(&self, body: &[u8]) -> Ack {
        match serde_json::from_slice::<[AckBody; 1]>(body) {
            Ok([body]) => Ack {
                refusal: (!body.ok).then(|| body.code.unwrap_or_else(|| "no code".to_owned())),
                epoch: body.epoch,
                offset: body.offset,
                history: u32::try_from(body.history.len()).unwrap_or(u32::MAX),
            },
            Err(_) => Ack { refusal: self.is_starling().then(|| "unreadable answer".to_owned()), ..Ack::default() },
        }
    }
}

impl std::str::FromStr for Dialect {
    type Err = String;

    fn from_str(text: &str) -> Result<Dialect, String> {
        let text = text.trim();
        let names = text.split_once(':').filter(|(word, _)| word.eq_ignore_ascii_case("emit"));
        let emit =
            names.and_then(|(_, names)| names.split_once(',')).map(|(join, publish)| (join.trim(), publish.trim()));
        let send = text.split_once(':').filter(|(word, _)| word.eq_ignore_ascii_case("send"));
        if let Some(event) = send.map(|(_, event)| event.trim()).filter(|event| !event.is_empty()) {
            return Ok(Dialect::Send { event: event.to_owned() });
        }
        match emit {
            _ if text.eq_ignore_ascii_case("room") => Ok(Dialect::Room),
            _ if text.eq_ignore_ascii_case("volatile") => Ok(Dialect::Volatile),
            _ if text.eq_ignore_ascii_case("unacked") => Ok(Dialect::Unacked),
            _ if text.eq_ignore_ascii_case("nats") => Ok(Dialect::Nats),
            _ if text.eq_ignore_ascii_case("jetstream") => Ok(Dialect::JetStream),
            Some((join, publish)) if !join.is_empty() && !publish.is_empty() => {
                Ok(Dialect::Emit { join: join.to_owned(), publish: publish.to_owned() })
            }
            Some(_) | None => Err(format!(
                "unknown dialect `{text}`; expected `room`, `volatile`, `unacked`, `emit:JOIN,PUBLISH`, `send:EVENT`, \
                 `nats` or `jetstream`"
            )),
        }
    }
}

impl std::fmt::Display for Dialect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Dialect::Room => f.write_str("room"),
            Dialect::Volatile => f.write_str("volatile"),
            Dialect::Unacked => f.write_str("unacked"),
            Dialect::Emit { join, publish } => write!(f, "emit:{join},{publish}"),
            Dialect::Send { event } => write!(f, "send:{event}"),
            Dialect::Journey => f.write_str("journey"),
            Dialect::Nats => f.write_str("nats"),
            Dialect::JetStream => f.write_str("jetstream"),
        }
    }
}

/// The namespace prefix of a packet; empty for the main namespace.
pub(crate) fn prefix(namespace: &str) -> String {
    if namespace == "/" { String::new() } else { format!("{namespace},") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn emit() -> Dialect {
        "emit:join,publish".parse().unwrap()
    }

    fn render(template: &PublishTemplate, id: &str, payload: &str) -> String {
        let parts = [&template.head, id.as_bytes(), &template.middle, payload.as_bytes(), &template.tail];
        String::from_utf8(parts.concat()).unwrap()
    }

    #[test]
    fn packets_have_the_form_each_server_expects() {
        let options = |room, history, presence| JoinOptions { room, history, presence };
        assert_eq!(
            Dialect::Room.join_packet("/", 0, &options("a\"b", 0, false)).unwrap(),
            br#"420["room:join",{"room":"a\"b"}]"#
        );
        let with_all = Dialect::Room.join_packet("/chat", 3, &options("a", 20, true)).unwrap();
        let expected = br#"42/chat,3["room:join",{"history":{"last":20},"presence":true,"room":"a"}]"#;
        assert_eq!(with_all, expected);
        assert_eq!(emit().join_packet("/", 0, &options("a", 9, true)).unwrap(), br#"420["join","a"]"#);
        assert_eq!(
            render(&Dialect::Room.publish_template("/chat", "a", 3, false), "7", "xyz"),
            r#"42/chat,7["room:publish",{"args":["xyz"],"event":"m","room":"a"}]"#
        );
        assert_eq!(
            render(&Dialect::Volatile.publish_template("/", "a", 3, false), "7", "xyz"),
            r#"427["room:publish",{"args":["xyz"],"event":"m","room":"a","volatile":true}]"#
        );
        let unacked = "unacked".parse::<Dialect>().unwrap().publish_template("/", "a", 3, false);
        assert!(!unacked.acked && unacked.middle.starts_with(br#"["room:publish""#));
        assert_eq!(render(&emit().publish_template("/", "a", 3, false), "", "xyz"), r#"42["publish","a","xyz"]"#);
        assert_eq!(Dialect::Nats.join_packet("/", 0, &options("a", 9, true)).unwrap(), b"SUB a 1\r\nPING");
        assert_eq!(render(&Dialect::Nats.publish_template("/", "a", 3, true), "", "xyz"), "PUB a 3\r\nxyz");
        assert_eq!(Dialect::JetStream.join_packet("/", 0, &options("a", 0, false)).unwrap(), b"SUB out.a 1\r\nPING");
        assert_eq!(render(&Dialect::JetStream.publish_template("/", "a", 3, false), "", "xyz"), "PUB in.a 3\r\nxyz");
        let binary = emit().publish_template("/chat", "a", 3, true);
        assert_eq!(render(&binary, "", ""), r#"451-/chat,["publish","a",{"_placeholder":true,"num":0}]"#);
    }

    #[test]
    fn an_ack_succeeds_only_if_ok_is_true() {
        let yes = Dialect::Room.parse_ack(br#"[{"ok":true,"epoch":"e","offset":12,"history":[{"a":1},{}]}]"#);
        assert_eq!(yes, Ack { refusal: None, epoch: Some("e".to_owned()), offset: Some(12), history: 2 });
        let no = Dialect::Room.parse_ack(br#"[{"ok":false,"code":"overloaded","message":"m"}]"#);
        assert_eq!(no.refusal.as_deref(), Some("overloaded"));
        for garbage in [&b"[]"[..], b"[7]", b"", b"[{\"ok\":1}]"] {
            assert_eq!(Dialect::Room.parse_ack(garbage).refusal.as_deref(), Some("unreadable answer"));
        }
        assert_eq!(emit().parse_ack(b"[]").refusal, None);
        assert_eq!(emit().parse_ack(br#"[{"ok":false,"code":"full"}]"#).refusal.as_deref(), Some("full"));
    }

    #[test]
    fn dialects_round_trip_through_text_and_unknown_ones_are_rejected() {
        for text in ["room", "volatile", "emit:join,publish", "send:message", "nats", "jetstream"] {
            assert_eq!(text.parse::<Dialect>().unwrap().to_string(), text);
        }
        for bad in ["", "rooms", "send:", "emit:", "emit:join", "emit:,publish", "emit:join,"] {
            assert!(bad.parse::<Dialect>().is_err(), "{bad}");
        }
    }
}
