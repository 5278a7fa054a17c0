//! A deterministic cluster simulator in virtual time, with the real membership, dial policy and seed schedule on every
//! node.
//!
//! A [`node`] is wired as in the driver. The network ([`net`]) loses, delays, duplicates and reorders datagrams, blocks
//! pairs in one or both directions, and pauses processes. Streams (rosters and handshakes) are reliable, so loss only
//! delays them. A link whose path is blocked for the idle timeout is closed at both ends.
//!
//! Invariants:
//! - Only [`World`] provides time and randomness, so equal seeds give equal traces ([`World::trace`]).
//! - A message sent to one incarnation never reaches a later incarnation of the same node.
//! - A paused process receives everything that it missed, in order, when it resumes.

mod command;
mod guarantees;
mod measurements;
mod net;
mod node;
mod scenario;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::{Duration, Instant},
};

use bytes::Bytes;

use self::{net::Net, node::Node};
use super::{Identity, Membership, Output};
use crate::{
    NodeId, Timings,
    peers::{Verdict, decide},
    rng::SplitMix,
};

/// A unique id of one process; it is never reused.
type ProcessId = u64;
/// A node and one of its processes.
type Process = (u16, ProcessId);

/// An event that is delivered to a process.
#[derive(Debug)]
enum Event {
    /// The process's timers may be due.
    Wake,
    /// A gossip packet.
    Packet(Bytes),
    /// A roster from another process, which expects the local roster in reply if `is_request` is set.
    Roster { from: Process, body: Bytes, requested_at: Instant, is_request: bool },
    /// A dial of `addr` has completed or timed out.
    Handshake { node: Option<u16>, addr: SocketAddr, in_time: bool },
    /// The peer closed its link to this process.
    Closed { peer: Process },
    /// The link's idle timeout has expired. The link closes if its path has been blocked continuously from `since`.
    Idle { peer: Process, since: Option<Instant> },
}

/// A record that node `by` declared node `of` down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Death {
    pub(super) at: Instant,
    pub(super) of: u16,
    pub(super) by: u16,
    /// Whether node `of` was in fact alive.
    pub(super) false_positive: bool,
}

/// The total traffic sent by all nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub(super) packets: u64,
    pub(super) packet_bytes: u64,
    pub(super) rosters: u64,
    pub(super) roster_bytes: u64,
    pub(super) dials: u64,
}

impl Traffic {
    fn since(self, before: Traffic) -> Traffic {
        Traffic {
            packets: self.packets - before.packets,
            packet_bytes: self.packet_bytes - before.packet_bytes,
            rosters: self.rosters - before.rosters,
            roster_bytes: self.roster_bytes - before.roster_bytes,
            dials: self.dials - before.dials,
        }
    }
}

/// The simulated cluster: its nodes, network, clock and event queue.
pub(super) struct World {
    pub(super) now: Instant,
    pub(super) nodes: BTreeMap<u16, Node>,
    pub(super) net: Net,
    pub(super) deaths: Vec<Death>,
    pub(super) traffic: Traffic,
    /// Nodes that learned that they had been declared down.
    pub(super) renewals: Vec<u16>,
    /// Nodes that stopped because they appeared to be started twice.
    pub(super) gave_up: Vec<u16>,
    /// Descriptions of invalid views: a node listed twice, or a replaced incarnation.
    pub(super) invalid_views: Vec<String>,
    timings: Timings,
    start: Instant,
    rng: SplitMix,
    /// The events and their recipients, by time and then by scheduling order.
    events: BTreeMap<(Instant, u64), (Process, Event)>,
    pushed: u64,
    processes: ProcessId,
    /// A hash of all events so far.
    trace: u64,
}

