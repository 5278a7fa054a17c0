//! Decodes the frames that a worker sends.
//!
//! Invariant: decoding is total. Any bytes yield a command, a request for more bytes, or an error.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use bytestring::ByteString;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use mesh::room::RoomKey;
use serde::Deserialize;

use super::{
    ProtocolError, VacateId,
    command::{
        Action, Admit, Broadcast, Bulk, BulkAction, Change, Command, Edit, Handled, Hello, Publish, Query, QueryKind,
        Target,
    },
    envelope::Envelope,
    fields::{FieldError, Fields},
    handover_reply::HandoverReply,
    journal::Park,
    packet::{Kind, Packet},
    reports::Report,
    room_types::Types,
    rooms::room_or_namespace,
    route::RouteKey,
    user::{self, User},
    verdict::{Acceptance, Findings, Verdict},
};

/// The largest `length` of a frame.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// The largest `length` of a link's first frame.
const HELLO_BYTES_MAX: usize = 64 << 10;
const ID_LENGTH: usize = 8;
/// A longer name of a worker is cut off.
const NAME_CHARS_MAX: usize = 64;
/// The largest state that is saved for a socket.
const STATE_BYTES_MAX: usize = 1 << 20;

const VOLATILE: u8 = 1;
const WITH_ROOMS: u8 = 2;
const SESSION: u8 = 2;
pub(super) const FOR_REPLAY: u8 = 16;
pub(super) const LOCAL: u8 = 2;
const QUIET: u8 = 1;
const WITH_STATE: u8 = 2;
const BUSY: u8 = 4;
const SUBMIT: u8 = 4;
const RESUBMIT: u8 = 8;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    status: Option<u16>,
    headers: Vec<(String, String)>,
    body: Option<String>,
    findings: Option<Findings>,
}

/// Removes the first frame from a contiguous `buffer`, and returns it with its length. `None` while it is incomplete.
pub(crate) fn next_frame(buffer: &mut impl Buf) -> Result<Option<Bytes>, ProtocolError> {
    let Some(length) = next_length(buffer.chunk()) else { return Ok(None) };
    if !(1..=FRAME_BYTES_MAX).contains(&length) {
        return Err(ProtocolError::Length(length));
    }
    Ok((buffer.remaining() >= 4 + length).then(|| buffer.copy_to_bytes(4 + length)))
}

/// Removes the first frame from `buffer` and decodes it. Returns `None` while the frame is incomplete.
pub(crate) fn decode(buffer: &mut impl Buf) -> Result<Option<Command>, ProtocolError> {
    let Some(mut frame) = next_frame(buffer)? else { return Ok(None) };
    frame.advance(4);
    let kind = frame.get_u8();
    let mut fields = Fields::new(frame);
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
        Some(Command::Hello(hello)) if hello.removals => Ok(Some(hello)),
        Some(Command::Hello(hello)) => Err(ProtocolError::Outdated(hello.name)),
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
        68..=72 | 87..=89 | 92 | 99..=101 | 112 | 122..=124 | 126 | 128 => {
            Command::Connection(fields.conn()?, action(kind, fields)?)
        }
        73 => Command::Broadcast(broadcast(fields)?),
        74 => {
            let (request, timeout, (target, flags)) = (fields.u32()?, millis(fields)?, target(fields)?);
            let broadcast = Broadcast { target, volatile: flags & VOLATILE != 0, position: 0, packet: event(fields)? };
            Command::BroadcastAck { request, timeout, broadcast }
        }
        75 | 76 => {
            let ((target, _), rooms) = (target(fields)?, fields.list(Fields::str)?);
            let change = if kind == 75 { Change::Join(rooms) } else { Change::Leave(rooms) };
            Command::Bulk(Bulk { target, action: BulkAction::Membership(change), position: 0 })
        }
        77 => {
            let (target, close) = target(fields)?;
            Command::Bulk(Bulk { target, action: BulkAction::Disconnect { close: close == 1 }, position: 0 })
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
        90 => Command::Ready,
        91 => Command::Position(fields.u64()?),
        93 => Command::Park { namespace: fields.namespace()?, socket: fields.str()?, park: park(fields)? },
        94 => Command::Evicted { request: fields.u32()? },
        95..=98 | 127 => Command::Handover(handover(kind, fields)?),
        102 | 103 => {
            let kind = if kind == 102 { QueryKind::Count } else { QueryKind::List };
            Command::Query(Query { request: fields.u32()?, kind, scope: fields.json()? })
        }
        104 => {
            let (request, event) = (fields.u32()?, fields.u64()?);
            let user = user_name(fields)?.ok_or(FieldError::Invalid("the user must be that of a STATUS"))?;
            Command::Handled(Handled { request, event, user, succeeded: fields.u8()? == 1 })
        }
        105 => Command::Resent(fields.u64()?),
        106 => Command::SyncConnection { request: fields.u32()?, conn: fields.conn()? },
        107 => Command::Timings(fields.json()?),
        111 => Command::Profile(fields.json()?),
        113 => report(fields)?,
        114..=117 => Command::Envelope(Envelope::decode(kind, fields)?),
        118 => Command::Stalled(fields.u8()? == 1),
        119 => stamp(fields)?,
        120 | 121 => Command::Edit(edit(fields, kind == 121)?),
        125 => retain(fields)?,
        _ => return Ok(None),
    }))
}

