//! The state of one worker's link that the shards share with the link's task.
//!
//! Invariants:
//! - Frames leave in the order in which they were queued, and whole.
//! - The output queue is bounded. A worker that lets it overflow loses its link, never single frames. Only
//!   acks for broadcasts and relayed messages are dropped before they are queued.

use std::sync::{
    Mutex, MutexGuard, OnceLock, PoisonError,
    atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use prometheus_client::metrics::gauge::Gauge;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::{
    admissions::Admissions,
    command::{Hello, Start},
    continuity::Reached,
    event::Event,
    exception::Exceptions,
    output::Output,
    profile::Profile,
    progress::Progress,
};
use crate::metrics::WorkerLinkEnd;

/// The most credit that a worker can have, whatever it grants.
const CREDIT_MAX: i64 = 16 << 20;
/// Bytes that may wait for a worker, in addition to two of the largest messages of a client.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// Identifies a link on this node. A worker that links again gets a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LinkId(pub(crate) u64);

/// One worker's link.
#[derive(Debug, Default)]
pub(crate) struct Link {
    id: LinkId,
    hello: Hello,
    output: Mutex<Output>,
    output_bytes_max: usize,
    flushed: Notify,
    credit: AtomicI64,
    connections: AtomicUsize,
    admissions: Admissions,
    progress: Progress,
    exceptions: Exceptions,
    /// The positions of the last operation that has been passed on, and of the last one that any client could miss.
    last: AtomicU64,
    visible: AtomicU64,
    /// Set by the first `TIMINGS`.
    blocked_ms: OnceLock<AtomicU64>,
    page_requests: Gauge,
    pages_cut: CancellationToken,
    missed_ping: AtomicBool,
    silent: AtomicBool,
    stopping: AtomicBool,
    paused: AtomicBool,
    ready: AtomicBool,
    profile: Mutex<Option<Profile>>,
    serving: AtomicBool,
    has_served: AtomicBool,
    foreign: AtomicBool,
    /// The client packets that were queued after the worker last sent anything.
    unconfirmed: AtomicU64,
    /// The numbers of the last `EVICT` and of the last `EVICTED`.
    evict: AtomicU32,
    evicted: watch::Sender<u32>,
    end: OnceLock<(WorkerLinkEnd, String)>,
    ended: CancellationToken,
}

/// Output.
impl Link {
    pub(crate) fn new(id: LinkId, hello: Hello, max_payload: usize) -> Link {
        Link {
            id,
            output_bytes_max: OUTPUT_BYTES_MAX + 2 * max_payload,
            credit: AtomicI64::new(i64::try_from(hello.window).unwrap_or(CREDIT_MAX).min(CREDIT_MAX)),
            profile: Mutex::new(hello.profile.clone()),
            serving: AtomicBool::new(hello.profile.is_none()),
            has_served: AtomicBool::new(hello.profile.is_none()),
            last: AtomicU64::new(if let Start::Continued { after, .. } = hello.start { after } else { hello.position }),
            hello,
            ..Link::default()
        }
    }

    pub(crate) fn id(&self) -> LinkId {
        self.id
    }

    /// How long the worker's event loop has been blocked since it linked, if it measures that.
    pub(crate) fn blocked_ms(&self) -> Option<u64> {
        self.blocked_ms.get().map(|ms| ms.load(Relaxed))
    }

    pub(crate) fn add_blocked_ms(&self, ms: u64) {
        self.blocked_ms.get_or_init(AtomicU64::default).fetch_add(ms, Relaxed);
    }

    pub(crate) fn hello(&self) -> &Hello {
        &self.hello
    }

    /// Queues a frame, which leaves after the next [`Link::flush`] at the latest. Does nothing if the link has ended.
    pub(crate) fn queue(&self, event: Event<'_>) {
        if self.has_ended() {
            return;
        }
        let mut output = self.output();
        if output.frames().len() > self.output_bytes_max {
            output.discard();
            return self.end(WorkerLinkEnd::Overflow, "the worker reads its link too slowly");
        }
        let length = event.encode(output.frames());
        if event.uses_credit() {
            self.unconfirmed.fetch_add(1, Relaxed);
            self.credit.fetch_sub(i64::try_from(length).unwrap_or(CREDIT_MAX), Relaxed);
        }
    }

    /// Wakes the link's task if frames are queued.
    pub(crate) fn flush(&self) {
        if self.queued_bytes() > 0 {
            self.flushed.notify_one();
        }
    }

    /// As [`Link::flush`], but writes a few frames on this thread, which saves a wake-up. Returns their size.
    pub(crate) fn flush_directly(&self) -> usize {
        let written = self.output().write_directly();
        self.flush();
        written
    }

    pub(crate) fn send(&self, event: Event<'_>) {
        self.queue(event);
        self.flushed.notify_one();
    }

    /// Replies to a request that failed.
    pub(crate) fn send_error(&self, request: u32, code: &str, message: &str) {
        self.send(Event::Reply(request, &json!({"error": {"code": code, "message": message}})));
    }

    /// Requests that the worker parks a socket that it has under a claim before `claim`. Completes with the worker's
    /// reply, or when the link ends.
    pub(crate) async fn evict(&self, namespace: &str, socket: &str, claim: u64) {
        let request = {
            // Under the lock, so that the requests leave in the order of their numbers.
            let mut output = self.output();
            let request = self.evict.fetch_add(1, Relaxed).wrapping_add(1);
            Event::Evict { request, namespace, socket, claim }.encode(output.frames());
            request
        };
        self.flush();
        self.ended.run_until_cancelled(self.evicted.subscribe().wait_for(|last| *last >= request)).await;
    }

    pub(crate) fn confirm_eviction(&self, request: u32) {
        self.evicted.send_replace(request);
    }

    /// Completes after a flush. Cancel safe.
    pub(crate) async fn flushed(&self) {
        self.flushed.notified().await;
    }

    /// Exchanges the queued frames for `buffer`, which must be empty.
    pub(crate) fn take_output(&self, buffer: &mut Vec<u8>) {
        self.output().take(buffer);
    }

    /// Records that the link's task has written what it has taken.
    pub(crate) fn note_written(&self) {
        self.output().note_written();
    }

    /// Sets the socket for [`Link::flush_directly`].
    pub(crate) fn set_socket(&self, socket: Option<std::net::TcpStream>) {
        self.output().set_socket(socket);
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.output().frames().len()
    }

    /// Whether the queue is so long that optional frames must not be added.
    pub(crate) fn is_congested(&self) -> bool {
        self.queued_bytes() > OUTPUT_BYTES_MAX / 2
    }

    /// Whether `bytes` more can be queued without congesting the link.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        self.queued_bytes() + bytes <= OUTPUT_BYTES_MAX / 2
    }

    fn output(&self) -> MutexGuard<'_, Output> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Credit, load and lifetime.
impl Link {
    pub(crate) fn has_credit(&self) -> bool {
        self.credit.load(Relaxed) > 0
    }

    pub(crate) fn add_credit(&self, bytes: u32) {
        self.credit.fetch_add(bytes.into(), Relaxed);
        self.credit.fetch_min(CREDIT_MAX, Relaxed);
    }

    /// The worker's connections on this node, including those whose handshake is in progress.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Relaxed)
    }

    pub(crate) fn add_connection(&self) {
        self.connections.fetch_add(1, Relaxed);
    }

    pub(crate) fn remove_connection(&self) {
        self.connections.fetch_sub(1, Relaxed);
    }

    pub(crate) fn admissions(&self) -> &Admissions {
        &self.admissions
    }

    pub(crate) fn exceptions(&self) -> &Exceptions {
        &self.exceptions
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Records that a numbered operation has been passed on.
    pub(crate) fn note_position(&self, position: u64, is_visible: bool) {
        self.last.fetch_max(position, Relaxed);
        if is_visible {
            self.visible.store(position, Relaxed);
        }
    }

    /// The position of this link's last operation that a client of another node could miss, or 0.
    pub(crate) fn visible(&self) -> u64 {
        self.visible.load(Relaxed)
    }

    pub(crate) fn reached(&self) -> Reached {
        Reached { last: self.last.load(Relaxed), shared: self.progress.lock().position().max(self.hello.position) }
    }

    /// The HTTP requests that this node has open at the worker (`workers.serve_http`).
    pub(crate) fn page_requests(&self) -> &Gauge {
        &self.page_requests
    }

    /// Cancelled to break off those requests, and event streams, when they keep a stopping process from exiting.
    pub(crate) fn pages_cut(&self) -> &CancellationToken {
        &self.pages_cut
    }

    /// Where the worker serves this node's pages: the port that it names, at the address from which it has linked.
    pub(crate) fn http_address(&self) -> Option<std::net::SocketAddr> {
        let port = self.read_profile(Profile::http_port)?.filter(|_| !self.is_foreign())?;
        Some((self.hello.addresses?.0, port).into())
    }

    /// Sets whether the worker has missed its pings.
    pub(crate) fn set_silent(&self, silent: bool) {
        self.silent.store(silent, Relaxed);
        if !silent {
            self.unconfirmed.store(0, Relaxed);
            self.missed_ping.store(false, Relaxed);
        }
    }

    /// Records the first sign of silence, which counts until the worker sends anything.
    pub(crate) fn note_missed_ping(&self) {
        self.missed_ping.store(true, Relaxed);
    }

    pub(crate) fn has_missed_ping(&self) -> bool {
        self.missed_ping.load(Relaxed)
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent.load(Relaxed)
    }

    /// The client packets that were queued after the worker last sent anything.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.unconfirmed.load(Relaxed)
    }

    /// Records that the application has its handlers.
    pub(crate) fn set_ready(&self) {
        self.ready.store(true, Relaxed);
    }

    /// Whether the application may still be adding its handlers. Its handshakes wait for that.
    pub(crate) fn is_starting(&self) -> bool {
        self.hello.profile.is_some() && !self.ready.load(Relaxed)
    }

    pub(crate) fn profile(&self) -> Option<Profile> {
        self.read_profile(Profile::clone)
    }

    pub(crate) fn read_profile<T>(&self, read: fn(&Profile) -> T) -> Option<T> {
        self.profile.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(read)
    }

    pub(crate) fn set_profile(&self, profile: Profile) {
        *self.profile.lock().unwrap_or_else(PoisonError::into_inner) = Some(profile);
    }

    pub(crate) fn set_serving(&self, serving: bool) {
        self.serving.store(serving, Relaxed);
        self.has_served.fetch_or(serving, Relaxed);
    }

    /// Stays true after the application has closed its server.
    pub(crate) fn has_served(&self) -> bool {
        self.has_served.load(Relaxed)
    }

    /// Whether the worker may have clients, unlike a job that only emits.
    pub(crate) fn is_serving(&self) -> bool {
        self.serving.load(Relaxed)
    }

    pub(crate) fn set_foreign(&self, foreign: bool) {
        self.foreign.store(foreign, Relaxed);
    }

    /// Whether the worker belongs to another instance. It then gets no pages, and clients only by `workers.route_by`.
    pub(crate) fn is_foreign(&self) -> bool {
        self.foreign.load(Relaxed)
    }

    /// Whether the worker is linked and is not stopping.
    pub(crate) fn is_open(&self) -> bool {
        !self.is_stopping() && !self.has_ended()
    }

    /// Whether the worker decides about new clients now.
    pub(crate) fn takes_clients(&self) -> bool {
        self.is_open() && self.is_serving() && !self.is_starting()
    }

    /// Whether the worker can take the connections of other workers now.
    pub(crate) fn can_resume(&self) -> bool {
        self.hello.resume && self.ready.load(Relaxed) && self.is_open() && self.is_serving() && !self.is_silent()
    }

    pub(crate) fn is_responsive(&self) -> bool {
        !self.is_silent() && self.has_credit()
    }

    /// Keeps new connections away from the worker.
    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Relaxed);
    }

    /// As [`Link::set_stopping`], but for the supervisor, which can undo it. Returns whether that was a change.
    pub(crate) fn set_paused(&self, paused: bool) -> bool {
        self.paused.swap(paused, Relaxed) != paused
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(Relaxed)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Relaxed) || self.paused.load(Relaxed)
    }

    /// Ends the link. Only the first reason counts; `message` is logged and sent to the worker.
    pub(crate) fn end(&self, reason: WorkerLinkEnd, message: impl Into<String>) {
        self.end.get_or_init(|| (reason, message.into()));
        self.ended.cancel();
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.end.get().is_some()
    }

    pub(crate) fn end_message(&self) -> Option<&str> {
        self.end.get().map(|(_, message)| &**message)
    }

    /// Completes with the reason and the message when the link has ended. Cancel safe.
    pub(crate) async fn ended(&self) -> (WorkerLinkEnd, &str) {
        self.ended.cancelled().await;
        self.end.get().map_or((WorkerLinkEnd::Closed, ""), |(reason, message)| (*reason, message))
    }
}

