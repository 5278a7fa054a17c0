//! The routing keys that workers have recently got or failed to get, although no connection was led to them.
//!
//! An application may repeat a key in every event. Without this record, each would wait for a round trip to the worker.

use std::time::{Duration, Instant};

use crate::{
    formats::maps::HashMap,
    worker::{link::LinkId, route::RouteKey},
};

/// All entries are forgotten this long after the first, because a key can pass to another worker unnoticed.
const LIFETIME: Duration = Duration::from_secs(5);
const ENTRIES_MAX: usize = 8_192;

#[derive(Default)]
pub(crate) struct RecentTakes {
    results: HashMap<(LinkId, RouteKey), bool>,
    until: Option<Instant>,
}

impl RecentTakes {
    pub(crate) fn insert(&mut self, link: LinkId, key: RouteKey, has_got_it: bool, now: Instant) {
        if self.results.len() == ENTRIES_MAX || self.until.is_none_or(|until| until <= now) {
            self.results.clear();
            self.until = Some(now + LIFETIME);
        }
        self.results.insert((link, key), has_got_it);
    }

    /// Whether the worker has got the key, if it has recently tried.
    pub(crate) fn get(&self, link: LinkId, key: RouteKey, now: Instant) -> Option<bool> {
        self.results.get(&(link, key)).copied().filter(|_| self.until.is_some_and(|until| now < until))
    }
}
