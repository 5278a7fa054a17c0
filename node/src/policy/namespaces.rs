//! Finds the `[[namespace]]` that applies to a name, and bounds how many namespaces a `*` pattern creates.
//!
//! Invariants:
//! - An exact name wins over every pattern, and a more specific pattern over a less specific one. The order in the file
//!   never counts, so reordering it moves no namespace to other rules.
//! - A pattern matches only names that a client can send and a room key can hold, and never the Admin UI's namespace.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::pattern::Pattern;
use crate::{
    config::{Config, Namespace},
    extensions::admin_ui,
};

/// One `T` for each `[[namespace]]`.
#[derive(Debug)]
pub(super) struct Namespaces<T> {
    exact: HashMap<String, T>,
    /// The most specific first.
    patterns: Vec<(Pattern, T)>,
    name_bytes_max: usize,
    has_admin_ui: bool,
}

impl<T> Namespaces<T> {
    pub(super) fn new(config: &Config, compile: impl Fn(&Namespace) -> T) -> Namespaces<T> {
        let (mut patterns, exact): (Vec<_>, Vec<_>) = config.namespaces.iter().partition(|entry| entry.is_pattern());
        patterns.sort_by_cached_key(|entry| (Reverse(Pattern::new(&entry.name).rank()), entry.name.clone()));
        Namespaces {
            exact: exact.into_iter().map(|entry| (entry.name.clone(), compile(entry))).collect(),
            patterns: patterns.into_iter().map(|entry| (Pattern::new(&entry.name), compile(entry))).collect(),
            name_bytes_max: config.limits.name_bytes,
            has_admin_ui: config.admin.ui,
        }
    }

    /// The entry that applies to this name.
    pub(super) fn get(&self, name: &str) -> Option<&T> {
        self.exact.get(name).or_else(|| self.by_pattern(name))
    }

    /// The most specific pattern that matches, even if an exact entry wins over it.
    pub(super) fn by_pattern(&self, name: &str) -> Option<&T> {
        if name.len() > self.name_bytes_max || (self.has_admin_ui && name == admin_ui::NAMESPACE) {
            return None;
        }
        let (_, entry) = self.patterns.iter().find(|(pattern, _)| pattern.speaks_of(name))?;
        (!name.contains(|c: char| c.is_control() || matches!(c, ',' | '?' | '#'))).then_some(entry)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.exact.values().chain(self.patterns.iter().map(|(_, entry)| entry))
    }
}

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
    /// The pattern that it counts against. A reload does not change it.
    pattern: String,
    sockets: usize,
}

impl Occupancy {
    /// Counts one more socket in the namespace `name`, to which `entry` applies. Returns false, and counts nothing, if
    /// that would exceed the entry's `max_names`.
    pub(super) fn enter(&self, name: &str, entry: &Namespace) -> bool {
        let mut counts = self.lock();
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

    /// Counts one socket less. The last one frees the namespace's place.
    pub(super) fn leave(&self, name: &str) {
        let mut counts = self.lock();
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
        self.lock().namespaces.keys().take(max).cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
