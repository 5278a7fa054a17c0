//! The workers that are linked to this node.
//!
//! Invariant: a worker has at most one link here. A second one replaces the first.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    admissions::Totals,
    causes::{Causes, Check},
    clocks::Clocks,
    command::Hello,
    continuity::Continuity,
    emitted::Inbox,
    event::Event,
    external::External,
    journal::Journal,
    key_hints::Hints,
    link::{Link, LinkId},
    pacing::Pacing,
    page_rooms::PageRooms,
    placement::Placement,
    profile::Facts,
    reconnects::Reconnects,
    recorder::Recorder,
    replay::ReplayNames,
    reports::Reports,
    retained::RetainedNames,
    room_index::RoomIndex,
    route::Routing,
    tails::Tails,
    values::Values,
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::{Metrics, WorkerDrop, WorkerLinkEnd},
    runtime::clock,
};

/// The links of this node, and the tasks that serve them.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    links: watch::Sender<Vec<Arc<Link>>>,
    /// Unlike `links`, this wakes its waiters in a fixed order, which lets the simulation repeat a run.
    removed: Notify,
    next_id: AtomicU64,
    tasks: TaskTracker,
    closing: CancellationToken,
    admitting: CancellationToken,
    continuity: Mutex<Continuity>,
    tails: Tails,
    causes: Causes,
    removal_check: Check,
    clocks: Clocks,
    journal: Journal,
    reports: Mutex<Reports>,
    room_index: Arc<RoomIndex>,
    placement: Placement,
    facts: Facts,
    uses_presence: AtomicBool,
    emitted: Inbox,
    reconnects: Reconnects,
    routing: Routing,
    key_hints: Hints,
    recorder: OnceLock<Arc<Recorder>>,
    pacing: Pacing,
    admissions: Totals,
    external: External,
    page_rooms: Mutex<PageRooms>,
    replay_names: ReplayNames,
    retained_names: RetainedNames,
    values: Values,
    census_wanted: Notify,
}

impl Registry {
    /// The registry of a node that accepts workers. The first `link_shards` of its shards read the links.
    pub(crate) fn new(shards: usize, link_shards: usize) -> Registry {
        Registry {
            room_index: Arc::new(RoomIndex::new(shards)),
            placement: Placement::new(link_shards),
            ..Registry::default()
        }
    }

    /// Ends a worker's link, if it has one, and completes when that has been removed.
    pub(crate) async fn end_link_of(&self, worker: &str) {
        loop {
            let removed = self.removed.notified();
            let Some(earlier) = self.links().into_iter().find(|link| link.hello().id == worker) else { return };
            earlier.end(WorkerLinkEnd::Replaced, "a newer link of this worker replaced this one");
            removed.await;
        }
    }

