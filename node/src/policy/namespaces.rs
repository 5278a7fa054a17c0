//! Bounds how many namespaces a `*` pattern creates.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;

use crate::config::Namespace;

/// The namespaces that exist through a pattern and have sockets on this node. Clones share one count.
#[derive(Clone, Debug, Default)]
pub(super) struct Occupancy(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    namespaces: BTreeMap<String, Occupied>,
    /// Number of occupied namespaces, by pattern.
    patterns: HashMap<String, usize>,
}

#[derive(Debug)]
struct Occupied {
    /// The pattern whose `max_names` this namespace counts against. A reload does not change it.
    pattern: String,
    sockets: usize,
}

impl Occupancy {
    /// Counts one more socket in the namespace `name`, to which `entry` applies. Returns false, and counts nothing, if
    /// that would exceed the entry's `max_names`.
    pub(super) fn enter(&self, name: &str, entry: &Namespace) -> bool {
        let mut counts = self.0.lock();
        if let Some(occupied) = counts.namespaces.get_mut(name) {
            occupied.sockets += 1;
        } else if entry.is_pattern() {
            let names = counts.patterns.entry(entry.name.clone()).or_default();
            if *names >= entry.max_names {
                return false;
            }
            *names += 1;
            counts.namespaces.insert(name.to_owned(), Occupied { pattern: entry.name.clone(), sockets: 1 });
        }
        true
    }

    /// Counts one socket less. After the last one, the namespace no longer counts against `max_names`.
    pub(super) fn leave(&self, name: &str) {
        let mut counts = self.0.lock();
        let Some(occupied) = counts.namespaces.get_mut(name) else { return };
        occupied.sockets -= 1;
        if occupied.sockets == 0
            && let Some(Occupied { pattern, .. }) = counts.namespaces.remove(name)
            && let Some(names) = counts.patterns.get_mut(&pattern)
        {
            *names -= 1;
        }
    }

    /// The first `max` names in alphabetical order.
    pub(super) fn names(&self, max: usize) -> Vec<String> {
        self.0.lock().namespaces.keys().take(max).cloned().collect()
    }
}
