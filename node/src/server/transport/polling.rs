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

use super::{RATE_MIN, beyond, must_shed_upload};
use crate::{
    metrics::RejectReason,
    shard::{
        Shard,
        context::Context,
        message::{HttpMessage, Message},
        poll_reply::PollReply,
    },
    util::clock,
};

/// The initial time allowance for a request body. Every `RATE_MIN` bytes received add one second.
const BODY_GRACE: Duration = Duration::from_secs(5);

/// The shortest interval at which a session is notified of a body's progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(50);

/// Serves a POST to the session `sid` on the local shard `at`. The body comes from the client or from a forwarding
/// node.
pub(crate) async fn post(shard: &Rc<Shard>, at: u8, sid: Sid, body: impl Source) -> PollReply {
    let (reply, started) = oneshot::channel();
    shard.tell(at, Message::Http(HttpMessage::PostStarted { sid, reply }));
    // From here on the session may have an open POST, even if this future is dropped before the reply arrives.
    let mut open = OpenPost { shard, at, sid, over: false };
    let max = match started.await {
        Ok(Ok(max)) => max,
        Ok(Err(refusal)) => {
            open.over = true;
            return refusal;
        }
        Err(_) => return Refusal::UNKNOWN_SID.into(),
    };
    let context = shard.context();
    let body = match read_body(body, max, context, || shard.tell(at, Message::Http(HttpMessage::PostProgress { sid })))
        .await
    {
        Ok(body) => body,
        Err(why) => return why.answer(context),
    };
    open.over = true;
    let (reply, answer) = oneshot::channel();
    shard.tell(at, Message::Http(HttpMessage::Post { sid, body, reply }));
    answer.await.unwrap_or_else(|_| Refusal::UNKNOWN_SID.into())
}

/// A poll that waits for its reply. If the client disconnects first, dropping this value notifies the session.
pub(crate) struct OpenPoll<'a> {
    shard: &'a Rc<Shard>,
    at: u8,
    sid: Sid,
    answer: oneshot::Receiver<PollReply>,
}

impl<'a> OpenPoll<'a> {
    /// Requests the pending packets of the session `sid` from the local shard `at`.
    pub(crate) fn begin(shard: &'a Rc<Shard>, at: u8, sid: Sid) -> OpenPoll<'a> {
        let (reply, answer) = oneshot::channel();
        shard.tell(at, Message::Http(HttpMessage::Get { sid, reply }));
        OpenPoll { shard, at, sid, answer }
    }

    /// Waits for the reply. Cancel safe. Must not be called again after it has returned.
    pub(crate) async fn answered(&mut self) -> PollReply {
        (&mut self.answer).await.unwrap_or_else(|_| Refusal::UNKNOWN_SID.into())
    }
}

impl Drop for OpenPoll<'_> {
    fn drop(&mut self) {
        if let Some(lost) = given_up(&mut self.answer) {
            self.shard.tell(self.at, Message::Http(HttpMessage::GetAborted { sid: self.sid, lost }));
        }
    }
}

/// Closes the reply channel. Returns `None` if the reply was already received, otherwise whether a reply with data was
/// lost. A reply that is sent later is returned to its sender.
fn given_up(answer: &mut oneshot::Receiver<PollReply>) -> Option<bool> {
    if answer.is_terminated() {
        return None;
    }
    answer.close();
    Some(answer.try_recv().is_ok_and(|lost| lost.matters()))
}

/// A POST whose body is still arriving. Dropping this value before the body is complete notifies the session.
struct OpenPost<'a> {
    shard: &'a Rc<Shard>,
    at: u8,
    sid: Sid,
    over: bool,
}

impl Drop for OpenPost<'_> {
    fn drop(&mut self) {
        if !self.over {
            self.shard.tell(self.at, Message::Http(HttpMessage::PostAborted { sid: self.sid }));
        }
    }
}

/// A request body that arrives in chunks.
pub(crate) trait Source {
    /// The known lower bound of the body's size in bytes.
    fn least(&self) -> u64;

    /// Returns the next chunk, or `None` at the end.
    async fn next(&mut self) -> Option<Result<Bytes, Broken>>;
}

/// The body was interrupted before its end.
#[derive(Debug)]
pub(crate) struct Broken;

