//! A session that begins with long-polling and goes on over a WebSocket, as the official client's does.
//!
//! The WebSocket is opened as soon as the session is, and probed; then no further poll is made, and once the last one has
//! been answered the WebSocket takes over. Nothing is sent or received twice: each packet leaves on one of the two.

use super::polling::Polling;
use super::session::{Outbox, Session};
use super::websocket::WebSocket;
use super::{Channel, ClientError, Event};

/// Where the change of transports is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The WebSocket is not there yet.
    Polling,
    /// The probe is on its way.
    Probing,
    /// The last requests are waited for.
    Pausing,
    /// Only the WebSocket is used.
    Done,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Upgrading {
    host: String,
    polling: Polling,
    websocket: Option<WebSocket>,
    stage: Stage,
    /// What a transport that is not there has to say.
    nothing: Vec<u8>,
}

impl Upgrading {
    /// A session whose handshake is ready to be written.
    pub(super) fn new(host: &str) -> Upgrading {
        Upgrading {
            host: host.to_owned(),
            polling: Polling::new(host),
            websocket: None,
            stage: Stage::Polling,
            nothing: Vec::new(),
        }
    }

    /// Whether polling is over.
    pub(super) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    pub(super) fn output(&mut self, channel: Channel) -> &mut Vec<u8> {
        match (channel, &mut self.websocket) {
            (Channel::Upgrade, Some(websocket)) => websocket.output(),
            (Channel::Upgrade, None) => &mut self.nothing,
            (Channel::Main | Channel::Post, _) => self.polling.output(channel),
        }
    }

    pub(super) fn outbox(&mut self) -> Outbox<'_> {
        match &mut self.websocket {
            Some(websocket) if self.stage == Stage::Done => websocket.outbox(),
            Some(_) | None => self.polling.outbox(),
        }
    }

    /// As [`Polling::tell`].
    pub(super) fn tell(&mut self) {
        self.polling.tell();
    }

    pub(super) fn handle_end(&mut self, channel: Channel) -> Result<(), ClientError> {
        match channel {
            Channel::Main | Channel::Post if self.is_done() => Ok(()),
            Channel::Main | Channel::Post => self.polling.handle_end(channel),
            Channel::Upgrade => Err(ClientError::Closed),
        }
    }

    pub(super) fn handle_bytes(
        &mut self,
        channel: Channel,
        bytes: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        match (channel, &mut self.websocket) {
            (Channel::Upgrade, Some(websocket)) => websocket.handle_bytes(bytes, session, on_event)?,
            (Channel::Upgrade, None) => {}
            (Channel::Main | Channel::Post, _) => self.polling.handle_bytes(channel, bytes, session, on_event)?,
        }
        self.go_on(session.is_probed());
        Ok(())
    }

    /// Takes the steps whose time has come.
    fn go_on(&mut self, probed: bool) {
        if self.websocket.is_none() {
            self.websocket = self.polling.sid().map(|sid| WebSocket::taking_over(&self.host, sid));
        }
        let Some(websocket) = &mut self.websocket else { return };
        if self.stage == Stage::Polling && websocket.is_open() {
            websocket.send(b"2probe");
            self.stage = Stage::Probing;
        }
        if self.stage == Stage::Probing && probed {
            self.polling.pause();
            self.stage = Stage::Pausing;
        }
        if self.stage == Stage::Pausing && self.polling.is_quiet() {
            websocket.send(b"5");
            self.polling.hand_over(websocket.outbox());
            self.stage = Stage::Done;
        }
    }
}