impl World {
    /// A world without nodes, whose network has this packet loss and no other fault.
    pub(super) fn empty(loss_percent: u64, seed: u64) -> World {
        let now = crate::clock::now();
        World {
            now,
            nodes: BTreeMap::new(),
            net: Net::new(loss_percent),
            deaths: Vec::new(),
            traffic: Traffic::default(),
            renewals: Vec::new(),
            gave_up: Vec::new(),
            invalid_views: Vec::new(),
            timings: Timings::default(),
            start: now,
            rng: SplitMix::new(seed),
            events: BTreeMap::new(),
            pushed: 0,
            processes: 0,
            trace: seed,
        }
    }

    /// `count` nodes that start together.
    pub(super) fn new(count: u16, loss_percent: u64, seed: u64) -> World {
        let mut world = World::empty(loss_percent, seed);
        for node in 0..count {
            world.start(node, 1);
        }
        world
    }

    pub(super) fn start(&mut self, node: u16, generation: u64) {
        self.processes += 1;
        let started = Node::new(identity(node, generation), self.processes, &self.timings, &mut self.rng, self.now);
        self.nodes.insert(node, started);
        self.perform(node);
    }

    /// Crashes a process. Its peers receive nothing more on their links to it.
    pub(super) fn kill(&mut self, node: u16) {
        let Some(dead) = self.nodes.remove(&node) else { return };
        self.net.paused.remove(&node);
        for peer in dead.links.into_keys() {
            // The idle timeout runs from the last packet, which arrived at most one keep-alive interval ago.
            let quiet = self.rng.between(Duration::ZERO, self.timings.keep_alive);
            let event = Event::Idle { peer: (node, dead.process), since: None };
            self.push_to(peer, self.timings.idle - quiet, event);
        }
    }

    /// Pauses a process for `length`.
    pub(super) fn pause(&mut self, node: u16, length: Duration) {
        self.net.paused.insert(node, self.now + length);
        self.watch_links();
    }

    /// Partitions `side` from the rest of the first `count` nodes, in both directions.
    pub(super) fn split(&mut self, side: &Side, count: u16) {
        self.net.partitions.extend(paths_across(side, count));
        self.watch_links();
    }

    /// Ends all partitions.
    pub(super) fn heal(&mut self) {
        self.net.partitions.clear();
        self.watch_links();
    }

    /// Starts the idle timeout of newly blocked links. Call it after changing [`World::net`].
    pub(super) fn watch_links(&mut self) {
        let (now, idle) = (self.now, self.timings.idle);
        let mut blocked = BTreeMap::new();
        let mut silent = Vec::new();
        for (one, node) in &self.nodes {
            for (other, process) in &node.links {
                if !self.net.blocked(*one, *other, now) {
                    continue;
                }
                let pair = (*one.min(other), *one.max(other));
                let since = self.net.blocked_since.get(&pair).copied().unwrap_or(now);
                if since == now {
                    silent.push((*one, Event::Idle { peer: (*other, *process), since: Some(now) }));
                }
                blocked.insert(pair, since);
            }
        }
        self.net.blocked_since = blocked;
        for (node, event) in silent {
            self.push_to(node, idle, event);
        }
    }

    /// Applies `change` to a node's membership, as the gateway would.
    pub(super) fn update(&mut self, node: u16, change: impl FnOnce(&mut Membership, Instant)) {
        let now = self.now;
        if let Some(value) = self.nodes.get_mut(&node) {
            change(&mut value.membership, now);
        }
        self.perform(node);
    }

    /// Advances the simulation by `length`.
    pub(super) fn pass(&mut self, length: Duration) {
        let end = self.now + length;
        while self.step(end) {}
    }

    /// Runs until `done`, which is checked every 10 ms, and returns the elapsed time; `None` if `limit` passes first.
    pub(super) fn wait(&mut self, limit: Duration, mut done: impl FnMut(&World) -> bool) -> Option<Duration> {
        let begin = self.now;
        while self.now < begin + limit {
            if done(self) {
                return Some(self.now - begin);
            }
            self.pass(Duration::from_millis(10));
        }
        done(self).then(|| self.now - begin)
    }

