//! Counts refused connections and messages by reason, and logs failed connections.
//!
//! The set of reasons is fixed, and a refusal changes only its counter. Failures of authenticated peers are logged
//! immediately. Those of unauthenticated clients are logged at most once per [`WARNING_INTERVAL`], so they cannot flood the log.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use crate::{
    close::{Failure, FailureKind},
    handshake::{Direction, Target},
};

/// The minimum interval between warnings about unauthenticated clients.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The reason why a connection or a message was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The TLS handshake failed: the peer has no cluster key or a different one, or does not use the mesh's TLS setup.
    Key,
    /// The TLS handshake or the hello exchange timed out.
    Timeout,
    /// Too many handshakes were pending.
    Crowded,
    /// The peer has a different protocol version, slot count or lane count.
    Version,
    /// The certificate belongs to a different node than the peer claims to be.
    Identity,
    /// Two processes run with the same ordinal.
    Twin,
    /// The peer sent an invalid frame; the connection was closed.
    Malformed,
    /// A gossip packet or a roster could not be decoded and was dropped.
    Gossip,
    /// A request was malformed or too large and got no reply.
    Question,
}

impl RefusalReason {
    /// Every reason.
    pub const ALL: [RefusalReason; 9] = [
        RefusalReason::Key,
        RefusalReason::Timeout,
        RefusalReason::Crowded,
        RefusalReason::Version,
        RefusalReason::Identity,
        RefusalReason::Twin,
        RefusalReason::Malformed,
        RefusalReason::Gossip,
        RefusalReason::Question,
    ];
}

/// The refusal counters, one per reason, shared by the tasks of a mesh.
#[derive(Debug, Default)]
pub(crate) struct Refusals([AtomicU64; RefusalReason::ALL.len()]);

impl Refusals {
    /// Increments the counter of `reason`.
    pub(crate) fn count(&self, reason: RefusalReason) {
        self.0[reason as usize].fetch_add(1, Relaxed);
    }

    /// All counts, in the order of [`RefusalReason::ALL`].
    pub(crate) fn read(&self) -> [u64; RefusalReason::ALL.len()] {
        self.0.each_ref().map(|count| count.load(Relaxed))
    }
}

/// Logs failed connections, with a rate limit for unauthenticated clients.
#[derive(Debug, Default)]
pub(crate) struct FailureLog {
    last: Option<Instant>,
    suppressed: u64,
}

impl FailureLog {
    /// Logs a failure. Those that need an operator's attention are warnings or errors.
    pub(crate) fn log(&mut self, failure: &Failure, way: Direction, now: Instant) {
        let reason = &failure.reason;
        match (failure.kind, way) {
            (FailureKind::Handshake, Direction::Dialled(Target { addr, .. })) => {
                tracing::warn!(%addr, reason, "the dialled address does not share our cluster key or protocol");
            }
            (FailureKind::Handshake, Direction::Accepted(addr)) => self.log_unauthenticated(addr, reason, now),
            (FailureKind::Refused, _) => {
                tracing::warn!(?way, reason, "a connection with a node of this cluster was refused")
            }
            (FailureKind::Superseded | FailureKind::Twin, _) => {
                tracing::error!(?way, reason, "this node was started twice");
            }
            (FailureKind::Unreachable | FailureKind::Duplicate | FailureKind::Ourselves, _) => {
                tracing::debug!(?way, reason, "connection attempt failed");
            }
        }
    }

    fn log_unauthenticated(&mut self, addr: SocketAddr, reason: &str, now: Instant) {
        if self.last.is_some_and(|last| now.saturating_duration_since(last) < WARNING_INTERVAL) {
            self.suppressed += 1;
            return;
        }
        self.last = Some(now);
        let unsaid = std::mem::take(&mut self.suppressed);
        tracing::warn!(%addr, reason, unsaid, "refused a client without our cluster key or protocol");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_a_counter_of_its_own() {
        let refusals = Refusals::default();
        for (times, reason) in RefusalReason::ALL.into_iter().enumerate() {
            (0..times).for_each(|_| refusals.count(reason));
        }
        assert_eq!(refusals.read(), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    }

    #[test]
    fn warnings_about_unauthenticated_clients_are_rate_limited() {
        let (mut failures, now) = (FailureLog::default(), crate::clock::now());
        let (failure, way) =
            (Failure::new(FailureKind::Handshake, "no"), Direction::Accepted("10.0.0.1:1".parse().unwrap()));
        for _ in 0..5 {
            failures.log(&failure, way, now);
        }
        assert_eq!((failures.last, failures.suppressed), (Some(now), 4));
        failures.log(&failure, way, now + WARNING_INTERVAL);
        assert_eq!((failures.last, failures.suppressed), (Some(now + WARNING_INTERVAL), 0));
    }
}
