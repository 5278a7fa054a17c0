//! One worker's link, from its `HELLO` to its end.
//!
//! Invariants:
//! - The shards learn of a link before its first command, and of its end after its last.
//! - Whatever a worker sends, and however slowly it reads, only its own link ends. The exception is a flood of bulk
//!   operations: their notifications cannot be dropped, and can overflow the queue of a worker that reads too slowly.
//! - While the node does not read a link for backpressure, the worker's silence does not count.

use std::{io, sync::Arc, time::Duration};

use bytes::{Buf, BytesMut};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use super::{
    directory::Directory,
    dispatch::Dispatcher,
    edits, queries,
    socket::{LinkSocket, ReadHalf, WriteHalf},
    vetting::Vetting,
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::{Direction, Metrics, WorkerLinkEnd},
    runtime::clock,
    shard::{context::Context, message::Message},
    state::shutdown::Urgency,
    worker::{
        ProtocolError,
        batch::WorkerMessage,
        command::Hello,
        decode::{decode, decode_hello},
        event::Event,
        link::Link,
    },
};

const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A worker with revision 2 avoids a node that has missed a few of these pings.
const QUICK_PING_INTERVAL: Duration = Duration::from_millis(250);
/// A worker that has been silent for this long gets new connections only if no other is responsive.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(5);
/// How often the list of nodes is compared with the one that the worker has.
const CLUSTER_INTERVAL: Duration = Duration::from_millis(200);
/// How long a link that has ended may take to send its last frames.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of one read, and so of most batches.
const READ_BYTES: usize = 64 * 1024;

/// Why a link ends, with a message for the log and the worker.
type End = (WorkerLinkEnd, String);

/// Serves a link until it ends.
pub(super) async fn serve(context: &Context, socket: LinkSocket) {
    let LinkSocket { input: socket_in, output: socket_out, rest, local, remote } = socket;
    let mut reader = Reader { socket: socket_in, buffer: BytesMut::from(&rest[..]), context };
    let mut writer = Writer { socket: socket_out, buffer: Vec::new(), written: 0, metrics: &context.metrics };
    let hello = tokio::select! {
        hello = reader.hello() => hello,
        () = context.workers.closing().cancelled() => return,
    };
    let (reason, message) = match hello {
        Ok(mut hello) => {
            hello.addresses = Some((remote.ip(), local.ip()));
            tracing::info!(worker = hello.id, name = hello.name, %remote, standby = hello.standby, "worker linked");
            run(context, hello, Directory::new(local.ip()), &mut reader, &mut writer).await
        }
        Err(end) => end,
    };
    context.metrics.worker_links_ended.of(reason).inc();
    if matches!(reason, WorkerLinkEnd::Closed | WorkerLinkEnd::Shutdown) {
        tracing::info!(%remote, reason = message, "worker link ended");
    } else {
        warn_limited!(%remote, reason = message, "ending a worker link");
    }
    if !matches!(reason, WorkerLinkEnd::Closed | WorkerLinkEnd::Shutdown) {
        Event::Error(&message).encode(&mut writer.buffer);
    }
    let farewell = async {
        writer.write_buffer().await?;
        writer.socket.shutdown().await?;
        // Closing a socket that has unread input resets the connection, which can discard the last frames.
        tokio::io::copy(&mut reader.socket, &mut tokio::io::sink()).await
    };
    let _ = timeout(FAREWELL_TIMEOUT, farewell).await;
}

