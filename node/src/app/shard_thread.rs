//! A shard's thread: its runtime, its event loop, and the tasks that the loop starts. A *turn* is one iteration of the
//! loop.
//!
//! Invariants:
//! - A turn covers a batch of inputs, so output is batched under load and sent immediately when idle.
//! - Room members that a turn did not write to are served by the next turn, which starts as soon as new input has been
//!   read.
//! - Even while it has work, the loop yields to the thread's other tasks and checks the kernel for input.
//! - A turn runs at least once a second, and is the thread's heartbeat.

mod packets;

use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mesh::{Transmitter, slot::Slots};
use tokio::{task::yield_now, time::timeout};
use tokio_util::sync::CancellationToken;

use self::packets::Packets;
use crate::{
    runtime::{
        self, clock, mailbox,
        time::{IDLE_TICK, until_tick},
        timers::Timers,
    },
    server::{self, ClientPort, forward, session_move, transport::readers::Readers},
    shard::{
        Shard, cluster_commands,
        commands::Command,
        context::Context,
        counters::log_refusals,
        gateway::{Awaited, CommandTask, ReplyTo, Task},
        key_task,
        message::Message,
        recovery_task,
        transport::forwarded::{Forwarded, Intent},
    },
    state::health::Condition,
};

/// The timeout for a peer's reply about a slot. A backfill page may wait for a busy disk. A dead peer is detected
/// sooner, when its link fails.
const FETCH_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the thread's heartbeat may be postponed, so that it shares a wake-up with the shard's next timeout.
const HEARTBEAT_DELAY_MAX: Duration = Duration::from_millis(10);
/// How long tasks have to finish at shutdown. Those still running are dropped with the thread.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) struct Start {
    pub(crate) number: u8,
    pub(crate) context: Arc<Context>,
    pub(crate) port: Arc<ClientPort>,
    pub(crate) slots: Slots,
    pub(crate) inbox: mailbox::Receiver<Message>,
    pub(crate) listener: std::net::TcpListener,
    pub(crate) end: CancellationToken,
    /// The number of shards that are not serving yet. The last shard to start marks the node as listening.
    pub(crate) starting: Arc<AtomicUsize>,
}

/// The encoded state of each slot at a graceful shutdown.
pub(crate) type SavedSlots = BTreeMap<u16, Bytes>;

/// Runs a shard on this thread until `Start::end` is cancelled, and returns the saved state of its slots.
///
/// # Errors
/// The runtime or the listener could not be set up; nothing was served.
pub(crate) fn run(start: Start) -> std::io::Result<SavedSlots> {
    runtime::run_local(serve(start))?
}

async fn serve(start: Start) -> std::io::Result<SavedSlots> {
    let Start { number, context, port, slots, inbox, listener, end, starting } = start;
    let timers = Timers::start()?;
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    context.threads.register(usize::from(number));
    let shard = Shard::new(number, context, slots, end);
    let mut readers = Readers::new()?;
    shard.spawn(server::accept(shard.clone(), port, listener));
    shard.spawn(async { match Transmitter::default().await {} });
    if number == 0 {
        let metrics = shard.context().metrics.clone();
        shard.spawn(async move { log_refusals(&metrics).await });
    }
    // Run the event loop once before reporting readiness. That run counts the slots on disk, so a ready node never
    // wrongly reports having none.
    shard.turn(clock::now()).into_iter().for_each(|task| self::start(&shard, &mut readers, task));
    if starting.fetch_sub(1, Ordering::AcqRel) == 1 {
        shard.context().health.set(Condition::Listening, true);
    }
    turns(&shard, &mut readers, inbox, &timers).await;
    let _ = timeout(SHUTDOWN_TIMEOUT, shard.tasks_ended()).await;
    Ok(shard.with(|gateway| gateway.save_slots()))
}

