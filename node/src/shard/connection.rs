//! One client connection as its shard holds it: the Engine.IO session, its WebSocket if any, and its sockets.
//!
//! Invariants: the session says which transport messages leave by, and `wire` is what it calls its WebSocket: a candidate
//! while the session polls, the transport afterwards; the poll that waits is answered once.

use std::{net::IpAddr, time::Instant};

use bytes::Bytes;
use bytestring::ByteString;
use protocol::{
    engine::{
        Message,
        frame::{self, FrameError},
        session::{Session as Engine, Transport},
    },
    sid::Sid,
    socketio::{Args, Decoder, OpenEvent, Packet, Parser, TranscodeError, transcode},
};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::{
    shard::{
        client_limiter::Conduct, outbox::behind_max, poll_reply::PollReply, recovery::Session, room::RoomId,
        ws_writer::Wire,
    },
    state::{
        admission::Place,
        auth::{handshake::Headers, identity::Identity},
    },
};

/// A socket: this connection in one namespace.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) namespace: ByteString,
    /// The public id clients see.
    pub(crate) id: ByteString,
    /// Who its client is; `None` = nobody in particular.
    pub(crate) identity: Option<Box<Identity>>,
    pub(crate) rooms: SmallVec<[RoomId; 2]>,
    /// Rooms whose join is not answered, with the token of the question.
    pub(crate) joining: SmallVec<[(RoomId, u64); 1]>,
    /// What it has if its client can come back to it.
    pub(crate) recovery: Option<Box<Session>>,
}

/// See the module.
pub(crate) struct Connection {
    /// Given back with the connection.
    pub(crate) place: Place,
    /// Where its first request came from.
    pub(crate) address: IpAddr,
    /// What the program wants to know of its first request.
    pub(crate) headers: Headers,
    pub(crate) sid: Sid,
    pub(crate) session: Engine,
    pub(crate) decoder: Decoder,
    pub(crate) sockets: SmallVec<[Socket; 1]>,
    pub(crate) wire: Option<Wire>,
    /// Where the open poll's answer goes.
    pub(crate) poll: Option<oneshot::Sender<PollReply>>,
    /// Since its first request, until it joined a namespace.
    pub(crate) connecting_since: Option<Instant>,
    /// Until then all its sockets are whom they were admitted as; `None` = for good.
    pub(crate) known_until: Option<Instant>,
    /// One of them is not, its client was told, and `known_until` is when it is closed.
    pub(crate) told_expired: bool,
    /// The last candidate was to be the transport by then.
    pub(crate) upgrade_by: Option<Instant>,
    /// What the client did lately.
    pub(crate) conduct: Conduct,
    /// When it was opened, in seconds of this process.
    pub(crate) opened: u32,
    /// When it last said something, likewise.
    pub(crate) heard: u32,
    /// The earliest timer that is set for this connection.
    pub(crate) timer_at: Option<Instant>,
    /// Something waits for the end of the turn.
    pub(crate) dirty: bool,
    /// It was told to leave; a polling client learns that by its next poll.
    pub(crate) told: bool,
}

impl Connection {
    /// Its client is in a namespace. If it was in none before: since when it wanted to be in one.
    pub(crate) fn enter(&mut self) -> Option<Instant> {
        self.conduct.set_connected();
        self.connecting_since.take()
    }

    /// Whether messages wait for polls.
    pub(crate) fn polls(&self) -> bool {
        self.session.transport() == Transport::Polling
    }

    /// The WebSocket that messages leave by. Whoever does not poll and has none is on the way out.
    pub(crate) fn direct(&mut self) -> Option<&mut Wire> {
        self.wire.as_mut().filter(|wire| wire.is_transport())
    }

    /// Whether something waits for the client already.
    pub(crate) fn is_busy(&mut self) -> bool {
        let buffered = self.session.buffered_bytes() > 0;
        self.direct().map_or(buffered, |wire| wire.lags())
    }

    /// Whether something waits for the client, and so many `bytes` more would be beyond half of `queue_bytes`: nothing volatile fits
    /// then. The other half is for what it must not miss.
    pub(crate) fn is_full(&self, bytes: usize, queue_bytes: usize) -> bool {
        let wire = self.wire.as_ref().filter(|wire| wire.is_transport());
        let waiting = wire.map_or_else(|| self.session.buffered_bytes(), Wire::behind);
        waiting > 0 && waiting + bytes > queue_bytes / 2
    }

