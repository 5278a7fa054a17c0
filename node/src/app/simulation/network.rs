//! The nodes, with the links and the membership of their mesh.
//!
//! Invariant: a link delivers in order. What it cannot deliver waits until the link times out, and is then lost.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use mesh::{Event, Member, MemberState, NodeId, RequestError, Responder, Table, View};
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    task::JoinHandle,
};

use super::{
    config,
    node::{Node, address},
    plan::{Features, Ms, NODES},
};
use crate::state::{
    simulated_mesh::{ReplySender, Sent},
    simulated_stream::Transit,
};

/// How long a link may be silent before it ends, and each side declares the other down.
const DETECTION_TIME: Ms = 2_000;
/// How long two nodes that can reach each other need to link again.
const DIAL_TIME: Ms = 200;

/// The place of one node, which outlasts its processes.
#[derive(Default)]
struct Host {
    node: Option<Node>,
    generation: u64,
    /// The end of a pause or, without a node, the time of its restart.
    stopped_until: Ms,
    keeps_links: bool,
    /// The cluster has changed during its pause.
    lacks_view: bool,
    drain: Option<JoinHandle<()>>,
    cut_until: Ms,
    /// Until then, the lanes from node 0 to this one are full.
    full_until: Ms,
    /// Until then, the streams of carried links from and to this node deliver nothing.
    streams_stalled_until: Ms,
}

/// One direction of a link.
#[derive(Default)]
struct Path {
    /// The peer is declared down.
    is_down: bool,
    is_closed: bool,
    /// When `is_down` was last right.
    confirmed: Ms,
    /// This direction of the link delivers nothing until this simulated time.
    delayed_until: Ms,
    in_flight: Vec<Sent>,
    replies: Vec<(oneshot::Receiver<Bytes>, ReplySender)>,
    /// The streams that the sending node has opened. Each has both directions.
    streams: Vec<Transit>,
}

pub(super) struct Network {
    features: Features,
    hosts: [Host; NODES],
    paths: BTreeMap<(usize, usize), Path>,
}

