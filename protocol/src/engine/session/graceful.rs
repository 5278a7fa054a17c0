//! A close by the server that still receives what the client wrote before it noticed.
//!
//! A WebSocket client confirms the close with its own close frame. A polling client sends no confirmation, so its POSTs
//! are accepted for a while after it has fetched the close packet.
//!
//! Invariants:
//! - Nothing is sent after the close frame or the close packet.
//! - Input is accepted for at most [`WAIT_MAX`], whatever the client does.

use std::time::{Duration, Instant};

use super::{Candidate, CloseReason, Output, Phase, Session, Transport};
use crate::engine::Packet;

/// How long a client has to finish its upgrade, to fetch the close packet, or to reply to the close frame.
const WAIT: Duration = Duration::from_secs(2);
/// The same while a long message is arriving.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// How long a POST may take to begin after the close packet has left, in addition to two round trips. The JavaScript
/// client takes at least as long to reconnect.
const LAST_POST_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The client has paused polling, and queues its messages until the upgrade is complete. The close waits for that.
    Upgrading,
    /// The close packet waits for a poll.
    Queued,
    /// The close frame or the close packet has left.
    Sent,
}

pub(super) struct GracefulClose {
    reason: CloseReason,
    stage: Stage,
    deadline: Instant,
    /// No deadline lies beyond this.
    limit: Instant,
    /// When the last poll arrived. It fetches the close packet, if that is all that is left.
    polled_at: Instant,
    /// The longest time between two polls since the close.
    round_trip: Duration,
}

impl GracefulClose {
    pub(super) fn reason(&self) -> CloseReason {
        self.reason
    }

    pub(super) fn is_sent(&self) -> bool {
        self.stage == Stage::Sent
    }

    pub(super) fn is_upgrading(&self) -> bool {
        self.stage == Stage::Upgrading
    }

    pub(super) fn deadline(&self, has_open_post: bool) -> Instant {
        if has_open_post { self.limit } else { self.deadline }
    }

    pub(super) fn extend(&mut self, now: Instant) {
        self.deadline = self.deadline.max(now + WAIT).min(self.limit);
    }

    pub(super) fn note_poll(&mut self, now: Instant) {
        self.round_trip = self.round_trip.max(now.saturating_duration_since(self.polled_at));
        self.polled_at = now;
    }

    pub(super) fn note_close_packet_fetched(&mut self) {
        self.stage = Stage::Sent;
        self.deadline = self.limit.min(self.polled_at + LAST_POST_WAIT + 2 * self.round_trip);
    }
}

impl Session {
    /// As [`Session::close`], but the client's messages are still received until it has noticed the close, for at most
    /// four seconds. Use it with a reason after which the client reconnects.
    ///
    /// While [`Session::is_closing_gracefully`], an `Output::CloseWebSocket` for the transport requests only the close
    /// frame: the driver goes on reporting that WebSocket's messages and its end.
    pub fn close_gracefully(&mut self, reason: CloseReason, now: Instant) {
        if matches!(self.phase, Phase::Open) {
            let (deadline, limit, round_trip) = (now + WAIT, now + WAIT_MAX, Duration::ZERO);
            let close = GracefulClose { reason, stage: Stage::Upgrading, deadline, limit, polled_at: now, round_trip };
            self.phase = Phase::Graceful(Box::new(close));
            self.send_close_unless_upgrading(now);
        }
    }

    /// Whether the session receives the last messages after [`Session::close_gracefully`].
    pub fn is_closing_gracefully(&self) -> bool {
        matches!(self.phase, Phase::Graceful(_))
    }

    /// The reason of the graceful close that is in progress.
    pub fn graceful_close_reason(&self) -> Option<CloseReason> {
        if let Phase::Graceful(close) = &self.phase { Some(close.reason) } else { None }
    }

    /// Until when a polling client's messages are expected although it has fetched the close packet.
    pub fn last_post_deadline(&self) -> Option<Instant> {
        let Phase::Graceful(close) = &self.phase else { return None };
        (close.is_sent() && self.transport == Transport::Polling).then_some(close.deadline)
    }

    /// Continues a graceful close that has waited for an upgrade, if that has ended.
    pub(super) fn send_close_unless_upgrading(&mut self, now: Instant) {
        let Phase::Graceful(close) = &mut self.phase else { return };
        if !close.is_upgrading() || self.candidate.as_deref().is_some_and(Candidate::is_probed) {
            return;
        }
        close.extend(now);
        match self.transport {
            Transport::WebSocket => {
                close.stage = Stage::Sent;
                self.outputs.push_back(Output::CloseWebSocket(close.reason.websocket_code()));
            }
            Transport::Polling => {
                (close.stage, close.polled_at) = (Stage::Queued, now);
                self.drop_candidate();
                // The next poll then shows the client's round trip.
                self.handle_get_released();
                self.emit(Packet::Close);
            }
        }
    }

    /// Stops receiving. A polling client may still fetch what is buffered for it, if `lets_client_poll`.
    pub(super) fn end_graceful_close(&mut self, lets_client_poll: bool, now: Instant) {
        let Phase::Graceful(close) = &self.phase else { return };
        let GracefulClose { reason, stage, .. } = **close;
        if stage == Stage::Sent || !lets_client_poll {
            return self.finish(reason);
        }
        if stage == Stage::Upgrading {
            self.emit(Packet::Close);
        }
        self.phase = Phase::Closing(reason, Box::new(now + self.config.polling_close_wait));
    }
}
