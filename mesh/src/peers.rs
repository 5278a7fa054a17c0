//! The dial policy: which peers to dial and when, and which connection to a peer becomes its link. It performs no I/O.
//!
//! Invariants:
//! - The lower ordinal dials immediately; the higher one dials only after some time without a link.
//! - At most one dial per peer is in progress. Retries use exponential backoff with full jitter.
//! - A peer that is down is dialled only when there is gossip to send to it.
//! - Only the lower ordinal chooses the link ([`decide`]), so the two sides never close each other's choice.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::{NodeId, Timings, close::CloseCode, rng::SplitMix};

/// The decision about a connection that has completed its handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The connection becomes the link and replaces any existing one.
    Link,
    /// A link to an earlier incarnation of the node exists. The connection replaces it only if that incarnation fails a
    /// probe.
    ProbeEarlier,
    /// The connection is closed and the existing link stays.
    Close(CloseCode),
}

/// Decides about an authenticated connection to a peer of this `generation`. `linked` is the generation of the existing
/// link to the node, and `known` is the latest one in the membership. The higher ordinal (`lower` is false) has
/// received `Open` and accepts the peer's choice.
pub(crate) fn decide(lower: bool, linked: Option<u64>, known: Option<u64>, generation: u64) -> Verdict {
    if linked.max(known).is_some_and(|latest| latest > generation) {
        Verdict::Close(CloseCode::Superseded)
    } else if linked.is_some_and(|linked| linked < generation) {
        Verdict::ProbeEarlier
    } else if lower && linked == Some(generation) {
        Verdict::Close(CloseCode::Duplicate)
    } else {
        Verdict::Link
    }
}

/// The dial policy for all peers.
#[derive(Debug)]
pub(crate) struct Peers {
    me: NodeId,
    timings: Timings,
    rng: SplitMix,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug)]
struct Peer {
    addr: SocketAddr,
    generation: u64,
    alive: bool,
    linked: bool,
    dialling: bool,
    failures: u32,
    next_dial: Instant,
}

impl Peers {
    pub(crate) fn new(me: NodeId, timings: &Timings, seed: u64) -> Peers {
        Peers { me, timings: timings.clone(), rng: SplitMix::new(seed), peers: BTreeMap::new() }
    }

    /// Records a membership update. A new incarnation is dialled without the backoff of the previous one.
    pub(crate) fn handle_member(&mut self, node: NodeId, generation: u64, addr: SocketAddr, alive: bool, now: Instant) {
        if node == self.me {
            return;
        }
        let first = now + self.dial_delay(node);
        let fresh =
            Peer { addr, generation, alive: false, linked: false, dialling: false, failures: 0, next_dial: first };
        let peer = self.peers.entry(node).or_insert(fresh);
        if generation > peer.generation || (alive && !peer.alive) {
            peer.failures = 0;
            peer.next_dial = first;
        }
        (peer.generation, peer.addr, peer.alive) = (generation, addr, alive);
    }

    /// Drops a peer that is no member any more.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// Schedules a retry after a failed dial.
    pub(crate) fn handle_dial_failed(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let Timings { backoff_min, backoff_max, .. } = self.timings;
        let ceiling = backoff_min * 2_u32.saturating_pow(peer.failures.min(16));
        peer.dialling = false;
        peer.failures = peer.failures.saturating_add(1);
        peer.next_dial = now + self.rng.between(backoff_min, ceiling.clamp(backoff_min, backoff_max));
    }

    /// Records that the link to `node` is established.
    pub(crate) fn handle_link_up(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.linked, peer.dialling, peer.failures) = (true, false, 0);
        }
    }

    /// Records that the link to `node` has closed, and schedules a redial.
    pub(crate) fn handle_link_down(&mut self, node: NodeId, now: Instant) {
        let wait = self.dial_delay(node) + self.rng.between(Duration::ZERO, self.timings.backoff_min);
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.linked, peer.next_dial) = (false, now + wait);
        }
    }

    /// Called when there is gossip for a node without a link. Returns its address if it is down and its backoff has
    /// expired.
    pub(crate) fn handle_wanted(&mut self, node: NodeId, now: Instant) -> Option<SocketAddr> {
        let peer = self.peers.get_mut(&node)?;
        let may = !peer.linked && !peer.dialling && !peer.alive && peer.next_dial <= now;
        peer.dialling |= may;
        may.then_some(peer.addr)
    }

    /// A peer to dial now.
    pub(crate) fn poll_dial(&mut self, now: Instant) -> Option<(NodeId, SocketAddr)> {
        let (node, peer) = self.peers.iter_mut().find(|(_, peer)| peer.needs_dial() && peer.next_dial <= now)?;
        peer.dialling = true;
        Some((*node, peer.addr))
    }

    /// When the next dial is due.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.peers.values().filter(|peer| peer.needs_dial()).map(|peer| peer.next_dial).min()
    }

    /// How long to wait for the peer to dial first.
    fn dial_delay(&self, node: NodeId) -> Duration {
        if self.me < node { Duration::ZERO } else { self.timings.higher_dials_after }
    }
}

