//! The workers' links, as one shard has seen them begin and end, and the workers that only other nodes reach.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use super::claims::Candidate;
use crate::{
    metrics::{Direction, Metrics},
    worker::{
        census::Census,
        key_hints::Hints,
        link::{Link, LinkId},
        rendezvous,
        route::RouteKey,
    },
};

/// A broadcast to a room with history reaches a node twice: on the worker's link, and as a stored copy from the room's
/// owner. This is the longest expected delay of the second after the first.
pub(crate) const LATE_MAX: Duration = Duration::from_secs(30);
/// How long a worker that only other nodes reach may hold a key without a connection that a census finds. It may still
/// be saving the document, and meanwhile a new connection can join its grant.
const UNSEEN_HOLD_TIME: Duration = Duration::from_secs(3);

/// The time between two connections that a node closes because their worker is gone: 2,000 a second.
const CLOSE_INTERVAL: Duration = Duration::from_micros(500);
/// Closing them takes no longer than this, however many they are.
const CLOSE_WINDOW_MAX: Duration = Duration::from_secs(10);

/// What follows from the end of a link.
pub(crate) struct Unlinked {
    pub(crate) link: Arc<Link>,
    /// Its worker has no newer link.
    pub(crate) was_last: bool,
    /// When its last connection must have been moved or closed, if the node paces that.
    pub(crate) close_by: Instant,
}

/// Whether a worker without a link to this node has a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Remote {
    Free,
    /// That takes a newer census.
    Unknown,
    Held,
}

struct Peer {
    link: Arc<Link>,
    /// When the closing window ends.
    stop_by: Option<Instant>,
    unlinked_at: Option<Instant>,
}

/// The links of one shard. A link that has ended stays until it [expires](Peers::expire).
#[derive(Default)]
pub(crate) struct Peers {
    peers: BTreeMap<LinkId, Peer>,
    routes_by_namespace: bool,
    is_clustered: bool,
    census: Option<Arc<Census>>,
}

impl Peers {
    pub(crate) fn new(routes_by_namespace: bool, is_clustered: bool) -> Peers {
        Peers { routes_by_namespace, is_clustered, ..Peers::default() }
    }

    pub(crate) fn insert(&mut self, link: Arc<Link>) {
        self.peers.insert(link.id(), Peer { link, stop_by: None, unlinked_at: None });
    }

    /// Records that a link has passed on its last command.
    pub(crate) fn unlink(&mut self, id: LinkId, now: Instant) -> Option<Unlinked> {
        let peer = self.peers.get_mut(&id)?;
        peer.unlinked_at = Some(now);
        let (link, source) = (peer.link.clone(), peer.link.hello().source());
        let was_last = !self.peers.values().any(|it| it.unlinked_at.is_none() && it.link.hello().source() == source);
        let window = CLOSE_INTERVAL.saturating_mul(u32::try_from(link.connections()).unwrap_or(u32::MAX));
        Some(Unlinked { link, was_last, close_by: now + window.min(CLOSE_WINDOW_MAX) })
    }

    /// Removes and returns the links that have ended, once none of their frames can arrive and they are not in use.
    pub(crate) fn expire(&mut self, mut is_in_use: impl FnMut(LinkId) -> bool, now: Instant) -> Vec<LinkId> {
        let is_over = |peer: &Peer| peer.unlinked_at.is_some_and(|at| at + LATE_MAX <= now);
        self.peers.extract_if(.., |id, peer| is_over(peer) && !is_in_use(*id)).map(|(id, _)| id).collect()
    }

    pub(crate) fn get(&self, id: LinkId) -> Option<&Arc<Link>> {
        self.peers.get(&id).map(|peer| &peer.link)
    }

    /// All links, oldest first.
    pub(crate) fn links(&self) -> impl Iterator<Item = &Arc<Link>> + Clone {
        self.peers.values().map(|peer| &peer.link)
    }

    /// The links that have not ended, oldest first.
    pub(crate) fn running(&self) -> Vec<Arc<Link>> {
        self.links().filter(|link| !link.has_ended()).cloned().collect()
    }

