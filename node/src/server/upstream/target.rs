//! Delivers a request to the application: to `server.upstream`, or to a worker that serves HTTP.
//!
//! Invariants:
//! - A request is offered again only after a failed connect, so none that may have had an effect is repeated.
//! - Requests wait only during the first `server.upstream_wait` of an outage, or for the new process of
//!   `starling restart`. Later ones fail at once.
//! - A visitor that has its own connection to a worker stays with that worker, for as long as that one is ready.
//! - A worker is reached only at the address from which it has linked, and never at one of this node's own ports.

use std::{
    cell::Cell,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use http::{Request, Response};
use tokio::time::sleep;

use super::{
    Open,
    download::{CUT, Download},
    headers::PeerHeader,
};
use crate::{
    config::Server,
    logging::log_limit::warn_limited,
    net::http_client::{
        HttpError,
        streaming::{Destination, Origin, Stream, StreamingClient},
    },
    runtime::clock,
    server::remote_addr::ClientInfo,
    state::NodeState,
    worker::{
        link::{Link, LinkId},
        profile::{PeerToken, Profile},
    },
};

/// The pause between attempts doubles from the first value to the second.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Failures that lie further apart belong to different outages.
const OUTAGE_GAP: Duration = Duration::from_secs(6);

/// Where one shard sends requests.
pub(super) struct Target {
    client: StreamingClient,
    /// `None` if the workers serve HTTP.
    fixed: Option<Destination>,
    /// The first and the last failed attempt since the last response.
    outage: Cell<Option<(Instant, Instant)>>,
    rotation: Cell<usize>,
}

/// The connections to the application that one visitor's connection uses.
pub(in crate::server) struct Connections {
    client: StreamingClient,
    is_shared: bool,
    peer_header: PeerHeader,
}

impl Connections {
    pub(super) fn is_shared(&self) -> bool {
        self.is_shared
    }

    pub(super) fn has_idle(&self) -> bool {
        self.client.has_idle_connection()
    }

    fn has_own_to(&self, address: SocketAddr) -> bool {
        !self.is_shared && self.client.has_idle_connection_to(&Destination::Address(address))
    }
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum Undelivered {
    #[error(transparent)]
    Http(HttpError),
    #[error("{CUT}")]
    Cut,
    #[error("no worker serves HTTP (workers.serve_http)")]
    NoWorker,
}

/// A response, and its unit of the worker's open requests.
pub(super) type Delivered = (Response<Download>, Option<Open>);

/// The server that gets a request.
struct Choice {
    to: Destination,
    link: Option<Arc<Link>>,
    token: Option<PeerToken>,
}

impl Target {
    pub(super) fn fixed(origin: &Origin) -> Target {
        Target::new(StreamingClient::new(origin), Some(origin.destination()))
    }

    pub(super) fn workers() -> Result<Target, String> {
        Ok(Target::new(StreamingClient::plain()?, None))
    }

    fn new(client: StreamingClient, fixed: Option<Destination>) -> Target {
        Target { client, fixed, outage: Cell::new(None), rotation: Cell::new(0) }
    }

    pub(super) fn shared_connections(&self) -> Connections {
        Connections { client: self.client.clone(), is_shared: true, peer_header: PeerHeader::default() }
    }

    /// None is opened before the first request, because an idle one can occupy a thread of the application.
    pub(super) fn own_connections(&self, is_verbatim: bool) -> Connections {
        Connections { client: self.client.separate(is_verbatim), is_shared: false, peer_header: PeerHeader::default() }
    }

    /// Sends a request, and waits while the application is unreachable.
    pub(super) async fn deliver(
        &self,
        node: &NodeState,
        visitor: &ClientInfo,
        connections: &Connections,
        mut request: Request<Stream>,
    ) -> Result<Delivered, Undelivered> {
        let (wait, mut pause) = (node.settings().config.server.upstream_wait, PAUSE_MIN);
        let deadline = clock::now() + wait;
        loop {
            let (mut unreachable, mut reason) = (Vec::new(), None);
            while let Some(Choice { to, link, token }) = self.choose(node, connections, &unreachable) {
                connections.peer_header.set(request.headers_mut(), visitor, token, &node.settings().config);
                let open = link.as_ref().map(|link| Open::count(link.page_requests()));
                let (sending, cut) = (connections.client.send(to, request), link.as_deref().map(Link::pages_cut));
                let sent = match cut {
                    Some(cut) => cut.run_until_cancelled(sending).await.ok_or(Undelivered::Cut)?,
                    None => sending.await,
                };
                match sent {
                    Ok(response) => {
                        self.outage.set(None);
                        return Ok((response.map(|body| Download::new(body, cut)), open));
                    }
                    Err((error, Some(unsent))) => (reason, request) = (Some(error), *unsent),
                    Err((error, None)) => return Err(Undelivered::Http(error)),
                }
                let Some(link) = link.filter(|_| clock::now() < deadline || wait.is_zero()) else { break };
                unreachable.push(link.id());
            }
            let now = clock::now();
            let is_late = now >= deadline.min(self.note_failure(now) + wait) && !node.reloads.is_restarting();
            let is_bypassed = node.application.bypasses_node(&node.settings().config);
            if is_late || is_bypassed || node.shutdown.last_call().is_cancelled() {
                return Err(reason.map_or(Undelivered::NoWorker, Undelivered::Http));
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns when the outage began.
    fn note_failure(&self, now: Instant) -> Instant {
        let since = self.outage.get().filter(|(_, last)| now < *last + OUTAGE_GAP).map_or(now, |(since, _)| since);
        self.outage.set(Some((since, now)));
        since
    }

    /// The fixed origin, or else a worker, or else a process that has no worker yet.
    fn choose(&self, node: &NodeState, connections: &Connections, unreachable: &[LinkId]) -> Option<Choice> {
        if let Some(origin) = &self.fixed {
            return Some(Choice { to: origin.clone(), link: None, token: None });
        }
        let (address, token, link) = match self.choose_worker(node, connections, unreachable) {
            Some((address, link)) => (address, link.read_profile(Profile::peer_token).flatten(), Some(link)),
            None => node.application.early_pages().map(|pages| (pages.address(), Some(pages.token()), None))?,
        };
        Some(Choice { to: Destination::Address(address), link, token })
    }

    /// The visitor's worker, or else the ready one with the fewest open requests. Equal workers are taken in turn.
    fn choose_worker(
        &self,
        node: &NodeState,
        connections: &Connections,
        unreachable: &[LinkId],
    ) -> Option<(SocketAddr, Arc<Link>)> {
        let (settings, mut links) = (node.settings(), node.workers.links());
        // While this node shuts down, stopping workers still get requests, because no new worker will replace them and
        // load balancers may still route here.
        links.retain(|link| link.serves_pages() && (!link.is_stopping() || !node.shutdown.is_accepting()));
        let first = self.rotation.replace(self.rotation.get().wrapping_add(1)).checked_rem(links.len())?;
        links.rotate_left(first);
        let untried = links.into_iter().filter(|link| !unreachable.contains(&link.id()));
        untried.filter_map(|link| Some((address_of(&link, &settings.config.server)?, link))).min_by_key(
            |(address, link)| {
                let state = (link.is_stopping(), link.hello().standby, link.is_silent());
                (state, !connections.has_own_to(*address), link.page_requests().get())
            },
        )
    }
}

/// Where a worker serves HTTP. Forwarding to this node's admin port would open it to every visitor.
fn address_of(link: &Link, server: &Server) -> Option<SocketAddr> {
    let (address, (_, local)) = (link.http_address()?, link.hello().addresses?);
    let is_local = address.ip().is_loopback() || address.ip() == local;
    if is_local && [server.listen.port(), server.admin_listen.port()].contains(&address.port()) {
        warn_limited!(%address, "a worker gets no HTTP requests, because its http_port is a port of this node");
        return None;
    }
    Some(address)
}