impl Peer {
    fn needs_dial(&self) -> bool {
        self.alive && !self.linked && !self.dialling
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(me: u16) -> (Peers, Instant) {
        (Peers::new(NodeId(me), &Timings::default(), 1), crate::clock::now())
    }

    fn addr() -> SocketAddr {
        "10.0.0.1:7946".parse().unwrap()
    }

    #[test]
    fn the_lower_ordinal_dials_at_once_and_the_higher_waits() {
        let (mut lower, now) = peers(0);
        lower.handle_member(NodeId(1), 1, addr(), true, now);
        assert_eq!(lower.poll_dial(now), Some((NodeId(1), addr())));
        let (mut higher, now) = peers(2);
        higher.handle_member(NodeId(1), 1, addr(), true, now);
        assert_eq!(higher.poll_dial(now), None);
        let dial_delay = Timings::default().higher_dials_after;
        assert_eq!(higher.poll_timeout(), Some(now + dial_delay));
        assert_eq!(higher.poll_dial(now + dial_delay), Some((NodeId(1), addr())));
    }

    #[test]
    fn one_dial_at_a_time_and_none_while_linked() {
        let (mut peers, now) = peers(0);
        peers.handle_member(NodeId(1), 1, addr(), true, now);
        assert!(peers.poll_dial(now).is_some());
        assert_eq!(peers.poll_dial(now), None);
        peers.handle_link_up(NodeId(1));
        assert_eq!((peers.poll_dial(now), peers.poll_timeout()), (None, None));
        peers.handle_link_down(NodeId(1), now);
        assert!(peers.poll_dial(now + Timings::default().backoff_min).is_some());
    }

    #[test]
    fn failed_dials_back_off_with_jitter_up_to_the_limit() {
        let (mut peers, mut now) = peers(0);
        peers.handle_member(NodeId(1), 1, addr(), true, now);
        let mut needs_dial = Vec::new();
        for _ in 0..40 {
            assert!(peers.poll_dial(now).is_some());
            peers.handle_dial_failed(NodeId(1), now);
            let next = peers.poll_timeout().unwrap();
            needs_dial.push(next - now);
            now = next;
        }
        let timings = Timings::default();
        assert!(needs_dial.iter().all(|wait| *wait >= timings.backoff_min && *wait <= timings.backoff_max));
        assert!(needs_dial[20..].iter().max() > needs_dial[20..].iter().min());
        assert!(needs_dial[20..].iter().any(|wait| *wait > Duration::from_secs(2)));
    }

    #[test]
    fn a_new_process_is_dialled_without_the_old_ones_backoff() {
        let (mut peers, now) = peers(0);
        peers.handle_member(NodeId(1), 1, addr(), true, now);
        for _ in 0..10 {
            peers.handle_dial_failed(NodeId(1), now);
        }
        peers.handle_member(NodeId(1), 2, addr(), true, now);
        assert!(peers.poll_dial(now).is_some());
    }

    #[test]
    fn a_node_that_is_down_is_tried_only_on_demand() {
        let (mut peers, now) = peers(5);
        peers.handle_member(NodeId(1), 1, addr(), false, now);
        let later = now + Duration::from_secs(60);
        assert_eq!((peers.poll_dial(later), peers.poll_timeout()), (None, None));
        assert_eq!(peers.handle_wanted(NodeId(1), later), Some(addr()));
        assert_eq!(peers.handle_wanted(NodeId(1), later), None);
    }

    #[test]
    fn the_first_connection_of_the_latest_incarnation_becomes_the_link() {
        let lower = |linked, known, generation| decide(true, linked, known, generation);
        assert_eq!(lower(None, None, 7), Verdict::Link);
        assert_eq!(lower(Some(7), Some(7), 7), Verdict::Close(CloseCode::Duplicate));
        assert_eq!(lower(None, Some(7), 8), Verdict::Link);
        assert_eq!(lower(Some(7), None, 6), Verdict::Close(CloseCode::Superseded));
        assert_eq!(lower(None, Some(7), 6), Verdict::Close(CloseCode::Superseded));
    }

    #[test]
    fn the_higher_ordinal_accepts_the_connection_chosen_by_the_lower() {
        assert_eq!(decide(false, Some(7), Some(7), 7), Verdict::Link);
        assert_eq!(decide(false, Some(8), None, 7), Verdict::Close(CloseCode::Superseded));
    }

    #[test]
    fn a_later_incarnation_waits_until_the_linked_one_is_probed() {
        assert_eq!(decide(true, Some(7), Some(7), 8), Verdict::ProbeEarlier);
        assert_eq!(decide(false, Some(7), Some(7), 8), Verdict::ProbeEarlier);
        assert_eq!(decide(true, Some(7), Some(9), 8), Verdict::Close(CloseCode::Superseded));
    }
}
