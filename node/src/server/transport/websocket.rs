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
    io::{self, Read, Write},
    ops::ControlFlow,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{
    backlog::Backlog,
    inflate::{Budget, Inflation},
    must_shed_upload,
    parser::{Inflater, ParseError, Parser},
    size_limit_reason,
};
use crate::{
    formats::conn_key::ConnKey,
    metrics::{Direction, RejectReason},
    runtime::clock,
    shard::{Shard, connection::ws_writer::WireHandle, trace::causes},
    trace::Cause,
};

/// How long a client has to close its side after the node has closed its own. Closing the socket at once, with input
/// still in flight, would make the client's kernel discard the node's final frames.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether reading continues. `Break(None)` means that the node ended the connection. Otherwise the client ended it,
/// and the pair holds whether the close was clean and the close code to send after a protocol violation.
type ReadFlow<T = ()> = ControlFlow<Option<(bool, Option<u16>)>, T>;

/// The state of a socket, as far as the poller has reported it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Readiness {
    /// A read may return data.
    pub(super) readable: bool,
    pub(super) writable: bool,
    /// Another read follows a short one. It finds the end of the stream after a hang-up, and with TLS the input behind
    /// a buffered record. Without workers it often finds the rest of a burst, which then shares the writes to a room.
    pub(super) reads_until_blocked: bool,
    /// Another read follows a short one for now, because the shard serves a large room.
    pub(super) collects_bursts: bool,
}

/// When a reader must run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// At the socket's next event, or at the reader's deadline.
    Wait,
    /// After the other ready readers.
    Again,
    /// After the shard has run a turn and checked for other input.
    Yield,
    /// Never; the socket can be closed.
    Done,
}

/// The read state of one WebSocket. There is one per client, so keep it small.
pub(super) struct Reader {
    key: ConnKey,
    line: Rc<WireHandle>,
    /// The parser, present only while a message is incomplete.
    incomplete: Option<Box<Parser>>,
    backlog: Backlog,
    /// Once the connection has ended: until when input is discarded. Boxed, so that other clients pay for a pointer.
    close_by: Option<Box<Instant>>,
}

impl Reader {
    /// Starts reading a connection's WebSocket. `rest` holds the bytes that arrived together with the upgrade request.
    pub(super) fn start(shard: &Shard, key: ConnKey, line: Rc<WireHandle>, rest: &[u8]) -> Reader {
        let mut reader = Reader { key, line, incomplete: None, backlog: Backlog::default(), close_by: None };
        if let ControlFlow::Break(end) = contain_panic(|| reader.parse(shard, &mut rest.to_vec(), false)) {
            reader.finish(shard, end);
        }
        reader
    }

