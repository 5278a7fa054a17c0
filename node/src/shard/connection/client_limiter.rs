//! Rate limits of one connection, and the queue of input that waits for them.
//!
//! Input beyond a rate is delayed, in order, rather than dropped. The queue is bounded by backpressure: while it is
//! full the node does not read the WebSocket and does not reply to the POST. Only a client that stays above the rate is
//! disconnected.
//!
//! An idle connection has no state here.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use protocol::{
    engine::{Message, session::CloseReason},
    socketio::Packet,
};
use tokio::sync::oneshot;

use crate::{runtime::rate::Bucket, shard::transport::poll_reply::PollReply, state::client_limits::Limits};

/// Queued bytes above which the node stops accepting input from the client.
const QUEUE_BYTES_MAX: usize = 256 * 1024;
/// Queued input up to this size is copied out of its read buffer. Larger input keeps its buffer alive, but only a few
/// such inputs fit in the queue.
const COPY_BYTES_MAX: usize = QUEUE_BYTES_MAX / 4;
/// How long queued input is still processed after the client has disconnected.
const LINGER_MAX: Duration = Duration::from_secs(60);

/// One complete unit of a client's input.
#[derive(Debug)]
pub(crate) enum Input {
    /// A Socket.IO packet with its attachments.
    Packet(Packet),
    /// An Engine.IO message, for a handler that works below Socket.IO.
    Raw(Message),
}

impl Input {
    fn bytes(&self) -> usize {
        match self {
            Input::Packet(Packet::Event { args, .. } | Packet::Ack { args, .. }) => args.weight(),
            Input::Packet(Packet::Connect { auth, .. }) => auth.as_ref().map_or(0, |auth| auth.len()),
            Input::Packet(Packet::Disconnect { .. } | Packet::ConnectError { .. }) => 0,
            Input::Raw(message) => message.len(),
        }
    }

    /// The memory that the input occupies in the queue.
    fn weight(&self) -> usize {
        self.bytes() + size_of::<Input>()
    }

    /// Copies small input. It is a slice of the POST or read buffer that it came in, and would keep all of that in
    /// memory.
    fn detach(&mut self) {
        if self.bytes() > COPY_BYTES_MAX {
            return;
        }
        let copy_text = |text: &mut ByteString| *text = ByteString::from(&**text);
        let copy_bytes = |bytes: &mut Bytes| *bytes = Bytes::copy_from_slice(bytes);
        match self {
            Input::Packet(Packet::Event { nsp, args, .. } | Packet::Ack { nsp, args, .. }) => {
                copy_text(nsp);
                copy_text(&mut args.json);
                args.attachments.iter_mut().for_each(copy_bytes);
            }
            Input::Packet(Packet::Connect { nsp, auth: json } | Packet::ConnectError { nsp, data: json }) => {
                copy_text(nsp);
                json.iter_mut().for_each(copy_text);
            }
            Input::Packet(Packet::Disconnect { nsp: text }) | Input::Raw(Message::Text(text)) => copy_text(text),
            Input::Raw(Message::Binary(bytes)) => copy_bytes(bytes),
        }
    }
}

/// The client has exceeded the rate for too long, and must be disconnected.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Flood;

#[derive(Debug, Default)]
struct State {
    messages: Bucket,
    bytes: Bucket,
    joins: Bucket,
    /// Bytes received before a namespace was joined.
    unconnected: usize,
    /// The deadline for progress on a packet whose attachments are missing.
    assemble_by: Option<Instant>,
    backlog: Option<Box<Backlog>>,
}

/// A connection's delayed input. It exists from the first delayed input until the queue is empty again.
#[derive(Debug)]
struct Backlog {
    queue: VecDeque<Input>,
    weight: usize,
    /// The number of inputs ever queued in this backlog, including those already processed.
    received: u64,
    resume_at: Instant,
    /// When the oldest queued input began to wait for the connection's worker. `None` if only the rate limit delays it.
    held_since: Option<Instant>,
    /// The POST whose reply waits for room in the queue.
    post: Option<oneshot::Sender<PollReply>>,
    /// Why the transport closed, and when the rest of the queue is discarded.
    closed: Option<(CloseReason, Instant)>,
}

