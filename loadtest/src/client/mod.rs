//! A minimal sans-I/O Socket.IO client: bytes in, events and bytes out.
//!
//! It parses only what a load test needs and holds no buffer while idle, so one process can run as many clients as it
//! can open sockets. The worker does all I/O and timekeeping.
//!
//! - `handle_bytes` reports every complete event in order, and buffers only a trailing incomplete one.
//! - After an error the client is unusable, and the worker closes its sockets.

pub(crate) mod advice;
mod cookies;
mod deflate;
mod dialect;
mod endpoint;
mod http;
mod msgpack;
mod nats;
mod packet;
mod polling;
mod request;
mod session;
mod upgrading;
mod websocket;

pub(crate) use cookies::Cookies;
pub(crate) use dialect::{Ack, Dialect, JoinOptions, PublishTemplate, prefix};
pub(crate) use endpoint::{Compression, DEFAULT_PATH, Endpoint};
pub(crate) use packet::{ServerEvent, attachment_count};
pub(crate) use request::{Call, Extras, Request, Response, encode_form, encode_value};
pub(crate) use session::{RecoveryState, Script};
pub(crate) use websocket::{MASK, upgrade_request};

use std::rc::Rc;

use protocol::engine::frame::FrameError;
use serde::{Deserialize, Serialize};

use nats::Nats;
use polling::Polling;
use session::Session;
use upgrading::Upgrading;
use websocket::WebSocket;

/// Maximum size of a polling response or of an inflated message.
const MESSAGE_MAX: usize = 256 << 20;
/// Maximum size of an HTTP response head.
const HTTP_HEAD_MAX: usize = 16 * 1024;

/// An Engine.IO transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Transport {
    /// One connection per client.
    WebSocket,
    /// Long-polling, then an upgrade to WebSocket, which is the official client's default.
    Upgrade,
    /// Two HTTP connections per client: one to wait for packets, one to send them.
    Polling,
}

impl Transport {
    const ALL: [Transport; 3] = [Transport::WebSocket, Transport::Upgrade, Transport::Polling];

    /// The name used on the command line and in scenario files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Transport::WebSocket => "websocket",
            Transport::Upgrade => "upgrade",
            Transport::Polling => "polling",
        }
    }

    /// The transport of this name.
    pub(crate) fn from_name(name: &str) -> Option<Transport> {
        Transport::ALL.into_iter().find(|transport| transport.name().eq_ignore_ascii_case(name))
    }

    /// The maximum number of TCP connections that one client uses.
    pub(crate) fn sockets(self) -> u32 {
        match self {
            Transport::WebSocket => 1,
            Transport::Upgrade => 3,
            Transport::Polling => 2,
        }
    }
}

/// One of the TCP connections of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    /// The WebSocket, or the connection that polls.
    Main,
    /// The connection that posts; only polling has it.
    Post,
    /// The WebSocket that takes over from polling.
    Upgrade,
}

impl Channel {
    pub(crate) const COUNT: usize = 3;
    /// All channels, ordered by index.
    pub(crate) const ALL: [Channel; Channel::COUNT] = [Channel::Main, Channel::Post, Channel::Upgrade];

    /// The channel's position in [`Channel::ALL`].
    pub(crate) fn index(self) -> usize {
        self as usize
    }
}

/// An event decoded from the server's bytes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event<'a> {
    /// The namespace is connected. A member then sends its join request, unless its session was recovered.
    Connected {
        /// The previous session was recovered: the client is in its room, and missed messages follow.
        recovered: bool,
    },
    /// The member is in its room.
    Joined {
        /// The number of history items in the join ack.
        history: u32,
    },
    /// A message from the server: an event packet with its type prefix (`42…`), a binary message, or a NATS payload.
    Message(&'a [u8]),
    /// The ack of a publish.
    Ack {
        id: u64,
        /// The JSON array of the ack.
        body: &'a [u8],
    },
}

/// An error that ends a client's connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    /// An unexpected HTTP response, or a socket error.
    #[error("http: {0}")]
    Http(String),
    /// The TLS handshake or session failed.
    #[error("tls: {0}")]
    Tls(String),
    /// A compressed message cannot be inflated.
    #[error("permessage-deflate: {0}")]
    Compression(String),
    /// The WebSocket stream is broken.
    #[error("websocket: {0}")]
    Frame(#[from] FrameError),
    /// A malformed or unexpected packet.
    #[error("bad packet from the server")]
    Packet,
    /// The server refused the namespace connection or the join.
    #[error("refused: {0}")]
    Refused(String),
    /// The server ended the session.
    #[error("closed by the server")]
    Closed,
    /// The server closed the WebSocket because of an error or a limit.
    #[error("closed by the server with code {0}")]
    ClosedWith(String),
}

/// One Socket.IO connection.
#[derive(Debug)]
pub(crate) struct Client {
    session: Session,
    wire: Wire,
}

#[derive(Debug)]
enum Wire {
    WebSocket(WebSocket),
    Polling(Box<Polling>),
    Upgrading(Box<Upgrading>),
    Nats(Nats),
}

impl Client {
    /// Creates a client that follows `script`, and tries to recover the session of `recovery` if given. Its first
    /// request is ready to be written on the main channel.
    pub(crate) fn new(
        transport: Transport,
        endpoint: &Rc<Endpoint>,
        script: Rc<Script>,
        recovery: Option<Box<RecoveryState>>,
    ) -> Client {
        let wire = match transport {
            _ if script.is_for_nats() => Wire::Nats(Nats::default()),
            Transport::WebSocket => Wire::WebSocket(WebSocket::new(endpoint, None)),
            Transport::Polling => Wire::Polling(Box::new(Polling::new(endpoint))),
            Transport::Upgrade => Wire::Upgrading(Box::new(Upgrading::new(endpoint))),
        };
        Client { session: Session::new(script, recovery), wire }
    }