impl Source for Incoming {
    fn least(&self) -> u64 {
        self.size_hint().lower()
    }

    async fn next(&mut self) -> Option<Result<Bytes, Broken>> {
        let frame = self.frame().await?;
        // Frames without data are trailers, which are ignored.
        Some(frame.map(|frame| frame.into_data().unwrap_or_default()).map_err(|_| Broken))
    }
}

/// Why a request body could not be read.
pub(crate) enum NoBody {
    /// The body was interrupted.
    Broken,
    /// The body exceeds this limit in bytes.
    Beyond(usize),
    /// The body arrived too slowly.
    Late,
    /// The body is large and the node is under memory pressure.
    Memory,
}

impl NoBody {
    /// Counts the rejection and builds the reply for the client.
    pub(crate) fn answer(self, context: &Context) -> PollReply {
        match self {
            NoBody::Broken => Refusal::EMPTY.into(),
            NoBody::Beyond(max) => {
                context.metrics.rejected.of(beyond(max, context)).inc();
                Refusal::TOO_LARGE.into()
            }
            NoBody::Late => {
                context.metrics.rejected.of(RejectReason::Body).inc();
                PollReply::timed_out()
            }
            NoBody::Memory => {
                context.metrics.rejected.of(RejectReason::Memory).inc();
                PollReply::busy("this node is short of memory\n")
            }
        }
    }
}

/// A body reader that enforces size and time limits, and fails as soon as one is exceeded.
pub(crate) struct Paced<S> {
    source: S,
    max: usize,
    patience: Duration,
    start: Instant,
    came: usize,
}

impl<S: Source> Paced<S> {
    /// Wraps a body of at most `max` bytes that never pauses for longer than `idle_timeout`.
    ///
    /// # Errors
    /// The body's declared size exceeds `max`.
    pub(crate) fn new(source: S, max: usize, patience: Duration) -> Result<Paced<S>, NoBody> {
        if source.least() > max as u64 {
            return Err(NoBody::Beyond(max));
        }
        Ok(Paced { source, max, patience, start: Instant::from_std(clock::now()), came: 0 })
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, NoBody> {
        #[expect(clippy::cast_precision_loss, reason = "a body has far fewer than 2^52 bytes")]
        let earned = BODY_GRACE + Duration::from_secs_f64(self.came as f64 / RATE_MIN);
        let by = (self.start + earned).min(Instant::from_std(clock::now()) + self.patience);
        let piece = timeout_at(by, self.source.next()).await.map_err(|_| NoBody::Late)?;
        let piece = piece.transpose().map_err(|Broken| NoBody::Broken)?;
        self.came += piece.as_ref().map_or(0, Bytes::len);
        if self.came > self.max { Err(NoBody::Beyond(self.max)) } else { Ok(piece) }
    }
}

/// Reads a whole body and calls `on_progress` periodically while it arrives.
async fn read_body(
    source: impl Source,
    max: usize,
    context: &Context,
    on_progress: impl Fn(),
) -> Result<Bytes, NoBody> {
    let mut body = Paced::new(source, max, context.settings().config.limits.body_timeout)?;
    let (mut whole, mut reported) = (BytesMut::new(), clock::now());
    while let Some(piece) = body.next().await? {
        whole.extend_from_slice(&piece);
        if must_shed_upload(whole.len(), context) {
            return Err(NoBody::Memory);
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
    fn a_poll_given_up_before_its_answer_sends_it_back() {
        let (reply, mut answer) = oneshot::channel();
        assert_eq!(given_up(&mut answer), Some(false));
        assert!(reply.send(packets("4a")).is_err());
    }

    #[test]
    fn an_answer_nobody_took_is_lost_unless_it_said_nothing() {
        for (said, lost) in [(packets("4a"), true), (packets("6"), false), (Refusal::UNKNOWN_SID.into(), false)] {
            let (reply, mut answer) = oneshot::channel();
            reply.send(said).unwrap();
            assert_eq!(given_up(&mut answer), Some(lost));
        }
    }

    #[tokio::test]
    async fn an_answer_that_was_taken_is_not_lost() {
        let (reply, mut answer) = oneshot::channel();
        reply.send(packets("4a")).unwrap();
        (&mut answer).await.unwrap();
        assert_eq!(given_up(&mut answer), None);
    }
}
