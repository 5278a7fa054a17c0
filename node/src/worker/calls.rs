//! How one worker has handled the events of this node's clients, by event name.
//!
//! The node's metrics add up all workers, so they cannot show a fault of a new version while an old one lingers.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Further names are not counted. A worker reports the handlers of at most 256.
const NAMES_MAX: usize = 512;

/// The counts of one event name, as the worker has reported them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallCounts {
    pub(crate) handled: u64,
    pub(crate) unhandled: u64,
    pub(crate) exceptions: u64,
}

impl CallCounts {
    pub(crate) fn plus(self, other: CallCounts) -> CallCounts {
        CallCounts {
            handled: self.handled.saturating_add(other.handled),
            unhandled: self.unhandled.saturating_add(other.unhandled),
            exceptions: self.exceptions.saturating_add(other.exceptions),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Calls(Mutex<BTreeMap<Box<str>, CallCounts>>);

impl Calls {
    /// `name` must come from the metrics' table, which keeps clients from adding names.
    pub(crate) fn add(&self, name: &str, counts: CallCounts) {
        let mut by_name = self.0.lock();
        if let Some(sum) = by_name.get_mut(name) {
            *sum = sum.plus(counts);
        } else if by_name.len() < NAMES_MAX {
            by_name.insert(name.into(), counts);
        }
    }

    pub(crate) fn of(&self, name: &str) -> CallCounts {
        self.0.lock().get(name).copied().unwrap_or_default()
    }
}
