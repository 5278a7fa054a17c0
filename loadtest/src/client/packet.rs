//! Splits the text of an event or an ack into its parts, without parsing the arguments.

use serde::Deserialize as _;
use serde_json::Value;

/// An event from the server.
#[derive(Debug)]
pub(crate) struct ServerEvent<'a> {
    pub(crate) name: String,
    /// The id of the ack that the server requests.
    pub(crate) id: Option<u64>,
    list: &'a [u8],
}

impl ServerEvent<'_> {
    /// Reads a packet such as `42/chat,7["name",1]`. Returns `None` for a binary attachment.
    pub(crate) fn parse(packet: &[u8]) -> Option<ServerEvent<'_>> {
        let (id, list) = split(packet)?;
        let name = String::deserialize(&mut serde_json::Deserializer::from_slice(list.strip_prefix(b"[")?)).ok()?;
        Some(ServerEvent { name, id, list })
    }

    /// The list of the arguments. A binary argument is its placeholder.
    pub(crate) fn arguments(&self) -> Value {
        serde_json::from_slice::<Vec<Value>>(self.list).unwrap_or_default().into_iter().skip(1).collect()
    }
}

/// The number of attachments that follow an event; `None` for any other packet.
pub(crate) fn attachment_count(packet: &[u8]) -> Option<usize> {
    match packet {
        [b'4', b'2', ..] => Some(0),
        [b'4', b'5', rest @ ..] => std::str::from_utf8(&rest[..memchr::memchr(b'-', rest)?]).ok()?.parse().ok(),
        _ => None,
    }
}

/// Splits an event or ack, `4TYPE[attachments-][/namespace,][id][…]`, into its id and its list.
pub(super) fn split(packet: &[u8]) -> Option<(Option<u64>, &[u8])> {
    let rest = match packet {
        [b'4', b'2' | b'3', rest @ ..] => rest,
        [b'4', b'5' | b'6', rest @ ..] => &rest[memchr::memchr(b'-', rest)? + 1..],
        _ => return None,
    };
    let rest = match rest.first()? {
        b'/' => &rest[memchr::memchr(b',', rest)? + 1..],
        _ => rest,
    };
    let (digits, list) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
    Some((std::str::from_utf8(digits).ok()?.parse().ok(), list))
}