    /// Takes the state needed to recover this session; `None` if the server does not offer recovery.
    pub(crate) fn take_recovery(&mut self) -> Option<Box<RecoveryState>> {
        self.session.take_recovery()
    }

    /// Takes bytes that arrived on `channel`.
    ///
    /// # Errors
    /// The connection cannot go on; close its sockets.
    pub(crate) fn handle_bytes(
        &mut self,
        channel: Channel,
        bytes: &[u8],
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        match &mut self.wire {
            Wire::WebSocket(websocket) => websocket.handle_bytes(bytes, &mut self.session, on_event),
            Wire::Polling(polling) => polling.handle_bytes(channel, bytes, &mut self.session, on_event),
            Wire::Upgrading(upgrading) => upgrading.handle_bytes(channel, bytes, &mut self.session, on_event),
            Wire::Nats(nats) => nats.handle_bytes(bytes, &mut self.session, on_event),
        }
    }

    /// Handles end of stream on `channel`. This is an error unless it is an idle HTTP connection that can be reopened.
    pub(crate) fn handle_end(&mut self, channel: Channel) -> Result<(), ClientError> {
        match &mut self.wire {
            Wire::WebSocket(websocket) => Err(websocket.end_error()),
            Wire::Nats(_) => Err(ClientError::Closed),
            Wire::Polling(polling) => polling.handle_end(channel),
            Wire::Upgrading(upgrading) => upgrading.handle_end(channel),
        }
    }

    /// Whether the connection of `channel` must be closed now. Further output on it needs a new connection.
    pub(crate) fn take_close(&mut self, channel: Channel) -> bool {
        match &mut self.wire {
            Wire::WebSocket(_) | Wire::Nats(_) => false,
            Wire::Polling(polling) => polling.take_close(channel),
            Wire::Upgrading(upgrading) => upgrading.take_close(channel),
        }
    }

    /// Whether the client's WebSocket is open without compression.
    pub(crate) fn is_uncompressed(&self) -> bool {
        match &self.wire {
            Wire::WebSocket(websocket) => websocket.is_uncompressed(),
            Wire::Polling(_) | Wire::Upgrading(_) | Wire::Nats(_) => false,
        }
    }

    /// Makes a connected client without a room follow the member's `script`, and sends its join request.
    ///
    /// # Errors
    /// The request cannot be encoded.
    pub(crate) fn join(&mut self, script: Rc<Script>) -> Result<(), ClientError> {
        self.session.start_joining(script);
        self.session.pending_join().map_or(Ok(()), |join| self.send(&[&join], &[]))
    }

    /// Sends one packet, the concatenation of `parts`, and its attachments.
    ///
    /// # Errors
    /// The packet cannot be encoded; nothing was sent.
    pub(crate) fn send(&mut self, parts: &[&[u8]], attachments: &[&[u8]]) -> Result<(), ClientError> {
        let Client { session, wire } = self;
        match wire {
            Wire::WebSocket(websocket) => session.send(websocket.outbox(), parts, attachments),
            Wire::Polling(polling) => session.send(polling.outbox(), parts, attachments).map(|()| polling.flush()),
            Wire::Upgrading(both) => session.send(both.outbox(), parts, attachments).map(|()| both.flush()),
            Wire::Nats(nats) => session.send(nats.outbox(), parts, attachments),
        }
    }

    /// Resends the join request if its ack is still missing. Returns whether it was resent.
    pub(crate) fn resend_join(&mut self) -> bool {
        self.session.pending_join().is_some_and(|join| self.send(&[&join], &[]).is_ok())
    }

    /// The channels on which this client may have output.
    pub(crate) fn channels(&self) -> &'static [Channel] {
        match &self.wire {
            Wire::WebSocket(_) | Wire::Nats(_) => &[Channel::Main],
            Wire::Polling(_) => &[Channel::Main, Channel::Post],
            Wire::Upgrading(_) => &Channel::ALL,
        }
    }

    /// The output buffer of `channel`. The caller removes the bytes that it writes.
    pub(crate) fn output(&mut self, channel: Channel) -> &mut Vec<u8> {
        match &mut self.wire {
            Wire::WebSocket(websocket) => websocket.output(),
            Wire::Polling(polling) => polling.output(channel),
            Wire::Upgrading(upgrading) => upgrading.output(channel),
            Wire::Nats(nats) => nats.output(),
        }
    }
}

/// Passes the buffered `rest` and the new `bytes` to `read`, which returns how many it consumed. Returns the remainder.
fn read_buffered(
    mut rest: Vec<u8>,
    bytes: &[u8],
    read: impl FnOnce(&[u8]) -> Result<usize, ClientError>,
) -> Result<Vec<u8>, ClientError> {
    if rest.is_empty() {
        let used = read(bytes)?;
        return Ok(bytes[used..].to_vec());
    }
    rest.extend_from_slice(bytes);
    let used = read(&rest)?;
    // Free an empty buffer, so that idle clients hold no memory.
    if used == rest.len() {
        return Ok(Vec::new());
    }
    rest.drain(..used);
    Ok(rest)
}

#[cfg(test)]
mod tests;