fn action(kind: u8, fields: &mut Fields) -> Result<Action, FieldError> {
    let rooms = |fields: &mut Fields| fields.list(Fields::str);
    Ok(match kind {
        68 => {
            let (flags, packet) = (fields.u8()?, fields.packet()?);
            let rooms = if flags & WITH_ROOMS == 0 { Vec::new() } else { fields.list(Fields::str)? };
            Action::Write { volatile: flags & VOLATILE != 0, packet, rooms }
        }
        69 => {
            let namespace = fields.namespace()?;
            let session = fields.u8()? & SESSION != 0;
            Action::Admit(Admit { namespace, session, rooms: rooms(fields)?, packet: fields.packet()? })
        }
        70 | 71 => {
            let (namespace, rooms) = (fields.namespace()?, rooms(fields)?);
            let change = if kind == 70 { Change::Join(rooms) } else { Change::Leave(rooms) };
            Action::Membership { namespace, change, known: Vec::new() }
        }
        87 => Action::Save { namespace: fields.namespace()?, state: state(fields)? },
        88 => Action::Released { kept: fields.u8()? == 1 },
        89 => Action::Resumed { namespace: fields.namespace()? },
        92 => Action::Emit { socket: fields.str()?, position: 0, previous: fields.u64()?, packet: event(fields)? },
        99 => {
            let namespace = fields.namespace()?;
            Action::Identify {
                namespace,
                user: User::new(&fields.str()?, &fields.str()?).map_err(FieldError::Invalid)?,
            }
        }
        100 => Action::Verified { namespace: fields.namespace()?, socket: fields.str()?, user: user_name(fields)? },
        101 => Action::Decline { namespace: fields.namespace()? },
        112 => Action::Drain,
        122 | 126 => {
            let (namespace, name) = (fields.namespace()?, fields.str()?);
            let room = room_or_namespace(&namespace, Some(&*name).filter(|name| !name.is_empty()));
            let (early, age_ms) = (fields.list(event)?, if kind == 126 { fields.u32()? } else { 0 });
            Action::AwaitReplay { room, early, handler_age: Duration::from_millis(age_ms.into()) }
        }
        123 => Action::Settled,
        124 => Action::Seen,
        128 => Action::Departed,
        _ => Action::Close,
    })
}

/// Decodes an `AFTER` frame, which lists the operations that must be applied before the link's next frames. If the
/// first entry is `(0, 0)`, a worker has written the list, and the other entries are bulk joins, leaves and
/// disconnects.
fn stamp(fields: &mut Fields) -> Result<Command, FieldError> {
    let causes = fields.list(|it| Ok((it.source()?, it.u64()?)))?;
    Ok(if let [(0, 0), removals @ ..] = &causes[..] {
        Command::AfterRemovals(removals.to_vec())
    } else {
        Command::After(causes)
    })
}

fn user_name(fields: &mut Fields) -> Result<Option<ByteString>, FieldError> {
    user::checked_name(&fields.str()?).map_err(FieldError::Invalid)
}

fn handover(kind: u8, fields: &mut Fields) -> Result<HandoverReply, FieldError> {
    Ok(match kind {
        95 => {
            let (conn, _namespace) = (fields.conn()?, fields.namespace()?);
            HandoverReply::Tried { conn, accepted: fields.u8()? == 1 }
        }
        96 => {
            let (conn, key) = (fields.conn()?, RouteKey::parse(&fields.str()?));
            let key = key.ok_or(FieldError::Invalid("the key must be that of a CLAIM"))?;
            HandoverReply::Claimed { conn, key, granted: fields.u8()? == 1 }
        }
        97 => HandoverReply::Vacated { request: VacateId(fields.u32()?), highest: fields.u64()? },
        98 => HandoverReply::Kept { request: VacateId(fields.u32()?) },
        _ => HandoverReply::Contested { request: VacateId(fields.u32()?) },
    })
}

