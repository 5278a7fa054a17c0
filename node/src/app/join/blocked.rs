//! Finds a listed peer that proves the cluster's secret over TCP, but is silent on UDP.
//!
//! An instance that served beside such a peer would split the rooms. An address that is silent on both may be stale.

use std::{cell::Cell, future::pending, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{
    api::PeerProbe,
    state::{NodeState, peers::Census},
};

/// The pause before each round of probes. The usual join has ended before the first.
const PAUSE: Duration = Duration::from_secs(1);

/// The mesh address of such a peer in the last round.
#[derive(Debug, Default)]
pub(super) struct BlockedPeer(Cell<Option<SocketAddr>>);

impl BlockedPeer {
    /// Probes the listed addresses that are silent on UDP. Never returns.
    pub(super) async fn watch(&self, node: &NodeState, probe: Option<&PeerProbe>) {
        let Some(probe) = probe else { return pending().await };
        loop {
            sleep(PAUSE).await;
            let silent = Census::of(node).silent();
            let probes = silent.into_iter().map(async |address| probe.finds_peer(address).await.then_some(address));
            self.0.set(join_all(probes).await.into_iter().flatten().next());
        }
    }

    /// Describes the peer, unless it has replied on UDP since.
    pub(super) fn problem(&self, census: &Census) -> Option<String> {
        let address = self.0.get().filter(|address| census.silent().contains(address))?;
        let (host, port) = (address.ip(), address.port());
        Some(format!(
            "the instance at {host} replies over TCP but not over UDP: open UDP port {port} between the instances"
        ))
    }
}
