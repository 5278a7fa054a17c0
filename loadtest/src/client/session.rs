//! The transport-independent Socket.IO layer of a client: connect, join and receive.
//!
//! Packets here are Engine.IO text packets, starting at the type digit (`2`, `40`, `42["m","…"]`).

use std::rc::Rc;

use serde::Deserialize;

use super::dialect::{Dialect, JoinOptions};
use super::{ClientError, Event, msgpack, packet};

/// The ack id of a join request. A client publishes only after it has joined, so publishes can use the same id.
const JOIN_ID: u64 = 0;

/// The connect and join packets of a client, shared by all clients of a room.
#[derive(Debug)]
pub(crate) struct Script {
    dialect: Dialect,
    msgpack: bool,
    connect: Vec<u8>,
    /// Whether the client is in a room once it is ready.
    is_member: bool,
    /// `None` for a publisher, and if the server itself chooses the room.
    join: Option<Rc<[u8]>>,
}

impl Script {
    /// The script of a member: connects to `namespace` and joins a room.
    pub(crate) fn member(dialect: &Dialect, namespace: &str, options: &JoinOptions<'_>) -> Script {
        let join = dialect.join_packet(namespace, JOIN_ID, options);
        Script { is_member: true, join: join.map(Into::into), ..Script::publisher(dialect, namespace) }
    }

    /// The script of a publisher: only connects to `namespace`.
    pub(crate) fn publisher(dialect: &Dialect, namespace: &str) -> Script {
        Script {
            dialect: dialect.clone(),
            msgpack: false,
            connect: dialect.connect_packet(namespace),
            is_member: false,
            join: None,
        }
    }

    /// Adds an auth payload to the CONNECT packet. `auth` is a JSON object or empty.
    pub(crate) fn with_auth(mut self, auth: &str) -> Script {
        self.connect.extend_from_slice(auth.as_bytes());
        self
    }

    /// Selects the msgpack or JSON parser.
    pub(crate) fn with_msgpack(self, msgpack: bool) -> Script {
        Script { msgpack, ..self }
    }

    fn is_for_journey(&self) -> bool {
        matches!(self.dialect, Dialect::Journey)
    }

    /// Whether the script is for a NATS server.
    pub(super) fn is_for_nats(&self) -> bool {
        self.dialect.is_nats()
    }
}

/// The private session id and last offset that a client sends for connection state recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecoveryState {
    pid: String,
    /// The recovery offset of the last event; empty if there was no event.
    offset: Vec<u8>,
}

impl RecoveryState {
    /// Stores the recovery offset, which the server appends to every event as its last argument.
    fn record_offset(&mut self, packet: &[u8]) {
        let last = packet.strip_suffix(b"\"]").and_then(|rest| Some(&rest[memchr::memrchr(b'"', rest)? + 1..]));
        if let Some(last) = last {
            self.offset.clear();
            self.offset.extend_from_slice(last);
        }
    }

    /// Returns the CONNECT packet with `pid` and `offset` added to its auth payload.
    fn connect_packet(&self, connect: &[u8]) -> Vec<u8> {
        let object = connect.strip_suffix(b"}").unwrap_or(connect);
        let comma: &[u8] = if object.ends_with(b"{") { b"" } else { b"," };
        let pid = [b"\"pid\":\"", self.pid.as_bytes(), b"\""].concat();
        let offset = match self.offset.as_slice() {
            [] => Vec::new(),
            offset => [b",\"offset\":\"", offset, b"\""].concat(),
        };
        [object, comma, &pid, &offset, b"}"].concat()
    }
}

#[derive(Deserialize)]
struct ConnectReply {
    pid: Option<String>,
}

/// The Socket.IO state of one client, which connects and joins with the packets of its [`Script`].
#[derive(Debug)]
pub(super) struct Session {
    script: Rc<Script>,
    stage: Stage,
    probed: bool,
    /// Recovery state of the previous session until the CONNECT reply arrives, then of this session.
    recovery: Option<Box<RecoveryState>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Opening,
    Connecting,
    Joining,
    Ready,
}

/// A transport's output buffer, with functions that append a text packet or binary message to it.
pub(super) struct Outbox<'a> {
    pub(super) out: &'a mut Vec<u8>,
    pub(super) put: fn(&mut Vec<u8>, &[&[u8]]),
    pub(super) put_binary: fn(&mut Vec<u8>, &[u8]),
}

impl Session {
    pub(super) fn new(script: Rc<Script>, recovery: Option<Box<RecoveryState>>) -> Session {
        Session { script, stage: Stage::Opening, probed: false, recovery }
    }

    /// Takes the state needed to recover this session, if the server offers recovery.
    pub(super) fn take_recovery(&mut self) -> Option<Box<RecoveryState>> {
        self.recovery.take()
    }

    /// Whether the server has replied to the upgrade probe.
    pub(super) fn is_probed(&self) -> bool {
        self.probed
    }

    /// Switches to the `script` of a member. The caller sends the [pending join](Session::pending_join).
    pub(super) fn start_joining(&mut self, script: Rc<Script>) {
        self.script = script;
        self.stage = Stage::Joining;
    }

