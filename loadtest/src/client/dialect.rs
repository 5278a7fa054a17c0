//! Which events a server understands: Starling's `room:*`, two application events of any Socket.IO server, or no events but
//! the lines of a nats server.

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
    /// The same with `volatile: true`: what is published has no place and no order.
    Volatile,
    /// As `Room`, but a publish asks for no answer, as those to other servers do not. One that is refused counts as lost.
    Unacked,
    /// `JOIN(room)`, acked with anything, and `PUBLISH(room, payload)`, not acked.
    Emit {
        /// Name of the event that joins.
        join: String,
        /// Name of the event that publishes.
        publish: String,
    },
    /// `SUB` and `PUB`. It answers neither, but whoever sends a `PING` behind knows that it was heard; a `PUB` is not acked.
    Nats,
}

/// What a member asks for when it joins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wish<'a> {
    /// The room.
    pub(crate) room: &'a str,
    /// The newest items of its history, so many; only Starling has them.
    pub(crate) history: u32,
    /// To be listed, and to be told who comes and goes; only Starling does.
    pub(crate) presence: bool,
}

/// What the server made of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    /// Why not, if not.
    pub(crate) refusal: Option<String>,
    /// Lineage of the room.
    pub(crate) epoch: Option<String>,
    /// Position of the message.
    pub(crate) offset: Option<u64>,
    /// How many history items came along.
    pub(crate) history: u32,
}

/// The packet of a publish around its id and payload.
#[derive(Clone, Debug)]
pub(crate) struct PublishTemplate {
    /// The packet's type and the namespace.
    pub(crate) head: Vec<u8>,
    /// Everything between id and payload.
    pub(crate) middle: Vec<u8>,
    /// Everything after the payload.
    pub(crate) tail: Vec<u8>,
    /// Whether an answer will come, so that the id belongs in there.
    pub(crate) answered: bool,
    /// Whether the payload is no part of the packet but its attachment.
    pub(crate) binary: bool,
}

#[derive(Deserialize)]
struct Body {
    ok: bool,
    code: Option<String>,
    epoch: Option<String>,
    offset: Option<u64>,
    #[serde(default)]
    history: Vec<IgnoredAny>,
}

impl Dialect {
    /// Whether only Starling speaks it.
    pub(crate) fn is_ours(&self) -> bool {
        match self {
            Dialect::Room | Dialect::Volatile | Dialect::Unacked => true,
            Dialect::Emit { .. } | Dialect::Nats => false,
        }
    }

    /// Explains that the server acknowledges no join.
    pub(crate) fn unanswered_join(&self) -> String {
        let event = match self {
            Dialect::Room | Dialect::Volatile | Dialect::Unacked => "room:join",
            Dialect::Emit { join, .. } => join,
            Dialect::Nats => "SUB",
        };
        format!("`{event}` is not answered; name the server's own events with --dialect emit:JOIN,PUBLISH")
    }

    /// The packet that connects to `namespace`.
    pub(super) fn connect_packet(&self, namespace: &str) -> Vec<u8> {
        match self {
            Dialect::Nats => b"CONNECT {\"verbose\":false}\r\nPING".to_vec(),
            Dialect::Room | Dialect::Volatile | Dialect::Unacked | Dialect::Emit { .. } if namespace == "/" => {
                b"40".to_vec()
            }
            Dialect::Room | Dialect::Volatile | Dialect::Unacked | Dialect::Emit { .. } => {
                format!("40{namespace},").into_bytes()
            }
        }
    }

    /// The packet that joins `room`, to be answered under `id`.
    pub(super) fn join_packet(&self, namespace: &str, id: u64, wish: &Wish<'_>) -> Vec<u8> {
        let args = match self {
            Dialect::Room | Dialect::Volatile | Dialect::Unacked => {
                let mut request = serde_json::Map::from_iter([("room".to_owned(), json!(wish.room))]);
                if wish.history > 0 {
                    request.insert("history".to_owned(), json!({"last": wish.history}));
                }
                if wish.presence {
                    request.insert("presence".to_owned(), json!(true));
                }
                json!(["room:join", request])
            }
            Dialect::Emit { join, .. } => json!([join, wish.room]),
            Dialect::Nats => return format!("SUB {} 1\r\nPING", wish.room).into_bytes(),
        };
        format!("42{}{id}{args}", prefix(namespace)).into_bytes()
    }

    /// What to send to publish to `room`. The payload has so many `bytes` and must need no JSON escapes; a `binary` one follows
    /// as an attachment.
    pub(crate) fn publish_template(&self, namespace: &str, room: &str, bytes: usize, binary: bool) -> PublishTemplate {
        const HOLE: &str = "\u{0}";
        let payload = if binary { json!({"_placeholder": true, "num": 0}) } else { json!(HOLE) };
        let args = match self {
            Dialect::Room | Dialect::Unacked => {
                json!(["room:publish", {"room": room, "event": EVENT, "args": [payload]}])
            }
            Dialect::Volatile => {
                json!(["room:publish", {"room": room, "event": EVENT, "volatile": true, "args": [payload]}])
            }
            Dialect::Emit { publish, .. } => json!([publish, room, payload]),
            Dialect::Nats => {
                let head = format!("PUB {room} {bytes}\r\n").into_bytes();
                // Bytes and text are the same to it.
                return PublishTemplate { head, middle: Vec::new(), tail: Vec::new(), answered: false, binary: false };
            }
        };
        let text = args.to_string();
        // The encoder writes the hole as an escape, which no name can contain unescaped.
        let (middle, tail) = text.split_once("\\u0000").unwrap_or((&text, ""));
        PublishTemplate {
            head: format!("4{}{}", if binary { "51-" } else { "2" }, prefix(namespace)).into_bytes(),
            middle: middle.as_bytes().to_vec(),
            tail: tail.as_bytes().to_vec(),
            answered: matches!(self, Dialect::Room | Dialect::Volatile),
            binary,
        }
    }

