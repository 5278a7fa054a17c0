//! The workers of one execution, as the node sees them: whether they serve, and how their clients leave.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rustix::process::Signal;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::members::{Drain, Kind, Linger, Member, Members};
use crate::{
    links::vetting::Vetting,
    shard::context::Context,
    worker::{batch::WorkerMessage, link::Link},
};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a worker without a responsive link has for a reply. It may merely have closed its server.
const UNLINKED_REPLY: Duration = Duration::from_millis(500);
/// The time that a responsive worker has to confirm the request `linger` (keep its clients, but take no new ones).
const LINGER_REPLY: Duration = Duration::from_secs(30);

/// Completes when `condition` holds.
pub(super) async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

#[derive(Clone)]
pub(super) struct Workers<'a> {
    node: &'a Context,
    members: Arc<Members>,
    /// The members that have been seen with a link.
    linked: Arc<Mutex<BTreeSet<String>>>,
}

/// State.
impl<'a> Workers<'a> {
    pub(super) fn new(node: &'a Context, members: Arc<Members>) -> Workers<'a> {
        Workers { node, members, linked: Arc::default() }
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        let (members, mut links) = (self.members.all(), self.node.workers.links());
        links.retain(|link| members.contains_key(&link.hello().id));
        let mut linked = self.linked.lock();
        linked.retain(|id| members.contains_key(id));
        linked.extend(links.iter().map(|link| link.hello().id.clone()));
        links
    }

    /// What keeps a client from connecting to the execution.
    pub(super) async fn obstacle(&self) -> Option<String> {
        if self.is_stock() {
            return None;
        }
        if self.members.all().is_empty() {
            let text = "it has no Socket.IO server that listens (it is still starting, or its server is not \
                        supported)";
            return Some(text.to_owned());
        }
        let mut obstacle = "its worker has not linked to the node".to_owned();
        for link in self.links() {
            obstacle = self.obstacle_of(&link).await?;
        }
        Some(obstacle)
    }

    async fn obstacle_of(&self, link: &Link) -> Option<String> {
        let obstacles = [
            (link.is_starting() || !link.is_open(), "its worker is not ready; does its HTTP server listen?"),
            (!link.is_serving(), "its Socket.IO server has no middleware or handlers"),
            (link.is_silent(), "it does not respond"),
            (!self.node.workers.is_complete(), "the workers of other nodes have not linked to this one"),
        ];
        if let Some((_, obstacle)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Some(obstacle.to_owned());
        }
        let address = link.http_address().filter(|_| self.node.settings().config.workers.serve_http)?;
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        (!matches!(connected, Ok(Ok(_)))).then(|| format!("nothing listens on its private address {address}"))
    }

    pub(super) fn is_stock(&self) -> bool {
        self.members.site().stock_because().is_some()
    }

    /// Whether the execution serves pages and has no Socket.IO server, as during an application's setup.
    pub(super) fn serves_only_pages(&self) -> bool {
        self.members.all().is_empty() && self.members.claims().serves_pages()
    }

    /// Whether the execution has workers, and all have stopped responding.
    pub(super) fn is_hung(&self) -> bool {
        !self.members.all().is_empty() && self.all_responsive(|_| false)
    }

    /// Whether `condition` holds for every worker except those whose link is silent or has ended.
    fn all_responsive(&self, condition: impl Fn(&Member) -> bool) -> bool {
        let links = self.links();
        let linked = self.linked.lock();
        let responds = |id: &String| links.iter().any(|link| link.hello().id == *id && !link.is_silent());
        self.members.all().iter().all(|(id, member)| condition(member) || (linked.contains(id) && !responds(id)))
    }

    /// Whether the whole application is one process that uses nothing of Starling.
    pub(super) fn is_plain(&self) -> bool {
        runs_alone(self.node) && self.members.is_plain()
    }

    /// Whether the workers have clients on this node, and keep them until their own handlers have received `signal`.
    ///
    /// Workers with the keys of `workers.route_by` give those up first, because `disconnect` handlers save their state.
    pub(super) fn stops_itself(&self, signal: Signal) -> bool {
        !self.node.settings().config.workers.has_keys()
            && self.has_clients()
            && !self.is_hung()
            && self.members.all().values().all(|member| member.handlers.has(signal))
    }

    pub(super) fn has_clients(&self) -> bool {
        self.links().iter().any(|link| link.connections() > 0)
    }

    /// Whether the whole application is one process whose broadcasts concern only its own clients.
    pub(super) fn is_isolable(&self) -> bool {
        runs_alone(self.node) && self.members.kind() != Kind::Shared
    }

    /// The number of other workers that have clients or can get some. It excludes the workers in `self`, which all come
    /// from one launch of the application, and those that a reload has replaced.
    pub(super) fn others(&self) -> usize {
        let members = self.members.all();
        let is_other = |link: &&Arc<Link>| !members.contains_key(&link.hello().id) && !link.is_replaced();
        self.node.workers.links().iter().filter(is_other).filter(|link| link.is_open() && link.is_serving()).count()
    }
}

/// Commands.
impl Workers<'_> {
    /// Sets whether this node keeps new clients and requests away from the execution.
    pub(super) fn pause(&self, is_paused: bool) {
        if self.links().iter().filter(|link| link.duty().set_paused(is_paused)).count() > 0 {
            Vetting(self.node).review();
        }
        self.members.expect_closures(is_paused);
    }

