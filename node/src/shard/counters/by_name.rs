//! Counts a shard's events by name, and times their acks, whether a worker or the node handles them.
//!
//! Invariants:
//! - Only a packet's header and name are read, and a broadcast is counted once, with its number of recipients.
//! - `now` is called only for a packet with an ack id. A caller that has the time passes it instead of the clock.

use std::{borrow::Cow, time::Instant};

use prometheus_client::metrics::counter::Counter;
use protocol::{engine::frame::next_frame, socketio::Packet};

use super::ack_timer::{AckKey, AckTimer};
use crate::{
    formats::{conn_key::ConnKey, envelope::Name},
    metrics::{Direction, Metrics, events::Lookup},
    runtime::clock,
};

/// How much of an event is searched for its name. An escape takes up to six bytes.
const NAME_JSON_MAX: usize = 640;

/// What is read of an event or an ack.
#[derive(Debug, PartialEq)]
struct Head<'a> {
    is_ack: bool,
    namespace: &'a [u8],
    id: Option<u64>,
    json: &'a [u8],
    /// The size of the JSON and the attachments.
    bytes: usize,
}

impl<'a> Head<'a> {
    fn of_packet(packet: &'a Packet) -> Option<Head<'a>> {
        let (is_ack, nsp, id, args) = match packet {
            Packet::Event { nsp, id, args } => (false, nsp, *id, args),
            Packet::Ack { nsp, id, args } => (true, nsp, Some(*id), args),
            Packet::Connect { .. } | Packet::Disconnect { .. } | Packet::ConnectError { .. } => return None,
        };
        Some(Head { is_ack, namespace: nsp.as_bytes(), id, json: args.json.as_bytes(), bytes: args.weight() })
    }

    /// Reads the WebSocket frames of one packet in the default parser's encoding.
    fn of_frames(frames: &'a [u8]) -> Option<Head<'a>> {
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
    fn name(&self) -> Cow<'a, [u8]> {
        let json = &self.json[..self.json.len().min(NAME_JSON_MAX)];
        let (rest, ends) = match json {
            [b'[', b'"', rest @ ..] => (rest, [b'"', b'\\']),
            [b'[', b'0'..=b'9', ..] => (&json[1..], [b',', b']']),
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

#[derive(Debug)]
struct Meter {
    shard: u8,
    rows: Lookup,
    acks: AckTimer,
    untimed: Counter,
}

impl Meter {
    /// A number other than 0 that distinguishes the connections of this node.
    fn sender(&self, key: ConnKey) -> u64 {
        (u64::from(self.shard) + 1) << 56 | u64::from(key.index) << 32 | u64::from(key.serial)
    }

    fn count(
        &mut self,
        head: &Head<'_>,
        direction: Direction,
        connection: Option<ConnKey>,
        copies: u64,
        now: impl FnOnce() -> Instant,
    ) {
        let key = |id, direction| AckKey { connection, namespace: head.namespace, id, direction };
        match (head.is_ack, head.id, direction) {
            (true, None, _) => {}
            (true, Some(id), Direction::Out) => _ = self.acks.stop(key(id, Direction::In), now()),
            (true, Some(id), Direction::In) => {
                let (key, now) = (key(id, Direction::Out), now());
                if !self.acks.stop(key, now) {
                    self.acks.stop(AckKey { connection: None, ..key }, now);
                }
            }
            (false, id, _) => {
                let sender = connection.filter(|_| direction == Direction::In).map(|key| self.sender(key));
                let row = self.rows.row(&head.name(), sender);
                row.flow(direction).add(copies, copies * head.bytes as u64);
                if id.is_some_and(|id| !self.acks.start(key(id, direction), row, copies, now())) {
                    self.untimed.inc();
                }
            }
        }
    }
}

/// A shard's access to the metrics by event name. The default counts nothing.
#[derive(Debug, Default)]
pub(crate) struct ByName(Option<Box<Meter>>);

impl ByName {
    pub(crate) fn new(metrics: &Metrics, shard: u8) -> ByName {
        let (rows, untimed) = (Lookup::new(metrics.events.clone()), metrics.event_acks_untimed.clone());
        ByName(Some(Box::new(Meter { shard, rows, acks: AckTimer::default(), untimed })))
    }

    /// Counts a packet from or to one client.
    pub(crate) fn note_packet(
        &mut self,
        direction: Direction,
        key: ConnKey,
        packet: &Packet,
        now: impl FnOnce() -> Instant,
    ) {
        if let (Some(meter), Some(head)) = (&mut self.0, Head::of_packet(packet)) {
            meter.count(&head, direction, Some(key), 1, now);
        }
    }

    /// Counts an encoded packet to one client.
    pub(crate) fn note_frames(&mut self, key: ConnKey, frames: &[u8], now: impl FnOnce() -> Instant) {
        if let (Some(meter), Some(head)) = (&mut self.0, Head::of_frames(frames)) {
            meter.count(&head, Direction::Out, Some(key), 1, now);
        }
    }

    /// Counts an encoded event to any number of clients.
    pub(crate) fn note_broadcast(&mut self, frames: &[u8], recipients: usize) {
        if recipients > 0
            && let (Some(meter), Some(head)) = (&mut self.0, Head::of_frames(frames))
        {
            meter.count(&head, Direction::Out, None, recipients as u64, clock::now);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.0.as_ref()?.acks.poll_timeout()
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if let Some(meter) = &mut self.0 {
            meter.acks.handle_timeout(now);
        }
    }

    /// Records that a client has chosen the name of an event that the node is about to publish.
    pub(crate) fn note_chosen(&mut self, key: ConnKey, name: &str) {
        if let Some(meter) = &mut self.0 {
            let sender = meter.sender(key);
            meter.rows.row(name.as_bytes(), Some(sender));
        }
    }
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