    /// The slot owners in the view of `node`.
    pub(super) fn owners(&self, node: u16) -> Vec<u16> {
        self.nodes[&node].membership.view().members.iter().map(|member| member.node.0).collect()
    }

    /// Whether every node's published view has exactly these owners.
    pub(super) fn agree(&self, owners: &[u16]) -> bool {
        self.nodes.values().all(|node| {
            let view = node.membership.view();
            view.members.len() == owners.len()
                && view.members.iter().zip(owners).all(|(have, want)| have.node.0 == *want)
        })
    }

    /// Whether every node's view contains exactly the running processes.
    pub(super) fn has_converged(&self) -> bool {
        let running = || self.nodes.values().map(|node| node.membership.identity());
        self.nodes.values().all(|node| {
            let view = node.membership.view();
            let seen = view.members.iter().map(|member| (member.node, member.generation, member.addr));
            seen.eq(running().map(|me| (me.node, me.generation, me.addr)))
        })
    }

    /// Handles the next event before `limit`; `false` if there is none.
    fn step(&mut self, limit: Instant) -> bool {
        let Some(next) = self.events.first_entry().filter(|next| next.key().0 < limit) else {
            self.now = limit;
            return false;
        };
        let ((at, order), ((node, process), event)) = next.remove_entry();
        self.now = self.now.max(at);
        if self.nodes.get(&node).is_none_or(|value| value.process != process) {
            return true;
        }
        match self.net.paused.get(&node) {
            Some(until) if *until > self.now => drop(self.events.insert((*until, order), ((node, process), event))),
            Some(_) => {
                self.net.paused.remove(&node);
                self.watch_links();
                // A resumed process may run its late timers before it reads its socket.
                self.handle(node, Event::Wake);
                self.handle(node, event);
            }
            None => self.handle(node, event),
        }
        true
    }

    fn handle(&mut self, node: u16, event: Event) {
        self.record(node, &event);
        let now = self.now;
        let Some(value) = self.nodes.get_mut(&node) else { return };
        match event {
            Event::Wake => value.wake(now),
            // An invalid packet changes nothing.
            Event::Packet(packet) => drop(value.membership.handle_packet(&packet, now)),
            Event::Roster { from, body, requested_at, is_request } => {
                if value.membership.handle_roster(body, now).is_ok() && is_request {
                    let body = value.membership.roster();
                    self.roster(node, from, body, requested_at, false);
                }
            }
            Event::Handshake { node: target, addr, in_time } => self.handshake(node, target, addr, in_time),
            Event::Closed { peer } => value.handle_closed(peer, now),
            Event::Idle { peer, since } => {
                let pair = (node.min(peer.0), node.max(peer.0));
                if since.is_none() || self.net.blocked_since.get(&pair).copied() == since {
                    let process = value.process;
                    value.handle_closed(peer, now);
                    self.push(peer, Duration::ZERO, Event::Closed { peer: (node, process) });
                }
            }
        }
        self.perform(node);
    }

    /// Performs a node's pending work, as the driver's loop does before it sleeps.
    fn perform(&mut self, node: u16) {
        while let Some(output) = self.nodes.get_mut(&node).and_then(|value| value.membership.poll_output()) {
            self.perform_output(node, output);
        }
        let now = self.now;
        let Some(value) = self.nodes.get_mut(&node) else { return };
        let dials = value.dials(now);
        let wake = value.wake_needed();
        for (target, addr) in dials {
            self.dial(node, target, addr);
        }
        if let Some(at) = wake {
            self.push_to(node, at.saturating_duration_since(now), Event::Wake);
        }
    }

