//! The single connection to a peer, and the tasks that serve its lanes, requests and gossip.
//!
//! Invariants:
//! - Every task ends when the link ends.
//! - Tasks report to the driver through `Input`s. Frames and requests go directly to the handler, on the same thread.
//! - After [`Link::end`], the handler receives no more events from the link.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::{mpsc, oneshot};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    Event, Handler, LANES, NodeId, RefusalReason, RequestError, Responder, SendError,
    close::{CloseCode, close},
    driver::Input,
    endpoint::priority,
    handle::Shared,
    handshake::{Authenticated, Control, Direction},
    lane::{self, Lane, MAX_FRAME, ReadError, fill},
    membership::{Identity, MAX_PACKET},
    pipe::{self, Pipes},
    request::{self, PendingRequest, ReplyReceiver, RequestQueue},
    wire::{
        control::MAX_HELLO,
        header::{Decoder, FrameError, Kind, frame},
    },
};

/// Gossip that cannot be sent within this time is stale and is dropped. This also bounds how much gossip can wait.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);
/// When a later incarnation of a node connects, the earlier one is considered dead unless it replies within this time.
/// It is shorter than the handshake timeout, because the later incarnation waits meanwhile.
const TWIN_PROBE_TIMEOUT: Duration = Duration::from_millis(400);

const _: () =
    assert!(MAX_HELLO <= MAX_FRAME && LANES <= 8, "`opened` has one bit per lane, and a hello must fit in a frame");

/// The resources shared by all tasks of a mesh.
pub(crate) struct Context<H> {
    pub(crate) handler: Arc<H>,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) tracker: TaskTracker,
    pub(crate) shared: Arc<Shared>,
}

impl<H> Clone for Context<H> {
    fn clone(&self) -> Context<H> {
        let (handler, inputs) = (self.handler.clone(), self.inputs.clone());
        Context { handler, inputs, tracker: self.tracker.clone(), shared: self.shared.clone() }
    }
}

/// A link to one peer, shared by handles and tasks.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) peer: Identity,
    pub(crate) connection: Connection,
    lanes: [Lane; LANES as usize],
    requests: RequestQueue,
    pub(crate) pipes: Pipes,
    ended: CancellationToken,
    up: AtomicBool,
    /// One bit per lane the peer opened.
    opened: AtomicU8,
    /// The peer's protocol violation, if the connection was closed because of one.
    fault: OnceLock<String>,
}

