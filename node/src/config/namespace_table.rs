//! Finds the `[[namespace]]` that applies to a name.
//!
//! Invariants:
//! - An exact name wins over every pattern, and a more specific pattern over a less specific one. The order in the
//!   file never counts, so reordering it moves no namespace to other rules.
//! - A pattern matches only names that a client can send and a room key can hold, and never the Admin UI's namespace.

use std::{cmp::Reverse, collections::HashMap};

use super::{ADMIN_UI_NAMESPACE, Namespace, NodeConfig, pattern::Pattern};

/// A lookup table from a namespace name to one `T` per `[[namespace]]` entry.
#[derive(Debug)]
pub(crate) struct Namespaces<T> {
    exact: HashMap<String, T>,
    /// The pattern entries, most specific first.
    patterns: Vec<(Pattern, T)>,
    name_bytes_max: usize,
    has_admin_ui: bool,
}

impl<T> Namespaces<T> {
    pub(crate) fn new(config: &NodeConfig, compile: impl Fn(&Namespace) -> T) -> Namespaces<T> {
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
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.exact.get(name).or_else(|| self.by_pattern(name))
    }

    /// The entry of the most specific pattern that matches `name`, ignoring entries with exact names.
    pub(crate) fn by_pattern(&self, name: &str) -> Option<&T> {
        if name.len() > self.name_bytes_max || (self.has_admin_ui && name == ADMIN_UI_NAMESPACE) {
            return None;
        }
        let (_, entry) = self.patterns.iter().find(|(pattern, _)| pattern.matches_shape(name))?;
        (!name.contains(|c: char| c.is_control() || matches!(c, ',' | '?' | '#'))).then_some(entry)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.exact.values().chain(self.patterns.iter().map(|(_, entry)| entry))
    }
}
