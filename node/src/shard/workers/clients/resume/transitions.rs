//! The transitions of a move, as functions from a connection's state to the next action. `mover` performs the actions.
//!
//! Invariants:
//! - A connection never stays with a worker that is gone.
//! - A connection whose worker still runs is held only after that worker has been notified.

use std::time::{Duration, Instant};

use super::Phase;

/// The least time that the handlers of a stopping worker get to finish.
pub(crate) const RELEASE_TIME_MIN: Duration = Duration::from_secs(1);
/// How long a connection is held while a worker without `resume` could serve its client after a reconnect.
const HOLD_BESIDE_OTHERS: Duration = Duration::from_secs(5);

/// The next step for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Wait,
    /// Requests that its worker gives it up within this time.
    Release(Duration),
    /// Takes it from a worker that has none of its sockets.
    Redirect,
    /// Takes it from a worker that is gone.
    Hold,
    /// Reports to its old worker that no other can take it now.
    ReportHeld,
    /// Counts the delay as its new worker's refusal, and tries another.
    TryAnother,
    CloseGracefully,
    Close,
    TimeOut,
}

/// Why a connection has to leave its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The worker must have no clients.
    Job,
    /// The connection's namespaces belong to different workers.
    Divided,
    /// The worker stops or is gone, or the connection's key belongs to another.
    Displaced,
}

/// Where a connection is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Its first CONNECT waits for its key, so its worker has no socket of it.
    Claiming,
    Settled,
    /// It moves, and waits for its keys at the new worker.
    Reclaiming,
    Moving,
    /// Its transport is closing.
    Closing,
    /// It has ended, and waits for its worker to park its sessions.
    Parking,
}

/// What another worker could take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Portable {
    Nothing,
    Handshake,
    Sockets,
}

/// A connection that has to leave its worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaving {
    pub(crate) reason: Reason,
    pub(crate) stage: Stage,
    pub(crate) portable: Portable,
    /// The worker's link has ended, and its last operation has run.
    pub(crate) is_gone: bool,
    /// The end of the worker's closing window.
    pub(crate) stop_by: Option<Instant>,
}

impl Leaving {
    pub(crate) fn action(self, now: Instant) -> Action {
        use {Reason::*, Stage::*};
        match (self.reason, self.stage, self.portable) {
            (_, Parking, _) | (Divided, ..) if self.is_gone => Action::Close,
            (_, Parking, _) => Action::Wait,
            (Job, ..) | (Divided, Reclaiming | Moving, _) => Action::Close,
            (Divided, ..) | (_, _, Portable::Nothing) | (_, Settled | Closing, Portable::Handshake) => {
                Action::CloseGracefully
            }
            (_, Claiming, Portable::Handshake) => Action::Redirect,
            _ if self.is_gone => Action::Hold,
            (_, Reclaiming, _) => Action::Redirect,
            (_, Moving | Closing, _) => Action::Wait,
            (_, Claiming | Settled, _) => {
                Action::Release(self.stop_by.unwrap_or(now).saturating_duration_since(now).max(RELEASE_TIME_MIN))
            }
        }
    }
}

/// The workers that could serve a held connection's client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Successors {
    Ready,
    /// All workers that take clients lack `resume`.
    AfterReconnect,
    None,
}

/// A move that has been in one phase since some time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    pub(crate) phase: Phase,
    pub(crate) since: Instant,
    pub(crate) awaits_keys: bool,
    pub(crate) is_worker_silent: bool,
    /// It is only for balance, and the new worker has admitted no socket.
    pub(crate) is_optional: bool,
}

impl Waiting {
    pub(crate) fn action(self, successors: Successors, timeout: Duration, now: Instant) -> Action {
        let waited = now.saturating_duration_since(self.since);
        match (self.phase, successors) {
            (Phase::Releasing, _) | (Phase::Held, Successors::Ready) => Action::Wait,
            (Phase::Held, Successors::AfterReconnect) if waited >= HOLD_BESIDE_OTHERS => Action::TimeOut,
            (Phase::Held, _) if waited >= timeout => Action::TimeOut,
            (Phase::Held, _) => Action::ReportHeld,
            (Phase::Offered, Successors::Ready) if self.is_worker_silent => Action::Redirect,
            // That wait has a limit of its own.
            (Phase::Offered, _) if self.awaits_keys => Action::Wait,
            // The link of a worker that stays silent ends, and the move then starts again.
            _ if waited < timeout || self.is_worker_silent => Action::Wait,
            _ if self.is_optional => Action::TryAnother,
            _ => Action::TimeOut,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Reason::*, Stage::*, *};
    use crate::runtime::clock;

    fn departures(is_gone: bool) -> impl Iterator<Item = (Leaving, Action)> {
        let stages = [Claiming, Settled, Reclaiming, Moving, Closing, Parking];
        let pairs = [Job, Divided, Displaced].into_iter().flat_map(move |reason| stages.map(|stage| (reason, stage)));
        let all = pairs.flat_map(move |(reason, stage)| {
            let leaving = |portable| Leaving { reason, stage, portable, is_gone, stop_by: None };
            [Portable::Nothing, Portable::Handshake, Portable::Sockets].map(leaving)
        });
        all.map(|leaving| (leaving, leaving.action(clock::now())))
    }

    #[test]
    fn no_connection_waits_for_a_worker_that_is_gone() {
        for (leaving, action) in departures(true) {
            assert!(!matches!(action, Action::Wait | Action::Release(_)), "{leaving:?}");
        }
    }

    #[test]
    fn a_running_worker_loses_no_socket_without_a_release_or_a_close() {
        for (leaving, action) in departures(false) {
            assert_ne!(action, Action::Hold, "{leaving:?}");
            assert!(action != Action::Redirect || matches!(leaving.stage, Claiming | Reclaiming), "{leaving:?}");
        }
    }

    #[test]
    fn a_held_connection_is_closed_sooner_if_its_client_can_reconnect() {
        let (since, timeout) = (clock::now(), Duration::from_secs(30));
        let held =
            Waiting { phase: Phase::Held, since, awaits_keys: false, is_worker_silent: false, is_optional: false };
        let end = |successors| {
            (0..60).find(|second| {
                held.action(successors, timeout, since + Duration::from_secs(*second)) == Action::TimeOut
            })
        };
        assert_eq!(
            [Successors::AfterReconnect, Successors::None, Successors::Ready].map(end),
            [Some(5), Some(30), None]
        );
    }
}
