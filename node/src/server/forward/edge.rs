//! The edge side of forwarding: sends a client's request to the session's node and returns the reply to the client.
//!
//! Invariants:
//! - Every forwarded request is counted once, by its outcome.
//! - The edge confirms a reply to the owner only after receiving all of it.
//! - If the client disconnects, the dropped future resets its pipe, which notifies the owner.

use std::{future::Future, pin::pin, rc::Rc, time::Duration};

use bytes::Bytes;
use mesh::{
    NodeId, Pipe, PipeError, PipeUse,
    wire::forward::{BareUpgrade, CompressedUpgrade, Errand, What, Word},
};
use protocol::{
    engine::{Revision, session::Refusal},
    sid::Sid,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep_until, timeout},
};

use super::{PATIENCE, relay};
use crate::{
    logging::log_limit::warn_limited,
    metrics::{ForwardKind, ForwardResult, RelayCause},
    runtime::clock,
    server::transport::polling::{BodyError, BodySource, LimitedBody},
    shard::{
        Shard,
        context::{Context, low_generation},
        transport::{deflate::Window, pieces::Cutter, poll_reply::PollReply},
    },
};

/// Bounds the size of a poll reply, as a multiple of the maximum packet size. Base64 makes a binary packet a third
/// larger.
const REPLY_PACKETS: usize = 32;
/// `max_payload` counts as at least this much when limiting the size of a poll reply, because a history reply may
/// exceed a small `max_payload`.
const PACKET_BYTES_MIN: usize = 1 << 20;
/// How long the session's node may delay its reply to a POST as backpressure.
const POST_DELAY_MAX: Duration = Duration::from_secs(600);

/// The minimum time that a forwarded poll is held during shutdown. Without it, a load balancer that still routes to
/// this node would cause a tight polling loop.
const POLL_HOLD_MIN: Duration = Duration::from_secs(1);

/// Why a forwarded request got no reply from the session's node.
#[derive(Debug)]
pub(in crate::server) enum ForwardError {
    /// The node is unreachable or has restarted.
    Gone,
    /// Too many requests are already being forwarded to the session's node, or one of the two nodes lacks the resources
    /// to relay another WebSocket.
    Busy,
    TimedOut,
    /// The link failed, or the reply was malformed.
    Lost,
    Body(PollReply),
}

impl From<PipeError> for ForwardError {
    fn from(error: PipeError) -> ForwardError {
        match error {
            PipeError::NoLink => ForwardError::Gone,
            PipeError::Full => ForwardError::Busy,
            PipeError::TooLarge | PipeError::Lost | PipeError::Malformed => ForwardError::Lost,
        }
    }
}

impl From<ForwardError> for PollReply {
    fn from(failed: ForwardError) -> PollReply {
        match failed {
            ForwardError::Gone | ForwardError::TimedOut | ForwardError::Lost => Refusal::UNKNOWN_SID.into(),
            ForwardError::Busy => {
                PollReply::busy("too many requests are being forwarded to the node of this session\n")
            }
            ForwardError::Body(reply) => reply,
        }
    }
}

/// Serves a poll of a session on another node.
pub(crate) async fn poll(shard: &Rc<Shard>, sid: Sid) -> PollReply {
    let polled = async {
        let context = shard.context();
        let pipe = open(context, What::Poll, sid).await?;
        // A session sends a packet at least once per ping interval, which bounds the wait for the reply.
        let session = context.settings().session.clone();
        let longest = session.ping_interval + session.ping_timeout + PATIENCE;
        let mut answer = pin!(receive_reply(context, &pipe, None, longest));
        tokio::select! {
            biased;
            answer = &mut answer => {
                let answer = answer?;
                pipe.finish().await;
                Ok(answer)
            }
            () = shutdown_release(context) => Ok(release_poll(&pipe, answer, sid.revision()).await),
        }
    };
    let _carrying = shard.context().shutdown.carried().request();
    counted(shard, ForwardKind::Poll, polled).await.unwrap_or_else(PollReply::from)
}

/// Completes when shutdown releases the forwarded polls, but no earlier than `POLL_HOLD_MIN` from now.
async fn shutdown_release(context: &Context) {
    sleep_until(Instant::now() + POLL_HOLD_MIN).await;
    context.shutdown.last_call().cancelled().await;
}

/// Asks the session's node to reply to a waiting poll now, with a noop if it has no packets. The client can then poll
/// again through another node.
async fn release_poll(
    pipe: &Pipe,
    reply: impl Future<Output = Result<PollReply, ForwardError>>,
    revision: Revision,
) -> PollReply {
    pipe.finish().await;
    match timeout(PATIENCE, reply).await {
        Ok(Ok(reply)) => reply,
        // The session's node is gone or unresponsive. The client finds out with its next poll.
        Ok(Err(_)) | Err(_) => PollReply::noop(revision),
    }
}