    /// The join packet, if its ack is still missing.
    pub(super) fn pending_join(&self) -> Option<Rc<[u8]>> {
        self.script.join.clone().filter(|_| self.stage == Stage::Joining)
    }

    /// Encodes a Socket.IO packet (the concatenation of `parts`) and its attachments into `outbox`.
    ///
    /// # Errors
    /// The packet cannot be encoded; nothing was appended.
    pub(super) fn send(&self, outbox: Outbox<'_>, parts: &[&[u8]], attachments: &[&[u8]]) -> Result<(), ClientError> {
        let Outbox { out, put, put_binary } = outbox;
        if self.script.msgpack {
            put_binary(out, &msgpack::pack(parts, attachments)?);
            return Ok(());
        }
        put(out, parts);
        attachments.iter().for_each(|bytes| put_binary(out, bytes));
        Ok(())
    }

    /// Handles a binary message: a msgpack packet, or with the JSON parser an attachment, which is always a payload.
    ///
    /// # Errors
    /// As [`Session::handle_packet`].
    pub(super) fn handle_binary(
        &mut self,
        bytes: &[u8],
        outbox: Outbox<'_>,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        // A recoverable session must decode events to read their recovery offset, and a journey to match them.
        let decodes = self.recovery.is_some() || self.script.is_for_journey();
        if !self.script.msgpack || (!decodes && msgpack::is_event(bytes)) {
            on_event(Event::Message(bytes));
            return Ok(());
        }
        let (packet, attachments) = msgpack::unpack(bytes)?;
        self.handle_packet(&packet, outbox, on_event)?;
        attachments.iter().for_each(|payload| on_event(Event::Message(payload)));
        Ok(())
    }

    /// Handles one packet: writes any reply to `outbox` and reports events to `on_event`.
    ///
    /// # Errors
    /// The server ended or refused the session, or sent an invalid packet.
    pub(super) fn handle_packet(
        &mut self,
        packet: &[u8],
        outbox: Outbox<'_>,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        match packet {
            // Only a journey needs the header of a binary packet.
            [b'4', b'5' | b'6', ..] if !self.script.is_for_journey() => {}
            [b'4', b'2' | b'5', ..] => {
                if let Some(recovery) = &mut self.recovery {
                    recovery.record_offset(packet);
                }
                on_event(Event::Message(packet));
            }
            [b'4', b'3' | b'6', ..] => self.handle_ack(packet, on_event)?,
            [b'2', rest @ ..] => (outbox.put)(outbox.out, &[b"3", rest]),
            b"3probe" => self.probed = true,
            [b'0', ..] if self.stage == Stage::Opening => {
                self.stage = Stage::Connecting;
                match &self.recovery {
                    Some(recovery) => self.send(outbox, &[&recovery.connect_packet(&self.script.connect)], &[])?,
                    None => self.send(outbox, &[&self.script.connect], &[])?,
                }
            }
            [b'4', b'0', ..] if self.stage == Stage::Connecting => {
                let recovered = self.handle_connect_reply(packet);
                on_event(Event::Connected { recovered });
                self.stage = match &self.script.join {
                    Some(join) if !recovered => {
                        self.send(outbox, &[join], &[])?;
                        Stage::Joining
                    }
                    None if self.script.is_member && !recovered => {
                        on_event(Event::Joined { history: 0 });
                        Stage::Ready
                    }
                    Some(_) | None => Stage::Ready,
                };
            }
            [b'4', b'4', reason @ ..] => {
                return Err(ClientError::Refused(String::from_utf8_lossy(reason).into_owned()));
            }
            [b'1', ..] | [b'4', b'1', ..] => return Err(ClientError::Closed),
            // A noop needs no handling.
            [b'6', ..] => {}
            _ => return Err(ClientError::Packet),
        }
        Ok(())
    }

    /// Stores the private session id from the CONNECT reply. Returns whether the previous session was recovered.
    fn handle_connect_reply(&mut self, packet: &[u8]) -> bool {
        // A client without an auth payload does not use recovery, so skip parsing the reply.
        if !self.script.connect.ends_with(b"}") {
            return false;
        }
        let reply = memchr::memchr(b'{', packet).and_then(|start| serde_json::from_slice(&packet[start..]).ok());
        let before = self.recovery.take();
        let Some(ConnectReply { pid: Some(pid) }) = reply else { return false };
        let recovered = before.as_ref().is_some_and(|before| before.pid == pid);
        self.recovery = if recovered { before } else { Some(Box::new(RecoveryState { pid, offset: Vec::new() })) };
        recovered
    }

    fn handle_ack(&mut self, ack: &[u8], on_event: &mut impl FnMut(Event<'_>)) -> Result<(), ClientError> {
        let Some((Some(id), body)) = packet::split(ack) else { return Err(ClientError::Packet) };
        if self.stage != Stage::Joining || id != JOIN_ID {
            on_event(Event::Ack { id, body });
            return Ok(());
        }
        let ack = self.script.dialect.parse_ack(body);
        match ack.refusal {
            Some(code) => Err(ClientError::Refused(code)),
            None => {
                self.stage = Stage::Ready;
                on_event(Event::Joined { history: ack.history });
                Ok(())
            }
        }
    }
}
