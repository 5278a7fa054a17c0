//! The tasks that serve a link's lanes, requests, pipes and gossip.
//!
//! Invariants:
//! - Every task ends when the link ends.
//! - Tasks report to the driver through [`Input`]s. Frames and requests go directly to the handler.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quinn::{RecvStream, SendStream};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use super::context::Context;
use crate::{
    Event, Handler, LANES, MAX_HEAD, RefusalReason, Responder,
    handshake::{Authenticated, Control, Direction},
    inline::InlineTask,
    input::Input,
    lane::{self, MAX_FRAME, ReadError, fill},
    link::Link,
    membership::MAX_PACKET,
    pipe, priority,
    request::{self, PendingRequest},
    shared::Shared,
    stream_limit::StreamLimit,
    wire::header::{Decoder, FrameError, Kind, frame},
};

/// When a later incarnation of a node connects, the earlier one is considered dead unless it replies within this time.
/// It is shorter than the handshake timeout, because the later incarnation waits meanwhile.
const TWIN_PROBE_TIMEOUT: Duration = Duration::from_millis(400);

/// Spawns the tasks of a link. Both nodes may have dialled, so the node with the lower ordinal chooses the connection
/// to keep: `open` is set on that node, which then sends `Open`.
pub(super) fn start<H: Handler>(
    context: &Context<H>,
    link: &Arc<Link>,
    control: Control,
    open: bool,
    waiting: mpsc::UnboundedReceiver<PendingRequest>,
) {
    link.spawn(&context.tracker, serve_control(context.shared.clone(), link.clone(), control, open));
    for number in 0..LANES {
        link.spawn(&context.tracker, InlineTask::new(Box::pin(serve_lane(link.clone(), number))));
    }
    link.spawn(&context.tracker, accept_streams(context.clone(), link.clone()));
    link.spawn(&context.tracker, accept_requests(context.clone(), link.clone()));
    link.spawn(&context.tracker, send_requests(context.tracker.clone(), link.clone(), waiting));
    link.spawn(&context.tracker, read_datagrams(context.inputs.clone(), link.clone()));
    context.tracker.spawn(watch(context.inputs.clone(), link.clone()));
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
        shared.counters.count_skipped(control.decoder.take_skipped());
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
    while let Ok(stream) = link.connection.accept_uni().await {
        link.spawn(&context.tracker, InlineTask::new(Box::pin(serve_stream(context.clone(), link.clone(), stream))));
    }
}

/// Serves a unidirectional stream from the peer. Its first frame identifies it as a lane or a gossip packet.
async fn serve_stream<H: Handler>(context: Context<H>, link: Arc<Link>, mut stream: RecvStream) {
    let mut decoder = Decoder::new(MAX_PACKET);
    let first = loop {
        let polled = decoder.poll_frame();
        context.shared.counters.count_skipped(decoder.take_skipped());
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
    let deliver =
        |frame| link.while_up(|| context.handler.handle(Event::Frame { from: link.peer.node, lane: number, frame }));
    let skipped = |frames| context.shared.counters.count_skipped(frames);
    match lane::read(lane, stream, decoder, || context.handler.ready(number), deliver, skipped).await {
        Ok(()) => {}
        Err(ReadError::Frame(error)) => link.malformed(&error),
        Err(ReadError::Ended) => link.malformed(&FrameError::Malformed("lane stream that ended")),
    }
}

async fn accept_requests<H: Handler>(context: Context<H>, link: Arc<Link>) {
    let limit = Arc::new(StreamLimit::new(link.connection.clone()));
    while let Ok(streams) = link.connection.accept_bi().await {
        let (own_context, own_link, limit) = (context.clone(), link.clone(), limit.clone());
        link.spawn(&context.tracker, async move {
            limit.serve(serve_request(own_context, own_link, &limit, streams)).await;
        });
    }
}

async fn serve_request<H: Handler>(
    context: Context<H>,
    link: Arc<Link>,
    limit: &StreamLimit,
    (send, mut recv): (SendStream, RecvStream),
) {
    let mut decoder = Decoder::new(request::MAX_FIRST);
    let reply = match request::receive(&mut recv, &mut decoder).await {
        Some((Kind::Pipe, body)) => {
            let further = link.pipes.further();
            link.windows.reserve_for_pipes(further);
            limit.allow_pipes(further);
            let counters = context.shared.counters.clone();
            match pipe::accept(&link.pipes, counters, (send, recv), decoder, &body) {
                Some((head, pipe)) if link.is_up() => {
                    context.handler.handle(Event::Pipe { from: link.peer.node, head, pipe: Box::new(pipe) });
                }
                Some(_) => {}
                None => context.shared.counters.refusals.count(RefusalReason::Question),
            }
            return;
        }
        Some((Kind::Stream, head)) if head.len() <= MAX_HEAD && decoder.is_empty() => {
            match link.streams.accept(&link.connection, &link.windows, (send, recv)) {
                Some(stream) => context.handler.stream(link.peer.node, head, stream),
                None => context.shared.counters.refusals.count(RefusalReason::Question),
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
            context.shared.counters.refusals.count(RefusalReason::Question);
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
pub(super) async fn probe_earlier(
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
pub(super) async fn push_pull(inputs: mpsc::Sender<Input>, link: Arc<Link>, roster: Bytes, limit: Duration) {
    if let Some(body) = request::push_pull(link.connection.clone(), roster, limit).await {
        // The driver may be gone already.
        let _ = inputs.send(Input::Roster { body, reply: None }).await;
    }
}
