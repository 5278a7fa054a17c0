//! The Engine.IO heartbeat. In v4 the server pings and the client must reply in time; in v3 the client pings.
//!
//! Invariants:
//! - At most one ping is outstanding, and the next one is due a full interval after its pong.
//! - The deadline for a pong is as late as on the reference Engine.IO server. There, an unsolicited pong restarts the
//!   ping interval, and the first other packet after a ping restarts the ping timeout. Here both only extend the
//!   deadline, and never delay the ping.
//! - A long upload delays the pong queued after it, so the ping is repeated while the upload makes progress.

use std::time::{Duration, Instant};

use bytestring::ByteString;

use super::{CloseReason, Phase, Session, SessionConfig};
use crate::engine::{Packet, Revision};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The server's next ping is not due yet.
    Idle,
    /// A ping is outstanding.
    AwaitingPong,
    /// A ping is outstanding, and another packet has restarted the wait for its pong.
    Extended,
    /// Engine.IO v3: the client pings.
    AwaitingPing,
}

pub(super) struct Heartbeat {
    stage: Stage,
    /// When the next ping is due or the current wait times out. A pong gets `slack_ms` in addition.
    due: Instant,
    /// Extra milliseconds for the next pong, granted because the client has sent other packets. This is not a
    /// `Duration`, which would enlarge every session.
    slack_ms: u32,
}

impl Heartbeat {
    pub(super) fn new(revision: Revision, now: Instant, config: &SessionConfig) -> Heartbeat {
        match revision {
            Revision::V4 => Heartbeat::until(Stage::Idle, now + config.ping_interval),
            Revision::V3 => Heartbeat::until(Stage::AwaitingPing, now + config.ping_interval + config.ping_timeout),
        }
    }

    fn until(stage: Stage, due: Instant) -> Heartbeat {
        Heartbeat { stage, due, slack_ms: 0 }
    }

    /// Handles a ping from the client. Returns `false` if clients may not ping in this revision.
    pub(super) fn handle_ping(&mut self, now: Instant, config: &SessionConfig) -> bool {
        let is_expected = self.stage == Stage::AwaitingPing;
        if is_expected {
            self.due = now + config.ping_interval + config.ping_timeout;
        }
        is_expected
    }

    pub(super) fn handle_pong(&mut self, now: Instant, interval: Duration) {
        match self.stage {
            Stage::AwaitingPong | Stage::Extended => *self = Heartbeat::until(Stage::Idle, now + interval),
            Stage::Idle => self.postpone(now + interval),
            Stage::AwaitingPing => {}
        }
    }

    /// Handles any packet but a pong.
    pub(super) fn handle_other_packet(&mut self, now: Instant, timeout: Duration) {
        if self.stage == Stage::AwaitingPong {
            self.stage = Stage::Extended;
            self.postpone(now + timeout);
        }
    }

    /// Gives the next pong at least the time from `due` to `end` as extra time, without delaying the ping.
    fn postpone(&mut self, end: Instant) {
        let slack_ms = u32::try_from(end.saturating_duration_since(self.due).as_millis()).unwrap_or(u32::MAX);
        self.slack_ms = self.slack_ms.max(slack_ms);
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        match self.stage {
            Stage::Idle | Stage::AwaitingPing => self.due,
            Stage::AwaitingPong | Stage::Extended => self.due + Duration::from_millis(self.slack_ms.into()),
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
        match self.heartbeat.stage {
            Stage::AwaitingPong | Stage::Extended | Stage::AwaitingPing if !self.uploading => {
                return self.finish(CloseReason::PingTimeout);
            }
            Stage::AwaitingPing => self.heartbeat.due = deadline,
            // Send the ping that is due, or repeat it if an upload is delaying the pong. Repeating it also keeps the
            // client's own ping timeout from expiring.
            stage @ (Stage::Idle | Stage::AwaitingPong | Stage::Extended) => {
                let slack_ms = if stage == Stage::Idle { self.heartbeat.slack_ms } else { 0 };
                self.heartbeat = Heartbeat { stage: Stage::AwaitingPong, due: deadline, slack_ms };
                self.emit(Packet::Ping(ByteString::new()));
            }
        }
        self.uploading = false;
    }

    /// When the outstanding ping was sent, if there is one.
    pub fn pinged_at(&self) -> Option<Instant> {
        match self.heartbeat.stage {
            Stage::AwaitingPong | Stage::Extended => self.heartbeat.due.checked_sub(self.config.ping_timeout),
            Stage::Idle | Stage::AwaitingPing => None,
        }
    }
}
