//! The read half of a WebSocket: reads available bytes, parses them with tungstenite and passes the messages to the
//! shard.
//!
//! Invariants:
//! - An idle client has no buffer and no parser. Reads use a buffer shared by all clients of the thread, and a parser
//!   lives only while a message is incomplete.
//! - Nothing is written to the socket here. Frames from tungstenite (a pong, the echo of a close) go through the
//!   connection's writer, so that they cannot land inside a partly written frame.
//! - The limits on size, fragments and assembly time are set before the first byte is parsed.
//! - Parsing stops once the connection has ended, and the socket is released soon after.

use std::{
    future::poll_fn,
    io::{self, Read, Write},
    ops::ControlFlow,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use bytestring::ByteString;
use protocol::engine::Message;
use tokio::{
    sync::futures::Notified,
    task::yield_now,
    time::{Instant, Sleep, sleep_until, timeout},
};
use tokio_tungstenite::tungstenite::{
    self,
    error::CapacityError,
    protocol::{Role, WebSocketConfig, WebSocketContext},
};

use super::{RATE_MIN, backlog::Backlog, frames::FrameTracker, must_shed_upload, size_limit_reason};
use crate::{
    metrics::RejectReason,
    shard::{Shard, ws_writer::WireHandle},
    util::{clock, conn_key::ConnKey},
};

/// The minimum size of a parser's read buffer. It grows while a larger message is read.
const PARSE_BYTES: usize = 1_000;

/// One fragment beyond `limits.fragments` is allowed per this many bytes, because browsers and libraries split large
/// messages by size.
const BYTES_PER_FRAGMENT: usize = 4_096;

/// How long a client has to close its side after the node has closed its own. Closing the socket at once, with input
/// still in flight, would make the client's kernel discard the node's final frames.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts reading a connection's WebSocket. `rest` holds the bytes that arrived together with the upgrade request.
pub(crate) fn start(shard: &Rc<Shard>, key: ConnKey, line: Rc<WireHandle>, rest: &[u8]) {
    let mut inbound = Inbound { shard: shard.clone(), key, incomplete: None, backlog: Backlog::default() };
    let flow = inbound.parse(&line, rest, false);
    shard.spawn_untracked(inbound.run(line, flow));
}

/// Whether reading continues. `Break(None)` means that the node ended the connection. Otherwise the client ended it,
/// and the pair holds whether the close was clean and the close code to send after a protocol violation.
type ReadFlow = ControlFlow<Option<(bool, Option<u16>)>>;

/// The read state of one WebSocket. There is one per client, so keep it small.
struct Inbound {
    shard: Rc<Shard>,
    key: ConnKey,
    /// The parser, present only while a message is incomplete.
    incomplete: Option<Box<Parser>>,
    backlog: Backlog,
}

impl Inbound {
    /// Reads until the connection ends. Cancel safe: dropping the future leaves the connection without a reader, which
    /// the shard does only when it stops.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` keeps its arguments twice")]
    fn run(mut self, line: Rc<WireHandle>, mut flow: ReadFlow) -> impl Future<Output = ()> {
        async move {
            {
                let mut end = pin!(line.end());
                while flow.is_continue() {
                    if self.backlog.should_yield() || self.shard.needs_turn() {
                        yield_now().await;
                    }
                    flow = poll_fn(|cx| self.poll_read(&line, end.as_mut(), cx)).await;
                }
            }
            if let ControlFlow::Break(Some((clean, code))) = flow {
                self.shard.with(|gateway| gateway.handle_websocket_closed(self.key, &line, clean, code, clock::now()));
            }
            self.shard.spawn(async move {
                let _ = timeout(CLOSE_TIMEOUT, line.discard()).await;
            });
        }
    }

    /// Performs one read, unless the connection ends or an incomplete message times out first.
    fn poll_read(
        &mut self,
        line: &Rc<WireHandle>,
        end: Pin<&mut Notified<'_>>,
        cx: &mut Context<'_>,
    ) -> Poll<ReadFlow> {
        if line.has_ended() {
            return Poll::Ready(ControlFlow::Break(None));
        }
        if line.is_paused(cx.waker()) {
            // The node itself paused reading, so the wait must not count as a stalled message or as a backlog.
            self.backlog.clear();
            if let Some(parser) = &mut self.incomplete {
                parser.deadline = None;
            }
            return end.poll(cx).map(|()| ControlFlow::Break(None));
        }
        match line.tcp().poll_read_ready(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(self.read(line)),
            Poll::Ready(Err(_)) => Poll::Ready(ControlFlow::Break(Some((false, None)))),
            Poll::Pending if self.incomplete.as_mut().is_some_and(|parser| parser.poll_overdue(cx).is_ready()) => {
                Poll::Ready(self.reject(RejectReason::Assembly))
            }
            Poll::Pending => end.poll(cx).map(|()| ControlFlow::Break(None)),
        }
    }

    /// Reads and parses the available bytes, if any.
    fn read(&mut self, line: &Rc<WireHandle>) -> ReadFlow {
        let shard = self.shard.clone();
        shard.with_scratch(|scratch| match line.tcp().try_read(scratch) {
            Ok(0) => ControlFlow::Break(Some((false, None))),
            Ok(read) => {
                let left = read == scratch.len() || line.tcp().has_ciphertext();
                let late = self.backlog.record_read(left, clock::now)
                    && !shard.context().settings().client_limits.paces_messages();
                let flow = self.parse(line, &scratch[..read], late);
                // The time that one large message takes to arrive does not count as a backlog.
                if self.incomplete.as_ref().is_some_and(|parser| parser.pending > scratch.len()) {
                    self.backlog.clear();
                }
                flow
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.backlog.clear();
                ControlFlow::Continue(())
            }
            // The TCP user timeout expired: the client accepted none of the data written to it.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                shard.with(|gateway| gateway.handle_stalled(self.key, line, clock::now()));
                ControlFlow::Break(None)
            }
            Err(_) => ControlFlow::Break(Some((false, None))),
        })
    }

    /// Counts the rejection and closes the connection with code 1008 (policy violation).
    fn reject(&self, why: RejectReason) -> ReadFlow {
        self.shard.context().metrics.rejected.of(why).inc();
        ControlFlow::Break(Some((false, Some(1008))))
    }

    /// Parses `bytes` and passes each complete message to the shard. `late` means that the bytes waited too long in the
    /// client's backlog, so their requests are refused.
    fn parse(&mut self, line: &Rc<WireHandle>, bytes: &[u8], late: bool) -> ReadFlow {
        if bytes.is_empty() {
            return ControlFlow::Continue(());
        }
        let Inbound { shard, key, incomplete, .. } = self;
        if incomplete.is_some() {
            shard.note_progress(*key, clock::now());
        }
        let mut parser = incomplete.take().unwrap_or_else(|| Box::new(Parser::new(bytes.len())));
        parser.frames.advance(bytes);
        parser.received = parser.received.saturating_add(bytes.len());
        parser.pending += bytes.len();
        if must_shed_upload(parser.pending, shard.context()) {
            shard.context().metrics.rejected.of(RejectReason::Memory).inc();
            return ControlFlow::Break(Some((false, Some(1013))));
        }
        let fragments = parser.frames.most_fragments().saturating_sub(parser.received / BYTES_PER_FRAGMENT);
        if fragments > 1 && fragments > shard.context().settings().config.limits.fragments {
            return self.reject(RejectReason::Fragments);
        }
        parser.set_max_size(shard.message_max(*key));
        let mut stream = Stream { bytes, shard, key: *key, line };
        while !line.has_ended() {
            match parser.next(&mut stream) {
                Ok(Some(message)) => {
                    let bytes = message.len();
                    let Some(message) = message_of(message) else { continue };
                    shard.receive(bytes, late, |gateway| {
                        gateway.handle_websocket_message(*key, line, message, clock::now());
                    });
                    (parser.deadline, parser.pending) = (None, 0);
                    parser.set_max_size(shard.message_max(*key));
                }
                Ok(None) if parser.frames.is_at_boundary() => return ControlFlow::Continue(()),
                Ok(None) => {
                    parser.extend_deadline(bytes.len(), shard.context().settings().config.limits.assembly_timeout);
                    *incomplete = Some(parser);
                    return ControlFlow::Continue(());
                }
                Err(error) => {
                    if matches!(error, tungstenite::Error::Capacity(_)) {
                        shard.context().metrics.rejected.of(size_limit_reason(parser.max, shard.context())).inc();
                    }
                    return ControlFlow::Break(Some(close_status(&error)));
                }
            }
        }
        ControlFlow::Break(None)
    }
}

