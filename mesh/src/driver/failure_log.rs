//! Logs failed connections.
//!
//! Failures of unauthenticated clients are logged at most once per [`WARNING_INTERVAL`], so they cannot flood the log.
//! The same limit applies to each peer that has another key, service or release.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::{
    close::{Failure, FailureKind},
    handshake::{Direction, Target},
    refusals::RefusalReason,
};

/// The minimum interval between warnings about unauthenticated clients.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Logs failed connections, with a rate limit for unauthenticated clients.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    last: Option<Instant>,
    suppressed: u64,
    /// The addresses that were logged within the interval.
    logged: BTreeMap<SocketAddr, Instant>,
}

impl FailureLog {
    /// Logs a failure. Those that need an operator's attention are warnings or errors.
    pub(super) fn log(&mut self, failure: &Failure, direction: Direction, now: Instant) {
        let reason = &failure.reason;
        match (failure.kind, direction) {
            (FailureKind::Handshake, Direction::Dialled(Target { addr, .. })) => {
                if self.is_due(addr, now) {
                    tracing::warn!(%addr, reason, "the dialled address does not share our cluster key or protocol");
                }
            }
            (FailureKind::Handshake, Direction::Accepted(addr)) => self.log_unauthenticated(addr, reason, now),
            (FailureKind::OtherService, Direction::Dialled(Target { addr, .. }) | Direction::Accepted(addr)) => {
                if self.is_due(addr, now) {
                    tracing::warn!(%addr, "refused a node of another service; give each service its own secret");
                }
            }
            // Log how to fix a version mismatch here, because the peer may have closed the connection first, with a
            // reason that does not explain the fix.
            (FailureKind::Refused, Direction::Dialled(Target { addr, .. }) | Direction::Accepted(addr))
                if failure.refusal == Some(RefusalReason::Version) =>
            {
                if self.is_due(addr, now) {
                    tracing::warn!(
                        %addr,
                        reason,
                        "refused a node of an incompatible release; if it is older than 0.8.0, upgrade it to 0.8.0 first"
                    );
                }
            }
            (FailureKind::Refused, _) => {
                tracing::warn!(?direction, reason, "a connection with a node of this cluster was refused");
            }
            (FailureKind::Superseded | FailureKind::Twin, _) => {
                tracing::error!(?direction, reason, "this node was started twice");
            }
            (FailureKind::Unreachable | FailureKind::Duplicate | FailureKind::Ourselves, _) => {
                tracing::debug!(?direction, reason, "connection attempt failed");
            }
        }
    }

    fn is_due(&mut self, addr: SocketAddr, now: Instant) -> bool {
        self.logged.retain(|_, logged| now < *logged + WARNING_INTERVAL);
        *self.logged.entry(addr).or_insert(now) == now
    }

    fn log_unauthenticated(&mut self, addr: SocketAddr, reason: &str, now: Instant) {
        if self.last.is_some_and(|last| now.saturating_duration_since(last) < WARNING_INTERVAL) {
            self.suppressed += 1;
            return;
        }
        self.last = Some(now);
        let suppressed = std::mem::take(&mut self.suppressed);
        tracing::warn!(%addr, reason, suppressed, "refused a client without our cluster key or protocol");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_about_unauthenticated_clients_are_rate_limited() {
        let (mut failures, now) = (FailureLog::default(), crate::clock::now());
        let (failure, direction) =
            (Failure::new(FailureKind::Handshake, "no"), Direction::Accepted("10.0.0.1:1".parse().unwrap()));
        for _ in 0..5 {
            failures.log(&failure, direction, now);
        }
        assert_eq!((failures.last, failures.suppressed), (Some(now), 4));
        failures.log(&failure, direction, now + WARNING_INTERVAL);
        assert_eq!((failures.last, failures.suppressed), (Some(now + WARNING_INTERVAL), 0));
    }
}