/// Runs a link after its `HELLO`. The frames that remain to be sent are left in the writer's buffer.
async fn run(
    context: &Context,
    hello: Hello,
    directory: Directory,
    reader: &mut Reader<'_>,
    writer: &mut Writer<'_>,
) -> End {
    if let Some(Err(why)) = hello.profile.as_ref().map(|profile| Vetting(context).accept(&hello.id, profile)) {
        return (WorkerLinkEnd::Malformed, why);
    }
    // Written directly, because other tasks can queue frames as soon as the link is registered.
    Event::Welcome(&welcome(context)).encode(&mut writer.buffer);
    begin_journal(context, &hello);
    let link = context.workers.insert(hello, context.settings().session.max_payload);
    context.shards.iter().for_each(|shard| shard.send(Message::Worker(WorkerMessage::Linked(link.clone()))));
    Vetting(context).review();
    context.metrics.workers.inc();
    let ((edits, edit_queue), (queries, query_queue)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let (reason, message) = tokio::select! {
        biased;
        (reason, message) = link.ended() => (reason, message.to_owned()),
        () = context.workers.closing().cancelled() => (WorkerLinkEnd::Shutdown, "the node is shutting down".to_owned()),
        end = ping(&link) => end,
        end = announce(context, &link, directory) => end,
        end = async {
            let end = broken(&writer.run(&link).await);
            // The last frames of a worker that has just ended may still be unread.
            sleep(FAREWELL_TIMEOUT).await;
            end
        } => end,
        end = edits::run(context, &link, edit_queue) => end,
        end = queries::run(context, &link, query_queue) => end,
        end = reader.run(&link, Dispatcher::new(context, link.clone(), edits, queries)) => end,
    };
    link.end(reason, &message);
    context.workers.remove(link.id());
    context.workers.journal().unlink(link.hello().source(), clock::wall_us());
    if link.unconfirmed() > 0 && reason != WorkerLinkEnd::Shutdown {
        context.metrics.worker_packets_unconfirmed.inc_by(link.unconfirmed());
        warn_limited!(
            packets = link.unconfirmed(),
            "a worker's link ended; its last client packets may not have been handled"
        );
    }
    context.shards.iter().for_each(|shard| shard.send(Message::Worker(WorkerMessage::Unlinked(link.id()))));
    Vetting(context).review();
    context.metrics.workers.dec();
    let mut last = Vec::new();
    link.take_output(&mut last);
    writer.buffer.append(&mut last);
    (reason, message)
}

fn begin_journal(context: &Context, hello: &Hello) {
    let (journal, settings) = (context.workers.journal(), context.settings());
    if hello.recovery_ms > 0 {
        journal.retain_for(settings.worker_retention(hello.recovery_ms), clock::wall_us());
    }
    if hello.is_revised() {
        journal.link(hello.source(), hello.position);
    }
}

fn welcome(context: &Context) -> Value {
    let settings = context.settings();
    let (socketio, origins) = (&settings.config.socketio, &settings.config.server.allowed_origins);
    let origins: Vec<&str> =
        origins.any.then_some("*").into_iter().chain(origins.exact.iter().map(String::as_str)).collect();
    json!({
        "node": context.node.0,
        "generation": context.generation,
        "name": settings.config.cluster.node,
        "settings": {
            "path": socketio.path,
            "cors_origins": origins,
            "max_payload": socketio.max_payload.bytes(),
            "ping_interval_ms": socketio.ping_interval.as_millis(),
            "ping_timeout_ms": socketio.ping_timeout.as_millis(),
            "allow_eio3": socketio.allow_eio3,
            "parser": "default",
            "recovery_window_ms": settings.config.workers.recovery_window.as_millis(),
            "redis": context.outbound.is_some(),
            "history": settings.config.workers.history,
        },
    })
}

/// Sends `PING`. Never returns.
async fn ping(link: &Link) -> End {
    loop {
        sleep(if link.hello().is_revised() { QUICK_PING_INTERVAL } else { PING_INTERVAL }).await;
        link.send(Event::Ping);
    }
}

/// Sends `CLUSTER` whenever it changes. Never returns.
async fn announce(context: &Context, link: &Link, mut directory: Directory) -> End {
    let (mut links, mut sent) = (context.workers.subscribe(), Value::Null);
    let mut draining = false;
    let mut checks = interval(CLUSTER_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = checks.tick() => directory.refresh(context).await,
            _ = links.changed() => {}
            () = context.shutdown.reaches(Urgency::Paced), if !draining => draining = true,
        }
        let linked = links.borrow_and_update().clone();
        let ids = |keep: fn(&Hello) -> bool| -> Vec<&str> {
            linked.iter().map(|link| link.hello()).filter(|hello| keep(hello)).map(|hello| &*hello.id).collect()
        };
        let cluster = json!({
            "nodes": directory.nodes(),
            "workers": ids(|_| true),
            "revised": ids(Hello::is_revised),
            "guarded": context.workers.facts().is_guarded(),
            "draining": draining,
        });
        if cluster != sent && !directory.nodes().is_empty() {
            link.send(Event::Cluster(&cluster));
            sent = cluster;
        }
    }
}

