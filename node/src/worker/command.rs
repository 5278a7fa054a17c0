//! The frames that a worker sends, and their decoder.
//!
//! Invariant: decoding is total. Any bytes yield a command, a request for more bytes, or an error.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use bytestring::ByteString;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::Deserialize;

use super::{
    ConnId, ProtocolError,
    fields::{FieldError, Fields},
    packet::{Kind, Packet},
};

/// The largest `length` of a frame.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// The largest `length` of a link's first frame.
const HELLO_BYTES_MAX: usize = 64 << 10;
const ID_LENGTH: usize = 8;
/// A longer name of a worker is cut off.
const NAME_CHARS_MAX: usize = 64;

const VOLATILE: u8 = 1;
const REPLAY: u8 = 1;
const LOCAL: u8 = 2;
const SUBMIT: u8 = 4;
const RESUBMIT: u8 = 8;

/// One frame of a worker.
#[derive(Debug)]
pub(crate) enum Command {
    Hello(Hello),
    /// `ACCEPT` or `REFUSE`.
    Verdict(ConnId, Box<Verdict>),
    Connection(ConnId, Action),
    Broadcast(Broadcast),
    BroadcastAck {
        request: u32,
        timeout: Duration,
        broadcast: Broadcast,
    },
    Bulk(Bulk),
    Publish(Publish),
    Read {
        request: u32,
        namespace: ByteString,
        room: ByteString,
        range: Range,
    },
    Relay {
        receiver: ByteString,
        message: Bytes,
    },
    Sync {
        request: u32,
    },
    Credit(u32),
    Stop(Duration),
    Ping,
}

/// What a worker states about itself when it links.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Hello {
    /// The same on all links of one process.
    pub(crate) id: String,
    pub(crate) name: String,
    /// The initial credit in bytes.
    pub(crate) window: u64,
    pub(crate) standby: bool,
    /// The worker receives a `PONG` for each pong of a client.
    pub(crate) pongs: bool,
    /// The last recoverable broadcast before this link.
    pub(crate) seq: u64,
    /// The last publish before this link.
    pub(crate) number: u64,
}

/// A worker's decision about a client's handshake.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The headers are added to the handshake response.
    Accept(HeaderMap),
    Refuse {
        status: StatusCode,
        headers: HeaderMap,
        body: String,
    },
}

/// A command for one connection.
#[derive(Debug)]
pub(crate) enum Action {
    Write { volatile: bool, packet: Packet },
    Admit { namespace: ByteString, replay: bool, rooms: Vec<ByteString>, packet: Packet },
    Membership { namespace: ByteString, change: Change },
    JoinHistory { request: u32, namespace: ByteString, room: ByteString, range: Range },
    Replay { namespace: ByteString, packets: Vec<Packet> },
    Close,
}

/// Rooms that a socket joins or leaves.
#[derive(Debug)]
pub(crate) enum Change {
    Join(Vec<ByteString>),
    Leave(Vec<ByteString>),
}

impl Change {
    pub(crate) fn rooms(&self) -> &[ByteString] {
        match self {
            Change::Join(rooms) | Change::Leave(rooms) => rooms,
        }
    }
}

/// The sockets in any of `rooms`, or in the whole namespace if there is none, that are in no room of `except`.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) namespace: ByteString,
    pub(crate) rooms: Vec<ByteString>,
    pub(crate) except: Vec<ByteString>,
    /// Only the sender's own sockets are selected.
    pub(crate) local: bool,
}

/// A packet for many sockets.
#[derive(Debug)]
pub(crate) struct Broadcast {
    pub(crate) target: Target,
    pub(crate) volatile: bool,
    /// The broadcast's number for connection state recovery, or 0 if it is not recoverable.
    pub(crate) seq: u64,
    pub(crate) packet: Packet,
}

/// An operation on many sockets.
#[derive(Debug)]
pub(crate) struct Bulk {
    pub(crate) target: Target,
    pub(crate) action: BulkAction,
}

