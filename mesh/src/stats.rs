//! The counters of a mesh, and the snapshot of them that is exported as metrics.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::refusals::{RefusalReason, Refusals};

/// Counters of the whole mesh since start, for metrics.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Stats {
    /// Links that broke or were replaced.
    pub links_down: u64,
    /// Outbound connection attempts.
    pub dials: u64,
    /// Outbound connection attempts that failed.
    pub dials_failed: u64,
    /// Inbound connections whose handshake failed.
    pub accepts_failed: u64,
    /// Gossip packets or rosters that could not be decoded.
    pub gossip_malformed: u64,
    /// Times this node rejoined after the cluster had declared it down.
    pub renewals: u64,
    /// Times a member failed both the direct and the indirect probe.
    pub probes_failed: u64,
    /// Frames of an unknown kind or version that the sender marked as skippable.
    pub frames_skipped: u64,
    /// Bytes sent through pipes.
    pub pipe_bytes_sent: u64,
    /// Bytes received through pipes.
    pub pipe_bytes_received: u64,
    /// Refused connections and messages, in the order of [`RefusalReason::ALL`].
    pub refused: [u64; RefusalReason::ALL.len()],
    /// Receive buffer the kernel granted, in bytes.
    pub receive_buffer: u64,
}

macro_rules! counters {
    ($($name:ident),*) => {
        /// The atomic counters behind [`Stats`].
        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: AtomicU64,)*
            pub(crate) refusals: Refusals,
        }

        impl Counters {
            pub(crate) fn read(&self) -> Stats {
                Stats { $($name: self.$name.load(Relaxed),)* refused: self.refusals.read(), ..Stats::default() }
            }
        }
    };
}

counters!(
    links_down,
    dials,
    dials_failed,
    accepts_failed,
    gossip_malformed,
    renewals,
    probes_failed,
    frames_skipped,
    pipe_bytes_sent,
    pipe_bytes_received
);

impl Counters {
    /// Counts skipped frames.
    pub(crate) fn count_skipped(&self, frames: u64) {
        self.frames_skipped.fetch_add(frames, Relaxed);
    }
}

/// Adds `number` to a counter.
pub(crate) fn add(counter: &AtomicU64, number: usize) {
    counter.fetch_add(u64::try_from(number).unwrap_or(0), Relaxed);
}

/// Increments a counter.
pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}