    pub(crate) fn continuity(&self) -> MutexGuard<'_, Continuity> {
        self.continuity.lock()
    }

    pub(crate) fn page_rooms(&self) -> MutexGuard<'_, PageRooms> {
        self.page_rooms.lock()
    }

    pub(crate) fn tails(&self) -> &Tails {
        &self.tails
    }

    pub(crate) fn causes(&self) -> &Causes {
        &self.causes
    }

    pub(crate) fn removal_check(&self) -> &Check {
        &self.removal_check
    }

    pub(crate) fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// Adds the link of a worker that has none.
    pub(crate) fn insert(&self, hello: Hello, max_payload: usize) -> Arc<Link> {
        let link = Arc::new(Link::new(LinkId(self.next_id.fetch_add(1, Ordering::Relaxed)), hello, max_payload));
        self.links.send_modify(|links| links.push(link.clone()));
        link
    }

    /// Creates a link that only the shards know, and that takes no connections and no requests.
    pub(crate) fn unlisted(&self, hello: Hello) -> Arc<Link> {
        let hello = Hello { is_unlisted: true, ..hello };
        let link = Link::new(LinkId(self.next_id.fetch_add(1, Ordering::Relaxed)), hello, 0);
        link.duty().set_stopping();
        link.duty().set_serving(false);
        Arc::new(link)
    }

    /// Sends a message to the worker `receiver` or, if that is empty, to all but the sender.
    pub(crate) fn relay(&self, sender: &str, receiver: &str, message: &[u8], metrics: &Metrics) {
        for link in self.links() {
            if link.hello().id == receiver || (receiver.is_empty() && link.hello().id != sender) {
                if link.has_room_for(message.len()) {
                    link.send(Event::Relayed { sender, message });
                } else {
                    metrics.worker_dropped.of(WorkerDrop::Relay).inc();
                    warn_limited!("dropping a message between workers: it does not fit into its receiver's queue");
                }
            }
        }
    }

    pub(crate) fn emitted(&self) -> &Inbox {
        &self.emitted
    }

    pub(crate) fn external(&self) -> &External {
        &self.external
    }

    pub(crate) fn replay_names(&self) -> &ReplayNames {
        &self.replay_names
    }

    pub(crate) fn values(&self) -> &Values {
        &self.values
    }

    pub(crate) fn retained_names(&self) -> &RetainedNames {
        &self.retained_names
    }

    /// Is notified when a key waits for a new census.
    pub(crate) fn census_wanted(&self) -> &Notify {
        &self.census_wanted
    }

    pub(crate) fn pacing(&self) -> &Pacing {
        &self.pacing
    }

    pub(crate) fn routing(&self) -> &Routing {
        &self.routing
    }

    pub(crate) fn key_hints(&self) -> &Hints {
        &self.key_hints
    }

    /// `None` outside `starling check`.
    pub(crate) fn recorder(&self) -> Option<&Arc<Recorder>> {
        self.recorder.get()
    }

    pub(crate) fn start_recorder(&self, has_rules: bool) -> &Recorder {
        self.recorder.get_or_init(|| Arc::new(Recorder::new(has_rules)))
    }

    pub(crate) fn reconnects(&self) -> &Reconnects {
        &self.reconnects
    }

    pub(crate) fn admissions(&self) -> &Totals {
        &self.admissions
    }

    /// The number of clients that a worker has refused in a row, if it evidently refuses all and still gets some.
    pub(crate) fn refusals_of(&self, link: &Link) -> Option<u32> {
        link.admissions().refuses_all(&self.admissions, clock::now()).filter(|_| link.takes_new_clients())
    }

    pub(crate) fn remove(&self, id: LinkId) {
        self.links.send_modify(|links| links.retain(|link| link.id() != id));
        self.removed.notify_waiters();
    }

    /// The current links, oldest first.
    pub(crate) fn links(&self) -> Vec<Arc<Link>> {
        self.links.borrow().clone()
    }

    /// Returns a receiver that is notified when a link is added or removed.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<Arc<Link>>> {
        self.links.subscribe()
    }

    pub(crate) fn facts(&self) -> &Facts {
        &self.facts
    }

    /// Whether the cluster has ever had a worker with a handler for `online` or `offline`.
    pub(crate) fn uses_presence(&self) -> bool {
        self.uses_presence.load(Ordering::Relaxed)
    }

    /// Returns whether that was new.
    pub(crate) fn note_presence_use(&self) -> bool {
        !self.uses_presence.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn room_index(&self) -> &Arc<RoomIndex> {
        &self.room_index
    }

    pub(crate) fn placement(&self) -> &Placement {
        &self.placement
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    pub(crate) fn reports(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock()
    }

    /// Records that every worker that was running when this node started has linked or ended.
    pub(crate) fn set_complete(&self) {
        self.admitting.cancel();
    }

    /// Whether a client of this node receives the broadcasts of all workers.
    pub(crate) fn is_complete(&self) -> bool {
        self.admitting.is_cancelled()
    }

    /// Completes when [`Registry::is_complete`]. Cancel safe.
    pub(crate) async fn completed(&self) {
        self.admitting.cancelled().await;
    }

    /// Runs the task of a link.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Cancelled when the node shuts down. Each link's task then sends its remaining frames and ends.
    pub(crate) fn closing(&self) -> &CancellationToken {
        &self.closing
    }

    /// Ends all links, and waits for their tasks.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}