/// Chooses the worker for a new connection.
///
/// Equally loaded workers are taken in turn by `rotation`, so that nodes do not all prefer the same one. Standby
/// workers are ranked by id alone, so that all nodes do choose the same one.
pub(crate) fn choose<'a>(links: impl Iterator<Item = &'a Link>, rotation: usize) -> Option<&'a Link> {
    let (serving, others): (Vec<_>, Vec<_>) =
        links.filter(|link| link.is_open()).filter(|link| !link.is_foreign()).partition(|link| link.is_serving());
    let (standby, mut active): (Vec<_>, Vec<_>) = serving.into_iter().partition(|link| link.hello.standby);
    if active.is_empty() {
        // A starting worker may have handlers by the time that it replies.
        let starting = others.into_iter().find(|link| link.is_starting());
        return standby.into_iter().min_by_key(|link| &link.hello.id).or(starting);
    }
    active.sort_by_key(|link| &link.hello.id);
    let first = rotation % active.len();
    active.rotate_left(first);
    let is_unfit = |link: &Link| (link.is_starting(), !link.is_responsive(), link.admissions.has_had_its_share());
    active.into_iter().min_by_key(|link| (is_unfit(link), link.connections()))
}

/// Records that a new connection went to `chosen`.
pub(crate) fn note_choice<'a>(links: impl Iterator<Item = &'a Link> + Clone, chosen: LinkId) {
    let workers = links.clone().filter(|link| link.takes_clients() && !link.hello.standby).count();
    links.for_each(|link| link.admissions.note_turn(link.id == chosen, workers));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::admissions::Totals;

    fn link(id: &str, standby: bool, connections: usize) -> Link {
        let link = Link::new(LinkId(0), Hello { id: id.into(), standby, window: 1, ..Hello::default() }, 0);
        (0..connections).for_each(|_| link.add_connection());
        link
    }

    fn chosen(links: &[Link], rotation: usize) -> Option<&str> {
        choose(links.iter(), rotation).map(|link| link.hello.id.as_str())
    }

    #[test]
    fn the_responsive_worker_with_the_fewest_connections_is_chosen() {
        let links = [link("a", false, 2), link("b", false, 1), link("c", false, 1)];
        assert_eq!([chosen(&links, 0), chosen(&links, 2)], [Some("b"), Some("c")]);
        links[1].set_silent(true);
        links[2].set_stopping();
        assert_eq!(chosen(&links, 0), Some("a"));
    }

    #[test]
    fn a_worker_that_admits_nobody_gets_only_its_share() {
        let links = [(0, 900), (1, 900), (2, 0)].map(|(id, load)| Link { id: LinkId(id), ..link("a", false, load) });
        links[..2].iter().for_each(|link| link.admissions.note_admitted(&Totals::default()));
        let take = |_: &u32| {
            let id = choose(links.iter(), 0).unwrap().id;
            note_choice(links.iter(), id);
            id == LinkId(2)
        };
        assert_eq!((0..30).filter(take).count(), 10);
        links[2].admissions.note_admitted(&Totals::default());
        assert_eq!((0..30).filter(take).count(), 30);
    }

    #[test]
    fn a_standby_is_chosen_only_when_no_other_worker_is_left() {
        let links = [link("c", true, 0), link("b", true, 5), link("a", false, 9)];
        links[2].set_silent(true);
        assert_eq!(chosen(&links, 0), Some("a"));
        links[2].end(WorkerLinkEnd::Closed, "");
        assert_eq!([chosen(&links, 0), chosen(&links, 1)], [Some("b"); 2]);
        assert_eq!(chosen(&links[2..], 0), None);
    }

    #[test]
    fn an_overflowing_queue_ends_the_link() {
        let (link, message) = (link("a", false, 0), vec![0; OUTPUT_BYTES_MAX]);
        link.queue(Event::Relayed { sender: "b", message: &message });
        assert!(!link.has_ended());
        link.queue(Event::Ping);
        assert!(link.has_ended() && link.queued_bytes() == 0);
    }
}