fn park(fields: &mut Fields) -> Result<Park, FieldError> {
    Ok(Park { claim: fields.u64()?, last: fields.u64()?, changes: fields.u32()?, state: state(fields)? })
}

fn report(fields: &mut Fields) -> Result<Command, FieldError> {
    let (socket, serial, flags) = (fields.str()?, fields.u64()?, fields.u8()?);
    let report = Report { serial, is_quiet: flags & QUIET != 0, is_busy: flags & BUSY != 0, park: park(fields)? };
    Ok(Command::Report { socket, report, has_state: flags & WITH_STATE != 0 })
}

/// Reads a socket's state. It is copied, because it outlives the link's read buffer. One that is too large is emptied.
fn state(fields: &mut Fields) -> Result<Bytes, FieldError> {
    let state = fields.bytes()?;
    Ok(if state.len() <= STATE_BYTES_MAX { Bytes::copy_from_slice(&state) } else { Bytes::new() })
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
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes())) {
            headers.try_append(name, value).map_err(|_| FieldError::Invalid("too many headers"))?;
        }
    }
    if accept {
        return Ok(Verdict::Accept(Acceptance { headers, findings: response.findings }));
    }
    let status = response.status.and_then(|status| StatusCode::from_u16(status).ok());
    let status = status.filter(|status| !status.is_informational()).unwrap_or(StatusCode::FORBIDDEN);
    Ok(Verdict::Refuse { status, headers, body: response.body.unwrap_or_default() })
}

/// Reads a target, and the byte of flags that follows it in every frame.
fn target(fields: &mut Fields) -> Result<(Target, u8), FieldError> {
    let (namespace, rooms, mut except) = (fields.namespace()?, fields.list(Fields::str)?, fields.list(Fields::str)?);
    let flags = fields.u8()?;
    let types = Types::take(&mut except, flags);
    Ok((Target { namespace, rooms, except, local: flags & LOCAL != 0, types }, flags))
}

fn event(fields: &mut Fields) -> Result<Packet, FieldError> {
    let packet = fields.packet()?;
    if packet.kind() == Kind::Event { Ok(packet) } else { Err(FieldError::Invalid("only an event can be broadcast")) }
}

/// Reads a broadcast's Socket.IO event, after skipping the unused field `seq`.
fn event_after_seq(fields: &mut Fields) -> Result<Packet, FieldError> {
    fields.u64()?;
    event(fields)
}

fn edit(fields: &mut Fields, replaces: bool) -> Result<Edit, FieldError> {
    let (request, room) = (fields.u32()?, RoomKey::new(&fields.namespace()?, &fields.str()?));
    let (epoch, offset) = (fields.str()?.to_string(), fields.u64()?);
    Ok(Edit { request, room, epoch, offset, packet: replaces.then(|| event(fields)).transpose()? })
}

fn broadcast(fields: &mut Fields) -> Result<Broadcast, FieldError> {
    let (target, flags) = target(fields)?;
    Ok(Broadcast { target, volatile: flags & VOLATILE != 0, position: 0, packet: event_after_seq(fields)? })
}

fn retain(fields: &mut Fields) -> Result<Command, FieldError> {
    let (target, flags) = target(fields)?;
    let broadcast = Broadcast { target, volatile: false, position: 0, packet: event(fields)? };
    Ok(if flags & FOR_REPLAY == 0 { Command::RemoveValue(broadcast) } else { Command::StoreValue(broadcast) })
}

fn publish(fields: &mut Fields) -> Result<Publish, FieldError> {
    let (request, number, namespace, room) = (fields.u32()?, fields.u64()?, fields.namespace()?, fields.str()?);
    let (mut except, flags) = (fields.list(Fields::str)?, fields.u8()?);
    let is_for_replay = flags & FOR_REPLAY != 0;
    let rooms = if is_for_replay && room.is_empty() { Vec::new() } else { vec![room.clone()] };
    let types = Types::take(&mut except, flags);
    let target = Target { namespace, rooms, except, local: false, types };
    let broadcast = Broadcast { target, volatile: false, position: 0, packet: event_after_seq(fields)? };
    let submit = (flags & (SUBMIT | RESUBMIT) != 0).then_some(request);
    Ok(Publish { number, room, submit, is_marker: flags & RESUBMIT == 0, is_for_replay, broadcast })
}
