//! Reads and writes the frames of one link.
//!
//! Invariant: while the node does not read a link for backpressure, the worker's silence does not count.

use std::{io, sync::Arc, time::Duration};

use bytes::{Buf, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    runtime::Handle,
    sync::mpsc,
    task::yield_now,
};

use super::{
    carrier::Carrier,
    dispatch::Dispatcher,
    edits,
    liveness::{self, PING_MISSED_AFTER, UNRESPONSIVE_AFTER, note_silence},
    queries,
    socket::Stream,
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::{Direction, Metrics, WorkerLinkEnd},
    runtime::time::{sleep, timeout},
    shard::context::Context,
    worker::{
        ProtocolError,
        command::Hello,
        decode::{decode, decode_hello},
        event::Event,
        link::Link,
        notices::NoticeReader,
    },
};

/// How long a worker may be silent while an inspector is open.
const BREAKPOINT_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long a link that has ended may take to send its last frames.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of one read, and so of most batches.
const READ_BYTES: usize = 64 * 1024;
/// After this many bytes, the reader lets the shard on its thread take a turn.
const YIELD_BYTES: usize = 4 * READ_BYTES;

/// Why a link ends, with a message for the log and the worker.
pub(super) type End = (WorkerLinkEnd, String);

/// A link's connection with its buffers.
pub(super) struct Transport {
    stream: Box<dyn Stream>,
    reader: Reader,
    writer: Writer,
}

impl Transport {
    /// `rest` has been read from the stream already.
    pub(super) fn new(stream: Box<dyn Stream>, rest: &[u8]) -> Transport {
        Transport { stream, reader: Reader { buffer: rest.into(), carrier: None }, writer: Writer::default() }
    }

    pub(super) async fn read_hello(&mut self, context: &Context) -> Result<Hello, End> {
        let mut hello = loop {
            match decode_hello(&mut self.reader.buffer)? {
                Some(hello) => break hello,
                None => _ = self.reader.read(context, &mut self.stream, None).await?,
            }
        };
        if let Some(mut notices) = NoticeReader::after(&hello) {
            while !notices.read(&mut self.reader.buffer)? {
                self.reader.read(context, &mut self.stream, None).await?;
            }
            hello.lost_rooms = Some(notices.finish());
        }
        Ok(hello)
    }

    /// Prepares the transport to [run](Transport::run) on another thread.
    pub(super) fn move_to(&mut self, runtime: &Handle) {
        if let Err(error) = self.stream.move_to(runtime) {
            warn_limited!(%error, "a worker's link is slower than usual: its socket could not be moved to a shard");
        }
    }

    pub(super) fn set_carrier(&mut self, carrier: Option<Carrier>) {
        self.reader.carrier = carrier;
    }

    /// Adds a frame before those that the link has queued.
    pub(super) fn push(&mut self, event: Event<'_>) {
        event.encode(&mut self.writer.buffer);
    }

