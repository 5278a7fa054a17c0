//! Where *external* events have gone: those of the HTTP API, the Redis bridge and an embedding program.
//!
//! A worker's events reach each node on a link of their own. Only external events depend on the mesh, so a fault of the
//! mesh concerns only the clients to which such events were sent.
//!
//! Invariant: the record may name too many rooms and sockets, but never too few.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use mesh::{NodeId, SLOTS};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// An event has arrived if its link has lasted this much longer. The mesh ends a silent link sooner.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(15);
/// A peer without a link for this long has probably departed, so its sockets are no longer listed singly.
const DEPARTED_AFTER: Duration = Duration::from_secs(600);
/// The most socket ids in one list. Their JSON fits into a request.
const SOCKETS_MAX: usize = 16_384;

/// The sockets of one node to whose ids events were sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Addressees {
    ids: BTreeSet<String>,
    /// There were too many to list, so every socket counts.
    all: bool,
}

impl Addressees {
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.all || self.ids.contains(id)
    }

    fn insert(&mut self, id: &str) {
        if !self.contains(id) && self.ids.insert(id.to_owned()) && self.ids.len() > SOCKETS_MAX {
            *self = Addressees { ids: BTreeSet::new(), all: true };
        }
    }

    fn merge(&mut self, other: &Addressees) {
        self.all |= other.all;
        other.ids.iter().for_each(|id| self.insert(id));
    }
}

/// The events for the socket ids of one peer. They are neither stored nor confirmed.
#[derive(Debug, Default)]
struct Route {
    is_linked: bool,
    /// The last two periods of [`IN_FLIGHT_MAX`] that had events, each with its start, newest first.
    periods: Vec<(Instant, Addressees)>,
    undelivered: Addressees,
    unlinked_at: Option<Instant>,
}

/// One node's record of external events.
#[derive(Debug)]
pub(crate) struct External {
    /// For each slot, whether one of its rooms has had an external event.
    slots: Box<[AtomicBool]>,
    routes: Mutex<BTreeMap<NodeId, Route>>,
    exchange_wanted: Notify,
}

impl Default for External {
    fn default() -> External {
        let slots = (0..SLOTS).map(|_| AtomicBool::new(false)).collect();
        External { slots, routes: Mutex::default(), exchange_wanted: Notify::new() }
    }
}

/// Events for rooms.
impl External {
    pub(crate) fn note_slot(&self, slot: u16) {
        // A write for every event would make the shards contend for the cache line.
        if let Some(flag) = self.slots.get(usize::from(slot)).filter(|flag| !flag.load(Relaxed)) {
            flag.store(true, Relaxed);
        }
    }

    pub(crate) fn has_slot(&self, slot: u16) -> bool {
        self.slots.get(usize::from(slot)).is_some_and(|flag| flag.load(Relaxed))
    }

    pub(crate) fn slots(&self) -> Vec<u16> {
        (0..SLOTS).filter(|slot| self.has_slot(*slot)).collect()
    }

    /// Is notified when the node has to exchange its record with its peers.
    pub(crate) fn exchange_wanted(&self) -> &Notify {
        &self.exchange_wanted
    }
}

/// Events for socket ids.
impl External {
    pub(crate) fn note_direct(&self, node: NodeId, socket: &str, now: Instant) {
        let mut routes = self.routes.lock();
        let route = routes.entry(node).or_default();
        if !route.is_linked {
            return route.undelivered.insert(socket);
        }
        if route.periods.first().is_none_or(|(start, _)| *start + IN_FLIGHT_MAX <= now) {
            route.periods.truncate(1);
            route.periods.insert(0, (now, Addressees::default()));
        }
        route.periods[0].1.insert(socket);
    }

    /// Records an event that was not sent. The link may outlast that, as it does when a lane is full or a paused node is
    /// declared down.
    pub(crate) fn note_unsent(&self, node: NodeId, socket: &str) {
        self.routes.lock().entry(node).or_default().undelivered.insert(socket);
        self.exchange_wanted.notify_one();
    }

    pub(crate) fn note_link_down(&self, node: NodeId, now: Instant) {
        let mut routes = self.routes.lock();
        routes.retain(|_, route| {
            if route.is_linked || route.unlinked_at.is_none_or(|at| now < at + DEPARTED_AFTER) {
                return true;
            }
            route.undelivered.all |= !std::mem::take(&mut route.undelivered.ids).is_empty();
            route.undelivered.all
        });
        let Route { is_linked, periods, undelivered, unlinked_at } = routes.entry(node).or_default();
        (*is_linked, *unlinked_at) = (false, Some(now));
        let recent = periods.drain(..).filter(|(start, _)| now < *start + 2 * IN_FLIGHT_MAX);
        recent.for_each(|(_, sockets)| undelivered.merge(&sockets));
    }

    pub(crate) fn note_link_up(&self, node: NodeId) {
        self.routes.lock().entry(node).or_default().is_linked = true;
        self.exchange_wanted.notify_one();
    }

    /// Takes the linked peers, each with its sockets that may have missed events.
    pub(crate) fn take_undelivered(&self) -> Vec<(NodeId, Addressees)> {
        let mut routes = self.routes.lock();
        let linked = routes.iter_mut().filter(|(_, route)| route.is_linked);
        linked.map(|(node, route)| (*node, std::mem::take(&mut route.undelivered))).collect()
    }

    /// Keeps sockets for the next exchange, because their node has not replied.
    pub(crate) fn keep_undelivered(&self, node: NodeId, sockets: &Addressees) {
        self.routes.lock().entry(node).or_default().undelivered.merge(sockets);
        self.exchange_wanted.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn only_the_events_around_a_broken_link_are_in_doubt() {
        let (external, node, start) = (External::default(), NodeId(1), clock::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        external.note_link_up(node);
        external.note_direct(node, "long before", at(0));
        external.note_direct(node, "in flight", at(50));
        external.note_link_down(node, at(55));
        external.note_direct(node, "meanwhile", at(56));
        assert_eq!(external.take_undelivered(), []);
        external.note_link_up(node);
        external.note_direct(node, "afterwards", at(900));
        assert_eq!(Vec::from_iter(&external.take_undelivered()[0].1.ids), ["in flight", "meanwhile"]);
    }

    #[test]
    fn a_list_that_is_too_long_names_every_socket() {
        let mut sockets = Addressees::default();
        (0..=SOCKETS_MAX).for_each(|id| sockets.insert(&id.to_string()));
        assert!(sockets.contains("any") && sockets.ids.is_empty());
    }
}