    fn perform_output(&mut self, node: u16, output: Output) {
        let now = self.now;
        let Some(value) = self.nodes.get_mut(&node) else { return };
        match output {
            Output::Send { to, packet } => match value.links.get(&to.node.0).copied() {
                Some(process) => self.datagram(node, (to.node.0, process), &packet),
                None => value.want(to.node, now),
            },
            Output::PushPull { with } => {
                if let Some(process) = value.links.get(&with.0).copied() {
                    let body = value.membership.roster();
                    self.roster(node, (with.0, process), body, now, true);
                }
            }
            Output::Changed => self.notice_deaths(node),
            Output::View(view) => self.invalid_views.extend(value.handle_view(&view)),
            Output::Renewed => self.renewals.push(node),
            Output::StartedTwice { .. } => self.gave_up.push(node),
        }
    }

    fn notice_deaths(&mut self, node: u16) {
        let now = self.now;
        let Some(value) = self.nodes.get_mut(&node) else { return };
        let fresh = value.handle_members(now);
        for (of, generation) in fresh {
            let is_alive = |other: &Node| other.generation() == generation && !other.membership.has_left();
            let alive = self.nodes.get(&of).is_some_and(is_alive);
            self.deaths.push(Death { at: now, of, by: node, false_positive: alive });
        }
    }

    fn datagram(&mut self, from: u16, to: Process, packet: &Bytes) {
        self.traffic.packets += 1;
        self.traffic.packet_bytes += packet.len() as u64;
        if self.net.partitions.contains(&(from, to.0)) {
            return;
        }
        for delay in self.net.datagram(&mut self.rng) {
            self.push(to, delay, Event::Packet(packet.clone()));
        }
    }

    fn roster(&mut self, from: u16, to: Process, body: Bytes, requested_at: Instant, is_request: bool) {
        self.traffic.rosters += 1;
        self.traffic.roster_bytes += body.len() as u64;
        let delay = self.net.stream(body.len(), &mut self.rng);
        let late = self.now + delay > requested_at + self.timings.dial_timeout;
        if !late && !self.net.is_partitioned(from, to.0) {
            let Some(me) = self.nodes.get(&from) else { return };
            let from = (from, me.process);
            self.push(to, delay, Event::Roster { from, body, requested_at, is_request });
        }
    }

    fn dial(&mut self, from: u16, node: Option<NodeId>, addr: SocketAddr) {
        self.traffic.dials += 1;
        // The TLS handshake and the hello exchange take two round trips.
        let delay = self.net.stream(0, &mut self.rng) * 2 + self.net.stream(2_000, &mut self.rng) * 2;
        let in_time = delay < self.timings.dial_timeout;
        let delay = delay.min(self.timings.dial_timeout);
        self.push_to(from, delay, Event::Handshake { node: node.map(|node| node.0), addr, in_time });
    }

    /// Completes a dial: either both ends get a link or neither does.
    fn handshake(&mut self, dialler: u16, target: Option<u16>, addr: SocketAddr, in_time: bool) {
        let now = self.now;
        let listening =
            self.nodes.iter().find(|(_, node)| node.membership.identity().addr == addr).map(|(node, _)| *node);
        let fits = |there: &u16| in_time && target.is_none_or(|target| target == *there);
        let reached = listening.filter(|there| fits(there) && !self.net.blocked(dialler, *there, now));
        let Some(value) = self.nodes.get_mut(&dialler) else { return };
        value.seeds.handle_dialled(addr);
        let linked = match reached {
            Some(there) if there == dialler => {
                value.seeds.handle_own_address(addr);
                false
            }
            Some(there) => self.link(dialler, there),
            None => false,
        };
        if let (false, Some(target)) = (linked, target)
            && let Some(value) = self.nodes.get_mut(&dialler)
        {
            value.peers.handle_dial_failed(NodeId(target), now);
        }
    }

