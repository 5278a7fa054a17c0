//! A simulated failure detector: each node notices changes of its peers after its own random delay.
//!
//! Invariants:
//! - A node's belief about a peer changes only after the true state has differed continuously for a while.
//! - A node that was paused restarts these delays.
//! - A new view is delivered one settle time after a change.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use super::{Event, Input, Ms, Simulation, node_id};
use crate::{Member, MemberState, NodeId, Table, View, ring::Zones};

/// The interval between runs of the failure detectors.
const DETECT_INTERVAL: Ms = 100;
/// The delay between a detected change and the new view, as in `Timings::settle`.
const SETTLE: Ms = 300;
/// A pause up to this long is never detected.
const UNNOTICED: Ms = 1_500;

/// The state of a peer, as one node believes it to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Belief {
    Unknown,
    Alive { generation: u64, draining: bool },
    Down { generation: u64 },
}

/// One node's current and upcoming belief about a peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opinion {
    pub(super) belief: Belief,
    /// The next belief, and when it takes effect.
    next: Option<(Belief, Ms)>,
}

/// The failure detectors of all nodes.
#[derive(Default)]
pub(super) struct Detector {
    opinions: BTreeMap<(usize, usize), Opinion>,
    /// By node: when its changed view will be delivered.
    unsettled: BTreeMap<usize, Ms>,
    versions: BTreeMap<usize, u64>,
    /// By node: since when it has been paused.
    pub(super) paused_since: BTreeMap<usize, Ms>,
}

/// The slot table for these nodes. Tables are cached, because they are slow to build and few.
pub(super) fn table(nodes: &[NodeId], zones: Zones) -> Arc<Table> {
    type Tables = BTreeMap<(Vec<NodeId>, Zones), Arc<Table>>;
    static TABLES: Mutex<Tables> = Mutex::new(BTreeMap::new());
    let key = (nodes.to_vec(), zones.clone());
    TABLES.lock().unwrap().entry(key).or_insert_with(|| Arc::new(Table::with_zones(nodes, zones))).clone()
}

impl Simulation {
    /// Resets a restarted node's beliefs about its peers.
    pub(super) fn forget_beliefs(&mut self, at: usize) {
        self.detector.paused_since.remove(&at);
        for peer in 0..self.nodes.len() {
            self.detector.opinions.insert((at, peer), Opinion { belief: Belief::Unknown, next: None });
        }
    }

    /// Restarts the detection delays of a node that resumes from a pause, during which it observed nothing.
    pub(super) fn restart_detection(&mut self, at: usize) {
        self.detector.paused_since.remove(&at);
        for peer in 0..self.nodes.len() {
            if let Some(opinion) = self.detector.opinions.get_mut(&(at, peer)) {
                opinion.next = None;
            }
        }
    }

