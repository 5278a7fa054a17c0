//! Fuzzes one Engine.IO session with a script of one operation per line. For any sequence, each poll gets at most one
//! response, messages keep their order, and the close is reported once and last.

#![no_main]

use std::{collections::VecDeque, sync::Arc, time::Duration, time::Instant};

use bytes::Bytes;
use harness::fuzz_target;
use protocol::{
    Sid, SidKey,
    engine::{
        Message, Packet, Revision,
        payload::Limits,
        session::{CloseReason, Output, Session, SessionConfig, Transport},
        v3,
    },
};

#[path = "../../protocol/src/engine/session/tests/settings.rs"]
mod settings;

/// The session under test, and the state that its client and its driver would have.
struct World {
    session: Session,
    revision: Revision,
    now: Instant,
    open_polls: usize,
    /// The numbers of the messages that were passed to `Session::send` and have not appeared in its output yet.
    sent: VecDeque<usize>,
    count: usize,
    closed: bool,
}

impl World {
    fn new(transport: Transport, revision: Revision, now: Instant) -> World {
        let sid = Sid::mint(1, 2, 3, revision, [4; 12], &SidKey::new(b"fuzz"));
        let session = Session::new(Arc::new(settings::config()), transport, &sid, now);
        World { session, revision, now, open_polls: 0, sent: VecDeque::new(), count: 0, closed: false }
    }

    fn obey(&mut self, verb: u8, rest: &str) {
        let (session, now) = (&mut self.session, self.now);
        match verb {
            b'g' => self.open_polls += usize::from(session.handle_get(now).is_ok()),
            b'a' => {
                self.drain();
                self.session.handle_get_aborted();
                self.open_polls = 0;
            }
            b'P' => drop(session.handle_post_started()),
            b'p' => drop(session.handle_post(Bytes::copy_from_slice(rest.as_bytes()), now)),
            b'x' => session.handle_post_aborted(),
            b'w' => drop(session.handle_websocket_opened(now)),
            b't' => session.handle_websocket_packet(Message::Text(rest.into()), now),
            b'b' => session.handle_websocket_packet(Message::Binary(Bytes::copy_from_slice(rest.as_bytes())), now),
            b'c' => session.handle_websocket_closed(rest.is_empty(), now),
            b's' => {
                if !session.is_closed() {
                    self.sent.push_back(self.count);
                }
                session.send(Message::Text(format!("#{}", self.count).into()));
                self.count += 1;
            }
            b'+' => {
                self.now += Duration::from_millis(rest.parse::<u16>().unwrap_or(1).into());
                session.handle_timeout(self.now);
            }
            b'C' => session.close(CloseReason::ServerClose, now),
            b'S' => session.close(CloseReason::SlowConsumer, now),
            _ => self.drain(),
        }
    }

    fn drain(&mut self) {
        while let Some(output) = self.session.poll_output() {
            assert!(!self.closed, "{output:?} after the end");
            match output {
                Output::PollAnswer(body) => {
                    assert!(!body.is_empty() && self.open_polls > 0, "a response without an open poll");
                    self.open_polls -= 1;
                    match self.revision {
                        Revision::V4 => body.split('\x1E').for_each(|packet| self.see(packet)),
                        Revision::V3 => self.see_row(body.into_bytes()),
                    }
                }
                Output::WebSocket(Packet::Message(Message::Text(text))) => self.see(&format!("4{text}")),
                Output::Closed(_) => self.closed = true,
                Output::WebSocket(_) | Output::Message(_) | Output::Upgraded | Output::CloseWebSocket(_) => {}
            }
        }
        assert_eq!(self.closed, self.session.is_closed());
        if self.closed {
            assert_eq!((self.open_polls, self.session.poll_timeout(), self.session.buffered_bytes()), (0, None, 0));
        }
    }

    /// Checks the packets of an Engine.IO v3 polling response.
    fn see_row(&mut self, body: Bytes) {
        let packets =
            v3::decode(body, Limits { bytes: usize::MAX, packets: usize::MAX }).expect("the session's output is valid");
        for packet in packets {
            if let Packet::Message(Message::Text(text)) = packet {
                self.see(&format!("4{text}"));
            }
        }
    }

    /// Checks that a message is the oldest outstanding one. Messages may be dropped only after the close.
    fn see(&mut self, packet: &str) {
        if let Some(number) = packet.strip_prefix("4#") {
            assert_eq!(self.sent.pop_front().map(|sent| sent.to_string()).as_deref(), Some(number));
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the manual clock needs a starting `Instant`, and there is no other way to get one"
)]
fn start() -> Instant {
    Instant::now()
}

fuzz_target!(|script: &str| {
    // The script's prefix selects the session: `W` for WebSocket, `O` for Engine.IO v3, `OW` for both.
    let (revision, rest) = script.strip_prefix('O').map_or((Revision::V4, script), |rest| (Revision::V3, rest));
    let transport = if rest.starts_with('W') { Transport::WebSocket } else { Transport::Polling };
    let mut world = World::new(transport, revision, start());
    for line in script.lines() {
        let Some(verb) = line.chars().next().filter(char::is_ascii) else { continue };
        world.obey(line.as_bytes()[0], &line[verb.len_utf8()..]);
    }
    world.drain();
});