    /// Links two nodes if both accept the connection, deciding as the driver does.
    fn link(&mut self, one: u16, other: u16) -> bool {
        let now = self.now;
        let verdict = |me: u16, peer: u16| {
            let (me, peer) = (&self.nodes[&me], &self.nodes[&peer]);
            let node = peer.membership.identity().node;
            let known = me.membership.peers().find(|member| member.id().node == node);
            let known = known.map(|member| member.id().generation);
            let linked = me.linked_generations.get(&node.0).copied();
            decide(me.membership.identity().node < node, linked, known, peer.generation())
        };
        let (low, high) = (one.min(other), one.max(other));
        let verdicts = [verdict(low, high), verdict(high, low)];
        if verdicts.iter().any(|verdict| matches!(verdict, Verdict::Close(_))) {
            return false;
        }
        if verdicts.contains(&Verdict::ProbeEarlier) {
            return self.probe_earlier(one, other);
        }
        for (me, peer) in [(one, other), (other, one)] {
            let (identity, process) = (self.nodes[&peer].membership.identity().clone(), self.nodes[&peer].process);
            if let Some(value) = self.nodes.get_mut(&me) {
                value.handle_linked(identity, process, now);
            }
        }
        self.perform(other);
        true
    }

    /// Handles a dial where one side still has a link to an earlier incarnation of the other. That process is dead, so
    /// the old link is closed and the handshake is repeated after a delay.
    fn probe_earlier(&mut self, dialler: u16, there: u16) -> bool {
        for (me, peer) in [(dialler, there), (there, dialler)] {
            let (now, process) = (self.now, self.nodes[&peer].process);
            let Some(value) = self.nodes.get_mut(&me) else { continue };
            if let Some(earlier) = value.links.get(&peer).copied().filter(|earlier| *earlier != process) {
                value.handle_closed((peer, earlier), now);
            }
        }
        let addr = self.nodes[&there].membership.identity().addr;
        let event = Event::Handshake { node: Some(there), addr, in_time: true };
        self.push_to(dialler, self.timings.dial_timeout, event);
        true
    }

    fn push_to(&mut self, node: u16, after: Duration, event: Event) {
        if let Some(process) = self.nodes.get(&node).map(|value| value.process) {
            self.push((node, process), after, event);
        }
    }

    fn push(&mut self, to: Process, after: Duration, event: Event) {
        self.pushed += 1;
        self.events.insert((self.now + after, self.pushed), (to, event));
    }

    fn record(&mut self, node: u16, event: &Event) {
        let (kind, detail) = match event {
            Event::Wake => (0_u8, 0),
            Event::Packet(packet) => (1, xxhash_rust::xxh3::xxh3_64(packet)),
            Event::Roster { body, .. } => (2, xxhash_rust::xxh3::xxh3_64(body)),
            Event::Handshake { in_time, .. } => (3, u64::from(*in_time)),
            Event::Closed { peer } => (4, peer.1),
            Event::Idle { peer, .. } => (5, peer.1),
        };
        let at = u64::try_from((self.now - self.start).as_nanos()).unwrap_or(u64::MAX);
        let words = [self.trace, at, u64::from(node), u64::from(kind), detail];
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
        self.trace = xxhash_rust::xxh3::xxh3_64(&bytes);
    }
}

fn identity(node: u16, generation: u64) -> Identity {
    let name = format!("gw-{node}").into();
    Identity { node: NodeId(node), generation, edition: 0, draining: false, addr: address(node), name }
}

/// A node's default address.
pub(super) fn address(node: u16) -> SocketAddr {
    let [high, low] = node.to_be_bytes();
    SocketAddr::from(([10, 0, high, low], 7946))
}

/// The ordinals below `count`.
pub(super) fn all_nodes(count: u16) -> Vec<u16> {
    (0..count).collect()
}

/// The nodes on one side of a partition.
pub(super) type Side = BTreeSet<u16>;

/// The paths, as `(from, to)`, between `side` and the rest of the first `count` nodes.
fn paths_across(side: &Side, count: u16) -> Vec<(u16, u16)> {
    let paths = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
    paths.filter(|(from, to)| side.contains(from) != side.contains(to)).collect()
}

pub(super) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
