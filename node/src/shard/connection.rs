//! One client connection on its shard: the Engine.IO session, its WebSocket if any, and its sockets.
//!
//! Invariants:
//! - The session determines the transport. `wire` is an upgrade candidate while the session polls, and the transport
//!   afterwards.
//! - A pending poll gets exactly one reply.

pub(crate) mod client_limiter;
pub(crate) mod clients;
pub(crate) mod input_limits;
mod labels;
pub(crate) mod lifecycle;
pub(crate) mod outbox;
mod probe;
pub(crate) mod socket_id;
pub(crate) mod traced;
pub(crate) mod ws_writer;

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

use self::{
    client_limiter::ClientLimiter,
    outbox::behind_max,
    ws_writer::{CloseSignal, Wire},
};
use crate::{
    auth::{handshake::Headers, identity::Identity},
    config::NodeConfig,
    shard::{
        recovery::Session,
        room::RoomId,
        transport::{bodies::Sharing, deflate::Window, poll_reply::PollReply},
    },
    state::admission::SessionPermit,
    trace::{ConnectionId, Subject},
};

/// Up to this size, a polling client keeps its own copy of frames, which takes hardly more memory than sharing.
const SHARED_FRAMES_MIN: usize = 512;

/// A socket: one connection's state in one namespace.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) namespace: ByteString,
    /// The public id that clients see.
    pub(crate) id: ByteString,
    /// The client's identity, or `None` if it is anonymous.
    pub(crate) identity: Option<Box<Identity>>,
    pub(crate) rooms: SmallVec<RoomId, 2>,
    /// Rooms with a pending join, each with the request token.
    pub(crate) joining: Vec<(RoomId, u64)>,
    /// The recovery state, if the socket is recoverable.
    pub(crate) recovery: Option<Box<Session>>,
}

/// The state that a connection needs only while it polls.
#[derive(Default)]
pub(crate) struct Polling {
    /// The sender for the reply to the pending poll.
    pub(crate) poll: Option<oneshot::Sender<PollReply>>,
    /// The deadline for the newest WebSocket to complete its upgrade.
    pub(crate) upgrade_by: Option<Instant>,
    /// The polls so far, up to 255. The handshake is the first.
    polls: u8,
}

impl Polling {
    pub(crate) fn begin_poll(&mut self, reply: oneshot::Sender<PollReply>) {
        self.poll = Some(reply);
        self.polls = self.polls.saturating_add(1);
    }
}

/// One client connection: its Engine.IO session, transport and sockets. What an idle WebSocket does not need is boxed,
/// so that the rest fits the allocator's 512-byte size class.
pub(crate) struct Connection {
    /// The permit under the connection limits, released when the connection is dropped.
    pub(crate) permit: SessionPermit,
    /// The client address of the first request.
    pub(crate) address: IpAddr,
    /// The visitor behind a proxy that is not trusted.
    forwarded_for: Option<Box<IpAddr>>,
    /// The headers and query of the first request that are retained for the handler.
    pub(crate) headers: Headers,
    pub(crate) sid: Sid,
    pub(crate) session: Engine,
    pub(crate) decoder: Decoder,
    pub(crate) sockets: SmallVec<Socket, 1>,
    pub(crate) wire: Option<Wire>,
    /// Allocated by the first poll or upgrade, and freed once a WebSocket is the transport.
    pub(crate) polling: Option<Box<Polling>>,
    /// When the connection was opened. `None` once it has connected to a namespace.
    pub(crate) connecting_since: Option<Box<Instant>>,
    /// When the first auth token of the connection's sockets expires, or `None` if none expires.
    pub(crate) auth_deadline: Option<Box<Instant>>,
    /// Whether the client was notified of an expired token. `auth_deadline` is then the end of the grace period.
    pub(crate) expiry_notified: bool,
    /// The client's rate limits and delayed input.
    pub(crate) limiter: ClientLimiter,
    /// When the connection was opened, in seconds since the shard started.
    pub(crate) opened: u32,
    /// When the client last sent a message, in seconds since the shard started.
    pub(crate) last_input: u32,
    /// The earliest timer that is set for this connection.
    pub(crate) timer_at: Option<Instant>,
    /// Whether the connection has output to flush at the end of the turn.
    pub(crate) dirty: bool,
    /// Whether the node has closed the connection to shed load. A polling client gets the close packet with its next
    /// poll.
    pub(crate) shed: bool,
    close_frames: CloseFrames,
}

