//! Serves the long-polling requests of local and remote sessions.
//!
//! Invariants:
//! - The session's shard makes all decisions. The shard that holds the connection only relays.
//! - A request that the client aborts or never finishes is always reported to the session (`OpenPoll`, `OpenPost`). So
//!   no poll or POST stays open forever, and undelivered packets close their session.

use std::{rc::Rc, time::Duration};

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use protocol::{engine::session::Refusal, sid::Sid};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{RATE_MIN, must_shed_upload, size_limit_reason};
use crate::{
    metrics::RejectReason,
    runtime::clock,
    shard::{
        Shard,
        context::Context,
        message::{HttpMessage, Message},
        session_moves::{Arrival, Destination},
        trace::causes,
        transport::poll_reply::PollReply,
    },
    state::client_limits::Limits,
    trace::Cause,
};

/// The shortest interval at which a session is notified of a body's progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(50);

/// Finds out whether the session `sid` is still on the local shard `at`, or has moved to another node. The reply may be
/// delayed while a move is still possible.
pub(crate) async fn find(shard: &Shard, at: u8, sid: Sid, arrival: Arrival) -> Destination {
    let (reply, found) = oneshot::channel();
    shard.send_to_shard(at, Message::Http(HttpMessage::Find { sid, arrival, reply }));
    found.await.unwrap_or(Destination::Unknown)
}

/// Serves a POST to the session `sid` on the local shard `at`. The body comes from the client or from a forwarding
/// node.
pub(crate) async fn post(shard: &Rc<Shard>, at: u8, sid: Sid, body: impl BodySource) -> PollReply {
    let (reply, started) = oneshot::channel();
    shard.send_to_shard(at, Message::Http(HttpMessage::PostStarted { sid, reply }));
    // Create the guard before awaiting the reply, because the session may already count this POST as open.
    let mut open = OpenPost { shard, at, sid, finished: false, why: None };
    let max = match started.await {
        Ok(Ok(max)) => max,
        Ok(Err(refusal)) => {
            open.finished = true;
            return refusal;
        }
        Err(_) => return Refusal::UNKNOWN_SID.into(),
    };
    let context = shard.context();
    let on_progress = || shard.send_to_shard(at, Message::Http(HttpMessage::PostProgress { sid }));
    let body = match read_body(body, max, context, on_progress).await {
        Ok(body) => body,
        Err(error) => {
            open.why = error.cause(context);
            return error.into_reply(context);
        }
    };
    open.finished = true;
    let (reply, answer) = oneshot::channel();
    shard.send_to_shard(at, Message::Http(HttpMessage::Post { sid, body, reply }));
    answer.await.unwrap_or_else(|_| Refusal::UNKNOWN_SID.into())
}

/// A poll that waits for its reply. If the client disconnects first, dropping this value notifies the session.
pub(crate) struct OpenPoll<'a> {
    shard: &'a Rc<Shard>,
    at: u8,
    sid: Sid,
    receiver: oneshot::Receiver<PollReply>,
}

impl<'a> OpenPoll<'a> {
    /// Requests the pending packets of the session `sid` from the local shard `at`.
    pub(crate) fn begin(shard: &'a Rc<Shard>, at: u8, sid: Sid) -> OpenPoll<'a> {
        let (reply, answer) = oneshot::channel();
        shard.send_to_shard(at, Message::Http(HttpMessage::Get { sid, reply }));
        OpenPoll { shard, at, sid, receiver: answer }
    }

    /// Waits for the reply. Cancel safe. Must not be called again after it has returned.
    pub(crate) async fn wait_reply(&mut self) -> PollReply {
        (&mut self.receiver).await.unwrap_or_else(|_| Refusal::UNKNOWN_SID.into())
    }
}

impl Drop for OpenPoll<'_> {
    fn drop(&mut self) {
        if let Some(lost) = close_receiver(&mut self.receiver) {
            self.shard.send_to_shard(self.at, Message::Http(HttpMessage::GetAborted { sid: self.sid, lost }));
        }
    }
}

/// Closes the reply channel. Returns `None` if the reply was already received, otherwise whether a reply with data was
/// lost. A reply that is sent later is returned to its sender.
fn close_receiver(answer: &mut oneshot::Receiver<PollReply>) -> Option<bool> {
    if answer.is_terminated() {
        return None;
    }
    answer.close();
    Some(answer.try_recv().is_ok_and(|lost| lost.has_data()))
}

/// A POST whose body is still arriving. Dropping this value before the body is complete notifies the session.
struct OpenPost<'a> {
    shard: &'a Rc<Shard>,
    at: u8,
    sid: Sid,
    finished: bool,
    why: Option<Cause>,
}

impl Drop for OpenPost<'_> {
    fn drop(&mut self) {
        if !self.finished {
            self.shard.send_to_shard(
                self.at,
                Message::Http(HttpMessage::PostAborted { sid: self.sid, why: self.why.take() }),
            );
        }
    }
}

/// A request body that arrives in chunks.
pub(crate) trait BodySource {
    /// The known lower bound of the body's size in bytes.
    fn min_size(&self) -> u64;

    /// Returns the next chunk, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError>;
}