/// The rate limiter of one connection.
#[derive(Debug, Default)]
pub(crate) struct ClientLimiter(Option<Box<State>>);

impl ClientLimiter {
    /// Counts bytes that arrive before a namespace is joined. Returns whether they are within `limits.connect_bytes`.
    pub(crate) fn count_unconnected(&mut self, limits: &Limits, bytes: usize) -> bool {
        let state = self.0.get_or_insert_default();
        state.unconnected = state.unconnected.saturating_add(bytes);
        state.unconnected <= limits.connect_bytes
    }

    /// Resets the count of unconnected bytes after the client has joined a namespace.
    pub(crate) fn set_connected(&mut self) {
        if let Some(state) = &mut self.0 {
            state.unconnected = 0;
        }
    }

    /// Charges `input` to the rates, or returns when they will allow it.
    pub(crate) fn charge(
        &mut self,
        limits: &Limits,
        input: &Input,
        is_join: bool,
        now: Instant,
    ) -> Result<(), Instant> {
        if !limits.has_rates() {
            return Ok(());
        }
        let State { messages, bytes, joins, .. } = &mut **self.0.get_or_insert_default();
        let costs = [
            (messages, limits.messages, 1),
            (bytes, limits.bytes, input.bytes() as u64),
            (joins, limits.joins.filter(|_| is_join), 1),
        ];
        let waits = costs.iter().filter_map(|(bucket, rate, count)| Some(bucket.wait((*rate)?, *count, now)));
        if let Some(wait) = waits.max().filter(|wait| !wait.is_zero()) {
            return Err(now + wait);
        }
        for (bucket, rate, count) in costs {
            if let Some(rate) = rate {
                bucket.charge(rate, count, now);
            }
        }
        Ok(())
    }

    /// Appends input to the queue. If it is the first, it is due at `resume_at`.
    pub(crate) fn enqueue(&mut self, limits: &Limits, mut input: Input, resume_at: Instant) -> Result<(), Flood> {
        input.detach();
        let backlog = self.0.get_or_insert_default().backlog.get_or_insert_with(|| {
            Box::new(Backlog {
                queue: VecDeque::new(),
                weight: 0,
                received: 0,
                resume_at,
                held_since: None,
                post: None,
                closed: None,
            })
        });
        backlog.weight += input.weight();
        backlog.received += 1;
        backlog.queue.push_back(input);
        if limits.flood_messages.is_some_and(|most| backlog.received > most) { Err(Flood) } else { Ok(()) }
    }

    /// Keeps the input so far from counting as a flood, because it waits for a worker and not for a rate.
    pub(crate) fn exempt_backlog(&mut self) {
        if let Some(backlog) = self.backlog_mut() {
            backlog.received = 0;
        }
    }

    /// Takes the oldest input. It must be processed or returned with [`ClientLimiter::postpone`].
    pub(crate) fn dequeue(&mut self) -> Option<Input> {
        let backlog = self.backlog_mut()?;
        let input = backlog.queue.pop_front()?;
        backlog.weight -= input.weight();
        Some(input)
    }

    /// Takes the acks out of the queue.
    pub(crate) fn take_acks(&mut self) -> Vec<Input> {
        let Some(backlog) = self.backlog_mut() else { return Vec::new() };
        let is_ack = |input: &Input| matches!(input, Input::Packet(Packet::Ack { .. }));
        let (acks, others): (Vec<_>, Vec<_>) = backlog.queue.drain(..).partition(is_ack);
        backlog.queue = others.into();
        backlog.weight -= acks.iter().map(Input::weight).sum::<usize>();
        acks
    }

    /// Returns input to the front of the queue, until `resume_at`.
    pub(crate) fn postpone(&mut self, input: Input, resume_at: Instant) {
        if let Some(backlog) = self.backlog_mut() {
            backlog.weight += input.weight();
            backlog.queue.push_front(input);
            backlog.resume_at = resume_at;
        }
    }

