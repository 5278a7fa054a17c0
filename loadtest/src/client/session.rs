//! The Socket.IO half of a client: connect, join, receive; the same over every transport.
//!
//! Packets here are Engine.IO packets as text, from the type digit on (`2`, `40`, `42["m","…"]`).

use std::rc::Rc;

use serde::Deserialize;

use super::{ClientError, Event, msgpack};
use crate::client::dialect::{Dialect, Wish};

/// The ack id of a join. A member publishes nothing, so no publish can have the same.
const JOIN_ID: u64 = 0;

/// What a client does once it is connected; shared by all that do the same.
#[derive(Debug)]
pub(crate) struct Script {
    host: String,
    dialect: Dialect,
    msgpack: bool,
    connect: Vec<u8>,
    join: Option<Rc<[u8]>>,
}

impl Script {
    /// A member: joins a room of `namespace`, with that wish.
    pub(crate) fn member(host: &str, dialect: &Dialect, namespace: &str, wish: &Wish<'_>) -> Script {
        let join = dialect.join_packet(namespace, JOIN_ID, wish);
        Script { join: Some(join.into()), ..Script::publisher(host, dialect, namespace) }
    }

    /// A publisher: only connects to `namespace`.
    pub(crate) fn publisher(host: &str, dialect: &Dialect, namespace: &str) -> Script {
        Script {
            host: host.to_owned(),
            dialect: dialect.clone(),
            msgpack: false,
            connect: dialect.connect_packet(namespace),
            join: None,
        }
    }

    /// The same, saying this of itself when it connects: a JSON object, or nothing.
    pub(crate) fn with_auth(mut self, auth: &str) -> Script {
        self.connect.extend_from_slice(auth.as_bytes());
        self
    }

    /// The same with the msgpack parser, or without.
    pub(crate) fn with_msgpack(self, msgpack: bool) -> Script {
        Script { msgpack, ..self }
    }

    /// Whether it is for no Socket.IO server.
    pub(super) fn is_for_nats(&self) -> bool {
        self.dialect == Dialect::Nats
    }

    /// The value of the `Host` header.
    pub(super) fn host(&self) -> &str {
        &self.host
    }
}

/// With what a client comes back to its session: who it was, and how far it had got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    pid: String,
    /// The last argument of the last event, as it was; empty if there was none.
    offset: Vec<u8>,
}

impl Ticket {
    /// Remembers how far the client has got: the last argument, which the server adds to every event.
    fn note(&mut self, packet: &[u8]) {
        let last = packet.strip_suffix(b"\"]").and_then(|rest| Some(&rest[memchr::memrchr(b'"', rest)? + 1..]));
        if let Some(last) = last {
            self.offset.clear();
            self.offset.extend_from_slice(last);
        }
    }

    /// The packet that connects, with this shown in it.
    fn shown_with(&self, connect: &[u8]) -> Vec<u8> {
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
struct Welcome {
    pid: Option<String>,
}

/// One client's progress through its script.
#[derive(Debug)]
pub(super) struct Session {
    script: Rc<Script>,
    stage: Stage,
    probed: bool,
    /// Of this connection once it is welcome, before that of the one that it follows.
    ticket: Option<Box<Ticket>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Opening,
    Connecting,
    Joining,
    Ready,
}

/// A transport's output, and how to append one packet of text, or bytes, to it.
pub(super) struct Outbox<'a> {
    pub(super) out: &'a mut Vec<u8>,
    pub(super) put: fn(&mut Vec<u8>, &[&[u8]]),
    pub(super) put_binary: fn(&mut Vec<u8>, &[u8]),
}

impl Session {
    pub(super) fn new(script: Rc<Script>, ticket: Option<Box<Ticket>>) -> Session {
        Session { script, stage: Stage::Opening, probed: false, ticket }
    }

    /// What it takes to come back, if the server lets anybody.
    pub(super) fn take_ticket(&mut self) -> Option<Box<Ticket>> {
        self.ticket.take()
    }

    /// Whether the server has answered the probe of a second transport.
    pub(super) fn is_probed(&self) -> bool {
        self.probed
    }

    /// The join packet, while its answer is awaited.
    pub(super) fn join_again(&self) -> Option<Rc<[u8]>> {
        self.script.join.clone().filter(|_| self.stage == Stage::Joining)
    }

    /// Appends a Socket.IO packet, the concatenation of `parts`, and its attachment, as the client's parser writes them.
    ///
    /// # Errors
    /// It is no packet; nothing was appended.
    pub(super) fn send(
        &self,
        outbox: Outbox<'_>,
        parts: &[&[u8]],
        attachment: Option<&[u8]>,
    ) -> Result<(), ClientError> {
        let Outbox { out, put, put_binary } = outbox;
        if self.script.msgpack {
            put_binary(out, &msgpack::pack(parts, attachment)?);
            return Ok(());
        }
        put(out, parts);
        attachment.into_iter().for_each(|bytes| put_binary(out, bytes));
        Ok(())
    }