fn broken(error: &io::Error) -> End {
    // TLS reports the end of a connection without its closing message as an error.
    let is_end = error.kind() == io::ErrorKind::UnexpectedEof;
    (WorkerLinkEnd::Closed, if is_end { "the worker closed the link".to_owned() } else { error.to_string() })
}

impl From<ProtocolError> for End {
    fn from(error: ProtocolError) -> End {
        (WorkerLinkEnd::Malformed, error.to_string())
    }
}

struct Reader<'a> {
    socket: ReadHalf,
    buffer: BytesMut,
    context: &'a Context,
}

impl Reader<'_> {
    async fn hello(&mut self) -> Result<Hello, End> {
        loop {
            match decode_hello(&mut self.buffer)? {
                Some(hello) => return Ok(hello),
                None => self.read(|_| {}).await?,
            }
        }
    }

    async fn run(&mut self, link: &Arc<Link>, mut dispatcher: Dispatcher<'_>) -> End {
        loop {
            let decoded = self.dispatch_buffered(&mut dispatcher).await;
            // The commands before a malformed frame still take effect.
            dispatcher.flush().await;
            if let Err(error) = decoded {
                return error.into();
            }
            if let Err(end) = self.read(|silent| link.set_silent(silent)).await {
                return end;
            }
        }
    }

    async fn dispatch_buffered(&mut self, dispatcher: &mut Dispatcher<'_>) -> Result<(), ProtocolError> {
        loop {
            let before = self.buffer.remaining();
            let Some(command) = decode(&mut self.buffer)? else { return Ok(()) };
            dispatcher.dispatch(command, before - self.buffer.remaining()).await?;
        }
    }

    /// Reads more bytes, and reports through `set_silent` whether the worker has missed its pings.
    async fn read(&mut self, set_silent: impl Fn(bool)) -> Result<(), End> {
        if self.buffer.is_empty() && self.buffer.capacity() > 4 * READ_BYTES {
            self.buffer = BytesMut::new();
        }
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            self.buffer.reserve(READ_BYTES);
        }
        let limit = self.context.settings().config.workers.timeout;
        let mut socket = (&mut self.socket).take(READ_BYTES as u64);
        let mut read = timeout(limit.min(UNRESPONSIVE_AFTER), socket.read_buf(&mut self.buffer)).await;
        if read.is_err() {
            set_silent(true);
            read = timeout(limit.saturating_sub(UNRESPONSIVE_AFTER), socket.read_buf(&mut self.buffer)).await;
        }
        match read {
            Ok(Ok(0)) => Err((WorkerLinkEnd::Closed, "the worker closed the link".to_owned())),
            Ok(Ok(bytes)) => {
                set_silent(false);
                self.context.metrics.worker_bytes.of(Direction::In).inc_by(bytes as u64);
                Ok(())
            }
            Ok(Err(error)) => Err(broken(&error)),
            Err(_) => Err((WorkerLinkEnd::Timeout, format!("the worker sent nothing for {limit:?} (workers.timeout)"))),
        }
    }
}

struct Writer<'a> {
    socket: WriteHalf,
    buffer: Vec<u8>,
    /// The bytes of `buffer` that have been sent.
    written: usize,
    metrics: &'a Metrics,
}

impl Writer<'_> {
    /// Sends the link's frames until a write fails. Cancel safe: no byte is lost or repeated.
    async fn run(&mut self, link: &Link) -> io::Error {
        loop {
            if let Err(error) = self.write_buffer().await {
                return error;
            }
            link.flushed().await;
            link.take_output(&mut self.buffer);
        }
    }

    async fn write_buffer(&mut self) -> io::Result<()> {
        while self.written < self.buffer.len() {
            let bytes = self.socket.write(&self.buffer[self.written..]).await?;
            if bytes == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.written += bytes;
            self.metrics.worker_bytes.of(Direction::Out).inc_by(bytes as u64);
        }
        self.written = 0;
        self.buffer.clear();
        self.buffer.shrink_to(4 * READ_BYTES);
        self.socket.flush().await
    }
}
