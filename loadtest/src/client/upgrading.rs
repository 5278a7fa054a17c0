//! The Engine.IO upgrade from long-polling to WebSocket, as the official client performs it.
//!
//! The WebSocket is opened and probed as soon as the session opens. Polling then pauses, and the WebSocket takes over
//! once the last request has completed. Each packet uses exactly one of the two transports.

use std::rc::Rc;

use super::polling::Polling;
use super::session::{Outbox, Session};
use super::websocket::WebSocket;
use super::{Channel, ClientError, Endpoint, Event};

/// Progress of the upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The WebSocket is not open yet.
    Polling,
    /// Waiting for the reply to the probe.
    Probing,
    /// Waiting for the last polling requests to complete.
    Pausing,
    /// Only the WebSocket is used.
    Done,
}

/// A transport that starts with polling and upgrades to WebSocket.
#[derive(Debug)]
pub(super) struct Upgrading {
    endpoint: Rc<Endpoint>,
    polling: Polling,
    websocket: Option<WebSocket>,
    stage: Stage,
    /// An empty buffer, returned as the WebSocket's output until the WebSocket exists.
    no_output: Vec<u8>,
}

impl Upgrading {
    /// Creates the transport, with its polling handshake ready to be written.
    pub(super) fn new(endpoint: &Rc<Endpoint>) -> Upgrading {
        Upgrading {
            endpoint: Rc::clone(endpoint),
            polling: Polling::new(endpoint),
            websocket: None,
            stage: Stage::Polling,
            no_output: Vec::new(),
        }
    }

    /// Whether polling is over.
    fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Whether the connection of `channel` must be closed now.
    pub(super) fn take_close(&mut self, channel: Channel) -> bool {
        channel != Channel::Upgrade && (self.is_done() || self.polling.take_close(channel))
    }

    pub(super) fn output(&mut self, channel: Channel) -> &mut Vec<u8> {
        match (channel, &mut self.websocket) {
            (Channel::Upgrade, Some(websocket)) => websocket.output(),
            (Channel::Upgrade, None) => &mut self.no_output,
            (Channel::Main | Channel::Post, _) => self.polling.output(channel),
        }
    }

    pub(super) fn outbox(&mut self) -> Outbox<'_> {
        match &mut self.websocket {
            Some(websocket) if self.stage == Stage::Done => websocket.outbox(),
            Some(_) | None => self.polling.outbox(),
        }
    }

    /// Sends pending packets over polling; see [`Polling::flush`].
    pub(super) fn flush(&mut self) {
        self.polling.flush();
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
        self.advance(session.is_probed());
        Ok(())
    }

    /// Advances the upgrade through every stage whose condition is met.
    fn advance(&mut self, probed: bool) {
        if self.websocket.is_none() {
            self.websocket = self.polling.sid().map(|sid| WebSocket::new(&self.endpoint, Some(sid)));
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
        if self.stage == Stage::Pausing && self.polling.is_idle() {
            websocket.send(b"5");
            self.polling.hand_over(websocket.outbox());
            self.stage = Stage::Done;
        }
    }
}
