//! `[replay]`: the events that a socket receives from before its join.

use std::time::Duration;

/// `[replay]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Replay {
    /// The names of the events. Without any, nothing is replayed.
    pub(crate) events: Vec<String>,
    /// The names of the events of which each room keeps only the newest.
    pub(crate) retain: Vec<String>,
    /// The most events of one replay.
    pub(crate) last: usize,
    /// The age after which an event is no longer replayed.
    pub(crate) ttl: Duration,
    /// How long a live event is held back from a socket that has just joined the room, while that socket's handlers
    /// still run.
    pub(crate) hold: Duration,
    /// The patterns of the rooms. Without any, all rooms and the namespaces themselves have a replay.
    pub(crate) rooms: Vec<String>,
}

impl Default for Replay {
    fn default() -> Replay {
        let (ttl, hold) = (Duration::from_secs(24 * 3_600), Duration::from_secs(3));
        Replay { events: Vec::new(), retain: Vec::new(), last: 100, ttl, hold, rooms: Vec::new() }
    }
}

impl Replay {
    /// A replay that is still pending this long after the socket's join is abandoned.
    pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);

    pub(crate) fn is_on(&self) -> bool {
        !self.events.is_empty()
    }

    /// The command-line flag to name in messages, `--replay` or `--retain`, if either feature stores events.
    pub(crate) fn flag(&self) -> Option<&'static str> {
        if self.is_on() { Some("--replay") } else { (!self.retain.is_empty()).then_some("--retain") }
    }

    pub(crate) fn stores(&self) -> bool {
        self.flag().is_some()
    }

    /// The index of an event's name in `events`.
    pub(crate) fn index_of(&self, name: &[u8]) -> Option<usize> {
        self.events.iter().position(|event| event.as_bytes() == name)
    }
}