impl Link {
    /// Creates a link over an authenticated connection; [`start`] spawns its tasks.
    pub(crate) fn new(peer: Identity, connection: Connection) -> (Arc<Link>, mpsc::UnboundedReceiver<PendingRequest>) {
        let (requests, waiting) = RequestQueue::new();
        let link = Link {
            peer,
            connection,
            lanes: Default::default(),
            requests,
            pipes: Pipes::default(),
            ended: CancellationToken::new(),
            up: AtomicBool::new(true),
            opened: AtomicU8::new(0),
            fault: OnceLock::new(),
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
        if !self.is_up() {
            return Err(SendError::NoLink);
        }
        self.lane(number).ok_or(SendError::NoLink)?.push(frame)
    }

    /// Like `send`, with the lower limit for best-effort frames.
    pub(crate) fn send_spare(&self, number: u8, frame: Bytes) -> Result<(), SendError> {
        if !self.is_up() {
            return Err(SendError::NoLink);
        }
        self.lane(number).ok_or(SendError::NoLink)?.push_spare(frame)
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
        self.ended.cancel();
    }

    /// Whether the link may still deliver events to the handler.
    pub(crate) fn is_up(&self) -> bool {
        self.up.load(Relaxed)
    }

    /// Marks a lane as opened by the peer; false if it was already or does not exist.
    fn open_lane(&self, number: u8) -> bool {
        number < LANES && self.opened.fetch_or(1 << number, Relaxed) & (1 << number) == 0
    }

    fn malformed(&self, why: &dyn std::fmt::Display) {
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

/// Spawns the tasks of a link. `open` is set on the lower ordinal, which sends `Open` to select this connection.
pub(crate) fn start<H: Handler>(
    context: &Context<H>,
    link: &Arc<Link>,
    control: Control,
    open: bool,
    waiting: mpsc::UnboundedReceiver<PendingRequest>,
) {
    let spawn = Spawn { link: link.clone(), tracker: context.tracker.clone() };
    spawn.task(serve_control(context.shared.clone(), link.clone(), control, open));
    for number in 0..LANES {
        spawn.task(serve_lane(link.clone(), number));
    }
    spawn.task(accept_streams(context.clone(), link.clone()));
    spawn.task(accept_requests(context.clone(), link.clone()));
    spawn.task(send_requests(context.tracker.clone(), link.clone(), waiting));
    spawn.task(read_datagrams(context.inputs.clone(), link.clone()));
    context.tracker.spawn(watch(context.inputs.clone(), link.clone()));
}

/// Splits an authenticated connection into its QUIC connection, peer identity and control streams.
pub(crate) fn split(peer: Authenticated) -> (Connection, Identity, Control) {
    (peer.connection, peer.hello.identity, peer.control)
}

struct Spawn {
    link: Arc<Link>,
    tracker: TaskTracker,
}

impl Spawn {
    /// Runs a task until it is done or the link ends. Dropping a task drops its streams, which resets them.
    fn task(&self, task: impl Future<Output = ()> + Send + 'static) {
        let ended = self.link.ended.clone();
        self.tracker.spawn(async move {
            tokio::select! {
                () = task => {}
                () = ended.cancelled() => {}
            }
        });
    }
}

async fn watch(inputs: mpsc::Sender<Input>, link: Arc<Link>) {
    let error = link.connection.closed().await;
    // The driver may be gone already.
    let _ = inputs.send(Input::Closed { link, error }).await;
}

async fn serve_control(shared: Arc<Shared>, link: Arc<Link>, mut control: Control, open: bool) {
    // A failed write means that the connection is lost, which `watch` reports.
    if open && control.send.write_chunk(frame(Kind::Open, &[])).await.is_err() {
        return;
    }
    loop {
        let polled = control.decoder.poll_frame();
        shared.count_skipped(control.decoder.take_skipped());
        match polled {
            Ok(Some((kind, _))) => return link.malformed(&format!("{kind:?} on the control stream")),
            Ok(None) => {
                if fill(&mut control.recv, &mut control.decoder).await.is_err() {
                    return link.malformed(&"the control stream ended");
                }
            }
            Err(error) => return link.malformed(&error),
        }
    }
}

async fn serve_lane(link: Arc<Link>, number: u8) {
    let (Ok(stream), Some(lane)) = (link.connection.open_uni().await, link.lane(number)) else { return };
    // This fails only on a closed stream, which the write below reports.
    let _ = stream.set_priority(priority::LANE);
    if let Err(error) = lane::write(lane, number, stream).await {
        tracing::debug!(node = %link.peer.node, lane = number, %error, "lane ended");
    }
}

async fn accept_streams<H: Handler>(context: Context<H>, link: Arc<Link>) {
    let spawn = Spawn { link: link.clone(), tracker: context.tracker.clone() };
    while let Ok(stream) = link.connection.accept_uni().await {
        spawn.task(serve_stream(context.clone(), link.clone(), stream));
    }
}

/// Serves a unidirectional stream from the peer. Its first frame identifies it as a lane or a gossip packet.
async fn serve_stream<H: Handler>(context: Context<H>, link: Arc<Link>, mut stream: RecvStream) {
    let mut decoder = Decoder::new(MAX_PACKET);
    let first = loop {
        let polled = decoder.poll_frame();
        context.shared.count_skipped(decoder.take_skipped());
        match polled {
            Ok(Some(first)) => break first,
            Ok(None) => {
                if fill(&mut stream, &mut decoder).await.is_err() {
                    return;
                }
            }
            Err(error) => return link.malformed(&error),
        }
    };
    match first {
        (Kind::Gossip, packet) => offer(&context.inputs, packet),
        (Kind::Lane, body) => match body[..] {
            [number] if link.open_lane(number) => {
                decoder.allow(MAX_FRAME);
                read_lane(&context, &link, number, stream, decoder).await;
            }
            _ => link.malformed(&"a lane that does not exist or is open"),
        },
        (kind, _) => link.malformed(&format!("a stream of {kind:?}")),
    }
}

async fn read_lane<H: Handler>(context: &Context<H>, link: &Link, number: u8, stream: RecvStream, decoder: Decoder) {
    let Some(lane) = link.lane(number) else { return };
    let deliver = |frame| {
        let up = link.is_up();
        if up {
            context.handler.handle(Event::Frame { from: link.peer.node, lane: number, frame });
        }
        up
    };
    let skipped = |frames| context.shared.count_skipped(frames);
    match lane::read(lane, stream, decoder, || context.handler.ready(number), deliver, skipped).await {
        Ok(()) => {}
        Err(ReadError::Frame(error)) => link.malformed(&error),
        Err(ReadError::Ended) => link.malformed(&FrameError::Malformed("lane stream that ended")),
    }
}

async fn accept_requests<H: Handler>(context: Context<H>, link: Arc<Link>) {
    let spawn = Spawn { link: link.clone(), tracker: context.tracker.clone() };
    while let Ok((send, recv)) = link.connection.accept_bi().await {
        spawn.task(serve_request(context.clone(), link.clone(), send, recv));
    }
}

async fn serve_request<H: Handler>(context: Context<H>, link: Arc<Link>, send: SendStream, mut recv: RecvStream) {
    let mut decoder = Decoder::new(request::MAX_FIRST);
    let reply = match request::receive(&mut recv, &mut decoder).await {
        Some((Kind::Pipe, body)) => {
            let shared = context.shared.clone();
            match pipe::accept(&link, shared, (send, recv), decoder, &body) {
                Some((head, pipe)) if link.is_up() => {
                    context.handler.handle(Event::Pipe { from: link.peer.node, head, pipe: Box::new(pipe) });
                }
                Some(_) => {}
                None => context.shared.refusals.count(RefusalReason::Question),
            }
            return;
        }
        Some((Kind::Request, body)) => {
            let (reply, replied) = oneshot::channel();
            if !link.is_up() {
                return;
            }
            let responder = Responder { reply };
            context.handler.handle(Event::Request { from: link.peer.node, body, responder });
            replied.await.ok()
        }
        Some((Kind::PushPull, body)) => {
            let (reply, replied) = oneshot::channel();
            let input = Input::Roster { body, reply: Some(reply) };
            if context.inputs.send(input).await.is_err() {
                return;
            }
            replied.await.ok()
        }
        Some(_) | None => {
            context.shared.refusals.count(RefusalReason::Question);
            None
        }
    };
    request::respond(send, reply).await;
}

async fn send_requests(tracker: TaskTracker, link: Arc<Link>, mut waiting: mpsc::UnboundedReceiver<PendingRequest>) {
    while let Some(pending) = waiting.recv().await {
        tracker.spawn(request::send(link.connection.clone(), pending));
    }
}

async fn read_datagrams(inputs: mpsc::Sender<Input>, link: Arc<Link>) {
    while let Ok(packet) = link.connection.read_datagram().await {
        offer(&inputs, packet);
    }
}

/// Passes a gossip packet to the driver, or drops it if the queue is full. Gossip tolerates loss.
fn offer(inputs: &mpsc::Sender<Input>, packet: Bytes) {
    let _ = inputs.try_send(Input::Packet(packet));
}

/// Probes the earlier incarnation of a node whose later incarnation just connected, and reports the result to the
/// driver.
pub(crate) async fn probe_earlier(
    inputs: mpsc::Sender<Input>,
    earlier: Arc<Link>,
    roster: Bytes,
    peer: Box<Authenticated>,
    direction: Direction,
) {
    let alive = request::push_pull(earlier.connection.clone(), roster, TWIN_PROBE_TIMEOUT).await.is_some();
    // The driver may be gone already.
    let _ = inputs.send(Input::TwinProbed { peer, direction, earlier, alive }).await;
}

/// Exchanges rosters with the peer and passes the peer's roster to the driver.
pub(crate) async fn push_pull(inputs: mpsc::Sender<Input>, link: Arc<Link>, roster: Bytes, limit: Duration) {
    if let Some(body) = request::push_pull(link.connection.clone(), roster, limit).await {
        // The driver may be gone already.
        let _ = inputs.send(Input::Roster { body, reply: None }).await;
    }
}