#[derive(Debug)]
pub(crate) enum BulkAction {
    Membership(Change),
    Disconnect { close: bool },
}

/// A broadcast to one history room.
#[derive(Debug)]
pub(crate) struct Publish {
    pub(crate) number: u64,
    pub(crate) room: ByteString,
    /// The request to reply to, if this node submits the message to the room's owner.
    pub(crate) submit: Option<u32>,
    /// The frame fixes the message's place in the worker's order.
    pub(crate) is_marker: bool,
    pub(crate) broadcast: Broadcast,
}

/// A part of a room's history.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Range {
    pub(crate) last: Option<u32>,
    pub(crate) since: Option<u64>,
    pub(crate) epoch: Option<String>,
    pub(crate) limit: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    status: Option<u16>,
    headers: Vec<(String, String)>,
    body: Option<String>,
}

/// Removes the first frame from `buffer` and decodes it. Returns `None` while the frame is incomplete.
pub(crate) fn decode(buffer: &mut BytesMut) -> Result<Option<Command>, ProtocolError> {
    let Some(length) = next_length(buffer) else { return Ok(None) };
    if !(1..=FRAME_BYTES_MAX).contains(&length) {
        return Err(ProtocolError::Length(length));
    }
    if buffer.len() < 4 + length {
        return Ok(None);
    }
    buffer.advance(4);
    let kind = buffer.get_u8();
    let mut fields = Fields::new(buffer.split_to(length - 1).freeze());
    let malformed = |error: FieldError| ProtocolError::Malformed { kind, problem: error.to_string() };
    let command = command(kind, &mut fields).map_err(malformed)?.ok_or(ProtocolError::UnknownKind(kind))?;
    fields.finish().map_err(malformed)?;
    Ok(Some(command))
}

/// As [`decode`], for the first frame of a link.
pub(crate) fn decode_hello(buffer: &mut BytesMut) -> Result<Option<Hello>, ProtocolError> {
    if let Some(length) = next_length(buffer).filter(|length| *length > HELLO_BYTES_MAX) {
        return Err(ProtocolError::HelloLength(length));
    }
    match decode(buffer)? {
        Some(Command::Hello(hello)) => Ok(Some(hello)),
        Some(_) => Err(ProtocolError::Hello),
        None => Ok(None),
    }
}

fn next_length(buffer: &[u8]) -> Option<usize> {
    buffer.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
}

fn command(kind: u8, fields: &mut Fields) -> Result<Option<Command>, FieldError> {
    let millis = |fields: &mut Fields| fields.u32().map(|millis| Duration::from_millis(millis.into()));
    Ok(Some(match kind {
        65 => Command::Hello(hello(fields)?),
        66 | 67 => Command::Verdict(fields.conn()?, Box::new(verdict(kind == 66, fields.json()?)?)),
        68..=72 | 83 => Command::Connection(fields.conn()?, action(kind, fields)?),
        73 => {
            let (target, flags) = target(fields)?;
            let volatile = flags & VOLATILE != 0;
            Command::Broadcast(Broadcast { target, volatile, seq: fields.u64()?, packet: event(fields)? })
        }
        74 => {
            let (request, timeout, (target, flags)) = (fields.u32()?, millis(fields)?, target(fields)?);
            let broadcast = Broadcast { target, volatile: flags & VOLATILE != 0, seq: 0, packet: event(fields)? };
            Command::BroadcastAck { request, timeout, broadcast }
        }
        75 | 76 => {
            let ((target, _), rooms) = (target(fields)?, fields.list(Fields::str)?);
            let change = if kind == 75 { Change::Join(rooms) } else { Change::Leave(rooms) };
            Command::Bulk(Bulk { target, action: BulkAction::Membership(change) })
        }
        77 => {
            let (target, close) = target(fields)?;
            Command::Bulk(Bulk { target, action: BulkAction::Disconnect { close: close == 1 } })
        }
        78 => Command::Publish(publish(fields)?),
        79 => {
            let (request, conn, namespace) = (fields.u32()?, fields.conn()?, fields.namespace()?);
            let (room, range) = (fields.str()?, fields.json()?);
            Command::Connection(conn, Action::JoinHistory { request, namespace, room, range })
        }
        80 => {
            let (request, namespace) = (fields.u32()?, fields.namespace()?);
            Command::Read { request, namespace, room: fields.str()?, range: fields.json()? }
        }
        81 => Command::Relay { receiver: fields.str()?, message: fields.bytes()? },
        82 => Command::Sync { request: fields.u32()? },
        84 => Command::Credit(fields.u32()?),
        85 => Command::Stop(millis(fields)?),
        86 => Command::Ping,
        _ => return Ok(None),
    }))
}

