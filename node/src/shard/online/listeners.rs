//! The workers that have a handler for `online` or `offline`.
//!
//! Invariant: every node chooses the same worker for a user, so a handler that still runs when the user's bucket moves
//! delays the next event instead of racing with it.

use std::sync::Arc;

use super::statuses::Workers;
use crate::{
    runtime::random,
    worker::{
        event::Event,
        link::{Link, LinkId},
        rendezvous::rank,
        route::RouteKey,
    },
};

/// The protocol's numbers are below this.
const EVENTS: u64 = 1 << 53;

pub(super) struct Listeners {
    links: Vec<Arc<Link>>,
    /// It starts at random, so that no other shard or process awaits an event of the same number.
    last_event: u64,
}

impl Default for Listeners {
    fn default() -> Listeners {
        Listeners { links: Vec::new(), last_event: random::unique() % EVENTS }
    }
}

impl Listeners {
    pub(super) fn update(&mut self, mut links: Vec<Arc<Link>>) {
        links.retain(|link| link.profile().is_some_and(|profile| profile.has_presence()));
        self.links = links;
    }

    fn available(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links
            .iter()
            .filter(|link| link.is_open() && !link.is_starting() && !link.is_silent() && !link.is_replaced())
    }
}

impl Workers for Listeners {
    fn is_available(&self) -> bool {
        self.available().next().is_some()
    }

    fn send(&mut self, user: &str, online: bool) -> Option<(LinkId, u64)> {
        self.last_event = (self.last_event + 1) % EVENTS;
        let (key, event) = (RouteKey::of(user.as_bytes()), self.last_event);
        let link = self.available().max_by_key(|link| rank(key, link)).filter(|link| !link.is_congested())?;
        link.queue(Event::Status { event, user, online });
        Some((link.id(), event))
    }

    fn is_linked(&self, link: LinkId) -> bool {
        self.links.iter().any(|it| it.id() == link)
    }
}