    /// Records whether the client's next input must wait for its worker (`is_held`). If so, returns how long it has
    /// waited.
    pub(crate) fn time_held(&mut self, is_held: bool, now: Instant) -> Option<Duration> {
        let Some(backlog) = self.backlog_mut() else { return is_held.then_some(Duration::ZERO) };
        backlog.held_since = is_held.then(|| backlog.held_since.unwrap_or(now));
        backlog.held_since.map(|since| now.saturating_duration_since(since))
    }

    /// Whether input is waiting, so that new input has to queue behind it.
    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog().is_some()
    }

    /// Whether the node must stop accepting input.
    pub(crate) fn is_full(&self) -> bool {
        self.backlog().is_some_and(|backlog| backlog.weight > QUEUE_BYTES_MAX)
    }

    /// Replies to a POST whose body was accepted, as soon as the queue has room. A client that sends another POST
    /// without waiting for that reply is flooding.
    pub(crate) fn reply_to_post(&mut self, post: oneshot::Sender<PollReply>) -> Result<(), Flood> {
        let Some(backlog) = self.backlog_mut() else {
            acknowledge(Some(post));
            return Ok(());
        };
        let earlier = backlog.post.replace(post);
        self.release_post();
        if earlier.is_some() { Err(Flood) } else { Ok(()) }
    }

    /// Replies to the waiting POST if the queue has room.
    pub(crate) fn release_post(&mut self) {
        if !self.is_full() {
            acknowledge(self.backlog_mut().and_then(|backlog| backlog.post.take()));
        }
    }

    /// Ends the backlog, and returns how many inputs were still in it.
    pub(crate) fn clear_backlog(&mut self) -> usize {
        let Some(backlog) = self.0.as_mut().and_then(|state| state.backlog.take()) else { return 0 };
        acknowledge(backlog.post);
        backlog.queue.len()
    }

    /// Records that the transport has closed. Returns whether the connection has to stay until its backlog is
    /// processed.
    pub(crate) fn linger(&mut self, reason: CloseReason, now: Instant) -> bool {
        self.end_assembly();
        self.backlog_mut().map(|backlog| backlog.closed = Some((reason, now + LINGER_MAX))).is_some()
    }

    /// For a lingering connection: why its transport closed, and when its backlog is discarded.
    pub(crate) fn lingers(&self) -> Option<(CloseReason, Instant)> {
        self.backlog()?.closed
    }

    /// When the oldest queued input is tried again.
    pub(crate) fn resume_at(&self) -> Option<Instant> {
        Some(self.backlog()?.resume_at)
    }

    /// Starts or restarts the deadline for the missing attachments of a packet.
    pub(crate) fn expect_attachment(&mut self, limits: &Limits, now: Instant) {
        self.0.get_or_insert_default().assemble_by = Some(now + limits.assembly_timeout);
    }

    /// Clears the deadline for missing attachments.
    pub(crate) fn end_assembly(&mut self) {
        if let Some(state) = &mut self.0 {
            state.assemble_by = None;
        }
    }

    /// The deadline for the missing attachments, if any.
    pub(crate) fn assemble_by(&self) -> Option<Instant> {
        self.0.as_ref()?.assemble_by
    }

    /// Frees the state if it no longer differs from that of a new connection.
    pub(crate) fn free_if_idle(&mut self, now: Instant) {
        self.0.take_if(|state| {
            state.unconnected == 0
                && state.assemble_by.is_none()
                && state.backlog.is_none()
                && [state.messages, state.bytes, state.joins].iter().all(|bucket| bucket.is_full(now))
        });
    }

    fn backlog(&self) -> Option<&Backlog> {
        self.0.as_ref()?.backlog.as_deref()
    }

    fn backlog_mut(&mut self) -> Option<&mut Backlog> {
        self.0.as_mut()?.backlog.as_deref_mut()
    }
}

