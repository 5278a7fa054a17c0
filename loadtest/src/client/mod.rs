//! A lean Socket.IO client as a value: bytes in, events and bytes out.
//!
//! It parses only what a load test needs and keeps no buffer while nothing is in flight, so that one process can hold as
//! many of them as it may hold sockets. No socket, clock or randomness in here: the worker reads and writes for it.
//!
//! - `handle_bytes` reports every event of the bytes it was given, in order, and keeps only an unfinished rest.
//! - After an error the client is over; the worker closes its sockets.

mod dialect;
mod msgpack;
mod nats;
mod polling;
mod session;
mod upgrading;
mod websocket;

pub(crate) use dialect::{Answer, Dialect, PublishTemplate, Wish};
pub(crate) use session::{Script, Ticket};

use std::rc::Rc;

use protocol::engine::frame::FrameError;
use serde::{Deserialize, Serialize};

use nats::Nats;
use polling::Polling;
use session::Session;
use upgrading::Upgrading;
use websocket::WebSocket;

/// Where the server listens for Engine.IO.
const PATH: &str = "/socket.io/?EIO=4";
/// An HTTP answer whose head is longer than this is not one.
const HTTP_HEAD_MAX: usize = 16 * 1024;

/// How packets travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Transport {
    /// One connection per client.
    WebSocket,
    /// Long-polling first and then a WebSocket, as the official client does unless told otherwise.
    Upgrade,
    /// Two HTTP connections per client: one to wait for packets, one to send them.
    Polling,
}

impl Transport {
    const ALL: [Transport; 3] = [Transport::WebSocket, Transport::Upgrade, Transport::Polling];

    /// The name that people write.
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

    /// Sockets that a client takes at most.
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
    /// How many there are.
    pub(crate) const COUNT: usize = 3;
    /// All, in the order of their index.
    pub(crate) const ALL: [Channel; Channel::COUNT] = [Channel::Main, Channel::Post, Channel::Upgrade];

    /// From 0.
    pub(crate) fn index(self) -> usize {
        match self {
            Channel::Main => 0,
            Channel::Post => 1,
            Channel::Upgrade => 2,
        }
    }
}

/// What the server said.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event<'a> {
    /// The namespace is connected; a member's join request is on its way.
    Connected {
        /// This is the session that the client came back for: it is in its room, and what it missed follows.
        recovered: bool,
    },
    /// The member is in its room.
    Joined {
        /// How many history items came with the answer.
        history: u32,
    },
    /// An event packet, from its type digit on.
    Message(&'a [u8]),
    /// An answer to a publish.
    Answer {
        /// The id the publish had.
        id: u64,
        /// The JSON array of the answer.
        body: &'a [u8],
    },
}

/// Why a client is over.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    /// The HTTP answer is not what was asked for.
    #[error("http: {0}")]
    Http(String),
    /// The WebSocket stream is broken.
    #[error("websocket: {0}")]
    Frame(#[from] FrameError),
    /// A packet that is none.
    #[error("bad packet from the server")]
    Packet,
    /// The namespace or the room said no.
    #[error("refused: {0}")]
    Refused(String),
    /// The server ended the session.
    #[error("closed by the server")]
    Closed,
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
    /// A client that follows `script`, and comes back to the session of `ticket` if the server lets it; its first request is ready to be written on the main channel.
    pub(crate) fn new(transport: Transport, script: Rc<Script>, ticket: Option<Box<Ticket>>) -> Client {
        let wire = match transport {
            _ if script.is_for_nats() => Wire::Nats(Nats::default()),
            Transport::WebSocket => Wire::WebSocket(WebSocket::new(script.host())),
            Transport::Polling => Wire::Polling(Box::new(Polling::new(script.host()))),
            Transport::Upgrade => Wire::Upgrading(Box::new(Upgrading::new(script.host()))),
        };
        Client { session: Session::new(script, ticket), wire }
    }

    /// What it takes to come back to this session; nothing where the server lets nobody.
    pub(crate) fn take_ticket(&mut self) -> Option<Box<Ticket>> {
        self.session.take_ticket()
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

    /// Whether the end of the stream on `channel` is harmless: an idle HTTP connection that can be opened again.
    pub(crate) fn handle_end(&mut self, channel: Channel) -> Result<(), ClientError> {
        match &mut self.wire {
            Wire::WebSocket(_) | Wire::Nats(_) => Err(ClientError::Closed),
            Wire::Polling(polling) => polling.handle_end(channel),
            Wire::Upgrading(upgrading) => upgrading.handle_end(channel),
        }
    }

    /// Whether nothing will be said on `channel` any more, so that it can be closed.
    pub(crate) fn is_done_with(&self, channel: Channel) -> bool {
        match &self.wire {
            Wire::WebSocket(_) | Wire::Polling(_) | Wire::Nats(_) => false,
            Wire::Upgrading(upgrading) => channel != Channel::Upgrade && upgrading.is_done(),
        }
    }

    /// Sends one packet, the concatenation of `parts`, and its attachment.
    ///
    /// # Errors
    /// It is no packet; nothing was sent.
    pub(crate) fn send(&mut self, parts: &[&[u8]], attachment: Option<&[u8]>) -> Result<(), ClientError> {
        let Client { session, wire } = self;
        match wire {
            Wire::WebSocket(websocket) => session.send(websocket.outbox(), parts, attachment),
            Wire::Polling(polling) => session.send(polling.outbox(), parts, attachment).map(|()| polling.tell()),
            Wire::Upgrading(both) => session.send(both.outbox(), parts, attachment).map(|()| both.tell()),
            Wire::Nats(nats) => session.send(nats.outbox(), parts, attachment),
        }
    }

    /// Asks for the room again, if the answer to the first request is still missing. Says whether it did.
    pub(crate) fn join_again(&mut self) -> bool {
        self.session.join_again().is_some_and(|join| self.send(&[&join], None).is_ok())
    }

    /// The channels that this client may have something to say on.
    pub(crate) fn channels(&self) -> &'static [Channel] {
        match &self.wire {
            Wire::WebSocket(_) | Wire::Nats(_) => &[Channel::Main],
            Wire::Polling(_) => &[Channel::Main, Channel::Post],
            Wire::Upgrading(_) => &Channel::ALL,
        }
    }

    /// Bytes to write on `channel`; what was written is to be drained.
    pub(crate) fn output(&mut self, channel: Channel) -> &mut Vec<u8> {
        match &mut self.wire {
            Wire::WebSocket(websocket) => websocket.output(),
            Wire::Polling(polling) => polling.output(channel),
            Wire::Upgrading(upgrading) => upgrading.output(channel),
            Wire::Nats(nats) => nats.output(),
        }
    }
}

/// Reads what was kept and what has come; `read` says how much of it was whole. What has to be kept now.
fn read_whole(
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
    // A finished buffer is freed and not kept.
    if used == rest.len() {
        return Ok(Vec::new());
    }
    rest.drain(..used);
    Ok(rest)
}

#[cfg(test)]
mod tests;
