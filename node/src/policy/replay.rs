//! The rooms that `[replay]` applies to, and how much they retain.
//!
//! Invariant: a replay never shortens a room's history, which also serves the HTTP API and the repair of gaps.

use std::time::Duration;

use super::value_log;
use crate::config::{History, NodeConfig, pattern::Pattern};

/// Messages that a room retains beyond `replay.last`, because more arrive between a join and its read.
const MARGIN: usize = 100;

/// The default covers no room.
#[derive(Debug, Default)]
pub(crate) struct ReplayRooms {
    needed: Option<History>,
    /// How long a room keeps its latest event for each name in `replay.retain`. `None` if that list is empty.
    value_ttl: Option<Duration>,
    patterns: Vec<Pattern>,
    /// The rooms of `workers.history`, whose old events only the application requests.
    excluded: Vec<Pattern>,
}

impl ReplayRooms {
    pub(crate) fn new(config: &NodeConfig) -> ReplayRooms {
        let compile = |patterns: &[String]| patterns.iter().map(|pattern| Pattern::new(pattern)).collect();
        let replay = &config.replay;
        ReplayRooms {
            needed: replay.is_on().then_some(History { size: replay.last + MARGIN, ttl: replay.ttl }),
            value_ttl: (!replay.retain.is_empty()).then_some(replay.ttl),
            patterns: compile(&replay.rooms),
            excluded: compile(&config.workers.history),
        }
    }

    /// Whether a room has a replay. The empty name stands for the whole namespace.
    pub(super) fn covers(&self, room: &str) -> bool {
        self.needed.is_some() && self.selects(room)
    }

    pub(super) fn has_values(&self, room: &str) -> bool {
        self.value_ttl.is_some() && self.selects(room)
    }

    pub(super) fn is_excluded(&self, room: &str) -> bool {
        is_in(&self.excluded, room)
    }

    fn selects(&self, room: &str) -> bool {
        !room.starts_with(char::is_control)
            && (self.patterns.is_empty() || is_in(&self.patterns, room))
            && !self.is_excluded(room)
    }

    /// Raises a room's limits to what its replay needs.
    pub(super) fn extend(&self, room: &str, limits: History) -> History {
        if value_log::parse(room).is_some() {
            return History { size: value_log::SIZE as usize, ttl: self.value_ttl.unwrap_or(limits.ttl) };
        }
        let Some(needed) = self.needed.as_ref().filter(|_| self.covers(room)) else { return limits };
        History { size: limits.size.max(needed.size), ttl: limits.ttl.max(needed.ttl) }
    }

    pub(super) fn ttl(&self) -> Option<Duration> {
        self.needed.as_ref().map(|needed| needed.ttl).or(self.value_ttl)
    }
}

fn is_in(patterns: &[Pattern], room: &str) -> bool {
    !room.is_empty() && patterns.iter().any(|pattern| pattern.matches_shape(room))
}
