//! One client connection of a worker: its sockets, protocol state and lifecycle.
//!
//! Sockets are non-blocking and registered once, edge-triggered, for all events. A read that does not fill the buffer
//! has drained the socket, so a typical message costs one system call.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use rustix::event::epoll;
use socket2::{Domain, Protocol, Socket, Type};

use super::receiving::Placement;
use super::stream::Stream;
use super::tracker::Tracker;
use crate::client::{Channel, Client, ClientError, Endpoint, Event, Extras, RecoveryState, Script, Transport};
use crate::util::clock;

/// The lifecycle of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Disconnected,
    /// Between the first SYN and the Socket.IO CONNECT reply.
    Connecting,
    /// Waiting for the join ack.
    Joining,
    /// Connected and, for a member, in its room.
    Ready,
}

/// Why a peer connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// The plan's number of members rose, or the run has just started.
    Planned,
    /// The peer replaces a member that left through churn.
    Replacement,
    /// The peer lost its connection at this time.
    Lost(u64),
}

/// One member or publisher.
#[derive(Debug)]
pub(super) struct Peer {
    /// The peer's room and server.
    pub(super) placement: Placement,
    /// Join requests that were resent in the current connection attempt.
    pub(super) joins_resent: u32,
    pub(super) state: State,
    /// Whether the plan currently requires this peer to be connected.
    pub(super) wanted: bool,
    /// The reason for the latest connection attempt.
    pub(super) reason: Reason,
    /// When `state` began.
    pub(super) since_ns: u64,
    /// Connection attempts since the peer was last in [`State::Ready`].
    pub(super) attempts: u32,
    /// Whether the member has kept its session since the measurement began.
    pub(super) stayed: bool,
    /// Tracks the sequence numbers received in the current measurement.
    pub(super) tracker: Tracker,
    route: Route,
    script: Rc<Script>,
    /// The state needed to recover the lost session.
    recovery: Option<Box<RecoveryState>>,
    client: Option<Client>,
    streams: [Option<Stream>; Channel::COUNT],
}

/// The addresses and transport of a peer.
#[derive(Debug)]
pub(super) struct Route {
    /// The peer's index in the worker, from which its epoll tokens are derived.
    pub(super) index: usize,
    /// The server.
    pub(super) target: Rc<Endpoint>,
    /// The configuration for targets that use TLS.
    pub(super) tls: Option<Arc<rustls::ClientConfig>>,
    /// The local address; `None` lets the kernel choose.
    pub(super) source: Option<IpAddr>,
    pub(super) transport: Transport,
}

/// How much to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadMode {
    /// A single read, for slow readers.
    Once,
    /// Read until the socket is drained.
    All,
    /// Read until the end of stream or error that epoll has signalled.
    ToTheEnd,
}

/// Receive buffer size of a slow reader; small, so that backpressure reaches the server quickly.
const SLOW_RECEIVE_BUFFER: usize = 4096;

impl Peer {
    pub(super) fn new(placement: Placement, route: Route, script: Rc<Script>) -> Peer {
        Peer {
            placement,
            route,
            joins_resent: 0,
            state: State::Disconnected,
            wanted: false,
            reason: Reason::Planned,
            since_ns: 0,
            attempts: 0,
            stayed: false,
            tracker: Tracker::default(),
            script,
            recovery: None,
            client: None,
            streams: [None, None, None],
        }
    }

    /// Changes the state.
    pub(super) fn enter(&mut self, state: State, now_ns: u64) {
        self.state = state;
        self.since_ns = now_ns;
        if state == State::Ready {
            self.tracker.sessions().handle_ready(now_ns);
        }
    }

    /// Starts connecting, and tries to recover the lost session if there is one.
    ///
    /// # Errors
    /// The connection was refused immediately, or no local port or file descriptor is available.
    pub(super) fn connect(&mut self, epoll: &OwnedFd) -> io::Result<()> {
        self.abort_attempt();
        self.attempts += 1;
        self.joins_resent = 0;
        let Route { transport, target, .. } = &self.route;
        self.client = Some(Client::new(*transport, target, Rc::clone(&self.script), self.recovery.clone()));
        self.enter(State::Connecting, clock::now_ns());
        self.open(epoll, Channel::Main)
    }

    /// Gives the next connection the handshake of a journey's user.
    pub(super) fn personalize(&mut self, script: Rc<Script>, extras: Extras) {
        self.script = script;
        Rc::make_mut(&mut self.route.target).extras = Some(extras);
    }

    /// Makes a publisher follow a member's `script` from now on. If it is ready, it sends the join request.
    pub(super) fn join(&mut self, epoll: &OwnedFd, script: &Rc<Script>) -> Result<(), ClientError> {
        self.script = Rc::clone(script);
        let Some(client) = self.client.as_mut().filter(|_| self.state == State::Ready) else {
            self.close();
            return Ok(());
        };
        client.join(Rc::clone(script))?;
        self.reason = Reason::Planned;
        self.enter(State::Joining, clock::now_ns());
        self.flush(epoll)
    }

    /// Whether the client offered compression for its WebSocket and the server declined it.
    pub(super) fn is_compression_declined(&self) -> bool {
        !self.route.target.compression.is_off() && self.client.as_ref().is_some_and(Client::is_uncompressed)
    }

    /// Handles the CONNECT reply.
    pub(super) fn handle_connected(&mut self, recovered: bool) {
        self.recovery = None;
        self.stayed &= recovered;
    }

    /// Handles a lost connection. A member whose session is recoverable is still expected to receive every message.
    pub(super) fn handle_lost(&mut self, now_ns: u64) {
        let (recovery, stayed) = (self.client.as_mut().and_then(Client::take_recovery), self.stayed);
        self.close();
        self.stayed = stayed && recovery.is_some();
        self.recovery = recovery;
        self.reason = Reason::Lost(now_ns);
        self.attempts = 0;
    }