/// A WebSocket frame parser (RFC 6455) with the limits of the current message.
struct Parser {
    context: WebSocketContext,
    frames: FrameTracker,
    /// The maximum message size in bytes.
    max: usize,
    /// Bytes passed to this parser.
    received: usize,
    /// The bytes read since the last complete message.
    pending: usize,
    /// When the message must be complete.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl Parser {
    /// Creates a parser whose buffer is sized for a first input of `bytes`.
    fn new(bytes: usize) -> Parser {
        let mut config = WebSocketConfig::default();
        config.read_buffer_size = bytes.max(PARSE_BYTES);
        config.write_buffer_size = 0;
        // Only pongs and the echo of a close are written, each at once.
        config.max_write_buffer_size = 4 * 1024;
        let context = WebSocketContext::new(Role::Server, Some(config));
        Parser { context, frames: FrameTracker::default(), max: 0, received: 0, pending: 0, deadline: None }
    }

    /// Sets the maximum message size in bytes.
    fn set_max_size(&mut self, max: usize) {
        if std::mem::replace(&mut self.max, max) != max {
            self.context.set_config(|config| {
                config.max_message_size = Some(max);
                config.max_frame_size = Some(max);
            });
        }
    }

    /// Extends the deadline of an incomplete message by the time that `bytes` take at `RATE_MIN`, to at most
    /// `assembly_timeout` from now.
    fn extend_deadline(&mut self, bytes: usize, assembly_timeout: Duration) {
        #[expect(clippy::cast_precision_loss, reason = "a read has some kilobytes")]
        let earned = Duration::from_secs_f64(bytes as f64 / RATE_MIN);
        let latest = Instant::from_std(clock::now()) + assembly_timeout;
        match &mut self.deadline {
            Some(deadline) => {
                let later = (deadline.deadline() + earned).min(latest);
                deadline.as_mut().reset(later);
            }
            None => self.deadline = Some(Box::pin(sleep_until(latest))),
        }
    }

