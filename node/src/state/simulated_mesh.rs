//! The mesh handle of unit tests. It collects what a node sends, and the simulation carries that to the other nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::{Ready, ready},
    ops::Deref,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use mesh::{BatchError, LinkInfo, LinkState, NodeId, PipeError, RequestError, SendError, View};
use tokio::sync::oneshot;

use super::simulated_stream::{Stream, Transit};
use crate::runtime::time::timeout;

pub(crate) type ReplySender = oneshot::Sender<Result<Bytes, RequestError>>;

pub(crate) enum Sent {
    Frame(u8, Bytes),
    Request(Bytes, ReplySender),
    Stream(Bytes, Transit),
}

/// Has the methods of [`mesh::Mesh`] that shards and worker mode use.
#[derive(Clone)]
pub(crate) struct Mesh(Arc<Shared>);

struct Shared {
    view: ArcSwap<View>,
    seeded_peers: usize,
    /// The packets that each open link has received.
    links: Mutex<BTreeMap<NodeId, u64>>,
    /// The bytes that each lane of each peer has brought.
    received: Mutex<BTreeMap<NodeId, Instant>>,
    /// The peers whose lanes refuse frames.
    full: Mutex<BTreeSet<NodeId>>,
    sent: Mutex<Vec<(NodeId, Sent)>>,
}

/// The simulation's side.
impl Mesh {
    pub(crate) fn new(view: Arc<View>) -> Mesh {
        let (seeded_peers, (links, received, full, sent)) = (view.members.len() - 1, Default::default());
        Mesh(Arc::new(Shared { view: ArcSwap::new(view), seeded_peers, links, received, full, sent }))
    }

    pub(crate) fn set_view(&self, view: Arc<View>) {
        self.0.view.store(view);
    }

    /// Returns whether that is a change.
    pub(crate) fn set_link(&self, node: NodeId, is_up: bool) -> bool {
        let mut links = self.0.links.lock().unwrap();
        let packets = links.remove(&node);
        links.extend(is_up.then_some((node, packets.unwrap_or(0))));
        packets.is_some() != is_up
    }

    pub(crate) fn count_packet(&self, from: NodeId) {
        self.0.links.lock().unwrap().entry(from).and_modify(|packets| *packets += 1);
    }

    pub(crate) fn note_frame(&self, from: NodeId) {
        self.0.received.lock().unwrap().insert(from, crate::runtime::clock::now());
    }

    pub(crate) fn set_full(&self, nodes: BTreeSet<NodeId>) {
        *self.0.full.lock().unwrap() = nodes;
    }

    pub(crate) fn take_sent(&self) -> Vec<(NodeId, Sent)> {
        std::mem::take(&mut self.0.sent.lock().unwrap())
    }

    fn push(&self, to: NodeId, sent: Sent) -> bool {
        let is_linked = self.0.links.lock().unwrap().contains_key(&to);
        self.0.sent.lock().unwrap().extend(is_linked.then_some((to, sent)));
        is_linked
    }
}

/// The node's side.
impl Mesh {
    pub(crate) fn view(&self) -> Arc<View> {
        self.0.view.load_full()
    }

    pub(crate) fn seeded_peers(&self) -> usize {
        self.0.seeded_peers
    }

    /// The open links, all of which are fast.
    pub(crate) fn links(&self) -> Vec<LinkInfo> {
        let (state, addr, rtt) = (LinkState::Up, ([0; 4], 0).into(), Duration::from_millis(1));
        let (lanes, sent_packets, lost_packets) = Default::default();
        let info = |&node| LinkInfo { node, state, addr, rtt, lanes, sent_packets, lost_packets };
        self.0.links.lock().unwrap().keys().map(info).collect()
    }

    pub(crate) fn queued_bytes(&self, _: NodeId, _: u8) -> usize {
        0
    }

    pub(crate) fn last_received(&self, from: NodeId) -> Option<Instant> {
        self.0.received.lock().unwrap().get(&from).copied()
    }

    pub(crate) fn received_packets(&self, from: NodeId) -> Option<u64> {
        self.0.links.lock().unwrap().get(&from).copied()
    }

    pub(crate) fn open_stream(&self, to: NodeId, head: Bytes) -> Ready<Result<Stream, PipeError>> {
        let transit = Transit::default();
        let stream = transit.opening_end();
        ready(self.push(to, Sent::Stream(head, transit)).then_some(stream).ok_or(PipeError::Lost))
    }

    pub(crate) fn transmit<T>(&self, queue: impl FnOnce(&Mesh) -> T) -> T {
        queue(self)
    }

    pub(crate) fn send_batch(&self, batch: Vec<(NodeId, u8, Bytes)>) -> Result<(), BatchError> {
        let full = self.0.full.lock().unwrap();
        let errors = batch.into_iter().map(|(to, lane, frame)| {
            if full.contains(&to) {
                return Some(SendError::Full);
            }
            (!self.push(to, Sent::Frame(lane, frame))).then_some(SendError::NoLink)
        });
        let failures: Vec<_> = errors.enumerate().filter_map(|(at, error)| Some((at, error?))).collect();
        if failures.is_empty() { Ok(()) } else { Err(BatchError { failures }) }
    }

    pub(crate) fn send_spare(&self, batch: Vec<(NodeId, u8, Bytes)>) -> usize {
        self.send_batch(batch).err().map_or(0, |error| error.failures.len())
    }

    pub(crate) fn request(
        &self,
        to: NodeId,
        body: Bytes,
        limit: Duration,
    ) -> impl Future<Output = Result<Bytes, RequestError>> + Send + use<> {
        let (reply, replied) = oneshot::channel();
        let is_sent = self.push(to, Sent::Request(body, reply));
        async move {
            let lost = if is_sent { RequestError::LinkLost } else { RequestError::NoLink };
            timeout(limit, replied).await.map_err(|_| RequestError::Timeout)?.unwrap_or(Err(lost))
        }
    }
}

/// Lets the rest of the node compile.
impl Deref for Mesh {
    type Target = mesh::Mesh;

    fn deref(&self) -> &mesh::Mesh {
        panic!("this call of the mesh is not simulated")
    }
}

/// Keeps the state that a real mesh has before it runs.
impl From<mesh::Mesh> for Mesh {
    fn from(real: mesh::Mesh) -> Mesh {
        let (links, received, full, sent) = Default::default();
        Mesh(Arc::new(Shared {
            view: ArcSwap::new(real.view()),
            seeded_peers: real.seeded_peers(),
            links,
            received,
            full,
            sent,
        }))
    }
}