impl Network {
    pub(super) fn new(features: Features) -> Network {
        let pairs = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to))).filter(|(from, to)| from != to);
        let hosts = std::array::from_fn(|_| Host { generation: 1, ..Host::default() });
        Network { features, hosts, paths: pairs.map(|pair| (pair, Path::default())).collect() }
    }

    /// A node that has not crashed. It may be paused.
    pub(super) fn node(&self, index: usize) -> Option<&Node> {
        self.hosts[index].node.as_ref()
    }

    pub(super) fn is_running(&self, index: usize, now: Ms) -> bool {
        self.node(index).is_some() && self.hosts[index].stopped_until <= now
    }

    pub(super) fn pause(&mut self, index: usize, until: Ms, keeps_links: bool) {
        self.hosts[index].keeps_links = keeps_links && self.node(index).is_some();
        self.hosts[index].stopped_until = until.max(self.hosts[index].stopped_until);
    }

    pub(super) fn crash(&mut self, index: usize, restart: Ms) {
        (self.hosts[index].node, self.hosts[index].drain) = (None, None);
        self.pause(index, restart, false);
    }

    /// Closes the TCP connections of a node that has ended on a running machine, at the peers that TCP reaches.
    pub(super) fn report_exit(&self, index: usize, now: Ms) {
        let is_reached = |it: usize| !self.features.only_udp && self.hosts[it].cut_until <= now;
        let peers = (0..NODES).filter(|peer| is_reached(index) && is_reached(*peer)).filter_map(|peer| self.node(peer));
        peers.for_each(|peer| peer.context.exits.report(address(index).ip()));
    }

    pub(super) fn stall_streams(&mut self, index: usize, until: Ms) {
        self.hosts[index].streams_stalled_until = until.max(self.hosts[index].streams_stalled_until);
    }

    pub(super) fn delay_path(&mut self, from: usize, to: usize, until: Ms) {
        self.paths.get_mut(&(from, to)).unwrap().delayed_until = until;
    }

    pub(super) fn break_streams(&mut self, index: usize) {
        let paths = self.paths.iter_mut().filter(|(pair, _)| pair.0 == index || pair.1 == index);
        paths.flat_map(|(_, path)| path.streams.drain(..)).for_each(Transit::sever);
    }

    /// Whether the streams from and to a node deliver their bytes.
    pub(super) fn passes_streams(&self, index: usize, now: Ms) -> bool {
        self.is_running(index, now) && self.hosts[index].cut_until.max(self.hosts[index].streams_stalled_until) <= now
    }

    /// The bytes that the carriers have discarded on the links that are still open.
    pub(super) fn discarded_bytes(&self) -> usize {
        self.paths.values().flat_map(|path| &path.streams).map(Transit::discarded_bytes).sum()
    }

    pub(super) fn drain(&mut self, index: usize, now: Ms) {
        self.hosts[index].drain = self.node(index).map(Node::drain);
        (0..NODES).for_each(|index| self.announce(index, now));
    }

    pub(super) fn is_draining(&self, index: usize) -> bool {
        self.hosts[index].drain.is_some()
    }

    /// Stops a node whose drain is complete, and returns its number. Its peers notice that at once.
    pub(super) fn stop_drained(&mut self, now: Ms) -> Option<usize> {
        let index = self.hosts.iter().position(|host| host.drain.as_ref().is_some_and(JoinHandle::is_finished))?;
        self.crash(index, now + DIAL_TIME);
        self.report_exit(index, now);
        self.skip_detection(index);
        Some(index)
    }

    fn skip_detection(&mut self, index: usize) {
        self.paths.iter_mut().filter(|(pair, _)| pair.0 == index || pair.1 == index).for_each(|it| it.1.confirmed = 0);
    }

    pub(super) fn full_table(&self) -> Arc<Table> {
        self.view(0, [true; NODES]).table.clone()
    }

    pub(super) fn cut(&mut self, index: usize, until: Ms) {
        self.hosts[index].cut_until = until.max(self.hosts[index].cut_until);
    }

    pub(super) fn overflow(&mut self, index: usize, until: Ms) {
        self.hosts[index].full_until = until;
    }

    /// Delivers what was sent before `now`, and runs the nodes.
    pub(super) fn step(&mut self, now: Ms) {
        for index in 0..NODES {
            if self.node(index).is_none() && self.hosts[index].stopped_until.max(self.hosts[index].cut_until) <= now {
                self.start(index, now);
            }
        }
        let full = (0..NODES).filter(|it| now < self.hosts[*it].full_until && !self.paths[&(0, *it)].is_closed);
        self.node(0).unwrap().mesh.set_full(full.map(id).collect());
        let reachable: [bool; NODES] =
            std::array::from_fn(|it| self.is_running(it, now) && self.hosts[it].cut_until <= now);
        let keeps_links = |it: usize| reachable[it] || (self.hosts[it].keeps_links && self.hosts[it].cut_until <= now);
        let mut has_changed = now == 0;
        for ((from, to), path) in &mut self.paths {
            has_changed |= path.update(reachable[*from] && reachable[*to], keeps_links(*from) && keeps_links(*to), now);
        }
        for index in 0..NODES {
            if has_changed || (self.hosts[index].lacks_view && self.is_running(index, now)) {
                self.announce(index, now);
            }
        }
        let prompt = self.paths.iter_mut().filter(|(_, path)| path.delayed_until <= now);
        for ((from, to), path) in prompt.filter(|((from, to), _)| reachable[*from] && reachable[*to]) {
            path.deliver(id(*from), self.hosts[*to].node.as_mut().unwrap());
        }
        let passing = self
            .paths
            .iter()
            .filter(|(_, path)| path.delayed_until <= now)
            .filter(|((from, to), _)| self.passes_streams(*from, now) && self.passes_streams(*to, now));
        passing.flat_map(|(_, path)| &path.streams).for_each(Transit::deliver);
        for (from, host) in self.hosts.iter_mut().enumerate().filter(|(_, host)| host.stopped_until <= now) {
            let Some(node) = &mut host.node else { continue };
            node.run();
            for (to, sent) in node.mesh.take_sent() {
                self.paths.get_mut(&(from, usize::from(to.0))).unwrap().in_flight.push(sent);
            }
        }
    }

    fn start(&mut self, index: usize, now: Ms) {
        let config = config::of_node(index, self.features);
        if now > 0 {
            self.hosts[index].generation += 1;
            // A real node joins its cluster before it starts its shards.
            self.skip_detection(index);
        }
        self.hosts[index].node = Some(Node::start(config, self.hosts[index].generation, self.view(1, [true; NODES])));
    }

    /// Gives a node the changes of its links, and the view that follows from them.
    fn announce(&mut self, index: usize, now: Ms) {
        let Some(mesh) = self.node(index).map(|node| node.mesh.clone()) else { return };
        let is_up: [bool; NODES] = std::array::from_fn(|peer| peer == index || !self.paths[&(index, peer)].is_down);
        let (mut events, is_open) = (Vec::new(), |peer| !self.paths[&(index, peer)].is_closed);
        for peer in (0..NODES).filter(|peer| *peer != index && mesh.set_link(id(*peer), is_open(*peer))) {
            let (node, generation, reason) = (id(peer), self.hosts[peer].generation, String::new());
            events.push(if is_open(peer) {
                Event::LinkUp { node, generation }
            } else {
                Event::LinkDown { node, generation, reason }
            });
        }
        // A paused node finds its links closed, but has declared no peer down.
        self.hosts[index].lacks_view = !self.is_running(index, now);
        if self.is_running(index, now) {
            mesh.set_view(self.view(mesh.view().version + 1, is_up));
            events.push(Event::View(mesh.view()));
        }
        events.into_iter().for_each(|event| self.hosts[index].node.as_mut().unwrap().receive(event));
    }

    fn view(&self, version: u64, is_up: [bool; NODES]) -> Arc<View> {
        static TABLES: [OnceLock<Arc<Table>>; 1 << NODES] = [const { OnceLock::new() }; 1 << NODES];
        let member = |index: usize| Member {
            node: id(index),
            name: index.to_string(),
            generation: self.hosts[index].generation,
            addr: address(index),
            state: match (is_up[index], self.is_draining(index)) {
                (true, false) => MemberState::Alive,
                (true, true) => MemberState::Draining,
                (false, _) => MemberState::Down,
            },
            left: false,
        };
        let (members, outside): (Vec<_>, _) = (0..NODES).map(member).partition(|it| it.state == MemberState::Alive);
        let ids: Vec<NodeId> = members.iter().map(|member| member.node).collect();
        let table =
            TABLES[ids.iter().map(|id| 1_usize << id.0).sum::<usize>()].get_or_init(|| Table::build(&ids).into());
        Arc::new(View { version, members, outside, table: table.clone() })
    }
}