    /// Ready when the deadline of the incomplete message has passed.
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.deadline.as_mut().map_or(Poll::Pending, |deadline| deadline.as_mut().poll(cx))
    }

    /// Returns the next message or control frame, or `None` when the available bytes are used up.
    fn next(&mut self, stream: &mut (impl Read + Write)) -> Result<Option<tungstenite::Message>, tungstenite::Error> {
        match self.context.read(stream) {
            Ok(message) => Ok(Some(message)),
            Err(tungstenite::Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn message_of(message: tungstenite::Message) -> Option<Message> {
    match message {
        tungstenite::Message::Text(text) => ByteString::try_from(Bytes::from(text)).ok().map(Message::Text),
        tungstenite::Message::Binary(data) => Some(Message::Binary(data)),
        // tungstenite replies to control frames itself, and the next read reports a close.
        tungstenite::Message::Ping(_)
        | tungstenite::Message::Pong(_)
        | tungstenite::Message::Close(_)
        | tungstenite::Message::Frame(_) => None,
    }
}

/// Maps an error to whether the close was clean, and to the close code (RFC 6455, 7.4.1) for a protocol violation.
fn close_status(error: &tungstenite::Error) -> (bool, Option<u16>) {
    match error {
        tungstenite::Error::ConnectionClosed | tungstenite::Error::AlreadyClosed => (true, None),
        tungstenite::Error::Capacity(CapacityError::MessageTooLong { .. } | CapacityError::TooManyHeaders) => {
            (false, Some(1009))
        }
        tungstenite::Error::Protocol(tungstenite::error::ProtocolError::ResetWithoutClosingHandshake) => (false, None),
        tungstenite::Error::Protocol(_) => (false, Some(1002)),
        tungstenite::Error::Utf8(_) => (false, Some(1007)),
        tungstenite::Error::Io(_)
        | tungstenite::Error::WriteBufferFull(_)
        | tungstenite::Error::AttackAttempt
        | tungstenite::Error::Url(_)
        | tungstenite::Error::Http(_)
        | tungstenite::Error::HttpFormat(_)
        | tungstenite::Error::Tls(_) => (false, None),
    }
}

/// The stream given to tungstenite. Reads return bytes already received, and writes go to the connection's writer.
struct Stream<'a> {
    bytes: &'a [u8],
    shard: &'a Shard,
    key: ConnKey,
    line: &'a Rc<WireHandle>,
}

impl Read for Stream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { self.bytes.read(buffer) }
    }
}

