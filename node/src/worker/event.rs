//! The frames that a node sends to a worker, and their encoder.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use bytestring::ByteString;
use protocol::{engine::Message, socketio::Encoded};
use serde_json::{Value, value::RawValue};

use super::{ConnId, VacateId, causes::Cause, envelope::EndCause, route::RouteKey};

/// One frame of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event<'a> {
    Welcome(&'a Value),
    Cluster(&'a Value),
    Open(ConnId, &'a Value),
    Enter { conn: ConnId, namespace: &'a str, socket: &'a str, packet: &'a Encoded },
    Data(ConnId, &'a Encoded),
    Upgraded(ConnId),
    Pong(ConnId),
    Closed(ConnId, &'a str),
    Joined { conn: ConnId, namespace: &'a str, rooms: &'a [ByteString] },
    Left { conn: ConnId, namespace: &'a str, rooms: &'a [ByteString] },
    Disconnected { conn: ConnId, namespace: &'a str },
    Relayed { sender: &'a str, message: &'a [u8] },
    Reply(u32, &'a Value),
    RawReply(u32, &'a RawValue),
    Ack(u32, &'a Encoded),
    History { request: u32, page: &'a Value, items: &'a [Item] },
    Ping,
    Probe,
    Drained(ConnId),
    Interest { added: &'a [u32], removed: &'a [u32] },
    Cause(ConnId, &'a str),
    ConnectionError(&'a Value),
    Error(&'a str),
    Restore(ConnId, &'a Restore<'a>),
    Release { conn: ConnId, timeout: Duration, optional: bool },
    ReleaseForKey { conn: ConnId, timeout: Duration },
    LeftBehind(ConnId, &'a [ByteString]),
    Evict { request: u32, namespace: &'a str, socket: &'a str, claim: u64 },
    Moved { conn: ConnId, pending: bool, ended: &'a [ByteString], reason: &'a str },
    Claim { conn: ConnId, key: RouteKey, namespace: &'a str },
    Unclaim(ConnId, RouteKey),
    Vacate(VacateId, RouteKey),
    Grant(RouteKey, u64),
    Locate(VacateId, RouteKey),
    Verify { conn: ConnId, namespace: &'a str, socket: &'a str, packet: &'a Encoded },
    Status { event: u64, user: &'a str, online: bool },
    Dialled { link: u32, revision: u16 },
    FromOne { link: u32, frames: &'a [u8] },
    Silence { link: u32, silent: bool },
    Ended { link: u32, cause: EndCause, message: &'a str },
    Dropped { link: u32, count: u32 },
    Stalled(bool),
    After(&'a [Cause]),
    Removals(&'a [Cause]),
}

/// A socket that a worker is to resume or recover.
#[derive(Debug)]
pub(crate) struct Restore<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) socket: &'a str,
    /// 0 for a resumed socket.
    pub(crate) claim: u64,
    pub(crate) rooms: &'a [ByteString],
    pub(crate) state: &'a [u8],
    pub(crate) connect: &'a Encoded,
}

/// One stored event.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) offset: u64,
    pub(crate) time_ms: u64,
    pub(crate) packet: Encoded,
}

impl Event<'_> {
    /// Whether the frame's length is charged to the worker's credit.
    pub(super) fn uses_credit(&self) -> bool {
        matches!(self, Event::Enter { .. } | Event::Data(..))
    }

    /// Appends the frame to `out`, and returns its `length` field.
    pub(crate) fn encode(self, out: &mut Vec<u8>) -> usize {
        let start = out.len();
        out.put_u32(0);
        let mut frame = Writer(out);
        match self {
            Event::Welcome(json) => frame.kind(1).json(json),
            Event::Cluster(json) => frame.kind(2).json(json),
            Event::Open(conn, json) => frame.kind(3).u64(conn.0).json(json),
            Event::Enter { conn, namespace, socket, packet } => {
                frame.kind(4).u64(conn.0).str(namespace).str(socket).packet(packet)
            }
            Event::Data(conn, packet) => frame.kind(5).u64(conn.0).packet(packet),
            Event::Upgraded(conn) => frame.kind(6).u64(conn.0),
            Event::Pong(conn) => frame.kind(7).u64(conn.0),
            Event::Closed(conn, reason) => frame.kind(8).u64(conn.0).str(reason),
            Event::Joined { conn, namespace, rooms } => frame.kind(9).u64(conn.0).str(namespace).names(rooms),
            Event::Left { conn, namespace, rooms } => frame.kind(10).u64(conn.0).str(namespace).names(rooms),
            Event::Disconnected { conn, namespace } => frame.kind(11).u64(conn.0).str(namespace),
            Event::Relayed { sender, message } => frame.kind(12).str(sender).bytes(message),
            Event::Reply(request, json) => frame.kind(13).u32(request).json(json),
            Event::RawReply(request, json) => frame.kind(13).u32(request).str(json.get()),
            Event::Ack(request, packet) => frame.kind(14).u32(request).packet(packet),
            Event::History { request, page, items } => frame.kind(15).u32(request).json(page).items(items),
            Event::Drained(conn) => frame.kind(30).u64(conn.0),
            Event::Cause(conn, cause) => frame.kind(31).u64(conn.0).str(cause),
            Event::Interest { added, removed } => frame.kind(32).numbers(added).numbers(removed),
            Event::ConnectionError(json) => frame.kind(40).json(json),
            Event::Ping => frame.kind(17),
            Event::Probe => frame.kind(46),
            Event::Error(message) => frame.kind(18).str(message),
            Event::Restore(conn, Restore { namespace, socket, claim, rooms, state, connect }) => frame
                .kind(19)
                .u64(conn.0)
                .str(namespace)
                .str(socket)
                .u64(*claim)
                .names(rooms)
                .bytes(state)
                .packet(connect),
            Event::Release { conn, timeout, optional } => frame.kind(20).u64(conn.0).millis(timeout).flag(optional),
            Event::ReleaseForKey { conn, timeout } => frame.kind(51).u64(conn.0).millis(timeout),
            Event::LeftBehind(conn, names) => frame.kind(53).u64(conn.0).names(names),
            Event::Evict { request, namespace, socket, claim } => {
                frame.kind(21).u32(request).str(namespace).str(socket).u64(claim)
            }
            Event::Moved { conn, pending, ended, reason } => {
                frame.kind(22).u64(conn.0).flag(pending).names(ended).str(reason)
            }
            Event::Claim { conn, key, namespace } => frame.kind(23).u64(conn.0).str(&key.to_string()).str(namespace),
            Event::Unclaim(conn, key) => frame.kind(52).u64(conn.0).str(&key.to_string()),
            Event::Vacate(request, key) => frame.kind(24).u32(request.0).str(&key.to_string()),
            Event::Locate(request, key) => frame.kind(26).u32(request.0).str(&key.to_string()),
            Event::Grant(key, number) => frame.kind(25).str(&key.to_string()).u64(number),
            Event::Verify { conn, namespace, socket, packet } => {
                frame.kind(27).u64(conn.0).str(namespace).str(socket).packet(packet)
            }
            Event::Status { event, user, online } => frame.kind(28).u64(event).str(user).flag(online),
            Event::Dialled { link, revision } => frame.kind(41).u32(link).u32(revision.into()),
            Event::FromOne { link, frames } => frame.kind(42).u32(link).bytes(frames),
            Event::Silence { link, silent } => frame.kind(43).u32(link).flag(silent),
            Event::Ended { link, cause, message } => frame.kind(44).u32(link).kind(cause as u8).str(message),
            Event::Dropped { link, count } => frame.kind(45).u32(link).u32(count),
            Event::Stalled(is_stalled) => frame.kind(118).flag(is_stalled),
            Event::After(stamp) => frame.kind(119).causes(stamp),
            Event::Removals(removals) => frame.kind(50).causes(removals),
        };
        let length = out.len() - start - 4;
        out[start..start + 4].copy_from_slice(&narrow(length).to_be_bytes());
        length
    }
}

pub(super) struct Writer<'a>(pub(super) &'a mut Vec<u8>);

impl Writer<'_> {
    pub(super) fn kind(&mut self, kind: u8) -> &mut Self {
        self.0.put_u8(kind);
        self
    }

    pub(super) fn flag(&mut self, flag: bool) -> &mut Self {
        self.0.put_u8(flag.into());
        self
    }

    pub(super) fn u32(&mut self, value: u32) -> &mut Self {
        self.0.put_u32(value);
        self
    }

    pub(super) fn u64(&mut self, value: u64) -> &mut Self {
        self.0.put_u64(value);
        self
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.u32(narrow(bytes.len())).0.put_slice(bytes);
        self
    }

    pub(super) fn str(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    fn millis(&mut self, time: Duration) -> &mut Self {
        self.u32(u32::try_from(time.as_millis()).unwrap_or(u32::MAX))
    }

    fn json(&mut self, json: &Value) -> &mut Self {
        self.str(&json.to_string())
    }

    pub(super) fn names(&mut self, names: &[ByteString]) -> &mut Self {
        names.iter().fold(self.u32(narrow(names.len())), |frame, name| frame.str(name))
    }

    fn numbers(&mut self, numbers: &[u32]) -> &mut Self {
        numbers.iter().fold(self.u32(narrow(numbers.len())), |frame, number| frame.u32(*number))
    }

    fn causes(&mut self, stamp: &[Cause]) -> &mut Self {
        stamp.iter().fold(self.u32(narrow(stamp.len())), |frame, (source, position)| frame.u64(*source).u64(*position))
    }

    fn packet(&mut self, Encoded { head, attachments }: &Encoded) -> &mut Self {
        let text: &Bytes = match head {
            Message::Text(text) => text.as_bytes(),
            Message::Binary(bytes) => bytes,
        };
        attachments.iter().fold(self.bytes(text).u32(narrow(attachments.len())), |frame, data| frame.bytes(data))
    }

    fn items(&mut self, items: &[Item]) -> &mut Self {
        let frame = self.u32(narrow(items.len()));
        items.iter().fold(frame, |frame, item| frame.u64(item.offset).u64(item.time_ms).packet(&item.packet))
    }
}

/// The limits on clients and on frames keep every length far below 4 GiB.
pub(super) fn narrow(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}
