//! Detects a peer whose UDP traffic is blocked: it proves over TCP that it has the cluster's secret, but does not reply
//! over UDP.
//!
//! An instance that began to serve without such a peer would split the rooms. An address that is silent on both TCP and
//! UDP is ignored, because it may be stale.

use std::{cell::Cell, future::pending, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{
    api::PeerProbe,
    state::{NodeState, peers::Census},
};

/// The pause before each round of TCP connection attempts to silent peers. A normal join ends before the first round.
const PAUSE: Duration = Duration::from_secs(1);

/// The mesh address of a peer that replied over TCP but not over UDP in the last round of checks, if any.
#[derive(Debug, Default)]
pub(super) struct BlockedPeer(Cell<Option<SocketAddr>>);

impl BlockedPeer {
    /// Repeatedly tries a TLS handshake over TCP with each seed address that is silent on UDP. Never returns.
    pub(super) async fn watch(&self, node: &NodeState, probe: Option<&PeerProbe>) {
        let Some(probe) = probe else { return pending().await };
        loop {
            sleep(PAUSE).await;
            let silent = Census::of(node).silent();
            let probes = silent.into_iter().map(async |address| probe.finds_peer(address).await.then_some(address));
            self.0.set(join_all(probes).await.into_iter().flatten().next());
        }
    }

    /// An error message about the peer that replies only over TCP. `None` if there is none, or it has since replied on
    /// UDP.
    pub(super) fn problem(&self, census: &Census) -> Option<String> {
        let address = self.0.get().filter(|address| census.silent().contains(address))?;
        let (host, port) = (address.ip(), address.port());
        Some(format!(
            "the instance at {host} replies over TCP but not over UDP: open UDP port {port} between the instances"
        ))
    }
}