    /// Whether more waits for the client's polls than a WebSocket client may be behind.
    pub(crate) fn polls_too_slowly(&self, queue_bytes: usize) -> bool {
        self.session.is_buffered_beyond(behind_max(queue_bytes))
    }

    /// Stops or resumes the client's input, depending on whether its queue of delayed input is full.
    pub(crate) fn apply_backpressure(&mut self) {
        self.conduct.release_post();
        let is_full = self.conduct.is_full();
        if let Some(wire) = self.direct() {
            wire.line().set_paused(is_full);
        }
    }

    /// Gives one message to the client, by whatever transport it has.
    pub(crate) fn send(&mut self, message: Message) {
        let revision = self.sid.revision();
        match self.direct() {
            Some(wire) => revision.put_message(wire.own(), &message),
            None => self.session.send(message),
        }
    }

    /// How the client writes and wants to be written to.
    pub(crate) fn parser(&self) -> Parser {
        self.decoder.parser()
    }

    /// Gives one Socket.IO packet to the client, as its parser reads it.
    pub(crate) fn send_packet(&mut self, packet: &Packet) {
        let parser = self.parser();
        let packet = packet.encode_as(parser);
        match self.direct() {
            Some(wire) => packet.put_frames(wire.own()),
            None => packet.messages().for_each(|frame| self.session.send(parser.polled(frame))),
        }
    }

    /// Gives one Socket.IO packet to the client; an event of a socket that it can come back to ends with how far it has got.
    /// Whether it was given.
    pub(crate) fn say(&mut self, packet: &Packet) -> bool {
        let Packet::Event { nsp, id: None, args } = packet else {
            self.send_packet(packet);
            return true;
        };
        let session = self.socket(nsp).and_then(|socket| socket.recovery.as_deref());
        match session {
            Some(session) if session.is_live() => {
                let (token, json) = (session.positions.to_token(), args.json.trim_ascii_end());
                let json =
                    json.strip_suffix(']').map_or_else(|| json.to_owned(), |open| format!("{open},\"{token}\"]"));
                let args = Args { json: json.into(), attachments: args.attachments.clone() };
                self.send_packet(&Packet::Event { nsp: nsp.clone(), id: None, args });
            }
            // It is no socket yet, as far as its client knows.
            Some(_) => return false,
            None => self.send_packet(packet),
        }
        true
    }

    /// Gives the client alone what members of a room in that namespace get; if it can come back, with how far it has got.
    ///
    /// # Errors
    /// As `send_payload`.
    pub(crate) fn give(&mut self, namespace: &str, payload: &Bytes) -> Result<(), TranscodeError> {
        match self.socket(namespace).and_then(|socket| socket.recovery.as_deref()) {
            Some(session) if session.is_live() => {
                let token = session.positions.to_token();
                let marked = OpenEvent::of(payload).map(|event| event.with(&token));
                self.send_payload(marked.as_ref().unwrap_or(payload))
            }
            // It is no socket yet, as far as its client knows.
            Some(_) => Ok(()),
            None => self.send_payload(payload),
        }
    }

    /// Gives the client alone what members of a room get.
    ///
    /// # Errors
    /// The payload is none of ours. Nothing was sent, or to a client that polls what came before the damage.
    pub(crate) fn send_payload(&mut self, payload: &Bytes) -> Result<(), TranscodeError> {
        let parser = self.parser();
        let frames = match parser {
            Parser::Json => payload.clone(),
            Parser::MsgPack | Parser::Old => transcode(payload, parser)?,
        };
        Ok(self.send_frames(&frames)?)
    }

    /// Gives the client frames that are as its parser reads them.
    ///
    /// # Errors
    /// They are none. A client that polls got those before the damage.
    pub(crate) fn send_frames(&mut self, frames: &Bytes) -> Result<(), FrameError> {
        let parser = self.parser();
        match self.direct() {
            Some(wire) => wire.own().extend_from_slice(frames),
            None => {
                for frame in frame::messages(frames) {
                    self.session.send(parser.polled(frame?));
                }
            }
        }
        Ok(())
    }

    /// The socket in `namespace`.
    pub(crate) fn socket(&self, namespace: &str) -> Option<&Socket> {
        self.sockets.iter().find(|socket| socket.namespace == namespace)
    }

    /// The socket in `namespace`.
    pub(crate) fn socket_mut(&mut self, namespace: &str) -> Option<&mut Socket> {
        self.sockets.iter_mut().find(|socket| socket.namespace == namespace)
    }
}