    /// Ends a connection attempt, but keeps the recovery state for the next one.
    pub(super) fn abort_attempt(&mut self) {
        let (recovery, stayed) = (self.recovery.take(), self.stayed);
        self.close();
        (self.recovery, self.stayed) = (recovery, stayed);
    }

    /// Switches to another server after a failed attempt, as a load balancer would.
    pub(super) fn switch_target(&mut self, number: usize, target: Rc<Endpoint>) {
        self.placement.target = number;
        self.route.target = target;
    }

    /// Closes all sockets and drops the session. Epoll events still queued for the peer are ignored.
    pub(super) fn close(&mut self) {
        self.tracker.sessions().handle_closed(clock::now_ns());
        self.streams = [None, None, None];
        self.client = None;
        self.state = State::Disconnected;
        self.stayed = false;
        self.recovery = None;
    }

    /// Sends one packet and its attachments.
    pub(super) fn send(&mut self, epoll: &OwnedFd, parts: &[&[u8]], attachments: &[&[u8]]) -> Result<(), ClientError> {
        let Some(client) = &mut self.client else { return Err(ClientError::Closed) };
        client.send(parts, attachments)?;
        self.flush(epoll)
    }

    /// Resends the join request if its ack is still missing. Returns whether it was resent.
    pub(super) fn resend_join(&mut self, epoll: &OwnedFd) -> Result<bool, ClientError> {
        self.joins_resent += 1;
        let resent = self.client.as_mut().is_some_and(Client::resend_join);
        self.flush(epoll)?;
        Ok(resent)
    }

    /// Reads from `channel` and passes each event to `on_event`, with the time of the read. Returns the number
    /// of bytes read.
    pub(super) fn read(
        &mut self,
        channel: Channel,
        mode: ReadMode,
        scratch: &mut [u8],
        mut on_event: impl FnMut(&mut Tracker, Event<'_>, u64),
    ) -> Result<usize, ClientError> {
        let Peer { tracker, client, streams, .. } = self;
        let (Some(client), Some(stream)) = (client, &mut streams[channel.index()]) else { return Ok(0) };
        let mut total = 0;
        loop {
            let read = stream.read(scratch, |bytes| {
                let now_ns = clock::now_ns();
                client.handle_bytes(channel, bytes, &mut |event| on_event(tracker, event, now_ns))
            })?;
            let Some(length) = read else { return Ok(total) };
            if length == 0 {
                streams[channel.index()] = None;
                return client.handle_end(channel).map(|()| total);
            }
            total += length;
            if mode == ReadMode::Once || (length < scratch.len() && mode == ReadMode::All) {
                return Ok(total);
            }
        }
    }

    /// Writes as much of the client's output as the sockets accept.
    pub(super) fn flush(&mut self, epoll: &OwnedFd) -> Result<(), ClientError> {
        let Some(client) = &self.client else { return Ok(()) };
        for channel in client.channels().iter().copied() {
            let Some(client) = &mut self.client else { return Ok(()) };
            let stream = &mut self.streams[channel.index()];
            if client.take_close(channel) {
                *stream = None;
            }
            if client.output(channel).is_empty() && !stream.as_ref().is_some_and(Stream::wants_write) {
                continue;
            }
            if self.streams[channel.index()].is_none() {
                self.open(epoll, channel).map_err(|error| ClientError::Http(error.to_string()))?;
            }
            self.write(channel)?;
        }
        Ok(())
    }

    fn write(&mut self, channel: Channel) -> Result<(), ClientError> {
        let (Some(client), Some(stream)) = (&mut self.client, &mut self.streams[channel.index()]) else {
            return Ok(());
        };
        let out = client.output(channel);
        let written = stream.write(out)?;
        // Free the empty buffer: thousands of peers write only about once a minute.
        if written == out.len() {
            *out = Vec::new();
        } else {
            out.drain(..written);
        }
        Ok(())
    }

    fn open(&mut self, epoll: &OwnedFd, channel: Channel) -> io::Result<()> {
        self.streams[channel.index()] = Some(self.dial(epoll, token(self.route.index, channel))?);
        Ok(())
    }

    /// Starts a connection to the peer's server, whose epoll events have this `token`.
    pub(super) fn dial(&self, epoll: &OwnedFd, token: u64) -> io::Result<Stream> {
        let target = self.route.target.address;
        let socket = Socket::new(Domain::for_address(target), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        if self.placement.slow {
            socket.set_recv_buffer_size(SLOW_RECEIVE_BUFFER)?;
        }
        if let Some(source) = self.route.source {
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }
        match socket.connect(&target.into()) {
            Ok(()) => {}
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {}
            Err(error) => return Err(error),
        }
        let stream = TcpStream::from(socket);
        let token = epoll::EventData::new_u64(token);
        let everything =
            epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::RDHUP | epoll::EventFlags::ET;
        epoll::add(epoll, &stream, token, everything)?;
        let tls = self.route.tls.as_ref().zip(self.route.target.tls_name.as_deref());
        Stream::new(stream, tls)
    }
}

/// The epoll token for a channel of peer `index`.
pub(super) fn token(index: usize, channel: Channel) -> u64 {
    (index * Channel::COUNT + channel.index()) as u64
}

/// The peer index and channel of an epoll token.
pub(super) fn of_token(token: u64) -> Option<(usize, Channel)> {
    let token = usize::try_from(token).ok()?;
    Some((token / Channel::COUNT, Channel::ALL[token % Channel::COUNT]))
}