/// How a client treats a WebSocket close frame. Some clients only stop reading, and stay connected until their ping
/// timeout or forever.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CloseFrames {
    /// The handshake identifies a client that handles close frames.
    Handled,
    /// The handshake identifies a client that ignores close frames.
    Ignored,
    /// The handshake does not identify the client. `is_bare` is set if its WebSocket request has neither a user agent
    /// nor extensions, like that of the .NET client, which ignores close frames.
    Unknown { is_bare: bool },
}

const _: () = assert!(size_of::<Connection>() <= 512);
impl Connection {
    /// How the node signals a close with this code to the client.
    ///
    /// A client that ignores close frames gets one only for malformed or oversized input, as from a stock server.
    pub(crate) fn close_signal(&self, code: Option<u16>) -> CloseSignal {
        let reports_bad_input = matches!(code, Some(1002 | 1007 | 1009));
        let is_ignored = matches!(self.close_frames, CloseFrames::Ignored | CloseFrames::Unknown { is_bare: true });
        if is_ignored && !reports_bad_input { CloseSignal::HalfClose } else { CloseSignal::Frame(code) }
    }

    /// Records whether the connection's newest WebSocket request has neither a user agent nor extensions (`is_bare`),
    /// which suggests a client that ignores close frames. This applies only under `starling start`, where the node must
    /// behave like a stock Socket.IO server, whose process exits without sending close frames.
    pub(crate) fn note_websocket(&mut self, is_bare: bool, config: &NodeConfig) {
        if let CloseFrames::Unknown { is_bare: noted } = &mut self.close_frames {
            *noted = is_bare && config.has_application();
        }
    }

    /// Records that the client has connected to a namespace. For the first namespace, returns when the connection was
    /// opened.
    pub(crate) fn mark_connected(&mut self) -> Option<Instant> {
        self.limiter.set_connected();
        self.permit.forget_cookie_names();
        self.connecting_since.take().map(|since| *since)
    }

