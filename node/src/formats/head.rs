//! Reads the header and the name of an event or an ack, without decoding its arguments.

use std::borrow::Cow;

use protocol::{engine::frame::next_frame, socketio::Packet};

use super::envelope::Name;

/// How much of an event is searched for its name. An escape takes up to six bytes.
const NAME_JSON_MAX: usize = 640;

/// What is read of an event or an ack.
#[derive(Debug, PartialEq)]
pub(crate) struct Head<'a> {
    pub(crate) is_ack: bool,
    pub(crate) namespace: &'a [u8],
    pub(crate) id: Option<u64>,
    pub(crate) json: &'a [u8],
    /// The size of the JSON and the attachments.
    pub(crate) bytes: usize,
}

impl<'a> Head<'a> {
    pub(crate) fn of_packet(packet: &'a Packet) -> Option<Head<'a>> {
        let (is_ack, nsp, id, args) = match packet {
            Packet::Event { nsp, id, args } => (false, nsp, *id, args),
            Packet::Ack { nsp, id, args } => (true, nsp, Some(*id), args),
            Packet::Connect { .. } | Packet::Disconnect { .. } | Packet::ConnectError { .. } => return None,
        };
        Some(Head { is_ack, namespace: nsp.as_bytes(), id, json: args.json.as_bytes(), bytes: args.weight() })
    }

    /// Reads the WebSocket frames of one packet in the default parser's encoding.
    pub(crate) fn of_frames(frames: &'a [u8]) -> Option<Head<'a>> {
        let (_, text, length) = next_frame(frames).ok()??;
        let (kind, rest) = match frames.get(text)? {
            [b'4', kind @ (b'2' | b'3'), rest @ ..] => (*kind, rest),
            [b'4', kind @ (b'5' | b'6'), rest @ ..] => (*kind, split(rest, b'-')?.1),
            _ => return None,
        };
        let (namespace, mut json) = if let [b'/', ..] = rest { split(rest, b',')? } else { (&b"/"[..], rest) };
        let mut id = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = json {
            (id, json) = (Some(id.unwrap_or(0_u64).wrapping_mul(10).wrapping_add((digit - b'0').into())), rest);
        }
        let bytes = json.len() + frames.len() - length;
        Some(Head { is_ack: matches!(kind, b'3' | b'6'), namespace, id, json, bytes })
    }

    /// The event's name, or nothing if it has none of a reasonable length.
    pub(crate) fn name(&self) -> Cow<'a, [u8]> {
        let json = &self.json[..self.json.len().min(NAME_JSON_MAX)];
        let (rest, ends) = match json {
            [b'[', b'"', rest @ ..] => (rest, *br#""\"#),
            [b'[', b'0'..=b'9', ..] => (&json[1..], *b",]"),
            _ => (&[][..], [0; 2]),
        };
        match rest.iter().position(|byte| *byte == ends[0] || *byte == ends[1]) {
            Some(end) if rest[end] != b'\\' => Cow::Borrowed(&rest[..end]),
            Some(_) | None => {
                let first = json.trim_ascii_start().get(1..).unwrap_or_default();
                let name = serde_json::Deserializer::from_slice(first).into_iter::<Name>().next().and_then(Result::ok);
                Cow::Owned(name.map(String::from).unwrap_or_default().into_bytes())
            }
        }
    }
}

fn split(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    text.iter().position(|byte| *byte == separator).map(|at| (&text[..at], &text[at + 1..]))
}

#[cfg(test)]
mod tests {
    use protocol::engine::frame::put_text;

    use super::*;

    #[test]
    fn the_header_and_the_name_are_read_in_every_encoding() {
        for (text, expected) in [
            (r#"42["a",1]"#, Some(("/", None, "a"))),
            (r#"451-/a-[b,17["c d",{}]"#, Some(("/a-[b", Some(17), "c d"))),
            (r#"420["\u00e9\""]"#, Some(("/", Some(0), "é\""))),
            (r#"42[ "a" ]"#, Some(("/", None, "a"))),
            ("42[71,2]", Some(("/", None, "71"))),
            ("42[-7]", Some(("/", None, "-7"))),
            (r#"42["a"#, Some(("/", None, ""))),
            ("42", Some(("/", None, ""))),
            ("40{}", None),
            ("45", None),
        ] {
            let mut frames = Vec::new();
            put_text(&mut frames, &[text.as_bytes()]);
            let read = Head::of_frames(&frames).map(|head| (head.namespace, head.id, head.name().into_owned()));
            assert_eq!(read, expected.map(|(namespace, id, name)| (namespace.as_bytes(), id, name.into())), "{text}");
        }
    }
}