    /// Whether commands can still arrive from a link.
    pub(crate) fn is_linked(&self, id: LinkId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.unlinked_at.is_none())
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.peers.values().all(|peer| peer.unlinked_at.is_none())
    }

    pub(crate) fn stop_by(&self, id: LinkId) -> Option<Instant> {
        self.peers.get(&id)?.stop_by
    }

    pub(crate) fn set_stop_by(&mut self, id: LinkId, end: Instant) {
        self.peers.entry(id).and_modify(|peer| peer.stop_by = Some(end));
    }

    /// Sends the queued frames. Under load a turn has frames for many links, whose tasks then combine those of all
    /// shards in one write each.
    pub(crate) fn flush(&self, metrics: &Metrics) {
        let mut links = self.links().filter(|link| link.queued_bytes() > 0);
        match (links.next(), links.next()) {
            (Some(only), None) => {
                metrics.worker_bytes.of(Direction::Out).inc_by(only.flush_directly() as u64);
            }
            (first, second) => first.into_iter().chain(second).chain(links).for_each(|link| link.flush()),
        }
    }
}

/// The keys of `workers.route_by`.
impl Peers {
    pub(crate) fn routes_by_namespace(&self) -> bool {
        self.routes_by_namespace
    }

    /// The worker that gets a key which no worker has: one of this instance, if possible.
    pub(crate) fn worker_for(&self, route: RouteKey) -> Option<&Arc<Link>> {
        let own = self.links().filter(|link| !link.is_foreign() && link.takes_new_keys());
        let own = || rendezvous::worker(route, own).filter(|_| self.resolves_ties());
        self.keeper_of(route).or_else(own).or_else(|| rendezvous::worker(route, self.links()))
    }

    /// The worker at which a key is claimed first. A client's `present` worker is preferred for a new key.
    pub(crate) fn candidate(&self, route: RouteKey, hints: &Hints, present: Option<LinkId>) -> Option<Candidate> {
        let without_grant = |link: &Arc<Link>| Candidate { link: link.id(), has_grant: false };
        let hinted = self.links().find(|link| link.keeps_keys() && hints.names(route, link.id()));
        let present = present.and_then(|id| self.get(id)).filter(|link| link.takes_new_keys());
        (self.keeper_of(route).map(without_grant))
            .or(hinted.map(|link| Candidate { link: link.id(), has_grant: true }))
            .or_else(|| present.or_else(|| self.worker_for(route)).map(without_grant))
    }

    /// Whether one of two simultaneous claims withdraws. Otherwise all nodes must claim a new key at the same worker.
    fn resolves_ties(&self) -> bool {
        self.links().all(|link| link.hello().keys.is_some() || !link.keeps_keys())
    }

    /// Returns whether a key is split or has just been, so that its connections may belong to another worker.
    pub(crate) fn set_census(&mut self, census: Arc<Census>) -> bool {
        let before = self.census.replace(census);
        before.iter().chain(&self.census).any(|census| !census.keepers.is_empty())
    }

    /// The worker that is to get all connections of a key that is open in several.
    pub(crate) fn keeper_of(&self, route: RouteKey) -> Option<&Arc<Link>> {
        let keeper = self.census.as_ref()?.keepers.get(&route)?;
        self.links().find(|link| link.hello().id == *keeper && link.takes_clients())
    }

    /// Whether a worker that only other nodes reach has a key. No census has found the key there after the time `since`,
    /// and a claim at a linked worker has prevented new grants.
    pub(crate) fn remote(&self, route: RouteKey, since: Instant) -> Remote {
        let is_missing = |worker: &str| !self.links().any(|link| link.hello().id == worker && !link.has_ended());
        let is_lost = |peer: &&Peer| {
            let hello = peer.link.hello();
            self.is_clustered && peer.link.has_ended() && !hello.is_unlisted && is_missing(&hello.id)
        };
        let may_return = |peer: &Peer| {
            self.census.as_ref().zip(peer.unlinked_at).is_none_or(|(census, at)| {
                let runs = census.remote.workers().any(|worker| worker == peer.link.hello().id);
                census.began < at || (runs && census.began < at + UNSEEN_HOLD_TIME)
            })
        };
        let at_least = if self.peers.values().filter(is_lost).any(may_return) { Remote::Unknown } else { Remote::Free };
        let Some(census) = &self.census else { return at_least };
        let at_worker = |worker| match census.remote.has(worker, route) {
            true => Remote::Held,
            false if census.began < since + UNSEEN_HOLD_TIME => Remote::Unknown,
            false => Remote::Free,
        };
        census.remote.workers().filter(|worker| is_missing(worker)).map(at_worker).fold(at_least, Remote::max)
    }

    /// Whether a key belongs to another worker than `link`.
    pub(crate) fn is_elsewhere(&self, route: RouteKey, link: &Link) -> bool {
        let may_stay = link.takes_new_keys() && self.resolves_ties();
        let worker = if may_stay { self.keeper_of(route) } else { self.worker_for(route) };
        worker.is_some_and(|worker| worker.id() != link.id())
    }
}
