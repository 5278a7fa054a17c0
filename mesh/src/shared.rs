//! The state that the driver publishes for its tasks and for the handles on other threads.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicUsize},
};

use arc_swap::ArcSwap;

use crate::{NodeId, View, handshake::LocalNode, identity::Identity, link::Link, stats::Counters};

/// The state shared by the driver, its tasks and the handles.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) me: ArcSwap<Identity>,
    pub(crate) links: ArcSwap<BTreeMap<NodeId, Arc<Link>>>,
    pub(crate) view: ArcSwap<View>,
    pub(crate) address: SocketAddr,
    pub(crate) buffers: (usize, usize),
    /// The number of resolved seed addresses that do not belong to this node.
    pub(crate) seeded: AtomicUsize,
    pub(crate) counters: Arc<Counters>,
}

impl Shared {
    /// The local side of a handshake that starts now.
    pub(crate) fn local_node(&self) -> LocalNode {
        LocalNode { me: Identity::clone(&self.me.load()), linked: !self.links.load().is_empty() }
    }
}
