//! The state of one worker's link that the shards share with the link's task.
//!
//! Invariants:
//! - Frames leave in the order in which they were queued, and whole.
//! - The output queue is bounded. A worker that lets it overflow loses its link, never single frames. Only
//!   acks for broadcasts and relayed messages are dropped before they are queued.

pub(crate) mod busy;
mod duty;
mod silence;
pub(crate) mod wait;

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use self::{busy::Busy, duty::Duty, silence::Silence, wait::Wait};
use super::{
    admissions::Admissions,
    calls::Calls,
    command::{Hello, Start},
    continuity::Reached,
    event::Event,
    exception::Exceptions,
    output::Output,
    profile::Profile,
    progress::Progress,
    route::activity::KeyCounts,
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
    calls: Calls,
    exceptions: Exceptions,
    /// The positions of the last operation that has been passed on, and of the last one that any client could miss.
    last: AtomicU64,
    visible: AtomicU64,
    /// Set by the first `TIMINGS`.
    blocked_ms: OnceLock<AtomicU64>,
    busy: Busy,
    page_requests: Gauge,
    pages_cut: CancellationToken,
    silence: Silence,
    wait: Wait,
    duty: Duty,
    profile: Mutex<Option<Profile>>,
    keys: Mutex<Option<KeyCounts>>,
    /// The node that supervises a foreign worker and relays its pages, once that is known. `None` if no node does.
    page_relay: OnceLock<Option<mesh::NodeId>>,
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
            duty: Duty::new(hello.profile.is_none(), hello.profile.as_ref().is_some_and(Profile::lingers)),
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

    pub(crate) fn busy(&self) -> &Busy {
        &self.busy
    }

    /// The present utilization of the worker's event loop in percent, if known. A blocked worker cannot send reports,
    /// so it counts as 100.
    pub(crate) fn utilization(&self, now: Instant) -> Option<u8> {
        if self.wait.is_blocked(now) { Some(100) } else { self.busy.percent(now) }
    }

    pub(crate) fn hello(&self) -> &Hello {
        &self.hello
    }

    /// Queues a frame, which leaves after the next [`Link::flush`] at the latest. Does nothing if the link has ended.
    pub(crate) fn queue(&self, event: Event<'_>) {
        if self.has_ended() {
            return;
        }
        let mut output = self.output.lock();
        if output.frames().len() > self.output_bytes_max {
            output.discard();
            return self.end(WorkerLinkEnd::Overflow, "the worker reads its link too slowly");
        }
        let length = event.encode(output.frames());
        if event.uses_credit() || matches!(event, Event::Open(..)) {
            self.wait.note_input();
        }
        if event.uses_credit() {
            self.silence.note_packet();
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
        let written = self.output.lock().write_directly();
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
            let mut output = self.output.lock();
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
        self.output.lock().take(buffer);
    }

    /// Records that the link's task has written what it has taken.
    pub(crate) fn note_written(&self) {
        self.output.lock().note_written();
    }

    /// Sets the socket for [`Link::flush_directly`].
    pub(crate) fn set_socket(&self, socket: Option<std::net::TcpStream>) {
        self.output.lock().set_socket(socket);
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.output.lock().frames().len()
    }

    /// Whether the queue is so long that optional frames must not be added.
    pub(crate) fn is_congested(&self) -> bool {
        self.queued_bytes() > OUTPUT_BYTES_MAX / 2
    }

    /// Whether `bytes` more can be queued without congesting the link.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        self.queued_bytes() + bytes <= OUTPUT_BYTES_MAX / 2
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

    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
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

    pub(crate) fn page_relay(&self) -> &OnceLock<Option<mesh::NodeId>> {
        &self.page_relay
    }

    /// The worker's routing keys, once it has reported them.
    pub(crate) fn keys(&self) -> Option<KeyCounts> {
        *self.keys.lock()
    }

    pub(crate) fn set_keys(&self, keys: KeyCounts) {
        *self.keys.lock() = Some(keys);
    }

    pub(crate) fn silence(&self) -> &Silence {
        &self.silence
    }

    pub(crate) fn wait(&self) -> &Wait {
        &self.wait
    }

    /// Whether this node measures the worker's queueing delay with `PROBE` frames. It does not if the worker connects
    /// through another node, because that node measures the delay.
    pub(crate) fn is_probed(&self) -> bool {
        self.hello.carrier.is_none()
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silence.is_silent()
    }

    pub(crate) fn duty(&self) -> &Duty {
        &self.duty
    }

    /// Whether the application may still be adding its handlers. Its handshakes wait for that.
    pub(crate) fn is_starting(&self) -> bool {
        self.hello.profile.is_some() && !self.duty.is_ready()
    }

    pub(crate) fn profile(&self) -> Option<Profile> {
        self.read_profile(Profile::clone)
    }

    pub(crate) fn read_profile<T>(&self, read: fn(&Profile) -> T) -> Option<T> {
        self.profile.lock().as_ref().map(read)
    }

    pub(crate) fn set_profile(&self, profile: Profile) {
        self.duty.set_lingering(profile.lingers());
        *self.profile.lock() = Some(profile);
    }

    /// Whether the worker may have clients, unlike a job that only emits.
    pub(crate) fn is_serving(&self) -> bool {
        self.duty.is_serving()
    }

    /// Whether this worker keeps the routing keys (`workers.route_by`) that it has. Adding a worker thus moves no
    /// client. A standby worker keeps no keys.
    pub(crate) fn keeps_keys(&self) -> bool {
        self.takes_clients() && !self.hello.standby
    }

    /// Whether it may also get a routing key that no worker has.
    pub(crate) fn takes_new_keys(&self) -> bool {
        self.keeps_keys() && !self.lingers()
    }

    /// Whether the worker has stopped serving clients, so that its remaining ones must be moved or closed. An
    /// application that has only closed its server keeps its clients, as a plain Socket.IO server does.
    pub(crate) fn must_have_no_clients(&self) -> bool {
        !self.is_serving() && self.read_profile(Profile::has_closed_server) != Some(true)
    }

    /// Whether the worker belongs to another instance. It then gets pages and clients only by `workers.route_by`.
    pub(crate) fn is_foreign(&self) -> bool {
        self.duty.is_foreign()
    }

    /// Whether the worker belongs to another instance, and has none of this node's clients.
    pub(crate) fn only_broadcasts(&self) -> bool {
        self.is_foreign() && self.connections() == 0
    }

    /// Whether the worker is linked and is not stopping.
    pub(crate) fn is_open(&self) -> bool {
        !self.is_stopping() && !self.has_ended()
    }

    /// Whether the worker may receive plain HTTP requests, such as those for web pages. A stopping worker still may.
    pub(crate) fn serves_pages(&self) -> bool {
        !self.has_ended() && self.is_serving() && !self.is_starting() && !self.is_replaced()
    }

    /// Whether the worker can accept a client's handshake now. That includes an old worker that keeps serving its
    /// clients after a reload or SIGTERM, because it still gets new clients for its routing keys (`workers.route_by`).
    pub(crate) fn takes_clients(&self) -> bool {
        self.is_open() && self.is_serving() && !self.is_starting()
    }

    /// Whether the worker keeps serving its existing clients after a reload or SIGTERM. It also keeps the routing keys
    /// (`workers.route_by`) that it is serving, but is assigned no new ones.
    pub(crate) fn lingers(&self) -> bool {
        self.duty.is_lingering()
    }

    /// Whether this is an old worker that keeps serving its existing clients while a newer process takes over. The
    /// newer process gets the plain HTTP requests, and the new clients that have no routing key.
    pub(crate) fn is_replaced(&self) -> bool {
        self.lingers() && !self.duty.is_last_resort()
    }

    pub(crate) fn takes_new_clients(&self) -> bool {
        self.takes_clients() && !self.is_replaced()
    }

    /// Whether the worker can take the connections of other workers now.
    pub(crate) fn can_resume(&self) -> bool {
        self.hello.resume && self.duty.is_ready() && self.takes_new_clients() && !self.is_silent()
    }

    /// Whether the worker is a background process that only emits, and gets no clients.
    pub(crate) fn is_job(&self) -> bool {
        !self.is_stopping() && !self.is_serving() && !self.is_foreign()
    }

    pub(crate) fn is_responsive(&self) -> bool {
        !self.is_silent() && self.has_credit()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.duty.is_stopping()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overflowing_queue_ends_the_link() {
        let (link, message) = (Link::new(LinkId(0), Hello::default(), 0), vec![0; OUTPUT_BYTES_MAX]);
        link.queue(Event::Relayed { sender: "b", message: &message });
        assert!(!link.has_ended());
        link.queue(Event::Ping);
        assert!(link.has_ended() && link.queued_bytes() == 0);
    }
}
