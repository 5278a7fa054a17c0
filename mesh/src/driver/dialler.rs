//! Outbound connections of the driver.
//!
//! [`Peers`] and [`Seeds`] decide what to dial. Each dial and each seed resolution runs in a task that reports its
//! result to the event loop.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use super::{context::Context, links::Links};
use crate::{
    Config, Handler, NodeId, clock,
    close::FailureKind,
    dns,
    endpoint::Transport,
    handshake::{self, Direction, Target},
    input::Input,
    membership::Membership,
    peers::Peers,
    rng::SplitMix,
    seeds::{self, Resolution, Seeds},
    shared::Shared,
    stats::count,
};

/// Dials peers and seeds when their schedules are due.
pub(super) struct Dialler {
    pub(super) transport: Transport,
    pub(super) peers: Peers,
    pub(super) seeds: Seeds,
    shared: Arc<Shared>,
    inputs: mpsc::Sender<Input>,
    tracker: TaskTracker,
    timeout: Duration,
    /// Whether the node had no link or missed peers at the last timeout.
    was_alone: bool,
}

impl Dialler {
    /// Creates a dialler that knows only the seeds. `own_addresses` are the known addresses of this node.
    pub(super) fn new<H>(
        config: &Config,
        transport: Transport,
        context: &Context<H>,
        own_addresses: [SocketAddr; 2],
        mut rng: SplitMix,
    ) -> Dialler {
        Dialler {
            transport,
            peers: Peers::new(config.node, &config.timings, rng.next()),
            seeds: Seeds::new(config.seeds.clone(), &config.timings, own_addresses, rng.next(), clock::now()),
            shared: context.shared.clone(),
            inputs: context.inputs.clone(),
            tracker: context.tracker.clone(),
            timeout: config.timings.dial_timeout,
            was_alone: true,
        }
    }

    /// Starts the dials that are due, and returns the next deadline.
    pub(super) fn perform(&mut self, now: Instant) -> Instant {
        while let Some((node, addr)) = self.peers.poll_dial(now) {
            self.dial(Some(node), addr);
        }
        let due = self.seeds.poll_timeout();
        self.peers.poll_timeout().map_or(due, |at| due.min(at))
    }

    /// Starts resolving the seeds if that is due. `alone` is set if the node has no link.
    pub(super) fn handle_timeout(&mut self, alone: bool, now: Instant) {
        let alone = alone || self.shared.seeking.load(Relaxed);
        if alone && !self.was_alone {
            self.seeds.handle_alone(now);
        }
        self.was_alone = alone;
        if let Some(names) = self.seeds.handle_timeout(alone, now) {
            let inputs = self.inputs.clone();
            self.tracker.spawn(async move {
                // The event loop may already have ended.
                let _ = inputs.send(Input::Seeds(seeds::resolve(names).await)).await;
            });
        }
    }

    /// Dials the resolved seed addresses that have no link yet.
    pub(super) fn handle_seeds(&mut self, found: Vec<Resolution>, links: &Links<impl Handler>) {
        let linked = |addr| links.iter().any(|link| link.remote() == addr || link.peer.addr == addr);
        let (bound, unlinked) = (self.shared.address, self.seeds.handle_resolved(found, linked));
        for &addr in &unlinked {
            // The dial would show this too, but only after the first hellos have been sent.
            let is_bound =
                bound.ip().is_unspecified() && bound.port() == addr.port() && (bound.is_ipv6() || addr.is_ipv4());
            if is_bound && dns::is_local(addr.ip()) {
                self.seeds.handle_own_address(addr);
            }
        }
        self.publish_seeds();
        unlinked.into_iter().for_each(|addr| self.dial(None, addr));
    }

    /// Removes the dead members that the seeds no longer list, if the application has requested that.
    pub(super) fn forget_unlisted(&mut self, membership: &mut Membership, links: &Links<impl Handler>, now: Instant) {
        if self.shared.forgets {
            let forgotten = membership.forget(|addr| self.seeds.may_list(addr), |node| links.get(node).is_some(), now);
            forgotten.into_iter().for_each(|node| self.peers.forget(node));
        }
    }

    /// Records why a dial of `addr` has given no link.
    pub(super) fn handle_unlinked(&mut self, addr: SocketAddr, kind: FailureKind) {
        if kind == FailureKind::Ourselves {
            self.seeds.handle_own_address(addr);
        }
        self.seeds.handle_failed(addr, kind == FailureKind::Handshake);
        self.seeds.set_foreign(addr, kind == FailureKind::OtherService);
        self.publish_seeds();
    }

    /// Records the addresses at which a node of this cluster has replied.
    pub(super) fn handle_reached(&mut self, addresses: impl IntoIterator<Item = SocketAddr>) {
        addresses.into_iter().for_each(|addr| self.seeds.handle_reached(addr));
        self.publish_seeds();
    }

    /// Records that `addr` belongs to this node.
    pub(super) fn handle_own_address(&mut self, addr: SocketAddr) {
        self.seeds.handle_own_address(addr);
        self.publish_seeds();
    }

    fn publish_seeds(&self) {
        self.shared.seeds.store(self.seeds.status().map(Arc::new));
        if let Some(service) = self.shared.service.load().as_ref().and_then(|service| self.seeds.update(service)) {
            self.shared.service.store(Some(Arc::new(service)));
        }
    }

    /// Dials a node that has gossip pending but no link, if the dial policy allows.
    pub(super) fn handle_wanted(&mut self, node: NodeId, now: Instant) {
        if let Some(addr) = self.peers.handle_wanted(node, now) {
            self.dial(Some(node), addr);
        }
    }

    /// Records that a connection attempt has ended, successfully or not.
    pub(super) fn handle_dialled(&mut self, direction: Direction) {
        if let Some(target) = direction.target() {
            self.seeds.handle_dialled(target.addr);
        }
    }

    /// Schedules a retry if the failed connection was dialled to a known node.
    pub(super) fn handle_failed(&mut self, direction: Direction, now: Instant) {
        if let Some(node) = direction.target().and_then(|target| target.node) {
            self.peers.handle_dial_failed(node, now);
        }
    }

    /// Dials `addr`, runs the handshake and reports the result to the event loop.
    fn dial(&self, node: Option<NodeId>, addr: SocketAddr) {
        count(&self.shared.counters.dials);
        let endpoint = self.transport.endpoint().clone();
        let dial = handshake::dial(endpoint, addr, node, self.shared.local_node(), self.timeout);
        let (inputs, direction) = (self.inputs.clone(), Direction::Dialled(Target { node, addr }));
        self.tracker.spawn(async move {
            let input = Input::from_handshake(dial.await, direction);
            // The event loop may already have ended.
            let _ = inputs.send(input).await;
        });
    }
}