/// Serves a POST to a session on another node.
pub(crate) async fn post(shard: &Rc<Shard>, sid: Sid, body: impl BodySource) -> PollReply {
    let posted = async {
        let context = shard.context();
        let mut body = {
            let settings = context.settings();
            // The session's node applies the limit too, and only it can report the cause to a worker.
            let max = if settings.config.workers.enabled { usize::MAX } else { settings.session.max_payload };
            LimitedBody::new(body, max, &settings.client_limits).map_err(body_error(context))?
        };
        let pipe = open(context, What::Post, sid).await?;
        let early = tokio::select! {
            biased;
            // The session's node can refuse the request before the whole body is sent.
            early = pipe.recv() => Some(early?.ok_or(ForwardError::Lost)?),
            sent = send_body(context, &pipe, &mut body) => { sent?; None }
        };
        receive_reply(context, &pipe, early, POST_DELAY_MAX).await
    };
    let _carrying = shard.context().shutdown.carried().request();
    counted(shard, ForwardKind::Post, posted).await.unwrap_or_else(PollReply::from)
}

/// Opens a pipe for the WebSocket of a session on another node, or returns the refusal for the client. Also
/// returns whether that node compresses with `window`.
pub(crate) async fn upgrade(
    shard: &Rc<Shard>,
    sid: Sid,
    window: Option<Window>,
    is_bare: bool,
) -> Result<(Box<Pipe>, bool), PollReply> {
    let context = shard.context();
    let finish = async |pipe: Pipe, compresses| {
        let first = next_chunk(&pipe, PATIENCE).await?;
        if Word::decode(&first) == Ok(Word::Heard) {
            return Ok(Ok((Box::new(pipe), compresses)));
        }
        receive_reply(context, &pipe, Some(first), PATIENCE).await.map(Err)
    };
    let opened = async {
        if !context.has_room_to_relay(clock::now()) {
            return Err(ForwardError::Busy);
        }
        let id = &sid.to_string();
        let compressed = window.map(|window| CompressedUpgrade { window_bits: window.bits(), sid: id }.encode());
        if let Some(head) = compressed.or_else(|| is_bare.then(|| BareUpgrade { sid: id }.encode())) {
            match finish(open_pipe(context, sid, PipeUse::LongLived, head).await?, window.is_some()).await {
                // That node does not compress.
                Err(ForwardError::Lost) => {}
                result => return result,
            }
        }
        finish(open(context, What::Upgrade, sid).await?, false).await
    };
    let opened = counted(shard, ForwardKind::Upgrade, opened).await.flatten();
    if opened.as_ref().is_err_and(PollReply::is_busy) {
        warn_limited!(
            "a client stays on polling: there is no room to relay its WebSocket to the node of its session; \
             `starling status` shows why sessions do not move, and sticky sessions need no relay"
        );
    }
    opened
}

/// Relays a WebSocket's bytes to and from its session's node until it closes. `cause` is why the session did not move
/// to this node.
pub(crate) async fn relay_websocket(
    shard: Rc<Shard>,
    (sid, cause): (Sid, RelayCause),
    pipe: Box<Pipe>,
    client: impl AsyncRead + AsyncWrite,
) {
    struct Open<'a>(&'a Rc<Shard>, usize, RelayCause);
    impl Drop for Open<'_> {
        fn drop(&mut self) {
            self.0.with(|gateway| gateway.remove_relay(self.1));
            self.0.context().metrics.forwarded_upgrades.dec();
            self.0.context().metrics.relayed_websockets.of(self.2).dec();
        }
    }
    let metrics = &shard.context().metrics;
    metrics.forwarded_upgrades.inc();
    metrics.upgrades_relayed.of(cause).inc();
    metrics.relayed_websockets.of(cause).inc();
    let _carrying = shard.context().shutdown.carried().websocket();
    let _open = Open(&shard, shard.with(|gateway| gateway.add_relay(sid)), cause);
    relay::run(&pipe, client).await;
}

/// Requests that the session's node disconnect a client whose WebSocket this node relays. If the request fails, the
/// WebSocket closes when this node exits.
pub(crate) async fn request_disconnect(shard: Rc<Shard>, sid: Sid) {
    match open(shard.context(), What::Leave, sid).await {
        // Dropping the pipe early would cancel the request. The session's node closes it after disconnecting the
        // client.
        Ok(pipe) => drop(timeout(PATIENCE, pipe.recv()).await),
        Err(error) => {
            tracing::debug!(?error, "could not request that the session's node disconnect a forwarded client");
        }
    }
}

