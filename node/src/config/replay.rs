//! `[replay]`: the events that a socket receives from before its join.

use std::time::Duration;

/// `[replay]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Replay {
    /// The names of the events. Without any, nothing is replayed.
    pub(crate) events: Vec<String>,
    /// The most events of one replay.
    pub(crate) last: usize,
    /// The age after which an event is no longer replayed.
    pub(crate) ttl: Duration,
    /// The patterns of the rooms. Without any, all rooms and the namespaces themselves have a replay.
    pub(crate) rooms: Vec<String>,
}

impl Default for Replay {
    fn default() -> Replay {
        Replay { events: Vec::new(), last: 100, ttl: Duration::from_secs(24 * 3_600), rooms: Vec::new() }
    }
}

impl Replay {
    pub(crate) fn is_on(&self) -> bool {
        !self.events.is_empty()
    }

    /// The index of an event's name in `events`.
    pub(crate) fn index_of(&self, name: &[u8]) -> Option<usize> {
        self.events.iter().position(|event| event.as_bytes() == name)
    }
}