    /// Runs the failure detector of every running node.
    pub(super) fn run_detectors(&mut self) {
        self.schedule(DETECT_INTERVAL, Event::Detect);
        self.count_new_terms();
        self.check_archive();
        for at in 0..self.nodes.len() {
            if !self.nodes[at].is_up() || self.nodes[at].paused.is_some() {
                continue;
            }
            for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
                self.probe_peer(at, peer);
            }
            if self.detector.unsettled.get(&at).is_some_and(|due| *due <= self.now) {
                self.deliver_view(at);
            }
        }
    }

    fn probe_peer(&mut self, at: usize, peer: usize) {
        let truth = self.truth(at, peer);
        let now = self.now;
        let Some(mut opinion) = self.detector.opinions.get(&(at, peer)).copied() else { return };
        let truth = match (truth, opinion.belief) {
            // A peer that is unknown or already down is not reported as down again.
            (Belief::Down { .. }, Belief::Unknown | Belief::Down { .. }) => opinion.belief,
            (truth, _) => truth,
        };
        opinion.next = match opinion.next {
            _ if truth == opinion.belief => None,
            Some((next, due)) if next == truth => Some((next, due)),
            Some(_) | None => Some((truth, now + self.detection_delay(truth, opinion.belief))),
        };
        if let Some((belief, _)) = opinion.next.take_if(|(_, due)| *due <= now) {
            opinion.belief = belief;
            self.detector.unsettled.entry(at).or_insert(now + SETTLE);
        }
        self.detector.opinions.insert((at, peer), opinion);
    }

    /// A random delay until a change is detected.
    fn detection_delay(&mut self, truth: Belief, belief: Belief) -> Ms {
        let (least, most) = match (truth, belief) {
            (Belief::Down { .. }, Belief::Alive { draining: true, .. }) => (300, 1_500),
            (Belief::Down { .. }, _) => (2_000, 6_000),
            (Belief::Alive { draining: true, .. }, _) => (100, 1_000),
            (Belief::Unknown | Belief::Alive { .. }, _) => (1_000, 3_000),
        };
        least + self.rng.below(most - least)
    }

    fn truth(&self, at: usize, peer: usize) -> Belief {
        let node = &self.nodes[peer];
        let generation = node.generation;
        let paused_since = self.detector.paused_since.get(&peer).is_some_and(|since| since + UNNOTICED < self.now);
        let reached = |a, b| !self.network.are_partitioned(a, b);
        // Indirect probes: a peer that a third node can reach counts as alive.
        let through = |other| self.is_healthy(other) && reached(at, other) && reached(other, peer);
        let cut =
            !reached(at, peer) && !(0..self.nodes.len()).any(|other| other != at && other != peer && through(other));
        if !node.is_up() || paused_since || cut {
            return Belief::Down { generation };
        }
        Belief::Alive { generation, draining: node.draining.is_some() }
    }

    /// Gives a node the true state of all its peers at once.
    pub(super) fn update_view(&mut self, at: usize) {
        for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
            let belief = self.truth(at, peer);
            self.detector.opinions.insert((at, peer), Opinion { belief, next: None });
        }
        self.deliver_view(at);
    }

    /// Delivers the node's current view to its slots.
    pub(super) fn deliver_view(&mut self, at: usize) {
        self.detector.unsettled.remove(&at);
        let version = self.detector.versions.entry(at).or_insert(0);
        *version += 1;
        let version = *version;
        let (mut members, mut outside) = (Vec::new(), Vec::new());
        for peer in 0..self.nodes.len() {
            let belief = if peer == at {
                Belief::Alive { generation: self.nodes[at].generation, draining: self.nodes[at].draining.is_some() }
            } else {
                self.detector.opinions.get(&(at, peer)).map_or(Belief::Unknown, |opinion| opinion.belief)
            };
            match belief {
                Belief::Unknown => {}
                Belief::Alive { generation, draining: false } => {
                    members.push(member(peer, generation, MemberState::Alive));
                }
                Belief::Alive { generation, draining: true } => {
                    outside.push(member(peer, generation, MemberState::Draining));
                }
                Belief::Down { generation } => outside.push(member(peer, generation, MemberState::Down)),
            }
        }
        let ids: Vec<NodeId> = members.iter().map(|member| member.node).collect();
        let numbers: Vec<u64> = members.iter().map(|member| u64::from(member.node.0)).collect();
        self.trace.note(self.now, at, "view", &numbers, || format!("{numbers:?}"));
        // A node accepts clients once it knows all healthy nodes, or after a timeout.
        let mut healthy = (0..self.nodes.len()).filter(|peer| self.is_healthy(*peer));
        let knows_all = healthy.all(|peer| ids.contains(&node_id(peer)));
        let node = &mut self.nodes[at];
        node.ready |= knows_all || self.now + 1_000 > node.exempt_until;
        let view = View { version, table: table(&ids, self.zones()), members, outside };
        self.input(at, Input::View(Arc::new(view)));
    }

    /// Whether the node's last view has a member that could take its slots.
    pub(super) fn sees_successors(&self, at: usize) -> bool {
        self.nodes[at].slots.as_ref().is_some_and(|slots| slots.cx.liveness.has_members())
    }

    /// Whether every running node's view matches the true state.
    pub(super) fn is_agreed(&self) -> bool {
        let up = self.running_nodes();
        up.iter().all(|at| {
            !self.detector.unsettled.contains_key(at)
                && up.iter().filter(|peer| *peer != at).all(|peer| {
                    self.detector.opinions.get(&(*at, *peer)).map(|opinion| opinion.belief)
                        == Some(self.truth(*at, *peer))
                })
        })
    }

    fn is_healthy(&self, at: usize) -> bool {
        self.nodes[at].is_up() && self.nodes[at].paused.is_none() && self.nodes[at].draining.is_none()
    }
}

fn member(node: usize, generation: u64, state: MemberState) -> Member {
    let node = node_id(node);
    Member { node, name: node.to_string(), generation, addr: ([127, 0, 0, 1], 1).into(), state, left: false }
}
