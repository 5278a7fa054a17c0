//! Shows the packets of one connection to the live traces that follow it.
//!
//! Output is read back from the bytes for the transport, so it does not matter which path has produced it.
//!
//! Invariants:
//! - A packet is `written` once the kernel, or the response to a poll, has all of it.
//! - Only events and acks are shown, because a CONNECT has credentials and its reply has the private session id.

use std::{cell::RefCell, collections::VecDeque, io::Read as _, net::IpAddr, sync::Arc};

use bytes::Bytes;
use bytestring::ByteString;
use flate2::bufread::DeflateDecoder;
use mesh::room::RoomKey;
use protocol::{
    engine::{
        self, Message, Revision,
        frame::{self, Opcode},
        payload::{self, Limits},
        v3,
    },
    socketio::{Decoder, DecoderLimits, Packet, Parser},
};

use crate::{
    runtime::clock,
    shard::transport::deflate::FLUSH_MARKER,
    trace::{ConnectionId, Entry, Kind, Note, Subject, Viewer, cut},
    worker::rooms,
};

const PAYLOAD_BYTES: usize = 4 * 1024;
const NAME_BYTES: usize = 256;
/// The memory for the entries of packets that wait for a slow client.
const UNWRITTEN_BYTES: usize = 1 << 20;
/// An empty final block, which completes a compressed message as a DEFLATE stream.
const LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];
const ENDED: &str = ": the connection ended first";

pub(crate) struct Probe {
    connection: ConnectionId,
    address: IpAddr,
    parser: Parser,
    viewers: RefCell<Vec<Arc<Viewer>>>,
    /// An event's attachments can be in a later poll.
    decoder: RefCell<Decoder>,
    unwritten: RefCell<Unwritten>,
}

/// The packets in a WebSocket's backlog. A position counts the bytes of its output.
#[derive(Default)]
struct Unwritten {
    /// Each with the position of its end.
    packets: VecDeque<(u64, Entry)>,
    bytes: usize,
    /// The last packets, which have not been shown as queued.
    new: usize,
    offered: u64,
    written: u64,
    is_cut: bool,
}

impl Probe {
    pub(crate) fn new(connection: ConnectionId, address: IpAddr, parser: Parser) -> Probe {
        let decoder = RefCell::new(Decoder::for_parser(parser, DecoderLimits::NONE));
        Probe { connection, address, parser, decoder, viewers: RefCell::default(), unwritten: RefCell::default() }
    }

    pub(crate) fn set_viewers(&self, viewers: Vec<Arc<Viewer>>) {
        self.viewers.replace(viewers);
    }

    pub(crate) fn show_membership(&self, kind: Kind, room: &RoomKey) {
        self.show(kind, &self.entry(room.namespace(), rooms::unescape(room.room())), "");
    }

    pub(crate) fn show_received(&self, packet: &Packet) {
        self.describe(packet).inspect(|entry| self.show(Kind::Received, entry, ""));
    }

    pub(crate) fn show_skipped_packet(&self, packet: &Packet) {
        let why = ": it is volatile, and the client is behind";
        self.describe(packet).inspect(|entry| self.show(Kind::Dropped, entry, why));
    }

    /// Shows volatile events that the client does not get.
    pub(crate) fn show_skipped(&self, frames: &[u8], parser: Parser) {
        let mut decoder = Decoder::for_parser(parser, DecoderLimits::NONE);
        let packets = messages(frames, parser).filter_map(|(_, message)| decoder.decode(message).ok()?);
        packets.for_each(|packet| self.show_skipped_packet(&packet));
    }

    /// Shows the response to a poll, which `is_open` unless the client has aborted it.
    pub(crate) fn show_poll(&self, body: &ByteString, revision: Revision, is_open: bool) {
        let limits = Limits { bytes: body.len(), packets: body.len() };
        let packets = match revision {
            Revision::V4 => payload::decode(body, limits),
            Revision::V3 => v3::decode(body.as_bytes().clone(), limits),
        };
        let (kind, why) = if is_open { (Kind::Written, "") } else { (Kind::Dropped, ": the poll was aborted") };
        for packet in packets.unwrap_or_default() {
            if let engine::Packet::Message(message) = packet {
                self.decode(message).inspect(|entry| self.show(kind, entry, why));
            }
        }
    }

    /// Shows the messages that were waiting for a poll when the connection ended.
    pub(crate) fn show_unfetched(&self, messages: impl Iterator<Item = Message>) {
        messages.filter_map(|message| self.decode(message)).for_each(|entry| self.show(Kind::Dropped, &entry, ENDED));
    }

    fn decode(&self, message: Message) -> Option<Entry> {
        self.describe(&self.decoder.borrow_mut().decode(message).ok()??)
    }

