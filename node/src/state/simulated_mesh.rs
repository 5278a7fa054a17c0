//! The mesh handle of unit tests. It collects what a node sends, and the simulation carries that to the other nodes.

use std::{
    collections::BTreeSet,
    ops::Deref,
    sync::{Arc, Mutex},
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use mesh::{BatchError, NodeId, RequestError, SendError, View};
use tokio::sync::oneshot;

use crate::runtime::time::timeout;

pub(crate) type ReplySender = oneshot::Sender<Result<Bytes, RequestError>>;

pub(crate) enum Sent {
    Frame(u8, Bytes),
    Request(Bytes, ReplySender),
}

/// Has the methods of [`mesh::Mesh`] that shards and worker mode use.
#[derive(Clone)]
pub(crate) struct Mesh(Arc<Shared>);

struct Shared {
    view: ArcSwap<View>,
    seeded_peers: usize,
    links: Mutex<BTreeSet<NodeId>>,
    /// The peers whose lanes refuse frames.
    full: Mutex<BTreeSet<NodeId>>,
    sent: Mutex<Vec<(NodeId, Sent)>>,
}

/// The simulation's side.
impl Mesh {
    pub(crate) fn new(view: Arc<View>) -> Mesh {
        let (seeded_peers, (links, full, sent)) = (view.members.len() - 1, Default::default());
        Mesh(Arc::new(Shared { view: ArcSwap::new(view), seeded_peers, links, full, sent }))
    }

    pub(crate) fn set_view(&self, view: Arc<View>) {
        self.0.view.store(view);
    }

    /// Returns whether that is a change.
    pub(crate) fn set_link(&self, node: NodeId, is_up: bool) -> bool {
        let mut links = self.0.links.lock().unwrap();
        if is_up { links.insert(node) } else { links.remove(&node) }
    }

    pub(crate) fn set_full(&self, nodes: BTreeSet<NodeId>) {
        *self.0.full.lock().unwrap() = nodes;
    }

    pub(crate) fn take_sent(&self) -> Vec<(NodeId, Sent)> {
        std::mem::take(&mut self.0.sent.lock().unwrap())
    }

    fn push(&self, to: NodeId, sent: Sent) -> bool {
        let is_linked = self.0.links.lock().unwrap().contains(&to);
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

    pub(crate) fn queued_bytes(&self, _: NodeId, _: u8) -> usize {
        0
    }

    pub(crate) fn received_bytes(&self, _: NodeId, _: u8) -> u64 {
        0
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
        let (links, full, sent) = Default::default();
        Mesh(Arc::new(Shared { view: ArcSwap::new(real.view()), seeded_peers: real.seeded_peers(), links, full, sent }))
    }
}
