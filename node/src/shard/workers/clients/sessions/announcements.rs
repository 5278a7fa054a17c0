//! The changes of reported sessions that no other node has confirmed yet.
//!
//! Invariant: one round is in flight at a time, and a connection waits from a change until the end of its round.

use indexmap::IndexMap;

use crate::formats::{conn_key::ConnKey, maps::OwnMap};

/// Bounds the size of a request.
const ROUND_MAX: usize = 4_096;

/// The connections of one shard whose sessions have such changes, each with whether its acks wait.
#[derive(Default)]
pub(crate) struct Announcements {
    queued: IndexMap<ConnKey, bool, foldhash::fast::RandomState>,
    sent: OwnMap<ConnKey, bool>,
}

impl Announcements {
    pub(crate) fn push(&mut self, key: ConnKey, holds_acks: bool) {
        *self.queued.entry(key).or_default() |= holds_acks;
    }

    /// Whether the acks for this connection must wait.
    pub(crate) fn holds(&self, key: ConnKey) -> bool {
        [self.queued.get(&key), self.sent.get(&key)].contains(&Some(&true))
    }

    pub(crate) fn is_due(&self) -> bool {
        self.sent.is_empty() && !self.queued.is_empty()
    }

    pub(crate) fn begin_round(&mut self) -> Option<Vec<ConnKey>> {
        let count = self.is_due().then(|| self.queued.len().min(ROUND_MAX))?;
        self.sent.extend(self.queued.drain(..count));
        Some(self.sent.keys().copied().collect())
    }

    pub(crate) fn end_round(&mut self) -> Vec<ConnKey> {
        self.sent.drain().map(|(key, _)| key).collect()
    }
}
