//! The upgrade from polling to WebSocket. Until the upgrade completes, the WebSocket is called the candidate.
//!
//! Invariants:
//! - The candidate may send only `2probe`, any number of times, and `5`. Any failure closes the candidate but not the
//!   session.
//! - Polling remains the transport until the `5` arrives.

use std::time::{Duration, Instant};

use crate::engine::{Message, Packet};

/// The minimum interval between noop responses during an upgrade. A client that has not yet received the probe's pong
/// polls again immediately, and would otherwise spin.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Candidate {
    /// The deadline for the upgrade packet (`5`).
    deadline: Instant,
    /// The earliest time to complete an idle poll with a noop; `None` before the probe.
    release_at: Option<Instant>,
}

/// The session's reaction to a packet on a WebSocket whose upgrade is not yet complete.
pub(super) enum Step {
    /// Reply to the probe with this packet.
    Reply(Packet),
    /// The WebSocket is the transport now.
    Switch,
    /// The packet is not allowed during an upgrade: close the WebSocket.
    Refuse,
}

impl Candidate {
    pub(super) fn new(now: Instant, timeout: Duration) -> Candidate {
        Candidate { deadline: now + timeout, release_at: None }
    }

    pub(super) fn handle_packet(&mut self, message: &Message, now: Instant) -> Step {
        let Message::Text(text) = message else { return Step::Refuse };
        match text.as_ref() {
            "2probe" => {
                self.release_at.get_or_insert(now);
                Step::Reply(Packet::Pong("probe".into()))
            }
            // Accept the upgrade packet without an earlier `2probe`, because the PHP and .NET clients send none.
            "5" => Step::Switch,
            _ => Step::Refuse,
        }
    }

    /// Whether an idle poll should be completed now. Returning `true` starts the next interval.
    pub(super) fn releases_poll(&mut self, now: Instant) -> bool {
        let due = self.release_at.is_some_and(|at| at <= now);
        if due {
            self.release_at = Some(now + RELEASE_INTERVAL);
        }
        due
    }

    /// Whether the probe was answered, which makes the client pause polling.
    pub(super) fn is_probed(&self) -> bool {
        self.release_at.is_some()
    }

    /// Moves the deadline of the upgrade to `deadline`, if that is later.
    pub(super) fn extend(&mut self, deadline: Instant) {
        self.deadline = self.deadline.max(deadline);
    }

    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.deadline <= now
    }

    pub(super) fn poll_timeout(&self, poll_waits: bool) -> Instant {
        match self.release_at {
            Some(at) if poll_waits => at.min(self.deadline),
            Some(_) | None => self.deadline,
        }
    }
}

/// Why a WebSocket cannot upgrade a session. The caller closes that WebSocket immediately; the session is unaffected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeRefused {
    /// Upgrades are switched off.
    #[error("upgrades are not offered")]
    Disabled,
    /// The session has its WebSocket already, or another one is probing.
    #[error("the session already has a WebSocket")]
    Occupied,
    /// The session is closed or closing.
    #[error("the session is closed")]
    Closed,
}
