//! The Engine.IO heartbeat. In v4 the server pings and the client must reply in time; in v3 the client pings.
//!
//! Invariants:
//! - At most one ping is outstanding, and the next one is due a full interval after its pong.
//! - An unsolicited pong is ignored, so a client that sends but never reads still times out.
//! - A long upload delays the pong queued after it, so the ping is repeated while the upload makes progress.

use std::time::{Duration, Instant};

use bytestring::ByteString;

use super::{CloseReason, Phase, Session, SessionConfig};
use crate::engine::{Packet, Revision};

#[derive(Clone, Copy)]
pub(super) enum Heartbeat {
    /// The server sends its next ping at this time.
    Idle(Instant),
    /// A ping is outstanding, and its pong must arrive by this time.
    AwaitingPong(Instant),
    /// Engine.IO v3: the client's next ping must arrive by this time.
    AwaitingPing(Instant),
}

impl Heartbeat {
    pub(super) fn new(revision: Revision, now: Instant, config: &SessionConfig) -> Heartbeat {
        match revision {
            Revision::V4 => Heartbeat::Idle(now + config.ping_interval),
            Revision::V3 => Heartbeat::AwaitingPing(now + config.ping_interval + config.ping_timeout),
        }
    }

    /// Handles a ping from the client. Returns `false` if clients may not ping in this revision.
    pub(super) fn handle_ping(&mut self, now: Instant, config: &SessionConfig) -> bool {
        match self {
            Heartbeat::AwaitingPing(due) => {
                *due = now + config.ping_interval + config.ping_timeout;
                true
            }
            Heartbeat::Idle(_) | Heartbeat::AwaitingPong(_) => false,
        }
    }

    pub(super) fn handle_pong(&mut self, now: Instant, interval: Duration) {
        match self {
            Heartbeat::AwaitingPong(_) => *self = Heartbeat::Idle(now + interval),
            Heartbeat::Idle(_) | Heartbeat::AwaitingPing(_) => {}
        }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        match self {
            Heartbeat::Idle(due) | Heartbeat::AwaitingPong(due) | Heartbeat::AwaitingPing(due) => *due,
        }
    }
}

impl Session {
    /// Records that part of a long message arrived, or that the server is delaying the client's input. The client's
    /// pong and its upgrade packet wait behind that input, so their deadlines are extended.
    pub fn handle_upload_progress(&mut self, now: Instant) {
        self.uploading = true;
        if let Phase::Graceful(close) = &mut self.phase {
            close.extend(now);
        }
        if let Some(candidate) = &mut self.candidate {
            candidate.extend(now + self.config.upgrade_timeout);
        }
    }

    /// Sends a ping or closes the session, if either is due. The pong deadline counts from when the ping is actually
    /// sent, so a late timer does not shorten it.
    pub(super) fn run_heartbeat(&mut self, now: Instant) {
        if now < self.heartbeat.poll_timeout() {
            return;
        }
        let deadline = now + self.config.ping_timeout;
        match self.heartbeat {
            Heartbeat::AwaitingPong(_) | Heartbeat::AwaitingPing(_) if !self.uploading => {
                return self.finish(CloseReason::PingTimeout);
            }
            Heartbeat::AwaitingPing(_) => self.heartbeat = Heartbeat::AwaitingPing(deadline),
            // Send the ping that is due, or repeat it if an upload is delaying the pong. Repeating it also keeps the
            // client's own ping timeout from expiring.
            Heartbeat::Idle(_) | Heartbeat::AwaitingPong(_) => {
                self.heartbeat = Heartbeat::AwaitingPong(deadline);
                self.emit(Packet::Ping(ByteString::new()));
            }
        }
        self.uploading = false;
    }

    /// When the outstanding ping was sent, if there is one.
    pub fn pinged_at(&self) -> Option<Instant> {
        match &self.heartbeat {
            Heartbeat::AwaitingPong(due) => due.checked_sub(self.config.ping_timeout),
            Heartbeat::Idle(_) | Heartbeat::AwaitingPing(_) => None,
        }
    }
}