    /// Exchanges frames until the link ends. The frames that remain to be sent stay in the transport.
    pub(super) async fn run(&mut self, context: &Context, link: &Arc<Link>) {
        link.set_socket(self.stream.duplicate());
        let (mut input, mut output) = tokio::io::split(&mut self.stream);
        let ((edits, edit_queue), (queries, query_queue)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let mut dispatcher = Dispatcher::new(context, link.clone(), edits, queries);
        let write = async {
            let end = broken(&self.writer.run(link, &mut output, &context.metrics).await);
            // The last frames of a worker that has just ended may still be unread.
            sleep(FAREWELL_TIMEOUT).await;
            end
        };
        // In this set they are polled only when they are due, and not at every read.
        let others = FuturesUnordered::from_iter([
            link.ended().map(|(reason, message)| (reason, message.to_owned())).boxed(),
            liveness::watch(context, link).map(|never| match never {}).boxed(),
            write.boxed(),
            edits::run(context, link, edit_queue).boxed(),
            queries::run(context, link, query_queue).boxed(),
        ]);
        let (reason, message) = tokio::select! {
            biased;
            (Some(end), _) = others.into_future() => end,
            end = self.reader.run(context, link, &mut input, &mut dispatcher) => end,
        };
        link.end(reason, message);
        self.reader.carrier = None;
        dispatcher.finish().await;
        link.set_socket(None);
        let mut last = Vec::new();
        link.take_output(&mut last);
        self.writer.buffer.append(&mut last);
    }

    /// Sends the remaining frames, and closes the connection.
    pub(super) async fn close(mut self, metrics: &Metrics) {
        let farewell = async {
            self.writer.write_buffer(&mut self.stream, metrics).await?;
            self.stream.shutdown().await?;
            // Closing a socket that has unread input resets the connection, which can discard the last frames.
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        let _ = timeout(FAREWELL_TIMEOUT, farewell).await;
    }
}

fn broken(error: &io::Error) -> End {
    // TLS reports the end of a connection without its closing message as an error.
    let is_end = error.kind() == io::ErrorKind::UnexpectedEof;
    (WorkerLinkEnd::Closed, if is_end { "the worker closed the link".to_owned() } else { error.to_string() })
}

impl From<ProtocolError> for End {
    fn from(error: ProtocolError) -> End {
        let is_outdated = matches!(error, ProtocolError::Outdated(_));
        (if is_outdated { WorkerLinkEnd::Outdated } else { WorkerLinkEnd::Malformed }, error.to_string())
    }
}

struct Reader {
    buffer: BytesMut,
    carrier: Option<Carrier>,
}

impl Reader {
    async fn run(
        &mut self,
        context: &Context,
        link: &Link,
        input: &mut (impl AsyncRead + Unpin),
        dispatcher: &mut Dispatcher<'_>,
    ) -> End {
        let mut since_yield = 0;
        loop {
            if self.carrier.is_some() {
                context.workers.causes().backlog_passed().await;
            }
            let decoded = self.dispatch_buffered(dispatcher).await;
            // The commands before a malformed frame still take effect.
            dispatcher.flush().await;
            if let Err(error) = decoded {
                return error.into();
            }
            // Broadcasts without recipients use no budget, so nothing else would stop a flood of them.
            if since_yield >= YIELD_BYTES {
                since_yield = 0;
                yield_now().await;
            }
            let read = match link.hello().carrier {
                Some(_) => self.read_carried(context, input, link).await,
                None => self.read(context, input, Some(link)).await,
            };
            match read {
                Ok(bytes) => since_yield += bytes,
                Err(end) => return end,
            }
            if !matches!(read, Ok(READ_BYTES)) && self.buffer.len() < self.buffer.capacity() {
                dispatcher.note_drained();
            }
        }
    }

    async fn dispatch_buffered(&mut self, dispatcher: &mut Dispatcher<'_>) -> Result<(), ProtocolError> {
        if let Some(carrier) = &mut self.carrier {
            let mut commands = Vec::new();
            let forwarded = carrier.forward(&mut self.buffer, &mut commands);
            for (command, bytes) in commands {
                dispatcher.dispatch(command, bytes).await?;
            }
            return forwarded;
        }
        loop {
            let before = self.buffer.remaining();
            let Some(command) = decode(&mut self.buffer)? else { return Ok(()) };
            dispatcher.dispatch(command, before - self.buffer.remaining()).await?;
        }
    }

    /// Reads more bytes, and records on the link whether the worker has missed its pings.
    async fn read(
        &mut self,
        context: &Context,
        input: &mut (impl AsyncRead + Unpin),
        link: Option<&Link>,
    ) -> Result<usize, End> {
        let set_silent = |silent| link.into_iter().for_each(|link| note_silence(context, link, silent));
        self.make_room();
        let mut limit = context.settings().config.workers.timeout;
        let mut input = input.take(READ_BYTES as u64);
        let mut read = timeout(limit.min(PING_MISSED_AFTER), input.read_buf(&mut self.buffer)).await;
        if read.is_err() {
            link.into_iter().for_each(|link| link.silence().note_missed_ping());
            let rest = limit.min(UNRESPONSIVE_AFTER).saturating_sub(PING_MISSED_AFTER);
            read = timeout(rest, input.read_buf(&mut self.buffer)).await;
        }
        if read.is_err() {
            set_silent(true);
            limit = context.settings().worker_timeout(link.is_some_and(|link| link.hello().is_own));
            if context.application.has_inspector() {
                limit = limit.max(BREAKPOINT_MAX);
            }
            read = timeout(limit.saturating_sub(UNRESPONSIVE_AFTER), input.read_buf(&mut self.buffer)).await;
        }
        let late = |_| (WorkerLinkEnd::Timeout, format!("the worker sent nothing for {limit:?} (workers.timeout)"));
        count_read(read.map_err(late)?, &context.metrics).inspect(|_| set_silent(false))
    }

    /// Reads more bytes without a timeout, because the carrier ends the links of a worker that stays silent.
    async fn read_carried(
        &mut self,
        context: &Context,
        input: &mut (impl AsyncRead + Unpin),
        link: &Link,
    ) -> Result<usize, End> {
        if !link.silence().is_stalled() {
            note_silence(context, link, false);
        }
        self.make_room();
        link.silence().note_waiting();
        let read = input.take(READ_BYTES as u64).read_buf(&mut self.buffer).await;
        link.silence().note_read();
        if read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotConnected) {
            return Err((WorkerLinkEnd::Timeout, "the mesh no longer reaches the worker's node".to_owned()));
        }
        count_read(read, &context.metrics)
    }

    fn make_room(&mut self) {
        if self.buffer.is_empty() && self.buffer.capacity() > 4 * READ_BYTES {
            self.buffer = BytesMut::new();
        }
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            self.buffer.reserve(READ_BYTES);
        }
    }
}

fn count_read(read: io::Result<usize>, metrics: &Metrics) -> Result<usize, End> {
    match read {
        Ok(0) => Err((WorkerLinkEnd::Closed, "the worker closed the link".to_owned())),
        Ok(bytes) => {
            metrics.worker_bytes.of(Direction::In).inc_by(bytes as u64);
            Ok(bytes)
        }
        Err(error) => Err(broken(&error)),
    }
}

#[derive(Default)]
struct Writer {
    buffer: Vec<u8>,
    /// The bytes of `buffer` that have been sent.
    written: usize,
}

impl Writer {
    /// Sends the link's frames until a write fails. Cancel safe: no byte is lost or repeated.
    async fn run(&mut self, link: &Link, output: &mut (impl AsyncWrite + Unpin), metrics: &Metrics) -> io::Error {
        loop {
            if let Err(error) = self.write_buffer(output, metrics).await {
                return error;
            }
            link.note_written();
            link.flushed().await;
            link.take_output(&mut self.buffer);
        }
    }

    async fn write_buffer(&mut self, output: &mut (impl AsyncWrite + Unpin), metrics: &Metrics) -> io::Result<()> {
        while self.written < self.buffer.len() {
            let bytes = output.write(&self.buffer[self.written..]).await?;
            if bytes == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.written += bytes;
            metrics.worker_bytes.of(Direction::Out).inc_by(bytes as u64);
        }
        self.written = 0;
        self.buffer.clear();
        self.buffer.shrink_to(4 * READ_BYTES);
        output.flush().await
    }
}