impl BodySource for Incoming {
    fn min_size(&self) -> u64 {
        self.size_hint().lower()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let frame = self.frame().await.transpose().map_err(|_| BodyError::Broken)?;
        // Frames without data are trailers, which are ignored.
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}

pub(crate) enum BodyError {
    Broken,
    /// The body exceeds the limit `max`. Its size is known if the request declares it.
    TooLarge {
        size: Option<u64>,
        max: usize,
    },
    TimedOut,
    /// The body is large and the node is under memory pressure.
    Memory,
}

impl BodyError {
    fn reason(&self, context: &Context) -> Option<RejectReason> {
        match self {
            BodyError::Broken => None,
            BodyError::TooLarge { max, .. } => Some(size_limit_reason(*max, context)),
            BodyError::TimedOut => Some(RejectReason::Body),
            BodyError::Memory => Some(RejectReason::Memory),
        }
    }

    fn cause(&self, context: &Context) -> Option<Cause> {
        let reason = self.reason(context)?;
        Some(if let BodyError::TooLarge { size, max } = *self {
            causes::too_large(reason, size, max)
        } else {
            reason.into()
        })
    }

    /// Counts the rejection and builds the reply for the client.
    pub(crate) fn into_reply(self, context: &Context) -> PollReply {
        if let Some(why) = self.reason(context) {
            context.metrics.rejected.of(why).inc();
        }
        match self {
            BodyError::Broken => Refusal::EMPTY.into(),
            BodyError::TooLarge { .. } => Refusal::TOO_LARGE.into(),
            BodyError::TimedOut => PollReply::timed_out(),
            BodyError::Memory => PollReply::busy("this node is short of memory\n"),
        }
    }
}

/// A body reader that enforces size and time limits, and fails as soon as one is exceeded.
pub(crate) struct LimitedBody<S> {
    source: S,
    max: usize,
    idle_timeout: Duration,
    /// The end of the initial time allowance. Every `RATE_MIN` bytes received add one second.
    grace_end: Instant,
    received: usize,
}

impl<S: BodySource> LimitedBody<S> {
    /// Wraps a body of at most `max` bytes that never pauses for longer than `limits` allow.
    ///
    /// # Errors
    /// The body's declared size exceeds `max`.
    pub(crate) fn new(source: S, max: usize, limits: &Limits) -> Result<LimitedBody<S>, BodyError> {
        if source.min_size() > max as u64 {
            return Err(BodyError::TooLarge { size: Some(source.min_size()), max });
        }
        let grace_end = Instant::from_std(clock::now()) + limits.body_grace;
        Ok(LimitedBody { source, max, idle_timeout: limits.body_timeout, grace_end, received: 0 })
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        #[expect(clippy::cast_precision_loss, reason = "a body has far fewer than 2^52 bytes")]
        let earned = Duration::from_secs_f64(self.received as f64 / RATE_MIN);
        let by = (self.grace_end + earned).min(Instant::from_std(clock::now()) + self.idle_timeout);
        let chunk = timeout_at(by, self.source.next()).await.map_err(|_| BodyError::TimedOut)??;
        self.received += chunk.as_ref().map_or(0, Bytes::len);
        if self.received > self.max { Err(BodyError::TooLarge { size: None, max: self.max }) } else { Ok(chunk) }
    }
}

/// Reads a whole body and calls `on_progress` periodically while it arrives.
async fn read_body(
    source: impl BodySource,
    max: usize,
    context: &Context,
    on_progress: impl Fn(),
) -> Result<Bytes, BodyError> {
    let mut body = LimitedBody::new(source, max, &context.settings().client_limits)?;
    let (mut whole, mut reported) = (BytesMut::new(), clock::now());
    while let Some(chunk) = body.next().await? {
        whole.extend_from_slice(&chunk);
        if must_shed_upload(whole.len(), context) {
            return Err(BodyError::Memory);
        }
        let now = clock::now();
        if now.saturating_duration_since(reported) >= PROGRESS_EVERY {
            reported = now;
            on_progress();
        }
    }
    Ok(whole.freeze())
}

#[cfg(test)]
mod tests {
    use bytestring::ByteString;

    use super::*;

    fn packets(body: &'static str) -> PollReply {
        PollReply::packets(ByteString::from_static(body))
    }

    #[test]
    fn an_aborted_poll_returns_the_reply_to_its_sender() {
        let (reply, mut answer) = oneshot::channel();
        assert_eq!(close_receiver(&mut answer), Some(false));
        assert!(reply.send(packets("4a")).is_err());
    }

    #[test]
    fn an_unreceived_reply_is_lost_only_if_it_has_data() {
        for (sent, lost) in [(packets("4a"), true), (packets("6"), false), (Refusal::UNKNOWN_SID.into(), false)] {
            let (reply, mut answer) = oneshot::channel();
            reply.send(sent).unwrap();
            assert_eq!(close_receiver(&mut answer), Some(lost));
        }
    }

    #[tokio::test]
    async fn a_received_reply_is_not_lost() {
        let (reply, mut answer) = oneshot::channel();
        reply.send(packets("4a")).unwrap();
        (&mut answer).await.unwrap();
        assert_eq!(close_receiver(&mut answer), None);
    }
}
