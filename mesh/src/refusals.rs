//! Counts refused connections and messages by reason.
//!
//! The set of reasons is fixed, and a refusal changes only its counter.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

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
    /// The certificate belongs to a different node than the peer claims to be, or the peer to another service.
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
}