/// Runs the shard's event loop until the shard stops. Cancel safe, because `Shard::turn` never awaits.
async fn turns(shard: &Rc<Shard>, readers: &mut Readers, mut inbox: mailbox::Receiver<Message>, timers: &Timers) {
    let thread = usize::from(shard.number());
    shard.clone().wake_at_end();
    // It outlives the iterations, so that a short turn does not register it again.
    let mut timer = timers.at(clock::now());
    let mut heartbeat_at = clock::now();
    let mut packets = Packets::new(shard.context().mesh.as_ref());
    while !shard.is_ending() {
        let work_at = shard.poll_timeout().into_iter().chain(readers.poll_timeout()).min();
        let due = work_at.filter(|at| *at < heartbeat_at + HEARTBEAT_DELAY_MAX).unwrap_or(heartbeat_at);
        if shard.has_more() || readers.has_ready() || !inbox.is_empty() || due <= clock::now() {
            yield_now().await;
        } else {
            packets.prepare_sleep();
            timer.reset(due);
            let other_input = async {
                tokio::select! {
                    biased;
                    () = packets.listen() => {}
                    () = inbox.filled() => {}
                    () = readers.ready() => {}
                    () = &mut timer => {}
                }
            };
            shard.wait_for_input(other_input).await;
        }
        let now = clock::now();
        shard.context().health.beat(thread, now);
        if heartbeat_at <= now {
            heartbeat_at = now + until_tick(IDLE_TICK);
        }
        if let Some(lag) = shard.context().metrics.event_loop_lag_seconds.of(thread).filter(|_| due <= now) {
            lag.set((now - due).as_secs_f64());
        }
        packets.receive();
        if !inbox.is_empty() {
            let messages = inbox.take();
            packets.note(&messages);
            shard.with(|gateway| messages.into_iter().for_each(|message| gateway.handle(message, now)));
        }
        readers.serve(shard, now);
        for task in shard.turn(clock::now()) {
            start(shard, readers, task);
        }
        if !shard.has_more() {
            continue;
        }
        readers.note_unfinished_turn(now);
        // Yield the core to the mesh thread. Shards occupy every core, and occasional frames from peers pass through
        // the mesh thread, so it must not wait behind the fan-out of a large room. The call returns immediately if no
        // other thread needs this core.
        if shard.context().mesh.is_some() {
            std::thread::yield_now();
        }
    }
}

fn start(shard: &Rc<Shard>, readers: &mut Readers, task: Task) {
    match task {
        Task::Await(awaited) => shard.spawn(resume(shard.clone(), awaited)),
        Task::ReadWebSocket { key, handle, rest } => readers.start(shard, key, handle, &rest),
        Task::DisconnectForwarded(sid) => shard.spawn(forward::edge::request_disconnect(shard.clone(), sid)),
        Task::Serve(Forwarded { intent: Intent::Serve(request), sid, pipe }) => {
            shard.spawn(forward::owner::serve(shard.clone(), request, sid, pipe));
        }
        Task::Serve(Forwarded { intent: Intent::Move, sid, pipe }) => {
            shard.spawn(session_move::give(shard.clone(), sid, pipe));
        }
        Task::Execute(carry) => shard.spawn(execute_command(shard.clone(), carry)),
        Task::Evict { node, command } => shard.spawn(evict(shard.clone(), node, command)),
        Task::Recover(claimant) => shard.spawn(recovery_task::run(shard.clone(), claimant)),
        Task::Keys(job) => shard.spawn(key_task::run(shard.clone(), job)),
        Task::Fetch { read, from, request } => shard.spawn(fetch(shard.clone(), read, from, request)),
    }
}

/// Awaits a future that the handler returned, then resumes the gateway with its result.
async fn resume(shard: Rc<Shard>, awaited: Awaited) {
    let resume = awaited.0.await;
    shard.with(|gateway| gateway.resume(resume, clock::now()));
}

/// Executes a command and sends the result to its issuer.
async fn execute_command(shard: Rc<Shard>, CommandTask { command, reply_to }: CommandTask) {
    let context = shard.context().clone();
    match reply_to {
        // Without a result the responder is dropped, which the peer sees as a failed request.
        ReplyTo::Peer(responder) => {
            if let Some(done) = cluster_commands::execute_for_peer(&context, command).await {
                responder.answer(done.encode());
            }
        }
        ReplyTo::Request { token, timeout } => {
            let result = cluster_commands::execute(&context, command, timeout).await;
            shard.with(|gateway| gateway.complete_command(token, result));
        }
    }
}

/// Makes a peer disconnect sockets. A failure is ignored, since a dead peer has no sockets.
async fn evict(shard: Rc<Shard>, node: mesh::NodeId, command: Command) {
    cluster_commands::send_to_peer(shard.context(), node, &command).await;
}

/// Sends a peer a request about a slot, and passes the reply to the gateway.
pub(super) async fn fetch(shard: Rc<Shard>, read: u64, from: mesh::NodeId, request: Bytes) {
    let Some(mesh) = shard.context().mesh.clone() else { return };
    let reply = mesh.request(from, request, FETCH_TIMEOUT).await.ok();
    shard.with(|gateway| gateway.handle_fetched(read, reply));
}

#[cfg(test)]
mod scale_test;
