//! Decides which of the Node.js processes of one execution are the application. The preload runs in all of them.
//!
//! A process sends a [`Request`] on a control connection of its own, and again whenever that changes. The supervisor
//! replies `granted` or `taken`. A claim lasts until its connection ends. A Python process makes one only while it
//! has no Socket.IO server.
//!
//! Invariant: all processes that serve belong to one `cluster`, and have requested the same port.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use serde::Deserialize;

use super::site::Site;
use crate::{
    runtime::clock,
    state::{NodeState, application::early_pages::EarlyPages},
    worker::profile::PeerToken,
};

#[derive(Deserialize)]
pub(super) struct Request {
    pub(super) token: String,
    claim: Claim,
    /// Whether the process has called `useStarling`, so that it is a worker before it has a claim.
    #[serde(default)]
    is_worker: bool,
    /// Its HTTP server, while that has no Socket.IO server.
    pages: Option<(SocketAddr, PeerToken)>,
}

#[derive(Clone, Copy, Deserialize)]
struct Claim {
    /// The process, or the primary of its `cluster`.
    family: u32,
    /// The port that a child of a `cluster` has requested.
    port: Option<u16>,
    strength: Strength,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Strength {
    /// The process has only an HTTP server, which may be that of a tool.
    Guess,
    /// The process has a Socket.IO server that does not listen yet.
    Intent,
    /// It serves, but the program that has started it may be the application.
    Nested,
    Serving,
}

impl Claim {
    fn excludes(self, new: Claim) -> bool {
        let is_other = self.family != new.family || self.port.zip(new.port).is_some_and(|(ours, new)| ours != new);
        is_other
            && match self.strength {
                Strength::Guess | Strength::Intent => new.strength == Strength::Nested,
                Strength::Nested | Strength::Serving => true,
            }
    }
}

/// A granted claim. Dropping it ends the claim.
pub(super) struct Grant {
    claim: Claim,
    pages: Option<Arc<EarlyPages>>,
}

#[derive(Default)]
pub(super) struct Claims(Mutex<Vec<Weak<Grant>>>);

/// The environment variables that give an application process the node's URL, a port that the node holds for it, and
/// whether there is a cluster. `previous` is the port of the process that it replaces.
pub(super) fn variables(
    node: &NodeState,
    previous: Option<u16>,
) -> impl Iterator<Item = (&'static str, String)> + use<> {
    let server = &node.settings().config.server;
    let host = if server.listen.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { server.listen.ip() };
    let is_plain =
        (server.tls.cert.is_none() && !server.proxy_protocol) || !node.settings().config.has_public_client_port();
    let url = is_plain.then(|| format!("http://{}", SocketAddr::new(host, server.listen.port())));
    let own = previous.or_else(|| node.application.ports().numbers().first().copied());
    [
        ("STARLING_RUN_NODE_URL", url),
        ("STARLING_RUN_OWN_PORT", own.map(|port| port.to_string())),
        ("STARLING_RUN_CLUSTER", node.mesh.as_ref().map(|_| "1".to_owned())),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value?)))
}

impl Claims {
    /// `has_workers` is set if the execution has a worker. One without a claim is in Python, and is the application.
    pub(super) fn replace(
        &self,
        node: &NodeState,
        site: &Site,
        previous: Option<Arc<Grant>>,
        request: &Request,
        has_workers: bool,
    ) -> Option<Arc<Grant>> {
        let Request { claim, pages, is_worker, .. } = *request;
        let is_python = has_workers && self.held().is_empty();
        drop(previous);
        let held = self.held();
        if (is_python && !is_worker) || held.iter().any(|grant| grant.claim.excludes(claim)) {
            return None;
        }
        let pages = pages.map(|(address, token)| {
            tracing::info!(
                port = address.port(),
                "forwarding pages to an HTTP server that has no Socket.IO server yet"
            );
            let expects_worker = node.application.has_had_worker() && site.stock_because().is_none();
            Arc::new(EarlyPages::new(address, token, expects_worker, clock::now()))
        });
        pages.iter().for_each(|pages| node.application.add_early_pages(pages));
        let grant = Arc::new(Grant { claim, pages });
        let all = held.iter().chain([&grant]).map(Arc::downgrade).collect();
        *self.0.lock() = all;
        Some(grant)
    }

    /// Whether a process serves pages without having a Socket.IO server.
    pub(super) fn serves_pages(&self) -> bool {
        self.held().iter().any(|grant| grant.pages.is_some())
    }

    fn held(&self) -> Vec<Arc<Grant>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