fn acknowledge(post: Option<oneshot::Sender<PollReply>>) {
    if let Some(post) = post {
        // The client may have aborted the request.
        let _ = post.send(PollReply::ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::client_limits::Stall;
    use crate::{
        runtime::{clock, rate::Rate},
        state::client_limits::FLOOD_SECONDS,
    };

    fn limits(messages: u64, bytes: u64, joins: u64) -> Limits {
        let rate = |per_second| Rate::per_second(per_second, 2 * per_second);
        Limits {
            messages: rate(messages),
            bytes: rate(bytes),
            joins: rate(joins),
            flood_messages: (messages > 0).then_some(messages * FLOOD_SECONDS),
            connect_bytes: 100,
            body_timeout: Duration::ZERO,
            body_grace: Duration::ZERO,
            stall: Stall { seconds: 0, reading_suffices: false },
            assembly_timeout: Duration::from_secs(10),
        }
    }

    fn input(bytes: usize) -> Input {
        Input::Raw(Message::Binary(vec![0; bytes].into()))
    }

    #[test]
    fn each_rate_delays_what_exceeds_its_burst() {
        let now = clock::now();
        let later = now + Duration::from_millis(100);
        for limits in [limits(10, 0, 0), limits(0, 1_000, 0), limits(0, 0, 10)] {
            let mut limiter = ClientLimiter::default();
            assert!((0..20).all(|_| limiter.charge(&limits, &input(100), true, now).is_ok()));
            assert_eq!(limiter.charge(&limits, &input(100), true, now), Err(later));
            assert_eq!(limiter.charge(&limits, &input(100), true, later), Ok(()));
        }
    }

    #[test]
    fn a_message_larger_than_the_burst_passes_a_full_bucket_and_delays_the_next() {
        let (limits, mut limiter, now) = (limits(0, 1_000, 0), ClientLimiter::default(), clock::now());
        assert_eq!(limiter.charge(&limits, &input(3_000), false, now), Ok(()));
        assert_eq!(limiter.charge(&limits, &input(0), false, now), Err(now + Duration::from_secs(1)));
    }

    #[test]
    fn a_backlog_that_never_ends_is_a_flood() {
        let (limits, mut limiter, now) = (limits(10, 0, 0), ClientLimiter::default(), clock::now());
        for _ in 0..300 {
            assert_eq!(limiter.enqueue(&limits, input(1), now), Ok(()));
            limiter.dequeue().unwrap();
        }
        assert_eq!(limiter.enqueue(&limits, input(1), now), Err(Flood));
        assert_eq!(limiter.clear_backlog(), 1);
        assert_eq!(limiter.enqueue(&limits, input(1), now), Ok(()));
    }

    #[test]
    fn small_queued_input_does_not_keep_its_post_in_memory() {
        let (mut limiter, post) = (ClientLimiter::default(), Bytes::from(vec![0; 1_000]));
        limiter.enqueue(&limits(10, 0, 0), Input::Raw(Message::Binary(post.slice(..10))), clock::now()).unwrap();
        assert!(post.is_unique());
    }

    #[test]
    fn a_post_gets_its_reply_when_the_queue_has_room() {
        let (limits, mut limiter, now) = (limits(10, 0, 0), ClientLimiter::default(), clock::now());
        limiter.enqueue(&limits, input(QUEUE_BYTES_MAX), now).unwrap();
        let (post, mut reply) = oneshot::channel();
        assert_eq!(limiter.reply_to_post(post), Ok(()));
        assert!(reply.try_recv().is_err());
        let (post, mut reply) = oneshot::channel();
        assert_eq!(limiter.reply_to_post(post), Err(Flood), "the client did not wait");
        limiter.dequeue().unwrap();
        limiter.release_post();
        assert!(reply.try_recv().is_ok());
    }

    #[test]
    fn input_before_a_namespace_is_bounded_even_without_rates() {
        let (limits, mut limiter) = (limits(0, 0, 0), ClientLimiter::default());
        assert!(limiter.count_unconnected(&limits, 100));
        assert!(!limiter.count_unconnected(&limits, 1));
    }

    #[test]
    fn an_idle_connection_has_no_state() {
        let (limits, mut limiter, now) = (limits(10, 10, 10), ClientLimiter::default(), clock::now());
        limiter.charge(&limits, &input(10), true, now).unwrap();
        limiter.free_if_idle(now);
        assert!(limiter.0.is_some());
        limiter.free_if_idle(now + Duration::from_secs(1));
        assert!(limiter.0.is_none());
    }
}