    /// Reads the array of an answer. Of others than Starling any answer is a yes.
    pub(crate) fn answer(&self, body: &[u8]) -> Answer {
        match self {
            Dialect::Emit { .. } | Dialect::Nats => Answer::default(),
            Dialect::Room | Dialect::Volatile | Dialect::Unacked => match serde_json::from_slice::<[Body; 1]>(body) {
                Ok([body]) => Answer {
                    refusal: (!body.ok).then(|| body.code.unwrap_or_else(|| "no code".to_owned())),
                    epoch: body.epoch,
                    offset: body.offset,
                    history: u32::try_from(body.history.len()).unwrap_or(u32::MAX),
                },
                Err(_) => Answer { refusal: Some("unreadable answer".to_owned()), ..Answer::default() },
            },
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
        match emit {
            _ if text.eq_ignore_ascii_case("room") => Ok(Dialect::Room),
            _ if text.eq_ignore_ascii_case("volatile") => Ok(Dialect::Volatile),
            _ if text.eq_ignore_ascii_case("unacked") => Ok(Dialect::Unacked),
            _ if text.eq_ignore_ascii_case("nats") => Ok(Dialect::Nats),
            Some((join, publish)) if !join.is_empty() && !publish.is_empty() => {
                Ok(Dialect::Emit { join: join.to_owned(), publish: publish.to_owned() })
            }
            Some(_) | None => {
                Err(format!("`{text}` is none of `room`, `volatile`, `unacked`, `emit:JOIN,PUBLISH` and `nats`"))
            }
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
            Dialect::Nats => f.write_str("nats"),
        }
    }
}

/// What stands between the packet type and the rest: nothing for the main namespace.
fn prefix(namespace: &str) -> String {
    if namespace == "/" { String::new() } else { format!("{namespace},") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn emit() -> Dialect {
        "emit:join,publish".parse().unwrap()
    }

    fn whole(template: &PublishTemplate, id: &str, payload: &str) -> String {
        let parts = [&template.head, id.as_bytes(), &template.middle, payload.as_bytes(), &template.tail];
        String::from_utf8(parts.concat()).unwrap()
    }

    #[test]
    fn packets_have_the_form_each_server_expects() {
        let wish = |room, history, presence| Wish { room, history, presence };
        assert_eq!(Dialect::Room.join_packet("/", 0, &wish("a\"b", 0, false)), br#"420["room:join",{"room":"a\"b"}]"#);
        let with_all = Dialect::Room.join_packet("/chat", 3, &wish("a", 20, true));
        let expected = br#"42/chat,3["room:join",{"history":{"last":20},"presence":true,"room":"a"}]"#;
        assert_eq!(with_all, expected);
        assert_eq!(emit().join_packet("/", 0, &wish("a", 9, true)), br#"420["join","a"]"#);
        assert_eq!(
            whole(&Dialect::Room.publish_template("/chat", "a", 3, false), "7", "xyz"),
            r#"42/chat,7["room:publish",{"args":["xyz"],"event":"m","room":"a"}]"#
        );
        assert_eq!(
            whole(&Dialect::Volatile.publish_template("/", "a", 3, false), "7", "xyz"),
            r#"427["room:publish",{"args":["xyz"],"event":"m","room":"a","volatile":true}]"#
        );
        let unacked = "unacked".parse::<Dialect>().unwrap().publish_template("/", "a", 3, false);
        assert!(!unacked.answered && unacked.middle.starts_with(br#"["room:publish""#));
        assert_eq!(whole(&emit().publish_template("/", "a", 3, false), "", "xyz"), r#"42["publish","a","xyz"]"#);
        assert_eq!(Dialect::Nats.join_packet("/", 0, &wish("a", 9, true)), b"SUB a 1\r\nPING");
        assert_eq!(whole(&Dialect::Nats.publish_template("/", "a", 3, true), "", "xyz"), "PUB a 3\r\nxyz");
        let binary = emit().publish_template("/chat", "a", 3, true);
        assert_eq!(whole(&binary, "", ""), r#"451-/chat,["publish","a",{"_placeholder":true,"num":0}]"#);
    }

    #[test]
    fn an_answer_is_a_yes_only_if_it_says_ok() {
        let yes = Dialect::Room.answer(br#"[{"ok":true,"epoch":"e","offset":12,"history":[{"a":1},{}]}]"#);
        assert_eq!(yes, Answer { refusal: None, epoch: Some("e".to_owned()), offset: Some(12), history: 2 });
        let no = Dialect::Room.answer(br#"[{"ok":false,"code":"overloaded","message":"m"}]"#);
        assert_eq!(no.refusal.as_deref(), Some("overloaded"));
        for garbage in [&b"[]"[..], b"[7]", b"", b"[{\"ok\":1}]"] {
            assert_eq!(Dialect::Room.answer(garbage).refusal.as_deref(), Some("unreadable answer"));
        }
        assert_eq!(emit().answer(b"[]").refusal, None);
    }

    #[test]
    fn a_dialect_reads_back_as_it_was_written_and_nothing_else_is_one() {
        for text in ["room", "volatile", "emit:join,publish", "nats"] {
            assert_eq!(text.parse::<Dialect>().unwrap().to_string(), text);
        }
        for bad in ["", "rooms", "emit:", "emit:join", "emit:,publish", "emit:join,"] {
            assert!(bad.parse::<Dialect>().is_err(), "{bad}");
        }
    }
}