    /// The connection, or one of its sockets, as the trace names it.
    pub(crate) fn subject<'a>(&self, socket: Option<&'a Socket>) -> Subject<'a> {
        Subject {
            connection: Some(ConnectionId::of(&self.sid)),
            address: Some(self.address),
            forwarded_for: self.forwarded_for.as_deref().copied(),
            namespace: socket.map(|socket| &*socket.namespace),
            socket: socket.map(|socket| &*socket.id),
            user: socket.and_then(|socket| socket.identity.as_ref()?.name()),
        }
    }

    /// Whether the client has neither polled nor upgraded since its polling handshake.
    pub(crate) fn has_only_handshake(&self) -> bool {
        self.polling.as_ref().is_some_and(|polling| polling.polls == 1 && polling.upgrade_by.is_none())
    }

    /// Whether the transport is HTTP long-polling.
    pub(crate) fn polls(&self) -> bool {
        self.session.transport() == Transport::Polling
    }

    /// The WebSocket, if it is the transport. A connection that neither polls nor has one is closing.
    pub(crate) fn websocket(&mut self) -> Option<&mut Wire> {
        self.wire.as_mut().filter(|wire| wire.is_transport())
    }

    /// The compression window, if the transport is a WebSocket that has negotiated one.
    pub(crate) fn window(&self) -> Option<Window> {
        self.wire.as_ref().filter(|wire| wire.is_transport())?.handle().window()
    }

    /// Whether output is already queued for the client.
    pub(crate) fn is_busy(&mut self) -> bool {
        let buffered = self.session.buffered_bytes() > 0;
        self.websocket().map_or(buffered, |wire| wire.lags())
    }

    /// Whether output is queued and `bytes` more would exceed half of `queue_bytes`. Volatile messages are then
    /// dropped, which reserves the other half for reliable ones.
    pub(crate) fn is_full(&self, bytes: usize, queue_bytes: usize) -> bool {
        let waiting = self.backlog_bytes();
        waiting > 0 && waiting + bytes > queue_bytes / 2
    }

    /// The size of the output that the transport has not accepted.
    pub(crate) fn backlog_bytes(&self) -> usize {
        let wire = self.wire.as_ref().filter(|wire| wire.is_transport());
        wire.map_or_else(|| self.session.buffered_bytes(), Wire::backlog_bytes)
    }

    /// Whether the output buffered for a polling client exceeds the backlog allowed for a WebSocket client.
    pub(crate) fn polls_too_slowly(&self, queue_bytes: usize) -> bool {
        self.session.is_buffered_beyond(behind_max(queue_bytes))
    }

    /// Stops or resumes the client's input, depending on whether its queue of delayed input is full.
    pub(crate) fn apply_backpressure(&mut self) {
        self.limiter.release_post();
        if let Some(wire) = self.wire.as_ref().filter(|_| !self.polls()) {
            wire.handle().set_paused(self.limiter.is_full());
        }
    }

    /// Sends one Engine.IO message over the current transport.
    pub(crate) fn send(&mut self, message: Message) {
        let revision = self.sid.revision();
        match self.websocket() {
            Some(wire) => wire.put_messages(|out| revision.put_message(out, &message)),
            None => self.session.send(message),
        }
    }

    /// The packet encoding that the client uses in both directions.
    pub(crate) fn parser(&self) -> Parser {
        self.decoder.parser()
    }

    /// Sends one Socket.IO packet, encoded for the client's parser.
    pub(crate) fn send_packet(&mut self, packet: &Packet) {
        let parser = self.parser();
        let packet = packet.encode_as(parser);
        match self.websocket() {
            Some(wire) => wire.put_messages(|out| packet.put_frames(out)),
            None => packet.messages().for_each(|frame| self.session.send(parser.polled(frame))),
        }
    }

    /// Sends one Socket.IO packet, appending the recovery token to an event of a recoverable socket. Returns whether it
    /// was sent.
    pub(crate) fn send_packet_with_token(&mut self, packet: &Packet) -> bool {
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
            // The client has not received its CONNECT reply yet.
            Some(_) => return false,
            None => self.send_packet(packet),
        }
        true
    }

    /// Sends a room payload to this client only, appending the recovery token if its socket in `namespace` is
    /// recoverable.
    ///
    /// # Errors
    /// As `send_payload`.
    pub(crate) fn send_payload_with_token(&mut self, namespace: &str, payload: &Bytes) -> Result<(), TranscodeError> {
        match self.socket(namespace).and_then(|socket| socket.recovery.as_deref()) {
            Some(session) if session.is_live() => {
                let token = session.positions.to_token();
                let with_token = OpenEvent::of(payload).map(|event| event.with(&token));
                self.send_payload(with_token.as_ref().unwrap_or(payload))
            }
            // The client has not received its CONNECT reply yet.
            Some(_) => Ok(()),
            None => self.send_payload(payload),
        }
    }

    /// Sends a room payload to this client only, transcoded for its parser.
    ///
    /// # Errors
    /// The payload is malformed. Nothing was sent, except that a polling client gets the messages before the malformed
    /// one.
    pub(crate) fn send_payload(&mut self, payload: &Bytes) -> Result<(), TranscodeError> {
        self.send_payload_sharing(payload, None)
    }

    /// Sends a room payload. With `sharing`, its long messages wait for a poll in memory that other clients share.
    ///
    /// # Errors
    /// As `send_payload`.
    pub(crate) fn send_payload_sharing(
        &mut self,
        payload: &Bytes,
        sharing: Option<Sharing<'_>>,
    ) -> Result<(), TranscodeError> {
        let parser = self.parser();
        let frames = match parser {
            Parser::Json => payload.clone(),
            Parser::MsgPack | Parser::Old => transcode(payload, parser)?,
        };
        Ok(self.send_frames(&frames, sharing)?)
    }

    /// Sends WebSocket frames that are already encoded for the client's parser. `sharing` applies to a polling client.
    ///
    /// # Errors
    /// The frames are malformed. A polling client gets those before the malformed one.
    pub(crate) fn send_frames(&mut self, frames: &Bytes, mut sharing: Option<Sharing<'_>>) -> Result<(), FrameError> {
        let (parser, polls) = (self.parser(), self.polls());
        match self.websocket() {
            Some(wire) => wire.put_messages(|out| out.extend_from_slice(frames)),
            None if !polls => {}
            None => {
                for frame in frame::messages(frames) {
                    let message = parser.polled(frame?);
                    match sharing.as_mut().filter(|_| frames.len() > SHARED_FRAMES_MIN) {
                        Some(sharing) => {
                            // A short message is copied too, because a slice would keep all the frames in memory.
                            let body = sharing.body_of_message(&message).unwrap_or_default();
                            self.session.send_sharing(message, &body);
                        }
                        None => self.session.send(message),
                    }
                }
            }
        }
        Ok(())
    }

    pub(crate) fn socket(&self, namespace: &str) -> Option<&Socket> {
        self.sockets.iter().find(|socket| socket.namespace == namespace)
    }

    pub(crate) fn socket_mut(&mut self, namespace: &str) -> Option<&mut Socket> {
        self.sockets.iter_mut().find(|socket| socket.namespace == namespace)
    }
}