    pub(super) fn linger(&self, linger: Linger) {
        self.links().iter().for_each(|link| link.duty().set_last_resort(linger == Linger::Stopping));
        self.members.linger(linger);
    }

    /// Makes these workers keep only their connected clients, so that the replacement process gets all new clients and
    /// HTTP requests. Returns false if they do not respond.
    pub(super) async fn begin_lingering(&self) -> bool {
        self.linger(Linger::Replaced);
        let confirmed = async {
            self.until_replied(|member| member.load.is_some()).await;
            until(|| self.links().iter().all(|link| link.lingers() || link.is_silent())).await;
        };
        let lingers = timeout(LINGER_REPLY, confirmed).await.is_ok() && !self.is_hung();
        if !lingers {
            self.linger(Linger::No);
        }
        lingers
    }

    /// Moves this node's clients away, and returns the time that it takes. Unlike a drain, it ends with the pause.
    pub(super) fn evacuate(&self, window: Duration) -> Duration {
        let window = self.fit(window);
        self.pause(true);
        for link in self.links() {
            self.node.send_to_shards(|| WorkerMessage::Evacuate(link.clone(), window));
        }
        window
    }

    /// Lets the workers finish their work. Returns whether they then get their signal before their clients leave.
    pub(super) async fn settle(&self, responses: Duration, needs_handler: bool) -> bool {
        let deadline = Instant::now() + responses;
        self.members.settle(responses, needs_handler);
        self.until_replied(|member| member.settled.is_some()).await;
        let is_settled = self.members.all().values().any(|member| member.settled == Some(true));
        if is_settled {
            self.until_responded(&self.links(), deadline).await;
        }
        is_settled
    }

    /// Completes when the clients have left within `window`, and the HTTP responses have ended or had their time.
    pub(super) async fn drain(&self, window: Duration, responses: Duration) {
        let (links, deadline) = (self.links(), Instant::now() + responses);
        self.members.drain(Drain { window: self.fit(window), responses });
        self.until_replied(|member| member.drained).await;
        self.until_responded(&links, deadline).await;
    }

    /// An application that runs as one process may keep shared state in memory, so its clients move together.
    fn fit(&self, window: Duration) -> Duration {
        let is_single = self.others() <= 1 && !self.links().iter().any(|link| link.hello().resume);
        if is_single { Duration::ZERO } else { window }
    }

    async fn until_replied(&self, has_replied: fn(&Member) -> bool) {
        while timeout(UNLINKED_REPLY, self.members.until_all(has_replied)).await.is_err() {
            if self.all_responsive(has_replied) {
                return;
            }
        }
    }

    async fn until_responded(&self, links: &[Arc<Link>], deadline: Instant) {
        let is_done = |link: &Arc<Link>| link.page_requests().get() == 0 || link.is_silent();
        // What is still open then continues after the signal.
        let _ = timeout_at(deadline, until(|| links.iter().all(is_done))).await;
    }
}

/// Whether the node runs one process, and is connected to no other server.
pub(super) fn runs_alone(node: &Context) -> bool {
    let is_single = node.settings().config.launch.as_ref().is_some_and(|launch| launch.processes == 1);
    is_single && node.mesh.is_none() && node.outbound.is_none()
}
