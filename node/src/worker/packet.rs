//! A Socket.IO packet from a worker.
//!
//! Only the packet's header is checked. Its JSON reaches the clients as the worker wrote it, whatever its size.

use bytes::Bytes;
use bytestring::ByteString;
use protocol::{engine::frame, socketio::ROOT_NAMESPACE};

/// The type of a packet. Events and acks may have attachments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Connect,
    Disconnect,
    Event,
    Ack,
    ConnectError,
}

/// A packet in the default parser's encoding.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    kind: Kind,
    namespace: ByteString,
    text: ByteString,
    /// Where the ack id, or else the JSON, starts in `text`.
    body_at: usize,
    attachments: Vec<Bytes>,
    frames: Bytes,
}

impl Packet {
    /// Checks the header, and encodes the packet's WebSocket frames.
    pub(crate) fn new(text: ByteString, attachments: Vec<Bytes>) -> Result<Packet, &'static str> {
        let (kind, is_binary) = match text.as_bytes().first() {
            Some(b'0') => (Kind::Connect, false),
            Some(b'1') => (Kind::Disconnect, false),
            Some(digit @ (b'2' | b'5')) => (Kind::Event, *digit == b'5'),
            Some(digit @ (b'3' | b'6')) => (Kind::Ack, *digit == b'6'),
            Some(b'4') => (Kind::ConnectError, false),
            Some(_) | None => return Err("unknown packet type"),
        };
        let (count, rest) = if is_binary { text[1..].split_once('-').unwrap_or_default() } else { ("0", &text[1..]) };
        if count.parse() != Ok(attachments.len()) {
            return Err("a packet has another number of attachments than its header states");
        }
        let (namespace, body) = if rest.starts_with('/') {
            let (namespace, body) = rest.split_once(',').unwrap_or((rest, ""));
            (text.slice_ref(namespace), body)
        } else {
            (ByteString::from_static(ROOT_NAMESPACE), rest)
        };
        let (body_at, frames) = (text.len() - body.len(), encode(&[b"4", text.as_bytes()], &attachments));
        Ok(Packet { kind, namespace, text, body_at, attachments, frames })
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn namespace(&self) -> &ByteString {
        &self.namespace
    }

    /// The text after the namespace: the ack id, if any, and the JSON.
    pub(crate) fn body(&self) -> &str {
        &self.text[self.body_at..]
    }

    /// Its text and its attachments.
    pub(super) fn parts(&self) -> (&str, &[Bytes]) {
        (&self.text, &self.attachments)
    }

    /// The WebSocket frames for a client with the default parser.
    pub(crate) fn frames(&self) -> &Bytes {
        &self.frames
    }

    /// The ack id of an event that requests an ack.
    pub(crate) fn requested_ack(&self) -> Option<u64> {
        self.ack_id().filter(|_| self.kind == Kind::Event)
    }

    pub(crate) fn ack_id(&self) -> Option<u64> {
        self.body()[..self.ack_digits()].parse().ok()
    }

    /// The JSON, without the ack id.
    pub(crate) fn json(&self) -> &str {
        &self.body()[self.ack_digits()..]
    }

    fn ack_digits(&self) -> usize {
        self.body().bytes().take_while(u8::is_ascii_digit).count()
    }

    /// A CONNECT packet with `pid` as the private id of its session.
    pub(crate) fn with_pid(&self, pid: &str) -> Packet {
        let mut body: serde_json::Map<_, _> = serde_json::from_str(self.body()).unwrap_or_default();
        body.insert("pid".to_owned(), pid.into());
        let text = format!("{}{}", &self.text[..self.body_at], serde_json::Value::Object(body));
        Packet { frames: encode(&[b"4", text.as_bytes()], &[]), text: text.into(), ..self.clone() }
    }

    /// The frames of an event, with `id` as its ack id.
    pub(crate) fn frames_with_ack_id(&self, id: u64) -> Bytes {
        let (header, body) = self.text.as_bytes().split_at(self.body_at);
        encode(&[b"4", header, id.to_string().as_bytes(), &body[self.ack_digits()..]], &self.attachments)
    }
}

fn encode(text: &[&[u8]], attachments: &[Bytes]) -> Bytes {
    /// What the encoder reserves for a header. With less, it would double the buffer, which the journal then keeps.
    const HEADER_BYTES_MAX: usize = 14;
    let parts = text.iter().map(|part| part.len()).chain(attachments.iter().map(|data| HEADER_BYTES_MAX + data.len()));
    let mut frames = Vec::with_capacity(HEADER_BYTES_MAX + parts.sum::<usize>());
    frame::put_text(&mut frames, text);
    attachments.iter().for_each(|data| frame::put_binary(&mut frames, &[data]));
    frames.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_take_little_more_memory_than_their_length() {
        for attachments in [vec![], vec![Bytes::from(vec![0; 100_000]); 2]] {
            let frames = encode(&[&vec![b'x'; 100_000]], &attachments).try_into_mut().unwrap();
            assert!(frames.capacity() < frames.len() + 100);
        }
    }
}