    /// When the reader must run even without an event.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.close_by.as_deref().copied().or_else(|| self.incomplete.as_ref()?.deadline())
    }

    /// Performs at most one read, and resumes a lagging connection's writes. Clears what it has used up in `ready`.
    pub(super) fn step(&mut self, shard: &Shard, ready: &mut Readiness) -> Step {
        if self.close_by.is_some() {
            return self.discard(shard);
        }
        let flow = contain_panic(|| self.advance(shard, ready));
        // After the read, because only the first call on a failed socket returns the cause.
        if flow.is_continue() && std::mem::take(&mut ready.writable) && self.line.lags() {
            shard.with(|gateway| gateway.fanout().handle_writable(self.key, &self.line));
        }
        match flow {
            ControlFlow::Continue(step) => step,
            ControlFlow::Break(end) => {
                self.finish(shard, end);
                Step::Again
            }
        }
    }

    fn advance(&mut self, shard: &Shard, ready: &mut Readiness) -> ReadFlow<Step> {
        if self.line.has_ended() {
            return ControlFlow::Break(None);
        }
        if self.line.is_paused() {
            // The node itself paused reading, so the wait must not count as a stalled message or as a backlog.
            self.backlog.clear();
            if let Some(parser) = &mut self.incomplete {
                parser.clear_deadline();
            }
            return ControlFlow::Continue(Step::Wait);
        }
        if let Some(mut parser) = self.incomplete.take_if(|parser| parser.is_inflating()) {
            let (unread, late) = parser.resume();
            self.deliver(shard, parser, &unread, late)?;
        } else if ready.readable {
            self.read(shard, ready)?;
        }
        if self.incomplete.as_ref().is_some_and(|parser| parser.is_inflating()) || self.backlog.should_yield() {
            return ControlFlow::Continue(Step::Yield);
        }
        if ready.readable || self.line.is_paused() {
            return ControlFlow::Continue(Step::Again);
        }
        if self.deadline().is_some_and(|deadline| deadline <= clock::now()) {
            reject(shard, self.key, RejectReason::Assembly, 1008)?;
        }
        ControlFlow::Continue(Step::Wait)
    }

    /// Reports that the client has ended the connection, if it has, and starts waiting for it to close its side.
    fn finish(&mut self, shard: &Shard, end: Option<(bool, Option<u16>)>) {
        let now = clock::now();
        if let Some((clean, code)) = end {
            shard.with(|gateway| gateway.handle_websocket_closed(self.key, &self.line, clean, code, now));
        }
        (self.incomplete, self.close_by) = (None, Some(Box::new(now + CLOSE_TIMEOUT)));
    }

    /// Discards one read of input from a connection that has ended.
    fn discard(&self, shard: &Shard) -> Step {
        if self.deadline().is_some_and(|deadline| deadline <= clock::now()) {
            return Step::Done;
        }
        match shard.with_scratch(|scratch| self.line.tcp().try_read(scratch)) {
            Ok(1..) => Step::Again,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Step::Wait,
            Ok(0) | Err(_) => Step::Done,
        }
    }

    /// Reads and parses the available bytes, if any.
    fn read(&mut self, shard: &Shard, ready: &mut Readiness) -> ReadFlow {
        shard.with_scratch(|scratch| match self.line.tcp().try_read(scratch) {
            Ok(0) => ControlFlow::Break(Some((false, None))),
            Ok(read) => {
                let left = read == scratch.len() || self.line.tcp().has_tls_input();
                let late = self.backlog.record_read(left, clock::now)
                    && !shard.context().settings().client_limits.paces_messages();
                ready.readable = ready.reads_until_blocked || ready.collects_bursts || self.backlog.is_standing();
                let flow = self.parse(shard, &mut scratch[..read], late);
                // The time that one large message takes to arrive does not count as a backlog.
                if self.incomplete.as_ref().is_some_and(|parser| parser.pending_bytes() > scratch.len()) {
                    self.backlog.clear();
                }
                flow
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                ready.readable = false;
                self.backlog.clear();
                ControlFlow::Continue(())
            }
            // The TCP user timeout expired: the client accepted none of the data written to it.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                shard.with(|gateway| gateway.handle_stalled(self.key, &self.line, clock::now()));
                ControlFlow::Break(None)
            }
            Err(_) => ControlFlow::Break(Some((false, None))),
        })
    }

    /// Parses `bytes` and passes each complete message to the shard. `late` means that the bytes waited too long in the
    /// client's backlog, so their requests are refused.
    fn parse(&mut self, shard: &Shard, bytes: &mut [u8], late: bool) -> ReadFlow {
        if bytes.is_empty() {
            return ControlFlow::Continue(());
        }
        let Reader { key, line, incomplete, .. } = self;
        if incomplete.is_some() {
            shard.note_progress(*key, clock::now());
        }
        let mut parser = incomplete.take().unwrap_or_else(|| Box::new(Parser::new(bytes.len())));
        parser.note_input(bytes, line.window().is_some());
        let fragments = parser.counted_fragments();
        if fragments > 1 && fragments > shard.context().settings().config.limits.fragments {
            return reject(shard, *key, RejectReason::Fragments, 1008);
        }
        self.deliver(shard, parser, bytes, late)
    }

    /// Passes the parser's complete messages to the shard, and keeps the parser if it has more to do.
    fn deliver(&mut self, shard: &Shard, mut parser: Box<Parser>, bytes: &[u8], late: bool) -> ReadFlow {
        let Reader { key, line, incomplete, .. } = self;
        if must_shed_upload(parser.pending_bytes(), shard.context()) {
            return reject(shard, *key, RejectReason::Memory, 1013);
        }
        let (mut stream, mut budget) = (Stream { bytes, shard, key: *key, line }, Budget::default());
        while !line.has_ended() {
            let max = shard.message_max(*key);
            parser.set_max_size(max);
            match parser.next(&mut stream, shard, &mut budget) {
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
                Err(ParseError::TooLarge(size)) => {
                    let why = size_limit_reason(max, shard.context());
                    return reject_for(shard, *key, why, causes::too_large(why, size, max), 1009);
                }
            }
        }
        ControlFlow::Break(None)
    }
}

/// Closes the connection with code 1011 (internal error) if `read` panics, so that one client cannot end the shard.
fn contain_panic<T>(read: impl FnOnce() -> ReadFlow<T>) -> ReadFlow<T> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| {
        tracing::error!("closed a WebSocket because reading its input panicked");
        ControlFlow::Break(Some((false, Some(1011))))
    })
}

/// Counts the rejection and closes the connection with `code`.
fn reject(shard: &Shard, key: ConnKey, why: RejectReason, code: u16) -> ReadFlow {
    reject_for(shard, key, why, why.into(), code)
}

fn reject_for(shard: &Shard, key: ConnKey, why: RejectReason, cause: Cause, code: u16) -> ReadFlow {
    shard.context().metrics.rejected.of(why).inc();
    shard.with(|gateway| {
        // A session that still polls only loses its upgrade.
        if gateway.clients().get(key).is_some_and(|connection| !connection.polls()) {
            gateway.explain_close(key, cause);
        }
    });
    ControlFlow::Break(Some((false, Some(code))))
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

    /// `cargo xtask idle` measures the total memory per client.
    #[test]
    fn the_state_of_an_idle_client_is_small() {
        let sizes = [size_of::<Reader>(), size_of::<WireHandle>(), size_of::<crate::shard::connection::Connection>()];
        assert!(sizes[0] <= 40 && sizes[1] <= 64 && sizes[2] <= 512, "reader, handle and connection: {sizes:?}");
    }
}
