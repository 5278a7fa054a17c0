//! The read half of a WebSocket: reads available bytes, parses them and passes the messages to the shard.
//!
//! Invariants:
//! - An idle client has no buffer and no parser. Reads use a buffer shared by all clients of the thread, and a parser
//!   lives only while a message is incomplete.
//! - Nothing is written to the socket here. Frames from tungstenite (a pong, the echo of a close) go through the
//!   connection's writer, so that they cannot land inside a partly written frame.
//! - The limits on size, fragments and assembly time are set before the first byte is parsed.
//! - A few compressed bytes can hold many large messages. The reader yields between them, and then obeys a pause.
//! - Parsing stops once the connection has ended, and the socket is released soon after.

use std::{
    future::poll_fn,
    io::{self, Read, Write},
    ops::ControlFlow,
    pin::pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use tokio::{task::yield_now, time::timeout};

use super::{
    backlog::Backlog,
    inflate::{Budget, Inflation},
    must_shed_upload,
    parser::{Inflater, ParseError, Parser},
    size_limit_reason,
};
use crate::{
    metrics::{Direction, RejectReason},
    shard::{Shard, ws_writer::WireHandle},
    util::{clock, conn_key::ConnKey},
};

/// How long a client has to close its side after the node has closed its own. Closing the socket at once, with input
/// still in flight, would make the client's kernel discard the node's final frames.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts reading a connection's WebSocket. `rest` holds the bytes that arrived together with the upgrade request.
pub(crate) fn start(shard: &Rc<Shard>, key: ConnKey, line: Rc<WireHandle>, rest: &[u8]) {
    let mut inbound = Box::new(Inbound { shard: shard.clone(), key, incomplete: None, backlog: Backlog::default() });
    match inbound.parse(&line, &mut rest.to_vec(), false) {
        ControlFlow::Continue(()) => shard.spawn_untracked(inbound.run(line)),
        ControlFlow::Break(end) => inbound.finish(&line, end),
    }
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
    ///
    /// The future holds two pointers and no more, because the runtime allocates tasks in multiples of 128 bytes.
    fn run(mut self: Box<Inbound>, line: Rc<WireHandle>) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            loop {
                if let ControlFlow::Break(end) = ready!(self.poll_read(&line, cx)) {
                    self.finish(&line, end);
                    return Poll::Ready(());
                }
                let inflates = self.incomplete.as_ref().is_some_and(|parser| parser.is_inflating());
                if inflates || self.backlog.should_yield() || self.shard.needs_turn() {
                    // The first poll schedules this task again, after the runtime has checked for I/O.
                    ready!(pin!(yield_now()).poll(cx));
                }
            }
        })
    }

    /// Reports that the client has ended the connection, if it has, and waits for it to close its side.
    fn finish(&self, line: &Rc<WireHandle>, end: Option<(bool, Option<u16>)>) {
        if let Some((clean, code)) = end {
            self.shard.with(|gateway| gateway.handle_websocket_closed(self.key, line, clean, code, clock::now()));
        }
        let line = line.clone();
        self.shard.spawn(async move {
            let _ = timeout(CLOSE_TIMEOUT, line.discard()).await;
        });
    }

    /// Performs one read, unless the connection ends or an incomplete message times out first.
    fn poll_read(&mut self, line: &Rc<WireHandle>, cx: &mut Context<'_>) -> Poll<ReadFlow> {
        if line.has_ended() {
            return Poll::Ready(ControlFlow::Break(None));
        }
        if line.is_paused() {
            // The node itself paused reading, so the wait must not count as a stalled message or as a backlog.
            self.backlog.clear();
            if let Some(parser) = &mut self.incomplete {
                parser.clear_deadline();
            }
            line.register_reader(cx.waker());
            return Poll::Pending;
        }
        if let Some(mut parser) = self.incomplete.take_if(|parser| parser.is_inflating()) {
            let (unread, late) = parser.resume();
            return Poll::Ready(self.deliver(parser, line, &unread, late));
        }
        match line.tcp().poll_read_ready(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(self.read(line)),
            Poll::Ready(Err(_)) => Poll::Ready(ControlFlow::Break(Some((false, None)))),
            Poll::Pending if self.incomplete.as_mut().is_some_and(|parser| parser.poll_overdue(cx).is_ready()) => {
                Poll::Ready(self.reject(RejectReason::Assembly))
            }
            Poll::Pending => {
                line.register_reader(cx.waker());
                Poll::Pending
            }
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
                let flow = self.parse(line, &mut scratch[..read], late);
                // The time that one large message takes to arrive does not count as a backlog.
                if self.incomplete.as_ref().is_some_and(|parser| parser.pending_bytes() > scratch.len()) {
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
    fn parse(&mut self, line: &Rc<WireHandle>, bytes: &mut [u8], late: bool) -> ReadFlow {
        if bytes.is_empty() {
            return ControlFlow::Continue(());
        }
        let Inbound { shard, key, incomplete, .. } = self;
        if incomplete.is_some() {
            shard.note_progress(*key, clock::now());
        }
        let mut parser = incomplete.take().unwrap_or_else(|| Box::new(Parser::new(bytes.len())));
        parser.note_input(bytes, line.window().is_some());
        let fragments = parser.counted_fragments();
        if fragments > 1 && fragments > shard.context().settings().config.limits.fragments {
            return self.reject(RejectReason::Fragments);
        }
        self.deliver(parser, line, bytes, late)
    }

    /// Passes the parser's complete messages to the shard, and keeps the parser if it has more to do.
    fn deliver(&mut self, mut parser: Box<Parser>, line: &Rc<WireHandle>, bytes: &[u8], late: bool) -> ReadFlow {
        let Inbound { shard, key, incomplete, .. } = self;
        if must_shed_upload(parser.pending_bytes(), shard.context()) {
            shard.context().metrics.rejected.of(RejectReason::Memory).inc();
            return ControlFlow::Break(Some((false, Some(1013))));
        }
        let (mut stream, mut budget) = (Stream { bytes, shard, key: *key, line }, Budget::default());
        while !line.has_ended() {
            let max = shard.message_max(*key);
            parser.set_max_size(max);
            match parser.next(&mut stream, &**shard, &mut budget) {
                Ok(Some(message)) => shard.receive(message.len(), late, |gateway| {
                    gateway.handle_websocket_message(*key, line, message, clock::now());
                }),
                Ok(None) if parser.is_inflating() => {
                    parser.suspend(stream.bytes, late);
                    *incomplete = Some(parser);
                    return ControlFlow::Continue(());
                }
                Ok(None) if parser.is_at_boundary() => return ControlFlow::Continue(()),
                Ok(None) => {
                    parser.extend_deadline(bytes.len(), shard.context().settings().config.limits.assembly_timeout);
                    *incomplete = Some(parser);
                    return ControlFlow::Continue(());
                }
                Err(ParseError::Closed { clean }) => return ControlFlow::Break(Some((clean, None))),
                Err(ParseError::Violation(code)) => return ControlFlow::Break(Some((false, Some(code)))),
                Err(ParseError::TooLarge) => {
                    shard.context().metrics.rejected.of(size_limit_reason(max, shard.context())).inc();
                    return ControlFlow::Break(Some((false, Some(1009))));
                }
            }
        }
        ControlFlow::Break(None)
    }
}

impl Inflater for Shard {
    fn begin(&self, compressed: Bytes) -> Inflation {
        Inflation::new(compressed, self.take_decompressor())
    }

    fn finish(&self, inflation: Inflation) -> Bytes {
        let ((compressed, uncompressed), metrics) = (inflation.sizes(), &self.context().metrics);
        metrics.compressed_bytes.of(Direction::In).inc_by(compressed as u64);
        metrics.uncompressed_bytes.of(Direction::In).inc_by(uncompressed as u64);
        let (message, decompressor) = inflation.finish();
        self.keep_decompressor(decompressor);
        message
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
    use super::*;

    /// Every idle client costs one read task and one `Connection`. `cargo xtask idle` measures the total memory per
    /// client.
    #[test]
    fn the_state_of_an_idle_client_is_small() {
        fn size_of_future<A, B, F: Future>(_: impl Fn(A, B) -> F) -> usize {
            size_of::<F>()
        }
        let (task, connection) = (size_of_future(Inbound::run), size_of::<crate::shard::connection::Connection>());
        // The runtime adds 104 bytes to a task and rounds up to a multiple of 128.
        assert!(task <= 24 && connection <= 704, "a task of {task} bytes and a connection of {connection}");
    }
}
