//! The single connection to a peer, with the queues of its lanes and requests.
//!
//! After [`Link::end`], the link's tasks stop and the handler receives no more events from it.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock, RwLock,
        atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use quinn::Connection;
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    LANES, NodeId, RequestError, SendError,
    close::{CloseCode, close},
    identity::Identity,
    lane::{Lane, MAX_FRAME},
    pipe::Pipes,
    priority,
    request::{PendingRequest, ReplyReceiver, RequestQueue},
    stream::Streams,
    windows::Windows,
    wire::{
        control::MAX_HELLO,
        header::{Kind, frame},
    },
};

/// Gossip that cannot be sent within this time is stale and is dropped. This also bounds how much gossip can wait.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);

const _: () =
    assert!(MAX_HELLO <= MAX_FRAME && LANES <= 8, "`opened` has one bit per lane, and a hello must fit in a frame");

/// A link to one peer, shared by handles and tasks.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) peer: Identity,
    pub(crate) connection: Connection,
    lanes: [Lane; LANES as usize],
    requests: RequestQueue,
    pub(crate) pipes: Pipes,
    pub(crate) streams: Streams,
    pub(crate) windows: Windows,
    ended: CancellationToken,
    up: AtomicBool,
    /// Read-locked during a delivery, which may run on any thread, so that `end` can wait for it.
    delivering: RwLock<()>,
    /// One bit per lane the peer opened.
    opened: AtomicU8,
    /// The peer's protocol violation, if the connection was closed because of one.
    fault: OnceLock<String>,
    /// The name of the newest cluster key that the peer has proved to hold since the handshake.
    pub(crate) proven_key: ArcSwapOption<String>,
}

impl Link {
    /// Creates a link over an authenticated connection, and the receiver of its queued requests.
    pub(crate) fn new(
        peer: Identity,
        connection: Connection,
        pipes: Pipes,
    ) -> (Arc<Link>, mpsc::UnboundedReceiver<PendingRequest>) {
        let (requests, waiting) = RequestQueue::new();
        let link = Link {
            peer,
            windows: Windows::new(connection.clone()),
            connection,
            lanes: Default::default(),
            requests,
            pipes,
            streams: Streams::default(),
            ended: CancellationToken::new(),
            up: AtomicBool::new(true),
            delivering: RwLock::default(),
            opened: AtomicU8::new(0),
            fault: OnceLock::new(),
            proven_key: ArcSwapOption::empty(),
        };
        (Arc::new(link), waiting)
    }

    /// The peer's ordinal.
    pub(crate) fn node(&self) -> NodeId {
        self.peer.node
    }

    /// The peer's address. IPv4-mapped addresses from a dual-stack socket are converted to IPv4.
    pub(crate) fn remote(&self) -> SocketAddr {
        let addr = self.connection.remote_address();
        SocketAddr::new(addr.ip().to_canonical(), addr.port())
    }

    /// The lane with this number, if it exists.
    pub(crate) fn lane(&self, number: u8) -> Option<&Lane> {
        self.lanes.get(usize::from(number))
    }

    pub(crate) fn lanes(&self) -> &[Lane] {
        &self.lanes
    }

    /// Queues a frame.
    pub(crate) fn send(&self, number: u8, frame: Bytes) -> Result<(), SendError> {
        self.lane(number).filter(|_| self.is_up()).ok_or(SendError::NoLink)?.push(frame)
    }

    /// Like `send`, with the lower limit for best-effort frames.
    pub(crate) fn send_spare(&self, number: u8, frame: Bytes) -> Result<(), SendError> {
        self.lane(number).filter(|_| self.is_up()).ok_or(SendError::NoLink)?.push_spare(frame)
    }

    /// Queues a request.
    pub(crate) fn request(&self, body: Bytes, timeout: Duration) -> Result<ReplyReceiver, RequestError> {
        self.requests.push(body, timeout)
    }

    /// Sends a gossip packet as a datagram if it fits, otherwise on its own stream. Delivery is best effort.
    pub(crate) fn gossip(self: &Arc<Link>, packet: Bytes, tracker: &TaskTracker) {
        let fits = self.connection.max_datagram_size().is_some_and(|most| packet.len() <= most);
        if fits && self.connection.send_datagram(packet.clone()).is_ok() {
            return;
        }
        let connection = self.connection.clone();
        let send = async move {
            if let Ok(mut stream) = connection.open_uni().await {
                // This fails only on a closed stream, where the write fails too.
                let _ = stream.set_priority(priority::CONTROL);
                // Gossip may be lost; the next round repeats it.
                let _ = stream.write_chunk(frame(Kind::Gossip, &packet)).await;
                let _ = stream.finish();
            }
        };
        tracker.spawn(tokio::time::timeout(GOSSIP_TIMEOUT, send));
    }

    /// Stops the link's tasks and all further events from it.
    pub(crate) fn end(&self) {
        self.up.store(false, Relaxed);
        drop(self.delivering.write());
        self.ended.cancel();
    }

    /// Runs a task until it is done or the link ends. Dropping a task drops its streams, which resets them.
    pub(crate) fn spawn(&self, tracker: &TaskTracker, task: impl Future<Output = ()> + Send + 'static) {
        let ended = self.ended.clone().cancelled_owned();
        tracker.spawn(async move {
            tokio::select! {
                () = task => {}
                () = ended => {}
            }
        });
    }

    /// Whether the link may still deliver events to the handler.
    pub(crate) fn is_up(&self) -> bool {
        self.up.load(Relaxed)
    }

    /// Calls `deliver` unless the link has ended, and returns whether it did. The link does not end meanwhile.
    pub(crate) fn while_up(&self, deliver: impl FnOnce()) -> bool {
        let _delivering = self.delivering.read();
        self.is_up().then(deliver).is_some()
    }

    /// Marks a lane as opened by the peer. Returns `false` if the lane is already open or does not exist.
    pub(crate) fn open_lane(&self, number: u8) -> bool {
        number < LANES && self.opened.fetch_or(1 << number, Relaxed) & (1 << number) == 0
    }

    /// Closes the connection because the peer violated the protocol.
    pub(crate) fn malformed(&self, why: &dyn std::fmt::Display) {
        // Streams also end early when the connection is lost, which is not a protocol violation.
        if self.connection.close_reason().is_none() {
            let why = self.fault.get_or_init(|| why.to_string());
            close(&self.connection, CloseCode::Malformed, why);
        }
    }

    /// The protocol violation that closed the link, if any.
    pub(crate) fn fault(&self) -> Option<&str> {
        self.fault.get().map(String::as_str)
    }
}
