//! The state that the driver publishes for its tasks and for the handles on other threads.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicBool},
};

use arc_swap::{ArcSwap, ArcSwapOption};

use crate::{
    ClusterKeys, NodeId, SeedStatus, View, handshake::LocalNode, identity::Identity, link::Link, reception::Reception,
    service::Service, stats::Counters,
};

/// The state shared by the driver, its tasks and the handles.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) me: ArcSwap<Identity>,
    pub(crate) links: ArcSwap<BTreeMap<NodeId, Arc<Link>>>,
    pub(crate) view: ArcSwap<View>,
    pub(crate) keys: ArcSwap<ClusterKeys>,
    pub(crate) address: SocketAddr,
    pub(crate) receive_buffer: usize,
    pub(crate) seeds: ArcSwapOption<SeedStatus>,
    /// Whether the application misses peers, so that the seeds are retried quickly.
    pub(crate) seeking: AtomicBool,
    /// Whether dead members are removed once the seeds no longer list them.
    pub(crate) forgets: bool,
    /// Present if this node refuses the nodes of other services.
    pub(crate) service: ArcSwapOption<Service>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) reception: Arc<Reception>,
}

impl Shared {
    /// The local side of a handshake that starts now.
    pub(crate) fn local_node(&self) -> LocalNode {
        LocalNode {
            me: Identity::clone(&self.me.load()),
            linked: !self.links.load().is_empty(),
            service: self.service.load_full(),
        }
    }
}