    fn describe(&self, packet: &Packet) -> Option<Entry> {
        let (namespace, event, ack, args) = match packet {
            Packet::Event { nsp, id, args } => (nsp, Some(args.event_name().unwrap_or_default()), *id, args),
            Packet::Ack { nsp, id, args } => (nsp, None, Some(*id), args),
            Packet::Connect { .. } | Packet::Disconnect { .. } | Packet::ConnectError { .. } => return None,
        };
        let (event, bytes) = (event.map(|name| cut(&name, NAME_BYTES).to_owned()), args.weight());
        let text = match (&event, ack) {
            (Some(name), None) => format!("the event {name:?}, {bytes} B"),
            (Some(name), Some(id)) => format!("the event {name:?}, {bytes} B, which requests ack {id}"),
            (None, id) => format!("ack {}, {bytes} B", id.unwrap_or_default()),
        };
        let has_token = event.as_deref() == Some("auth:refresh");
        let is_wanted = !has_token && self.viewers.borrow().iter().any(|viewer| viewer.wants_payloads());
        let payload = is_wanted.then(|| cut(&args.json, PAYLOAD_BYTES).to_owned());
        Some(Entry { event, ack, payload, ..self.entry(namespace, &text) })
    }

    fn entry(&self, namespace: &str, text: &str) -> Entry {
        let (connection, address, namespace) = (Some(self.connection), Some(self.address), Some(namespace));
        Note::new(Kind::Notice, Subject { connection, address, namespace, ..Subject::default() }, text).to_entry(0)
    }

    fn show(&self, kind: Kind, entry: &Entry, why: &str) {
        let time = clock::wall_ms();
        for viewer in &*self.viewers.borrow() {
            let mut entry = Entry { time, kind, ..entry.clone() };
            entry.text.push_str(why);
            viewer.push(entry);
        }
    }
}

/// The output of a WebSocket.
impl Probe {
    /// Starts behind a backlog of this size, whose packets are not shown.
    pub(super) fn start_after(&self, backlog: usize) {
        self.unwritten.replace(Unwritten { offered: backlog as u64, ..Unwritten::default() });
    }

    /// Takes the next whole frames.
    #[cold]
    pub(super) fn note_offered(&self, frames: &[u8]) {
        let unwritten = &mut *self.unwritten.borrow_mut();
        if unwritten.is_cut {
            return;
        }
        for (end, message) in messages(frames, self.parser) {
            let Some(entry) = self.decode(message) else { continue };
            if unwritten.bytes < UNWRITTEN_BYTES {
                (unwritten.bytes, unwritten.new) = (unwritten.bytes + entry.weight(), unwritten.new + 1);
                unwritten.packets.push_back((unwritten.offered + end as u64, entry));
            } else {
                self.show(Kind::Queued, &entry, "; too many packets wait for this trace to follow it further");
            }
        }
        unwritten.offered += frames.len() as u64;
    }

    #[cold]
    pub(super) fn note_written(&self, written: u64) {
        let Unwritten { packets, bytes, new, written: position, .. } = &mut *self.unwritten.borrow_mut();
        *position += written;
        while let Some((_, entry)) = packets.pop_front_if(|(end, _)| end <= position) {
            *bytes -= entry.weight();
            self.show(Kind::Written, &entry, "");
        }
        for (_, entry) in packets.range(packets.len().saturating_sub(std::mem::take(new))..) {
            self.show(Kind::Queued, entry, "");
        }
    }

    /// No more than `rest` bytes of the backlog will be written.
    pub(super) fn note_cut(&self, rest: usize) {
        let Unwritten { packets, written, is_cut, .. } = &mut *self.unwritten.borrow_mut();
        *is_cut = true;
        for (_, entry) in packets.split_off(packets.partition_point(|(end, _)| *end <= *written + rest as u64)) {
            self.show(Kind::Dropped, &entry, ENDED);
        }
    }
}

/// The Engine.IO messages in a node's frames, each with the offset of its end.
fn messages(frames: &[u8], parser: Parser) -> impl Iterator<Item = (usize, Message)> {
    let mut end = 0;
    let next = move || {
        let rest = &frames[end..];
        let (opcode, payload, length) = frame::next_frame_or_compressed(rest).ok()??;
        end += length;
        let payload = if frame::is_compressed(rest) { inflate(&rest[payload]) } else { Some(rest[payload].to_vec()) };
        Some(payload.and_then(|payload| message(opcode, payload.into())).map(|it| (end, parser.polled(it))))
    };
    std::iter::from_fn(next).flatten()
}

fn message(opcode: Opcode, payload: Bytes) -> Option<Message> {
    if opcode == Opcode::Text && payload.starts_with(b"4") {
        return payload.slice(1..).try_into().ok().map(Message::Text);
    }
    (opcode == Opcode::Binary).then_some(Message::Binary(payload))
}

fn inflate(compressed: &[u8]) -> Option<Vec<u8>> {
    let mut message = Vec::new();
    DeflateDecoder::new(compressed.chain(&FLUSH_MARKER[..]).chain(&LAST_BLOCK[..])).read_to_end(&mut message).ok()?;
    Some(message)
}