    /// Takes a binary message: a packet in msgpack, or else an attachment, and all that is attached to anything here are payloads.
    ///
    /// # Errors
    /// As [`Session::handle_packet`].
    pub(super) fn handle_binary(
        &mut self,
        bytes: &[u8],
        outbox: Outbox<'_>,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        // Who may come back has to read how far it has got.
        if !self.script.msgpack || (self.ticket.is_none() && msgpack::is_event(bytes)) {
            on_event(Event::Message(bytes));
            return Ok(());
        }
        let (packet, attachments) = msgpack::unpack(bytes)?;
        self.handle_packet(&packet, outbox, on_event)?;
        attachments.iter().for_each(|payload| on_event(Event::Message(payload)));
        Ok(())
    }

    /// Takes one packet, answers into `outbox` and reports what it means.
    ///
    /// # Errors
    /// The server ended the session, refused it, or sent something that is no packet.
    pub(super) fn handle_packet(
        &mut self,
        packet: &[u8],
        outbox: Outbox<'_>,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        match packet {
            [b'4', b'2', ..] => {
                if let Some(ticket) = &mut self.ticket {
                    ticket.note(packet);
                }
                on_event(Event::Message(packet));
            }
            [b'4', b'3', answer @ ..] => self.handle_answer(answer, on_event)?,
            [b'2', rest @ ..] => (outbox.put)(outbox.out, &[b"3", rest]),
            b"3probe" => self.probed = true,
            [b'0', ..] if self.stage == Stage::Opening => {
                self.stage = Stage::Connecting;
                match &self.ticket {
                    Some(ticket) => self.send(outbox, &[&ticket.shown_with(&self.script.connect)], None)?,
                    None => self.send(outbox, &[&self.script.connect], None)?,
                }
            }
            [b'4', b'0', ..] if self.stage == Stage::Connecting => {
                let recovered = self.handle_welcome(packet);
                on_event(Event::Connected { recovered });
                self.stage = match &self.script.join {
                    Some(join) if !recovered => {
                        self.send(outbox, &[join], None)?;
                        Stage::Joining
                    }
                    Some(_) | None => Stage::Ready,
                };
            }
            [b'4', b'4', reason @ ..] => {
                return Err(ClientError::Refused(String::from_utf8_lossy(reason).into_owned()));
            }
            [b'1', ..] | [b'4', b'1', ..] => return Err(ClientError::Closed),
            // A binary header, a noop: nothing that this tool asked for, and nothing wrong.
            [b'4', b'5' | b'6', ..] | [b'6', ..] => {}
            _ => return Err(ClientError::Packet),
        }
        Ok(())
    }

    /// Keeps what the server gives to come back with; whether this is the session that was asked for.
    fn handle_welcome(&mut self, packet: &[u8]) -> bool {
        // Who says nothing of itself cannot come back, and thousands say nothing.
        if !self.script.connect.ends_with(b"}") {
            return false;
        }
        let welcome = memchr::memchr(b'{', packet).and_then(|start| serde_json::from_slice(&packet[start..]).ok());
        let before = self.ticket.take();
        let Some(Welcome { pid: Some(pid) }) = welcome else { return false };
        let recovered = before.as_ref().is_some_and(|before| before.pid == pid);
        self.ticket = if recovered { before } else { Some(Box::new(Ticket { pid, offset: Vec::new() })) };
        recovered
    }

    fn handle_answer(&mut self, answer: &[u8], on_event: &mut impl FnMut(Event<'_>)) -> Result<(), ClientError> {
        let (id, body) = split_answer(answer).ok_or(ClientError::Packet)?;
        if self.stage != Stage::Joining || id != JOIN_ID {
            on_event(Event::Answer { id, body });
            return Ok(());
        }
        let answer = self.script.dialect.answer(body);
        match answer.refusal {
            Some(code) => Err(ClientError::Refused(code)),
            None => {
                self.stage = Stage::Ready;
                on_event(Event::Joined { history: answer.history });
                Ok(())
            }
        }
    }
}

/// `[/namespace,]id[…]` as the id and the array.
fn split_answer(answer: &[u8]) -> Option<(u64, &[u8])> {
    let answer = match answer.first()? {
        b'/' => &answer[memchr::memchr(b',', answer)? + 1..],
        _ => answer,
    };
    let digits = answer.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let id = std::str::from_utf8(&answer[..digits]).ok()?.parse().ok()?;
    Some((id, &answer[digits..]))
}