/// Opens a pipe for a request to the session's node.
pub(super) async fn open(context: &Context, what: What, sid: Sid) -> Result<Pipe, ForwardError> {
    let lasts = match what {
        What::Poll | What::Post | What::Leave => PipeUse::Brief,
        What::Upgrade => PipeUse::LongLived,
    };
    open_pipe(context, sid, lasts, Errand { what, sid: &sid.to_string() }.encode()).await
}

pub(in crate::server) async fn open_pipe(
    context: &Context,
    sid: Sid,
    lasts: PipeUse,
    head: Bytes,
) -> Result<Pipe, ForwardError> {
    let mesh = context.mesh.as_ref().ok_or(ForwardError::Gone)?;
    let node = NodeId(sid.node());
    if mesh.generation(node).map(low_generation) != Some(sid.generation()) {
        return Err(ForwardError::Gone);
    }
    Ok(timeout(PATIENCE, mesh.open_pipe(node, lasts, head)).await.map_err(|_| ForwardError::TimedOut)??)
}

/// Sends the request body to the session's node. If that node stops reading, it has already replied, so that is not an
/// error.
async fn send_body(
    context: &Context,
    pipe: &Pipe,
    body: &mut LimitedBody<impl BodySource>,
) -> Result<(), ForwardError> {
    while let Some(chunk) = body.next().await.map_err(body_error(context))? {
        if timeout(PATIENCE, pipe.send(chunk)).await.map_err(|_| ForwardError::Busy)?.is_err() {
            return Ok(());
        }
    }
    pipe.finish().await;
    Ok(())
}

fn body_error(context: &Context) -> impl Fn(BodyError) -> ForwardError {
    |why| ForwardError::Body(why.into_reply(context))
}

/// Receives the reply of the session's node. `first` is its first chunk, if already received. After a keep-alive, the
/// reply must start within `longest`.
async fn receive_reply(
    context: &Context,
    pipe: &Pipe,
    first: Option<Bytes>,
    longest: Duration,
) -> Result<PollReply, ForwardError> {
    let mut header = match first {
        Some(first) => first,
        None => next_chunk(pipe, PATIENCE).await?,
    };
    if Word::decode(&header) == Ok(Word::Heard) {
        header = next_chunk(pipe, longest).await?;
    }
    let Ok(Word::Answer { status, content, code }) = Word::decode(&header) else { return Err(ForwardError::Lost) };
    let max = REPLY_PACKETS.saturating_mul(context.settings().session.max_payload.max(PACKET_BYTES_MIN));
    let mut body = Cutter::default();
    while let Some(chunk) = timeout(PATIENCE, pipe.recv()).await.map_err(|_| ForwardError::TimedOut)?? {
        pipe.took(chunk.len()).await?;
        if body.len() + chunk.len() > max {
            return Err(ForwardError::Lost);
        }
        body.push(&chunk);
    }
    PollReply::from_peer(status, content, code, body.finish()).ok_or(ForwardError::Lost)
}

async fn next_chunk(pipe: &Pipe, time_limit: Duration) -> Result<Bytes, ForwardError> {
    let chunk =
        timeout(time_limit, pipe.recv()).await.map_err(|_| ForwardError::TimedOut)??.ok_or(ForwardError::Lost)?;
    pipe.took(chunk.len()).await?;
    Ok(chunk)
}

/// Runs a request and counts its outcome. A request that is dropped early counts as abandoned.
async fn counted<T>(
    shard: &Rc<Shard>,
    kind: ForwardKind,
    request: impl Future<Output = Result<T, ForwardError>>,
) -> Result<T, PollReply> {
    struct Count<'a>(&'a Context, ForwardKind, ForwardResult);
    impl Drop for Count<'_> {
        fn drop(&mut self) {
            self.0.metrics.forwarded_requests.of(self.1, self.2).inc();
        }
    }
    let mut count = Count(shard.context(), kind, ForwardResult::Abandoned);
    let ended = request.await;
    count.2 = match &ended {
        Ok(_) => ForwardResult::Answered,
        Err(ForwardError::Gone) => ForwardResult::Gone,
        Err(ForwardError::Busy) => ForwardResult::Busy,
        Err(ForwardError::TimedOut) => ForwardResult::Late,
        Err(ForwardError::Lost) => ForwardResult::Lost,
        Err(ForwardError::Body(_)) => ForwardResult::Abandoned,
    };
    ended.map_err(PollReply::from)
}
