//! Delivers a request to the application: to `server.upstream`, or to a worker that serves HTTP.
//!
//! Invariants:
//! - A request is offered again only after a failed connect, so none that may have had an effect is repeated.
//! - Requests wait only during the first `server.upstream_wait` of an outage, or for the new process of
//!   `starling restart`. Later ones fail at once.
//! - A request with a key of `workers.route_by` goes only to that key's worker. Otherwise, a visitor that has its own
//!   connection to a worker stays with that worker, for as long as that one is ready.
//! - A worker is reached only at the address from which it has linked, and never at one of this node's own ports.

use std::{
    cell::Cell,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use http::{Request, Response};
use tokio::time::sleep;

use super::{
    Open,
    address::address_of,
    download::{CUT, Download},
    headers::PeerHeader,
    keys::RequestKeys,
    relay,
};
use crate::{
    net::http_client::{
        HttpError,
        streaming::{Destination, Origin, Stream, StreamingClient},
    },
    runtime::clock,
    server::remote_addr::ClientInfo,
    shard::{
        Shard,
        key_task::{Claim, NotFound},
    },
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
    #[error("the worker of its key of workers.route_by is unreachable")]
    KeyUnreachable,
}

/// The application's response.
pub(super) struct Delivered {
    pub(super) response: Response<Download>,
    /// Its worker, with its unit of that worker's open requests.
    pub(super) worker: Option<(Arc<Link>, Open)>,
    /// The worker's claim for the request's key.
    pub(super) claim: Option<Claim>,
}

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
        shard: &Rc<Shard>,
        visitor: &ClientInfo,
        connections: &Connections,
        keys: &RequestKeys,
        mut request: Request<Stream>,
    ) -> Result<Delivered, Undelivered> {
        let node: &NodeState = shard.context();
        let (wait, mut pause) = (node.settings().config.server.upstream_wait, PAUSE_MIN);
        let deadline = clock::now() + wait;
        loop {
            let (mut unreachable, mut reason) = (Vec::new(), None);
            let (mut keyed, claim) =
                if keys.is_empty() { None } else { Box::pin(choose_by_key(shard, keys)).await? }.unzip();
            while let Some(Choice { to, link, token }) =
                keyed.take().or_else(|| self.choose(node, connections, &unreachable))
            {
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
                        let response = response.map(|body| Download::new(body, cut));
                        return Ok(Delivered { response, worker: link.zip(open), claim });
                    }
                    Err((error, Some(unsent))) => (reason, request) = (Some(error), *unsent),
                    Err((error, None)) => return Err(Undelivered::Http(error)),
                }
                let Some(link) = link.filter(|_| claim.is_none() && (clock::now() < deadline || wait.is_zero())) else {
                    break;
                };
                unreachable.push(link.id());
            }
            drop(claim);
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
        if let Some(only) = node.workers.recorder().and_then(|recorder| recorder.only_worker(&links)) {
            links = vec![only];
        }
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

/// The worker of a request's key. `None` if there is no worker, or it has no pages that this node could reach.
async fn choose_by_key(shard: &Rc<Shard>, keys: &RequestKeys) -> Result<Option<(Choice, Claim)>, Undelivered> {
    let claim = match keys.claim(shard).await {
        Ok(claim) => claim,
        Err(NotFound::NoWorker) => return Ok(None),
        Err(NotFound::Unreachable) => return Err(Undelivered::KeyUnreachable),
    };
    let link = claim.link().clone();
    let to = if link.is_foreign() {
        relay::destination(shard, &link).await.map_err(|_| Undelivered::KeyUnreachable)?
    } else {
        address_of(&link, &shard.context().settings().config.server).map(Destination::Address)
    };
    let token = link.read_profile(Profile::peer_token).flatten();
    Ok(to.map(|to| (Choice { to, link: Some(link), token }, claim)))
}
