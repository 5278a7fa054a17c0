//! Encodes the Socket.IO events that the test clients send, and parses the server's packets.
//!
//! Invariants: a message names its room and carries a checksum over its id and room, so that misrouting and corruption
//! are detected; unrelated packets parse as `Other`.

use serde::Deserialize;

use crate::record::{Item, Position};

/// The event that carries messages.
pub(crate) const EVENT: &str = "m";

/// A packet from the server.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Packet {
    /// The reply to request `id`.
    Ack { id: u64, reply: Result<Reply, Refusal> },
    /// A live room message.
    Message { room: String, mid: String },
    /// `room:gap`.
    Gap { room: String, at: Position },
    /// Any other packet.
    Other,
}

/// A successful reply.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Reply {
    /// The room's current position, or the position assigned to the published message.
    pub(crate) at: Option<Position>,
    pub(crate) recovered: Option<bool>,
    pub(crate) items: Vec<Item>,
    pub(crate) complete: bool,
}

/// An error reply.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Refusal {
    pub(crate) code: String,
    pub(crate) retry_ms: Option<u64>,
}

#[derive(Deserialize)]
struct RawReply {
    ok: bool,
    #[serde(default)]
    code: String,
    retry_ms: Option<u64>,
    epoch: Option<String>,
    offset: Option<u64>,
    recovered: Option<bool>,
    #[serde(default)]
    history: Vec<RawItem>,
    #[serde(default)]
    items: Vec<RawItem>,
    #[serde(default)]
    complete: bool,
}

#[derive(Deserialize)]
struct RawItem {
    epoch: String,
    offset: u64,
    args: (String, String, u32),
}

#[derive(Deserialize)]
struct RawGap {
    room: String,
    epoch: String,
    offset: u64,
}

/// Encodes event `name` with one argument and ack id `id`.
pub(crate) fn request(id: u64, name: &str, argument: &serde_json::Value) -> String {
    format!(r#"42{id}["{name}",{argument}]"#)
}

/// The argument of `room:publish` for a message.
pub(crate) fn publish(room: &str, mid: &str) -> serde_json::Value {
    serde_json::json!({ "room": room, "event": EVENT, "id": mid, "args": [mid, room, checksum(mid, room)] })
}

fn checksum(mid: &str, room: &str) -> u32 {
    crc32fast::hash(format!("{mid} in {room}").as_bytes())
}

/// Returns the room and the message id. The id gets the prefix `?` if the checksum is wrong.
fn verified((mid, room, sum): (String, String, u32)) -> (String, String) {
    if checksum(&mid, &room) == sum { (room, mid) } else { (room, format!("?{mid}")) }
}

impl Packet {
    pub(crate) fn read(text: &str) -> Packet {
        Packet::known(text).unwrap_or(Packet::Other)
    }

    fn known(text: &str) -> Option<Packet> {
        if let Some(rest) = text.strip_prefix("43") {
            let (id, body) = rest.split_at(rest.find('[')?);
            let (reply,): (RawReply,) = serde_json::from_str(body).ok()?;
            return Some(Packet::Ack { id: id.parse().ok()?, reply: reply.into_result() });
        }
        let (name, argument) = text.strip_prefix("42[")?.strip_suffix(']')?.split_once(',')?;
        match name.trim_matches('"') {
            EVENT => {
                let args: (String, String, u32) = serde_json::from_str(&format!("[{argument}]")).ok()?;
                let (room, mid) = verified(args);
                Some(Packet::Message { room, mid })
            }
            "room:gap" => {
                let RawGap { room, epoch, offset } = serde_json::from_str(argument).ok()?;
                Some(Packet::Gap { room, at: Position { epoch, offset } })
            }
            _ => None,
        }
    }
}

impl RawReply {
    fn into_result(self) -> Result<Reply, Refusal> {
        if !self.ok {
            return Err(Refusal { code: self.code, retry_ms: self.retry_ms });
        }
        let at = self.epoch.zip(self.offset).map(|(epoch, offset)| Position { epoch, offset });
        let item = |RawItem { epoch, offset, args }: RawItem| {
            let (_, mid) = verified(args);
            Item { at: Position { epoch, offset }, mid }
        };
        let items = self.history.into_iter().chain(self.items).map(item).collect();
        Ok(Reply { at, recovered: self.recovered, items, complete: self.complete })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_packets_are_parsed() {
        let sum = checksum("1.a.r.7", "r");
        let message = Packet::Message { room: "r".to_owned(), mid: "1.a.r.7".to_owned() };
        assert_eq!(Packet::read(&format!(r#"42["m","1.a.r.7","r",{sum}]"#)), message);
        let damaged = Packet::Message { room: "r".to_owned(), mid: "?1.a.r.8".to_owned() };
        assert_eq!(Packet::read(&format!(r#"42["m","1.a.r.8","r",{sum}]"#)), damaged);
        let at = Position { epoch: "e".to_owned(), offset: 9 };
        let gap = Packet::Gap { room: "r".to_owned(), at: at.clone() };
        assert_eq!(Packet::read(r#"42["room:gap",{"room":"r","epoch":"e","offset":9}]"#), gap);
        let reply = Reply { at: Some(at), ..Reply::default() };
        assert_eq!(
            Packet::read(r#"4312[{"ok":true,"epoch":"e","offset":9}]"#),
            Packet::Ack { id: 12, reply: Ok(reply) }
        );
        let refusal = Refusal { code: "overloaded".to_owned(), retry_ms: Some(500) };
        let refused = r#"433[{"ok":false,"code":"overloaded","message":"later","retry_ms":500}]"#;
        assert_eq!(Packet::read(refused), Packet::Ack { id: 3, reply: Err(refusal) });
        assert_eq!(Packet::read("41"), Packet::Other);
    }

    #[test]
    fn history_in_a_reply_is_parsed() {
        let sum = checksum("1.a.r.7", "r");
        let item = format!(r#"{{"offset":4,"epoch":"e","event":"m","args":["1.a.r.7","r",{sum}],"time_ms":1}}"#);
        let text = format!(r#"431[{{"ok":true,"epoch":"e","offset":9,"recovered":true,"history":[{item}]}}]"#);
        let Packet::Ack { reply: Ok(reply), .. } = Packet::read(&text) else { panic!("{text}") };
        assert_eq!(reply.recovered, Some(true));
        assert_eq!(
            reply.items,
            [Item { at: Position { epoch: "e".to_owned(), offset: 4 }, mid: "1.a.r.7".to_owned() }]
        );
    }
}
