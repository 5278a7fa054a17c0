//! One simulated process: its membership, dial policy and seed schedule, wired as in `driver::state`.
//!
//! It makes the same decisions as the driver, in the same order, but has no sockets.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Instant,
};

use super::{ProcessId, address};
use crate::{
    NodeId, Timings, View, identity::Identity, membership::Membership, peers::Peers, rng::SplitMix, seeds::Seeds,
};

/// The first ordinals are the seeds.
const SEEDS: u16 = 3;

pub(in crate::membership) struct Node {
    pub(in crate::membership) membership: Membership,
    pub(super) process: ProcessId,
    pub(super) peers: Peers,
    pub(super) seeds: Seeds,
    /// The linked process of each peer.
    pub(super) links: BTreeMap<u16, ProcessId>,
    pub(super) linked_generations: BTreeMap<u16, u64>,
    /// The highest generation of each node seen in any view.
    latest: BTreeMap<NodeId, u64>,
    down: BTreeSet<(u16, u64)>,
    wanted: Vec<(Option<NodeId>, SocketAddr)>,
    wake_at: Option<Instant>,
}

impl Node {
    pub(super) fn new(me: Identity, process: ProcessId, timings: &Timings, rng: &mut SplitMix, now: Instant) -> Node {
        let seeds = (0..SEEDS).map(|seed| format!("gw-{seed}")).collect();
        Node {
            process,
            peers: Peers::new(me.node, timings, rng.next()),
            seeds: Seeds::new(seeds, timings, [me.addr; 2], rng.next(), now),
            membership: Membership::new(me, "", timings, rng.next(), now),
            links: BTreeMap::new(),
            linked_generations: BTreeMap::new(),
            latest: BTreeMap::new(),
            down: BTreeSet::new(),
            wanted: Vec::new(),
            wake_at: None,
        }
    }

    pub(super) fn generation(&self) -> u64 {
        self.membership.identity().generation
    }

    pub(super) fn wake(&mut self, now: Instant) {
        // Early or duplicate wake-ups are harmless: nothing is due.
        if self.wake_at.is_some_and(|at| at <= now) {
            self.wake_at = None;
        }
        self.membership.handle_timeout(now);
        let alone = self.links.is_empty();
        if !self.membership.has_left() && self.seeds.handle_timeout(alone, now).is_some() {
            let found = (0..SEEDS).map(address).collect();
            let links = &self.links;
            let linked = |addr| links.keys().any(|node| address(*node) == addr);
            let dials = self.seeds.handle_resolved(vec![("seeds".to_owned(), Ok(found))], linked);
            self.wanted.extend(dials.into_iter().map(|addr| (None, addr)));
        }
    }

    pub(super) fn handle_linked(&mut self, peer: Identity, process: ProcessId, now: Instant) {
        let node = peer.node;
        self.peers.handle_member(node, peer.generation, peer.addr, true, now);
        self.peers.handle_link_up(node);
        self.links.insert(node.0, process);
        self.linked_generations.insert(node.0, peer.generation);
        self.membership.handle_link_up(peer, now);
    }

    pub(super) fn handle_closed(&mut self, (node, process): (u16, ProcessId), now: Instant) {
        if self.links.get(&node) == Some(&process) {
            self.links.remove(&node);
            self.linked_generations.remove(&node);
            self.peers.handle_link_down(NodeId(node), now);
            if self.links.is_empty() {
                self.seeds.handle_alone(now);
            }
        }
    }

    /// Requests a dial of a node that has gossip pending but no link.
    pub(super) fn want(&mut self, node: NodeId, now: Instant) {
        if let Some(addr) = self.peers.handle_wanted(node, now) {
            self.wanted.push((Some(node), addr));
        }
    }

    /// Applies membership changes, and returns the processes that were newly declared down.
    pub(super) fn handle_members(&mut self, now: Instant) -> Vec<(u16, u64)> {
        let mut down = BTreeSet::new();
        for member in self.membership.peers() {
            let (peer, alive) = (member.id(), member.state() != foca::State::Down);
            let node = peer.node.0;
            if !alive {
                down.insert((node, peer.generation));
            }
            if self.linked_generations.get(&node).is_some_and(|linked| *linked < peer.generation) {
                self.links.remove(&node);
                self.linked_generations.remove(&node);
                self.peers.handle_link_down(peer.node, now);
            }
            self.peers.handle_member(peer.node, peer.generation, peer.addr, alive, now);
        }
        let fresh = down.difference(&self.down).copied().collect();
        self.down = down;
        fresh
    }

    /// Checks a published view, and describes the error if it is invalid.
    pub(super) fn handle_view(&mut self, view: &View) -> Option<String> {
        let mut nodes = BTreeSet::new();
        for member in view.members.iter().chain(&view.outside) {
            let latest = self.latest.entry(member.node).or_default();
            if !nodes.insert(member.node) || member.generation < *latest {
                let me = self.membership.identity().node;
                return Some(format!("{me} sees {} twice or with an old generation", member.node));
            }
            *latest = member.generation;
        }
        None
    }

    /// The dials that are due now.
    pub(super) fn dials(&mut self, now: Instant) -> Vec<(Option<NodeId>, SocketAddr)> {
        if self.membership.has_left() {
            return Vec::new();
        }
        let policy = std::iter::from_fn(|| self.peers.poll_dial(now)).map(|(node, addr)| (Some(node), addr));
        let due: Vec<_> = policy.collect();
        self.wanted.drain(..).chain(due).collect()
    }

    /// The next wake-up time, unless an equal or earlier one is already scheduled.
    pub(super) fn wake_needed(&mut self) -> Option<Instant> {
        let due = self.peers.poll_timeout().into_iter().chain([self.seeds.poll_timeout()]);
        let due = due.fold(self.membership.poll_timeout(), Instant::min);
        let sooner = self.wake_at.is_none_or(|at| due < at);
        sooner.then(|| {
            self.wake_at = Some(due);
            due
        })
    }
}