impl Write for Stream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.shard.with(|gateway| gateway.clients_mut().write_control(self.key, self.line, bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use protocol::engine::frame::{Opcode, put_masked};

    use super::*;

    /// A stream that returns the given bytes and discards writes.
    struct InputOnly<'a>(&'a [u8]);

    impl Read for InputOnly<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if self.0.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { self.0.read(buffer) }
        }
    }

    impl Write for InputOnly<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Parses like `Inbound`, which keeps a parser only while a message is incomplete.
    fn read(kept: &mut Option<Parser>, bytes: &[u8]) -> Vec<tungstenite::Message> {
        let mut parser = kept.take().unwrap_or_else(|| Parser::new(bytes.len()));
        parser.frames.advance(bytes);
        parser.set_max_size(1_000_000);
        let mut given = InputOnly(bytes);
        let messages = std::iter::from_fn(|| parser.next(&mut given).unwrap()).collect();
        *kept = Some(parser).filter(|parser| !parser.frames.is_at_boundary());
        messages
    }

    #[test]
    fn any_split_yields_the_same_messages_and_no_parser_remains_between_them() {
        let payloads = [0, 126, 125, 4_000, 70_000, 1, 2];
        let (mut bytes, mut borders) = (Vec::new(), vec![0]);
        for (payload, opcode) in payloads.iter().zip([Opcode::Text, Opcode::Binary, Opcode::Ping].iter().cycle()) {
            put_masked(&mut bytes, *opcode, &[&vec![b'x'; *payload]], [1, 2, 3, 4]);
            borders.push(bytes.len());
        }
        let cuts = (0..bytes.len()).filter(|cut| cut % 977 == 0 || borders.iter().any(|at| at.abs_diff(*cut) < 16));
        for cut in cuts {
            let mut kept = None;
            let mut messages = read(&mut kept, &bytes[..cut]);
            assert_eq!(kept.is_none(), borders.contains(&cut), "split at {cut}");
            messages.extend(read(&mut kept, &bytes[cut..]));
            assert!(kept.is_none(), "split at {cut}");
            assert!(messages.iter().map(tungstenite::Message::len).eq(payloads), "split at {cut}");
        }
    }

    #[test]
    fn a_fragmented_message_is_reassembled_and_no_parser_remains() {
        let (mut kept, mut messages) = (None, Vec::new());
        for frame in [&b"\x01\x82\0\0\0\0he"[..], b"\x89\x80\0\0\0\0", b"\x80\x83\0\0\0\0llo"] {
            assert!(messages.len() < 2);
            messages.extend(read(&mut kept, frame));
        }
        assert!(kept.is_none());
        let expected = [tungstenite::Message::Ping(Bytes::new()), tungstenite::Message::text("hello")];
        assert_eq!(messages, expected);
    }

    /// Every idle client costs one read task and one `Connection`. `cargo xtask idle` measures the total memory per
    /// client.
    #[test]
    fn the_state_of_an_idle_client_is_small() {
        fn size_of_future<A, B, C, F: Future>(_: impl Fn(A, B, C) -> F) -> usize {
            size_of::<F>()
        }
        let (task, connection) = (size_of_future(Inbound::run), size_of::<crate::shard::connection::Connection>());
        // The runtime adds 104 bytes to a task and rounds up to a multiple of 128.
        assert!(task <= 152 && connection <= 704, "a task of {task} bytes and a connection of {connection}");
    }
}
