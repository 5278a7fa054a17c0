//! Session tests, one file per part of the protocol. `Rig` acts as both driver and client.

mod closing;
mod graceful;
mod heartbeat;
mod polling;
mod properties;
mod settings;
mod tolerance;
mod upgrade;
mod v3;

use std::time::Duration;

use self::settings::config;
use super::*;
use crate::sid::SidKey;

/// A session with a manual clock and the timeouts of the conformance suites.
struct Rig {
    session: Session,
    now: Instant,
}

fn sid() -> Sid {
    Sid::mint(1, 2, 3, Revision::V4, [4; 12], &SidKey::new(b"test"))
}

#[expect(clippy::disallowed_methods, reason = "the manual clock needs a starting instant")]
fn start() -> Instant {
    Instant::now()
}

fn text(text: &str) -> Message {
    Message::Text(text.into())
}

fn body(text: &str) -> Output {
    Output::PollAnswer(text.into())
}

fn received(content: &str) -> Output {
    Output::Message(text(content))
}

fn sent(content: &str) -> Output {
    Output::WebSocket(Packet::Message(text(content)))
}

impl Rig {
    fn with(transport: Transport, config: SessionConfig) -> Rig {
        let now = start();
        Rig { session: Session::new(Arc::new(config), transport, &sid(), now), now }
    }

    /// A polling session whose handshake has been answered.
    fn polling() -> Rig {
        let mut rig = Rig::with(Transport::Polling, config());
        assert_eq!(rig.poll().len(), 1, "the handshake is answered");
        rig
    }

    /// A WebSocket session whose open packet has been written.
    fn websocket() -> Rig {
        let mut rig = Rig::with(Transport::WebSocket, config());
        assert_eq!(rig.outputs().len(), 1, "the open packet is written");
        rig
    }

    /// A session that was upgraded from polling.
    fn upgraded() -> Rig {
        let mut rig = Rig::probing();
        rig.ws("5");
        assert_eq!(rig.outputs(), [Output::Upgraded]);
        rig
    }

    /// A polling session in the middle of an upgrade: its WebSocket's probe has been answered.
    fn probing() -> Rig {
        let mut rig = Rig::polling();
        rig.session.handle_websocket_opened(rig.now).unwrap();
        rig.ws("2probe");
        assert_eq!(rig.outputs(), [Output::WebSocket(Packet::Pong("probe".into()))]);
        rig
    }

    fn get(&mut self) {
        self.session.handle_get(self.now).unwrap();
    }

    fn post(&mut self, body: &str) -> Result<(), Refusal> {
        self.session.handle_post_started()?;
        self.session.handle_post(Bytes::copy_from_slice(body.as_bytes()), self.now)
    }

    fn ws(&mut self, packet: &str) {
        self.session.handle_websocket_packet(text(packet), self.now);
    }

    /// Advances the clock and fires each timer on the way, as a driver would.
    fn advance(&mut self, milliseconds: u64) {
        let end = self.now + Duration::from_millis(milliseconds);
        while let Some(due) = self.session.poll_timeout().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.session.handle_timeout(self.now);
        }
        self.now = end;
    }

    fn outputs(&mut self) -> Vec<Output> {
        std::iter::from_fn(|| self.session.poll_output()).collect()
    }

    /// Sends a poll and returns the outputs that follow at once.
    fn poll(&mut self) -> Vec<Output> {
        self.get();
        self.outputs()
    }

    /// Advances the clock and returns the outputs until then.
    fn wait(&mut self, milliseconds: u64) -> Vec<Output> {
        self.advance(milliseconds);
        self.outputs()
    }

    /// Asserts that the session has ended and ignores all further input.
    fn assert_closed(&mut self) {
        assert!(self.session.is_closed());
        assert_eq!(self.session.handle_get(self.now), Err(Refusal::UNKNOWN_SID));
        assert_eq!(self.session.handle_post_started(), Err(Refusal::UNKNOWN_SID));
        assert_eq!(self.session.handle_websocket_opened(self.now), Err(UpgradeRefused::Closed));
        assert_eq!(self.session.poll_timeout(), None);
        self.session.send(text("too late"));
        self.session.close(CloseReason::ServerClose, self.now);
        self.ws("4too late");
        self.session.handle_websocket_closed(true, self.now);
        self.session.handle_get_aborted();
        self.session.handle_timeout(self.now);
        assert_eq!(self.outputs(), [], "nothing follows the end");
    }
}