impl Path {
    /// Returns whether the state of the link or of the peer has changed.
    fn update(&mut self, is_reachable: bool, stays_open: bool, now: Ms) -> bool {
        if self.is_down != is_reachable {
            self.confirmed = now;
        }
        let changes = now >= self.confirmed + if self.is_down { DIAL_TIME } else { DETECTION_TIME };
        if changes {
            (self.is_down, self.confirmed) = (!self.is_down, now);
        }
        let is_closed = self.is_down && (self.is_closed || !stays_open);
        if is_closed == self.is_closed {
            return changes;
        }
        *self = Path { is_down: self.is_down, is_closed, confirmed: self.confirmed, ..Path::default() };
        true
    }

    fn deliver(&mut self, from: NodeId, to: &mut Node) {
        for (mut replied, reply) in std::mem::take(&mut self.replies) {
            match replied.try_recv() {
                Err(TryRecvError::Empty) => self.replies.push((replied, reply)),
                result => _ = reply.send(result.map_err(|_| RequestError::Refused)),
            }
        }
        to.mesh.count_packet(from);
        for sent in self.in_flight.drain(..) {
            match sent {
                Sent::Frame(lane, frame) => {
                    to.mesh.note_frame(from);
                    to.receive(Event::Frame { from, lane, frame });
                }
                Sent::Request(body, reply) => {
                    let (responder, replied) = Responder::channel();
                    self.replies.push((replied, reply));
                    to.receive(Event::Request { from, body, responder });
                }
                Sent::Stream(head, transit) => {
                    to.accept_stream(from, head, &transit);
                    self.streams.push(transit);
                }
            }
        }
    }
}

fn id(index: usize) -> NodeId {
    NodeId(u16::try_from(index).unwrap())
}