fn action(kind: u8, fields: &mut Fields) -> Result<Action, FieldError> {
    let rooms = |fields: &mut Fields| fields.list(Fields::str);
    Ok(match kind {
        68 => Action::Write { volatile: fields.u8()? & VOLATILE != 0, packet: fields.packet()? },
        69 => {
            let (namespace, replay) = (fields.namespace()?, fields.u8()? & REPLAY != 0);
            Action::Admit { namespace, replay, rooms: rooms(fields)?, packet: fields.packet()? }
        }
        70 => Action::Membership { namespace: fields.namespace()?, change: Change::Join(rooms(fields)?) },
        71 => Action::Membership { namespace: fields.namespace()?, change: Change::Leave(rooms(fields)?) },
        83 => Action::Replay { namespace: fields.namespace()?, packets: fields.list(Fields::packet)? },
        _ => Action::Close,
    })
}

fn hello(fields: &mut Fields) -> Result<Hello, FieldError> {
    let hello: Hello = fields.json()?;
    if hello.id.len() != ID_LENGTH || !hello.id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(FieldError::Invalid("the id must be 8 characters of A-Z, a-z and 0-9"));
    }
    // The name appears in logs and terminals.
    let name = hello.name.chars().filter(|character| !character.is_control()).take(NAME_CHARS_MAX).collect();
    Ok(Hello { name, ..hello })
}

fn verdict(accept: bool, response: Response) -> Result<Verdict, FieldError> {
    let mut headers = HeaderMap::new();
    for (name, value) in response.headers {
        // An application can derive a header from a client's input, so an invalid one must not end the link.
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            headers.try_append(name, value).map_err(|_| FieldError::Invalid("too many headers"))?;
        }
    }
    if accept {
        return Ok(Verdict::Accept(headers));
    }
    let status = response.status.and_then(|status| StatusCode::from_u16(status).ok());
    let status = status.filter(|status| !status.is_informational()).unwrap_or(StatusCode::FORBIDDEN);
    Ok(Verdict::Refuse { status, headers, body: response.body.unwrap_or_default() })
}

/// Reads a target, and the byte of flags that follows it in every frame.
fn target(fields: &mut Fields) -> Result<(Target, u8), FieldError> {
    let (namespace, rooms, except) = (fields.namespace()?, fields.list(Fields::str)?, fields.list(Fields::str)?);
    let flags = fields.u8()?;
    Ok((Target { namespace, rooms, except, local: flags & LOCAL != 0 }, flags))
}

fn event(fields: &mut Fields) -> Result<Packet, FieldError> {
    let packet = fields.packet()?;
    if packet.kind() == Kind::Event { Ok(packet) } else { Err(FieldError::Invalid("only an event can be broadcast")) }
}

fn publish(fields: &mut Fields) -> Result<Publish, FieldError> {
    let (request, number, namespace, room) = (fields.u32()?, fields.u64()?, fields.namespace()?, fields.str()?);
    let target = Target { namespace, rooms: vec![room.clone()], except: fields.list(Fields::str)?, local: false };
    let flags = fields.u8()?;
    let broadcast = Broadcast { target, volatile: false, seq: fields.u64()?, packet: event(fields)? };
    let submit = (flags & (SUBMIT | RESUBMIT) != 0).then_some(request);
    Ok(Publish { number, room, submit, is_marker: flags & RESUBMIT == 0, broadcast })
}
